//! Checks the batches that a read wants. For a `read_committed` consumer, the check continues until it has seen the markers
//! of their transactions.
//!
//! Only the batches before the first transaction without a marker become trusted, so the next check reads the others again.
//! For a sequential reader, a check continues until it can trust half of what it has read. A replay's checks then read
//! the log at most about twice, however long its transactions are.

use std::sync::Arc;

use ottla_protocol::ids::Offset;

use super::{Aborts, Cursor, DamageKind, Extent, LogVersion, Readable, Span, Transactions};
use crate::cold::ColdRead;
use crate::disk::{DiskFile, OpenMode};
use crate::epochs::EpochCache;
use crate::error::{Context, StorageError};
use crate::location::{LogLocation, ext};
use crate::log::Log;
use crate::read::LogReader;
use crate::scan::{SCAN_CHUNK, Scanner, Step};
use crate::txn_index::AbortedTxn;

/// The largest read that is checked under the partition's lock. Its last batch and markers may double that.
const INLINE_BYTES_MAX: u32 = 64 << 10;
const INLINE_CHUNK: usize = 16 << 10;
/// A job checks this many reads of a sequential reader at once, up to [`AHEAD_BYTES_MAX`].
const READS_AHEAD: u32 = 8;
const AHEAD_BYTES_MAX: u32 = 8 << 20;
/// The most bytes that one job checks for a larger read.
const JOB_BYTES_MAX: u32 = 16 << 20;

/// The batches that a read wants.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Want {
    pub(crate) from: Offset,
    pub(crate) bytes: u32,
    pub(crate) upper_bound: Offset,
    pub(crate) is_committed: bool,
}

/// A check that runs without the partition's lock.
pub struct RangeCheck {
    loc: LogLocation,
    file: Arc<dyn DiskFile>,
    start: Cursor,
    /// The later segments, if the check needs markers.
    later: Vec<Extent>,
    epochs: EpochCache,
    /// Whether a gap between segments may hide a marker.
    suspects_gaps: bool,
    /// Whether the reader has used up an earlier check.
    is_sequential: bool,
    want: Want,
    version: LogVersion,
}

/// The result of a [`RangeCheck`].
pub struct Checked {
    pub(crate) version: LogVersion,
    want: Want,
    spans: Vec<Span>,
    /// Where the check left its last segment.
    pub(crate) cursor: Cursor,
    /// Why the check ended early.
    pub(crate) error: Option<StorageError>,
}

/// The state of one check.
struct Walk<'a> {
    loc: &'a LogLocation,
    epochs: &'a EpochCache,
    want: Want,
    is_inline: bool,
    /// Whether the walk continues until it can trust half of `bytes`.
    trusts_half: bool,
    /// The size of the verified batches from `want.from` on.
    bytes: u64,
    spans: Vec<Span>,
    transactions: Transactions<Boundary>,
    /// In marker order.
    aborted: Vec<AbortedTxn>,
}

/// The place before a batch.
#[derive(Clone, Copy)]
struct Boundary {
    span: usize,
    position: u32,
    offset: Offset,
    /// The value of [`Walk::bytes`] there.
    bytes: u64,
}

/// Why a walk has left a segment without an error.
#[derive(PartialEq, Eq)]
enum Stop {
    Done,
    SegmentEnd,
    /// The rest is too much for a check under the lock.
    NeedsJob,
}

impl LogReader<'_> {
    /// Checks a small read of segment `at`. For another, it fails with the job that must check it.
    pub(super) fn check_now(&self, at: usize, want: Want) -> Result<Readable, StorageError> {
        let log = self.log;
        let (segment, extent) =
            (log.segments.get(at).ok_or_else(|| log.no_segment())?, log.extent(at)?);
        let start = Cursor::before(segment, extent, self.loc, want.from)?;
        let mut cursor = start;
        let mut walk = Walk::new(self.loc, log.epochs_to_verify(), want, true);
        let stop = walk.segment(&*segment.file(self.loc)?, &mut cursor);
        let awaits_marker = walk.transactions.awaits_marker() && !extent.is_active;
        let needs_job = match &stop {
            Ok(stop) => *stop == Stop::NeedsJob || awaits_marker,
            Err(error) => matches!(error, StorageError::Cold(_)),
        };
        if needs_job {
            let is_sequential = log.trusted.is_continued_at(want.from);
            let ahead = if is_sequential { READS_AHEAD } else { 1 };
            let bytes = want.bytes.saturating_mul(ahead).min(AHEAD_BYTES_MAX).max(want.bytes);
            let check =
                log.range_check(at, start, Want { bytes: bytes.min(JOB_BYTES_MAX), ..want })?;
            let check = RangeCheck { is_sequential, ..check };
            return Err(StorageError::Cold(ColdRead::Check(Arc::new(check))));
        }
        if let Some(span) = walk.into_spans(stop.is_ok()).into_iter().next() {
            return Ok(Readable::Only(span));
        }
        stop?;
        log.check_segment_end(at, &cursor)?;
        Ok(Readable::Nothing)
    }
}

