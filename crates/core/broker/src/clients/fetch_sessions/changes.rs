//! Tracks which partitions of a fetch session a request must read, so that its cost does not grow with the
//! session, and in which order, so that no partition starves.
//!
//! A partition is *pending* from the time that the client lists it or its log changes, until a response finds
//! nothing left to report. Each partition has a waiter of its own, which outlives the requests.
//!
//! No timer reads the other partitions. Every change that affects a response must therefore wake the partition's
//! waiters, or be a part of [`Reader`].

use std::sync::Arc;

use ottla_locks::Mutex;
use ottla_protocol::ids::{BrokerId, Monotonic, Offset};
use ottla_replication::partition::Isolation;
use ottla_replication::{IdleFetches, SessionTime};
use ottla_runtime::wait::{Waiter, Wake};
use smallvec::SmallVec;

use super::{FetchKey, FetchWant, Session, SessionPartition, Told};

/// The inputs that affect all partitions of a request. If they differ from the previous request's, all become pending.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reader {
    /// The connection's id, which stands for its principal and listener.
    pub(crate) connection: u64,
    /// The id and broker epoch of an authorized follower.
    pub(crate) follower: Option<(BrokerId, i64)>,
    pub(crate) isolation: Isolation,
    /// The offset of the metadata image. Any metadata may affect any partition, for example through an ACL.
    pub(crate) image: Offset,
    pub(crate) offline_directories: usize,
}

/// The change tracking of one session.
#[derive(Default)]
pub(super) struct Changes {
    /// The state of each of [`Session::partitions`], at the same index.
    slots: Vec<Slot>,
    /// The indexes of the pending slots. It may also have repeated and stale ones, until the next request begins.
    pending: Vec<usize>,
    signal: Arc<Signal>,
    /// Passes a new metadata image on to a follower's parked request.
    image_waiter: Option<StandingWaiter>,
    /// The highest [`Slot::turn`] assigned so far.
    turn: u64,
    /// The number of the current request.
    request: u64,
    reader: Option<Reader>,
    time: Arc<SessionTime>,
    /// Whether the last response had no records for the backlog that has waited longest.
    has_skipped_catch_up: bool,
}

struct Slot {
    /// The position in the read order. A partition moves to the back when it returns records.
    turn: u64,
    is_pending: bool,
    /// Whether the follower copies a backlog that no producer waits for.
    is_catching_up: bool,
    waiter: StandingWaiter,
    /// `None` for a consumer.
    idle_fetches: Option<Arc<IdleFetches>>,
}

/// A waiter that stays registered from one request to the next.
struct StandingWaiter(Arc<Waiter>);

/// Connects the standing waiters to the session. Its lock is a leaf.
#[derive(Default)]
struct Signal(Mutex<SignalState>);

#[derive(Default)]
struct SignalState {
    /// The partitions whose waiters have fired. Only a request renews waiters, and it drains this list.
    changed: SmallVec<FetchKey, 1>,
    parked: Option<Arc<Waiter>>,
}

struct PartitionWake {
    key: FetchKey,
    signal: Arc<Signal>,
}

/// A partition that a request must read.
pub(crate) struct Pending {
    pub(crate) key: FetchKey,
    pub(crate) partition: SessionPartition,
    /// The partition's index in the session, during this request.
    pub(crate) slot: usize,
    /// Sorts the partitions into read order. It is unique, and constant during a request.
    /// Its parts are whether the partition yields to those that producers wait for, and its turn.
    pub(crate) rank: (bool, u64),
    /// A waiter that the caller must register with the partition when it reads, or else drop.
    pub(crate) waiter: Option<Arc<Waiter>>,
    pub(crate) idle_fetches: Option<Arc<IdleFetches>>,
}

pub(crate) type Visits = SmallVec<Pending, 1>;

