//! Repairs stored empty batches that clients cannot parse: control batches or compressed batches
//! without records (see [`correct_empty_batch`]).
//!
//! [`Log::require_repair`] marks a log's segments as needing a check. Reads of a marked segment
//! correct such batches in memory. A [`SegmentRepair`] searches the segment for them and, if it
//! finds one, replaces the `.log` file with a corrected copy. The copy has the same size, so the
//! indexes stay valid.
//!
//! The file is not modified in place, because a crash could tear the write, and because the write
//! would also change a backup made of hard links.

mod corrected_file;

use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use ottla_protocol::ids::{Now, Offset};
use ottla_protocol::records::{correct_empty_batch, crc32c_append};

pub(crate) use self::corrected_file::CorrectedFile;
use crate::disk::{DiskFile, OpenMode};
use crate::error::{Context, StorageError};
use crate::location::{LogLocation, ext};
use crate::log::Log;
use crate::scan::{SEEK_CHUNK, Scanner, Step};

/// The extension of the temporary file to which a repair writes the corrected segment. Opening a
/// log deletes any leftover file with this extension.
pub(crate) const COPY: &str = "log.tmp";

/// A task that corrects one segment's empty batches that clients cannot parse. The caller calls
/// [`SegmentRepair::step`] and [`Log::advance_repair`] in turn until the repair ends.
pub struct SegmentRepair {
    loc: LogLocation,
    base: Offset,
    path: PathBuf,
    source: Arc<dyn DiskFile>,
    position: u32,
    end: u32,
    phase: Phase,
    truncations: Arc<AtomicU32>,
    truncations_seen: u32,
}

/// The state of a [`SegmentRepair`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RepairStatus {
    /// The repair is not finished: call [`SegmentRepair::step`] again.
    Working,
    /// The segment was not rewritten, because it needs no correction or it changed during the
    /// repair.
    Skipped,
    /// The segment file at this path was replaced with a corrected copy.
    Repaired(PathBuf),
}

enum Phase {
    Scanning,
    NeedsCopy,
    Copying { corrected: CorrectedFile, copy: Arc<dyn DiskFile> },
}

impl Log {
    /// Marks all existing segments for repair, because they may contain empty batches that clients
    /// cannot parse. Does no I/O.
    ///
    /// Do not call this while a [`SegmentRepair`] of this log is running. That repair could then
    /// overwrite a newly compacted segment with a copy of the old segment.
    pub fn require_repair(&mut self) {
        self.segments.iter_mut().for_each(|segment| segment.unrepaired_bytes = segment.size);
    }

    /// Whether any segment still awaits the repair that [`Log::require_repair`] requested.
    #[must_use]
    pub fn needs_repair(&self) -> bool {
        self.segments.iter().any(|segment| segment.unrepaired_bytes > 0)
    }

    /// Returns a checksum of the segments' base offsets and sizes. The checksum changes when the
    /// log is appended to or compacted.
    #[must_use]
    pub fn fingerprint(&self) -> u32 {
        let values = self.segments.iter().flat_map(|segment| [segment.base.0, segment.size.into()]);
        values.fold(0, |crc, value| crc32c_append(crc, &value.to_be_bytes()))
    }

    /// Starts repairing the first segment that [`Log::require_repair`] marked, if there is one.
    ///
    /// # Errors
    /// The segment cannot be opened.
    pub fn begin_repair(&self) -> Result<Option<SegmentRepair>, StorageError> {
        let Some(segment) = self.segments.iter().find(|segment| segment.unrepaired_bytes > 0)
        else {
            return Ok(None);
        };
        let path = self.loc.path(segment.base, ext::LOG);
        Ok(Some(SegmentRepair {
            loc: self.loc.clone(),
            base: segment.base,
            // Use a separate file handle, because the repair's uncached reads disable read-ahead on
            // the handle.
            source: self.loc.open(&path, OpenMode::Read)?,
            path,
            position: 0,
            end: segment.unrepaired_bytes,
            phase: Phase::Scanning,
            truncations: Arc::clone(&self.truncations),
            truncations_seen: self.truncations.load(Ordering::Acquire),
        }))
    }

    /// Advances `repair` after a successful [`SegmentRepair::step`]. Once the corrected copy of the
    /// segment is complete, this replaces the segment file with it.
    ///
    /// # Errors
    /// An I/O error. The caller must drop `repair`. The segment stays marked for a later repair.
    pub fn advance_repair(
        &mut self,
        repair: &mut SegmentRepair,
        now: Now,
    ) -> Result<RepairStatus, StorageError> {
        self.begin_change()?;
        let status = self.try_advance_repair(repair, now);
        self.offline_if_fatal(status)
    }

