//! Decides which records of a batch compaction retains, like Kafka's `Cleaner.cleanInto` and
//! `MemoryRecords.filterTo`. Tombstones and transaction markers stay until their delete horizon
//! (KIP-534), and until all replicas have them.

use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::records::{
    BatchBuilder, BatchHeader, BatchOptions, BatchView, BuildError, Record, RecordError,
    TimestampType, WalkLimits, correct_empty_batch, placeholder, records,
};

use super::offset_map::OffsetMap;
use super::replication::Replication;
use super::transactions::{Control, Transactions};
use crate::txn_index::AbortedTxn;

/// The decompression limit for stored batches. They were validated when produced, so this only
/// bounds the memory that a corrupt batch can consume.
pub(crate) const LIMITS: WalkLimits = WalkLimits { inflated_bytes_max: 1 << 30 };

/// The record filter of one compaction pass.
pub(crate) struct Filter<'a> {
    pub(crate) map: &'a OffsetMap,
    /// The highest offset that was read into the key-to-offset map. Later records are retained.
    pub(crate) latest: Offset,
    /// The time at which the pass started.
    pub(crate) started: Timestamp,
    /// Decides which delete horizons have passed.
    pub(crate) replication: Replication,
    /// The delete horizon (KIP-534) to set on a batch that has a tombstone or an obsolete
    /// transaction marker, and no horizon yet. With `None`, such records are retained forever.
    pub(crate) horizon: Option<Timestamp>,
    /// The oldest timestamp that keeps a segment from expiring; `None` if the log has no time-based retention.
    pub(crate) retained_since: Option<Timestamp>,
}

/// The part of a batch that compaction retains.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Retained {
    /// Compaction retains the batch unchanged.
    Same,
    /// Compaction replaces the batch with these bytes.
    Changed(Vec<u8>),
    /// The batch is removed.
    Nothing,
}

/// The result of compacting one batch. If the batch is an abort marker that is still needed,
/// `aborted` is its transaction index entry.
pub(crate) struct Filtered {
    pub(crate) retained: Retained,
    pub(crate) aborted: Option<AbortedTxn>,
    /// The part of the retained bytes that a complete ISR would have let the pass remove.
    pub(crate) held_bytes: u64,
}

impl Retained {
    fn len(&self, batch: &BatchView<'_>) -> usize {
        match self {
            Self::Same => batch.bytes().len(),
            Self::Changed(bytes) => bytes.len(),
            Self::Nothing => 0,
        }
    }
}

