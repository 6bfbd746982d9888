//! A model of the data partitions, which tracks open transactions and their markers.

use std::collections::BTreeMap;

use ottla_coordinator::{MarkerOutcome, Markers, TopicPartition};
use ottla_protocol::ErrorCode;

/// Identifies one transaction that a simulated client started.
pub(super) type Attempt = usize;

/// The producer state of all partitions, and each transaction's outcome in each partition.
#[derive(Debug, Default)]
pub(super) struct Data {
    producers: BTreeMap<(TopicPartition, i64), Producer>,
    /// The marker that ended each transaction in each partition: `true` for commit.
    pub(super) results: BTreeMap<(Attempt, TopicPartition), bool>,
}

/// One producer's state in one partition.
#[derive(Debug)]
struct Producer {
    epoch: i16,
    coordinator_epoch: i32,
    /// The producer's open transaction in this partition.
    open: Option<Attempt>,
    /// The transaction whose first write to this partition is being verified.
    guard: Option<Attempt>,
}

impl Default for Producer {
    fn default() -> Self {
        Self { epoch: -1, coordinator_epoch: -1, open: None, guard: None }
    }
}

impl Data {
    fn producer(&mut self, partition: &TopicPartition, id: i64) -> &mut Producer {
        self.producers.entry((partition.clone(), id)).or_default()
    }

    /// Sets the verification guard for a write, before the coordinator verifies the partition.
    pub(super) fn guard(&mut self, partition: &TopicPartition, id: i64, attempt: Attempt) {
        self.producer(partition, id).guard = Some(attempt);
    }

    /// Appends a verified write. Returns `false` if it is rejected, as after an intervening marker.
    pub(super) fn append(
        &mut self,
        partition: &TopicPartition,
        (id, epoch): (i64, i16),
        attempt: Attempt,
    ) -> bool {
        let producer = self.producer(partition, id);
        let expected = producer.open.is_none_or(|open| open == attempt);
        if producer.guard.take() != Some(attempt) || epoch < producer.epoch || !expected {
            return false;
        }
        producer.epoch = epoch;
        producer.open = Some(attempt);
        true
    }

    /// Applies a transaction marker to one partition.
    pub(super) fn mark(&mut self, markers: &Markers, partition: &TopicPartition) -> MarkerOutcome {
        let producer = self.producer(partition, markers.producer_id.0);
        let (epoch, old) = (markers.producer_epoch.0, producer.epoch);
        if markers.coordinator_epoch().0 < producer.coordinator_epoch {
            return MarkerOutcome::Failed(ErrorCode::TransactionCoordinatorFenced);
        }
        // With KIP-890, a marker that does not bump the epoch belongs to an earlier transaction.
        let is_retry = markers.transaction_version >= 2 && epoch == old && producer.open.is_none();
        let late = markers.transaction_version >= 2 && epoch <= old && !is_retry;
        if epoch < old || late {
            return MarkerOutcome::Failed(ErrorCode::InvalidProducerEpoch);
        }
        producer.epoch = epoch;
        producer.coordinator_epoch = markers.coordinator_epoch().0;
        producer.guard = None;
        if let Some(attempt) = producer.open.take() {
            let before = self.results.insert((attempt, partition.clone()), markers.commit);
            assert_eq!(before, None, "attempt {attempt} is ended twice in {partition:?}");
        }
        MarkerOutcome::Written
    }

    /// Returns the transactions that are still open in any partition.
    pub(super) fn open(&self) -> Vec<Attempt> {
        self.producers.values().filter_map(|producer| producer.open).collect()
    }
}
