//! Deletes remote segments: DELETE_SEGMENT_STARTED, the objects, then DELETE_SEGMENT_FINISHED.
//!
//! The keys come from the metadata alone. After a failure or a crash, the segments are still named there, and
//! the next round selects them again. A deletion delay keeps segments in DELETE_SEGMENT_STARTED.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ottla_config::keys;
use ottla_protocol::ids::Monotonic;
use ottla_replication::PartitionKey;
use ottla_runtime::{LogSubject, info_if};

use super::RemoteLogManager;
use super::slots::Slots;
use crate::evidence::Standing;
use crate::layout::SegmentFlags;
use crate::layout::cluster::Identity;
use crate::{ProblemKind, RemoteSegment, SegmentState, StoreError};

/// The most segments that are deleted in one step.
const SEGMENTS_PER_STEP: usize = 100;

/// How many more orphaned segments a step marks. Tiering may be enabled again while the objects are deleted, and
/// local retention relies on every segment that is not marked.
const ORPHANS_MARKED_AHEAD: usize = 10_000;

/// The subject of the problem that failed deletions raise.
const SUBJECT: &str = "deletions";

/// How long that problem stays open without a new failure, beyond one task interval. By then another broker
/// has taken the work over.
const FAILURE_TIMEOUT_MS: i64 = 120_000;

const REMOTE_DELETIONS: LogSubject = LogSubject::per_ten_seconds("deleted remote segments", 50);

/// The reason for a deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    /// The leader no longer needs the segments.
    Retention,
    TopicDeleted,
    /// The topic's tiering is disabled. The confirmation of that lapses at this time.
    Disabled(Monotonic),
    /// A broker or `ottla remote strays` has written DELETE_SEGMENT_STARTED.
    Begun,
}

impl Reason {
    const fn text(self) -> &'static str {
        match self {
            Self::Retention => {
                "retention or DeleteRecords has passed them, or other segments hold them"
            }
            Self::TopicDeleted => "the topic was deleted",
            Self::Disabled(_) => "tiering was disabled with remote.log.delete.on.disable",
            Self::Begun => "their deletion had already begun",
        }
    }
}

type Segments = Vec<Arc<RemoteSegment>>;

/// The segments that a partition has yet to delete.
struct PendingDeletion {
    reason: Reason,
    segments: VecDeque<Arc<RemoteSegment>>,
}

/// One step of a partition's deletion.
struct Step {
    reason: Reason,
    /// The segments to mark and delete.
    segments: Segments,
    /// The later segments, which this step only marks.
    ahead: Segments,
}

/// When a partition's remaining segments are deleted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NextStep {
    /// As soon as a slot is free.
    Now,
    /// Only if the next round selects them again.
    NextRound,
}

impl PendingDeletion {
    fn take_step(&mut self) -> Step {
        let count = self.segments.len().min(SEGMENTS_PER_STEP);
        let segments = self.segments.drain(..count).collect();
        let ahead_max = if self.reason == Reason::Retention { 0 } else { ORPHANS_MARKED_AHEAD };
        let ahead = self.segments.iter().take(ahead_max).cloned().collect();
        Step { reason: self.reason, segments, ahead }
    }
}

/// The deletions of all partitions.
#[derive(Default)]
pub(super) struct Deletions {
    slots: Slots,
    pending: BTreeMap<PartitionKey, PendingDeletion>,
    failed_at: Option<Monotonic>,
}

impl Deletions {
    /// Returns the partitions whose deletion waits or runs.
    pub(super) fn partitions(&self) -> impl Iterator<Item = PartitionKey> {
        self.slots.members().iter().copied()
    }

    pub(super) fn includes(&self, key: PartitionKey) -> bool {
        self.slots.members().contains(&key)
    }
}

impl RemoteLogManager {
    /// Replaces the segments that a partition has yet to delete.
    pub(super) fn request_deletion(
        &self,
        key: PartitionKey,
        mut segments: Segments,
        reason: Reason,
    ) {
        segments.retain(|it| it.state != SegmentState::DeleteStarted || !self.is_kept(it));
        let mut deletions = self.deletions.lock();
        if segments.is_empty() {
            deletions.pending.remove(&key);
            return;
        }
        deletions.pending.insert(key, PendingDeletion { reason, segments: segments.into() });
        deletions.slots.request(key);
        drop(deletions);
        self.start_deletions();
    }

    /// Drops the deletions that a former leader has planned. The next leader may retain those segments.
    pub(super) fn cancel_retention(&self, key: PartitionKey) {
        let mut deletions = self.deletions.lock();
        if deletions.pending.get(&key).is_some_and(|pending| pending.reason == Reason::Retention) {
            deletions.pending.remove(&key);
        }
    }

    pub(super) fn expire_deletion_failure(&self) {
        let now = self.deps.runtime.monotonic();
        let timeout_ms = self.task_interval_ms();
        let is_old =
            |at: &mut Monotonic| now >= at.plus_millis(timeout_ms).plus_millis(FAILURE_TIMEOUT_MS);
        if self.deletions.lock().failed_at.take_if(is_old).is_some() {
            self.deps.problems.resolve(ProblemKind::Store, SUBJECT);
        }
    }

    fn start_deletions(&self) {
        let config = self.deps.cache.config();
        let limit = config.get(keys::REMOTE_LOG_MANAGER_EXPIRATION_THREAD_POOL_SIZE);
        let admitted = self.deletions.lock().slots.admit(limit);
        for key in admitted {
            let job =
                self.job("delete remote segments", Some(key), move |this| this.mark_next(key));
            self.deps.runtime.submit(job);
        }
    }

