//! Indexes the batches of which members acquire only a part, or from which compaction has removed records.
//!
//! Many fetches in a row may need the same batch, so the indexes are cached for a few seconds.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use ottla_coordinator::ShareKey;
use ottla_locks::Mutex;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Monotonic, Offset};
use ottla_protocol::records::{BatchView, IndexError, IndexedBatch, WalkLimits, upconvert};
use ottla_runtime::Runtime;

use super::batches::{Batches, Entry, INFLATE_LIMITS};

/// How many bytes a fetch decompresses while the network thread's other connections wait.
const INLINE_BYTES_MAX: usize = 4 << 20;

/// The size of the cache, unless the node has little memory. One batch's records may take half of it.
const CACHE_BYTES_MAX: usize = 64 << 20;

/// A smaller batch is cheaper to index again than to cache.
const CACHED_BYTES_MIN: usize = 4 << 10;

/// How long the cache keeps an unused index.
const IDLE_MS: i64 = 5_000;

/// The indexes that the share partitions of a broker have used recently. Its lock is a leaf.
#[derive(Default)]
pub(super) struct BatchIndexes(Mutex<Cache>);

/// Indexes the batches of one read.
pub(super) struct Indexer<'a> {
    cache: &'a BatchIndexes,
    runtime: &'a dyn Runtime,
    topic_id: Uuid,
    partition: i32,
    /// The bytes that the fetch has read or decompressed so far, in all its partitions.
    spent_bytes: &'a Cell<usize>,
}

/// The CRC tells a batch from its compacted version.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct BatchId {
    topic_id: Uuid,
    partition: i32,
    base_offset: Offset,
    crc: u32,
}

#[derive(Default)]
struct Cache {
    by_id: BTreeMap<BatchId, Cached>,
    /// The size of each entry, the least recently used first.
    by_last_use: BTreeMap<(Monotonic, BatchId), usize>,
    bytes: usize,
}

struct Cached {
    /// `None` if the batch cannot be indexed.
    index: Option<Arc<IndexedBatch>>,
    last_use: Monotonic,
}

impl BatchIndexes {
    pub(super) const fn indexer<'a>(
        &'a self,
        runtime: &'a dyn Runtime,
        key: &ShareKey,
        spent_bytes: &'a Cell<usize>,
    ) -> Indexer<'a> {
        Indexer {
            cache: self,
            runtime,
            topic_id: key.topic_id,
            partition: key.partition,
            spent_bytes,
        }
    }

    /// Evicts the unused indexes. Returns the time of the next eviction.
    pub(super) fn tick(&self, now: Monotonic) -> Monotonic {
        let mut cache = self.0.lock();
        while cache.next_expiry() <= now && cache.evict_oldest() {}
        cache.next_expiry()
    }
}

