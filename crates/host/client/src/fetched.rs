//! Walks over the batches that a Fetch response has for one partition.

use std::borrow::Cow;
use std::collections::BTreeSet;

use ottla_protocol::codec::Records;
use ottla_protocol::ids::Offset;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::records::{
    BatchView, BuildError, ControlType, WalkLimits, entries, magic_of, records, upconvert,
};

use crate::admin::offsets::IsolationLevel;

/// Returns the log entries of a fetched partition.
pub fn fetched_bytes(data: &PartitionData) -> &[u8] {
    data.records.as_ref().and_then(Records::as_bytes).map_or(&[], |bytes| bytes)
}

/// Whether `read_committed` consumers receive a record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Visibility {
    /// The record is not transactional, or its transaction is committed.
    #[default]
    Committed,
    /// Its transaction is aborted.
    Aborted,
    /// The record is transactional, and not below the last stable offset, so the leader does not tell its outcome.
    Unstable,
}

impl Visibility {
    /// The word with which outputs mark a record; `None` for a committed one.
    pub const fn mark(self) -> Option<&'static str> {
        match self {
            Self::Committed => None,
            Self::Aborted => Some("aborted"),
            Self::Unstable => Some("unstable"),
        }
    }
}

/// A batch whose CRC is valid.
pub struct Batch<'a> {
    /// The batch in the current format.
    pub view: BatchView<'a>,
    /// Whether a consumer receives its records. It receives no control batch, and `read_committed` no aborted one.
    pub is_visible: bool,
    /// The state of its transaction. A plain `read_uncommitted` fetch lists no aborted transactions, so this is valid
    /// only after a `read_committed` one, or after [`fetch_with_visibility`](crate::consume::fetch_with_visibility).
    pub visibility: Visibility,
    /// Whether the log stores it in message format 0 or 1.
    pub is_legacy: bool,
}

/// The complete batches of a fetched partition, in offset order.
pub struct Walk<'a> {
    rest: &'a [u8],
    current: Cow<'a, [u8]>,
    limits: WalkLimits,
    isolation: IsolationLevel,
    last_stable_offset: i64,
    /// The first offset and producer id of each aborted transaction still ahead, by descending offset.
    aborted_ahead: Vec<(i64, i64)>,
    /// The producers with an aborted transaction whose first offset has been reached, but not its marker.
    aborting: BTreeSet<i64>,
}

impl<'a> Walk<'a> {
    /// Starts at the first batch. `limits` applies to the conversion of the old message formats.
    pub fn new(data: &'a PartitionData, isolation: IsolationLevel, limits: WalkLimits) -> Self {
        let listed = data.aborted_transactions.iter().flatten();
        let mut aborted_ahead: Vec<_> =
            listed.map(|txn| (txn.first_offset, txn.producer_id)).collect();
        aborted_ahead.sort_unstable_by(|a, b| b.cmp(a));
        Self {
            rest: fetched_bytes(data),
            current: Cow::default(),
            limits,
            isolation,
            last_stable_offset: data.last_stable_offset,
            aborted_ahead,
            aborting: BTreeSet::new(),
        }
    }

    /// Returns the base offset that the next batch claims, even if it is corrupt. The old message formats have none.
    pub fn next_base_offset(&self) -> Option<Offset> {
        let entry = entries(self.rest).next()?.ok()?;
        Some(BatchView::parse(entry).ok()?.header().base_offset)
    }

    /// Returns the next batch, or `None` at the end or at a partial batch. A converted batch starts at or after `from`.
    ///
    /// # Errors
    /// The batch is corrupt.
    pub fn next_batch(&mut self, from: Offset) -> Result<Option<Batch<'_>>, BuildError> {
        let Some(entry) = entries(self.rest).next().transpose()? else { return Ok(None) };
        self.rest = self.rest.get(entry.len()..).unwrap_or_default();
        self.current = upconvert(entry, from, &self.limits)?;
        let view = BatchView::parse(&self.current)?;
        view.verify_crc()?;
        let header = view.header();
        let has_begun = |(first, _): &mut (i64, i64)| *first <= header.last_offset().0;
        while let Some((_, producer)) = self.aborted_ahead.pop_if(has_begun) {
            self.aborting.insert(producer);
        }
        if header.is_control() && control_type(&view, &self.limits) == Some(ControlType::Abort) {
            self.aborting.remove(&header.producer_id.0);
        }
        let is_aborted = header.is_transactional() && self.aborting.contains(&header.producer_id.0);
        let visibility = if is_aborted {
            Visibility::Aborted
        } else if header.is_transactional() && header.last_offset().0 >= self.last_stable_offset {
            Visibility::Unstable
        } else {
            Visibility::Committed
        };
        let is_skipped = is_aborted && self.isolation == IsolationLevel::ReadCommitted;
        let is_visible = !header.is_control() && !is_skipped;
        Ok(Some(Batch { view, is_visible, visibility, is_legacy: magic_of(entry) < Some(2) }))
    }
}

