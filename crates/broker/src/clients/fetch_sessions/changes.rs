//! Tracks which partitions of a fetch session a request must read, so that its cost does not grow with the
//! session, and in which order, so that no partition starves.
//!
//! A partition is *pending* from the time that the client lists it or its log changes, until a response finds
//! nothing left to report. Each partition has a waiter of its own, which outlives the requests.

use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexSet;
use ottla_locks::Mutex;
use ottla_protocol::ids::{Monotonic, Offset};
use ottla_runtime::wait::{Waiter, Wake};

use super::{FetchKey, FetchWant, Session, SessionPartition, Told};

/// The interval at which a request reads every partition. That renews a follower's fetch times, by which the
/// leader measures its lag, and finds the changes that wake no waiter, such as a failed directory.
const SWEEP_INTERVAL: Duration = Duration::from_millis(200);

/// The change tracking of one session.
#[derive(Default)]
pub(super) struct Changes {
    /// The state of each of [`Session::partitions`], at the same index.
    slots: Vec<Slot>,
    pending: IndexSet<FetchKey, crate::Hasher>,
    signal: Arc<Mutex<Signal>>,
    /// The highest [`Slot::turn`] assigned so far.
    turn: u64,
    /// The number of the current request.
    request: u64,
    /// The time of the last sweep, and the offset of the metadata image that it saw.
    swept: Option<(Monotonic, Offset)>,
    /// Whether the last response had no records for the replica outside the ISR that has waited longest.
    has_skipped_catch_up: bool,
}

struct Slot {
    /// The position in the read order. A partition moves to the back when it returns records.
    turn: u64,
    /// Whether the follower is outside the partition's ISR.
    is_catching_up: bool,
    /// The number of the last request that read the partition.
    request: u64,
    wake: Arc<PartitionWake>,
    waiter: Option<Arc<Waiter>>,
}

/// The state that the partitions' waiters share with the session. Its lock is a leaf.
#[derive(Default)]
struct Signal {
    /// The partitions whose waiters have fired. Only a request creates new waiters, and it drains this list.
    changed: Vec<FetchKey>,
    parked: Option<Arc<Waiter>>,
}

struct PartitionWake {
    key: FetchKey,
    signal: Arc<Mutex<Signal>>,
}

/// A partition that a request must read.
pub(crate) struct Pending {
    pub(crate) key: FetchKey,
    pub(crate) partition: SessionPartition,
    /// Sorts the partitions into read order.
    pub(crate) rank: (bool, u64),
    /// Whether the request has received this partition before.
    pub(crate) is_repeated: bool,
    /// A new waiter. The caller must register it with the partition before the read, or else discard it.
    pub(crate) waiter: Option<Arc<Waiter>>,
}

/// The result of one partition in a response.
pub(crate) struct Outcome<'a> {
    pub(crate) key: &'a FetchKey,
    pub(crate) want: FetchWant,
    pub(crate) told: Told,
    pub(crate) has_records: bool,
    /// Whether the partition does not exist or is denied.
    pub(crate) is_unreadable: bool,
    /// Whether nothing is left to report until the partition's waiter fires.
    pub(crate) is_settled: bool,
    /// Whether the follower is outside the partition's ISR.
    pub(crate) is_catching_up: bool,
}

impl Session {
    /// Adds a partition, or updates its fetch parameters.
    pub(crate) fn update(&mut self, key: FetchKey, fresh: SessionPartition) {
        let changes = &mut self.changes;
        changes.pending.insert(key.clone());
        if let Some(known) = self.partitions.get_mut(&key) {
            // A follower discards responses from an earlier leader epoch, so resend the high watermark.
            if fresh.want.log_start >= 0 && fresh.want.leader_epoch != known.want.leader_epoch {
                known.told = Told::NOTHING;
            }
            known.want = fresh.want;
            return;
        }
        changes.turn += 1;
        let wake =
            Arc::new(PartitionWake { key: key.clone(), signal: Arc::clone(&changes.signal) });
        let turn = changes.turn;
        changes.slots.push(Slot { turn, is_catching_up: false, request: 0, wake, waiter: None });
        self.partitions.insert(key, fresh);
    }

