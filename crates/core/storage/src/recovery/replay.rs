//! Rebuilds the producer state from a snapshot and the batches after it, like Kafka's `UnifiedLog.rebuildProducerState`.
//!
//! A replay passes damage, so its result may lack a marker or a sequence, and so may all later snapshots. A file's name
//! records where that replay began, and each repair repeats it from there. The file is empty, unless a transaction index
//! was rebuilt from the damaged batches too.

use std::io;

use ottla_protocol::ids::Offset;

use super::txn_indexes::Replay;
use crate::disk::OpenMode;
use crate::error::{Context, StorageError};
use crate::flush::replace;
use crate::location::ext;
use crate::log::Log;
use crate::producers::{Producers, TxnEnd};
use crate::resync::{Place, resume_after};
use crate::scan::{Entry, HEADERS_ONLY, SCAN_CHUNK, Scanner, Step};
use crate::since_snapshot::SinceSnapshot;
use crate::verify::Extent;

/// The extension of the file whose name is the offset at which an incomplete replay began.
pub(crate) const UNREPLAYED: &str = "unreplayed";

/// The progress of a replay.
struct Progress {
    /// The offset after the last replayed batch.
    next: Offset,
    has_passed_damage: bool,
}

impl Log {
    /// Rebuilds the producer state from the latest usable snapshot and the batches after it.
    /// Aborted transactions whose markers are at or above `rebuilt_from` are added to the
    /// transaction index again.
    pub(crate) fn load_producers(
        &mut self,
        rebuilt_from: Option<Offset>,
    ) -> Result<(), StorageError> {
        self.producers = Producers::default();
        let newest_usable = rebuilt_from.unwrap_or(self.next_offset).min(self.next_offset);
        // Also replay batches below the log start offset: a marker there may complete a transaction
        // that is open in the snapshot.
        let first = self.segments.first().map_or(self.next_offset, |segment| segment.base);
        let mut start = first.min(self.next_offset);
        while let Some(&snapshot) = self.snapshots.last() {
            // A producer snapshot below the first segment is unusable, because the batches between
            // the snapshot and that segment are deleted and cannot be replayed.
            if snapshot <= newest_usable
                && snapshot >= first
                && let Some(producers) = self.read_snapshot(snapshot)?
            {
                self.producers = producers;
                start = start.max(snapshot);
                break;
            }
            self.remove_snapshot(snapshot)?;
            self.snapshots.pop();
        }
        self.active.since_snapshot = SinceSnapshot::default();
        let mut progress = Progress { next: start, has_passed_damage: false };
        let end = if start < self.next_offset { self.segments.len() } else { 0 };
        for at in self.segment_at(start)..end {
            self.replay_producers(at, &mut progress, rebuilt_from)?;
            // Kafka's compaction leaves no trace of a segment's last batches.
            if self.segments.get(at + 1).is_some_and(|following| progress.next < following.base) {
                self.producers.on_gap();
                let extent = self.extent(at)?;
                progress.has_passed_damage |= extent.is_gapless
                    && extent.end > self.log_start
                    && extent.suspects_gap_from(progress.next);
            }
            if rebuilt_from.is_some() {
                self.restore_base_snapshot(at + 1)?;
            }
        }
        if progress.has_passed_damage {
            return self.mark_unreplayed(start);
        }
        match self.trusted.unreplayed_from.take_if(|from| start <= first.max(*from)) {
            Some(from) => self.loc.remove(&self.loc.path(from, UNREPLAYED)),
            None => Ok(()),
        }
    }

    /// Repeats a replay that has passed damage, after a repair in segment `at`.
    pub(crate) fn replay_repaired(&mut self, at: usize) -> Result<(), StorageError> {
        let end = self.extent(at)?.end;
        let Some(from) = self.trusted.unreplayed_from.filter(|from| *from < end) else {
            return Ok(());
        };
        // Recovery has indexed the segment without the damaged batches.
        self.rebuild_indexes(at)?;
        self.discard_pending_snapshot()?;
        let first = self.segments.first().map_or(from, |segment| segment.base);
        while let Some(snapshot) = self.snapshots.pop_if(|last| *last > from.max(first)) {
            self.remove_snapshot(snapshot)?;
        }
        self.loc.sync_dir()?;
        let previous = std::mem::take(&mut self.producers);
        if let Err(error) = self.load_producers(Some(self.next_offset)) {
            self.producers = previous;
            return Err(error);
        }
        if self.trusted.unreplayed_from.is_some() {
            return Ok(());
        }
        let mut replay = Replay::default();
        self.discard_pending_abort()?;
        for at in self.segment_at(from)..self.segments.len() {
            let has_file = self.segments.get(at).is_some_and(|segment| segment.txn_len > 0);
            self.rebuild_txn_index(at, &mut replay, has_file)?;
        }
        Ok(())
    }

    /// Repeats a replay that has passed damage, once the disk returns the right bytes by itself.
    ///
    /// # Errors
    /// An I/O error.
    pub fn repeat_incomplete_replay(&mut self) -> Result<(), StorageError> {
        self.begin_change()?;
        self.finish_renames()?;
        let replayed = self.replay_repaired(self.segments.len().saturating_sub(1));
        self.offline_if_fatal(replayed)
    }

