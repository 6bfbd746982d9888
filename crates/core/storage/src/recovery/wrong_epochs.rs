//! Corrects a `leader-epoch-checkpoint` that is missing, unparsable, or that the batches contradict. Only the recovery points have its checksum,
//! which may be outdated.

use ottla_protocol::ids::{LeaderEpoch, Offset};

use super::reindex::{Durable, ScanSummary};
use super::{RecoveryReport, suffixed};
use crate::config::OpenLog;
use crate::epochs::EpochCache;
use crate::error::{Context, StorageError};
use crate::flush::epoch_path;
use crate::location::ext;
use crate::log::Log;
use crate::scan::{Entry, SCAN_CHUNK, Scanner, Step};
use crate::verify::contradicting_epoch;

impl Log {
    /// Keeps an unparsable checkpoint under another name.
    pub(super) fn set_epochs_aside(
        &mut self,
        why: String,
        report: &mut RecoveryReport,
    ) -> Result<(), StorageError> {
        let path = epoch_path(&self.loc);
        self.loc.rename(&path, &suffixed(&path, ".corrupt"))?;
        self.unsynced.epochs.change();
        report.wrong_epochs = Some(why);
        Ok(())
    }

    /// Takes the leader epochs of a segment that crash recovery has scanned, except for a doubtful last one.
    pub(super) fn adopt_epochs(
        &mut self,
        mut summary: ScanSummary,
        durable: Durable<'_>,
        options: &OpenLog,
        report: &mut RecoveryReport,
    ) {
        if !self.is_tiered() {
            summary.doubt_last_epoch(durable);
        }
        summary.doubt_future_epoch(options.leader_epoch, &self.epochs);
        self.rebuild_epochs(&summary);
        report.disputed_epoch = summary.disputed_epoch.or(report.disputed_epoch.take());
        if summary.first.is_some() {
            // An undisputed batch has supplied the last epoch itself.
            report.last_batch = summary.last.filter(|_| report.disputed_epoch.is_some());
        }
    }

    /// Compares the checkpoint with `last`, the log's last batch, and rebuilds a wrong or lost one from the batches.
    /// A tiered log has its own rules, because its first epochs have no local batches.
    pub(super) fn check_last_epoch(
        &mut self,
        last: Option<Entry>,
        report: &mut RecoveryReport,
    ) -> Result<(), StorageError> {
        let dispute = last.and_then(|last| Some((last, contradicting_epoch(&self.epochs, &last)?)));
        // Without the leader epochs, a read could not verify those of the batches.
        let is_lost =
            report.lacks_epochs && self.loc.policy.is_some() && self.log_start < self.next_offset;
        if self.is_tiered() || (dispute.is_none() && report.wrong_epochs.is_none() && !is_lost) {
            return Ok(());
        }
        let survey = self.survey_epochs(self.next_offset)?;
        if is_lost && survey.may_start_in_gap {
            report.wrong_epochs.get_or_insert_with(|| {
                "it is missing, and compaction has removed the first batches of an epoch".to_owned()
            });
        }
        if let Some((last, listed)) = dispute {
            let own = last.leader_epoch;
            report.wrong_epochs =
                Some(format!("it lists epoch {listed} for the last batch, which has epoch {own}"));
            let rebuilt = &survey.epochs;
            // The batch itself may be wrong, unless an earlier one agrees, or it alone fits between the other epochs.
            let is_shared =
                rebuilt.entries().last().is_some_and(|it| it.start_offset < last.base_offset);
            let is_between = own < listed && rebuilt.entries().len() >= self.epochs.entries().len();
            if !is_shared && !is_between {
                return Ok(());
            }
        }
        self.adopt_survey(survey)
    }

    /// Returns the checksum of the leader epochs that have records; `None` if the last batch shows them all.
    #[must_use]
    pub fn epochs_checksum(&self) -> Option<Offset> {
        let mut epochs = self.epochs.clone();
        epochs.truncate_from_end(self.next_offset);
        let checksum = || Offset(ottla_protocol::crc32c(epochs.to_text().as_bytes()).into());
        (epochs.entries().len() > 1).then(checksum)
    }

