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
use ottla_storage::dirs::METADATA_LOG;
use ottla_storage::{Disk, Log, LogDisk, LogSettings, OpenFiles, OpenLog, UnreadablePages};

use super::drive::Effects;
use super::snapshot::Snapshot;
use super::survey::Survey;
use super::synced_end::{SyncedEnd, SyncedEndFile};
use super::{
    Committed, DecisionLog, DivergenceGuard, MetadataQuorum, QuorumError, QuorumJob, SessionClock,
    State, StateLock, WriteHealth, divergence, snapshot, state_file,
};
use crate::log::KnownTopics;
use crate::observability::health::{HealthIssues, NodeCause};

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
        let dir = open.directory.path.join(METADATA_LOG);
        let disk = Arc::clone(&open.disk);
        disk.create_dir_all(&dir).map_err(|error| QuorumError::io("create", &dir, error))?;
        divergence::check(&*disk, &dir)?;
        state_file::check(&*disk, &dir)?;
        let survey = Survey::read(&*disk, &dir)?;
        survey.check_recoverable()?;
        if let Some(loss) = survey.describe_loss() {
            report_loss(&deps.health, &dir, &loss, now);
        }
        let findings = survey.set_aside(&*disk)? + state_file::set_aside_corrupt(&*disk, &dir)?;
        let (mut state, known_topics) = State::recover(&open, survey, config, now)?;
        state.counters.damage_findings = findings;
        let epoch_at = |offset: Offset| {
            if offset < state.log.log_end_offset() { state.log.epoch_at(offset) } else { None }
        };
        let divergence = DivergenceGuard::open(Arc::clone(&disk), dir.clone(), epoch_at);
        let has_lost_records = state.raft.lost_position().is_some();
        let synced_end = SyncedEndFile::new(Arc::clone(&disk), dir.clone(), has_lost_records);
        synced_end.record(SyncedEnd::of(&state.raft));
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
            synced_end,
            follow_error_at: Mutex::default(),
            in_flight: Mutex::default(),
            scrub_schedule: Mutex::default(),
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
                self.synced_end.record(SyncedEnd::of(&state.raft));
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
    /// Opens and replays the intact part of the log, once the rest is set aside.
    fn recover(
        open: &OpenQuorum,
        survey: Survey<'_>,
        config: &Arc<BrokerConfig>,
        now: Now,
    ) -> Result<(Self, KnownTopics), QuorumError> {
        let (disk, dir, lost_position) = (&open.disk, survey.dir, survey.lost_position());
        let configured = match open.static_voters.clone() {
            // Like a new controller, the node learns the voters of a dynamic quorum from the leader.
            None if lost_position.is_some() => VoterSource::Bootstrap(VoterSet::default()),
            voters => VoterSource::Static(voters.unwrap_or_default()),
        };
        let SnapshotState { image, mut voters, bootstrap } =
            SnapshotState::new(survey.snapshot, configured);
        let start = image.provenance().offset.plus(1);
        let log_disk = LogDisk::new(Arc::clone(disk), OpenFiles::new(usize::MAX))
            .remembering(Arc::clone(&open.unreadable_pages));
        let log = open_log(log_disk, dir, config, start, now)?;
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
        // Lost records may have made this node a voter.
        let may_have_voted =
            was_voter || voters.voters().contains(replica) || lost_position.is_some();
        let voter = (config.is_controller() && may_have_voted).then_some(replica);
        let log_epoch = lost_position.map_or(last_epoch, |lost| lost.epoch);
        let quorum_state = state_file::recover(&**disk, dir, log_epoch, voter)?;
        let log_end = log.log_end_offset();
        let start = Start { quorum_state, log_end, last_epoch, voters, before, lost_position };
        let settings = quorum_config(config, replica, open.endpoints.clone(), open.seed);
        let raft = Quorum::new(settings, start)?;
        Ok((Self::new(raft, controller, log, snapshot::list(&**disk, dir)?), known_topics))
    }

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

/// Raises the health issue that lasts until the node has fetched the lost records again.
fn report_loss(health: &HealthIssues, dir: &Path, loss: &str, now: Now) {
    health.raise(NodeCause::MetadataDamage, &dir.display().to_string(), now, || {
        format!(
            "{loss}. This node fetches the records again from the active controller. Until then it \
             cannot be elected, and votes for no shorter log. Check the disk. If no controller becomes \
             active although all run, see \"Damaged metadata\" in docs/DISASTER-RECOVERY.md"
        )
    });
}

/// Opens the log and ensures that it continues the snapshot, which ends at `start`.
fn open_log(
    log_disk: LogDisk,
    dir: &Path,
    config: &BrokerConfig,
    start: Offset,
    now: Now,
) -> Result<Log, QuorumError> {
    let options = OpenLog {
        has_own_rolls: false,
        keeps_lost_end: false,
        known_start: None,
        leader_epoch: None,
        suspends_expiry: false,
        recovery_point: Offset::ZERO,
        log_start_offset: Offset::ZERO,
        clean: false,
        now,
    };
    let disk = Arc::clone(&log_disk.disk);
    let (mut log, recovery) = Log::open(log_disk, dir.to_owned(), log_settings(config), options)?;
    snapshot::remove_partial(&*disk, dir);
    if let Some(cut) = &recovery.cut {
        let kept: String = cut.kept.iter().map(|it| format!("; kept {}", it.display())).collect();
        tracing::warn!(
            "truncated {} bytes of the metadata log at offset {}, which are not known to have been \
             synced: {}{kept}",
            cut.removed_bytes,
            cut.end_offset,
            cut.why
        );
    }
    if recovery.must_sync {
        log.sync(now)?;
    }
    snapshot::check_covers(dir, start, log.log_start_offset())?;
    // A follower that crashed while installing the leader's snapshot still has its old log.
    if log.log_end_offset() < start {
        log.truncate_fully_and_start_at(start, ottla_protocol::ids::Timestamp::NONE)?;
    }
    Ok(log)
}

/// The state from the newest snapshot, on top of which the log is replayed.
struct SnapshotState {
    image: Image,
    voters: VoterSource,
    /// The bootstrap snapshot's records, which the cluster's first active controller appends to the log.
    bootstrap: Vec<VersionedRecord>,
}

impl SnapshotState {
    /// `voters` apply unless the snapshot has some.
    fn new(snapshot: Option<Snapshot>, mut voters: VoterSource) -> Self {
        let Some(snapshot) = snapshot else {
            return Self { image: Image::default(), voters, bootstrap: Vec::new() };
        };
        if let Some(found) = snapshot.voters {
            voters = if snapshot.id.end == Offset::ZERO {
                VoterSource::Bootstrap(found)
            } else {
                VoterSource::Log(found)
            };
        }
        if snapshot.id.end > Offset::ZERO {
            return Self { image: snapshot.image, voters, bootstrap: Vec::new() };
        }
        // Start from an empty image: the first leader appends the bootstrap records to the log.
        let bootstrap = snapshot.records.into_iter().map(VersionedRecord::v0).collect();
        Self { image: Image::default(), voters, bootstrap }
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
