//! Repairs damage with the batches of another replica. Kafka has no counterpart.
//!
//! A patch overwrites only corrupt bytes, or fills the gap behind a segment. It is written in place: reads are verified, so
//! nobody sees a part of it, and after a crash the rest is found and repaired like any other damage.

mod deleted_prefix;
mod plan;
mod unreadable_page;

use std::io::{self, IoSlice};
use std::sync::Arc;

use ottla_protocol::ids::{Now, Offset};

pub use self::plan::Plan;
use crate::disk::{DiskFile, OpenMode};
use crate::epochs::EpochCache;
use crate::error::{Context, StorageError};
use crate::location::{LogLocation, ext};
use crate::log::Log;
use crate::read_end::ReadEnd;
use crate::scan::{SCAN_CHUNK, Scanner, Step};
use crate::segment::Segment;
use crate::unreadable::{PAGE_BYTES, UnreadablePage};
use crate::verify::{Checked, Cursor, Damage, DamageKind, Extent, LogVersion, RangeCheck, Want};

/// How far an examination looks for damage behind its offset.
const EXAMINED_BYTES: u32 = 2 << 20;

/// Damage, and what its repair must know of the log. Its methods need no partition lock.
pub struct DamageSite {
    /// The damage.
    pub damage: Damage,
    loc: LogLocation,
    file: Arc<dyn DiskFile>,
    extent: Extent,
    next: Option<Extent>,
    epochs: EpochCache,
    /// Whether a leader epoch may start in the damage, although `epochs` lists it only behind it.
    may_hide_epoch: bool,
    log_start: Offset,
    /// Whether every offset should have a record. Only then may a patch change the segment's size.
    is_dense: bool,
    /// Whether a repair of a tiered log may lower the log start offset again.
    is_start_in_doubt: bool,
    segment_bytes: u32,
    version: LogVersion,
}

/// Verified batches that belong at a [`DamageSite`].
#[derive(Debug, PartialEq, Eq)]
pub struct Patch {
    position: u32,
    /// Empty if the batches need a segment of their own first.
    bytes: Vec<u8>,
    /// The offset from which further damage may follow.
    end: Offset,
}

impl Patch {
    /// The size of the batches.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.bytes.len()
    }

    /// The offset from which further damage may follow.
    #[must_use]
    pub const fn end(&self) -> Offset {
        self.end
    }
}

impl Log {
    /// Prepares a search for damage from `offset` on; `None` if the local log no longer has that offset.
    ///
    /// # Errors
    /// An I/O error.
    pub fn examine(&self, offset: Offset) -> Result<Option<RangeCheck>, StorageError> {
        // Damage among the deleted batches of a segment stops compaction too.
        let first = self.segments.first().map_or(self.log_start, |segment| segment.base);
        let from = offset.max(if self.is_start_in_doubt() {
            self.local_log_start_offset()
        } else {
            first
        });
        let at = self.segment_at(from);
        let Some(segment) = self.segments.get(at).filter(|_| from < self.next_offset) else {
            return Ok(None);
        };
        let start = Cursor::before(segment, self.extent(at)?, &self.loc, from)?;
        let want = Want {
            from,
            bytes: EXAMINED_BYTES,
            upper_bound: self.next_offset,
            is_committed: false,
        };
        self.range_check(at, start, want).map(Some)
    }

    /// Returns the damage that the search of [`Self::examine`] has found.
    ///
    /// # Errors
    /// An I/O error; [`StorageError::Changed`] if the search must be repeated.
    pub fn damage_site(&self, checked: Checked) -> Result<Option<DamageSite>, StorageError> {
        let at = self.current_segment(&checked.version, checked.cursor.extent.base)?;
        let path = self.loc.path(checked.cursor.extent.base, ext::LOG);
        let damage =
            match checked.error.map_or_else(|| self.check_segment_end(at, &checked.cursor), Err) {
                Ok(()) => return Ok(None),
                Err(StorageError::Damaged(damage)) => *damage,
                Err(StorageError::Unreadable(page)) if page.path == path => Damage {
                    path,
                    position: checked.cursor.position,
                    offset: checked.cursor.expected,
                    kind: DamageKind::Unreadable(u32::try_from(page.position).unwrap_or(u32::MAX)),
                    what: page.to_string(),
                },
                Err(error) => return Err(error),
            };
        let extent = self.extent(at)?;
        let mut doubts = self.trusted.doubtful_epochs.iter();
        Ok(Some(DamageSite {
            may_hide_epoch: doubts.any(|range| range.contains(&damage.offset.max(self.log_start))),
            damage,
            loc: self.loc.clone(),
            file: self.segments.get(at).ok_or_else(|| self.no_segment())?.file(&self.loc)?,
            extent,
            next: if extent.is_active { None } else { Some(self.extent(at + 1)?) },
            epochs: self.epochs_to_verify().clone(),
            log_start: self.log_start,
            is_dense: self.is_dense(),
            is_start_in_doubt: self.is_start_in_doubt(),
            segment_bytes: self.settings.topic.segment_bytes,
            version: checked.version,
        }))
    }

