//! Following the metadata log of a leader on another node: fetch, append, replay.
//!
//! A voter syncs what it fetched before it fetches more, which says that it has it. A node without a vote
//! need not: what a crash takes it fetches again.

use std::time::Duration;

use bytes::Bytes;
use ottla_config::keys;
use ottla_metadata::Controller;
use ottla_protocol::codec::Message;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Now, Offset};
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::{
    FetchRequest, FetchResponse, FetchSnapshotRequest, fetch_snapshot_request as snapshot_request,
};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_raft::{Address, FetchFailure, FetchOrder, FetchPlace, Fetched, Follow, SnapshotKey};
use ottla_rpc::{CallError, Sender, TrafficClass};

use super::drive::Todo;
use super::{MetadataQuorum, QuorumError, State, files, open};
use crate::quorum::QuorumJob;

/// The first version that tells the address of the leader and takes a directory id (KIP-853). In the next one
/// a voter says what it knows to be committed (KIP-1166), and hears of more at once.
const OBSERVER_VERSION: i16 = 17;

/// How long the leader may hold a fetch for news, in milliseconds.
const WAIT_MS: i32 = 500;

/// How much longer than it may be held a fetch is waited for.
const GRACE: Duration = Duration::from_millis(1500);

const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The largest snapshot that is taken from another node, in bytes.
const SNAPSHOT_BYTES_MAX: i64 = 1 << 30;

/// The metadata log's topic id.
const TOPIC_ID: Uuid = Uuid::ONE;

/// What another node answered about the metadata log, for [`QuorumJob::FollowMetadata`].
pub struct Followed {
    /// Which request this answers.
    number: u64,
    answer: Answer,
}

enum Answer {
    Fetch(Box<FetchResponse>),
    SnapshotPart(Box<Loading>),
    Snapshot(SnapshotKey, Bytes),
    Failed(FetchFailure),
}

/// A snapshot on its way here.
struct Loading {
    number: u64,
    from: Address,
    epoch: LeaderEpoch,
    id: SnapshotKey,
    bytes: Vec<u8>,
}

impl MetadataQuorum {
    /// Sends the next fetch, if it is time for one.
    pub(crate) fn follow(&self, now: Now) {
        let (order, votes) = {
            let mut state = self.state.lock();
            (state.raft.fetch_due(now), state.raft.may_vote())
        };
        let Some(order) = order else { return };
        let (number, to) = (order.number, order.to.clone());
        let request = fetch_request(self, self.directory.id, &order);
        let timeout = Duration::from_millis(u64::from(WAIT_MS.unsigned_abs())) + GRACE;
        let timeout = timeout.max(super::requests::timeout(self));
        let latest = self.cache.image().metadata_version().request_version::<FetchRequest>();
        let version = if votes { latest } else { OBSERVER_VERSION };
        self.send_request(
            TrafficClass::Metadata,
            to,
            version,
            &request,
            timeout,
            move |quorum, answer| {
                let answer = match answer {
                    Ok(answer) => Answer::Fetch(Box::new(answer)),
                    Err(CallError::Refused(_) | CallError::Disconnected(_)) => {
                        Answer::Failed(FetchFailure::Disconnected)
                    }
                    Err(CallError::NoAnswer(_)) => Answer::Failed(FetchFailure::Other),
                };
                quorum.runtime.submit(QuorumJob::FollowMetadata(Followed { number, answer }));
            },
        );
    }

