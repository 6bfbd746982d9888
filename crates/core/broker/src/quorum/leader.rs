//! The leader's side of the quorum: serves Fetch and FetchSnapshot, and changes the voter set, like
//! the corresponding handlers of Kafka's `KafkaRaftClient`.

use ottla_replication::partition::Directory;
use ottla_storage::{LogSlice, OpenMode, ReadError, StorageError};
use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::ControllerResponse;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Now, Offset};
use ottla_raft::{
    Address, Endpoint, FetchValidation, LogFacts, ReplicaKey, SnapshotKey, VoterChange,
};
use ottla_runtime::wait::{Promise, Waiter};

use super::drive::Effects;
use super::{
    ControllerReply, MetadataQuorum, PendingBatch, QuorumError, QuorumJob, State, snapshot,
};

/// The stage that a voter change must reach before its request gets a response.
#[derive(Debug, Clone, Copy)]
pub enum Until {
    /// The change is in the leader's log, but may still be truncated.
    Written,
    /// The change is committed.
    Committed,
}

/// The leader of the metadata log, as reported in responses to other nodes.
#[derive(Debug, Clone)]
pub struct QuorumLeader {
    /// The leader's id; [`BrokerId::NONE`] if there is no leader.
    pub id: BrokerId,
    /// The current epoch.
    pub epoch: LeaderEpoch,
    /// The leader's endpoint on the requested listener.
    pub endpoint: Option<Endpoint>,
}

/// Another node's fetch of the metadata log.
#[derive(Debug, Clone, Copy)]
pub struct LogFetch {
    /// The fetching replica; a negative id means that the fetcher is a consumer.
    pub replica: ReplicaKey,
    /// The fetcher's current leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The fetch offset: the fetcher's log end offset.
    pub offset: Offset,
    /// The epoch of the fetcher's last record.
    pub last_epoch: LeaderEpoch,
    /// The size limit of the response; the first batch is returned whole regardless.
    pub bytes_max: u32,
}

/// The result of a successful fetch of the metadata log.
pub enum LogFound {
    /// The batches at the fetch offset; `None` if there are none yet.
    Records(Option<LogSlice>),
    /// The fetcher must truncate its log or fetch a snapshot.
    Elsewhere(FetchValidation),
}

/// The result of a fetch, with the log's offsets at that time.
pub struct LogRead {
    /// The high watermark; [`Offset::NONE`] if unknown.
    pub high_watermark: Offset,
    /// The log start offset.
    pub log_start: Offset,
    /// The fetched data, or the error.
    pub found: Result<LogFound, ErrorCode>,
}

impl LogRead {
    /// Returns a result with only an error.
    #[must_use]
    pub(crate) const fn refused(error: ErrorCode) -> Self {
        Self { high_watermark: Offset::NONE, log_start: Offset::ZERO, found: Err(error) }
    }
}

/// A chunk of a snapshot file.
pub(crate) struct SnapshotPiece {
    /// The size of the whole snapshot in bytes.
    pub size: u64,
    /// The bytes at the requested position.
    pub bytes: Bytes,
}

enum VoterChangeFailure {
    /// Raft rejected the change, so nothing was written.
    Rejected(ErrorCode),
    Write(QuorumError),
}

impl MetadataQuorum {
    /// Returns the current leader and its endpoint on `listener`.
    #[must_use]
    pub fn leader(&self, listener: &str) -> QuorumLeader {
        let state = self.state.lock();
        let (leader, epoch) = state.raft.leader();
        let voter = leader.and_then(|id| state.raft.voters().voters().get(id));
        let endpoint =
            voter.and_then(|voter| voter.endpoints.iter().find(|e| e.listener == listener));
        // The leader may be missing from the voter set, and Kafka exits if it must follow a leader
        // whose endpoint it does not know.
        let endpoint = endpoint.cloned().or_else(|| {
            let (Address { host, port }, _) = leader.and(state.raft.leader_address())?;
            let default = self.cache.static_config().controller_listener_names().first()?;
            (default == listener).then(|| Endpoint { listener: default.clone(), host, port })
        });
        QuorumLeader { id: leader.unwrap_or(BrokerId::NONE), epoch, endpoint }
    }

