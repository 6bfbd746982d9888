//! The non-transactional records of a cluster: which were sent, acknowledged, consumed and deleted, and
//! which of them the cluster may lose.

use std::collections::{BTreeMap, BTreeSet};

use super::PartitionId;
use crate::records::{Entry, RecordId};
use crate::violation::{Violation, ViolationKind};

#[derive(Default)]
pub(crate) struct Ledger {
    pub(crate) partitions: BTreeMap<PartitionId, History>,
    /// Acknowledged DeleteRecords offsets that have not been compared with the replicas yet.
    pub(crate) deletions: Vec<(PartitionId, i64)>,
}

/// The history of one partition.
#[derive(Default)]
pub(crate) struct History {
    /// The producer id of each record. A producer sends its records in ascending order.
    pub(crate) sent: BTreeMap<RecordId, i64>,
    /// The offset of each acknowledged record.
    pub(crate) acknowledged: BTreeMap<RecordId, i64>,
    consumed: BTreeMap<i64, Entry>,
    /// The highest offset in a DeleteRecords request.
    pub(crate) delete_requested: i64,
    /// The highest log start offset of a tiered replica. The checks of tiered storage have accepted it.
    pub(crate) expired: i64,
    /// The offset and id of each record whose last copy a fault destroyed.
    pub(crate) destroyed: BTreeSet<(i64, RecordId)>,
    /// Whether a fault changed a replica's disk. The log may then reuse offsets freed by DeleteRecords.
    pub(crate) has_damaged_replica: bool,
    /// Whether the partition has had an unclean election that its topic allows.
    pub(crate) had_unclean_election: bool,
}

impl Ledger {
    pub(crate) fn of(&mut self, partition_id: PartitionId) -> &mut History {
        self.partitions.entry(partition_id).or_default()
    }

    pub(crate) fn acknowledged(&self) -> usize {
        self.partitions.values().map(|history| history.acknowledged.len()).sum()
    }
}

impl History {
    /// The highest offset at which the log may start.
    pub(crate) fn start_max(&self) -> i64 {
        self.delete_requested.max(self.expired)
    }

    /// Whether an unclean election or a destroyed record may have truncated the log to below `offset`.
    pub(crate) fn may_end_before(&self, offset: i64) -> bool {
        self.had_unclean_election || self.destroyed.first().is_some_and(|(at, _)| *at < offset)
    }

    fn may_lose(&self, offset: i64, entry: Entry) -> bool {
        self.had_unclean_election
            || entry.record().is_some_and(|id| self.destroyed.contains(&(offset, id)))
    }

    /// Records that a consumer read `entry` at `offset`. Fails if a consumer read a different entry there,
    /// unless a fault explains the change.
    pub(crate) fn consume(&mut self, offset: i64, entry: Entry) -> Result<(), Violation> {
        let before = self.consumed.insert(offset, entry).unwrap_or(entry);
        let is_reused = self.has_damaged_replica && offset < self.start_max();
        if before == entry
            || is_reused
            || self.may_lose(offset, before)
            || self.may_lose(offset, entry)
        {
            return Ok(());
        }
        Err(ViolationKind::RecordChanged
            .with(format!("offset {offset} was {before} and is {entry}")))
    }

    /// Checks that the final log has every acknowledged or consumed record, once and in order.
    pub(crate) fn check(&self, log: &[(i64, Entry)]) -> Result<(), Violation> {
        let (mut offsets, mut last) = (BTreeMap::new(), BTreeMap::new());
        for &(offset, entry) in log {
            let sent = entry.record().and_then(|id| self.sent.get_key_value(&id));
            let Some((id, producer)) = sent else {
                return Err(ViolationKind::RecordCorrupt.with(format!("no producer sent {entry}")));
            };
            if let Some(first) = offsets.insert(id, offset) {
                let message = format!("{entry} is at offsets {first} and {offset}");
                return Err(ViolationKind::RecordDuplicated.with(message));
            }
            if let Some(before) = last.insert(producer, id).filter(|before| *before > id) {
                let message = format!("{entry} at offset {offset} follows record {before}");
                return Err(ViolationKind::RecordReordered.with(message));
            }
        }
        let acknowledged = self.acknowledged.iter().map(|(id, at)| (*at, Entry::Record(*id)));
        let consumed = self.consumed.iter().map(|(at, entry)| (*at, *entry));
        for (offset, entry) in acknowledged.chain(consumed) {
            let is_present = entry.record().and_then(|id| offsets.get(&id)) == Some(&offset);
            if !is_present && offset >= self.start_max() && !self.may_lose(offset, entry) {
                let message = format!("{entry} is no longer at offset {offset}");
                return Err(ViolationKind::RecordLost.with(message));
            }
        }
        Ok(())
    }
}
