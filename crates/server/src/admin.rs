//! The admin listener: serves health checks, metrics and the console over HTTP. It has its own thread and
//! runtime, so it responds while the data threads are busy.

mod http;
pub(crate) mod socket_owner;

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;

use axum::Router;
use axum::extract::{ConnectInfo, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use ottla_broker::Listener;
use ottla_broker::observability::health::{Cause, HealthIssue};
use ottla_config::{BrokerConfig, keys};
use ottla_console::Console;
use serde_json::json;

use crate::error::StartError;
use crate::format::host_name;
use crate::metrics;
use crate::process::descriptors::Descriptors;
use crate::server::NodeStatus;

/// Limits how many console requests inspect the cluster concurrently.
const BLOCKING_THREADS_MAX: usize = 8;

/// The running admin listener. Dropping it stops the listener.
pub(crate) struct AdminListener {
    pub(crate) address: SocketAddr,
    console: Arc<Console>,
    _stop: tokio::sync::oneshot::Sender<()>,
}

/// The state shared by the health and metrics routes.
#[derive(Clone)]
struct AdminState {
    status: Arc<NodeStatus>,
    console: Arc<Console>,
}

impl AdminListener {
    /// The console's URL, including its access token if it has one.
    pub(crate) fn console_url(&self) -> String {
        let token = self.console.token().map(|token| format!("#token={token}"));
        format!("http://{}/{}", self.address, token.unwrap_or_default())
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
    listeners: Vec<Arc<Listener>>,
    descriptors: Descriptors,
) -> Result<AdminListener, StartError> {
    let local =
        socket.local_addr().map_err(StartError::system("read the admin listener's address"))?;
    let advertised = config.advertised_listeners().iter();
    let names = advertised.map(|listener| listener.server.host.clone()).chain([host_name()]);
    let names = (names.filter(|name| !name.is_empty()).collect(), local.port());
    let host = Arc::clone(&status) as _;
    let console = Console::new(&status.broker, host, listeners, names);
    let router = routes(AdminState { status, console: Arc::clone(&console) });
    let limits = http::Limits::new(descriptors.admin_connections());
    let (stop, stopped) = tokio::sync::oneshot::channel();
    let builder = thread::Builder::new().name("ottla-admin".to_owned()).stack_size(1 << 20);
    let serve = move || {
        if let Err(error) = run(socket, router, limits, stopped) {
            tracing::error!("the admin listener failed: {error}");
        }
    };
    builder.spawn(serve).map_err(StartError::system("start threads"))?;
    Ok(AdminListener { address: local, console, _stop: stop })
}

fn run(
    socket: std::net::TcpListener,
    router: Router,
    limits: http::Limits,
    stopped: tokio::sync::oneshot::Receiver<()>,
) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .thread_name("ottla-console")
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let socket = tokio::net::TcpListener::from_std(socket)?;
        tokio::select! {
            () = http::serve(socket, router, limits) => Ok(()),
            _ = stopped => Ok(()),
        }
    })
}

fn routes(state: AdminState) -> Router {
    let console = state.console.routes();
    let alive = || get(async || "alive\n");
    let not_found = async || (StatusCode::NOT_FOUND, "page not found; the console is at /\n");
    Router::new()
        .route("/livez", alive())
        .route("/live", alive())
        .route("/readyz", get(readyz))
        .route("/ready", get(readyz))
        .route("/health", get(readyz))
        .route("/healthz", get(readyz))
        .route("/troubles", get(show_health_issues))
        .route("/metrics", get(show_metrics))
        .with_state(state)
        .merge(console)
        .fallback(not_found)
}

impl AdminState {
    /// Returns the active health issues, and whether any was redacted because the requester may not see its
    /// details.
    fn health_issues(&self, peer: SocketAddr, head: &Parts) -> (Vec<HealthIssue>, bool) {
        // These causes describe the node's own setup. Any other may name a user, an address, a group or a
        // topic.
        const PUBLIC: [Cause; 3] = [Cause::DiskLow, Cause::Certificate, Cause::CoordinatorTopic];
        let mut issues = self.status.broker.health_issues();
        let is_private = |issue: &HealthIssue| !PUBLIC.contains(&issue.cause);
        let is_redacted =
            issues.iter().any(is_private) && !self.console.may_see_health_issues(peer, head);
        for issue in issues.iter_mut().filter(|issue| is_redacted && is_private(issue)) {
            issue.subject.clear();
            issue.sentence = format!(
                "the node reports the health issue \"{}\"; for details, see its log or log in to \
                 the console",
                issue.cause.name()
            );
        }
        (issues, is_redacted)
    }
}

/// The readiness check: 200 once the node serves clients and every log directory is online, otherwise 503.
/// Both list the health issues. A full disk does not fail the check, because consumers can still read.
async fn readyz(
    State(state): State<AdminState>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    head: Parts,
) -> Response {
    let status = &state.status;
    let waiting = status.waiting.line(|| state.console.may_see_health_issues(peer, &head));
    if !status.is_ready.load(Ordering::Acquire) {
        let progress = match status.log_loading.get() {
            Some((open, all)) => format!("starting: {open} of {all} logs are open\n"),
            None => "starting\n".to_owned(),
        };
        return (StatusCode::SERVICE_UNAVAILABLE, progress + &waiting).into_response();
    }
    let (issues, _) = state.health_issues(peer, &head);
    let is_offline = issues.iter().any(|issue| issue.cause == Cause::DirectoryOffline);
    let lines = issues.iter().map(|issue| format!("{}: {}\n", issue.cause.name(), issue.sentence));
    let mut lines: Vec<String> = lines.collect();
    lines.dedup();
    let lines = lines.concat();
    match is_offline {
        true => (StatusCode::SERVICE_UNAVAILABLE, lines).into_response(),
        false => format!("ready\n{waiting}{lines}").into_response(),
    }
}

/// Lists the health issues as JSON, for `ottla doctor`.
async fn show_health_issues(
    State(state): State<AdminState>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    head: Parts,
) -> Response {
    let (status, (issues, is_redacted)) = (&state.status, state.health_issues(peer, &head));
    let broker = &status.broker;
    let to_json = |issue: &HealthIssue| {
        json!({
            "cause": issue.cause.name(),
            "subject": issue.subject,
            "grave": issue.is_critical(),
            "since": issue.since.0,
            "count": issue.count,
            "sentence": issue.sentence,
        })
    };
    let page = json!({
        "node": broker.node_id().0,
        "cluster": broker.cluster_id(),
        "ready": status.is_ready.load(Ordering::Acquire),
        "troubles": issues.iter().map(to_json).collect::<Vec<_>>(),
        "redacted": is_redacted,
    });
    ([(header::CONTENT_TYPE, "application/json")], format!("{page}\n")).into_response()
}

async fn show_metrics(State(state): State<AdminState>) -> Response {
    let kind = [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    (kind, metrics::render(&state.status)).into_response()
}