    /// Takes in an answer.
    pub(crate) fn run_follow(&self, followed: Followed) {
        let Followed { number, answer } = followed;
        let now = self.runtime.now();
        let mut todo = Todo::default();
        let done = {
            let _order = self.order.lock();
            match answer {
                Answer::Failed(failure) => {
                    self.state.lock().raft.fetch_failed(number, failure, now);
                    Ok(())
                }
                Answer::SnapshotPart(loading) => {
                    if self.state.lock().raft.snapshot_progressed(number, now) {
                        load(self, *loading);
                    }
                    Ok(())
                }
                Answer::Snapshot(id, bytes) => {
                    self.begin_with((number, id), &bytes, now, &mut todo)
                }
                Answer::Fetch(response) => self.take_in((number, &response), now, &mut todo),
            }
        };
        if let Err(error) = done {
            if !error.is_temporary() || now.monotonic >= *self.follow_error_at.lock() {
                *self.follow_error_at.lock() = now.monotonic.plus(ERROR_LOG_INTERVAL);
                tracing::error!("failed to replicate the metadata log: {error}");
            }
            self.cannot_write(&error);
            self.state.lock().raft.fetch_failed(number, FetchFailure::Other, now);
            self.state.lock().writes.failed(now.monotonic);
            if !error.is_temporary() {
                self.directory.take_offline(&error.to_string());
            }
        }
        self.finish(todo);
    }

    fn take_in(
        &self,
        (number, response): (u64, &FetchResponse),
        now: Now,
        todo: &mut Todo,
    ) -> Result<(), QuorumError> {
        let (answer, records) = read(response);
        let mut state = self.state.lock();
        let (actions, follow) = state.raft.fetched(number, &answer, now);
        if follow != Follow::Ignore && answer.high_watermark > state.committed_end() {
            state.writes.leader_is_ahead(now.monotonic);
        }
        self.carry_out(state, actions, now, todo)?;
        let mut state = self.state.lock();
        match follow {
            Follow::Ignore => Ok(()),
            Follow::Append => state.append_followed(&records, answer.high_watermark, now, todo),
            Follow::Truncate(epoch, end) => {
                let (_, ours) = state.log.end_offset_for_epoch(epoch);
                let end = if ours < Offset::ZERO { end } else { end.min(ours) };
                let committed = state.committed_end();
                if end < committed {
                    return Err(super::divergence::record(&*self.disk, &self.dir, end, committed));
                }
                state.cut(end, todo)
            }
            Follow::Load(id) => {
                let Some((from, epoch)) = state.raft.leader_address() else {
                    state.raft.fetch_failed(number, FetchFailure::Other, now);
                    return Ok(());
                };
                drop(state);
                tracing::info!(
                    "loading the metadata snapshot up to offset {} from {}:{}",
                    id.end,
                    from.host,
                    from.port
                );
                load(self, Loading { number, from, epoch, id, bytes: Vec::new() });
                Ok(())
            }
        }
    }

    /// Replaces everything by a snapshot of the leader's.
    fn begin_with(
        &self,
        (number, id): (u64, SnapshotKey),
        bytes: &[u8],
        now: Now,
        todo: &mut Todo,
    ) -> Result<(), QuorumError> {
        if !self.state.lock().raft.snapshot_progressed(number, now) {
            return Ok(());
        }
        self.state.lock().writes.leader_is_ahead(now.monotonic);
        files::store(&*self.disk, &self.dir, id, bytes)?;
        let snapshot = files::load(&*self.disk, &self.dir, id)?;
        let mut state = self.state.lock();
        let created = snapshot.image.provenance().timestamp;
        let cut = state.log.truncate_fully_and_start_at(id.end, created);
        if cut.is_err() && state.log.log_end_offset() != id.end {
            return Ok(cut?);
        }
        // A full disk may keep a file beside the log from being written, which is done with the next flush.
        let settings = state.controller.config().clone();
        state.controller = Controller::new(settings, snapshot.image.clone());
        // What became of them is not known: who asked looks again.
        state.fail_from(Offset::ZERO, ErrorCode::RequestTimedOut);
        state.writes.succeeded();
        state.snapshots = vec![id];
        state.flush_through = Offset::ZERO;
        state.raft.snapshot_loaded(id, snapshot.voters, now);
        state.committed.image = Some(snapshot.image);
        state.publish_soon(todo);
        drop(state);
        cut?;
        files::remove_older(&*self.disk, &self.dir, id)
    }

