//! A broker's way into its cluster, and out of it (KIP-631): it catches up with the metadata log, registers,
//! opens its logs, is let in, sends heartbeats, and asks to leave.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_config::keys;
use ottla_metadata::{Command, Response};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now};
use ottla_protocol::messages::{BrokerHeartbeatRequest, BrokerRegistrationRequest};
use ottla_replication::LocalLogs;
use ottla_replication::partition::is_directory_id;
use ottla_rpc::{CommandResult, ControllerClient};
use ottla_runtime::Runtime;
use ottla_runtime::wait::{Promise, WaitList, Waiter, Wake, Wakes};
use parking_lot::Mutex;

use super::disk_health::DiskHealth;
use crate::lifecycle::NodeLifecycle;

/// How soon a heartbeat follows that has to change something.
const SOON: Duration = Duration::from_millis(50);

/// How soon what the controller refused is tried again.
const REFUSED_AGAIN: Duration = Duration::from_millis(500);

/// Where a node is on its way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// It fetches the metadata that was committed before it came.
    CatchingUp,
    /// It asks for its registration.
    Registering,
    /// The cluster knows it, and it knows that. Its logs are to be opened now.
    Registered,
    /// Its logs are open: it asks to be let in.
    Joining,
    /// It serves.
    Serving,
    /// It asks for its leaderships to be taken over.
    Leaving,
    /// Nobody counts on it any more.
    Gone,
    /// The controllers do not let it in.
    Refused(ErrorCode),
}

/// The way of this node.
pub(crate) struct BrokerLifecycle {
    state: Mutex<State>,
    /// The broker asks to be fenced because of its disks.
    is_withdrawn: AtomicBool,
}

struct State {
    stage: Stage,
    registration: BrokerRegistrationRequest,
    asked: Option<Arc<Promise<CommandResult>>>,
    /// When the controller is asked again.
    next_at: Monotonic,
    /// When a stage that has a limit is given up.
    until: Monotonic,
    /// What the controller refused last: the log says it once.
    told: Option<ErrorCode>,
    changed: WaitList,
    /// The next heartbeat carries news and does not wait for the interval.
    is_urgent: bool,
    controller_epoch: Option<LeaderEpoch>,
    disks: DiskHealth,
}

/// Lets the control plane tick run when an answer is there.
struct Tick(Arc<dyn Runtime>);

impl Wake for Tick {
    fn wake(&self) {
        self.0.schedule_control(self.0.monotonic());
    }
}

/// A waiter that has the control plane tick run soon.
pub(super) fn wake_tick(node: &NodeLifecycle) -> Arc<Waiter> {
    Waiter::new(Arc::new(Tick(Arc::clone(&node.runtime))))
}

impl BrokerLifecycle {
    pub(crate) fn new(registration: BrokerRegistrationRequest) -> Self {
        let state = State {
            stage: Stage::CatchingUp,
            registration,
            asked: None,
            next_at: Monotonic(0),
            until: Monotonic::NEVER,
            told: None,
            changed: WaitList::default(),
            is_urgent: false,
            controller_epoch: None,
            disks: DiskHealth::default(),
        };
        Self { state: Mutex::new(state), is_withdrawn: AtomicBool::new(false) }
    }

    /// The only controller of its cluster is the node itself, which registered before it began.
    pub(super) fn is_registered(&self) {
        self.state.lock().stage = Stage::Registered;
    }

    /// Goes on as far as possible. Returns when to be called again if nothing happens.
    pub(crate) fn tick(&self, node: &NodeLifecycle, now: Now) -> Monotonic {
        let mut wakes = Wakes::default();
        let next = {
            let mut state = self.state.lock();
            if matches!(state.stage, Stage::Joining | Stage::Serving) {
                // A new controller probes the brokers that it has not heard from.
                let epoch = node.quorum.leader_address().map(|(_, epoch)| epoch);
                state.is_urgent |= std::mem::replace(&mut state.controller_epoch, epoch) != epoch;
                state.is_urgent |= state.disks.check(node, now);
                self.is_withdrawn.store(state.disks.wants_fence(), Ordering::Relaxed);
            }
            while let Some(next) = state.step(node, now) {
                state.stage = next;
                state.asked = None;
                state.next_at = now.monotonic;
                state.changed.take_into(&mut wakes);
            }
            let next = if state.asked.is_some() { Monotonic::NEVER } else { state.next_at };
            if state.stage == Stage::Leaving { next.min(state.until) } else { next }
        };
        wakes.deliver();
        next
    }

