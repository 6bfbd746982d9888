//! Derives the leader epochs from the batches, and remembers where damage hides the start of an epoch.
//!
//! A leader cannot tell whether a follower has diverged inside such damage. It must not confirm that follower, or a repair
//! would copy the follower's uncommitted records. A marker file makes each restart derive the epochs again, until the repair.

use std::ops::Range;

use ottla_protocol::ids::{LeaderEpoch, Offset};

use crate::disk::OpenMode;
use crate::epochs::{EpochCache, ObservedEpochs};
use crate::error::{Context, StorageError};
use crate::location::ext;
use crate::log::Log;
use crate::resync::{Place, resume_after};
use crate::scan::{Entry, SCAN_CHUNK, Scanner, Step};
use crate::verify::{Damage, DamageKind};

pub(super) const DOUBTFUL_EPOCHS_FILE: &str = "ottla-doubtful-epochs";

/// The leader epochs that a scan of the batch headers has found.
#[derive(Default)]
pub(super) struct EpochSurvey {
    pub(super) epochs: EpochCache,
    /// The damaged offsets in which an epoch may start.
    doubts: Vec<Range<Offset>>,
    /// Whether an epoch may start in a gap that compaction has left.
    pub(super) may_start_in_gap: bool,
    has_invalid_header: bool,
    has_batch_without_epoch: bool,
}

/// The progress of a survey.
#[derive(Default)]
struct Walk {
    survey: EpochSurvey,
    observed: ObservedEpochs,
    /// The offset after the last batch, and that batch's epoch.
    next: Offset,
    last_epoch: Option<LeaderEpoch>,
    is_behind_damage: bool,
}

impl Walk {
    fn add(&mut self, entry: &Entry, base: Offset) {
        let has_epoch = entry.leader_epoch >= LeaderEpoch(0);
        if has_epoch && base > self.next && self.last_epoch != Some(entry.leader_epoch) {
            self.end_gap_at(base);
        }
        self.survey.has_batch_without_epoch |= !has_epoch;
        self.observed.add(entry.leader_epoch, base);
        self.next = base.plus(entry.offset_count());
        self.last_epoch = Some(entry.leader_epoch);
        self.is_behind_damage = false;
    }

    fn end_gap_at(&mut self, end: Offset) {
        if self.is_behind_damage {
            self.survey.doubts.push(self.next..end);
        } else {
            self.survey.may_start_in_gap = true;
        }
    }
}

impl Log {
    /// Reads the leader epochs of the local batches from the log start offset up to `end`. `None` if a batch is
    /// corrupt or, in a tiered log, has no leader epoch.
    pub(crate) fn read_epochs_below(
        &self,
        end: Offset,
    ) -> Result<Option<EpochCache>, StorageError> {
        let survey = self.survey_epochs(end)?;
        let is_incomplete =
            survey.has_invalid_header || (survey.has_batch_without_epoch && self.is_tiered());
        Ok((!is_incomplete).then_some(survey.epochs))
    }

    /// Like [`Self::read_epochs_below`], but passes damage.
    pub(super) fn survey_epochs(&self, end: Offset) -> Result<EpochSurvey, StorageError> {
        let mut walk = Walk { next: self.local_log_start_offset(), ..Walk::default() };
        for at in self.segment_at(self.log_start)..self.segments.len() {
            if self.extent(at)?.base < end {
                self.survey_segment(at, end, &mut walk)?;
            }
        }
        if walk.next < end {
            walk.end_gap_at(end);
        }
        let mut epochs = walk.observed.into_cache();
        epochs.truncate_from_start(self.log_start);
        Ok(EpochSurvey { epochs, ..walk.survey })
    }

    fn survey_segment(&self, at: usize, end: Offset, walk: &mut Walk) -> Result<(), StorageError> {
        let (extent, segment) = (self.extent(at)?, self.segments.get(at));
        let file = segment.ok_or_else(|| self.no_segment())?.file(&self.loc)?;
        let path = self.loc.path(extent.base, ext::LOG);
        let mut scanner = Scanner::new(&*file, 0, extent.size, SCAN_CHUNK);
        let mut next = Place { position: 0, offset: extent.base };
        loop {
            match scanner.step_headers().context("read", &path)? {
                Step::Entry { position, entry } => {
                    // The base offset may be corrupt too.
                    let is_misplaced =
                        entry.base_offset < next.offset || entry.last_offset >= self.next_offset;
                    let base = if is_misplaced { next.offset } else { entry.base_offset };
                    if base >= end {
                        return Ok(());
                    }
                    walk.add(&entry, base);
                    next = Place { position: position + entry.size, offset: walk.next };
                }
                Step::End => break,
                Step::Invalid(_) => {
                    (walk.survey.has_invalid_header, walk.is_behind_damage) = (true, true);
                    let resumed = resume_after(&*file, next, extent.size, extent.end);
                    let Some(resumed) = resumed.context("read", &path)? else { break };
                    scanner = Scanner::new(&*file, resumed.position, extent.size, SCAN_CHUNK);
                    next = resumed;
                }
            }
        }
        walk.is_behind_damage |= self.may_lack_end(at, next.offset)?;
        Ok(())
    }

