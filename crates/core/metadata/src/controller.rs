//! The controller state machine, which turns commands into records and responses; the counterpart
//! of Kafka's `QuorumController`.
//!
//! The metadata changes only by replaying records. Commands see uncommitted records, while readers
//! get only the committed image.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::wall_clocks::WallClocks;
use ottla_config::BrokerConfig;
use ottla_protocol::MetadataRecord;
use ottla_protocol::ids::{BrokerId, Monotonic, Now, Offset};

use crate::command::{
    CommandContext, ControllerCommand, ControllerError, ControllerResponse, ControllerResult,
    dispatch,
};
use crate::commands::{Env, run_internal};
use crate::disk_report::Disks;
use crate::early_fencing::{Guards, Veto};
use crate::fast_failover::Detector;
use crate::healing::{Healer, HealingResult, PlanningMode};
use crate::heartbeats::Heartbeats;
use crate::image::{Image, Provenance, ReplayError};
use crate::loader::Loader;
use crate::periodic::ElectionCheck;
use crate::record::VersionedRecord;
use crate::recovery::Recovery;
use crate::unreadable_replicas::ReadFailures;

/// The number of uncommitted batches at which the controller stops writing no-op records. If a
/// flush takes longer than `metadata.max.idle.interval.ms`, no-op records would otherwise pile up
/// and make each flush slower than the last.
const IDLE_PENDING_MAX: usize = 4;

/// The controller's static configuration.
#[derive(Debug, Clone)]
pub struct ControllerConfig {
    /// The id of this node.
    pub node_id: BrokerId,
    /// The cluster id from `meta.properties`.
    pub cluster_id: String,
    /// The finalized kraft.version, which is 0 for a static quorum and 1 for a dynamic quorum.
    pub kraft_version: i16,
    /// The default partition count of a new topic (`num.partitions`).
    pub default_partitions: i32,
    /// The default replication factor of a new topic (`default.replication.factor`), if it is set.
    pub default_replication_factor: Option<i16>,
    /// The static value of `min.insync.replicas`.
    pub min_insync_replicas: i32,
    /// The static value of `unclean.leader.election.enable`.
    pub unclean_election: bool,
    /// How long a broker stays unfenced without a heartbeat (`broker.session.timeout.ms`).
    pub session_timeout: Duration,
    /// How long the metadata log may be idle before the controller appends a NoOpRecord
    /// (`metadata.max.idle.interval.ms`). Zero disables these records.
    pub idle_interval: Duration,
    /// How often expired tokens are removed (`delegation.token.expiry.check.interval.ms`).
    pub token_check_interval: Duration,
    /// The node's static configuration, used for defaults and to validate dynamic configs.
    pub broker: Arc<BrokerConfig>,
    /// The records that the first active controller of a new cluster appends, such as feature levels.
    pub bootstrap: Vec<VersionedRecord>,
}

impl ControllerConfig {
    /// Reads the settings from a node's static configuration. `bootstrap` holds the data records of
    /// the bootstrap snapshot.
    #[must_use]
    pub fn new(
        broker: Arc<BrokerConfig>,
        cluster_id: &str,
        kraft_version: i16,
        bootstrap: Vec<VersionedRecord>,
    ) -> Self {
        let number = |name: &str| match broker.value(name) {
            Some(ottla_config::Value::Integer(value)) => *value,
            _ => 1,
        };
        let millis = |name: &str| Duration::from_millis(u64::try_from(number(name)).unwrap_or(0));
        let small = |name: &str| i32::try_from(number(name)).unwrap_or(i32::MAX);
        let unclean = broker.get(ottla_config::keys::UNCLEAN_LEADER_ELECTION_ENABLE);
        Self {
            node_id: BrokerId(broker.node_id()),
            cluster_id: cluster_id.to_owned(),
            kraft_version,
            default_partitions: small("num.partitions"),
            default_replication_factor: broker
                .is_set("default.replication.factor")
                .then(|| i16::try_from(small("default.replication.factor")).unwrap_or(i16::MAX)),
            min_insync_replicas: small("min.insync.replicas"),
            unclean_election: unclean,
            session_timeout: millis("broker.session.timeout.ms"),
            idle_interval: millis("metadata.max.idle.interval.ms"),
            token_check_interval: millis("delegation.token.expiry.check.interval.ms"),
            broker,
            bootstrap,
        }
    }
}

