//! Limits a compaction to the records that no other replica still needs to fetch.
//!
//! A replica that is away has the values that later tombstones delete, and the transactions that later markers end. Kafka
//! removes both after `delete.retention.ms`, so that such a replica never learns of them.

use ottla_protocol::ids::Timestamp;

/// The known state of the other replicas of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replication {
    /// All assigned replicas were in the ISR at this time or later, so they have all records that were committed by then.
    CompleteAsOf(Timestamp),
    /// An assigned replica may lack committed records.
    Incomplete,
}

impl Replication {
    /// Whether the tombstones or the marker of a batch with this delete horizon may be removed. A horizon is later than
    /// the commit of its batch.
    pub(super) fn has_passed(self, horizon: Option<Timestamp>) -> bool {
        match self {
            Self::CompleteAsOf(time) => horizon.is_some_and(|horizon| horizon <= time),
            Self::Incomplete => false,
        }
    }
}
