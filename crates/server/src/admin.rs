//! The admin listener: health, metrics and the console over HTTP, on a thread and a runtime of its own, so that
//! it answers while data threads are busy.

mod http;
pub(crate) mod peer;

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
use ottla_broker::troubles::{Cause, Trouble};
use ottla_config::{BrokerConfig, keys};
use ottla_console::Console;
use serde_json::json;

use crate::descriptors::Descriptors;
use crate::error::StartError;
use crate::format::host_name;
use crate::metrics;
use crate::server::Observed;

/// Most looks at the cluster at the same time.
const LOOKS_MAX: usize = 8;

/// The admin listener while it runs. It stops when this is dropped.
pub(crate) struct Admin {
    pub(crate) address: SocketAddr,
    console: Arc<Console>,
    _stop: tokio::sync::oneshot::Sender<()>,
}

/// What the pages for machines are made from.
#[derive(Clone)]
struct Pages {
    observed: Arc<Observed>,
    console: Arc<Console>,
}

impl Admin {
    /// The console's address.
    pub(crate) fn link(&self) -> String {
        let token = self.console.token().map(|token| format!("#token={token}"));
        format!("http://{}/{}", self.address, token.unwrap_or_default())
    }
}

/// Starts the listener of `ottla.admin.listener`; none if it is empty, or if nobody asked for the
/// default address and it is taken: a second node of this host serves its clients all the same.
pub(crate) fn start(
    config: &BrokerConfig,
    observed: Arc<Observed>,
    listeners: Vec<Arc<Listener>>,
    descriptors: Descriptors,
) -> Result<Option<Admin>, StartError> {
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
    let local = socket.local_addr().map_err(fail)?;
    let advertised = config.advertised_listeners().iter();
    let names = advertised.map(|listener| listener.server.host.clone()).chain([host_name()]);
    let names = (names.filter(|name| !name.is_empty()).collect(), local.port());
    let host = Arc::clone(&observed) as _;
    let console = Console::new(&observed.broker, host, listeners, names);
    let router = routes(Pages { observed, console: Arc::clone(&console) });
    let limits = http::Limits::new(descriptors.admin_connections());
    let (stop, stopped) = tokio::sync::oneshot::channel();
    let builder = thread::Builder::new().name("ottla-admin".to_owned()).stack_size(1 << 20);
    let serve = move || {
        if let Err(error) = run(socket, router, limits, stopped) {
            tracing::error!("the admin listener failed: {error}");
        }
    };
    builder.spawn(serve).map_err(StartError::system("start threads"))?;
    Ok(Some(Admin { address: local, console, _stop: stop }))
}

fn run(
    socket: std::net::TcpListener,
    router: Router,
    limits: http::Limits,
    stopped: tokio::sync::oneshot::Receiver<()>,
) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .thread_name("ottla-console")
        .max_blocking_threads(LOOKS_MAX)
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

fn routes(pages: Pages) -> Router {
    let console = pages.console.routes();
    let alive = || get(async || "alive\n");
    let lost = async || (StatusCode::NOT_FOUND, "page not found; the console is at /\n");
    Router::new()
        .route("/livez", alive())
        .route("/live", alive())
        .route("/readyz", get(readyz))
        .route("/ready", get(readyz))
        .route("/health", get(readyz))
        .route("/healthz", get(readyz))
        .route("/troubles", get(show_troubles))
        .route("/metrics", get(show_metrics))
        .with_state(pages)
        .merge(console)
        .fallback(lost)
}

impl Pages {
    /// The troubles as the sender of a request may see them, and whether details were left out.
    fn troubles(&self, peer: SocketAddr, head: &Parts) -> (Vec<Trouble>, bool) {
        // These describe the node's own setup. Any other may name a user, an address, a group or a topic.
        const PUBLIC: [Cause; 3] = [Cause::DiskLow, Cause::Certificate, Cause::CoordinatorTopic];
        let mut troubles = self.observed.broker.current_troubles();
        let is_private = |trouble: &Trouble| !PUBLIC.contains(&trouble.cause);
        let is_redacted =
            troubles.iter().any(is_private) && !self.console.may_see_health_issues(peer, head);
        for trouble in troubles.iter_mut().filter(|trouble| is_redacted && is_private(trouble)) {
            trouble.subject.clear();
            trouble.sentence = format!(
                "the node reports the health issue \"{}\"; for details, see its log or log in to \
                 the console",
                trouble.cause.name()
            );
        }
        (troubles, is_redacted)
    }
}

/// 200 once clients are served and every directory is online, else 503; either way with what does not
/// work. A full disk is no reason to send readers elsewhere.
async fn readyz(
    State(pages): State<Pages>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    head: Parts,
) -> Response {
    let observed = &pages.observed;
    if !observed.is_ready.load(Ordering::Acquire) {
        let how_far = match observed.opening.get() {
            Some((open, all)) => format!("starting: {open} of {all} logs are open\n"),
            None => "starting\n".to_owned(),
        };
        return (StatusCode::SERVICE_UNAVAILABLE, how_far).into_response();
    }
    let (troubles, _) = pages.troubles(peer, &head);
    let is_offline = troubles.iter().any(|trouble| trouble.cause == Cause::DirectoryOffline);
    let lines =
        troubles.iter().map(|trouble| format!("{}: {}\n", trouble.cause.name(), trouble.sentence));
    let mut lines: Vec<String> = lines.collect();
    lines.dedup();
    let lines = lines.concat();
    match is_offline {
        true => (StatusCode::SERVICE_UNAVAILABLE, lines).into_response(),
        false => format!("ready\n{lines}").into_response(),
    }
}

/// What `ottla doctor` asks for.
async fn show_troubles(
    State(pages): State<Pages>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    head: Parts,
) -> Response {
    let (observed, (troubles, is_redacted)) = (&pages.observed, pages.troubles(peer, &head));
    let broker = &observed.broker;
    let one = |trouble: &Trouble| {
        json!({
            "cause": trouble.cause.name(),
            "subject": trouble.subject,
            "grave": trouble.is_grave(),
            "since": trouble.since.0,
            "count": trouble.count,
            "sentence": trouble.sentence,
        })
    };
    let page = json!({
        "node": broker.node_id().0,
        "cluster": broker.cluster_id(),
        "ready": observed.is_ready.load(Ordering::Acquire),
        "troubles": troubles.iter().map(one).collect::<Vec<_>>(),
        "redacted": is_redacted,
    });
    ([(header::CONTENT_TYPE, "application/json")], format!("{page}\n")).into_response()
}

async fn show_metrics(State(pages): State<Pages>) -> Response {
    let kind = [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    (kind, metrics::render(&pages.observed)).into_response()
}
