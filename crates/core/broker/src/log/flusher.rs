//! Flushes logs: on request, in the background to shorten crash recovery, and after recovery before serving.
//!
//! The background flush checks the dirty partitions every second. If one would exceed
//! `ottla.log.background.flush.ms` before the next check, it syncs all with one `syncfs`, or with single fsyncs if
//! those are faster or `syncfs` cannot report errors. It then idles for three times the duration of the
//! flush. Startup and graceful shutdown sync in the same way.

use std::io;
use std::path::Path;
use std::sync::Arc;

use ottla_config::keys;
use ottla_locks::Mutex;
use ottla_protocol::ids::{Monotonic, Now};
use ottla_replication::partition::{Directory, Partition, Unsynced};
use ottla_storage::dirs::log_dir_name;
use ottla_storage::{Disk, OpenMode, SharedFlush, StorageError, is_temporary};

use super::checkpoints::Checkpoints;
use super::context::LogContext;
use super::tasks::DirectoryState;
use super::{FlushListener, LogJob, id};

/// The minimum interval between recovery point checkpoints.
const CHECKPOINT_INTERVAL_MS: i64 = 5000;

/// The interval between checks for logs whose `flush.ms` has expired, in milliseconds.
pub(crate) const FLUSH_CHECK_MS: i64 = 1000;

/// The times that pace a directory's background flushes.
#[derive(Default)]
pub(super) struct FlushTimes {
    /// The earliest start of the next pass; [`Monotonic::NEVER`] while one runs. `flush.ms` also applies before then.
    next_pass: Monotonic,
    next_checkpoint: Monotonic,
}

/// Syncs logs and advances their recovery points.
pub(crate) struct Flusher {
    ctx: Arc<LogContext>,
    checkpoints: Arc<Checkpoints>,
    listener: Arc<dyn FlushListener>,
    /// Logs that startup recovered and must sync before it serves them.
    recovered: Mutex<Vec<Arc<Partition>>>,
}

impl Flusher {
    pub(super) fn new(
        ctx: &Arc<LogContext>,
        checkpoints: &Arc<Checkpoints>,
        listener: &Arc<dyn FlushListener>,
    ) -> Self {
        Self {
            ctx: Arc::clone(ctx),
            checkpoints: Arc::clone(checkpoints),
            listener: Arc::clone(listener),
            recovered: Mutex::default(),
        }
    }

    /// Flushes a partition's log. If acknowledgements then wait for newer records (group commit), it queues the
    /// next flush instead of running it, so that a busy partition cannot keep a thread from the others.
    pub(crate) fn flush(&self, partition: &Arc<Partition>) {
        // Never flush a removed replica: its files were renamed, and a new log may use their old paths.
        if partition.is_removed() {
            return partition.directory().flush_done(id(partition));
        }
        // A move may end during the flush, and its destination is not the disk that was full.
        let directory = partition.directory();
        let result = match partition.flush_work() {
            Ok(work) => work.run().map(|()| work.covers),
            Err(
                StorageError::Full { source, .. }
                | StorageError::FileTooLarge { source, .. }
                | StorageError::TooManyFiles { source, .. },
            ) => Err(source),
            Err(StorageError::Damaged(damage)) => {
                partition.report_damage(damage.offset);
                return self.ctx.runtime.retry(LogJob::Flush(Arc::clone(partition)));
            }
            Err(error) => Err(io::Error::other(error)),
        };
        if let Some(error) = result.as_ref().err().filter(|error| is_temporary(error)) {
            if partition.directory().id == directory.id {
                directory.flush_deferred(id(partition), error);
            }
            self.sync_records(partition);
            return self.ctx.runtime.retry(LogJob::Flush(Arc::clone(partition)));
        }
        if result.is_ok() {
            partition.directory().flush_done(id(partition));
        }
        let again = partition.flushed(result, self.ctx.runtime.now());
        self.listener.on_flushed(partition);
        if again {
            self.ctx.runtime.submit(LogJob::Flush(Arc::clone(partition)));
        }
    }

