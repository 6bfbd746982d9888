//! Checks that the store works, and that it is the one that holds the segments.
//!
//! The metadata does not name the store. Local retention therefore relies on a writer's segments only once this
//! process has read one of its objects. Copying does not wait for that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::ids::{BrokerId, Monotonic, Offset, Timestamp};
use ottla_replication::PartitionKey;

use super::{RemoteDeps, RemoteLogManager};
use crate::layout::Object;
use crate::{
    Lineage, ProblemKind, RemoteLog, RemoteSegment, SegmentState, StoreError, StoreErrorKind,
};

/// The shortest interval between two checks of the bucket and the credentials.
const STORE_CHECK_INTERVAL_MS: i64 = 5000;

/// How long after a failed read it is reported. The metadata may lag behind the deletion of an object.
const REPORT_DELAY_MS: i64 = 5000;

/// The state of both checks.
pub(super) struct StoreCheck {
    /// When the bucket is checked next; never while a check runs.
    check_at: Monotonic,
    writers: Writers,
    /// The unverified writers that replicas wait for.
    probes: BTreeMap<Writer, Probe>,
}

/// The writers whose objects are in this broker's store.
#[derive(Clone)]
pub(super) struct Writers {
    this_broker: BrokerId,
    started: Timestamp,
    verified: BTreeSet<Writer>,
}

/// The segments of unverified writers that a replica would rely on.
#[derive(Default)]
pub(super) struct Unverified {
    /// The newest and the oldest segment of each writer.
    samples: BTreeMap<Writer, Samples>,
}

/// The broker that uploaded a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Writer {
    broker: BrokerId,
    /// This broker may have had another store before it restarted, so that counts as another writer.
    is_this_process: bool,
}

type Samples = [Arc<RemoteSegment>; 2];

/// The attempts to read an object of one writer.
#[derive(Default)]
struct Probe {
    waiting: BTreeMap<PartitionKey, Samples>,
    attempts: usize,
    /// The earliest time of the next attempt; never while one runs.
    retry_at: Monotonic,
    reported: Option<StoreErrorKind>,
}

impl StoreCheck {
    pub(super) fn new(this_broker: BrokerId, started: Timestamp) -> Self {
        let writers = Writers { this_broker, started, verified: BTreeSet::new() };
        Self { check_at: Monotonic::default(), writers, probes: BTreeMap::new() }
    }
}

impl Writers {
    /// Lowers `uncopied` to the first local offset that a segment of an unverified writer holds.
    pub(super) fn limit(
        &self,
        remote: &RemoteLog,
        lineage: &Lineage,
        uncopied: Offset,
    ) -> (Offset, Unverified) {
        let (mut limit, mut unverified) = (uncopied, Unverified::default());
        for segment in remote.finished_from(lineage.local_start).take_while(|s| s.end < uncopied) {
            let writer = self.writer_of(segment);
            if self.verified.contains(&writer) || !lineage.contains(segment) {
                continue;
            }
            limit = limit.min(segment.start.max(lineage.local_start));
            let first = || [Arc::clone(segment), Arc::clone(segment)];
            let [newest, _] = unverified.samples.entry(writer).or_insert_with(first);
            *newest = Arc::clone(segment);
        }
        (limit, unverified)
    }

    /// The latest event of a finished segment is the confirmation, which its uploader wrote.
    fn writer_of(&self, finished: &RemoteSegment) -> Writer {
        let broker = finished.broker;
        let is_this_process = broker == self.this_broker && finished.event_time >= self.started;
        Writer { broker, is_this_process }
    }
}

impl Writer {
    fn subject(self) -> String {
        let suffix = if self.is_this_process { " since it started" } else { "" };
        format!("segments of broker {}{suffix}", self.broker)
    }
}

