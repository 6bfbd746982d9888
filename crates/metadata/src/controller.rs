//! The controller: commands in, records and answers out; state changes only by replay.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ottla_config::BrokerConfig;
use ottla_protocol::MetadataRecord;
use ottla_protocol::ids::{BrokerId, Monotonic, Now, Offset};

use crate::command::{Command, CommandContext, ControllerError, Outcome, Response, dispatch};
use crate::commands::{Env, own_command};
use crate::fast_failover::Detector;
use crate::healing::{Healer, HealingStep, PlanningMode};
use crate::heartbeats::Heartbeats;
use crate::image::{Image, Provenance, ReplayError};
use crate::loader::Loader;
use crate::outages::Outages;
use crate::periodic::ElectionCheck;
use crate::recovery::Recovery;

/// The controller writes no no-op record while this many batches are uncommitted. Otherwise, on a disk that is
/// slower than `metadata.max.idle.interval.ms`, each flush could take longer than the one before.
const IDLE_PENDING_MAX: usize = 4;

/// What does not change while the controller runs.
#[derive(Debug, Clone)]
pub struct ControllerConfig {
    /// This node.
    pub node_id: BrokerId,
    /// From `meta.properties`.
    pub cluster_id: String,
    /// The finalized kraft.version: 1 for a dynamic quorum.
    pub kraft_version: i16,
    /// `num.partitions`.
    pub default_partitions: i32,
    /// `default.replication.factor`.
    pub default_replication_factor: i16,
    /// `min.insync.replicas` of the file.
    pub min_insync_replicas: i32,
    /// `unclean.leader.election.enable` of the file.
    pub unclean_election: bool,
    /// `broker.session.timeout.ms`.
    pub session_timeout: Duration,
    /// `metadata.max.idle.interval.ms`; zero: no records when idle.
    pub idle_interval: Duration,
    /// `delegation.token.expiry.check.interval.ms`.
    pub token_check_interval: Duration,
    /// The node's file, for checking values and for defaults.
    pub broker: Arc<BrokerConfig>,
    /// The records of the bootstrap snapshot (feature levels), for the first activation.
    pub bootstrap: Vec<crate::record::VersionedRecord>,
}

