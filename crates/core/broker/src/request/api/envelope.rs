//! Envelope (KIP-590): a broker forwards a client's request to the controller, with the client's principal
//! and address.
//!
//! The inter-broker listener also accepts an Envelope from another node's web console. It carries either a
//! console user's Kafka request or a console query, which starts with [`QUESTION`] instead of an API key.
//! Clients often share that listener, so ClusterAction is not enough to name a user: see `may_act_for_users`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ottla_protocol::codec::{Decoder, Message};
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::{DefaultPrincipalData, EnvelopeRequest, EnvelopeResponse};
use ottla_protocol::{ApiKey, ErrorCode};
use ottla_runtime::wait::Promise;

use super::{
    ApiHandler, ErasedReply, ErasedWait, Operation, Reply, Rule, Wait, error_response, wait_until,
};
use crate::broker::jobs::NodeJob;
use crate::clients::ConnectionInfo;
use crate::clients::listener::ListenerKind;
use crate::observability::health::{NodeCause, quoted};
use crate::request::connection::{Part, Response};
use crate::request::context::{Context, RequestInfo};
use crate::request::router;
use crate::request::router::{RouteError, Routed};
use crate::request::throttle::Usage;

/// The prefix of a console query. No API has this key.
pub const QUESTION: [u8; 2] = (-1_i16).to_be_bytes();

/// The timeout of a console query.
const QUERY_TIMEOUT_MS: i32 = 30_000;

/// The APIs that a console sends to other brokers. Keep those of the previous release for rolling upgrades.
const CONSOLE_APIS: &[ApiKey] = &[
    ApiKey::AlterShareGroupOffsets,
    ApiKey::ApiVersions,
    ApiKey::ConsumerGroupDescribe,
    ApiKey::DeleteGroups,
    ApiKey::DeleteRecords,
    ApiKey::DescribeConfigs,
    ApiKey::DescribeGroups,
    ApiKey::DescribeLogDirs,
    ApiKey::DescribeProducers,
    ApiKey::DescribeShareGroupOffsets,
    ApiKey::DescribeUserScramCredentials,
    ApiKey::Fetch,
    ApiKey::InitProducerId,
    ApiKey::ListOffsets,
    ApiKey::Metadata,
    ApiKey::OffsetCommit,
    ApiKey::OffsetFetch,
    ApiKey::Produce,
    ApiKey::ShareGroupDescribe,
    ApiKey::StreamsGroupDescribe,
];

pub(super) struct Envelope;

impl ApiHandler for Envelope {
    type Request = EnvelopeRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn handle(ctx: &Context<'_>, request: EnvelopeRequest) -> Reply<EnvelopeResponse> {
        if is_on_client_listener(ctx) {
            let name = &ctx.connection.listener.name;
            return Reply::Close(format!(
                "Envelope is not supported on listener {name}, which is not the inter-broker listener"
            ));
        }
        // A query names no user and changes nothing, so ClusterAction is enough, as for a follower's Fetch.
        if is_from_console(ctx)
            && let Some(query) = request.request_data.strip_prefix(&QUESTION)
        {
            return run_console_query(ctx, query);
        }
        if is_from_console(ctx) && !may_act_for_users(ctx) {
            report_untrusted_sender(ctx);
            return Reply::Now(error_response(ErrorCode::ClusterAuthorizationFailed));
        }
        match unwrap_request(ctx, request) {
            // Fail the Envelope itself: only then does the forwarding broker look for the active controller.
            Ok((inner, _)) if !is_from_console(ctx) && !is_ready_controller(ctx, &inner) => {
                Reply::Now(error_response(ErrorCode::NotController))
            }
            Ok((inner, body)) => inner.run(ctx, body),
            Err(error) => Reply::Now(error_response(error)),
        }
    }

    fn refused(
        ctx: &Context<'_>,
        _: &EnvelopeRequest,
        error: ErrorCode,
    ) -> Option<EnvelopeResponse> {
        (!is_on_client_listener(ctx)).then(|| error_response(error))
    }
}

/// Submits a console query as a job, and waits for its report.
fn run_console_query(ctx: &Context<'_>, query: &[u8]) -> Reply<EnvelopeResponse> {
    let promise = Promise::new();
    let deadline = ctx.deadline(QUERY_TIMEOUT_MS);
    let query = Bytes::copy_from_slice(query);
    ctx.env.submit(NodeJob::Report(query, Arc::clone(&promise)).into());
    Reply::wait(wait_until(deadline, move |ctx, expired| match promise.take(ctx.waiter) {
        Some(Some(report)) => {
            Some(EnvelopeResponse { response_data: Some(report), ..Default::default() })
        }
        // The job has finished without a report, as on a node without a console.
        Some(None) => Some(error_response(ErrorCode::UnsupportedVersion)),
        None => expired.then(|| error_response(ErrorCode::RequestTimedOut)),
    }))
}

/// Whether this node is the active controller, and can authorize the forwarded request. A restarted node can win an
/// election before it has loaded the ACLs. It would then deny the request, which the client does not retry.
fn is_ready_controller(ctx: &Context<'_>, inner: &Inner) -> bool {
    let can_authorize = ctx.security.is_unrestricted(&inner.connection.principal)
        || ctx.security.is_current(ctx.quorum, &ctx.image);
    ctx.quorum.is_leading() && can_authorize
}

fn is_on_client_listener(ctx: &Context<'_>) -> bool {
    let name = &ctx.connection.listener.name;
    is_from_console(ctx) && !name.eq_ignore_ascii_case(ctx.cache.config().inter_broker_listener())
}

