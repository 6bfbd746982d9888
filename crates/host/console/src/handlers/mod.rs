//! The API's router and handlers, and the helpers that the handlers share.

mod access;
mod admin;
mod admission;
mod clients;
mod encode;
mod group;
mod groups;
mod health;
mod input;
mod lag_causes;
mod messages;
mod nodes;
mod original;
mod overview;
mod produce;
mod record_count;
mod register;
mod reset;
mod schemas;
mod session;
mod topic;
mod topics;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

use axum::http::StatusCode;
use axum::http::request::Parts;
use bytes::Bytes;
use ottla_client::advice::with_start;
use ottla_client::{Access, Address, Cluster as Kafka, Target};
use ottla_security::{Operation, Resource};
use percent_encoding::percent_decode_str;
use serde::Serialize;
use tokio::sync::watch;

use crate::advice;
use crate::api::Page;
use crate::audit::{self, Action, Outcome};
use crate::auth::Caller;
use crate::console::Console;
use crate::error::ApiError;
use crate::transport::{Dialer, LOCAL_HOST};
use admission::URL_PARTS_MAX;
pub(crate) use admission::{BODY_BYTES_MAX, admit};

/// The timeout of the handlers' Kafka client.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The default number of rows in a page.
const ROWS: usize = 50;
const ROWS_MAX: usize = 500;

/// A request to the API.
#[derive(Clone)]
pub(crate) struct Request {
    peer: SocketAddr,
    head: Parts,
    /// The percent-decoded path segments after `/api/v1/`.
    path: Vec<String>,
    query: BTreeMap<String, String>,
    /// The `search` parameter in lowercase, once a list has needed it.
    lowercase_search: OnceLock<String>,
    /// Empty until the request is admitted.
    pub(crate) body: Bytes,
    /// Closes when the client disconnects.
    pub(crate) client: watch::Sender<()>,
}

/// A successful response, with its body as JSON text.
pub(crate) struct Response {
    pub(crate) body: String,
    /// The Set-Cookie header.
    pub(crate) cookie: Option<String>,
}

type Handled<T> = Result<T, ApiError>;

/// An authenticated request, as a handler receives it.
#[derive(Clone, Copy)]
struct Context<'a> {
    console: &'a Console,
    caller: &'a Caller,
    request: &'a Request,
}

/// Reports an action as failed if its request times out before the outcome is known.
struct AuditGuard<'a> {
    ctx: Context<'a>,
    /// `None` once the action has been reported.
    action: Option<Action<'a>>,
}

impl AuditGuard<'_> {
    fn report(&mut self, outcome: Outcome<'_>) {
        if let Some(action) = self.action.take() {
            audit::action(
                &self.ctx.console.cluster.broker,
                &self.ctx.caller.identity,
                action,
                outcome,
            );
        }
    }
}

impl Drop for AuditGuard<'_> {
    fn drop(&mut self) {
        self.report(Outcome::Failed(
            "the cluster did not respond in time; the change may still take effect",
        ));
    }
}

impl Request {
    pub(crate) fn new(peer: SocketAddr, head: Parts, client: watch::Sender<()>) -> Self {
        let path = head.uri.path().trim_start_matches("/api/v1/").splitn(URL_PARTS_MAX, '/');
        let path = path.map(|part| percent_decode_str(part).decode_utf8_lossy().into_owned());
        let query = head.uri.query().unwrap_or_default().as_bytes();
        let query = form_urlencoded::parse(query).into_owned().take(URL_PARTS_MAX).collect();
        let path = path.collect();
        Self {
            peer,
            head,
            path,
            query,
            lowercase_search: OnceLock::new(),
            body: Bytes::new(),
            client,
        }
    }
}

