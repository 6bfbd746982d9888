//! Moves replicas between the log directories of this broker (KIP-113, KIP-858).
//!
//! A replica is copied to a future log, `<topic>-<partition>.<id>-future`, in small steps. Up to
//! `num.replica.alter.log.dirs.threads` workers take turns at the moves, and share the limit
//! `replica.alter.log.dirs.io.max.bytes.per.second`. Once the future log has caught up:
//!
//! 1. The broker reports the new directory to the controller, and waits until the metadata shows it.
//! 2. The partition's flushes are suspended. The future log is synced, so it holds every record that the
//!    replica has synced, and its log start offset is checkpointed in its directory.
//! 3. Under the partition's lock, the remaining records are copied, and the future log is renamed and
//!    replaces the current log.
//! 4. The rename is synced, and then the old log is renamed to `-delete`.
//!
//! A directory with the replica's name therefore exists at all times. If a crash leaves two, startup uses the
//! one in the log directory that the metadata assigns (`open.rs`).
//!
//! The copy of a tiered log begins at the replica's local log start offset, with its leader epochs and producer
//! state. It begins again there if local retention overtakes it.

mod table;

use std::sync::Arc;

use ottla_config::keys;
use ottla_metadata::RecoveryHistory;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Now, Offset};
use ottla_replication::partition::{Directory, Partition, PartitionError};
use ottla_storage::dirs::{self, LogKind, PartitionMetadata};
use ottla_storage::{AppendError, Log, OpenLog, StorageError, checkpoint};

pub(super) use self::table::MoveTable;
use self::table::{ClaimedMove, FutureLog, FutureReplica};
use super::assignments::Assignments;
use super::checkpoints::{Checkpoints, ReplacedLog};
use super::claims::{Claim, log_name};
use super::cleaner::Cleaner;
use super::context::LogContext;
use super::deletion::Deleter;
use super::repair::request_repair;
use super::tasks::Task;
use super::throttle::Throttle;
use super::{LogJob, STEPS_PER_SECOND, id};

/// The maximum number of bytes copied in one step.
const STEP_BYTES_MAX: f64 = 1_048_576.0;
/// The minimum size of a step, however low the rate limit is.
const STEP_BYTES_MIN: f64 = 16_384.0;
/// The future log is synced after this many bytes, to keep the final sync short.
const SYNC_BYTES: u64 = 64 << 20;
/// The maximum number of bytes copied under the partition's lock.
const TAIL_BYTES_MAX: u32 = 256 << 10;
/// How often a move checks whether the metadata shows its new directory, or a running flush has finished.
const POLL_INTERVAL_MS: i64 = 10;
/// The backoff before resending AssignReplicasToDirs, or retrying after a full disk.
const RETRY_BACKOFF_MS: i64 = 1000;
/// The reason that is logged for a future log that becomes stray.
const SOURCE_FAILED: &str = "was being copied from a log directory that has failed";
/// The dynamic broker setting that limits the copy rate of replica moves.
const RATE_KEY: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

enum Step {
    /// The move continues after this many milliseconds.
    Continue(i64),
    /// The replica is in its destination, or the move was canceled.
    Done,
}

