//! Runs a node as a process, from loading the configuration to the graceful shutdown.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use ottla_client::Address;
use ottla_config::BrokerConfig;
use ottla_protocol::ids::BrokerId;
use tokio::runtime::Runtime;
use tokio::sync::oneshot::Receiver;

use super::signals::Signals;
use super::systemd::ServiceManager;
use super::temporary_dir::TemporaryDir;
use super::{parent, ready_line};
use crate::background::BackgroundThread;
use crate::config::{Loaded, Options};
use crate::env::disk::RealDisk;
use crate::error::StartError;
use crate::format::known_cluster_id;
use crate::logging::{self, Stream};
use crate::server::{Node, ShutdownWait, monitored_runtime};
use crate::testing::{Fixture, InitialTopics, check_for_tests};

/// How long a fixture waits for the other brokers and its initial topics.
const TOPICS_TIMEOUT: Duration = Duration::from_secs(60);
/// Buffers that are free only for a moment must be faulted in again after each trim, so trims are rare.
const TRIM_INTERVAL: Duration = Duration::from_secs(30);

/// The options of `ottla start` for a program that runs the node as its child, such as a test.
#[derive(Debug, Clone, Default)]
pub struct Launch {
    /// The cluster id for automatic formatting. A directory of another cluster is an error.
    pub cluster_id: Option<String>,
    /// Applies [`check_for_tests`], spares clients their backoff when they first use a coordinator, and does not
    /// notify systemd, whose socket is the test runner's.
    pub for_tests: bool,
    /// Replaces `log.dirs` with a temporary directory, which is deleted when the node stops.
    pub temporary_dir: bool,
    /// Prints one line of JSON to standard output once the node serves clients, and logs to standard error.
    pub ready_json: bool,
    /// Shuts down when the parent process ends, or when a pipe or socket on standard input closes. The
    /// process then exits within a few seconds, even if [`run_with`] has returned.
    pub exit_with_parent: bool,
}

/// Runs a node until SIGTERM, SIGINT or SIGHUP. `started` is the start time of the process.
/// The node creates `topics` before it is ready. `fixture` needs [`Launch::for_tests`].
///
/// # Errors
/// The node cannot start; see [`StartError`].
pub fn run(
    options: &Options,
    launch: &Launch,
    mut fixture: Fixture,
    topics: InitialTopics,
    started: Instant,
) -> Result<(), StartError> {
    if launch.temporary_dir {
        TemporaryDir::delete_at_exit()?;
    }
    // Handle signals before creating the directory: their default action would leave it behind.
    let process = Process::new(launch)?;
    let temporary = launch.temporary_dir.then(TemporaryDir::create).transpose()?;
    let mut options = options.clone();
    if let Some(dir) = &temporary {
        options.data_dir = Some(dir.path().to_owned());
        fixture.temporary_dir = Some(dir.path().to_owned());
    }
    let process = Process { fixture: launch.for_tests.then_some(fixture), topics, ..process };
    let loaded = Loaded { cluster_id: launch.cluster_id.clone(), ..options.load()? };
    if launch.for_tests {
        check_for_tests(&loaded)?;
    }
    if let Some(cluster_id) = &launch.cluster_id {
        check_cluster_id(&loaded.config, cluster_id)?;
    }
    if !launch.ready_json {
        logging::init(&loaded.config);
        return process.run(&loaded, started, |_| ());
    }
    ready_line::check(&loaded.config)?;
    logging::init_on(&loaded.config, Stream::Stderr);
    let result = process.run(&loaded, started, |node| ready_line::print(node, &loaded.config));
    // The caller's error message must be the last line, although a failed start may leave threads running.
    result.inspect_err(|_| logging::disable())
}

/// Like [`run`], with a configuration that is already loaded. Calls `ready` once the node serves clients.
///
/// # Errors
/// The node cannot start; see [`StartError`].
pub fn run_loaded(
    loaded: &Loaded,
    started: Instant,
    ready: impl FnOnce(&Node),
) -> Result<(), StartError> {
    logging::init(&loaded.config);
    Process::new(&Launch::default())?.run(loaded, started, ready)
}

/// The runtime of a node's process, and the events that stop the node.
struct Process {
    runtime: Runtime,
    manager: ServiceManager,
    is_ready: Arc<AtomicBool>,
    signalled: Receiver<()>,
    wait: ShutdownWait,
    orphaned: Option<Receiver<()>>,
    fixture: Option<Fixture>,
    topics: InitialTopics,
}

