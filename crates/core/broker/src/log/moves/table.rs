//! The replica moves in progress and their workers. A future log belongs to one worker at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_locks::Mutex;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Monotonic, Now, Offset};
use ottla_replication::Partitions;
use ottla_replication::partition::{Directory, Partition, PartitionId};

use super::future_log::FutureLog;
use crate::log::blocked_workers::BlockedWorkers;
use crate::log::id;

/// A turn ends after this many times the move's initial lag. That suffices unless the partition's producers are
/// over nine tenths as fast as the copy. With short turns, no move would catch up while all their producers
/// together are faster than the copy. Without turns, one such partition would block the other moves.
const TURN_LAG_FACTOR: i64 = 10;

/// The replica moves in progress: at most one per local partition.
#[derive(Default)]
pub(in crate::log) struct MoveTable {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The workers that have a step submitted, scheduled or running; no more than there are moves.
    workers: BTreeSet<usize>,
    moves: BTreeMap<PartitionId, Move>,
    /// The highest [`Move::turn`] assigned so far.
    last_turn: u64,
}

struct Move {
    partition: Arc<Partition>,
    /// The replica that has replaced a removed `partition`. It moves once the old future log is deleted.
    successor: Option<Arc<Partition>>,
    target: Arc<Directory>,
    /// Whether a worker is running a step of this move.
    is_taken: bool,
    /// The earliest time of the next step.
    due: Monotonic,
    /// The position in the queue of moves.
    turn: u64,
    /// The future log's end offset at which its turn ends; `None` before the turn begins.
    turn_end: Option<Offset>,
    /// `None` before the first step, and while a step owns the future log.
    future: Option<FutureLog>,
    /// `None` until a step has opened the future log.
    progress: Option<Progress>,
    /// The destination's directory id, set once the copy has caught up. It is reported to the controller.
    assigned: Option<Uuid>,
}

/// A future log after its last step. DescribeLogDirs reads this, because a step may own the log itself.
#[derive(Clone, Copy)]
struct Progress {
    directory: Uuid,
    bytes: u64,
    end: Offset,
}

/// A move and its future log, taken out of the shared state while one step works on them.
pub(super) struct ClaimedMove {
    pub(super) partition: Arc<Partition>,
    pub(super) target: Arc<Directory>,
    pub(super) future: Option<FutureLog>,
}

/// A worker's next action.
pub(super) enum NextAction {
    Step(Box<ClaimedMove>),
    /// No move is due before this time.
    Wait(Monotonic),
    /// The other workers suffice.
    Exit,
}

/// A future log as DescribeLogDirs reports it.
pub(crate) struct FutureReplica {
    pub(crate) partition: Arc<Partition>,
    pub(crate) directory: Uuid,
    pub(crate) bytes: u64,
    pub(crate) lag: i64,
}

impl MoveTable {
    /// Adds a move, or changes its destination. Returns false if the replica is in `target` and is not moving.
    pub(super) fn insert(
        &self,
        partition: &Arc<Partition>,
        target: &Arc<Directory>,
        future: Option<FutureLog>,
    ) -> bool {
        let mut state = self.state.lock();
        let is_in_place = partition.directory().id == target.id;
        match state.moves.get_mut(&id(partition)) {
            Some(entry) => {
                entry.target = Arc::clone(target);
                entry.successor =
                    (!Arc::ptr_eq(&entry.partition, partition)).then(|| Arc::clone(partition));
            }
            None if is_in_place => return false,
            None => {
                state.last_turn += 1;
                let entry = Move {
                    partition: Arc::clone(partition),
                    successor: None,
                    target: Arc::clone(target),
                    is_taken: false,
                    due: Monotonic(0),
                    turn: state.last_turn,
                    turn_end: None,
                    future,
                    progress: None,
                    assigned: None,
                };
                state.moves.insert(id(partition), entry);
            }
        }
        true
    }

    /// Adds workers until each move has one or there are `workers_max`, and returns the new ones.
    pub(super) fn add_workers(&self, workers_max: usize) -> Vec<usize> {
        let mut state = self.state.lock();
        let missing = workers_max.min(state.moves.len()).saturating_sub(state.workers.len());
        (0..).filter(|worker| state.workers.insert(*worker)).take(missing).collect()
    }

    /// Returns the destination to report to the controller for a replica that is about to switch.
    pub(in crate::log) fn assigned(&self, id: PartitionId) -> Option<Uuid> {
        self.state.lock().moves.get(&id)?.assigned
    }

    pub(in crate::log) fn has(&self, id: PartitionId) -> bool {
        self.state.lock().moves.contains_key(&id)
    }