    /// Compares the start of each leader epoch with the batches around it, and rebuilds the epochs if they differ. A wrong
    /// start would make a follower truncate committed records, or keep diverged ones.
    ///
    /// # Errors
    /// An I/O error.
    pub fn verify_epoch_starts(&mut self, report: &mut RecoveryReport) -> Result<(), StorageError> {
        if self.is_tiered() || report.wrong_epochs.is_some() {
            return Ok(());
        }
        let starts = self.epochs.entries().iter().skip(1).map(|entry| entry.start_offset);
        for offset in Vec::from_iter(starts.flat_map(|start| [start.plus(-1), start])) {
            let Some(batch) = self.readable_batch_at(offset)? else { continue };
            if let Some(listed) = contradicting_epoch(&self.epochs, &batch) {
                let own = batch.leader_epoch;
                report.wrong_epochs = Some(format!(
                    "it lists epoch {listed} for the batch at offset {}, which has epoch {own}",
                    batch.base_offset
                ));
                let survey = self.survey_epochs(self.next_offset)?;
                return self.adopt_survey(survey);
            }
        }
        Ok(())
    }

    fn readable_batch_at(&self, offset: Offset) -> Result<Option<Entry>, StorageError> {
        let Some(segment) = self.segments.get(self.segment_at(offset)) else { return Ok(None) };
        match segment.find(&self.loc, offset) {
            Err(StorageError::Corrupt { .. } | StorageError::Unreadable(_)) => Ok(None),
            // A raised base offset looks like a gap.
            found => Ok(found?.map(|(_, entry)| entry).filter(|it| it.base_offset <= offset)),
        }
    }

    /// Makes the leader epochs of segment `at` those of its batches.
    pub(crate) fn correct_epochs(&mut self, at: usize) -> Result<(), StorageError> {
        self.trusted.on_rewrite();
        if self.is_tiered()
            && let Some(local) = self.read_epochs_below(self.next_offset)?
        {
            self.adopt_local_epochs(&local);
            return Ok(());
        }
        let (extent, observed) = (self.extent(at)?, self.epochs_of_batches(at)?);
        let bounds = observed.as_ref().and_then(|it| it.entries().first().zip(it.entries().last()));
        let (Some(observed), Some((first, last)), false) = (&observed, bounds, self.is_tiered())
        else {
            self.trusted.ignores_epochs = true;
            return Ok(());
        };
        let known = self.epochs.entries().iter();
        let earlier = known
            .clone()
            .filter(|it| it.start_offset < first.start_offset && it.epoch <= first.epoch);
        let later = known.filter(|it| {
            it.epoch > last.epoch && (!extent.is_active || it.start_offset >= extent.end)
        });
        let mut epochs = EpochCache::default();
        for entry in earlier.chain(observed.entries()) {
            epochs.assign(entry.epoch, entry.start_offset);
        }
        for entry in later {
            epochs.assign(entry.epoch, entry.start_offset.max(extent.end));
        }
        epochs.truncate_from_start(self.log_start);
        self.epochs = epochs;
        self.unsynced.epochs.change();
        Ok(())
    }

    /// Returns the leader epochs of a segment's batches; `None` if a header is corrupt, or they decrease.
    fn epochs_of_batches(&self, at: usize) -> Result<Option<EpochCache>, StorageError> {
        let Some(segment) = self.segments.get(at) else { return Ok(None) };
        let (file, path) = (segment.file(&self.loc)?, self.loc.path(segment.base, ext::LOG));
        let mut scanner = Scanner::new(&*file, 0, segment.size, SCAN_CHUNK);
        let mut epochs = EpochCache::default();
        loop {
            match scanner.step_headers().context("read", &path)? {
                Step::Entry { entry, .. }
                    if entry.leader_epoch >= epochs.latest().unwrap_or(LeaderEpoch::NONE) =>
                {
                    epochs.assign(entry.leader_epoch, entry.base_offset);
                }
                Step::End => return Ok(Some(epochs)),
                Step::Entry { .. } | Step::Invalid(_) => return Ok(None),
            }
        }
    }
}
