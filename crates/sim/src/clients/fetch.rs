//! Decodes one partition of a Fetch response as Kafka's consumer does. With `read_committed`, the response's
//! list of aborted transactions determines which records are hidden.

use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_protocol::Records;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::records::{BatchView, batches};

use super::Context;
use crate::model::PartitionId;
use crate::mutation::Mutation;
use crate::records::{self, Entry, RecordId};
use crate::violation::ViolationKind;

/// The isolation levels of Fetch and ListOffsets.
pub(crate) const READ_UNCOMMITTED: i8 = 0;
pub(crate) const READ_COMMITTED: i8 = 1;

/// A fetched record or marker.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Item {
    pub(crate) offset: i64,
    pub(crate) entry: Entry,
    /// False if the entry is a record that the consumer hides because its transaction was aborted.
    pub(crate) visible: bool,
}

impl Item {
    /// The record, if the consumer returns it to the application.
    pub(crate) fn record(&self) -> Option<RecordId> {
        self.entry.record().filter(|_| self.visible)
    }
}

/// Tracks the aborted transactions of a response while its batches are read.
struct Aborted {
    /// The first offset and producer id of the aborted transactions not yet reached, in descending order.
    ahead: Vec<(i64, i64)>,
    /// The producers that are inside an aborted transaction at the current offset.
    open: BTreeSet<i64>,
}

impl Aborted {
    fn new(data: &PartitionData) -> Self {
        let list = data.aborted_transactions.iter().flatten();
        let mut ahead: Vec<_> = list.map(|txn| (txn.first_offset, txn.producer_id)).collect();
        ahead.sort_unstable_by(|a, b| b.cmp(a));
        Self { ahead, open: BTreeSet::new() }
    }

    /// Advances to `batch` and returns whether its records belong to an aborted transaction.
    fn hides(&mut self, batch: &BatchView<'_>, entries: &[(i64, Entry)]) -> bool {
        let (header, last) = (batch.header(), entries.last().map_or(-1, |(offset, _)| *offset));
        while let Some((_, producer)) = self.ahead.pop_if(|(first, _)| *first <= last) {
            self.open.insert(producer);
        }
        let producer = header.producer_id.0;
        if let Some((_, Entry::Marker { committed, .. })) = entries.last() {
            if !committed {
                self.open.remove(&producer);
            }
            return false;
        }
        header.is_transactional() && self.open.contains(&producer)
    }
}

/// Decodes the fetched entries from offset `next` on. Fails unless they are contiguous and below the high
/// watermark, or below the last stable offset with `read_committed`.
pub(crate) fn read(data: &PartitionData, next: i64, isolation: i8) -> Result<Vec<Item>, String> {
    let committed = isolation == READ_COMMITTED;
    let end = if committed { data.last_stable_offset } else { data.high_watermark };
    let bytes = match &data.records {
        Some(Records::Bytes(bytes)) => bytes.clone(),
        _ => Bytes::new(),
    };
    if !bytes.is_empty() && batches(&bytes).next().is_none() {
        return Err(format!("a fetch from offset {next} returned only a part of a batch"));
    }
    let mut aborted = Aborted::new(data);
    let mut found = Vec::new();
    let mut expected = None;
    for batch in batches(&bytes) {
        let batch = batch.map_err(|error| format!("a fetched batch is invalid: {error}"))?;
        let base = batch.header().base_offset.0;
        match expected {
            None if base > next => {
                return Err(format!("a fetch from offset {next} started at {base}"));
            }
            Some(expected) if base != expected => {
                return Err(format!("a fetched batch starts at {base} instead of {expected}"));
            }
            _ => {}
        }
        let entries = records::open(&batch)?;
        let Some(&(last, _)) = entries.last() else { continue };
        expected = Some(last + 1);
        if last >= end {
            return Err(format!(
                "fetched offset {last}, but isolation level {isolation} ends at {end}"
            ));
        }
        if found.is_empty() && last < next {
            return Err(format!("a fetch from offset {next} returned a batch ending at {last}"));
        }
        let visible = !(committed && aborted.hides(&batch, &entries));
        let from_next = entries.into_iter().filter(|(offset, _)| *offset >= next);
        found.extend(from_next.map(|(offset, entry)| Item { offset, entry, visible }));
    }
    Ok(found)
}

/// Decodes the entries from offset `next` on and records them in the model. `None` after a violation.
pub(crate) fn read_and_record(
    cx: &mut Context<'_>,
    partition_id: PartitionId,
    data: &PartitionData,
    next: i64,
    isolation: i8,
) -> Option<Vec<Item>> {
    let (high_watermark, last_stable) = (data.high_watermark, data.last_stable_offset);
    if isolation == READ_COMMITTED && last_stable > high_watermark {
        cx.model.violate(ViolationKind::InvalidResponse.with(format!(
            "{partition_id:?}: last stable offset {last_stable} exceeds high watermark {high_watermark}"
        )));
    }
    let mut read = read(data, next, isolation);
    if cx.mutation == Mutation::IgnoreAborted
        && let Ok(items) = &mut read
    {
        items.iter_mut().for_each(|item| item.visible = true);
    }
    let items = match read {
        Ok(items) => items,
        Err(what) => {
            cx.model
                .violate(ViolationKind::RecordCorrupt.with(format!("{partition_id:?}: {what}")));
            return None;
        }
    };
    cx.model.counts.fetched += items.len() as u64;
    let entries: Vec<_> = items.iter().map(|item| (item.offset, item.entry)).collect();
    cx.model.check(partition_id, |partition, sent| {
        partition.shown(high_watermark);
        partition.fetched(partition_id, &entries, sent)
    });
    if isolation == READ_COMMITTED {
        cx.model
            .seen(partition_id, items.iter().map(|item| (item.offset, item.entry, item.visible)));
    }
    Some(items)
}
