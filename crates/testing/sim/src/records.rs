//! Self-verifying records. A key and a value are derived from the record's id, so any changed byte is detectable,
//! and the id identifies the producer and the partition.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_protocol::ids::{ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::{BatchBuilder, BatchOptions, Compression, Record, RecordHeader};
use ottla_testkit::Rng;

use crate::reader;

/// Identifies a record within a run.
pub(crate) type RecordId = u64;

/// The content of one offset of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Entry {
    /// A client's record.
    Record(RecordId),
    /// The control record that ends a transaction.
    Marker { producer_id: i64, epoch: i16, committed: bool },
}

impl Entry {
    /// The record id, unless the entry is a marker.
    pub(crate) const fn record(self) -> Option<RecordId> {
        match self {
            Self::Record(id) => Some(id),
            Self::Marker { .. } => None,
        }
    }
}

impl std::fmt::Display for Entry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Record(id) => write!(f, "record {id}"),
            Self::Marker { producer_id, epoch, committed } => {
                let end = if *committed { "commit" } else { "abort" };
                write!(f, "the {end} marker of producer {producer_id} epoch {epoch}")
            }
        }
    }
}

/// A batch takes no more records once they reach this size.
const BATCH_BYTES: usize = 3_000;
/// The approximate size of a record without its pseudo-random bytes.
const RECORD_OVERHEAD: usize = 32;

/// The number of keys that records share, so that compaction has something to remove.
const SHARED_KEYS: u64 = 4;
/// The header in which a tombstone carries what would be its value.
const TOMBSTONE_HEADER: &str = "value";

/// The header that enlarges a record with zeros.
const PADDING_HEADER: &str = "padding";

/// The smallest segment size that a run configures. Every generated batch fits into such a segment.
pub(crate) const SEGMENT_BYTES_MIN: &str = "8000";

/// The producer fields of a batch header.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ProducerFields {
    pub(crate) id: i64,
    pub(crate) epoch: i16,
    pub(crate) sequence: i32,
    pub(crate) transactional: bool,
}

/// The key of a record. One record in five has a key of its own.
pub(crate) const fn key(id: RecordId) -> u64 {
    match Rng::new(id).below(SHARED_KEYS + 1) {
        SHARED_KEYS => SHARED_KEYS + id,
        shared => shared,
    }
}

/// Whether no other record replaces this one in a compacted log.
pub(crate) const fn has_unique_key(id: RecordId) -> bool {
    key(id) >= SHARED_KEYS
}

/// The offset and id of the last record of each key, which compaction must retain.
pub(crate) fn latest_by_key(log: &[(i64, Entry)]) -> BTreeMap<u64, (i64, RecordId)> {
    let records = log.iter().filter_map(|(offset, entry)| Some((*offset, entry.record()?)));
    records.map(|(offset, id)| (key(id), (offset, id))).collect()
}

pub(crate) const fn is_tombstone(id: RecordId) -> bool {
    id % 16 == 15
}

/// Returns the number of pseudo-random bytes in a record's value, and their generator.
fn filler(id: RecordId) -> (usize, Rng) {
    let mut rng = Rng::new(id.wrapping_mul(0x2545_f491_4f6c_dd1d));
    let len = match rng.below(20) {
        0 => rng.between(1_000, 4_000),
        1..5 => rng.between(200, 1_000),
        _ => rng.below(100),
    };
    (len as usize, rng)
}

/// The value of a record: its id, its timestamp, and pseudo-random bytes derived from the id.
fn value(id: RecordId, timestamp: i64) -> Vec<u8> {
    let (len, mut rng) = filler(id);
    // Repeat the bytes, so that the codecs emit compressed blocks.
    let half = rng.bytes(len / 2);
    [&id.to_le_bytes()[..], &timestamp.to_le_bytes(), &half, &half].concat()
}

/// Whether a batch of the records `ids` can take another record and still fit into the smallest segment.
pub(crate) fn has_room(ids: &[RecordId]) -> bool {
    ids.iter().map(|&id| RECORD_OVERHEAD + filler(id).0).sum::<usize>() < BATCH_BYTES
}

/// Encodes the records as one batch.
pub(crate) fn batch(
    ids: &[RecordId],
    timestamp: i64,
    producer: Option<ProducerFields>,
    compression: Compression,
) -> Bytes {
    padded_batch(ids, timestamp, producer, compression, 0)
}