    /// Whether records may be lost behind the batches of segment `at`, which end at `end_of_batches`.
    fn may_lack_end(&self, at: usize, end_of_batches: Offset) -> Result<bool, StorageError> {
        let extent = self.extent(at)?;
        let allows_no_gap = self.is_dense() || extent.is_gapless || extent.is_inferred;
        Ok(allows_no_gap && extent.suspects_gap_from(end_of_batches))
    }

    /// Replaces the leader epochs with those of a survey of the whole log.
    pub(super) fn adopt_survey(&mut self, survey: EpochSurvey) -> Result<(), StorageError> {
        // A leader records its epoch before its first batch.
        let unused = self.epochs.entries().last().filter(|it| it.start_offset == self.next_offset);
        let mut epochs = survey.epochs;
        if let Some(unused) = unused.filter(|it| Some(it.epoch) > epochs.latest()) {
            epochs.assign(unused.epoch, unused.start_offset);
        }
        self.epochs = epochs;
        self.unsynced.epochs.change();
        // Only a log that verifies its reads is repaired.
        let doubts = if self.loc.policy.is_some() { survey.doubts } else { Vec::new() };
        self.trusted.doubtful_epochs = doubts;
        match self.update_marker() {
            // A full disk must not keep the log from opening.
            Err(error) if !error.is_fatal() => Ok(()),
            updated => updated,
        }
    }

    fn update_marker(&mut self) -> Result<(), StorageError> {
        let marker = self.loc.dir.join(DOUBTFUL_EPOCHS_FILE);
        if !self.trusted.doubtful_epochs.is_empty() {
            self.loc.open(&marker, OpenMode::Create)?;
            return self.loc.sync_dir();
        }
        if self.loc.disk.exists(&marker).context("stat", &marker)? {
            self.write_epochs()?;
            self.loc.remove(&marker)?;
        }
        Ok(())
    }

    /// Checks that the log can confirm a follower that ends at `follower_end`, and whose last epoch ends here at `epoch_end`.
    ///
    /// # Errors
    /// The damage in which that epoch may really end.
    pub fn check_epoch_end(&self, epoch_end: Offset, follower_end: Offset) -> Result<(), Damage> {
        let hides_end = |range: &&Range<Offset>| {
            range.start.max(self.log_start) < epoch_end.min(follower_end) && epoch_end <= range.end
        };
        let Some(range) = self.trusted.doubtful_epochs.iter().find(hides_end) else {
            return Ok(());
        };
        let segment = self.segments.get(self.segment_at(range.start));
        Err(Damage {
            path: self.loc.path(segment.map_or(range.start, |it| it.base), ext::LOG),
            position: 0,
            offset: range.start,
            kind: DamageKind::Epoch,
            what: format!("a leader epoch may start at any offset up to {}", range.end),
        })
    }

    /// Derives the leader epochs again, if a repair has ended damage that hid the start of one.
    ///
    /// # Errors
    /// An I/O error.
    pub fn review_epochs(&mut self) -> Result<(), StorageError> {
        let doubts = self.trusted.doubtful_epochs.clone();
        for range in doubts {
            if !self.is_still_damaged(range.end.plus(-1))? {
                self.begin_change()?;
                self.trusted.on_rewrite();
                let reviewed = self.survey_epochs(self.next_offset);
                let reviewed = reviewed.and_then(|survey| self.adopt_survey(survey));
                return self.offline_if_fatal(reviewed);
            }
        }
        Ok(())
    }

    fn is_still_damaged(&self, offset: Offset) -> Result<bool, StorageError> {
        let at = self.segment_at(offset);
        let is_retained = (self.log_start..self.next_offset).contains(&offset);
        let Some(segment) = self.segments.get(at).filter(|_| is_retained) else { return Ok(false) };
        match segment.find(&self.loc, offset) {
            Ok(Some(_)) => Ok(false),
            Ok(None) => self.may_lack_end(at, offset),
            Err(StorageError::Corrupt { .. }) => Ok(true),
            Err(error) => Err(error),
        }
    }
}
