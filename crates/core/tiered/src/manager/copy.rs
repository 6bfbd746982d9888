//! Copies a leader's sealed segments to remote storage, one at a time per partition.
//!
//! A copy writes COPY_SEGMENT_STARTED, uploads the objects, and writes COPY_SEGMENT_FINISHED. After a failure
//! the same leader resumes at the failed step with the same segment id, so an outage adds no metadata.
//!
//! A leader whose segment is corrupt writes a COPY_SEGMENT_STARTED with `needs_follower`. The followers then copy
//! those offsets from their own logs. The only replica copies the segment as it is.
//!
//! A segment of which Kafka's compaction removed only the last batches looks incomplete, so a follower copies it
//! too. That takes a task interval, and needs a follower on Ottla 0.2.0 or later.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ottla_config::{Tiering, keys};
use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::crc32c_append;
use ottla_protocol::ids::LeaderEpoch;
use ottla_replication::PartitionKey;
use ottla_replication::partition::{Offsets, Partition, PartitionName};
use ottla_storage::{EpochEntry, Log, SegmentAudit, SegmentCopy, SegmentIndexes, StorageError};

use super::RemoteLogManager;
use super::slots::Slots;
use crate::layout::cluster::Identity;
use crate::layout::{Corruption, CustomMetadata, SegmentFlags, Upload};
use crate::quota::QuotaLimit;
use crate::{
    Lineage, MetadataEvent, ProblemKind, RemoteLog, RemoteSegment, SegmentState, StoreError,
};

/// How soon after a copy the partition's status is updated. The update takes time linear in its segments.
const STATUS_DELAY_MS: i64 = 1000;

/// The copies of all partitions.
#[derive(Default)]
pub(super) struct Copies {
    slots: Slots,
    progress: BTreeMap<PartitionKey, Progress>,
}

/// The state of a partition that has segments to copy.
#[derive(Default)]
struct Progress {
    /// The copy to resume after a failure.
    failed: Option<Attempt>,
    failures: u32,
    /// Whether a timer will request the next copy.
    is_delayed: bool,
    is_cancelled: Arc<AtomicBool>,
}

#[derive(Clone)]
struct Attempt {
    name: PartitionName,
    leader_epoch: LeaderEpoch,
    segment: Arc<RemoteSegment>,
    /// The checksum of the indexes; `None` until the first upload begins.
    indexes_crc: Option<u32>,
    /// Whether all objects are stored. They may be in use from then on, even if the confirmation timed out.
    is_uploaded: bool,
    /// The corrupt or missing batch that was found.
    corruption: Option<String>,
    /// The transaction index that replaces an incomplete one.
    transactions: Option<Bytes>,
}

/// The next segment that a leader may copy.
struct Candidate {
    local: Arc<SegmentCopy>,
    epochs: Vec<EpochEntry>,
    /// The bytes of the local log that follow the segment.
    bytes_after: u64,
}

impl Copies {
    pub(super) fn running(&self) -> usize {
        self.slots.running()
    }

    /// Returns the partitions whose copy waits or runs.
    pub(super) fn partitions(&self) -> impl Iterator<Item = PartitionKey> {
        self.slots.members().iter().copied()
    }
}

impl RemoteLogManager {
    /// Queues a partition for copying, unless it is waiting out a backoff or the quota.
    pub(super) fn request_copy(&self, key: PartitionKey) {
        let mut copies = self.copies.lock();
        if !copies.progress.entry(key).or_default().is_delayed {
            copies.slots.request(key);
        }
        drop(copies);
        self.start_copies();
    }

    /// Aborts a partition's upload, and forgets its failures.
    pub(super) fn cancel_copy(&self, key: PartitionKey, name: &PartitionName) {
        let Some(progress) = self.copies.lock().progress.remove(&key) else { return };
        progress.is_cancelled.store(true, Ordering::Release);
        self.deps.problems.resolve(ProblemKind::Store, &name.to_string());
        progress.failed.iter().for_each(|attempt| self.abandon(attempt));
    }

    fn start_copies(&self) {
        let limit = self.deps.cache.config().get(keys::REMOTE_LOG_MANAGER_COPIER_THREAD_POOL_SIZE);
        let admitted = self.copies.lock().slots.admit(limit);
        for key in admitted {
            let job = self.replica_job("copy a segment", key, move |this| this.copy_next(key));
            self.deps.runtime.submit(job);
        }
    }

