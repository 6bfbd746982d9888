//! Self-verifying records. A value is derived from the record's id, so any changed byte is detectable, and
//! the id identifies the producer and the partition.

use bytes::Bytes;
use ottla_protocol::ids::{ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::{
    BatchBuilder, BatchOptions, BatchView, Compression, EndTxnMarker, WalkLimits, records,
};
use ottla_testkit::Rng;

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

/// A batch takes no more records once its values reach this size.
const BATCH_BYTES: usize = 3_000;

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

/// The value of a record: its id, its timestamp, and pseudo-random bytes derived from the id.
fn value(id: RecordId, timestamp: i64) -> Vec<u8> {
    let mut rng = Rng::new(id.wrapping_mul(0x2545_f491_4f6c_dd1d));
    let len = match rng.below(20) {
        0 => rng.between(1_000, 4_000),
        1..5 => rng.between(200, 1_000),
        _ => rng.below(100),
    };
    let mut value = Vec::new();
    value.extend_from_slice(&id.to_le_bytes());
    value.extend_from_slice(&timestamp.to_le_bytes());
    value.extend(rng.bytes(len as usize));
    value
}

/// Whether a batch of the records `ids` can take another record and still fit into the smallest segment.
pub(crate) fn has_room(ids: &[RecordId]) -> bool {
    ids.iter().map(|&id| value(id, 0).len()).sum::<usize>() < BATCH_BYTES
}

/// Encodes the records as one batch.
pub(crate) fn batch(
    ids: &[RecordId],
    timestamp: i64,
    producer: Option<ProducerFields>,
    compression: Compression,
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
        let value = value(id, timestamp);
        builder.append(Timestamp(timestamp), None, Some(&value)).expect("a small record");
    }
    builder.build().expect("a small batch").into()
}

/// Decodes and verifies a batch from a broker. Returns its entries with their offsets, or describes the
/// corruption.
pub(crate) fn open(batch: &BatchView<'_>) -> Result<Vec<(i64, Entry)>, String> {
    let base = batch.header().base_offset;
    batch.verify_crc().map_err(|error| format!("batch at offset {base}: {error}"))?;
    let limits = WalkLimits { inflated_bytes_max: 1 << 24 };
    let mut found = Vec::new();
    let records = records(batch, &limits);
    let records = records.map_err(|error| format!("batch at offset {base}: {error}"))?;
    for record in records {
        let record = record.map_err(|error| format!("batch at offset {base}: {error}"))?;
        let offset = record.offset.0;
        let got = record.value.as_deref().unwrap_or_default();
        if batch.header().is_control() {
            found.push((offset, marker(batch, record.key.as_deref().unwrap_or_default(), got)?));
            continue;
        }
        let Some((id, rest)) = got.split_first_chunk() else {
            return Err(format!("the record at offset {offset} was never sent"));
        };
        let Some((timestamp, _)) = rest.split_first_chunk() else {
            return Err(format!("the record at offset {offset} was never sent"));
        };
        let (id, timestamp) = (u64::from_le_bytes(*id), i64::from_le_bytes(*timestamp));
        if value(id, timestamp) != got {
            return Err(format!("the record at offset {offset} differs from record {id}"));
        }
        if record.timestamp.0 != timestamp {
            let got = record.timestamp;
            return Err(format!("record {id} has timestamp {got} instead of {timestamp}"));
        }
        found.push((offset, Entry::Record(id)));
    }
    Ok(found)
}

fn marker(batch: &BatchView<'_>, key: &[u8], value: &[u8]) -> Result<Entry, String> {
    let header = batch.header();
    let marker = EndTxnMarker::from_record(key, value);
    let marker =
        marker.ok_or_else(|| format!("invalid control record at {}", header.base_offset))?;
    let (producer_id, epoch) = (header.producer_id.0, header.producer_epoch.0);
    Ok(Entry::Marker { producer_id, epoch, committed: marker.committed })
}
