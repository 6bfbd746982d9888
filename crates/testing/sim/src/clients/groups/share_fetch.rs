//! Checks the records in a ShareFetch response.

use std::collections::BTreeSet;

use ottla_protocol::Records;
use ottla_protocol::messages::share_fetch_response::PartitionData;

use crate::model::{Model, PartitionId};
use crate::records;
use crate::violation::ViolationKind;

/// Checks that the records are those of the log, and that each acquired offset has one. The consumers can therefore
/// acknowledge only what they receive, as librdkafka does.
pub(super) fn check_records(model: &mut Model, partition_id: PartitionId, data: &PartitionData) {
    let bytes = data.records.as_ref().and_then(Records::as_bytes).map_or(&[][..], |bytes| bytes);
    model.check(partition_id, |partition, sent| {
        let entries =
            records::open_all(bytes).map_err(|cause| ViolationKind::RecordCorrupt.with(cause))?;
        let received: BTreeSet<i64> =
            entries.iter().filter_map(|(offset, entry)| entry.record().map(|_| *offset)).collect();
        let mut acquired =
            data.acquired_records.iter().flat_map(|it| it.first_offset..=it.last_offset);
        if let Some(offset) = acquired.find(|offset| !received.contains(offset)) {
            let message = format!("a share consumer acquired offset {offset} without a record");
            return Err(ViolationKind::AcquiredWithoutRecord.with(message));
        }
        partition.fetched(partition_id, &entries, sent)
    });
}