    pub(in crate::log) fn future_replicas(&self) -> Vec<FutureReplica> {
        let opened = |entry: &Move| Some((Arc::clone(&entry.partition), entry.progress?));
        let moves: Vec<_> = self.state.lock().moves.values().filter_map(opened).collect();
        // A paused disk may hold a partition's lock, so the table must be unlocked by now.
        let describe = |(partition, progress): (Arc<Partition>, Progress)| {
            let Progress { directory, bytes, end } = progress;
            let lag = partition.log_end_offset().0.saturating_sub(end.0).max(0);
            FutureReplica { partition, directory, bytes, lag }
        };
        moves.into_iter().map(describe).collect()
    }

    /// Closes the future logs. No step may be running. The moves resume when the broker restarts.
    pub(in crate::log) fn stop(&self, now: Now) {
        let mut state = self.state.lock();
        for entry in state.moves.values_mut() {
            let Some(log) = entry.future.as_mut().and_then(|future| future.log.as_mut()) else {
                continue;
            };
            if let Err(error) = log.close(now) {
                tracing::warn!(partition = %entry.partition.name, "failed to close the future log: {error}");
            }
        }
    }

    /// Claims the first move that is due and needs no paused directory, taking its future log.
    pub(super) fn take(
        &self,
        worker: usize,
        threads: usize,
        blocked: &BlockedWorkers,
        partitions: &Partitions,
        now: Monotonic,
    ) -> NextAction {
        let State { workers, moves, .. } = &mut *self.state.lock();
        let has_spare_worker = workers.len() > moves.len().min(threads + blocked.count);
        let free = moves.values_mut().filter(|entry| !entry.is_taken && !entry.is_paused(blocked));
        // Among the moves that are due, those that begin, switch or end go before those that copy.
        let next =
            free.min_by_key(|entry| (entry.due.max(now), entry.is_copying(partitions), entry.turn));
        let entry = match next {
            Some(entry) if !has_spare_worker => entry,
            _ => {
                workers.remove(&worker);
                return NextAction::Exit;
            }
        };
        if entry.due > now {
            return NextAction::Wait(entry.due);
        }
        entry.is_taken = true;
        NextAction::Step(Box::new(ClaimedMove {
            partition: Arc::clone(&entry.partition),
            target: Arc::clone(&entry.target),
            future: entry.future.take(),
        }))
    }

    /// Removes a move to `target` that has ended, unless it has been given another destination or replica.
    pub(super) fn finish(&self, id: PartitionId, target: &Directory) {
        let mut state = self.state.lock();
        match state.moves.get_mut(&id) {
            Some(entry) if entry.target.id != target.id || entry.successor.is_some() => {
                if let Some(successor) = entry.successor.take() {
                    entry.partition = successor;
                }
                entry.is_taken = false;
                entry.progress = None;
                entry.assigned = None;
            }
            _ => drop(state.moves.remove(&id)),
        }
    }

    /// Puts the future log back after a step. The next step is `due` then.
    pub(super) fn put(&self, partition: &Partition, future: Option<FutureLog>, due: Monotonic) {
        let end = future.as_ref().map_or(Offset::ZERO, FutureLog::end);
        let lag = partition.log_end_offset().0 - end.0;
        let State { moves, last_turn, .. } = &mut *self.state.lock();
        let Some(entry) = moves.get_mut(&id(partition)) else { return };
        entry.is_taken = false;
        entry.due = due;
        let turn_end = Offset(end.0.saturating_add(lag.saturating_mul(TURN_LAG_FACTOR)));
        if entry.progress.is_some() && end >= *entry.turn_end.get_or_insert(turn_end) {
            *last_turn += 1;
            entry.turn = *last_turn;
            entry.turn_end = None;
        }
        entry.progress = future.as_ref().and_then(|future| {
            let log = future.log.as_ref()?;
            Some(Progress {
                directory: future.target.id,
                bytes: log.size_bytes(),
                end: log.log_end_offset(),
            })
        });
        entry.future = future;
    }

    pub(super) fn assign(&self, id: PartitionId, directory: Option<Uuid>) {
        if let Some(entry) = self.state.lock().moves.get_mut(&id) {
            entry.assigned = directory;
        }
    }
}

impl Move {
    fn is_paused(&self, blocked: &BlockedWorkers) -> bool {
        blocked.is_paused(&self.target) || blocked.is_paused(&self.partition.directory())
    }

    /// Whether the next step copies records, rather than beginning, switching or abandoning a future log.
    fn is_copying(&self, partitions: &Partitions) -> bool {
        let (topic, index) = id(&self.partition);
        self.progress.is_some_and(|progress| progress.directory == self.target.id)
            && self.assigned.is_none()
            && self.target.offline().is_none()
            && self.partition.directory().offline().is_none()
            && partitions
                .get(topic, index.0)
                .is_some_and(|local| Arc::ptr_eq(&local, &self.partition))
    }
}
