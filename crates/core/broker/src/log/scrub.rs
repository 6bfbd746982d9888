//! The scrubber. It verifies the logs of each directory in passes, in small steps, and keeps a health issue for
//! each partition with a corrupt batch. The directories that are in a pass share the rate limit equally.

mod findings;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ottla_config::keys;
use ottla_locks::Mutex;
use ottla_protocol::ids::{Monotonic, Offset, Timestamp};
use ottla_replication::Unrepaired;
use ottla_replication::partition::{Directory, Partition, PartitionId};
use ottla_storage::{ScrubStart, SegmentScrub, StorageError};

use self::findings::Findings;
use super::context::LogContext;
use super::repair::report_unrepaired;
use super::tasks::{DirectoryState, Task};
use super::{DirectoryWork, LogJob, id};
use crate::observability::health::{HEALTH_CHECK_INTERVAL_MS, NodeCause};

/// The bounds of the bytes that one step verifies; within them, a step takes a tenth of the rate limit. Opening
/// a segment counts as the minimum, so that the limit also paces many small logs.
const STEP_BYTES_MIN: u64 = 4 << 10;
const STEP_BYTES_MAX: u64 = 1 << 20;

/// The advice in the health issue of a damaged replica.
const ADVICE: &str = "The broker serves no damaged record, and repairs it as soon as another replica has an intact copy. \
    Check the disk, and keep the directory. If no replica has one, see docs/DISASTER-RECOVERY.md#corrupt-log";

/// The scrubber's progress since startup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ScrubStatus {
    /// The bytes verified.
    pub bytes: u64,
    /// The corrupt batches that the logs are known to contain now.
    pub corrupt_batches: usize,
    /// The end of the last pass that could read every log.
    pub last_pass: Option<Timestamp>,
}

/// The scrubber's progress in one directory.
pub(super) struct DirectoryScrub {
    /// Held during a step, and so during I/O.
    state: Mutex<State>,
}

/// Each directory's summary, in the order of the directories. The lock is never held during I/O.
struct ScrubSummaries(Mutex<Vec<Summary>>);

#[derive(Default, Clone)]
struct Summary {
    status: ScrubStatus,
    /// Whether the scrubber takes a share of the rate limit.
    is_active: bool,
    /// The health issue's message for each partition with a corrupt batch.
    messages: BTreeMap<String, String>,
    /// Logs to verify because the cleaner, or the scrub of their former directory, has found corrupt batches.
    arrivals: BTreeSet<PartitionId>,
}

struct State {
    directory: Arc<Directory>,
    /// The progress, except for the count of corrupt batches.
    status: ScrubStatus,
    /// Whether a step is submitted or scheduled.
    is_scheduled: bool,
    /// The end of the last pass or, before the first, the time of the first check.
    idle_since: Option<Monotonic>,
    has_passed: bool,
    pass: Option<Pass>,
    /// Logs to verify ahead of the pass, because their corrupt data was replaced.
    rescans: BTreeSet<PartitionId>,
    current: Option<Cursor>,
    /// When the last step began, and the bytes that it charged to the rate limit.
    last_step: (Monotonic, u64),
    findings: Findings,
}

struct Pass {
    remaining: VecDeque<PartitionId>,
    has_skipped: bool,
}

/// The position in one log.
struct Cursor {
    log: PartitionId,
    remaining: VecDeque<Offset>,
    segment: Option<SegmentScrub>,
    has_damage: bool,
}

impl DirectoryScrub {
    pub(super) fn new(directory: &Arc<Directory>) -> Self {
        let state = State {
            directory: Arc::clone(directory),
            status: ScrubStatus::default(),
            is_scheduled: false,
            idle_since: None,
            has_passed: false,
            pass: None,
            rescans: BTreeSet::new(),
            current: None,
            last_step: (Monotonic(0), 0),
            findings: Findings::default(),
        };
        Self { state: Mutex::new(state) }
    }

    /// Closes the open segment.
    pub(super) fn stop(&self) {
        self.state.lock().current = None;
    }
}

impl ScrubSummaries {
    fn new(directories: usize) -> Self {
        Self(Mutex::new(vec![Summary::default(); directories]))
    }

    fn update<T>(&self, of: &DirectoryState, update: impl FnOnce(&mut Summary) -> T) -> Option<T> {
        self.0.lock().get_mut(of.number).map(update)
    }

