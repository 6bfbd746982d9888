//! Replicates the metadata log from a remote leader: fetch, append, replay.
//!
//! A controller flushes before its next fetch, because the fetch offset acknowledges the records.
//! A broker-only node does not flush: after a crash, it fetches the lost records again.

use std::time::Duration;

use bytes::Bytes;
use ottla_config::keys;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset};
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::{
    FetchRequest, FetchResponse, FetchSnapshotRequest, FetchSnapshotResponse,
    fetch_snapshot_request as snapshot_request,
};
use ottla_protocol::private_tags::PrivateField;
use ottla_protocol::records::batches;
use ottla_protocol::{ErrorCode, Records, Uuid};
use ottla_raft::{
    Address, FetchAction, FetchFailure, FetchValidation, Fetched, OutboundFetch, SnapshotKey,
};
use ottla_runtime::rpc::{CallError, Sender, TrafficClass};

use super::drive::Effects;
use super::segments::Chain;
use super::synced_end::SyncedEnd;
use super::{MetadataQuorum, QuorumError, QuorumJob, State, open, snapshot};
use crate::observability::health::NodeCause;

/// The Fetch version that observers send: the first with the leader's endpoint and a directory id (KIP-853).
/// Voters send the latest, because version 18 (KIP-1166) lets them learn of commits immediately.
const OBSERVER_VERSION: i16 = 17;

/// The `max_wait_ms` of a fetch.
const MAX_WAIT_MS: i32 = 500;

/// The margin by which a fetch's timeout exceeds its `max_wait_ms`.
const TIMEOUT_MARGIN: Duration = Duration::from_millis(1500);

const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The size limit of a snapshot fetched from the leader.
const SNAPSHOT_BYTES_MAX: i64 = 1 << 30;

const TOPIC_ID: Uuid = Uuid::ONE;

/// The result of a Fetch or FetchSnapshot request, which a job processes.
pub struct Followed {
    /// The sequence number that Raft gave the fetch, which matches this result to its request.
    number: u64,
    result: Reply,
}

enum Reply {
    /// The response to a fetch, and when the fetch was sent.
    Fetch(Box<FetchResponse>, Monotonic),
    SnapshotChunk(Box<Download>),
    Snapshot(SnapshotKey, Bytes),
    Failed(FetchFailure),
}

struct Download {
    number: u64,
    from: Address,
    epoch: LeaderEpoch,
    id: SnapshotKey,
    bytes: Vec<u8>,
}

impl MetadataQuorum {
    /// Sends the next fetch if one is due.
    pub(super) fn maybe_fetch(&self, now: Now) {
        let (outbound, last_batch, is_following, is_voter) = {
            let mut state = self.state.lock();
            let Some(outbound) = state.raft.fetch_due(now) else { return };
            // Read the flag first, because `last_batch_field` clears it.
            let is_following = state.was_fetch_accepted;
            let last_batch = state.last_batch_field(outbound.offset);
            (outbound, last_batch, is_following, state.raft.may_vote())
        };
        let (number, to) = (outbound.number, outbound.to.clone());
        let mut request = fetch_request(self, &outbound);
        if !is_following {
            // Only a response confirms the leader, and the next pre-vote would cancel a fetch that waits.
            request.max_wait_ms = 0;
        }
        if let Some(field) = last_batch {
            field.attach(&mut request.unknown_tagged_fields);
        }
        let timeout = Duration::from_millis(u64::from(MAX_WAIT_MS.unsigned_abs())) + TIMEOUT_MARGIN;
        let timeout = timeout.max(self.request_timeout());
        let latest = self.cache.image().metadata_version().request_version::<FetchRequest>();
        let version = if is_voter { latest } else { OBSERVER_VERSION };
        let on_response = move |quorum: &Self, result: Result<FetchResponse, CallError>| {
            quorum.record_contact(outbound.to, result.as_ref().map(error_code));
            let result = match result {
                Ok(response) => Reply::Fetch(Box::new(response), now.monotonic),
                Err(CallError::Refused(_) | CallError::Disconnected(_)) => {
                    Reply::Failed(FetchFailure::Disconnected)
                }
                Err(CallError::NoAnswer(_)) => Reply::Failed(FetchFailure::Other),
            };
            quorum.runtime.submit(QuorumJob::FollowMetadata(Followed { number, result }));
        };
        self.call_address(TrafficClass::Metadata, to, version, &request, timeout, on_response);
    }

