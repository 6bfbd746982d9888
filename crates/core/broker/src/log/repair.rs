//! Repairs the unreadable empty batches of a log directory in the background.
//!
//! The checkpoint has a fingerprint of each log that is known to have none. A log is scanned again if it
//! changed while this broker was down, as after a rollback. After a crash the fingerprints are stale, and only
//! compacted logs are scanned again. Fetches are corrected in memory until a segment's scan has finished.
//!
//! A repair keeps the fingerprint, so files that are restored from before it are left to the scrub to report.
//!
//! The scan takes compacted logs first. An affected segment is replaced atomically by a synced copy. A correction
//! keeps the batch's size and offsets, so the indexes stay valid. Followers correct batches as they append them.
//! Remote objects are never modified; their reads are corrected in memory.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use ottla_config::keys;
use ottla_locks::Mutex;
use ottla_protocol::ids::{Monotonic, Offset, PartitionIndex};
use ottla_replication::partition::{Directory, Partition, PartitionError, PartitionId};
use ottla_storage::{Disk, Log, RepairStatus, SegmentRepair, checkpoint};

use super::checkpoints::Checkpoints;
use super::context::LogContext;
use super::id;

const CHECKPOINT: &str = "ottla-repair-checkpoint";
/// Replaces the fingerprint of a log whose repair has not finished.
const PENDING: Offset = Offset::NONE;

const STEP_BYTES: u32 = 4 << 20;
/// The least that an operation counts as, so that many small logs are paced too.
const OPERATION_BYTES_MIN: u32 = 32 << 10;
/// The shortest pause between steps. On a slow disk, a pause lasts as long as the step did.
const PAUSE_MS_MIN: i64 = 32;
const RETRY_MS: i64 = 5 * 60_000;

/// The repair of one directory.
pub(super) struct Repairer {
    directory: Arc<Directory>,
    /// The content of the checkpoint; `None` if it is missing or unreadable.
    stored: Mutex<Option<checkpoint::Offsets>>,
    /// When the next pass starts.
    due: Mutex<Monotonic>,
    /// The logs that the scrub has reported. They are marked between passes, when no repair is in progress.
    reported: Mutex<BTreeSet<PartitionId>>,
    /// Held during a step, and so during I/O.
    pass: Mutex<Option<Pass>>,
}

struct Pass {
    remaining: VecDeque<PartitionId>,
    /// The repair in progress, which belongs to the first remaining log.
    segment: Option<SegmentRepair>,
}

impl Repairer {
    pub(super) fn load(disk: &dyn Disk, directory: &Arc<Directory>) -> Self {
        let is_used = directory.offline().is_none() && directory.holds_replicas();
        let exists = is_used && disk.exists(&directory.path.join(CHECKPOINT)).unwrap_or(false);
        let found =
            exists.then(|| checkpoint::read(disk, &directory.path, CHECKPOINT).ok()).flatten();
        let stored = found.filter(|found| found.damage.is_none()).map(|found| found.offsets);
        let due = if is_used && stored.is_none() { Monotonic(0) } else { Monotonic::NEVER };
        Self {
            directory: Arc::clone(directory),
            stored: stored.into(),
            due: due.into(),
            reported: Mutex::default(),
            pass: Mutex::default(),
        }
    }

    /// Whether the checkpoint vouches for a log that was just opened.
    pub(super) fn trusts(
        &self,
        topic: &str,
        index: PartitionIndex,
        log: &Log,
        was_shutdown_clean: bool,
    ) -> bool {
        let stored = self.stored.lock();
        let Some(stored) = &*stored else { return false };
        match stored.get(&(topic.to_owned(), index)).copied() {
            Some(PENDING) => false,
            found => {
                let is_unchanged = found == entry(log);
                // After a crash the fingerprints are stale, so only a compacted log needs a matching one.
                let needs_fingerprint =
                    was_shutdown_clean || log.settings().topic.cleanup_policy.compact;
                is_unchanged || !needs_fingerprint
            }
        }
    }

    /// Starts a pass over the marked logs at `at`, or earlier if one is already due.
    fn request_pass(&self, at: Monotonic) {
        let mut due = self.due.lock();
        *due = at.min(*due);
    }

    /// Whether the caller must submit the first step of a pass. Never waits for I/O.
    pub(super) fn is_due(&self, now: Monotonic) -> bool {
        *self.due.lock() <= now && self.pass.try_lock().is_some_and(|pass| pass.is_none())
    }

    /// Runs one step. Returns the delay before the next in milliseconds; `None` once the pass has ended.
    pub(super) fn step(&self, ctx: &LogContext, checkpoints: &Checkpoints) -> Option<i64> {
        let began = ctx.runtime.monotonic();
        let mut current = self.pass.lock();
        let mut pass = current.take().unwrap_or_else(|| self.begin_pass(ctx));
        let mut bytes = 0;
        while bytes < STEP_BYTES {
            let Some(&log) = pass.remaining.front() else {
                self.save(ctx, checkpoints);
                return None;
            };
            let processed_bytes = ctx.replica_in(&self.directory, log).and_then(|partition| {
                pass.advance(ctx, &partition).unwrap_or_else(|error| {
                    self.on_failure(&partition, &*error, began);
                    None
                })
            });
            if processed_bytes.is_none() {
                // The log is finished, has failed, or has left the directory.
                pass.remaining.pop_front();
                pass.segment = None;
            }
            bytes += processed_bytes.unwrap_or(0).clamp(OPERATION_BYTES_MIN, STEP_BYTES);
        }
        *current = Some(pass);
        let took_ms = ctx.runtime.monotonic().since(began).as_millis();
        Some(i64::try_from(took_ms).unwrap_or(RETRY_MS).clamp(PAUSE_MS_MIN, RETRY_MS))
    }

