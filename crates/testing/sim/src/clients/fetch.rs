//! Decodes one partition of a Fetch response as Kafka's consumer does. With `read_committed`, the response's
//! list of aborted transactions determines which records are hidden.

use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_protocol::messages::FetchRequest;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::{ErrorCode, Records};

use super::Context;
use super::fetch_session::{FetchSession, Wanted};
use crate::model::PartitionId;
use crate::mutation::Mutation;
use crate::reader::{self, Batch};
use crate::records::{self, Entry, RecordId};
use crate::traffic::CleanupPolicy;
use crate::violation::ViolationKind;

/// The isolation levels of Fetch and ListOffsets.
pub(crate) const READ_UNCOMMITTED: i8 = 0;
pub(crate) const READ_COMMITTED: i8 = 1;

/// The entries of a response from the fetch offset on.
pub(crate) struct Fetched {
    pub(crate) items: Vec<Item>,
    /// The next fetch offset. It follows the last batch, even if compaction removed that batch's last records.
    pub(crate) next: i64,
}

/// A fetched record or marker.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Item {
    pub(crate) offset: i64,
    pub(crate) entry: Entry,
    /// False if the entry is a record that the consumer hides because its transaction was aborted.
    pub(crate) visible: bool,
}

impl Item {
    /// The record, if the consumer returns it to the application.
    pub(crate) fn record(&self) -> Option<RecordId> {
        self.entry.record().filter(|_| self.visible)
    }
}

/// Tracks the aborted transactions of a response while its batches are read.
pub(crate) struct Aborted {
    /// The first offset and producer id of the aborted transactions not yet reached, in descending order.
    ahead: Vec<(i64, i64)>,
    /// The producers that are inside an aborted transaction at the current offset.
    open: BTreeSet<i64>,
}

impl Aborted {
    /// Takes the first offset and the producer id of each aborted transaction.
    pub(crate) fn new(transactions: impl Iterator<Item = (i64, i64)>) -> Self {
        let mut ahead: Vec<_> = transactions.collect();
        ahead.sort_unstable_by(|a, b| b.cmp(a));
        Self { ahead, open: BTreeSet::new() }
    }

    /// Advances to `batch` and returns whether its records belong to an aborted transaction.
    pub(crate) fn hides(&mut self, batch: &Batch<'_>, entries: &[(i64, Entry)]) -> bool {
        let last = batch.last_offset;
        while let Some((_, producer)) = self.ahead.pop_if(|(first, _)| *first <= last) {
            self.open.insert(producer);
        }
        let producer = batch.producer_id;
        if let Some((_, Entry::Marker { committed, .. })) = entries.last() {
            if !committed {
                self.open.remove(&producer);
            }
            return false;
        }
        batch.is_transactional() && self.open.contains(&producer)
    }
}

/// Decodes the response to a Fetch of `session`. Returns its partitions, or none after an error of the session.
pub(super) fn decode(
    cx: &mut Context<'_>,
    frame: Bytes,
    version: i16,
    session: &mut FetchSession,
) -> Vec<(PartitionId, PartitionData)> {
    let Some(response) = cx.decode::<FetchRequest>(frame, version) else { return Vec::new() };
    let partitions = session.on_response(response, version).unwrap_or_else(|cause| {
        cx.model.violate(ViolationKind::InvalidResponse.with(cause).context("Fetch"));
        Vec::new()
    });
    if let Some((_, data)) = partitions.iter().find(|(_, data)| is_fatal(data.error_code)) {
        cx.unexpected("Fetch by the Java consumer", data.error_code);
    }
    partitions
}

/// Decodes the response to a Fetch of one partition, by topic id and without a session. `None` after a violation.
pub(super) fn decode_one(
    cx: &mut Context<'_>,
    frame: Bytes,
    version: i16,
    partition_id: PartitionId,
) -> Option<PartitionData> {
    let mut session = FetchSession::default();
    session.partitions.insert(partition_id, Wanted::default());
    decode(cx, frame, version, &mut session).pop().map(|(_, data)| data)
}

