//! Transaction verification (KIP-890). Before a transaction's first append to a partition, the coordinator
//! confirms that the client added the partition or, with `transaction.version` 2, adds it. Otherwise a late
//! batch could start a hanging transaction.
//!
//! Kafka's counterpart is `AddPartitionsToTxnManager`.

use std::sync::Arc;

use bytestring::ByteString;
use ottla_config::keys;
use ottla_coordinator::{AddPartitions, TopicPartition, TransactionOperation, TransactionResponse};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{Monotonic, ProducerEpoch, ProducerId};
use ottla_replication::partition::Partition;
use ottla_runtime::wait::Promise;
use ottla_storage::{Unverified, VerificationGuard};

use super::transaction;
use crate::coordinator::outbox::Target;
use crate::coordinator::transaction::TRANSACTIONS_TOPIC;
use crate::coordinator::transaction_rpc;
use crate::request::context::Context;

/// The transaction features of a Produce or TxnOffsetCommit version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Support {
    /// The client does not know TRANSACTION_ABORTABLE, and gets INVALID_TXN_STATE instead.
    Old,
    /// The client knows TRANSACTION_ABORTABLE.
    Abortable,
    /// The client relies on the broker to add partitions to the transaction.
    Implicit,
}

/// The transactional producer whose write is verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Writer {
    pub(super) transactional_id: ByteString,
    pub(super) producer_id: ProducerId,
    pub(super) epoch: ProducerEpoch,
    pub(super) support: Support,
}

/// A partition to verify, with the guard that its append must present.
#[derive(Clone)]
pub(super) struct Guarded {
    partition: Arc<Partition>,
    first_sequence: i32,
    pub(super) guard: VerificationGuard,
}

/// The coordinator's result for each partition.
pub(super) type VerificationResults = Vec<(Guarded, Result<(), ErrorCode>)>;

/// A verification request to the coordinator, retried for a limited time on CONCURRENT_TRANSACTIONS.
pub(super) struct Verification {
    writer: Writer,
    partitions: Vec<Guarded>,
    step: Step,
    /// The time after which CONCURRENT_TRANSACTIONS is no longer retried.
    retry_until: Monotonic,
    /// The deadline for the coordinator's response.
    deadline: Monotonic,
}

enum Step {
    InFlight(Arc<Promise<TransactionResponse>>),
    /// Waiting until this time to retry.
    Backoff(Monotonic),
}

impl Writer {
    /// Returns a verification guard for the batch at `first_sequence`; `None` if it needs no verification.
    ///
    /// # Errors
    /// The partition's error, if it rejects the batch.
    pub(super) fn guard(
        &self,
        ctx: &Context<'_>,
        partition: &Arc<Partition>,
        first_sequence: i32,
    ) -> Result<Option<Guarded>, ErrorCode> {
        let batch = Unverified {
            producer_id: self.producer_id,
            epoch: self.epoch,
            first_sequence,
            implicit: self.support == Support::Implicit,
        };
        let guard = partition.begin_verification(&batch, ctx.now);
        let guard = guard.map_err(|error| ErrorCode::from(&error))?;
        let partition = Arc::clone(partition);
        Ok(guard.map(|guard| Guarded { partition, first_sequence, guard }))
    }
}

impl Verification {
    /// Sends the verification request to the coordinator. If `retries` is true, CONCURRENT_TRANSACTIONS is
    /// retried: that error lasts only until the previous transaction's markers are written.
    pub(super) fn begin(
        ctx: &Context<'_>,
        writer: Writer,
        partitions: Vec<Guarded>,
        retries: bool,
    ) -> Self {
        let config = ctx.cache.config();
        let request_ms = config.get(keys::REQUEST_TIMEOUT_MS);
        let retry_ms = config.get(keys::ADD_PARTITIONS_TO_TXN_RETRY_BACKOFF_MAX_MS).min(request_ms);
        let step = Step::InFlight(send(ctx, &writer, &partitions));
        let retry_until = if retries { ctx.deadline(retry_ms) } else { ctx.now.monotonic };
        Self { writer, partitions, step, retry_until, deadline: ctx.deadline(request_ms) }
    }