impl Indexer<'_> {
    /// Whether further batches would be indexed with [`Runtime::run_blocking`].
    pub(super) fn has_spent_inline_budget(&self) -> bool {
        self.spent_bytes.get() >= INLINE_BYTES_MAX
    }

    /// Whether the fetch has indexed as much as the cache holds.
    pub(super) fn has_spent_budget(&self) -> bool {
        self.spent_bytes.get() >= CACHE_BYTES_MAX
    }

    /// Counts work that is about as long as decompressing `bytes`.
    pub(super) fn spend(&self, bytes: usize) {
        self.spent_bytes.set(self.spent_bytes.get().saturating_add(bytes));
    }

    /// Returns a batch's index; `None` if the batch is corrupt or too large, which proves nothing about its records.
    pub(super) fn index(
        &self,
        batches: &Batches,
        entry: &Entry,
    ) -> io::Result<Option<Arc<IndexedBatch>>> {
        let id = BatchId {
            topic_id: self.topic_id,
            partition: self.partition,
            base_offset: entry.header.base_offset,
            crc: entry.header.crc,
        };
        let now = self.runtime.monotonic();
        if let Some(cached) = self.cache.0.lock().touch(id, now) {
            return Ok(cached.index.clone());
        }
        let cache_bytes_max = CACHE_BYTES_MAX.min(self.runtime.memory().response_bytes() / 2);
        let index = self.build(batches, entry, cache_bytes_max / 2)?.ok().map(Arc::new);
        let mut size = index.as_ref().map_or(0, |index| index.memory_bytes());
        if index.as_ref().is_some_and(|index| index.has_records()) {
            self.spend(size);
        } else {
            // A small result, or none, has taken a lot of work.
            self.spend(CACHE_BYTES_MAX / 2);
            size = size.max(CACHED_BYTES_MIN);
        }
        if size >= CACHED_BYTES_MIN {
            let cached = Cached { index: index.clone(), last_use: now };
            self.cache.0.lock().insert(id, cached, size, cache_bytes_max);
            self.runtime.schedule(now.plus_millis(IDLE_MS));
        }
        Ok(index)
    }

    fn build(
        &self,
        batches: &Batches,
        entry: &Entry,
        kept_bytes_max: usize,
    ) -> io::Result<Result<IndexedBatch, IndexError>> {
        let build = |limits: &WalkLimits| {
            let bytes = batches.copy(&entry.bytes)?;
            Ok(index_entry(&bytes, limits, kept_bytes_max))
        };
        let inline_bytes = INLINE_BYTES_MAX.saturating_sub(self.spent_bytes.get());
        let mut result = Ok(Err(IndexError::TooLarge));
        if entry.size() as usize <= inline_bytes {
            result = build(&WalkLimits { inflated_bytes_max: inline_bytes as u64 });
        }
        if matches!(result, Ok(Err(IndexError::TooLarge))) {
            self.runtime.run_blocking(&mut || result = build(&INFLATE_LIMITS));
        }
        result
    }
}

fn index_entry(
    bytes: &[u8],
    limits: &WalkLimits,
    kept_bytes_max: usize,
) -> Result<IndexedBatch, IndexError> {
    let converted =
        upconvert(bytes, Offset::ZERO, &INFLATE_LIMITS).map_err(|_| IndexError::Corrupt)?;
    let batch = BatchView::parse(&converted).map_err(|_| IndexError::Corrupt)?;
    IndexedBatch::new(&batch, limits, u32::try_from(kept_bytes_max).unwrap_or(u32::MAX))
}

impl Cache {
    fn touch(&mut self, id: BatchId, now: Monotonic) -> Option<&Cached> {
        let cached = self.by_id.get_mut(&id)?;
        let size = self.by_last_use.remove(&(cached.last_use, id))?;
        cached.last_use = now;
        self.by_last_use.insert((now, id), size);
        Some(cached)
    }

    fn insert(&mut self, id: BatchId, cached: Cached, size: usize, bytes_max: usize) {
        if self.by_id.contains_key(&id) || size > bytes_max {
            return;
        }
        while self.bytes + size > bytes_max && self.evict_oldest() {}
        self.by_last_use.insert((cached.last_use, id), size);
        self.by_id.insert(id, cached);
        self.bytes += size;
    }

    fn next_expiry(&self) -> Monotonic {
        let oldest = self.by_last_use.keys().next();
        oldest.map_or(Monotonic::NEVER, |(last_use, _)| last_use.plus_millis(IDLE_MS))
    }

    /// Returns whether there was an entry.
    fn evict_oldest(&mut self) -> bool {
        let Some(((_, id), size)) = self.by_last_use.pop_first() else { return false };
        self.by_id.remove(&id);
        self.bytes -= size;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_index_makes_room_and_idle_ones_expire() {
        let at = |millis| Monotonic(0).plus_millis(millis);
        let id = |crc| BatchId { topic_id: Uuid::ZERO, partition: 0, base_offset: Offset(0), crc };
        let indexes = BatchIndexes::default();
        for crc in 0..4 {
            let mut cache = indexes.0.lock();
            cache.insert(id(crc), Cached { index: None, last_use: at(crc.into()) }, 10, 30);
            cache.touch(id(0), at(10));
        }
        let cached = || indexes.0.lock().by_id.keys().map(|id| id.crc).collect::<Vec<_>>();
        assert_eq!(cached(), [0, 2, 3]);
        assert_eq!(indexes.tick(at(IDLE_MS + 3)), at(IDLE_MS + 10));
        assert_eq!(cached(), [0]);
    }
}
