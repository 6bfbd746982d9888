//! Writes the records that a share group rejects or fails to process to its dead-letter topic (KIP-1191).
//!
//! The records first enter the Archiving state, are then written to the topic, and finally become Archived.
//! Archiving records count against the share partition's in-flight limit, so consumers cannot outrun the writes.
//! After a leader change, the new leader repeats the write for the records that are still Archiving.
//!
//! A share partition with such records has one [`Source`]. Each [`Destination`] has one write in progress, and the
//! sources that arrive meanwhile share the next one. The steps for different log directories run in parallel.
//!
//! If the group's topic is unset or unusable, the source writes its exhausted records to the [`fallback`].
//!
//! Kafka's counterpart is `ShareGroupDLQStateManager`.

mod batch;
mod content;
mod denial;
pub(super) mod fallback;
mod target;
mod write;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ottla_coordinator::{DeadLetters, ShareKey};
use ottla_locks::Mutex;
use ottla_metadata::names::DEAD_LETTERS_TOPIC;
use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::ids::{Monotonic, Now};
use ottla_replication::partition::Directory;
use ottla_runtime::Scheduler;

use self::batch::Batches;
pub(crate) use self::denial::denial_message;
use self::denial::{Denial, Denials};
use self::target::{Creation, Creations, Destination, Target};
use self::write::{Encoded, InProgress};
use super::{FailureCounts, SharePartitionManager, SharedPartition};
use crate::log::JobSequence;
use crate::observability::health::NodeCause;
use crate::observability::names::shortened;

const BACKOFF: ExponentialBackoff = ExponentialBackoff::from_millis(100, 5000);

/// How long writes fail before a health issue reports it: longer than a failover by session timeout.
const REPORT_AFTER_MS: i64 = 15_000;

/// The interval between attempts to read the keys and values of source records.
const READ_RETRY_MS: i64 = 100;

/// A step of writing dead letters that may block.
pub(crate) struct DeadLetterWork {
    scope: Scope,
    step: Step,
}

/// The share partition that names a step, and the log directories that the step may wait for.
#[derive(Clone)]
struct Scope {
    key: ShareKey,
    source: Arc<Directory>,
    /// The directory of the dead-letter partitions, if the step uses their local replicas.
    destination: Option<Arc<Directory>>,
}

enum Step {
    Dispatch(Vec<Source>),
    Append(Destination, Vec<Encoded>),
    CheckReplication(Destination),
}

/// The dead-letter writes of this broker. Its locks are leaves.
#[derive(Default)]
pub(super) struct DeadLetterWriter {
    writes: Mutex<BTreeMap<Destination, InProgress>>,
    creations: Creations,
    denials: Denials,
}

/// The ranges that a share partition's [`Source`] has yet to take; `None` while it has no source.
#[derive(Default)]
pub(super) struct NewDeadLetters(Mutex<Option<Vec<DeadLetters>>>);

/// A share partition that has dead letters to write.
struct Source {
    shared: Arc<SharedPartition>,
    /// The unwritten ranges in offset order.
    remaining: VecDeque<DeadLetters>,
    /// While `remaining` goes to the fallback, the ranges that the group's own topic has yet to be offered.
    postponed: Option<VecDeque<DeadLetters>>,
    failures: u32,
    failing_since: Option<Monotonic>,
    /// Whether a batch has got a permanent error since the last successful write.
    was_rejected: bool,
    /// Whether [`DeadLetterWriter::denials`] has this share partition.
    is_denied: bool,
    /// Since when the keys and values cannot be read; `None` if the last read succeeded.
    unreadable_since: Option<Monotonic>,
    /// The creation of the dead-letter topic that this source waits for.
    creation: Option<Arc<Creation>>,
    /// Whether `remaining` began with ranges from the stored state. Those may include transaction markers, which Kafka
    /// and earlier releases also archive.
    is_resumed: bool,
    omitted: Omitted,
}

/// The offsets that a source's part of a batch covers without a dead letter.
#[derive(Default)]
struct Omitted {
    /// The offsets that have no record.
    absent: u64,
    /// The records that the dead-letter topic cannot take.
    discarded: u64,
}

/// The reason that dead letters were not written.
#[derive(Clone)]
enum WriteError {
    /// The group no longer has a dead-letter topic.
    Disabled,
    /// An operator must fix the configuration.
    Permanent(String),
    /// A retry may succeed.
    Retriable(String),
    /// A retry succeeds once an operator has granted an ACL.
    Denied(Denial),
}