    /// Writes a patch. The caller then calls [`DamageSite::sync`], and flushes the log for its indexes.
    ///
    /// # Errors
    /// An I/O error; [`StorageError::Changed`] if the site is outdated.
    pub fn apply_patch(
        &mut self,
        site: &DamageSite,
        patch: &Patch,
        now: Now,
    ) -> Result<(), StorageError> {
        self.begin_change()?;
        let at = self.current_segment(&site.version, site.extent.base)?;
        self.trusted.on_rewrite();
        if site.is_unreadable() {
            return rewrite_page(site, patch);
        }
        let applied = if patch.bytes.is_empty() {
            self.split_at(at, patch.end, now)
        } else {
            self.overwrite(at, site, patch).and_then(|()| self.replay_repaired(at))
        };
        self.offline_if_fatal(applied)
    }

    fn overwrite(
        &mut self,
        at: usize,
        site: &DamageSite,
        patch: &Patch,
    ) -> Result<(), StorageError> {
        site.write(&patch.bytes, patch.position).context("write", &site.damage.path)?;
        let Some(segment) = self.segments.get_mut(at) else { return Ok(()) };
        let end = patch.position + patch.bytes.len() as u32; // The plan has bounded it.
        let has_grown = end > segment.size;
        segment.size = segment.size.max(end);
        segment.read_end = ReadEnd::new();
        if has_grown && patch.end == site.extent.end { self.rebuild_indexes_of(at) } else { Ok(()) }
    }

    /// Ends segment `at` before `base`, and inserts an empty segment there.
    fn split_at(&mut self, at: usize, base: Offset, now: Now) -> Result<(), StorageError> {
        self.finish_renames()?;
        self.loc.remove(&self.loc.path(base, ext::TXN_INDEX))?;
        self.unsynced.dir_entries.change();
        let mut segment = Segment::create(&self.loc, base, &self.settings, now.wall)?;
        segment.is_loaded = true;
        let sealed = segment.seal(&self.loc, &self.settings);
        self.segments.insert(at + 1, segment);
        sealed?;
        self.rebuild_indexes_of(at)
    }

    /// Lets reads pass a site whose damage is not proven, and that no peer contradicts. A gap at the start of the log
    /// raises the log start offset, unless a peer's log starts that early too.
    ///
    /// # Errors
    /// [`StorageError::Changed`] if the site is outdated.
    pub fn accept(&mut self, site: &DamageSite, is_in_peers_log: bool) -> Result<(), StorageError> {
        let at = self.current_segment(&site.version, site.extent.base)?;
        self.trusted.on_rewrite();
        if site.damage.kind == DamageKind::Epoch {
            self.trusted.ignores_epochs = true;
        } else if at == 0 && site.extent.size == 0 && !self.is_tiered() && !is_in_peers_log {
            self.increase_log_start_offset(site.extent.end);
        } else if let Some(segment) = self.segments.get_mut(at) {
            segment.is_end_confirmed = true;
        }
        Ok(())
    }

    /// Records that [`DamageSite::shows_compaction`], which explains all gaps that no index contradicts.
    pub fn accept_gaps(&mut self) {
        self.trusted.was_compacted = true;
        self.trusted.on_rewrite();
    }

