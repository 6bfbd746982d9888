//! What clients ask of the controller while that is another node: the request goes there as it came, in
//! an Envelope (KIP-590), and the answer comes back the same way.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use ottla_protocol::frame::decode_response;
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::CreateTopicsRequest;
use ottla_protocol::{ApiKey, ErrorCode, Uuid};
use ottla_rpc::{FORWARD_TIMEOUT, ForwardedClient};
use ottla_runtime::wait::Promise;

use crate::request::api::{ErasedReply, ErasedWait};
use crate::request::connection::{Part, Response};
use crate::request::context::Context;

/// What is forwarded: the response with its header, without its size.
type Answer = Result<Bytes, ErrorCode>;

/// Forwards the request `frame`, as the client sent it, to the active controller.
pub(crate) fn forward(ctx: &Context<'_>, frame: Bytes) -> ErasedReply {
    let person = ForwardedClient {
        principal: ctx.connection.principal.clone(),
        is_by_token: ctx.connection.is_by_token,
        address: ctx.connection.peer.ip(),
    };
    let envelope = match person.envelope(ctx.cache.node_id(), frame.clone()) {
        Ok(envelope) => envelope,
        Err(error) => return ErasedReply::Close(format!("failed to forward the request: {error}")),
    };
    let until = ctx.now.monotonic.plus(FORWARD_TIMEOUT);
    let promise = ctx.quorum.channel().forward(ctx.request.row.key, envelope, until);
    ErasedReply::Wait(Box::new(Forwarded { promise, until, created: None, _frame: frame }))
}

struct Forwarded {
    promise: Arc<Promise<Answer>>,
    until: Monotonic,
    /// The answer, while its effect is awaited.
    created: Option<(Bytes, Vec<Uuid>, Monotonic)>,
    /// Keeps the request charged to the request budget while its copy waits for the controller.
    _frame: Bytes,
}

/// How long the metadata may take to come here that tells of created topics, in milliseconds.
const SEEN_WITHIN_MS: i32 = 2000;

/// The topics that a request created, as its answer says.
fn created(ctx: &Context<'_>, answer: &Bytes) -> Vec<Uuid> {
    if ctx.request.row.key != ApiKey::CreateTopics {
        return Vec::new();
    }
    let answer = decode_response::<CreateTopicsRequest>(answer.clone(), ctx.version());
    let topics = answer.map(|(_, answer)| answer.topics).unwrap_or_default();
    let created = topics.iter().filter(|topic| topic.error_code == 0 && !topic.topic_id.is_zero());
    created.map(|topic| topic.topic_id).collect()
}

fn response(answer: Bytes) -> Response {
    let mut size = BytesMut::with_capacity(4);
    size.put_u32(u32::try_from(answer.len()).unwrap_or(u32::MAX));
    Response { parts: vec![Part::Bytes(size.freeze()), Part::Bytes(answer)] }
}

impl ErasedWait for Forwarded {
    /// The controller's answer, which carries the client's correlation id. Without one the connection
    /// is closed: each API has another place for an error, and clients try again then.
    ///
    /// Who is told that a topic exists can use it: the answer waits until this broker knows it, too.
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Result<Option<Response>, String> {
        let name = ctx.request.row.name();
        if let Some((answer, topics, until)) = &self.created {
            ctx.cache.on_image(ctx.waiter);
            let image = ctx.cache.image();
            let seen = topics.iter().all(|topic| image.topic_by_id(*topic).is_some());
            let over = seen || ctx.now.monotonic >= *until;
            return Ok(over.then(|| response(answer.clone())));
        }
        match self.promise.take(ctx.waiter) {
            Some(Ok(answer)) => {
                let topics = created(ctx, &answer);
                if topics.is_empty() {
                    return Ok(Some(response(answer)));
                }
                self.created = Some((answer, topics, ctx.deadline(SEEN_WITHIN_MS)));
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
        self.created.as_ref().map_or(self.until, |(_, _, until)| *until)
    }

    fn holds_others(&self) -> bool {
        false
    }
}