impl ControllerConfig {
    /// The settings of a node's file. `bootstrap`: the data records of the snapshot 0-0.
    #[must_use]
    pub fn new(
        broker: Arc<BrokerConfig>,
        cluster_id: &str,
        kraft_version: i16,
        bootstrap: Vec<crate::record::VersionedRecord>,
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
            default_replication_factor: i16::try_from(small("default.replication.factor"))
                .unwrap_or(i16::MAX),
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

/// The state machine. See [`Controller::handle`] for the driver's loop.
pub struct Controller {
    config: ControllerConfig,
    /// After everything appended, committed or not.
    speculative: Loader,
    committed: Loader,
    /// The state after each appended batch that is not yet committed, by its last offset. Bounded by
    /// the quorum's limit on unflushed bytes.
    pending: VecDeque<(Offset, Loader)>,
    beats: Heartbeats,
    detector: Detector,
    recovery: Recovery,
    healer: Healer,
    outages: Outages,
    active: bool,
    /// Empty unless active.
    checks: Vec<ElectionCheck>,
    last_append: Monotonic,
    /// When expired delegation tokens are removed next.
    next_expiry: Monotonic,
}

impl Controller {
    /// A controller that is not active. `image`: from the newest snapshot, or empty.
    #[must_use]
    pub fn new(config: ControllerConfig, image: Image) -> Self {
        let loader = Loader::new(image);
        Self {
            config,
            speculative: loader.clone(),
            committed: loader,
            pending: VecDeque::new(),
            beats: Heartbeats::default(),
            detector: Detector::default(),
            recovery: Recovery::default(),
            healer: Healer::default(),
            outages: Outages::default(),
            active: false,
            checks: Vec::new(),
            last_append: Monotonic(0),
            next_expiry: Monotonic(0),
        }
    }

    /// The finalized kraft.version has changed.
    pub fn set_kraft_version(&mut self, level: i16) {
        self.config.kraft_version = level;
    }

    /// Decides a command by the speculative state. The driver
    ///
    /// 1. appends the outcome's records to the metadata log (through `ottla-raft`),
    /// 2. calls [`Controller::replay`] for each batch **at once**, before the next command,
    /// 3. when the high watermark passes the last record: [`Controller::commit`], publish the image,
    ///    answer;
    /// 4. if an append fails or leadership is lost: [`Controller::discard`] and [`Controller::resign`],
    ///    and answer NOT_CONTROLLER to all that wait.
    ///
    /// # Errors
    /// [`ControllerError::NotActive`]. Everything else that is wrong is in the response.
    pub fn handle(
        &mut self,
        command: impl Into<Command>,
        ctx: &mut CommandContext<'_>,
    ) -> Result<Outcome, ControllerError> {
        if !self.active {
            return Err(ControllerError::NotActive);
        }
        let now = ctx.now.monotonic;
        let command = command.into();
        if command == Command::ExpireTokens {
            self.next_expiry = now.plus(self.config.token_check_interval);
        }
        let mut env = Env {
            image: self.speculative.working(),
            shown: self.speculative.image(),
            in_transaction: self.speculative.in_transaction(),
            config: &self.config,
            beats: &mut self.beats,
            detector: &mut self.detector,
            recovery: &mut self.recovery,
            healer: &mut self.healer,
            outages: &self.outages,
            ctx,
        };
        let (records, response) = run(command, &mut env);
        if !records.is_empty() {
            self.last_append = now;
        }
        Ok(Outcome { atomic: is_atomic(&response), records, response })
    }

    /// Applies a batch that was appended here, read from the log at start, or fetched from the
    /// leader. `at`: its last offset, epoch and timestamp. A control batch has no records.
    ///
    /// # Errors
    /// A record that does not fit. Nothing of the batch is applied; the node must stop.
    pub fn replay<'a>(
        &mut self,
        at: Provenance,
        records: impl IntoIterator<Item = &'a MetadataRecord>,
    ) -> Result<(), ReplayError> {
        let mut next = self.speculative.clone();
        let records: Vec<_> = records.into_iter().collect();
        next.apply_batch(at, records.iter().copied())?;
        self.outages.replay(self.speculative.working(), &records, at.timestamp);
        self.pending.push_back((at.offset, next.clone()));
        self.speculative = next;
        Ok(())
    }

    /// Everything below `high_watermark` is committed. Returns the image to publish if it is another
    /// than before.
    pub fn commit(&mut self, high_watermark: Offset) -> Option<&Image> {
        let mut moved = false;
        while let Some((_, loader)) = self.pending.pop_front_if(|(last, _)| *last < high_watermark)
        {
            self.committed = loader;
            moved = true;
        }
        moved.then(|| self.committed.image())
    }

    /// Forgets everything that is not committed.
    pub fn discard(&mut self) {
        self.pending.clear();
        self.speculative = self.committed.clone();
    }

    /// This node leads the quorum and has committed the start of its epoch. The driver then runs
    /// [`Command::Activate`] before any other.
    pub fn activate(&mut self, now: Now) {
        self.active = true;
        self.recovery = Recovery::default();
        self.healer = Healer::default();
        self.last_append = now.monotonic;
        self.checks = ElectionCheck::all(&self.config, now.monotonic);
        self.beats.restart(self.speculative.working(), now.monotonic);
        self.detector = Detector::new(&self.config, self.speculative.working(), now.monotonic);
    }

    /// The process of a broker is gone, which had registered with that epoch: its session is over now.
    pub fn end_session(&mut self, id: BrokerId, epoch: i64) {
        self.beats.end(id, epoch);
    }

    /// Warnings for the process log since the last call: why partitions stay offline.
    pub fn take_notices(&mut self) -> Vec<String> {
        std::mem::take(&mut self.recovery.notices)
    }

    /// This node leads no longer.
    pub fn resign(&mut self) {
        self.active = false;
        self.checks.clear();
    }

    /// Extends the brokers' sessions by a time in which this controller could not respond to heartbeats.
    pub fn extend_sessions(&mut self, by: Duration, now: Now) {
        self.beats.extend(by, now.monotonic);
    }

    /// Looks for frozen and isolated brokers; [`Controller::due`] then includes their fencing. `unresponsive` is
    /// the time since the last call in which this controller could not respond to heartbeats.
    pub fn review_silent_brokers(&mut self, unresponsive: Duration, now: Now) {
        if self.detector.next_review().is_some() {
            self.detector.extend(unresponsive, now.monotonic);
            self.detector.review(self.speculative.working(), now.monotonic);
        }
    }

    /// When to call [`Controller::review_silent_brokers`] again; `None` if no review is needed.
    #[must_use]
    pub fn next_silence_review(&self) -> Option<Monotonic> {
        self.detector.next_review().filter(|_| self.active)
    }

    /// Why [`Command::FenceStale`] would fence a broker now, if it would.
    #[must_use]
    pub fn fencing_reason(&self, now: Now) -> Option<String> {
        let timeout = self.config.session_timeout;
        let stale = self.beats.stale(self.speculative.working(), now.monotonic, timeout);
        let Some(&id) = stale.first() else {
            return self.detector.verdict().map(ToString::to_string);
        };
        Some(match self.beats.is_gone(id) {
            true => format!("the process of broker {id} has exited"),
            false => {
                format!("broker {id} sent no heartbeat for {timeout:?} (broker.session.timeout.ms)")
            }
        })
    }

    /// The settings that it was made with.
    #[must_use]
    pub fn config(&self) -> &ControllerConfig {
        &self.config
    }

    /// Whether commands are accepted.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.active
    }