    fn try_advance_repair(
        &mut self,
        repair: &mut SegmentRepair,
        now: Now,
    ) -> Result<RepairStatus, StorageError> {
        let is_current = Arc::ptr_eq(&self.truncations, &repair.truncations)
            && self.truncations.load(Ordering::Acquire) == repair.truncations_seen
            && self.loc.dir == repair.loc.dir;
        if !is_current {
            return Ok(RepairStatus::Skipped);
        }
        let at = self.segment_at(repair.base);
        // Compaction may have replaced the segment with a new one at the same base offset. The new
        // segment is recognized by its `unrepaired_bytes` of 0, and must not be overwritten.
        let segment = self
            .segments
            .get_mut(at)
            .filter(|found| found.base == repair.base && found.unrepaired_bytes > 0);
        let Some(segment) = segment else {
            return Ok(RepairStatus::Skipped);
        };
        let has_unprocessed_bytes = repair.position < repair.end;
        match repair.phase {
            Phase::NeedsCopy => {
                let corrected = CorrectedFile::new(Arc::clone(&repair.source), 0..repair.end);
                repair.position = 0;
                repair.end = segment.size;
                if repair.base == self.active_segment_base() {
                    self.roll(now)?;
                }
                let copy = self.loc.open(&self.loc.path(repair.base, COPY), OpenMode::Create)?;
                repair.phase = Phase::Copying { corrected, copy };
                Ok(RepairStatus::Working)
            }
            Phase::Scanning | Phase::Copying { .. } if has_unprocessed_bytes => {
                Ok(RepairStatus::Working)
            }
            Phase::Scanning => {
                segment.unrepaired_bytes = 0;
                Ok(RepairStatus::Skipped)
            }
            Phase::Copying { .. } => {
                self.loc.rename(&self.loc.path(repair.base, COPY), &repair.path)?;
                segment.release_log();
                self.trusted.on_rewrite();
                // Sync the rename while the partition lock is held. Otherwise the new file could be
                // truncated, and a crash could then restore the old, untruncated file. If the sync
                // fails for lack of file descriptors, the next flush repeats it.
                self.unsynced.dir_entries.change();
                self.loc.sync_dir()?;
                segment.unrepaired_bytes = 0;
                Ok(RepairStatus::Repaired(repair.path.clone()))
            }
        }
    }
}

impl SegmentRepair {
    /// Processes about `budget` bytes of the segment, and returns the number of bytes processed. A
    /// repair first searches for a batch to correct, and then writes a corrected copy of the
    /// segment. This blocks on the disk, and needs no partition lock.
    ///
    /// # Errors
    /// An I/O error, or too little disk space for the copy. The caller must drop this repair. The
    /// segment stays marked for a later repair.
    pub fn step(&mut self, budget: u32) -> Result<u32, StorageError> {
        let start = self.position;
        let until = start.saturating_add(budget.max(1)).min(self.end);
        match &self.phase {
            Phase::Scanning => self.scan(until).context("scan", &self.path)?,
            Phase::NeedsCopy => {}
            Phase::Copying { corrected, copy } => {
                self.copy(corrected, &**copy, until).context("copy", &self.path)?;
                self.position = until;
            }
        }
        Ok(self.position - start)
    }

    fn scan(&mut self, until: u32) -> io::Result<()> {
        let mut scanner =
            Scanner::new(&*self.source, self.position, self.end, SEEK_CHUNK).uncached();
        while self.position < until {
            let Step::Entry { position, entry } = scanner.step_headers()? else {
                // Stop at a corrupt batch header. The background verification in `scrub.rs` reports
                // it.
                self.end = self.position;
                break;
            };
            self.position = position + entry.size;
            if entry.header.as_ref().and_then(correct_empty_batch).is_some() {
                self.phase = Phase::NeedsCopy;
                break;
            }
        }
        Ok(())
    }

    fn copy(&self, corrected: &CorrectedFile, copy: &dyn DiskFile, until: u32) -> io::Result<()> {
        let (position, size) = (u64::from(self.position), u64::from(self.end));
        // Require free space of twice the segment's size, so that the copy leaves disk space for
        // producers.
        if position == 0 && self.loc.disk.space(&self.loc.dir)?.available < 2 * size {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let mut bytes = vec![0; (until - self.position) as usize];
        if corrected.read_at(&mut bytes, position)? < bytes.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        corrected.release_below(until.into());
        copy.write_at(&[IoSlice::new(&bytes)], position)?;
        if until == self.end {
            copy.set_len(size)?;
            // Preserve the modification time, because retention uses it for records without
            // timestamps.
            self.source.modified()?.map_or(Ok(()), |at| copy.set_modified(at))?;
            copy.sync()?;
        }
        Ok(())
    }
}

impl Drop for SegmentRepair {
    fn drop(&mut self) {
        if matches!(self.phase, Phase::Copying { .. }) {
            let _ = self.loc.remove(&self.loc.path(self.base, COPY));
        }
    }
}
