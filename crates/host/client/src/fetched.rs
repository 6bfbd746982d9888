//! Walks over the batches that a Fetch response has for one partition.

use std::borrow::Cow;
use std::collections::BTreeSet;

use ottla_protocol::codec::Records;
use ottla_protocol::ids::Offset;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::records::{
    BatchView, BuildError, EndTxnMarker, WalkLimits, entries, magic_of, upconvert,
};

use crate::admin::offsets::IsolationLevel;

/// Returns the log entries of a fetched partition.
pub fn fetched_bytes(data: &PartitionData) -> &[u8] {
    data.records.as_ref().and_then(Records::as_bytes).map_or(&[], |bytes| bytes)
}

/// A batch whose CRC is valid.
pub struct Batch<'a> {
    /// The batch in the current format.
    pub view: BatchView<'a>,
    /// Whether a consumer receives its records. It receives no control batch, and `read_committed` no aborted one.
    pub is_visible: bool,
    /// Whether the log stores it in message format 0 or 1.
    pub is_legacy: bool,
}

/// The complete batches of a fetched partition, in offset order.
pub struct Walk<'a> {
    rest: &'a [u8],
    current: Cow<'a, [u8]>,
    limits: WalkLimits,
    /// The first offset and producer id of each aborted transaction still ahead, by descending offset.
    aborted_ahead: Vec<(i64, i64)>,
    /// The producers with an aborted transaction whose first offset has been reached, but not its marker.
    aborting: BTreeSet<i64>,
}

impl<'a> Walk<'a> {
    /// Starts at the first batch. `limits` applies to the conversion of the old message formats.
    pub fn new(data: &'a PartitionData, isolation: IsolationLevel, limits: WalkLimits) -> Self {
        let mut aborted_ahead = Vec::new();
        if isolation == IsolationLevel::ReadCommitted {
            let listed = data.aborted_transactions.iter().flatten();
            aborted_ahead.extend(listed.map(|txn| (txn.first_offset, txn.producer_id)));
            aborted_ahead.sort_unstable_by(|a, b| b.cmp(a));
        }
        let (rest, aborting) = (fetched_bytes(data), BTreeSet::new());
        Self { rest, current: Cow::default(), limits, aborted_ahead, aborting }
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
        if EndTxnMarker::from_batch(&view).is_some_and(|marker| !marker.committed) {
            self.aborting.remove(&header.producer_id.0);
        }
        let is_aborted = header.is_transactional() && self.aborting.contains(&header.producer_id.0);
        let is_visible = !header.is_control() && !is_aborted;
        Ok(Some(Batch { view, is_visible, is_legacy: magic_of(entry) < Some(2) }))
    }
}