    /// Abandons the pass and writes the checkpoint. The logs must be closed.
    pub(super) fn stop(&self, ctx: &LogContext, checkpoints: &Checkpoints) {
        *self.pass.lock() = None;
        self.save(ctx, checkpoints);
    }

    fn begin_pass(&self, ctx: &LogContext) -> Pass {
        *self.due.lock() = Monotonic::NEVER;
        let reported = std::mem::take(&mut *self.reported.lock());
        for partition in reported.into_iter().filter_map(|log| ctx.replica_in(&self.directory, log))
        {
            // A replica that is offline or removed needs no repair.
            let _ = partition.replace_segments(|log| {
                log.require_repair();
                Ok(())
            });
        }
        let mut marked = ctx.replicas_in(&self.directory);
        marked.retain(|partition| {
            partition.with_replica(|log, _| log.needs_repair()).unwrap_or(false)
        });
        marked.sort_by_cached_key(|partition| !partition.topic_settings().cleanup_policy.compact);
        Pass { remaining: marked.iter().map(|partition| id(partition)).collect(), segment: None }
    }

    fn on_failure(
        &self,
        partition: &Partition,
        error: &(dyn std::error::Error + 'static),
        now: Monotonic,
    ) {
        if !matches!(
            error.downcast_ref(),
            Some(PartitionError::NotLeader | PartitionError::Deleted)
        ) {
            tracing::warn!(
                partition = %partition.name,
                "failed to repair the log's empty batches: {error}; fetches are corrected in memory, \
                 and the repair is retried in {} minutes",
                RETRY_MS / 60_000
            );
        }
        self.request_pass(now.plus_millis(RETRY_MS));
    }

    /// Writes the checkpoint if it has changed. A log that is not open would lose its entry, so none may exist.
    fn save(&self, ctx: &LogContext, checkpoints: &Checkpoints) {
        if !self.directory.holds_replicas() || !ctx.is_serving() || !ctx.postponed.is_empty() {
            return;
        }
        let name = |partition: &Partition| (partition.name.topic.to_string(), partition.name.index);
        let replicas = ctx.replicas_in(&self.directory);
        let entries: checkpoint::Offsets = (replicas.iter())
            .filter_map(|it| Some((name(it), it.with_replica(|log, _| entry(log)).ok()??)))
            .collect();
        if self.stored.lock().as_ref() == Some(&entries) {
            return;
        }
        // Only this type writes the file, so it needs no checkpoint lock.
        let lookup = |partition: &Partition| entries.get(&name(partition)).copied();
        if checkpoints.write_checkpoint(&self.directory, CHECKPOINT, lookup).is_some() {
            *self.stored.lock() = Some(entries);
        }
    }
}

/// Schedules the repair of a log in which the scrub has found an unreadable batch, unless it is marked.
pub(super) fn report_unrepaired(ctx: &LogContext, partition: &Partition) {
    if partition.with_replica(|log, _| !log.needs_repair()).unwrap_or(false)
        && let Some(state) = ctx.state_of(&partition.directory())
    {
        state.repairer.reported.lock().insert(id(partition));
        state.repairer.request_pass(ctx.runtime.monotonic());
    }
}

/// Schedules a pass if a log that has just arrived in its directory is marked.
pub(super) fn request_repair(ctx: &LogContext, partition: &Partition) {
    if partition.with_replica(|log, _| log.needs_repair()).unwrap_or(false)
        && let Some(state) = ctx.state_of(&partition.directory())
    {
        let delay_ms = ctx.cache.config().get(keys::LOG_INITIAL_TASK_DELAY_MS);
        state.repairer.request_pass(ctx.runtime.monotonic().plus_millis(delay_ms));
    }
}

impl Pass {
    /// Continues the repair of a log. Returns the bytes processed; `None` if the log is finished.
    fn advance(
        &mut self,
        ctx: &LogContext,
        partition: &Partition,
    ) -> Result<Option<u32>, Box<dyn std::error::Error>> {
        if self.segment.is_none() {
            self.segment = partition.with_replica(|log, _| log.begin_repair())??;
        }
        let Some(segment) = &mut self.segment else { return Ok(None) };
        let bytes = segment.step(STEP_BYTES)?;
        let status =
            partition.replace_segments(|log| log.advance_repair(segment, ctx.runtime.now()))?;
        if let RepairStatus::Repaired(path) = &status {
            tracing::info!("repaired empty batches that clients cannot read in {}", path.display());
        }
        if status != RepairStatus::Working {
            self.segment = None;
        }
        Ok(Some(bytes))
    }
}

/// Returns a log's entry in the checkpoint. An empty log has none.
fn entry(log: &Log) -> Option<Offset> {
    let fingerprint = if log.needs_repair() { PENDING } else { Offset(log.fingerprint().into()) };
    (log.size_bytes() > 0).then_some(fingerprint)
}
