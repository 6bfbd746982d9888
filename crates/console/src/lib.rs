//! The web console: a JSON API and a browser page, both on the admin listener.
//!
//! - `handlers` implement the API, and [`api`] defines its responses. `page` serves the browser's files,
//!   which use only that API.
//! - `auth` authenticates requests and logins, `sessions` holds the sessions, and `audit` reports logins and
//!   changes.
//! - `transport` sends Kafka requests as the authenticated user.
//! - `reports` collects the data that only one node has; `cluster` gathers and caches it from all brokers.
//! - `history` records the last hour of throughput and lag.
//! - [`lag`] measures consumer lag, for those reports and for the metrics.
//! - `schemas` decodes records with a schema registry.
//!
//! The console has no permissions of its own. Every read and change is either a Kafka request in the user's
//! name or checked against the brokers' ACLs.

mod admin_api;
pub mod api;
mod audit;
mod auth;
mod cluster;
mod compat;
mod error;
mod handlers;
mod history;
pub mod lag;
mod page;
mod reports;
mod schemas;
mod sessions;
mod transport;
mod unsupported_peers;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, HttpBody, to_bytes};
use axum::extract::{ConnectInfo, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use ottla_broker::{Broker, Listener};
use ottla_config::keys;
use ottla_security::{Operation, Resource};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::auth::{Authenticator, Caller};
use crate::cluster::{Cluster, REQUEST_TIMEOUT};
use crate::error::ApiError;
use crate::handlers::Request;
use crate::schemas::Registry;

#[allow(deprecated, reason = "a released path")]
pub use compat::answer;
pub use history::{History, Sampler};
pub use reports::{Host, Process, handle_query};

/// The maximum size of a request body. A record to produce is the largest body.
const BODY_BYTES_MAX: usize = 2 << 20;
/// To bound memory, a request body that is larger than this, or of unknown size, needs one of
/// [`LARGE_BODIES_MAX`] permits.
const SMALL_BODY_BYTES: u64 = 64 << 10;
const LARGE_BODIES_MAX: usize = 8;
/// How long a client may take to send a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// The limit on concurrent requests. Further requests wait, and are dropped if their connection closes.
const REQUESTS_MAX: usize = 8;

/// The console of one node.
pub struct Console {
    cluster: Arc<Cluster>,
    authenticator: Authenticator,
    /// The schema registry, if `ottla.schema.registry.url` is set.
    registry: Option<Registry>,
    large_bodies: Arc<Semaphore>,
    requests: Arc<Semaphore>,
    /// A separate queue for logins, so that their serial password checks do not delay other requests.
    logins: Arc<Semaphore>,
}

impl Console {
    /// Creates a console. `listeners` are the listeners whose users can log in, `names` the host names of
    /// this node that a Host header may have, and `port` is the port of the admin listener.
    #[must_use]
    pub fn new(
        broker: &Arc<Broker>,
        host: Arc<dyn Host>,
        listeners: Vec<Arc<Listener>>,
        (names, port): (Vec<String>, u16),
    ) -> Arc<Self> {
        let authenticator = Authenticator::new(broker, Arc::clone(&host), listeners, names, port);
        let config = broker.config();
        let url = config.get(keys::OTTLA_SCHEMA_REGISTRY_URL).trim();
        let login = config.get(keys::OTTLA_SCHEMA_REGISTRY_LOGIN);
        let registry = (!url.is_empty()).then(|| Registry::new(url, login));
        Arc::new(Self {
            cluster: Cluster::new(broker, host),
            authenticator,
            registry,
            large_bodies: Arc::new(Semaphore::new(LARGE_BODIES_MAX)),
            requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
            logins: Arc::new(Semaphore::new(1)),
        })
    }

    /// The login token, if no listener of this node supports password authentication.
    #[must_use]
    pub fn token(&self) -> Option<&str> {
        self.authenticator.token()
    }

    /// Whether the sender of a request may see the users, addresses and topics named in health issues. If the
    /// node authenticates clients or has an authorizer, that takes a session with Describe on the cluster.
    #[must_use]
    pub fn may_see_health_issues(&self, peer: SocketAddr, head: &Parts) -> bool {
        let may_describe = |caller: Caller| {
            self.cluster.broker.may(&caller.identity, Operation::Describe, Resource::Cluster)
        };
        !self.authenticator.is_protected()
            || self.authenticator.authenticate(peer, head).is_ok_and(may_describe)
    }

    /// The routes of the API and the page. The peer's address is taken from [`ConnectInfo`].
    pub fn routes(self: &Arc<Self>) -> Router {
        Router::new()
            .route("/api/v1/{*path}", any(serve))
            .with_state(Arc::clone(self))
            .merge(page::routes())
    }
}

/// Reads a request body within the size and time limits. For a large body, also returns a permit, which the
/// caller must hold for as long as the body is in memory.
async fn read_body(
    console: &Console,
    body: Body,
) -> Result<(Bytes, Option<OwnedSemaphorePermit>), ApiError> {
    let too_large = || {
        let message = format!("the request body exceeds the limit of {BODY_BYTES_MAX} bytes");
        ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, message)
    };
    let size = body.size_hint().upper();
    let read = async {
        let permit = match size {
            Some(..=SMALL_BODY_BYTES) => None,
            _ => Arc::clone(&console.large_bodies).acquire_owned().await.ok(),
        };
        Ok((to_bytes(body, BODY_BYTES_MAX).await.map_err(|_| too_large())?, permit))
    };
    tokio::time::timeout(BODY_TIMEOUT, read).await.unwrap_or_else(|_| {
        let message =
            format!("the request body did not arrive within {} s", BODY_TIMEOUT.as_secs());
        Err(ApiError::new(StatusCode::REQUEST_TIMEOUT, message))
    })
}

async fn serve(
    State(console): State<Arc<Console>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    request: axum::extract::Request,
) -> Result<Response, ApiError> {
    let (head, body) = request.into_parts();
    let (body, body_permit) = read_body(&console, body).await?;
    let is_read = head.method == "GET";
    let request = Request::new(peer, head, body);
    let queue = if request.is_login() { &console.logins } else { &console.requests };
    let permit = Arc::clone(queue).acquire_owned().await;
    // Use a blocking thread: a request about a large cluster is slow, and this thread serves health checks.
    let work = tokio::task::spawn_blocking(move || {
        let _permits = (permit, body_permit);
        let runtime = tokio::runtime::Handle::current();
        runtime.block_on(tokio::time::timeout(REQUEST_TIMEOUT, handlers::route(&console, &request)))
    });
    let failed = |_| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "internal error");
    let late = |_| {
        let risk = if is_read { "" } else { "; the change may still take effect" };
        let message = format!("the cluster did not respond in time{risk}");
        ApiError::new(StatusCode::GATEWAY_TIMEOUT, message)
    };
    let response = work.await.map_err(failed)?.map_err(late)??;
    let mut headers = HeaderMap::new();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    let cookie = response.cookie.and_then(|cookie| HeaderValue::from_str(&cookie).ok());
    headers.extend(cookie.map(|cookie| (header::SET_COOKIE, cookie)));
    Ok((headers, response.body + "\n").into_response())
}
