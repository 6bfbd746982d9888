//! Filters the batches of aborted transactions out of a fetch response.

use std::collections::BTreeSet;

use ottla_protocol::messages::fetch_response::AbortedTransaction;
use ottla_protocol::records::{BatchView, ControlType, WalkLimits, records};

/// Tracks the aborted transactions of one fetched partition, as a `read_committed` consumer does.
#[derive(Debug, Default)]
pub struct Aborted {
    /// The first offset and producer id of each aborted transaction still ahead, by descending offset.
    ahead: Vec<(i64, i64)>,
    /// The producers with an aborted transaction whose first offset has been reached, but not its abort
    /// marker.
    open: BTreeSet<i64>,
}

impl Aborted {
    /// Takes the `aborted_transactions` of one partition in a fetch response.
    pub fn new(list: Option<&[AbortedTransaction]>) -> Self {
        let list = list.unwrap_or_default().iter();
        let mut ahead: Vec<_> = list.map(|txn| (txn.first_offset, txn.producer_id)).collect();
        ahead.sort_unstable_by(|a, b| b.cmp(a));
        Self { ahead, open: BTreeSet::new() }
    }

    /// Whether the batch is aborted or a control batch. Batches must be passed in offset order.
    pub fn skips(&mut self, batch: &BatchView<'_>, limits: &WalkLimits) -> bool {
        let header = batch.header();
        let producer = header.producer_id.0;
        while let Some((_, id)) = self.ahead.pop_if(|(first, _)| *first <= header.last_offset().0) {
            self.open.insert(id);
        }
        if header.is_control() {
            if is_abort(batch, limits) {
                self.open.remove(&producer);
            }
            return true;
        }
        header.is_transactional() && self.open.contains(&producer)
    }
}

fn is_abort(batch: &BatchView<'_>, limits: &WalkLimits) -> bool {
    let Ok(mut iter) = records(batch, limits) else { return false };
    let Some(Ok(record)) = iter.next() else { return false };
    record.key.as_deref().and_then(ControlType::from_key) == Some(ControlType::Abort)
}
