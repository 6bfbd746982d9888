//! Truncates a follower's log after OFFSET_OUT_OF_RANGE, and logs the offsets that any truncation removes.

use std::sync::Arc;

use ottla_metadata::LeaderRecovery;
use ottla_protocol::ids::Offset;
use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

use super::assignment::Assignment;
use super::position;
use crate::partition::{FollowerLog, Partition};
use crate::{PartitionKey, ReplicaJob, ReplicaManager};

/// A ListOffsets version that every Kafka 4 broker supports.
const LIST_OFFSETS_VERSION: i16 = 9;

/// The ListOffsets timestamps that select the latest and the earliest offset.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// The input of [`ReplicaJob::FitReplica`]: a replica whose fetch offset is outside its leader's log.
pub struct FitReplica {
    assignment: Assignment,
    partition: Arc<Partition>,
    /// The leader's log start and end offsets; `None` if a ListOffsets request failed.
    leader_range: Option<(Offset, Offset)>,
}

impl ReplicaManager {
    /// Handles OFFSET_OUT_OF_RANGE: requests the leader's offset range, then submits a [`FitReplica`].
    pub(super) fn request_leader_offsets(&self, assignment: Assignment, partition: Arc<Partition>) {
        let Assignment { key, fetcher: from, leader_epoch: epoch, .. } = assignment;
        let request = |timestamp| ListOffsetsRequest {
            replica_id: self.cache.node_id().0,
            topics: vec![ListOffsetsTopic {
                name: partition.name.topic.clone(),
                partitions: vec![ListOffsetsPartition {
                    partition_index: key.index.0,
                    current_leader_epoch: epoch.0,
                    timestamp,
                    ..ListOffsetsPartition::default()
                }],
                ..ListOffsetsTopic::default()
            }],
            ..ListOffsetsRequest::default()
        };
        let offset = |response: Option<ListOffsetsResponse>| {
            let response = response?;
            let partition = response.topics.first()?.partitions.first()?;
            (partition.error_code == 0).then_some(Offset(partition.offset))
        };
        // Omit the partition from fetches until both offsets are known.
        let retry_at = self.runtime.now().monotonic.plus_millis(self.isr_check_interval_ms());
        self.fetchers.with(from, |fetcher| fetcher.session.delay(key, retry_at));
        let (latest, earliest) = (request(LATEST), request(EARLIEST));
        let on_latest = move |manager: &Self, latest| {
            let latest = offset(latest);
            let on_earliest = move |manager: &Self, earliest| {
                let leader_range = offset(earliest).zip(latest);
                let job = FitReplica { assignment, partition, leader_range };
                manager.runtime.submit(ReplicaJob::FitReplica(job));
            };
            manager.send_to_leader(from, LIST_OFFSETS_VERSION, &earliest, on_earliest);
        };
        self.send_to_leader(from, LIST_OFFSETS_VERSION, &latest, on_latest);
    }

    /// Truncates a replica into its leader's offset range after OFFSET_OUT_OF_RANGE, and resumes fetching.
    pub fn truncate_to_leader(&self, job: FitReplica) {
        let FitReplica { assignment, partition, leader_range } = job;
        let Some((start, end)) = leader_range else { return };
        if !self.fetchers.state.lock().claim(assignment) {
            return;
        }
        let Assignment { key, fetcher, leader_epoch, .. } = assignment;
        let before = partition.follower_log().end;
        let stale = partition.begin_truncation(None, end, leader_epoch);
        let result = if stale.is_none_or(|directory| self.logs.checkpoint_directory(&directory)) {
            partition.truncate_to_range(start, end, leader_epoch)
        } else {
            Err(partition.cancel_truncation())
        };
        let now = self.runtime.now();
        match result {
            Ok(log) => {
                self.log_truncation(key, &partition, before, &log);
                self.fetchers.state.lock().restart(assignment, position(&log, leader_epoch));
            }
            Err(error) => {
                self.fetchers.state.lock().end_claim(assignment, |_| {});
                self.fetchers.log_failure(&partition, fetcher.group.leader, &error, now.monotonic);
            }
        }
        let next = self.fetch_from_leaders(now);
        self.runtime.schedule(next);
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
        // After an unclean election, the leader is `Recovering` until another replica is in sync with it.
        if state.is_some_and(|state| state.leader_recovery == LeaderRecovery::Recovering) {
            tracing::error!(
                partition = %partition.name,
                "offsets {first} to {last} are lost: the leader does not have them after an \
                 unclean leader election"
            );
        } else {
            tracing::info!(
                partition = %partition.name,
                "truncated offsets {first} to {last}, which the leader does not have"
            );
        }
    }
}
