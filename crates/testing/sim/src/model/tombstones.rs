//! The records that a compacted partition may lose, and must lose, when its tombstones expire.

use std::collections::{BTreeMap, BTreeSet};

use crate::records::{self, Entry, RecordId};
use crate::violation::{Violation, ViolationKind};

/// The most keys that stay deleted. The other shared keys keep the cleaner busy.
const RETIRED_KEYS_MAX: u64 = 3;

#[derive(Debug, Default)]
pub(crate) struct Tombstones {
    /// The tombstones that were sent for each key.
    sent: BTreeMap<u64, BTreeSet<RecordId>>,
    /// The tombstones below this id are older than `delete.retention.ms`.
    pub(crate) expired_below: RecordId,
    /// Producers stop using a key below this one after its next tombstone, so that it stays deleted.
    retiring_below: u64,
    retired: BTreeSet<u64>,
}

impl Tombstones {
    /// With `is_gradual`, keys are retired only by [`Tombstones::retire_another_key`].
    pub(crate) fn new(is_gradual: bool) -> Self {
        Self { retiring_below: if is_gradual { 0 } else { 2 }, ..Self::default() }
    }

    pub(crate) fn retire_another_key(&mut self) {
        self.retiring_below = RETIRED_KEYS_MAX.min(self.retiring_below + 1);
    }

    /// Registers a record that is about to be sent. Returns false if its key must stay deleted.
    pub(super) fn admit(&mut self, id: RecordId) -> bool {
        let key = records::key(id);
        if self.retired.contains(&key) {
            return false;
        }
        if records::is_tombstone(id) {
            self.sent.entry(key).or_default().insert(id);
            self.retired.extend((key < self.retiring_below).then_some(key));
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
            if let Some(at) = sent.filter_map(|id| offsets.get(id)).find(|at| **at > offset) {
                let message =
                    format!("record {id} at offset {offset} has outlived its tombstone at {at}");
                return Err(ViolationKind::RecordLost.with(message));
            }
        }
        Ok(())
    }
}
