//! Applies fetch responses to the local logs.
//!
//! The job that applies a response never syncs, because the fetcher's next request waits for it. It submits
//! flushes as jobs, and leaves the changes that sync under the partition lock to a second job.
//!
//! Kafka's counterpart is `AbstractFetcherThread.processFetchRequest`.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::truncation::FetchableRange;
use ottla_config::keys;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset, PartitionIndex};
use ottla_protocol::messages::FetchResponse;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::{ErrorCode, Records};

use super::assignment::Assignment;
use super::fetcher::FetcherId;
use crate::partition::{Directory, FollowerLog, LeaderOffsets, Partition, PartitionError};
use crate::{FollowerStep, PartitionKey, PartitionResponse, ReplicaManager, ReplicationJob};

/// The outcome of a follower fetch, which [`ReplicaManager::replicate`] processes.
pub struct Fetched {
    fetcher: FetcherId,
    work: Work,
}

enum Work {
    /// The request got no response.
    Failure,
    /// A response and the time of its arrival.
    Response(FetchResponse, Monotonic),
    /// The truncations and appends of a response that may wait for an fsync.
    Syncing(Vec<Change>),
}

/// A change to the log of a claimed partition.
struct Change {
    assignment: Assignment,
    partition: Arc<Partition>,
    /// The leader's end offset of the diverging epoch; `None` for an append.
    diverging: Option<(LeaderEpoch, Offset)>,
    data: PartitionData,
}

impl Fetched {
    pub(super) fn new(fetcher: FetcherId, response: Option<FetchResponse>, now: Monotonic) -> Self {
        let work = response.map_or(Work::Failure, |response| Work::Response(response, now));
        Self { fetcher, work }
    }

    /// Returns the broker that the fetch was sent to.
    #[must_use]
    pub fn leader(&self) -> BrokerId {
        self.fetcher.group.leader
    }

    /// Returns the index of the fetcher among those of its leader.
    #[must_use]
    pub fn fetcher(&self) -> u8 {
        self.fetcher.index
    }

    /// Whether the job may wait for an fsync. If so, it must not share a thread with the jobs that do not.
    #[must_use]
    pub fn may_sync(&self) -> bool {
        matches!(self.work, Work::Syncing(_))
    }

    /// Returns the bytes of records in the response; `None` if the job has no response to apply.
    #[must_use]
    pub fn bytes(&self) -> Option<usize> {
        let Work::Response(response, _) = &self.work else { return None };
        Some(partitions(response).map(|(_, data)| records(data).len()).sum())
    }
}

impl ReplicaManager {
    /// Appends or truncates as a fetch response requires, then sends the fetcher's next request.
    pub fn replicate(&self, fetched: Fetched) {
        let Fetched { fetcher, work } = fetched;
        let mut is_applied = false;
        match work {
            Work::Failure => {
                self.fetchers.with(fetcher, |f| f.on_failure(self.runtime.monotonic()));
            }
            Work::Response(response, received) => {
                is_applied = self.accept_response(fetcher, &response, received);
                if is_applied {
                    self.apply_response(fetcher, response, self.runtime.now());
                }
            }
            Work::Syncing(changes) => self.apply_syncing(&changes, self.runtime.now()),
        }
        let mut state = self.fetchers.state.lock();
        if is_applied && let Some(fetcher) = state.fetcher_mut(fetcher) {
            fetcher.session.on_processed();
        }
        self.fetch_with(state, fetcher);
    }

    /// Updates the fetcher's session and measurements. Returns whether the response must be applied.
    fn accept_response(&self, id: FetcherId, response: &FetchResponse, at: Monotonic) -> bool {
        let sizes = partitions(response).map(|(key, data)| (key, records(data).len()));
        let error = error_code(response.error_code);
        let accepted = self.fetchers.with(id, |fetcher| {
            fetcher.on_response(at, sizes, self.fetchers.config.limits);
            fetcher.session.on_response(response.session_id, error, at)
        });
        accepted.unwrap_or(false)
    }

