//! Checks that the store still has the segments that are only remote, before a consumer needs them.
//!
//! The partitions that this broker leads take turns, each from its newest segment to its oldest. A store that was
//! copied too early lacks the newest ones, so a new leader notices that first. The next passes begin only
//! when all have ended, so that small partitions do not delay a large one.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use ottla_locks::Mutex;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Monotonic, Offset};
use ottla_replication::PartitionKey;
use ottla_runtime::Scheduler;

use crate::layout::{Layout, Probe, SegmentFlags};
use crate::{
    Lineage, ObjectStore, ProblemKind, Problems, RemoteJob, RemoteLog, RemoteSegment, SegmentState,
    StoreError, StoreErrorKind,
};

/// The pause after each check, which bounds the request rate.
const PAUSE_MS: i64 = 500;
/// How soon a failed check is repeated.
const RETRY_MS: i64 = 3000;
/// The most failed checks that are repeated. The passes wait while there are this many.
const SUSPECTS_MAX: usize = 50;
/// The position before a pass has checked its first segment.
const NEWEST: (Offset, Uuid) = (Offset(i64::MAX), Uuid::ZERO);

/// Tells whether a segment that has been missing since a time is lost, rather than deleted or unmounted.
type IsLost = Box<dyn Fn(&RemoteSegment, Monotonic) -> bool + Send + Sync>;

pub(crate) struct ScrubDeps {
    pub(crate) runtime: Arc<dyn Scheduler<RemoteJob>>,
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) layout: Layout,
    pub(crate) problems: Arc<Problems>,
    /// The time between the starts of a partition's passes; 0 disables them.
    pub(crate) interval_ms: i64,
    pub(crate) is_lost: IsLost,
}

pub(crate) struct Scrub {
    deps: ScrubDeps,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    passes: BTreeMap<PartitionKey, Pass>,
    /// The earliest start of the next passes.
    next_at: Monotonic,
    /// The partition that had the last turn.
    last: Option<PartitionKey>,
    suspects: BTreeMap<Uuid, Suspect>,
    /// Suspects get every second check, so that neither they nor the passes starve.
    prefers_suspect: bool,
    /// Whether a check or its pause is in progress.
    is_running: bool,
}

struct Pass {
    log: RemoteLog,
    lineage: Lineage,
    /// The end offset and id of the last checked segment; `None` between passes.
    position: Option<(Offset, Uuid)>,
    /// Whether the partition has joined since the passes began. Frequent leader changes must not postpone the next.
    is_new: bool,
}

struct Suspect {
    segment: Arc<RemoteSegment>,
    missing_since: Option<Monotonic>,
    retry_at: Monotonic,
}

impl Scrub {
    pub(crate) fn new(deps: ScrubDeps) -> Arc<Self> {
        Arc::new(Self { deps, state: Mutex::default() })
    }

    /// Updates a partition that this broker leads, and resumes the checks. Call it in every task interval.
    pub(crate) fn track(self: &Arc<Self>, key: PartitionKey, log: RemoteLog, lineage: Lineage) {
        if self.deps.interval_ms == 0 {
            return;
        }
        let mut state = self.state.lock();
        if state.passes.is_empty() {
            state.next_at = self.deps.runtime.monotonic().plus_millis(self.deps.interval_ms);
        }
        let (position, is_new) =
            state.passes.get(&key).map_or((Some(NEWEST), true), |it| (it.position, it.is_new));
        state.passes.insert(key, Pass { log, lineage, position, is_new });
        let was_running = std::mem::replace(&mut state.is_running, true);
        if !was_running {
            drop(state);
            self.pause();
        }
    }

    pub(crate) fn untrack(&self, key: PartitionKey) {
        self.state.lock().passes.remove(&key);
    }

    pub(crate) fn close(&self) {
        self.state.lock().passes.clear();
    }

    /// Checks segments ahead of their turn.
    pub(crate) fn suspect(&self, segments: Vec<Arc<RemoteSegment>>) {
        let mut state = self.state.lock();
        for segment in segments {
            if state.suspects.len() < SUSPECTS_MAX && state.passes.contains_key(&segment.partition)
            {
                state.suspect(segment);
            }
        }
    }

