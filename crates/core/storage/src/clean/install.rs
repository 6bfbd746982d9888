//! Replaces old segments with the new segment that compaction wrote from them, like Kafka's
//! `LocalLog.replaceSegments`.
//!
//! This replacement is called a swap. It has three stages, each ending with a directory sync:
//!
//! 1. The new segment's files are renamed from `.cleaned` to `.swap`.
//! 2. The old (source) segments' files are renamed to `.deleted`.
//! 3. The new segment's files lose the `.swap` suffix.
//!
//! After a crash, recovery rolls back a swap whose first stage is incomplete, and completes any
//! other swap. Renames and syncs block on the file system's journal, so they run without the
//! partition lock ([`crate::renames`]). Meanwhile the log reads the new segment under its `.swap`
//! names ([`crate::location::LogLocation::path`]). Any other operation that removes or replaces
//! segments first completes or rolls back the swap.
//!
//! If compaction has split its output, one swap installs all of the new segments. Recovery, also
//! Kafka's, discards them all while the first one has a `.cleaned` file. That segment is therefore
//! the last to be staged, and the first to be rolled back.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_protocol::ids::{Now, Timestamp};

use super::output::{CLEANED, Output};
use super::replacement::Replacement;
use super::work::{CleanWork, Source};
use crate::error::StorageError;
use crate::location::{SWAP, ext};
use crate::log::Log;
use crate::renames::{Change, NamesWork, deleted_path, full_is_fatal};
use crate::segment::Segment;
use crate::truncate::DeleteWork;

/// The outcome of one [`Log::install_step`].
pub enum Installing {
    /// The caller must run these renames without the partition lock, and then call
    /// [`Log::install_step`] again.
    Names(NamesWork),
    /// The compacted segment is installed. The caller deletes the replaced files later.
    Done(DeleteWork),
    /// The caller must abandon the compaction, because the log was truncated or the segments that
    /// were being compacted were deleted.
    Abandoned,
}

/// The state of an unfinished replacement of old segments with their compacted segment.
pub(crate) struct Swap {
    stage: Stage,
    /// The file renames of the current `stage` of the segment replacement. They may not have run
    /// yet.
    names: NamesWork,
    sources: Vec<Source>,
    output: Replacement,
    /// The `.deleted` paths of the old segments that the compacted segment replaces.
    replaced: Vec<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The compacted segment's files are renamed to `.swap`. The log still reads the old segments.
    Staged,
    /// The compacted segment is being discarded. Some of its `.swap` files may already be deleted.
    Undoing,
    /// The log reads the compacted segment, and the old segments' files are renamed to `.deleted`.
    Switched,
    /// The compacted segment's files are renamed from `.swap` to their final names.
    Renamed,
}

impl Log {
    /// Runs the next stage of replacing old segments with their compacted segment. Call this once
    /// [`CleanWork::step`] reports that the compacted segment is ready. If the caller has not run
    /// the previous stage's renames, this method runs them first.
    ///
    /// # Errors
    /// An I/O error. The call can be retried if file descriptors ran out, or if the disk was full
    /// while the old segments were renamed. Any other error takes the log offline, because the
    /// renames are incomplete.
    pub fn install_step(
        &mut self,
        work: &mut CleanWork,
        now: Now,
    ) -> Result<Installing, StorageError> {
        self.begin_change()?;
        if work.is_ready() {
            self.finish_renames()?; // Finish the swap of an abandoned compaction.
        }
        let done = self.next_install_step(work, now);
        self.offline_if_fatal(done)
    }

    fn next_install_step(
        &mut self,
        work: &mut CleanWork,
        now: Now,
    ) -> Result<Installing, StorageError> {
        let Some(swap) = &self.swap else { return self.begin_swap(work) };
        swap.names.run()?;
        match swap.stage {
            Stage::Staged if work.is_stale() || !self.can_switch() => {
                self.finish_renames().map(|()| Installing::Abandoned)
            }
            Stage::Undoing => self.finish_renames().map(|()| Installing::Abandoned),
            Stage::Staged => Ok(self.switch()),
            Stage::Switched => Ok(self.rename_swap()),
            Stage::Renamed => Ok(self.end_swap(now)),
        }
    }

    /// Runs all stages of [`Log::install_step`], including the renames, on this thread. Returns
    /// `None` if the compacted segment was discarded instead of installed.
    ///
    /// # Errors
    /// See [`Log::install_step`].
    pub fn install_cleaned(
        &mut self,
        work: &mut CleanWork,
        now: Now,
    ) -> Result<Option<DeleteWork>, StorageError> {
        loop {
            match self.install_step(work, now)? {
                Installing::Names(names) => {
                    let changed = names.run();
                    self.offline_if_fatal(changed)?;
                }
                Installing::Done(replaced) => return Ok(Some(replaced)),
                Installing::Abandoned => return Ok(None),
            }
        }
    }

