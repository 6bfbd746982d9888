//! Computes the cleanable range and dirty ratio of a log, like Kafka's
//! `LogCleanerManager.cleanableOffsets` and `LogToClean`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_protocol::ids::{Now, Offset, Timestamp};

use super::replication::Replication;
use super::verification::Verification;
use super::work::{CleanWork, Settings, Snapshot, Source};
use crate::error::StorageError;
use crate::log::Log;

/// The thresholds and the memory budget of one compaction pass.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CleanRules {
    /// `min.cleanable.dirty.ratio`: a log is compacted once its dirty ratio exceeds this.
    pub min_dirty_ratio: f64,
    /// `min.compaction.lag.ms`: records younger than this are not compacted.
    pub min_lag_ms: i64,
    /// `max.compaction.lag.ms`: if a dirty record is older than this, the log is compacted
    /// regardless of its dirty ratio.
    pub max_lag_ms: i64,
    /// `delete.retention.ms`: how long tombstones and obsolete markers are retained after their
    /// first compaction.
    pub delete_retention_ms: i64,
    /// `log.cleaner.dedupe.buffer.size`: the maximum size of the offset map in bytes.
    pub buffer_bytes: u64,
    /// `log.cleaner.io.buffer.load.factor`: the maximum load factor of the offset map.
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

/// The offset up to which a log is compacted, as stored in `cleaner-offset-checkpoint`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CleanProgress {
    /// The first offset that is not compacted yet. Keys are unique below it.
    pub first_dirty: Offset,
    /// The size of the expired tombstones and markers that the compaction kept for a replica outside the ISR. The
    /// checkpoint does not store it.
    pub(super) held_bytes: u64,
    /// The log's count of truncations below the active segment when the compaction started. A later
    /// one invalidates `first_dirty`.
    pub(super) truncations: u32,
}

impl CleanProgress {
    /// Restores the compaction progress of a newly opened log from its offset in
    /// `cleaner-offset-checkpoint`.
    #[must_use]
    pub const fn from_checkpoint(first_dirty: Offset) -> Self {
        Self { first_dirty, held_bytes: 0, truncations: 0 }
    }
}

/// The part of a log that awaits compaction.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CleanBacklog {
    /// The first offset of the dirty range.
    pub first_dirty: Offset,
    /// The first uncleanable offset, which is always a segment's base offset.
    pub upper_bound: Offset,
    /// The size of the dirty range divided by the size of the log below `upper_bound`. Held tombstones and markers count as
    /// dirty once they can be removed.
    pub dirty_ratio: f64,
    /// The size of the dirty range in bytes.
    pub dirty_bytes: u64,
    /// The size of the expired tombstones and markers below that range, which were kept for a replica outside the ISR.
    pub held_bytes: u64,
    /// The number of milliseconds by which the age of the oldest dirty segment exceeds
    /// `max.compaction.lag.ms`.
    pub delay_ms: i64,
    /// Whether the log must be compacted, because it exceeds `max.compaction.lag.ms` or
    /// `min.cleanable.dirty.ratio`.
    pub is_due: bool,
}

impl Log {
    /// Returns the dirty range, even if the log is not due for compaction yet. The range has only inactive
    /// segments that lie entirely below the last stable offset, the recovery point, and the first
    /// record younger than `min.compaction.lag.ms`.
    ///
    /// # Errors
    /// An I/O error, or a corrupt batch header.
    pub fn clean_backlog(
        &self,
        rules: &CleanRules,
        progress: Option<CleanProgress>,
        replication: Replication,
        high_watermark: Offset,
        now: Now,
    ) -> Result<Option<CleanBacklog>, StorageError> {
        if self.offline || self.segments.len() < 2 {
            return Ok(None);
        }
        // An interrupted truncation may have left open transactions out of the last stable offset.
        if self.pending_truncation.is_some() {
            return Ok(None);
        }
        let progress = progress.filter(|progress| self.is_compacted_to(*progress));
        let first_dirty = progress.map_or(self.log_start, |it| it.first_dirty.max(self.log_start));
        let bound = self
            .last_stable_offset(high_watermark)
            .min(self.flushed_offset())
            .min(self.active_segment_base())
            .min(self.first_within_min_lag(rules, first_dirty, now)?);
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
        let clean = bytes(0, self.segments.partition_point(|segment| segment.base < first_dirty));
        // Retention may have deleted some of them.
        let held_bytes = progress.map_or(0, |progress| progress.held_bytes.min(clean));
        if upper_bound < first_dirty || dirty_bytes + held_bytes == 0 {
            return Ok(None);
        }
        // While a replica is away, a compaction would only copy the held records again.
        let released_bytes = if replication == Replication::Incomplete { 0 } else { held_bytes };
        let dirty_ratio = (dirty_bytes + released_bytes) as f64 / (clean + dirty_bytes) as f64;
        // A compaction of only the held records would leave the log overdue.
        let delay_ms =
            if dirty_bytes > 0 { self.compaction_delay_ms(rules, start, now)? } else { 0 };
        let is_due = delay_ms > 0 || dirty_ratio > rules.min_dirty_ratio;
        Ok(Some(CleanBacklog {
            first_dirty,
            upper_bound,
            dirty_ratio,
            dirty_bytes,
            held_bytes,
            delay_ms,
            is_due,
        }))
    }

