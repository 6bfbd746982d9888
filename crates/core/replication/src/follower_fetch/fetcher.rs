//! One connection to a leader: decides when its next fetch is sent, and how long the leader may park it.
//!
//! A fetch offset acknowledges all earlier records, so a partition that awaits an fsync is *held*: it leaves
//! the fetch session while the others are fetched. A parked fetch cannot be recalled, so fetches wait only
//! briefly on the leader while a partition is held. Its acknowledgement can then follow the fsync at once.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_protocol::ids::{BrokerId, Monotonic};
use ottla_runtime::rpc::Channel;

use super::fetch_size::{FetchLimits, FetchSize};
use crate::{FetchPlan, Fetcher, PartitionKey};

/// The limit on `num.replica.fetchers`: each leader has 256 channels, half of them for synced partitions.
pub(super) const FETCHERS_MAX: u8 = 128;

/// The interval at which a held partition is checked, in case its flush ends without a notification.
const HOLD_CHECK_MS: i64 = 100;

/// How long a fetcher of synced partitions waits for an fsync before it fetches without an acknowledgement.
const SYNC_WAIT_MS: i64 = 5;

/// The shortest `max_wait_ms` while a partition is held, for fetchers of partitions without
/// `flush.messages=1`.
const HELD_WAIT_MS_MIN: i32 = 2;

/// A parked fetch delays a held partition's acknowledgement by at most the hold's duration divided by this.
const HELD_WAIT_DIVISOR: u128 = 8;

/// The fetchers among which a partition may be placed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FetcherGroup {
    pub(super) leader: BrokerId,
    /// Whether the partitions have `flush.messages=1`. They have their own fetchers, so that their fsyncs
    /// never delay other partitions.
    pub(super) is_synced: bool,
}

/// Identifies a fetcher.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FetcherId {
    pub(super) group: FetcherGroup,
    /// Each log directory has its own range of `num.replica.fetchers` indexes.
    pub(super) index: u8,
}

impl FetcherId {
    pub(super) fn channel(self) -> Channel {
        Channel(self.index + if self.group.is_synced { FETCHERS_MAX } else { 0 })
    }
}

/// A fetch session with its timing and fetch sizes.
#[derive(Debug)]
pub(super) struct ReplicaFetcher {
    pub(super) session: Fetcher,
    pub(super) size: FetchSize,
    /// Advances whenever the fetcher may change.
    pub(super) revision: u64,
    is_synced: bool,
    held: BTreeSet<PartitionKey>,
    /// When a partition was last added to `held`.
    held_at: Monotonic,
    sent_at: Monotonic,
    /// The shortest response time since the last failure.
    round_trip: Option<Duration>,
}

impl ReplicaFetcher {
    pub(super) fn new(id: FetcherId, backoff: Duration) -> Self {
        Self {
            session: Fetcher::new(backoff),
            size: FetchSize::default(),
            revision: 0,
            is_synced: id.group.is_synced,
            held: BTreeSet::new(),
            held_at: Monotonic(0),
            sent_at: Monotonic(0),
            round_trip: None,
        }
    }

    pub(super) fn forget(&mut self, key: PartitionKey) {
        self.held.remove(&key);
        self.session.forget(key);
    }

    /// Returns a held partition to the session. The next [`ReplicaFetcher::plan`] checks it again.
    pub(super) fn release(&mut self, key: PartitionKey) {
        if self.held.remove(&key) {
            self.session.resume(key);
        }
    }

    /// Returns the next request, if one is due. Holds the partitions that it would list and `must_hold` selects.
    pub(super) fn plan(
        &mut self,
        now: Monotonic,
        mut must_hold: impl FnMut(PartitionKey) -> bool,
    ) -> Option<FetchPlan> {
        self.session.hold(now, now.plus_millis(HOLD_CHECK_MS), |key| {
            let is_held = must_hold(key);
            if !is_held {
                self.held.remove(&key);
            } else if self.held.insert(key) {
                self.held_at = now;
            }
            is_held
        });
        if now < self.not_before() {
            return None;
        }
        self.session.plan(now).inspect(|_| self.sent_at = now)
    }

    /// Returns the time until which a fetch waits for the held partitions.
    fn not_before(&self) -> Monotonic {
        if self.held.is_empty() {
            return Monotonic(0);
        }
        if !self.session.has_fetchable() {
            return Monotonic::NEVER;
        }
        if !self.is_synced {
            return Monotonic(0);
        }
        // An acknowledgement that misses this fetch waits for a round trip, so on a long link the fetch waits
        // for up to half of one. Whole milliseconds keep a short link from setting timers.
        let half_ms = self.round_trip.unwrap_or_default().as_millis() / 2;
        let gathered = self.held_at.plus_millis(i64::try_from(half_ms).unwrap_or(0));
        if self.session.has_changes() {
            return gathered;
        }
        gathered.max(self.sent_at.max(self.held_at).plus_millis(SYNC_WAIT_MS))
    }

    /// Returns when [`ReplicaFetcher::plan`] must be called next, unless another event comes first.
    pub(super) fn next_deadline(&self) -> Monotonic {
        let due = self.not_before().min(self.session.next_delay_end());
        self.session.next_deadline().max(due)
    }

    /// Returns the `max_wait_ms` of a fetch that is sent at `now`.
    pub(super) fn wait_ms(&self, now: Monotonic, configured: i32) -> i32 {
        if self.round_trip.is_none() {
            return 0; // This fetch measures the round trip.
        }
        if self.held.is_empty() {
            return configured;
        }
        let wait_ms = now.since(self.held_at).as_millis() / HELD_WAIT_DIVISOR;
        let min = if self.is_synced { 0 } else { HELD_WAIT_MS_MIN };
        i32::try_from(wait_ms).unwrap_or(i32::MAX).max(min).min(configured)
    }

    /// Updates the round-trip time and the fetch sizes from a response that arrived at `received`.
    /// `sizes` has the bytes of records per partition.
    pub(super) fn on_response(
        &mut self,
        received: Monotonic,
        sizes: impl Iterator<Item = (PartitionKey, usize)>,
        limits: FetchLimits,
    ) {
        let elapsed = received.since(self.sent_at);
        let round_trip = self.round_trip.map_or(elapsed, |known| known.min(elapsed));
        self.round_trip = Some(round_trip);
        self.size.on_response(sizes, elapsed, round_trip, limits);
    }

    /// Handles a request without a response. The next connection may take another route.
    pub(super) fn on_failure(&mut self, now: Monotonic) {
        (self.round_trip, self.size) = (None, FetchSize::default());
        self.session.failed(now);
    }
}
