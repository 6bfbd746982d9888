//! Rebuilds a follower of a tiered partition from the state at the end of a remote segment (KIP-405, KIP-1023).
//!
//! 1. ListOffsets requests return the leader's log start offset and local log start offset.
//! 2. The candidates are the remote segments after which the leader has every record on its disk.
//! 3. OffsetForLeaderEpoch requests confirm that a candidate lies wholly in the leader's lineage. After an unclean
//!    election, remote storage also holds records that the leader has replaced.
//! 4. The follower downloads that segment's leader epochs and producer snapshot.
//! 5. A job empties the log, installs them, and restarts fetching after the segment.
//!
//! Only the last step claims the partition. A rebuild always ends in that job, also after a failure.
//!
//! Kafka's counterpart is `TierStateMachine`.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_config::keys;
use ottla_protocol::Uuid;
use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use ottla_storage::RemoteState;

use super::assignment::{Assignment, Assignments};
use super::list_offsets::{
    EARLIEST, LIST_OFFSETS_VERSION, ListedOffsets, check_code, list_offsets,
};
use super::position;
use super::truncation::{LogChange, Truncation};
use crate::partition::{FollowerLog, Partition, PartitionError};
use crate::{PartitionKey, ReplicaManager, ReplicationJob};

/// The ListOffsets timestamps that select the local log start offset and the highest remote offset.
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

/// An OffsetForLeaderEpoch version that every Kafka 4 broker supports.
const OFFSET_FOR_LEADER_EPOCH_VERSION: i16 = 4;

/// The limit on OffsetForLeaderEpoch requests in one rebuild.
const EPOCH_REQUESTS_MAX: u32 = 32;

/// How long the fetches of other partitions wait during a rebuild. Its requests and its first fetch queue behind
/// them, while the leader's local retention moves on. Kafka sends no fetch meanwhile.
pub(super) const REBUILD_WAIT_MS: i32 = 25;

/// The backoff starts at `replica.fetch.backoff.ms` and doubles up to this multiple of it.
const BACKOFF_FACTOR_MAX: u32 = 8;

/// After this many failed rebuilds, an empty follower copies the leader's local log instead of skipping it.
const OPTIONAL_FAILURES_MAX: u32 = 5;

/// The end of a remote segment, after which a follower can start its log.
#[derive(Debug, Clone, Copy)]
pub struct RemoteBoundary {
    /// The segment's id.
    pub id: Uuid,
    /// The segment's last offset.
    pub end: Offset,
    /// The leader epoch of that offset.
    pub last_epoch: LeaderEpoch,
}

/// The remote log manager's operations that replication calls.
pub trait RemoteLogs: Send + Sync {
    /// Returns the finished segments that end at or above `from`, by end offset (at most 1,000). The result is
    /// empty while the metadata loads. Does not block.
    fn boundaries(&self, partition: PartitionKey, from: Offset) -> Vec<RemoteBoundary>;

    /// Downloads the segment's lineage and producer snapshot. The result's `log_start` is -1: the caller sets
    /// it. `then` must not block.
    fn download_state(
        &self,
        partition: PartitionKey,
        id: Uuid,
        then: Box<dyn FnOnce(Result<RemoteState, String>) + Send>,
    );
}

/// The rebuilds of one partition under its current assignment.
#[derive(Debug, Default)]
pub(super) struct RebuildStatus {
    /// Whether a rebuild is running, under the current or an earlier assignment.
    pub(super) is_running: bool,
    failures: u32,
    /// Whether an empty log copies the leader's local log, because it found nothing to skip.
    copies_local: bool,
}

/// The result of a rebuild's lookups and download, which its final job applies.
pub(super) enum Rebuilt {
    /// The state to install, and the result of [`ListedOffsets::released_end`].
    State(Box<RemoteState>, Option<Offset>),
    /// The follower can continue from its log end offset.
    Unneeded,
    Failed(String),
}