    /// Corrects the leader epoch checkpoint after [`Plan::CorrectEpochs`].
    ///
    /// # Errors
    /// As [`Self::apply_patch`].
    pub fn correct_epochs_at(&mut self, site: &DamageSite) -> Result<(), StorageError> {
        let at = self.current_segment(&site.version, site.extent.base)?;
        self.correct_epochs(at)
    }

    /// See [`DamageSite::is_start_in_doubt`].
    fn is_start_in_doubt(&self) -> bool {
        self.released_end() < self.log_start
    }

    /// Returns the index of the segment at `base`, if the log is unchanged.
    pub(crate) fn current_segment(
        &self,
        version: &LogVersion,
        base: Offset,
    ) -> Result<usize, StorageError> {
        if self.is_at(version) && self.has_segment(base) && self.pending_truncation.is_none() {
            return Ok(self.segment_at(base));
        }
        Err(StorageError::Changed { path: self.loc.path(base, ext::LOG) })
    }
}

/// Writes the patch of an unreadable page. A failure leaves the page as it was, so it takes no directory offline.
fn rewrite_page(site: &DamageSite, patch: &Patch) -> Result<(), StorageError> {
    site.write_page(patch).map_err(|error| {
        let (path, position) = (site.damage.path.clone(), patch.position.into());
        StorageError::Unreadable(UnreadablePage { path, position, cause: error.to_string() })
    })
}

impl DamageSite {
    fn write(&self, bytes: &[u8], position: u32) -> io::Result<()> {
        self.keeping_age(|| self.file.write_at(&[IoSlice::new(bytes)], position.into()))
    }

    /// Writes a whole page, also if the file ends within it.
    fn write_page(&self, patch: &Patch) -> io::Result<()> {
        let (len, mut page) = (self.file.len()?, patch.bytes.clone());
        if len > u64::from(patch.position) + page.len() as u64 {
            return self.write(&page, patch.position);
        }
        page.resize(PAGE_BYTES as usize, 0);
        self.keeping_age(|| {
            let written = self.file.write_at(&[IoSlice::new(&page)], patch.position.into());
            self.file.set_len(len).and(written)
        })
    }

    /// Retention takes a closed segment's modification time for records without timestamps.
    fn keeping_age(&self, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let modified = self.file.modified()?;
        change()?;
        if let Some(at) = modified.filter(|_| !self.extent.is_active) {
            let _ = self.file.set_modified(at);
        }
        Ok(())
    }

    /// Whether the disk fails to read a page there.
    #[must_use]
    pub const fn is_unreadable(&self) -> bool {
        matches!(self.damage.kind, DamageKind::Unreadable(_))
    }

    /// The offset from which a peer's batches are needed.
    #[must_use]
    pub fn first_needed(&self) -> Offset {
        self.damage.offset.max(self.log_start)
    }

    /// Whether the segments around a gap have compacted batches, or gaps of their own. Blocks on the disk.
    ///
    /// # Errors
    /// An I/O error.
    pub fn shows_compaction(&self) -> Result<bool, StorageError> {
        if self.extent.is_inferred {
            return Ok(false);
        }
        for extent in std::iter::once(&self.extent).chain(&self.next) {
            let path = self.loc.path(extent.base, ext::LOG);
            let file = self.loc.open(&path, OpenMode::Read)?;
            let mut scanner = Scanner::new(&*file, 0, extent.size, SCAN_CHUNK);
            // A repair leaves out the batches below the log start offset.
            let mut next = extent.base.max(self.log_start);
            while let Step::Entry { entry, .. } = scanner.step_headers().context("read", &path)? {
                if entry.is_compacted() || (entry.base_offset > next && entry.header.is_some()) {
                    return Ok(true);
                }
                next = next.max(entry.next_offset());
            }
        }
        Ok(false)
    }

    /// Makes a patch durable, and reads a rewritten page again. Blocks on the disk.
    ///
    /// # Errors
    /// [`StorageError::Unreadable`] if the page still fails. After another I/O error, the directory must go offline.
    pub fn sync(&self) -> Result<(), StorageError> {
        self.file.sync().context("sync", &self.damage.path)?;
        let DamageKind::Unreadable(page) = self.damage.kind else { return Ok(()) };
        let read = self.file.read_uncached(&mut [0; PAGE_BYTES as usize], page.into());
        read.map(drop).context("read", &self.damage.path)
    }
}