    /// Schedules the next check after [`PAUSE_MS`].
    fn pause(self: &Arc<Self>) {
        let this = Arc::downgrade(self);
        let check = move || this.upgrade().iter().for_each(Self::check_next);
        self.deps
            .runtime
            .submit_after(PAUSE_MS, RemoteJob::new("check a remote segment", None, check));
    }

    fn check_next(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let State { passes, suspects, .. } = &mut *state;
        suspects.retain(|id, Suspect { segment, .. }| {
            let pass = passes.get(&segment.partition);
            let is_needed =
                pass.is_some_and(|pass| pass.log.get(*id).is_some_and(|it| pass.needs(it)));
            if !is_needed {
                self.deps.problems.resolve(ProblemKind::Object, &subject(*id));
            }
            is_needed
        });
        let next = state.next(self.deps.runtime.monotonic(), self.deps.interval_ms);
        state.is_running = next.is_some() || !state.suspects.is_empty();
        if !state.is_running {
            return;
        }
        drop(state);
        let Some(segment) = next else { return self.pause() };
        let (this, checked) = (Arc::downgrade(self), Arc::clone(&segment));
        let then = move |result| {
            if let Some(this) = this.upgrade() {
                this.record(&checked, result);
                this.pause();
            }
        };
        self.deps.layout.probe(&self.deps.store, &segment, Probe::Size, Box::new(then));
    }

    fn record(&self, segment: &Arc<RemoteSegment>, result: Result<(), StoreError>) {
        let (now, mut state) = (self.deps.runtime.monotonic(), self.state.lock());
        let Err(error) = result else {
            state.suspects.remove(&segment.id);
            return self.deps.problems.resolve(ProblemKind::Object, &subject(segment.id));
        };
        // S3 denies the read of a missing object unless the user may list the bucket.
        let may_be_missing =
            matches!(error.kind, StoreErrorKind::NotFound | StoreErrorKind::Denied);
        let suspect = state.suspect(Arc::clone(segment));
        let since = may_be_missing.then(|| suspect.missing_since.unwrap_or(now));
        (suspect.missing_since, suspect.retry_at) = (since, now.plus_millis(RETRY_MS));
        drop(state);
        if since.is_some_and(|since| (self.deps.is_lost)(segment, since)) {
            self.deps.problems.report(ProblemKind::Object, &subject(segment.id), || {
                format!(
                    "consumers cannot read remote {segment}, which is not on the local disk: {error}. \
                     Copy its objects from the previous store or a backup of the bucket; `ottla remote \
                     verify` lists all that are missing"
                )
            });
        }
    }
}

impl State {
    fn suspect(&mut self, segment: Arc<RemoteSegment>) -> &mut Suspect {
        let entry = self.suspects.entry(segment.id);
        entry.or_insert(Suspect { segment, missing_since: None, retry_at: Monotonic(0) })
    }

    fn next(&mut self, now: Monotonic, interval_ms: i64) -> Option<Arc<RemoteSegment>> {
        let due =
            self.suspects.values().filter(|it| it.retry_at <= now).min_by_key(|it| it.retry_at);
        let suspect = due.map(|it| Arc::clone(&it.segment));
        self.prefers_suspect = !self.prefers_suspect;
        if self.suspects.len() >= SUSPECTS_MAX || (self.prefers_suspect && suspect.is_some()) {
            return suspect;
        }
        if now >= self.next_at
            && self.passes.values().all(|pass| pass.is_new || pass.position.is_none())
        {
            self.next_at = now.plus_millis(interval_ms);
            for pass in self.passes.values_mut() {
                (pass.position, pass.is_new) = (pass.position.or(Some(NEWEST)), false);
            }
        }
        let later = (self.last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let next = self.passes.range_mut(later).find_map(|(_, pass)| pass.advance());
        let next = next.or_else(|| self.passes.values_mut().find_map(Pass::advance));
        self.last = next.as_ref().map(|segment| segment.partition);
        next.or(suspect)
    }
}

impl Pass {
    fn advance(&mut self) -> Option<Arc<RemoteSegment>> {
        let next = self.log.segments_before(self.position?).find(|it| self.needs(it)).cloned();
        self.position = next.as_ref().map(|segment| (segment.end, segment.id));
        next
    }