impl Filter<'_> {
    /// Decides which records of `batch` to retain. Batches must be passed in offset order.
    /// `producer_end` is the offset of the last data record that the batch's producer wrote.
    ///
    /// If `marks_boundary` is true, the batch is kept even if it becomes empty.
    pub(crate) fn batch(
        &self,
        batch: &BatchView<'_>,
        transactions: &mut Transactions,
        producer_end: Option<Offset>,
        marks_boundary: bool,
    ) -> Result<Filtered, BuildError> {
        let header = batch.header();
        let mut aborted = None;
        let (discard, is_obsolete_marker) = if header.is_control() {
            let is_obsolete = match transactions.on_control(batch) {
                Control::Needed(txn) => {
                    aborted = txn;
                    false
                }
                Control::Obsolete => true,
                // On the source, the marker stays with its records and delays their expiry.
                Control::Timestamp => {
                    self.retained_since.is_none_or(|since| header.max_timestamp < since)
                }
            };
            let expired = self.replication.has_passed(header.delete_horizon());
            // An empty control batch has no delete horizon, and can be removed at once.
            (is_obsolete && (expired || header.records_count == 0), is_obsolete)
        } else {
            (transactions.on_data(header), false)
        };
        let retained =
            if discard { Retained::Nothing } else { self.retain(batch, is_obsolete_marker)? };
        let held_bytes = self.held_bytes(batch, &retained, is_obsolete_marker)?;
        let retained = match retained {
            // Keep the producer's last batch as an empty batch, because a new replica learns the
            // producer's last sequence number from the batch header.
            Retained::Nothing if producer_end == Some(header.last_offset()) => emptied(header)?,
            Retained::Nothing if marks_boundary => match placeholder(header) {
                same if same == batch.bytes() => Retained::Same,
                changed => Retained::Changed(changed.to_vec()),
            },
            retained => retained,
        };
        Ok(Filtered { retained, aborted, held_bytes })
    }

    fn held_bytes(
        &self,
        batch: &BatchView<'_>,
        retained: &Retained,
        is_obsolete_marker: bool,
    ) -> Result<u64, BuildError> {
        let complete = Filter { replication: Replication::CompleteAsOf(self.started), ..*self };
        let has_expired = complete.replication.has_passed(batch.header().delete_horizon());
        if self.replication != Replication::Incomplete || !has_expired {
            return Ok(0);
        }
        let needed = if is_obsolete_marker { 0 } else { complete.retain(batch, false)?.len(batch) };
        Ok(retained.len(batch).saturating_sub(needed) as u64)
    }

    fn retain(
        &self,
        batch: &BatchView<'_>,
        is_obsolete_marker: bool,
    ) -> Result<Retained, BuildError> {
        let header = batch.header();
        let mut keeps_all = true;
        let mut keeps_any = false;
        let mut keeps_tombstone = false;
        for record in records(batch, &LIMITS)? {
            let record = record?;
            if self.keeps(header, &record) {
                keeps_any = true;
                keeps_tombstone |= record.value.is_none();
            } else {
                keeps_all = false;
            }
        }
        if !keeps_any {
            return Ok(Retained::Nothing);
        }
        let mut horizon = header.delete_horizon();
        if horizon.is_none() && (keeps_tombstone || is_obsolete_marker) {
            horizon = self.horizon;
        }
        if keeps_all && horizon == header.delete_horizon() {
            return Ok(Retained::Same);
        }
        self.rebuild(batch, horizon).map(Retained::Changed)
    }

    fn keeps(&self, header: &BatchHeader, record: &Record<'_>) -> bool {
        if header.is_control() || record.offset > self.latest {
            return true;
        }
        // As in Kafka, compaction discards records without a key.
        let Some(key) = &record.key else { return false };
        let newest = self.map.get(key).is_none_or(|newest| record.offset >= newest);
        let expired = self.replication.has_passed(header.delete_horizon());
        newest && (record.value.is_some() || !expired)
    }

    /// Rebuilds the batch from its retained records, preserving their offsets and timestamps.
    fn rebuild(
        &self,
        batch: &BatchView<'_>,
        horizon: Option<Timestamp>,
    ) -> Result<Vec<u8>, BuildError> {
        let header = batch.header();
        let mut builder = BatchBuilder::new(options(header, horizon)?);
        for record in records(batch, &LIMITS)? {
            let record = record?;
            if self.keeps(header, &record) {
                builder.append_record(&record)?;
            }
        }
        builder.set_last_offset(header.last_offset())?;
        builder.build()
    }
}

fn emptied(header: &BatchHeader) -> Result<Retained, BuildError> {
    if header.records_count == 0 {
        let corrected = correct_empty_batch(header);
        return Ok(corrected.map_or(Retained::Same, |batch| Retained::Changed(batch.to_vec())));
    }
    let mut builder = BatchBuilder::new(options(header, None)?);
    builder.set_last_offset(header.last_offset())?;
    builder.set_max_timestamp(header.max_timestamp);
    builder.build().map(Retained::Changed)
}

fn options(header: &BatchHeader, horizon: Option<Timestamp>) -> Result<BatchOptions, BuildError> {
    let append_time = header.timestamp_type() == TimestampType::LogAppendTime;
    Ok(BatchOptions {
        base_offset: header.base_offset,
        leader_epoch: header.partition_leader_epoch,
        compression: header.compression().map_err(RecordError::from)?,
        level: None,
        log_append_time: append_time.then_some(header.max_timestamp),
        transactional: header.is_transactional(),
        control: header.is_control(),
        delete_horizon: horizon,
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
    })
}
