//! The group, transaction and share coordinators, as pure state machines.
//!
//! A [`Machine`] owns one partition of an internal topic. Handling a command returns records to append,
//! with the responses and actions that depend on them. Persistent state changes only in
//! [`Machine::replay`], so serving and loading share one code path. The crate has no clock, I/O,
//! threads or randomness: time and random bits are inputs, and deadlines are data.
//!
//! - [`CoordinatorKind`], [`partition_for`]: map a group or transactional id to its partition.
//! - [`Machine`], [`CommandContext`], [`Output`]: the interface to the coordinator runtime.
//! - `GroupCoordinatorShard`: the machine of `__consumer_offsets`; handles a `GroupOperation`.
//! - `TransactionCoordinatorShard`: the machine of `__transaction_state`; handles a `TransactionOperation`.
//! - `ShareCoordinatorShard`: the machine of `__share_group_state`; handles a `ShareStateOperation`.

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
mod events;
mod find;
mod machine;
mod membership;
mod mirrored_offsets;
mod offset_fetch;
mod offsets;
mod partitioner;
mod pattern;
mod progress;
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

pub use config::GroupTime;
pub use consumer::{Assignor, TopicFilter};
pub use find::CoordinatorKind;
pub use machine::{CommandContext, LogPosition, LogRecord, Machine, Output, Ticket};
pub use offset_fetch::{offset_fetch_groups, offset_fetch_response};
pub use partitioner::partition_for;
pub use records::ReplayError;
pub use share::{
    Acknowledge, Acquire, AcquireMode, Acquired, DeadLetters, DeliveryState, ShareChange,
    ShareGroupState, ShareKey, ShareLimits, SharePartition, ShareState, StateBatch,
};
pub use summary::GroupSummary;
pub use transaction::{
    AddPartitions, MarkerOutcome, MarkerResults, Markers, MarkersId, TimedOut, TopicPartition,
    TransactionFilter, TransactionState,
};

pub use crate::command::{
    GroupCoordinatorAction, GroupOperation, GroupResponse, SharePartitionsUpdate,
};
pub use crate::config::{
    ConsumerGroupSettings, GroupCoordinatorConfig, ShareGroupSettings, StreamsGroupSettings,
};
pub use crate::events::GroupEventKind;
pub use crate::shard::GroupCoordinatorShard;
pub use crate::share::{
    Acquisition, DeliveryFailures, RetryBackoff, ShareCoordinatorAction, ShareCoordinatorConfig,
    ShareCoordinatorShard, ShareStateOperation, ShareStateRequest, UnfinishedRecords,
    WaitingRecords,
};
pub use crate::transaction::{
    TransactionCoordinatorAction, TransactionCoordinatorConfig, TransactionCoordinatorShard,
    TransactionOperation, TransactionResponse,
};
