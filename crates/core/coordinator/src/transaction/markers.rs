//! Tracks and retries the markers of prepared transactions, like Kafka's
//! `TransactionMarkerChannelManager`. A transaction completes only when each of its partitions has
//! a replicated marker or has been deleted.

use std::collections::BTreeSet;
use std::time::Duration;

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::ids::Now;

use super::command::{
    MarkerOutcome, MarkerResults, Markers, MarkersId, TopicPartition, TransactionCoordinatorAction,
};
use super::shard::{Out, TransactionCoordinatorShard};
use super::sweep::Timer;
use super::transition::Transaction;
use crate::machine::detach;

/// The backoff before retrying failed markers; it doubles with each consecutive failure.
const BACKOFF: ExponentialBackoff = ExponentialBackoff::from_millis(100, 5_000);

/// The partitions of a prepared transaction that still need a marker.
#[derive(Debug, Clone)]
pub(crate) struct PendingMarkers {
    pub(crate) id: MarkersId,
    /// The partitions whose marker write is in flight.
    pub(crate) sent: BTreeSet<TopicPartition>,
    /// The partitions whose marker write failed and awaits a retry.
    pub(crate) failed: BTreeSet<TopicPartition>,
    /// The number of retries so far, which determines the next backoff.
    rounds: u32,
}

impl PendingMarkers {
    pub(crate) fn new(id: MarkersId, partitions: impl Iterator<Item = TopicPartition>) -> Self {
        Self { id, sent: partitions.collect(), failed: BTreeSet::new(), rounds: 0 }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.sent.is_empty() && self.failed.is_empty()
    }

    fn record(&mut self, partition: &TopicPartition, outcome: MarkerOutcome) {
        match outcome {
            MarkerOutcome::Written | MarkerOutcome::Deleted => {
                self.sent.remove(partition);
                self.failed.remove(partition);
            }
            MarkerOutcome::Failed(_) => {
                if let Some(partition) = self.sent.take(partition) {
                    self.failed.insert(partition);
                }
            }
        }
    }

    fn next_backoff(&mut self) -> Duration {
        let backoff = BACKOFF.delay(self.rounds);
        self.rounds = self.rounds.saturating_add(1);
        backoff
    }
}

impl TransactionCoordinatorShard {
    /// Records the results of marker writes, then completes the transaction or schedules a retry.
    pub(super) fn marker_results(&mut self, results: &MarkerResults, now: Now, out: &mut Out) {
        let Some(entry) = self.ids.get_mut(&results.transactional_id) else { return };
        let Some(progress) = entry.markers.as_mut().filter(|p| p.id == results.id) else { return };
        for (partition, outcome) in &results.results {
            // After a restore, a higher epoch in the partition shows that it has received this marker before.
            let is_repeated = entry.txn.producer_id.0 < self.first_trusted_id
                && *outcome == MarkerOutcome::Failed(ErrorCode::InvalidProducerEpoch);
            progress.record(partition, if is_repeated { MarkerOutcome::Written } else { *outcome });
        }
        let id = results.transactional_id.clone();
        if progress.is_done() {
            self.complete(&id, now, out);
        } else if !progress.failed.is_empty() {
            let timer = Timer::Markers(id);
            if !self.timers.is_set(&timer) {
                let backoff = progress.next_backoff();
                self.timers.set(timer, now.monotonic.plus(backoff));
            }
        }
    }

    /// Resends a transaction's failed markers. If all markers are already written, retries the
    /// append of the CompleteCommit or CompleteAbort record instead.
    pub(super) fn retry_markers(&mut self, id: &ByteString, now: Now, out: &mut Out) {
        let Some(entry) = self.ids.get_mut(id) else { return };
        let Some(progress) = &mut entry.markers else { return };
        if progress.is_done() {
            return self.complete(id, now, out);
        }
        let again = std::mem::take(&mut progress.failed);
        let partitions: Vec<_> = again.iter().cloned().collect();
        progress.sent.extend(again);
        if !partitions.is_empty() {
            self.send_markers(id, partitions, out);
        }
    }

    /// Schedules a retry after the CompleteCommit or CompleteAbort record failed to append.
    pub(super) fn complete_later(&mut self, id: &ByteString, now: Now) {
        if let Some(progress) = self.ids.get_mut(id).and_then(|entry| entry.markers.as_mut()) {
            let backoff = progress.next_backoff();
            self.timers.set(Timer::Markers(id.clone()), now.monotonic.plus(backoff));
        }
    }

    /// Asks the broker to write all markers of a transaction that was loaded in the PrepareCommit
    /// or PrepareAbort state.
    pub(super) fn send_all_markers(&self, id: &ByteString, out: &mut Out) {
        if let Some(progress) = self.ids.get(id).and_then(|entry| entry.markers.as_ref()) {
            self.send_markers(id, progress.sent.iter().cloned().collect(), out);
        }
    }

    fn send_markers(&self, id: &ByteString, partitions: Vec<TopicPartition>, out: &mut Out) {
        let Some(entry) = self.ids.get(id) else { return };
        let Some(progress) = &entry.markers else { return };
        let markers = markers(progress.id, id, &entry.txn, partitions);
        out.actions.push(TransactionCoordinatorAction::WriteMarkers(markers));
    }

    fn complete(&mut self, id: &ByteString, now: Now, out: &mut Out) {
        let Some(entry) = self.ids.get(id) else { return };
        let complete = entry.txn.complete(now.wall);
        self.write(id, &complete, out);
    }
}

/// Builds the markers of a prepared transaction for the given partitions.
pub(super) fn markers(
    markers_id: MarkersId,
    id: &ByteString,
    txn: &Transaction,
    partitions: Vec<TopicPartition>,
) -> Markers {
    Markers {
        id: markers_id,
        transactional_id: detach(id),
        producer_id: txn.producer_id,
        producer_epoch: txn.epoch,
        commit: txn.state.prepared() == Some(true),
        transaction_version: txn.client_version,
        partitions,
    }
}
