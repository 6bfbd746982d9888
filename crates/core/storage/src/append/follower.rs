//! Appends the batches that a follower has fetched, in any record format, like Kafka's
//! `UnifiedLog.appendAsFollower`.

use std::io::IoSlice;

use ottla_protocol::ids::{Now, Offset};
use ottla_protocol::records::{BATCH_HEADER_LEN, correct_empty_batches, entries};

use super::{Appended, Run};
use crate::error::{AppendError, StorageError};
use crate::log::Log;
use crate::marker::parse_marker;
use crate::producers::{LastWrite, TxnEnd};
use crate::scan::Entry;

impl Log {
    /// Appends batches fetched from the leader, and preserves their offsets and leader epochs.
    /// Empty batches that clients cannot parse get a corrected header. An incomplete last batch is
    /// ignored. Returns `None` if `records` has no complete batch.
    ///
    /// # Errors
    /// [`AppendError::Corrupt`]; [`AppendError::UnexpectedOffset`] for an offset below the log end
    /// (compaction may leave gaps); or an I/O error. If the disk is too full for an abort marker,
    /// the batches before it remain appended.
    pub fn append_as_follower(
        &mut self,
        records: &[u8],
        now: Now,
    ) -> Result<Option<Appended>, AppendError> {
        self.append_from_leader(records, Offset::ZERO, now)
    }

    /// Like [`Log::append_as_follower`], for a leader with `high_watermark`. The batches below that offset may be
    /// old, so their producers do not count as active now.
    ///
    /// # Errors
    /// As [`Log::append_as_follower`].
    pub fn append_from_leader(
        &mut self,
        records: &[u8],
        high_watermark: Offset,
        now: Now,
    ) -> Result<Option<Appended>, AppendError> {
        self.append_fetched(records, high_watermark, now, Self::maybe_roll)
    }

    /// Like [`Log::append_as_follower`], but lets the active segment exceed its configured limits, because a
    /// roll may wait for an fsync. It rolls only if a position or a relative offset would overflow.
    ///
    /// # Errors
    /// As [`Log::append_as_follower`].
    pub fn append_to_active_segment(
        &mut self,
        records: &[u8],
        now: Now,
    ) -> Result<(), AppendError> {
        let roll = |log: &mut Self, run: &Run, now| {
            let active = log.active_segment()?;
            if i32::try_from(active.size as usize + run.len).is_err()
                || i32::try_from(run.last_offset.0.saturating_sub(active.base.0)).is_err()
            {
                return log.maybe_roll(run, now);
            }
            // Opening an index can fail, which must not happen after the batches are written.
            active.time_index.last(&log.loc)?;
            active.index.len(&log.loc)?;
            Ok(false)
        };
        self.append_fetched(records, Offset::ZERO, now, roll).map(drop)
    }

    fn append_fetched(
        &mut self,
        records: &[u8],
        high_watermark: Offset,
        now: Now,
        maybe_roll: impl FnOnce(&mut Self, &Run, Now) -> Result<bool, AppendError>,
    ) -> Result<Option<Appended>, AppendError> {
        self.begin_change()?;
        let log_start = self.log_start;
        self.rewind_to_first_batch(records, now)?;
        let Some(run) = self.check_run(records)? else { return Ok(None) };
        let records = correct_empty_batches(records.get(..run.len).unwrap_or_default());
        // Do not reject batches larger than `segment.bytes`, because the leader may have accepted
        // them under a larger value.
        let rolled = maybe_roll(self, &run, now)?;
        let mut rest = &*records;
        while let Some((part, after)) = rest.split_at_checked(len_until_abort(rest))
            && !part.is_empty()
        {
            self.append_replicated(part, high_watermark, now)?;
            // `rewind_to_first_batch` may have lowered the log start offset, so restore it.
            self.increase_log_start_offset(log_start);
            rest = after;
        }
        Ok(Some(Appended {
            base_offset: run.base_offset,
            last_offset: run.last_offset,
            log_append_time: None,
            log_start_offset: self.log_start,
            duplicate: false,
            rolled,
        }))
    }

