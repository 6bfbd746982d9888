//! Decides how long this broker delays its responses to follower fetches.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_locks::Mutex;
use ottla_protocol::ids::{BrokerId, Monotonic};

use crate::Pace;

/// How long followers may take to learn of a leader change.
const LEADER_CHANGE_WINDOW: Duration = Duration::from_millis(300);

/// The longest that a follower fetch waits during `LEADER_CHANGE_WINDOW`.
const LEADER_CHANGE_WAIT_MS: i32 = 20;

/// The timing state for follower fetches, across all partitions that this broker leads.
#[derive(Default)]
pub struct Followers {
    /// When this broker last became a leader, in monotonic microseconds; 0 if never. Fetches parked before
    /// that time return early, so that followers start to fetch the new partition without delaying producers.
    became_leader_at: AtomicU64,
    /// The paces of followers without a fetch session. Bounded by the brokers that ever registered.
    paces: Mutex<BTreeMap<BrokerId, Pace>>,
}

impl Followers {
    /// Returns how long to delay the next response to the follower `id`.
    pub fn pause(&self, id: BrokerId) -> Duration {
        self.paces.lock().get(&id).map_or(Duration::ZERO, Pace::pause)
    }

    /// Records a response to the follower `id` with `bytes` of records. `id` must be a registered broker.
    pub fn record_response(&self, id: BrokerId, bytes: u64, now: Monotonic) {
        self.paces.lock().entry(id).or_default().answered(bytes, now);
    }

    /// Records that this broker became the leader of a partition.
    pub fn became_leader(&self, now: Monotonic) {
        self.became_leader_at.store(now.0, Ordering::Release);
    }

    /// Records a change of settings that may move partitions between a follower's fetchers. As after a leader
    /// change, a parked fetch would keep the follower from listing such a partition.
    pub fn settings_changed(&self, now: Monotonic) {
        self.became_leader(now);
    }

    /// Whether this broker became the leader of a partition after the time `since`.
    pub fn became_leader_after(&self, since: Monotonic) -> bool {
        self.became_leader_at.load(Ordering::Acquire) > since.0
    }

    /// Returns how long a follower fetch may wait: `max_wait_ms`, or less just after a leader change.
    pub fn wait_ms(&self, now: Monotonic, max_wait_ms: i32) -> i32 {
        let at = Monotonic(self.became_leader_at.load(Ordering::Acquire));
        if at.0 > 0 && now.since(at) < LEADER_CHANGE_WINDOW {
            max_wait_ms.min(LEADER_CHANGE_WAIT_MS)
        } else {
            max_wait_ms
        }
    }
}
