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
use parking_lot::Mutex;

use super::disk_health::DiskHealth;
use crate::Broker;
use crate::broker::env::Env;
use crate::quorum::CommandResult;
use crate::wait::{Promise, WaitList, Waiter, Wake, Wakes};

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
pub(crate) struct Life {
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

/// Lets [`Broker::tick_control`] run when an answer is there.
struct Tick(Arc<dyn Env>);

impl Wake for Tick {
    fn wake(&self) {
        self.0.schedule_control(self.0.monotonic());
    }
}

/// A waiter that has [`Broker::tick_control`] run soon.
pub(super) fn wake_tick(broker: &Broker) -> Arc<Waiter> {
    Waiter::new(Arc::new(Tick(Arc::clone(&broker.env))))
}

impl Life {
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
    pub(crate) fn is_registered(&self) {
        self.state.lock().stage = Stage::Registered;
    }

    /// Goes on as far as possible. Returns when to be called again if nothing happens.
    pub(crate) fn tick(&self, broker: &Broker, now: Now) -> Monotonic {
        let mut wakes = Wakes::default();
        let next = {
            let mut state = self.state.lock();
            if matches!(state.stage, Stage::Joining | Stage::Serving) {
                // A new controller probes the brokers that it has not heard from.
                let epoch = broker.quorum.leader_address().map(|(_, epoch)| epoch);
                state.is_urgent |= std::mem::replace(&mut state.controller_epoch, epoch) != epoch;
                state.is_urgent |= state.disks.check(broker, now);
                self.is_withdrawn.store(state.disks.wants_fence(), Ordering::Relaxed);
            }
            while let Some(next) = state.step(broker, now) {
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
    pub(crate) fn heartbeat_soon(&self, broker: &Broker) {
        self.state.lock().is_urgent = true;
        broker.env().schedule_control(broker.env().monotonic());
    }

    /// Whether the broker has withdrawn from the cluster. Its metadata may be stale then, so it serves no clients.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.is_withdrawn.load(Ordering::Relaxed)
    }

    fn go_to(&self, broker: &Broker, stage: Stage, until: Monotonic) {
        {
            let mut state = self.state.lock();
            state.stage = stage;
            state.asked = None;
            state.next_at = Monotonic(0);
            state.until = until;
        }
        broker.env().schedule_control(broker.env().monotonic());
    }
}

impl State {
    /// The next stage, if this one is over.
    fn step(&mut self, broker: &Broker, now: Now) -> Option<Stage> {
        match self.stage {
            Stage::CatchingUp => {
                self.next_at = Monotonic::NEVER;
                let timeout = broker.config().get(keys::INITIAL_BROKER_REGISTRATION_TIMEOUT_MS);
                self.until = now.monotonic.plus_millis(i64::from(timeout));
                broker.quorum.has_caught_up().then_some(Stage::Registering)
            }
            Stage::Registering => self.register(broker, now),
            Stage::Joining | Stage::Serving | Stage::Leaving => self.beat(broker, now),
            Stage::Registered | Stage::Gone | Stage::Refused(_) => {
                self.next_at = Monotonic::NEVER;
                None
            }
        }
    }

    /// The answer to what the controller was asked, or nothing; `ask` asks if it is time to.
    fn answer(
        &mut self,
        broker: &Broker,
        now: Now,
        ask: impl FnOnce(&Self) -> Command,
    ) -> Option<CommandResult> {
        if self.asked.is_none() {
            if now.monotonic < self.next_at {
                return None;
            }
            self.asked = Some(broker.own_command(now, ask(self)));
        }
        let answer = self.asked.as_ref()?.take(&wake_tick(broker))?;
        self.asked = None;
        Some(answer)
    }

    fn register(&mut self, broker: &Broker, now: Now) -> Option<Stage> {
        if broker.epoch() >= 0 {
            // What was committed before it is known here once it is.
            self.next_at = Monotonic::NEVER;
            let known = broker.image().provenance().offset.0;
            return (known >= broker.epoch()).then_some(Stage::Registered);
        }
        let request = |state: &Self| Command::BrokerRegistration(state.registration.clone());
        let error = match self.answer(broker, now, request)? {
            Ok(Response::BrokerRegistration(answer)) if answer.error_code == 0 => {
                broker.set_epoch(answer.broker_epoch);
                return self.register(broker, now);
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

    fn beat(&mut self, broker: &Broker, now: Now) -> Option<Stage> {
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
            let request = broker.heartbeat_request(state.disks.wants_fence());
            Command::BrokerHeartbeat(BrokerHeartbeatRequest { want_shut_down: leaving, ..request })
        };
        let answer = match self.answer(broker, now, request)? {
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
                broker.env().give_up(&format!(
                    "another process registered as node {}; give each node a unique node.id",
                    broker.node_id()
                ));
                return Some(Stage::Refused(error));
            }
            error => {
                self.refused(error, "the controller rejected a heartbeat", now);
                return None;
            }
        }
        let interval = i64::from(broker.config().get(keys::BROKER_HEARTBEAT_INTERVAL_MS));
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

impl Broker {
    /// Where this node is on its way into the cluster or out of it; always `Serving` for one that is no
    /// broker.
    #[must_use]
    pub fn stage(&self) -> Stage {
        self.life.as_ref().map_or(Stage::Serving, |life| life.state.lock().stage)
    }

    /// Registers for the next [`Broker::stage`].
    pub fn on_stage(&self, waiter: &Arc<Waiter>) {
        if let Some(life) = &self.life {
            life.state.lock().changed.register(waiter);
        }
    }

    /// The logs are open: from now on the node asks to be let in.
    pub(crate) fn join(&self) {
        if let Some(life) = &self.life {
            life.go_to(self, Stage::Joining, Monotonic::NEVER);
        }
    }

    /// Begins to leave the cluster, clients still being served. [`Stage::Gone`] says that it is done, or
    /// that it took longer than `within`.
    pub fn begin_leaving(&self, within: Duration) {
        let Some(life) = &self.life else { return };
        let stage = match self.stage() {
            Stage::Joining | Stage::Serving
                if self.config().get(keys::CONTROLLED_SHUTDOWN_ENABLE) =>
            {
                Stage::Leaving
            }
            _ => Stage::Gone,
        };
        life.go_to(self, stage, self.env().monotonic().plus(within));
    }
}
