//! Plans partition reassignments, for the CLI and for the controller's self-healing.
//!
//! A plan is a pure function of the current [`Layout`] and the [`Goal`], so a caller that was interrupted
//! plans again. Every plan keeps these rules:
//!
//! - Only [`BrokerState::Available`] brokers with enough disk space receive replicas.
//! - A partition's rack spread gets worse only if the goal requires it; [`Change::loses_rack`] says so.
//! - No partition falls below `min.insync.replicas` unless the goal allows it.
//! - A partition that cannot reach the goal stays unchanged and appears in [`Plan::blocked`].

mod balance;
mod draft;
mod drain;
mod failover;
mod layout;
mod leaders;
mod plan;
mod replication_factor;

use std::collections::BTreeSet;

use self::draft::Draft;
pub use self::layout::{Broker, BrokerState, Disk, Layout, Partition};
pub use self::plan::{Blocked, Change, Goal, Obstacle, Plan};

/// Plans the reassignments that take `layout` to `goal`.
#[must_use]
pub fn plan(layout: &Layout, goal: &Goal) -> Plan {
    let mut draft = Draft::new(layout);
    match goal {
        Goal::Drain(brokers) => drain::plan(&mut draft, brokers),
        Goal::Balance => {
            let receivers: BTreeSet<i32> = layout.brokers.keys().copied().collect();
            balance::plan(&mut draft, &receivers, usize::MAX);
            leaders::plan(&mut draft, &receivers);
            failover::plan(&mut draft);
        }
        Goal::Fill { brokers, moves_max } => {
            balance::plan(&mut draft, brokers, *moves_max);
            leaders::plan(&mut draft, brokers);
        }
        Goal::ReplicationFactor { topics, count, allow_below_min_isr } => {
            replication_factor::plan(&mut draft, topics, *count, *allow_below_min_isr);
        }
    }
    draft.finish()
}
