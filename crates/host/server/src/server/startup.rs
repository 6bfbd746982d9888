//! Starts a node's components in order, up to the point where it serves clients.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_broker::{Broker, Env, OpenTask, Stage, StartBroker};
use ottla_config::{BrokerConfig, keys};
use ottla_net::{Acceptor, MemoryBudget, NetServer, StallMonitor};
use ottla_storage::dirs::LogDirs;
use ottla_storage::{Disk, OpenFiles};
use parking_lot::Mutex;
use tokio::runtime::Runtime;

use super::fenced_acceptor::Fenced;
use super::log_loader::open_logs;
use super::services::{Services, Supervisor};
use super::{Node, controller_runtime, lifecycle, waiting};
use crate::admin;
use crate::clock::Clock;
use crate::config::{Loaded, all_dirs};
use crate::console::History;
use crate::descriptors::Descriptors;
use crate::env::disk::RealDisk;
use crate::env::fenced_disk::FencedDisk;
use crate::env::{EnvParts, RealEnv, object_store};
use crate::error::StartError;
use crate::fail_stop::FailStop;
use crate::format::auto_format;
use crate::metrics::ScrapeState;
use crate::network::acceptor::BrokerAcceptor;
use crate::network::listeners::{self, Binding, Bindings};
use crate::preflight::{self, Prepared};
use crate::registry::RegistryListener;
use crate::security::sasl;
use crate::security::tls::{KeyWatcher, TlsKeys};
use crate::status::NodeStatus;
use crate::testing::Fixture;

/// What a node has bound and locked before it starts its services.
struct Resources {
    config: Arc<BrokerConfig>,
    keys: Arc<TlsKeys>,
    key_watcher: KeyWatcher,
    bound: Bindings,
    admin: Option<TcpListener>,
    registry: Option<TcpListener>,
    descriptors: Descriptors,
    disk: Arc<dyn Disk>,
    dirs: LogDirs,
}

/// A node whose broker is open, but does not serve clients yet.
struct Starting<'a> {
    supervisor: &'a Supervisor,
    config: Arc<BrokerConfig>,
    status: Arc<NodeStatus>,
}

/// Starts a node. After an error, nothing of an embedded node is left.
pub(super) fn start(
    loaded: &Loaded,
    runtime: &Runtime,
    is_ready: &Arc<AtomicBool>,
    fail_stop: &FailStop,
    fixture: Option<&Fixture>,
) -> Result<Node, StartError> {
    lifecycle::check_running(fail_stop)?;
    let (supervisor, resources) = prepare(loaded, fail_stop, fixture, runtime)?;
    let all = resources.bound.broker.iter().chain(&resources.bound.controller);
    let addresses: Vec<(String, SocketAddr)> =
        all.map(|bound| (bound.listener.name.clone(), bound.socket.local_addr())).collect();
    match launch(&supervisor, resources, runtime, is_ready, fixture.is_some()) {
        Ok(status) => Ok(Node { supervisor, status, addresses }),
        Err(error) => {
            supervisor.abandon(runtime);
            Err(error)
        }
    }
}