impl DeadLetterWork {
    /// Queues the dead letters of records whose Archiving state is stored.
    pub(super) fn submit(
        runtime: &dyn Scheduler<Box<Self>>,
        shared: &Arc<SharedPartition>,
        letters: Vec<DeadLetters>,
    ) {
        Source::new(shared).submit(runtime, letters);
    }

    /// Queues the dead letters of a share partition that has just been loaded.
    pub(super) fn resume(runtime: &dyn Scheduler<Box<Self>>, shared: &Arc<SharedPartition>) {
        Source { is_resumed: true, ..Source::new(shared) }.submit(runtime, shared.dead_letters());
    }

    /// Returns the first share partition whose records this step handles.
    #[must_use]
    pub(crate) fn key(&self) -> &ShareKey {
        &self.scope.key
    }

    pub(crate) fn sequence(&self) -> JobSequence {
        let Scope { source, destination, .. } = &self.scope;
        JobSequence::DeadLetters(source.id, destination.as_ref().map(|directory| directory.id))
    }

    /// Returns the log directory that the step reads or writes.
    pub(crate) fn directory(&self) -> Arc<Directory> {
        Arc::clone(self.scope.destination.as_ref().unwrap_or(&self.scope.source))
    }
}

impl Source {
    fn new(shared: &Arc<SharedPartition>) -> Self {
        Self {
            shared: Arc::clone(shared),
            remaining: VecDeque::new(),
            postponed: None,
            failures: 0,
            failing_since: None,
            was_rejected: false,
            is_denied: false,
            unreadable_since: None,
            creation: None,
            is_resumed: false,
            omitted: Omitted::default(),
        }
    }

    /// Starts this source, or passes `letters` to the one that its share partition has.
    fn submit(self, runtime: &dyn Scheduler<Box<DeadLetterWork>>, letters: Vec<DeadLetters>) {
        if letters.is_empty() {
            return;
        }
        match &mut *self.shared.new_dead_letters.0.lock() {
            Some(new) => return new.extend(letters),
            idle => *idle = Some(letters),
        }
        runtime.submit(self.into_work());
    }

    fn into_work(self) -> Box<DeadLetterWork> {
        Box::new(DeadLetterWork { scope: self.scope(), step: Step::Dispatch(vec![self]) })
    }

    fn scope(&self) -> Scope {
        let source = self.shared.partition.directory();
        Scope { key: self.shared.key.clone(), source, destination: None }
    }

    /// Takes the share partition's new ranges. Ends the source if nothing is left to write.
    fn refill(mut self) -> Option<Self> {
        if self.uses_fallback() && !self.remaining.is_empty() {
            return Some(self);
        }
        self.remaining.extend(self.postponed.take().into_iter().flatten());
        let mut new = self.shared.new_dead_letters.0.lock();
        self.remaining.extend(new.take().into_iter().flatten());
        if self.remaining.is_empty() {
            return None;
        }
        *new = Some(Vec::new());
        drop(new);
        self.remaining.make_contiguous().sort_by_key(|range| range.first);
        Some(self)
    }

    const fn uses_fallback(&self) -> bool {
        self.postponed.is_some()
    }

    /// Moves the exhausted records among `failed` to the front, for the fallback.
    fn divert_exhausted(&mut self, failed: &mut Vec<DeadLetters>) {
        let exhausted: VecDeque<_> = failed.extract_if(.., |range| !range.rejected).collect();
        if !exhausted.is_empty() {
            self.postponed = Some(std::mem::replace(&mut self.remaining, exhausted));
        }
    }

    /// Removes the offsets up to `last`, and returns their ranges.
    fn remove_through(&mut self, last: i64) -> Vec<DeadLetters> {
        let mut removed = Vec::new();
        while let Some(range) = self.remaining.pop_front_if(|range| range.first <= last) {
            removed.push(DeadLetters { last: range.last.min(last), ..range });
            if range.last > last {
                self.remaining.push_front(DeadLetters { first: last + 1, ..range });
            }
        }
        removed
    }
}

impl Omitted {
    /// Counts the dead letters and the discarded records in the offset ranges that a write covered.
    fn count_records(&self, ranges: &[(i64, i64)], is_written: bool) -> FailureCounts {
        let offsets: u64 = ranges.iter().map(|(first, last)| last.abs_diff(*first) + 1).sum();
        let records = offsets.saturating_sub(self.absent);
        let dead_letters = if is_written { records.saturating_sub(self.discarded) } else { 0 };
        FailureCounts { dead_letters, discarded: records - dead_letters, expired_locks: 0 }
    }
}