/// The result of one partition in a response.
pub(crate) struct Outcome {
    pub(crate) slot: usize,
    pub(crate) want: FetchWant,
    pub(crate) told: Told,
    pub(crate) has_records: bool,
    /// Whether the partition does not exist or is denied.
    pub(crate) is_unreadable: bool,
    /// Whether nothing is left to report until the partition's waiter fires.
    pub(crate) is_settled: bool,
    /// Whether the follower copies a backlog that no producer waits for.
    pub(crate) is_catching_up: bool,
}

impl Session {
    /// Adds a partition, or updates its fetch parameters.
    pub(crate) fn update(&mut self, key: FetchKey, fresh: SessionPartition) {
        let changes = &mut self.changes;
        if let Some((index, _, known)) = self.partitions.get_full_mut(&key) {
            changes.mark_pending(index);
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
        changes.pending.push(changes.slots.len());
        changes.slots.push(Slot {
            turn: changes.turn,
            is_pending: true,
            is_catching_up: false,
            waiter: StandingWaiter(Waiter::new(wake)),
            idle_fetches: None,
        });
        self.partitions.insert(key, fresh);
    }

    /// Removes a partition; an unknown one is ignored. Slots move, so begin a request under the same lock.
    pub(crate) fn forget(&mut self, key: &FetchKey) {
        if let Some((index, ..)) = self.partitions.swap_remove_full(key) {
            let changes = &mut self.changes;
            changes.slots.swap_remove(index).stop_idle_fetches();
            // The last slot has moved here, and may be pending.
            changes.pending.push(index);
        }
    }

    /// Returns the waiter of an earlier request that is still parked, on a connection that the client has given up.
    pub(crate) fn take_parked(&self) -> Option<Arc<Waiter>> {
        self.changes.signal.0.lock().parked.take()
    }

    /// Returns the number of a new request, and the partitions that it must read. It supersedes earlier requests.
    pub(crate) fn begin_request(&mut self, now: Monotonic, reader: Reader) -> (u64, Visits) {
        let changes = &mut self.changes;
        changes.request += 1;
        let is_overwritten = changes.time.take_overwritten();
        if changes.reader.replace(reader) != Some(reader) || is_overwritten {
            (0..changes.slots.len()).for_each(|index| changes.mark_pending(index));
        }
        self.mark_changed();
        let mut pending = std::mem::take(&mut self.changes.pending);
        pending.retain(|index| self.changes.slots.get(*index).is_some_and(|slot| slot.is_pending));
        pending.sort_unstable();
        pending.dedup();
        let visits = self.visit(&pending);
        self.changes.pending = pending;
        self.changes.time.advance(now);
        (self.changes.request, visits)
    }

    /// Returns the partitions that have changed since the request last read; `None` if it is superseded.
    pub(crate) fn take_changes(&mut self, request: u64) -> Option<Visits> {
        if request != self.changes.request {
            return None;
        }
        let mut changed = self.mark_changed();
        // A partition that was forgotten and added again may have had two waiters.
        changed.sort_unstable();
        changed.dedup();
        Some(self.visit(&changed))
    }

    /// Wakes `waiter` at the next change. Returns false if the request has yet to read one, or is superseded.
    pub(crate) fn on_change(&self, request: u64, waiter: &Arc<Waiter>) -> bool {
        if request != self.changes.request {
            return false;
        }
        let mut signal = self.changes.signal.0.lock();
        signal.parked = Some(Arc::clone(waiter));
        signal.changed.is_empty()
    }

    /// Returns a waiter for the next metadata image, which counts as a change; `None` if one is registered.
    pub(crate) fn image_waiter(&mut self) -> Option<Arc<Waiter>> {
        let Changes { image_waiter, signal, .. } = &mut self.changes;
        image_waiter
            .get_or_insert_with(|| StandingWaiter(Waiter::new(signal.clone())))
            .unregistered()
    }

    /// Makes the partitions whose waiters have fired pending, and returns their indexes.
    fn mark_changed(&mut self) -> SmallVec<usize, 2> {
        let signal = std::mem::take(&mut *self.changes.signal.0.lock());
        let indexes = signal.changed.iter().filter_map(|key| self.partitions.get_index_of(key));
        indexes.inspect(|index| self.changes.mark_pending(*index)).collect()
    }

    fn visit(&mut self, indexes: &[usize]) -> Visits {
        let Changes { slots, reader, time, has_skipped_catch_up, .. } = &mut self.changes;
        let is_follower = reader.is_some_and(|reader| reader.follower.is_some());
        let mut visits = Visits::with_capacity(indexes.len());
        for &index in indexes {
            let Some(((key, partition), slot)) =
                self.partitions.get_index(index).zip(slots.get_mut(index))
            else {
                continue;
            };
            if slot.idle_fetches.is_some() != is_follower {
                slot.idle_fetches = is_follower.then(|| IdleFetches::new(time));
            }
            visits.push(Pending {
                key: key.clone(),
                partition: partition.clone(),
                slot: index,
                // The replicas that producers wait for come first, unless they filled the previous response.
                rank: (slot.is_catching_up && !*has_skipped_catch_up, slot.turn),
                waiter: slot.waiter.unregistered(),
                idle_fetches: slot.idle_fetches.clone(),
            });
        }
        visits
    }

    /// Records a response, whose partitions come in read order.
    pub(crate) fn end_request(&mut self, request: u64, outcomes: impl Iterator<Item = Outcome>) {
        let changes = &mut self.changes;
        if request != changes.request {
            return;
        }
        // As in Kafka, a consumer's partitions begin in the order of its request, with the unreadable ones last.
        let is_first = changes.request == 1 && !self.is_follower;
        let mut is_oldest_skipped = None;
        for outcome in outcomes {
            let Some((_, known)) = self.partitions.get_index_mut(outcome.slot) else {
                continue;
            };
            let Some(slot) = changes.slots.get_mut(outcome.slot) else { continue };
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
                slot.is_pending = false;
                slot.idle_fetches.iter().for_each(|fetches| fetches.start());
            }
        }
        changes.has_skipped_catch_up = is_oldest_skipped.unwrap_or(false);
    }
}