/// Runs the preflight checks, formats and locks the directories, and creates the idle services.
fn prepare(
    loaded: &Loaded,
    fail_stop: &FailStop,
    fixture: Option<&Fixture>,
    runtime: &Runtime,
) -> Result<(Supervisor, Resources), StartError> {
    let config = Arc::new(preflight::review(&loaded.config));
    let clock = Clock::start();
    let Prepared { keys, bound, admin, registry, format } = preflight::prepare(loaded)?;
    lifecycle::check_running(fail_stop)?;
    let descriptors = Descriptors::allocate(&config);
    let is_temporary = fixture.is_some_and(|fixture| fixture.is_temporary(&config));
    if let Some(plan) = format {
        let disk = RealDisk::default().temporary(is_temporary);
        auto_format::execute(&disk, &config, plan, &[], &advertised_controller(&config, &bound))?;
    }
    let reserved = u64::try_from(config.get(keys::OTTLA_LOG_DIR_RESERVED_BYTES)).ok();
    let real_disk =
        Arc::new(RealDisk::new(&all_dirs(&config)).with_reserve(reserved).temporary(is_temporary));
    let fence = || Arc::new(FencedDisk::new(Arc::clone(&real_disk) as _, fail_stop));
    let fenced_disk = fail_stop.is_embedded().then(fence);
    let disk: Arc<dyn Disk> = match &fenced_disk {
        Some(fenced) => Arc::clone(fenced) as _,
        None => Arc::clone(&real_disk) as _,
    };
    let dirs = preflight::open_dirs(&disk, loaded)?;
    let (net, controller) = (NetServer::new(), NetServer::new());
    let controller_runtime = controller_runtime()?;
    let stalls = StallMonitor::of(runtime.handle());
    let workers = runtime.metrics().num_workers();
    let env = RealEnv::new(EnvParts {
        clock,
        net: net.clone(),
        controller: controller.clone(),
        connections_max: descriptors.connections(),
        network_threads: stalls.as_ref().map_or(workers, |stalls| stalls.threads()),
        stalls,
        keys: Arc::clone(&keys),
        disk: real_disk,
        object_store: object_store::open(loaded)?,
        fail_stop: fail_stop.clone(),
    });
    let services = Services {
        env: Arc::new(env),
        net,
        controller,
        fenced_disk,
        admin: Mutex::default(),
        registry: Mutex::default(),
        history: Mutex::default(),
        watcher: Mutex::default(),
    };
    let supervisor = Supervisor::new(services, controller_runtime)?;
    let key_watcher = KeyWatcher::new(&keys, &loaded.config, loaded.file.as_deref());
    Ok((
        supervisor,
        Resources { config, keys, key_watcher, bound, admin, registry, descriptors, disk, dirs },
    ))
}

/// Opens the broker and starts the services. Returns once the node accepts clients.
fn launch(
    supervisor: &Supervisor,
    resources: Resources,
    runtime: &Runtime,
    is_ready: &Arc<AtomicBool>,
    is_fixture: bool,
) -> Result<Arc<NodeStatus>, StartError> {
    let Resources { config, keys, key_watcher, bound, admin, registry, descriptors, disk, dirs } =
        resources;
    let services = &*supervisor.services;
    let env = &services.env;
    let audit = env.audit.start(config.get(keys::OTTLA_AUDIT_LOG_FILE), config.node_id());
    audit.map_err(StartError::system("open the audit log"))?;
    let (broker, tasks) = Broker::open(StartBroker {
        env: Arc::clone(env) as _,
        disk,
        open_files: OpenFiles::new(descriptors.log_files.try_into().unwrap_or(usize::MAX)),
        config: Arc::clone(&config),
        dirs,
        advertised: listeners::advertised(config.advertised_listeners(), &bound.broker),
        advertised_controller: advertised_controller(&config, &bound),
    })?;
    broker.set_fixture(is_fixture);
    set_sasl_listeners(&broker, &bound);
    broker.set_node_users(sasl::node_users(&config));
    let status = NodeStatus::new(&broker, &services.net, &keys, is_ready, &env.audit);
    env.set_health_monitor(&status.health);
    env.console.set(&status);
    // Watch the keys from now on: a node that its peers reject waits below until the operator replaces them.
    key_watcher.start(&broker, is_ready, runtime);
    let registry =
        registry.map(|socket| RegistryListener::start(socket, &status, &bound.broker, descriptors));
    *services.registry.lock() = registry.transpose()?;
    // Start the admin listener early: liveness checks arrive during registration and log recovery.
    if let Some(socket) = admin {
        let listeners = bound.broker.iter().map(|bound| Arc::clone(&bound.listener)).collect();
        let measured = if config.is_broker() { runtime } else { &supervisor.controller_runtime };
        let disk = Arc::clone(&env.disk);
        let blocked_times = Box::new(move || disk.blocked_times());
        let scrapes = ScrapeState::new(&broker, &env.peers.raft_traffic, blocked_times, measured);
        let admin =
            admin::start(&config, socket, Arc::clone(&status), scrapes, listeners, descriptors)?;
        *services.admin.lock() = Some(admin);
    }
    let node = Starting { supervisor, config, status };
    let mut controllers = bound.controller;
    if broker.quorum.is_alone() {
        node.recover_alone(&tasks)?;
    } else {
        node.join_quorum(std::mem::take(&mut controllers))?;
    }
    lifecycle::check_running(&env.fail_stop)?;
    broker.serve()?;
    lifecycle::wait_for_stage(&broker, Stage::Serving, &env.fail_stop)?;
    if node.config.is_broker() && broker.quorum.is_alone() {
        warn_of_replication_factors(&broker);
    }
    // Set `is_ready` before accepting clients: from then on a signal must cause a graceful shutdown.
    is_ready.store(true, Ordering::Release);
    node.serve(&services.net, bound.broker, &listeners::budget(&node.config), runtime)?;
    node.serve_controllers(controllers)?;
    let history = History::start(&node.status)?;
    *services.history.lock() = Some(history);
    lifecycle::check_running(&env.fail_stop)?;
    Ok(node.status)
}

