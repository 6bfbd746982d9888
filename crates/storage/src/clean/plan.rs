//! What of a log may be compacted, and whether it is worth it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_protocol::ids::{Now, Offset, Timestamp};

use super::work::{CleanWork, Settings, Snapshot, Source};
use crate::error::StorageError;
use crate::log::Log;

/// The settings of compaction that the log itself does not have.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CleanRules {
    /// `min.cleanable.dirty.ratio`: a log is left alone while less of it is dirty.
    pub min_dirty_ratio: f64,
    /// `min.compaction.lag.ms`: younger records stay.
    pub min_lag_ms: i64,
    /// `max.compaction.lag.ms`: a log with older dirty records is cleaned whatever the ratio.
    pub max_lag_ms: i64,
    /// `delete.retention.ms`: how long tombstones and needless markers stay after their first
    /// cleaning.
    pub delete_retention_ms: i64,
    /// `log.cleaner.dedupe.buffer.size`: bytes of the map of keys.
    pub buffer_bytes: u64,
    /// `log.cleaner.io.buffer.load.factor`: how full the map may be.
    pub load_factor: f64,
}

impl Default for CleanRules {
    fn default() -> Self {
        Self {
            min_dirty_ratio: 0.5,
            min_lag_ms: 0,
            max_lag_ms: i64::MAX,
            delete_retention_ms: 86_400_000,
            buffer_bytes: 128 << 20,
            load_factor: 0.9,
        }
    }
}

/// How far a log is compacted (`cleaner-offset-checkpoint`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CleanProgress {
    /// Below it no key is there twice.
    pub first_dirty: Offset,
    /// Truncations of the log until then.
    pub(super) truncations: u32,
}

impl CleanProgress {
    /// As a checkpoint told it, for a log that was opened just now.
    #[must_use]
    pub const fn from_checkpoint(first_dirty: Offset) -> Self {
        Self { first_dirty, truncations: 0 }
    }
}

/// A log that is to be compacted.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Cleanable {
    /// Where the dirty part begins.
    pub first_dirty: Offset,
    /// Where it ends: the base offset of a segment.
    pub upper_bound: Offset,
    /// Bytes of the dirty part over all bytes below its end.
    pub dirty_ratio: f64,
    /// Records wait for longer than `max.compaction.lag.ms`.
    pub overdue: bool,
}

/// The part of a log that awaits compaction.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct CleanBacklog {
    /// The dirty range.
    pub range: Cleanable,
    /// The size of that range.
    pub dirty_bytes: u64,
    /// The time by which the oldest dirty segment exceeds `max.compaction.lag.ms`.
    pub delay_ms: i64,
    /// Whether the delay or the dirty ratio calls for a compaction.
    pub is_due: bool,
}

impl Log {
    /// Whether the log is to be compacted now. Only sealed segments count, and of them only those
    /// wholly below the last stable offset, the recovery point, and the first record that is younger
    /// than `min.compaction.lag.ms`.
    ///
    /// # Errors
    /// What the disk says.
    pub fn cleanable(
        &self,
        rules: &CleanRules,
        progress: Option<CleanProgress>,
        high_watermark: Offset,
        now: Now,
    ) -> Result<Option<Cleanable>, StorageError> {
        let backlog = self.clean_backlog(rules, progress, high_watermark, now)?;
        Ok(backlog.filter(|backlog| backlog.is_due).map(|backlog| backlog.range))
    }

    /// Like [`Log::cleanable`], but also measures a log that is not dirty enough yet.
    ///
    /// # Errors
    /// An I/O error, or a corrupt batch header.
    #[doc(hidden)]
    pub fn clean_backlog(
        &self,
        rules: &CleanRules,
        progress: Option<CleanProgress>,
        high_watermark: Offset,
        now: Now,
    ) -> Result<Option<CleanBacklog>, StorageError> {
        if self.offline || self.segments.len() < 2 {
            return Ok(None);
        }
        let first_dirty = self.first_dirty(progress);
        let bound = self
            .last_stable_offset(high_watermark)
            .min(self.flushed_offset())
            .min(self.active_segment_base())
            .min(self.first_young(rules, first_dirty, now)?);
        let end = self.segment_at(bound);
        let start = self.segment_at(first_dirty);
        let Some(upper_bound) = self.segments.get(end).map(|segment| segment.base) else {
            return Ok(None);
        };
        let bytes = |from: usize, to: usize| {
            let segments = self.segments.get(from..to).unwrap_or_default();
            segments.iter().map(|segment| u64::from(segment.size)).sum::<u64>()
        };
        let dirty_bytes = bytes(start, end);
        if upper_bound <= first_dirty || dirty_bytes == 0 {
            return Ok(None);
        }
        let clean = bytes(0, self.segments.partition_point(|segment| segment.base < first_dirty));
        let dirty_ratio = dirty_bytes as f64 / (clean + dirty_bytes) as f64;
        let delay_ms = self.compaction_delay_ms(rules, start, now)?;
        let range = Cleanable { first_dirty, upper_bound, dirty_ratio, overdue: delay_ms > 0 };
        let is_due = range.overdue || dirty_ratio > rules.min_dirty_ratio;
        Ok(Some(CleanBacklog { range, dirty_bytes, delay_ms, is_due }))
    }