/// A running rebuild.
struct Rebuild {
    assignment: Assignment,
    partition: Arc<Partition>,
    remote: Arc<dyn RemoteLogs>,
    /// The follower's log end offset.
    log_end: Offset,
    /// Whether to start after the last remote segment instead of the first suitable one (KIP-1023).
    prefers_last: bool,
    leader: LeaderTiers,
    /// See [`ListedOffsets::released_end`].
    released_end: Option<Offset>,
    /// The boundaries that the leader has not ruled out, best first.
    candidates: VecDeque<RemoteBoundary>,
    /// The leader's exclusive end offsets of the epochs requested so far; -1 if it lacks the epoch.
    epoch_ends: Vec<(LeaderEpoch, Offset)>,
    requests_left: u32,
}

/// The leader's offsets.
#[derive(Clone, Copy)]
struct LeaderTiers {
    log_start: Offset,
    local_start: Offset,
    /// The highest offset in remote storage; -1 if nothing is uploaded, or if the follower did not
    /// request it.
    highest_remote: Offset,
}

impl ReplicaManager {
    /// Whether a follower must try to skip to the leader's last tiered offset before it appends (KIP-1023).
    pub(super) fn may_skip_tiered(
        &self,
        state: &mut Assignments,
        partition: &Partition,
        key: PartitionKey,
        high_watermark: Offset,
    ) -> bool {
        if self.remote.is_none() {
            return false;
        }
        let position = state.fetcher_of(key).and_then(|fetcher| fetcher.session.position(key));
        position.is_some_and(|at| at.offset == at.log_start && at.offset < high_watermark)
            && self.cache.config().get(keys::FOLLOWER_FETCH_LAST_TIERED_OFFSET_ENABLE)
            && partition.topic_settings().tiering().is_some()
            && !state.rebuilds.get(&key).is_some_and(|status| status.copies_local)
    }

    /// Delays the partition's fetches, and starts a rebuild unless one is running.
    pub(super) fn begin_rebuild(&self, assignment: Assignment, partition: Arc<Partition>) {
        let Assignment { key, fetcher, .. } = assignment;
        {
            let mut state = self.fetchers.state.lock();
            if state.get(key) != Some(assignment) {
                return;
            }
            if let Some(fetcher) = state.fetcher_mut(fetcher) {
                fetcher.session.delay(key, self.retry_at());
            }
            let status = state.rebuilds.entry(key).or_default();
            if status.is_running {
                return;
            }
            status.is_running = true;
        }
        let Some(remote) = self.remote.clone() else {
            let cause = "this broker has no tiered storage; set ottla.remote.storage.url on it, or \
                         reassign the replica";
            return self.end_rebuild(assignment, &partition, Rebuilt::Failed(cause.to_owned()));
        };
        if !partition.is_tiered() {
            let cause = "remote.storage.enable is not in effect on this broker yet";
            return self.end_rebuild(assignment, &partition, Rebuilt::Failed(cause.to_owned()));
        }
        let log = partition.follower_log();
        let skips_local = log.start == log.end
            && self.cache.config().get(keys::FOLLOWER_FETCH_LAST_TIERED_OFFSET_ENABLE);
        // The leader's local retention has outrun the previous rebuild, and may do so again.
        let local_start = partition.with_replica(|log, _| log.local_log_start_offset());
        let is_outrun = log.start < log.end && local_start.is_ok_and(|start| start == log.end);
        let prefers_last = skips_local || is_outrun;
        let none = Offset::NONE;
        let rebuild = Rebuild {
            assignment,
            partition,
            remote,
            log_end: log.end,
            prefers_last,
            leader: LeaderTiers { log_start: none, local_start: none, highest_remote: none },
            released_end: None,
            candidates: VecDeque::new(),
            epoch_ends: Vec::new(),
            requests_left: EPOCH_REQUESTS_MAX,
        };
        self.request_tier_offset(rebuild, EARLIEST);
    }

