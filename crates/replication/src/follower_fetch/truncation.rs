//! Truncates a follower's log after OFFSET_OUT_OF_RANGE, and logs the offsets that any truncation removes.
//!
//! Kafka's counterpart is `AbstractFetcherThread.fetchOffsetAndTruncate`.

use std::sync::Arc;

use ottla_metadata::LeaderRecovery;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, Offset};
use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use ottla_protocol::private_tags::RELEASED_END;

use super::assignment::Assignment;
use super::position;
use super::remote_state::Rebuilt;
use crate::partition::{FollowerLog, Partition};
use crate::{PartitionKey, ReplicaJob, ReplicaManager};

/// A ListOffsets version that every Kafka 4 broker supports.
pub(super) const LIST_OFFSETS_VERSION: i16 = 9;

/// The ListOffsets timestamps that select the latest and the earliest offset.
const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;

/// The input of [`ReplicaJob::FitReplica`]: a replica whose fetch offset is outside its leader's local log.
pub struct FitReplica {
    pub(super) assignment: Assignment,
    pub(super) partition: Arc<Partition>,
    pub(super) fit: Fit,
}

/// How the replica's log changes.
pub(super) enum Fit {
    /// Truncate the log, unless it has grown beyond the `rejected` fetch offset since.
    Range {
        rejected: Offset,
        /// The leader's log start and end offsets; `None` if a ListOffsets request failed.
        range: Option<(Offset, Offset)>,
        /// See [`listed_released_end`].
        released_end: Option<Offset>,
    },
    /// Rebuild the log from remote storage.
    Rebuild(Rebuilt),
}

impl ReplicaManager {
    /// Handles OFFSET_OUT_OF_RANGE: requests the leader's offset range, then submits a [`FitReplica`].
    pub(super) fn request_leader_offsets(&self, assignment: Assignment, partition: Arc<Partition>) {
        let Assignment { key, fetcher: from, .. } = assignment;
        let request =
            |timestamp| list_offsets(self.cache.node_id(), assignment, &partition, timestamp);
        // Omit the partition from fetches until both offsets are known.
        let retry_at = self.runtime.now().monotonic.plus_millis(self.isr_check_interval_ms());
        self.fetchers.with(from, |fetcher| fetcher.session.delay(key, retry_at));
        let (latest, earliest) = (request(LATEST), request(EARLIEST));
        let rejected = partition.follower_log().end;
        let on_latest = move |manager: &Self, latest| {
            let latest = listed_offset(latest).ok();
            let on_earliest = move |manager: &Self, earliest: Option<_>| {
                let released_end = listed_released_end(earliest.as_ref());
                let fit = Fit::Range {
                    rejected,
                    range: listed_offset(earliest).ok().zip(latest),
                    released_end,
                };
                let job = FitReplica { assignment, partition, fit };
                manager.runtime.submit(ReplicaJob::FitReplica(job));
            };
            manager.send_to_leader(from, LIST_OFFSETS_VERSION, &earliest, on_earliest);
        };
        self.send_to_leader(from, LIST_OFFSETS_VERSION, &latest, on_latest);
    }

    /// Truncates a replica into its leader's offset range after OFFSET_OUT_OF_RANGE, or rebuilds it after
    /// OFFSET_MOVED_TO_TIERED_STORAGE. Then resumes fetching.
    pub fn truncate_to_leader(&self, job: FitReplica) {
        let FitReplica { assignment, partition, fit } = job;
        match fit {
            Fit::Range { range: None, .. } => self.back_off(assignment),
            Fit::Range { rejected, range: Some(range), released_end } => {
                self.truncate_to_range(assignment, &partition, rejected, range, released_end)
            }
            Fit::Rebuild(rebuilt) => self.end_rebuild(assignment, &partition, rebuilt),
        }

        let next = self.fetch_from_leaders(self.runtime.now());
        self.runtime.schedule(next);
    }

    /// Fetches the partition again after `replica.fetch.backoff.ms`, unless `assignment` is stale.
    fn back_off(&self, assignment: Assignment) {
        let mut state = self.fetchers.state.lock();
        if state.get(assignment.key) == Some(assignment)
            && let Some(fetcher) = state.fetcher_of(assignment.key)
        {
            fetcher.session.delay(assignment.key, self.retry_at());
        }
    }

