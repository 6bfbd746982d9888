//! Validates a mirror's batches, and appends them at their own offsets.
//!
//! The source has already accepted the batches, so the topic's rules for producers do not apply. Offset deltas
//! and timestamps are not checked either, because a Kafka log can contain any.

use std::io::IoSlice;

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Now, Offset, Timestamp};
use ottla_protocol::records::{
    BatchView, WalkLimits, batches, correct_empty_batch, patch_header, walk,
};

use super::Run;
use crate::error::{AppendError, StorageError};
use crate::log::Log;
use crate::marker::is_mirrored_marker;
use crate::producers::LastWrite;
use crate::scan::Entry;
use crate::validate::InvalidBatch;

/// The highest base offset. It leaves offsets for the producers after a promotion.
const BASE_OFFSET_MAX: Offset = Offset(i64::MAX / 2);
/// The most batches in one write. Each takes two of the 1,024 buffers of a `pwritev`.
const WRITE_BATCHES_MAX: u32 = 512;

/// Zero or more valid batches with ascending offsets and without producer state. They may include transaction
/// markers without a producer id.
#[derive(Debug, Clone, Copy)]
pub struct MirrorBatches<'a> {
    bytes: &'a [u8],
    base_offset: Offset,
    /// The number of records, without transaction markers.
    pub records: u64,
}

impl<'a> MirrorBatches<'a> {
    /// Validates batches that must begin at `log_end`. Each may decompress to `limits`, and is charged to
    /// `budget`, which limits their total decompressed size.
    ///
    /// # Errors
    /// A batch is incomplete, corrupt, out of order or too large, or belongs to a producer.
    pub fn validate(
        bytes: &'a [u8],
        log_end: Offset,
        limits: WalkLimits,
        budget: &mut u64,
    ) -> Result<Self, InvalidBatch> {
        let (mut rest, mut records) = (bytes, 0);
        // A leader epoch starts at the log end, and followers derive that offset from the epoch's first batch.
        let mut expected = log_end.max(Offset::ZERO)..=log_end.min(BASE_OFFSET_MAX);
        while !rest.is_empty() {
            let batch = BatchView::parse(rest).map_err(InvalidBatch::Malformed)?;
            batch.verify_crc().map_err(InvalidBatch::Crc)?;
            let header = batch.header();
            let invalid = |cause: &str| {
                let message = format!("the batch at offset {} {cause}", header.base_offset);
                Err(InvalidBatch::Other(ErrorCode::InvalidRecord, message.into()))
            };
            if !expected.contains(&header.base_offset) {
                let (min, max) = expected.into_inner();
                return invalid(&format!("must begin at an offset from {min} to {max}"));
            }
            if header.has_producer_id() || header.is_transactional() {
                return invalid("has a producer id or is transactional");
            }
            if header.is_control() && !is_mirrored_marker(&batch) {
                return invalid("is a control batch, but no transaction marker");
            }
            let (count, last_offset_delta) = (header.records_count, header.last_offset_delta);
            if last_offset_delta < 0 || count.saturating_sub(1) > last_offset_delta {
                return Err(InvalidBatch::Count { count, last_offset_delta });
            }
            if correct_empty_batch(header).is_none() {
                let inflated_bytes_max = limits.inflated_bytes_max.min(*budget);
                let summary = walk(&batch, &WalkLimits { inflated_bytes_max });
                let summary = summary.map_err(InvalidBatch::Records)?;
                *budget = budget.saturating_sub(summary.inflated_bytes);
                records += if header.is_control() { 0 } else { u64::from(summary.records) };
            }
            expected = header.next_offset()..=BASE_OFFSET_MAX;
            rest = rest.get(batch.size()..).unwrap_or_default();
        }
        Ok(Self { bytes, base_offset: log_end, records })
    }
}

impl Log {
    /// Appends a mirror's batches with `leader_epoch`, without copying the records. Segments roll as if the
    /// batches were appended one by one.
    ///
    /// # Errors
    /// The batches were validated for another log end offset, or an I/O error. After an I/O error, the first
    /// batches may remain appended.
    pub fn append_mirrored(
        &mut self,
        mirrored: &MirrorBatches<'_>,
        leader_epoch: LeaderEpoch,
        now: Now,
    ) -> Result<(), AppendError> {
        self.begin_change()?;
        let (got, expected) = (mirrored.base_offset, self.next_offset);
        if got != expected {
            return Err(AppendError::UnexpectedOffset { got, expected });
        }
        let stamped = batches(mirrored.bytes).flatten().map(|batch| {
            let entry = Entry { leader_epoch, ..Entry::from(batch.header()) };
            let header = correct_empty_batch(batch.header()).unwrap_or(*batch.header_bytes());
            (entry, patch_header(&header, entry.base_offset, leader_epoch), batch.records_payload())
        });
        let mut rest = stamped.peekable();
        while let Some(first @ (entry, ..)) = rest.next() {
            let (mut run, mut group) = (Run::of(&entry), vec![first]);
            self.maybe_roll(&run, now)?;
            for count in 2..=WRITE_BATCHES_MAX {
                let Some((next, ..)) = rest.peek() else { break };
                let longer = self.extend_run(run, next, count, now);
                let Some(longer) = self.offline_if_fatal(longer)? else { break };
                run = longer;
                group.extend(rest.next());
            }
            let parts = group.iter().flat_map(|(_, header, payload)| [&header[..], payload]);
            let mut position = self.write(&parts.map(IoSlice::new).collect::<Vec<_>>(), run.len)?;
            for (entry, _, payload) in &group {
                self.apply_batch(position, entry, payload, LastWrite::At(now.wall), now)?;
                position += entry.size;
            }
        }
        Ok(())
    }

    /// Adds `next` as batch number `count` to the unwritten `run`, unless it may need a new segment.
    fn extend_run(
        &self,
        run: Run,
        next: &Entry,
        count: u32,
        now: Now,
    ) -> Result<Option<Run>, StorageError> {
        let (segment, longer) = (self.active_segment()?, Run::with(Some(run), next));
        // `segment.ms` counts from the segment's first timestamp, which must be written to take effect.
        let starts_period = run.max_timestamp >= Timestamp(0)
            && segment.largest(&self.loc)?.timestamp < Timestamp(0);
        let fits = segment.size > 0 && !starts_period && !self.must_roll(&longer, count, now)?;
        Ok(fits.then_some(longer))
    }
}
