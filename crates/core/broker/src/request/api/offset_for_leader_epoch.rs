//! OffsetForLeaderEpoch (KIP-101, 320): returns the end offset of a leader epoch in the local log.
//!
//! Kafka's counterpart is `ReplicaManager.lastOffsetForLeaderEpoch`.

use std::sync::Arc;

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::LeaderEpoch;
use ottla_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use ottla_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use ottla_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use ottla_replication::partition::Partition;
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule};
use crate::request::context::Context;
use crate::request::slow_disks;

pub(super) struct OffsetForLeaderEpoch;

impl ApiHandler for OffsetForLeaderEpoch {
    type Request = OffsetForLeaderEpochRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 2..=4;
    const RULE: Rule = Rule::EachTopic(Operation::Describe);

    fn locked_partitions(
        ctx: &Context<'_>,
        request: &OffsetForLeaderEpochRequest,
    ) -> Vec<Arc<Partition>> {
        let replicas = request.topics.iter().flat_map(|topic| {
            slow_disks::replicas_of(
                ctx,
                &topic.topic,
                topic.partitions.iter().map(|it| it.partition),
            )
        });
        replicas.collect()
    }

    fn handle(
        ctx: &Context<'_>,
        request: OffsetForLeaderEpochRequest,
    ) -> Reply<OffsetForLeaderEpochResponse> {
        let topics = request.topics.into_iter().map(|topic| OffsetForLeaderTopicResult {
            partitions: topic.partitions.iter().map(|p| end_offset(ctx, &topic.topic, p)).collect(),
            topic: topic.topic,
            ..Default::default()
        });
        Reply::Now(OffsetForLeaderEpochResponse { topics: topics.collect(), ..Default::default() })
    }
}

fn end_offset(ctx: &Context<'_>, topic: &str, query: &OffsetForLeaderPartition) -> EpochEndOffset {
    let current_epoch =
        (query.current_leader_epoch != -1).then_some(LeaderEpoch(query.current_leader_epoch));
    let is_broker = ctx.authorize_quietly(Operation::ClusterAction, Resource::Cluster);
    let checked =
        if is_broker { Ok(()) } else { ctx.check(Operation::Describe, Resource::Topic(topic)) };
    let found = checked.and_then(|()| ctx.partition(topic, query.partition));
    let found = found.and_then(|partition| {
        partition
            .end_of_epoch(current_epoch, LeaderEpoch(query.leader_epoch))
            .map_err(|error| ErrorCode::from(&error))
    });
    let mut response = EpochEndOffset { partition: query.partition, ..EpochEndOffset::default() };
    match found {
        Ok(((epoch, end), _)) => {
            response.leader_epoch = epoch.0;
            response.end_offset = end.0;
        }
        Err(error) => response.error_code = error.code(),
    }
    response
}
