//! Restores the batches that a producer snapshot omits, so that their retries count as duplicates.
//!
//! A snapshot holds only each producer's last batch. After a truncation, Kafka replays the log from
//! the start of the segment. Ottla's flushes also write snapshots inside a segment, and one of those
//! may lie between the batches that a producer has in flight during a failover.

use crate::error::{Context, StorageError};
use crate::location::ext;
use crate::log::Log;
use crate::producers::Producers;
use crate::scan::{SCAN_CHUNK, Scanner, Step};

/// How much of the segment before the snapshot is scanned.
const SCAN_BYTES: u32 = 16 << 20;

impl Log {
    /// Adds the batches from just before the latest producer snapshot to the loaded producer state.
    pub(crate) fn restore_recent_batches(&mut self) -> Result<(), StorageError> {
        let Some(&snapshot) = self.snapshots.last().filter(|_| self.producers.len() > 0) else {
            return Ok(());
        };
        let segment = self.segments.get(self.segment_at(snapshot));
        let Some(segment) = segment.filter(|segment| segment.base < snapshot) else {
            return Ok(());
        };
        let end = segment.find(&self.loc, snapshot)?.map_or(segment.size, |(position, _)| position);
        let hint = segment
            .index
            .last_where(&self.loc, |entry| entry.position < end.saturating_sub(SCAN_BYTES))?;
        let (file, path) = (segment.file(&self.loc)?, self.loc.path(segment.base, ext::LOG));
        let mut scanner =
            Scanner::new(file.as_ref(), hint.map_or(0, |hint| hint.position), end, SCAN_CHUNK);
        let mut earlier = Producers::default();
        while let Step::Entry { entry, .. } = scanner.step_headers().context("read", &path)? {
            if let Some(header) = entry.header.filter(|header| !header.is_control()) {
                earlier.on_batch(&header);
            }
        }
        self.producers.prepend_batches(&earlier);
        Ok(())
    }
}
