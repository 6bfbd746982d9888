//! The broker lifecycle (KIP-631): catch up with the metadata log, register, open the logs, get unfenced,
//! send heartbeats, and finally request controlled shutdown.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_config::keys;
use ottla_locks::Mutex;
use ottla_metadata::{
    ControllerCommand, ControllerResponse, ExplicitMinIsr, MetadataEnd, StorageReport, WallClock,
};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now};
use ottla_protocol::messages::{BrokerHeartbeatRequest, BrokerRegistrationRequest};
use ottla_protocol::private_tags::PrivateField;
use ottla_replication::LocalLogs;
use ottla_replication::partition::is_directory_id;
use ottla_runtime::Runtime;
use ottla_runtime::rpc::ControllerReply;
use ottla_runtime::wait::{Promise, WaitList, Waiter, Wake, lock_and_wake};

use super::NodeLifecycle;
use super::disk_health::DiskHealth;

/// The heartbeat interval after a send error, and while waiting for (un)fencing or controlled shutdown.
const FAST_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);

/// The backoff after the controller rejects a registration or a heartbeat.
const RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// How long an overdue controlled shutdown waits once the quorum's majority has stopped. That outlasts a
/// controller's restart, yet lets a whole cluster stop within a supervisor's usual 30 s.
const STOPPED_QUORUM_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a controlled shutdown waits without a successful heartbeat if a majority of several voters does not
/// respond. They may only be paused, but a stopped container is silent too, so this also fits within 30 s.
const SILENT_QUORUM_TIMEOUT: Duration = Duration::from_secs(22);

/// When a controlled shutdown becomes overdue. Without a quorum, the last broker stops then: Docker allows ten
/// seconds for the whole shutdown by default.
const OVERDUE_AFTER: Duration = Duration::from_secs(5);

/// A broker's lifecycle stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The broker is fetching the metadata that was committed before it started.
    CatchingUp,
    /// The broker is registering with the active controller.
    Registering,
    /// The registration is committed and visible in the local image. The caller must now open the logs.
    Registered,
    /// The logs are open, and the broker is waiting to be unfenced.
    Joining,
    /// The broker has been unfenced and serves clients.
    Serving,
    /// The broker is in controlled shutdown, waiting for its leaderships to move.
    Leaving,
    /// Controlled shutdown has completed, timed out or been skipped; the process may stop.
    Gone,
    /// The controller rejected the broker with this error.
    Refused(ErrorCode),
}

/// The state machine that moves a broker through its [`Stage`]s.
pub(super) struct BrokerLifecycle {
    state: Mutex<State>,
    /// Whether the broker is fenced because of its disks.
    is_withdrawn: AtomicBool,
}

struct State {
    stage: Stage,
    registration: BrokerRegistrationRequest,
    in_flight: Option<Arc<Promise<ControllerReply>>>,
    /// The time of the next request to the controller.
    next_at: Monotonic,
    /// The deadline of registration or of controlled shutdown.
    deadline: Monotonic,
    /// When a controlled shutdown becomes overdue; `None` once it is.
    overdue_at: Option<Monotonic>,
    /// When an overdue shutdown first found the quorum's majority stopped, since the last successful heartbeat.
    quorum_stopped_at: Option<Monotonic>,
    /// The start of the controlled shutdown, or its last successful heartbeat.
    silent_since: Monotonic,
    /// The last rejection, so that a repeated error is logged only once.
    last_logged_error: Option<ErrorCode>,
    stage_waiters: WaitList,
    /// Whether the next heartbeat reports a change and must not wait for the interval.
    is_urgent: bool,
    controller_epoch: Option<LeaderEpoch>,
    disks: DiskHealth,
    /// The earliest time of the next [`State::register_directories`].
    directories_at: Monotonic,
}

struct TickWaker(Arc<dyn Runtime>);

impl Wake for TickWaker {
    fn wake(&self) {
        self.0.schedule_control(self.0.monotonic());
    }
}

/// Returns a waiter that schedules an immediate control plane tick, for example when a response arrives.
pub(super) fn tick_waiter(node: &NodeLifecycle) -> Arc<Waiter> {
    Waiter::new(Arc::new(TickWaker(Arc::clone(&node.runtime))))
}