    /// Runs with a slot, which every path releases through [`Self::end_copy`].
    fn copy_next(&self, key: PartitionKey) {
        let (Some(partition), Some(remote)) = (self.partition(key), self.stored_log(key)) else {
            return self.end_copy(key, None);
        };
        if let Some(all) = self.loaded_log(key) {
            self.update_highest_remote(&partition, &all);
        }
        let leader_epoch = partition.leader_epoch();
        let found = match self.candidate(&partition, leader_epoch, &remote) {
            Ok(found) => found,
            Err(cause) => return self.copy_failed(key, &partition.name, None, &cause),
        };
        let Some(candidate) = found else {
            self.cancel_copy(key, &partition.name);
            return self.end_copy(key, None);
        };
        let now = self.deps.runtime.monotonic();
        if let Some(delay) = self.copy_quota.delay(self.copy_limit(), now) {
            // Check again every second, because the quota is a dynamic setting.
            let delay = delay.min(Duration::from_secs(1));
            self.stats.copy_throttle_ms.add(u64::try_from(delay.as_millis()).unwrap_or(0));
            return self.end_copy(key, Some(delay));
        }
        self.stats.topic(&partition.name.topic).copy_requests.add(1);
        let attempt = match self.resume_or_begin(&partition, leader_epoch, &candidate, &remote) {
            Ok(attempt) => attempt,
            Err(error) => {
                return self.copy_failed(
                    key,
                    &partition.name,
                    None,
                    &format!("{error}; check the log directory"),
                );
            }
        };
        if attempt.is_uploaded {
            return self.confirm(attempt);
        }
        if let Some(cause) = attempt.corruption.clone()
            && self.has_other_replicas(key)
        {
            return self.request_follower(attempt, &cause, &remote);
        }
        self.copy_quota.record(candidate.local.size_bytes.into(), self.copy_limit(), now);
        if remote.get(attempt.segment.id).is_some() {
            return self.begin_upload(attempt, candidate.local);
        }
        let event = MetadataEvent::Add(RemoteSegment::clone(&attempt.segment));
        let then = self.callback(move |this, result: Result<(), String>| match result {
            Ok(()) => this.begin_upload(attempt, candidate.local),
            Err(cause) => this.attempt_failed(attempt, &cause),
        });
        self.deps.metadata.write(vec![event], then);
    }

    /// Returns the segment to copy now, or the reason why none can be copied.
    fn candidate(
        &self,
        partition: &Partition,
        leader_epoch: LeaderEpoch,
        remote: &RemoteLog,
    ) -> Result<Option<Candidate>, String> {
        let tiering = partition.topic_settings().tiering().filter(|tiering| !tiering.copy_disabled);
        let Some(tiering) = tiering else { return Ok(None) };
        let select = |log: &Log, offsets| next_segment(log, offsets, remote);
        let as_follower = |log: &Log, offsets| {
            if is_copy_requested(log, remote) { select(log, offsets) } else { Ok(None) }
        };
        let selected = partition
            .with_log(Some(leader_epoch), select)
            .or_else(|_| partition.with_replica(as_follower));
        // An unavailable replica has nothing to copy, whereas an unreadable segment is a failure.
        let Ok(selected) = selected else { return Ok(None) };
        if let Err(StorageError::Damaged(damage)) = &selected {
            partition.report_damage(damage.offset);
        }
        let found = selected.map_err(|error| format!("{error}; check the log directory"))?;
        let now = self.deps.runtime.now().wall;
        let is_due = |candidate: &Candidate| {
            let age_ms = now.0.saturating_sub(candidate.local.max_timestamp.0);
            has_reached_lag(tiering, age_ms, candidate.bytes_after)
        };
        let Some(candidate) = found.filter(is_due) else { return Ok(None) };
        if self.deps.config.is_default_directory && self.deps.cache.image().broker_count() > 1 {
            return Err(
                "the other brokers cannot read this node's default remote directory; move its \
                        content to shared storage and set ottla.remote.storage.url on every node"
                    .to_owned(),
            );
        }
        if candidate.epochs.is_empty() {
            let next = candidate.local.next;
            return Err(format!(
                "the records below offset {next} have no leader epoch; delete them, or disable tiering"
            ));
        }
        Ok(Some(candidate))
    }

