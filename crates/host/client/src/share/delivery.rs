//! Matches fetched records with the offsets that a leader acquired for the member, and collects their
//! acknowledgements.

use ottla_protocol::messages::share_acknowledge_request::AcknowledgementBatch;
use ottla_protocol::messages::share_fetch_response::{AcquiredRecords, PartitionData};
use ottla_protocol::records::{batches, records, upconvert_all};

use super::{Delivery, ShareSink};
use crate::TopicPartition;
use crate::consume::{LIMITS, Next};
use crate::failure::{Failure, Outcome};

/// The acknowledge type of an acquired offset without a record: compacted, or a transaction marker.
const GAP: i8 = 0;

/// The acknowledgements for one partition, in offset order.
#[derive(Debug, Default)]
pub(super) struct Acknowledgements {
    pub(super) batches: Vec<AcknowledgementBatch>,
}

/// The acquired offsets that have not been acknowledged yet.
struct Acquired {
    /// In descending order, so that the next range is the last.
    ranges: Vec<AcquiredRecords>,
}

impl Acknowledgements {
    fn add(&mut self, offsets: std::ops::RangeInclusive<i64>, kind: i8) {
        let (first_offset, last_offset) = offsets.into_inner();
        match self.batches.last_mut() {
            Some(last)
                if last.last_offset.checked_add(1) == Some(first_offset)
                    && last.acknowledge_types == [kind] =>
            {
                last.last_offset = last_offset;
            }
            _ => self.batches.push(AcknowledgementBatch {
                first_offset,
                last_offset,
                acknowledge_types: vec![kind],
                ..Default::default()
            }),
        }
    }
}

impl Acquired {
    fn new(ranges: &[AcquiredRecords]) -> Self {
        let mut ranges = ranges.to_vec();
        ranges.retain(|range| range.first_offset <= range.last_offset);
        ranges.sort_by_key(|range| std::cmp::Reverse(range.first_offset));
        Self { ranges }
    }

    /// Acknowledges every remaining offset up to `last` with `kind`.
    fn acknowledge_through(&mut self, last: i64, kind: i8, done: &mut Acknowledgements) {
        while let Some(range) = self.ranges.last_mut().filter(|range| range.first_offset <= last) {
            done.add(range.first_offset..=range.last_offset.min(last), kind);
            if range.last_offset > last {
                range.first_offset = last + 1;
            } else {
                self.ranges.pop();
            }
        }
    }

    /// The delivery count of `offset`, if it is the next acquired offset.
    fn delivery_count(&self, offset: i64) -> Option<i16> {
        let next = self.ranges.last().filter(|range| range.first_offset == offset);
        next.map(|range| range.delivery_count)
    }
}

/// Passes a partition's acquired records to `sink`. A batch may also hold records that other members acquired.
pub(super) fn deliver(
    partition: &TopicPartition,
    part: &PartitionData,
    done: &mut Acknowledgements,
    sink: &mut impl ShareSink,
) -> Outcome<Next> {
    let bytes = part.records.as_ref().and_then(|records| records.as_bytes());
    let Some(bytes) = bytes else { return Ok(Next::More) };
    let corrupt = |why: &dyn std::fmt::Display| Failure::Failed(format!("{partition}: {why}"));
    let mut acquired = Acquired::new(&part.acquired_records);
    let bytes = upconvert_all(bytes, &LIMITS).map_err(|error| corrupt(&error))?;
    for batch in batches(&bytes) {
        let batch = batch.map_err(|error| corrupt(&error))?;
        batch.verify_crc().map_err(|error| corrupt(&error))?;
        let header = batch.header();
        if !header.is_control() {
            for record in records(&batch, &LIMITS).map_err(|error| corrupt(&error))? {
                let record = record.map_err(|error| corrupt(&error))?;
                let offset = record.offset.0;
                acquired.acknowledge_through(offset.saturating_sub(1), GAP, done);
                let Some(count) = acquired.delivery_count(offset) else { continue };
                let timestamp_type = header.timestamp_type();
                let delivery = Delivery { partition, record: &record, timestamp_type, count };
                let (kind, next) = sink.record(&delivery)?;
                acquired.acknowledge_through(offset, kind as i8, done);
                if next == Next::Enough {
                    return Ok(Next::Enough);
                }
            }
        }
        // Offsets beyond the last complete batch are never gaps: they may hold records.
        acquired.acknowledge_through(header.last_offset().0, GAP, done);
    }
    Ok(Next::More)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_acquired_offsets_are_acknowledged_and_those_without_records_as_gaps() {
        let range = |first_offset, last_offset, delivery_count| AcquiredRecords {
            first_offset,
            last_offset,
            delivery_count,
            ..Default::default()
        };
        let mut acquired = Acquired::new(&[range(10, 20, 2), range(2, 6, 1)]);
        let (mut done, mut delivered) = (Acknowledgements::default(), Vec::new());
        for offset in [0, 2, 3, 6, 8, 12] {
            acquired.acknowledge_through(offset - 1, GAP, &mut done);
            if let Some(count) = acquired.delivery_count(offset) {
                delivered.push((offset, count));
                acquired.acknowledge_through(offset, 1, &mut done);
            }
        }
        assert_eq!(delivered, [(2, 1), (3, 1), (6, 1), (12, 2)]);
        let batches = done.batches.iter();
        let batches: Vec<_> = batches
            .map(|one| (one.first_offset, one.last_offset, one.acknowledge_types[0]))
            .collect();
        assert_eq!(batches, [(2, 3, 1), (4, 5, GAP), (6, 6, 1), (10, 11, GAP), (12, 12, 1)]);
    }
}
