//! Decides when the appends to a segment justify a new producer snapshot.
//!
//! A snapshot rewrites the state of all producers, and spares crash recovery the replay of the appends since the
//! previous one. It is due once that replay would take about as long as loading the snapshot. Snapshots then add at most
//! a quarter to the bytes written, or one entry per batch if batches are small.
//!
//! Kafka writes a snapshot only when a segment rolls or the log closes.

use crate::producers::{Producers, SNAPSHOT_ENTRY_LEN};

/// The bytes of large batches whose replay is worth one snapshot entry.
const BYTES_PER_ENTRY: usize = 4 * SNAPSHOT_ENTRY_LEN;

/// The appends that crash recovery would replay after it has loaded the last producer snapshot.
#[derive(Default)]
pub(crate) struct SinceSnapshot {
    bytes: u32,
    batches: u32,
    /// The entries of a snapshot at the last count. Counting visits every producer, so most flushes skip it.
    counted_entries: u32,
}

impl SinceSnapshot {
    pub(crate) const fn add_batch(&mut self, bytes: u32) {
        self.bytes = self.bytes.saturating_add(bytes);
        self.batches = self.batches.saturating_add(1);
    }

    /// Whether at least `bytes_min` were appended, and enough for a snapshot of `producers`.
    pub(crate) fn justifies_snapshot(&mut self, bytes_min: u32, producers: &Producers) -> bool {
        let justified_entries = self.batches.max(self.bytes / BYTES_PER_ENTRY as u32);
        if self.bytes < bytes_min || justified_entries < self.counted_entries {
            return false;
        }
        self.counted_entries = u32::try_from(producers.snapshot_entries()).unwrap_or(u32::MAX);
        justified_entries >= self.counted_entries
    }
}