impl BrokerLifecycle {
    pub(super) fn new(registration: BrokerRegistrationRequest) -> Self {
        let state = State {
            stage: Stage::CatchingUp,
            registration,
            in_flight: None,
            next_at: Monotonic(0),
            deadline: Monotonic::NEVER,
            overdue_at: Some(Monotonic::NEVER),
            quorum_stopped_at: None,
            silent_since: Monotonic(0),
            last_logged_error: None,
            stage_waiters: WaitList::default(),
            is_urgent: false,
            controller_epoch: None,
            disks: DiskHealth::default(),
            directories_at: Monotonic(0),
        };
        Self { state: Mutex::new(state), is_withdrawn: AtomicBool::new(false) }
    }

    /// Skips to [`Stage::Registered`]. Used when this node is the only voter and has registered locally.
    pub(super) fn set_registered(&self) {
        self.state.lock().stage = Stage::Registered;
    }

    /// Advances through as many stages as possible. Returns the time of the next tick.
    pub(super) fn tick(&self, node: &NodeLifecycle, now: Now) -> Monotonic {
        lock_and_wake(&self.state, |state, wakes| {
            if matches!(
                state.stage,
                Stage::Registered | Stage::Joining | Stage::Serving | Stage::Leaving
            ) {
                // Heartbeat at once to a new controller: it probes the brokers that it has not heard from.
                let epoch = node.quorum.leader_address().map(|(_, epoch)| epoch);
                state.is_urgent |= std::mem::replace(&mut state.controller_epoch, epoch) != epoch;
                state.is_urgent |= state.disks.check(node, now);
            }
            while let Some(next) = state.step(node, now) {
                state.stage = next;
                state.in_flight = None;
                state.next_at = now.monotonic;
                state.stage_waiters.take_into(wakes);
            }
            self.is_withdrawn.store(state.disks.is_withdrawn(), Ordering::Relaxed);
            let next = if state.in_flight.is_some() { Monotonic::NEVER } else { state.next_at };
            let deadline = state.overdue_at.map_or(state.deadline, |at| at.min(state.deadline));
            if state.stage == Stage::Leaving { next.min(deadline) } else { next }
        })
    }

    fn transition_to(&self, node: &NodeLifecycle, stage: Stage, deadline: Monotonic) {
        {
            let mut state = self.state.lock();
            state.stage = stage;
            state.in_flight = None;
            state.next_at = Monotonic(0);
            state.deadline = deadline;
            state.silent_since = node.runtime.monotonic();
            state.overdue_at = Some(node.runtime.monotonic().plus(OVERDUE_AFTER));
        }
        node.runtime.schedule_control(node.runtime.monotonic());
    }

    /// The error with which the controller rejected the last registration or heartbeat, if it did.
    pub(super) fn last_rejection(&self) -> Option<ErrorCode> {
        self.state.lock().last_logged_error
    }

    pub(super) fn registration(&self) -> BrokerRegistrationRequest {
        self.state.lock().registration.clone()
    }
}

impl State {
    /// Runs the current stage. Returns the next stage if this one is complete.
    fn step(&mut self, node: &NodeLifecycle, now: Now) -> Option<Stage> {
        match self.stage {
            Stage::CatchingUp => {
                self.next_at = Monotonic::NEVER;
                let timeout = node.cache.config().get(keys::INITIAL_BROKER_REGISTRATION_TIMEOUT_MS);
                self.deadline = now.monotonic.plus_millis(i64::from(timeout));
                node.quorum.has_joined().then_some(Stage::Registering)
            }
            Stage::Registering => self.register(node, now),
            // A broker whose logs have refuted its registration sends the one that `join` has prepared.
            Stage::Joining if node.logs.proof.is_refuted() => self.register(node, now),
            Stage::Registered | Stage::Joining | Stage::Serving | Stage::Leaving => {
                self.heartbeat(node, now)
            }
            Stage::Gone | Stage::Refused(_) => {
                self.next_at = Monotonic::NEVER;
                None
            }
        }
    }