    /// The results, or `None` while the verification is in progress.
    pub(super) fn poll(&mut self, ctx: &Context<'_>) -> Option<VerificationResults> {
        let now = ctx.now.monotonic;
        loop {
            match &self.step {
                Step::Backoff(until) if now < *until => return None,
                Step::Backoff(_) => {
                    self.renew_guards(ctx);
                    self.step = Step::InFlight(send(ctx, &self.writer, &self.partitions));
                }
                Step::InFlight(promise) => {
                    let response = match promise.take(ctx.waiter) {
                        Some(response) => response,
                        None if now < self.deadline => return None,
                        None => TransactionResponse::AddPartitions(ErrorCode::NetworkException),
                    };
                    let errors = errors(response, &self.partitions);
                    let is_concurrent = errors.contains(&ErrorCode::ConcurrentTransactions);
                    if is_concurrent && now < self.retry_until {
                        let config = ctx.cache.config();
                        let backoff_ms = config.get(keys::ADD_PARTITIONS_TO_TXN_RETRY_BACKOFF_MS);
                        self.step = Step::Backoff(ctx.deadline(backoff_ms));
                        continue;
                    }
                    if now < self.deadline && self.renew_guards(ctx) {
                        self.step = Step::InFlight(send(ctx, &self.writer, &self.partitions));
                        continue;
                    }
                    let failed = errors.iter().filter(|error| **error != ErrorCode::None).count();
                    ctx.metrics.failed_verification.add(failed as u64);
                    let results = errors.into_iter().map(|error| self.translate(error));
                    return Some(self.partitions.iter().cloned().zip(results).collect());
                }
            }
        }
    }

    /// Replaces the guards that the previous transaction's marker invalidated. Returns `true` if any was
    /// replaced. The coordinator must then be asked again, because its last response covers only old guards.
    fn renew_guards(&mut self, ctx: &Context<'_>) -> bool {
        let mut renewed = false;
        for entry in &mut self.partitions {
            // Keep the old guard if the transaction is open by now, or on an error, which the append reports.
            let guarded = self.writer.guard(ctx, &entry.partition, entry.first_sequence);
            if let Ok(Some(Guarded { guard, .. })) = guarded {
                renewed |= guard != entry.guard;
                entry.guard = guard;
            }
        }
        renewed
    }

    /// The time of the next poll, unless the waiter fires earlier.
    pub(super) fn deadline(&self) -> Monotonic {
        match self.step {
            Step::InFlight(_) => self.deadline,
            Step::Backoff(until) => until,
        }
    }

    /// Translates the coordinator's error into the one that the producer expects.
    fn translate(&self, error: ErrorCode) -> Result<(), ErrorCode> {
        match error {
            ErrorCode::None => Ok(()),
            ErrorCode::ProducerFenced => Err(ErrorCode::InvalidProducerEpoch),
            // The coordinator does not know another partition of the request. Return a retriable error.
            ErrorCode::OperationNotAttempted => Err(ErrorCode::UnknownTopicOrPartition),
            // The coordinator denied this broker, not the producer.
            ErrorCode::ClusterAuthorizationFailed => Err(ErrorCode::InvalidTxnState),
            ErrorCode::TransactionAbortable if self.writer.support == Support::Old => {
                Err(ErrorCode::InvalidTxnState)
            }
            error => Err(error),
        }
    }
}

fn send(
    ctx: &Context<'_>,
    writer: &Writer,
    partitions: &[Guarded],
) -> Arc<Promise<TransactionResponse>> {
    let id = &writer.transactional_id;
    let add = AddPartitions {
        transactional_id: id.clone(),
        producer_id: writer.producer_id,
        producer_epoch: writer.epoch,
        partitions: partitions.iter().map(|entry| topic_partition(&entry.partition)).collect(),
    };
    let command = match writer.support {
        Support::Old | Support::Abortable => TransactionOperation::VerifyPartitions(add),
        Support::Implicit => TransactionOperation::AddPartitions { add, batched: true },
    };
    let index = match transaction::shard_of(ctx, id) {
        Ok(index) => index,
        Err(error) => return Promise::completed(command.refuse(error)),
    };
    let shard =
        TopicPartition { topic: ByteString::from_static(TRANSACTIONS_TOPIC), partition: index };
    match Target::find(&ctx.image, shard).filter(|target| target.leader != ctx.cache.node_id()) {
        Some(target) => transaction_rpc::verify(ctx.coordinators, target, command),
        None => ctx.submit_to(ctx.coordinators.transactions(), index, command),
    }
}

fn topic_partition(partition: &Partition) -> TopicPartition {
    let name = &partition.name;
    TopicPartition { topic: name.topic.clone(), partition: name.index.0 }
}

/// Each partition's error, in the order of `partitions`.
fn errors(response: TransactionResponse, partitions: &[Guarded]) -> Vec<ErrorCode> {
    match response {
        TransactionResponse::AddPartitions(error) => vec![error; partitions.len()],
        // The results are in request order.
        TransactionResponse::VerifyPartitions(results) if results.len() == partitions.len() => {
            results.into_iter().map(|(_, error)| error).collect()
        }
        _ => vec![ErrorCode::UnknownServerError; partitions.len()],
    }
}
