//! Appends batches to the active segment and rolls it, like Kafka's `UnifiedLog.append`.
//!
//! A batch is written before the indexes, leader epochs and producer state are updated, so a failed
//! write leaves the log end offset unchanged.

mod follower;
pub(crate) mod mirror;

use std::io::IoSlice;

use ottla_protocol::ids::{LeaderEpoch, Now, Offset, Timestamp};
use ottla_protocol::records::{
    BATCH_HEADER_LEN, BatchHeader, BatchView, TimestampType, patch_header, patch_log_append_time,
};

use crate::error::{AppendError, Context, StorageError};
use crate::index_file::{Entry as _, OffsetEntry, TimeEntry};
use crate::location::ext;
use crate::log::{Active, Log, PendingAbortEntry};
use crate::marker::build_marker;
use crate::producers::{
    CompletedTxn, LastWrite, Sequenced, TxnEnd, TxnMarker, Unverified, VerificationGuard,
};
use crate::renames::full_is_fatal;
use crate::scan::Entry;
use crate::segment::{Indexing, Segment};
use crate::truncate::Truncation;
use crate::txn_index;
use crate::validate::ValidatedBatch;
use crate::verify::{Aborts, Span};

/// The result of an append, like Kafka's `LogAppendInfo`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    /// The offset of the first record. For a duplicate, this is the offset of the original batch.
    pub base_offset: Offset,
    /// Offset of the last record.
    pub last_offset: Offset,
    /// The log append time for the response. It is set if the topic uses LogAppendTime. As in
    /// Kafka, it is also set for a duplicate batch, to the original batch's timestamp.
    pub log_append_time: Option<Timestamp>,
    /// The log start offset.
    pub log_start_offset: Offset,
    /// Whether the batch duplicates one in the log, in which case nothing was written.
    pub duplicate: bool,
    /// Whether the append rolled a new segment.
    pub rolled: bool,
}

impl Log {
    /// Starts verifying a transaction with its coordinator (KIP-890), and returns a guard. Once the
    /// coordinator has responded, the caller appends `batch` with this guard. Returns `None` if no
    /// request to the coordinator is needed.
    ///
    /// With `transaction.version` 2, the request also adds the partition to the transaction, so it
    /// is needed even if verification is disabled.
    pub fn begin_verification(
        &mut self,
        batch: &Unverified,
        wall: Timestamp,
    ) -> Option<VerificationGuard> {
        let settings = &self.settings;
        if !settings.verify_transactions && !batch.implicit {
            return None;
        }
        self.producers.verify(batch, wall, settings.producers_max)
    }

    fn is_verified(&self, header: &BatchHeader, guard: Option<VerificationGuard>) -> bool {
        let is_exempt = guard.is_none() && !self.settings.verify_transactions;
        is_exempt || self.producers.is_verified(header.producer_id, guard)
    }

    /// Appends a client's batch: validates it against the producer state, assigns its offsets and
    /// leader epoch, and writes it with one vectored write, without copying the records. The first
    /// batch of a transaction needs a guard from [`Log::begin_verification`].
    ///
    /// After a storage error, the producer's later batches are out of order until it retries this one.
    ///
    /// # Errors
    /// See [`AppendError`]. A rejected batch leaves the log unchanged.
    pub fn append_as_leader(
        &mut self,
        batch: &ValidatedBatch<'_>,
        guard: Option<VerificationGuard>,
        leader_epoch: LeaderEpoch,
        now: Now,
    ) -> Result<Appended, AppendError> {
        let appended = self.append_untracked(batch, guard, leader_epoch, now);
        if matches!(appended, Err(AppendError::Storage(_))) {
            self.producers.await_retry(batch.header(), now.wall, self.settings.producers_max);
        }
        appended
    }