    /// Sends a request if one is due and none is in flight. Returns the response once it has arrived.
    fn poll_response(
        &mut self,
        node: &NodeLifecycle,
        now: Now,
        build_command: impl FnOnce(&Self) -> ControllerCommand,
    ) -> Option<ControllerReply> {
        if self.in_flight.is_none() {
            if now.monotonic < self.next_at {
                return None;
            }
            self.in_flight = Some(node.quorum.route_command(now, build_command(self)));
        }
        let response = self.in_flight.as_ref()?.take(&tick_waiter(node))?;
        self.in_flight = None;
        Some(response)
    }

    fn register(&mut self, node: &NodeLifecycle, now: Now) -> Option<Stage> {
        if self.stage == Stage::Registering && node.cache.epoch() >= 0 {
            // Wait until the local image includes the registration record, whose offset is the broker epoch.
            self.next_at = Monotonic::NEVER;
            let published_offset = node.cache.image().provenance().offset.0;
            return (published_offset >= node.cache.epoch()).then_some(Stage::Registered);
        }
        let request = |state: &Self| state.registration_command(node);
        let error = match self.poll_response(node, now, request)? {
            Ok(ControllerResponse::BrokerRegistration(response)) if response.error_code == 0 => {
                node.cache.set_epoch(response.broker_epoch);
                self.last_logged_error = None;
                return self.step(node, now);
            }
            Ok(ControllerResponse::BrokerRegistration(response)) => {
                ErrorCode::from_code(response.error_code).unwrap_or(ErrorCode::UnknownServerError)
            }
            Ok(_) => ErrorCode::UnknownServerError,
            Err(error) => error,
        };
        let needs_operator = matches!(
            error,
            ErrorCode::InconsistentClusterId
                | ErrorCode::ClusterAuthorizationFailed
                | ErrorCode::UnsupportedVersion
                | ErrorCode::InvalidRegistration
        );
        if needs_operator || now.monotonic >= self.deadline {
            return Some(Stage::Refused(error));
        }
        self.back_off(error, "failed to register with the controller, retrying", now);
        None
    }

    fn registration_command(&self, node: &NodeLifecycle) -> ControllerCommand {
        let mut request = self.registration.clone();
        MetadataEnd(node.quorum.committed_end()).attach(&mut request);
        if node.cache.static_config().is_set("min.insync.replicas") {
            ExplicitMinIsr.attach(&mut request.unknown_tagged_fields);
        }
        ControllerCommand::BrokerRegistration(request)
    }

    /// Registers again in the same epoch if the registration predates metadata.version 3.7-IV2, and so lists
    /// no log directories. Kafka's counterpart is `BrokerRegistrationTracker`.
    fn register_directories(&mut self, node: &NodeLifecycle, now: Now) {
        let image = node.cache.image();
        let registered =
            image.broker(node.cache.node_id()).filter(|it| it.epoch == node.cache.epoch());
        let is_outdated = image.metadata_version().has_directories()
            && registered.is_some_and(|it| it.log_dirs.is_empty());
        if is_outdated && now.monotonic >= self.directories_at {
            self.directories_at =
                now.monotonic.plus(node.cache.duration(keys::BROKER_HEARTBEAT_INTERVAL_MS));
            drop(node.quorum.route_command(now, self.registration_command(node)));
            node.logs.assignments.assign_directories(&image, image.topics());
        }
    }

    /// Schedules a retry, and logs the error unless it repeats the previous one.
    fn back_off(&mut self, error: ErrorCode, what: &str, now: Now) {
        if self.last_logged_error.replace(error) != Some(error) {
            tracing::info!("{what}: {error}");
        }
        self.next_at = now.monotonic.plus(RETRY_BACKOFF);
    }

    /// Whether the quorum lacks a majority, and either no broker could take over or the outage has lasted too long.
    fn outage_ends_wait(&mut self, node: &NodeLifecycle, now: Monotonic) -> bool {
        let Some(outage) = node.quorum.outage() else { return false };
        let image = node.cache.image();
        let mut others =
            image.brokers().filter(|it| it.is_active() && it.id != node.cache.node_id());
        let has_no_successor = others.all(|broker| outage.stopped.contains(&broker.id));
        if has_no_successor {
            return true;
        }
        if outage.has_majority_stopped {
            let stopped_at = *self.quorum_stopped_at.get_or_insert(now);
            if now.since(stopped_at) >= STOPPED_QUORUM_TIMEOUT {
                return true;
            }
        }
        outage.has_standbys && now.since(self.silent_since) >= SILENT_QUORUM_TIMEOUT
    }

