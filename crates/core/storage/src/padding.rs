//! The batch that a repair writes in place of damaged batches below the log start offset. Kafka has no counterpart.
//!
//! Those batches may have included markers. All earlier records are deleted too, so a replay forgets the transactions that
//! are open at a padding. If one of them continues, its next batch begins it again.
//!
//! A padding is a control batch, so no client can forge it. It has no producer and an unknown control type, so Kafka and
//! earlier releases pass it, and their compaction keeps it. Its base sequence identifies it without a read of its record.

use std::ops::Range;

use ottla_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use ottla_protocol::records::{
    BATCH_HEADER_LEN, BatchBuilder, BatchOptions, CRC_START, crc32c, placeholder_for,
};

use crate::scan::Entry;

const SEQUENCE: i32 = -2;
/// Version 0 of the control type -1, which Kafka calls `UNKNOWN`.
const KEY: [u8; 4] = [0, 0, 0xff, 0xff];
/// A record's attributes, timestamp delta, offset delta, key length and header count.
const RECORD_FIELDS_BYTES: usize = 5;
const VARINT_BYTES_MAX: usize = 5;
const LENGTH_FIELD: Range<usize> = 8..12;
const CRC_FIELD: Range<usize> = CRC_START - 4..CRC_START;
/// The size of a padding with an empty value. A marker is larger.
pub(crate) const PADDING_BYTES_MIN: usize = BATCH_HEADER_LEN + RECORD_FIELDS_BYTES + KEY.len() + 2;

impl Entry {
    pub(crate) fn is_padding(&self) -> bool {
        self.header.is_some_and(|header| {
            header.is_control() && !header.has_producer_id() && header.base_sequence == SEQUENCE
        })
    }
}

/// Returns a batch of exactly `size` bytes; `None` if that is too small for a record. Below
/// [`PADDING_BYTES_MIN`], it is an ordinary batch, because it cannot replace a marker.
pub(crate) fn padding(
    base_offset: Offset,
    leader_epoch: LeaderEpoch,
    size: usize,
) -> Option<Vec<u8>> {
    if size == BATCH_HEADER_LEN {
        return Some(placeholder_for(base_offset, 0, leader_epoch).to_vec());
    }
    let mut options = BatchOptions { base_offset, leader_epoch, ..BatchOptions::default() };
    let mut key = Vec::new();
    if size >= PADDING_BYTES_MIN {
        options = BatchOptions { control: true, base_sequence: SEQUENCE, ..options };
        key.extend(KEY);
    }
    let Some(record_len) = len_after_prefix(size.checked_sub(BATCH_HEADER_LEN)?) else {
        return padding(base_offset, leader_epoch, size - 1).and_then(with_longer_varint);
    };
    let value_bytes = record_len.checked_sub(RECORD_FIELDS_BYTES + key.len())?;
    let value_len = match len_after_prefix(value_bytes) {
        Some(len) => len,
        None => {
            // A value cannot have this size together with its length, but it can have one byte less.
            key.push(0);
            len_after_prefix(value_bytes.checked_sub(1)?)?
        }
    };
    let mut batch = BatchBuilder::new(options);
    batch.append(Timestamp(0), Some(&key), Some(&vec![0; value_len])).ok()?;
    let batch = batch.build().ok()?;
    assert_eq!(batch.len(), size, "a padding must not move the next batch");
    Some(batch)
}

/// Adds a byte to a batch with one record, by encoding that record's length with a leading zero. A compressed batch can
/// have a size that no record has otherwise.
fn with_longer_varint(mut batch: Vec<u8>) -> Option<Vec<u8>> {
    let last =
        BATCH_HEADER_LEN + batch.get(BATCH_HEADER_LEN..)?.iter().position(|it| *it < 0x80)?;
    *batch.get_mut(last)? |= 0x80;
    batch.insert(last + 1, 0);
    let length = u32::try_from(batch.len() - LENGTH_FIELD.end).ok()?;
    batch.get_mut(LENGTH_FIELD)?.copy_from_slice(&length.to_be_bytes());
    let crc = crc32c(batch.get(CRC_START..)?);
    batch.get_mut(CRC_FIELD)?.copy_from_slice(&crc.to_be_bytes());
    Some(batch)
}

/// Returns the length of a field that has `size` bytes together with the zigzag varint of that length.
fn len_after_prefix(size: usize) -> Option<usize> {
    let varint_bytes = |len: usize| (2 * len).max(1).ilog2() as usize / 7 + 1;
    (size.saturating_sub(VARINT_BYTES_MAX)..size).find(|len| len + varint_bytes(*len) == size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_padding_has_any_size_that_a_batch_can_have() {
        let mut impossible = Vec::new();
        for size in (BATCH_HEADER_LEN..8400).chain(1_048_630..1_048_660) {
            let Some(batch) = padding(Offset(7), LeaderEpoch(1), size) else {
                impossible.push(size);
                continue;
            };
            let entry = Entry::parse(&batch).unwrap();
            assert_eq!(entry.verify(&batch), Ok(()), "{size}");
            assert_eq!(entry.size as usize, size);
            let view = ottla_protocol::records::BatchView::parse(&batch).unwrap();
            let limits = ottla_protocol::records::WalkLimits { inflated_bytes_max: 1 << 21 };
            assert!(
                ottla_protocol::records::records(&view, &limits)
                    .unwrap()
                    .all(|record| record.is_ok()),
                "{size}"
            );
            assert_eq!(entry.is_padding(), size >= PADDING_BYTES_MIN, "{size}");
        }
        assert_eq!(impossible, [62, 63, 64, 65, 66, 67]);
    }
}
