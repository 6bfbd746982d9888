//! ShareAcknowledge (KIP-932): acknowledges records that a share group member has acquired.

use std::collections::BTreeSet;

use ottla_coordinator::Acknowledge;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use ottla_protocol::messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};

use super::share::{Acknowledgements, current_leader, member};
use super::{ApiHandler, Operation, Reply, Rule, Wait, error_response};
use crate::request::context::Context;
use crate::share::{FINAL_EPOCH, INITIAL_EPOCH, settings};

pub(super) struct ShareAcknowledge;

impl ApiHandler for ShareAcknowledge {
    type Request = ShareAcknowledgeRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=2;
    const RULE: Rule = Rule::Group(Operation::Read);

    fn handle(
        ctx: &Context<'_>,
        request: ShareAcknowledgeRequest,
    ) -> Reply<ShareAcknowledgeResponse> {
        match begin(ctx, request) {
            Err(error) => Reply::Now(error_response(error)),
            Ok(wait) => Reply::now_or_wait(ctx, wait, false),
        }
    }
}

struct PersistWait {
    acknowledged: Acknowledgements,
    lock_ms: i32,
}

fn begin(ctx: &Context<'_>, request: ShareAcknowledgeRequest) -> Result<PersistWait, ErrorCode> {
    let member = member(ctx, request.group_id.as_ref(), request.member_id.as_ref())?;
    let sessions = ctx.shares.sessions();
    let ended = match request.share_session_epoch {
        INITIAL_EPOCH => return Err(ErrorCode::InvalidShareSessionEpoch),
        FINAL_EPOCH => Some(sessions.end(&member)?),
        epoch => {
            sessions.resume(&member, epoch)?;
            None
        }
    };
    let settings = settings(ctx.cache, &member.group);
    let mut acknowledged = Acknowledgements::default();
    for topic in request.topics {
        for partition in topic.partitions {
            let batches: Vec<Acknowledge> = partition
                .acknowledgement_batches
                .into_iter()
                .map(|batch| Acknowledge {
                    first: batch.first_offset,
                    last: batch.last_offset,
                    types: batch.acknowledge_types,
                })
                .collect();
            let id = (topic.topic_id, partition.partition_index);
            acknowledged.apply(ctx, &member, id, &batches, request.is_renew_ack, &settings);
        }
    }
    if let Some(session) = ended {
        ctx.shares.release_session(&member, &session.lock(), ctx.now);
    }
    let lock_ms = settings.share_record_lock_duration_ms;
    Ok(PersistWait { acknowledged, lock_ms })
}

impl Wait<ShareAcknowledgeResponse> for PersistWait {
    fn poll(&mut self, ctx: &Context<'_>, _expired: bool) -> Option<ShareAcknowledgeResponse> {
        if !self.acknowledged.are_known(ctx) {
            return None;
        }
        let mut responses: Vec<ShareAcknowledgeTopicResponse> = Vec::new();
        let mut leaders = BTreeSet::new();
        for (topic_id, partition_index) in self.acknowledged.partitions() {
            let error = self.acknowledged.error((topic_id, partition_index));
            let mut data = PartitionData {
                partition_index,
                error_code: error.unwrap_or(ErrorCode::None).code(),
                ..Default::default()
            };
            if let Some((leader_id, leader_epoch)) =
                current_leader(ctx, (topic_id, partition_index), error)
            {
                data.current_leader =
                    LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() };
                leaders.insert(leader_id);
            }
            match responses.last_mut().filter(|last| last.topic_id == topic_id) {
                Some(last) => last.partitions.push(data),
                None => responses.push(ShareAcknowledgeTopicResponse {
                    topic_id,
                    partitions: vec![data],
                    ..Default::default()
                }),
            }
        }
        let endpoints = leaders.into_iter().filter_map(|node_id| {
            let (_, endpoint, rack) = ctx.endpoints().find(|(id, ..)| id.0 == node_id)?;
            let (host, port) = (endpoint.host.into(), endpoint.port.into());
            Some(NodeEndpoint { node_id, host, port, rack, ..Default::default() })
        });
        Some(ShareAcknowledgeResponse {
            node_endpoints: endpoints.collect(),
            acquisition_lock_timeout_ms: self.lock_ms,
            responses,
            ..Default::default()
        })
    }

    fn deadline(&self) -> Monotonic {
        // Wait without a deadline: the share coordinator applies its own timeouts.
        Monotonic::NEVER
    }
}
