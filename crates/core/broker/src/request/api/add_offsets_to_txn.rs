//! AddOffsetsToTxn (KIP-98): adds a group's `__consumer_offsets` partition to a transaction.

use ottla_coordinator::{AddPartitions, TopicPartition, TransactionOperation, TransactionResponse};
use ottla_protocol::ids::{ProducerEpoch, ProducerId};
use ottla_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule, error_response, first_use, group, transaction};
use crate::coordinator::group::OFFSETS_TOPIC;
use crate::request::context::Context;

pub(super) struct AddOffsetsToTxn;

impl ApiHandler for AddOffsetsToTxn {
    type Request = AddOffsetsToTxnRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=4;
    const RULE: Rule = Rule::TransactionalId(Operation::Write); // Also requires Read on the group.

    fn handle(
        ctx: &Context<'_>,
        request: AddOffsetsToTxnRequest,
    ) -> Reply<AddOffsetsToTxnResponse> {
        let checked = ctx
            .check(Operation::Write, Resource::TransactionalId(&request.transactional_id))
            .and_then(|()| ctx.check(Operation::Read, Resource::Group(&request.group_id)));
        if let Err(error) = checked {
            return Reply::Now(error_response(error));
        }
        // Create the topic here: a producer sends FindCoordinator only after this request succeeds.
        first_use::await_topic(ctx, OFFSETS_TOPIC, move |ctx| add_offsets(ctx, &request))
    }
}

fn add_offsets(
    ctx: &Context<'_>,
    request: &AddOffsetsToTxnRequest,
) -> Reply<AddOffsetsToTxnResponse> {
    let partition = match group::shard_of(ctx, &request.group_id) {
        Ok(partition) => partition,
        Err(error) => return Reply::Now(error_response(error)),
    };
    let add = AddPartitions {
        transactional_id: request.transactional_id.clone(),
        producer_id: ProducerId(request.producer_id),
        producer_epoch: ProducerEpoch(request.producer_epoch),
        partitions: vec![TopicPartition { topic: OFFSETS_TOPIC.into(), partition }],
    };
    transaction::record_connection(ctx, &add);
    let command = TransactionOperation::AddPartitions { add, batched: false };
    transaction::call(ctx, &request.transactional_id, command, |response| match response {
        TransactionResponse::AddPartitions(error) => Some(error_response(error)),
        _ => None,
    })
}
