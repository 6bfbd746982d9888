//! What becomes of the offsets committed for a topic that is deleted: nobody is given one from the
//! moment the shard knows, and tombstones follow in batches, for groups of every kind and state.
//!
//! A topic is told from a later one of its name by its id. What a batch cannot do is left to the next;
//! what a crash cuts short is found again after loading.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_metadata::Image;
use ottla_protocol::Uuid;
use ottla_protocol::ids::Now;

use crate::command::{GroupUndo, Output, Undo};
use crate::offsets::{Committed, OffsetKey};
use crate::records;
use crate::shard::GroupShard;
use crate::timers::Timer;

/// Most bytes of one batch of tombstones, whatever `max.message.bytes` allows.
const BATCH_BYTES_MAX: usize = 256 << 10;
/// What a record adds to its key in a batch, and a batch to its records, at most.
const OVERHEAD_BYTES: usize = 64;
/// Offsets that one step looks at: a few milliseconds, in which the shard's groups wait.
const LOOKS_MAX: usize = 10_000;
/// Between two steps others have their turn.
const PAUSE_MS: i64 = 1;
/// After how long tombstones are tried again that the log refused, because the disk is full perhaps.
const RETRY_MS: i64 = 5_000;

/// The topics that exist, as a shard knows them.
#[derive(Debug, Default)]
pub(crate) struct Topics {
    /// `None`: nobody said; then no topic counts as deleted.
    image: Option<Arc<Image>>,
    /// How often there was news.
    changes: u64,
    /// Where the next batch of tombstones begins.
    next: Option<OffsetKey>,
}

impl Topics {
    pub(crate) fn replace(&mut self, image: &Arc<Image>) {
        self.image = Some(Arc::clone(image));
        self.changes += 1;
    }

    /// The metadata of today; empty if nobody said.
    pub(crate) fn image(&self) -> Arc<Image> {
        self.image.clone().unwrap_or_default()
    }

    /// Another number with each change of the metadata, and never 0 once there is any.
    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// Whether there is no topic with this id.
    pub(crate) fn is_deleted(&self, id: Uuid) -> bool {
        self.image.as_ref().is_some_and(|image| image.topic_by_id(id).is_none())
    }

    /// A record that does not say which topic it means was written for the one with the name.
    pub(crate) fn identify(&self, name: &str, committed: &mut Committed) {
        if committed.topic_id.is_zero()
            && let Some(topic) = self.image.as_ref().and_then(|image| image.topic(name))
        {
            committed.topic_id = topic.id;
        }
    }
}

impl GroupShard {
    /// Whether an open transaction commits an offset here, for a topic that exists.
    pub(crate) fn is_unstable(&self, key: &OffsetKey) -> bool {
        self.offsets.pending_of(key).any(|committed| !self.topics.is_deleted(committed.topic_id))
    }

    /// Whether all that is stored here is of deleted topics: a tombstone takes nothing else along.
    fn is_void(&self, key: &OffsetKey) -> bool {
        let committed =
            self.offsets.group(&key.group).and_then(|g| g.get(&key.topic, key.partition));
        committed.is_none_or(|committed| self.topics.is_deleted(committed.topic_id))
            && !self.is_unstable(key)
    }

    /// Goes through all offsets, from the first one on.
    pub(crate) fn look_for_deleted_topics(&mut self, now: Now) {
        if self.topics.image.is_some() {
            self.topics.next = None;
            self.timers.set(Timer::DeletedTopics, now.monotonic);
        }
    }

    /// The log refused the tombstones of a step that began at `from`.
    pub(crate) fn delete_again_later(&mut self, from: Option<OffsetKey>, now: Now) {
        self.topics.next = from;
        self.timers.set(Timer::DeletedTopics, now.monotonic.plus_millis(RETRY_MS));
    }

    /// One batch of tombstones, or a look at as many offsets as a step may take.
    pub(crate) fn delete_offsets_of_deleted_topics(&mut self, now: Now, out: &mut Output) {
        let from = self.topics.next.take();
        let mut room = BATCH_BYTES_MAX.min(self.config.message_bytes_max);
        let mut looks = LOOKS_MAX;
        let mut last = None;
        let mut is_done = true;
        for (key, committed) in self.offsets.committed_from(from.as_ref()) {
            last = Some(key);
            if looks == 0 || room == 0 {
                is_done = false;
                break;
            }
            looks -= 1;
            // One that an open transaction commits as well is among those below.
            if self.topics.is_deleted(committed.topic_id) && !self.offsets.is_pending(key) {
                let (group, topic, partition) = key;
                let tombstone = records::offset_tombstone(group, topic, partition);
                room = room.saturating_sub(tombstone.key.len() + OVERHEAD_BYTES);
                out.records.push(tombstone);
            }
        }
        let pending = if is_done { self.offsets.pending() } else { BTreeSet::new() };
        for key in pending.into_iter().filter(|key| self.is_void(key)) {
            if room == 0 {
                is_done = false;
                break;
            }
            let tombstone = records::offset_tombstone(&key.group, &key.topic, key.partition);
            room = room.saturating_sub(tombstone.key.len() + OVERHEAD_BYTES);
            out.records.push(tombstone);
        }
        if !is_done {
            self.topics.next = last.map(OffsetKey::from);
            self.timers.set(Timer::DeletedTopics, now.monotonic.plus_millis(PAUSE_MS));
        }
        if !out.records.is_empty() {
            out.undo = Some(GroupUndo(Undo::DeletedTopics(from)));
        }
    }
}