/// The controller state machine. [`Controller::execute`] describes how to drive it.
pub struct Controller {
    config: ControllerConfig,
    /// The metadata after all appended records, including uncommitted ones.
    speculative: Loader,
    committed: Loader,
    /// The last offset of each uncommitted batch, and the metadata state after that batch. The Raft
    /// layer's limit on unflushed bytes bounds this queue.
    pending: VecDeque<(Offset, Loader)>,
    heartbeats: Heartbeats,
    detector: Detector,
    disks: Disks,
    read_failures: ReadFailures,
    clocks: WallClocks,
    recovery: Recovery,
    healer: Healer,
    active: bool,
    /// The periodic checks for preferred and unclean leader elections; empty on a standby
    /// controller.
    checks: Vec<ElectionCheck>,
    last_append: Monotonic,
    /// The time of the next check for expired delegation tokens.
    next_expiry: Monotonic,
}

impl Controller {
    /// Creates a standby controller. `image` comes from the latest snapshot, or is empty.
    #[must_use]
    pub fn new(config: ControllerConfig, image: Image) -> Self {
        let loader = Loader::new(image);
        Self {
            config,
            speculative: loader.clone(),
            committed: loader,
            pending: VecDeque::new(),
            heartbeats: Heartbeats::default(),
            detector: Detector::default(),
            disks: Disks::default(),
            read_failures: ReadFailures::default(),
            clocks: WallClocks::default(),
            recovery: Recovery::default(),
            healer: Healer::default(),
            active: false,
            checks: Vec::new(),
            last_append: Monotonic(0),
            next_expiry: Monotonic(0),
        }
    }

    /// Replaces all state with the image of a snapshot, and makes this controller a standby.
    pub fn load_snapshot(&mut self, image: Image) {
        *self = Self::new(self.config.clone(), image);
    }

    /// Updates the finalized kraft.version, which the Raft layer owns.
    pub fn set_kraft_version(&mut self, level: i16) {
        self.config.kraft_version = level;
    }

    /// Runs a command against the latest metadata, including uncommitted records.
    ///
    /// The caller appends the outcome's records to the metadata log, and calls
    /// [`Controller::replay_batch`] for each batch **before the next command**. When the high watermark
    /// passes the last record, the caller calls [`Controller::commit`], publishes the image and
    /// responds.
    ///
    /// If an append fails or leadership is lost, the caller calls [`Controller::discard`] and
    /// [`Controller::resign`], and fails all pending requests with NOT_CONTROLLER. The only voter stays active
    /// on a full disk, so no state in memory may rely on the append.
    ///
    /// # Errors
    ///
    /// [`ControllerError::NotActive`] on a standby controller. All other errors are in the
    /// response.
    pub fn execute(
        &mut self,
        command: impl Into<ControllerCommand>,
        ctx: &mut CommandContext<'_>,
    ) -> Result<ControllerResult, ControllerError> {
        if !self.active {
            return Err(ControllerError::NotActive);
        }
        let now = ctx.now.monotonic;
        let command = command.into();
        if command == ControllerCommand::ExpireTokens {
            self.next_expiry = now.plus(self.config.token_check_interval);
        }
        let mut env = Env {
            image: self.speculative.working(),
            visible: self.speculative.image(),
            in_transaction: self.speculative.in_transaction(),
            config: &self.config,
            bootstrap: &self.config.bootstrap,
            heartbeats: &mut self.heartbeats,
            detector: &mut self.detector,
            disks: &mut self.disks,
            read_failures: &mut self.read_failures,
            clocks: &mut self.clocks,
            recovery: &mut self.recovery,
            healer: &mut self.healer,
            ctx,
        };
        let (records, response) = run(command, &mut env);
        // Drop the command if one of its records cannot be encoded. The append would fail and take
        // the metadata log offline, and a request must never cause that.
        if !records.iter().all(VersionedRecord::is_encodable) {
            return Ok(ControllerResult {
                records: Vec::new(),
                atomic: false,
                response: ControllerResponse::Done,
            });
        }
        if !records.is_empty() {
            self.last_append = now;
        }
        Ok(ControllerResult { atomic: is_atomic(&response), records, response })
    }