impl Log {
    /// Prepares a check from `start`, a cursor in segment `at`.
    pub(crate) fn range_check(
        &self,
        at: usize,
        start: Cursor,
        want: Want,
    ) -> Result<RangeCheck, StorageError> {
        let later = if want.is_committed { at + 1..self.segments.len() } else { 0..0 };
        Ok(RangeCheck {
            loc: self.loc.clone(),
            file: self.segments.get(at).ok_or_else(|| self.no_segment())?.file(&self.loc)?,
            start,
            later: later.map(|at| self.extent(at)).collect::<Result<_, _>>()?,
            epochs: self.epochs_to_verify().clone(),
            suspects_gaps: self.is_dense(),
            is_sequential: false,
            want,
            version: self.version(),
        })
    }

    /// Trusts the batches that a check has verified. Returns the error that ended the check early.
    pub fn apply_check(&mut self, checked: Checked) -> Option<StorageError> {
        let now = self.loc.policy.as_ref()?.now();
        let Checked { version, want, spans, cursor, error } = checked;
        // Retention may have removed the files meanwhile.
        if !self.is_at(&version) || !self.has_segment(cursor.extent.base) {
            return None;
        }
        if let Some(error) = error.as_ref().filter(|_| spans.is_empty()) {
            self.trusted.on_blocked(want.from, want.is_committed, error.repeated(), now);
        }
        self.trusted.on_checked(spans, now);
        error
    }
}

impl RangeCheck {
    /// Reads and verifies the batches. Blocks on the disk.
    #[must_use]
    pub fn run(&self) -> Checked {
        let mut walk = Walk::new(&self.loc, &self.epochs, self.want, false);
        walk.trusts_half = self.is_sequential;
        let mut cursor = self.start;
        let error = self.walk(&mut walk, &mut cursor).err();
        let spans = walk.into_spans(error.is_none());
        Checked { version: self.version.clone(), want: self.want, spans, cursor, error }
    }

    fn walk(&self, walk: &mut Walk<'_>, cursor: &mut Cursor) -> Result<(), StorageError> {
        walk.segment(&*self.file, cursor)?;
        walk.transactions.await_only_below(cursor.expected.min(self.want.upper_bound));
        for extent in &self.later {
            if !walk.needs_marker(cursor.expected) {
                break;
            }
            let is_suspect = self.suspects_gaps || cursor.extent.is_gapless;
            if is_suspect && cursor.extent.suspects_gap_from(cursor.expected) {
                let kind =
                    if cursor.extent.is_gapless { DamageKind::Missing } else { DamageKind::Gap };
                return Err(cursor.gap(&self.loc, kind));
            }
            *cursor = Cursor::at_start(*extent);
            walk.want.bytes = 0;
            let file = self.loc.open(&self.loc.path(extent.base, ext::LOG), OpenMode::Read)?;
            walk.segment(&*file, cursor)?;
        }
        Ok(())
    }
}

impl<'a> Walk<'a> {
    const fn new(
        loc: &'a LogLocation,
        epochs: &'a EpochCache,
        want: Want,
        is_inline: bool,
    ) -> Self {
        Self {
            loc,
            epochs,
            want,
            is_inline,
            trusts_half: false,
            bytes: 0,
            spans: Vec::new(),
            transactions: Transactions::new(),
            aborted: Vec::new(),
        }
    }

