//! The producers of a busy run. They write at a fixed rate, and pause only while five batches are unacknowledged.

use ottla_protocol::ErrorCode;
use ottla_testkit::Rng;

use super::{Batch, ErrorAction, Producer, Queue, renumber};
use crate::checkers::compacted_retry::RejectedRetry;
use crate::clients::Context;
use crate::clients::router::Router;
use crate::model::{BrokerNumber, PartitionId};
use crate::mutation::ClusterMutation;

/// The client library whose reaction to OUT_OF_ORDER_SEQUENCE_NUMBER a producer imitates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Library {
    /// Retries a batch that follows a failed one.
    Java,
    /// Awaits all responses, bumps its epoch, and sends the unacknowledged batches of all partitions with new
    /// sequence numbers. That duplicates those that a broker has appended.
    Librdkafka,
}

pub(super) struct Steady {
    library: Library,
    interval: u64,
    round: u64,
    is_bumping_epoch: bool,
}

impl Producer {
    /// Creates an idempotent producer that sends a round of batches every `interval` microseconds.
    pub(crate) fn steady(
        library: Library,
        interval: u64,
        router: Router,
        mutation: ClusterMutation,
        rng: &mut Rng,
    ) -> Self {
        let steady = Some(Steady { library, interval, round: 0, is_bumping_epoch: false });
        Self { steady, idempotent: true, ..Self::new(10 + library as usize, router, mutation, rng) }
    }

    pub(super) fn on_steady_timer(&mut self, cx: &mut Context<'_>) {
        let (Some(steady), Some(load)) = (&mut self.steady, cx.load) else { return };
        cx.set_timer(steady.interval, steady.interval);
        steady.round += 1;
        if steady.is_bumping_epoch && !self.requests.is_empty() {
            return;
        }
        let round = steady.round;
        if std::mem::take(&mut steady.is_bumping_epoch) {
            self.bump_epoch(cx);
        }
        if self.identity.is_none() {
            return self.initialize(cx);
        }
        for partition_id in self.router.partitions(cx.model) {
            let topic = load.competitor(&self.router.topic(cx.model, partition_id));
            if !cx.model.stopping && topic.is_none_or(|topic| round % topic.period == 0) {
                self.fill(cx, partition_id, topic.map_or(0, |topic| topic.padding as usize));
            }
        }
        self.send_pending(cx);
    }

    /// Returns librdkafka's reaction to an error, where it differs from Java's.
    pub(super) fn librdkafka_action(
        &mut self,
        cx: &mut Context<'_>,
        broker: BrokerNumber,
        partition_id: PartitionId,
        position: usize,
        code: i16,
    ) -> Option<ErrorAction> {
        self.steady.as_ref().filter(|it| it.library == Library::Librdkafka)?;
        if code != ErrorCode::OutOfOrderSequenceNumber.code() {
            return None;
        }
        let batches = &self.queues[&partition_id].batches;
        if !cx.model.keeps_batch(partition_id, batches[0].offset_min) {
            return Some(ErrorAction::Renew);
        }
        let batch = &batches[position];
        if self.is_compacted_retry(cx, broker, partition_id, batch) {
            cx.model.coverage.compacted_retries += 1;
            // librdkafka would now duplicate the records. Dropping them keeps the check of duplicates strict.
            return Some(ErrorAction::Renew);
        }
        if position == 0 {
            self.check_out_of_order(cx, broker, partition_id, batch);
        }
        self.steady.as_mut()?.is_bumping_epoch = true;
        Some(ErrorAction::Retry)
    }

    pub(super) fn is_compacted_retry(
        &self,
        cx: &Context<'_>,
        broker: BrokerNumber,
        partition_id: PartitionId,
        batch: &Batch,
    ) -> bool {
        let Some(identity) = self.identity else { return false };
        let retry = RejectedRetry {
            batch: identity.at(batch.sequence),
            first_sent_at: batch.first_sent_at,
            copied_at: cx.model.copied_at.get(&(broker, partition_id)).copied(),
        };
        let topic = self.router.topic(cx.model, partition_id);
        batch.tries > 1
            && cx.model.cleanup(partition_id).compacts()
            && retry.is_excused(&(cx.stored_batches)(broker, &topic, partition_id.1))
    }

    fn bump_epoch(&mut self, cx: &mut Context<'_>) {
        let Some(identity) = &mut self.identity else { return };
        identity.epoch += 1;
        for Queue { batches, next_sequence, .. } in self.queues.values_mut() {
            *next_sequence = 0;
            batches.retain(|batch| !batch.is_implied);
            batches
                .iter_mut()
                .for_each(|batch| renumber(batch, self.identity, next_sequence, cx.wall));
        }
    }
}
