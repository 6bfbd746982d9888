//! The released shards, commands and configurations. They cannot gain a variant or a field, so each converts to a
//! successor that can, and which documents its members. A new operation or setting needs no change here.
#![allow(missing_docs, reason = "the successors document the variants and fields")]
#![allow(unreachable_patterns, clippy::needless_update, reason = "the successors may grow")]

#[macro_use]
mod macros;

mod group;
mod group_config;
mod share;
mod transaction;

pub use group::{Command, GroupAction, GroupShard, Response};
pub use group_config::{ConsumerConfig, GroupConfig, ShareGroupConfig, StreamsConfig};
pub use share::{
    ShareStateAction, ShareStateAsk, ShareStateCommand, ShareStateConfig, ShareStateShard,
};
pub use transaction::{TransactionConfig, TransactionShard, TxnAction, TxnCommand, TxnResponse};

use crate::{Machine, Output};

fn convert_output<A: Machine, B: Machine<Undo = A::Undo>>(
    output: Output<A>,
    response: impl Fn(A::Response) -> B::Response,
    action: impl Fn(A::Action) -> Option<B::Action>,
) -> Output<B> {
    let Output { records, producer, completions, actions, undo } = output;
    let completions = completions.into_iter().map(|(ticket, it)| (ticket, response(it))).collect();
    let actions = actions.into_iter().filter_map(action).collect();
    Output { records, producer, completions, actions, undo }
}
