//! Starts a node's components in order, serves clients, and shuts down gracefully.

mod lifecycle;
mod log_loader;
mod status;
mod waiting;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak, mpsc};
use std::time::{Duration, Instant};

use ottla_broker::{Broker, Env, Stage, StartBroker};
use ottla_config::{BrokerConfig, keys};
use ottla_net::{MemoryBudget, NetMetrics, NetServer};
use ottla_storage::OpenFiles;
use tokio::runtime::{Builder, Runtime};

use self::log_loader::open_logs;
pub(crate) use self::status::NodeStatus;
use crate::admin::{self, AdminListener};
use crate::config::Loaded;
use crate::env::clock::Clock;
use crate::env::disk::RealDisk;
use crate::env::job_queues::fatal_exit;
use crate::env::{RealEnv, object_store};
use crate::error::StartError;
use crate::format::{all_dirs, auto_format};
use crate::history::{self, HistoryThread};
use crate::network::acceptor::BrokerAcceptor;
use crate::network::listeners::{self, Binding};
use crate::preflight::{self, Prepared};
use crate::process::descriptors::Descriptors;
use crate::security::tls::{self, TlsKeys};

/// How long a shutdown waits for connections to write their last responses.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The limit on threads that read uncached file ranges for connections.
const BLOCKING_THREADS_MAX: usize = 16;

/// A running node: a broker, a controller or both. Call [`Node::stop`] to shut it down gracefully.
pub struct Node {
    broker: Arc<Broker>,
    env: Arc<RealEnv>,
    net: NetServer,
    controller: ControllerNet,
    addresses: Vec<(String, SocketAddr)>,
    admin: Option<AdminListener>,
    _history: Option<HistoryThread>,
    /// Dropping this ends the reports on why the node waits for the controllers.
    watcher: Option<mpsc::Sender<()>>,
}

/// The controller listeners. They have their own connection limit and thread, so client load on this node
/// cannot delay broker heartbeats.
struct ControllerNet {
    net: NetServer,
    runtime: Runtime,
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

/// Builds the single-threaded runtime for the controller listeners.
fn controller_runtime() -> Result<Runtime, StartError> {
    build_runtime(
        Builder::new_multi_thread().worker_threads(1).max_blocking_threads(1),
        "ottla-ctl",
    )
}

fn build_runtime(builder: &mut Builder, name: &str) -> Result<Runtime, StartError> {
    let builder = builder.thread_name(name).thread_stack_size(1 << 20).enable_all();
    builder.build().map_err(StartError::system("start threads"))
}

impl Node {
    /// Starts a node whose client connections run on `runtime`. Sets `is_ready` just before it accepts
    /// clients.
    ///
    /// # Errors
    /// The node cannot start; see [`StartError`].
    pub fn start(
        loaded: &Loaded,
        runtime: &Runtime,
        is_ready: Arc<AtomicBool>,
    ) -> Result<Self, StartError> {
        let config = Arc::new(loaded.config.clone());
        let clock = Clock::start();
        let Prepared { keys, bound, admin, format } = preflight::prepare(loaded)?;
        let descriptors = Descriptors::allocate(&config);
        let advertised_controller =
            listeners::advertised(config.advertised_controller_listeners(), &bound.controller);
        if let Some(plan) = format {
            auto_format::execute(&config, plan, &advertised_controller)?;
        }
        let disk = Arc::new(RealDisk::new(&all_dirs(&config)));
        let dirs = preflight::open_dirs(&(Arc::clone(&disk) as _), loaded)?;
        let net = NetServer::new();
        let controller = ControllerNet { net: NetServer::new(), runtime: controller_runtime()? };
        let (limit, store) = (descriptors.connections(), object_store::open(loaded)?);
        let env = Arc::new(RealEnv::new(clock, &net, &controller.net, limit, &keys, &disk, store));
        let audit = env.audit.start(config.get(keys::OTTLA_AUDIT_LOG_FILE), config.node_id());
        audit.map_err(StartError::system("open the audit log"))?;
        let start = StartBroker {
            env: Arc::clone(&env) as _,
            disk,
            open_files: OpenFiles::new(descriptors.log_files.try_into().unwrap_or(usize::MAX)),
            config: Arc::clone(&config),
            dirs,
            advertised: listeners::advertised(config.advertised_listeners(), &bound.broker),
            advertised_controller,
        };
        let (broker, mut tasks) = Broker::open(start)?;
        let status =
            NodeStatus::new(&broker, &net, &keys, &is_ready, &env, [runtime, &controller.runtime]);
        env.set_console_host(Arc::clone(&status) as _);
        // Start the admin listener early: liveness checks arrive during registration and log recovery.
        let listeners = bound.broker.iter().map(|bound| Arc::clone(&bound.listener)).collect();
        let start =
            |socket| admin::start(&config, socket, Arc::clone(&status), listeners, descriptors);
        let admin = admin.map(start).transpose()?;
        let all = bound.broker.iter().chain(&bound.controller);
        let addresses = all.map(|b| (b.listener.name.clone(), b.socket.local_addr())).collect();
        let budget = listeners::controller_budget(&config);
        let serve_controllers =
            |bound| serve(&broker, &controller.net, bound, &budget, &controller.runtime, clock);
        let threads = config.log_dirs().len() * recovery_threads(&config);
        let (mut controllers, mut watcher) = (Some(bound.controller), None);
        if broker.quorum.is_alone() {
            preflight::check_image(&config, &broker.image())?;
            open_logs(&broker, &tasks, threads, &status.log_loading);
            env.attach(&broker).map_err(StartError::system("start threads"))?;
        } else {
            env.attach(&broker).map_err(StartError::system("start threads"))?;
            // Serve the controller listeners at once, because the quorum needs them to elect a leader.
            let served = controllers.take().map(serve_controllers).transpose()?;
            status.listeners.lock().extend(served.unwrap_or_default());
            env.schedule_control(env.monotonic());
            watcher = Some(waiting::watch(&status, &config)?);
            if config.is_broker() {
                lifecycle::register(&broker, &config)?;
                tasks = broker.take_over_metadata();
            }
            open_logs(&broker, &tasks, threads, &status.log_loading);
        }
        broker.serve()?;
        lifecycle::wait_for_stage(&broker, Stage::Serving)?;
        if config.is_broker() && broker.quorum.is_alone() {
            warn_of_replication_factors(&broker);
        }
        // Set `is_ready` before accepting clients: from then on a signal must cause a graceful shutdown.
        is_ready.store(true, Ordering::Release);
        let client_budget = listeners::budget(&config);
        let mut served = serve(&broker, &net, bound.broker, &client_budget, runtime, clock)?;
        served.extend(controllers.map(serve_controllers).transpose()?.unwrap_or_default());
        status.listeners.lock().append(&mut served);
        runtime.spawn(watch_keys(keys, Arc::downgrade(&broker)));
        let _history = history::start(&status)?;
        Ok(Self { broker, env, net, controller, addresses, admin, watcher, _history })
    }