    /// Whether this node has had everything that was committed when it first asked.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        self.state.status().has_caught_up
    }

    /// Where the controller that this node follows is reached, and its epoch.
    #[must_use]
    pub fn leader_address(&self) -> Option<(Address, LeaderEpoch)> {
        self.state.status().leader_address.clone()
    }
}

impl State {
    fn append_followed(
        &mut self,
        records: &[u8],
        high_watermark: Offset,
        now: Now,
        todo: &mut Todo,
    ) -> Result<(), QuorumError> {
        let before = self.log.log_end_offset();
        if !records.is_empty() {
            if let Err(error) = self.log.append_as_follower(records, now) {
                if self.log.log_end_offset() > before {
                    self.log.truncate_to(before).map_err(QuorumError::NotTakenBack)?;
                }
                return Err(error.into());
            }
            self.replay_from(before)?;
        }
        self.writes.succeeded();
        let end = self.log.log_end_offset();
        let epoch = self.log.latest_epoch().unwrap_or(LeaderEpoch(0));
        let actions = self.raft.followed((end, epoch, records.len() as u64), high_watermark, now);
        for action in actions {
            self.take(action, now, todo);
        }
        Ok(())
    }

    /// Removes what the leader's log does not have. Nothing of it was committed.
    fn cut(&mut self, end: Offset, todo: &mut Todo) -> Result<(), QuorumError> {
        let committed = self.committed_end();
        let cut = self.log.truncate_to(end);
        if cut.is_err() && self.log.log_end_offset() > end {
            return Ok(cut?);
        }
        self.controller.discard();
        self.fail_from(end, ErrorCode::NotController);
        self.publish_soon(todo);
        self.flush_through = self.flush_through.min(end);
        // A log without records goes on after a snapshot.
        let snapshot = self.controller.image().provenance().epoch.max(LeaderEpoch(0));
        let last = self.log.latest_epoch().unwrap_or(snapshot);
        self.raft.truncated(self.log.log_end_offset(), last);
        self.replay_from(committed)?;
        Ok(cut?)
    }

    /// Replays the log from `start` on. It is committed later.
    fn replay_from(&mut self, start: Offset) -> Result<(), QuorumError> {
        let Self { log, controller, raft, .. } = self;
        open::replay(log, start, controller, &mut |at, voters| {
            if let Some(voters) = voters {
                raft.replace_voters(at.offset, voters);
            }
        })
    }
}

fn fetch_request(quorum: &MetadataQuorum, directory_id: Uuid, order: &FetchOrder) -> FetchRequest {
    let partition = FetchPartition {
        partition: 0,
        current_leader_epoch: order.epoch.0,
        fetch_offset: order.offset.0,
        last_fetched_epoch: order.last_epoch.0,
        replica_directory_id: directory_id,
        high_watermark: order.high_watermark.0,
        ..FetchPartition::default()
    };
    FetchRequest {
        cluster_id: Some(quorum.cache.cluster_id().into()),
        replica_state: ReplicaState {
            replica_id: quorum.cache.node_id().0,
            replica_epoch: -1,
            ..ReplicaState::default()
        },
        max_wait_ms: WAIT_MS,
        min_bytes: 0,
        max_bytes: quorum.cache.config().get(keys::CONTROLLER_QUORUM_FETCH_MAX_BYTES),
        session_epoch: -1,
        topics: vec![FetchTopic {
            topic_id: TOPIC_ID,
            partitions: vec![partition],
            ..FetchTopic::default()
        }],
        ..FetchRequest::default()
    }
}