#[derive(Debug, thiserror::Error)]
enum MoveError {
    #[error("failed to read the replica: {0}")]
    Source(#[from] PartitionError),
    /// Leaves both directories online, so that the other replicas of a failing disk can still be moved.
    #[error("failed to read the replica: {0}")]
    SourceIo(std::io::Error),
    #[error("failed to write the future log: {0}")]
    Append(#[from] AppendError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Dirs(#[from] dirs::DirsError),
    #[error("{0}")]
    Io(#[from] std::io::Error),
}

type MoveResult<T> = Result<T, MoveError>;

/// Copies and switches future logs, like Kafka's `ReplicaAlterLogDirsThread`.
pub(crate) struct Moves {
    ctx: Arc<LogContext>,
    checkpoints: Arc<Checkpoints>,
    deleter: Arc<Deleter>,
    cleaner: Arc<Cleaner>,
    assignments: Arc<Assignments>,
    table: Arc<MoveTable>,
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

    /// Starts workers until each move has one, or `num.replica.alter.log.dirs.threads` are running.
    pub(crate) fn start_workers(&self) {
        let threads = match self.ctx.cache.config().get(keys::NUM_REPLICA_ALTER_LOG_DIRS_THREADS) {
            Some(threads) => usize::try_from(threads).unwrap_or(0),
            None => self.ctx.directories.iter().filter(|dir| dir.holds_replicas()).count(),
        };
        let started = self.table.add_workers(threads.max(1));
        started.into_iter().for_each(|worker| self.ctx.submit_step(0, Task::Move(worker)));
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
                let keep = has_failed_source
                    .then_some(SOURCE_FAILED)
                    .or(is_unknown.then_some("is unknown to the recovered metadata"));
                match partition.filter(|_| is_resumable) {
                    Some(partition) => self.resume_move(&partition, directory, &found.dir_name),
                    None => self.set_aside_or_delete(directory, found, keep),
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
        if partition.topic_config().compact {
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
        let Some(ClaimedMove { id, partition, target, mut future }) = self.table.take(worker)
        else {
            return;
        };
        let wait_ms = match self.step_move(worker, &partition, &target, &mut future) {
            Ok(Step::Continue(wait_ms)) => {
                self.table.put(id, future, None);
                wait_ms
            }
            Ok(Step::Done) => {
                self.table.put(id, future, Some(&target));
                0
            }
            Err(stop) => {
                self.abort_move(&partition, &target, future, &stop);
                0
            }
        };
        self.ctx.submit_step(wait_ms, Task::Move(worker));
    }

    fn step_move(
        &self,
        worker: usize,
        partition: &Arc<Partition>,
        target: &Arc<Directory>,
        future: &mut Option<FutureLog>,
    ) -> MoveResult<Step> {
        let source = partition.directory();
        let is_obsolete = |old: &FutureLog| partition.is_removed() || old.target.id != target.id;
        if let Some(old) = future.take_if(|old| is_obsolete(old) || source.id == target.id) {
            self.discard(partition, old)?;
            self.report_directory(partition, None);
        }
        if partition.is_removed() || source.id == target.id {
            return Ok(Step::Done);
        }
        if target.offline().is_some() {
            return Err(std::io::Error::other("the log directory is offline").into());
        }
        let future = match future {
            Some(future) => future,
            None => {
                let (name, id) = (&partition.name, self.ctx.runtime.random_uuid());
                let dir_name = dirs::future_dir_name(&name.topic, name.index, id);
                future.insert(FutureLog::new(target, dir_name, None))
            }
        };
        self.open_future(partition, future)?;
        match self.copy_chunk(worker, partition, future) {
            Ok(Some(wait_ms)) => return Ok(Step::Continue(wait_ms)),
            Ok(None) => {}
            Err(MoveError::Append(AppendError::Storage(error)) | MoveError::Storage(error))
                if !error.is_fatal() =>
            {
                tracing::warn!(partition = %partition.name, "failed to move the replica: {error}; retrying");
                return Ok(Step::Continue(RETRY_BACKOFF_MS));
            }
            Err(stop) => return Err(stop),
        }
        if !self.is_assigned(partition, target) {
            if future.requested_at.is_none() {
                // Once assigned, the future log replaces a source that fails.
                self.sync_future(future)?;
            }
            self.request_assignment(partition, future);
            return Ok(Step::Continue(POLL_INTERVAL_MS));
        }
        let is_switched = self.switch(worker, partition, future)?;
        Ok(if is_switched { Step::Done } else { Step::Continue(POLL_INTERVAL_MS) })
    }

    fn open_future(&self, partition: &Partition, future: &mut FutureLog) -> MoveResult<()> {
        if future.log.is_some() {
            return Ok(());
        }
        let path = future.target.path.join(&future.dir_name);

        let is_new = future.end_max.is_none();
        let (start, _, _) = partition.read_to_copy(Offset::ZERO, 0)?;
        let options = OpenLog {
            recovery_point: Offset::ZERO,
            log_start_offset: if is_new { start } else { Offset::ZERO },
            // A clean shutdown does not vouch for a future log that it never opened.
            clean: false,
            now: self.ctx.runtime.now(),
        };
        let config = partition.log_config();
        // Recovered records need no sync here: the whole future log is synced before the switch.
        let opened = Log::open(self.ctx.log_disk.clone(), path.clone(), config, options);
        let (mut log, _) = opened.inspect_err(|error| {
            if error.is_fatal() {
                future.target.take_offline(&error.to_string());
            }
        })?;
        if let Some(end) = future.end_max {
            log.truncate_to(end)?;
        }
        // An earlier release may have begun the copy.
        log.require_repair();
        PartitionMetadata { topic_id: partition.name.topic_id }
            .write_unsynced(self.ctx.disk(), &path)?;
        future.log = Some(log);
        Ok(())
    }

    /// Copies the next chunk. Returns the throttle delay in milliseconds; `None` once caught up.
    fn copy_chunk(
        &self,
        worker: usize,
        partition: &Partition,
        future: &mut FutureLog,
    ) -> MoveResult<Option<i64>> {
        let rate =
            self.ctx.cache.config().text(RATE_KEY).and_then(|text| text.trim().parse::<f64>().ok());
        let rate = rate.unwrap_or(f64::INFINITY).max(1.0);
        let budget = (rate / STEPS_PER_SECOND).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX);
        let Some(log) = future.log.as_mut() else { return Ok(None) };
        let started = self.ctx.runtime.now();
        let end = log.log_end_offset();
        let (start, source_end, slice) = partition.read_to_copy(end, budget as u32)?;
        if start > log.log_start_offset() {
            // Retention or DeleteRecords has advanced the replica's log start offset.
            if start >= end {
                log.truncate_fully_and_start_at(start, started.wall)?;
                return Ok(Some(0));
            }
            log.increase_log_start_offset(start);
        }
        if follow_tiering(partition, log, started)? {
            return Ok(Some(0));
        }
        if let Some(common) = partition.with_replica(|source, _| divergence(log, source))? {
            log.truncate_to(common)?;
            return Ok(Some(0));
        }
        let Some(slice) = slice else { return Ok(None) };
        if let Some(until) = self.throttle.pause(worker, rate, started.monotonic) {
            return Ok(Some(self.ctx.millis_until(until)));
        }
        let read = slice.read();
        if !slice.is_intact() {
            // The replica was truncated meanwhile, which may also have failed the read.
            return Ok(Some(0));
        }
        let bytes = read.map_err(MoveError::SourceIo)?;
        log.append_as_follower(&bytes, started)?;
        // Without this, the future log would track every completed transaction until the switch.
        log.on_high_watermark(partition.high_watermark());
        future.unsynced += bytes.len() as u64;
        let is_caught_up = log.log_end_offset() >= source_end;
        if future.unsynced >= SYNC_BYTES {
            self.sync_future(future)?;
        }
        if is_caught_up {
            return Ok(None);
        }
        let next = self.throttle.charge(worker, bytes.len() as u64, started.monotonic);
        Ok(Some(self.ctx.millis_until(next)))
    }

    fn sync_future(&self, future: &mut FutureLog) -> MoveResult<()> {
        let Some(log) = future.log.as_mut() else { return Ok(()) };
        let work = log.flush_work()?;
        work.run()?;
        log.flushed(work.covers, self.ctx.runtime.now());
        future.unsynced = 0;
        Ok(())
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

    fn request_assignment(&self, partition: &Partition, future: &mut FutureLog) {
        let now = self.ctx.runtime.now().monotonic;
        if future.requested_at.is_none_or(|at| now >= at.plus_millis(RETRY_BACKOFF_MS)) {
            future.requested_at = Some(now);
            self.report_directory(partition, Some(future.target.id));
        }
    }

    /// Reports the replica's directory to the controller: `target`, or its current directory if `None`.
    fn report_directory(&self, partition: &Partition, target: Option<Uuid>) {
        self.table.assign(id(partition), target);
        let image = self.ctx.cache.image();
        self.assignments.assign_directories(&image, image.topic_by_id(partition.name.topic_id));
    }

    /// Replaces the replica's log with the future log. Returns false if the switch must be retried.
    fn switch(
        &self,
        worker: usize,
        partition: &Arc<Partition>,
        future: &mut FutureLog,
    ) -> MoveResult<bool> {
        // Sync most of the data before suspending flushes, which delays acknowledgements.
        self.sync_future(future)?;
        let claim = self.ctx.claims.claim(log_name(partition));
        if partition.is_removed() {
            // A re-created topic may have the log's name by now. The next step ends the move.
            return Ok(false);
        }
        let (old, target) = (partition.directory(), Arc::clone(&future.target));
        // Until the new name is durable, a crash may restore either log, so both directories' checkpoints must
        // list the replica. The target writes none meanwhile. The source lists a `ReplacedLog` instead, so that
        // a hung target does not block it.
        let mut checkpoints = target.checkpoints.lock();
        if !partition.hold_flushes() {
            return Ok(false);
        }
        // The target may be left with an entry for a log that it does not have.
        checkpoints.insert(log_name(partition));
        let switched = self.finish_switch(worker, partition, future, &claim);
        if !matches!(switched, Ok(true)) {
            if partition.release_flushes() {
                self.ctx.runtime.submit(LogJob::Flush(Arc::clone(partition)));
            }
            return switched;
        }
        self.ctx.runtime.submit(LogJob::Flush(Arc::clone(partition)));
        // The switch swapped the logs, so `future.log` is now the old log.
        if let Some(mut log) = future.log.take() {
            log.leave_directory();
            log.go_offline();
        }
        let name = &partition.name;
        target.changed.everything();
        // Make followers report their disk state again: the leader may still think that it is full.
        target.changed.condition();
        self.ctx.runtime.schedule(self.ctx.runtime.monotonic());
        let synced = dirs::sync_names(self.ctx.disk(), &target.path);
        drop(checkpoints);
        self.checkpoints.forget_replaced(&old, log_name(partition));
        if let Err(error) = synced {
            // Keep the old log: the rename of the new one is not durable.
            target.cleanup_failed(&format!("failed to delete the old log of {name}"), &error);
            return Ok(true);
        }
        let from = dirs::log_dir_name(&name.topic, name.index);
        if let Err(error) = self.deleter.mark_deleted(&old, &from, &name.topic, name.index) {
            let what = format!("failed to delete the old log of {name} after its move");
            old.cleanup_failed(&what, &error);
        }
        tracing::info!(
            partition = %name, from = %old.path.display(), to = %target.path.display(),
            "moved the replica"
        );
        request_repair(&self.ctx, partition);
        Ok(true)
    }

    fn finish_switch(
        &self,
        worker: usize,
        partition: &Arc<Partition>,
        future: &mut FutureLog,
        claim: &Claim<'_>,
    ) -> MoveResult<bool> {
        self.copy_chunk(worker, partition, future)?;
        self.sync_future(future)?;
        self.cleaner.forget_compaction(partition, claim);
        future.target.changed.log_start();
        let start = self.checkpoint_start(partition, future)?;
        let name = dirs::log_dir_name(&partition.name.topic, partition.name.index);
        let (from, to) = (future.target.path.join(&future.dir_name), future.target.path.join(name));
        if self.ctx.disk().exists(&to)? {
            // An earlier move out of this directory failed to delete its old log.
            let name = &partition.name;
            let reason = "has a stale log in the destination log directory";
            self.deleter.try_mark_stray(&future.target, &name.topic, name.index, reason)?;
        }
        let now = self.ctx.runtime.now();
        let Some(log) = future.log.as_mut() else { return Ok(false) };
        let Some(source) = self.ctx.state_of(&partition.directory()) else { return Ok(false) };
        let high_watermark = partition.high_watermark();
        partition.switch_log(log, &future.target, |log, current| -> MoveResult<bool> {
            let has_changed =
                current.log_start_offset() != start || current.is_tiered() != log.is_tiered();
            if has_changed || !copy_tail(log, current, now)? {
                return Ok(false);
            }
            if log.flushed_offset() < current.flushed_offset() {
                return Ok(false);
            }
            if let Some(start) = current.remembered_remote_start() {
                log.remember_remote_start(start)?;
            }
            self.ctx.disk().rename(&from, &to)?;
            log.moved_to(&to, current.flushed_offset());
            log.update_config(current.config().clone());
            log.copy_epochs_from(current);
            if let Some(highest) = current.highest_remote_offset() {
                log.set_highest_remote_offset(highest);
                log.limit_local_retention(log.local_log_start_offset());
            }
            let replaced = ReplacedLog::new(current, high_watermark.min(current.log_end_offset()));
            source.replaced.lock().insert(log_name(partition), replaced);
            Ok(true)
        })
    }

    /// Writes the destination's log start offset checkpoint with an entry for the future log, so that deleted
    /// records do not reappear after a crash. Returns the future log's start offset.
    fn checkpoint_start(&self, partition: &Partition, future: &FutureLog) -> MoveResult<Offset> {
        let start = future.log.as_ref().map_or(Offset::ZERO, Log::log_start_offset);
        let local = self.ctx.replicas_in(&future.target);
        let entries = local.iter().filter_map(|other| {
            Some((&*other.name.topic, other.name.index, other.log_start_to_checkpoint()?))
        });
        let released_end = partition.with_replica(|log, _| log.released_end())?;
        let own = (&*partition.name.topic, partition.name.index, start.min(released_end));
        let is_tiered = future.log.as_ref().is_some_and(Log::is_tiered);
        let own = Some(own).filter(|_| start > Offset::ZERO || is_tiered);
        self.checkpoints.write_entries(
            &future.target,
            checkpoint::LOG_START,
            entries.chain(own),
        )?;
        Ok(start)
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
        let has_failed = partition.directory().offline().is_some()
            || (is_unreadable && future.requested_at.is_some());
        // The next start promotes the future log if the metadata names its directory, or else sets it aside.
        if has_failed { Ok(()) } else { self.discard(partition, future) }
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
        let fatal = match stop {
            MoveError::Append(AppendError::Storage(error)) | MoveError::Storage(error) => {
                error.is_fatal()
            }
            MoveError::Source(_) | MoveError::SourceIo(_) | MoveError::Append(_) => false,
            MoveError::Dirs(error) => !error.is_temporary(),
            MoveError::Io(error) => {
                !ottla_storage::is_temporary(error) && target.offline().is_none()
            }
        };
        if fatal {
            target.take_offline(&format!("failed to copy {}: {stop}", partition.name));
        }
        if let Some(Err(error)) = future.map(|future| self.release(partition, future, stop)) {
            tracing::warn!(partition = %partition.name, "failed to delete the future log: {error}");
        }
        self.table.put(id(partition), None, Some(target));
        self.report_directory(partition, None);
    }
}

/// Enables or disables tiering for the future log as for the replica. Restarts the copy of a tiered replica if it
/// ends below the replica's local segments, or lacks the start of its lineage. Returns whether it did.
fn follow_tiering(partition: &Partition, future: &mut Log, now: Now) -> MoveResult<bool> {
    let restart = partition.with_replica(|source, offsets| {
        if future.is_tiered() != source.is_tiered() {
            future.update_config(source.config().clone());
        }
        let has_gap = future.log_end_offset() < source.local_log_start_offset()
            || future.log_start_offset() > offsets.log_start;
        (source.is_tiered() && has_gap).then(|| (offsets.log_start, source.state_at_local_start()))
    })?;
    let Some((log_start, state)) = restart else { return Ok(false) };
    match state.map_err(|error| partition.storage_failed(&error))? {
        Some(state) => future.install_remote_state(&state, now.wall)?,
        None => future.truncate_fully_and_start_at(log_start, now.wall)?,
    }
    Ok(true)
}

/// Returns the offset to truncate the future log to, if it holds records that the replica has truncated. The
/// replica may have fetched new records at those offsets since, so leader epochs are compared too (KIP-101).
fn divergence(future: &Log, source: &Log) -> Option<Offset> {
    let end = future.log_end_offset();
    if end > source.log_end_offset() {
        return Some(source.log_end_offset());
    }
    let last = end.plus(-1);
    let (copied, current) = (future.epoch_at(last)?, source.epoch_at(last)?);
    let newer = if copied > current { future } else { source };
    (copied != current).then(|| newer.end_offset_for_epoch(copied.min(current)).1)
}

/// Copies up to [`TAIL_BYTES_MAX`] under the partition's lock. Returns whether the future log has caught up.
fn copy_tail(future: &mut Log, current: &Log, now: Now) -> MoveResult<bool> {
    let is_overtaken = future.log_end_offset() < current.local_log_start_offset();
    if is_overtaken || divergence(future, current).is_some() {
        return Ok(false);
    }
    let (from, end) = (future.log_end_offset(), current.log_end_offset());
    if from == end {
        return Ok(true);
    }
    let slice = current.read(from, TAIL_BYTES_MAX, end, false).map_err(PartitionError::Read)?;
    future.append_as_follower(&slice.read().map_err(MoveError::SourceIo)?, now)?;
    Ok(future.log_end_offset() == end)
}