    /// Runs with a slot, which every path releases through [`Self::end_deletion`].
    fn mark_next(&self, key: PartitionKey) {
        let step = self.deletions.lock().pending.get_mut(&key).map(PendingDeletion::take_step);
        let (Some(Step { reason, segments, ahead }), Some(log)) = (step, self.loaded_log(key))
        else {
            return self.end_deletion(key, NextStep::NextRound);
        };
        if let Reason::Disabled(until) = reason
            && (self.deps.runtime.monotonic() >= until
                || self.evidence.lock().standing(key.topic_id) == Standing::InUse)
        {
            // Tiering may be enabled again, so the leader may rely on the remaining segments.
            return self.end_deletion(key, NextStep::NextRound);
        }
        // A copy that has finished since it was selected may be in use, so the next round decides again.
        let current = |old: &Arc<RemoteSegment>| {
            let states = [old.state, SegmentState::DeleteStarted];
            log.get(old.id).filter(|current| states.contains(&current.state))
        };
        let segments: Segments = segments.iter().filter_map(current).cloned().collect();
        let unmarked = segments.iter().chain(ahead.iter().filter_map(current));
        let unmarked = unmarked.filter(|segment| segment.state != SegmentState::DeleteStarted);
        let events: Vec<_> =
            unmarked.map(|segment| self.event(segment, SegmentState::DeleteStarted)).collect();
        if events.is_empty() {
            return self.delete_marked(key, segments, reason);
        }
        let then = self.callback(move |this, result: Result<(), String>| match result {
            Ok(()) => this.delete_marked(key, segments, reason),
            Err(cause) => this.deletion_failed(key, &segments, &cause),
        });
        self.deps.metadata.write(events, then);
    }

    fn delete_marked(&self, key: PartitionKey, mut segments: Segments, reason: Reason) {
        for segment in segments.extract_if(.., |it| self.is_kept(it)) {
            tracing::info!("keeping the objects of remote {segment} until the deletion delay ends");
        }
        let Some(first) = segments.first() else { return self.end_deletion(key, NextStep::Now) };
        self.stats.topic(&first.topic).delete_requests.add(segments.len() as u64);
        self.delete_from_store(segments.clone(), reason.text(), move |this, result| match result {
            Ok(()) => this.finish_deletion(key, segments),
            Err(cause) => this.deletion_failed(key, &segments, &cause),
        });
    }

    /// Deletes those objects of `segments` that this cluster owns. No other function deletes a segment's objects.
    pub(super) fn delete_from_store(
        &self,
        mut segments: Segments,
        reason: &'static str,
        then: impl FnOnce(&Self, Result<(), String>) + Send + 'static,
    ) {
        segments.retain(|segment| !SegmentFlags::of(segment).is_borrowed && !self.is_kept(segment));
        if segments.is_empty() {
            return then(self, Ok(()));
        }
        self.identity.verify(self.callback(move |this, found: Result<Identity, String>| {
            match found {
                Ok(identity) => {
                    segments.retain(|segment| identity.owns(segment.partition.topic_id))
                }
                Err(cause) => return then(this, Err(cause)),
            }
            let keys = segments.iter().flat_map(|segment| this.layout.keys(segment)).collect();
            this.deps.store.delete(
                keys,
                this.callback(move |this, result: Result<(), StoreError>| {
                    if let Err(error) = result {
                        return then(this, Err(error.with_remedy()));
                    }
                    let limits = this.deps.cache.log_limits();
                    let now = this.deps.runtime.monotonic();
                    for segment in &segments {
                        let is_abandoned = segment.state == SegmentState::CopyStarted;
                        let reason = if is_abandoned { "their copy was abandoned" } else { reason };
                        let is_allowed = limits.allows(REMOTE_DELETIONS, &segment.topic, now);
                        info_if!(is_allowed, "deleted the objects of remote {segment}: {reason}");
                    }
                    // A deletion also succeeds in a store that was unmounted since the first check.
                    let verified = |this: &Self, found: Result<_, _>| then(this, found.map(drop));
                    this.identity.verify(this.callback(verified));
                }),
            );
        }));
    }

    fn finish_deletion(&self, key: PartitionKey, segments: Segments) {
        let finish =
            |segment: &Arc<RemoteSegment>| self.event(segment, SegmentState::DeleteFinished);
        let events = segments.iter().map(finish).collect();
        let then = self.callback(move |this, result: Result<(), String>| match result {
            Ok(()) => {
                for segment in &segments {
                    this.deps.problems.resolve(ProblemKind::Object, &segment.id.to_string());
                }
                this.deletions.lock().failed_at = None;
                this.deps.problems.resolve(ProblemKind::Store, SUBJECT);
                this.end_deletion(key, NextStep::Now);
            }
            Err(cause) => this.deletion_failed(key, &segments, &cause),
        });
        self.deps.metadata.write(events, then);
    }

    fn deletion_failed(&self, key: PartitionKey, segments: &Segments, cause: &str) {
        if let Some(first) = segments.first() {
            self.stats.topic(&first.topic).delete_errors.add(segments.len() as u64);
            self.deletions.lock().failed_at = Some(self.deps.runtime.monotonic());
            self.deps.problems.report(ProblemKind::Store, SUBJECT, || {
                format!("failed to delete remote {first}: {cause}. The deletion is retried")
            });
        }
        self.end_deletion(key, NextStep::NextRound);
    }

    /// Releases the slot.
    fn end_deletion(&self, key: PartitionKey, next_step: NextStep) {
        let mut deletions = self.deletions.lock();
        deletions.slots.release(key);
        let has_more =
            deletions.pending.get(&key).is_some_and(|pending| !pending.segments.is_empty());
        if next_step == NextStep::Now && has_more {
            deletions.slots.request(key);
        } else {
            deletions.pending.remove(&key);
        }
        drop(deletions);
        self.start_deletions();
    }
}
