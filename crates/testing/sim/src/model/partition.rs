//! The expected state of one partition: which entry is at which offset, and which must survive a fault.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::{PartitionId, Sent, Tombstones, Topic};
use crate::records::{self, Entry, RecordId};
use crate::traffic::CleanupPolicy;
use crate::violation::{Violation, ViolationKind};

/// The guarantee that an acknowledgement gives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Durability {
    /// In a cluster, acknowledged and visible records survive unless faults destroy every copy.
    #[default]
    Replicated,
    /// The broker acknowledges after fsync, so acknowledged and visible records survive every fault.
    Synced,
    /// The topic was switched to syncing at this time. Once a batch sent after that is
    /// acknowledged, all earlier records are on disk too.
    SyncedSince(u64),
    /// Acknowledged records survive a process crash but not a power loss.
    Unsynced,
}

/// The data that must survive a restart, from the weakest guarantee to the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Survival {
    /// After a power loss: the records that were known to be synced.
    Synced,
    /// After a kill, which preserves the page cache, or a graceful shutdown: all acknowledged or visible records.
    All,
}

/// The contents of a partition after a restart, or at the end of a cluster run.
pub(crate) struct Audit {
    pub(crate) log_start: i64,
    pub(crate) high_watermark: i64,
    /// The entries with their offsets, in order.
    pub(crate) records: Vec<(i64, Entry)>,
    pub(crate) survival: Survival,
    /// Whether a full or failing disk may have rejected a checkpoint.
    pub(crate) had_disk_fault: bool,
    pub(crate) partition_id: PartitionId,
    /// Whether `retention.ms` or `retention.bytes` was ever set. If so, the log may start at any offset.
    pub(crate) retention: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Partition {
    pub(crate) cleanup: CleanupPolicy,
    pub(crate) is_transactional: bool,
    /// `None` if no tombstone expires during the run.
    pub(crate) tombstones: Option<Tombstones>,
    /// The offset of each acknowledged record.
    pub(crate) acknowledged: BTreeMap<RecordId, i64>,
    /// The acknowledged or fetched entries, by offset.
    at: BTreeMap<i64, Entry>,
    offset_of: BTreeMap<RecordId, i64>,
    durability: Durability,
    /// The highest high watermark that a consumer has seen.
    high_watermark: i64,
    /// All offsets below this one are on disk, or committed in a cluster.
    durable_end: i64,
    /// Whether the partition has always been [`Durability::Synced`].
    always_synced: bool,
    /// The highest offset in a DeleteRecords request.
    pub(crate) delete_requested: i64,
    /// The highest log start offset that DeleteRecords has acknowledged.
    pub(crate) deleted: i64,
    /// The highest log start offset of a replica with tiered storage or a retention limit.
    pub(crate) expired: i64,
    /// The offset and id of each record whose last copy a fault destroyed.
    pub(crate) destroyed: BTreeSet<(i64, RecordId)>,
    /// Whether a fault changed a replica's disk. The log may then reuse offsets freed by DeleteRecords.
    pub(crate) has_damaged_replica: bool,
    /// Whether a replica has lost its producer snapshots, so that it may accept a duplicate or skip a batch.
    pub(crate) has_lost_producers: bool,
    /// Whether a replica may have missed a tombstone, in one of the ways that the manual lists.
    pub(crate) has_lost_delete: bool,
    /// Whether the partition has had an unclean election that its topic allows.
    pub(crate) had_unclean_election: bool,
}

impl Partition {
    pub(crate) fn new(topic: &Topic) -> Self {
        Self {
            cleanup: topic.cleanup,
            is_transactional: topic.transactional,
            durability: topic.durability,
            always_synced: topic.durability == Durability::Synced,
            ..Self::default()
        }
    }

    pub(crate) fn set_durability(&mut self, durability: Durability) {
        self.always_synced &= durability == Durability::Synced;
        self.durability = durability;
    }

    pub(crate) fn switch_to_synced(&mut self, now: u64) {
        if self.durability != Durability::Synced {
            self.durability = Durability::SyncedSince(now);
        }
    }

    /// The entry that is known to be at `offset`.
    pub(crate) fn entry(&self, offset: i64) -> Option<Entry> {
        self.at.get(&offset).copied()
    }

    /// The known records with unique keys that `log` lacks, other than by retention.
    pub(crate) fn removed_from(&self, log: &[(i64, Entry)]) -> impl Iterator<Item = RecordId> {
        let removed = self
            .at
            .range(self.start_max()..)
            .filter(|(offset, _)| entry_at(log, **offset).is_none());
        removed.filter_map(|(_, entry)| entry.record()).filter(|id| records::has_unique_key(*id))
    }

