//! Checks that a segment is in this broker's store before local retention relies on it.
//!
//! The metadata alone does not show that: the broker that copied the segment may have had another store. A segment
//! is checked after its copy, and again when it exceeds the local retention, which may be days later.
//!
//! A check reads the manifest, and the last byte of the records and of the indexes. If an object is missing or
//! truncated, the leader copies the segment again. It also does so, twice, if the object is denied while the
//! store's identity is readable.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ottla_protocol::Uuid;
use ottla_protocol::ids::{Monotonic, Offset};
use ottla_replication::PartitionKey;

use super::RemoteLogManager;
use super::slots::Slots;
use crate::layout::Probe;
use crate::{Lineage, ProblemKind, RemoteLog, RemoteSegment, StoreError, StoreErrorKind};

/// The most reads that run at once.
const READS_MAX: i32 = 10;
/// How long a read must fail before it counts. The metadata may lag behind the deletion of an object.
const CONFIRM_DELAY_MS: i64 = 5000;
/// How many copies of a segment may be denied before the permissions count as the cause.
const DENIED_COPIES_MAX: usize = 3;

/// The checks of all replicas.
#[derive(Default)]
pub(super) struct Presence {
    slots: Slots,
    replicas: BTreeMap<PartitionKey, Checks>,
}

/// The checks of the remote segments that hold one replica's local records.
#[derive(Default)]
struct Checks {
    found: BTreeMap<Uuid, Found>,
    failed: BTreeMap<Uuid, Failure>,
    queue: VecDeque<Arc<RemoteSegment>>,
    /// Whether a segment was found since the queue was filled.
    has_progressed: bool,
}

/// When a segment was last found in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Found {
    /// While the local retention still kept its records.
    Earlier,
    /// Since then. Only this allows deleting the local records.
    Recently,
}

struct Failure {
    error: StoreError,
    since: Monotonic,
    is_confirmed: bool,
}

impl Presence {
    pub(super) fn found(&self, key: PartitionKey) -> BTreeMap<Uuid, Found> {
        self.replicas.get(&key).map(|checks| checks.found.clone()).unwrap_or_default()
    }

    /// Removes the segments that the store lacks, so that a leader copies their records again.
    pub(super) fn without_missing(&self, key: PartitionKey, mut remote: RemoteLog) -> RemoteLog {
        for (id, failure) in self.replicas.get(&key).into_iter().flat_map(|checks| &checks.failed) {
            if failure.is_confirmed && failure.error.kind == StoreErrorKind::NotFound {
                remote.remove(*id);
            }
        }
        remote
    }
}

impl Checks {
    /// Drops the results that are no longer needed, and returns the unverified segments from `verified_end` on.
    /// The records below `expired_end` exceed the local retention.
    fn update(
        &mut self,
        remote: &RemoteLog,
        lineage: &Lineage,
        verified_end: Offset,
        expired_end: Offset,
    ) -> VecDeque<Arc<RemoteSegment>> {
        let is_local =
            |id: &Uuid| remote.get(*id).is_some_and(|segment| segment.end >= lineage.local_start);
        let is_expired =
            |segment: &RemoteSegment| segment.start.max(lineage.local_start) < expired_end;
        self.found.retain(|id, found| {
            if !remote.get(*id).is_some_and(|segment| is_expired(segment)) {
                *found = Found::Earlier;
            }
            is_local(id)
        });
        self.failed.retain(|id, _| is_local(id));
        let is_unverified = |segment: &RemoteSegment| {
            self.found
                .get(&segment.id)
                .is_none_or(|found| *found == Found::Earlier && is_expired(segment))
        };
        let later = remote.finished_from(verified_end);
        later
            .filter(|segment| is_unverified(segment) && lineage.contains(segment))
            .cloned()
            .collect()
    }

    fn record(&mut self, id: Uuid, error: Option<StoreError>, now: Monotonic) {
        let earlier = self.failed.remove(&id);
        let Some(error) = error else {
            self.has_progressed |= self.found.insert(id, Found::Recently) != Some(Found::Recently);
            return;
        };
        match error.kind {
            StoreErrorKind::NotFound => _ = self.found.remove(&id),
            // Any other error is likely to affect the remaining reads too, so they wait for the next check.
            _ => self.queue.clear(),
        }
        let since = earlier.filter(|it| it.error.kind == error.kind).map_or(now, |it| it.since);
        self.failed.insert(
            id,
            Failure { error, since, is_confirmed: now >= since.plus_millis(CONFIRM_DELAY_MS) },
        );
    }
}

impl RemoteLogManager {
    /// Queues the reads that a replica's local retention waits for, and reports those that keep failing.
    pub(super) fn check_presence(
        &self,
        key: PartitionKey,
        remote: &RemoteLog,
        lineage: &Lineage,
        verified_end: Offset,
        expired_end: Offset,
    ) {
        let mut presence = self.presence.lock();
        let Presence { slots, replicas } = &mut *presence;
        let checks = replicas.entry(key).or_default();
        let unverified = checks.update(remote, lineage, verified_end, expired_end);
        let failure =
            |segment: &RemoteSegment| checks.failed.get(&segment.id).filter(|it| it.is_confirmed);
        match unverified.iter().find_map(|segment| Some((segment, failure(segment)?))) {
            Some((segment, failure)) => {
                self.deps.problems.report(ProblemKind::Store, &subject(key), || {
                    self.describe_failure(segment, &failure.error)
                })
            }
            None => self.deps.problems.resolve(ProblemKind::Store, &subject(key)),
        }
        if !unverified.is_empty() && !slots.members().contains(&key) {
            checks.queue = unverified;
            slots.request(key);
        }
        drop(presence);
        self.start_reads();
    }

