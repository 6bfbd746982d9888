//! Recovers the quorum from its snapshot and log, like Kafka's `KafkaMetadataLog`, and elects this
//! node if it is the only voter.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_config::{BrokerConfig, CleanupPolicy, TopicSettings, keys};
use ottla_locks::Mutex;
use ottla_metadata::batch::read_batch;
use ottla_metadata::{Controller, ControllerConfig, Image, Provenance, VersionedRecord};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset};
use ottla_protocol::records::batches;
use ottla_raft::{
    Address, Endpoint, Input, Quorum, QuorumConfig, ReplicaKey, SnapshotKey, Start, Timing,
    VoterSet, VoterSource, decode_control,
};
use ottla_replication::partition::Directory;
use ottla_runtime::rpc::{BrokerLiveness, ControllerChannel, PeerClient, Transport};
use ottla_runtime::wait::WaitList;
use ottla_runtime::{MetadataCache, Scheduler};
use ottla_storage::{Disk, Log, LogDisk, LogSettings, OpenFiles, OpenLog, UnreadablePages};

use super::drive::Effects;
use super::{
    Committed, DecisionLog, DivergenceGuard, MetadataQuorum, QuorumError, QuorumJob, SessionClock,
    State, StateLock, WriteHealth, divergence, snapshot, state_file,
};
use crate::log::KnownTopics;
use crate::observability::health::HealthIssues;

/// The limit on metadata that is appended but not yet flushed.
const UNFLUSHED_BYTES_MAX: u64 = 64 << 20;

/// The size of one read during replay.
const READ_BYTES: u32 = 1 << 20;

/// The parameters for opening a [`MetadataQuorum`].
pub(crate) struct OpenQuorum {
    /// The file system that holds the metadata log.
    pub disk: Arc<dyn Disk>,
    /// The node's unreadable pages, which the log manager reports and checks again.
    pub unreadable_pages: Arc<UnreadablePages>,
    /// The log directory that holds `__cluster_metadata-0`.
    pub directory: Arc<Directory>,
    /// This node's `node.id`.
    pub node_id: BrokerId,
    /// The endpoints of this node's controller; empty if unknown.
    pub endpoints: Vec<Endpoint>,
    /// Voters of `controller.quorum.voters`, if it is set.
    pub static_voters: Option<VoterSet>,
    /// The cluster id from `meta.properties`.
    pub cluster_id: String,
    /// The seed for Raft's randomized timeouts.
    pub seed: u64,
}

/// The components that the quorum depends on.
pub(crate) struct QuorumDeps {
    pub(crate) runtime: Arc<dyn Scheduler<QuorumJob>>,
    pub(crate) cache: Arc<MetadataCache>,
    pub(crate) peers: PeerClient<MetadataQuorum>,
    pub(crate) controller_transport: Arc<dyn Transport<ControllerChannel>>,
    pub(crate) liveness: Arc<BrokerLiveness>,
    pub(crate) health: Arc<HealthIssues>,
}