    /// Returns the directory's share of the node's rate limit; 0 only if `rate` is.
    fn share(&self, of: &DirectoryState, rate: u64) -> u64 {
        let all = self.0.lock();
        let others =
            all.iter().enumerate().filter(|(at, other)| other.is_active && *at != of.number);
        rate.div_ceil(others.count() as u64 + 1)
    }
}

impl State {
    fn has_work(&self) -> bool {
        self.pass.is_some() || self.current.is_some() || !self.rescans.is_empty()
    }

    fn skip(&mut self) {
        if let Some(pass) = &mut self.pass {
            pass.has_skipped = true;
        }
    }
}

/// Verifies the logs of all directories. Kafka has no counterpart.
pub(crate) struct Scrubber {
    ctx: Arc<LogContext>,
    summaries: ScrubSummaries,
    /// Why the repair of each partition has failed. Locked after the summaries.
    unrepaired: Mutex<BTreeMap<String, FailedRepair>>,
}

#[derive(Clone, PartialEq, Eq)]
struct FailedRepair {
    description: String,
    /// Without another replica, the description adds nothing to the scrub's message.
    has_peers: bool,
}

impl Scrubber {
    pub(super) fn new(ctx: &Arc<LogContext>) -> Self {
        Self {
            ctx: Arc::clone(ctx),
            summaries: ScrubSummaries::new(ctx.directories.len()),
            unrepaired: Mutex::default(),
        }
    }

    pub(crate) fn status(&self) -> ScrubStatus {
        let all = self.summaries.0.lock();
        let statuses = || all.iter().map(|summary| summary.status);
        ScrubStatus {
            bytes: statuses().map(|status| status.bytes).sum(),
            corrupt_batches: statuses().map(|status| status.corrupt_batches).sum(),
            last_pass: statuses().map(|status| status.last_pass).min().flatten(),
        }
    }

    /// Returns true if the directory's scrubber is idle and has work; the caller must then submit a step. The
    /// periodic health check calls this, so an idle scrubber needs no timer and still notices changed settings.
    pub(super) fn resume(&self, of: &DirectoryState) -> bool {
        let now = self.ctx.runtime.monotonic();
        // A running step holds the lock, and may hang on its disk.
        let Some(mut state) = of.scrub.state.try_lock() else { return false };
        self.summaries.update(of, |summary| state.rescans.append(&mut summary.arrivals));
        state.idle_since.get_or_insert(now);
        let may_scrub =
            self.scrub_rate() > 0 && (state.has_work() || self.is_pass_due(&state, now));
        let resumes = !state.is_scheduled && (may_scrub || state.findings.need_checks());
        state.is_scheduled |= resumes;
        resumes
    }