    /// The newest committed image that may be shown.
    #[must_use]
    pub fn image(&self) -> &Image {
        self.committed.image()
    }

    /// Whether a snapshot of [`Controller::image`] may be taken now.
    #[must_use]
    pub fn can_snapshot(&self) -> bool {
        !self.committed.in_transaction()
    }

    /// The state by which the next command is decided.
    #[must_use]
    pub fn speculative(&self) -> &Image {
        self.speculative.working()
    }

    /// What the controller itself wants to do now; give each to [`Controller::handle`].
    #[must_use]
    pub fn due(&self, now: Now) -> Vec<Command> {
        let mut due = Vec::new();
        if self.active && (now.monotonic >= self.next_stale() || self.detector.verdict().is_some())
        {
            due.push(Command::FenceStale);
        }
        if self.active && now.monotonic >= self.next_idle() {
            due.push(Command::NoOp);
        }
        if self.active && now.monotonic >= self.next_expiry() {
            due.push(Command::ExpireTokens);
        }
        due
    }

    /// When to ask [`Controller::due`] again.
    #[must_use]
    pub fn next_deadline(&self) -> Monotonic {
        if !self.active {
            return Monotonic::NEVER;
        }
        self.next_stale().min(self.next_idle()).min(self.next_expiry())
    }

    /// Runs the periodic checks for preferred and unclean elections that are due. Give each command to
    /// [`Controller::handle`].
    pub fn check_elections(&mut self, now: Now) -> Vec<Command> {
        let (image, now) = (self.speculative.working(), now.monotonic);
        let due = self.checks.iter_mut().filter(|check| now >= check.due);
        due.filter_map(|check| check.run(image, &self.config, now)).map(Command::from).collect()
    }

    /// When to call [`Controller::check_elections`] again.
    #[must_use]
    pub fn next_election_check(&self) -> Monotonic {
        self.checks.iter().map(|check| check.due).min().unwrap_or(Monotonic::NEVER)
    }

    /// Runs a self-healing step, if one is due. The driver appends its records as in [`Controller::handle`], and
    /// runs [`HealingStep::planning`] on another thread.
    pub fn heal_without_planning(&mut self, now: Now) -> Option<HealingStep> {
        self.healing_step(now.monotonic, PlanningMode::Deferred)
    }

    /// Like [`Controller::heal_without_planning`], but computes plans itself, which takes seconds on a large cluster.
    pub fn heal(&mut self, now: Now) -> Option<HealingStep> {
        self.healing_step(now.monotonic, PlanningMode::Inline)
    }

    fn healing_step(&mut self, now: Monotonic, mode: PlanningMode) -> Option<HealingStep> {
        let is_due = now >= self.next_healing_step();
        is_due.then(|| self.healer.step(self.speculative.working(), &self.config, now, mode))
    }

    /// When to call [`Controller::heal`] again.
    #[must_use]
    pub fn next_healing_step(&self) -> Monotonic {
        match self.active {
            true => self.healer.next_step(self.speculative.working(), &self.config),
            false => Monotonic::NEVER,
        }
    }

    fn next_stale(&self) -> Monotonic {
        self.beats.next_stale(self.speculative.working(), self.config.session_timeout)
    }

    fn next_expiry(&self) -> Monotonic {
        let has_tokens = self.speculative.working().delegation_tokens().next().is_some();
        if has_tokens { self.next_expiry } else { Monotonic::NEVER }
    }

    fn next_idle(&self) -> Monotonic {
        match self.config.idle_interval {
            Duration::ZERO => Monotonic::NEVER,
            _ if self.pending.len() >= IDLE_PENDING_MAX => Monotonic::NEVER,
            interval => self.last_append.plus(interval),
        }
    }
}

fn run(command: Command, env: &mut Env<'_, '_>) -> (Vec<crate::record::VersionedRecord>, Response) {
    dispatch!(command, env, own_command)
}

/// A broker's state change may come in pieces; what a client asked for may not.
fn is_atomic(response: &Response) -> bool {
    !matches!(response, Response::Done)
}