impl Context<'_> {
    /// Connects a Kafka client that acts as the caller.
    async fn kafka(&self) -> Handled<Kafka> {
        let broker = &self.console.cluster.broker;
        let dialer = Dialer {
            broker: broker.clone(),
            identity: self.caller.identity.clone(),
            unsupported_peers: self.console.cluster.unsupported_peers.clone(),
            may_use_node_identity: broker.is_unrestricted(&self.caller.identity),
        };
        let access = Access::with_connector(std::sync::Arc::new(dialer));
        let target = Target {
            brokers: vec![Address { host: LOCAL_HOST.to_owned(), port: 0 }],
            timeout: TIMEOUT,
            access: access.into(),
            are_controllers: false,
            overridden: Vec::new(),
        };
        Ok(Kafka::connect(target).await?)
    }

    fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.console.cluster.broker.may(&self.caller.identity, operation, resource)
    }

    fn check(&self, operation: Operation, resource: Resource<'_>) -> Handled<()> {
        self.caller.check(&self.console.cluster.broker, operation, resource)
    }

    /// Runs a change if the caller has logged in, and audits its outcome.
    async fn change<T>(
        &self,
        action: Action<'_>,
        work: impl Future<Output = Handled<T>>,
    ) -> Handled<T> {
        let mut guard = AuditGuard { ctx: *self, action: Some(action) };
        let result = if self.caller.is_logged_in {
            work.await
        } else {
            let hint = self.console.authenticator.login_hint();
            Err(ApiError::unauthorized(format!("to make changes, {hint}")))
        };
        guard.report(match &result {
            Ok(_) => Outcome::Succeeded,
            Err(ApiError { status: StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, message }) => {
                Outcome::Denied(message)
            }
            Err(error) => Outcome::Failed(&error.message),
        });
        result
    }

    fn may_describe_topic(&self, topic: &str) -> bool {
        self.may(Operation::Describe, Resource::Topic(topic))
    }

    /// Returns the page of `items` that the `from` and `limit` parameters select. Calls `row` only for those.
    fn page<T, R>(&self, items: Vec<T>, row: impl FnMut(T) -> R) -> Handled<Page<R>> {
        let total = items.len();
        let from = self.request.number("from")?.unwrap_or(0_usize);
        let limit = self.request.number("limit")?.unwrap_or(ROWS).min(ROWS_MAX);
        Ok(Page { total, from, rows: items.into_iter().skip(from).take(limit).map(row).collect() })
    }

    /// Whether one of `texts` contains the `search` parameter, ignoring case. True if there is no search.
    fn matches_search(&self, texts: &[&str]) -> bool {
        let Some(needle) = self.request.param("search") else { return true };
        let needle = self.request.lowercase_search.get_or_init(|| needle.to_lowercase());
        texts.iter().any(|text| text.to_lowercase().contains(needle.as_str()))
    }
}

/// Authenticates a request and runs its handler. The session handler does its own authentication.
pub(crate) async fn route(console: &Console, request: &Request) -> Handled<Response> {
    let method = request.head.method.as_str();
    let path: Vec<&str> = request.path.iter().map(String::as_str).collect();
    if path == ["session"] {
        return session::handle(console, request).await;
    }
    let caller = authenticate(console, request)?;
    let ctx = Context { console, caller: &caller, request };
    let response = match (method, &path[..]) {
        ("GET", ["overview"]) => groups::mark(ctx, overview::get(ctx).await).await.map(respond),
        ("GET", ["topics"]) => topics::list(ctx).await.map(respond),
        ("GET", ["topics", topic]) => {
            groups::mark(ctx, topic::get(ctx, topic).await).await.map(respond)
        }
        ("GET", ["topics", topic, "messages"]) => messages::read(ctx, topic).await.map(respond),
        ("POST", ["topics", topic, "messages", "search"]) => {
            messages::search(ctx, topic).await.map(respond)
        }
        ("POST", ["topics", topic, "messages"]) => produce::write(ctx, topic).await.map(respond),
        ("GET", ["groups"]) => groups::mark(ctx, groups::list(ctx).await).await.map(respond),
        ("GET", ["groups", group]) => group::get(ctx, group).await.map(respond),
        ("POST", ["groups", group, "offsets"]) => reset::handle(ctx, group).await.map(respond),
        ("GET", ["schemas"]) => schemas::list(ctx).map(respond),
        ("GET", ["schemas", subject, version]) => schemas::get(ctx, subject, version).map(respond),
        ("POST", ["schemas", subject]) => register::handle(ctx, subject).await.map(respond),
        ("GET", ["nodes"]) => nodes::list(ctx).await.map(respond),
        ("GET", ["clients"]) => clients::list(ctx).await.map(respond),
        ("GET", ["clients", "rates"]) => clients::rates(ctx).await.map(respond),
        ("GET", ["access"]) => access::get(ctx).await.map(respond),
        _ => admin::route(ctx, method, &path).await,
    };
    response.map_err(|error| {
        let ApiError { status, message } = caller.explain(error);
        ApiError::new(status, with_start(&message, &advice::program(&console.cluster)))
    })
}

/// Identifies the sender of a request, and audits a change that is rejected.
fn authenticate(console: &Console, request: &Request) -> Handled<Caller> {
    let broker = &console.cluster.broker;
    let caller = console.authenticator.authenticate(request.peer, &request.head);
    let caller = caller.inspect_err(|error| {
        if matches!(request.head.method.as_str(), "POST" | "DELETE") {
            audit::rejected_change(broker, request.peer, &request.head, error);
        }
    })?;
    if !broker.is_unrestricted(&caller.identity) && !broker.has_current_metadata() {
        return Err(ApiError::starting());
    }
    Ok(caller)
}

fn respond(body: impl Serialize) -> Response {
    Response { body: serde_json::to_string(&body).unwrap_or_default(), cookie: None }
}
