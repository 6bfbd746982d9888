//! The records that a compacted partition may lose, and must lose, when its tombstones expire.

use std::collections::{BTreeMap, BTreeSet};

use crate::records::{self, Entry, RecordId};
use crate::violation::{Violation, ViolationKind};

/// Producers stop using a key below this one after its first tombstone, so that it stays deleted.
const DELETED_KEYS: u64 = 2;

#[derive(Debug, Default)]
pub(crate) struct Tombstones {
    /// The tombstones that were sent for each key.
    sent: BTreeMap<u64, BTreeSet<RecordId>>,
    /// The tombstones below this id are older than `delete.retention.ms`.
    pub(crate) expired_below: RecordId,
    /// The lowest log end offset of any replica, by the value that `expired_below` had at the time.
    log_ends: BTreeMap<RecordId, i64>,
}

impl Tombstones {
    pub(crate) fn note_log_end(&mut self, offset: i64) {
        let lowest = self.log_ends.entry(self.expired_below).or_insert(offset);
        *lowest = offset.min(*lowest);
    }

    /// Whether a replica lacked the tombstone when it could expire. As in Kafka, that replica may keep the key.
    fn may_be_missed(&self, id: RecordId, offset: i64) -> bool {
        self.log_ends.range(id + 1..).any(|(_, end)| *end <= offset)
    }

    /// Registers a record that is about to be sent. Returns false if its key must stay deleted.
    pub(super) fn admit(&mut self, id: RecordId) -> bool {
        let key = records::key(id);
        if key < DELETED_KEYS && self.sent.contains_key(&key) {
            return false;
        }
        if records::is_tombstone(id) {
            self.sent.entry(key).or_default().insert(id);
        }
        true
    }

    /// Whether the record at `offset` may be, or precede, an expired tombstone of its key. `offsets` has the
    /// known offsets of records.
    pub(super) fn may_remove(
        &self,
        offset: i64,
        id: RecordId,
        offsets: &BTreeMap<RecordId, i64>,
    ) -> bool {
        let mut expired = self
            .sent
            .get(&records::key(id))
            .into_iter()
            .flat_map(|all| all.range(..self.expired_below));
        expired.any(|tombstone| offsets.get(tombstone).is_none_or(|at| *at >= offset))
    }

    /// Checks that no key of `log` has outlived its tombstone.
    pub(super) fn check_deleted(
        &self,
        log: &[(i64, Entry)],
        offsets: &BTreeMap<RecordId, i64>,
    ) -> Result<(), Violation> {
        for (key, (offset, id)) in records::latest_by_key(log) {
            let sent = self.sent.get(&key).into_iter().flatten();
            let mut received =
                sent.filter_map(|id| offsets.get(id).filter(|at| !self.may_be_missed(*id, **at)));
            if let Some(at) = received.find(|at| **at > offset) {
                let message =
                    format!("record {id} at offset {offset} has outlived its tombstone at {at}");
                return Err(ViolationKind::RecordLost.with(message));
            }
        }
        Ok(())
    }
}
