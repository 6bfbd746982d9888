//! The console: the cluster as people see it, as JSON and as a page, on the admin listener.
//!
//! - `reports`: what one node tells of itself; `cluster`: what all nodes tell, put together.
//! - `visitor`: who looks, and how people log in; `sessions`: for how long; `audit`: what is reported of them.
//! - `inside`: Kafka requests in the name of a visitor.
//! - `views`: what the API answers, one file for each view. `page`: files for browsers, which use nothing but
//!   the API.
//!
//! What is absent: rights of its own. Whatever a person sees or changes is asked of brokers as that person, or
//! checked by their access rules.

pub mod api;
mod audit;
mod auth;
mod cluster;
mod compat;
mod error;
mod handlers;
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
pub use reports::{Host, Process, handle_query};

/// Most bytes of a request: a record that somebody writes is the largest.
const BODY_BYTES_MAX: usize = 2 << 20;
/// Bodies above this size, or of unknown size, take turns: [`LARGE_BODIES_MAX`] are in memory at most.
const SMALL_BODY_BYTES: u64 = 64 << 10;
const LARGE_BODIES_MAX: usize = 8;
/// How long a client may take to send a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Most requests that are handled at once. The others wait in their connections, and end with them.
const REQUESTS_MAX: usize = 8;

/// The console of one node.
pub struct Console {
    cluster: Arc<Cluster>,
    authenticator: Authenticator,
    /// What knows the form of records.
    registry: Option<Registry>,
    large_bodies: Arc<Semaphore>,
    requests: Arc<Semaphore>,
    /// Logins are checked one at a time, so they queue here and not in front of authenticated users.
    logins: Arc<Semaphore>,
}

impl Console {
    /// A console. `listeners` are those where users can log in; `names` those by which this node is called,
    /// besides its addresses; `port` is that of the page.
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

    /// What lets the holder change things, at a node without users.
    #[must_use]
    pub fn token(&self) -> Option<&str> {
        self.authenticator.token()
    }

    /// Whether the response to a request may name the users, addresses and topics of the node's troubles. A node
    /// that authenticates clients or has an authorizer requires a session with Describe on the cluster.
    #[must_use]
    pub fn may_see_health_issues(&self, peer: SocketAddr, head: &Parts) -> bool {
        let may_describe = |caller: Caller| {
            self.cluster.broker.may(&caller.identity, Operation::Describe, Resource::Cluster)
        };
        !self.authenticator.is_protected()
            || self.authenticator.authenticate(peer, head).is_ok_and(may_describe)
    }

    /// The API and the page. The peer's address is taken from [`ConnectInfo`].
    pub fn routes(self: &Arc<Self>) -> Router {
        Router::new()
            .route("/api/v1/{*path}", any(serve))
            .with_state(Arc::clone(self))
            .merge(page::routes())
    }
}

/// Reads a body within the limits of size and time. A large one comes with its share of the memory.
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
) -> Response {
    let (head, body) = request.into_parts();
    let (body, body_permit) = match read_body(&console, body).await {
        Ok(read) => read,
        Err(error) => return error.into_response(),
    };
    let request = Request::new(peer, head, body);
    let queue = if request.is_login() { &console.logins } else { &console.requests };
    let permit = Arc::clone(queue).acquire_owned().await;
    // Looking at a large cluster takes a while, and health checks use this thread, too.
    let work = tokio::task::spawn_blocking(move || {
        let _permits = (permit, body_permit);
        let runtime = tokio::runtime::Handle::current();
        runtime.block_on(tokio::time::timeout(REQUEST_TIMEOUT, handlers::route(&console, &request)))
    });
    let result = match work.await {
        Ok(Ok(result)) => result,
        Ok(Err(_)) => {
            Err(ApiError::new(StatusCode::GATEWAY_TIMEOUT, "the cluster did not respond in time"))
        }
        Err(_) => Err(ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "internal error")),
    };
    match result {
        Ok(response) => {
            let mut headers = HeaderMap::new();
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
            headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
            let cookie = response.cookie.and_then(|cookie| HeaderValue::from_str(&cookie).ok());
            headers.extend(cookie.map(|cookie| (header::SET_COOKIE, cookie)));
            (headers, response.body + "\n").into_response()
        }
        Err(error) => error.into_response(),
    }
}