    /// Drops the checks of the replicas that are no longer tiered.
    pub(super) fn expire_presence(&self) {
        let tiered: BTreeSet<_> = self.replicas.lock().keys().copied().collect();
        self.presence.lock().replicas.retain(|key, _| {
            if !tiered.contains(key) {
                self.deps.problems.resolve(ProblemKind::Store, &subject(*key));
            }
            tiered.contains(key)
        });
    }

    fn start_reads(&self) {
        let admitted = self.presence.lock().slots.admit(READS_MAX);
        for key in admitted {
            self.deps.runtime.submit(
                self.job("look for copied segments", None, move |this| this.read_next(key)),
            );
        }
    }

    /// Runs with a slot, which it releases at the end of the queue.
    fn read_next(&self, key: PartitionKey) {
        let mut presence = self.presence.lock();
        let Some(segment) =
            presence.replicas.get_mut(&key).and_then(|checks| checks.queue.pop_front())
        else {
            let has_progressed = presence
                .replicas
                .get_mut(&key)
                .is_some_and(|checks| std::mem::take(&mut checks.has_progressed));
            presence.slots.release(key);
            drop(presence);
            if has_progressed {
                self.queue_check(key, 0);
            }
            return self.start_reads();
        };
        drop(presence);
        let (id, end) = (segment.id, segment.end);
        let record = self.callback(move |this, error: Option<StoreError>| {
            if let Some(checks) = this.presence.lock().replicas.get_mut(&key) {
                checks.record(id, error, this.deps.runtime.monotonic());
            }
            this.read_next(key);
        });
        let then = self.callback(move |this, result: Result<(), StoreError>| {
            let copies =
                || this.remote_log(key).finished_from(end).take_while(|it| it.end == end).count();
            match result {
                // S3 denies the read of a missing object unless the user may list the bucket.
                Err(error)
                    if error.kind == StoreErrorKind::Denied && copies() < DENIED_COPIES_MAX =>
                {
                    this.identity.verify(Box::new(move |identity| {
                        let kind = identity.map_or(error.kind, |_| StoreErrorKind::NotFound);
                        record(Some(StoreError { kind, ..error }));
                    }));
                }
                result => record(result.err()),
            }
        });
        self.layout.probe(&self.deps.store, &segment, Probe::LastByte, then);
    }

    fn describe_failure(&self, segment: &RemoteSegment, error: &StoreError) -> String {
        let remedy = match error.kind {
            StoreErrorKind::NotFound => {
                "all brokers must use the same store and prefix, also after a restart. Correct \
                 ottla.remote.storage.url, or copy the objects there"
            }
            _ => error.remedy(),
        };
        format!(
            "failed to read {segment}, which broker {} copied, from remote storage {}: {error}; \
             {remedy}. Local retention keeps its records",
            segment.broker,
            self.deps.store.location()
        )
    }
}

fn subject(key: PartitionKey) -> String {
    format!("copies of {}-{}", key.topic_id, key.index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{finished, lineage, segment};

    #[test]
    fn a_segment_is_checked_again_when_it_exceeds_the_local_retention() {
        let (segment, lineage) = (segment(0, 9, &[(0, 0)]), lineage(&[(0, 0)], [0, 0, 20]));
        let remote = finished([segment.clone()]);
        for (kind, expected) in [
            (None, Some(Found::Recently)),
            (Some(StoreErrorKind::Unavailable), Some(Found::Earlier)),
            (Some(StoreErrorKind::NoBucket), Some(Found::Earlier)),
            (Some(StoreErrorKind::NotFound), None),
        ] {
            let mut checks = Checks::default();
            checks.record(segment.id, None, Monotonic(0));
            assert_eq!(checks.update(&remote, &lineage, Offset(0), Offset(0)).len(), 0);
            assert_eq!(checks.update(&remote, &lineage, Offset(0), Offset(10)).len(), 1);
            let error = kind.map(|kind| StoreError { kind, message: String::new() });
            checks.record(segment.id, error, Monotonic(0));
            assert_eq!(checks.found.get(&segment.id).copied(), expected, "{kind:?}");
        }
    }

    #[test]
    fn only_a_segment_that_stays_missing_is_copied_again() {
        let (segment, lineage) = (segment(0, 9, &[(0, 0)]), lineage(&[(0, 0)], [0, 0, 20]));
        let (key, mut presence) = (segment.partition, Presence::default());
        let (down, missing) = (Some(StoreErrorKind::Unavailable), Some(StoreErrorKind::NotFound));
        for (seconds, kind, uncopied) in
            [(0, down, 10), (9, down, 10), (10, missing, 10), (15, missing, 0), (16, None, 10)]
        {
            let error = kind.map(|kind| StoreError { kind, message: String::new() });
            presence.replicas.entry(key).or_default().record(
                segment.id,
                error,
                Monotonic(0).plus_millis(seconds * 1000),
            );
            let remote = presence.without_missing(key, finished([segment.clone()]));
            assert_eq!(remote.first_uncopied(&lineage), Offset(uncopied), "at {seconds} s");
            assert_eq!(presence.found(key).is_empty(), kind.is_some(), "at {seconds} s");
        }
    }
}