    /// Runs [`QuorumJob::FollowMetadata`].
    pub(crate) fn run_follow(&self, followed: Followed) {
        let Followed { number, result } = followed;
        let now = self.runtime.now();
        let mut effects = Effects::default();
        let done = {
            let _step = self.step_lock.lock();
            match result {
                Reply::Failed(failure) => {
                    self.state.lock().raft.fetch_failed(number, failure, now);
                    Ok(())
                }
                Reply::SnapshotChunk(download) => {
                    if self.state.lock().raft.snapshot_progressed(number, now) {
                        fetch_snapshot(self, *download);
                    }
                    Ok(())
                }
                Reply::Snapshot(id, bytes) => {
                    self.install_snapshot(number, id, &bytes, now, &mut effects)
                }
                Reply::Fetch(response, sent_at) => {
                    self.on_fetched(number, &response, sent_at, now, &mut effects)
                }
            }
        };
        if let Err(error) = done {
            if !error.is_temporary() || self.may_log_follow_error(now) {
                tracing::error!("failed to replicate the metadata log: {error}");
            }
            self.try_resign(&error);
            self.state.lock().raft.fetch_failed(number, FetchFailure::Other, now);
            self.state.lock().writes.failed(now.monotonic);
            if !error.is_temporary() {
                self.directory.take_offline(&error.to_string());
            }
        }
        if self.health.has(NodeCause::MetadataDamage)
            && self.state.lock().raft.lost_position().is_none()
        {
            self.health.resolve(now, |issue| issue.cause == NodeCause::MetadataDamage);
        }
        self.finish(effects);
    }

    /// Limits the logging of errors that recur with every fetch.
    fn may_log_follow_error(&self, now: Now) -> bool {
        let mut next = self.follow_error_at.lock();
        let is_due = now.monotonic >= *next;
        if is_due {
            *next = now.monotonic.plus(ERROR_LOG_INTERVAL);
        }
        is_due
    }

    fn on_fetched(
        &self,
        number: u64,
        response: &FetchResponse,
        sent_at: Monotonic,
        now: Now,
        effects: &mut Effects,
    ) -> Result<(), QuorumError> {
        let (fetched, records) = parse_fetch_response(response);
        let mut state = self.state.lock();
        let (actions, follow) = state.raft.fetched(number, &fetched, now);
        if follow != FetchAction::Ignore && fetched.high_watermark > state.committed_end() {
            state.writes.leader_is_ahead(now.monotonic);
        }
        self.execute(state, actions, now, effects)?;
        let mut state = self.state.lock();
        match follow {
            FetchAction::Ignore => Ok(()),
            FetchAction::Append => {
                state.was_fetch_accepted = true;
                if fetched.high_watermark > Offset::ZERO {
                    state.leader_high_watermark = Some(fetched.high_watermark);
                    self.cache.confirm_committed_end(fetched.high_watermark, sent_at);
                }
                let valid = state.valid_prefix(&records, fetched.epoch);
                if valid.is_empty() && !records.is_empty() {
                    state.raft.fetch_failed(number, FetchFailure::Other, now);
                    if self.may_log_follow_error(now) {
                        tracing::error!(
                            "failed to replicate the metadata log: the leader sent an invalid \
                             batch at offset {}; if this persists, check the disk of the active controller",
                            state.log.log_end_offset()
                        );
                    }
                    return Ok(());
                }
                state.append_fetched(valid, fetched.high_watermark, now, effects)
            }
            FetchAction::Truncate(epoch, end) => {
                let (_, local_end) = state.log.end_offset_for_epoch(epoch);
                let end = if local_end < Offset::ZERO { end } else { end.min(local_end) };
                self.divergence.check_truncation(end, state.committed_end())?;
                self.synced_end.withdraw(&state.raft)?;
                state.truncate(end, effects)?;
                self.synced_end.resume();
                Ok(())
            }
            FetchAction::Load(id) => {
                self.divergence.check_truncation(id.end, state.committed_end())?;
                let Some((from, epoch)) = state.raft.leader_address() else {
                    state.raft.fetch_failed(number, FetchFailure::Other, now);
                    return Ok(());
                };
                drop(state);
                let Address { host, port } = &from;
                let end = id.end;
                tracing::info!(
                    "loading the metadata snapshot up to offset {end} from {host}:{port}"
                );
                fetch_snapshot(self, Download { number, from, epoch, id, bytes: Vec::new() });
                Ok(())
            }
        }
    }