/// Whether the sender may name any principal: no ACL restricts it anyway, or it has authenticated as the user
/// with which this node connects to other brokers.
fn may_act_for_users(ctx: &Context<'_>) -> bool {
    let ConnectionInfo { principal, listener, is_by_token, .. } = ctx.connection;
    let node_principal = listener.sasl.as_ref().and_then(|sasl| sasl.node_principal.as_deref());
    let is_node = node_principal == Some(&**principal) && !is_by_token;
    ctx.security.is_unrestricted(principal) || is_node
}

fn report_untrusted_sender(ctx: &Context<'_>) {
    ctx.audit_denial(Operation::All, ottla_security::Resource::Cluster);
    let sender = quoted(&ctx.connection.principal);
    let host = ctx.actor().address;
    ctx.health.record(NodeCause::Denied, &format!("{sender} Envelope"), ctx.now, || {
        format!(
            "{sender} at {host} is not authorized to act for other users (Envelope). If this is \
             the principal of a node, add it to super.users so that its console can query this node"
        )
    });
}

/// Whether the Envelope is handled as a console's, rather than as a request forwarded to the controller.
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
        match error {
            RouteError::UnknownApi { key, .. }
                if ApiKey::from_key(key).and_then(super::find).is_some() =>
            {
                ErrorCode::InvalidRequest
            }
            RouteError::UnsupportedVersion { row, .. } if !row.forwarded => {
                ErrorCode::InvalidRequest
            }
            _ => parse_error(ctx),
        }
    })?;
    let is_allowed = if is_from_console(ctx) {
        CONSOLE_APIS.contains(&request.row.api)
    } else {
        request.row.forwarded
    };
    if !is_allowed {
        return Err(ErrorCode::InvalidRequest);
    }
    let body = body.ok_or(ErrorCode::InvalidRequest)?;
    let mut connection =
        ConnectionInfo { peer, principal: principal.into(), is_by_token, ..ctx.connection.clone() };
    if carries_records(&request) {
        connection.trail = Arc::default();
        // Copy the id: the request's string keeps its whole frame alive.
        connection.trail.set_identity(&connection.principal, &(&*request.client_id).into());
        connection.trail.record_request(request.size, ctx.now);
    }
    Ok((Inner { request, connection }, body))
}

/// Whether an embedded request reads or writes records. Only a console sends those, and they count for its user.
fn carries_records(request: &RequestInfo) -> bool {
    matches!(request.row.api, ApiKey::Fetch | ApiKey::Produce)
}

/// Moves the traffic of a completed request from the node that forwarded it to the console user.
fn count_for_user(inner: &Context<'_>, response: &Response) {
    let Some(sender) = inner.forwarded_by else { return };
    if !carries_records(inner.request) {
        return;
    }
    let stats = &inner.connection.trail;
    stats.record_response(response.len());
    sender.trail.exclude(stats);
    inner.clients.add_console_traffic(stats, inner.now.monotonic);
}

/// The error for an embedded request that cannot be parsed. UNSUPPORTED_VERSION makes a Kafka broker
/// disconnect its client, which then negotiates versions again.
fn parse_error(ctx: &Context<'_>) -> ErrorCode {
    if is_from_console(ctx) { ErrorCode::InvalidRequest } else { ErrorCode::UnsupportedVersion }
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
        inner.count_request();
        match (self.request.row.run)(&inner, body) {
            Ok(ErasedReply::Ready(response)) => Reply::Now(wrap_response(&inner, response)),
            Ok(ErasedReply::Wait(wait)) => {
                let usage = inner.current_usage();
                drop(inner);
                Reply::wait(InnerWait { inner: self, wait, usage })
            }
            Ok(ErasedReply::Silent) => Reply::Now(error_response(ErrorCode::InvalidRequest)),
            Ok(ErasedReply::Close(reason)) => {
                tracing::debug!("rejected a forwarded request: {reason}");
                Reply::Now(error_response(ErrorCode::InvalidRequest))
            }
            Err(error) => {
                tracing::debug!("rejected a forwarded request: {error}");
                Reply::Now(error_response(parse_error(ctx)))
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
    usage: Usage,
}

#[deny(clippy::missing_trait_methods)]
impl Wait<EnvelopeResponse> for InnerWait {
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Option<EnvelopeResponse> {
        let inner = self.inner.context(ctx);
        inner.usage.set(self.usage);
        let polled = self.wait.poll(&inner, expired);
        self.usage = inner.current_usage();
        match polled {
            Ok(response) => response.map(|response| wrap_response(&inner, response)),
            Err(reason) => {
                tracing::debug!("rejected a forwarded request: {reason}");
                Some(error_response(ErrorCode::UnknownServerError))
            }
        }
    }

    fn deadline(&self) -> Monotonic {
        self.wait.deadline()
    }

    fn is_registered(&self) -> bool {
        self.wait.is_registered()
    }

    fn holds_others(&self) -> bool {
        self.wait.holds_others()
    }

    /// The inner request's reply has taken effect in [`ErasedWait::poll`].
    fn reply(&self, response: EnvelopeResponse) -> Reply<EnvelopeResponse> {
        Reply::Now(response)
    }
}

/// Wraps a response, minus its size prefix, in an EnvelopeResponse. Log slices are read into memory.
fn wrap_response(inner: &Context<'_>, response: Response) -> EnvelopeResponse {
    // The controller has resigned or is not active yet. The forwarding broker retries a failed Envelope.
    if inner.is_not_controller.get() {
        return error_response(ErrorCode::NotController);
    }
    count_for_user(inner, &response);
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