    /// Runs the file renames that retention or compaction left pending, so that the caller can
    /// safely change the segment files.
    ///
    /// Compaction may be partway through replacing old segments with a compacted segment. If the
    /// log already reads the compacted segment, the replacement is completed. Otherwise the
    /// compacted segment is deleted.
    pub(crate) fn finish_renames(&mut self) -> Result<(), StorageError> {
        let result = self.try_finish_renames();
        self.offline_if_fatal(result)
    }

    fn try_finish_renames(&mut self) -> Result<(), StorageError> {
        if let Some(names) = &self.retention_renames {
            names.run()?;
            self.retention_renames = None;
        }
        while let Some(swap) = &self.swap {
            swap.names.run()?;
            match swap.stage {
                Stage::Staged | Stage::Undoing => return self.undo_swap().map_err(full_is_fatal),
                Stage::Switched => drop(self.rename_swap()),
                Stage::Renamed => {
                    self.loc.set_swapping(None);
                    // The compaction gets no `DeleteWork` for a swap that it does not end itself.
                    let replaced = self.swap.take().map(|swap| swap.replaced).unwrap_or_default();
                    replaced.iter().try_for_each(|path| self.loc.remove(path))?;
                }
            }
        }
        Ok(())
    }

    /// Deletes the `.swap` files of a compacted segment that will not be installed.
    ///
    /// The `.log.swap` file is durably deleted first. Otherwise recovery could install it together
    /// with the old segment's indexes. Deleting the `.swap` indexes needs no sync, because recovery
    /// deletes them if their `.log.swap` file is missing.
    fn undo_swap(&mut self) -> Result<(), StorageError> {
        let Some(swap) = &mut self.swap else { return Ok(()) };
        let name = |output: &Output, ext, suffix| Output::name(&self.loc, output.base, ext, suffix);
        let first = swap.output.first();
        if swap.stage == Stage::Staged && swap.output.is_split() {
            let unstage =
                Change::Rename(name(first, ext::LOG, SWAP), name(first, ext::LOG, CLEANED));
            swap.names = NamesWork::new(&self.loc, vec![unstage, Change::Sync]);
        }
        swap.stage = Stage::Undoing;
        swap.names.run()?;
        for output in swap.output.segments() {
            self.loc.remove(&name(output, ext::LOG, SWAP))?;
        }
        self.loc.sync_dir()?;
        for output in swap.output.segments() {
            for ext in output.files().filter(|ext| *ext != ext::LOG) {
                self.loc.remove(&name(output, ext, SWAP))?;
            }
        }
        if swap.output.is_split() {
            self.loc.remove(&name(first, ext::LOG, CLEANED))?;
        }
        self.swap = None;
        Ok(())
    }

    fn begin_swap(&mut self, work: &mut CleanWork) -> Result<Installing, StorageError> {
        let Some((sources, output)) = work.take_ready() else { return Ok(Installing::Abandoned) };
        if work.is_stale() || self.find_sources(&sources).is_none() {
            output.remove();
            return Ok(Installing::Abandoned);
        }
        let names = NamesWork::new(&self.loc, staging_changes(&output));
        let swap = Swap {
            stage: Stage::Staged,
            names: names.clone(),
            sources,
            output,
            replaced: Vec::new(),
        };
        self.swap = Some(Box::new(swap));
        Ok(Installing::Names(names))
    }

    fn can_switch(&self) -> bool {
        self.swap.as_ref().is_some_and(|swap| self.find_sources(&swap.sources).is_some())
    }

    /// Finds `sources`, the segments that are being compacted, and returns the position of the
    /// first one in `self.segments`. Returns `None` if any of them is missing, changed or active.
    fn find_sources(&self, sources: &[Source]) -> Option<usize> {
        let base = sources.first()?.base;
        let first = self.segments.binary_search_by_key(&base, |segment| segment.base).ok()?;
        let here = self.segments.get(first..first + sources.len())?;
        let same = here.iter().zip(sources).all(|(a, b)| a.base == b.base && a.size == b.size);
        (same && first + sources.len() < self.segments.len()).then_some(first)
    }

