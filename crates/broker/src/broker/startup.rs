//! From directories to a broker that answers.
//!
//! [`Broker::open`] recovers the metadata log. The only controller of a cluster leads the quorum and
//! registers there and then, and returns the logs that are to be opened as tasks; others find the leader
//! first ([`Broker::stage`]), and have their tasks of [`Broker::take_over_metadata`]. The caller runs the
//! tasks, on as many threads as it likes, and then calls [`Broker::serve`].

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use arc_swap::ArcSwap;
use ottla_config::{BrokerConfig, TopicConfig, keys};
use ottla_metadata::{Command, Image, Response};
use ottla_protocol::ids::{BrokerId, Offset, PartitionIndex};
use ottla_protocol::messages::broker_registration_request::{Feature, Listener};
use ottla_protocol::messages::{
    BrokerHeartbeatRequest, BrokerRegistrationRequest, ControllerRegistrationRequest,
};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_raft::Endpoint;
use ottla_security::SuperUsersError;
use ottla_storage::dirs::{
    CleanShutdown, DirsError, Listing, LogDirs, LogKind, list_logs, log_dir_name,
};
use ottla_storage::{Disk, LogDisk, OpenFiles, checkpoint};
use parking_lot::Mutex;

use crate::broker::env::Env;
use crate::broker::jobs::{Due, FLUSH_CHECK_MS, Job};
use crate::broker::publish::Publisher;
use crate::broker::timers::Timers;
use crate::broker::watch::Spaces;
use crate::broker::{Broker, Identity, dynamic_config};
use crate::clients::connections::Clients;
use crate::clients::fetch_sessions::FetchSessions;
use crate::clients::quotas::Quotas;
use crate::clients::telemetry::Telemetry;
use crate::coordinator::group::Groups;
use crate::coordinator::producer_ids::ProducerIds;
use crate::coordinator::share::ShareStates;
use crate::coordinator::transaction::{Transactions, UncommittedMarkers};
use crate::lifecycle::controller_registration::Enrolment;
use crate::lifecycle::heartbeat::Life;
use crate::log::cleaner::Cleaner;
use crate::log::flusher::Flusher;
use crate::log::moves::Moves;
use crate::observability::loggers::Loggers;
use crate::observability::metrics::Metrics;
use crate::partition::{Directory, NodeDirs, Purpose, is_directory_id};
use crate::partitions::Partitions;
use crate::peers::ControllerLink;
use crate::peers::liveness::Presence;
use crate::quorum::{CommandResult, MetadataQuorum, OpenQuorum, QuorumError};
use crate::replicas::{Fetchers, Followers, Throttles};
use crate::security::Security;
use crate::share::Shares;

/// What a broker starts from.
pub struct StartBroker {
    /// The world around.
    pub env: Arc<dyn Env>,
    /// The disk.
    pub disk: Arc<dyn Disk>,
    /// Bounds the files that logs hold open.
    pub open_files: Arc<OpenFiles>,
    /// The static configuration.
    pub config: Arc<BrokerConfig>,
    /// The directories, identified and locked.
    pub dirs: LogDirs,
    /// `advertised.listeners` with the host names and ports that the configuration leaves open.
    pub advertised: Vec<ottla_config::Listener>,
    /// The same for the listeners of the controller; empty if they are not bound.
    pub advertised_controller: Vec<ottla_config::Listener>,
}

/// Why a broker cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A directory.
    #[error(transparent)]
    Dirs(#[from] DirsError),
    /// The metadata log.
    #[error("failed to open the metadata log: {0}")]
    Quorum(#[from] QuorumError),
    /// There is no directory for the metadata log.
    #[error("metadata.log.dir {0} is not usable")]
    NoMetadataDirectory(PathBuf),
    /// Who may do everything is not clear.
    #[error(transparent)]
    SuperUsers(#[from] SuperUsersError),
    /// The controller refuses the registration.
    #[error("the controller rejected this node: {0}")]
    Refused(ErrorCode),
}

/// A log that is to be opened at start.
#[derive(Clone)]
pub struct OpenTask {
    pub(crate) topic_id: Uuid,
    pub(crate) index: PartitionIndex,
    /// The topic's, shared by all its logs.
    config: Arc<TopicConfig>,
}

impl std::fmt::Debug for OpenTask {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "partition {} of topic {}", self.index, self.topic_id)
    }
}