    /// Whether [`Log::append_as_follower`] may block on an fsync to append `records`. That happens
    /// if it completes a pending truncation, restarts an empty log, or rolls while the previous
    /// segment's directory entries are not yet durable, or at a very large gap in a mirror topic.
    #[must_use]
    pub fn may_sync_as_follower(&self, records: &[u8], now: Now) -> bool {
        let rewinds = self.log_start == self.next_offset
            && parsed(records)
                .next()
                .is_some_and(|(first, _)| first.base_offset < self.next_offset);
        let run = || parsed(records).fold(None, |run, (entry, _)| Some(Run::with(run, &entry)));
        let rolls = || run().is_some_and(|run| self.must_roll(&run, 1, now).unwrap_or(true));
        let is_mirror = self.settings.topic.ottla_mirror_state.is_some();
        self.pending_truncation.is_some()
            || rewinds
            || (self.unsynced.dir_entries.pending() && rolls())
            || (is_mirror && run().is_some_and(|run| self.must_sync_to_roll(&run)))
    }

    /// If the log is empty and its start offset lies inside the first fetched batch, restarts the
    /// log at that batch's base offset. This is needed because DeleteRecords can move the leader's
    /// log start offset into the middle of a batch (KAFKA-6975).
    fn rewind_to_first_batch(&mut self, records: &[u8], now: Now) -> Result<(), StorageError> {
        if self.log_start == self.next_offset
            && let Some((first, _)) = parsed(records).next()
            && (Offset::ZERO..self.next_offset).contains(&first.base_offset)
            && first.last_offset >= self.next_offset
            && first.verify(records).is_ok()
        {
            self.truncate_fully_and_start_at(first.base_offset, now.wall)?;
        }
        Ok(())
    }

    /// Verifies the checksums and the offset order of the complete batches in `records`.
    fn check_run(&self, records: &[u8]) -> Result<Option<Run>, AppendError> {
        let mut run: Option<Run> = None;
        for bytes in entries(records) {
            let bytes = bytes.map_err(|error| AppendError::Corrupt(error.to_string()))?;
            let entry = Entry::parse(bytes).map_err(AppendError::Corrupt)?;
            entry.verify(bytes).map_err(AppendError::Corrupt)?;
            let got = entry.base_offset;
            let expected = run.as_ref().map_or(self.next_offset, |run| run.last_offset.plus(1));
            if got < expected {
                return Err(AppendError::UnexpectedOffset { got, expected });
            }
            if entry.next_offset() <= got {
                return Err(AppendError::Corrupt(format!(
                    "the offsets of the batch at {got} overflow"
                )));
            }
            run = Some(Run::with(run, &entry));
        }
        Ok(run)
    }

    /// Appends the batches in `records` with one write. Only the first batch may be an abort
    /// marker, because a marker's transaction index entry must be written before the marker.
    fn append_replicated(
        &mut self,
        records: &[u8],
        high_watermark: Offset,
        now: Now,
    ) -> Result<(), AppendError> {
        let mut batches = parsed(records).peekable();
        if let Some((Entry { header: Some(header), .. }, payload)) = batches.peek() {
            self.prewrite_abort_entry(header, payload)?;
        }
        let mut position = self.write(&[IoSlice::new(records)], records.len())?;
        for (entry, payload) in batches {
            let is_copy = entry.last_offset < high_watermark;
            let written = if is_copy { LastWrite::Copied } else { LastWrite::At(now.wall) };
            self.apply_batch(position, &entry, payload, written, now)?;
            position += entry.size;
        }
        Ok(())
    }
}

/// Iterates over the batches in `records`, and yields each batch's header and encoded records.
/// Stops at the first batch that cannot be parsed.
fn parsed(records: &[u8]) -> impl Iterator<Item = (Entry, &[u8])> {
    entries(records).map_while(|bytes| {
        let bytes = bytes.ok()?;
        Some((Entry::parse(bytes).ok()?, bytes.get(BATCH_HEADER_LEN..).unwrap_or_default()))
    })
}

/// Returns the number of bytes in `records` before the next abort marker. The first batch is always
/// included, even if it is an abort marker.
fn len_until_abort(records: &[u8]) -> usize {
    let Some(Ok(first)) = entries(records).next() else { return 0 };
    let mut len = first.len();
    for (entry, payload) in parsed(records.get(len..).unwrap_or_default()) {
        let marker = entry.header.and_then(|header| parse_marker(&header, payload));
        if marker.is_some_and(|marker| marker.end == TxnEnd::Abort) {
            break;
        }
        len += entry.size as usize;
    }
    len
}
