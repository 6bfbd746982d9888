//! Suspends a replica whose role, ISR or settings are older than the published metadata.
//!
//! The metadata publisher does not wait for a paused disk. It leaves the replica's changes to a job, and publishes the image.

use std::sync::atomic::Ordering;

use ottla_runtime::MetadataCache;
use ottla_runtime::wait::lock_and_wake;

use super::Partition;

impl Partition {
    /// Whether the replica has yet to apply metadata changes. Until then it acknowledges nothing, keeps its high
    /// watermark, and deletes and compacts no records. This takes no lock.
    #[must_use]
    pub fn has_deferred_changes(&self) -> bool {
        self.has_deferred_changes.load(Ordering::Acquire)
    }

    /// Whether the replica has deferred changes, and the metadata does not name this broker as its leader. Its clients
    /// should then look for the leader instead of waiting for the disk.
    #[must_use]
    pub fn is_deposed(&self, cache: &MetadataCache) -> bool {
        if !self.has_deferred_changes() {
            return false;
        }
        let image = cache.newest_image();
        let state = image.partition(self.name.topic_id, self.name.index);
        state.is_none_or(|state| state.leader != cache.node_id())
    }

    /// Begins or ends the suspension, without a lock. Call [`Partition::resume_after_changes`] after its end.
    pub fn set_deferred_changes(&self, has_any: bool) {
        self.has_deferred_changes.store(has_any, Ordering::Release);
    }

    /// Advances the high watermark, and wakes the requests that the suspension has kept waiting.
    pub fn resume_after_changes(&self) {
        lock_and_wake(&self.state, |state, wakes| {
            self.adopt_high_watermark(state, wakes);
            self.advance_high_watermark(state, wakes);
            state.take_waiters(wakes);
        });
    }

    /// Whether the log has a record of its first copy, which [`Partition::apply_metadata`] may remove from the disk.
    #[must_use]
    pub fn has_first_copy(&self) -> bool {
        self.state.lock().log.first_copy().is_some()
    }
}
