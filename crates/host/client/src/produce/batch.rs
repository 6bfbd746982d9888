//! An encoded batch that is not yet acknowledged.

use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::records::{BatchBuilder, BatchOptions, Record, WalkLimits, batches, records};

use crate::failure::{Outcome, failed};

/// The producer decodes only its own batches, so it needs no limit.
const UNLIMITED: WalkLimits = WalkLimits { inflated_bytes_max: u32::MAX as u64 };

#[derive(Debug)]
pub(super) struct Batch {
    pub(super) bytes: Bytes,
    pub(super) count: usize,
    pub(super) uncompressed_bytes: usize,
    options: BatchOptions,
}

impl Batch {
    /// Encodes the records of a builder that was created with `options`.
    pub(super) fn new(builder: BatchBuilder, options: BatchOptions) -> Outcome<Self> {
        let (count, uncompressed_bytes) = (builder.count(), builder.uncompressed_size());
        let bytes = builder.build().map_err(failed)?.into();
        Ok(Self { bytes, count, uncompressed_bytes, options })
    }

    /// Splits the batch in halves. The second one needs [`Self::resequence`] before it is sent.
    pub(super) fn split(&self) -> Outcome<[Self; 2]> {
        let half = self.count / 2;
        Ok([self.slice(0..half, self.options)?, self.slice(half..self.count, self.options)?])
    }

    /// Encodes the batch again if its producer epoch or sequence differs from that of `options`.
    pub(super) fn resequence(&mut self, options: BatchOptions) -> Outcome {
        let position = |of: &BatchOptions| (of.producer_epoch, of.base_sequence);
        if position(&self.options) != position(&options) {
            *self = self.slice(0..self.count, options)?;
        }
        Ok(())
    }

    fn slice(&self, range: Range<usize>, options: BatchOptions) -> Outcome<Self> {
        let mut builder = BatchBuilder::new(options);
        for batch in batches(&self.bytes) {
            let batch = batch.map_err(failed)?;
            let all = records(&batch, &UNLIMITED).map_err(failed)?;
            for record in all.take(range.end).skip(range.start) {
                let record = Record { offset: builder.next_offset(), ..record.map_err(failed)? };
                builder.append_record(&record).map_err(failed)?;
            }
        }
        Self::new(builder, options)
    }
}

/// The approximate encoded size of a record.
pub(crate) fn record_bytes(record: &Record<'_>) -> usize {
    /// The usual size of a record's lengths, attributes and deltas.
    const OVERHEAD: usize = 10;
    let size = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers = record.headers.iter().map(|one| 2 + one.key.len() + size(one.value.as_deref()));
    OVERHEAD + size(record.key.as_deref()) + size(record.value.as_deref()) + headers.sum::<usize>()
}