    /// Replaces the log and the controller's state with the leader's snapshot.
    fn install_snapshot(
        &self,
        number: u64,
        id: SnapshotKey,
        bytes: &[u8],
        now: Now,
        effects: &mut Effects,
    ) -> Result<(), QuorumError> {
        if !self.state.lock().raft.snapshot_progressed(number, now) {
            return Ok(());
        }
        self.state.lock().writes.leader_is_ahead(now.monotonic);
        let snapshot = match snapshot::decode(bytes, id, &"the leader's snapshot") {
            // The leader's disk is at fault, so this node keeps running.
            Err(error @ QuorumError::CorruptSnapshot { .. }) => {
                self.state.lock().raft.fetch_failed(number, FetchFailure::Other, now);
                if self.may_log_follow_error(now) {
                    tracing::error!(
                        "failed to replicate the metadata log: {error}; if this persists, check the disk of the active controller"
                    );
                }
                return Ok(());
            }
            decoded => decoded?,
        };
        self.check_snapshot(&snapshot.image)?;
        self.synced_end.withdraw(&self.state.lock().raft)?;
        snapshot::store(&*self.disk, &self.dir, id, bytes)?;
        let mut state = self.state.lock();
        let created = snapshot.image.provenance().timestamp;
        let truncated = state.log.truncate_fully_and_start_at(id.end, created);
        if truncated.is_err() && state.log.log_end_offset() != id.end {
            return Ok(truncated?);
        }
        // Continue even after an error: the log was truncated, and the next flush writes any missing file.
        state.controller.load_snapshot(snapshot.image.clone());
        // The outcome of pending commands is unknown, so their senders must check or retry.
        state.fail_from(Offset::ZERO, ErrorCode::RequestTimedOut);
        state.writes.succeeded();
        state.snapshots = vec![id];
        state.flush_through = Offset::ZERO;
        state.raft.snapshot_loaded(id, snapshot.voters, now);
        state.committed.image = Some(snapshot.image);
        state.publish_soon(effects);
        let synced = SyncedEnd::of(&state.raft);
        drop(state);
        truncated?;
        self.synced_end.resume();
        self.synced_end.record(synced);
        snapshot::remove_older(&*self.disk, &self.dir, id)
    }

    /// Whether this node has applied all metadata that was committed before it started.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        let status = self.state.status();
        status.has_joined && status.initial_end.is_some_and(|end| status.committed_end >= end)
    }

    /// Whether this node has a high watermark and has applied the log up to it. It may still be far behind the leader.
    pub(crate) fn has_joined(&self) -> bool {
        self.state.status().has_joined
    }

    /// An offset below which lies all metadata that was committed before this node started; `None` until the node has
    /// heard from an active leader or become one. It does not change afterwards.
    pub(crate) fn initial_end(&self) -> Option<Offset> {
        self.state.status().initial_end
    }

    /// The end offset of this node's committed metadata, which may not be published yet.
    pub(crate) fn committed_end(&self) -> Offset {
        self.state.status().committed_end
    }

    /// The address and epoch of the leader that this node follows.
    #[must_use]
    pub fn leader_address(&self) -> Option<(Address, LeaderEpoch)> {
        self.state.status().leader_address.clone()
    }
}

impl State {
    fn append_fetched(
        &mut self,
        records: &[u8],
        high_watermark: Offset,
        now: Now,
        effects: &mut Effects,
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
        self.counters.fetched_records += end.0.abs_diff(before.0);
        let epoch = self.log.latest_epoch().unwrap_or(LeaderEpoch(0));
        let actions = self.raft.followed((end, epoch, records.len() as u64), high_watermark, now);
        for action in actions {
            self.apply(action, now, effects);
        }
        Ok(())
    }

    /// Truncates the uncommitted records from `end` on, which diverge from the leader's log.
    fn truncate(&mut self, end: Offset, effects: &mut Effects) -> Result<(), QuorumError> {
        let committed = self.committed_end();
        let last = self.log.log_end_offset().0 - 1;
        if last >= end.0 {
            tracing::info!(
                "truncating offsets {end} to {last} of the metadata log, which diverge from the leader's"
            );
        }
        let truncated = self.log.truncate_to(end);
        if truncated.is_err() && self.log.log_end_offset() > end {
            return Ok(truncated?);
        }
        self.controller.discard();
        self.fail_from(end, ErrorCode::NotController);
        self.publish_soon(effects);
        self.flush_through = self.flush_through.min(end);
        // An empty log continues from the snapshot's epoch.
        let snapshot_epoch = self.controller.image().provenance().epoch.max(LeaderEpoch(0));
        let last_epoch = self.log.latest_epoch().unwrap_or(snapshot_epoch);
        self.raft.truncated(self.log.log_end_offset(), last_epoch);
        self.replay_from(committed)?;
        Ok(truncated?)
    }

    /// Replays the log from `start` into the controller's uncommitted state.
    fn replay_from(&mut self, start: Offset) -> Result<(), QuorumError> {
        let Self { log, controller, raft, .. } = self;
        open::replay(log, start, controller, &mut |at, voters| {
            if let Some(voters) = voters {
                raft.replace_voters(at.offset, voters);
            }
        })
    }

