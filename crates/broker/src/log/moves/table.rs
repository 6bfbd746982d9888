//! The replica moves in progress and their workers. A future log belongs to one worker at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use ottla_protocol::Uuid;
use ottla_protocol::ids::{Monotonic, Now, Offset};
use ottla_replication::partition::{Directory, Partition, PartitionId};
use ottla_storage::Log;
use parking_lot::Mutex;

use crate::log::id;

/// The replica moves in progress: at most one per local partition.
#[derive(Default)]
pub(in crate::log) struct MoveTable {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The workers that have a step submitted, scheduled or running; no more than there are moves.
    workers: BTreeSet<usize>,
    /// The partition that the last step copied. Moves take turns, round-robin.
    last: Option<PartitionId>,
    moves: BTreeMap<PartitionId, Move>,
}

struct Move {
    partition: Arc<Partition>,
    target: Arc<Directory>,
    /// Whether a worker is running a step of this move.
    is_taken: bool,
    /// `None` before the first step, and while a step owns the future log.
    future: Option<FutureLog>,
    /// The future log's directory id, size in bytes and log end offset, for DescribeLogDirs.
    progress: Option<(Uuid, u64, Offset)>,
    /// The destination's directory id, set once the copy has caught up. It is reported to the controller.
    assigned: Option<Uuid>,
}

/// A move and its future log, taken out of the shared state while one step works on them.
pub(super) struct ClaimedMove {
    pub(super) id: PartitionId,
    pub(super) partition: Arc<Partition>,
    pub(super) target: Arc<Directory>,
    pub(super) future: Option<FutureLog>,
}

/// The copy of a replica in its destination directory.
pub(super) struct FutureLog {
    pub(super) target: Arc<Directory>,
    pub(super) dir_name: String,
    /// `None` until a step opens or creates the log.
    pub(super) log: Option<Log>,
    /// For a resumed move, the offset to truncate to: later records may differ from the replica's.
    pub(super) end_max: Option<Offset>,
    pub(super) unsynced: u64,
    pub(super) requested_at: Option<Monotonic>,
}

impl FutureLog {
    pub(super) fn new(target: &Arc<Directory>, dir_name: String, end_max: Option<Offset>) -> Self {
        let target = Arc::clone(target);
        Self { target, dir_name, log: None, end_max, unsynced: 0, requested_at: None }
    }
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
            Some(entry) => entry.target = Arc::clone(target),
            None if is_in_place => return false,
            None => {
                let entry = Move {
                    partition: Arc::clone(partition),
                    target: Arc::clone(target),
                    is_taken: false,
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
        let state = self.state.lock();
        let describe = |entry: &Move| {
            let (directory, bytes, end) = entry.progress?;
            let lag = entry.partition.log_end_offset().0.saturating_sub(end.0).max(0);
            let partition = Arc::clone(&entry.partition);
            Some(FutureReplica { partition, directory, bytes, lag })
        };
        state.moves.values().filter_map(describe).collect()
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

    /// Claims the next move in round-robin order that no worker has, taking its future log. Ends the worker
    /// instead if the others suffice.
    pub(super) fn take(&self, worker: usize) -> Option<ClaimedMove> {
        let mut state = self.state.lock();
        let after = (state.last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let mut in_turn = state.moves.range(after).chain(&state.moves);
        let id = in_turn.find(|(_, entry)| !entry.is_taken).map(|(id, _)| *id);
        let Some(id) = id.filter(|_| state.workers.len() <= state.moves.len()) else {
            state.workers.remove(&worker);
            return None;
        };
        state.last = Some(id);
        let entry = state.moves.get_mut(&id)?;
        entry.is_taken = true;
        Some(ClaimedMove {
            id,
            partition: Arc::clone(&entry.partition),
            target: Arc::clone(&entry.target),
            future: entry.future.take(),
        })
    }

    /// Puts the future log back after a step. `finished` is the destination of a move that has ended: that
    /// move is removed instead, unless it has been given another destination meanwhile.
    pub(super) fn put(
        &self,
        id: PartitionId,
        future: Option<FutureLog>,
        finished: Option<&Directory>,
    ) {
        let mut state = self.state.lock();
        let Some(entry) = state.moves.get_mut(&id) else { return };
        entry.is_taken = false;
        if finished.is_some_and(|done| entry.target.id == done.id) {
            state.moves.remove(&id);
            return;
        }
        entry.progress = future.as_ref().and_then(|future| {
            let log = future.log.as_ref()?;
            Some((future.target.id, log.size_bytes(), log.log_end_offset()))
        });
        entry.future = future;
    }

    pub(super) fn assign(&self, id: PartitionId, directory: Option<Uuid>) {
        if let Some(entry) = self.state.lock().moves.get_mut(&id) {
            entry.assigned = directory;
        }
    }
}