    fn resume_or_begin(
        &self,
        partition: &Partition,
        leader_epoch: LeaderEpoch,
        candidate: &Candidate,
        remote: &RemoteLog,
    ) -> Result<Attempt, StorageError> {
        let name = &partition.name;
        let key = PartitionKey { topic_id: name.topic_id, index: name.index };
        let local = &candidate.local;
        let failed = self.copies.lock().progress.entry(key).or_default().failed.take();
        if let Some(attempt) = failed {
            let is_same = attempt.leader_epoch == leader_epoch
                && attempt.segment.start == local.base
                && attempt.segment.end.plus(1) == local.next;
            let state = remote.get(attempt.segment.id).map(|segment| segment.state);
            let awaits_follower = attempt.corruption.is_some()
                && attempt.indexes_crc.is_none()
                && self.has_other_replicas(key);
            if is_same && (state == Some(SegmentState::CopyStarted) || awaits_follower) {
                return Ok(attempt);
            }
            self.abandon(&attempt);
        }
        let SegmentAudit {
            transactions,
            missing_from,
            has_silent_loss,
            wrong_epoch_at,
            max_timestamp,
        } = local.audit()?;
        if let Some(offset) = missing_from.or(wrong_epoch_at) {
            partition.report_damage(offset);
        }
        let missing = missing_from
            .map(|first| format!("it lacks the offsets {first} to {}", local.next.plus(-1)));
        // Readers of the copy would skip those offsets. A leader can still ask its followers for their copy.
        let asks_followers = partition.is_leader() && self.has_other_replicas(key);
        if let Some(what) = missing.clone().filter(|_| has_silent_loss && !asks_followers) {
            return Err(StorageError::Corrupt { path: name.to_string().into(), what });
        }
        let wrong_epoch =
            wrong_epoch_at.map(|at| format!("the batch at offset {at} has a wrong leader epoch"));
        // If a follower has the same finding, the segment is as it should be.
        let corruption = missing.or(wrong_epoch).filter(|_| partition.is_leader());
        let index_corruption =
            transactions.is_some().then_some("its transaction index is incomplete or wrong");
        if let Some(cause) = corruption.as_deref().or(index_corruption) {
            tracing::warn!(partition = %name, "the segment at offset {} is corrupt: {cause}", local.base);
        }
        let segment = RemoteSegment {
            topic: name.topic.clone(),
            partition: key,
            id: self.deps.runtime.random_uuid(),
            start: local.base,
            end: local.next.plus(-1),
            max_timestamp: max_timestamp.unwrap_or(local.max_timestamp),
            broker: self.deps.cache.node_id(),
            event_time: self.deps.runtime.now().wall,
            epochs: candidate.epochs.clone(),
            size_bytes: local.size_bytes,
            custom_metadata: None,
            is_txn_index_empty: transactions.as_ref().map_or(!local.has_aborts, Bytes::is_empty),
            state: SegmentState::CopyStarted,
        };
        let segment = Arc::new(self.exempt_from_delay(segment));
        Ok(Attempt {
            name: name.clone(),
            leader_epoch,
            segment,
            indexes_crc: None,
            is_uploaded: false,
            corruption,
            transactions,
        })
    }

    fn has_other_replicas(&self, key: PartitionKey) -> bool {
        self.deps
            .cache
            .image()
            .partition(key.topic_id, key.index)
            .is_none_or(|state| state.replicas.len() > 1)
    }

    /// Asks the followers to copy the offsets of a corrupt segment, unless a broker has already done so.
    fn request_follower(&self, attempt: Attempt, corruption: &str, remote: &RemoteLog) {
        let cause = format!(
            "the local segment is corrupt: {corruption}; waiting for another replica to copy it"
        );
        let segment = &attempt.segment;
        let is_requested = remote
            .segments_from(segment.end)
            .any(|other| other.end == segment.end && needs_follower(other));
        let flags = SegmentFlags { needs_follower: true, ..SegmentFlags::default() };
        let mut events = Vec::new();
        if !is_requested {
            events.push(MetadataEvent::Add(RemoteSegment {
                id: self.deps.runtime.random_uuid(),
                custom_metadata: CustomMetadata::default().encode(flags),
                ..RemoteSegment::clone(segment)
            }));
        }
        let then = self.callback(move |this, _| this.attempt_failed(attempt, &cause));
        self.deps.metadata.write(events, then);
    }