    /// Sends the next heartbeat at the next tick.
    pub(crate) fn heartbeat_soon(&self, node: &NodeLifecycle) {
        self.state.lock().is_urgent = true;
        node.runtime.schedule_control(node.runtime.monotonic());
    }

    /// Whether the broker has withdrawn from the cluster. Its metadata may be stale then, so it serves no clients.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.is_withdrawn.load(Ordering::Relaxed)
    }

    fn go_to(&self, node: &NodeLifecycle, stage: Stage, until: Monotonic) {
        {
            let mut state = self.state.lock();
            state.stage = stage;
            state.asked = None;
            state.next_at = Monotonic(0);
            state.until = until;
        }
        node.runtime.schedule_control(node.runtime.monotonic());
    }

    /// Returns the request with which this process registers.
    pub(super) fn registration(&self) -> BrokerRegistrationRequest {
        self.state.lock().registration.clone()
    }
}

impl State {
    /// The next stage, if this one is over.
    fn step(&mut self, node: &NodeLifecycle, now: Now) -> Option<Stage> {
        match self.stage {
            Stage::CatchingUp => {
                self.next_at = Monotonic::NEVER;
                let timeout = node.cache.config().get(keys::INITIAL_BROKER_REGISTRATION_TIMEOUT_MS);
                self.until = now.monotonic.plus_millis(i64::from(timeout));
                node.quorum.has_caught_up().then_some(Stage::Registering)
            }
            Stage::Registering => self.register(node, now),
            Stage::Joining | Stage::Serving | Stage::Leaving => self.beat(node, now),
            Stage::Registered | Stage::Gone | Stage::Refused(_) => {
                self.next_at = Monotonic::NEVER;
                None
            }
        }
    }

    /// The answer to what the controller was asked, or nothing; `ask` asks if it is time to.
    fn answer(
        &mut self,
        node: &NodeLifecycle,
        now: Now,
        ask: impl FnOnce(&Self) -> Command,
    ) -> Option<CommandResult> {
        if self.asked.is_none() {
            if now.monotonic < self.next_at {
                return None;
            }
            self.asked = Some(node.quorum.send_command(now, ask(self)));
        }
        let answer = self.asked.as_ref()?.take(&wake_tick(node))?;
        self.asked = None;
        Some(answer)
    }

    fn register(&mut self, node: &NodeLifecycle, now: Now) -> Option<Stage> {
        if node.cache.epoch() >= 0 {
            // What was committed before it is known here once it is.
            self.next_at = Monotonic::NEVER;
            let known = node.cache.image().provenance().offset.0;
            return (known >= node.cache.epoch()).then_some(Stage::Registered);
        }
        let request = |state: &Self| Command::BrokerRegistration(state.registration.clone());
        let error = match self.answer(node, now, request)? {
            Ok(Response::BrokerRegistration(answer)) if answer.error_code == 0 => {
                node.cache.set_epoch(answer.broker_epoch);
                return self.register(node, now);
            }
            Ok(Response::BrokerRegistration(answer)) => {
                ErrorCode::from_code(answer.error_code).unwrap_or(ErrorCode::UnknownServerError)
            }
            Ok(_) => ErrorCode::UnknownServerError,
            Err(error) => error,
        };
        // An earlier process of this node may count as alive until its session is over.
        let may_change = matches!(
            error,
            ErrorCode::DuplicateBrokerRegistration
                | ErrorCode::RequestTimedOut
                // The controller's disk is full.
                | ErrorCode::KafkaStorageError
                // This node is the only voter by now, and does not lead yet.
                | ErrorCode::NotController
        );
        if !may_change || now.monotonic >= self.until {
            return Some(Stage::Refused(error));
        }
        self.refused(error, "failed to register with the controller, retrying", now);
        None
    }

    /// Tries again after a while.
    fn refused(&mut self, error: ErrorCode, what: &str, now: Now) {
        if self.told.replace(error) != Some(error) {
            tracing::info!("{what}: {error}");
        }
        self.next_at = now.monotonic.plus(REFUSED_AGAIN);
    }

