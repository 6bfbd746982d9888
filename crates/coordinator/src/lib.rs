//! The group, transaction and share coordinators, as pure state machines.
//!
//! A [`Machine`] owns one partition of an internal topic: a [`GroupShard`] of `__consumer_offsets`,
//! a [`TransactionShard`] of `__transaction_state`. Handling a command returns records to append,
//! with the responses and actions that depend on them. Persistent state changes only in
//! [`Machine::replay`], so serving and loading share one code path. The crate has no clock, I/O,
//! threads or randomness: time and random bits are inputs, and deadlines are data.
//!
//! - [`CoordinatorKind`], [`partition_for`]: map a group or transactional id to its partition.
//! - [`Machine`], [`CommandContext`], [`Output`]: the interface to the coordinator runtime.
//! - [`Command`], [`Response`]: the group coordinator's requests and responses.
//! - [`TxnCommand`], [`TxnResponse`], [`TxnAction`]: the transaction coordinator's requests,
//!   responses and side effects.

mod admin;
mod assigned;
mod classic;
mod command;
mod commit;
mod config;
mod consumer;
mod cost;
mod counts;
mod deleted_topics;
mod find;
mod machine;
mod membership;
mod offset_fetch;
mod offsets;
mod partitioner;
mod pattern;
mod records;
mod shard;
mod share;
mod streams;
mod summary;
mod timers;
mod topics;
mod transaction;
mod type_conflicts;
mod uncommitted;

pub use command::{Command, GroupAction, GroupUndo, Response};
pub use config::{ConsumerConfig, GroupConfig, GroupTime, ShareGroupConfig, StreamsConfig};
pub use consumer::{Assignor, TopicFilter};
pub use find::CoordinatorKind;
pub use machine::{
    CommandContext, LogPosition, LogRecord, Machine, Output, Ticket, coordinator_error,
};
pub use offset_fetch::{offset_fetch_groups, offset_fetch_response};
pub use partitioner::{java_string_hash, partition_for};
pub use records::ReplayError;
pub use shard::GroupShard;
pub use share::{
    Acknowledge, Acquire, AcquireMode, Acquired, DeadLetters, DeliveryState, ShareChange,
    ShareGroupState, ShareKey, ShareLimits, SharePartition, ShareState, ShareStateAction,
    ShareStateAsk, ShareStateCommand, ShareStateConfig, ShareStateShard, StateBatch,
};
pub use summary::{CommittedAt, GroupSummary, ReplicatedOffset};
pub use transaction::{
    AddPartitions, MarkerOutcome, MarkerResults, Markers, MarkersId, TimedOut, TopicPartition,
    TransactionConfig, TransactionFilter, TransactionShard, TransactionState, TxnAction,
    TxnCommand, TxnResponse,
};
