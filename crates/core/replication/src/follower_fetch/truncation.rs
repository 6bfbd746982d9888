//! Truncates a follower's log after OFFSET_OUT_OF_RANGE or for lack of leader epochs, and logs the offsets that
//! any truncation removes.
//!
//! Kafka's counterparts are `AbstractFetcherThread.fetchOffsetAndTruncate` and `truncateToHighWatermark`.

use std::sync::Arc;

use crate::partition::{FollowerLog, LeaderLog, Partition};
use ottla_metadata::LeaderRecovery;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_runtime::{LogSubject, info_if};

use super::assignment::Assignment;
use super::fetcher::FetcherId;
use super::list_offsets::{EARLIEST, LATEST, LIST_OFFSETS_VERSION, ListedOffsets, list_offsets};
use super::position;
use super::remote_state::Rebuilt;
use crate::{PartitionKey, ReplicaManager, ReplicationJob};

const TRUNCATIONS: LogSubject = LogSubject::per_ten_seconds("truncations", 50);
/// Kafka Streams deletes the records of its repartition topics twice a minute.
const FOLLOWED_DELETIONS: LogSubject = LogSubject::per_minute("deletions on followers", 10);

/// The input of [`ReplicationJob::Truncate`]: a replica that cannot fetch from its log end offset.
pub struct Truncation {
    pub(super) assignment: Assignment,
    pub(super) partition: Arc<Partition>,
    pub(super) change: LogChange,
}

/// How the replica's log changes.
pub(super) enum LogChange {
    /// Truncate the log, so that it ends within a range.
    Range {
        /// `None` if a ListOffsets request failed.
        range: Option<FetchableRange>,
        /// See [`ListedOffsets::released_end`].
        released_end: Option<Offset>,
    },
    /// Rebuild the log from remote storage.
    Rebuild(Rebuilt),
}

/// The lowest and the highest valid fetch offset.
#[derive(Clone, Copy)]
pub(super) struct FetchableRange {
    pub(super) start: Offset,
    pub(super) end: Offset,
}

impl Truncation {
    /// Returns the id of the replica's log directory.
    #[must_use]
    pub fn directory_id(&self) -> Uuid {
        self.partition.directory().id
    }

    /// Creates a job that truncates the replica to `end`.
    pub(super) fn up_to(end: Offset, assignment: Assignment, partition: Arc<Partition>) -> Self {
        let range = FetchableRange { start: Offset::ZERO, end };
        let change = LogChange::Range { range: Some(range), released_end: None };
        Self { assignment, partition, change }
    }
}

impl ReplicaManager {
    /// Handles OFFSET_OUT_OF_RANGE: requests the leader's offset ranges, then submits a [`Truncation`] for each
    /// partition. The requests share the fetcher's connection, so each one delays its in-sync replicas.
    pub(super) fn request_leader_ranges(
        &self,
        from: FetcherId,
        partitions: Vec<(Assignment, Arc<Partition>)>,
    ) {
        let [latest, earliest] = [LATEST, EARLIEST].map(|timestamp| {
            let all = partitions.iter().map(|(assignment, partition)| (*assignment, &**partition));
            list_offsets(self.cache.node_id(), all, timestamp)
        });
        self.send_to_leader(from, LIST_OFFSETS_VERSION, &latest, move |manager, ends| {
            manager.send_to_leader(from, LIST_OFFSETS_VERSION, &earliest, |manager, starts| {
                let (starts, ends) = (ListedOffsets::new(starts), ListedOffsets::new(ends));
                for (assignment, partition) in partitions {
                    let start = starts.offset(&partition).ok();
                    let end = ends.offset(&partition).ok();
                    let range = start.zip(end).map(|(start, end)| FetchableRange { start, end });
                    let change =
                        LogChange::Range { range, released_end: starts.released_end(&partition) };
                    let job = Truncation { assignment, partition, change };
                    manager.runtime.submit(ReplicationJob::Truncate(job));
                }
            });
        });
    }

    /// Empties the logs of replicas that must start their first copy again, once their leader responds in its epoch. Until
    /// then, the leader may be dead, and such a log the last copy of its records.
    pub(super) fn restart_if_leader_responds(
        &self,
        from: FetcherId,
        partitions: Vec<(Assignment, Arc<Partition>)>,
    ) {
        let all = partitions.iter().map(|(assignment, partition)| (*assignment, &**partition));
        let request = list_offsets(self.cache.node_id(), all, LATEST);
        self.send_to_leader(from, LIST_OFFSETS_VERSION, &request, move |manager, response| {
            let ends = ListedOffsets::new(response);
            for (assignment, partition) in partitions {
                let job = if ends.offset(&partition).is_ok() {
                    Truncation::up_to(Offset::ZERO, assignment, partition)
                } else {
                    let change = LogChange::Range { range: None, released_end: None };
                    Truncation { assignment, partition, change }
                };
                manager.runtime.submit(ReplicationJob::Truncate(job));
            }
        });
    }