    /// The number of known markers that `log` lacks, other than by retention.
    pub(crate) fn removed_markers(&self, log: &[(i64, Entry)]) -> usize {
        let markers =
            self.at.range(self.start_max()..).filter(|(_, entry)| entry.record().is_none());
        markers.filter(|(offset, _)| entry_at(log, **offset).is_none()).count()
    }

    /// Forgets the entries for which `keep` returns false.
    pub(super) fn retain(&mut self, keep: impl Fn(Entry) -> bool) {
        self.at.retain(|_, entry| keep(*entry));
        self.offset_of.retain(|id, _| keep(Entry::Record(*id)));
    }

    /// Whether the expiry of a tombstone may have removed the entry.
    pub(crate) fn may_expire(&self, offset: i64, entry: Entry) -> bool {
        let record = self.tombstones.as_ref().zip(entry.record());
        record.is_some_and(|(tombstones, id)| tombstones.may_remove(offset, id, &self.offset_of))
    }

    /// Whether compaction keeps the record, whatever is written later.
    pub(crate) fn survives_compaction(&self, id: RecordId) -> bool {
        let expires = self.tombstones.is_some() && records::is_tombstone(id);
        !self.cleanup.compacts() || (records::has_unique_key(id) && !expires)
    }

    /// Whether the record may be below the log start offset. The final readers do not learn the offset of such a record.
    pub(crate) fn may_be_trimmed(&self, id: RecordId) -> bool {
        let start = self.start_max();
        start > 0 && self.offset_of.get(&id).is_none_or(|offset| *offset < start)
    }

    /// The offset after the last known record.
    pub(crate) fn known_end(&self) -> i64 {
        self.at.last_key_value().map_or(0, |(offset, _)| offset + 1).max(self.high_watermark)
    }

    /// The highest offset at which the log may start.
    pub(crate) fn start_max(&self) -> i64 {
        self.delete_requested.max(self.expired)
    }

    /// The lowest offset that a new batch can get, unless records are lost.
    pub(crate) fn next_offset_min(&self) -> i64 {
        self.high_watermark.max(self.durable_end)
    }

    /// Whether no acknowledged record may have been lost or deleted, except by compaction.
    pub(crate) fn is_complete(&self) -> bool {
        self.keeps_batches_from(0)
    }

    /// Whether no acknowledged record may have been lost, and none from `offset` on deleted, except by compaction.
    pub(crate) fn keeps_batches_from(&self, offset: i64) -> bool {
        (self.always_synced || self.durability == Durability::Replicated)
            && !self.has_lost_producers
            && self.start_max() <= offset
            && !self.may_end_before(i64::MAX)
    }

    /// Whether a fault in a cluster may have truncated the log to below `offset`.
    pub(crate) fn may_end_before(&self, offset: i64) -> bool {
        self.had_unclean_election
            || self.may_reuse(offset - 1)
            || self.destroyed.first().is_some_and(|(at, _)| *at < offset || self.cleanup.compacts())
    }

    fn may_reuse(&self, offset: i64) -> bool {
        self.has_damaged_replica && (0..self.start_max()).contains(&offset)
    }

    fn may_lose(&self, offset: i64, entry: Entry) -> bool {
        // Compaction may have removed a record in favor of one that was destroyed later.
        let is_destroyed = |id| {
            let mut later = self.destroyed.range((offset, 0)..);
            self.destroyed.contains(&(offset, id))
                || (self.cleanup.compacts()
                    && later.any(|(_, other)| records::key(*other) == records::key(id)))
        };
        self.had_unclean_election
            || self.may_reuse(offset)
            || (!self.destroyed.is_empty() && self.may_expire(offset, entry))
            || entry.record().is_some_and(is_destroyed)
    }

    /// Records an entry. Another entry at its offset is a violation of kind `conflict`, unless either may be lost.
    fn put(&mut self, offset: i64, entry: Entry, conflict: ViolationKind) -> Result<(), Violation> {
        let before = *self.at.entry(offset).or_insert(entry);
        if before != entry && self.may_lose(offset, before) {
            self.at.insert(offset, entry);
        } else if before != entry && !self.may_lose(offset, entry) {
            return Err(conflict.with(format!("offset {offset} changed from {before} to {entry}")));
        }
        let id = match entry.record() {
            Some(id) => id,
            None if self.is_transactional => return Ok(()),
            None => {
                return Err(ViolationKind::RecordCorrupt.with(format!("no producer sent {entry}")));
            }
        };
        let before = self.offset_of.insert(id, offset).unwrap_or(offset);
        // A new leader has no producer state for deleted records, so a retry may write them again.
        let may_be_gone = |at| {
            self.has_lost_producers
                || self.may_lose(at, entry)
                || (self.durability == Durability::Replicated && at < self.start_max())
        };
        if before != offset && !may_be_gone(before) && !may_be_gone(offset) {
            return Err(ViolationKind::RecordDuplicated
                .with(format!("record {id} is at offset {offset} and at {before}")));
        }
        Ok(())
    }

