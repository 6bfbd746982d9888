//! Assigns each followed partition to one of the `num.replica.fetchers` fetchers of its leader and log directory.
//!
//! A fetcher appends to its partitions in turn, so it serves only one directory. A paused disk then delays no other.
//!
//! A job *claims* a partition before it changes the log. A claimed partition is neither fetched nor moved to
//! another fetcher, so the response of a previous fetcher can never truncate records that the next one appended.
//! A claim outlasts a leader change, so that only one job at a time changes a log.
//!
//! Kafka's counterpart is `ReplicaFetcherManager`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use ottla_protocol::ids::{LeaderEpoch, Monotonic, Offset};

use super::fetcher::{FETCHERS_MAX, FetcherGroup, FetcherId, ReplicaFetcher};
use super::remote_state::RebuildStatus;
use crate::{FetchPlan, FetchPosition, PartitionKey};

/// One assignment of a partition to a fetcher. Work that began under an earlier assignment is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Assignment {
    pub(super) key: PartitionKey,
    pub(super) fetcher: FetcherId,
    pub(super) leader_epoch: LeaderEpoch,
    serial: u64,
}

pub(super) struct Followed {
    pub(super) assignment: Assignment,
    /// The assigned fetcher is outside this while a move is pending.
    placement: Placement,
}

/// Selects the fetchers that may serve a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Placement {
    pub(super) group: FetcherGroup,
    /// The position of the partition's log directory.
    pub(super) directory: usize,
}

/// The followed partitions and their fetchers.
#[derive(Default)]
pub(super) struct Assignments {
    /// Fetchers are never removed. Each change must advance the fetcher's revision.
    fetchers: BTreeMap<FetcherId, ReplicaFetcher>,
    pub(super) followed: BTreeMap<PartitionKey, Followed>,
    /// The partitions whose log a job is changing, under the current or an earlier assignment.
    pub(super) claimed: BTreeSet<PartitionKey>,
    /// The partitions that are not fetched until a job has truncated them to a valid offset.
    pub(super) truncating: BTreeSet<PartitionKey>,
    /// The partitions that are delayed by the follower quota.
    pub(super) throttled: BTreeSet<PartitionKey>,
    /// The partitions that list this broker in their ISR but have no open log here. They are fetched with
    /// `STALLED_FETCH_BYTES`, so that the leader shrinks the ISR at once.
    pub(super) unopened: BTreeSet<PartitionKey>,
    /// The partitions that are being rebuilt from remote storage, or whose last rebuild installed nothing.
    pub(super) rebuilds: BTreeMap<PartitionKey, RebuildStatus>,
    /// The number of offline log directories at the last check.
    pub(super) failed_directories: usize,
    /// The claimed partitions that move to another fetcher when their claim ends.
    moving: BTreeSet<PartitionKey>,
    settings: FetcherSettings,
    next_serial: u64,
}

/// The settings with which partitions are assigned.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FetcherSettings {
    /// The number of fetchers per group.
    pub(super) count: u8,
    pub(super) backoff: Duration,
}

impl FetcherSettings {
    /// Returns the fetcher indexes of a log directory. Directories share them if a leader has too few channels.
    fn indexes(self, directory: usize) -> Range<u8> {
        let count = self.count.clamp(1, FETCHERS_MAX);
        let ranges = FETCHERS_MAX / count;
        let first = u8::try_from(directory % usize::from(ranges)).unwrap_or(0) * count;
        first..first + count
    }

    fn allows(self, placement: Placement, fetcher: FetcherId) -> bool {
        fetcher.group == placement.group
            && self.indexes(placement.directory).contains(&fetcher.index)
    }
}

impl Assignments {
    pub(super) fn new(settings: FetcherSettings) -> Self {
        Self { settings, ..Self::default() }
    }

    pub(super) fn get(&self, key: PartitionKey) -> Option<Assignment> {
        self.followed.get(&key).map(|followed| followed.assignment)
    }

    pub(super) fn fetchers(&self) -> impl Iterator<Item = (FetcherId, &ReplicaFetcher)> {
        self.fetchers.iter().map(|(id, fetcher)| (*id, fetcher))
    }

