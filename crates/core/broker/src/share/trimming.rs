//! Chooses the bytes that a member receives for its acquired records.
//!
//! Kafka sends every batch from the first acquired record to the last, so each record of a large batch costs that
//! whole batch when it is delivered alone. If the records are a small part of those bytes, Ottla sends a copy with
//! only them. Such a copy looks like a compacted batch.

use std::io;
use std::ops::RangeInclusive;

use ottla_coordinator::Acquired;
use ottla_protocol::records::{BatchView, Compression, recompress};

use super::batch_indexes::Indexer;
use super::batches::{Batches, Entry, INFLATE_LIMITS};

/// A copy costs more than sending from the page cache, so it must be smaller by this factor.
const SAVING_FACTOR: u64 = 2;

/// The maximum size of a copy.
const COPY_BYTES_MAX: u64 = 8 << 20;

/// The records are compressed again if they would otherwise exceed their part of the stored batch by this factor.
const INFLATION_MAX: u64 = 3;

/// The sizes of a copy that is worth compressing, and quick to compress on a network thread.
const COMPRESSED_BYTES: RangeInclusive<usize> = 256..=256 << 10;

/// Compressing a byte takes about as long as decompressing this many.
const COMPRESSION_WEIGHT: usize = 8;

/// A batch, and the offsets in it that the member has acquired.
struct Part<'a> {
    entry: &'a Entry,
    offsets: Vec<RangeInclusive<i64>>,
}

/// Reduces `batches` to what the member needs. `used` has the batches that contain the `acquired` records.
pub(super) fn trim(
    mut batches: Batches,
    used: &[Entry],
    acquired: &[Acquired],
    indexer: &Indexer<'_>,
) -> Batches {
    let (Some(first), Some(last)) = (used.first(), used.last()) else { return batches };
    let whole_bytes = u64::from(last.bytes.end - first.bytes.start);
    let bytes_max = (whole_bytes / SAVING_FACTOR).min(COPY_BYTES_MAX);
    let parts: Vec<_> = used.iter().map(|entry| Part::new(entry, acquired)).collect();
    let estimated_bytes: u64 = parts.iter().map(Part::estimated_bytes).sum();
    // After a failed read, the member gets the error of sending the batches.
    if estimated_bytes <= bytes_max
        && let Ok(Some(copy)) = copy(&batches, &parts, bytes_max, indexer)
    {
        return Batches::Memory(copy.into());
    }
    batches.narrow(first, last);
    batches
}

/// Returns `None` if the copy would exceed `bytes_max`.
fn copy(
    batches: &Batches,
    parts: &[Part<'_>],
    bytes_max: u64,
    indexer: &Indexer<'_>,
) -> io::Result<Option<Vec<u8>>> {
    let mut copy = Vec::new();
    for part in parts {
        let selected = part.select(batches, indexer)?;
        let size = selected.as_ref().map_or(part.entry.size() as usize, Vec::len);
        if (copy.len() + size) as u64 > bytes_max {
            return Ok(None);
        }
        match selected {
            Some(selected) => copy.extend(selected),
            None => copy.extend(batches.copy(&part.entry.bytes)?),
        }
    }
    Ok(Some(copy))
}

impl<'a> Part<'a> {
    fn new(entry: &'a Entry, acquired: &[Acquired]) -> Self {
        let first = entry.header.base_offset.0;
        let last = entry.header.last_offset().0;
        let later = acquired.get(acquired.partition_point(|range| range.last < first)..);
        let within = later.unwrap_or_default().iter().take_while(|range| range.first <= last);
        let offsets = within.map(|range| range.first.max(first)..=range.last.min(last)).collect();
        Self { entry, offsets }
    }

    fn acquired_records(&self) -> u64 {
        self.offsets.iter().map(|range| (range.end() - range.start() + 1).unsigned_abs()).sum()
    }

    fn batch_records(&self) -> u64 {
        self.entry.header.records_count.max(1).unsigned_abs().into()
    }

    fn is_small(&self) -> bool {
        self.acquired_records() * SAVING_FACTOR <= self.batch_records()
    }

    fn estimated_bytes(&self) -> u64 {
        let size = u64::from(self.entry.size());
        if self.is_small() { size * self.acquired_records() / self.batch_records() } else { size }
    }

    /// Returns a batch with only the acquired records; `None` if the stored batch is the better choice.
    fn select(&self, batches: &Batches, indexer: &Indexer<'_>) -> io::Result<Option<Vec<u8>>> {
        if !self.is_small() || indexer.has_spent_budget() {
            return Ok(None);
        }
        let selected = indexer.index(batches, self.entry)?.and_then(|it| it.select(&self.offsets));
        let selected = selected.map(|plain| self.compress(&plain, indexer).unwrap_or(plain));
        Ok(selected.filter(|batch| batch.len() < self.entry.size() as usize))
    }

    /// Compresses the selected records with the stored batch's codec; `None` if that does not pay.
    fn compress(&self, plain: &[u8], indexer: &Indexer<'_>) -> Option<Vec<u8>> {
        let compression = self.entry.header.compression().ok()?;
        if compression == Compression::None
            || plain.len() as u64 <= self.estimated_bytes() * INFLATION_MAX
            || !COMPRESSED_BYTES.contains(&plain.len())
            || indexer.has_spent_inline_budget()
        {
            return None;
        }
        indexer.spend(plain.len() * COMPRESSION_WEIGHT);
        let batch = BatchView::parse(plain).ok()?;
        recompress(&batch, compression, None, &INFLATE_LIMITS)
            .ok()
            .filter(|it| it.len() < plain.len())
    }
}
