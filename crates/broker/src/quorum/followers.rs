//! What other nodes read of the metadata quorum: its log and snapshots, and who leads.

use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::Response;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Now, Offset};
use ottla_raft::{Endpoint, FetchPlace, LogFacts, ReplicaKey, SnapshotKey, VoterChange};
use ottla_runtime::wait::{Promise, Waiter};
use ottla_storage::{LogSlice, OpenMode, ReadError};

use super::drive::Todo;
use super::{CommandResult, MetadataQuorum, Pending, QuorumError, State, files};
use crate::quorum::QuorumJob;

/// How far a change of the voters has to be before whoever asked for it is answered.
#[derive(Debug, Clone, Copy)]
pub enum Until {
    /// The leader has it in its log. A majority may yet decide otherwise.
    Written,
    /// It is committed.
    Committed,
}

/// The leader of the metadata log, as answers to other nodes tell it.
#[derive(Debug, Clone)]
pub struct QuorumLeader {
    /// [`BrokerId::NONE`] if nobody leads.
    pub id: BrokerId,
    /// The current epoch.
    pub epoch: LeaderEpoch,
    /// Where it is reached on the listener that was asked about.
    pub endpoint: Option<Endpoint>,
}

/// A read of the metadata log by another node.
#[derive(Debug, Clone, Copy)]
pub struct LogFetch {
    /// Who reads; a negative id is a consumer.
    pub replica: ReplicaKey,
    /// The epoch in which the reader believes.
    pub leader_epoch: LeaderEpoch,
    /// Where its log ends.
    pub offset: Offset,
    /// The epoch of its last record.
    pub last_epoch: LeaderEpoch,
    /// Most bytes wanted; the first batch comes whole.
    pub bytes_max: u32,
}

/// What a read of the metadata log found.
pub enum LogFound {
    /// Committed batches; `None` if there are none yet.
    Records(Option<LogSlice>),
    /// The reader's log has to be cut, or to begin with a snapshot.
    Elsewhere(FetchPlace),
}

/// Where the metadata log stood at a read, and what was found.
pub struct LogRead {
    /// Everything below is committed; [`Offset::NONE`] if unknown.
    pub high_watermark: Offset,
    /// First offset of the log.
    pub log_start: Offset,
    /// The rest.
    pub found: Result<LogFound, ErrorCode>,
}

impl LogRead {
    /// An answer that tells nothing.
    #[must_use]
    pub const fn refused(error: ErrorCode) -> Self {
        Self { high_watermark: Offset::NONE, log_start: Offset::ZERO, found: Err(error) }
    }
}

/// A piece of a snapshot.
pub struct SnapshotPiece {
    /// The size of the whole.
    pub size: u64,
    /// The bytes.
    pub bytes: Bytes,
}

impl MetadataQuorum {
    /// Who leads, and where it is reached on the listener called `listener`.
    #[must_use]
    pub fn leader(&self, listener: &str) -> QuorumLeader {
        let state = self.state.lock();
        let (leader, epoch) = state.raft.leader();
        let voter = leader.and_then(|id| state.raft.voters().voters().get(id));
        let endpoints = voter.map(|voter| voter.endpoints.iter()).into_iter().flatten();
        let endpoint = endpoints.into_iter().find(|endpoint| endpoint.listener == listener);
        QuorumLeader { id: leader.unwrap_or(BrokerId::NONE), epoch, endpoint: endpoint.cloned() }
    }

    /// Reads the log. Only voters are given what is not committed yet: their having it is what commits it.
    ///
    /// With a `waiter`, it is registered for whatever changes the answer.
    pub fn read_log(&self, fetch: &LogFetch, now: Now, waiter: Option<&Arc<Waiter>>) -> LogRead {
        let mut todo = Todo::default();
        let read = {
            let mut state = self.state.lock();
            if let Some(waiter) = waiter {
                state.followers.register(waiter);
            }
            let place = state.place(fetch);
            if place == Ok(FetchPlace::Here) {
                // Here a follower cannot be ahead: what it has counts.
                for action in state.raft.observe(fetch.replica, fetch.offset, now) {
                    state.take(action, now, &mut todo);
                }
                state.observed.take_into(&mut todo.wakes);
            }
            LogRead {
                high_watermark: state.raft.high_watermark().unwrap_or(Offset::NONE),
                log_start: state.log.log_start_offset(),
                found: place.and_then(|place| state.read(fetch, place)),
            }
        };
        if todo.has_work() {
            self.finish(todo);
        }
        read
    }

    /// Reads a piece of a snapshot.
    ///
    /// # Errors
    /// A wrong epoch; SNAPSHOT_NOT_FOUND, also for the bootstrap snapshot, which is no part of the log;
    /// POSITION_OUT_OF_RANGE; KAFKA_STORAGE_ERROR.
    pub fn read_snapshot(
        &self,
        leader_epoch: LeaderEpoch,
        id: SnapshotKey,
        (position, bytes_max): (i64, u32),
    ) -> Result<SnapshotPiece, ErrorCode> {
        {
            let state = self.state.lock();
            state.raft.check_leader(leader_epoch)?;
            if id.end == Offset::ZERO || !state.snapshots.contains(&id) {
                return Err(ErrorCode::SnapshotNotFound);
            }
        }
        let path = self.dir.join(files::file_name(id));
        let failed = |error: std::io::Error| match error.kind() {
            // A newer one replaced it meanwhile.
            std::io::ErrorKind::NotFound => ErrorCode::SnapshotNotFound,
            _ => {
                tracing::warn!("failed to read {}: {error}", path.display());
                ErrorCode::KafkaStorageError
            }
        };
        let file = self.disk.open(&path, OpenMode::Read).map_err(failed)?;
        let size = file.len().map_err(failed)?;
        let position = u64::try_from(position).ok().filter(|position| *position < size);
        let position = position.ok_or(ErrorCode::PositionOutOfRange)?;
        let len = (size - position).min(u64::from(bytes_max));
        let mut bytes = vec![0; usize::try_from(len).unwrap_or(0)];
        let read = file.read_at(&mut bytes, position).map_err(failed)?;
        bytes.truncate(read);
        Ok(SnapshotPiece { size, bytes: bytes.into() })
    }