    /// Continues with `next` if the store is this cluster's, and the cluster still owns the topic.
    fn in_own_store(&self, attempt: Attempt, next: impl FnOnce(&Self, Attempt) + Send + 'static) {
        self.identity.verify(self.callback(
            move |this, found: Result<Identity, String>| match found {
                Ok(identity) if identity.owns(attempt.name.topic_id) => next(this, attempt),
                Ok(_) => {
                    this.attempt_failed(attempt, "another cluster has taken ownership of the topic")
                }
                Err(cause) => this.attempt_failed(attempt, &cause),
            },
        ));
    }

    fn begin_upload(&self, attempt: Attempt, local: Arc<SegmentCopy>) {
        self.in_own_store(attempt, move |this, attempt| {
            let key = attempt.segment.partition;
            let upload = move |this: &Self| this.upload(attempt, local);
            this.deps.runtime.submit(this.replica_job("upload a segment", key, upload));
        });
    }

    fn upload(&self, mut attempt: Attempt, local: Arc<SegmentCopy>) {
        let key = attempt.segment.partition;
        let flag = self.copies.lock().progress.get(&key).map(|p| Arc::clone(&p.is_cancelled));
        let Some(flag) = flag else {
            self.abandon(&attempt);
            return self.end_copy(key, None);
        };
        let indexes = match local.read_indexes() {
            Ok(indexes) => SegmentIndexes {
                transactions: attempt
                    .transactions
                    .clone()
                    .or(indexes.transactions)
                    .filter(|it| !it.is_empty()),
                ..indexes
            },
            Err(error) => {
                return self.attempt_failed(attempt, &format!("{error}; check the log directory"));
            }
        };
        let crc = checksum(&indexes);
        if attempt.indexes_crc.replace(crc).is_some_and(|earlier| earlier != crc) {
            // The leader epochs change with the log start offset. The failed upload may still take effect, and
            // its indexes would not match the new manifest, so the copy starts over with a new id.
            self.abandon(&attempt);
            return self.end_copy(key, Some(Duration::ZERO));
        }
        let this = self.this.clone();
        let is_cancelled = Arc::new(move || {
            flag.load(Ordering::Acquire) || this.upgrade().is_none_or(|this| !this.is_running())
        });
        let upload = Upload { segment: Arc::clone(&attempt.segment), local, indexes, is_cancelled };
        let corruption = Arc::new(Corruption {
            is_tolerated: !self.has_other_replicas(key),
            ..Corruption::default()
        });
        let outcome = Arc::clone(&corruption);
        let then = self.callback(move |this, result| {
            this.on_uploaded(
                Attempt { corruption: outcome.found.get().cloned(), ..attempt },
                result,
            )
        });
        self.layout.upload(&self.deps.store, upload.into(), corruption, then);
    }

    fn on_uploaded(&self, attempt: Attempt, result: Result<Option<Bytes>, StoreError>) {
        let custom_metadata = match result {
            Ok(custom_metadata) => custom_metadata,
            Err(error) => {
                return self.attempt_failed(attempt, &error.with_remedy());
            }
        };
        let limit =
            self.deps.cache.config().get(keys::REMOTE_LOG_METADATA_CUSTOM_METADATA_MAX_BYTES);
        let size = custom_metadata.as_ref().map_or(0, Bytes::len);
        if usize::try_from(limit).is_ok_and(|limit| size > limit) {
            let cause = format!(
                "its custom metadata has {size} bytes; raise \
                 remote.log.metadata.custom.metadata.max.bytes={limit}"
            );
            return self.attempt_failed(attempt, &cause);
        }
        let segment = RemoteSegment { custom_metadata, ..RemoteSegment::clone(&attempt.segment) };
        let segment = Arc::new(self.exempt_from_delay(segment));
        // The store may have been unmounted during the upload.
        self.in_own_store(attempt, move |this, attempt| {
            this.confirm(Attempt { segment, is_uploaded: true, ..attempt })
        });
    }

    /// Writes COPY_SEGMENT_FINISHED. A former leader may do so too: it copied only committed records.
    fn confirm(&self, attempt: Attempt) {
        let event = self.event(&attempt.segment, SegmentState::CopyFinished);
        let then = self.callback(move |this, result: Result<(), String>| match result {
            Ok(()) => this.on_confirmed(&attempt),
            Err(cause) => this.attempt_failed(attempt, &cause),
        });
        self.deps.metadata.write(vec![event], then);
    }