    /// Returns the fetched batches before the first that is corrupt, does not continue the log, or is newer than
    /// `epoch`. A leader sends such bytes if its disk is damaged, or if it is deposed and rewrites its log while the
    /// response is being sent.
    fn valid_prefix<'a>(&self, records: &'a [u8], epoch: LeaderEpoch) -> &'a [u8] {
        let position = self.raft.position();
        let mut chain = Chain { end: position.end, epoch: Some(position.epoch) };
        let valid = batches(records).map_while(Result::ok).take_while(|batch| {
            batch.header().partition_leader_epoch <= epoch
                && batch.verify_crc().is_ok()
                && chain.append(batch).is_ok()
        });
        let len: usize = valid.map(|batch| batch.bytes().len()).sum();
        records.get(..len).unwrap_or_default()
    }
}

fn fetch_request(quorum: &MetadataQuorum, outbound: &OutboundFetch) -> FetchRequest {
    let partition = FetchPartition {
        partition: 0,
        current_leader_epoch: outbound.epoch.0,
        fetch_offset: outbound.offset.0,
        last_fetched_epoch: outbound.last_epoch.0,
        replica_directory_id: quorum.directory.id,
        high_watermark: outbound.high_watermark.0,
        ..FetchPartition::default()
    };
    FetchRequest {
        cluster_id: Some(quorum.cache.cluster_id().into()),
        replica_state: ReplicaState {
            replica_id: quorum.cache.node_id().0,
            replica_epoch: -1,
            ..ReplicaState::default()
        },
        max_wait_ms: MAX_WAIT_MS,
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

/// The error code of the whole response, or else that of the metadata partition.
fn error_code(response: &FetchResponse) -> i16 {
    if response.error_code != 0 {
        return response.error_code;
    }
    let data = response.responses.first().and_then(|topic| topic.partitions.first());
    data.map_or(0, |data| data.error_code)
}

/// Converts a fetch response into Raft's input and the fetched records.
fn parse_fetch_response(response: &FetchResponse) -> (Fetched, Bytes) {
    let data = response.responses.first().and_then(|topic| topic.partitions.first());
    let missing = PartitionData::default();
    let data = data.unwrap_or(&missing);
    let code = error_code(response);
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
        FetchValidation::Snapshot(SnapshotKey { end, epoch })
    } else if diverging.epoch >= 0 {
        FetchValidation::Diverging(LeaderEpoch(diverging.epoch), Offset(diverging.end_offset))
    } else {
        FetchValidation::Here
    };
    let records = data.records.as_ref().and_then(Records::as_bytes).cloned().unwrap_or_default();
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

/// Requests the next chunk of a snapshot.
fn fetch_snapshot(quorum: &MetadataQuorum, download: Download) {
    let partition = snapshot_request::PartitionSnapshot {
        partition: 0,
        current_leader_epoch: download.epoch.0,
        snapshot_id: snapshot_request::SnapshotId {
            end_offset: download.id.end.0,
            epoch: download.id.epoch.0,
            ..Default::default()
        },
        replica_directory_id: quorum.directory.id,
        position: i64::try_from(download.bytes.len()).unwrap_or(i64::MAX),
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
    let version = quorum.cache.image().metadata_version().request_version::<FetchSnapshotRequest>();
    let (number, to) = (download.number, download.from.clone());
    let timeout = quorum.request_timeout().max(TIMEOUT_MARGIN);
    let on_response = move |quorum: &MetadataQuorum, response: Result<_, _>| {
        let result = download.append(response.ok()).unwrap_or_else(|reason| {
            tracing::warn!("failed to load the metadata snapshot: {reason}");
            Reply::Failed(FetchFailure::Other)
        });
        quorum.runtime.submit(QuorumJob::FollowMetadata(Followed { number, result }));
    };
    quorum.call_address(TrafficClass::Metadata, to, version, &request, timeout, on_response);
}

impl Download {
    /// Appends the chunk in a FetchSnapshot response, or returns the reason why it is unusable.
    fn append(mut self, response: Option<FetchSnapshotResponse>) -> Result<Reply, String> {
        let response = response.ok_or("no response from the leader")?;
        let chunk = response.topics.first().and_then(|topic| topic.partitions.first());
        let chunk = chunk.filter(|chunk| chunk.error_code == 0 && response.error_code == 0);
        let chunk = chunk.ok_or("the leader rejected the request")?;
        let bytes = chunk.unaligned_records.as_bytes().ok_or("the response contains no data")?;
        let (size, received) = (chunk.size, bytes.len());
        if size > SNAPSHOT_BYTES_MAX || received == 0 {
            return Err(format!(
                "the snapshot is too large or the response is empty (size {size} bytes, received \
                 {received})"
            ));
        }
        self.bytes.extend_from_slice(bytes);
        Ok(if (self.bytes.len() as i64) < size {
            Reply::SnapshotChunk(Box::new(self))
        } else {
            Reply::Snapshot(self.id, self.bytes.into())
        })
    }
}
