//! Wakes the parked requests of a log directory that has failed, so that they report the error at once.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_locks::Mutex;
use ottla_protocol::Uuid;
use ottla_protocol::ids::Monotonic;

use crate::Partitions;
use crate::partition::Directory;

/// The interval between attempts while a partition is locked, as the one with the failed write briefly is.
const RETRY_MS: i64 = 10;
/// A hung write may hold its lock forever. After this time, that partition's requests wait for their deadlines.
const RETRY_PERIOD_MS: i64 = 100;

/// When the attempts end, for each failed directory. The lock is a leaf.
#[derive(Default)]
pub(crate) struct DirectoryFailures(Mutex<BTreeMap<Uuid, Monotonic>>);

impl DirectoryFailures {
    /// Returns the time of the next attempt.
    pub(crate) fn wake_requests(
        &self,
        directories: &[Arc<Directory>],
        partitions: &Partitions,
        now: Monotonic,
    ) -> Monotonic {
        let mut next = Monotonic::NEVER;
        for failed in directories.iter().filter(|it| it.offline().is_some()) {
            let until = *self.0.lock().entry(failed.id).or_insert(now.plus_millis(RETRY_PERIOD_MS));
            if now >= until {
                continue;
            }
            let mut missed = partitions.all_in(failed.id);
            missed.retain(|partition| !partition.try_wake());
            if missed.is_empty() {
                // Every partition is woken, so the attempts end now.
                self.0.lock().insert(failed.id, now);
            } else {
                next = now.plus_millis(RETRY_MS);
            }
        }
        next
    }
}