    fn apply_response(&self, id: FetcherId, response: FetchResponse, now: Now) {
        let pause = self.record_fetched(&response, now.monotonic);
        let (mut syncing, mut out_of_range) = (Vec::new(), Vec::new());
        for topic in response.responses {
            for data in topic.partitions {
                let index = PartitionIndex(data.partition_index);
                let key = PartitionKey { topic_id: topic.topic_id, index };
                let Some(mut change) = self.claim_change(id, key, data, &mut out_of_range, now)
                else {
                    continue;
                };
                if change.may_sync(now) {
                    // Mark the partition as changed, so that the next fetch finds it claimed and
                    // removes it from the session.
                    self.fetchers.with(id, |fetcher| fetcher.session.resend(key));
                    // Copy the records, or they would keep the whole response in memory.
                    change.data.records =
                        Some(Records::Bytes(records(&change.data).to_vec().into()));
                    syncing.push(change);
                } else {
                    self.end_change(&change, self.apply_change(&change, now));
                }
            }
        }
        if !out_of_range.is_empty() {
            self.request_leader_ranges(id, out_of_range);
        }
        if !syncing.is_empty() {
            let fetched = Fetched { fetcher: id, work: Work::Syncing(syncing) };
            self.runtime.submit(ReplicationJob::Replicate(fetched));
        }
        if let Some(pause) = pause {
            let image = self.cache.image();
            let until = now.monotonic.plus(pause);
            self.fetchers.throttle(id, until, |key| self.should_throttle(&image, key));
        }
    }

    fn apply_syncing(&self, changes: &[Change], now: Now) {
        // Prepare all truncations first, so that one checkpoint per directory covers them.
        let to_checkpoint: Vec<_> = changes.iter().map(Change::begin_truncation).collect();
        let mut written = BTreeMap::new();
        for (change, directory) in changes.iter().zip(to_checkpoint) {
            let is_checkpointed = directory.is_none_or(|directory| {
                let write = || self.logs.checkpoint_directory(&directory);
                *written.entry(directory.id).or_insert_with(write)
            });
            let result = if is_checkpointed {
                self.apply_change(change, now)
            } else {
                Err(change.partition.cancel_truncation())
            };
            self.end_change(change, result);
        }
    }

    /// Handles one partition of a response. If the log must change, claims the partition and returns the change.
    fn claim_change(
        &self,
        id: FetcherId,
        key: PartitionKey,
        data: PartitionData,
        out_of_range: &mut Vec<(Assignment, Arc<Partition>)>,
        now: Now,
    ) -> Option<Change> {
        let Some(partition) = self.partitions.get(key.topic_id, key.index.0) else {
            self.fetchers.with(id, |fetcher| fetcher.session.delay(key, self.retry_at()));
            return None;
        };
        let diverging = &data.diverging_epoch;
        let status = PartitionResponse {
            error: error_code(data.error_code),
            diverging: (diverging.epoch >= 0)
                .then_some((LeaderEpoch(diverging.epoch), Offset(diverging.end_offset))),
            high_watermark: Offset(data.high_watermark),
        };
        if !is_expected(status.error) {
            let cause = format!("the leader returned {}; retrying", status.error);
            self.fetchers.log_failure(&partition, id.group.leader, &cause, now.monotonic);
        }
        let mut state = self.fetchers.state.lock();
        // The session must also see the response for a partition that has left it, which may return.
        let step = state.fetcher_mut(id)?.session.step(key, &status, now.monotonic);
        let assignment = state.get(key).filter(|assignment| assignment.fetcher == id)?;
        let must_rebuild = match step {
            FollowerStep::Append => {
                self.may_skip_tiered(&mut state, &partition, key, status.high_watermark)
            }
            _ => status.error == ErrorCode::OffsetMovedToTieredStorage,
        };
        if must_rebuild {
            drop(state);
            self.begin_rebuild(assignment, partition);
            return None;
        }
        let diverging = match step {
            FollowerStep::Append => None,
            FollowerStep::Truncate(epoch, end) => Some((epoch, end)),
            FollowerStep::AskOffsets => {
                state.fetcher_of(key)?.session.resend(key);
                state.truncating.insert(key);
                out_of_range.push((assignment, partition));
                return None;
            }
            FollowerStep::AdoptHighWatermark => {
                drop(state);
                partition.on_leader_high_watermark(status.high_watermark, assignment.leader_epoch);
                return None;
            }
            FollowerStep::Nothing => return None,
        };
        // The assignment is current, because `state` has stayed locked.
        state.claimed.insert(key).then_some(Change { assignment, partition, diverging, data })
    }