impl Changes {
    fn mark_pending(&mut self, index: usize) {
        if let Some(slot) = self.slots.get_mut(index).filter(|slot| !slot.is_pending) {
            slot.is_pending = true;
            slot.stop_idle_fetches();
            self.pending.push(index);
        }
    }
}

impl Slot {
    fn stop_idle_fetches(&self) {
        self.idle_fetches.iter().for_each(|fetches| fetches.stop());
    }
}

impl StandingWaiter {
    /// Returns the waiter if it needs a registration: it has fired, or no wait list holds it.
    fn unregistered(&mut self) -> Option<Arc<Waiter>> {
        (Arc::strong_count(&self.0) == 1 || self.0.has_fired()).then(|| {
            self.0.renew();
            Arc::clone(&self.0)
        })
    }
}

impl Drop for StandingWaiter {
    fn drop(&mut self) {
        self.0.spend();
    }
}

impl Signal {
    fn notify(&self, changed: Option<&FetchKey>) {
        let mut state = self.0.lock();
        if let Some(key) = changed {
            state.changed.push(key.clone());
        }
        let parked = state.parked.take();
        drop(state);
        if let Some(waiter) = parked {
            waiter.fire();
        }
    }
}

impl Wake for Signal {
    fn wake(&self) {
        self.notify(None);
    }
}

impl Wake for PartitionWake {
    fn wake(&self) {
        self.signal.notify(Some(&self.key));
    }
}

