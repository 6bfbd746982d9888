//! The web console: its routes, its view of this node, and the history that it shows.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::thread::Builder;

use axum::Router;
use axum::http::StatusCode;
use axum::http::request::Parts;
use bytes::Bytes;
use ottla_broker::{Broker, Listener};
use ottla_config::BrokerConfig;
use ottla_console::{Host, Process, Sampler, TOKEN_FILE};
use ottla_local::AllowedHosts;
use ottla_local::lag::LagCache;

use super::{ConsoleNotice, socket_owner};
use crate::background::{BackgroundThread, StopSignal};
use crate::error::StartError;
use crate::host::host_name;
use crate::status::NodeStatus;

/// The console of an admin listener.
#[derive(Clone)]
pub(crate) struct Console {
    inner: Arc<ottla_console::Console>,
    /// The file that has the token, which the log then must not show.
    token_file: Option<PathBuf>,
}

impl Console {
    /// How to see the details of a redacted health issue.
    pub(crate) const DETAILS_HINT: &str = "see its log or log in to the console";

    /// `listeners` are the listeners whose users can log in, and `port` is the admin listener's port.
    pub(crate) fn new(
        config: &BrokerConfig,
        status: &Arc<NodeStatus>,
        listeners: Vec<Arc<Listener>>,
        port: u16,
    ) -> Self {
        let (host, hosts) = (Arc::clone(status) as _, AllowedHosts::new(config, &host_name()));
        let inner = ottla_console::Console::new(&status.broker, host, listeners, (hosts, port));
        let secret = inner.token().filter(|_| inner.is_protected());
        let token_file = secret.map(|token| {
            let path = Path::new(config.metadata_log_dir()).join(TOKEN_FILE);
            if let Err(error) = write_token(&path, token) {
                tracing::warn!(
                    "failed to write {}: {error}; nobody can log in to the console until a restart",
                    path.display()
                );
            }
            path
        });
        Self { inner, token_file }
    }

    /// The console's URL on the admin listener at `address`, including its access token if it has one.
    pub(crate) fn url(&self, address: SocketAddr) -> Option<String> {
        let token = self.inner.token().map(|token| format!("#token={token}"));
        Some(base_url(address) + &token.unwrap_or_default())
    }

    /// Tells the log's readers where the console is, and how to log in.
    pub(crate) fn notice(&self, address: SocketAddr) -> Option<ConsoleNotice> {
        let text = match &self.token_file {
            Some(path) => format!(
                "its console's token is in {}; its console is at {}",
                path.display(),
                base_url(address)
            ),
            None => format!("its console is at {}", self.url(address)?),
        };
        Some(ConsoleNotice { text, is_needed_to_log_in: self.inner.token().is_some() })
    }

    /// Adds the console's routes, and the response for unknown paths, to `router`.
    pub(crate) fn add_routes(&self, router: Router) -> Router {
        let not_found = async || (StatusCode::NOT_FOUND, "page not found; the console is at /\n");
        router.merge(self.inner.routes()).fallback(not_found)
    }

    /// Whether the sender of a request may see the users, addresses and topics that health issues name.
    pub(crate) fn may_see_health_issues(&self, peer: SocketAddr, head: &Parts) -> bool {
        self.inner.may_see_health_issues(peer, head)
    }
}

fn base_url(address: SocketAddr) -> String {
    // Browsers reject a wildcard address.
    if address.ip().is_unspecified() {
        return format!("http://localhost:{}/", address.port());
    }
    format!("http://{address}/")
}

/// Creates a new file, because an existing one may have another owner or mode.
fn write_token(path: &Path, token: &str) -> io::Result<()> {
    // If the removal fails, so does the creation.
    let _ = fs::remove_file(path);
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    writeln!(file, "{token}")
}

/// Responds to the queries that the consoles of all nodes send to this node.
#[derive(Default)]
pub(crate) struct ConsoleHost {
    /// Weak, because the status owns the broker, whose environment owns this host.
    status: OnceLock<Weak<NodeStatus>>,
}

impl ConsoleHost {
    /// Sets the source of the reports. Later calls have no effect.
    pub(crate) fn set(&self, status: &Arc<NodeStatus>) {
        let _ = self.status.set(Arc::downgrade(status));
    }

    /// The report for a query; `None` if the query is unknown or the node has no status.
    pub(crate) fn report(&self, broker: &Broker, request: &[u8]) -> Option<Bytes> {
        let status = self.status.get()?.upgrade()?;
        ottla_console::handle_query(broker, &*status, request)
    }
}

/// The thread that records the samples. It runs on every broker, also without an admin listener, because the
/// console of any node adds up the samples of all brokers. Dropping it stops and joins the thread.
pub(crate) struct History {
    /// `None` on a dedicated controller, which serves no clients.
    _thread: Option<BackgroundThread>,
}

impl History {
    /// Starts sampling.
    pub(crate) fn start(status: &Arc<NodeStatus>) -> Result<Self, StartError> {
        if !status.broker.config().is_broker() {
            return Ok(Self { _thread: None });
        }
        let host = Arc::clone(status) as _;
        let mut sampler = Sampler::new(&status.broker, host, Arc::clone(&status.samples));
        let run = move |signal: StopSignal| {
            while signal.sleep(sampler.pause()) {
                sampler.sample();
            }
        };
        let builder = Builder::new().name("ottla-history".to_owned()).stack_size(1 << 20);
        let thread = BackgroundThread::spawn(builder, run);
        Ok(Self { _thread: Some(thread.map_err(StartError::system("start threads"))?) })
    }
}

impl Host for NodeStatus {
    fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Acquire)
    }

    fn process(&self) -> Process {
        let usage = ottla_platform::process_usage();
        Process {
            cpu_seconds: usage.cpu_seconds.unwrap_or_default(),
            resident_bytes: usage.resident_bytes.unwrap_or_default(),
            virtual_bytes: usage.virtual_bytes.unwrap_or_default(),
            threads: usage.threads.unwrap_or_default(),
            descriptors: usage.descriptors.unwrap_or_default(),
            started: self.started_ms,
        }
    }

    fn certificates(&self) -> Vec<(String, i64)> {
        let expiries = self.keys.days_to_expiry().into_iter();
        expiries.map(|(listener, days)| (listener.to_owned(), days)).collect()
    }

    fn cluster_state(&self) -> ottla_health::ClusterState {
        self.health.state(&self.broker)
    }

    fn is_own_user(&self, peer: SocketAddr, port: u16) -> bool {
        socket_owner::is_own_user(peer, port)
    }

    #[cfg(feature = "schema-registry")]
    fn schema_registry(&self) -> Option<Box<dyn ottla_schema::records::Source>> {
        self.registry.get().map(ottla_registry::Registry::source)
    }

    #[cfg(feature = "schema-registry")]
    fn call_registry(
        &self,
        client: &ottla_broker::ForwardedClient,
        method: &str,
        path: &str,
        body: Bytes,
    ) -> Option<Result<Vec<u8>, (u16, String)>> {
        self.registry.get().map(|registry| registry.call(client, method, path, body))
    }

    fn history(&self) -> Option<&ottla_console::History> {
        Some(&self.samples)
    }

    fn lag_cache(&self) -> Option<&LagCache> {
        Some(&self.lag)
    }
}

/// Accepts the console's settings: this build implements them.
pub(crate) fn check_settings(_config: &BrokerConfig) -> Result<(), StartError> {
    Ok(())
}