    fn apply_change(&self, change: &Change, now: Now) -> Result<FollowerLog, PartitionError> {
        let Change { assignment, partition, diverging, data } = change;
        let Assignment { key, leader_epoch, .. } = *assignment;
        if let Some((epoch, end)) = *diverging {
            let (reports, id) = (self.unreadable_followers(), (key.topic_id, key.index));
            if end == Offset::ZERO && reports.awaits_new_copy(id, leader_epoch) {
                return partition.set_aside(leader_epoch).inspect(|_| {
                    reports.withdraw_new_copy(id);
                    self.repairs.on_new_copy(id);
                });
            }
            let range = FetchableRange { start: Offset(data.log_start_offset), end };
            if !self.keep_endangered(*assignment, partition, Some(epoch), range) {
                return Err(partition.cancel_truncation());
            }
            let before = partition.follower_log().end;
            let truncated = partition.truncate_diverged(epoch, end, leader_epoch);
            return truncated.inspect(|log| self.log_truncation(key, partition, before, log));
        }
        let leader = change.leader_offsets();
        let replicated = partition.append_as_follower(records(data), &leader, now)?;
        self.log_new_start(partition, replicated.previous_start, &replicated.log);
        if replicated.needs_flush {
            self.runtime.submit(ReplicationJob::Flush(Arc::clone(partition)));
        }
        if replicated.needs_checkpoint {
            self.logs.request_log_start_checkpoint(&partition.directory());
        }
        Ok(replicated.log)
    }

    /// Records the log's new position, and ends the claim.
    fn end_change(&self, change: &Change, result: Result<FollowerLog, PartitionError>) {
        let Change { assignment, partition, .. } = change;
        // After an error, reread the position: a failed append (disk full) may have written some batches.
        let log = result.as_ref().copied().unwrap_or_else(|_| partition.follower_log());
        let has_moved = self.fetchers.state.lock().end_claim(*assignment, |fetcher| {
            fetcher.session.moved(assignment.key, log.end, log.last_epoch, log.start);
            if result.is_err() {
                fetcher.session.delay(assignment.key, self.retry_at());
            }
        });
        if has_moved {
            self.runtime.schedule(self.runtime.monotonic());
        }
        if let Some(error) = result.err().filter(|e| !matches!(e, PartitionError::NotLeader)) {
            let (leader, now) = (assignment.fetcher.group.leader, self.runtime.monotonic());
            self.fetchers.log_failure(partition, leader, &error, now);
        }
    }

    pub(super) fn retry_at(&self) -> Monotonic {
        self.runtime.monotonic().plus(self.cache.duration(keys::REPLICA_FETCH_BACKOFF_MS))
    }
}

impl Change {
    /// Calls [`Partition::begin_truncation`] if the change is a truncation.
    fn begin_truncation(&self) -> Option<Arc<Directory>> {
        let (epoch, end) = self.diverging?;
        self.partition.begin_truncation(Some(epoch), end, self.assignment.leader_epoch)
    }

    fn may_sync(&self, now: Now) -> bool {
        let records = records(&self.data);
        if self.diverging.is_some() {
            return true;
        }
        !records.is_empty()
            && self.partition.may_sync_to_append(records, &self.leader_offsets(), now)
    }

    fn leader_offsets(&self) -> LeaderOffsets {
        LeaderOffsets {
            leader_epoch: self.assignment.leader_epoch,
            high_watermark: Offset(self.data.high_watermark),
            log_start: Offset(self.data.log_start_offset),
        }
    }
}

fn partitions(response: &FetchResponse) -> impl Iterator<Item = (PartitionKey, &PartitionData)> {
    response.responses.iter().flat_map(|topic| {
        topic.partitions.iter().map(|data| {
            let index = PartitionIndex(data.partition_index);
            (PartitionKey { topic_id: topic.topic_id, index }, data)
        })
    })
}

pub(crate) fn records(data: &PartitionData) -> &[u8] {
    data.records.as_ref().and_then(Records::as_bytes).map_or(&[][..], |bytes| bytes)
}

fn error_code(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)
}

/// Whether a partition's error code is part of normal operation: the follower handles it, or it
/// ends once both brokers have the same metadata.
fn is_expected(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::None
            | ErrorCode::OffsetOutOfRange
            | ErrorCode::OffsetMovedToTieredStorage
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::InconsistentTopicId
    )
}