    /// Records that a batch, first sent at `sent_at`, was acknowledged at offset `base`. Fails if that
    /// contradicts a known entry.
    pub(crate) fn acknowledged(
        &mut self,
        base: i64,
        ids: &[RecordId],
        sent_at: u64,
    ) -> Result<(), Violation> {
        for (offset, &id) in (base..).zip(ids) {
            let entry = Entry::Record(id);
            self.put(offset, entry, ViolationKind::RecordLost)
                .map_err(|violation| violation.context("acknowledged"))?;
            self.acknowledged.insert(id, offset);
        }
        if let Durability::SyncedSince(since) = self.durability
            && sent_at > since
        {
            self.durability = Durability::Synced;
        }
        if matches!(self.durability, Durability::Synced | Durability::Replicated) {
            self.durable_end = self.durable_end.max(base + ids.len() as i64);
        }
        Ok(())
    }

    /// Records a high watermark that a consumer saw.
    pub(crate) fn shown(&mut self, high_watermark: i64) {
        self.high_watermark = self.high_watermark.max(high_watermark);
        if matches!(self.durability, Durability::Synced | Durability::Replicated) {
            self.durable_end = self.durable_end.max(high_watermark);
        }
    }

    /// Records fetched entries. Fails if one was never sent to this partition or contradicts a known entry.
    pub(crate) fn fetched(
        &mut self,
        partition_id: PartitionId,
        entries: &[(i64, Entry)],
        sent: &[Sent],
    ) -> Result<(), Violation> {
        for &(offset, entry) in entries {
            check_sent(partition_id, offset, entry, sent)?;
            self.put(offset, entry, ViolationKind::RecordChanged)
                .map_err(|violation| violation.context("fetched"))?;
        }
        Ok(())
    }

    /// Checks that a Fetch of `offsets` from a compacted log skipped no record with a unique key. The audit
    /// checks shared keys and transactions, because their latest record or their outcome may still be unknown.
    pub(crate) fn check_skipped(
        &self,
        offsets: Range<i64>,
        entries: &[(i64, Entry)],
    ) -> Result<(), Violation> {
        if !self.cleanup.compacts()
            || self.is_transactional
            || self.may_end_before(offsets.start + 1)
        {
            return Ok(());
        }
        let skipped = self.at.range(offsets).find(|(offset, entry)| {
            entry.record().is_some_and(records::has_unique_key)
                && entry_at(entries, **offset).is_none()
                && !self.may_expire(**offset, **entry)
        });
        skipped.map_or(Ok(()), |(offset, entry)| {
            Err(ViolationKind::RecordLost
                .with(format!("a fetch skipped {entry} at offset {offset}")))
        })
    }

    /// Whether a Fetch at `offset` may fail with OFFSET_OUT_OF_RANGE. `durable_end` is where the synced log
    /// ended when the Fetch was sent, and `retention` says whether the topic ever had a retention limit.
    pub(crate) fn may_be_out_of_range(
        &self,
        offset: i64,
        durable_end: i64,
        retention: bool,
    ) -> bool {
        retention
            || offset < self.start_max()
            || self.may_end_before(offset)
            || offset > durable_end.min(self.durable_end)
    }

    pub(crate) fn durable_end(&self) -> i64 {
        self.durable_end
    }

    /// Compares the partition's actual contents with the model, then updates the model to match them. Fails
    /// if a record is lost, changed, duplicated or misplaced.
    pub(crate) fn audited(&mut self, audit: &Audit, sent: &[Sent]) -> Result<(), Violation> {
        let Audit { log_start, high_watermark, survival, .. } = *audit;
        let must_end = match survival {
            Survival::Synced => self.durable_end,
            Survival::All => self.known_end(),
        };
        if high_watermark < must_end && !self.may_end_before(must_end) {
            return Err(ViolationKind::RecordLost.with(format!(
                "the log ends at {high_watermark}, but offsets below {must_end} were acknowledged \
                 or visible and had to survive"
            )));
        }
        if log_start > self.start_max() && !audit.retention {
            let requested = self.delete_requested;
            return Err(ViolationKind::RecordLost.with(format!(
                "the log starts at {log_start}, but deletion was only requested up to {requested}"
            )));
        }
        if !audit.had_disk_fault && log_start < self.deleted {
            let deleted = self.deleted;
            return Err(ViolationKind::OffsetRegressed.with(format!(
                "the log starts at {log_start}, but deletion up to {deleted} was acknowledged"
            )));
        }
        check_order(audit, self, sent)?;
        self.check_retained(audit, must_end.max(high_watermark))?;
        self.check_deleted(&audit.records)?;
        // Forget the offsets of records that are no longer in the log. Deleting a record may also delete its
        // producer's state, so a retry may write the record again.
        self.offset_of.retain(|_, offset| (log_start..high_watermark).contains(offset));
        drop(self.at.split_off(&high_watermark));
        for &(offset, entry) in &audit.records {
            self.put(offset, entry, ViolationKind::RecordChanged)
                .map_err(|violation| violation.context("in the audit"))?;
        }
        self.high_watermark = high_watermark;
        // Accept a lower log start offset: a disk fault may have kept the latest one out of the checkpoint.
        self.deleted = self.deleted.min(log_start);
        // The whole log is durable now, because recovery syncs it before the broker serves it.
        self.durable_end = high_watermark;
        Ok(())
    }