    fn truncate_to_range(
        &self,
        assignment: Assignment,
        partition: &Partition,
        rejected: Offset,
        (start, end): (Offset, Offset),
        released_end: Option<Offset>,
    ) {
        if !self.fetchers.state.lock().claim(assignment) {
            return;
        }
        let Assignment { key, fetcher, leader_epoch, .. } = assignment;
        let before = partition.follower_log().end;
        if before != rejected {
            let log = position(&partition.follower_log(), leader_epoch);
            return self.fetchers.state.lock().restart(assignment, log);
        }
        let stale = partition.begin_truncation(None, end, leader_epoch);
        let result = if stale.is_none_or(|directory| self.logs.checkpoint_directory(&directory)) {
            partition.truncate_to_range(start, end, released_end, leader_epoch)
        } else {
            Err(partition.cancel_truncation())
        };
        match result {
            Ok(log) => {
                self.log_truncation(key, partition, before, &log);
                self.fetchers.state.lock().restart(assignment, position(&log, leader_epoch));
            }
            Err(error) => {
                self.fetchers.state.lock().end_claim(assignment, |_| {});
                self.back_off(assignment);
                let now = self.runtime.monotonic();
                self.fetchers.log_failure(partition, fetcher.group.leader, &error, now);
            }
        }
    }

    /// Logs the offsets that a truncation removed. `end` is the log end offset before the truncation.
    pub(super) fn log_truncation(
        &self,
        key: PartitionKey,
        partition: &Partition,
        end: Offset,
        log: &FollowerLog,
    ) {
        if log.end >= end {
            return;
        }
        let image = self.cache.image();
        let state = image.partition(key.topic_id, key.index);
        let (first, last) = (log.end, end.0 - 1);
        // A tiered log that diverges below its local log start offset also drops the records before that point.
        let range = match log.end == log.start && partition.is_tiered() {
            true => format!("the diverging offsets up to {last}"),
            false => format!("offsets {first} to {last}"),
        };
        // After an unclean election, the leader is `Recovering` until another replica is in sync with it.
        if state.is_some_and(|state| state.leader_recovery == LeaderRecovery::Recovering) {
            tracing::error!(
                partition = %partition.name,
                "{range} are lost: the leader does not have them after an unclean leader election"
            );
        } else {
            tracing::info!(
                partition = %partition.name,
                "truncated {range}, which the leader does not have"
            );
        }
    }
}

/// Builds the follower `from`'s request for one offset of its leader.
pub(super) fn list_offsets(
    from: BrokerId,
    assignment: Assignment,
    partition: &Partition,
    timestamp: i64,
) -> ListOffsetsRequest {
    ListOffsetsRequest {
        replica_id: from.0,
        topics: vec![ListOffsetsTopic {
            name: partition.name.topic.clone(),
            partitions: vec![ListOffsetsPartition {
                partition_index: assignment.key.index.0,
                current_leader_epoch: assignment.leader_epoch.0,
                timestamp,
                ..ListOffsetsPartition::default()
            }],
            ..ListOffsetsTopic::default()
        }],
        ..ListOffsetsRequest::default()
    }
}

/// Returns the offset in the response to [`list_offsets`], or the cause of the failure.
pub(super) fn listed_offset(response: Option<ListOffsetsResponse>) -> Result<Offset, String> {
    let topic = response.as_ref().and_then(|response| response.topics.first());
    let found = topic.and_then(|topic| topic.partitions.first()).ok_or("no response")?;
    check_code(found.error_code)?;
    Ok(Offset(found.offset))
}

/// Returns the offset from which remote storage may hold retained records, if damage may have raised the leader's log
/// start offset above it. A follower that adopts that log start offset must not delete them.
pub(super) fn listed_released_end(earliest: Option<&ListOffsetsResponse>) -> Option<Offset> {
    let found = earliest?.topics.first()?.partitions.first()?;
    let field =
        found.unknown_tagged_fields.as_slice().iter().find(|field| field.tag == RELEASED_END)?;
    Some(Offset(i64::from_be_bytes(*field.data.first_chunk()?)))
}

/// Converts a response's error code to a message.
pub(super) fn check_code(code: i16) -> Result<(), String> {
    match ErrorCode::from_code(code) {
        Some(ErrorCode::None) => Ok(()),
        Some(error) => Err(error.to_string()),
        None => Err(format!("error code {code}")),
    }
}