    /// Applies a batch that was appended locally, read at startup or fetched from the leader. `at`
    /// holds its last offset, epoch and timestamp. For a control batch, `records` is empty.
    ///
    /// # Errors
    ///
    /// Fails if a record is inconsistent with the image. No record is then applied, and the node
    /// must stop.
    pub fn replay_batch<'a>(
        &mut self,
        at: Provenance,
        records: impl IntoIterator<Item = &'a MetadataRecord>,
    ) -> Result<(), ReplayError> {
        let mut next = self.speculative.clone();
        next.replay_batch(at, records)?;
        self.pending.push_back((at.offset, next.clone()));
        self.speculative = next;
        Ok(())
    }

    /// Marks the metadata batches below `high_watermark` as committed. Returns the image to
    /// publish, or `None` if no batch was newly committed.
    pub fn commit(&mut self, high_watermark: Offset) -> Option<&Image> {
        let mut moved = false;
        while let Some((_, loader)) = self.pending.pop_front_if(|(last, _)| *last < high_watermark)
        {
            self.committed = loader;
            moved = true;
        }
        moved.then(|| self.committed.image())
    }

    /// Discards the effects of all replayed batches that are not yet committed.
    pub fn discard(&mut self) {
        self.pending.clear();
        self.speculative = self.committed.clone();
    }

    /// Makes this controller active, once it leads the quorum and has committed the first record of
    /// its epoch. The caller must run [`ControllerCommand::Activate`] before any other command.
    pub fn activate(&mut self, now: Now) {
        self.active = true;
        self.recovery = Recovery::default();
        self.healer = Healer::default();
        self.disks = Disks::default();
        self.read_failures = ReadFailures::default();
        self.last_append = now.monotonic;
        self.checks = ElectionCheck::all(&self.config, now.monotonic);
        self.heartbeats.restart(self.speculative.working(), now.monotonic);
        self.detector = Detector::new(&self.config, self.speculative.working(), now.monotonic);
    }

    /// Ends the session of the broker with this epoch at once, because its process has exited.
    pub fn end_session(&mut self, id: BrokerId, epoch: i64) {
        self.heartbeats.end(id, epoch);
    }

    /// Ends the session of a broker whose listener refuses connections. `refusing` holds all such brokers,
    /// and `connected` those with a heartbeat connection to this node.
    ///
    /// # Errors
    /// A guard objects, and the broker keeps its session.
    pub fn end_refused_session(
        &mut self,
        id: BrokerId,
        epoch: i64,
        refusing: &BTreeSet<BrokerId>,
        connected: &BTreeSet<BrokerId>,
    ) -> Result<(), Veto> {
        // A new controller cannot expect a heartbeat connection from a broker that has yet to find it.
        let is_linked = |other| connected.contains(&other) || !self.heartbeats.has_contacted(other);
        let is_in_contact = |other| {
            other == self.config.node_id
                || (other != id && is_linked(other) && !refusing.contains(&other))
        };
        let guards =
            Guards { image: self.speculative.working(), config: &self.config, disks: &self.disks };
        guards.check(id, is_in_contact, 0)?;
        self.heartbeats.end(id, epoch);
        Ok(())
    }

    /// Returns and clears the warnings that explain why partitions stay offline or brokers cannot register.
    pub fn take_notices(&mut self) -> Vec<String> {
        std::mem::take(&mut self.recovery.notices)
    }

    /// Makes this controller a standby, after it has lost the leadership of the quorum.
    pub fn resign(&mut self) {
        self.active = false;
        self.checks.clear();
    }

    /// Extends every broker's session by `by`, the time for which this controller was unable to
    /// respond to heartbeats.
    pub fn extend_sessions(&mut self, by: Duration, now: Now) {
        self.heartbeats.extend(by, None, now.monotonic);
    }

    /// Like [`Controller::extend_sessions`], for the brokers whose last heartbeat waits for a commit.
    pub fn extend_waiting_sessions(&mut self, by: Duration, now: Now) {
        self.heartbeats.extend(by, Some(self.image().provenance().offset), now.monotonic);
    }

    /// Checks whether a broker with overdue heartbeats is frozen or isolated. If so,
    /// [`Controller::due_commands`] returns a command that fences the broker. `unresponsive` is how long
    /// this controller was unable to respond to heartbeats since the previous call.
    pub fn review_silent_brokers(&mut self, unresponsive: Duration, now: Now) {
        if self.detector.next_review().is_some() {
            self.detector.extend(unresponsive, now.monotonic);
            let guards = Guards {
                image: self.speculative.working(),
                config: &self.config,
                disks: &self.disks,
            };
            self.detector.review(guards, now.monotonic);
        }
    }

    /// Returns the time at which to call [`Controller::review_silent_brokers`] again; `None` if no
    /// call is needed.
    #[must_use]
    pub fn next_silence_review(&self) -> Option<Monotonic> {
        if self.active { self.detector.next_review() } else { None }
    }

    /// Returns a message that explains why [`ControllerCommand::FenceStale`] would fence a broker now; `None`
    /// if no broker is due to be fenced.
    #[must_use]
    pub fn fencing_reason(&self, now: Now) -> Option<String> {
        let timeout = self.config.session_timeout;
        let stale = self.heartbeats.stale(self.speculative.working(), now.monotonic, timeout);
        let Some(&id) = stale.first() else {
            return self.detector.verdict().map(ToString::to_string);
        };
        Some(if self.heartbeats.has_exited(id) {
            format!("the process of broker {id} has exited")
        } else {
            format!("broker {id} sent no heartbeat for {timeout:?} (broker.session.timeout.ms)")
        })
    }

    /// The controller's configuration.
    #[must_use]
    pub fn config(&self) -> &ControllerConfig {
        &self.config
    }

    /// Whether this is the active controller, which alone accepts commands.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.active
    }

    /// The latest committed image, without the records of an open metadata transaction.
    #[must_use]
    pub fn image(&self) -> &Image {
        self.committed.image()
    }

    /// Says why this controller must not activate: it would create a cluster, and its node has unsafe settings.
    #[must_use]
    pub fn bootstrap_refusal(&self) -> Option<String> {
        let is_new_cluster = self.image().features().next().is_none();
        let problems: Vec<&str> =
            self.config().broker.unsafe_settings().values().map(String::as_str).collect();
        (is_new_cluster && !problems.is_empty()).then(|| {
            format!("refusing to create a cluster with unsafe settings: {}", problems.join(". "))
        })
    }

    /// Whether a snapshot of [`Controller::image`] may be taken now.
    #[must_use]
    pub fn can_snapshot(&self) -> bool {
        !self.committed.in_transaction()
    }

    /// The image that the next command sees, including uncommitted records.
    #[must_use]
    pub fn speculative(&self) -> &Image {
        self.speculative.working()
    }

    /// The internal commands that are due now. Pass each to [`Controller::execute`].
    #[must_use]
    pub fn due_commands(&self, now: Now) -> Vec<ControllerCommand> {
        let mut due = Vec::new();
        if self.active && (now.monotonic >= self.next_stale() || self.detector.verdict().is_some())
        {
            due.push(ControllerCommand::FenceStale);
        }
        if self.active && now.monotonic >= self.next_idle() {
            due.push(ControllerCommand::NoOp);
        }
        if self.active && now.monotonic >= self.next_expiry() {
            due.push(ControllerCommand::ExpireTokens);
        }
        due
    }

    /// Returns the time at which to call [`Controller::due_commands`] again.
    #[must_use]
    pub fn next_deadline(&self) -> Monotonic {
        if !self.active {
            return Monotonic::NEVER;
        }
        self.next_stale().min(self.next_idle()).min(self.next_expiry())
    }

    /// Runs the periodic checks for partitions that need a preferred or unclean leader election.
    /// Returns ElectLeaders commands, which the caller passes to [`Controller::execute`].
    pub fn due_elections(&mut self, now: Now) -> Vec<ControllerCommand> {
        let (image, now) = (self.speculative.working(), now.monotonic);
        let due = self.checks.iter_mut().filter(|check| now >= check.due);
        due.filter_map(|check| check.run(image, &self.config, &self.read_failures, now))
            .map(ControllerCommand::from)
            .collect()
    }

    /// Returns the time at which to call [`Controller::due_elections`] again.
    #[must_use]
    pub fn next_election_check(&self) -> Monotonic {
        self.checks.iter().map(|check| check.due).min().unwrap_or(Monotonic::NEVER)
    }

    /// Runs the periodic task that reassigns replicas away from dead brokers and onto new brokers.
    /// Returns `None` if the task is not due.
    ///
    /// The caller appends the returned records as described for [`Controller::execute`]. If
    /// [`HealingResult::planning`] is set, the caller runs it on another thread.
    pub fn step_healing(&mut self, now: Now, mode: PlanningMode) -> Option<HealingResult> {
        let now = now.monotonic;
        let is_due = now >= self.next_healing_step();
        is_due.then(|| self.healer.step(self.speculative.working(), &self.config, now, mode))
    }

    /// Returns the time at which to call [`Controller::step_healing`] again.
    #[must_use]
    pub fn next_healing_step(&self) -> Monotonic {
        if self.active {
            self.healer.next_step(self.speculative.working(), &self.config)
        } else {
            Monotonic::NEVER
        }
    }

    fn next_stale(&self) -> Monotonic {
        self.heartbeats.next_stale(self.speculative.working(), self.config.session_timeout)
    }

    fn next_expiry(&self) -> Monotonic {
        let has_tokens = self.speculative.working().delegation_tokens().next().is_some();
        if has_tokens { self.next_expiry } else { Monotonic::NEVER }
    }

    fn next_idle(&self) -> Monotonic {
        let interval = self.config.idle_interval;
        if interval.is_zero() || self.pending.len() >= IDLE_PENDING_MAX {
            return Monotonic::NEVER;
        }
        self.last_append.plus(interval)
    }
}

fn run(
    command: ControllerCommand,
    env: &mut Env<'_, '_>,
) -> (Vec<VersionedRecord>, ControllerResponse) {
    dispatch!(command, env, run_internal)
}

/// Whether the records of the command that produced `response` must commit atomically. This is true
/// for every request, and false for the controller's internal commands.
fn is_atomic(response: &ControllerResponse) -> bool {
    !matches!(response, ControllerResponse::Done)
}