    /// Runs one step of a directory's scrub, and schedules the next if work remains.
    pub(super) fn run_step(&self, of: &Arc<DirectoryState>) {
        let mut state = of.scrub.state.lock();
        let now = self.ctx.runtime.monotonic();
        let rate = self.summaries.share(of, self.scrub_rate());
        let begins_pass = rate > 0 && self.is_pass_due(&state, now);
        for log in state.findings.recheck(&self.ctx, &of.directory, now, begins_pass) {
            let (topic_id, index) = log;
            let Some(partition) = self.ctx.partitions.get(topic_id, index.0) else { continue };
            if let Some(owner) = self.ctx.state_of(&partition.directory())
                && owner.number != of.number
            {
                // The log has moved, so the scrub of its new directory verifies it.
                self.summaries.update(owner, |other| other.arrivals.insert(log));
            } else {
                state.rescans.insert(log);
            }
        }
        if begins_pass {
            let logs = self.ctx.replicas_in(&of.directory).iter().map(|log| id(log)).collect();
            state.pass = Some(Pass { remaining: self.rotated(logs), has_skipped: false });
        }
        if rate == 0 {
            // Close the file, which retention may delete, and verify its log again later.
            let paused = state.current.take().map(|cursor| cursor.log);
            state.rescans.extend(paused);
        } else if pause_ms(state.last_step, rate, now) == 0 {
            let budget = (rate / 10).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX);
            let mut charged = 0;
            while charged < budget && state.has_work() {
                charged += self.scrub_some(&mut state, budget - charged);
            }
            state.last_step = (now, charged);
        }
        let is_active = rate > 0 && state.has_work();
        self.publish_scrub(of, &mut state, is_active);
        state.findings.save(&self.ctx, &of.directory);
        state.is_scheduled = is_active;
        if is_active {
            let wait_ms = pause_ms(state.last_step, rate, self.ctx.runtime.monotonic());
            drop(state);
            let step = Task::Directory(Arc::clone(of), DirectoryWork::Scrub);
            self.ctx.submit_step(wait_ms.min(HEALTH_CHECK_INTERVAL_MS), step);
        }
    }

    /// Updates the directory's summary and, if its findings changed, the node's health issues.
    fn publish_scrub(&self, of: &DirectoryState, state: &mut State, is_active: bool) {
        let messages = state.findings.take_messages(&self.ctx);
        let mut all = self.summaries.0.lock();
        let Some(summary) = all.get_mut(of.number) else { return };
        summary.status = ScrubStatus { corrupt_batches: state.findings.count(), ..state.status };
        summary.is_active = is_active;
        if let Some(messages) = messages {
            summary.messages = messages;
            self.publish_messages(&all);
        }
    }

    /// Verifies a log ahead of the pass.
    pub(super) fn rescan(&self, log: PartitionId) {
        let (topic_id, index) = log;
        let directory =
            self.ctx.partitions.get(topic_id, index.0).map(|partition| partition.directory());
        if let Some(owner) = directory.and_then(|directory| self.ctx.state_of(&directory)) {
            self.summaries.update(owner, |summary| summary.arrivals.insert(log));
        }
    }

    /// Raises a health issue for each replica whose repair has failed.
    pub(super) fn set_unrepaired(&self, replicas: &BTreeMap<PartitionId, Unrepaired>) {
        let image = self.ctx.cache.image();
        let messages =
            BTreeMap::from_iter(replicas.iter().filter_map(|((topic_id, index), replica)| {
                let name = self.ctx.partitions.get(*topic_id, index.0)?.name.to_string();
                let has_peers = image.partition(*topic_id, *index)?.replicas.len() > 1;
                Some((name, FailedRepair { description: replica.description.clone(), has_peers }))
            }));
        let all = self.summaries.0.lock();
        if std::mem::replace(&mut *self.unrepaired.lock(), messages.clone()) != messages {
            self.publish_messages(&all);
        }
    }

    fn publish_messages(&self, all: &[Summary]) {
        let mut messages = BTreeMap::from_iter(all.iter().flat_map(|it| it.messages.clone()));
        for (name, FailedRepair { description: failure, has_peers }) in
            self.unrepaired.lock().iter()
        {
            // The scrub's message has the affected offsets.
            let message = match messages.remove(name) {
                Some(found) if !has_peers => found,
                Some(found) => format!("{found}. The repair has failed: {failure}"),
                None => {
                    format!("{name} is damaged, and its repair has failed: {failure}. {ADVICE}")
                }
            };
            messages.insert(name.clone(), message);
        }
        self.ctx.health.replace_all(NodeCause::CorruptBatch, messages, self.ctx.runtime.now());
    }

    fn scrub_rate(&self) -> u64 {
        u64::try_from(self.ctx.cache.config().get(keys::OTTLA_LOG_SCRUB_BYTES_PER_SECOND))
            .unwrap_or(0)
    }

    fn is_pass_due(&self, state: &State, now: Monotonic) -> bool {
        let config = self.ctx.cache.config();
        let mut wait_ms = config.get(keys::OTTLA_LOG_SCRUB_INTERVAL_MS);
        if !state.has_passed {
            wait_ms = wait_ms.min(config.get(keys::LOG_INITIAL_TASK_DELAY_MS));
        }
        let has_waited = |since| now.since(since).as_millis() >= u128::from(wait_ms.unsigned_abs());
        state.pass.is_none() && state.idle_since.is_some_and(has_waited)
    }

    /// Starts a list at a random item, so that a node that restarts before its passes end still covers all
    /// logs and segments over time.
    fn rotated<T>(&self, mut items: VecDeque<T>) -> VecDeque<T> {
        if items.len() > 1 {
            let first = self.ctx.runtime.random() % items.len() as u64;
            items.rotate_left(usize::try_from(first).unwrap_or(0));
        }
        items
    }

    /// Opens the next log or segment, or verifies a part of the open one. Returns the bytes to charge.
    fn scrub_some(&self, state: &mut State, budget: u64) -> u64 {
        let Some(mut cursor) = state.current.take() else {
            self.next_log(state);
            return 0;
        };
        let Some(partition) = self.ctx.replica_in(&state.directory, cursor.log) else { return 0 };
        let charged = if let Some(mut segment) = cursor.segment.take() {
            match partition.with_replica(|log, _| log.has_segment(segment.base())) {
                Ok(true) => {
                    let was_reported = segment.needs_repair();
                    let (bytes, corrupt) = segment.step(budget);
                    if segment.needs_repair() && !was_reported {
                        report_unrepaired(&self.ctx, &partition);
                    }
                    state.status.bytes += bytes;
                    segment
                        .take_deleted_damage()
                        .into_iter()
                        .for_each(|at| partition.report_damage(at));
                    if let Some(corrupt) = corrupt {
                        cursor.has_damage = true;
                        partition.forget_verified_batches();
                        state.findings.confirm(
                            &self.ctx,
                            &state.directory,
                            cursor.log,
                            corrupt.location,
                        );
                    }
                    if segment.has_doubts() {
                        self.resolve_doubts(&partition, &segment);
                    }
                    cursor.segment = Some(segment).filter(|segment| !segment.is_finished());
                    bytes
                }
                Ok(false) => 0,
                Err(_) => {
                    state.skip();
                    0
                }
            }
        } else {
            let Some(base) = cursor.remaining.pop_front() else {
                partition.scrub_identity();
                if !cursor.has_damage {
                    partition.repeat_incomplete_replay();
                }
                return 0;
            };
            match partition.with_replica(|log, _| log.begin_scrub(base)) {
                Ok(ScrubStart::Ready(segment)) => cursor.segment = Some(segment),
                Ok(ScrubStart::Gone) => {}
                Ok(ScrubStart::Missing) => {
                    cursor.has_damage = true;
                    partition.report_damage(base);
                }
                Ok(ScrubStart::Unavailable(reason)) => {
                    tracing::debug!(partition = %partition.name, "the scrub skips a segment: {reason}");
                    state.skip();
                }
                Err(_) => state.skip(),
            }
            STEP_BYTES_MIN
        };
        state.current = Some(cursor);
        charged
    }

    /// Rebuilds the files that a segment's batches contradict, or reports the records that may be missing behind it.
    fn resolve_doubts(&self, partition: &Arc<Partition>, segment: &SegmentScrub) {
        match partition.mend_log(|log| log.finish_scrub(segment)) {
            Ok(Ok(Some(kind))) => {
                tracing::warn!(
                    "rebuilt the {kind} of segment {} of {} from its batches",
                    segment.base(),
                    partition.name
                );
                if partition.request_flush() {
                    self.ctx.runtime.submit(LogJob::Flush(Arc::clone(partition)));
                }
            }
            Ok(Err(StorageError::Damaged(damage))) => partition.report_damage(damage.offset),
            Ok(Err(error)) if error.is_fatal() => drop(partition.storage_failed(&error)),
            // The next pass tries again.
            Ok(Ok(None) | Err(_)) | Err(_) => {}
        }
    }

    /// Moves the cursor to the next log, or ends the pass.
    fn next_log(&self, state: &mut State) {
        let next = state.rescans.pop_first();
        let Some(log) = next.or_else(|| state.pass.as_mut()?.remaining.pop_front()) else {
            return self.end_pass(state);
        };
        let Some(partition) = self.ctx.replica_in(&state.directory, log) else { return };
        match partition.with_replica(|log, _| log.segment_bases().collect()) {
            Ok(bases) => {
                let remaining = self.rotated(bases);
                state.current = Some(Cursor { log, remaining, segment: None, has_damage: false });
            }
            Err(_) => state.skip(),
        }
    }

    fn end_pass(&self, state: &mut State) {
        let Some(pass) = state.pass.take() else { return };
        let now = self.ctx.runtime.now();
        state.idle_since = Some(now.monotonic);
        state.has_passed = true;
        if pass.has_skipped {
            tracing::warn!(
                "the scrub skipped logs that it failed to open; check for offline log directories \
                 and the open file limit"
            );
        } else {
            state.status.last_pass = Some(now.wall);
        }
    }
}

/// The time until the rate limit allows the next step, in milliseconds.
fn pause_ms((began, bytes): (Monotonic, u64), rate: u64, now: Monotonic) -> i64 {
    let due_ms = u128::from(bytes) * 1000 / u128::from(rate.max(1));
    i64::try_from(due_ms.saturating_sub(now.since(began).as_millis())).unwrap_or(i64::MAX)
}
