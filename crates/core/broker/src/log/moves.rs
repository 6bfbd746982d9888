//! Moves replicas between the log directories of this broker (KIP-113, KIP-858).
//!
//! Up to `num.replica.alter.log.dirs.threads` workers copy the replicas to their future logs in small steps, and
//! share the limit `replica.alter.log.dirs.io.max.bytes.per.second`. Once a future log has caught up, the broker
//! reports its directory to the controller. When the metadata shows that directory, the logs are switched.
//!
//! An interrupted copy resumes after a restart. If the source directory fails, the next start uses the copy if
//! the controller has recorded the move, and otherwise keeps it as `-stray`.

mod error;
mod future_log;
mod switch;
mod table;

use std::sync::Arc;

use ottla_config::keys;
use ottla_metadata::RecoveryHistory;
use ottla_protocol::Uuid;
use ottla_replication::partition::{Directory, Partition, PartitionError};
use ottla_storage::dirs::{self, LogKind, PartitionMetadata};

use self::error::{MoveError, MoveResult};
use self::future_log::{CHUNK_BYTES, FutureLog};
pub(super) use self::table::MoveTable;
use self::table::{ClaimedMove, FutureReplica, NextAction};
use super::assignments::Assignments;
use super::blocked_workers::RunningSteps;
use super::checkpoints::Checkpoints;
use super::cleaner::Cleaner;
use super::context::LogContext;
use super::deletion::Deleter;
use super::tasks::Task;
use super::throttle::Throttle;
use super::{STEPS_PER_SECOND, id};

/// The minimum size of a step, however low the rate limit is.
const STEP_BYTES_MIN: f64 = 16_384.0;
/// How often a future log that has caught up copies the new records, until the metadata shows its directory.
const POLL_INTERVAL_MS: i64 = 10;
/// The backoff after a full disk or a lack of file descriptors.
const RETRY_BACKOFF_MS: i64 = 1000;
/// The reason that is logged for a future log that becomes stray.
const SOURCE_FAILED: &str = "was being copied from a log directory that has failed";
/// The dynamic broker setting that limits the copy rate of replica moves.
const RATE_KEY: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

enum Step {
    /// The move continues after this many milliseconds. Meanwhile the worker serves other moves.
    Continue(i64),
    /// The rate limit pauses the worker for this many milliseconds.
    Throttled(i64),
    /// The replica is in its destination, or the move was canceled.
    Done,
}

/// The state of a future log after a rate-limited copy.
enum CopyProgress {
    CaughtUp,
    Behind { throttle_ms: i64 },
}

/// Copies and switches future logs, like Kafka's `ReplicaAlterLogDirsThread`.
pub(crate) struct Moves {
    ctx: Arc<LogContext>,
    checkpoints: Arc<Checkpoints>,
    deleter: Arc<Deleter>,
    cleaner: Arc<Cleaner>,
    assignments: Arc<Assignments>,
    table: Arc<MoveTable>,
    steps: RunningSteps,
    throttle: Throttle,
}

impl Moves {
    pub(super) fn new(
        ctx: &Arc<LogContext>,
        checkpoints: &Arc<Checkpoints>,
        deleter: &Arc<Deleter>,
        cleaner: &Arc<Cleaner>,
        assignments: &Arc<Assignments>,
        table: &Arc<MoveTable>,
    ) -> Self {
        Self {
            ctx: Arc::clone(ctx),
            checkpoints: Arc::clone(checkpoints),
            deleter: Arc::clone(deleter),
            cleaner: Arc::clone(cleaner),
            assignments: Arc::clone(assignments),
            table: Arc::clone(table),
            steps: RunningSteps::default(),
            throttle: Throttle::default(),
        }
    }

    /// Moves a replica to `target`. Passing its current directory cancels a running move.
    pub(crate) fn move_replica(&self, partition: &Arc<Partition>, target: &Arc<Directory>) {
        self.begin_move(partition, target, None);
    }

    fn begin_move(
        &self,
        partition: &Arc<Partition>,
        target: &Arc<Directory>,
        future: Option<FutureLog>,
    ) {
        if self.table.insert(partition, target, future) {
            self.start_workers();
        }
    }