/// Reads only the key, as Kafka's consumer does. Some brokers write markers without a value.
fn control_type(batch: &BatchView<'_>, limits: &WalkLimits) -> Option<ControlType> {
    let record = records(batch, limits).ok()?.next()?.ok()?;
    ControlType::from_key(record.key.as_deref()?)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::{ProducerEpoch, ProducerId, Timestamp};
    use ottla_protocol::messages::fetch_response::AbortedTransaction;
    use ottla_protocol::records::{BatchBuilder, BatchOptions};

    use super::*;

    const LIMITS: WalkLimits = WalkLimits { inflated_bytes_max: 1024 };

    /// A batch of producer 7 with one record, which has no value.
    fn batch(offset: i64, marker: Option<ControlType>) -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchOptions {
            base_offset: Offset(offset),
            transactional: true,
            control: marker.is_some(),
            producer_id: ProducerId(7),
            producer_epoch: ProducerEpoch(0),
            base_sequence: if marker.is_some() { -1 } else { 0 },
            ..BatchOptions::default()
        });
        let key = marker.map(ControlType::key);
        builder.append(Timestamp(1), key.as_ref().map(|key| &key[..]), None).unwrap();
        builder.build().unwrap()
    }

    fn fetched(log: Vec<u8>) -> PartitionData {
        let aborted = AbortedTransaction { producer_id: 7, first_offset: 0, ..Default::default() };
        PartitionData {
            records: Some(Records::Bytes(log.into())),
            aborted_transactions: Some(vec![aborted]),
            ..Default::default()
        }
    }

    #[test]
    fn an_abort_marker_without_a_value_ends_its_transaction() {
        let (abort, commit) = (Some(ControlType::Abort), Some(ControlType::Commit));
        let data =
            fetched([batch(0, None), batch(5, abort), batch(6, None), batch(9, commit)].concat());
        let mut walk = Walk::new(&data, IsolationLevel::ReadCommitted, LIMITS);
        let mut visible = Vec::new();
        while let Some(batch) = walk.next_batch(Offset::ZERO).unwrap() {
            visible.push(batch.is_visible);
        }
        assert_eq!(visible, [false, false, true, false]);
    }

    #[test]
    fn an_uncommitted_read_tells_aborted_and_unstable_batches_from_committed_ones() {
        use Visibility::{Aborted, Committed, Unstable};
        let (abort, commit) = (Some(ControlType::Abort), Some(ControlType::Commit));
        let log =
            [batch(0, None), batch(1, abort), batch(2, None), batch(3, commit), batch(4, None)];
        let data = PartitionData { last_stable_offset: 4, ..fetched(log.concat()) };
        let mut walk = Walk::new(&data, IsolationLevel::ReadUncommitted, LIMITS);
        let mut found = Vec::new();
        while let Some(batch) = walk.next_batch(Offset::ZERO).unwrap() {
            found.extend(batch.is_visible.then_some(batch.visibility));
        }
        assert_eq!(found, [Aborted, Committed, Unstable]);
    }

    #[test]
    fn a_corrupt_batch_still_has_a_base_offset() {
        let mut log = batch(30, None);
        *log.last_mut().unwrap() ^= 1;
        let data = fetched(log);
        let mut walk = Walk::new(&data, IsolationLevel::ReadUncommitted, LIMITS);
        assert_eq!(walk.next_base_offset(), Some(Offset(30)));
        assert!(walk.next_batch(Offset::ZERO).is_err());
    }
}