/// What the last run left in a directory.
#[derive(Default)]
pub(crate) struct Leftovers {
    /// `.kafka_cleanshutdown` was there, and covers every log.
    clean: AtomicBool,
    /// A log with records was removed while the broker was down. The broker then registers as after an unclean
    /// shutdown, or the controller might elect the empty replica.
    lacks_log: bool,
    recovery_points: Mutex<checkpoint::Offsets>,
    log_starts: Mutex<checkpoint::Offsets>,
    high_watermarks: Mutex<checkpoint::Offsets>,
}

impl Leftovers {
    pub(crate) fn is_clean(&self) -> bool {
        self.clean.load(Ordering::Relaxed)
    }

    /// Has every log of the directory recovered, despite a clean shutdown.
    pub(crate) fn require_recovery(&self) {
        self.clean.store(false, Ordering::Relaxed);
    }

    /// The entry of a log that is not open yet in the checkpoint file `name`.
    pub(crate) fn entry(&self, name: &str, topic: &str, index: PartitionIndex) -> Option<Offset> {
        let offsets = match name {
            checkpoint::RECOVERY_POINT => &self.recovery_points,
            checkpoint::LOG_START => &self.log_starts,
            checkpoint::HIGH_WATERMARK => &self.high_watermarks,
            _ => return None,
        };
        offsets.lock().get(&(topic.to_owned(), index)).copied()
    }

    /// The high watermark that the last run wrote down.
    pub(crate) fn high_watermark(&self, topic: &str, index: PartitionIndex) -> Offset {
        let known = self.high_watermarks.lock();
        known.get(&(topic.to_owned(), index)).copied().unwrap_or(Offset::ZERO)
    }

    /// What the checkpoints say of a log: recovery point and log start offset.
    pub(crate) fn offsets(&self, topic: &str, index: PartitionIndex) -> (Offset, Offset) {
        let key = (topic.to_owned(), index);
        let find = |offsets: &Mutex<checkpoint::Offsets>| {
            offsets.lock().get(&key).copied().unwrap_or(Offset::ZERO)
        };
        (find(&self.recovery_points), find(&self.log_starts))
    }

    /// Whether a checkpoint names the log.
    pub(crate) fn has(&self, topic: &str, index: PartitionIndex) -> bool {
        let key = (topic.to_owned(), index);
        let all = [&self.recovery_points, &self.log_starts, &self.high_watermarks];
        all.iter().any(|offsets| offsets.lock().contains_key(&key))
    }

    /// Forgets them, once the log is open or gone: they do not hold for a later one of that name.
    pub(crate) fn forget(&self, topic: &str, index: PartitionIndex) {
        let key = (topic.to_owned(), index);
        for offsets in [&self.recovery_points, &self.log_starts, &self.high_watermarks] {
            offsets.lock().remove(&key);
        }
    }
}

