//! The admin listener: serves health checks, metrics and the console over HTTP. It has its own thread and
//! runtime, so it responds while the data threads are busy.

mod http;
mod probes;

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use ottla_broker::Listener;
use ottla_config::{BrokerConfig, keys};
use parking_lot::Mutex;

use self::probes::{readyz, show_health_issues, syncz};
use crate::console::Console;
use crate::descriptors::Descriptors;
use crate::error::StartError;
use crate::metrics::{self, ScrapeState};
use crate::status::NodeStatus;

/// The threads for console requests and scrapes. The console limits its own, so that one is left for a scrape.
const BLOCKING_THREADS_MAX: usize = 20;
/// Their stack size. In a debug build, the default is too small to parse the deepest valid Avro schema.
const BLOCKING_STACK_BYTES: usize = 8 << 20;
/// How long stopping the listener waits for scrapes and console requests that run on blocking threads.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The running admin listener. Dropping it closes the socket and joins the listener's threads.
pub(crate) struct AdminListener {
    pub(crate) address: SocketAddr,
    console: Console,
    thread: Option<ListenerThread>,
}

struct ListenerThread {
    /// Dropping this stops the thread.
    stop: tokio::sync::oneshot::Sender<()>,
    /// Disconnects when the thread's runtime has shut down. The mutex only makes the receiver `Sync`.
    finished: Mutex<mpsc::Receiver<()>>,
    handle: JoinHandle<()>,
}

/// The state shared by the health and metrics routes.
#[derive(Clone)]
struct AdminState {
    status: Arc<NodeStatus>,
    scrapes: Arc<ScrapeState>,
    console: Console,
}

impl AdminListener {
    /// The console's URL, including its access token if it has one; `None` without the feature `console`.
    pub(crate) fn console_url(&self) -> Option<String> {
        self.console.url(self.address)
    }
}

impl Drop for AdminListener {
    fn drop(&mut self) {
        let Some(ListenerThread { stop, finished, handle }) = self.thread.take() else { return };
        drop(stop);
        if finished.into_inner().recv_timeout(STOP_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
            tracing::warn!(
                "stopped waiting for the admin listener's requests after {} s",
                STOP_TIMEOUT.as_secs()
            );
            return;
        }
        // The panic hook has already reported a panic.
        let _ = handle.join();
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
    let router =
        routes(AdminState { status, scrapes: Arc::new(scrapes), console: console.clone() });
    let limits = http::Limits::new(descriptors.admin_connections());
    let (stop, stopped) = tokio::sync::oneshot::channel();
    let (finish, finished) = mpsc::channel::<()>();
    let builder = thread::Builder::new().name("ottla-admin".to_owned()).stack_size(1 << 20);
    let serve = move || {
        if let Err(error) = run(socket, router, limits, stopped) {
            tracing::error!("the admin listener failed: {error}");
        }
        drop(finish);
    };
    let handle = builder.spawn(serve).map_err(StartError::system("start threads"))?;
    let thread = ListenerThread { stop, finished: Mutex::new(finished), handle };
    Ok(AdminListener { address: local, console, thread: Some(thread) })
}

fn run(
    socket: std::net::TcpListener,
    router: Router,
    limits: http::Limits,
    stopped: tokio::sync::oneshot::Receiver<()>,
) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .thread_name("ottla-console")
        .on_thread_start(ottla_platform::register_thread_heap)
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .thread_stack_size(BLOCKING_STACK_BYTES)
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

async fn show_metrics(State(state): State<AdminState>) -> Response {
    let kind = [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    match metrics::scrape(state.status, state.scrapes).await {
        Some(page) => (kind, page).into_response(),
        None => (StatusCode::INTERNAL_SERVER_ERROR, "internal error\n").into_response(),
    }
}