    fn beat(&mut self, node: &NodeLifecycle, now: Now) -> Option<Stage> {
        let leaving = self.stage == Stage::Leaving;
        if leaving && now.monotonic >= self.until {
            tracing::warn!(
                "controlled shutdown timed out before the controller moved this broker's partition \
                 leaderships"
            );
            return Some(Stage::Gone);
        }
        if self.asked.is_none() && std::mem::take(&mut self.is_urgent) {
            self.next_at = now.monotonic;
        }
        let request = |state: &Self| {
            let request = node.heartbeat_request(state.disks.wants_fence());
            Command::BrokerHeartbeat(BrokerHeartbeatRequest { want_shut_down: leaving, ..request })
        };
        let answer = match self.answer(node, now, request)? {
            Ok(Response::BrokerHeartbeat(answer)) => answer,
            Ok(_) => return None,
            Err(error) => {
                tracing::debug!("failed to send a heartbeat to the controller: {error}");
                self.next_at = now.monotonic.plus(SOON);
                return None;
            }
        };
        let error =
            ErrorCode::from_code(answer.error_code).unwrap_or(ErrorCode::UnknownServerError);
        match error {
            ErrorCode::None => self.told = None,
            ErrorCode::StaleBrokerEpoch if leaving => return Some(Stage::Gone),
            ErrorCode::StaleBrokerEpoch => {
                node.runtime.exit(&format!(
                    "another process registered as node {}; give each node a unique node.id",
                    node.cache.node_id()
                ));
                return Some(Stage::Refused(error));
            }
            error => {
                self.refused(error, "the controller rejected a heartbeat", now);
                return None;
            }
        }
        let interval = i64::from(node.cache.config().get(keys::BROKER_HEARTBEAT_INTERVAL_MS));
        self.next_at = match self.stage {
            _ if self.is_urgent => now.monotonic.plus_millis(1),
            Stage::Serving if answer.is_fenced == self.disks.wants_fence() => {
                now.monotonic.plus_millis(interval)
            }
            _ => now.monotonic.plus(SOON),
        };
        match self.stage {
            Stage::Joining if !answer.is_fenced => Some(Stage::Serving),
            Stage::Leaving if answer.should_shut_down => Some(Stage::Gone),
            _ => None,
        }
    }
}

impl NodeLifecycle {
    /// Builds a heartbeat with the failed and cordoned log directories.
    pub(super) fn heartbeat_request(&self, want_fence: bool) -> BrokerHeartbeatRequest {
        let failed =
            self.logs.directories().iter().filter(|directory| directory.offline().is_some());
        let mut request = BrokerHeartbeatRequest {
            offline_log_dirs: failed.map(|dir| dir.id).filter(|id| is_directory_id(*id)).collect(),
            broker_id: self.cache.node_id().0,
            broker_epoch: self.cache.epoch(),
            current_metadata_offset: self.cache.image().provenance().offset.0,
            want_fence,
            cordoned_log_dirs: self.logs.unreported_cordoned_dirs(&self.cache.image()),
            ..BrokerHeartbeatRequest::default()
        };
        self.replicas.attach_log_positions(&mut request);
        request
    }

    /// Where this node is on its way into the cluster or out of it; always `Serving` for one that is no
    /// broker.
    #[must_use]
    pub(crate) fn stage(&self) -> Stage {
        self.broker.as_ref().map_or(Stage::Serving, |broker| broker.state.lock().stage)
    }

    /// Registers for the next [`NodeLifecycle::stage`].
    pub(crate) fn on_stage(&self, waiter: &Arc<Waiter>) {
        if let Some(broker) = &self.broker {
            broker.state.lock().changed.register(waiter);
        }
    }

    /// The logs are open: from now on the node asks to be let in.
    pub(crate) fn join(&self) {
        if let Some(broker) = &self.broker {
            broker.go_to(self, Stage::Joining, Monotonic::NEVER);
        }
    }

    /// Begins to leave the cluster, clients still being served. [`Stage::Gone`] says that it is done, or
    /// that it took longer than `within`.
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
        broker.go_to(self, stage, self.runtime.monotonic().plus(within));
    }
}
