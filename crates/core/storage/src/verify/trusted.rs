//! Remembers which batches of a log were appended or checked recently.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use ottla_protocol::ids::{Monotonic, Offset};

use super::{Aborts, Span};
use crate::error::StorageError;
use crate::log::Log;
use crate::txn_index::AbortedTxn;

/// How long verified bytes are trusted. A span of appends grows for half of that time.
const TRUSTED_FOR: Duration = Duration::from_secs(30);
/// How long the failure of a check stands for further reads from the same offset.
const BLOCKED_FOR: Duration = Duration::from_secs(1);
/// The most checked spans of a log. A reader whose span is dropped only needs another check.
const CHECKED_MAX: usize = 1024;

/// The verification state of a log: its verified ranges, its damage and its pending repairs.
#[derive(Default)]
pub(crate) struct Trusted {
    /// Counts the changes of stored batches, other than appends.
    rewrites: u32,
    /// In offset order, each with the time of its first append.
    appended: VecDeque<(Span, Monotonic)>,
    /// The aborted transactions whose markers are in `appended`.
    recent_aborts: VecDeque<AbortedTxn>,
    checked: VecDeque<(Span, Monotonic)>,
    blocked: Vec<Blocked>,
    /// Whether batches show that the log was compacted, whatever its policy is now.
    pub(crate) was_compacted: bool,
    /// Whether no peer could decide between a batch and the leader epoch checkpoint.
    pub(crate) ignores_epochs: bool,
    /// The damaged offsets in which a leader epoch may start; see [`Log::check_epoch_end`].
    pub(crate) doubtful_epochs: Vec<Range<Offset>>,
    /// See [`Log::gapless_from`].
    pub(crate) gapless_from: Offset,
    /// Whether opening the log has inserted an empty first segment, only because the checkpoints show an earlier start.
    pub(crate) has_inferred_first_segment: bool,
    /// The start of a replay of the producer state that has passed damage.
    pub(crate) unreplayed_from: Option<Offset>,
    /// See [`Log::has_replaced_segments`].
    pub(crate) has_replaced_segments: bool,
}

/// A check that verified nothing.
struct Blocked {
    from: Offset,
    is_committed: bool,
    since: Monotonic,
    error: StorageError,
}

/// Identifies the stored batches of a log, except for later appends.
#[derive(Clone)]
pub(crate) struct LogVersion {
    /// Stands for the log itself, which a move between directories replaces.
    log: Arc<AtomicU32>,
    rewrites: u32,
}

impl Log {
    /// Makes every read verify its batches again, because the disk has returned wrong bytes.
    pub fn forget_verified_batches(&mut self) {
        self.trusted.forget_spans();
    }

    pub(crate) fn version(&self) -> LogVersion {
        LogVersion { log: Arc::clone(&self.truncations), rewrites: self.trusted.rewrites }
    }

    pub(crate) fn is_at(&self, version: &LogVersion) -> bool {
        Arc::ptr_eq(&self.truncations, &version.log) && self.trusted.rewrites == version.rewrites
    }
}

impl Trusted {
    /// Forgets all spans. Call this whenever stored batches or their positions change.
    pub(crate) fn on_rewrite(&mut self) {
        self.rewrites = self.rewrites.wrapping_add(1);
        self.forget_spans();
        self.blocked.clear();
    }

    fn forget_spans(&mut self) {
        self.appended.clear();
        self.recent_aborts.clear();
        self.checked.clear();
    }

    pub(crate) fn on_append(&mut self, batch: Span, now: Monotonic) {
        if let Some((last, since)) = self.appended.back_mut()
            && last.segment == batch.segment
            && now.since(*since) < TRUSTED_FOR / 2
        {
            last.offsets.end = batch.offsets.end;
            last.positions.end = batch.positions.end;
            return;
        }
        self.expire(now);
        self.appended.push_back((batch, now));
    }

    pub(crate) fn on_abort(&mut self, txn: AbortedTxn) {
        if !self.appended.is_empty() {
            self.recent_aborts.push_back(txn);
        }
    }

    /// The recently aborted transactions whose markers are at or above `from`.
    pub(crate) fn recent_aborts(&self, from: Offset) -> impl Iterator<Item = &AbortedTxn> {
        self.recent_aborts.range(self.recent_aborts.partition_point(|txn| txn.last_offset < from)..)
    }

    pub(super) fn on_checked(&mut self, spans: Vec<Span>, now: Monotonic) {
        self.expire(now);
        // The reader needs the first span, so that one is dropped last.
        self.checked.extend(spans.into_iter().rev().map(|span| (span, now)));
        self.checked.drain(..self.checked.len().saturating_sub(CHECKED_MAX));
    }

    pub(super) fn on_blocked(
        &mut self,
        from: Offset,
        is_committed: bool,
        error: StorageError,
        now: Monotonic,
    ) {
        self.expire(now);
        self.blocked.push(Blocked { from, is_committed, since: now, error });
    }

    /// Returns the trusted batches of `segment` that include the offset `from`.
    pub(super) fn find(
        &self,
        segment: Offset,
        from: Offset,
        is_committed: bool,
        now: Monotonic,
    ) -> Option<Span> {
        let includes = |(span, since): &&(Span, Monotonic)| {
            span.segment == segment
                && span.offsets.contains(&from)
                && now.since(*since) < TRUSTED_FOR
        };
        let at = self.appended.partition_point(|(span, _)| span.offsets.end <= from);
        if let Some((first, _)) = self.appended.get(at).filter(includes) {
            let (last, _) =
                self.appended.range(at..).take_while(|(it, _)| it.segment == segment).last()?;
            let offsets = first.offsets.start..last.offsets.end;
            return Some(Span {
                offsets,
                positions: first.positions.start..last.positions.end,
                ..first.clone()
            });
        }
        let mut spans = self.checked.iter().rev().filter(includes).map(|(span, _)| span);
        spans.find(|span| !is_committed || !matches!(span.aborts, Aborts::Indexed)).cloned()
    }

    /// Whether a check has ended just before `from`, so that its reader is likely to continue.
    pub(super) fn is_continued_at(&self, from: Offset) -> bool {
        self.checked.iter().rev().any(|(span, _)| span.offsets.end == from)
    }

    /// Repeats the error of a check from the same offset.
    pub(super) fn check_unblocked(
        &self,
        from: Offset,
        is_committed: bool,
        now: Monotonic,
    ) -> Result<(), StorageError> {
        let applies = |it: &&Blocked| {
            it.from == from && it.is_committed == is_committed && now.since(it.since) < BLOCKED_FOR
        };
        self.blocked.iter().find(applies).map_or(Ok(()), |blocked| Err(blocked.error.repeated()))
    }

    fn expire(&mut self, now: Monotonic) {
        for spans in [&mut self.appended, &mut self.checked] {
            while spans.pop_front_if(|(_, since)| now.since(*since) >= TRUSTED_FOR).is_some() {}
        }
        let oldest = self.appended.front().map(|(span, _)| span.offsets.start);
        let is_old = |txn: &mut AbortedTxn| oldest.is_none_or(|oldest| txn.last_offset < oldest);
        while self.recent_aborts.pop_front_if(is_old).is_some() {}
        self.blocked.retain(|blocked| now.since(blocked.since) < BLOCKED_FOR);
    }
}