    fn on_confirmed(&self, attempt: &Attempt) {
        let Attempt { name, segment, .. } = attempt;
        let key = segment.partition;
        if self.is_deleted(segment) {
            self.delete_objects(segment);
        }
        tracing::debug!("copied {segment} to remote storage");
        if let Some(cause) = &attempt.corruption {
            self.deps.problems.report(ProblemKind::Object, &segment.id.to_string(), || format!(
"remote {segment} is corrupt, as it was on the only replica: {cause}. Consumers stop \
                     there; seek past it, or run `ottla topic trim-prefix`"));
        }
        self.stats.topic(&name.topic).copy_bytes.add(segment.size_bytes.into());
        self.deps.problems.resolve(ProblemKind::Store, &name.to_string());
        if let Some(progress) = self.copies.lock().progress.get_mut(&key) {
            progress.failures = 0;
        }
        self.end_copy(key, Some(Duration::ZERO));
        self.queue_check(key, self.task_interval_ms().min(STATUS_DELAY_MS));
    }

    fn attempt_failed(&self, attempt: Attempt, cause: &str) {
        let key = attempt.segment.partition;
        let name = attempt.name.clone();
        self.copy_failed(key, &name, Some(attempt), cause);
    }

    fn copy_failed(
        &self,
        key: PartitionKey,
        name: &PartitionName,
        attempt: Option<Attempt>,
        cause: &str,
    ) {
        let mut copies = self.copies.lock();
        let Some(progress) = copies.progress.get_mut(&key) else {
            drop(copies);
            attempt.iter().for_each(|attempt| self.abandon(attempt));
            return self.end_copy(key, None);
        };
        progress.failed = attempt.or(progress.failed.take());
        progress.failures = progress.failures.saturating_add(1);
        let failures = progress.failures;
        // Report under the lock, so that a concurrent cancellation resolves the problem afterwards.
        self.deps.problems.report(ProblemKind::Store, &name.to_string(), || {
            format!(
                "failed to copy a segment of {name} to remote storage: {cause}. Its local log grows until \
                 the copy succeeds"
            )
        });
        drop(copies);
        self.stats.topic(&name.topic).copy_errors.add(1);
        self.end_copy(key, Some(self.backoff(failures)));
    }

    /// Releases the slot, and requests the partition's next copy after `delay`. With `None`, it requests none.
    fn end_copy(&self, key: PartitionKey, delay: Option<Duration>) {
        let mut copies = self.copies.lock();
        copies.slots.release(key);
        match (delay, copies.progress.get_mut(&key)) {
            (Some(Duration::ZERO), Some(_)) => copies.slots.request(key),
            (Some(delay), Some(progress)) => {
                progress.is_delayed = true;
                let job = self.job("resume copying", Some(key), move |this| this.end_delay(key));
                self.deps.runtime.submit_at(self.deps.runtime.monotonic().plus(delay), job);
            }
            _ => {}
        }
        drop(copies);
        self.start_copies();
    }

    fn end_delay(&self, key: PartitionKey) {
        let was_delayed = |progress: &mut Progress| std::mem::take(&mut progress.is_delayed);
        if self.copies.lock().progress.get_mut(&key).is_some_and(was_delayed) {
            self.request_copy(key);
        }
    }

    /// Ends a copy that this broker will not resume, and deletes its objects unless they may be in use.
    fn abandon(&self, attempt: &Attempt) {
        let is_unused = !attempt.is_uploaded || self.is_deleted(&attempt.segment);
        let has_upload_begun = attempt.indexes_crc.is_some();
        if has_upload_begun && is_unused {
            self.delete_objects(&attempt.segment);
        }
    }

    /// Whether a broker has begun to delete a segment. If it did so during the upload, it may have missed objects.
    fn is_deleted(&self, segment: &RemoteSegment) -> bool {
        self.loaded_log(segment.partition).is_some_and(|log| {
            let is_complete = !self.deps.metadata.lost.has_occurred();
            log.get(segment.id)
                .map_or(is_complete, |found| found.state == SegmentState::DeleteStarted)
        })
    }