    fn switch(&mut self) -> Installing {
        let Some(mut swap) = self.swap.take() else { return Installing::Abandoned };
        let Some(first) = self.find_sources(&swap.sources) else { return Installing::Abandoned };
        let created = swap.sources.last().map_or(Timestamp::NONE, |source| source.created);
        let newest = self.segments.get(first + swap.sources.len() - 1);
        let written = newest.and_then(|last| last.file(&self.loc).ok()?.modified().ok()?);
        let compacted = swap.output.segments().map(|output| {
            let size = u32::try_from(output.size()).unwrap_or(0);
            let mut segment = Segment::existing(output.base, size, created);
            segment.txn_len = output.txn_len();
            segment
        });
        let end = first + swap.sources.len();
        let replaced: Vec<Segment> = self.segments.splice(first..end, compacted).collect();
        self.trusted.on_rewrite();
        let paths = self.take_replaced_files(&replaced);
        swap.replaced = paths.iter().map(|path| deleted_path(path)).collect();
        let renames = paths.into_iter().map(Change::Retire).chain([Change::Sync]);
        swap.names = NamesWork::new(&self.loc, renames.collect());
        swap.stage = Stage::Switched;
        let names = swap.names.clone();
        self.loc.set_swapping(Some(swap.output.first().base..=swap.output.last().base));
        // Preserve the modification time, as Kafka does: retention uses it for records without
        // timestamps.
        for segment in self.segments.iter().skip(first).take(swap.output.segments().count()) {
            if let Some(written) = written
                && let Ok(file) = segment.file(&self.loc)
            {
                let _ = file.set_modified(written);
            }
        }
        self.swap = Some(swap);
        Installing::Names(names)
    }

    /// Returns the files of the segments that compaction replaced, and removes their producer
    /// snapshots from `self.snapshots`. The first segment's snapshot stays, because the compacted
    /// segment has the same base offset.
    fn take_replaced_files(&mut self, replaced: &[Segment]) -> Vec<PathBuf> {
        let mut all = Vec::new();
        for (at, segment) in replaced.iter().enumerate() {
            all.extend(self.segment_files(segment));
            if at > 0
                && let Ok(snapshot) = self.snapshots.binary_search(&segment.base)
            {
                self.snapshots.remove(snapshot);
                all.push(self.loc.path(segment.base, ext::SNAPSHOT));
            }
        }
        all
    }

    /// Plans the renames that remove the `.swap` suffix from the compacted segment's files.
    ///
    /// The `.log.swap` file is renamed last, because recovery completes the renames as long as that
    /// file exists. If it is gone, recovery deletes any remaining `.swap` indexes and rebuilds the
    /// missing indexes. Losing the transaction index in this way is safe, because compaction has
    /// removed the aborted records.
    ///
    /// Several segments are renamed one after the other, because Kafka's recovery deletes every
    /// segment between two `.swap` segments.
    fn rename_swap(&mut self) -> Installing {
        let Some(swap) = &mut self.swap else { return Installing::Abandoned };
        let mut changes = Vec::new();
        for output in swap.output.segments() {
            changes.extend(output.renames(SWAP, ""));
            if output.txn_len() == 0 && output.files().any(|ext| ext == ext::TXN_INDEX) {
                // Delete the empty transaction index. It was created only to overwrite the old
                // segment's transaction index.
                let path = Output::name(&self.loc, output.base, ext::TXN_INDEX, "");
                changes.push(Change::Remove(path));
            }
            changes.push(Change::Sync);
        }
        swap.names = NamesWork::new(&self.loc, changes);
        swap.stage = Stage::Renamed;
        Installing::Names(swap.names.clone())
    }

    fn end_swap(&mut self, now: Now) -> Installing {
        self.loc.set_swapping(None);
        let files = self.swap.take().map(|swap| swap.replaced).unwrap_or_default();
        let due = now.monotonic.plus_millis(self.settings.topic.file_delete_delay_ms);
        let disk = Arc::clone(&self.loc.disk);
        Installing::Done(DeleteWork { disk, names: None, due, files })
    }
}

/// Plans the renames from `.cleaned` to `.swap`. The first segment's `.cleaned` files are durable
/// before any other segment is staged, and stay until all of those are.
fn staging_changes(replacement: &Replacement) -> Vec<Change> {
    let mut changes = Vec::new();
    if replacement.is_split() {
        changes.push(Change::Sync);
        for output in replacement.segments().skip(1) {
            changes.extend(output.renames(CLEANED, SWAP));
        }
        changes.push(Change::Sync);
    }
    changes.extend(replacement.first().renames(CLEANED, SWAP));
    changes.push(Change::Sync);
    changes
}
