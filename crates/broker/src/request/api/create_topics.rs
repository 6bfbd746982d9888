//! CreateTopics (KIP-4, 464, 525).

use std::collections::BTreeSet;

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::create_topics_response::CreatableTopicResult;
use ottla_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use ottla_security::Resource;

use super::{Handler, Operation, Reply, Rule, forward};
use crate::request::context::Context;
use crate::security::NOT_AUTHORIZED;

/// The CreateTopics API.
pub(super) struct CreateTopics;

impl Handler for CreateTopics {
    type Request = CreateTopicsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 2..=7;
    const RULE: Rule = Rule::EachTopic(Operation::Create);

    fn handle(ctx: &Context<'_>, mut request: CreateTopicsRequest) -> Reply<CreateTopicsResponse> {
        if ctx.version() < 4 {
            // Before KIP-464 the answer has no place for what the defaults came to; they hold all
            // the same, as in Kafka.
            request.validate_only &= ctx.version() >= 1;
        }
        let mut refused = Vec::new();
        if !ctx.may_see(Operation::Create, Resource::Cluster) {
            request.topics.retain(|topic| {
                let checked = ctx.check(Operation::Create, Resource::Topic(&topic.name));
                refused.extend(checked.err().map(|error| CreatableTopicResult {
                    error_message: Some(NOT_AUTHORIZED.into()),
                    ..failed(topic.name.clone(), error)
                }));
                checked.is_ok()
            });
        }
        let answer = |mut topics: Vec<_>, refused| {
            topics.extend(refused);
            CreateTopicsResponse { topics, ..CreateTopicsResponse::default() }
        };
        if request.topics.is_empty() {
            return Reply::Now(answer(Vec::new(), refused));
        }
        let names: Vec<_> = request.topics.iter().map(|topic| topic.name.clone()).collect();
        // Who may not see a topic's settings is not told what it was made with.
        let sees =
            |name: &&ByteString| ctx.may_see(Operation::DescribeConfigs, Resource::Topic(name));
        let seen: BTreeSet<_> = names.iter().filter(sees).cloned().collect();
        let timeout_ms = request.timeout_ms;
        forward::forward_then(ctx, request, timeout_ms, move |result| match result {
            Ok(CreateTopicsResponse { mut topics, throttle_time_ms, .. }) => {
                let is_hidden = |topic: &&mut CreatableTopicResult| {
                    topic.error_code == 0 && !seen.contains(&topic.name)
                };
                topics.iter_mut().filter(is_hidden).for_each(hide_settings);
                CreateTopicsResponse { throttle_time_ms, ..answer(topics, refused) }
            }
            Err(error) => {
                answer(names.into_iter().map(|name| failed(name, error)).collect(), refused)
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

fn hide_settings(topic: &mut CreatableTopicResult) {
    topic.topic_config_error_code = ErrorCode::TopicAuthorizationFailed.code();
    topic.num_partitions = -1;
    topic.replication_factor = -1;
    topic.configs = Some(Vec::new());
}