    fn backoff(&self, failures: u32) -> Duration {
        let config = self.deps.cache.config();
        let initial_ms = config.get(keys::REMOTE_LOG_MANAGER_TASK_RETRY_BACKOFF_MS);
        let max_ms = config.get(keys::REMOTE_LOG_MANAGER_TASK_RETRY_BACKOFF_MAX_MS);
        // Kafka retries at the next task interval, so a longer backoff would surprise.
        let backoff =
            ExponentialBackoff::from_millis(initial_ms, max_ms.min(self.task_interval_ms()));
        let delay_ms = backoff.delay(failures.saturating_sub(1)).as_millis() as f64;
        // A random number from -1 to 1.
        let spread = (self.deps.runtime.random() % 2001) as f64 / 1000.0 - 1.0;
        let jitter = 1.0 + spread * config.get(keys::REMOTE_LOG_MANAGER_TASK_RETRY_JITTER);
        Duration::from_secs_f64((delay_ms * jitter / 1000.0).clamp(0.001, 86_400.0))
    }

    fn copy_limit(&self) -> QuotaLimit {
        let config = self.deps.cache.config();
        QuotaLimit {
            bytes_per_second: config.get(keys::REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND),
            window_count: config.get(keys::REMOTE_LOG_MANAGER_COPY_QUOTA_WINDOW_NUM),
            window_seconds: config.get(keys::REMOTE_LOG_MANAGER_COPY_QUOTA_WINDOW_SIZE_SECONDS),
        }
    }
}

/// Whether the leader has asked the followers to copy this log's first uncopied offset.
pub(super) fn is_copy_requested(log: &Log, remote: &RemoteLog) -> bool {
    let mut requests =
        remote.segments_from(log.local_log_start_offset()).filter(|it| needs_follower(it));
    requests.any(|request| {
        let lineage = Lineage::of(log);
        lineage.contains(request)
            && (request.start..=request.end).contains(&remote.first_uncopied(&lineage))
    })
}

fn needs_follower(segment: &RemoteSegment) -> bool {
    segment.state == SegmentState::CopyStarted && SegmentFlags::of(segment).needs_follower
}

/// Returns the sealed segment with the first offset that is not copied, if all its transactions have ended.
fn next_segment(
    log: &Log,
    offsets: Offsets,
    remote: &RemoteLog,
) -> Result<Option<Candidate>, StorageError> {
    let lineage = Lineage::of(log);
    let uncopied = remote.first_uncopied(&lineage);
    let mut segments = log.segment_summaries().skip_while(|segment| segment.next <= uncopied);
    let next = segments.next().filter(|next| next.is_sealed && next.next <= offsets.last_stable);
    let Some(next) = next else { return Ok(None) };
    if !log.is_tiered() {
        return Ok(None);
    }
    Ok(log.segment_to_copy(next.base)?.map(|local| Candidate {
        local: Arc::new(local),
        epochs: lineage.epochs_between(next.base, next.next.plus(-1)),
        bytes_after: segments.map(|segment| u64::from(segment.size_bytes)).sum(),
    }))
}

/// Returns the CRC-32C of the `.indexes` object.
fn checksum(indexes: &SegmentIndexes) -> u32 {
    let SegmentIndexes { offset, time, producer_snapshot, leader_epochs, transactions } = indexes;
    let files = [offset, time, producer_snapshot, leader_epochs].into_iter().chain(transactions);
    files.fold(0, |crc, file| crc32c_append(crc, file))
}

/// Applies `remote.copy.lag.ms` and `remote.copy.lag.bytes`. As in Kafka, a segment with a timestamp in the
/// future has reached any time lag, because its age is unknown.
fn has_reached_lag(tiering: Tiering, age_ms: i64, bytes_after: u64) -> bool {
    let Tiering { copy_lag_ms, copy_lag_bytes, .. } = tiering;
    let is_old_enough = copy_lag_ms >= 0 && !(0..copy_lag_ms).contains(&age_ms);
    is_old_enough || u64::try_from(copy_lag_bytes).is_ok_and(|lag| bytes_after >= lag)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timestamp_in_the_future_does_not_postpone_a_copy() {
        for (copy_lag_ms, age_ms, is_due) in
            [(100, 99, false), (100, 100, true), (100, -1, true), (-1, -1, false)]
        {
            let tiering = Tiering {
                copy_disabled: false,
                local_retention_ms: -1,
                local_retention_bytes: -1,
                copy_lag_ms,
                copy_lag_bytes: 1000,
            };
            assert_eq!(has_reached_lag(tiering, age_ms, 0), is_due, "{age_ms} of {copy_lag_ms} ms");
        }
    }
}
