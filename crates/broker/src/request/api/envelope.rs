//! Envelope (KIP-590): a broker hands a client's request on to the controller, with who sent it and
//! from where.
//!
//! Brokers of this program take one, too, from others that have a console: the request of somebody who looks
//! at it, or a question of the console itself, which begins with [`QUESTION`] in the place of an API key.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ottla_protocol::ErrorCode;
use ottla_protocol::codec::{Decoder, Message};
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::{DefaultPrincipalData, EnvelopeRequest, EnvelopeResponse};
use ottla_runtime::wait::Promise;

use super::{ErasedReply, ErasedWait, Handler, Operation, Reply, Rule, Throttle, Wait};
use crate::broker::jobs::Job;
use crate::clients::ConnectionInfo;
use crate::clients::listener::ListenerKind;
use crate::request::connection::{Part, Response};
use crate::request::context::{Context, RequestInfo};
use crate::request::router;
use crate::request::router::Routed;

/// What a question of the console begins with: no API has this key.
pub const QUESTION: [u8; 2] = (-1_i16).to_be_bytes();

/// How long an answer to one may take, in milliseconds.
const QUESTION_MS: i32 = 30_000;

/// The Envelope API.
pub(super) struct Envelope;

impl Handler for Envelope {
    type Request = EnvelopeRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn handle(ctx: &Context<'_>, request: EnvelopeRequest) -> Reply<EnvelopeResponse> {
        let question = request.request_data.strip_prefix(&QUESTION);
        if let Some(question) = question.filter(|_| is_of_console(ctx)) {
            let (promise, until) = (Promise::new(), ctx.deadline(QUESTION_MS));
            let question = Bytes::copy_from_slice(question);
            ctx.env.submit(Job::Report(question, Arc::clone(&promise)));
            return Reply::wait(Reporting { promise, until });
        }
        match open(ctx, request) {
            // The broker that forwards looks for the active controller again only when the envelope says so.
            Ok(_) if !is_of_console(ctx) && !ctx.quorum.is_leading() => {
                Reply::Now(refused(ErrorCode::NotController))
            }
            Ok((inner, body)) => inner.run(ctx, body),
            Err(error) => Reply::Now(refused(error)),
        }
    }
}

fn refused(error: ErrorCode) -> EnvelopeResponse {
    EnvelopeResponse { error_code: error.code(), ..EnvelopeResponse::default() }
}

/// Whether another broker asks. On the controller's listener it is about what only controllers do.
fn is_of_console(ctx: &Context<'_>) -> bool {
    ctx.connection.listener.kind == ListenerKind::Broker
}

/// The answer to a question of the console is being made.
struct Reporting {
    promise: Arc<Promise<Option<Bytes>>>,
    until: Monotonic,
}

impl Wait<EnvelopeResponse> for Reporting {
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Option<EnvelopeResponse> {
        match self.promise.take(ctx.waiter) {
            Some(Some(report)) => {
                Some(EnvelopeResponse { response_data: Some(report), ..Default::default() })
            }
            Some(None) => Some(refused(ErrorCode::UnsupportedVersion)),
            None => expired.then(|| refused(ErrorCode::RequestTimedOut)),
        }
    }

    fn deadline(&self) -> Monotonic {
        self.until
    }
}

/// The request in an envelope, as if it had come from its client.
struct Inner {
    request: RequestInfo,
    connection: ConnectionInfo,
}

fn open(ctx: &Context<'_>, request: EnvelopeRequest) -> Result<(Inner, Decoder), ErrorCode> {
    let (principal, is_by_token) = principal(request.request_principal)?;
    let peer = address(&request.client_host_address).ok_or(ErrorCode::InvalidRequest)?;
    let listener = &ctx.connection.listener;
    let routed = router::route(listener, request.request_data);
    let Routed { request, body, .. } = routed.map_err(|error| {
        tracing::debug!("rejected a forwarded request: {error}");
        ErrorCode::InvalidRequest
    })?;
    // What only the controller does goes there from the broker that was asked first.
    let is_fit = match is_of_console(ctx) {
        true => !request.row.forwarded && request.row.throttle != Throttle::Exempt,
        false => request.row.forwarded,
    };
    let body = body.filter(|_| is_fit).ok_or(ErrorCode::InvalidRequest)?;
    let connection =
        ConnectionInfo { peer, principal: principal.into(), is_by_token, ..ctx.connection.clone() };
    Ok((Inner { request, connection }, body))
}