    /// Removes a partition; an unknown one is ignored.
    pub(crate) fn forget(&mut self, key: &FetchKey) {
        if let Some((index, ..)) = self.partitions.swap_remove_full(key) {
            self.changes.slots.swap_remove(index);
            self.changes.pending.swap_remove(key);
        }
    }

    /// Returns the partitions that a new request must read. `image` is the offset of the metadata image: any
    /// metadata change may affect any partition, for example through an ACL.
    pub(crate) fn begin_request(&mut self, now: Monotonic, image: Offset) -> Vec<Pending> {
        let changes = &mut self.changes;
        changes.request += 1;
        if changes.swept.is_none_or(|(at, seen)| seen != image || now.since(at) >= SWEEP_INTERVAL) {
            changes.swept = Some((now, image));
            changes.pending.extend(self.partitions.keys().cloned());
        }
        let mut signal = changes.signal.lock();
        changes.pending.extend(signal.changed.drain(..));
        signal.parked = None;
        drop(signal);
        let mut keys = std::mem::take(&mut changes.pending);
        let mut all = Vec::with_capacity(keys.len());
        keys.retain(|key| self.visit(key).map(|pending| all.push(pending)).is_some());
        self.changes.pending = keys;
        all
    }

    /// Returns the partitions that have changed during the request, and wakes `waiter` at the next change.
    pub(crate) fn poll_changes(&mut self, waiter: &Arc<Waiter>) -> Vec<Pending> {
        let changed = {
            let mut signal = self.changes.signal.lock();
            signal.parked = Some(Arc::clone(waiter));
            std::mem::take(&mut signal.changed)
        };
        let all: Vec<_> = changed.iter().filter_map(|key| self.visit(key)).collect();
        self.changes.pending.extend(all.iter().map(|pending| pending.key.clone()));
        all
    }

    /// Wakes `waiter` at the next change. Returns false if a change has not been read yet.
    pub(crate) fn on_change(&self, waiter: &Arc<Waiter>) -> bool {
        let mut signal = self.changes.signal.lock();
        signal.parked = Some(Arc::clone(waiter));
        signal.changed.is_empty()
    }

    /// Drops a waiter that the caller could not register. The partition has an error, so it stays pending.
    pub(crate) fn discard_waiter(&mut self, key: &FetchKey) {
        let index = self.partitions.get_index_of(key);
        if let Some(slot) = index.and_then(|index| self.changes.slots.get_mut(index)) {
            slot.waiter = None;
        }
    }

    fn visit(&mut self, key: &FetchKey) -> Option<Pending> {
        let (index, _, partition) = self.partitions.get_full(key)?;
        let Changes { slots, request, has_skipped_catch_up, .. } = &mut self.changes;
        let slot = slots.get_mut(index)?;
        let needs_waiter = slot.waiter.as_ref().is_none_or(|waiter| waiter.has_fired());
        let waiter =
            needs_waiter.then(|| Arc::clone(slot.waiter.insert(Waiter::new(slot.wake.clone()))));
        Some(Pending {
            key: key.clone(),
            partition: partition.clone(),
            // Producers wait for ISR members, so those come first, unless they filled the previous response.
            rank: (slot.is_catching_up && !*has_skipped_catch_up, slot.turn),
            is_repeated: std::mem::replace(&mut slot.request, *request) == *request,
            waiter,
        })
    }

