//! Replaces a replica's log with its future log, while producers keep writing.
//!
//! 1. The future log's start offset is checkpointed in its directory. The partition's flushes are suspended, and
//!    the future log is synced, so it holds every record that the replica has synced.
//! 2. The records that arrived during those fsyncs are copied while appends continue.
//! 3. Under the partition's lock and without an fsync, the last records are copied, and the future log is
//!    renamed and replaces the current log.
//! 4. The rename is synced, the old log's recovery point is removed, and that log is renamed to `-delete`.
//!
//! A directory with the replica's name therefore exists at all times. If a crash leaves two, startup uses the
//! one in the log directory that the metadata assigns (`open.rs`).

use std::sync::Arc;

use ottla_protocol::ids::Offset;
use ottla_replication::partition::{Directory, Partition};
use ottla_storage::{Log, checkpoint, dirs};

use super::Moves;
use super::error::MoveResult;
use super::future_log::{CHUNK_BYTES, FutureLog, copy_tail, was_copied_again};
use crate::log::checkpoints::ReplacedLog;
use crate::log::claims::log_name;
use crate::log::repair::request_repair;
use crate::log::{LogJob, id};

impl Moves {
    /// Replaces the replica's log with the future log. Returns false if the switch must be retried.
    pub(super) fn switch(
        &self,
        partition: &Arc<Partition>,
        future: &mut FutureLog,
    ) -> MoveResult<bool> {
        // Sync most of the data before suspending flushes, which delays acknowledgements.
        future.sync(self.ctx.runtime.now())?;
        let claim = self.ctx.claims.claim(log_name(partition));
        if partition.is_removed() {
            // A re-created topic may have the log's name by now. The next step ends the move.
            return Ok(false);
        }
        let (old, target) = (partition.directory(), Arc::clone(&future.target));
        // Until the new name is durable, a crash may restore either log, so both directories' checkpoints must
        // list the replica. The target writes none meanwhile. The source lists a `ReplacedLog` instead, so that
        // a hung target does not block it.
        let mut checkpoints = target.lock_checkpoints();
        // The target may be left with an entry for a log that it does not have.
        checkpoints.insert(log_name(partition));
        self.cleaner.forget_compaction(partition, &claim);
        // A paused target blocks this write, so the flushes are suspended only after it.
        self.checkpoint_start(partition, future)?;
        partition.suspend_flushes();
        let is_replaced = self.replace_log(partition, future, &old);
        if partition.release_flushes() {
            self.ctx.runtime.submit(LogJob::Flush(Arc::clone(partition)));
        }
        if !is_replaced? {
            return Ok(false);
        }
        self.ctx.request_flush(partition);
        old.flush_done(id(partition));
        let name = &partition.name;
        target.changed.everything();
        // Make followers report their disk state again: the leader may still think that it is full.
        target.changed.condition();
        self.ctx.runtime.schedule(self.ctx.runtime.monotonic());
        let synced = dirs::sync_names(self.ctx.disk(), &target.path);
        drop(checkpoints);
        // Only the old directory is left to wait for. That must delay no retention of the new log.
        let _vacating = self.ctx.vacating.claim(log_name(partition));
        drop(claim);
        // The switch swapped the logs, so `future.log` is now the old log. Leaving waits for its running flush.
        if let Some(mut log) = future.log.take() {
            log.leave_directory();
            log.go_offline();
        }
        self.checkpoints.forget_replaced(&old, log_name(partition));
        if let Err(error) = synced {
            // Keep the old log: the rename of the new one is not durable.
            target.cleanup_failed(&format!("failed to delete the old log of {name}"), &error);
            return Ok(true);
        }
        // The log start offset may have risen since its checkpoint.
        self.checkpoints.checkpoint_log_starts(&target);
        // Startup takes a recovery point without its log for a loss, and then distrusts the replica.
        self.checkpoints.checkpoint_recovery_points(&old);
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

    fn replace_log(
        &self,
        partition: &Partition,
        future: &mut FutureLog,
        source: &Directory,
    ) -> MoveResult<bool> {
        let now = self.ctx.runtime.now();
        future.catch_up(partition, now)?;
        future.sync(now)?;
        let name = dirs::log_dir_name(&partition.name.topic, partition.name.index);
        let (from, to) = (future.target.path.join(&future.dir_name), future.target.path.join(name));
        if self.ctx.disk().exists(&to)? {
            // An earlier move out of this directory failed to delete its old log.
            let name = &partition.name;
            let reason = "has a stale log in the destination log directory";
            self.deleter.try_mark_stray(&future.target, &name.topic, name.index, reason)?;
        }
        let remote_start = partition.with_replica(|log, _| log.remembered_remote_start())?;
        if let Some((log, start)) = future.log.as_mut().zip(remote_start) {
            log.remember_remote_start(start)?;
        }
        // Appends wait for the last round, so shorten it for as long as the rounds get smaller.
        let mut previous = u64::MAX;
        loop {
            let bytes = future.catch_up(partition, now)?;
            if bytes <= CHUNK_BYTES.into() || bytes >= previous {
                break;
            }
            previous = bytes;
        }
        let Some(log) = future.log.as_mut() else { return Ok(false) };
        let Some(source) = self.ctx.state_of(source) else { return Ok(false) };
        let high_watermark = partition.high_watermark();
        partition.switch_log(log, &future.target, |log, current| -> MoveResult<bool> {
            let is_complete = log.flushed_offset() >= current.synced_end()
                && !was_copied_again(current, future.source_truncations)
                && copy_tail(log, current, now)?
                && (log.remembered_remote_start().is_some()
                    || current.remembered_remote_start().is_none());
            if !is_complete {
                return Ok(false);
            }
            log.set_first_copy(current.first_copy())?;
            self.ctx.disk().rename(&from, &to)?;
            log.moved_to(&to, current.flushed_offset());
            log.set_settings(current.settings().clone());
            log.copy_epochs_from(current);
            log.copy_producers_from(current);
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
    /// records do not reappear after a crash.
    fn checkpoint_start(&self, partition: &Partition, future: &FutureLog) -> MoveResult<()> {
        future.target.changed.log_start();
        let start = future.log.as_ref().map_or(Offset::ZERO, Log::log_start_offset);
        let local = self.ctx.replicas_in(&future.target);
        let entries = local.iter().filter_map(|other| {
            Some((&*other.name.topic, other.name.index, other.log_start_to_checkpoint()?))
        });
        let released_end = partition.with_replica(|log, _| log.released_end())?;
        let own = (&*partition.name.topic, partition.name.index, start.min(released_end));
        let is_tiered = future.log.as_ref().is_some_and(Log::is_tiered);
        let needs_entry = start > Offset::ZERO || is_tiered;
        let own = needs_entry.then_some(own);
        self.checkpoints.write_entries(
            &future.target,
            checkpoint::LOG_START,
            entries.chain(own),
        )?;
        Ok(())
    }
}