    /// Checks that no key of the whole `log` has outlived its tombstone.
    fn check_deleted(&self, log: &[(i64, Entry)]) -> Result<(), Violation> {
        if self.has_lost_delete || self.may_end_before(i64::MAX) {
            return Ok(());
        }
        let Some(tombstones) = &self.tombstones else { return Ok(()) };
        tombstones.check_deleted(log, &self.offset_of)
    }

    /// Checks that each known entry below `end` is in the log, unless a later record with its key replaced it.
    fn check_retained(&self, audit: &Audit, end: i64) -> Result<(), Violation> {
        let latest =
            records::latest_by_key(if self.cleanup.compacts() { &audit.records } else { &[] });
        for (&offset, &entry) in self.at.range(audit.log_start..end) {
            let is_replaced =
                |id| latest.get(&records::key(id)).is_some_and(|(at, _)| *at > offset);
            let is_retained = match entry_at(&audit.records, offset) {
                Some(found) => found == entry,
                None => entry.record().is_some_and(is_replaced) || self.may_expire(offset, entry),
            };
            if !is_retained && !self.may_lose(offset, entry) {
                let message = format!("{entry} is no longer at offset {offset}");
                return Err(ViolationKind::RecordLost.with(message));
            }
        }
        Ok(())
    }
}

fn entry_at(entries: &[(i64, Entry)], offset: i64) -> Option<Entry> {
    entries.binary_search_by_key(&offset, |(at, _)| *at).ok().map(|index| entries[index].1)
}

fn check_sent(
    partition_id: PartitionId,
    offset: i64,
    entry: Entry,
    sent: &[Sent],
) -> Result<(), Violation> {
    let Some(id) = entry.record() else { return Ok(()) };
    match usize::try_from(id).ok().and_then(|id| sent.get(id)) {
        Some(sent) if sent.partition_id == partition_id => Ok(()),
        Some(sent) => Err(ViolationKind::RecordCorrupt
            .with(format!("record {id} at offset {offset} was sent to {:?}", sent.partition_id))),
        None => Err(ViolationKind::RecordCorrupt
            .with(format!("record {id} at offset {offset} was never sent"))),
    }
}

/// Checks that only compaction left gaps, and that records appear once and in their producer session's order.
fn check_order(audit: &Audit, model: &Partition, sent: &[Sent]) -> Result<(), Violation> {
    let Partition { cleanup, has_lost_producers, .. } = *model;
    let mut expected = audit.log_start;
    let (mut last, mut offsets) = (BTreeMap::new(), BTreeMap::new());
    for &(offset, entry) in &audit.records {
        if offset < expected || (offset > expected && !cleanup.compacts()) {
            return Err(ViolationKind::RecordLost
                .with(format!("offset {} is followed by {offset}", expected - 1)));
        }
        expected = offset + 1;
        check_sent(audit.partition_id, offset, entry, sent)?;
        let Some(id) = entry.record().filter(|_| !has_lost_producers) else { continue };
        if let Some(first) = offsets.insert(id, offset) {
            let message = format!("{entry} is at offsets {first} and {offset}");
            return Err(ViolationKind::RecordDuplicated.with(message));
        }
        let Some(session) = sent[id as usize].session else { continue };
        if let Some(before) = last.insert(session, id)
            && before >= id
        {
            return Err(ViolationKind::RecordReordered.with(format!(
                "record {id} at offset {offset} follows record {before} of the same producer"
            )));
        }
    }
    if expected != audit.high_watermark && !cleanup.compacts() {
        let end = audit.high_watermark;
        return Err(ViolationKind::RecordLost
            .with(format!("the records end at {expected}, but the high watermark is {end}")));
    }
    Ok(())
}
