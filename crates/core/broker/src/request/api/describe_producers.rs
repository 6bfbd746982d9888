//! DescribeProducers (KIP-664): lists a partition's idempotent and transactional producers.

use std::sync::Arc;

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use ottla_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse};
use ottla_replication::partition::Partition;
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule};
use crate::request::context::Context;
use crate::request::slow_disks;
use crate::security::NOT_AUTHORIZED;

pub(super) struct DescribeProducers;

impl ApiHandler for DescribeProducers {
    type Request = DescribeProducersRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::EachTopic(Operation::Read);
    const COST: usize = super::limits::UNKNOWN_COST;

    fn locked_partitions(
        ctx: &Context<'_>,
        request: &DescribeProducersRequest,
    ) -> Vec<Arc<Partition>> {
        let replicas = request.topics.iter().flat_map(|topic| {
            slow_disks::replicas_of(ctx, &topic.name, topic.partition_indexes.iter().copied())
        });
        replicas.collect()
    }

    fn handle(
        ctx: &Context<'_>,
        request: DescribeProducersRequest,
    ) -> Reply<DescribeProducersResponse> {
        let mut seen = std::collections::BTreeSet::new();
        let topics = request.topics.into_iter().map(|mut topic| {
            topic.partition_indexes.retain(|index| seen.insert((topic.name.clone(), *index)));
            let partitions = topic.partition_indexes.iter().map(|&index| {
                let mut response =
                    PartitionResponse { partition_index: index, ..PartitionResponse::default() };
                match producers(ctx, &topic.name, index) {
                    Ok(producers) => response.active_producers = producers,
                    Err(error) => {
                        response.error_code = error.code();
                        if error == ErrorCode::TopicAuthorizationFailed {
                            response.error_message = Some(NOT_AUTHORIZED.into());
                        }
                    }
                }
                response
            });
            TopicResponse {
                partitions: partitions.collect(),
                name: topic.name,
                ..TopicResponse::default()
            }
        });
        Reply::Now(DescribeProducersResponse { topics: topics.collect(), ..Default::default() })
    }
}

fn producers(ctx: &Context<'_>, topic: &str, index: i32) -> Result<Vec<ProducerState>, ErrorCode> {
    ctx.check(Operation::Read, Resource::Topic(topic))?;
    let partition = ctx.partition(topic, index)?;
    // Followers respond too, so that operators can find a hanging transaction on a specific broker.
    let states = partition.with_replica(|log, _| {
        let producers = log.producers().map(|state| ProducerState {
            producer_id: state.producer_id.0,
            producer_epoch: i32::from(state.epoch.0),
            last_sequence: state.last_sequence(),
            last_timestamp: state.last_timestamp.0,
            coordinator_epoch: state.coordinator_epoch,
            current_txn_start_offset: state.txn_first_offset.map_or(-1, |offset| offset.0),
            ..ProducerState::default()
        });
        producers.collect()
    });
    states.map_err(|error| ErrorCode::from(&error))
}
