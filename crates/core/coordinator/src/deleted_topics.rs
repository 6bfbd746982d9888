//! Deletes the committed offsets of deleted topics, like Kafka's
//! `OffsetMetadataManager.onPartitionsDeleted`.
//!
//! OffsetFetch hides an offset as soon as its topic id disappears from the shard's metadata image.
//! The shard then searches the offsets of all groups, whatever their type and state, and writes
//! tombstones in batches of limited size. The search also runs after each load, in case a crash
//! interrupted an earlier search.

use std::collections::BTreeSet;

use ottla_protocol::ids::Now;

use crate::command::{GroupUndo, Output, Undo};
use crate::offsets::OffsetKey;
use crate::records;
use crate::shard::GroupCoordinatorShard;
use crate::timers::Timer;

/// The maximum size of a batch of offset tombstones. It applies even if `max.message.bytes` is
/// larger.
const BATCH_BYTES_MAX: usize = 256 << 10;
/// The bytes to budget for each tombstone in addition to its key. The value is an upper bound on a
/// record's framing bytes, and also on the size of a record batch header.
const OVERHEAD_BYTES: usize = 64;
/// The maximum number of committed offsets that are checked for deleted topics in one call.
/// Requests wait during the call, and this limit keeps the wait to a few milliseconds.
const SCANNED_MAX: usize = 10_000;
/// The pause between two calls that delete offsets of deleted topics. The coordinator shard serves
/// requests during the pause.
const PAUSE_MS: i64 = 1;
/// The delay before retrying tombstones whose append failed, for example on a full disk.
const RETRY_MS: i64 = 5_000;

impl GroupCoordinatorShard {
    /// Whether `key` has a pending transactional offset for a topic that still exists.
    pub(crate) fn is_unstable(&self, key: &OffsetKey) -> bool {
        self.offsets.pending_of(key).any(|committed| !self.topics.is_deleted(committed.topic_id))
    }

    /// Whether the committed offset and all pending transactional offsets of `key` belong to
    /// deleted topics. A tombstone removes all of them, so it is unsafe if one belongs to a
    /// recreated topic.
    fn has_only_deleted_offsets(&self, key: &OffsetKey) -> bool {
        let committed =
            self.offsets.group(&key.group).and_then(|g| g.get(&key.topic, key.partition));
        committed.is_none_or(|committed| self.topics.is_deleted(committed.topic_id))
            && !self.is_unstable(key)
    }

    /// Schedules a pass over all committed offsets that deletes the offsets of deleted topics.
    pub(crate) fn start_deleted_topics_cleanup(&mut self, now: Now) {
        if self.topics.has_image() {
            self.deleted_topics_from = None;
            self.timers.set(Timer::DeletedTopics, now.monotonic);
        }
    }

    /// Schedules a retry after the tombstones for offsets of deleted topics failed to append. The
    /// retry checks the committed offsets again, starting at the key `from`.
    pub(crate) fn retry_deleted_topics_cleanup(&mut self, from: Option<OffsetKey>, now: Now) {
        self.deleted_topics_from = from;
        self.timers.set(Timer::DeletedTopics, now.monotonic.plus_millis(RETRY_MS));
    }

    /// Emits tombstones for the offsets of deleted topics, continuing where the previous call
    /// stopped. A call stops when the tombstones fill a record batch, or after it has checked
    /// [`SCANNED_MAX`] offsets. If offsets remain, it schedules another call.
    pub(crate) fn delete_offsets_of_deleted_topics(&mut self, now: Now, out: &mut Output) {
        let from = self.deleted_topics_from.take();
        let mut bytes_left = BATCH_BYTES_MAX.min(self.config.message_bytes_max);
        let mut offsets_left = SCANNED_MAX;
        // The key at which another call would start: the first unchecked one, or the last one of a complete scan.
        let mut resume_at = None;
        let mut is_done = true;
        for (key, committed) in self.offsets.committed_from(from.as_ref()) {
            resume_at = Some(key);
            if offsets_left == 0 || bytes_left == 0 {
                is_done = false;
                break;
            }
            offsets_left -= 1;
            // Skip partitions that also have a pending transactional offset. The loop over
            // `pending` below handles them.
            if self.topics.is_deleted(committed.topic_id) && !self.offsets.is_pending(key) {
                let (group, topic, partition) = key;
                let tombstone = records::offset_tombstone(group, topic, partition);
                bytes_left = bytes_left.saturating_sub(tombstone.key.len() + OVERHEAD_BYTES);
                out.records.push(tombstone);
            }
        }
        // The pending offsets need no resume key. A tombstone removes them, so the next call finds only the rest.
        let pending = if is_done { self.offsets.pending() } else { BTreeSet::new() };
        for key in pending.into_iter().filter(|key| self.has_only_deleted_offsets(key)) {
            if bytes_left == 0 {
                is_done = false;
                break;
            }
            let tombstone = records::offset_tombstone(&key.group, &key.topic, key.partition);
            bytes_left = bytes_left.saturating_sub(tombstone.key.len() + OVERHEAD_BYTES);
            out.records.push(tombstone);
        }
        if !is_done {
            self.deleted_topics_from = resume_at.map(OffsetKey::from);
            self.timers.set(Timer::DeletedTopics, now.monotonic.plus_millis(PAUSE_MS));
        }
        if !out.records.is_empty() {
            out.undo = Some(GroupUndo(Undo::DeletedTopics(from)));
        }
    }
}