impl Broker {
    /// Recovers metadata, leads the quorum and registers this broker.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn open(start: StartBroker) -> Result<(Arc<Self>, Vec<OpenTask>), StartError> {
        let StartBroker { env, disk, open_files, config, dirs, advertised, advertised_controller } =
            start;
        let previous_epoch = dirs.previous_broker_epoch();
        let node = NodeDirs::new(Arc::clone(&env), &config);
        let directories: Vec<_> = dirs.dirs().iter().map(|d| directory(&*disk, d, &node)).collect();
        let open = OpenQuorum {
            disk: Arc::clone(&disk),
            directory: metadata_directory(&config, &directories)?,
            node_id: BrokerId(config.node_id()),
            endpoints: advertised_controller.iter().map(endpoint).collect(),
            static_voters: crate::quorum::static_voters(&config),
            cluster_id: dirs.cluster_id().to_owned(),
            seed: env.random(),
        };
        let quorum = MetadataQuorum::open(open, &config, env.now())?;
        let leftovers = all_leftovers(&*disk, &dirs, &directories)?;
        let image = Arc::new(quorum.image());
        let mut broker = Self {
            security: Security::new(&config, &*env)?,
            admission: crate::request::admission::Admission::new(env.memory()),
            sessions: fetch_sessions(&config, &*env),
            identity: identity(&config, &dirs),
            config: ArcSwap::new(Arc::clone(&config)),
            static_config: Arc::clone(&config),
            groups: Groups::new(&image),
            share_states: ShareStates::new(&image),
            shares: Shares::default(),
            transactions: Transactions::new(&image),
            publisher: Publisher::new(&image),
            image: ArcSwap::new(image),
            image_waiters: Mutex::default(),
            directories,
            leftovers,
            recovered: Mutex::default(),
            dirs: Mutex::new(Some(dirs)),
            epoch: AtomicI64::new(-1),
            life: None,
            enrolment: None,
            presence: Presence::default(),
            controller: ControllerLink::default(),
            opened: AtomicBool::new(false),
            env,
            log_disk: LogDisk::new(Arc::clone(&disk), open_files),
            disk,
            quorum,
            partitions: Partitions::default(),
            quotas: Quotas::new(&config),
            markers: UncommittedMarkers::default(),
            outboxes: Default::default(),
            clients: Clients::default(),
            telemetry: Telemetry::default(),
            producer_ids: ProducerIds::default(),
            metrics: Metrics::default(),
            loggers: Loggers::default(),
            troubles: Arc::default(),
            spaces: Spaces::default(),
            changes: Arc::default(),
            auto_topics: <_>::default(),
            cleaner: Cleaner::default(),
            flusher: Flusher::default(),
            moves: Moves::default(),
            followers: Followers::default(),
            fetchers: Fetchers::default(),
            throttles: Throttles::default(),
            timers: Timers::default(),
        };
        let registration = broker.registration(&advertised, previous_epoch.unwrap_or(-1));
        let enrolment = config.is_controller().then(|| broker.enrolment(&advertised_controller));
        broker.enrolment = enrolment.map(Enrolment::new);
        broker.enter_cluster(registration)
    }

    /// Leads a cluster whose only controller is this node; others wait for the leader.
    fn enter_cluster(
        mut self,
        registration: BrokerRegistrationRequest,
    ) -> Result<(Arc<Self>, Vec<OpenTask>), StartError> {
        if self.config().is_broker() {
            self.life = Some(Life::new(registration.clone()));
        }
        if !self.quorum.is_alone() {
            if !self.config().is_broker() {
                self.remove_clean_shutdown_markers()?;
            }
            return Ok((Arc::new(self), Vec::new()));
        }
        self.lead_own_cluster(registration)?;
        let tasks = self.take_over_metadata();
        Ok((Arc::new(self), tasks))
    }

    /// Starts the controller of this node, and registers with it what this node is.
    fn lead_own_cluster(&self, registration: BrokerRegistrationRequest) -> Result<(), StartError> {
        self.command_now(Command::Activate)?;
        // Its records are synced with those of the broker's registration, which follows.
        let now = self.env().now();
        let enrolled = self.enrolment.as_ref().and_then(|enrolment| enrolment.ask(self, now));
        if self.config().is_broker() {
            self.set_epoch(self.register(registration)?);
        } else {
            self.settle();
        }
        if let Some(life) = &self.life {
            life.is_registered();
        }
        self.check_controller(enrolled.and_then(|enrolled| enrolled.peek()))
    }

    /// Puts in force what the metadata says, as of now, and tells which logs are to be opened. After
    /// [`Broker::open`] only for a node whose controllers are others: once it is registered.
    pub fn take_over_metadata(&self) -> Vec<OpenTask> {
        let mut applied = self.publisher.applied.lock();
        *applied = self.image();
        self.quotas.replace(&applied);
        self.telemetry.replace(&applied);
        self.reconfigure(&applied);
        if self.check_not_tiered(&applied).is_err() {
            // `serve` reports it.
            return Vec::new();
        }
        let prepared =
            self.remove_clean_shutdown_markers().and_then(|()| self.remove_leftover_directories());
        if let Err(error) = prepared {
            *self.publisher.postponed.start_error.lock() = Some(error);
            return Vec::new();
        }
        self.tasks()
    }

    /// Runs as late as possible, before the first log changes. A start that is interrupted earlier still counts as
    /// following a clean shutdown, so the broker stays an eligible leader replica (KIP-966).
    ///
    /// Fails if no file descriptor is left: no log may change while its directory could still count as clean.
    fn remove_clean_shutdown_markers(&self) -> Result<(), DirsError> {
        for directory in self.directories.iter().filter(|directory| directory.offline().is_none()) {
            match CleanShutdown::delete(self.disk(), &directory.path) {
                Ok(()) => {}
                Err(error) if error.is_out_of_files() => return Err(error),
                Err(error) => directory.take_offline(&error.to_string()),
            }
        }
        Ok(())
    }

    /// Opens one log. Errors take its directory offline and are logged; the broker goes on with the
    /// others.
    pub fn open_log(&self, task: &OpenTask) {
        let image = Arc::clone(&self.publisher.applied.lock());
        let Some(topic) = image.topic_by_id(task.topic_id) else { return };
        let Some(partition) = topic.partition(task.index) else { return };
        if crate::log::topic_config::is_tiered(&image, &topic.name) {
            return self.publisher.postponed.skip_tiered(topic, task.index);
        }
        self.open_partition(topic, &task.config, task.index, partition);
    }

    /// Every log is open: loads groups, starts the periodic work, and tells the controller that
    /// this broker is ready.
    ///
    /// # Errors
    /// The controller rejects this broker, a log directory holds a tiered topic, or no file descriptor was left
    /// to prepare the log directories.
    pub fn serve(self: &Arc<Self>) -> Result<(), StartError> {
        self.check_not_tiered(&self.publisher.applied.lock())?;
        if let Some(error) = self.publisher.postponed.start_error.lock().take() {
            return Err(error.into());
        }
        self.sync_recovered();
        self.activate_replicas();
        // Unfenced, this broker is given its leaderships; coordinators read partitions it leads.
        if self.quorum.is_alone() && self.epoch() >= 0 {
            match self.heartbeat_now(false) {
                // It became the only voter while it started, and does not lead yet: other heartbeats follow.
                Ok(()) | Err(StartError::Refused(ErrorCode::NotController)) => {}
                refused => return refused,
            }
        }
        self.join();
        let now = self.env().now();
        let config = self.config();
        let initial = config.get(keys::LOG_INITIAL_TASK_DELAY_MS);
        for (due, after_ms) in [
            (Due::Retention, initial),
            (
                Due::ExpireProducers,
                i64::from(config.get(keys::PRODUCER_ID_EXPIRATION_CHECK_INTERVAL_MS)),
            ),
            (Due::HighWatermarks, initial),
            (Due::RecoveryPoints, initial),
            (Due::FlushAged, FLUSH_CHECK_MS),
            (Due::Watch, 0),
            (Due::Job(Job::Clean), config.get(keys::LOG_CLEANER_BACKOFF_MS)),
            (Due::Laggards, self.laggard_interval_ms()),
        ] {
            self.timers.add(now.monotonic.plus_millis(after_ms), due);
        }
        for (directory, left) in self.directories.iter().zip(&self.leftovers) {
            if !left.is_clean() {
                // What was recovered is synced: a start after the next crash need not read it again.
                directory.changed.everything();
                self.env().submit(Job::CheckpointRecoveryPoints);
            }
        }
        self.env().schedule(self.timers.next());
        Ok(())
    }

    /// Runs a command to its commit on this thread: nothing else happens yet.
    fn command_now(&self, command: Command) -> Result<Response, StartError> {
        let promise = self.own_command(self.env().now(), command);
        self.settle();
        match promise.peek() {
            Some(Ok(response)) => Ok(response),
            Some(Err(error)) => Err(StartError::Refused(error)),
            None => Err(StartError::Refused(ErrorCode::RequestTimedOut)),
        }
    }

    /// Commits and publishes what the controller of this node wrote.
    fn settle(&self) {
        self.quorum.flush_once(self);
        self.quorum.run_publish(self);
    }

    fn registration(
        &self,
        advertised: &[ottla_config::Listener],
        previous_epoch: i64,
    ) -> BrokerRegistrationRequest {
        let config = self.config();
        let listeners = advertised.iter().map(|listener| Listener {
            name: listener.name.as_str().into(),
            host: listener.server.host.as_str().into(),
            port: listener.server.port,
            security_protocol: listener.protocol.id(),
            ..Listener::default()
        });
        let features = ottla_metadata::features::FEATURES.iter().map(|feature| Feature {
            name: feature.name.into(),
            min_supported_version: feature.min,
            max_supported_version: feature.max,
            ..Feature::default()
        });
        let online =
            self.directories.iter().filter(|dir| dir.holds_replicas() && dir.offline().is_none());
        let mut log_dirs: Vec<_> = online.map(|directory| directory.id).collect();
        log_dirs.sort_unstable();
        BrokerRegistrationRequest {
            broker_id: self.node_id().0,
            cluster_id: self.cluster_id().into(),
            incarnation_id: self.random_uuid(),
            listeners: listeners.collect(),
            features: features.collect(),
            rack: config.get(keys::BROKER_RACK).map(Into::into),
            log_dirs,
            previous_broker_epoch: if self.leftovers.iter().any(|left| left.lacks_log) {
                -1
            } else {
                previous_epoch
            },
            ..BrokerRegistrationRequest::default()
        }
    }

    fn register(&self, request: BrokerRegistrationRequest) -> Result<i64, StartError> {
        match self.command_now(Command::BrokerRegistration(request))? {
            Response::BrokerRegistration(response) if response.error_code == 0 => {
                Ok(response.broker_epoch)
            }
            Response::BrokerRegistration(response) => Err(refused(response.error_code)),
            _ => Err(StartError::Refused(ErrorCode::UnknownServerError)),
        }
    }

    /// What the cluster is told of this controller.
    fn enrolment(&self, advertised: &[ottla_config::Listener]) -> ControllerRegistrationRequest {
        use ottla_protocol::messages::controller_registration_request as request;
        let listeners = advertised.iter().map(|listener| request::Listener {
            name: listener.name.as_str().into(),
            host: listener.server.host.as_str().into(),
            port: listener.server.port,
            security_protocol: listener.protocol.id(),
            ..request::Listener::default()
        });
        let features = ottla_metadata::features::FEATURES.iter().map(|feature| request::Feature {
            name: feature.name.into(),
            min_supported_version: feature.min,
            max_supported_version: feature.max,
            ..request::Feature::default()
        });
        ControllerRegistrationRequest {
            controller_id: self.node_id().0,
            incarnation_id: self.random_uuid(),
            listeners: listeners.collect(),
            features: features.collect(),
            ..ControllerRegistrationRequest::default()
        }
    }

    fn check_controller(&self, registered: Option<CommandResult>) -> Result<(), StartError> {
        match registered {
            Some(Ok(Response::ControllerRegistration(response))) if response.error_code != 0 => {
                Err(refused(response.error_code))
            }
            Some(Ok(_)) | None => Ok(()),
            Some(Err(error)) => Err(StartError::Refused(error)),
        }
    }

    pub(crate) fn random_uuid(&self) -> Uuid {
        let random = (u128::from(self.env().random()) << 64) | u128::from(self.env().random());
        Uuid::from_random(random.to_be_bytes())
    }

    pub(crate) fn heartbeat_request(&self, want_fence: bool) -> BrokerHeartbeatRequest {
        let failed = self.directories.iter().filter(|directory| directory.offline().is_some());
        let mut request = BrokerHeartbeatRequest {
            offline_log_dirs: failed.map(|dir| dir.id).filter(|id| is_directory_id(*id)).collect(),
            broker_id: self.node_id().0,
            broker_epoch: self.epoch(),
            current_metadata_offset: self.image().provenance().offset.0,
            want_fence,
            cordoned_log_dirs: self.cordoned_to_tell(&self.image()),
            ..BrokerHeartbeatRequest::default()
        };
        self.publisher.leaderless.attach(&mut request);
        request
    }

    fn heartbeat_now(&self, want_fence: bool) -> Result<(), StartError> {
        match self.command_now(Command::BrokerHeartbeat(self.heartbeat_request(want_fence)))? {
            Response::BrokerHeartbeat(response) if response.error_code == 0 => Ok(()),
            Response::BrokerHeartbeat(response) => Err(refused(response.error_code)),
            _ => Err(StartError::Refused(ErrorCode::UnknownServerError)),
        }
    }

    /// Leaves the cluster: gives up every leadership and is fenced (KIP-631). Whoever opens the
    /// directories next does not believe that this broker still leads.
    pub(crate) fn leave(&self) {
        // From other controllers a node takes its leave while it still serves.
        if self.epoch() < 0
            || !self.quorum.is_alone()
            || !self.config().get(keys::CONTROLLED_SHUTDOWN_ENABLE)
        {
            return;
        }
        // The first gives up the leaderships; the second is allowed to go, for this controller knows
        // already that nobody else has to hear of it.
        for _ in 0..2 {
            let mut request = self.heartbeat_request(false);
            request.want_shut_down = true;
            match self.command_now(Command::BrokerHeartbeat(request)) {
                Ok(Response::BrokerHeartbeat(answer)) if answer.should_shut_down => return,
                Ok(Response::BrokerHeartbeat(answer)) if answer.error_code == 0 => {}
                Ok(other) => {
                    return tracing::warn!(
                        "the controller rejected controlled shutdown: {other:?}"
                    );
                }
                Err(error) => {
                    return tracing::warn!(
                        "failed to move partition leaderships before shutdown: {error}"
                    );
                }
            }
        }
    }

    fn tasks(&self) -> Vec<OpenTask> {
        let image = self.image();
        let mine = image.topics().flat_map(|topic| {
            let here = topic.partitions().filter(|(_, p)| p.replicas.contains(&self.node_id()));
            let config =
                Arc::new(crate::log::topic_config::config(&image, &self.config(), &topic.name));
            here.map(move |(index, _)| {
                let config = Arc::clone(&config);
                OpenTask { topic_id: topic.id, index, config }
            })
        });
        mine.collect()
    }
}