    /// Records a response, whose partitions come in read order.
    pub(crate) fn end_request<'a>(&mut self, outcomes: impl Iterator<Item = Outcome<'a>>) {
        let changes = &mut self.changes;
        // As in Kafka, a consumer's partitions begin in the order of its request, with the unreadable ones last.
        let is_first = changes.request == 1 && !self.is_follower;
        let mut is_oldest_skipped = None;
        for outcome in outcomes {
            let Some((index, _, known)) = self.partitions.get_full_mut(outcome.key) else {
                continue;
            };
            let Some(slot) = changes.slots.get_mut(index) else { continue };
            known.told = outcome.told;
            slot.is_catching_up = outcome.is_catching_up;
            if outcome.is_catching_up {
                is_oldest_skipped.get_or_insert(!outcome.has_records);
            }
            let moves_back = if is_first { outcome.is_unreadable } else { outcome.has_records };
            if moves_back {
                changes.turn += 1;
                slot.turn = changes.turn;
            }
            if !outcome.has_records && outcome.is_settled && outcome.want == known.want {
                changes.pending.swap_remove(outcome.key);
            }
        }
        changes.has_skipped_catch_up = is_oldest_skipped.unwrap_or(false);
    }
}

impl Wake for PartitionWake {
    fn wake(&self) {
        let parked = {
            let mut signal = self.signal.lock();
            signal.changed.push(self.key.clone());
            signal.parked.take()
        };
        if let Some(waiter) = parked {
            waiter.fire();
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if let Some(waiter) = &self.waiter {
            waiter.spend();
        }
    }
}

impl std::fmt::Debug for Changes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Changes").field("pending", &self.pending).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::Uuid;

    use super::*;

    /// Serves one request of a follower that is outside the ISR of the partitions below `live`. Only the first
    /// partition in read order fits in the response; it is returned.
    fn serve(session: &mut Session, live: i32) -> i32 {
        let mut pending = session.begin_request(Monotonic(0), Offset(0));
        pending.sort_by_key(|pending| pending.rank);
        session.end_request(pending.iter().enumerate().map(|(at, pending)| Outcome {
            key: &pending.key,
            want: pending.partition.want,
            told: Told::NOTHING,
            has_records: at == 0,
            is_unreadable: false,
            is_settled: false,
            is_catching_up: pending.key.partition < live,
        }));
        pending.first().unwrap().key.partition
    }

    #[test]
    fn isr_members_and_replicas_that_catch_up_do_not_starve_each_other() {
        let want = FetchWant {
            offset: 0,
            log_start: 0,
            bytes_max: 1,
            leader_epoch: 0,
            last_fetched_epoch: 0,
        };
        let entry = |partition| {
            let key = FetchKey { topic_id: Uuid::ZERO, topic: "t".into(), partition };
            (key, SessionPartition { topic: None, want, told: Told::NOTHING })
        };
        let mut session = Session::new((0..=100).map(entry).collect(), false, true, Monotonic(0));
        let served = [(); 6].map(|()| serve(&mut session, 100));
        assert_eq!(served, [0, 100, 1, 100, 2, 100]);
    }

    #[test]
    fn an_oversized_batch_gets_a_turn_while_another_replica_catches_up() {
        let want = FetchWant {
            offset: 0,
            log_start: 0,
            bytes_max: 1,
            leader_epoch: 0,
            last_fetched_epoch: 0,
        };
        let entry = |partition| {
            let key = FetchKey { topic_id: Uuid::ZERO, topic: "t".into(), partition };
            (key, SessionPartition { topic: None, want, told: Told::NOTHING })
        };
        let mut session = Session::new((0..3).map(entry).collect(), false, true, Monotonic(0));
        let first = [(); 4].map(|()| {
            let mut pending = session.begin_request(Monotonic(0), Offset(0));
            pending.sort_by_key(|pending| pending.rank);
            session.end_request(pending.iter().enumerate().map(|(at, pending)| Outcome {
                key: &pending.key,
                want,
                told: Told::NOTHING,
                // Partition 0 fits only at the front of a response.
                has_records: at == 0 || pending.key.partition != 0,
                is_unreadable: false,
                is_settled: false,
                is_catching_up: pending.key.partition < 2,
            }));
            pending.first().unwrap().key.partition
        });
        assert_eq!(first, [0, 2, 0, 2]);
    }
}