    /// The name and bound address of each Kafka listener.
    #[must_use]
    pub fn addresses(&self) -> &[(String, SocketAddr)] {
        &self.addresses
    }

    /// The node's broker, which also hosts the controller role.
    #[must_use]
    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    /// The admin listener's address, if there is one.
    #[must_use]
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin.as_ref().map(|admin| admin.address)
    }

    /// The console's URL, if the admin listener runs. On a cluster without users it includes the token that
    /// permits changes.
    #[must_use]
    pub fn console(&self) -> Option<String> {
        self.admin.as_ref().map(AdminListener::console_url)
    }

    /// Shuts down gracefully: hands over leaderships, stops accepting connections, writes the completed
    /// responses, closes the logs and records the clean shutdown.
    pub fn stop(self, runtime: &Runtime) {
        tracing::info!("stopping");
        let begun = Instant::now();
        drop(self.watcher);
        if !self.broker.quorum.is_alone() {
            if self.broker.stage() == Stage::Serving && self.broker.epoch() >= 0 {
                lifecycle::controlled_shutdown(&self.broker);
            }
            self.broker.quorum.step_down();
        }
        let ControllerNet { net: controller, runtime: controller_runtime } = self.controller;
        let aborted = runtime.block_on(async {
            let (ours, others) =
                tokio::join!(self.net.shutdown(DRAIN_TIMEOUT), controller.shutdown(DRAIN_TIMEOUT));
            ours + others
        });
        controller_runtime.shutdown_background();
        if aborted > 0 {
            tracing::warn!("aborted {aborted} connections that did not close in time");
        }
        // Stop timers and jobs first, because none may touch a closed log.
        self.env.stop();
        let broker = &self.broker;
        let closed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| broker.shut_down()));
        if closed.is_err() {
            fatal_exit("internal error during shutdown; the next start recovers the logs");
        }
        tracing::info!("stopped in {} ms", begun.elapsed().as_millis());
    }
}

/// Polls for changed TLS keys until the node stops.
async fn watch_keys(keys: Arc<TlsKeys>, broker: Weak<Broker>) {
    loop {
        let (keys, broker) = (Arc::clone(&keys), Weak::clone(&broker));
        let poll = move || broker.upgrade().map(|broker| keys.poll(&broker));
        // Stop polling if the broker was dropped (`None`) or the runtime is shutting down (an error).
        if !matches!(tokio::task::spawn_blocking(poll).await, Ok(Some(()))) {
            return;
        }
        tokio::time::sleep(tls::POLL_INTERVAL).await;
    }
}

/// The number of log recovery threads per log directory.
fn recovery_threads(config: &BrokerConfig) -> usize {
    usize::try_from(config.get(keys::NUM_RECOVERY_THREADS_PER_DATA_DIR)).unwrap_or(1)
}

/// Warns if a replication setting needs more brokers than the cluster has, which would make clients wait.
fn warn_of_replication_factors(broker: &Broker) {
    let image = broker.image();
    let brokers = image.brokers().count().max(1);
    let exists = |topic: &str| image.topic(topic).is_some();
    for warning in broker.config().unreachable_replication(brokers, exists) {
        tracing::warn!("{warning}");
    }
}

/// Starts accepting connections on `bound`. Returns each listener's name and counters.
fn serve(
    broker: &Arc<Broker>,
    net: &NetServer,
    bound: Vec<Binding>,
    budget: &MemoryBudget,
    runtime: &Runtime,
    clock: Clock,
) -> Result<Vec<(String, Arc<NetMetrics>)>, StartError> {
    let _in_runtime = runtime.enter();
    let mut metrics = Vec::new();
    for Binding { listener, socket, settings, mapping_rules: users } in bound {
        let name = listener.name.clone();
        let acceptor =
            Arc::new(BrokerAcceptor { broker: Arc::clone(broker), listener, clock, users });
        let counters = net
            .serve(&name, socket, (settings, budget.clone()), acceptor)
            .map_err(|error| StartError::Listen { listener: name.clone(), error })?;
        metrics.push((name, counters));
    }
    Ok(metrics)
}