impl Process {
    fn new(launch: &Launch) -> Result<Self, StartError> {
        ottla_platform::limit_heaps(crate::memory::usable_bytes());
        let is_ready = Arc::new(AtomicBool::new(false));
        let orphaned =
            launch.exit_with_parent.then(|| parent::watch(Arc::clone(&is_ready))).transpose()?;
        let runtime = monitored_runtime()?;
        let wait = ShutdownWait::default();
        let signalled = runtime.block_on(async {
            Ok::<_, StartError>(Signals::new()?.stop(Arc::clone(&is_ready), wait.clone()))
        })?;
        let manager =
            if launch.for_tests { ServiceManager::default() } else { ServiceManager::from_env() };
        let (fixture, topics) = <_>::default();
        Ok(Self { runtime, manager, is_ready, signalled, wait, orphaned, fixture, topics })
    }

    fn run(
        self,
        loaded: &Loaded,
        started: Instant,
        ready: impl FnOnce(&Node),
    ) -> Result<(), StartError> {
        let Self { runtime, manager, is_ready, signalled, mut wait, orphaned, fixture, topics } =
            self;
        for warning in &loaded.warnings {
            tracing::warn!("{warning}");
        }
        let starting = manager.extend_timeout(&runtime);
        let node = Node::start(fixture.as_ref(), loaded, &runtime, &is_ready)
            .map_err(|error| error.redacted(&loaded.config))?;
        if let Some(address) = client_address(&node, &loaded.config) {
            logging::set_bootstrap_server(&address);
        }
        let is_stopped = || orphaned.iter().chain([&signalled]).any(|event| !event.is_empty());
        if let Err(message) = topics.create(node.broker(), TOPICS_TIMEOUT, &is_stopped) {
            // Skip the controlled shutdown: the other nodes of a cluster fail too.
            node.kill(&runtime);
            return Err(StartError::Format(message));
        }
        starting.abort();
        log_ready(&node, loaded, started);
        manager.ready(&runtime);
        ready(&node);
        let _trimmer = start_trimmer().inspect_err(|error| {
            tracing::warn!("failed to start the thread that releases free memory: {error}");
        });
        let is_orphaned = runtime.block_on(async {
            // An error means that the sender is gone, which happens only when the process exits.
            tokio::select! {
                _ = signalled => false,
                Some(()) = async { orphaned?.await.ok() } => true,
            }
        });
        manager.stopping();
        wait.is_fixture = fixture.is_some() || is_orphaned;
        node.stop_with(&runtime, &wait);
        Ok(())
    }
}

/// Starts the thread that returns free memory to the system. An embedded node leaves that to its process.
fn start_trimmer() -> std::io::Result<BackgroundThread> {
    BackgroundThread::spawn(std::thread::Builder::new().name("ottla-trim".to_owned()), |signal| {
        while signal.sleep(TRIM_INTERVAL) {
            ottla_platform::release_free_memory();
        }
    })
}

/// The node's advertised address, if it is a broker. A listener for clients precedes the one between brokers.
fn client_address(node: &Node, config: &BrokerConfig) -> Option<Address> {
    let image = node.broker().image();
    let listeners = image.broker(BrokerId(config.node_id()))?.listeners.iter();
    let listener = listeners.min_by_key(|it| it.name == config.inter_broker_listener())?;
    Some(Address { host: listener.host.clone(), port: listener.port })
}

fn log_ready(node: &Node, loaded: &Loaded, started: Instant) {
    let addresses: Vec<_> =
        node.addresses().iter().map(|(name, at)| format!("{name} {at}")).collect();
    let mut parts = vec![addresses.join(", ")];
    if let Some((_, client)) = node.addresses().first().filter(|_| loaded.has_default_host) {
        parts.push(format!(
            "to accept remote clients without authentication, add --set listeners=PLAINTEXT://:{}",
            client.port()
        ));
    }
    let console = node.console_notice();
    parts.extend(console.as_ref().map(|console| console.text.clone()));
    tracing::info!(
        "ready after {} ms: node {} of cluster {} listens on {}",
        started.elapsed().as_millis(),
        node.broker().node_id(),
        node.broker().cluster_id(),
        parts.join("; ")
    );
    if !tracing::enabled!(tracing::Level::INFO)
        && let Some(console) = console.filter(|console| console.is_needed_to_log_in)
    {
        tracing::info!(target: logging::LOGIN_LINK, "the node is ready; {}", console.text);
    }
}

/// Rejects the directories of another cluster. Automatic formatting alone would adopt their cluster id.
fn check_cluster_id(config: &BrokerConfig, expected: &str) -> Result<(), StartError> {
    match known_cluster_id(&RealDisk::default(), config)? {
        Some(found) if found != expected => Err(StartError::Format(format!(
            "the data in {} belongs to cluster {found}, but --cluster-id is {expected}; specify \
             that cluster's id or another directory",
            config.log_dirs().join(",")
        ))),
        _ => Ok(()),
    }
}
