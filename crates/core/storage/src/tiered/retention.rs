//! Decides which local segments of a tiered log can be deleted by retention.
//!
//! An expired segment is deleted only if it was uploaded to remote storage or lies below the log
//! start offset. A restart must also be able to load the log without that segment. The leader epoch
//! checkpoint must therefore be durable, and so must the producer snapshot at the base offset of
//! the first remaining segment.

use ottla_protocol::ids::{Now, Offset};

use super::SegmentCopy;
use crate::config::LocalRetention;
use crate::error::StorageError;
use crate::log::Log;
use crate::segment::Segment;
use crate::truncate::{Limits, Urgency};

/// The work that must be done before [`Log::enforce_retention`] can delete more segments of a tiered log.
#[derive(Debug)]
pub enum RetentionWait {
    /// The log must be flushed.
    Flush,
    /// The producer snapshot at the end of this segment is missing. Pass the result of
    /// [`SegmentCopy::producer_snapshot`] to [`Log::restore_producer_snapshot`].
    ProducerSnapshot(Box<SegmentCopy>),
}

/// Names the step that must happen before local retention can delete segments: a flush of the log,
/// or the rebuild of a producer snapshot.
enum Missing {
    Flush,
    Snapshot,
}

impl Log {
    /// Returns the work that the caller must do before [`Log::enforce_retention`] can delete more
    /// local segments: flush the log, or rebuild a producer snapshot. A flush is also requested if
    /// the most recently rolled segment is not durable yet. Returns `None` if no work is needed or
    /// the log is not tiered.
    ///
    /// # Errors
    /// A segment cannot be read.
    pub fn retention_wait(
        &self,
        high_watermark: Offset,
        now: Now,
    ) -> Result<Option<RetentionWait>, StorageError> {
        let Some(local) = self.settings.local_retention else { return Ok(None) };
        let count = self.expendable(self.deletable(self.limits(local), high_watermark, now)?);
        let last_deleted = count.checked_sub(1).and_then(|at| self.segments.get(at));
        if let (Some(last_deleted), Some(first_kept)) = (last_deleted, self.segments.get(count)) {
            match self.missing_for(first_kept, Urgency::Normal) {
                Some(Missing::Flush) => return Ok(Some(RetentionWait::Flush)),
                Some(Missing::Snapshot) => {
                    let copy = self.segment_to_copy(last_deleted.base)?;
                    return Ok(copy.map(|copy| RetentionWait::ProducerSnapshot(Box::new(copy))));
                }
                None => {}
            }
        }
        let newest_sealed = self.segments.iter().rev().nth(1);
        Ok(newest_sealed.is_some_and(|segment| !segment.durable).then_some(RetentionWait::Flush))
    }

    /// Writes a rebuilt producer snapshot at the end offset of `segment`. Does nothing if the log
    /// was truncated or replaced after `segment` was opened.
    ///
    /// # Errors
    /// The file cannot be written; any error but a full disk takes the log offline.
    pub fn restore_producer_snapshot(
        &mut self,
        segment: &SegmentCopy,
        snapshot: &[u8],
    ) -> Result<(), StorageError> {
        self.begin_change()?;
        if !segment.is_current_in(self) || !self.has_segment(segment.next) {
            return Ok(());
        }
        let written = self.write_synced_snapshot(segment.next, snapshot);
        self.offline_if_fatal(written)
    }

    /// Returns the log start offset that `retention.*` demands on the evidence of the sealed local segments alone,
    /// whether or not they were uploaded.
    ///
    /// # Errors
    /// A segment cannot be read.
    pub fn retained_start(&self, high_watermark: Offset, now: Now) -> Result<Offset, StorageError> {
        let mut limits = Limits::total(&self.settings);
        if self.local_log_start_offset() > self.log_start {
            // The remote records may have later timestamps than the local ones.
            limits.ms = -1;
        }
        let expired =
            self.deletable(limits, high_watermark, now)?.min(self.segments.len().saturating_sub(1));
        if expired == 0 {
            return Ok(self.log_start);
        }
        let first = self.segments.get(expired);
        Ok(first.map_or(self.log_start, |first| first.base.max(self.log_start)))
    }

    /// Whether `retention.*` has passed the oldest local segment. An unreadable one has not expired.
    #[must_use]
    pub fn has_expired_segment(&self, high_watermark: Offset, now: Now) -> bool {
        self.deletable(Limits::total(&self.settings), high_watermark, now)
            .is_ok_and(|count| count > 0)
    }