/// The principal as Kafka's default serializer writes it: a version and a flexible structure.
fn principal(bytes: Option<Bytes>) -> Result<(String, bool), ErrorCode> {
    let failed = ErrorCode::PrincipalDeserializationFailure;
    let mut data = Decoder::new(bytes.ok_or(failed)?);
    let version = data.i16("Version").map_err(|_| failed)?;
    if !DefaultPrincipalData::VERSIONS.contains(&version) {
        return Err(failed);
    }
    let principal = DefaultPrincipalData::decode(&mut data, version).map_err(|_| failed)?;
    let is_by_token = principal.token_authenticated;
    Ok((format!("{}:{}", principal.type_, principal.name), is_by_token))
}

/// Four or sixteen bytes.
fn address(bytes: &[u8]) -> Option<SocketAddr> {
    let four: Option<[u8; 4]> = bytes.try_into().ok();
    let sixteen: Option<[u8; 16]> = bytes.try_into().ok();
    let ip = four.map(IpAddr::from).or_else(|| sixteen.map(IpAddr::from))?;
    Some(SocketAddr::new(ip, 0))
}

impl Inner {
    fn run(self, ctx: &Context<'_>, body: Decoder) -> Reply<EnvelopeResponse> {
        let inner = self.context(ctx);
        match (self.request.row.run)(&inner, body) {
            Ok(ErasedReply::Ready(response)) => Reply::Now(sealed(response)),
            Ok(ErasedReply::Wait(wait)) => {
                drop(inner);
                Reply::wait(InnerWait { inner: self, wait })
            }
            Ok(ErasedReply::Silent) => Reply::Now(refused(ErrorCode::InvalidRequest)),
            Ok(ErasedReply::Close(reason)) => {
                tracing::debug!("rejected a forwarded request: {reason}");
                Reply::Now(refused(ErrorCode::InvalidRequest))
            }
            Err(error) => {
                tracing::debug!("rejected a forwarded request: {error}");
                Reply::Now(refused(ErrorCode::InvalidRequest))
            }
        }
    }

    fn context<'a>(&'a self, ctx: &Context<'a>) -> Context<'a> {
        ctx.nested(&self.connection, &self.request)
    }
}

struct InnerWait {
    inner: Inner,
    wait: Box<dyn ErasedWait>,
}

impl Wait<EnvelopeResponse> for InnerWait {
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Option<EnvelopeResponse> {
        let inner = self.inner.context(ctx);
        match self.wait.poll(&inner, expired) {
            Ok(response) => response.map(sealed),
            Err(reason) => {
                tracing::debug!("rejected a forwarded request: {reason}");
                Some(refused(ErrorCode::UnknownServerError))
            }
        }
    }

    fn deadline(&self) -> Monotonic {
        self.wait.deadline()
    }
}

/// The response without its size in front. Records that people look at are read into it.
fn sealed(response: Response) -> EnvelopeResponse {
    let mut data = BytesMut::new();
    for part in response.parts {
        match part {
            Part::Bytes(bytes) => data.extend_from_slice(&bytes),
            Part::Slice(slice) => match slice.read() {
                Ok(bytes) if slice.is_intact() => data.extend_from_slice(&bytes),
                _ => return refused(ErrorCode::UnknownServerError),
            },
        }
    }
    let data = data.freeze();
    let data = (data.len() >= 4).then(|| data.slice(4..));
    EnvelopeResponse { response_data: data, ..EnvelopeResponse::default() }
}