impl MetadataQuorum {
    /// Recovers the metadata partition. If this node is the only voter, it is the leader on return, with its
    /// whole log committed. Any other node learns the high watermark from the leader later.
    pub(crate) fn recover(
        open: OpenQuorum,
        deps: QuorumDeps,
        config: &Arc<BrokerConfig>,
        now: Now,
    ) -> Result<(Self, KnownTopics), QuorumError> {
        let dir = open.directory.path.join("__cluster_metadata-0");
        let disk = open.disk;
        disk.create_dir_all(&dir).map_err(|error| QuorumError::io("create", &dir, error))?;
        divergence::check(&*disk, &dir)?;
        let SnapshotState { image, mut voters, bootstrap } =
            SnapshotState::read(&*disk, &dir, open.static_voters)?;
        let start = image.provenance().offset.plus(1);
        let log_disk = LogDisk::new(Arc::clone(&disk), OpenFiles::new(usize::MAX));
        let log = open_log(
            log_disk.remembering(open.unreadable_pages),
            &dir,
            config,
            image.provenance(),
            now,
        )?;
        let settings = controller_config(config, &open.cluster_id, &voters);
        let mut controller = Controller::new(ControllerConfig { bootstrap, ..settings }, image);
        // The offset of the last VotersRecord, and the voters that apply again if that record is truncated.
        let mut before = None;
        replay(&log, start, &mut controller, &mut |at, found| {
            if let Some(found) = found {
                let earlier = std::mem::replace(&mut voters, VoterSource::Log(found));
                before = Some((at.offset, earlier));
            }
        })?;
        let known_topics = KnownTopics::new(controller.speculative(), open.node_id);
        let last_epoch = controller.speculative().provenance().epoch.max(LeaderEpoch(0));
        let replica = ReplicaKey { id: open.node_id, directory_id: open.directory.id };
        let was_voter =
            before.as_ref().is_some_and(|(_, earlier)| earlier.voters().contains(replica));
        let is_voter = config.is_controller() && (was_voter || voters.voters().contains(replica));
        let quorum_state =
            state_file::recover(&*disk, &dir, last_epoch, is_voter.then_some(replica))?;
        let start =
            Start { quorum_state, log_end: log.log_end_offset(), last_epoch, voters, before };
        let settings = quorum_config(config, replica, open.endpoints, open.seed);
        let raft = Quorum::new(settings, start)?;
        let epoch_at = |offset: Offset| {
            if offset < log.log_end_offset() { log.epoch_at(offset) } else { None }
        };
        let divergence = DivergenceGuard::open(Arc::clone(&disk), dir.clone(), epoch_at);
        let state = State::new(raft, controller, log, snapshot::list(&*disk, &dir)?);
        let state = StateLock::new(state);
        let QuorumDeps { runtime, cache, peers, controller_transport, liveness, health } = deps;
        let leader = state.leader_reader();
        let channel =
            ControllerChannel::new(runtime.clone(), controller_transport, cache.clone(), leader);
        let quorum = Self {
            runtime,
            cache,
            peers,
            liveness,
            health,
            channel,
            disk,
            dir,
            directory: open.directory,
            state,
            step_lock: Mutex::default(),
            publish_lock: Mutex::default(),
            decisions: DecisionLog::default(),
            divergence,
            follow_error_at: Mutex::default(),
            in_flight: Mutex::default(),
        };
        quorum.start(now)?;
        Ok((quorum, known_topics))
    }

    /// The committed image.
    #[must_use]
    pub fn image(&self) -> Image {
        self.state.lock().controller.image().clone()
    }

    /// Starts Raft and runs the resulting flushes on this thread: no request can be served before they
    /// finish.
    fn start(&self, now: Now) -> Result<(), QuorumError> {
        let mut effects = Effects::default();
        self.step(Input::Start, now, &mut effects)?;
        while effects.flush {
            effects = Effects::default();
            let work = self.state.lock().log.flush_work()?;
            work.run().map_err(|error| QuorumError::io("sync", &self.dir, error))?;
            let end = work.covers.end_offset;
            {
                let mut state = self.state.lock();
                state.log.flushed(work.covers, now);
                state.flushing = false;
            }
            self.step(Input::Flushed { end }, now, &mut effects)?;
        }
        // The broker starts from the committed image, so there is nothing to publish.
        let mut state = self.state.lock();
        state.committed = Committed::default();
        state.publish_queued = false;
        Ok(())
    }
}

impl State {
    fn new(
        mut raft: Quorum,
        controller: Controller,
        log: Log,
        snapshots: Vec<SnapshotKey>,
    ) -> Self {
        if let Some(name) = controller.config().broker.controller_listener_names().first() {
            raft.set_listener(name.clone());
        }
        if controller.config().broker.uses_fast_failover() {
            raft.avoid_silent_leaders();
        }
        Self {
            raft,
            controller,
            log,
            pending: VecDeque::new(),
            committed: Committed::default(),
            publish_queued: false,
            flushing: false,
            flushing_since: Monotonic(0),
            flush_through: Offset::ZERO,
            tick_queued_since: None,
            backoff_until: Monotonic(0),
            quorum_state_dirty: false,
            was_fetch_accepted: false,
            leader_high_watermark: None,
            sessions: SessionClock::default(),
            silences: SessionClock::default(),
            needs_activation: false,
            writes: WriteHealth::default(),
            counters: Default::default(),
            snapshots,
            delayed_fetches: WaitList::default(),
            catch_up_waiters: WaitList::default(),
        }
    }
}