fn fetch_sessions(config: &BrokerConfig, env: &dyn crate::Env) -> FetchSessions {
    let slots = config.get(keys::MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS);
    FetchSessions::new(usize::try_from(slots).unwrap_or(0))
        .with_partitions_max(env.memory().session_partitions())
}

fn refused(code: i16) -> StartError {
    StartError::Refused(ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError))
}

fn directory(
    disk: &dyn Disk,
    dir: &ottla_storage::dirs::LogDir,
    node: &Arc<NodeDirs>,
) -> Arc<Directory> {
    let id = dir.directory_id().unwrap_or(Uuid::LOST_DIRECTORY);
    let has_logs = |listing: Listing| listing.logs.iter().any(|log| log.kind == LogKind::Normal);
    let purpose = if node.is_log_dir(dir.path()) {
        Purpose::Replicas
    } else if list_logs(disk, dir.path()).map_or(true, has_logs) {
        Purpose::MetadataWithReplicas
    } else {
        Purpose::Metadata
    };
    let directory = Directory::new(id, dir.path().to_owned(), purpose, node);
    if let ottla_storage::dirs::DirState::Offline(reason) = dir.state() {
        directory.take_offline(reason);
    }
    directory
}

fn metadata_directory(
    config: &BrokerConfig,
    directories: &[Arc<Directory>],
) -> Result<Arc<Directory>, StartError> {
    let path = PathBuf::from(config.metadata_log_dir());
    let found = directories.iter().find(|directory| directory.path == path).map(Arc::clone);
    found.ok_or(StartError::NoMetadataDirectory(path))
}

