//! The expected state of one partition: which entry is at which offset, and which must survive a restart.

use std::collections::BTreeMap;

use super::{PartitionId, Sent};
use crate::records::{Entry, RecordId};
use crate::violation::{Violation, ViolationKind};

/// The guarantee that an acknowledgement gives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Durability {
    /// The broker acknowledges after fsync, so acknowledged and visible records survive every fault.
    Synced,
    /// The topic was switched to `flush.messages=1` at this time. Once a batch sent after that is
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
    /// After a kill, which preserves the page cache: all acknowledged or visible records.
    All,
    /// After a graceful shutdown: all acknowledged or visible records, and the log start offset.
    Clean,
}

/// The contents of a partition after a restart, or at the end of a cluster run.
pub(crate) struct Audit {
    pub(crate) log_start: i64,
    pub(crate) high_watermark: i64,
    /// The entries with their offsets, in order.
    pub(crate) records: Vec<(i64, Entry)>,
    pub(crate) survival: Survival,
    pub(crate) partition_id: PartitionId,
    /// Whether `retention.ms` or `retention.bytes` was ever set. If so, the log may start at any offset.
    pub(crate) retention: bool,
}

#[derive(Debug)]
pub(crate) struct Partition {
    /// The acknowledged or fetched entries, by offset.
    at: BTreeMap<i64, Entry>,
    offset_of: BTreeMap<RecordId, i64>,
    durability: Durability,
    /// The highest high watermark that a consumer has seen.
    high_watermark: i64,
    /// All offsets below this one are on disk.
    durable_end: i64,
    /// Whether the partition has always been [`Durability::Synced`].
    always_synced: bool,
    /// The highest offset in a DeleteRecords request.
    pub(crate) delete_requested: i64,
    /// The highest log start offset that DeleteRecords has acknowledged.
    pub(crate) deleted: i64,
}

impl Partition {
    pub(crate) fn new(durability: Durability) -> Self {
        Self {
            at: BTreeMap::new(),
            offset_of: BTreeMap::new(),
            durability,
            high_watermark: 0,
            durable_end: 0,
            always_synced: durability == Durability::Synced,
            delete_requested: 0,
            deleted: 0,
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

    /// The offset after the last known record.
    pub(crate) fn known_end(&self) -> i64 {
        self.at.last_key_value().map_or(0, |(offset, _)| offset + 1).max(self.high_watermark)
    }

    /// Whether every acknowledgement so far implied an fsync.
    pub(crate) fn always_synced(&self) -> bool {
        self.always_synced
    }

    fn put(&mut self, offset: i64, entry: Entry) -> Result<(), Violation> {
        if let Some(&before) = self.at.get(&offset)
            && before != entry
        {
            return Err(ViolationKind::RecordChanged
                .with(format!("offset {offset} changed from {before} to {entry}")));
        }
        self.at.insert(offset, entry);
        let Some(id) = entry.record() else { return Ok(()) };
        if let Some(&before) = self.offset_of.get(&id)
            && before != offset
        {
            return Err(ViolationKind::RecordDuplicated
                .with(format!("record {id} is at offset {offset} and at {before}")));
        }
        self.offset_of.insert(id, offset);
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
            self.put(offset, entry).map_err(|violation| violation.context("acknowledged"))?;
        }
        if let Durability::SyncedSince(since) = self.durability
            && sent_at > since
        {
            self.durability = Durability::Synced;
        }
        if self.durability == Durability::Synced {
            self.durable_end = self.durable_end.max(base + ids.len() as i64);
        }
        Ok(())
    }

    /// Records a high watermark that a consumer saw.
    pub(crate) fn shown(&mut self, high_watermark: i64) {
        self.high_watermark = self.high_watermark.max(high_watermark);
        if self.durability == Durability::Synced {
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
            self.put(offset, entry).map_err(|violation| violation.context("fetched"))?;
        }
        Ok(())
    }

    /// Whether a Fetch at `offset` may fail with OFFSET_OUT_OF_RANGE. `durable_end` is where the synced log
    /// ended when the Fetch was sent, and `retention` says whether the topic ever had a retention limit.
    pub(crate) fn may_be_out_of_range(
        &self,
        offset: i64,
        durable_end: i64,
        retention: bool,
    ) -> bool {
        retention || offset < self.delete_requested || offset > durable_end.min(self.durable_end)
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
            Survival::All | Survival::Clean => self.known_end(),
        };
        if high_watermark < must_end {
            return Err(ViolationKind::RecordLost.with(format!(
                "after the restart the log ends at {high_watermark}, but offsets below {must_end} were acknowledged \
                 or visible and had to survive"
            )));
        }
        if log_start > self.delete_requested && !audit.retention {
            let requested = self.delete_requested;
            return Err(ViolationKind::RecordLost.with(format!(
                "the log starts at {log_start}, but deletion was only requested up to {requested}"
            )));
        }
        if survival == Survival::Clean && log_start < self.deleted {
            let deleted = self.deleted;
            return Err(ViolationKind::OffsetRegressed.with(format!(
                "the log starts at {log_start}, but deletion up to {deleted} was acknowledged"
            )));
        }
        // Forget the offsets of records that are no longer in the log. Deleting a record may also delete its
        // producer's state, so a retry may write the record again.
        self.offset_of.retain(|_, offset| (log_start..high_watermark).contains(offset));
        drop(self.at.split_off(&high_watermark));
        check_order(audit, sent)?;
        for &(offset, entry) in &audit.records {
            self.put(offset, entry).map_err(|violation| violation.context("after the restart"))?;
        }
        self.high_watermark = high_watermark;
        // Accept a lower log start offset: only a graceful shutdown is sure to checkpoint the latest one.
        self.deleted = self.deleted.min(log_start);
        // The whole log is durable now, because recovery syncs it before the broker serves it.
        self.durable_end = high_watermark;
        Ok(())
    }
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

/// Checks that the offsets are contiguous and that each producer session's records appear once and in order.
fn check_order(audit: &Audit, sent: &[Sent]) -> Result<(), Violation> {
    let mut expected = audit.log_start;
    let mut last = BTreeMap::new();
    for &(offset, entry) in &audit.records {
        if offset != expected {
            return Err(ViolationKind::RecordLost
                .with(format!("offset {} is followed by {offset}", expected - 1)));
        }
        expected += 1;
        check_sent(audit.partition_id, offset, entry, sent)?;
        let Some(id) = entry.record() else { continue };
        let Some(session) = sent[id as usize].session else { continue };
        if let Some(before) = last.insert(session, id)
            && before >= id
        {
            return Err(ViolationKind::RecordReordered.with(format!(
                "record {id} at offset {offset} follows record {before} of the same producer"
            )));
        }
    }
    if expected != audit.high_watermark {
        let end = audit.high_watermark;
        return Err(ViolationKind::RecordLost
            .with(format!("the records end at {expected}, but the high watermark is {end}")));
    }
    Ok(())
}