    /// Whether a controlled shutdown ends without the controller's approval. Logs the reason.
    fn abandons_shutdown(&mut self, node: &NodeLifecycle, now: Monotonic) -> bool {
        let becomes_overdue = self.overdue_at.take_if(|at| now >= *at).is_some();
        let reason = if now >= self.deadline {
            "the controller has not approved the controlled shutdown in time"
        } else if self.overdue_at.is_none() && self.outage_ends_wait(node, now) {
            "too few controllers respond to form a majority"
        } else {
            if becomes_overdue {
                tracing::warn!(
                    "the shutdown still waits for the controller to move this broker's leaderships, for \
                     up to {} s; check the other nodes, or send another signal to stop now",
                    self.deadline.since(now).as_secs()
                );
            }
            return false;
        };
        tracing::warn!("stopping although this broker may still lead partitions: {reason}");
        true
    }

    /// Returns the time of the heartbeat after a successful one. It comes early while the broker awaits a change.
    fn next_heartbeat_at(&self, is_fenced: bool, interval: Duration, now: Monotonic) -> Monotonic {
        if self.is_urgent {
            return now.plus_millis(1);
        }
        let awaits_controller = match self.stage {
            Stage::Registered => false,
            // A serving broker should be fenced exactly while it has withdrawn because of its disks.
            Stage::Serving => is_fenced != self.disks.is_withdrawn(),
            _ => true,
        };
        now.plus(if awaits_controller { FAST_HEARTBEAT_INTERVAL } else { interval })
    }

    fn heartbeat(&mut self, node: &NodeLifecycle, now: Now) -> Option<Stage> {
        let want_shut_down = self.stage == Stage::Leaving;
        if want_shut_down && self.abandons_shutdown(node, now.monotonic) {
            return Some(Stage::Gone);
        }
        if self.stage == Stage::Serving {
            self.register_directories(node, now);
        }
        if self.in_flight.is_none() && std::mem::take(&mut self.is_urgent) {
            self.next_at = now.monotonic;
        }
        let request = |state: &Self| {
            let mut request = node.heartbeat_request();
            node.quorum.liveness().attach_observations(&mut request);
            state.disks.attach(&mut request);
            WallClock(now.wall).attach(&mut request.unknown_tagged_fields);
            request.unknown_tagged_fields.sort();
            if state.stage == Stage::Registered {
                // Show that the logs are being opened. Without an offset, the broker stays fenced; unlike
                // `want_fence`, that does no harm if the heartbeat arrives late.
                request.current_metadata_offset = -1;
            }
            ControllerCommand::BrokerHeartbeat(BrokerHeartbeatRequest { want_shut_down, ..request })
        };
        let response = match self.poll_response(node, now, request)? {
            Ok(ControllerResponse::BrokerHeartbeat(response)) => response,
            Ok(_) => return None,
            Err(error) => {
                tracing::debug!("failed to send a heartbeat to the controller: {error}");
                self.next_at = now.monotonic.plus(FAST_HEARTBEAT_INTERVAL);
                return None;
            }
        };
        let error =
            ErrorCode::from_code(response.error_code).unwrap_or(ErrorCode::UnknownServerError);
        match error {
            ErrorCode::None => self.last_logged_error = None,
            ErrorCode::StaleBrokerEpoch if want_shut_down => return Some(Stage::Gone),
            ErrorCode::StaleBrokerEpoch => {
                node.runtime.exit(&format!(
                    "the controller does not know epoch {} of broker {} (STALE_BROKER_EPOCH). If the \
                     controllers were recovered, restored or replaced, see `ottla storage recover`. \
                     Otherwise the broker was unregistered, or another process has its node.id",
node.cache.epoch(), node.cache.node_id()
                ));
                return Some(Stage::Refused(error));
            }
            error => {
                self.back_off(error, "the controller rejected a heartbeat", now);
                return None;
            }
        }
        if matches!(self.stage, Stage::Serving | Stage::Leaving) {
            node.quorum.forget_contacts();
            self.quorum_stopped_at = None;
            self.silent_since = now.monotonic;
        }
        self.disks.on_heartbeat_response(&response);
        if let Some(WallClock(majority)) = WallClock::read(&response.unknown_tagged_fields) {
            node.cache.clock().set_majority(majority, now.monotonic);
        }
        if StorageReport::is_requested(&response) {
            node.logs.reporter.request();
        }
        let interval = (node.quorum.liveness().on_heartbeat_response(&response))
            .unwrap_or_else(|| node.cache.duration(keys::BROKER_HEARTBEAT_INTERVAL_MS));
        self.next_at = self.next_heartbeat_at(response.is_fenced, interval, now.monotonic);
        match self.stage {
            Stage::Joining if !response.is_fenced => Some(Stage::Serving),
            Stage::Leaving if response.should_shut_down => Some(Stage::Gone),
            _ => None,
        }
    }
}

