//! Deletes segments by `retention.*` or `local.retention.*`, and expires idle producers.

mod report;

use std::sync::{Arc, OnceLock};

use ottla_protocol::Uuid;
use ottla_replication::partition::{Directory, Partition, PartitionError, PartitionId};
use ottla_storage::{Log, RetentionWait};

use self::report::{Deletion, Extent};
use super::checkpoints::Checkpoints;
use super::claims::{CLAIM_TIMEOUT, log_name};
use super::context::LogContext;
use super::deletion::Deleter;
use super::id;
use super::tasks::{DirectoryState, Task};

/// The delay before local retention checks whether the flush that it needs has completed.
const FLUSH_WAIT_MS: i64 = 200;

/// The delay before a suspended pass is tried again.
const HOLD_WAIT_MS: i64 = 1000;

/// Which segments a retention pass deletes. A later variant includes the earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scope {
    /// The segments below the log start offset.
    DeletedRecords,
    /// Also the segments that exceed the topic's limits.
    All,
}

/// Queues and runs retention passes.
pub(crate) struct Retention {
    ctx: Arc<LogContext>,
    checkpoints: Arc<Checkpoints>,
    deleter: Arc<Deleter>,
    /// Tells whether a topic's `retention.*` may be outdated. Only a broker with tiered storage can know.
    is_held: OnceLock<Box<dyn Fn(Uuid) -> bool + Send + Sync>>,
}

impl Retention {
    pub(super) fn new(
        ctx: &Arc<LogContext>,
        checkpoints: &Arc<Checkpoints>,
        deleter: &Arc<Deleter>,
    ) -> Self {
        Self {
            ctx: Arc::clone(ctx),
            checkpoints: Arc::clone(checkpoints),
            deleter: Arc::clone(deleter),
            is_held: OnceLock::new(),
        }
    }

    /// Postpones `retention.*` of a topic while `is_held` says so. Call it once.
    pub(crate) fn hold_while(&self, is_held: impl Fn(Uuid) -> bool + Send + Sync + 'static) {
        self.is_held.get_or_init(|| Box::new(is_held));
    }

    /// Queues a retention pass for one partition, unless one is queued. Takes no partition lock.
    pub(crate) fn request(&self, partition: &Arc<Partition>) {
        self.queue(partition, Scope::All, 0);
    }

    /// Like [`Self::request`], but the pass deletes only the segments below the log start offset.
    pub(crate) fn request_after_trim(&self, partition: &Partition) {
        self.queue(partition, Scope::DeletedRecords, 0);
    }

    pub(super) fn queue(&self, partition: &Partition, scope: Scope, wait_ms: i64) {
        let Some(state) = self.ctx.state_of(&partition.directory()) else { return };
        let mut requests = state.retention_requests.lock();
        let queued = requests.get(&id(partition)).copied();
        requests.insert(id(partition), queued.map_or(scope, |queued| queued.max(scope)));
        drop(requests);
        if queued.is_none() {
            self.ctx.submit_step(wait_ms, Task::Retention(Arc::clone(state), id(partition)));
        }
    }

    /// Returns the replica and the scope of a queued pass. If the replica has moved, queues the pass in its new directory instead.
    pub(super) fn take_request(
        &self,
        state: &DirectoryState,
        (topic_id, index): PartitionId,
    ) -> Option<(Arc<Partition>, Scope)> {
        let scope = state.retention_requests.lock().remove(&(topic_id, index))?;
        let partition = self.ctx.partitions.get(topic_id, index.0)?;
        if partition.directory().path != state.directory.path {
            self.queue(&partition, scope, 0);
            return None;
        }
        Some((partition, scope))
    }

    /// Whether a partition's retention waits, because its settings may be outdated.
    pub(super) fn is_suspended(&self, partition: &Partition) -> bool {
        if partition.has_deferred_changes() {
            return true;
        }
        // Local retention of a log that is being copied never advances the log start offset.
        self.is_held.get().is_some_and(|is_held| is_held(partition.name.topic_id))
            && partition.topic_settings().tiering().is_none_or(|tiering| tiering.copy_disabled)
    }