    pub(crate) fn future_replicas(&self) -> Vec<FutureReplica> {
        self.table.future_replicas()
    }

    /// Closes the future logs. No step may be running.
    pub(super) fn stop(&self) {
        self.table.stop(self.ctx.runtime.now());
    }

    /// Starts workers until each move has one, or `num.replica.alter.log.dirs.threads` are running. Workers that wait for
    /// a paused disk do not count.
    pub(crate) fn start_workers(&self) {
        let workers_max = self.threads() + self.steps.blocked(&self.ctx).count;
        let started = self.table.add_workers(workers_max);
        started.into_iter().for_each(|worker| self.ctx.submit_step(0, Task::Move(worker)));
    }

    fn threads(&self) -> usize {
        let threads = match self.ctx.cache.config().get(keys::NUM_REPLICA_ALTER_LOG_DIRS_THREADS) {
            Some(threads) => usize::try_from(threads).unwrap_or(0),
            None => self.ctx.directories.iter().filter(|dir| dir.holds_replicas()).count(),
        };
        threads.max(1)
    }

    /// Resumes the moves whose future logs the previous process left. Call it after the partitions are open
    /// and before they accept records.
    pub(crate) fn resume(&self) {
        let image = self.ctx.cache.image();
        for directory in self.ctx.directories.iter().filter(|d| d.offline().is_none()) {
            let listing = match dirs::list_logs(self.ctx.disk(), &directory.path) {
                Ok(listing) => listing,
                Err(error) => {
                    directory.cleanup_failed("failed to resume replica moves", &error);
                    continue;
                }
            };
            for found in listing.logs.iter().filter(|log| log.kind == LogKind::Future) {
                let topic = image.topic(&found.topic);
                let partition =
                    topic.and_then(|topic| self.ctx.partitions.get(topic.id, found.partition.0));
                let path = directory.path.join(&found.dir_name);
                let is_resumable = partition.as_ref().is_some_and(|partition| {
                    let stored = PartitionMetadata::read(self.ctx.disk(), &path).ok().flatten();
                    stored.is_some_and(|stored| stored.topic_id == partition.name.topic_id)
                        && partition.directory().id != directory.id
                        && !self.table.has(id(partition))
                });
                let has_failed_source = topic.is_some()
                    && partition.is_none()
                    && self.ctx.directories.iter().any(|dir| dir.offline().is_some());
                let is_unknown =
                    partition.is_none() && RecoveryHistory::read(&image).latest_id().is_some();
                let reason_to_keep = if has_failed_source {
                    Some(SOURCE_FAILED)
                } else if is_unknown {
                    Some("is unknown to the recovered metadata")
                } else {
                    None
                };
                if is_resumable && let Some(partition) = partition {
                    self.resume_move(&partition, directory, &found.dir_name);
                } else {
                    self.set_aside_or_delete(directory, found, reason_to_keep);
                }
            }
        }
    }

    fn set_aside_or_delete(
        &self,
        directory: &Directory,
        future: &dirs::FoundLog,
        reason_to_keep: Option<&str>,
    ) {
        let dirs::FoundLog { dir_name, topic, partition: index, .. } = future;
        let renamed = match reason_to_keep {
            Some(why) => self.deleter.rename_stray(directory, dir_name, topic, *index, why),
            None => self.deleter.mark_deleted(directory, dir_name, topic, *index),
        };
        if let Err(error) = renamed {
            directory.cleanup_failed("failed to rename a future log", &error);
        }
    }

    fn resume_move(&self, partition: &Arc<Partition>, target: &Arc<Directory>, dir_name: &str) {
        tracing::info!(partition = %partition.name, to = %target.path.display(), "resuming the replica move");
        if partition.topic_settings().cleanup_policy.compact {
            // If the move had failed, compaction may have removed tombstones and transaction markers
            // for records that the future log already has.
            let name = &partition.name;
            return match self.deleter.mark_deleted(target, dir_name, &name.topic, name.index) {
                Ok(()) => self.begin_move(partition, target, None),
                Err(error) => target.cleanup_failed("failed to delete a future log", &error),
            };
        }
        let future = FutureLog::new(target, dir_name.to_owned(), Some(partition.log_end_offset()));
        self.begin_move(partition, target, Some(future));
    }