    /// Counts a successful FetchSnapshot as a sign of life.
    pub(crate) fn observe_snapshot_fetch(&self, replica: ReplicaKey, now: Now) {
        self.state.lock().raft.observe_snapshot_fetch(replica, now);
    }

    /// Whether this node leads that epoch.
    ///
    /// # Errors
    /// It does not.
    pub fn check_leader(&self, epoch: LeaderEpoch) -> Result<(), ottla_raft::Refusal> {
        self.state.lock().raft.check_leader(epoch)
    }

    /// Registers for the next fetch by a node without a vote.
    pub(crate) fn on_observer(&self, waiter: &Arc<Waiter>) {
        self.state.lock().observed.register(waiter);
    }

    /// Whether another node follows the log and has everything that is committed.
    #[must_use]
    pub fn is_caught_up(&self, key: ReplicaKey, now: Now) -> bool {
        self.state.lock().raft.is_caught_up(key, now)
    }

    /// Changes who votes. The promise is kept once that is committed, or with the code of a
    /// [`ottla_raft::VoterChangeError`].
    pub(crate) fn change_voters(
        &self,
        change: VoterChange,
        until: Until,
    ) -> Arc<Promise<CommandResult>> {
        let promise = Promise::new();
        self.runtime.submit(QuorumJob::ChangeVoters(change, until, Arc::clone(&promise)));
        promise
    }

    pub(crate) fn run_change_voters(
        &self,
        change: VoterChange,
        until: Until,
        promise: &Arc<Promise<CommandResult>>,
    ) {
        let mut todo = Todo::default();
        let changed = self.write_voters(self.runtime.now(), change, (until, promise), &mut todo);
        if let Err(error) = changed {
            promise.complete(Err(error.unwrap_or_else(|error| self.append_failed(&error))));
        }
        self.finish(todo);
    }

    fn write_voters(
        &self,
        now: Now,
        change: VoterChange,
        (until, promise): (Until, &Arc<Promise<CommandResult>>),
        todo: &mut Todo,
    ) -> Result<(), Result<ErrorCode, QuorumError>> {
        let _order = self.order.lock();
        let mut state = self.state.lock();
        state.raft.change_voters(change).map_err(|error| {
            tracing::warn!("failed to change the voters of the metadata quorum: {error}");
            Ok(ErrorCode::from(&error))
        })?;
        self.carry_out(state, Vec::new(), now, todo).map_err(Err)?;
        let mut state = self.state.lock();
        let answer = (Arc::clone(promise), Response::Done);
        match until {
            Until::Written => {
                state.committed.answers.push((answer.0, Ok(answer.1)));
                state.publish_soon(todo);
            }
            Until::Committed => {
                let at = state.controller.speculative().provenance();
                state.pending.push_back(Pending {
                    at,
                    appended: now.monotonic,
                    answers: vec![answer],
                });
            }
        }
        state.followers.take_into(&mut todo.wakes);
        Ok(())
    }
}

impl State {
    /// Where the log of a reader goes on.
    fn place(&self, fetch: &LogFetch) -> Result<FetchPlace, ErrorCode> {
        self.raft.check_leader(fetch.leader_epoch)?;
        let end_of_epoch = match self.log.end_offset_for_epoch(fetch.last_epoch) {
            // Not known: the reader is ahead, or the log is empty.
            (LeaderEpoch::NONE, _) => (self.last_epoch(), self.log.log_end_offset()),
            known => known,
        };
        let log_start = self.log.log_start_offset();
        let facts = LogFacts {
            log_start,
            // A crash may have left older ones, which say nothing of this log.
            earliest: self.snapshots.iter().find(|snapshot| snapshot.end >= log_start).copied(),
            latest: self.snapshots.last().copied(),
            end_of_epoch,
        };
        Ok(FetchPlace::of(fetch.offset, fetch.last_epoch, &facts))
    }

    fn read(&self, fetch: &LogFetch, place: FetchPlace) -> Result<LogFound, ErrorCode> {
        if place != FetchPlace::Here {
            return Ok(LogFound::Elsewhere(place));
        }
        let end = match self.raft.voters().voters().contains(fetch.replica) {
            true => self.raft.log_end(),
            false => self.raft.high_watermark().unwrap_or(Offset::ZERO),
        };
        if fetch.offset >= end {
            return Ok(LogFound::Records(None));
        }
        let slice = self.log.read(fetch.offset, fetch.bytes_max, end, true);
        let slice = slice.map_err(|error| match error {
            ReadError::Storage(error) => {
                tracing::error!("failed to read the metadata log: {error}");
                ErrorCode::KafkaStorageError
            }
            error @ ReadError::OutOfRange { .. } => error.code(),
        })?;
        Ok(LogFound::Records((slice.len > 0).then_some(slice)))
    }

    fn last_epoch(&self) -> LeaderEpoch {
        self.controller.speculative().provenance().epoch.max(LeaderEpoch(0))
    }
}
