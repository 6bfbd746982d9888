//! Forwards a client's request unchanged to a remote controller in an Envelope (KIP-590).

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use ottla_protocol::codec::{ApiRequest, EncodeError};
use ottla_protocol::frame::decode_response;
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::{CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest};
use ottla_protocol::{ApiKey, ErrorCode};
use ottla_runtime::rpc::{FORWARD_TIMEOUT, ForwardedClient};
use ottla_runtime::wait::Promise;

use crate::request::api::create_topics::NewTopics;
use crate::request::api::{self, ErasedReply, ErasedWait};
use crate::request::connection::{Part, Response};
use crate::request::context::Context;

/// The controller's response, with its header but without the size prefix.
type ForwardResult = Result<Bytes, ErrorCode>;

/// Forwards the request `frame`, as the client sent it, to the active controller.
pub(super) fn forward(ctx: &Context<'_>, frame: Bytes) -> ErasedReply {
    let envelope = match envelope(ctx, frame.clone()) {
        Ok(envelope) => envelope,
        Err(error) => return ErasedReply::Close(format!("failed to forward the request: {error}")),
    };
    let deadline = ctx.now.monotonic.plus(FORWARD_TIMEOUT);
    let promise = ctx.quorum.channel().forward_request(ctx.request.row.api, envelope, deadline);
    ErasedReply::Wait(Box::new(Forwarded { promise, deadline, created: None, frame }))
}

/// Wraps a request frame in an Envelope that names the client.
pub(super) fn envelope(ctx: &Context<'_>, frame: Bytes) -> Result<Bytes, EncodeError> {
    let client = ForwardedClient {
        principal: ctx.connection.principal.clone(),
        is_by_token: ctx.connection.is_by_token,
        address: ctx.connection.peer.ip(),
    };
    client.envelope(ctx.cache.node_id(), frame)
}

struct Forwarded {
    promise: Arc<Promise<ForwardResult>>,
    deadline: Monotonic,
    /// A CreateTopics response, and the topics that it waits for.
    created: Option<(Response, NewTopics)>,
    /// The client's request, which still counts against the request memory budget while it is forwarded.
    frame: Bytes,
}

impl ErasedWait for Forwarded {
    /// Returns the controller's response, which carries the client's correlation id. If forwarding fails, the
    /// connection is closed and the client retries: there is no error response that fits every API.
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Result<Option<Response>, String> {
        let name = ctx.request.row.name();
        if let Some((response, topics)) = &mut self.created {
            return Ok(topics.poll(ctx).then(|| std::mem::take(response)));
        }
        match self.promise.take(ctx.waiter) {
            Some(Ok(response)) => {
                let topics = NewTopics::of(ctx, &self.frame, &response);
                let response = relay(ctx, response)?;
                let Some(topics) = topics else { return Ok(Some(response)) };
                self.created = Some((response, topics));
                self.poll(ctx, false)
            }
            Some(Err(error)) => {
                Err(format!("the controller rejected the forwarded {name} request: {error}"))
            }
            None if expired => {
                Err(format!("no controller responded to the forwarded {name} request"))
            }
            None => Ok(None),
        }
    }

    fn deadline(&self) -> Monotonic {
        self.created.as_ref().map_or(self.deadline, |(_, topics)| topics.deadline)
    }

    fn is_registered(&self) -> bool {
        false
    }

    fn holds_others(&self) -> bool {
        false
    }
}

/// Turns the controller's response into the client's. The controller computes the throttle time of the
/// mutation quota, but only this broker can pause the client's connection.
fn relay(ctx: &Context<'_>, response: Bytes) -> Result<Response, String> {
    match ctx.request.row.api {
        ApiKey::CreateTopics => throttled::<CreateTopicsRequest>(ctx, response),
        ApiKey::CreatePartitions => throttled::<CreatePartitionsRequest>(ctx, response),
        ApiKey::DeleteTopics => throttled::<DeleteTopicsRequest>(ctx, response),
        _ => Ok(with_size_prefix(response)),
    }
}

fn throttled<R: ApiRequest>(ctx: &Context<'_>, response: Bytes) -> Result<Response, String> {
    let (_, mut response) = decode_response::<R>(response, ctx.version())
        .map_err(|error| format!("failed to decode the controller's response: {error}"))?;
    ctx.count_response(&mut response);
    api::encode(ctx, &response)
}

fn with_size_prefix(response: Bytes) -> Response {
    let mut size = BytesMut::with_capacity(4);
    size.put_u32(u32::try_from(response.len()).unwrap_or(u32::MAX));
    Response { parts: vec![Part::Bytes(size.freeze()), Part::Bytes(response)] }
}