    /// Runs one step of one move, and schedules the next.
    pub(super) fn run_worker(&self, worker: usize) {
        let blocked = self.steps.blocked(&self.ctx);
        let now = self.ctx.runtime.monotonic();
        let next = self.table.take(worker, self.threads(), &blocked, &self.ctx.partitions, now);
        let wait_ms = match next {
            NextAction::Step(claimed) => {
                self.steps.run(&self.ctx, worker, || self.run_step(worker, *claimed))
            }
            NextAction::Wait(until) => self.ctx.millis_until(until).max(1),
            NextAction::Exit => return,
        };
        self.ctx.submit_step(wait_ms, Task::Move(worker));
    }

    /// Returns the milliseconds until the worker's next step.
    fn run_step(&self, worker: usize, claimed: ClaimedMove) -> i64 {
        let ClaimedMove { partition, target, mut future } = claimed;
        let (move_wait_ms, worker_wait_ms) = match self.step_move(
            worker,
            &partition,
            &target,
            &mut future,
        ) {
            Ok(Step::Continue(wait_ms)) => (wait_ms, 0),
            Ok(Step::Throttled(wait_ms)) => (0, wait_ms),
            Ok(Step::Done) => {
                self.table.finish(id(&partition), &target);
                return 0;
            }
            Err(error) if error.is_temporary() => {
                tracing::warn!(partition = %partition.name, "failed to move the replica: {error}; retrying");
                (RETRY_BACKOFF_MS, 0)
            }
            // The next step ends the move.
            Err(MoveError::Source(_) | MoveError::SourceIo(_)) if partition.is_removed() => (0, 0),
            Err(stop) => {
                self.abort_move(&partition, &target, future, &stop);
                return 0;
            }
        };
        self.table.put(&partition, future, self.ctx.runtime.monotonic().plus_millis(move_wait_ms));
        worker_wait_ms
    }

    fn step_move(
        &self,
        worker: usize,
        partition: &Arc<Partition>,
        target: &Arc<Directory>,
        future: &mut Option<FutureLog>,
    ) -> MoveResult<Step> {
        // Decide only once: a removal between two checks would end the move, and leave its future log behind.
        let has_ended = partition.is_removed() || partition.directory().id == target.id;
        if let Some(old) = future.take_if(|old| has_ended || old.target.id != target.id) {
            self.report_directory(partition, None);
            self.discard(partition, old)?;
        }
        if has_ended {
            return Ok(Step::Done);
        }
        if target.offline().is_some() {
            return Err(std::io::Error::other("the log directory is offline").into());
        }
        let future = match future {
            Some(future) => future,
            None => {
                let name = &partition.name;
                let id = self.ctx.runtime.random_uuid();
                let dir_name = dirs::future_dir_name(&name.topic, name.index, id);
                future.insert(FutureLog::new(target, dir_name, None))
            }
        };
        if future.log.is_none() {
            future.open(&self.ctx, partition)?;
            return Ok(Step::Continue(0));
        }
        let now = self.ctx.runtime.now();
        future.follow_retention(partition, now)?;
        if future.is_reported {
            // The future log now replaces a source that fails, so the rate limit must not let it fall behind.
            future.catch_up(partition, now)?;
        } else if let CopyProgress::Behind { throttle_ms } =
            self.copy_within_limit(worker, partition, future)?
        {
            return Ok(Step::Throttled(throttle_ms));
        }
        if !self.is_assigned(partition, target) {
            if !future.is_reported {
                future.sync(now)?;
                future.catch_up(partition, now)?;
                future.is_reported = true;
                self.report_directory(partition, Some(target.id));
            }
            return Ok(Step::Continue(POLL_INTERVAL_MS));
        }
        let is_switched = self.switch(partition, future)?;
        Ok(if is_switched { Step::Done } else { Step::Continue(POLL_INTERVAL_MS) })
    }

