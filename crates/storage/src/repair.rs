//! Repairs stored empty batches that clients cannot read (see [`correct_empty_batch`]).
//!
//! [`Log::require_repair`] marks a log's segments. Reads of a marked segment are corrected in memory until a
//! [`SegmentRepair`] has scanned it and, if necessary, renamed a corrected copy over it. A write in place could
//! tear, and would change a backup made of hard links. The copy has the same size and keeps the indexes.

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

/// The extension of a corrected copy. Opening a log removes an unfinished one.
const COPY: &str = "log.tmp";

/// The repair of one segment. Alternate [`SegmentRepair::step`] and [`Log::advance_repair`].
#[doc(hidden)]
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
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RepairStatus {
    /// More steps remain.
    Working,
    /// The segment has no unreadable batch, or it changed meanwhile.
    Skipped,
    /// A corrected copy has replaced this file.
    Repaired(PathBuf),
}

enum Phase {
    Scanning,
    NeedsCopy,
    Copying { corrected: CorrectedFile, copy: Arc<dyn DiskFile> },
}

impl Log {
    /// Marks the existing segments as possibly containing unreadable empty batches. Does no I/O.
    ///
    /// No [`SegmentRepair`] of this log may be in progress: it could replace the output of a compaction.
    #[doc(hidden)]
    pub fn require_repair(&mut self) {
        self.segments.iter_mut().for_each(|segment| segment.unrepaired_bytes = segment.size);
    }

    /// Whether any segment still awaits the repair that [`Log::require_repair`] requested.
    #[doc(hidden)]
    #[must_use]
    pub fn needs_repair(&self) -> bool {
        self.segments.iter().any(|segment| segment.unrepaired_bytes > 0)
    }

    /// Returns a checksum of the segments' base offsets and sizes, which appends and compactions change.
    #[doc(hidden)]
    #[must_use]
    pub fn fingerprint(&self) -> u32 {
        let values = self.segments.iter().flat_map(|segment| [segment.base.0, segment.size.into()]);
        values.fold(0, |crc, value| crc32c_append(crc, &value.to_be_bytes()))
    }

    /// Starts repairing the first marked segment, if there is one.
    ///
    /// # Errors
    /// The segment cannot be opened.
    #[doc(hidden)]
    pub fn begin_repair(&self) -> Result<Option<SegmentRepair>, StorageError> {
        let Some(segment) = self.segments.iter().find(|segment| segment.unrepaired_bytes > 0)
        else {
            return Ok(None);
        };
        let path = self.loc.path(segment.base, ext::LOG);
        Ok(Some(SegmentRepair {
            loc: self.loc.clone(),
            base: segment.base,
            // Open the file again: uncached reads disable its read-ahead.
            source: self.loc.open(&path, OpenMode::Read)?,
            path,
            position: 0,
            end: segment.unrepaired_bytes,
            phase: Phase::Scanning,
            truncations: Arc::clone(&self.truncations),
            truncations_seen: self.truncations.load(Ordering::Acquire),
        }))
    }

    /// Applies the result of a successful step to the log.
    ///
    /// # Errors
    /// An I/O error. Drop the repair; the segment stays marked.
    #[doc(hidden)]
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
        let at = self.segment_at(repair.base);
        // A compacted replacement may have the same base offset, but never has unrepaired bytes.
        let segment = self
            .segments
            .get_mut(at)
            .filter(|it| it.base == repair.base && it.unrepaired_bytes > 0);
        let Some(segment) = segment.filter(|_| is_current) else {
            return Ok(RepairStatus::Skipped);
        };
        match repair.phase {
            Phase::NeedsCopy => {
                let corrected = CorrectedFile::new(Arc::clone(&repair.source), 0..repair.end);
                (repair.position, repair.end) = (0, segment.size);
                if repair.base == self.active_segment_base() {
                    self.roll(now)?;
                }
                let copy = self.loc.open(&self.loc.path(repair.base, COPY), OpenMode::Create)?;
                repair.phase = Phase::Copying { corrected, copy };
                Ok(RepairStatus::Working)
            }
            _ if repair.position < repair.end => Ok(RepairStatus::Working),
            Phase::Scanning => {
                segment.unrepaired_bytes = 0;
                Ok(RepairStatus::Skipped)
            }
            Phase::Copying { .. } => {
                self.loc.rename(&self.loc.path(repair.base, COPY), &repair.path)?;
                segment.release_log();
                // Sync before the lock is released, or a crash could undo a truncation of the new file. If
                // this fails for lack of descriptors, the next flush repeats it.
                self.unsynced.dir_entries.change();
                self.loc.sync_dir()?;
                segment.unrepaired_bytes = 0;
                Ok(RepairStatus::Repaired(repair.path.clone()))
            }
        }
    }
}

impl SegmentRepair {
    /// Scans or copies about `budget` bytes, and returns their number. Needs no lock, and blocks on the disk.
    ///
    /// # Errors
    /// An I/O error, or too little disk space for the copy. Drop the repair; the segment stays marked.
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
                // Stop at a corrupt header. Reporting it is the scrubber's job.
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
        // Require twice the segment's size, so that the copy leaves disk space for producers.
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
            // Records without timestamps expire by the modification time.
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