    /// Verifies batches from `cursor` on, while they are wanted or a marker is awaited. After an error, the cursor stands
    /// before the batch that has caused it.
    fn segment(&mut self, file: &dyn DiskFile, cursor: &mut Cursor) -> Result<Stop, StorageError> {
        let (extent, loc) = (cursor.extent, self.loc);
        let path = || loc.path(extent.base, ext::LOG);
        let chunk = if self.is_inline { INLINE_CHUNK } else { SCAN_CHUNK };
        let mut scanner =
            Scanner::new(file, cursor.position, extent.size, chunk).exact_after_error();
        let span = self.spans.len();
        self.transactions.await_only_below(self.want.upper_bound);
        loop {
            let is_wanted =
                self.bytes < self.want.bytes.into() && cursor.expected < self.want.upper_bound;
            if !is_wanted {
                self.transactions.await_only_below(cursor.expected);
            }
            if !is_wanted && !self.needs_marker(cursor.expected) {
                return Ok(Stop::Done);
            }
            if cursor.is_at_end() {
                return Ok(Stop::SegmentEnd);
            }
            if self.is_inline && self.is_too_long(&scanner.peek().at("read", path)?, &extent) {
                return Ok(Stop::NeedsJob);
            }
            let before = *cursor;
            let (position, offset) = (before.position, before.expected);
            let entry =
                match cursor.advance(&mut scanner, self.epochs, self.want.from).at("read", path)? {
                    Ok(entry) => entry,
                    Err(fault) => {
                        *cursor = before;
                        return Err(before.damage(loc, fault));
                    }
                };
            if entry.last_offset < self.want.from {
                continue;
            }
            if self.want.is_committed {
                let boundary = Boundary { span, position, offset, bytes: self.bytes };
                let abort = self.transactions.observe(&mut scanner, position, &entry, boundary);
                self.aborted.extend(abort.at("read", path)?.and_then(|abort| abort.txn));
            }
            self.bytes += u64::from(entry.size);
            if self.spans.len() == span {
                let (offsets, positions) = (offset..offset, position..position);
                self.spans.push(Span {
                    segment: extent.base,
                    offsets,
                    positions,
                    aborts: Aborts::Indexed,
                });
            }
            self.end_spans_at(Boundary {
                span,
                position: cursor.position,
                offset: cursor.expected,
                bytes: self.bytes,
            });
        }
    }

    /// Whether the walk must continue at `next`, behind the wanted batches. It may then await further transactions.
    fn needs_marker(&mut self, next: Offset) -> bool {
        if self.trusts_half
            && !self.transactions.awaits_marker()
            && self.transactions.first_open().is_some_and(|open| 2 * open.bytes < self.bytes)
        {
            self.transactions.await_below(next.min(self.want.upper_bound));
        }
        self.transactions.awaits_marker()
    }

    fn is_too_long(&self, next: &Step, extent: &Extent) -> bool {
        let Step::Entry { position, entry } = next else { return false };
        let is_large_read =
            self.bytes == 0 && self.want.bytes.min(extent.size - position) > INLINE_BYTES_MAX;
        let exceeds_limit = self.bytes + u64::from(entry.size) > 2 * u64::from(INLINE_BYTES_MAX);
        // A job would find nothing to trust in a batch that the reader may not see, and would be repeated.
        let is_hidden = self.bytes == 0 && entry.base_offset >= self.want.upper_bound;
        entry.last_offset >= self.want.from && !is_hidden && (is_large_read || exceeds_limit)
    }

    fn end_spans_at(&mut self, end: Boundary) {
        self.spans.truncate(end.span + 1);
        if let Some(span) = self.spans.get_mut(end.span) {
            span.offsets.end = end.offset;
            span.positions.end = end.position;
        }
    }

    /// Returns the verified batches whose outcome is known. `is_complete` means that no awaited marker exists.
    fn into_spans(mut self, is_complete: bool) -> Vec<Span> {
        if is_complete {
            self.transactions.give_up();
        }
        if let Some(open) = self.transactions.first_open() {
            self.end_spans_at(open);
        }
        self.spans.retain(|span| !span.positions.is_empty());
        if self.want.is_committed {
            let aborts = Aborts::Derived(self.aborted.into());
            self.spans.iter_mut().for_each(|span| span.aborts = aborts.clone());
        }
        self.spans
    }
}