impl SharePartitionManager {
    pub(crate) fn write_dead_letters(&self, work: DeadLetterWork) {
        match work.step {
            Step::Dispatch(sources) => self.dispatch(sources),
            Step::Append(destination, batches) => {
                self.append_batches(&destination, work.scope, batches);
            }
            Step::CheckReplication(destination) => self.check_replication(&destination, work.scope),
        }
    }

    fn submit_dispatch(&self, sources: Vec<Source>) {
        let Some(scope) = sources.first().map(Source::scope) else { return };
        self.deps.runtime.submit(Box::new(DeadLetterWork { scope, step: Step::Dispatch(sources) }));
    }

    /// Starts a write to each destination of `sources`, or queues them behind the one in progress.
    fn dispatch(&self, mut sources: Vec<Source>) {
        // The next load of a stale or failed share partition resumes its dead letters.
        let has_ended =
            |source: &mut Source| source.shared.is_stale() || source.shared.has_failed();
        for mut source in sources.extract_if(.., has_ended) {
            self.end_denial(&mut source);
        }
        let mut by_destination: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut again = Vec::new();
        for mut source in sources.into_iter().filter_map(Source::refill) {
            match self.dead_letter_target(&mut source) {
                Ok((destination, target)) => {
                    by_destination.entry(destination).or_default().push((source, target))
                }
                // Without a target, the error applies to all the remaining offsets.
                Err(error) => again.extend(self.complete_source(source, i64::MAX, &Err(error))),
            }
        }
        self.submit_dispatch(again);
        for (destination, mut sources) in by_destination {
            if let Some(channel) = self.dead_letters.begin_or_queue(&destination, &mut sources) {
                let batches = self.fill_batches(&destination, sources);
                self.write_batches(destination, channel, batches);
            }
        }
    }

    /// Builds the batches of one write. The sources that do not fit come first in the next one.
    fn fill_batches(&self, destination: &Destination, sources: Vec<(Source, Target)>) -> Batches {
        let (mut batches, now) = (Batches::default(), self.deps.runtime.now());
        for (mut source, target) in sources {
            let Some(batch) = batches.open(&target) else {
                self.dead_letters.queue(destination, source);
                continue;
            };
            match self.fill_batch(batch, &mut source, &target, now) {
                Some(last) => batch.parts.push((source, last)),
                None if batch.is_full() => self.dead_letters.queue(destination, source),
                None => self.deps.runtime.submit_after(READ_RETRY_MS, source.into_work()),
            }
        }
        batches
    }

    /// Archives a source's records up to offset `last` and returns the source, or schedules its retry.
    fn complete_source(
        &self,
        mut source: Source,
        last: i64,
        result: &Result<(), WriteError>,
    ) -> Option<Source> {
        let omitted = std::mem::take(&mut source.omitted);
        match result {
            Ok(()) | Err(WriteError::Disabled) => source.was_rejected = false,
            Err(WriteError::Permanent(reason)) if source.uses_fallback() => {
                self.retry_source(source, reason);
                return None;
            }
            Err(WriteError::Denied(_)) if source.uses_fallback() => {
                self.retry_source(source, "this broker's principal lacks ClusterAction");
                return None;
            }
            Err(WriteError::Permanent(reason)) => self.report_discarded(&source, reason),
            Err(WriteError::Retriable(reason)) => {
                self.retry_source(source, reason);
                return None;
            }
            Err(WriteError::Denied(denial)) => {
                self.report_denial(&mut source, denial);
                // A denial has its own health issue.
                source.failing_since = None;
                self.back_off(source, self.deps.runtime.monotonic());
                return None;
            }
        }
        self.end_denial(&mut source);
        (source.failures, source.failing_since) = (0, None);
        let mut covered = source.remove_through(last);
        if result.is_ok() && source.uses_fallback() {
            self.report_fallback();
        } else if result.is_err() && self.may_fall_back(&source) {
            source.divert_exhausted(&mut covered);
        }
        let ranges: Vec<_> = covered.iter().map(|range| (range.first, range.last)).collect();
        let counts = omitted.count_records(&ranges, result.is_ok());
        self.failures.add(&source.shared.key, counts, self.deps.runtime.monotonic());
        if let Some(change) = source.shared.update_records(|records| records.archive(&ranges)) {
            drop(self.persist(&source.shared, change));
        }
        if source.remaining.is_empty() && source.postponed.as_ref().is_none_or(VecDeque::is_empty) {
            source.is_resumed = false;
            self.evict_group(&source.shared.key.group, self.deps.runtime.monotonic());
        }
        Some(source)
    }

