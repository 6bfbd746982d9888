//! What this broker keeps of those who follow it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_protocol::ids::{BrokerId, Monotonic};
use parking_lot::Mutex;

use crate::Pace;

/// How long others may take to hear of a new leader.
const NEWS: Duration = Duration::from_millis(300);

/// How long fetches of replicas wait until then, in milliseconds.
const WAIT_MS: i32 = 20;

/// The followers of all partitions that this broker leads.
#[derive(Default)]
pub struct Followers {
    /// When this broker last began to lead a partition, in microseconds of the monotonic clock; 0 if it never did. Fetches of
    /// its followers may wait for other partitions then: they are answered, so that the next ones ask for that one, too, whose
    /// producers wait.
    took_over: AtomicU64,
    paces: Mutex<BTreeMap<BrokerId, Pace>>,
}

impl Followers {
    /// How long the next answer to one is held back.
    pub fn pause(&self, id: BrokerId) -> Duration {
        self.paces.lock().get(&id).map_or(Duration::ZERO, Pace::pause)
    }

    /// An answer goes out with so many bytes of records.
    pub fn answered(&self, id: BrokerId, bytes: u64, now: Monotonic) {
        self.paces.lock().entry(id).or_default().answered(bytes, now);
    }

    /// Records that this broker became the leader of a partition.
    pub fn became_leader(&self, now: Monotonic) {
        self.took_over.store(now.0, Ordering::Release);
    }

    /// Whether that was after a fetch began to wait.
    pub fn became_leader_after(&self, begun: Monotonic) -> bool {
        self.took_over.load(Ordering::Acquire) > begun.0
    }

    /// How long a follower's fetch waits that comes now.
    pub fn wait_ms(&self, now: Monotonic, asked: i32) -> i32 {
        let at = Monotonic(self.took_over.load(Ordering::Acquire));
        if at.0 > 0 && now.since(at) < NEWS { asked.min(WAIT_MS) } else { asked }
    }
}