    /// Requests the leader's offset for `timestamp`, and then the next one that the rebuild needs.
    fn request_tier_offset(&self, mut rebuild: Rebuild, timestamp: i64) {
        let request = list_offsets(
            self.cache.node_id(),
            [(rebuild.assignment, &*rebuild.partition)],
            timestamp,
        );
        let fetcher = rebuild.assignment.fetcher;
        self.send_to_leader(fetcher, LIST_OFFSETS_VERSION, &request, move |manager, response| {
            let listed = ListedOffsets::new(response);
            if timestamp == EARLIEST {
                rebuild.released_end = listed.released_end(&rebuild.partition);
            }
            let offset = match listed.offset(&rebuild.partition) {
                Ok(offset) => offset,
                Err(cause) => {
                    let cause = format!("ListOffsets for timestamp {timestamp} failed: {cause}");
                    return manager.submit_rebuilt(rebuild, Rebuilt::Failed(cause));
                }
            };
            match timestamp {
                EARLIEST => rebuild.leader.log_start = offset,
                EARLIEST_LOCAL => rebuild.leader.local_start = offset,
                _ => rebuild.leader.highest_remote = offset,
            }
            match timestamp {
                EARLIEST => manager.request_tier_offset(rebuild, EARLIEST_LOCAL),
                EARLIEST_LOCAL if rebuild.prefers_last => {
                    manager.request_tier_offset(rebuild, LATEST_TIERED);
                }
                _ => manager.list_candidates(rebuild),
            }
        });
    }

    fn list_candidates(&self, mut rebuild: Rebuild) {
        let LeaderTiers { log_start, local_start, highest_remote } = rebuild.leader;
        if log_start < Offset::ZERO || local_start < log_start {
            let cause = format!(
                "the leader reported log start offset {log_start} and local log start offset \
                 {local_start}"
            );
            return self.submit_rebuilt(rebuild, Rebuilt::Failed(cause));
        }
        // The leader cannot confirm a segment that ends below its log start offset, where its
        // leader epoch cache is truncated.
        let from = local_start.plus(-1).max(log_start).max(rebuild.log_end);
        let can_fetch_from_local_log = local_start <= rebuild.log_end.max(log_start);
        let has_segment_to_skip = highest_remote >= from;
        if can_fetch_from_local_log && !has_segment_to_skip {
            return self.submit_rebuilt(rebuild, Rebuilt::Unneeded);
        }
        let key = rebuild.assignment.key;
        let mut candidates = rebuild.remote.boundaries(key, from);
        if candidates.last().is_some_and(|last| last.end < highest_remote) {
            // The list is bounded, so it may have ended before the last segments.
            candidates.extend(rebuild.remote.boundaries(key, highest_remote));
        }
        if candidates.is_empty() {
            let cause = format!(
                "the remote log metadata on this broker lists no segment that ends at or above \
                 offset {from}; it may still be loading"
            );
            return self.submit_rebuilt(rebuild, Rebuilt::Failed(cause));
        }
        if rebuild.prefers_last {
            candidates.reverse();
        }
        rebuild.candidates = candidates.into();
        self.confirm_candidate(rebuild);
    }

    /// Downloads the state of the best segment that the leader has confirmed, or requests the end
    /// offset of the next candidate's epoch.
    fn confirm_candidate(&self, mut rebuild: Rebuild) {
        while let Some(candidate) = rebuild.candidates.front().copied() {
            let known = rebuild.epoch_ends.iter().find(|(epoch, _)| *epoch == candidate.last_epoch);
            match known.map(|(_, end)| *end) {
                Some(end) if end > candidate.end => return self.download_state(rebuild, candidate),
                None if rebuild.requests_left > 0 => {
                    rebuild.requests_left -= 1;
                    return self.request_epoch_end(rebuild, candidate.last_epoch);
                }
                // The segment is not wholly in the leader's lineage, or no request is left to find that out.
                Some(_) | None => _ = rebuild.candidates.pop_front(),
            }
        }
        let cause = format!(
            "no remote segment that reaches the leader's local log start offset {} is in the \
             leader's lineage; the remote log metadata on this broker may be behind",
            rebuild.leader.local_start
        );
        self.submit_rebuilt(rebuild, Rebuilt::Failed(cause));
    }