    /// Lets acknowledgements and the high watermark proceed while a full disk keeps a flush from completing.
    fn sync_records(&self, partition: &Partition) {
        let Some(work) = partition.record_sync_work() else { return };
        match work.run() {
            Ok(()) => partition.records_synced(work.covers),
            Err(error) if is_temporary(&error) => return,
            Err(error) => partition.flush_failed(&error.to_string()),
        }
        self.listener.on_flushed(partition);
    }

    /// Whether [`Self::flush_aged`] has records to sync or recovery points to write, and may run now.
    pub(super) fn is_flush_check_due(&self, state: &DirectoryState) -> bool {
        let directory = &state.directory;
        directory.offline().is_none()
            && (directory.has_unsynced() || directory.changed.has_recovery_points())
            && state.flush_times.lock().next_pass != Monotonic::NEVER
    }

    /// Flushes each log of a directory whose `flush.ms` has expired. Also flushes all its unsynced logs
    /// together, before any of them has waited for `ottla.log.background.flush.ms`.
    pub(super) fn flush_aged(&self, state: &DirectoryState) {
        let directory = &state.directory;
        let now = self.ctx.runtime.now();
        if directory.offline().is_some() {
            return;
        }
        let listed = directory.take_unsynced().into_iter();
        let all: Vec<_> =
            listed.filter_map(|(id, index)| self.ctx.partitions.get(id, index.0)).collect();
        let is_due = self.submit_due_flushes(&all, now);
        let mut times = state.flush_times.lock();
        if now.monotonic < times.next_pass {
            drop(times);
            return all
                .iter()
                .for_each(|partition| partition.directory().add_unsynced(id(partition)));
        }
        times.next_pass = Monotonic::NEVER;
        let mut next_checkpoint = times.next_checkpoint;
        drop(times);
        if is_due {
            self.flush_together(directory, &all);
        }
        all.iter().filter(|partition| partition.stays_unsynced(now)).for_each(|partition| {
            partition.directory().add_unsynced(id(partition));
        });
        if now.monotonic >= next_checkpoint {
            next_checkpoint = now.monotonic.plus_millis(CHECKPOINT_INTERVAL_MS);
            self.checkpoints.checkpoint_logs(state);
        }
        // Pause for three times as long as this pass took, to limit the load on a busy disk.
        let end = self.ctx.runtime.monotonic();
        let next_pass = end.plus(end.since(now.monotonic).saturating_mul(3));
        *state.flush_times.lock() = FlushTimes { next_pass, next_checkpoint };
    }

    /// Submits the flushes that `flush.ms` requires. Returns whether a background flush is due.
    fn submit_due_flushes(&self, all: &[Arc<Partition>], now: Now) -> bool {
        let age_ms = self.ctx.cache.config().get(keys::OTTLA_LOG_BACKGROUND_FLUSH_MS);
        let mut due = false;
        for partition in all {
            match partition.unsynced(now) {
                Unsynced::Due if partition.request_flush() => {
                    self.ctx.runtime.submit(LogJob::Flush(Arc::clone(partition)));
                }
                Unsynced::Since(waited_ms) => {
                    due |= age_ms >= 0 && waited_ms >= age_ms - FLUSH_CHECK_MS;
                }
                Unsynced::Due | Unsynced::Nothing => {}
            }
        }
        due
    }

    /// Flushes several logs of one directory with a single sync if the disk supports it, or else one by one.
    fn flush_together(&self, directory: &Arc<Directory>, all: &[Arc<Partition>]) {
        let mut started = Vec::with_capacity(all.len());
        let mut flushes = Vec::with_capacity(all.len());
        for partition in all {
            match partition.begin_shared_flush() {
                // Skip a replica that has moved to another directory: this sync may not cover its disk.
                Some(Ok(_)) if partition.directory().id != directory.id => {
                    self.cancel_flush(partition);
                    partition.directory().add_unsynced(id(partition));
                }
                Some(Ok(flush)) => {
                    started.push((partition, flush.covers));
                    flushes.push(flush);
                }
                Some(Err(error)) if error.is_fatal() => partition.flush_failed(&error.to_string()),
                Some(Err(error)) => {
                    if let StorageError::Damaged(damage) = error {
                        partition.report_damage(damage.offset);
                    }
                    self.cancel_flush(partition);
                }
                None => {}
            }
        }
        if started.is_empty() {
            return;
        }
        match SharedFlush::run(self.ctx.disk(), &directory.path, &flushes) {
            Ok(true) => {
                for (partition, covers) in started {
                    let needs_another_flush = partition.flushed(Ok(covers), self.ctx.runtime.now());
                    self.listener.on_flushed(partition);
                    if needs_another_flush {
                        self.ctx.runtime.submit(LogJob::Flush(Arc::clone(partition)));
                    }
                }
            }
            // The disk does not support a shared sync, or single fsyncs are faster.
            Ok(false) => started.iter().for_each(|(partition, _)| self.flush(partition)),
            Err(error) if is_temporary(&error) => {
                tracing::warn!("failed to flush in the background: {error}; retrying");
                started.iter().for_each(|(partition, _)| self.cancel_flush(partition));
            }
            Err(error) => {
                let reason = error.to_string();
                for (partition, _) in started {
                    partition.flush_failed(&reason);
                    self.listener.on_flushed(partition);
                }
            }
        }
    }