    pub(super) fn fetcher(&self, id: FetcherId) -> Option<&ReplicaFetcher> {
        self.fetchers.get(&id)
    }

    /// Returns a fetcher for a change, which advances its revision.
    pub(super) fn fetcher_mut(&mut self, id: FetcherId) -> Option<&mut ReplicaFetcher> {
        let fetcher = self.fetchers.get_mut(&id)?;
        fetcher.revision += 1;
        Some(fetcher)
    }

    pub(super) fn fetcher_of(&mut self, key: PartitionKey) -> Option<&mut ReplicaFetcher> {
        self.fetcher_mut(self.get(key)?.fetcher)
    }

    /// Returns a number that stays the same only while the result of [`Assignments::listed`] and its checks are valid.
    pub(super) fn revision(&self, id: FetcherId) -> Option<u64> {
        self.fetcher(id).map(|fetcher| fetcher.revision)
    }

    /// Returns the partitions, with their log start offsets, that a request at `now` would list. It omits those that a
    /// job is changing, whose locks may be held across an fsync.
    pub(super) fn listed(&mut self, id: FetcherId, now: Monotonic) -> Vec<(PartitionKey, Offset)> {
        let Self { fetchers, claimed, truncating, .. } = self;
        let Some(fetcher) = fetchers.get_mut(&id).filter(|it| it.session.may_send(now)) else {
            return Vec::new();
        };
        // Listing alone is no change, or two threads could keep invalidating each other's checks.
        fetcher.revision += u64::from(fetcher.session.end_delays(now));
        let is_idle = |key: &PartitionKey| !claimed.contains(key) && !truncating.contains(key);
        let listed = fetcher.session.changed().filter(|(key, _)| is_idle(key));
        listed.map(|(key, position)| (key, position.log_start)).collect()
    }

    /// Returns a fetcher's next request, if one is due. Holds the partitions that are unready or that a job is changing.
    pub(super) fn plan(
        &mut self,
        id: FetcherId,
        now: Monotonic,
        is_unready: impl Fn(PartitionKey) -> bool,
    ) -> Option<FetchPlan> {
        let Self { fetchers, claimed, truncating, .. } = self;
        let fetcher = fetchers.get_mut(&id)?;
        fetcher.revision += 1;
        fetcher
            .plan(now, |key| claimed.contains(&key) || truncating.contains(&key) || is_unready(key))
    }

    /// Fetches a partition from `position`. Within a group it keeps its fetcher: the leader completes that
    /// fetcher's parked fetch after an epoch change, but not another's.
    pub(super) fn follow(
        &mut self,
        key: PartitionKey,
        placement: Placement,
        position: FetchPosition,
    ) {
        let previous = self.get(key).map(|previous| previous.fetcher);
        let kept = previous.filter(|id| self.settings.allows(placement, *id));
        self.forget(key);
        let fetcher = kept.unwrap_or_else(|| self.least_loaded(placement));
        self.next_serial += 1;
        let (leader_epoch, serial) = (position.leader_epoch, self.next_serial);
        let assignment = Assignment { key, fetcher, leader_epoch, serial };
        self.followed.insert(key, Followed { assignment, placement });
        let create = || ReplicaFetcher::new(fetcher, self.settings.backoff);
        let fetcher = self.fetchers.entry(fetcher).or_insert_with(create);
        fetcher.revision += 1;
        fetcher.session.follow(key, position);
    }

    pub(super) fn forget(&mut self, key: PartitionKey) {
        self.truncating.remove(&key);
        self.throttled.remove(&key);
        self.unopened.remove(&key);
        self.moving.remove(&key);
        // A running rebuild removes its own entry, so that no second one starts before it ends.
        if self.rebuilds.get(&key).is_some_and(|status| !status.is_running) {
            self.rebuilds.remove(&key);
        }
        if let Some(fetcher) = self.fetcher_of(key) {
            fetcher.forget(key);
        }
        self.followed.remove(&key);
    }

    fn load(&self, id: FetcherId) -> usize {
        self.fetchers.get(&id).map_or(0, |fetcher| fetcher.session.len())
    }

    fn least_loaded(&self, placement: Placement) -> FetcherId {
        let group = placement.group;
        let all =
            self.settings.indexes(placement.directory).map(|index| FetcherId { group, index });
        all.min_by_key(|id| self.load(*id)).unwrap_or(FetcherId { group, index: 0 })
    }