    /// Whether the producer state may lack batches until a repair.
    #[must_use]
    pub fn has_unreplayed_batches(&self) -> bool {
        self.trusted.unreplayed_from.is_some()
    }

    /// Records that the transaction index of the segment at `base` is rebuilt from damaged batches, and may lack an abort.
    pub(super) fn mark_incomplete_txn_index(&mut self, base: Offset) -> Result<(), StorageError> {
        self.mark_unreplayed(base)?;
        let Some(from) = self.trusted.unreplayed_from else { return Ok(()) };
        let path = self.loc.path(from, UNREPLAYED);
        match replace(self.loc.disk.as_ref(), &path, b"txnindex\n").context("write", &path) {
            // A full disk must not keep the log from opening.
            Err(error) if error.is_fatal() => Err(error),
            _ => Ok(()),
        }
    }

    fn mark_unreplayed(&mut self, from: Offset) -> Result<(), StorageError> {
        if self.loc.policy.is_none() || self.trusted.unreplayed_from.is_some_and(|it| it <= from) {
            return Ok(());
        }
        if let Some(later) = self.trusted.unreplayed_from.replace(from) {
            let path = self.loc.path(later, UNREPLAYED);
            // A full disk may have prevented that file.
            if self.loc.disk.exists(&path).context("stat", &path)? {
                self.loc.rename(&path, &self.loc.path(from, UNREPLAYED))?;
            }
        }
        self.unsynced.dir_entries.change();
        match self.loc.open(&self.loc.path(from, UNREPLAYED), OpenMode::Create) {
            // A full disk must not keep the log from opening.
            Err(error) if error.is_fatal() => Err(error),
            _ => Ok(()),
        }
    }

    /// Writes the producer snapshot at the base offset of segment `at` again, after recovery has discarded
    /// it. Once retention has deleted the earlier segments, nothing else holds their producers.
    fn restore_base_snapshot(&mut self, at: usize) -> Result<(), StorageError> {
        let Some(segment) = self.segments.get_mut(at) else { return Ok(()) };
        (segment.durable, segment.snapshot_durable) = (false, false);
        let base = segment.base;
        match self.write_snapshot(base) {
            // A full disk must not keep the log from opening.
            Err(error) if !error.is_fatal() => self.remove_snapshot(base),
            written => written,
        }
    }

    /// Applies the batches of segment `at` that follow `progress`.
    fn replay_producers(
        &mut self,
        at: usize,
        progress: &mut Progress,
        rebuilt_from: Option<Offset>,
    ) -> Result<(), StorageError> {
        let Some(segment) = self.segments.get(at).filter(|segment| segment.size > 0) else {
            return Ok(());
        };
        let (extent, path) = (self.extent(at)?, self.loc.path(segment.base, ext::LOG));
        let start = progress.next.max(segment.base);
        let Some(first) = segment.find_past_damage(&self.loc, start)? else { return Ok(()) };
        let mut next = Place { offset: first.offset.min(start), ..first };
        self.active.since_snapshot = SinceSnapshot::default();
        let file = segment.file(&self.loc)?;
        loop {
            let mut scanner = Scanner::new(&*file, next.position, extent.size, SCAN_CHUNK);
            while let Step::Entry { position, entry } =
                scanner.step_headers().context("read", &path)?
                && is_intact(&mut scanner, (position, &entry), &extent, next.offset)
                    .context("read", &path)?
            {
                self.active.since_snapshot.add_batch(entry.size);
                self.producers.check_for_gap(&entry, progress.next);
                next = Place::after(position, &entry);
                progress.next = next.offset;
                let completed = scanner.replay(position, &entry, &mut self.producers);
                let Some(txn) = completed.context("read", &path)? else { continue };
                let rebuild = rebuilt_from.is_some_and(|from| txn.last_offset >= from);
                if rebuild && txn.end == TxnEnd::Abort {
                    self.on_completed(&txn)?;
                }
            }
            if next.position >= extent.size {
                return Ok(());
            }
            progress.has_passed_damage = true;
            match resume_after(&*file, next, extent.size, extent.end).context("read", &path)? {
                Some(resumed) => next = resumed,
                None => {
                    self.producers.on_gap();
                    return Ok(());
                }
            }
        }
    }
}

/// Whether a batch may enter the producer state. A large one outside a transaction is not worth reading.
fn is_intact(
    scanner: &mut Scanner<'_>,
    (position, entry): (u32, &Entry),
    extent: &Extent,
    expected: Offset,
) -> io::Result<bool> {
    let is_misplaced = entry.offset_error(extent.base, expected).is_some()
        || entry.last_offset >= extent.end
        || (entry.base_offset > expected && scanner.is_overlapped(entry)?);
    if is_misplaced {
        return Ok(false);
    }
    let is_read = entry.size <= HEADERS_ONLY
        || entry.header.is_some_and(|header| header.is_transactional() || header.is_control());
    Ok(!is_read || scanner.verify(position, entry)?.is_ok())
}
