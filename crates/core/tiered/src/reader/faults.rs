//! The failed downloads and corrupt batches, with their backoff and their health issues.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::Uuid;
use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::ids::Monotonic;

use super::error::{RemoteReadError, Stop};
use super::part::{Key, Part};
use crate::{ProblemKind, Problems, RemoteSegment};

const BACKOFF: ExponentialBackoff = ExponentialBackoff::from_millis(100, 4000);
/// How long readers wait for a possibly deleted object. A retriable error then makes clients look up the leader.
const POSSIBLY_DELETED_WAIT: Duration = Duration::from_secs(5);
const FAULTS_MAX: usize = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FaultKind {
    /// The failure says nothing about the object, as in an outage.
    Transient,
    /// The object does not exist, but its segment may be deleted or the store unmounted.
    PossiblyDeleted,
    Missing,
    Corrupt,
    Unsupported,
}

/// One failed attempt to read a part.
pub(super) struct Failure {
    pub(super) segment: Arc<RemoteSegment>,
    pub(super) kind: FaultKind,
    pub(super) message: String,
}

/// The consecutive failures of one part.
pub(super) struct Fault {
    latest: Failure,
    count: u32,
    since: Monotonic,
    retry_at: Monotonic,
    /// Whether the object is certainly at fault. Until then, clients retry and health reports nothing.
    is_confirmed: bool,
}

pub(super) struct Faults {
    faults: BTreeMap<Key, Fault>,
    problems: Arc<Problems>,
}

impl Fault {
    pub(super) const fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }

    /// Returns when the object was first missed, unless the fault is confirmed or of another kind.
    pub(super) fn unexplained_since(&self) -> Option<Monotonic> {
        (!self.is_confirmed && self.latest.kind == FaultKind::PossiblyDeleted).then_some(self.since)
    }

    pub(super) fn is_due(&self, now: Monotonic) -> bool {
        now >= self.retry_at
    }

    /// Returns the outcome for a reader that needs the part before the next attempt.
    pub(super) fn stop(&self, now: Monotonic) -> Stop {
        if self.unexplained_since().is_some_and(|since| now.since(since) >= POSSIBLY_DELETED_WAIT) {
            return Stop::Failed(RemoteReadError::NoSegment(self.latest.segment.start));
        }
        if !self.is_confirmed {
            return Stop::Later(self.retry_at);
        }
        let message = self.latest.message.clone();
        Stop::Failed(match self.latest.kind {
            FaultKind::Corrupt => RemoteReadError::Corrupt(message),
            FaultKind::Transient
            | FaultKind::PossiblyDeleted
            | FaultKind::Missing
            | FaultKind::Unsupported => RemoteReadError::Unreadable(message),
        })
    }
}

impl Faults {
    pub(super) const fn new(problems: Arc<Problems>) -> Self {
        Self { faults: BTreeMap::new(), problems }
    }

    pub(super) fn get(&self, key: Key) -> Option<&Fault> {
        self.faults.get(&key)
    }

    /// Whether a segment has a confirmed fault.
    pub(super) fn is_damaged(&self, id: Uuid) -> bool {
        self.faults.range(keys_of(id)).any(|(_, fault)| fault.is_confirmed)
    }

    /// Returns the segment of each transient fault.
    pub(super) fn transient(&self) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        let failures = self.faults.values().map(|fault| &fault.latest);
        failures.filter(|it| it.kind == FaultKind::Transient).map(|it| &it.segment)
    }

    /// Returns the message of one of a segment's faults.
    pub(super) fn message(&self, id: Uuid) -> Option<String> {
        self.faults.range(keys_of(id)).next().map(|(_, fault)| fault.latest.message.clone())
    }

    /// Records a failure, schedules the next attempt, and reports the object once the fault is confirmed.
    pub(super) fn record(&mut self, part: Part, failure: Failure, now: Monotonic) {
        let key = (failure.segment.id, part);
        if let Some(fault) = self.faults.get_mut(&key)
            && fault.is_confirmed
        {
            if failure.kind != FaultKind::Transient {
                fault.latest = failure;
            }
            fault.retry_at = now.plus(BACKOFF.max());
            return;
        }
        let earlier = self.faults.remove(&key).filter(|fault| fault.latest.kind == failure.kind);
        let (count, since) =
            earlier.map_or((1, now), |fault| (fault.count.saturating_add(1), fault.since));
        let is_confirmed = match failure.kind {
            FaultKind::Transient | FaultKind::PossiblyDeleted => false,
            // The first download may have been damaged in transit.
            FaultKind::Corrupt => count > 1,
            FaultKind::Missing | FaultKind::Unsupported => true,
        };
        let mut backoff = BACKOFF.delay(count - 1);
        if is_confirmed {
            backoff = BACKOFF.max();
            self.problems
                .report(ProblemKind::Object, &key.0.to_string(), || failure.message.clone());
        }
        if self.faults.len() >= FAULTS_MAX {
            let oldest = self.faults.iter().min_by_key(|(_, fault)| fault.retry_at);
            if let Some((&oldest, _)) = oldest {
                self.clear(oldest.0, oldest.1..=oldest.1);
            }
        }
        let retry_at = now.plus(backoff);
        self.faults.insert(key, Fault { latest: failure, count, since, retry_at, is_confirmed });
    }

    /// Forgets the faults of parts that were read successfully.
    pub(super) fn clear(&mut self, id: Uuid, parts: RangeInclusive<Part>) {
        let (first, last) = parts.into_inner();
        let found = self.faults.range((id, first)..=(id, last));
        let keys: Vec<Key> = found.map(|(key, _)| *key).collect();
        for key in &keys {
            self.faults.remove(key);
        }
        if !keys.is_empty() && !self.is_damaged(id) {
            self.problems.resolve(ProblemKind::Object, &id.to_string());
        }
    }

    /// Forgets the faults of a segment that no longer exists.
    pub(super) fn clear_segment(&mut self, id: Uuid) {
        self.clear(id, Part::Manifest..=Part::Whole);
    }

    /// Forgets unconfirmed faults that nobody has retried for `idle`. Returns the segments of the others.
    pub(super) fn expire(&mut self, idle: Duration, now: Monotonic) -> Vec<Arc<RemoteSegment>> {
        self.faults.retain(|_, fault| fault.is_confirmed || now.since(fault.retry_at) < idle);
        self.faults.values().map(|fault| Arc::clone(&fault.latest.segment)).collect()
    }
}

const fn keys_of(id: Uuid) -> RangeInclusive<Key> {
    (id, Part::Manifest)..=(id, Part::Whole)
}