    /// Runs a partition's retention pass. Deleting a segment aborts a compaction that reads it.
    pub(super) fn run(&self, partition: &Arc<Partition>, scope: Scope) {
        if self.is_suspended(partition) {
            return self.queue(partition, scope, HOLD_WAIT_MS);
        }
        let applied = self.apply_retention(partition, scope);
        if let Err(error) = applied.and_then(|()| self.unblock_local_retention(partition, scope)) {
            tracing::warn!(partition = %partition.name, "failed to apply retention: {error}");
        }
    }

    /// Starts the work that the local retention of a tiered log waits for, and queues the next pass.
    ///
    /// Also flushes the stale lineage of any log, because its topic may become tiered while this broker is down.
    fn unblock_local_retention(
        &self,
        partition: &Arc<Partition>,
        scope: Scope,
    ) -> Result<(), PartitionError> {
        let now = self.ctx.runtime.now();
        let (wait, is_stale) = partition.with_replica(|log, offsets| {
            (log.retention_wait(offsets.high_watermark, now), log.has_stale_lineage())
        })?;
        match wait.map_err(|error| partition.storage_failed(&error))? {
            None if !is_stale || !self.ctx.cache.config().has_tiered_storage() => {}
            // With `None`, retention waits for nothing, but the stale lineage needs the flush.
            None | Some(RetentionWait::Flush) => {
                self.ctx.request_flush(partition);
                self.queue(partition, scope, FLUSH_WAIT_MS);
            }
            Some(RetentionWait::ProducerSnapshot(segment)) => {
                let snapshot = segment
                    .producer_snapshot()
                    .map_err(|error| partition.storage_failed(&error))?;
                partition
                    .update_log(|log, _| log.restore_producer_snapshot(&segment, &snapshot))?;
                self.queue(partition, scope, 0);
            }
        }
        Ok(())
    }

    fn apply_retention(&self, partition: &Partition, scope: Scope) -> Result<(), PartitionError> {
        let Some(_claim) = self.ctx.claims.try_claim(log_name(partition), CLAIM_TIMEOUT) else {
            tracing::info!(partition = %partition.name, "postponed retention until the next check: a compaction or a move is using the log");
            return Ok(());
        };
        let now = self.ctx.runtime.now();
        let is_stalled = partition.directory().is_stalled();
        // Checkpoint a tiered log's new start offset first. Otherwise only the leader epochs would show that the records
        // below it are deleted and not remote. A full disk skips the checkpoint, because it needs the space first.
        let has_new_start = |log: &Log| {
            log.has_stale_lineage() || log.segment_bases().next() < Some(log.log_start_offset())
        };
        if !is_stalled && partition.with_replica(|log, _| log.is_tiered() && has_new_start(log))? {
            self.checkpoints.checkpoint_log_starts(&partition.directory());
        }
        let is_expiry_suspended = self.ctx.suspends_expiry(&partition.directory(), now);
        let retired = partition.update_log(|log, offsets| {
            // A change may have been deferred while this pass waited for the lock.
            if partition.has_deferred_changes() {
                return Ok(None);
            }
            log.set_expiry_suspended(is_expiry_suspended);
            let before = Extent::of(log);
            let retired = if is_stalled {
                log.enforce_retention_on_full_disk(offsets.high_watermark, now)?
            } else if scope == Scope::DeletedRecords {
                log.retire_deleted_segments(now)?
            } else {
                log.enforce_retention(offsets.high_watermark, now)?
            };
            Ok(Some((retired, Deletion::since(&before, log))))
        });
        let Some((retired, deletion)) = retired? else {
            self.queue(partition, scope, HOLD_WAIT_MS);
            return Ok(());
        };
        if let Some(deletion) = deletion {
            deletion.log(&partition.name, self.ctx.cache.log_limits(), now.monotonic);
        }
        let Some(retired) = retired else { return Ok(()) };
        let renamed = retired.names.run();
        // A full disk cannot wait for `file.delete.delay.ms`. Readers keep their open files.
        let is_full = self.ctx.is_full(&partition.directory());
        let due = if is_full { now.monotonic } else { retired.files.due };
        self.deleter.submit_deletion(due, retired.files);
        renamed.map_err(|error| partition.storage_failed(&error))
    }

    /// Evicts the producers that have been idle for `producer.id.expiration.ms`.
    pub(super) fn expire_producers(&self, directory: &Directory) {
        let now = self.ctx.runtime.now();
        if self.ctx.cache.clock().suspends_expiry(now) {
            return;
        }
        for partition in self.ctx.replicas_in(directory) {
            partition.expire_producers(now);
        }
    }
}
