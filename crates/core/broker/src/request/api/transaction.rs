//! Helpers of the transaction APIs: submit commands to coordinator shards, and allocate producer ids.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytestring::ByteString;
use ottla_coordinator::{AddPartitions, TransactionOperation, TransactionResponse};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{Monotonic, ProducerId};
use ottla_runtime::wait::Promise;
use ottla_security::Resource;

use super::gather::gather;
use super::{Operation, Reply, Wait};
use crate::clients::transaction_connections::{NewestConnections, ProducerInstance};
use crate::coordinator::transaction::TRANSACTIONS_TOPIC;
use crate::observability::health::quoted;
use crate::request::context::Context;

/// The timeout for getting a block of producer ids from the controller. The client retries afterwards.
pub(super) const PRODUCER_ID_WAIT_MS: i32 = 10_000;

/// The partition of `__transaction_state` that owns a transactional id.
///
/// # Errors
/// NOT_COORDINATOR if the topic does not exist; the client then sends FindCoordinator, which creates it.
pub(super) fn shard_of(ctx: &Context<'_>, transactional_id: &str) -> Result<i32, ErrorCode> {
    ctx.coordinators
        .shard_of(&ctx.image, TRANSACTIONS_TOPIC, transactional_id)
        .ok_or(ErrorCode::NotCoordinator)
}

/// Submits a command to the transactional id's shard; NOT_COORDINATOR if `__transaction_state` is missing.
pub(super) fn submit(
    ctx: &Context<'_>,
    transactional_id: &str,
    command: TransactionOperation,
) -> Arc<Promise<TransactionResponse>> {
    match shard_of(ctx, transactional_id) {
        Ok(index) => ctx.submit_to(ctx.coordinators.transactions(), index, command),
        Err(error) => Promise::completed(command.refuse(error)),
    }
}

/// Records the connection on which an authorized client adds partitions, so that a late EndTxn can be recognized.
pub(super) fn record_connection(ctx: &Context<'_>, add: &AddPartitions) {
    let producer = ProducerInstance { id: add.producer_id, epoch: add.producer_epoch };
    let connections = &ctx.transaction_connections.to_transaction_coordinator;
    connections.record(&add.transactional_id, producer, ctx.connection);
}

/// Records the connection of an authorized request. Fails with the reason to close that connection if the producer has
/// already continued on a newer one.
pub(super) fn check_not_late(
    ctx: &Context<'_>,
    connections: &NewestConnections,
    transactional_id: &str,
    producer: ProducerInstance,
) -> Result<(), String> {
    connections.record(transactional_id, producer, ctx.connection);
    let correlation_id = ctx.request.correlation_id;
    if !connections.is_superseded(transactional_id, producer, ctx.connection, correlation_id) {
        return Ok(());
    }
    let api = ctx.request.row.name();
    Err(format!(
        "rejected a late {api}, which its producer sent before it reconnected; the transactional id is {}",
        quoted(transactional_id)
    ))
}

/// Like [`submit`], but first checks Write on the transactional id.
fn submit_authorized(
    ctx: &Context<'_>,
    transactional_id: &str,
    command: TransactionOperation,
) -> Arc<Promise<TransactionResponse>> {
    match ctx.check(Operation::Write, Resource::TransactionalId(transactional_id)) {
        Ok(()) => submit(ctx, transactional_id, command),
        Err(error) => Promise::completed(command.refuse(error)),
    }
}

/// Checks Write on the transactional id, submits a command and waits. `extract` unwraps the response; it
/// returns `None` only if the coordinator responded with the wrong variant.
pub(super) fn call<R: Default + Send + 'static>(
    ctx: &Context<'_>,
    transactional_id: &str,
    command: TransactionOperation,
    extract: impl FnOnce(TransactionResponse) -> Option<R> + Send + 'static,
) -> Reply<R> {
    let promise = submit_authorized(ctx, transactional_id, command);
    gather(ctx, vec![promise], move |responses| {
        responses.into_iter().next().and_then(extract).unwrap_or_default()
    })
}

/// Submits one command per shard with that shard's ids; NOT_COORDINATOR if `__transaction_state` is missing.
pub(super) fn submit_each(
    ctx: &Context<'_>,
    ids: Vec<ByteString>,
    command: fn(Vec<ByteString>) -> TransactionOperation,
) -> Vec<Arc<Promise<TransactionResponse>>> {
    let mut by_shard: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for id in ids {
        by_shard.entry(shard_of(ctx, &id).ok()).or_default().push(id);
    }
    let submit = |(shard, ids)| match shard {
        Some(index) => ctx.submit_to(ctx.coordinators.transactions(), index, command(ids)),
        None => Promise::completed(command(ids).refuse(ErrorCode::NotCoordinator)),
    };
    by_shard.into_iter().map(submit).collect()
}

/// Like [`call`], for a command that may need a new producer id. Submits `command(None)` first. If the
/// coordinator responds that it needs an id, allocates one and submits `command(Some(id))`.
pub(super) fn call_with_producer_id<R: Send + 'static>(
    ctx: &Context<'_>,
    transactional_id: ByteString,
    command: impl Fn(Option<ProducerId>) -> TransactionOperation + Send + 'static,
    extract: fn(TransactionResponse) -> R,
) -> Reply<R> {
    let step = Step::InFlight(submit_authorized(ctx, &transactional_id, command(None)));
    let command = Box::new(command);
    let wait = ProducerIdCall { transactional_id, command, extract, step };
    let expired = false;
    Reply::now_or_wait(ctx, wait, expired)
}

struct ProducerIdCall<R> {
    transactional_id: ByteString,
    command: Box<dyn Fn(Option<ProducerId>) -> TransactionOperation + Send>,
    extract: fn(TransactionResponse) -> R,
    step: Step,
}

enum Step {
    /// Waiting for the shard's response.
    InFlight(Arc<Promise<TransactionResponse>>),
    /// Waiting for a producer id, until this deadline.
    AllocatingId(Monotonic),
}

impl<R: Send> Wait<R> for ProducerIdCall<R> {
    fn poll(&mut self, ctx: &Context<'_>, _expired: bool) -> Option<R> {
        loop {
            match &self.step {
                Step::InFlight(promise) => match promise.take(ctx.waiter)? {
                    TransactionResponse::NeedProducerId => {
                        self.step = Step::AllocatingId(ctx.deadline(PRODUCER_ID_WAIT_MS));
                    }
                    response => return Some((self.extract)(response)),
                },
                Step::AllocatingId(deadline) => {
                    let failed = match ctx.next_producer_id() {
                        Ok(Some(id)) => {
                            let command = (self.command)(Some(id));
                            self.step =
                                Step::InFlight(submit(ctx, &self.transactional_id, command));
                            continue;
                        }
                        Ok(None) => ctx.now.monotonic >= *deadline,
                        Err(_) => true,
                    };
                    return failed.then(|| {
                        let command = (self.command)(None);
                        (self.extract)(command.refuse(ErrorCode::CoordinatorLoadInProgress))
                    });
                }
            }
        }
    }

    fn deadline(&self) -> Monotonic {
        match self.step {
            Step::InFlight(_) => Monotonic::NEVER,
            Step::AllocatingId(deadline) => deadline,
        }
    }
}
