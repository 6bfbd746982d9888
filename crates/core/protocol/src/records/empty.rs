//! Batches without records, which compaction leaves.
//!
//! Two kinds stop consumers: one that names a codec but has no payload, and a control batch without its
//! marker. Correcting either keeps the batch's size and offsets, so indexes stay valid.

use std::borrow::Cow;

use super::header::{
    BATCH_HEADER_LEN, BATCH_OVERHEAD, BatchHeader, Compression, covered_crc, with_compression,
};
use super::view::entries;
use crate::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};

/// Returns an empty batch that retains only the offsets and the leader epoch of `header`.
#[must_use]
pub fn placeholder(header: &BatchHeader) -> [u8; BATCH_HEADER_LEN] {
    let untimed =
        BatchHeader { base_timestamp: Timestamp::NONE, max_timestamp: Timestamp::NONE, ..*header };
    encode(without_producer(&untimed))
}

/// Returns a [`placeholder`] for offsets that have no batch.
#[must_use]
pub fn placeholder_for(
    base_offset: Offset,
    last_offset_delta: i32,
    partition_leader_epoch: LeaderEpoch,
) -> [u8; BATCH_HEADER_LEN] {
    placeholder(&BatchHeader {
        base_offset,
        length: 0,
        partition_leader_epoch,
        magic: 2,
        crc: 0,
        attributes: 0,
        last_offset_delta,
        base_timestamp: Timestamp::NONE,
        max_timestamp: Timestamp::NONE,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch::NONE,
        base_sequence: -1,
        records_count: 0,
    })
}

/// Returns the replacement for an empty batch that clients cannot read. Returns `None` for any other batch,
/// including one with a wrong CRC, which must stay detectably corrupt.
#[must_use]
pub fn correct_empty_batch(header: &BatchHeader) -> Option<[u8; BATCH_HEADER_LEN]> {
    let is_empty = header.records_count == 0 && header.size_in_bytes() == BATCH_HEADER_LEN;
    if !is_empty || covered_crc(&header.to_bytes()) != header.crc {
        return None;
    }
    if header.is_control() {
        // Neither Kafka nor Ottla derives producer state from a control batch without its marker.
        return Some(encode(without_producer(header)));
    }
    let attributes = with_compression(header.attributes, Compression::None);
    (attributes != header.attributes).then(|| encode(BatchHeader { attributes, ..*header }))
}

/// Applies [`correct_empty_batch`] to each batch of `records`, which are copied only if one changes.
#[must_use]
pub fn correct_empty_batches(records: &[u8]) -> Cow<'_, [u8]> {
    let (mut corrected, mut position) = (Cow::Borrowed(records), 0);
    for entry in entries(records).map_while(Result::ok) {
        if entry.len() == BATCH_HEADER_LEN
            && let Ok(header) = BatchHeader::parse(entry)
            && let Some(batch) = correct_empty_batch(&header)
            && let Some(target) = corrected.to_mut().get_mut(position..position + batch.len())
        {
            target.copy_from_slice(&batch);
        }
        position += entry.len();
    }
    corrected
}

const fn without_producer(header: &BatchHeader) -> BatchHeader {
    BatchHeader {
        attributes: 0,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch::NONE,
        base_sequence: -1,
        ..*header
    }
}

fn encode(mut header: BatchHeader) -> [u8; BATCH_HEADER_LEN] {
    header.length = (BATCH_HEADER_LEN - BATCH_OVERHEAD) as i32;
    header.records_count = 0;
    header.crc = covered_crc(&header.to_bytes());
    header.to_bytes()
}
