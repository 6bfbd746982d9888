//! A node's life: its start, its graceful shutdown and its abrupt end.

mod fenced_acceptor;
mod lifecycle;
mod log_loader;
mod services;
mod startup;
mod waiting;

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use ottla_broker::{Broker, Stage};
use ottla_net::StallMonitor;
use tokio::runtime::{Builder, Runtime};

pub(crate) use self::lifecycle::ShutdownWait;
use self::services::Supervisor;
use crate::admin::AdminListener;
use crate::config::Loaded;
use crate::error::StartError;
use crate::fail_stop::FailStop;
use crate::registry::RegistryListener;
use crate::status::NodeStatus;
use crate::testing::Fixture;

/// How long a shutdown waits for connections to write their last responses.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The limit on threads that read uncached file ranges, run expensive requests or recompress batches.
const BLOCKING_THREADS_MAX: usize = 48;

/// The same for a node's own process. All work that is known to be long has a lower limit of its own. The rest is for the
/// connections that block without notice, as when a device's queue is full: the node stops if they take all threads.
const MONITORED_THREADS_MAX: usize = 2048;

/// A running node: a broker, a controller or both. Call [`Node::stop`] to shut it down gracefully.
///
/// Starting, stopping, killing and dropping a node block, so asynchronous code must not do them.
pub struct Node {
    supervisor: Supervisor,
    status: Arc<NodeStatus>,
    addresses: Vec<(String, SocketAddr)>,
}

/// Builds the runtime for client connections, with one thread per core.
///
/// # Errors
/// Threads cannot be started.
pub fn runtime() -> Result<Runtime, StartError> {
    build_runtime(
        Builder::new_multi_thread().max_blocking_threads(BLOCKING_THREADS_MAX),
        "ottla-net",
    )
}

/// Like [`runtime`], for a node that has its own process. A blocked thread of this runtime delays no other connection.
pub(crate) fn monitored_runtime() -> Result<Runtime, StartError> {
    let mut builder = Builder::new_multi_thread();
    configure(builder.max_blocking_threads(MONITORED_THREADS_MAX), "ottla-net");
    StallMonitor::build_runtime(&mut builder, network_threads())
        .map_err(StartError::system("start threads"))
}

/// Returns Tokio's default number of workers.
fn network_threads() -> usize {
    let configured = std::env::var("TOKIO_WORKER_THREADS").ok().and_then(|text| text.parse().ok());
    let threads = configured.or_else(|| std::thread::available_parallelism().ok());
    threads.map_or(1, NonZeroUsize::get)
}

/// Builds the single-threaded runtime for the controller listeners.
fn controller_runtime() -> Result<Runtime, StartError> {
    build_runtime(
        Builder::new_multi_thread().worker_threads(1).max_blocking_threads(BLOCKING_THREADS_MAX),
        "ottla-ctl",
    )
}

fn build_runtime(builder: &mut Builder, name: &str) -> Result<Runtime, StartError> {
    configure(builder, name);
    builder.on_thread_start(ottla_platform::register_thread_heap);
    builder.build().map_err(StartError::system("start threads"))
}

fn configure(builder: &mut Builder, name: &str) {
    builder.thread_name(name).thread_stack_size(1 << 20).enable_all();
}

impl Node {
    /// Starts a node whose client connections run on `runtime`. Sets `is_ready` just before it accepts
    /// clients. A fatal error exits the process.
    /// With a `fixture`, the node serves a test.
    ///
    /// # Errors
    /// The node cannot start; see [`StartError`].
    pub fn start(
        fixture: Option<&Fixture>,
        loaded: &Loaded,
        runtime: &Runtime,
        is_ready: &Arc<AtomicBool>,
    ) -> Result<Self, StartError> {
        startup::start(loaded, runtime, is_ready, &FailStop::of_process(), fixture)
    }

    /// Starts a node inside another program, and blocks until it accepts clients. A fatal error halts only this
    /// node, through `fail_stop`. Dropping the node also halts it.
    /// With a `fixture`, the node serves a test.
    ///
    /// # Errors
    /// The node cannot start, or has halted. The message contains no secrets, and the node's ports and
    /// directories are free again.
    pub fn start_embedded(
        fixture: Option<&Fixture>,
        loaded: &Loaded,
        runtime: &Runtime,
        fail_stop: &FailStop,
    ) -> Result<Self, StartError> {
        startup::start(loaded, runtime, &Arc::default(), fail_stop, fixture).map_err(|error| {
            // After a halt, any other error is only its consequence.
            match fail_stop.reason() {
                Some(reason) => lifecycle::halted(loaded.config.redact(&reason)),
                None => error.redacted(&loaded.config),
            }
        })
    }

