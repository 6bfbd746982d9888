//! The records of a share group that wait for its retry backoff. Only the partitions' leaders know them.

use std::collections::BTreeMap;

use ottla_protocol::private_tags::WaitingRecords;

use super::lag_causes::{LagCause, RecordPosition};
use crate::TopicPartition;
use crate::time::show_duration;

/// The waiting records by partition. A partition is missing if its leader did not report on it.
pub type WaitingByPartition = BTreeMap<TopicPartition, WaitingRecords>;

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