    /// Applies changed settings, and moves as few partitions as an even spread needs. `is_synced` returns
    /// whether a partition has `flush.messages=1`.
    pub(super) fn reconfigure(
        &mut self,
        settings: FetcherSettings,
        is_synced: impl Fn(PartitionKey) -> bool,
    ) {
        let is_resized = std::mem::replace(&mut self.settings, settings).count != settings.count;
        let mut candidates = Vec::new();
        for (key, followed) in &mut self.followed {
            followed.placement.group.is_synced = is_synced(*key);
            if is_resized || followed.placement.group != followed.assignment.fetcher.group {
                candidates.push(*key);
            }
        }
        candidates.into_iter().for_each(|key| self.rebalance(key));
    }

    /// Moves the partitions whose log has moved to the fetchers of their new directory.
    pub(super) fn follow_moves(&mut self, directory_of: impl Fn(PartitionKey) -> Option<usize>) {
        let mut moved = Vec::new();
        for (key, followed) in &mut self.followed {
            let directory = directory_of(*key).unwrap_or(followed.placement.directory);
            if directory != followed.placement.directory {
                followed.placement.directory = directory;
                moved.push(*key);
            }
        }
        moved.into_iter().for_each(|key| self.rebalance(key));
    }

    /// Moves a partition if its fetcher is obsolete or has at least two partitions more than another.
    fn rebalance(&mut self, key: PartitionKey) {
        let Some(followed) = self.followed.get(&key) else { return };
        let (from, placement) = (followed.assignment.fetcher, followed.placement);
        let is_valid = self.settings.allows(placement, from);
        if is_valid && self.load(from) <= self.load(self.least_loaded(placement)) + 1 {
            return;
        }
        if self.claimed.contains(&key) {
            self.moving.insert(key);
        } else if let Some(position) = self.fetcher_of(key).and_then(|f| f.session.position(key)) {
            let is_unopened = self.unopened.contains(&key);
            self.forget(key);
            self.follow(key, placement, position);
            if is_unopened {
                self.unopened.insert(key);
            }
        }
    }

    /// Claims a partition for a change of its log. Fails if `assignment` is stale or the partition is claimed.
    pub(super) fn claim(&mut self, assignment: Assignment) -> bool {
        self.get(assignment.key) == Some(assignment) && self.claimed.insert(assignment.key)
    }

    /// Ends a claim. Unless the assignment is stale, lets `update` record the log's new position. Returns
    /// whether the partition has a new assignment.
    pub(super) fn end_claim(
        &mut self,
        assignment: Assignment,
        update: impl FnOnce(&mut ReplicaFetcher),
    ) -> bool {
        let key = assignment.key;
        self.claimed.remove(&key);
        let current = self.get(key);
        let is_current = current == Some(assignment);
        if let Some(fetcher) = current.and_then(|it| self.fetcher_mut(it.fetcher)) {
            fetcher.release(key);
            if is_current {
                update(fetcher);
            }
        }
        if !self.moving.remove(&key) {
            return !is_current;
        }
        self.rebalance(key);
        true
    }

    /// Ends a claim. Unless `assignment` is stale, restarts the partition at `position` under a new assignment.
    pub(super) fn restart(&mut self, assignment: Assignment, position: FetchPosition) {
        let followed = self.followed.get(&assignment.key);
        if let Some(followed) = followed.filter(|followed| followed.assignment == assignment) {
            self.follow(assignment.key, followed.placement, position);
        }
        self.end_claim(assignment, |_| {});
    }

    /// Lists every partition in the next fetch, so that the leaders learn whether its disk is full or hung.
    pub(super) fn resend_all(&mut self) {
        for (key, followed) in &self.followed {
            if let Some(fetcher) = self.fetchers.get_mut(&followed.assignment.fetcher) {
                fetcher.revision += 1;
                fetcher.session.resend(*key);
            }
        }
    }

    /// Ends a partition's delay early.
    pub(super) fn resume(&mut self, key: PartitionKey) {
        if let Some(fetcher) = self.fetcher_of(key) {
            fetcher.session.resume(key);
        }
    }
}