/// Like [`batch`], with `padding` more bytes in the first record.
pub(crate) fn padded_batch(
    ids: &[RecordId],
    timestamp: i64,
    producer: Option<ProducerFields>,
    compression: Compression,
    mut padding: usize,
) -> Bytes {
    let mut options = BatchOptions { compression, ..BatchOptions::default() };
    if let Some(producer) = producer {
        options.producer_id = ProducerId(producer.id);
        options.producer_epoch = ProducerEpoch(producer.epoch);
        options.base_sequence = producer.sequence;
        options.transactional = producer.transactional;
    }
    let mut builder = BatchBuilder::new(options);
    for &id in ids {
        let (key, mut value) = (key(id).to_le_bytes(), Some(value(id, timestamp).into()));
        let mut headers = Vec::new();
        if is_tombstone(id) {
            headers.push(RecordHeader {
                key: TOMBSTONE_HEADER.as_bytes().into(),
                value: value.take(),
            });
        }
        if padding > 0 {
            let zeros = vec![0; std::mem::take(&mut padding)];
            headers.push(RecordHeader {
                key: PADDING_HEADER.as_bytes().into(),
                value: Some(zeros.into()),
            });
        }
        let (offset, timestamp) = (builder.next_offset(), Timestamp(timestamp));
        let record = Record { offset, timestamp, key: Some(key[..].into()), value, headers };
        builder.append_record(&record).expect("a small record");
    }
    builder.build().expect("a small batch").into()
}

/// Decodes and verifies a batch from a broker. Returns its entries with their offsets, or describes the
/// corruption.
pub(crate) fn open(batch: &reader::Batch<'_>) -> Result<Vec<(i64, Entry)>, String> {
    let invalid = |cause: String| format!("the batch at offset {}: {cause}", batch.base_offset);
    let records = batch.records().map_err(invalid)?;
    if batch.is_control() {
        let marker = marker(batch, &records);
        return Ok(vec![marker.ok_or_else(|| invalid("invalid control record".to_owned()))?]);
    }
    records.iter().map(|record| Ok((record.offset, Entry::Record(verify(record)?)))).collect()
}

/// Applies [`open`] to consecutive batches.
pub(crate) fn open_all(bytes: &[u8]) -> Result<Vec<(i64, Entry)>, String> {
    let opened: Result<Vec<_>, _> = reader::batches(bytes)?.iter().map(open).collect();
    Ok(opened?.concat())
}

fn verify(record: &reader::Record<'_>) -> Result<RecordId, String> {
    let offset = record.offset;
    let headers = match &record.headers[..] {
        [others @ .., (name, _)] if *name == PADDING_HEADER.as_bytes() => others,
        all => all,
    };
    let got = match (record.value, headers) {
        (Some(value), []) => value,
        (None, &[(name, Some(value))]) if name == TOMBSTONE_HEADER.as_bytes() => value,
        _ => &[],
    };
    let ([id, timestamp, ..], _) = got.as_chunks() else {
        return Err(format!("the record at offset {offset} was never sent"));
    };
    let (id, timestamp) = (u64::from_le_bytes(*id), i64::from_le_bytes(*timestamp));
    if value(id, timestamp) != got
        || record.key != Some(&key(id).to_le_bytes())
        || record.value.is_none() != is_tombstone(id)
    {
        return Err(format!("the record at offset {offset} differs from record {id}"));
    }
    if record.timestamp != timestamp {
        return Err(format!(
            "record {id} has timestamp {} instead of {timestamp}",
            record.timestamp
        ));
    }
    Ok(id)
}

/// Decodes a marker. Its key is a version and a type, and its value a version and the coordinator epoch.
fn marker(batch: &reader::Batch<'_>, records: &[reader::Record<'_>]) -> Option<(i64, Entry)> {
    let [record] = records else { return None };
    let ([0, 0, 0, kind @ (0 | 1)], [0, 0, _, _, _, _]) = (record.key?, record.value?) else {
        return None;
    };
    let (producer_id, epoch) = (batch.producer_id, batch.producer_epoch);
    Some((record.offset, Entry::Marker { producer_id, epoch, committed: *kind == 1 }))
}