/// What a fetch found, and its records.
fn read(response: &FetchResponse) -> (Fetched, Bytes) {
    let data = response.responses.first().and_then(|topic| topic.partitions.first());
    let missing = PartitionData { error_code: response.error_code, ..PartitionData::default() };
    let data = data.unwrap_or(&missing);
    let code = if response.error_code == 0 { data.error_code } else { response.error_code };
    let leader = Some(BrokerId(data.current_leader.leader_id)).filter(|id| id.0 >= 0);
    let endpoint = leader
        .and_then(|leader| response.node_endpoints.iter().find(|node| node.node_id == leader.0));
    let address = endpoint.map(|node| Address {
        host: node.host.to_string(),
        port: u16::try_from(node.port).unwrap_or(0),
    });
    let (snapshot, diverging) = (&data.snapshot_id, &data.diverging_epoch);
    let place = if snapshot.end_offset >= 0 {
        let (end, epoch) = (Offset(snapshot.end_offset), LeaderEpoch(snapshot.epoch));
        FetchPlace::Snapshot(SnapshotKey { end, epoch })
    } else if diverging.epoch >= 0 {
        FetchPlace::Diverging(LeaderEpoch(diverging.epoch), Offset(diverging.end_offset))
    } else {
        FetchPlace::Here
    };
    let records = match &data.records {
        Some(ottla_protocol::Records::Bytes(bytes)) => bytes.clone(),
        _ => Bytes::new(),
    };
    let fetched = Fetched {
        error: ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError),
        leader,
        epoch: LeaderEpoch(data.current_leader.leader_epoch),
        address,
        high_watermark: Offset(data.high_watermark),
        place,
    };
    (fetched, records)
}

/// Fetches a snapshot piece by piece.
fn load(quorum: &MetadataQuorum, mut loading: Loading) {
    let partition = snapshot_request::PartitionSnapshot {
        partition: 0,
        current_leader_epoch: loading.epoch.0,
        snapshot_id: snapshot_request::SnapshotId {
            end_offset: loading.id.end.0,
            epoch: loading.id.epoch.0,
            ..Default::default()
        },
        replica_directory_id: quorum.directory.id,
        position: i64::try_from(loading.bytes.len()).unwrap_or(i64::MAX),
        ..Default::default()
    };
    let request = FetchSnapshotRequest {
        cluster_id: Some(quorum.cache.cluster_id().into()),
        replica_id: quorum.cache.node_id().0,
        max_bytes: quorum.cache.config().get(keys::CONTROLLER_QUORUM_FETCH_SNAPSHOT_MAX_BYTES),
        topics: vec![snapshot_request::TopicSnapshot {
            name: "__cluster_metadata".into(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..FetchSnapshotRequest::default()
    };
    let version = *FetchSnapshotRequest::VERSIONS.end();
    quorum.send_request(
        TrafficClass::Metadata,
        loading.from.clone(),
        version,
        &request,
        super::requests::timeout(quorum).max(GRACE),
        move |quorum, answer| {
            let (number, id) = (loading.number, loading.id);
            let failed = |reason: &str| {
                tracing::warn!("failed to load the metadata snapshot: {reason}");
                let answer = Answer::Failed(FetchFailure::Other);
                quorum.runtime.submit(QuorumJob::FollowMetadata(Followed { number, answer }));
            };
            let Ok(answer) = answer else { return failed("no response from the leader") };
            let piece = answer.topics.first().and_then(|topic| topic.partitions.first());
            let Some(piece) = piece.filter(|piece| piece.error_code == 0 && answer.error_code == 0)
            else {
                return failed("the leader rejected the request");
            };
            let ottla_protocol::Records::Bytes(bytes) = &piece.unaligned_records else {
                return failed("the response contains no data");
            };
            if piece.size > SNAPSHOT_BYTES_MAX || bytes.is_empty() {
                return failed(&format!(
                    "the snapshot is too large or the response is empty (size {} bytes, received \
                     {})",
                    piece.size,
                    bytes.len()
                ));
            }
            loading.bytes.extend_from_slice(bytes);
            let answer = match (loading.bytes.len() as i64) < piece.size {
                true => Answer::SnapshotPart(Box::new(loading)),
                false => Answer::Snapshot(id, loading.bytes.into()),
            };
            quorum.runtime.submit(QuorumJob::FollowMetadata(Followed { number, answer }));
        },
    );
}