    /// Like [`Log::append_as_leader`], but does not track a failed batch. The caller must keep an
    /// unknown producer's later batches from overtaking it.
    ///
    /// # Errors
    /// As [`Log::append_as_leader`].
    pub fn append_untracked(
        &mut self,
        batch: &ValidatedBatch<'_>,
        guard: Option<VerificationGuard>,
        leader_epoch: LeaderEpoch,
        now: Now,
    ) -> Result<Appended, AppendError> {
        self.begin_change()?;
        let header = batch.header();
        if header.has_producer_id()
            && let Sequenced::Duplicate(first) =
                self.producers.check(header, self.is_verified(header, guard))?
        {
            return Ok(Appended {
                base_offset: first.first_offset(),
                last_offset: first.last_offset,
                log_append_time: Some(first.timestamp),
                log_start_offset: self.log_start,
                duplicate: true,
                rolled: false,
            });
        }
        self.assign_and_append(batch.header_bytes(), batch.payload(), leader_epoch, now)
    }

    /// Appends several batches of one producer with a single write, with the same effect as calling
    /// [`Log::append_as_leader`] for each.
    ///
    /// Appends nothing and returns an empty vector if the batches must be appended one by one: they
    /// are not consecutive, one is a duplicate or invalid, or the segment or the disk lacks space
    /// for all of them.
    ///
    /// # Errors
    /// An I/O error.
    pub fn append_together(
        &mut self,
        batches: &[ValidatedBatch<'_>],
        leader_epoch: LeaderEpoch,
        now: Now,
    ) -> Result<Vec<Appended>, AppendError> {
        self.begin_change()?;
        let [first, _, ..] = batches else { return Ok(Vec::new()) };
        let is_run = batches.is_sorted_by(|before, next| next.continues(before));
        if !is_run || !self.producers.accepts_run(first.header()) {
            return Ok(Vec::new());
        }
        let mut headers = Vec::with_capacity(batches.len());
        let mut run = None;
        let mut offset = self.next_offset;
        for batch in batches {
            let (encoded, parsed) = assign_offsets(batch.header_bytes(), offset, leader_epoch)?;
            offset = parsed.next_offset();
            run = Some(Run::with(run, &Entry::from(&parsed)));
            headers.push((encoded, parsed));
        }
        let Some(run) = run else { return Ok(Vec::new()) };
        let must_roll = self.must_roll(&run, u32::try_from(batches.len()).unwrap_or(u32::MAX), now);
        if must_roll.as_ref().is_err_and(|error| !error.is_fatal()) {
            return Ok(Vec::new());
        }
        // If the active segment is empty, the caller must append the batches one by one. The first
        // batch's timestamp starts the `segment.ms` period, so a later batch may require a roll.
        if self.offline_if_fatal(must_roll)? || self.active_segment()?.size == 0 {
            return Ok(Vec::new());
        }
        let all = headers.iter().zip(batches);
        let parts = all.clone().flat_map(|((encoded, _), batch)| [encoded, batch.payload()]);
        let mut position = match self.write(&parts.map(IoSlice::new).collect::<Vec<_>>(), run.len) {
            Err(AppendError::Storage(error)) if !error.is_fatal() => return Ok(Vec::new()),
            written => written?,
        };
        for ((_, parsed), batch) in all {
            self.apply_batch(
                position,
                &Entry::from(parsed),
                batch.payload(),
                LastWrite::At(now.wall),
                now,
            )?;
            position += u32::try_from(batch.size()).unwrap_or(0); // Bounded by the segment size.
        }
        Ok(headers.iter().map(|(_, parsed)| self.appended(parsed, false)).collect())
    }

    /// Appends a batch that the broker built (a leader change, or coordinator or controller
    /// records), and assigns its base offset and leader epoch. A transactional batch needs a guard,
    /// as in [`Log::append_as_leader`].
    ///
    /// # Errors
    /// See [`AppendError`]. A rejected batch leaves the log unchanged.
    pub fn append_own(
        &mut self,
        batch: &[u8],
        guard: Option<VerificationGuard>,
        leader_epoch: LeaderEpoch,
        now: Now,
    ) -> Result<Appended, AppendError> {
        self.begin_change()?;
        let view = BatchView::parse(batch).map_err(|e| AppendError::Corrupt(e.to_string()))?;
        let header = view.header();
        if header.has_producer_id() {
            self.producers.check_epoch_and_verification(header, self.is_verified(header, guard))?;
        }
        self.assign_and_append(view.header_bytes(), view.records_payload(), leader_epoch, now)
    }

    /// Appends a transaction marker. `bumped` is true under `transaction.version` 2, where the
    /// marker's producer epoch must exceed that of the transaction's records (KIP-890).
    ///
    /// # Errors
    /// See [`AppendError`]. A rejected batch leaves the log unchanged.
    pub fn append_marker(
        &mut self,
        marker: &TxnMarker,
        bumped: bool,
        leader_epoch: LeaderEpoch,
        now: Now,
    ) -> Result<Appended, AppendError> {
        self.append_timed_marker(marker, bumped, TimestampType::CreateTime, leader_epoch, now)
    }

    /// Like [`Log::append_marker`], for a topic with the given `message.timestamp.type`.
    ///
    /// # Errors
    /// See [`AppendError`]. A rejected batch leaves the log unchanged.
    pub fn append_timed_marker(
        &mut self,
        marker: &TxnMarker,
        bumped: bool,
        timestamp_type: TimestampType,
        leader_epoch: LeaderEpoch,
        now: Now,
    ) -> Result<Appended, AppendError> {
        self.begin_change()?;
        self.producers.check_marker(marker, bumped)?;
        let batch = build_marker(marker).map_err(|e| AppendError::Corrupt(e.to_string()))?;
        let view = BatchView::parse(&batch).map_err(|e| AppendError::Corrupt(e.to_string()))?;
        let header = match timestamp_type {
            TimestampType::CreateTime => *view.header_bytes(),
            TimestampType::LogAppendTime => patch_log_append_time(view.header_bytes(), now.wall),
        };
        self.assign_and_append(&header, view.records_payload(), leader_epoch, now)
    }

    fn assign_and_append(
        &mut self,
        header: &[u8; BATCH_HEADER_LEN],
        payload: &[u8],
        leader_epoch: LeaderEpoch,
        now: Now,
    ) -> Result<Appended, AppendError> {
        let (encoded, parsed) = assign_offsets(header, self.next_offset, leader_epoch)?;
        let entry = Entry::from(&parsed);
        let run = Run::of(&entry);
        let rolled = self.check_size_and_roll(&run, now)?;
        self.prewrite_abort_entry(&parsed, payload)?;
        let position = self.write(&[IoSlice::new(&encoded), IoSlice::new(payload)], run.len)?;
        self.apply_batch(position, &entry, payload, LastWrite::At(now.wall), now)?;
        Ok(self.appended(&parsed, rolled))
    }

    fn appended(&self, header: &BatchHeader, rolled: bool) -> Appended {
        let append_time = header.timestamp_type() == TimestampType::LogAppendTime;
        Appended {
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
            log_append_time: append_time.then_some(header.max_timestamp),
            log_start_offset: self.log_start,
            duplicate: false,
            rolled,
        }
    }

    /// Like [`Log::maybe_roll`], but first rejects batches that exceed `segment.bytes`.
    fn check_size_and_roll(&mut self, run: &Run, now: Now) -> Result<bool, AppendError> {
        if run.len > self.settings.topic.segment_bytes as usize {
            return Err(AppendError::LargerThanSegment {
                size: run.len,
                segment_bytes: self.settings.topic.segment_bytes,
            });
        }
        self.maybe_roll(run, now)
    }

    /// Rolls a new segment if the batches in `run` do not fit into the active segment. Returns
    /// whether it rolled.
    fn maybe_roll(&mut self, run: &Run, now: Now) -> Result<bool, AppendError> {
        let must = self.replace_unreadable_time_index().and_then(|()| self.must_roll(run, 1, now));
        if !self.offline_if_fatal(must)? {
            return Ok(false);
        }
        // A follower may receive a batch that starts above its log end offset. Recovery could
        // mistake a gap between segments for lost records, so the new segment still starts at the
        // log end offset, unless the batch's relative offsets would overflow an `i32`.
        let is_too_far = run.last_offset.0.saturating_sub(self.next_offset.0) > i64::from(i32::MAX);
        let base = if is_too_far { run.base_offset } else { self.next_offset };
        if self.must_sync_to_roll(run) {
            let synced = self.active_segment().and_then(|active| {
                let file = active.file(&self.loc)?;
                file.sync().at("sync", || self.loc.path(active.base, ext::LOG))
            });
            self.offline_if_fatal(synced)?;
        }
        self.roll_at(base, now)?;
        Ok(true)
    }

    /// Whether `run` exceeds the offset range of a mirror topic's active segment. Recovery accepts a gap before
    /// such batches, so it would not notice that the segment has lost its last records.
    fn must_sync_to_roll(&self, run: &Run) -> bool {
        self.settings.topic.ottla_mirror_state.is_some()
            && run.last_offset.0.saturating_sub(self.active_segment_base().0) > i64::from(i32::MAX)
    }

    /// Whether appending the batches in `run` requires a new segment, because of the active
    /// segment's size, age, offset range or index capacity. The append may add up to `entries`
    /// entries to each index.
    fn must_roll(&self, run: &Run, entries: u32, now: Now) -> Result<bool, StorageError> {
        let segment = self.active_segment()?;
        let settings = &self.settings;
        let too_far = run.last_offset.0.saturating_sub(segment.base.0) > i64::from(i32::MAX);
        // Cache the last time index entry now. Opening the file can fail for lack of descriptors,
        // and such a failure must not happen after the batch is written.
        segment.time_index.last(&self.loc)?;
        if segment.size == 0 {
            return Ok(too_far);
        }
        let full = segment.size as usize + run.len > settings.topic.segment_bytes as usize;
        // A new record would keep retention from deleting a segment whose records are all deleted.
        if full || too_far || self.frees_active_segment(self.log_start) {
            return Ok(true);
        }
        let first = match segment.first_timestamp(&self.loc) {
            // A new segment keeps the log writable.
            Err(StorageError::Unreadable(_) | StorageError::Corrupt { .. }) => return Ok(true),
            first => first?,
        };
        let waited = if first >= Timestamp(0) && run.max_timestamp >= Timestamp(0) {
            run.max_timestamp.0.saturating_sub(first.0)
        } else {
            now.wall.0.saturating_sub(segment.created.0)
        };
        if waited > settings.roll_ms.saturating_sub(settings.roll_jitter_ms) {
            return Ok(true);
        }
        // The time index reserves space for the entry that is added when the segment is rolled.
        Ok(segment.index.len(&self.loc)?.saturating_add(entries)
            > settings.topic.segment_index_bytes / OffsetEntry::SIZE
            || segment.time_index.len(&self.loc)?.saturating_add(entries)
                >= settings.topic.segment_index_bytes / TimeEntry::SIZE)
    }

    /// Rolls a new segment at the log end offset, unless the active segment is empty.
    ///
    /// # Errors
    /// An I/O error. A full disk leaves the log unchanged.
    pub fn roll(&mut self, now: Now) -> Result<(), StorageError> {
        self.begin_change()?;
        if self.active_segment()?.size == 0 {
            return Ok(());
        }
        self.roll_at(self.next_offset, now)
    }

    pub(crate) fn roll_at(&mut self, base: Offset, now: Now) -> Result<(), StorageError> {
        let rolled = self.try_roll(base, now);
        self.offline_if_fatal(rolled)
    }

    fn try_roll(&mut self, base: Offset, now: Now) -> Result<(), StorageError> {
        if self.segments.last().is_some_and(|active| active.base == base) {
            return Ok(());
        }
        self.replace_unreadable_time_index()?;
        if let Some(active) = self.segments.last_mut() {
            active.seal(&self.loc, &self.settings)?;
            active.durable = false; // A segment that was loaded from disk starts out as durable.
        }
        self.discard_pending_abort()?;
        if self.unsynced.dir_entries.pending() {
            // Sync the directory, so that a crash cannot keep the new segment and lose the previous
            // one.
            self.loc.sync_dir()?;
            self.unsynced.dir_entries.synced = self.unsynced.dir_entries.made;
        }
        self.write_snapshot(base)?;
        self.unsynced.dir_entries.change();
        let segment =
            Segment::create(&self.loc, base, &self.settings, now.wall).or_else(|error| {
                // The roll failed, so delete the new segment's files. The old segment stays active,
                // and may receive offsets at or above `base`. After a restart, a leftover `.log`
                // file at `base` would hide those records.
                self.remove_segment_files(&Segment::existing(base, 0, now.wall))
                    .map_err(full_is_fatal)?;
                Err(error)
            })?;
        self.segments.push(segment);
        self.active = Active::default();
        Ok(())
    }

    /// Writes `parts` at the end of the active segment, and returns their file position. An error
    /// leaves the log unchanged.
    fn write(&mut self, parts: &[IoSlice<'_>], len: usize) -> Result<u32, AppendError> {
        let segment = self.active_segment()?;
        let position = segment.size;
        let written = segment.file(&self.loc).and_then(|file| {
            file.write_at(parts, u64::from(position))
                .at("write", || self.loc.path(segment.base, ext::LOG))
        });
        debug_assert_eq!(
            parts.iter().map(|part| part.len()).sum::<usize>(),
            len,
            "length of a run"
        );
        if written.is_err() {
            // Remove the partial write. If that fails too, the next append overwrites it, or
            // closing the log trims it.
            self.active.has_partial_write = segment.trim_log(&self.loc).is_err();
            if self.active_segment_base() > self.next_offset {
                // The segment was rolled for a batch after a gap, and cannot hold the offsets in that gap.
                self.set_pending_truncation(Truncation::To(self.next_offset));
            }
        }
        self.offline_if_fatal(written)?;
        self.active.tail.written(position, parts);
        Ok(position)
    }

    /// Updates the log end offset, leader epochs, indexes and producer state for a batch that was
    /// written at `position` of the active segment.
    fn apply_batch(
        &mut self,
        position: u32,
        entry: &Entry,
        payload: &[u8],
        written: LastWrite,
        now: Now,
    ) -> Result<(), StorageError> {
        let indexing = Indexing {
            since: self.active.since_index,
            interval: self.settings.topic.index_interval_bytes,
        };
        self.producers.check_for_gap(entry, self.next_offset);
        if self.loc.policy.is_some() {
            let offsets = self.next_offset..entry.next_offset();
            let (segment, positions) =
                (self.active_segment_base(), position..position + entry.size);
            self.trusted.on_append(
                Span { segment, offsets, positions, aborts: Aborts::Recent },
                now.monotonic,
            );
        }
        self.next_offset = entry.next_offset();
        self.active.since_snapshot.add_batch(entry.size);
        self.active.tail.push(entry.base_offset, entry.last_offset, position);
        if self.epochs.latest().is_none_or(|latest| entry.leader_epoch > latest)
            && self.epochs.assign(entry.leader_epoch, entry.base_offset)
        {
            self.unsynced.epochs.change();
        }
        let mut result = Ok(());
        if let Some(segment) = self.segments.last_mut() {
            match segment.on_entry(&self.loc, position, entry, indexing) {
                Ok(since) => self.active.since_index = since,
                Err(error) => result = Err(error),
            }
        }
        let result = result.and_then(|()| self.write_indexes());
        let result = result.and_then(|()| self.update_producer_state(entry, payload, written, now));
        self.offline_if_fatal(result)
    }

    fn update_producer_state(
        &mut self,
        entry: &Entry,
        payload: &[u8],
        written: LastWrite,
        now: Now,
    ) -> Result<(), StorageError> {
        let Some(header) = entry.header.as_ref().filter(|header| header.has_producer_id()) else {
            return Ok(());
        };
        if !header.is_control() {
            self.producers.on_batch(header, written);
            let settings = &self.settings;
            self.producers.evict_excess(
                settings.producers_max,
                now.wall,
                settings.producer_expiry_ms,
            );
            return Ok(());
        }
        let Some(marker) = crate::marker::parse_marker(header, payload) else { return Ok(()) };
        match self.producers.on_marker(&marker, header.base_offset, written) {
            Some(txn) => self.on_completed(&txn),
            None => Ok(()),
        }
    }

    /// If the batch is an abort marker, writes its `.txnindex` entry first. Otherwise a full disk
    /// could accept the marker without the entry, and consumers would read the aborted records.
    /// Readers ignore the entry until the marker is appended.
    fn prewrite_abort_entry(
        &mut self,
        header: &BatchHeader,
        payload: &[u8],
    ) -> Result<(), StorageError> {
        let marker = crate::marker::parse_marker(header, payload);
        let Some(marker) = marker.filter(|marker| marker.end == TxnEnd::Abort) else {
            return Ok(());
        };
        let Some(txn) = self.producers.ended_by(&marker, header.base_offset) else {
            return Ok(());
        };
        let aborted = self.producers.index_entry(&txn);
        let Some(segment) = self.segments.last() else { return Ok(()) };
        self.active.pending_abort = PendingAbortEntry::Maybe;
        let written = txn_index::append(&self.loc, segment.base, segment.txn_len, &aborted);
        self.offline_if_fatal(written)?;
        self.active.pending_abort = PendingAbortEntry::Written(Box::new(aborted));
        Ok(())
    }

    /// Removes the transaction index entry of an abort marker whose append failed. A restart would
    /// otherwise load the entry as valid.
    pub(crate) fn discard_pending_abort(&mut self) -> Result<(), StorageError> {
        if self.active.pending_abort != PendingAbortEntry::Nothing
            && let Some(active) = self.segments.last()
        {
            txn_index::trim(&self.loc, active.base, active.txn_len)?;
            self.unsynced.dir_entries.change();
            self.active.pending_abort = PendingAbortEntry::Nothing;
        }
        Ok(())
    }

    /// If `txn` was aborted, adds it to the transaction index of the segment that holds its marker.
    pub(crate) fn on_completed(&mut self, txn: &CompletedTxn) -> Result<(), StorageError> {
        if txn.end != TxnEnd::Abort {
            return Ok(());
        }
        let aborted = self.producers.index_entry(txn);
        self.trusted.on_abort(aborted);
        let pending = std::mem::take(&mut self.active.pending_abort);
        let is_written = matches!(pending, PendingAbortEntry::Written(entry) if *entry == aborted);
        let at = self.segment_at(txn.last_offset);
        if let Some(segment) = self.segments.get_mut(at) {
            if segment.txn_len == 0 {
                self.unsynced.dir_entries.change();
            }
            if !is_written {
                txn_index::append(&self.loc, segment.base, segment.txn_len, &aborted)?;
            }
            segment.txn_len += txn_index::ENTRY_LEN;
        }
        Ok(())
    }

    /// Writes the buffered index entries once enough have accumulated. On a full disk they stay
    /// buffered, and no error is returned.
    fn write_indexes(&mut self) -> Result<(), StorageError> {
        let bytes = self.settings.topic.segment_index_bytes;
        let Some(segment) = self.segments.last_mut() else { return Ok(()) };
        let mut written = Ok(());
        if segment.index.is_buffer_full() {
            written = segment.time_index.write_buffered(&self.loc, bytes);
            written = written.and_then(|()| segment.index.write_buffered(&self.loc, bytes));
        }
        match written {
            Err(error) if !error.is_fatal() => Ok(()),
            other => other,
        }
    }
}

/// The offset range, total size and largest timestamp of consecutive batches that are written
/// together.
#[derive(Clone, Copy)]
struct Run {
    base_offset: Offset,
    last_offset: Offset,
    len: usize,
    max_timestamp: Timestamp,
}

impl Run {
    const fn of(entry: &Entry) -> Self {
        let Entry { base_offset, last_offset, size, max_timestamp, .. } = *entry;
        Self { base_offset, last_offset, len: size as usize, max_timestamp }
    }

    /// Adds the batch `entry` to the consecutive batches that `before` describes. If `before` is
    /// `None`, the result describes only `entry`.
    fn with(before: Option<Self>, entry: &Entry) -> Self {
        let next = Self::of(entry);
        let Some(before) = before else { return next };
        let max_timestamp = before.max_timestamp.max(next.max_timestamp);
        Self { base_offset: before.base_offset, len: before.len + next.len, max_timestamp, ..next }
    }
}

/// Sets the base offset and leader epoch of a batch header. Returns the header both encoded and
/// parsed.
fn assign_offsets(
    header: &[u8; BATCH_HEADER_LEN],
    offset: Offset,
    leader_epoch: LeaderEpoch,
) -> Result<([u8; BATCH_HEADER_LEN], BatchHeader), AppendError> {
    let encoded = patch_header(header, offset, leader_epoch);
    let parsed = BatchHeader::parse(&encoded).map_err(|e| AppendError::Corrupt(e.to_string()))?;
    if offset.0.checked_add(i64::from(parsed.last_offset_delta)).is_none() {
        return Err(AppendError::OffsetsExhausted(offset));
    }
    Ok((encoded, parsed))
}
