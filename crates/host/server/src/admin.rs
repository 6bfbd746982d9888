//! The admin listener: serves health checks, metrics and the console over HTTP. It has its own thread and
//! runtime, so it responds while the data threads are busy.

mod probes;

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use ottla_broker::Listener;
use ottla_config::{BrokerConfig, keys};

use self::probes::{readyz, show_health_issues, syncz};
use crate::console::{Console, ConsoleNotice};
use crate::descriptors::Descriptors;
use crate::error::StartError;
use crate::http::{self, HostCheck, ListenerThread};
use crate::metrics::{self, ScrapeState};
use crate::status::NodeStatus;

/// The running admin listener. Dropping it closes the socket and joins the listener's threads.
pub(crate) struct AdminListener {
    pub(crate) address: SocketAddr,
    console: Console,
    _thread: ListenerThread,
}

/// The state shared by the health and metrics routes.
#[derive(Clone)]
struct AdminState {
    status: Arc<NodeStatus>,
    scrapes: Arc<ScrapeState>,
    console: Console,
    hosts: HostCheck,
}

impl AdminListener {
    /// The console's URL, including its access token if it has one; `None` without the feature `console`.
    pub(crate) fn console_url(&self) -> Option<String> {
        self.console.url(self.address)
    }

    pub(crate) fn console_notice(&self) -> Option<ConsoleNotice> {
        self.console.notice(self.address)
    }
}

/// Binds `ottla.admin.listener`. Returns `None` if the setting is empty, or if it is unset and the default
/// address is in use, so that a second node on the same host still starts.
pub(crate) fn bind(config: &BrokerConfig) -> Result<Option<std::net::TcpListener>, StartError> {
    let address = config.get(keys::OTTLA_ADMIN_LISTENER).trim();
    if address.is_empty() {
        return Ok(None);
    }
    let fail =
        |error| StartError::Listen { listener: format!("ottla.admin.listener={address}"), error };
    let socket = match std::net::TcpListener::bind(address) {
        Err(error)
            if error.kind() == ErrorKind::AddrInUse && !config.is_set("ottla.admin.listener") =>
        {
            tracing::warn!(
                "HTTP health checks and metrics are disabled: {address} is in use; set \
                 ottla.admin.listener to another address, or to an empty value"
            );
            return Ok(None);
        }
        bound => bound.map_err(fail)?,
    };
    socket.set_nonblocking(true).map_err(fail)?;
    Ok(Some(socket))
}

/// Serves the admin routes on the socket from [`bind`].
pub(crate) fn start(
    config: &BrokerConfig,
    socket: std::net::TcpListener,
    status: Arc<NodeStatus>,
    scrapes: ScrapeState,
    listeners: Vec<Arc<Listener>>,
    descriptors: Descriptors,
) -> Result<AdminListener, StartError> {
    let local =
        socket.local_addr().map_err(StartError::system("read the admin listener's address"))?;
    let console = Console::new(config, &status, listeners, local.port());
    let hosts = HostCheck::on_loopback(config, local);
    let router =
        routes(AdminState { status, scrapes: Arc::new(scrapes), console: console.clone(), hosts });
    let limits = http::Limits::new(descriptors.admin_connections());
    let serve = async move {
        http::serve(tokio::net::TcpListener::from_std(socket)?, router, limits, None).await;
        Ok(())
    };
    let thread = ListenerThread::spawn("admin", "ottla-console", serve)
        .map_err(StartError::system("start threads"))?;
    Ok(AdminListener { address: local, console, _thread: thread })
}

fn routes(state: AdminState) -> Router {
    let console = state.console.clone();
    let alive = || get(async || "alive\n");
    let router = Router::new()
        .route("/livez", alive())
        .route("/live", alive())
        .route("/readyz", get(readyz))
        .route("/ready", get(readyz))
        .route("/health", get(readyz))
        .route("/healthz", get(readyz))
        .route("/syncz", get(syncz))
        .route("/troubles", get(show_health_issues))
        .route("/metrics", get(show_metrics))
        .with_state(state);
    console.add_routes(router)
}

async fn show_metrics(State(state): State<AdminState>, headers: HeaderMap) -> Response {
    if let Err(message) = state.hosts.check(&headers) {
        return (StatusCode::FORBIDDEN, message + "\n").into_response();
    }
    let kind = [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    match metrics::scrape(state.status, state.scrapes).await {
        Some(page) => (kind, page).into_response(),
        None => (StatusCode::INTERNAL_SERVER_ERROR, "internal error\n").into_response(),
    }
}