    fn may_fall_back(&self, source: &Source) -> bool {
        !source.uses_fallback()
            && super::settings(&self.deps.cache, &source.shared.key.group)
                .share_dead_letter_fallback
    }

    /// Reports new pointers. The message names no group and no topic, because its reader may not be allowed to see them.
    fn report_fallback(&self) {
        let now = self.deps.runtime.now();
        self.deps.health.record(NodeCause::DeadLetters, DEAD_LETTERS_TOPIC, now, || {
            format!(
                "a share group without a usable dead-letter topic has given up on records. List them \
                 with `ottla topic consume {DEAD_LETTERS_TOPIC} -o json`, and deliver \
                 them again with `ottla topic redrive {DEAD_LETTERS_TOPIC} --group GROUP`"
            )
        });
    }

    /// Reports that exhausted records were discarded, unless the group has asked for that.
    pub(super) fn report_missing_fallback(&self, group: &str) {
        let cache = &self.deps.cache;
        let is_wanted = super::own_settings(cache, group).share_dead_letter_fallback;
        if !is_wanted || super::settings(cache, group).share_dead_letter_fallback {
            return;
        }
        let now = self.deps.runtime.now();
        self.deps.health.record(NodeCause::DeadLetters, DEAD_LETTERS_TOPIC, now, || {
            format!(
                "a share group has discarded exhausted records, because {DEAD_LETTERS_TOPIC} needs \
                 share.version 2, and Ottla 0.3.0 or later on every registered node. Finish the \
                 upgrade, and unregister retired nodes"
            )
        });
    }

    fn retry_source(&self, mut source: Source, reason: &str) {
        let (key, now) = (&source.shared.key, self.deps.runtime.now());
        tracing::debug!("failed to write dead letters of {key}: {reason}; retrying");
        if source.failing_since.get_or_insert(now.monotonic).plus_millis(REPORT_AFTER_MS)
            <= now.monotonic
        {
            let remedy = if source.uses_fallback() {
                format!(
                    "restore {DEAD_LETTERS_TOPIC}, or set the group's {}=false",
                    fallback::FALLBACK_KEY
                )
            } else {
                "restore the dead-letter topic, or remove the group's errors.deadletterqueue.topic.name".to_owned()
            };
            // The subject differs from that of discarded records, so that neither issue hides the other.
            self.deps.health.record(NodeCause::DeadLetters, &format!("{} (retrying)", key.group), now, || {
                format!(
                    "failed to write the dead letters of share group {}, so its consumers may have to \
                     wait: {reason}; {remedy} to continue without it",
                    key.group
                )
            });
        }
        self.back_off(source, now.monotonic);
    }

    fn back_off(&self, mut source: Source, now: Monotonic) {
        let retry_at = now.plus(BACKOFF.delay(source.failures));
        source.failures = source.failures.saturating_add(1);
        self.deps.runtime.submit_at(retry_at, source.into_work());
    }

    fn report_discarded(&self, source: &Source, reason: &str) {
        let group = &source.shared.key.group;
        let now = self.deps.runtime.now();
        let message = || discarded_message(group, reason);
        self.deps.health.record(NodeCause::DeadLetters, group, now, message);
    }

    /// Reports the groups with a session whose dead-letter topic cannot work, before they lose a record.
    pub(crate) fn check_dead_letter_topics(&self, now: Now) {
        let mut unusable = BTreeSet::new();
        for group in self.sessions.groups() {
            if let Some(reason) = target::configuration_problem(&self.deps.cache, &group) {
                let message = || discarded_message(&group, &reason);
                self.deps.health.raise(NodeCause::DeadLetters, &group, now, message);
                unusable.insert(shortened(&group).into_owned());
            }
        }
        // Only the issues raised above have a count of 0. This check leaves the others alone.
        self.deps.health.resolve(now, |issue| {
            issue.cause == NodeCause::DeadLetters
                && issue.count == 0
                && !unusable.contains(&issue.subject)
        });
    }
}

fn discarded_message(group: &str, reason: &str) -> String {
    format!(
        "share group {group} archives records without writing them to its dead-letter topic: {reason}"
    )
}