    /// Takes the snapshot from which the log is compacted. A swap that nobody went on with is ended
    /// first: a start takes `.swap` files beside `.cleaned` ones for incomplete.
    ///
    /// # Errors
    /// What the disk says.
    pub fn start_cleaning(
        &mut self,
        rules: &CleanRules,
        cleanable: &Cleanable,
        now: Now,
    ) -> Result<CleanWork, StorageError> {
        self.settle_names()?;
        let upper = cleanable.upper_bound;
        let end = self.segments.partition_point(|segment| segment.base < upper);
        let mut sources = Vec::with_capacity(end);
        for (at, segment) in self.segments.iter().take(end).enumerate() {
            sources.push(Source {
                base: segment.base,
                next_base: self.segments.get(at + 1).map_or(upper, |next| next.base),
                size: segment.size,
                txn_len: segment.txn_len,
                created: segment.created,
            });
        }
        let first = sources.first().map_or(upper, |source| source.base);
        let producer_ends = self
            .producers
            .iter()
            .filter_map(|state| Some((state.producer_id, state.last_batch()?.last_offset)));
        let config = &self.config;
        Ok(CleanWork::new(
            self.loc.clone(),
            Settings {
                segment_bytes: config.segment_bytes,
                index_bytes: config.segment_index_bytes,
                index_interval: config.index_interval_bytes,
                now: now.wall,
                horizon: now.wall.0.checked_add(rules.delete_retention_ms.max(0)).map(Timestamp),
                buffer_bytes: rules.buffer_bytes,
                load_factor: rules.load_factor,
            },
            Snapshot {
                sources,
                first_dirty: cleanable.first_dirty,
                upper_bound: upper,
                aborted: self.aborted_transactions(first, upper)?,
                producer_ends: producer_ends.collect(),
                truncations: Arc::clone(&self.truncations),
                truncations_seen: self.truncations.load(Ordering::Acquire),
            },
        ))
    }

    /// Whether `progress` still describes this log: neither a truncation nor recovery has removed records since.
    #[doc(hidden)]
    #[must_use]
    pub fn is_compacted_to(&self, progress: CleanProgress) -> bool {
        progress.truncations == self.truncations.load(Ordering::Acquire)
            && progress.first_dirty <= self.next_offset
    }

    fn first_dirty(&self, progress: Option<CleanProgress>) -> Offset {
        let valid = progress.filter(|progress| self.is_compacted_to(*progress));
        valid.map_or(self.log_start, |progress| progress.first_dirty.max(self.log_start))
    }

    /// Where the records begin that `min.compaction.lag.ms` protects.
    fn first_young(
        &self,
        rules: &CleanRules,
        first_dirty: Offset,
        now: Now,
    ) -> Result<Offset, StorageError> {
        if rules.min_lag_ms <= 0 {
            return Ok(self.next_offset);
        }
        for segment in self.segments.iter().skip(self.segment_at(first_dirty)) {
            if segment.newest(&self.loc)?.0 > now.wall.0.saturating_sub(rules.min_lag_ms) {
                return Ok(segment.base);
            }
        }
        Ok(self.next_offset)
    }

    fn compaction_delay_ms(
        &self,
        rules: &CleanRules,
        start: usize,
        now: Now,
    ) -> Result<i64, StorageError> {
        if rules.max_lag_ms == i64::MAX {
            return Ok(0);
        }
        let until = now.wall.0.saturating_sub(rules.max_lag_ms.max(0));
        let (sealed, mut delay_ms) = (self.segments.len().saturating_sub(1), 0);
        for segment in self.segments.get(start..sealed).unwrap_or_default() {
            let first = segment.first_timestamp(&self.loc)?;
            if first > Timestamp(0) {
                delay_ms = delay_ms.max(until.saturating_sub(first.0));
            }
        }
        Ok(delay_ms)
    }
}
