//! Broker startup, from locked log directories to serving requests.
//!
//! [`Broker::open`] recovers the metadata log. If this node is the only voter, it also becomes the quorum
//! leader, registers and returns one task per log to open. Any other node must first register with the active
//! controller ([`Broker::stage`]), and then gets its tasks from [`Broker::take_over_metadata`]. The caller
//! runs the tasks on any number of threads, and then calls [`Broker::serve`].

use std::path::PathBuf;
use std::sync::Arc;

use ottla_config::{BrokerConfig, keys};
use ottla_locks::Mutex;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::BrokerId;
use ottla_raft::Endpoint;
use ottla_replication::partition::Directory;
use ottla_replication::{Partitions, ReplicaManager};
use ottla_runtime::rpc::BrokerLiveness;
use ottla_runtime::{Identity, MemoryPlan, MetadataCache, Runtime};
use ottla_security::SuperUsersError;
use ottla_storage::dirs::{DirsError, LogDirs};
use ottla_storage::{Disk, OpenFiles};

use crate::broker::adapter::EnvAdapter;
use crate::broker::deferred_changes::DeferredChanges;
use crate::broker::env::Env;
use crate::broker::replica_publisher::ReplicaPublisher;
use crate::broker::tiered::{TieredDeps, TieredStorage};
use crate::clients::admission::{
    Admission, AuthenticationQueues, DirectoryQueues, RecompressionQueues,
};
use crate::clients::fetch_sessions::FetchSessions;
use crate::clients::librdkafka::{DisconnectedProducers, FencedBrokers};
use crate::clients::quotas::Quotas;
use crate::clients::telemetry::Telemetry;
use crate::clients::transaction_connections::TransactionConnections;
use crate::clients::{ClientState, Clients};
use crate::coordinator::Coordinators;
use crate::lifecycle::{NodeLifecycle, rejection_advice};
use crate::log::{LogManager, LogManagerDeps, OpenTask};
use crate::observability::Observability;
use crate::observability::health::HealthIssues;
use crate::observability::loggers::Loggers;
use crate::observability::metrics::Metrics;
use crate::quorum::{MetadataQuorum, OpenQuorum, QuorumError};
use crate::security::Security;
use crate::share::{ShareDeps, SharePartitionManager};
use crate::{Broker, log};

/// The arguments of [`Broker::open`].
pub struct StartBroker {
    /// The environment that hosts the node.
    pub env: Arc<dyn Env>,
    /// The disk that holds the log directories.
    pub disk: Arc<dyn Disk>,
    /// The limit on open files that all logs share.
    pub open_files: Arc<OpenFiles>,
    /// The static configuration.
    pub config: Arc<BrokerConfig>,
    /// The log directories, with their ids read and their locks held.
    pub dirs: LogDirs,
    /// `advertised.listeners`, with unspecified host names and ports filled in.
    pub advertised: Vec<ottla_config::Listener>,
    /// The advertised controller listeners, with host names and ports filled in; empty if none is bound.
    pub advertised_controller: Vec<ottla_config::Listener>,
}

