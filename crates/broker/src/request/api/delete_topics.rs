//! DeleteTopics (KIP-4, 516).

use bytestring::ByteString;
use ottla_config::keys;
use ottla_protocol::messages::delete_topics_response::DeletableTopicResult;
use ottla_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_security::Resource;

use super::{Handler, Operation, Reply, Rule, forward};
use crate::request::context::Context;
use crate::security::NOT_AUTHORIZED;

/// The DeleteTopics API.
pub(super) struct DeleteTopics;

impl Handler for DeleteTopics {
    type Request = DeleteTopicsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=6;
    const RULE: Rule = Rule::EachTopic(Operation::Delete);

    fn handle(ctx: &Context<'_>, mut request: DeleteTopicsRequest) -> Reply<DeleteTopicsResponse> {
        let mut wanted: Vec<_> =
            request.topics.iter().map(|topic| (topic.name.clone(), topic.topic_id)).collect();
        wanted.extend(
            request.topic_names.iter().map(|name| (Some(name.clone()), Default::default())),
        );
        let refuse = move |error: ErrorCode| DeleteTopicsResponse {
            responses: wanted.into_iter().map(|topic| failed(topic, error)).collect(),
            ..DeleteTopicsResponse::default()
        };
        if !ctx.cache.config().get(keys::DELETE_TOPIC_ENABLE) {
            let error = if ctx.version() < 3 {
                ErrorCode::InvalidRequest
            } else {
                ErrorCode::TopicDeletionDisabled
            };
            return Reply::Now(refuse(error));
        }
        let mut denied = Vec::new();
        let mut check = |name: Option<&ByteString>, id: Uuid| {
            let checked = check(ctx, (name, id));
            denied.extend(checked.as_ref().err().cloned());
            checked.is_ok()
        };
        request.topics.retain(|topic| check(topic.name.as_ref(), topic.topic_id));
        request.topic_names.retain(|name| check(Some(name), Uuid::ZERO));
        if request.topics.is_empty() && request.topic_names.is_empty() {
            return Reply::Now(DeleteTopicsResponse { responses: denied, ..Default::default() });
        }
        let timeout_ms = request.timeout_ms;
        forward::forward_then(ctx, request, timeout_ms, move |result| {
            let mut response = result.unwrap_or_else(refuse);
            response.responses.extend(denied);
            response
        })
    }
}

fn failed((name, topic_id): (Option<ByteString>, Uuid), error: ErrorCode) -> DeletableTopicResult {
    DeletableTopicResult {
        name,
        topic_id,
        error_code: error.code(),
        ..DeletableTopicResult::default()
    }
}

/// Whether the client may delete a topic. What it may not describe has no name for it, and whether a name
/// exists is told to who may describe it; an id that does not exist is told to everybody.
fn check(
    ctx: &Context<'_>,
    (name, id): (Option<&ByteString>, Uuid),
) -> Result<(), DeletableTopicResult> {
    let found = match name {
        Some(name) => ctx.image.topic(name),
        None => ctx.image.topic_by_id(id),
    };
    let of_id = found.map(|topic| ByteString::from(&*topic.name));
    let Some(known) = name.cloned().or(of_id) else { return Ok(()) };
    let resource = Resource::Topic(&known);
    let operation = if found.is_some() { Operation::Delete } else { Operation::Describe };
    ctx.check(operation, resource).map_err(|error| {
        let is_seen = name.is_some() || ctx.may_see(Operation::Describe, resource);
        let message = Some(NOT_AUTHORIZED.into());
        let shown = is_seen.then(|| known.clone());
        DeletableTopicResult { error_message: message, ..failed((shown, id), error) }
    })
}