impl NodeLifecycle {
    /// Builds a heartbeat with the failed and cordoned log directories.
    pub(super) fn heartbeat_request(&self) -> BrokerHeartbeatRequest {
        let failed =
            self.logs.directories().iter().filter(|directory| directory.offline().is_some());
        let mut request = BrokerHeartbeatRequest {
            offline_log_dirs: failed.map(|dir| dir.id).filter(|id| is_directory_id(*id)).collect(),
            broker_id: self.cache.node_id().0,
            broker_epoch: self.cache.epoch(),
            current_metadata_offset: self.cache.image().provenance().offset.0,
            cordoned_log_dirs: self.logs.assignments.unreported_cordoned_dirs(&self.cache.image()),
            ..BrokerHeartbeatRequest::default()
        };
        self.replicas.attach_log_positions(&mut request);
        if let Some(report) = self.logs.reporter.take() {
            report.attach(&mut request);
        }
        request
    }

    #[must_use]
    pub(crate) fn stage(&self) -> Stage {
        self.broker.as_ref().map_or(Stage::Serving, |broker| broker.state.lock().stage)
    }

    pub(crate) fn on_stage(&self, waiter: &Arc<Waiter>) {
        if let Some(broker) = &self.broker {
            broker.state.lock().stage_waiters.register(waiter);
        }
    }

    /// Sends the next heartbeat without waiting for its interval.
    pub(crate) fn heartbeat_soon(&self) {
        if let Some(broker) = &self.broker {
            broker.state.lock().is_urgent = true;
            self.runtime.schedule_control(self.runtime.monotonic());
        }
    }

    /// Whether the broker is fenced because of its disks. It then serves no clients: its metadata
    /// may be stale.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.broker.as_ref().is_some_and(|broker| broker.is_withdrawn.load(Ordering::Relaxed))
    }

    /// Starts the heartbeats that request unfencing. Call it once the logs are open.
    pub(crate) fn join(&self) {
        if let Some(broker) = &self.broker {
            if self.logs.proof.is_refuted() {
                // The controller trusts replicas that lack records, so prepare a new registration that names them.
                let damaged = self.logs.proof.damaged_replicas();
                let registration = &mut broker.state.lock().registration;
                registration.incarnation_id = self.runtime.random_uuid();
                registration.previous_broker_epoch = -1;
                registration.unknown_tagged_fields.clear();
                damaged.attach(registration);
            }
            broker.transition_to(self, Stage::Joining, Monotonic::NEVER);
        }
    }

    /// Starts a controlled shutdown; the broker keeps serving clients meanwhile. The stage becomes
    /// [`Stage::Gone`] when the shutdown completes, the timeout `within` expires or the quorum has stopped.
    pub(crate) fn begin_controlled_shutdown(&self, within: Duration) {
        let Some(broker) = &self.broker else { return };
        let stage = match self.stage() {
            Stage::Joining | Stage::Serving
                if self.cache.config().get(keys::CONTROLLED_SHUTDOWN_ENABLE) =>
            {
                Stage::Leaving
            }
            _ => Stage::Gone,
        };
        broker.transition_to(self, stage, self.runtime.monotonic().plus(within));
    }
}
