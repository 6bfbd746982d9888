//! The records of a share group that wait for its retry backoff. Only the partitions' leaders know them.

use std::collections::BTreeMap;

use ottla_protocol::codec::UnknownTaggedFields;
use ottla_protocol::private_tags::{PrivateField, WaitingRecords};

use super::lag_causes::{LagCause, RecordPosition};
use crate::TopicPartition;
use crate::time::show_duration;

/// The waiting records of one partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Waiting {
    /// The number of records.
    pub count: i64,
    /// The lowest offset.
    pub first_offset: i64,
    /// The time until the next record is due.
    pub due_ms: i64,
    /// Whether they fill the window of records in flight, so that no new record is delivered.
    pub holds_window: bool,
}

/// The waiting records by partition. A partition is missing if its leader did not report on it.
pub type WaitingByPartition = BTreeMap<TopicPartition, Waiting>;

impl Waiting {
    pub(super) fn read(fields: &UnknownTaggedFields) -> Option<Self> {
        let WaitingRecords { count, first_offset, due_ms, holds_window } =
            WaitingRecords::read(fields)?;
        Some(Self { count, first_offset, due_ms, holds_window })
    }
}

/// Describes the waiting records as a cause of lag, if there are any.
pub(super) fn backoff_cause(found: &WaitingByPartition) -> Option<LagCause> {
    let waiting = found.iter().filter(|(_, waiting)| waiting.count > 0);
    let (partition, worst) = waiting.clone().max_by_key(|(_, it)| (it.holds_window, it.count))?;
    let total = waiting.clone().fold(0, |sum: i64, (_, it)| sum.saturating_add(it.count));
    let due = show_duration(waiting.map(|(_, it)| it.due_ms).min()?);
    let blocked = if worst.holds_window {
        ", and blocks new records there because share.partition.max.record.locks is reached"
    } else {
        ""
    };
    let offset = worst.first_offset;
    Some(LagCause {
        name: "backoff",
        message: format!(
            "{total} released record(s) wait for the retry backoff, and the next is due in {due}; the \
             oldest in {partition} is at offset {offset}{blocked}"
        ),
        record: Some(RecordPosition { partition: partition.clone(), offset }),
    })
}