fn set_sasl_listeners(broker: &Broker, bound: &Bindings) {
    let all = bound.broker.iter().chain(&bound.controller).map(|bound| &bound.listener);
    let with_sasl: Vec<_> =
        all.filter_map(|one| Some((one.name.as_str(), one.sasl.as_deref()?))).collect();
    broker.set_sasl_listeners(&with_sasl);
}

impl Starting<'_> {
    /// Opens the logs of the only voter, which has already registered with itself.
    fn recover_alone(&self, tasks: &[OpenTask]) -> Result<(), StartError> {
        let broker = &self.status.broker;
        preflight::check_image(&self.config, &broker.image())?;
        self.open_logs(tasks);
        self.supervisor.services.env.attach(broker).map_err(StartError::system("start threads"))
    }

    /// Joins the quorum and, on a broker, registers and opens the logs.
    fn join_quorum(&self, controllers: Vec<Binding>) -> Result<(), StartError> {
        let (broker, services) = (&self.status.broker, &self.supervisor.services);
        let env = &services.env;
        env.attach(broker).map_err(StartError::system("start threads"))?;
        // Serve the controller listeners at once, because the quorum needs them to elect a leader.
        self.serve_controllers(controllers)?;
        env.schedule_control(env.monotonic());
        let watcher = waiting::watch(&self.status, &self.config)?;
        *services.watcher.lock() = Some(watcher);
        if self.config.is_broker() {
            lifecycle::register(broker, &self.config, &env.fail_stop)?;
            self.open_logs(&broker.take_over_metadata());
        }
        Ok(())
    }

    fn open_logs(&self, tasks: &[OpenTask]) {
        let per_dir = self.config.get(keys::NUM_RECOVERY_THREADS_PER_DATA_DIR);
        let threads = self.config.log_dirs().len() * usize::try_from(per_dir).unwrap_or(1);
        let fail_stop = &self.supervisor.services.env.fail_stop;
        open_logs(&self.status.broker, tasks, threads, &self.status.log_loading, fail_stop);
    }

    fn serve_controllers(&self, bound: Vec<Binding>) -> Result<(), StartError> {
        let (net, budget) =
            (&self.supervisor.services.controller, listeners::controller_budget(&self.config));
        self.serve(net, bound, &budget, &self.supervisor.controller_runtime)
    }

    /// Starts accepting connections on `bound`, and adds each listener's counters to the status.
    fn serve(
        &self,
        net: &NetServer,
        bound: Vec<Binding>,
        budget: &MemoryBudget,
        runtime: &Runtime,
    ) -> Result<(), StartError> {
        let _in_runtime = runtime.enter();
        let env = &self.supervisor.services.env;
        for Binding { listener, socket, settings, mapping_rules: users } in bound {
            let (name, broker) = (listener.name.clone(), Arc::clone(&self.status.broker));
            let inner = BrokerAcceptor { broker, listener, clock: env.clock(), users };
            let acceptor: Arc<dyn Acceptor> = if env.fail_stop.is_embedded() {
                Arc::new(Fenced { inner, fail_stop: env.fail_stop.clone() })
            } else {
                Arc::new(inner)
            };
            let counters = net
                .serve(&name, socket, (settings, budget.clone()), acceptor)
                .map_err(|error| StartError::Listen { listener: name.clone(), error })?;
            self.status.listeners.lock().push((name, counters));
        }
        Ok(())
    }
}

fn advertised_controller(config: &BrokerConfig, bound: &Bindings) -> Vec<ottla_config::Listener> {
    listeners::advertised(config.advertised_controller_listeners(), &bound.controller)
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
