//! What compaction leaves of one batch (KIP-534 for tombstones and markers).

use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::records::{
    BatchBuilder, BatchHeader, BatchOptions, BatchView, BuildError, Record, RecordError,
    TimestampType, WalkLimits, correct_empty_batch, placeholder, records,
};

use super::offset_map::OffsetMap;
use super::transactions::{Control, Transactions};
use crate::txn_index::AbortedTxn;

/// Most bytes a batch may inflate to. It was accepted once, so this only bounds what damage can do.
pub(crate) const LIMITS: WalkLimits = WalkLimits { inflated_bytes_max: 1 << 30 };

/// What is known for all batches of a cleaning.
pub(crate) struct Filter<'a> {
    pub(crate) map: &'a OffsetMap,
    /// Newest offset that the map knows of.
    pub(crate) latest: Offset,
    /// When the cleaning began.
    pub(crate) now: Timestamp,
    /// Until when a tombstone or needless marker stays that is seen for the first time; `None` is forever.
    pub(crate) horizon: Option<Timestamp>,
}

/// The part of a batch that compaction retains.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Retained {
    /// The whole batch, byte for byte.
    Same,
    /// A rewritten batch.
    Changed(Vec<u8>),
    /// The batch is removed.
    Nothing,
}

/// What is left of a batch, and the entry of the transaction index that its marker keeps.
pub(crate) struct Filtered {
    pub(crate) left: Retained,
    pub(crate) aborted: Option<AbortedTxn>,
}

impl Filter<'_> {
    /// Filters the next batch of the walk. `producer_end` is the last offset that its producer has written.
    ///
    /// The batch that ends a segment always leaves its offsets. After a crash they tell which segments a swap
    /// replaces, and that no tail was lost.
    pub(crate) fn batch(
        &self,
        batch: &BatchView<'_>,
        transactions: &mut Transactions,
        producer_end: Option<Offset>,
        ends_segment: bool,
    ) -> Result<Filtered, BuildError> {
        let header = batch.header();
        let mut aborted = None;
        let (discard, needless_marker) = if header.is_control() {
            let needless = match transactions.on_control(batch) {
                Control::Needed(txn) => {
                    aborted = txn;
                    false
                }
                Control::Needless => true,
            };
            let expired = header.delete_horizon().is_some_and(|horizon| horizon <= self.now);
            // A marker that was emptied has no horizon and nothing to wait for.
            (needless && (expired || header.records_count == 0), needless)
        } else {
            (transactions.on_data(header), false)
        };
        let left = if discard { Retained::Nothing } else { self.retain(batch, needless_marker)? };
        let left = match left {
            // A new replica learns the producer's last sequence number from this header.
            Retained::Nothing if producer_end == Some(header.last_offset()) => emptied(header)?,
            Retained::Nothing if ends_segment => match placeholder(header) {
                same if same == batch.bytes() => Retained::Same,
                changed => Retained::Changed(changed.to_vec()),
            },
            left => left,
        };
        Ok(Filtered { left, aborted })
    }

    fn retain(&self, batch: &BatchView<'_>, needless_marker: bool) -> Result<Retained, BuildError> {
        let header = batch.header();
        let (mut all, mut tombstone, mut any) = (true, false, false);
        for record in records(batch, &LIMITS)? {
            let record = record?;
            if self.keeps(header, &record) {
                any = true;
                tombstone |= record.value.is_none();
            } else {
                all = false;
            }
        }
        if !any {
            return Ok(Retained::Nothing);
        }
        let horizon =
            header.delete_horizon().or(self.horizon.filter(|_| tombstone || needless_marker));
        if all && horizon == header.delete_horizon() {
            return Ok(Retained::Same);
        }
        self.rebuild(batch, horizon).map(Retained::Changed)
    }

    fn keeps(&self, header: &BatchHeader, record: &Record<'_>) -> bool {
        if header.is_control() || record.offset > self.latest {
            return true;
        }
        // A compacted log has no use for records without a key.
        let Some(key) = &record.key else { return false };
        let newest = self.map.get(key).is_none_or(|newest| record.offset >= newest);
        let expired = header.delete_horizon().is_some_and(|horizon| horizon <= self.now);
        newest && (record.value.is_some() || !expired)
    }

    /// The batch with the records that stay. They keep their offsets and timestamps.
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
