//! The transaction coordinator (KIP-98, KIP-360, KIP-447, KIP-890): one [`TransactionCoordinatorShard`] per
//! partition of `__transaction_state`.
//!
//! A transactional id has a producer id and epoch, and at most one transaction: `Empty` → `Ongoing`
//! → `PrepareCommit` or `PrepareAbort` → `CompleteCommit` or `CompleteAbort`. The Prepare record
//! decides the outcome. Once it is replicated, markers are sent to every partition of the
//! transaction ([`TransactionCoordinatorAction::WriteMarkers`]); the Complete record follows when all are written. A
//! new coordinator resends the markers of every prepared transaction.
//!
//! Kafka's `TransactionCoordinator` keeps a transition pending until it is replicated, and returns
//! CONCURRENT_TRANSACTIONS meanwhile. Here the next command sees the new state at once, and its
//! response waits until the records of both commands are replicated.

mod command;
mod config;
mod list;
mod markers;
mod records;
mod requests;
mod shard;
mod state;
mod sweep;
mod transition;

pub use command::{
    AddPartitions, MarkerOutcome, MarkerResults, Markers, MarkersId, TopicPartition,
    TransactionCoordinatorAction, TransactionOperation, TransactionResponse,
};
pub use config::TransactionCoordinatorConfig;
pub use list::TransactionFilter;
pub use shard::TransactionCoordinatorShard;
pub use state::TransactionState;
pub use sweep::TimedOut;