/// Opens the log and ensures that it continues the newest snapshot, whose last record is `last`.
fn open_log(
    log_disk: LogDisk,
    dir: &Path,
    config: &BrokerConfig,
    last: Provenance,
    now: Now,
) -> Result<Log, QuorumError> {
    let options = OpenLog {
        has_own_rolls: false,
        suspends_expiry: false,
        recovery_point: Offset::ZERO,
        log_start_offset: Offset::ZERO,
        clean: false,
        now,
    };
    let disk = Arc::clone(&log_disk.disk);
    let (mut log, recovery) = Log::open(log_disk, dir.to_owned(), log_settings(config), options)?;
    snapshot::remove_partial(&*disk, dir);
    if recovery.must_sync {
        log.sync(now)?;
    }
    let start = last.offset.plus(1);
    snapshot::check_covers(dir, start, log.log_start_offset())?;
    // A follower that crashed while installing the leader's snapshot still has its old log, which
    // is too short or has diverged in an earlier epoch.
    if log.log_end_offset() < start || ends_before_epoch(&log, last.epoch) {
        log.truncate_fully_and_start_at(start, ottla_protocol::ids::Timestamp::NONE)?;
    }
    Ok(log)
}

/// Whether the log's last batch is older than `epoch`, by both the epoch cache and its header.
fn ends_before_epoch(log: &Log, epoch: LeaderEpoch) -> bool {
    let end = log.log_end_offset();
    let header_epoch = || {
        let bytes = log.read(end.plus(-1), READ_BYTES, end, true).ok()?.read().ok()?;
        Some(batches(&bytes).last()?.ok()?.header().partition_leader_epoch)
    };
    log.latest_epoch().is_some_and(|latest| latest < epoch)
        && header_epoch().is_some_and(|latest| latest < epoch)
}

/// The state from the newest snapshot, on top of which the log is replayed.
struct SnapshotState {
    image: Image,
    voters: VoterSource,
    /// The bootstrap snapshot's records, which the cluster's first active controller appends to the log.
    bootstrap: Vec<VersionedRecord>,
}

impl SnapshotState {
    fn read(
        disk: &dyn Disk,
        dir: &Path,
        static_voters: Option<VoterSet>,
    ) -> Result<Self, QuorumError> {
        let mut voters = VoterSource::Static(static_voters.unwrap_or_default());
        let Some(newest) = snapshot::list(disk, dir)?.into_iter().next_back() else {
            return Ok(Self { image: Image::default(), voters, bootstrap: Vec::new() });
        };
        let snapshot = snapshot::load(disk, dir, newest)?;
        if let Some(found) = snapshot.voters {
            voters = if snapshot.id.end == Offset::ZERO {
                VoterSource::Bootstrap(found)
            } else {
                VoterSource::Log(found)
            };
        }
        if snapshot.id.end > Offset::ZERO {
            return Ok(Self { image: snapshot.image, voters, bootstrap: Vec::new() });
        }
        // Start from an empty image: the first leader appends the bootstrap records to the log.
        let bootstrap = snapshot.records.into_iter().map(VersionedRecord::v0).collect();
        Ok(Self { image: Image::default(), voters, bootstrap })
    }
}