    /// Copies the next chunk, if the rate limit allows it.
    fn copy_within_limit(
        &self,
        worker: usize,
        partition: &Partition,
        future: &mut FutureLog,
    ) -> MoveResult<CopyProgress> {
        let rate =
            self.ctx.cache.config().text(RATE_KEY).and_then(|text| text.trim().parse::<f64>().ok());
        let rate = rate.unwrap_or(f64::INFINITY).max(1.0);
        let now = self.ctx.runtime.now();
        let end = partition.log_end_offset();
        let pause = self.throttle.pause(worker, rate, now.monotonic);
        if let Some(until) = pause
            && future.end() < end
        {
            return Ok(CopyProgress::Behind { throttle_ms: self.ctx.millis_until(until) });
        }
        let budget = (rate / STEPS_PER_SECOND).clamp(STEP_BYTES_MIN, CHUNK_BYTES.into());
        let copied = future.copy_chunk(partition, budget as u32, now)?;
        let due = copied.map(|bytes| self.throttle.charge(worker, bytes, now.monotonic));
        if future.end() >= end {
            // The worker's next move waits for the last chunk of this one.
            return Ok(CopyProgress::CaughtUp);
        }
        let Some(due) = due else { return Ok(CopyProgress::CaughtUp) };
        Ok(CopyProgress::Behind { throttle_ms: self.ctx.millis_until(due) })
    }

    /// Whether the metadata assigns the replica to `target`. True if `metadata.version` has no directories.
    fn is_assigned(&self, partition: &Partition, target: &Directory) -> bool {
        let image = self.ctx.cache.image();
        if !image.metadata_version().has_directories() {
            return true;
        }
        let name = &partition.name;
        let found = image.partition(name.topic_id, name.index);
        found.and_then(|found| found.directory_of(self.ctx.cache.node_id())) == Some(target.id)
    }

    /// Reports the replica's directory to the controller: `target`, or its current directory if `None`.
    fn report_directory(&self, partition: &Partition, target: Option<Uuid>) {
        self.table.assign(id(partition), target);
        let image = self.ctx.cache.image();
        self.assignments.assign_directories(&image, image.topic_by_id(partition.name.topic_id));
    }

    /// Deletes a future log that is no longer needed.
    fn discard(&self, partition: &Partition, future: FutureLog) -> MoveResult<()> {
        drop(future.log);
        if future.target.offline().is_some() {
            return Ok(());
        }
        let path = future.target.path.join(&future.dir_name);
        if self.ctx.disk().exists(&path)? {
            let name = &partition.name;
            self.deleter.mark_deleted(&future.target, &future.dir_name, &name.topic, name.index)?;
        }
        Ok(())
    }

    /// Deletes the future log of a failed move, unless it may hold the last readable copy of some records.
    fn release(
        &self,
        partition: &Partition,
        future: FutureLog,
        stop: &MoveError,
    ) -> MoveResult<()> {
        let is_unreadable =
            matches!(stop, MoveError::SourceIo(_) | MoveError::Source(PartitionError::Read(_)));
        let has_source_failed =
            partition.directory().offline().is_some() || (is_unreadable && future.is_reported);
        // The next start promotes the future log if the metadata names its directory, or else sets it aside.
        if has_source_failed { Ok(()) } else { self.discard(partition, future) }
    }

    fn abort_move(
        &self,
        partition: &Arc<Partition>,
        target: &Arc<Directory>,
        future: Option<FutureLog>,
        stop: &MoveError,
    ) {
        tracing::error!(
            partition = %partition.name, to = %target.path.display(),
            "failed to move the replica: {stop}; it stays in its current log directory"
        );
        if stop.is_in_destination() {
            target.take_offline(&format!("failed to copy {}: {stop}", partition.name));
        }
        if let Some(Err(error)) = future.map(|future| self.release(partition, future, stop)) {
            tracing::warn!(partition = %partition.name, "failed to delete the future log: {error}");
        }
        self.table.finish(id(partition), target);
        self.report_directory(partition, None);
    }
}
