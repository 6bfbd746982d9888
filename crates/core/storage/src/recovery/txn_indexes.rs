//! Rebuilds lost transaction indexes, as Kafka's `LogLoader.recoverSegment` does.
//!
//! A segment without aborted transactions has no `.txnindex`. A missing `.txnindex` therefore
//! counts as lost only if the segment's offset index or time index is lost too. The transaction
//! index must be durably rebuilt before the other two indexes. Otherwise another crash would leave
//! no evidence that it was lost.

use ottla_protocol::ids::Offset;

use super::Files;
use crate::config::OpenLog;
use crate::error::{Context, StorageError};
use crate::flush::replace;
use crate::location::ext;
use crate::log::Log;
use crate::producers::Producers;
use crate::scan::{HEADERS_ONLY, SCAN_CHUNK, Scanner, Step};
use crate::segment::Segment;
use crate::txn_index::{AbortedTxn, ENTRY_LEN};

/// The producer state after the first segments of a log.
#[derive(Default)]
pub(super) struct Replay {
    producers: Producers,
    segments: usize,
}

impl Log {
    /// Rebuilds the transaction indexes that were lost. After a clean shutdown, also rebuilds those
    /// with an invalid size. Skips the segments that crash recovery replays in full.
    pub(super) fn restore_txn_indexes(
        &mut self,
        files: &Files,
        options: OpenLog,
    ) -> Result<(), StorageError> {
        let mut replay = Replay::default();
        for (at, (&base, found)) in files.segments.iter().enumerate() {
            let is_lost = match found.txn_index {
                Some(len) => options.clean && len % u64::from(ENTRY_LEN) != 0,
                None => {
                    !found.has_valid_indexes() && (options.clean || base < options.recovery_point)
                }
            };
            if !is_lost {
                continue;
            }
            // The new index may lack an abort, which a discard must not take for a commit.
            if self.may_hide_marker(at, options.recovery_point)? {
                self.mark_incomplete_txn_index(base)?;
            }
            self.rebuild_txn_index(at, &mut replay, found.txn_index.is_some())?;
        }
        Ok(())
    }

    /// Rebuilds the transaction index that segment `at` of an open log has lost.
    pub(crate) fn restore_txn_index(&mut self, at: usize) -> Result<(), StorageError> {
        self.discard_pending_abort()?;
        let extent = self.extent(at)?;
        if self.may_hide_marker(at, extent.end)? {
            self.mark_incomplete_txn_index(extent.base)?;
        }
        self.rebuild_txn_index(at, &mut Replay::default(), true)
    }

    /// Whether segment `at` has corrupt bytes below the offset `end` that may have been a marker.
    fn may_hide_marker(&self, at: usize, end: Offset) -> Result<bool, StorageError> {
        let Some(segment) = self.segments.get(at) else { return Ok(false) };
        let (file, path) = (segment.file(&self.loc)?, self.loc.path(segment.base, ext::LOG));
        let mut scanner = Scanner::new(file.as_ref(), 0, segment.size, SCAN_CHUNK);
        let mut next = segment.base;
        while next < end {
            let (position, entry) = match scanner.step_headers().context("read", &path)? {
                Step::Entry { position, entry } => (position, entry),
                Step::End => break,
                Step::Invalid(_) => return Ok(true),
            };
            if entry.size <= HEADERS_ONLY
                && scanner.verify(position, &entry).context("read", &path)?.is_err()
            {
                return Ok(true);
            }
            next = entry.next_offset();
        }
        Ok(false)
    }

    /// Replaces the transaction index of segment `at`. It continues `replay`, unless a later producer snapshot exists.
    pub(super) fn rebuild_txn_index(
        &mut self,
        at: usize,
        replay: &mut Replay,
        has_file: bool,
    ) -> Result<(), StorageError> {
        for (start, segment) in
            self.segments.iter().enumerate().take(at + 1).skip(replay.segments).rev()
        {
            if let Some(producers) = self.read_snapshot(segment.base)? {
                *replay = Replay { producers, segments: start };
                break;
            }
        }
        let mut index = Vec::new();
        for segment in self.segments.get(replay.segments..=at).unwrap_or_default() {
            index = self.replay_aborts(segment, &mut replay.producers)?;
        }
        replay.segments = at + 1;
        let Some(segment) = self.segments.get_mut(at) else { return Ok(()) };
        let must_write = !index.is_empty() || has_file;
        if must_write {
            let path = self.loc.path(segment.base, ext::TXN_INDEX);
            replace(self.loc.disk.as_ref(), &path, &index).context("write", &path)?;
        }
        segment.txn_len = u32::try_from(index.len()).unwrap_or(u32::MAX);
        if must_write { self.loc.sync_dir() } else { Ok(()) }
    }

    /// Loads the producer snapshot at `offset`; `None` if it is missing or corrupt.
    pub(super) fn read_snapshot(&self, offset: Offset) -> Result<Option<Producers>, StorageError> {
        if !self.has_snapshot(offset) {
            return Ok(None);
        }
        match self.loc.read(&self.loc.path(offset, ext::SNAPSHOT)) {
            Err(error) if error.is_missing_file() => Ok(None),
            bytes => Ok(Producers::from_snapshot(&bytes?).ok()),
        }
    }

    /// Applies the batches of `segment` to `producers`, and returns its encoded transaction index.
    fn replay_aborts(
        &self,
        segment: &Segment,
        producers: &mut Producers,
    ) -> Result<Vec<u8>, StorageError> {
        let (file, path) = (segment.file(&self.loc)?, self.loc.path(segment.base, ext::LOG));
        let mut scanner = Scanner::new(file.as_ref(), 0, segment.size, SCAN_CHUNK);
        let mut index = Vec::new();
        while let Step::Entry { position, entry } = scanner.step_headers().context("read", &path)? {
            let aborted =
                scanner.replay_abort(position, &entry, producers).context("read", &path)?;
            index.extend(aborted.iter().flat_map(AbortedTxn::encode));
        }
        Ok(index)
    }
}