impl Probe {
    /// Begins an attempt if one is due. Attempts take turns among the objects, so that a lost one blocks nothing.
    fn begin(&mut self, now: Monotonic) -> Option<(Arc<RemoteSegment>, Object)> {
        if now < self.retry_at {
            return None;
        }
        let turn = (self.attempts / 2).checked_rem(2 * self.waiting.len())?;
        let segment = Arc::clone(self.waiting.values().flatten().nth(turn)?);
        let object = if self.attempts & 1 == 0 { Object::Manifest } else { Object::Log };
        self.attempts = self.attempts.wrapping_add(1);
        self.retry_at = Monotonic::NEVER;
        Some((segment, object))
    }
}

impl RemoteLogManager {
    /// Finds a missing bucket or wrong credentials before the first segment is due.
    pub(super) fn check_store(&self) {
        {
            let mut check = self.store_check.lock();
            if self.deps.runtime.monotonic() < check.check_at {
                return;
            }
            check.check_at = Monotonic::NEVER;
        }
        self.deps.store.check(self.callback(|manager, result: Result<(), StoreError>| {
            let RemoteDeps { store, problems, runtime, .. } = &manager.deps;
            let location = store.location();
            match result {
                Ok(()) => problems.resolve(ProblemKind::Store, location),
                Err(error) => problems.report(ProblemKind::Store, location, || {
                    format!(
                        "remote storage {location} is unusable: {error}; {}. Segments stay on the local \
                         disk until they are copied",
                        error.remedy()
                    )
                }),
            }
            let check_at = runtime.monotonic().plus_millis(STORE_CHECK_INTERVAL_MS);
            manager.store_check.lock().check_at = check_at;
        }));
    }

    /// Returns a snapshot of the verified writers.
    pub(super) fn writers(&self) -> Writers {
        self.store_check.lock().writers.clone()
    }

    /// Records that this process has stored a segment.
    pub(super) fn verify_own_uploads(&self) {
        self.on_verified(Writer { broker: self.deps.cache.node_id(), is_this_process: true });
    }

    /// Replaces the writers that a replica waits for, and reads an object of each if an attempt is due.
    pub(super) fn verify_writers(&self, key: PartitionKey, unverified: Unverified) {
        let now = self.deps.runtime.monotonic();
        let (mut reads, mut is_outdated) = (Vec::new(), false);
        let mut check = self.store_check.lock();
        for probe in check.probes.values_mut() {
            probe.waiting.remove(&key);
        }
        for (writer, samples) in unverified.samples {
            if check.writers.verified.contains(&writer) {
                is_outdated = true;
                continue;
            }
            let probe = check.probes.entry(writer).or_default();
            probe.waiting.insert(key, samples);
            reads.extend(probe.begin(now).map(|(segment, object)| (writer, segment, object)));
        }
        drop(check);
        if is_outdated {
            self.queue_check(key, 0);
        }
        for (writer, segment, object) in reads {
            let name = self.layout.key(&segment, object);
            let then = self.callback(move |this, result: Result<Bytes, StoreError>| match result {
                Ok(_) => this.on_verified(writer),
                Err(error) => this.on_probe_failed(writer, segment, error),
            });
            self.deps.store.get(name, Some(0..1), then);
        }
    }

    /// Forgets the writers that no replica waits for any more, and resolves their problems.
    pub(super) fn expire_probes(&self) {
        let replicas: BTreeSet<_> = self.replicas.lock().keys().copied().collect();
        self.store_check.lock().probes.retain(|writer, probe| {
            probe.waiting.retain(|key, _| replicas.contains(key));
            let is_needed = !probe.waiting.is_empty() || probe.retry_at == Monotonic::NEVER;
            if !is_needed {
                self.deps.problems.resolve(ProblemKind::Store, &writer.subject());
            }
            is_needed
        });
    }

    fn on_verified(&self, writer: Writer) {
        let mut check = self.store_check.lock();
        check.writers.verified.insert(writer);
        let Some(probe) = check.probes.remove(&writer) else { return };
        drop(check);
        self.deps.problems.resolve(ProblemKind::Store, &writer.subject());
        probe.waiting.into_keys().for_each(|key| self.queue_check(key, 0));
    }

