//! CreateTopics (KIP-4, 464, 525): authorizes each topic and has the controller create it.

use std::collections::BTreeSet;

use bytestring::ByteString;
use ottla_metadata::RestoredTopic;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::create_topics_response::CreatableTopicResult;
use ottla_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use ottla_security::Resource;

use super::{Handler, Operation, Reply, Rule, forward};
use crate::request::context::Context;
use crate::security::NOT_AUTHORIZED;

pub(super) struct CreateTopics;

impl Handler for CreateTopics {
    type Request = CreateTopicsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 2..=7;
    const RULE: Rule = Rule::EachTopic(Operation::Create);

    fn handle(ctx: &Context<'_>, mut request: CreateTopicsRequest) -> Reply<CreateTopicsResponse> {
        // As in Kafka, every version accepts -1 for the default partition and replica counts (KIP-464).
        let mut denied = Vec::new();
        if !ctx.authorize_quietly(Operation::Create, Resource::Cluster) {
            request.topics.retain(|topic| {
                let checked = ctx.check(Operation::Create, Resource::Topic(&topic.name));
                denied.extend(checked.err().map(|error| CreatableTopicResult {
                    error_message: Some(NOT_AUTHORIZED.into()),
                    ..failed(topic.name.clone(), error)
                }));
                checked.is_ok()
            });
        }
        // A restore chooses the topic id, which grants access to remote segments, and advances the producer ids.
        request.topics.retain(|topic| {
            let error = RestoredTopic::read(topic)
                .and_then(|_| ctx.check(Operation::Alter, Resource::Cluster).err());
            denied.extend(error.map(|error| failed(topic.name.clone(), error)));
            error.is_none()
        });
        let response = |mut topics: Vec<_>, denied| {
            topics.extend(denied);
            CreateTopicsResponse { topics, ..CreateTopicsResponse::default() }
        };
        if request.topics.is_empty() {
            return Reply::Now(response(Vec::new(), denied));
        }
        let names: Vec<_> = request.topics.iter().map(|topic| topic.name.clone()).collect();
        // The response includes a topic's configuration only if the client has DescribeConfigs on it.
        let is_describable = |name: &&ByteString| {
            ctx.authorize_quietly(Operation::DescribeConfigs, Resource::Topic(name))
        };
        let describable: BTreeSet<_> = names.iter().filter(is_describable).cloned().collect();
        let timeout_ms = request.timeout_ms;
        forward::forward_then(ctx, request, timeout_ms, move |result| match result {
            Ok(CreateTopicsResponse { mut topics, throttle_time_ms, .. }) => {
                let is_hidden = |topic: &&mut CreatableTopicResult| {
                    topic.error_code == 0 && !describable.contains(&topic.name)
                };
                topics.iter_mut().filter(is_hidden).for_each(hide_configs);
                CreateTopicsResponse { throttle_time_ms, ..response(topics, denied) }
            }
            Err(error) => {
                response(names.into_iter().map(|name| failed(name, error)).collect(), denied)
            }
        })
    }
}

fn failed(name: ByteString, error: ErrorCode) -> CreatableTopicResult {
    CreatableTopicResult {
        name,
        error_code: error.code(),
        configs: Some(Vec::new()),
        ..CreatableTopicResult::default()
    }
}

fn hide_configs(topic: &mut CreatableTopicResult) {
    topic.topic_config_error_code = ErrorCode::TopicAuthorizationFailed.code();
    topic.num_partitions = -1;
    topic.replication_factor = -1;
    topic.configs = Some(Vec::new());
}