    fn request_epoch_end(&self, mut rebuild: Rebuild, epoch: LeaderEpoch) {
        let Assignment { key, fetcher, leader_epoch, .. } = rebuild.assignment;
        let request = OffsetForLeaderEpochRequest {
            replica_id: self.cache.node_id().0,
            topics: vec![OffsetForLeaderTopic {
                topic: rebuild.partition.name.topic.clone(),
                partitions: vec![OffsetForLeaderPartition {
                    partition: key.index.0,
                    current_leader_epoch: leader_epoch.0,
                    leader_epoch: epoch.0,
                    ..OffsetForLeaderPartition::default()
                }],
                ..OffsetForLeaderTopic::default()
            }],
            ..OffsetForLeaderEpochRequest::default()
        };
        let then = move |manager: &Self, response| match epoch_end(response, epoch) {
            Ok(end) => {
                rebuild.epoch_ends.push((epoch, end));
                manager.confirm_candidate(rebuild);
            }
            Err(cause) => {
                let cause = format!("OffsetForLeaderEpoch for epoch {epoch} failed: {cause}");
                manager.submit_rebuilt(rebuild, Rebuilt::Failed(cause));
            }
        };
        self.send_to_leader(fetcher, OFFSET_FOR_LEADER_EPOCH_VERSION, &request, then);
    }

    fn download_state(&self, rebuild: Rebuild, boundary: RemoteBoundary) {
        let Rebuild { assignment, partition, remote, leader, released_end, .. } = rebuild;
        let runtime = Arc::clone(&self.runtime);
        let then = move |result: Result<RemoteState, String>| {
            let rebuilt = match result.and_then(|state| check_state(state, boundary)) {
                Ok(state) => Rebuilt::State(
                    Box::new(RemoteState { log_start: leader.log_start, ..state }),
                    released_end,
                ),
                Err(cause) => Rebuilt::Failed(format!(
                    "failed to load the state of remote segment {}: {cause}",
                    boundary.id
                )),
            };
            let job = Truncation { assignment, partition, change: LogChange::Rebuild(rebuilt) };
            runtime.submit(ReplicationJob::Truncate(job));
        };
        remote.download_state(assignment.key, boundary.id, Box::new(then));
    }

    fn submit_rebuilt(&self, rebuild: Rebuild, rebuilt: Rebuilt) {
        let Rebuild { assignment, partition, .. } = rebuild;
        let job = Truncation { assignment, partition, change: LogChange::Rebuild(rebuilt) };
        self.runtime.submit(ReplicationJob::Truncate(job));
    }

    /// Ends a rebuild: installs its state, or decides when the partition is fetched again. May block.
    pub(super) fn end_rebuild(&self, assignment: Assignment, partition: &Partition, end: Rebuilt) {
        let Assignment { key, fetcher, .. } = assignment;
        let failure = match end {
            Rebuilt::State(state, released_end) => {
                self.install(assignment, partition, &state, released_end).err()
            }
            Rebuilt::Unneeded => None,
            Rebuilt::Failed(cause) => Some(cause),
        };
        let now = self.runtime.monotonic();
        let mut state = self.fetchers.state.lock();
        let mut status = state.rebuilds.remove(&key).unwrap_or_default();
        // An installed state has restarted the partition under a new assignment.
        if state.get(key) != Some(assignment) {
            return;
        }
        status.is_running = false;
        if failure.is_some() {
            let backoff = self.cache.duration(keys::REPLICA_FETCH_BACKOFF_MS);
            let max = backoff.saturating_mul(BACKOFF_FACTOR_MAX);
            let backoff = ExponentialBackoff::new(backoff, max).delay(status.failures);
            status.failures = status.failures.saturating_add(1);
            status.copies_local |= status.failures >= OPTIONAL_FAILURES_MAX;
            if let Some(fetcher) = state.fetcher_of(key) {
                fetcher.session.delay(key, now.plus(backoff));
            }
        } else if !status.copies_local {
            status.copies_local = true;
            // Resume only once: a leader that keeps rejecting the fetch offset must not cause a busy loop.
            state.resume(key);
        }
        state.rebuilds.insert(key, status);
        drop(state);
        if let Some(cause) = failure {
            let cause = format!("failed to rebuild the log from remote storage: {cause}; retrying");
            self.fetchers.log_failure(partition, fetcher.group.leader, &cause, now);
        }
    }