/// An error that prevents startup.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A log directory is unusable.
    #[error(transparent)]
    Dirs(#[from] DirsError),
    /// The metadata log cannot be opened.
    #[error("failed to open the metadata log: {0}")]
    Quorum(#[from] QuorumError),
    /// `metadata.log.dir` is not among the node's directories.
    #[error("metadata.log.dir {0} is not usable")]
    NoMetadataDirectory(PathBuf),
    /// `super.users` is invalid.
    #[error(transparent)]
    SuperUsers(#[from] SuperUsersError),
    /// The controller rejected the registration.
    #[error("the controller rejected this node: {}; {}", .0, rejection_advice(*.0))]
    Refused(ErrorCode),
    /// Tiered storage is enabled, but unusable.
    #[error("failed to start tiered storage: {0}")]
    TieredStorage(String),
}

impl Broker {
    /// Recovers the metadata log and connects the components. If this node is the only voter, it also
    /// registers and returns the logs to open; otherwise the returned list is empty.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn open(start: StartBroker) -> Result<(Arc<Self>, Vec<OpenTask>), StartError> {
        let broker = Arc::new(Self::wire(start)?);
        if !broker.quorum.is_alone() {
            broker.report_protection_gaps();
            if !broker.config().is_broker() {
                broker.logs.remove_clean_shutdown_markers()?;
            }
            return Ok((broker, Vec::new()));
        }
        let commit = || broker.commit_and_publish();
        broker.lifecycle.register_locally(&commit).map_err(StartError::Refused)?;
        let tasks = broker.take_over_metadata();
        Ok((broker, tasks))
    }

    /// Creates the components, each after those that it depends on.
    #[allow(clippy::too_many_lines, reason = "the whole dependency graph in one place")]
    fn wire(start: StartBroker) -> Result<Self, StartError> {
        let StartBroker { env, disk, open_files, config, dirs, advertised, advertised_controller } =
            start;
        let runtime = Arc::new(EnvAdapter::new(env));
        let identity = Identity {
            node_id: BrokerId(config.node_id()),
            cluster_id: dirs.cluster_id().to_owned(),
        };
        let cache = Arc::new(MetadataCache::new(identity, config.clone()));
        let (health, metrics, partitions): (Arc<HealthIssues>, Arc<Metrics>, Arc<Partitions>) =
            <_>::default();
        let liveness =
            Arc::new(BrokerLiveness::new(runtime.clone(), runtime.clone(), cache.clone()));
        let previous_epoch = dirs.previous_broker_epoch().unwrap_or(-1);
        let directories = log::directories(&*disk, &dirs, &config, runtime.clone());

        let unreadable_pages = Arc::default();
        let open = OpenQuorum {
            disk: disk.clone(),
            unreadable_pages: Arc::clone(&unreadable_pages),
            directory: metadata_directory(&config, &directories)?,
            node_id: cache.node_id(),
            endpoints: advertised_controller.iter().map(endpoint).collect(),
            static_voters: crate::quorum::static_voters(&config),
            cluster_id: cache.cluster_id().to_owned(),
            seed: runtime.random(),
        };
        let deps = runtime.quorum_deps(&cache, &liveness, &health);
        let (quorum, known_topics) = MetadataQuorum::recover(open, deps, &config, runtime.now())?;
        let quorum = Arc::new(quorum);
        cache.set_image(Arc::new(quorum.image()));

        let coordinators = Arc::new(Coordinators::new(
            runtime.clone(),
            cache.clone(),
            runtime.peers(&cache, &liveness),
            partitions.clone(),
            health.clone(),
        ));
        let deps = LogManagerDeps {
            runtime: runtime.clone(),
            cache: cache.clone(),
            controller: quorum.client(),
            partitions: partitions.clone(),
            flush_listener: coordinators.clone(),
            unreadable_pages,
            health: health.clone(),
            metrics: metrics.clone(),
        };
        let logs =
            LogManager::open(deps, disk.clone(), open_files, dirs, directories, known_topics);
        let logs = Arc::new(logs?);
        let tiered = TieredStorage::new(TieredDeps {
            runtime: runtime.clone(),
            cache: cache.clone(),
            peers: runtime.peers(&cache, &liveness),
            quorum: quorum.clone(),
            partitions: partitions.clone(),
            logs: logs.clone(),
            groups: coordinators.groups().clone(),
            disk,
        })
        .map_err(StartError::TieredStorage)?;
        let replicas = ReplicaManager::new(
            runtime.clone(),
            cache.clone(),
            runtime.peers(&cache, &liveness),
            quorum.client(),
            logs.clone(),
            partitions.clone(),
        );
        let replicas = Arc::new(replicas.with_remote_logs(tiered.remote_logs()));
        let shares = SharePartitionManager::new(ShareDeps {
            runtime: runtime.clone(),
            cache: cache.clone(),
            peers: runtime.peers(&cache, &liveness),
            controller: quorum.client(),
            partitions: partitions.clone(),
            logs: logs.clone(),
            remote: tiered.manager.as_ref().map(|manager| Arc::clone(manager.reader())),
            coordinators: coordinators.clone(),
            health: health.clone(),
            metrics: metrics.clone(),
        });
        let client_state = ClientState {
            security: Security::new(&config, &*runtime)?,
            admission: Admission::new(runtime.memory()),
            authentication: AuthenticationQueues::default(),
            recompression: RecompressionQueues::new(runtime.memory()),
            slow_directories: DirectoryQueues::default(),
            paused_requests: Default::default(),
            timestamp_lookups: Admission::for_codecs(runtime.memory()),
            auto_topics: Arc::default(),
            new_cluster: <_>::default(),
            fenced: FencedBrokers::default(),
            disconnected: DisconnectedProducers::default(),
            transaction_connections: TransactionConnections::default(),
            is_fixture: false.into(),
        };
        let lifecycle = NodeLifecycle::new(
            runtime.clone(),
            cache.clone(),
            quorum.clone(),
            logs.clone(),
            replicas.clone(),
            partitions.clone(),
            health.clone(),
        );
        let lifecycle =
            Arc::new(lifecycle.with_roles(&advertised, &advertised_controller, previous_epoch));
        let publisher = ReplicaPublisher {
            applied: Mutex::new(cache.image()),
            mirrors: Default::default(),
            suspended: Default::default(),
            deferred: DeferredChanges::new(runtime.clone()),
            runtime: runtime.clone(),
            cache: cache.clone(),
            partitions: partitions.clone(),
            logs: logs.clone(),
            replicas: replicas.clone(),
            coordinators: coordinators.clone(),
            lifecycle: lifecycle.clone(),
            metrics: metrics.clone(),
        };

        Ok(Self {
            quotas: Quotas::new(&config),
            sessions: fetch_sessions(&config, runtime.memory()),
            clients: Clients::default(),
            telemetry: Telemetry::default(),
            observability: Observability {
                health,
                audit_log: Arc::default(),
                loggers: Loggers::default(),
            },
            runtime,
            cache,
            liveness,
            quorum,
            partitions,
            logs,
            replicas,
            tiered,
            coordinators,
            shares,
            lifecycle,
            publisher,
            client_state,
            metrics,
        })
    }

    /// Commits and publishes the local controller's pending records, on the calling thread.
    pub(super) fn commit_and_publish(&self) {
        self.quorum.flush_once();
        self.publish_committed();
    }

    /// Applies the current image's configuration, quotas and telemetry subscriptions, and returns the logs to
    /// open. Call it at [`crate::Stage::Registered`], unless this node is the only voter: [`Broker::open`]
    /// has then called it already.
    pub fn take_over_metadata(&self) -> Vec<OpenTask> {
        let mut applied = self.publisher.applied.lock();
        *applied = self.image();
        self.quotas.replace(&applied);
        self.telemetry.replace(&applied);
        self.reconfigure(&applied);
        self.logs.prepare(&applied)
    }

    /// Opens one log. An error is logged and takes its directory offline; the other directories stay usable.
    pub fn open_log(&self, task: &OpenTask) {
        let image = Arc::clone(&self.publisher.applied.lock());
        self.logs.open_log(&image, task);
    }

    /// Completes startup once every log is open: loads the coordinators, starts the periodic tasks and
    /// requests unfencing.
    ///
    /// # Errors
    /// The controller rejects this broker, a log directory holds a tiered topic that this broker cannot serve, or no file descriptor was
    /// left to prepare the log directories.
    pub fn serve(self: &Arc<Self>) -> Result<(), StartError> {
        // Clone the image and release the lock, so that metadata publishing does not wait for the fsyncs.
        let applied = Arc::clone(&self.publisher.applied.lock());
        self.logs.finish_opening(&applied)?;
        self.publisher.activate();
        // Get unfenced now: the coordinators need partition leaderships, which a fenced broker cannot have.
        let commit = || self.commit_and_publish();
        self.lifecycle.unfence_locally(&commit).map_err(StartError::Refused)?;
        self.lifecycle.join();
        self.start_timers();
        self.logs.checkpoint_recovered();
        self.tiered.start();
        self.env().schedule(self.runtime.timers.next());
        Ok(())
    }
}

fn fetch_sessions(config: &BrokerConfig, memory: MemoryPlan) -> FetchSessions {
    let slots = config.get(keys::MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS);
    FetchSessions::new(usize::try_from(slots).unwrap_or(0))
        .with_partitions_max(memory.session_partitions())
}

fn metadata_directory(
    config: &BrokerConfig,
    directories: &[Arc<Directory>],
) -> Result<Arc<Directory>, StartError> {
    let path = PathBuf::from(config.metadata_log_dir());
    let found = directories.iter().find(|directory| directory.path == path).map(Arc::clone);
    found.ok_or(StartError::NoMetadataDirectory(path))
}

fn endpoint(listener: &ottla_config::Listener) -> Endpoint {
    Endpoint {
        listener: listener.name.clone(),
        host: listener.server.host.clone(),
        port: listener.server.port,
    }
}