fn identity(config: &BrokerConfig, dirs: &LogDirs) -> Identity {
    let (node_id, cluster_id) = (BrokerId(config.node_id()), dirs.cluster_id().to_owned());
    Identity { node_id, cluster_id }
}

fn endpoint(listener: &ottla_config::Listener) -> Endpoint {
    Endpoint {
        listener: listener.name.clone(),
        host: listener.server.host.clone(),
        port: listener.server.port,
    }
}

/// What the last run left, by directory.
fn all_leftovers(
    disk: &dyn Disk,
    dirs: &LogDirs,
    directories: &[Arc<Directory>],
) -> Result<Vec<Leftovers>, StartError> {
    let read = |(dir, directory): (&ottla_storage::dirs::LogDir, &Arc<Directory>)| {
        if !dir.is_online() {
            return Ok(Leftovers::default());
        }
        match read_leftovers(disk, directory) {
            Err(StartError::Dirs(error)) if !error.is_temporary() && directory.is_dispensable() => {
                directory.take_offline(&error.to_string());
                Ok(Leftovers::default())
            }
            read => read,
        }
    };
    dirs.dirs().iter().zip(directories).map(read).collect()
}

fn read_leftovers(disk: &dyn Disk, directory: &Directory) -> Result<Leftovers, StartError> {
    let read = |name| -> Result<checkpoint::Offsets, DirsError> {
        let found = checkpoint::read(disk, &directory.path, name)?;
        if let Some(damage) = found.damage {
            tracing::warn!("{damage}");
        }
        Ok(found.offsets)
    };
    let recovery_points = read(checkpoint::RECOVERY_POINT)?;
    let lacks_log = recovery_points.iter().any(|((topic, index), offset)| {
        let path = directory.path.join(log_dir_name(topic, *index));
        *offset > Offset::ZERO && !disk.exists(&path).unwrap_or(false)
    });
    Ok(Leftovers {
        lacks_log,
        recovery_points: Mutex::new(recovery_points),
        log_starts: Mutex::new(read(checkpoint::LOG_START)?),
        high_watermarks: Mutex::new(read(checkpoint::HIGH_WATERMARK)?),
        clean: CleanShutdown::read(disk, &directory.path)?.is_some().into(),
    })
}

impl Broker {
    /// Puts the dynamic configuration of an image in force.
    pub(crate) fn reconfigure(&self, image: &Image) {
        let config = dynamic_config::with_dynamic(&self.static_config, image);
        let level = config.get(keys::OTTLA_LOG_LEVEL);
        if level != self.config().get(keys::OTTLA_LOG_LEVEL) {
            self.env().set_log_levels(&self.loggers.change(&[], level));
        }
        self.config.store(Arc::new(config));
        self.limit_connections();
    }

    /// Tells the environment what limits connections now.
    pub(crate) fn limit_connections(&self) {
        self.env().limit_connections(&self.config(), &self.quotas.ip_rates());
    }
}
