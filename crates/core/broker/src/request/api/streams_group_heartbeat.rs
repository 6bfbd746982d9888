//! StreamsGroupHeartbeat (KIP-1071): members join, stay in and leave a streams group. Missing
//! internal topics are created if the client is authorized to create them.

use ottla_config::{StreamsClientConfig, keys};
use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_metadata::ConfigResource;
use ottla_metadata::features::STREAMS_VERSION;
use ottla_metadata::names::{is_internal_topic, validate_topic_name};
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::messages::streams_group_heartbeat_request::Topology;
use ottla_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use ottla_protocol::{ByteString, ErrorCode};
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule, group};
use crate::observability::health::NodeCause;
use crate::request::context::Context;

/// The status code for a topology whose internal topics are missing.
const MISSING_INTERNAL_TOPICS: i8 = 3;

pub(super) struct StreamsGroupHeartbeat;

impl ApiHandler for StreamsGroupHeartbeat {
    type Request = StreamsGroupHeartbeatRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const RULE: Rule = Rule::Group(Operation::Read);

    fn handle(
        ctx: &Context<'_>,
        request: StreamsGroupHeartbeatRequest,
    ) -> Reply<StreamsGroupHeartbeatResponse> {
        if is_disabled(ctx) {
            return reject(ErrorCode::UnsupportedVersion, None);
        }
        if let Err(error) = ctx.check(Operation::Read, Resource::Group(&request.group_id)) {
            return reject(error, None);
        }
        for name in request.topology.iter().flat_map(names) {
            if validate_topic_name(name).is_err() || is_internal_topic(name) {
                let message = format!("Topic {name:.300} has an invalid name or is internal.");
                return reject(ErrorCode::StreamsInvalidTopology, Some(message.into()));
            }
            if let Err(error) = ctx.check(Operation::Describe, Resource::Topic(name)) {
                return reject(error, None);
            }
        }
        let group_id = request.group_id.clone();
        let command = GroupOperation::StreamsGroupHeartbeat(Box::new(request));
        let promise = group::submit(ctx, &group_id, command);
        group::gather_with(ctx, vec![promise], move |ctx, responses| {
            match responses.into_iter().next() {
                Some(GroupResponse::StreamsGroupHeartbeat(mut response, missing)) => {
                    create(ctx, missing, &mut response);
                    if response.error_code == 0 && response.member_epoch >= 0 {
                        add_client_settings(ctx, &group_id, &mut response);
                    }
                    response
                }
                _ => StreamsGroupHeartbeatResponse::default(),
            }
        })
    }
}

/// Whether a setting or the feature level disables streams groups.
pub(super) fn is_disabled(ctx: &Context<'_>) -> bool {
    let config = ctx.cache.config();
    let protocols = config.get(keys::GROUP_COORDINATOR_REBALANCE_PROTOCOLS);
    !protocols.iter().any(|protocol| protocol == "streams")
        || ctx.image.feature(STREAMS_VERSION) == 0
}

/// Adds the group's settings that only its members use.
fn add_client_settings(
    ctx: &Context<'_>,
    group: &str,
    response: &mut StreamsGroupHeartbeatResponse,
) {
    let overrides = ctx.image.config(&ConfigResource::group(group));
    let settings =
        StreamsClientConfig::new(overrides.unwrap_or(&Default::default()), &ctx.cache.config());
    response.task_offset_interval_ms = settings.task_offset_interval_ms;
    response.acceptable_recovery_lag = settings.acceptable_recovery_lag;
}

/// The names of all topics in a topology.
fn names(topology: &Topology) -> impl Iterator<Item = &ByteString> {
    topology.subtopologies.iter().flat_map(|sub| {
        let internal = sub.repartition_source_topics.iter().chain(&sub.state_changelog_topics);
        let named = sub.source_topics.iter().chain(&sub.repartition_sink_topics);
        named.chain(internal.map(|topic| &topic.name))
    })
}

/// Starts creating the missing internal topics without waiting. A later heartbeat finds them, or reports why their
/// creation failed.
fn create(
    ctx: &Context<'_>,
    missing: Vec<CreatableTopic>,
    response: &mut StreamsGroupHeartbeatResponse,
) {
    if missing.is_empty() {
        return;
    }
    let may_all = ctx.authorize_quietly(Operation::Create, Resource::Cluster);
    let may = |topic: &CreatableTopic| {
        may_all || ctx.authorize_quietly(Operation::Create, Resource::Topic(&topic.name))
    };
    let problem = if missing.iter().all(may) {
        let failure = missing
            .iter()
            .find_map(|topic| ctx.health.message(NodeCause::TopicCreation, &topic.name));
        ctx.create_for_streams(missing);
        let Some(failure) = failure else { return };
        failure
    } else {
        "the client is not authorized to create them".to_owned()
    };
    let status = response.status.iter_mut().flatten();
    for status in status.filter(|status| status.status_code == MISSING_INTERNAL_TOPICS) {
        let detail = &status.status_detail;
        status.status_detail = format!("{detail}; {problem}.").into();
    }
}

fn reject(error: ErrorCode, message: Option<ByteString>) -> Reply<StreamsGroupHeartbeatResponse> {
    Reply::Now(StreamsGroupHeartbeatResponse {
        error_code: error.code(),
        error_message: message,
        status: Some(Vec::new()),
        ..Default::default()
    })
}