    /// Starts a compaction pass by capturing the segments and producer state that it needs.
    ///
    /// First resolves any `.swap` files of an earlier, interrupted compaction. The new pass creates
    /// `.cleaned` files, and recovery discards `.swap` files that it finds beside `.cleaned` files.
    ///
    /// # Errors
    /// An I/O error.
    pub fn start_cleaning(
        &mut self,
        rules: &CleanRules,
        backlog: &CleanBacklog,
        now: Now,
    ) -> Result<CleanWork, StorageError> {
        self.finish_renames()?;
        let upper = backlog.upper_bound;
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
        let all = self.segments.iter().enumerate();
        let extents = all.map(|(at, segment)| Ok((self.extent(at)?, segment.txn_len)));
        let extents = extents.collect::<Result<_, StorageError>>()?;
        let epochs = self.epochs_to_verify().clone();
        let producer_ends = self
            .producers
            .iter()
            .filter_map(|state| Some((state.producer_id, state.last_batch()?.last_offset)));
        let settings = &self.settings;
        Ok(CleanWork::new(
            self.loc.clone(),
            Settings {
                segment_bytes: settings.topic.segment_bytes,
                index_bytes: settings.topic.segment_index_bytes,
                index_interval: settings.topic.index_interval_bytes,
                started: now.wall,
                replication: Replication::CompleteAsOf(now.wall),
                horizon: now.wall.0.checked_add(rules.delete_retention_ms.max(0)).map(Timestamp),
                retained_since: (settings.topic.cleanup_policy.delete
                    && settings.topic.retention_ms >= 0)
                    .then(|| Timestamp(now.wall.0.saturating_sub(settings.topic.retention_ms))),
                buffer_bytes: rules.buffer_bytes,
                load_factor: rules.load_factor,
            },
            Snapshot {
                sources,
                first_dirty: backlog.first_dirty,
                upper_bound: upper,
                log_start: self.log_start,
                aborted: Vec::new(),
                producer_ends: producer_ends.collect(),
                truncations: Arc::clone(&self.sealed_truncations),
                truncations_seen: self.sealed_truncations.load(Ordering::Acquire),
            },
            Verification::new(extents, epochs, self.log_start, upper),
        ))
    }

    /// Whether the first dirty offset in `progress` is still valid. It becomes invalid when a
    /// truncation or crash recovery removes records below the active segment.
    #[must_use]
    pub fn is_compacted_to(&self, progress: CleanProgress) -> bool {
        progress.truncations == self.sealed_truncations.load(Ordering::Acquire)
            && progress.first_dirty <= self.active_segment_base()
    }

    /// Returns the base offset of the first dirty segment with a record younger than
    /// `min.compaction.lag.ms`, or the log end offset if there is none.
    fn first_within_min_lag(
        &self,
        rules: &CleanRules,
        first_dirty: Offset,
        now: Now,
    ) -> Result<Offset, StorageError> {
        if rules.min_lag_ms <= 0 {
            return Ok(self.next_offset);
        }
        for segment in self.segments.iter().skip(self.segment_at(first_dirty)) {
            if segment.retention_timestamp(&self.loc)?.0
                > now.wall.0.saturating_sub(rules.min_lag_ms)
            {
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
        let sealed = self.segments.len().saturating_sub(1);
        let mut delay_ms = 0;
        for segment in self.segments.get(start..sealed).unwrap_or_default() {
            let first = segment.first_timestamp(&self.loc)?;
            if first > Timestamp(0) {
                delay_ms = delay_ms.max(until.saturating_sub(first.0));
            }
        }
        Ok(delay_ms)
    }
}
