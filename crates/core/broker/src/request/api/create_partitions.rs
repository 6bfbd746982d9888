//! CreatePartitions (KIP-195): adds partitions to topics.

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use ottla_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule, controller};
use crate::request::context::Context;

pub(super) struct CreatePartitions;

impl ApiHandler for CreatePartitions {
    type Request = CreatePartitionsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=3;
    const RULE: Rule = Rule::EachTopic(Operation::Alter);

    fn handle(
        ctx: &Context<'_>,
        mut request: CreatePartitionsRequest,
    ) -> Reply<CreatePartitionsResponse> {
        let mut denied = Vec::new();
        request.topics.retain(|topic| {
            let checked = ctx
                .check(Operation::Alter, Resource::Topic(&topic.name))
                .and_then(|()| ctx.check_mirror_entry(&topic.unknown_tagged_fields));
            denied.extend(checked.err().map(|error| failed(topic.name.clone(), error)));
            checked.is_ok()
        });
        let response = |mut results: Vec<_>, denied| {
            results.extend(denied);
            CreatePartitionsResponse { results, ..CreatePartitionsResponse::default() }
        };
        if request.topics.is_empty() {
            return Reply::Now(response(Vec::new(), denied));
        }
        let names: Vec<_> = request.topics.iter().map(|topic| topic.name.clone()).collect();
        let timeout_ms = request.timeout_ms;
        controller::submit_then(ctx, request, timeout_ms, move |result| match result {
            Ok(CreatePartitionsResponse { results, throttle_time_ms, .. }) => {
                CreatePartitionsResponse { throttle_time_ms, ..response(results, denied) }
            }
            Err(error) => {
                response(names.into_iter().map(|name| failed(name, error)).collect(), denied)
            }
        })
    }
}

fn failed(name: ByteString, error: ErrorCode) -> CreatePartitionsTopicResult {
    CreatePartitionsTopicResult {
        name,
        error_code: error.code(),
        ..CreatePartitionsTopicResult::default()
    }
}