    /// The name and bound address of each Kafka listener.
    #[must_use]
    pub fn addresses(&self) -> &[(String, SocketAddr)] {
        &self.addresses
    }

    /// The node's broker, which also hosts the controller role.
    #[must_use]
    pub fn broker(&self) -> &Arc<Broker> {
        &self.status.broker
    }

    /// The admin listener's address, if it runs.
    #[must_use]
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.supervisor.services.admin.lock().as_ref().map(|admin| admin.address)
    }

    /// The console's URL, if the admin listener runs and this build has the console. On a cluster without users
    /// it includes the token that permits changes.
    #[must_use]
    pub fn console(&self) -> Option<String> {
        self.supervisor.services.admin.lock().as_ref().and_then(AdminListener::console_url)
    }

    pub(crate) fn console_notice(&self) -> Option<crate::console::ConsoleNotice> {
        self.supervisor.services.admin.lock().as_ref().and_then(AdminListener::console_notice)
    }

    /// The URL of the built-in schema registry, if it runs.
    #[must_use]
    pub fn schema_registry_url(&self) -> Option<String> {
        self.supervisor.services.registry.lock().as_ref().map(RegistryListener::url)
    }

    /// Shuts down gracefully: hands over leaderships, stops accepting connections, writes the completed
    /// responses, closes the logs and records the clean shutdown. If the node has halted, or halts meanwhile,
    /// this acts as [`Node::kill`].
    pub fn stop(self, runtime: &Runtime) {
        self.stop_with(runtime, &ShutdownWait::default());
    }

    /// Like [`Node::stop`], with a wait for the controller that the caller can end.
    pub(crate) fn stop_with(self, runtime: &Runtime, wait: &ShutdownWait) {
        tracing::info!("stopping");
        let begun = Instant::now();
        let (broker, env) = (self.broker(), &self.supervisor.services.env);
        services::stop(&self.supervisor.services.watcher);
        self.unless_halted(|| hand_over(broker, wait, &env.fail_stop));
        services::stop(&self.supervisor.services.registry);
        let aborted = self.supervisor.close_connections(runtime, DRAIN_TIMEOUT);
        if aborted > 0 {
            tracing::warn!("aborted {aborted} connections that did not close in time");
        }
        // Stop timers and jobs first, because none may touch a closed log.
        env.stop();
        self.unless_halted(|| broker.shut_down());
        self.supervisor.finish(runtime);
        tracing::info!("stopped in {} ms", begun.elapsed().as_millis());
    }

    /// Ends the node as SIGKILL would: without a controlled shutdown, further responses or a clean shutdown
    /// marker. Returns when its ports are closed and nothing can write to its directories any more.
    ///
    /// Only an embedded node fences its disk. A node from [`Node::start`] finishes the steps in progress, waits
    /// at most five seconds for a replica append, and keeps its directory locks while a clone of
    /// [`Node::broker`] exists.
    pub fn kill(self, runtime: &Runtime) {
        self.supervisor.kill(runtime);
    }

    /// Runs one step of the graceful shutdown. A panic in it is a fatal error.
    fn unless_halted(&self, step: impl FnOnce()) {
        let fail_stop = &self.supervisor.services.env.fail_stop;
        if !fail_stop.has_ended() && catch_unwind(AssertUnwindSafe(step)).is_err() {
            fail_stop
                .internal_error("internal error during shutdown; the next start recovers the logs");
        }
    }
}

/// Moves the leaderships of partitions and of the quorum to other nodes.
fn hand_over(broker: &Broker, wait: &ShutdownWait, fail_stop: &FailStop) {
    if broker.quorum.is_alone() && !broker.image().has_active_broker_besides(broker.node_id()) {
        return;
    }
    if broker.stage() == Stage::Serving && broker.epoch() >= 0 {
        wait.run(broker, fail_stop);
    }
    if !fail_stop.has_ended() && !broker.quorum.is_alone() {
        broker.quorum.begin_shutdown();
    }
}
