//! Validates fetch offsets and tracks each replica's progress on the leader. Corresponds to Kafka's
//! `ReplicatedLog.validateOffsetAndEpoch` and `LeaderState.ReplicaState`.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::Uuid;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, Offset, Timestamp};

use crate::node::{Quorum, ReplicaDescription};
use crate::voters::ReplicaKey;

/// The maximum number of tracked observers. The observer with the oldest fetch is evicted first,
/// but can still fetch.
pub const OBSERVERS_MAX: usize = 1000;

/// How long DescribeQuorum lists an observer after its last fetch.
const OBSERVER_SESSION_TIMEOUT: Duration = Duration::from_mins(5);

/// A snapshot id: the end offset and epoch of the log prefix that the snapshot replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotKey {
    /// The offset after the last record in the snapshot.
    pub end: Offset,
    /// The epoch of the last record in the snapshot.
    pub epoch: LeaderEpoch,
}

/// The properties of the leader's log that are needed to validate a fetch offset.
#[derive(Debug, Clone, Copy)]
pub struct LogFacts {
    /// The log start offset.
    pub log_start: Offset,
    /// The oldest snapshot that ends at or after the log start offset.
    pub earliest: Option<SnapshotKey>,
    /// The newest snapshot.
    pub latest: Option<SnapshotKey>,
    /// The highest epoch in the leader's log that does not exceed the follower's last fetched
    /// epoch, and the offset at which that epoch ends in the leader's log.
    pub end_of_epoch: (LeaderEpoch, Offset),
}

/// The result of validating a fetch offset and epoch, like Kafka's `ValidOffsetAndEpoch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchValidation {
    /// The follower's log matches the leader's, so replication continues at the fetch offset.
    Here,
    /// The follower's log has diverged and must be truncated to this epoch and end offset.
    Diverging(LeaderEpoch, Offset),
    /// The follower must replace its log with this snapshot.
    Snapshot(SnapshotKey),
}

impl FetchValidation {
    /// Validates the fetch of a follower whose log ends at `offset` with a record of `last_epoch`.
    #[must_use]
    pub fn of(offset: Offset, last_epoch: LeaderEpoch, log: &LogFacts) -> Self {
        // The bootstrap snapshot (offset 0) is never replicated: each controller has its own.
        let latest = log.latest.filter(|snapshot| snapshot.end > Offset::ZERO);
        if offset == Offset::ZERO
            && let Some(latest) = latest
        {
            return Self::Snapshot(latest);
        }
        if offset == Offset::ZERO && last_epoch.0 == 0 && log.log_start == Offset::ZERO {
            return Self::Here;
        }
        if let (Some(earliest), Some(latest)) = (log.earliest, latest) {
            let too_old = offset < log.log_start
                || (offset == log.log_start && last_epoch != earliest.epoch)
                || last_epoch < earliest.epoch;
            if too_old {
                return Self::Snapshot(latest);
            }
        }
        let (epoch, end) = match log.earliest {
            // The follower's last epoch ends no later than the oldest snapshot does, so the
            // leader's log no longer covers it. Check for divergence against the snapshot's epoch
            // instead.
            Some(first) if log.end_of_epoch == (last_epoch, first.end) => (first.epoch, first.end),
            _ => log.end_of_epoch,
        };
        if epoch != last_epoch || end < offset {
            return Self::Diverging(epoch, end);
        }
        Self::Here
    }
}

/// The replication progress of one replica, as of its last fetch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Progress {
    /// The directory id from the replica's last fetch; [`Uuid::ZERO`] if the request had none.
    pub(crate) directory_id: Uuid,
    pub(crate) log_end: Offset,
    pub(crate) fetched: Monotonic,
    last_fetch: Timestamp,
    last_caught_up: Timestamp,
    /// The leader's log end offset at the time of the replica's last fetch.
    leader_end: Offset,
    /// The high watermark at the time of an observer's last fetch.
    committed_end: Option<Offset>,
    /// When an observer last had all the records that its previous fetch could return.
    kept_up: Option<Monotonic>,
}

impl Default for Progress {
    fn default() -> Self {
        Self {
            directory_id: Uuid::ZERO,
            log_end: Offset::ZERO,
            fetched: Monotonic(0),
            last_fetch: Timestamp::NONE,
            last_caught_up: Timestamp::NONE,
            leader_end: Offset(i64::MAX),
            committed_end: None,
            kept_up: None,
        }
    }
}

impl Progress {
    pub(crate) fn fetched(&mut self, offset: Offset, leader_end: Offset, now: Now) {
        if offset >= leader_end {
            self.last_caught_up = now.wall;
        } else if offset >= self.leader_end {
            self.last_caught_up = self.last_fetch;
        }
        self.log_end = offset;
        self.fetched = now.monotonic;
        self.last_fetch = now.wall;
        self.leader_end = leader_end;
    }

    pub(crate) fn describe(&self, key: ReplicaKey) -> ReplicaDescription {
        ReplicaDescription {
            key,
            log_end: self.log_end,
            last_fetch: self.last_fetch,
            last_caught_up: self.last_caught_up,
            endpoints: Vec::new(),
        }
    }
}

/// The progress of each observer, for at most [`OBSERVERS_MAX`] observers.
#[derive(Debug, Default)]
pub(crate) struct Observers(BTreeMap<ReplicaKey, Progress>);

impl Observers {
    pub(crate) fn fetched(
        &mut self,
        key: ReplicaKey,
        offset: Offset,
        leader_end: Offset,
        high_watermark: Option<Offset>,
        now: Now,
    ) {
        if !self.0.contains_key(&key) && self.0.len() >= OBSERVERS_MAX {
            let oldest = self.0.iter().min_by_key(|(_, observer)| observer.fetched);
            if let Some(oldest) = oldest.map(|(key, _)| *key) {
                self.0.remove(&oldest);
            }
        }
        let observer = self.0.entry(key).or_default();
        observer.fetched(offset, leader_end, now);
        if observer.committed_end.is_some_and(|end| offset >= end) {
            observer.kept_up = Some(now.monotonic);
        }
        observer.committed_end = high_watermark;
    }

    pub(crate) fn remove(&mut self, key: ReplicaKey) -> Option<Progress> {
        self.0.remove(&key)
    }

    pub(crate) fn describe(&self, now: Now) -> Vec<ReplicaDescription> {
        let recent = self
            .0
            .iter()
            .filter(|(_, o)| now.monotonic.since(o.fetched) < OBSERVER_SESSION_TIMEOUT);
        recent.map(|(key, observer)| observer.describe(*key)).collect()
    }
}

impl Quorum {
    /// Whether an observer has fetched recently and has reached the high watermark, or trails it by
    /// only one fetch, as it always does while the log keeps growing.
    #[must_use]
    pub fn is_caught_up(&self, key: ReplicaKey, now: Now) -> bool {
        let known = self.observers.0.get(&key);
        let recent = known.filter(|o| now.monotonic.since(o.fetched) < OBSERVER_SESSION_TIMEOUT);
        let is_fresh = |at| now.monotonic.since(at) < self.config.timing.fetch_timeout;
        recent.is_some_and(|o| {
            self.high_watermark.is_some_and(|end| o.log_end >= end)
                || o.kept_up.is_some_and(is_fresh)
        })
    }
}