    /// Returns the end of the sealed segments that exceed the local retention, whether or not they were uploaded.
    ///
    /// # Errors
    /// A segment cannot be read.
    pub fn locally_expired_end(
        &self,
        high_watermark: Offset,
        now: Now,
    ) -> Result<Offset, StorageError> {
        let Some(local) = self.settings.local_retention else { return Ok(Offset::ZERO) };
        let expired = self.deletable(self.limits(local), high_watermark, now)?;
        let first = self.segments.get(expired).or(self.segments.last());
        Ok(first.map_or(Offset::ZERO, |first| first.base))
    }

    /// Makes local retention keep the records from `end` on, even if they were uploaded. Returns whether the limit rose.
    pub fn limit_local_retention(&mut self, end: Offset) -> bool {
        self.tier.retention_limit.replace(end).is_some_and(|before| end > before)
    }

    /// Returns how many of the oldest local segments retention can delete now. Also rolls an
    /// expired active segment, so that it can be uploaded to remote storage.
    pub(crate) fn begin_local_retention(
        &mut self,
        local: LocalRetention,
        high_watermark: Offset,
        now: Now,
        urgency: Urgency,
    ) -> Result<usize, StorageError> {
        let expired = self.deletable(self.limits(local), high_watermark, now)?;
        let is_fully_local = self.local_log_start_offset() == self.log_start;
        if local.is_copy_disabled && is_fully_local && expired > 0 {
            // Uploads are disabled, and no record exists only in remote storage. Retention
            // therefore advances the log start offset, as it does without tiered storage.
            let start = self.segments.get(expired).map_or(self.next_offset, |first| first.base);
            self.increase_log_start_offset(start);
        }
        let sealed = self.segments.len().saturating_sub(1);
        let is_active_expired = expired > sealed;
        if is_active_expired && self.expendable(expired) == sealed {
            self.roll_expired(now)?;
        }
        let count = self.restartable_without(self.expendable(expired), urgency);
        if self.segments.get(count).is_some_and(|first| self.is_start_unsynced(first)) {
            self.mark_start(self.log_start)?;
        }
        Ok(count)
    }

    /// Returns how many of the `oldest` segments a restart does not need.
    pub(crate) fn restartable_without(&self, oldest: usize, urgency: Urgency) -> usize {
        let is_ready = |count: &usize| {
            let first = self.segments.get(*count);
            first.is_some_and(|first| self.missing_for(first, urgency).is_none())
        };
        (1..=oldest).rfind(is_ready).unwrap_or(0)
    }

    /// Returns the retention limits for local segments. As in Kafka, `local.retention.*` applies
    /// even if `cleanup.policy` is empty. While `remote.log.copy.disable` is set, `retention.*`
    /// applies instead (KIP-950).
    pub(crate) fn limits(&self, local: LocalRetention) -> Limits {
        if local.is_copy_disabled {
            Limits::total(&self.settings)
        } else {
            Limits { ms: local.ms, bytes: local.bytes, is_local: true }
        }
    }

    /// Counts how many of the oldest `expired` segments are safe to delete. Such a segment is
    /// inactive, and was uploaded to remote storage or lies below the log start offset.
    fn expendable(&self, expired: usize) -> usize {
        let copied = self.tier.highest_remote.map_or(Offset::ZERO, |highest| highest.plus(1));
        let bound = copied.min(self.tier.retention_limit.unwrap_or(copied)).max(self.log_start);
        self.segments.iter().skip(1).take(expired).take_while(|next| next.base <= bound).count()
    }

    /// Whether the checkpoint file has leader epochs of deleted records before `first`. These may never have been
    /// uploaded, but without their segments a restart would assume that they are in remote storage.
    fn is_start_unsynced(&self, first: &Segment) -> bool {
        let start = first.base.min(self.log_start);
        self.unsynced.epochs.pending()
            && start > self.tier.synced_start
            && self.segments.first().is_some_and(|oldest| oldest.base < start)
    }

    fn missing_for(&self, first: &Segment, urgency: Urgency) -> Option<Missing> {
        if self.is_start_unsynced(first) && urgency == Urgency::Normal {
            return Some(Missing::Flush);
        }
        if first.base <= self.log_start {
            return None;
        }
        // Before `first` becomes the oldest local segment, the earlier leader epochs and the
        // producer snapshot at its base offset must be durable. Any flush that starts after the
        // segment's creation ensures both.
        let flushed = self.unsynced.flushed;
        if first.base > flushed || (first.base == flushed && !first.snapshot_durable) {
            return Some(Missing::Flush);
        }
        (!self.has_snapshot(first.base)).then_some(Missing::Snapshot)
    }
}