    /// Serves a fetch. Only voters receive uncommitted records, because a commit needs their copies.
    ///
    /// A `waiter` is woken when the result may have changed.
    pub fn handle_fetch(
        &self,
        fetch: &LogFetch,
        now: Now,
        waiter: Option<&Arc<Waiter>>,
    ) -> LogRead {
        let mut effects = Effects::default();
        let read = {
            let mut state = self.state.lock();
            if let Some(waiter) = waiter {
                state.delayed_fetches.register(waiter);
            }
            let position = state.validate_fetch(fetch);
            if position == Ok(FetchValidation::Here) {
                // The fetcher's log is a prefix of this one, so its fetch offset counts as replicated.
                for action in state.raft.observe(fetch.replica, fetch.offset, now) {
                    state.apply(action, now, &mut effects);
                }
                state.catch_up_waiters.take_into(&mut effects.wakes);
            }
            LogRead {
                high_watermark: state.raft.reported_high_watermark().unwrap_or(Offset::NONE),
                log_start: state.log.log_start_offset(),
                found: position.and_then(|position| state.read(fetch, position, &self.directory)),
            }
        };
        if effects.has_work() {
            self.finish(effects);
        }
        if matches!(read.found, Ok(LogFound::Records(Some(_))) | Err(ErrorCode::KafkaStorageError))
        {
            self.on_read_request(fetch.replica.id, fetch.offset, now.monotonic);
        }
        read
    }

