//! Envelope (KIP-590): a broker forwards a client's request to the controller, with the client's principal
//! and address.
//!
//! Broker listeners also accept an Envelope from a broker that serves the web console. It carries either a
//! console user's Kafka request or a console query, which starts with [`QUESTION`] instead of an API key.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ottla_protocol::ErrorCode;
use ottla_protocol::codec::{Decoder, Message};
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::{DefaultPrincipalData, EnvelopeRequest, EnvelopeResponse};
use ottla_runtime::wait::Promise;

use super::{
    ErasedReply, ErasedWait, Handler, Operation, Reply, Rule, Throttle, Wait, error_response,
    wait_until,
};
use crate::broker::jobs::Job;
use crate::clients::ConnectionInfo;
use crate::clients::listener::ListenerKind;
use crate::request::connection::{Part, Response};
use crate::request::context::{Context, RequestInfo};
use crate::request::router;
use crate::request::router::Routed;

/// The prefix of a console query. No API has this key.
pub const QUESTION: [u8; 2] = (-1_i16).to_be_bytes();

/// The timeout of a console query.
const QUERY_TIMEOUT_MS: i32 = 30_000;

pub(super) struct Envelope;

impl Handler for Envelope {
    type Request = EnvelopeRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn handle(ctx: &Context<'_>, request: EnvelopeRequest) -> Reply<EnvelopeResponse> {
        let query = request.request_data.strip_prefix(&QUESTION);
        if let Some(query) = query.filter(|_| is_from_console(ctx)) {
            let (promise, deadline) = (Promise::new(), ctx.deadline(QUERY_TIMEOUT_MS));
            let query = Bytes::copy_from_slice(query);
            ctx.env.submit(Job::Report(query, Arc::clone(&promise)));
            return Reply::wait(wait_until(deadline, move |ctx, expired| {
                match promise.take(ctx.waiter) {
                    Some(Some(report)) => {
                        Some(EnvelopeResponse { response_data: Some(report), ..Default::default() })
                    }
                    Some(None) => Some(error_response(ErrorCode::UnsupportedVersion)),
                    None => expired.then(|| error_response(ErrorCode::RequestTimedOut)),
                }
            }));
        }
        match unwrap_request(ctx, request) {
            // Fail the Envelope itself: only then does the forwarding broker look for the active controller.
            Ok(_) if !is_from_console(ctx) && !ctx.quorum.is_leading() => {
                Reply::Now(error_response(ErrorCode::NotController))
            }
            Ok((inner, body)) => inner.run(ctx, body),
            Err(error) => Reply::Now(error_response(error)),
        }
    }
}

/// Whether the Envelope comes from another broker's console. Every Envelope on a broker listener does.
fn is_from_console(ctx: &Context<'_>) -> bool {
    ctx.connection.listener.kind == ListenerKind::Broker
}

/// The embedded request, with the connection details of the original client.
struct Inner {
    request: RequestInfo,
    connection: ConnectionInfo,
}

fn unwrap_request(
    ctx: &Context<'_>,
    request: EnvelopeRequest,
) -> Result<(Inner, Decoder), ErrorCode> {
    let (principal, is_by_token) = principal(request.request_principal)?;
    let peer = address(&request.client_host_address).ok_or(ErrorCode::InvalidRequest)?;
    let listener = &ctx.connection.listener;
    let routed = router::route(listener, request.request_data);
    let Routed { request, body, .. } = routed.map_err(|error| {
        tracing::debug!("rejected a forwarded request: {error}");
        ErrorCode::InvalidRequest
    })?;
    // A controller accepts only forwarded APIs. A broker rejects inter-node APIs and forwarded APIs, which
    // the console's broker sends directly to the controller.
    let is_allowed = match is_from_console(ctx) {
        true => !request.row.forwarded && request.row.throttle != Throttle::Exempt,
        false => request.row.forwarded,
    };
    let body = body.filter(|_| is_allowed).ok_or(ErrorCode::InvalidRequest)?;
    let connection =
        ConnectionInfo { peer, principal: principal.into(), is_by_token, ..ctx.connection.clone() };
    Ok((Inner { request, connection }, body))
}

/// Decodes a principal in Kafka's default format: a version, then a flexible struct. Also returns whether it
/// authenticated with a delegation token.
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

/// Parses an IPv4 or IPv6 address from its 4 or 16 bytes.
fn address(bytes: &[u8]) -> Option<SocketAddr> {
    let v4: Option<[u8; 4]> = bytes.try_into().ok();
    let v6: Option<[u8; 16]> = bytes.try_into().ok();
    let ip = v4.map(IpAddr::from).or_else(|| v6.map(IpAddr::from))?;
    Some(SocketAddr::new(ip, 0))
}

impl Inner {
    fn run(self, ctx: &Context<'_>, body: Decoder) -> Reply<EnvelopeResponse> {
        let inner = self.context(ctx);
        match (self.request.row.run)(&inner, body) {
            Ok(ErasedReply::Ready(response)) => Reply::Now(wrap_response(response)),
            Ok(ErasedReply::Wait(wait)) => {
                drop(inner);
                Reply::wait(InnerWait { inner: self, wait })
            }
            Ok(ErasedReply::Silent) => Reply::Now(error_response(ErrorCode::InvalidRequest)),
            Ok(ErasedReply::Close(reason)) => {
                tracing::debug!("rejected a forwarded request: {reason}");
                Reply::Now(error_response(ErrorCode::InvalidRequest))
            }
            Err(error) => {
                tracing::debug!("rejected a forwarded request: {error}");
                Reply::Now(error_response(ErrorCode::InvalidRequest))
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
            Ok(response) => response.map(wrap_response),
            Err(reason) => {
                tracing::debug!("rejected a forwarded request: {reason}");
                Some(error_response(ErrorCode::UnknownServerError))
            }
        }
    }

    fn deadline(&self) -> Monotonic {
        self.wait.deadline()
    }
}

/// Wraps a response, minus its size prefix, in an EnvelopeResponse. Log slices are read into memory.
fn wrap_response(response: Response) -> EnvelopeResponse {
    let mut data = BytesMut::new();
    for part in response.parts {
        match part {
            Part::Bytes(bytes) => data.extend_from_slice(&bytes),
            Part::Slice(slice) => match slice.read() {
                Ok(bytes) if slice.is_intact() => data.extend_from_slice(&bytes),
                _ => return error_response(ErrorCode::UnknownServerError),
            },
        }
    }
    let data = data.freeze();
    let data = (data.len() >= 4).then(|| data.slice(4..));
    EnvelopeResponse { response_data: data, ..EnvelopeResponse::default() }
}