    /// Replaces the log with `state`, unless the assignment is stale or the log has passed that state.
    fn install(
        &self,
        assignment: Assignment,
        partition: &Partition,
        state: &RemoteState,
        released_end: Option<Offset>,
    ) -> Result<(), String> {
        if !self.fetchers.state.lock().claim(assignment) {
            return Ok(());
        }
        let result = self.install_claimed(assignment.leader_epoch, partition, state, released_end);
        // Reread the position in any case: a failed installation may have emptied the log.
        let log = partition.follower_log();
        let mut fetchers = self.fetchers.state.lock();
        if matches!(result, Ok(true)) {
            fetchers.restart(assignment, position(&log, assignment.leader_epoch));
        } else {
            let FollowerLog { end, last_epoch, start } = log;
            fetchers.end_claim(assignment, |fetcher| {
                fetcher.session.moved(assignment.key, end, last_epoch, start);
            });
        }
        result.map(drop).map_err(|error| error.to_string())
    }

    /// Returns whether the state was installed; see [`Partition::install_remote_state`].
    fn install_claimed(
        &self,
        leader_epoch: LeaderEpoch,
        partition: &Partition,
        state: &RemoteState,
        released_end: Option<Offset>,
    ) -> Result<bool, PartitionError> {
        let to_checkpoint = partition.begin_rebuild(state, leader_epoch);
        if to_checkpoint.is_some_and(|directory| !self.logs.checkpoint_directory(&directory)) {
            return Err(partition.cancel_truncation());
        }
        if !partition.install_remote_state(state, released_end, leader_epoch, self.runtime.now())? {
            return Ok(false);
        }
        // The segment files do not show the new log start offset. A failed checkpoint stays marked as dirty.
        self.logs.checkpoint_directory(&partition.directory());
        tracing::info!(
            partition = %partition.name,
            "rebuilt the log from remote storage: it starts at offset {}, and replication \
             continues at offset {}",
            state.log_start,
            state.next_offset
        );
        Ok(true)
    }
}

/// Returns the leader's end offset of `epoch`, or -1 if that epoch is not in its lineage.
fn epoch_end(
    response: Option<OffsetForLeaderEpochResponse>,
    epoch: LeaderEpoch,
) -> Result<Offset, String> {
    let topic = response.as_ref().and_then(|response| response.topics.first());
    let found = topic.and_then(|topic| topic.partitions.first()).ok_or("no response")?;
    check_code(found.error_code)?;
    Ok(if found.leader_epoch == epoch.0 { Offset(found.end_offset) } else { Offset::NONE })
}

/// Checks that the downloaded state is the one at the boundary that the leader confirmed.
fn check_state(state: RemoteState, boundary: RemoteBoundary) -> Result<RemoteState, String> {
    let RemoteBoundary { end, last_epoch, .. } = boundary;
    let epoch = state.epochs.epoch_at(end).unwrap_or(LeaderEpoch::NONE);
    if state.next_offset == end.plus(1) && epoch == last_epoch {
        return Ok(state);
    }
    Err(format!(
        "it ends at offset {} in leader epoch {epoch}, but its metadata says offset {end} in \
         leader epoch {last_epoch}",
        state.next_offset.plus(-1)
    ))
}
