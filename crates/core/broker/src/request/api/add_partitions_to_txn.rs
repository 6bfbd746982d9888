//! AddPartitionsToTxn (KIP-98, 890): below version 4, a client adds partitions to its transaction. From
//! version 4, a broker adds or verifies partitions for several transactions at once.

use std::sync::Arc;

use ottla_coordinator::{AddPartitions, TopicPartition, TransactionOperation, TransactionResponse};
use ottla_metadata::names::is_internal_topic;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{PartitionIndex, ProducerEpoch, ProducerId};
use ottla_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use ottla_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use ottla_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use ottla_protocol::mirror::WRONG_STATE;
use ottla_runtime::wait::Promise;
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule, error_response, gather, transaction};
use crate::request::context::Context;

/// The first version that only brokers send, with several transactions per request.
const BATCHED_FROM: i16 = 4;

pub(super) struct AddPartitionsToTxn;

impl ApiHandler for AddPartitionsToTxn {
    type Request = AddPartitionsToTxnRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=5;
    const RULE: Rule = Rule::TransactionalId(Operation::Write);

    fn handle(
        ctx: &Context<'_>,
        request: AddPartitionsToTxnRequest,
    ) -> Reply<AddPartitionsToTxnResponse> {
        let batched = ctx.version() >= BATCHED_FROM;
        if batched && let Err(error) = ctx.check(Operation::ClusterAction, Resource::Cluster) {
            return Reply::Now(error_response(error));
        }
        let transactions = if batched {
            request.transactions
        } else {
            vec![AddPartitionsToTxnTransaction {
                transactional_id: request.v3_and_below_transactional_id,
                producer_id: request.v3_and_below_producer_id,
                producer_epoch: request.v3_and_below_producer_epoch,
                topics: request.v3_and_below_topics,
                ..AddPartitionsToTxnTransaction::default()
            }]
        };
        let promises = transactions.iter().map(|txn| submit(ctx, txn)).collect();
        gather::gather(ctx, promises, move |responses| {
            let results = transactions.iter().zip(&responses).map(|(txn, response)| {
                AddPartitionsToTxnResult {
                    transactional_id: txn.transactional_id.clone(),
                    topic_results: results(&txn.topics, response),
                    ..AddPartitionsToTxnResult::default()
                }
            });
            let mut response = AddPartitionsToTxnResponse::default();
            if batched {
                response.results_by_transaction = results.collect();
            } else {
                let topics = results.flat_map(|result| result.topic_results);
                response.results_by_topic_v3_and_below = topics.collect();
            }
            response
        })
    }
}

fn submit(
    ctx: &Context<'_>,
    transaction: &AddPartitionsToTxnTransaction,
) -> Arc<Promise<TransactionResponse>> {
    let id = transaction.transactional_id.clone();
    if ctx.version() < BATCHED_FROM
        && let Err(error) = ctx.check(Operation::Write, Resource::TransactionalId(&id))
    {
        return Promise::completed(TransactionResponse::AddPartitions(error));
    }
    let partitions = partitions(&transaction.topics);
    if let Some(errors) = validate_partitions(ctx, &partitions) {
        return Promise::completed(TransactionResponse::VerifyPartitions(errors));
    }
    let add = AddPartitions {
        transactional_id: id.clone(),
        producer_id: ProducerId(transaction.producer_id),
        producer_epoch: ProducerEpoch(transaction.producer_epoch),
        partitions,
    };
    if ctx.version() < BATCHED_FROM {
        transaction::record_connection(ctx, &add);
    }
    let command = if transaction.verify_only {
        TransactionOperation::VerifyPartitions(add)
    } else {
        TransactionOperation::AddPartitions { add, batched: ctx.version() >= BATCHED_FROM }
    };
    transaction::submit(ctx, &id, command)
}

fn partitions(topics: &[AddPartitionsToTxnTopic]) -> Vec<TopicPartition> {
    let entries = topics.iter().flat_map(|topic| {
        let to_partition = |&partition| TopicPartition { topic: topic.name.clone(), partition };
        topic.partitions.iter().map(to_partition)
    });
    entries.collect()
}

/// Returns `None` if all partitions exist, are writable and, in a client's request, are authorized and not internal.
/// Otherwise returns an error for each partition, with OPERATION_NOT_ATTEMPTED for the valid ones.
fn validate_partitions(
    ctx: &Context<'_>,
    partitions: &[TopicPartition],
) -> Option<Vec<(TopicPartition, ErrorCode)>> {
    let error = |partition: &TopicPartition| {
        let topic = ctx.image.topic(&partition.topic);
        let is_from_client = ctx.version() < BATCHED_FROM;
        let is_denied = || {
            is_internal_topic(&partition.topic)
                || !ctx.authorize(Operation::Write, Resource::Topic(&partition.topic))
        };
        if is_from_client && is_denied() {
            ErrorCode::TopicAuthorizationFailed
        } else if topic.and_then(|t| t.partition(PartitionIndex(partition.partition))).is_none() {
            ErrorCode::UnknownTopicOrPartition
        } else if ottla_metadata::mirror::state(&ctx.image, &partition.topic).is_some() {
            WRONG_STATE
        } else {
            ErrorCode::OperationNotAttempted
        }
    };
    let errors: Vec<_> =
        partitions.iter().map(|partition| (partition.clone(), error(partition))).collect();
    let are_valid = errors.iter().all(|(_, error)| *error == ErrorCode::OperationNotAttempted);
    (!are_valid).then_some(errors)
}

fn results(
    topics: &[AddPartitionsToTxnTopic],
    response: &TransactionResponse,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let (default_error, entries) = match response {
        TransactionResponse::AddPartitions(error) => (*error, &[][..]),
        // The results are in the order of the request's partitions.
        TransactionResponse::VerifyPartitions(results) => {
            (ErrorCode::UnknownServerError, &**results)
        }
        _ => (ErrorCode::UnknownServerError, &[][..]),
    };
    let mut entries = entries.iter();
    let topics = topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|&index| AddPartitionsToTxnPartitionResult {
            partition_index: index,
            partition_error_code: entries.next().map_or(default_error, |(_, error)| *error).code(),
            ..AddPartitionsToTxnPartitionResult::default()
        });
        AddPartitionsToTxnTopicResult {
            name: topic.name.clone(),
            results_by_partition: partitions.collect(),
            ..AddPartitionsToTxnTopicResult::default()
        }
    });
    topics.collect()
}