    /// Truncates a replica into its leader's offset range after OFFSET_OUT_OF_RANGE, or rebuilds it after
    /// OFFSET_MOVED_TO_TIERED_STORAGE. Then resumes fetching.
    pub(crate) fn run_truncation(&self, job: Truncation) {
        let Truncation { assignment, partition, change } = job;
        match change {
            LogChange::Range { range: None, .. } => self.back_off(assignment),
            LogChange::Range { range: Some(range), released_end } => {
                self.truncate_to_range(assignment, &partition, range, released_end)
            }
            LogChange::Rebuild(rebuilt) => self.end_rebuild(assignment, &partition, rebuilt),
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
            fetcher.release(assignment.key);
            fetcher.session.delay(assignment.key, self.retry_at());
            state.truncating.remove(&assignment.key);
        }
    }

    fn truncate_to_range(
        &self,
        assignment: Assignment,
        partition: &Partition,
        range: FetchableRange,
        released_end: Option<Offset>,
    ) {
        if !self.fetchers.state.lock().claim(assignment) {
            return self.back_off(assignment);
        }
        let Assignment { key, fetcher, leader_epoch, .. } = assignment;
        let before = partition.follower_log();
        let to_checkpoint = partition.begin_truncation(None, range.end, leader_epoch);
        let is_checkpointed =
            to_checkpoint.is_none_or(|directory| self.logs.checkpoint_directory(&directory));
        let result = if is_checkpointed && self.keep_endangered(assignment, partition, None, range)
        {
            partition.truncate_to_range(range.start, range.end, released_end, leader_epoch)
        } else {
            Err(partition.cancel_truncation())
        };
        match result {
            Ok(log) => {
                self.log_truncation(key, partition, before.end, &log);
                self.log_new_start(partition, before.start, &log);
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

    /// Has the log manager copy the records that a truncation must not destroy. `range` ends at the leader's end
    /// offset of the `diverging_epoch`, or of its whole log. Returns false if the truncation must wait.
    pub(super) fn keep_endangered(
        &self,
        assignment: Assignment,
        partition: &Partition,
        diverging_epoch: Option<LeaderEpoch>,
        range: FetchableRange,
    ) -> bool {
        let leader = LeaderLog {
            leader_epoch: assignment.leader_epoch,
            diverging_epoch,
            start: range.start,
            end: range.end,
            is_recovering: self.has_recovering_leader(assignment.key),
        };
        partition.endangered(&leader).is_none_or(|it| self.logs.keep_truncated(partition, it))
    }

    /// After an unclean election, the leader is `Recovering` until another replica is in sync with it.
    fn has_recovering_leader(&self, key: PartitionKey) -> bool {
        let image = self.cache.image();
        let state = image.partition(key.topic_id, key.index);
        state.is_some_and(|state| state.leader_recovery == LeaderRecovery::Recovering)
    }

    /// Logs the offsets that the leader's log start offset removed from a log that began at `previous_start`.
    pub(super) fn log_new_start(
        &self,
        partition: &Partition,
        previous_start: Offset,
        log: &FollowerLog,
    ) {
        if log.start <= previous_start {
            return;
        }
        let (name, start) = (&partition.name, log.start);
        info_if!(
            self.cache.log_limits().allows(FOLLOWED_DELETIONS, name.topic_id, self.runtime.monotonic()),
            partition = %name,
            "deleted offsets {previous_start} to {}, as the leader did; the log start offset is {start}",
            start.0 - 1
        );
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
        let (first, last) = (log.end, end.0 - 1);
        // A tiered log that diverges below its local log start offset also drops the records before that point.
        let range = if log.end == log.start && partition.is_tiered() {
            format!("the diverging offsets up to {last}")
        } else {
            format!("offsets {first} to {last}")
        };
        if self.has_recovering_leader(key) {
            tracing::error!(
                partition = %partition.name,
                "{range} are lost: the leader does not have them after an unclean leader election"
            );
        } else {
            info_if!(
                self.cache.log_limits().allows(TRUNCATIONS, key.topic_id, self.runtime.monotonic()),
                partition = %partition.name,
                "truncated {range}, which the leader does not have"
            );
        }
    }
}