    /// Whether consumers depend on a segment. The owner of a borrowed one may delete it at any time.
    fn needs(&self, segment: &RemoteSegment) -> bool {
        let first = segment.start.max(self.lineage.log_start);
        let held_end = |it: &RemoteSegment| Some(self.lineage.shared_end(it)?.0 + 1);
        segment.state == SegmentState::CopyFinished
            && first < self.lineage.local_start
            && held_end(segment)
                .is_some_and(|end| !self.log.is_replaced(segment, first.0..end, held_end))
            && !SegmentFlags::of(segment).is_borrowed
    }
}

fn subject(segment_id: Uuid) -> String {
    format!("objects of {segment_id}")
}

#[cfg(test)]
mod tests {
    use ottla_config::RemoteStorageConfig;

    use super::*;
    use crate::fixtures::{finished, lineage, manifest, segment};
    use crate::test_host::Host;
    use crate::test_store::TestStore;

    #[test]
    fn small_partitions_do_not_delay_a_large_one() {
        let mut state = State::default();
        for (count, index) in [30, 1, 1, 1, 1].into_iter().zip(0..) {
            let partition = PartitionKey {
                topic_id: Uuid::ZERO,
                index: ottla_protocol::ids::PartitionIndex(index),
            };
            let log = finished(Vec::from_iter(
                (0..count).map(|at| RemoteSegment { partition, ..segment(at, at, &[(0, at)]) }),
            ));
            state.passes.insert(
                partition,
                Pass {
                    log,
                    lineage: lineage(&[(0, 0)], [0, 30, 30]),
                    position: None,
                    is_new: false,
                },
            );
        }
        let checked =
            (0..34).filter_map(|at| state.next(Monotonic(0).plus_millis(at * PAUSE_MS), 1000));
        assert_eq!(checked.filter(|it| it.partition.index.0 == 0).count(), 30);
    }

    #[test]
    fn a_lost_segment_is_reported_within_the_interval_at_a_bounded_rate() {
        let (host, store, problems) = <(Arc<Host>, Arc<TestStore>, Arc<Problems>)>::default();
        let layout = Layout::new(&RemoteStorageConfig::directory("/".into()));
        let segments: Vec<_> =
            (0..40).map(|at| segment(at * 10, at * 10 + 9, &[(0, at * 10)])).collect();
        let upload = |it: &RemoteSegment| {
            let objects = [vec![0; 100], vec![0; 8], manifest(it)].map(Into::into);
            store.objects.lock().extend(layout.keys(it).into_iter().zip(objects));
        };
        // The first segment is below the log start offset, and the last is local.
        segments[1..38].iter().for_each(upload);
        let scrub = Scrub::new(ScrubDeps {
            runtime: host.clone(),
            store: store.clone(),
            layout: layout.clone(),
            problems: problems.clone(),
            interval_ms: 60_000,
            is_lost: Box::new(|_, _| true),
        });
        let run = |seconds: usize| {
            for _ in 0..seconds * 10 {
                scrub.track(
                    segments[0].partition,
                    finished(segments.clone()),
                    lineage(&[(0, 10)], [10, 390, 400]),
                );
                host.advance(100);
                host.run_due();
                while store.run_queued() > 0 {}
            }
            let requests = std::mem::take(&mut *store.gets.lock()).len();
            assert!(requests <= 6 * seconds, "{requests} requests in {seconds} s");
            (Vec::from_iter(problems.of(ProblemKind::Object).into_keys()), requests)
        };
        assert_eq!(run(1).0, [subject(segments[38].id)], "the newest comes first");
        upload(&segments[38]);
        assert_eq!(run(29), (vec![], 37 * 3));
        store.objects.lock().insert(layout.keys(&segments[1]).remove(0), vec![0; 99].into());
        assert_eq!(run(25), (vec![], 0));
        assert_eq!(run(30).0, [subject(segments[1].id)]);
        scrub.untrack(segments[0].partition);
        host.advance(PAUSE_MS);
        host.run_due();
        assert!(problems.of(ProblemKind::Object).is_empty());
    }
}