    /// Gives up a partition's part of a shared flush. Acknowledgements may have begun to wait for it.
    fn cancel_flush(&self, partition: &Arc<Partition>) {
        partition.end_flush();
        self.flush_if_awaited(partition);
    }

    /// Submits a flush if the partition's high watermark waits for one.
    pub(crate) fn flush_if_awaited(&self, partition: &Arc<Partition>) {
        if partition.begin_awaited_flush() {
            self.ctx.runtime.submit(LogJob::Flush(Arc::clone(partition)));
        }
    }

    /// Adds a log for [`Self::sync_recovered`] to sync.
    pub(super) fn add_recovered(&self, partition: &Arc<Partition>) {
        self.recovered.lock().push(Arc::clone(partition));
    }

    /// Syncs the logs that startup recovered, before their records are served. Returns whether all their
    /// recovery points have advanced.
    pub(super) fn sync_recovered(&self) -> bool {
        let mut are_all_flushed = true;
        for directory in self.ctx.directories.iter().filter(|d| d.offline().is_none()) {
            let recovered = std::mem::take(&mut *self.recovered.lock());
            let (local, others) =
                recovered.into_iter().partition(|log| log.directory().id == directory.id);
            *self.recovered.lock() = others;
            self.flush_together(directory, &local);
            let is_unsynced = |log: &Arc<Partition>| log.recovery_point() < log.log_end_offset();
            let unsynced: Vec<_> = local.into_iter().filter(is_unsynced).collect();
            if !unsynced.is_empty() {
                are_all_flushed = false;
                self.sync_unflushed(directory, &unsynced);
                unsynced.iter().for_each(|log| self.flush_if_awaited(log));
            }
        }
        self.recovered.lock().clear();
        are_all_flushed
    }

    /// Syncs a directory's existing files when a full disk kept a flush from writing files such as indexes.
    /// The recovery points do not advance, so the next crash recovery scans these records again.
    fn sync_unflushed(&self, directory: &Arc<Directory>, logs: &[Arc<Partition>]) {
        let (disk, root) = (self.ctx.disk(), &directory.path);
        let synced = match disk.sync_tree(root, usize::MAX) {
            Ok(false) => sync_each_file(disk, root, logs),
            result => result.map(drop),
        };
        match synced {
            Ok(()) => {}
            Err(error) if is_temporary(&error) => {
                tracing::warn!("failed to sync {}: {error}", directory.path.display());
            }
            Err(error) => {
                directory.take_offline(&format!("{}: {error}", directory.path.display()));
            }
        }
    }
}

/// Syncs the files and the names of `logs`, for a disk that cannot sync a whole tree.
fn sync_each_file(disk: &dyn Disk, root: &Path, logs: &[Arc<Partition>]) -> io::Result<()> {
    let unless_deleted = |result: io::Result<()>| match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    };
    let sync_log = |dir: &Path| {
        for entry in disk.list(dir)?.iter().filter(|entry| !entry.is_dir) {
            let file = disk.open(&dir.join(&entry.name), OpenMode::ReadWrite);
            unless_deleted(file.and_then(|file| file.sync()))?;
        }
        disk.sync_dir(dir)
    };
    for log in logs {
        unless_deleted(sync_log(&root.join(log_dir_name(&log.name.topic, log.name.index))))?;
    }
    disk.sync_dir(root)
}