/// Replays the log into the controller, calling `on_batch` with each batch's position and voter set.
pub(super) fn replay(
    log: &Log,
    start: Offset,
    controller: &mut Controller,
    on_batch: &mut dyn FnMut(Provenance, Option<VoterSet>),
) -> Result<(), QuorumError> {
    let mut at = start.max(log.log_start_offset());
    let end = log.log_end_offset();
    while at < end {
        let corrupt = |error: &dyn std::fmt::Display| QuorumError::Damaged {
            offset: at,
            reason: error.to_string(),
        };
        let slice = log.read(at, READ_BYTES, end, true).map_err(|error| match error {
            ottla_storage::ReadError::Storage(error) => QuorumError::Storage(error),
            error @ ottla_storage::ReadError::OutOfRange { .. } => corrupt(&error),
        })?;
        let bytes = slice.read().map_err(|error| corrupt(&error))?;
        let mut next = at;
        for batch in batches(&bytes) {
            // The read may end inside a batch; the next one starts there.
            let Ok(batch) = batch else { break };
            let header = batch.header();
            if header.last_offset() < next {
                continue;
            }
            next = header.last_offset().plus(1);
            let mut voters = None;
            let (provenance, records) = if header.is_control() {
                let found = decode_control(&batch).map_err(|error| corrupt(&error))?;
                voters = snapshot::voters_of(found);
                let (offset, epoch) = (header.last_offset(), header.partition_leader_epoch);
                (Provenance { offset, epoch, timestamp: header.max_timestamp }, Vec::new())
            } else {
                read_batch(&batch).map_err(|error| corrupt(&error))?
            };
            controller.replay_batch(provenance, &records).map_err(QuorumError::replay)?;
            on_batch(provenance, voters);
        }
        if next == at {
            return Err(corrupt(&"no complete batch at this offset"));
        }
        at = next;
    }
    Ok(())
}

fn controller_config(
    config: &Arc<BrokerConfig>,
    cluster_id: &str,
    voters: &VoterSource,
) -> ControllerConfig {
    let mut settings =
        ControllerConfig::new(Arc::clone(config), cluster_id, voters.kraft_version(), Vec::new());
    // Disable NoOp records by default: fetch responses already show that the leader is alive, and
    // followers need not fsync twice a second.
    if !config.is_set("metadata.max.idle.interval.ms") {
        settings.idle_interval = Duration::ZERO;
    }
    settings
}

fn log_settings(config: &BrokerConfig) -> LogSettings {
    LogSettings::standalone(Arc::new(TopicSettings {
        segment_bytes: u32::try_from(config.get(keys::METADATA_LOG_SEGMENT_BYTES))
            .unwrap_or(1 << 30),
        segment_ms: config.get(keys::METADATA_LOG_SEGMENT_MS),
        cleanup_policy: CleanupPolicy { delete: false, compact: false },
        retention_ms: -1,
        ..TopicSettings::default()
    }))
}

fn quorum_config(
    config: &BrokerConfig,
    replica: ReplicaKey,
    endpoints: Vec<Endpoint>,
    seed: u64,
) -> QuorumConfig {
    let bytes = config.get(keys::METADATA_LOG_MAX_RECORD_BYTES_BETWEEN_SNAPSHOTS);
    let interval = config.get(keys::METADATA_LOG_MAX_SNAPSHOT_INTERVAL_MS);
    let millis = |value: i32| Duration::from_millis(u64::try_from(value).unwrap_or(0));
    let voters = config.quorum_voters().into_iter().map(|voter| voter.server);
    let servers = config.bootstrap_servers().into_iter().chain(voters);
    QuorumConfig {
        replica,
        is_controller: config.is_controller(),
        auto_join: config.get(keys::CONTROLLER_QUORUM_AUTO_JOIN_ENABLE),
        endpoints,
        servers: servers.map(|server| Address { host: server.host, port: server.port }).collect(),
        timing: Timing {
            election_timeout: millis(config.get(keys::CONTROLLER_QUORUM_ELECTION_TIMEOUT_MS)),
            election_backoff_max: millis(
                config.get(keys::CONTROLLER_QUORUM_ELECTION_BACKOFF_MAX_MS),
            ),
            fetch_timeout: millis(config.get(keys::CONTROLLER_QUORUM_FETCH_TIMEOUT_MS)),
            retry_backoff: millis(config.get(keys::CONTROLLER_QUORUM_RETRY_BACKOFF_MS).max(1)),
        },
        snapshot_bytes: u64::try_from(bytes).unwrap_or(u64::MAX),
        snapshot_interval: Duration::from_millis(u64::try_from(interval).unwrap_or(0)),
        unflushed_bytes_max: UNFLUSHED_BYTES_MAX,
        seed,
    }
}