/// Whether the Java consumer throws on this partition error. It does so for many that other APIs may retry.
fn is_fatal(code: i16) -> bool {
    use ErrorCode as E;
    const HANDLED: [ErrorCode; 12] = [
        E::None,
        E::FencedLeaderEpoch,
        E::InconsistentTopicId,
        E::KafkaStorageError,
        E::NotLeaderOrFollower,
        E::OffsetNotAvailable,
        E::OffsetOutOfRange,
        E::ReplicaNotAvailable,
        E::UnknownLeaderEpoch,
        E::UnknownServerError,
        E::UnknownTopicId,
        E::UnknownTopicOrPartition,
    ];
    !HANDLED.iter().any(|handled| handled.code() == code)
}

/// Decodes the fetched entries from offset `next` on. They must be below the high watermark, or below the last
/// stable offset with `read_committed`, and only a compacted log may have gaps.
pub(crate) fn read(
    data: &PartitionData,
    next: i64,
    isolation: i8,
    cleanup: CleanupPolicy,
) -> Result<Fetched, String> {
    let committed = isolation == READ_COMMITTED;
    let end = if committed { data.last_stable_offset } else { data.high_watermark };
    let bytes = data.records.as_ref().and_then(Records::as_bytes).map_or(&[][..], |bytes| bytes);
    let listed = data.aborted_transactions.iter().flatten();
    let mut aborted = Aborted::new(listed.map(|txn| (txn.first_offset, txn.producer_id)));
    let mut found = Vec::new();
    let mut expected = next;
    for batch in reader::batches(bytes)? {
        let (base, last) = (batch.base_offset, batch.last_offset);
        let entries = records::open(&batch)?;
        let has_gap = base > expected || entries.len() as i64 != last - base + 1;
        if (has_gap && !cleanup.compacts()) || (expected > next && base < expected) {
            let count = entries.len();
            return Err(format!(
                "expected offset {expected}, but fetched {count} records in offsets {base} to {last}"
            ));
        }
        expected = last + 1;
        if last >= end {
            return Err(format!(
                "fetched offset {last}, but isolation level {isolation} ends at {end}"
            ));
        }
        if last < next {
            return Err(format!("a fetch from offset {next} returned a batch ending at {last}"));
        }
        let visible = !(committed && aborted.hides(&batch, &entries));
        let from_next = entries.into_iter().filter(|(offset, _)| *offset >= next);
        found.extend(from_next.map(|(offset, entry)| Item { offset, entry, visible }));
    }
    Ok(Fetched { items: found, next: expected })
}

/// Decodes the entries from offset `next` on and records them in the model. `None` after a violation.
pub(crate) fn read_and_record(
    cx: &mut Context<'_>,
    partition_id: PartitionId,
    data: &PartitionData,
    next: i64,
    isolation: i8,
) -> Option<Fetched> {
    let (high_watermark, last_stable) = (data.high_watermark, data.last_stable_offset);
    if isolation == READ_COMMITTED && last_stable > high_watermark {
        cx.model.violate(ViolationKind::InvalidResponse.with(format!(
            "{partition_id:?}: last stable offset {last_stable} exceeds high watermark {high_watermark}"
        )));
    }
    let mut read = read(data, next, isolation, cx.model.cleanup(partition_id));
    if cx.mutation == Mutation::IgnoreAborted
        && let Ok(Fetched { items, .. }) = &mut read
    {
        items.iter_mut().for_each(|item| item.visible = true);
    }
    let Fetched { items, next: end } = match read {
        Ok(fetched) => fetched,
        Err(what) => {
            cx.model
                .violate(ViolationKind::RecordCorrupt.with(format!("{partition_id:?}: {what}")));
            return None;
        }
    };
    cx.model.counts.fetched += items.len() as u64;
    cx.model.coverage.compacted_fetches += u64::from((items.len() as i64) < end - next);
    let entries: Vec<_> = items.iter().map(|item| (item.offset, item.entry)).collect();
    cx.model.check(partition_id, |partition, sent| {
        partition.shown(high_watermark);
        partition.check_skipped(next..end, &entries)?;
        partition.fetched(partition_id, &entries, sent)
    });
    if isolation == READ_COMMITTED {
        cx.model
            .seen(partition_id, items.iter().map(|item| (item.offset, item.entry, item.visible)));
    }
    Some(Fetched { items, next: end })
}