impl std::fmt::Debug for Changes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Changes").field("pending", &self.pending).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use ottla_protocol::Uuid;

    use super::*;

    const FOLLOWER: Reader = Reader {
        connection: 1,
        follower: Some((BrokerId(2), 0)),
        isolation: Isolation::Replica,
        image: Offset(0),
        offline_directories: 0,
    };

    /// Serves one request of a follower that is outside the ISR of the partitions below `live`. Only the first
    /// partition in read order fits in the response; it is returned.
    fn serve(session: &mut Session, live: i32) -> i32 {
        let (request, mut pending) = session.begin_request(Monotonic(0), FOLLOWER);
        pending.sort_by_key(|pending| pending.rank);
        session.end_request(
            request,
            pending.iter().enumerate().map(|(at, pending)| Outcome {
                slot: pending.slot,
                want: pending.partition.want,
                told: Told::NOTHING,
                has_records: at == 0,
                is_unreadable: false,
                is_settled: false,
                is_catching_up: pending.key.partition < live,
            }),
        );
        pending.first().unwrap().key.partition
    }

    /// Runs every sequence of four steps on three partitions, with a request after every second step.
    #[test]
    fn a_request_reads_exactly_the_changed_partitions_and_counts_as_a_fetch_of_the_others() {
        let key = |partition| FetchKey { topic_id: Uuid::ZERO, topic: "t".into(), partition };
        let want = FetchWant {
            offset: 0,
            log_start: 0,
            bytes_max: 1,
            leader_epoch: 0,
            last_fetched_epoch: 0,
        };
        let fresh = || SessionPartition { topic: None, want, told: Told::NOTHING };
        for sequence in 0..9_i32.pow(4) {
            let all = (0..3).map(|index| (key(index), fresh())).collect();
            let mut session = Session::new(all, false, true, Monotonic(0));
            let (mut waiters, mut idle) = (BTreeMap::new(), BTreeMap::new());
            let (mut changed, mut digits) = (BTreeSet::from([0, 1, 2]), sequence);
            for now in [1, 2, 3].map(Monotonic) {
                let (request, visits) = session.begin_request(now, FOLLOWER);
                let mut read: Vec<_> = visits.iter().map(|visit| visit.key.partition).collect();
                read.sort_unstable();
                changed.retain(|index| session.partitions.contains_key(&key(*index)));
                assert_eq!(read, Vec::from_iter(std::mem::take(&mut changed)), "{sequence}");
                for visit in &visits {
                    waiters
                        .extend(visit.waiter.clone().map(|waiter| (visit.key.partition, waiter)));
                    idle.insert(visit.key.partition, visit.idle_fetches.clone().unwrap());
                }
                for (index, fetches) in &idle {
                    let is_skipped =
                        session.partitions.contains_key(&key(*index)) && !read.contains(index);
                    assert_eq!(fetches.latest() == now, is_skipped, "{sequence}");
                }
                session.end_request(
                    request,
                    visits.into_iter().map(|visit| Outcome {
                        slot: visit.slot,
                        want,
                        told: Told::NOTHING,
                        has_records: false,
                        is_unreadable: false,
                        is_settled: true,
                        is_catching_up: false,
                    }),
                );
                for _ in 0..2 {
                    let index = digits % 3;
                    match digits / 3 % 3 {
                        0 => session.update(key(index), fresh()),
                        1 => session.forget(&key(index)),
                        _ => waiters.remove(&index).iter().for_each(|waiter| waiter.fire()),
                    }
                    changed.insert(index);
                    digits /= 9;
                }
            }
        }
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
            let (request, mut pending) = session.begin_request(Monotonic(0), FOLLOWER);
            pending.sort_by_key(|pending| pending.rank);
            session.end_request(
                request,
                pending.iter().enumerate().map(|(at, pending)| Outcome {
                    slot: pending.slot,
                    want,
                    told: Told::NOTHING,
                    // Partition 0 fits only at the front of a response.
                    has_records: at == 0 || pending.key.partition != 0,
                    is_unreadable: false,
                    is_settled: false,
                    is_catching_up: pending.key.partition < 2,
                }),
            );
            pending.first().unwrap().key.partition
        });
        assert_eq!(first, [0, 2, 0, 2]);
    }
}