    /// Reads at most `bytes_max` bytes of a snapshot, starting at `position`.
    ///
    /// # Errors
    /// Fails for a wrong leader epoch, or with SNAPSHOT_NOT_FOUND, POSITION_OUT_OF_RANGE or
    /// KAFKA_STORAGE_ERROR. The bootstrap snapshot counts as not found, because it is not part of the log.
    pub(crate) fn read_snapshot(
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
        let path = self.dir.join(snapshot::file_name(id));
        let failed = |error: std::io::Error| match error.kind() {
            // Retention deleted the snapshot meanwhile.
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

    /// Records a successful FetchSnapshot as evidence that the replica is alive.
    pub(crate) fn observe_snapshot_fetch(&self, replica: ReplicaKey, now: Now) {
        self.state.lock().raft.observe_snapshot_fetch(replica, now);
    }

    /// Checks that this node is the leader in `epoch`.
    ///
    /// # Errors
    /// This node is not the leader, or its epoch differs.
    pub(crate) fn check_leader(&self, epoch: LeaderEpoch) -> Result<(), ottla_raft::Rejection> {
        self.state.lock().raft.check_leader(epoch)
    }

    /// Wakes `waiter` at the next valid fetch, which may show that an observer has caught up.
    pub(crate) fn on_observer(&self, waiter: &Arc<Waiter>) {
        self.state.lock().catch_up_waiters.register(waiter);
    }

    /// Whether a replica is fetching and has all committed records.
    #[must_use]
    pub fn is_caught_up(&self, key: ReplicaKey, now: Now) -> bool {
        self.state.lock().raft.is_caught_up(key, now)
    }

    /// Changes the voter set. The promise completes once the change is written or committed, as `until`
    /// selects. On failure, it holds the error code of a [`ottla_raft::VoterChangeError`].
    pub(crate) fn change_voters(
        &self,
        change: VoterChange,
        until: Until,
    ) -> Arc<Promise<ControllerReply>> {
        let promise = Promise::new();
        self.runtime.submit(QuorumJob::ChangeVoters(change, until, Arc::clone(&promise)));
        promise
    }

    pub(crate) fn run_change_voters(
        &self,
        change: VoterChange,
        until: Until,
        promise: &Arc<Promise<ControllerReply>>,
    ) {
        let mut effects = Effects::default();
        let changed = self.write_voters(self.runtime.now(), change, until, promise, &mut effects);
        if let Err(failure) = changed {
            let error = match failure {
                VoterChangeFailure::Rejected(error) => error,
                VoterChangeFailure::Write(error) => self.on_write_error(&error),
            };
            promise.complete(Err(error));
        }
        self.finish(effects);
    }

    fn write_voters(
        &self,
        now: Now,
        change: VoterChange,
        until: Until,
        promise: &Arc<Promise<ControllerReply>>,
        effects: &mut Effects,
    ) -> Result<(), VoterChangeFailure> {
        let _step = self.step_lock.lock();
        let mut state = self.state.lock();
        state.raft.change_voters(change).map_err(|error| {
            tracing::warn!("failed to change the voters of the metadata quorum: {error}");
            VoterChangeFailure::Rejected(ErrorCode::from(&error))
        })?;
        self.execute(state, Vec::new(), now, effects).map_err(VoterChangeFailure::Write)?;
        let mut state = self.state.lock();
        match until {
            Until::Written => {
                state.committed.responses.push((Arc::clone(promise), Ok(ControllerResponse::Done)));
                state.publish_soon(effects);
            }
            Until::Committed => {
                let at = state.controller.speculative().provenance();
                let responses = vec![(Arc::clone(promise), ControllerResponse::Done)];
                state.pending.push_back(PendingBatch { at, appended: now.monotonic, responses });
            }
        }
        state.delayed_fetches.take_into(&mut effects.wakes);
        Ok(())
    }
}

impl State {
    /// Validates the fetch offset and epoch: the fetcher may continue, must truncate, or needs a snapshot.
    fn validate_fetch(&self, fetch: &LogFetch) -> Result<FetchValidation, ErrorCode> {
        if self.raft.quorum_state().leader.is_some()
            && self.raft.leader() == (None, fetch.leader_epoch)
        {
            // This node has resigned. Only this error makes a Kafka observer look for another controller.
            return Err(ErrorCode::BrokerNotAvailable);
        }
        self.raft.check_leader(fetch.leader_epoch)?;
        let end_of_epoch = match self.log.end_offset_for_epoch(fetch.last_epoch) {
            // The epoch is unknown: the fetcher is ahead, or the log is empty.
            (LeaderEpoch::NONE, _) => (self.last_epoch(), self.log.log_end_offset()),
            known => known,
        };
        let log_start = self.log.log_start_offset();
        let facts = LogFacts {
            log_start,
            // A crash may have left snapshots from before the log start offset; ignore them.
            earliest: self.snapshots.iter().find(|snapshot| snapshot.end >= log_start).copied(),
            latest: self.snapshots.last().copied(),
            end_of_epoch,
        };
        Ok(FetchValidation::of(fetch.offset, fetch.last_epoch, &facts))
    }

    fn read(
        &self,
        fetch: &LogFetch,
        position: FetchValidation,
        directory: &Arc<Directory>,
    ) -> Result<LogFound, ErrorCode> {
        if position != FetchValidation::Here {
            return Ok(LogFound::Elsewhere(position));
        }
        let end = if self.raft.voters().voters().contains(fetch.replica) {
            self.raft.log_end()
        } else {
            self.raft.high_watermark().unwrap_or(Offset::ZERO)
        };
        if fetch.offset >= end {
            return Ok(LogFound::Records(None));
        }
        let slice = self.log.read(fetch.offset, fetch.bytes_max, end, true);
        let has_other_voters = self.raft.voters().voters().len() > 1;
        let slice = slice.map_err(|error| match error {
            // Another voter has the records. An only voter would fail to start again, so it keeps running.
            ReadError::Storage(StorageError::Unreadable(page)) if has_other_voters => {
                directory.take_offline(&page.to_string());
                ErrorCode::KafkaStorageError
            }
            ReadError::Storage(error @ StorageError::Offline { .. }) => {
                directory.take_offline(&error.to_string());
                ErrorCode::KafkaStorageError
            }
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