    fn on_probe_failed(&self, writer: Writer, segment: Arc<RemoteSegment>, error: StoreError) {
        // The next round retries, but not the other replicas of this round.
        let retry_at = self.deps.runtime.monotonic().plus_millis(self.task_interval_ms() / 2);
        if let Some(probe) = self.store_check.lock().probes.get_mut(&writer) {
            probe.retry_at = retry_at;
        }
        let report = move |this: &Self| this.report_probe(writer, &segment, &error);
        let job = self.job("report an unreadable segment", None, report);
        self.deps.runtime.submit_after(REPORT_DELAY_MS, job);
    }

    fn report_probe(&self, writer: Writer, segment: &RemoteSegment, error: &StoreError) {
        let log = self.loaded_log(segment.partition);
        let state = log.and_then(|log| log.get(segment.id).map(|known| known.state));
        if state != Some(SegmentState::CopyFinished) {
            return;
        }
        let remedy = match error.kind {
            StoreErrorKind::NotFound => {
                "all brokers must use the same store and prefix, also after a restart. Correct \
                 ottla.remote.storage.url, or copy the objects there"
            }
            _ => error.remedy(),
        };
        let (problems, subject) = (&self.deps.problems, writer.subject());
        // Report under the lock, so that a concurrent success resolves the problem afterwards.
        let mut check = self.store_check.lock();
        let Some(probe) = check.probes.get_mut(&writer) else { return };
        if probe.reported.replace(error.kind) != Some(error.kind) {
            problems.resolve(ProblemKind::Store, &subject);
        }
        problems.report(ProblemKind::Store, &subject, || {
            format!(
                "failed to read {segment}, which broker {} copied, from remote storage {}: {error}; \
                 {remedy}. Local retention keeps the segments until such a read succeeds",
                writer.broker,
                self.deps.store.location()
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{finished, lineage, segment};

    /// Returns consecutive segments of ten offsets, given the broker and the time of each confirmation.
    fn written_by(writers: &[(i32, i64)]) -> RemoteLog {
        finished(writers.iter().zip(0_i64..).map(|(&(broker, time), at)| RemoteSegment {
            broker: BrokerId(broker),
            event_time: Timestamp(time),
            ..segment(10 * at, 10 * at + 9, &[(0, 10 * at)])
        }))
    }

    #[test]
    fn local_retention_stops_at_the_first_segment_of_an_unverified_writer() {
        let remote = written_by(&[(2, 0), (1, 50), (1, 150), (3, 200)]);
        let lineage = lineage(&[(0, 0)], [0, 5, 50]);
        let mut writers = StoreCheck::new(BrokerId(1), Timestamp(100)).writers;
        for (broker, is_this_process, expected) in
            [(1, true, 5), (2, false, 10), (1, false, 30), (3, false, 40)]
        {
            writers.verified.insert(Writer { broker: BrokerId(broker), is_this_process });
            let (limit, _) = writers.limit(&remote, &lineage, remote.first_uncopied(&lineage));
            assert_eq!(limit, Offset(expected), "after {:?}", writers.verified);
        }
    }

    #[test]
    fn attempts_run_one_at_a_time_and_begin_with_the_newest_segment() {
        let remote = written_by(&[(2, 0), (2, 0), (2, 0)]);
        let writers = StoreCheck::new(BrokerId(1), Timestamp(100)).writers;
        let (_, unverified) = writers.limit(&remote, &lineage(&[(0, 0)], [0, 0, 40]), Offset(30));
        let mut probe = Probe::default();
        assert_eq!(probe.begin(Monotonic(0)), None);
        for samples in unverified.samples.into_values() {
            probe.waiting.insert(samples[0].partition, samples);
        }
        let (manifest, log) = (Object::Manifest, Object::Log);
        for expected in [(20, manifest), (20, log), (0, manifest), (0, log), (20, manifest)] {
            let (segment, object) = probe.begin(Monotonic(0)).unwrap();
            assert_eq!((segment.start.0, object), expected);
            assert_eq!(probe.begin(Monotonic(1)), None);
            probe.retry_at = Monotonic(0);
        }
    }
}
