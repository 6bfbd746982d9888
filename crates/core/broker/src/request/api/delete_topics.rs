//! DeleteTopics (KIP-4, 516): deletes topics by name or by id.

use bytestring::ByteString;
use ottla_config::keys;
use ottla_protocol::messages::delete_topics_response::DeletableTopicResult;
use ottla_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule, controller};
use crate::request::context::Context;
use crate::security::NOT_AUTHORIZED;

pub(super) struct DeleteTopics;

impl ApiHandler for DeleteTopics {
    type Request = DeleteTopicsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=6;
    const RULE: Rule = Rule::EachTopic(Operation::Delete);

    fn handle(ctx: &Context<'_>, mut request: DeleteTopicsRequest) -> Reply<DeleteTopicsResponse> {
        if !ctx.cache.config().get(keys::DELETE_TOPIC_ENABLE) {
            let error = if ctx.version() < 3 {
                ErrorCode::InvalidRequest
            } else {
                ErrorCode::TopicDeletionDisabled
            };
            return Reply::Now(error_response(requested(&request), error));
        }
        let mut denied = Vec::new();
        let mut is_allowed = |name: Option<&ByteString>, id: Uuid| {
            let checked = check(ctx, name, id);
            denied.extend(checked.as_ref().err().cloned());
            checked.is_ok()
        };
        request.topics.retain(|topic| is_allowed(topic.name.as_ref(), topic.topic_id));
        request.topic_names.retain(|name| is_allowed(Some(name), Uuid::ZERO));
        if request.topics.is_empty() && request.topic_names.is_empty() {
            return Reply::Now(DeleteTopicsResponse { responses: denied, ..Default::default() });
        }
        let timeout_ms = request.timeout_ms;
        let allowed = requested(&request);
        controller::submit_then(ctx, request, timeout_ms, move |result| {
            let mut response = result.unwrap_or_else(|error| error_response(allowed, error));
            response.responses.extend(denied);
            response
        })
    }
}

/// The name and id of each topic in the request.
fn requested(request: &DeleteTopicsRequest) -> Vec<(Option<ByteString>, Uuid)> {
    let topics = request.topics.iter().map(|topic| (topic.name.clone(), topic.topic_id));
    topics.chain(request.topic_names.iter().map(|name| (Some(name.clone()), Uuid::ZERO))).collect()
}

fn error_response(
    topics: Vec<(Option<ByteString>, Uuid)>,
    error: ErrorCode,
) -> DeleteTopicsResponse {
    let responses = topics.into_iter().map(|(name, id)| failed(name, id, error)).collect();
    DeleteTopicsResponse { responses, ..DeleteTopicsResponse::default() }
}

fn failed(name: Option<ByteString>, topic_id: Uuid, error: ErrorCode) -> DeletableTopicResult {
    DeletableTopicResult {
        name,
        topic_id,
        error_code: error.code(),
        ..DeletableTopicResult::default()
    }
}

/// Authorizes a topic's deletion. Without Describe on a topic, a client learns neither the name behind an id
/// nor whether a name exists. An unknown id is reported to any client.
///
/// A topic that this node's image lacks may already exist in the controller's uncommitted state, so
/// the request reaches the controller only for names that the client may delete.
fn check(
    ctx: &Context<'_>,
    name: Option<&ByteString>,
    id: Uuid,
) -> Result<(), DeletableTopicResult> {
    let found = match name {
        Some(name) => ctx.image.topic(name),
        None => ctx.image.topic_by_id(id),
    };
    let resolved_name = found.map(|topic| ByteString::from(&*topic.name));
    let Some(topic_name) = name.cloned().or(resolved_name) else {
        // An unknown id has no name to authorize. The controller rejects a zero id itself.
        let is_allowed =
            id.is_zero() || ctx.authorize_quietly(Operation::Delete, Resource::Cluster);
        return if is_allowed { Ok(()) } else { Err(failed(None, id, ErrorCode::UnknownTopicId)) };
    };
    let resource = Resource::Topic(&topic_name);
    let operation = if found.is_some() { Operation::Delete } else { Operation::Describe };
    if let Err(error) = ctx.check(operation, resource) {
        let may_see_name = name.is_some() || ctx.authorize_quietly(Operation::Describe, resource);
        let visible_name = if may_see_name { Some(topic_name.clone()) } else { None };
        return Err(DeletableTopicResult {
            error_message: Some(NOT_AUTHORIZED.into()),
            ..failed(visible_name, id, error)
        });
    }
    if found.is_none() && !ctx.authorize_quietly(Operation::Delete, resource) {
        return Err(failed(name.cloned(), id, ErrorCode::UnknownTopicOrPartition));
    }
    Ok(())
}
