//! The link to an active controller on another node: requests wait until it is known who that is, and
//! are sent again when it was another one, or when the connection broke.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_config::{BrokerConfig, keys};
use ottla_metadata::{Command, Response};
use ottla_protocol::ids::{Monotonic, Now};
use ottla_protocol::{ApiKey, ErrorCode};
use ottla_raft::Address;
use ottla_runtime::wait::Promise;
use ottla_runtime::{MetadataCache, Runtime};
use parking_lot::Mutex;

use crate::{CallError, Channel, Route, TrafficClass, Transport};

/// How long a request is tried: as long as a client waits at the most for what its broker forwards.
pub const FORWARD_TIMEOUT: Duration = Duration::from_secs(30);

/// How soon a request is sent again that found no controller.
const AGAIN_AFTER: Duration = Duration::from_millis(50);

/// Takes an answer, or the reason why there is none. False if whoever answered is not the active
/// controller: the request is sent again then.
type Accept = Box<dyn FnMut(Result<Bytes, ErrorCode>) -> bool + Send>;

/// The classes of requests to the controller. Each has its own connection, so none waits behind another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Traffic {
    /// Clients' requests in an Envelope.
    Forwarded,
    /// AddRaftVoter and RemoveRaftVoter, which may wait for a node that is down.
    VoterChange,
    /// Automatic topic creation.
    TopicCreation,
    Heartbeat,
    AlterPartition,
    /// Registrations, producer ids and directory assignments.
    Internal,
}

impl Traffic {
    fn of(command: &Command) -> Self {
        match command {
            Command::BrokerHeartbeat(_) => Self::Heartbeat,
            Command::AlterPartition(_) => Self::AlterPartition,
            Command::CreateTopics(_) => Self::TopicCreation,
            _ => Self::Internal,
        }
    }

    /// How long a request is retried. A heartbeat gives up early enough for the next one to reach the controller on
    /// a new connection within the session.
    fn timeout(self, config: &BrokerConfig) -> Duration {
        match self {
            Self::Heartbeat => millis(config.get(keys::BROKER_SESSION_TIMEOUT_MS) / 3),
            _ => FORWARD_TIMEOUT,
        }
    }
}

fn millis(setting: i32) -> Duration {
    Duration::from_millis(setting.max(1).unsigned_abs().into())
}

/// A request for the active controller.
struct Ask {
    traffic: Traffic,
    /// Its size in front.
    frame: Bytes,
    /// Afterwards it is given up.
    until: Monotonic,
    accept: Accept,
}

/// A request that is not answered yet.
struct Tried {
    ask: Ask,
    /// Where it was sent last, if no failure is known of that.
    sent_to: Option<Address>,
    /// How often it was sent.
    attempt: u32,
    /// When it is sent again if it is not on its way.
    again_at: Monotonic,
}

/// Bounded by who waits for answers: the requests in flight of all connections, and a few of this node's
/// own.
#[derive(Default)]
struct Asks {
    last: u64,
    tried: BTreeMap<u64, Tried>,
}

/// What a command is answered with: the controller's response, or an error that concerns every part
/// of it (NOT_CONTROLLER, KAFKA_STORAGE_ERROR, REQUEST_TIMED_OUT).
pub type CommandResult = Result<Response, ErrorCode>;

/// Submits a node's own commands to the active controller, on this node or another.
pub trait ControllerClient: Send + Sync {
    /// Submits a command. The promise completes once its records are committed.
    fn send_command(&self, now: Now, command: Command) -> Arc<Promise<CommandResult>>;
}

/// Sends requests to an active controller on another node. A request in flight during a controller change
/// is also sent to the new controller, because the old one may never respond.
pub struct ControllerChannel {
    runtime: Arc<dyn Runtime>,
    transport: Arc<dyn Transport<Self>>,
    cache: Arc<MetadataCache>,
    /// Returns the active controller's address, if it is known.
    leader: Box<dyn Fn() -> Option<Address> + Send + Sync>,
    asks: Mutex<Asks>,
}

impl ControllerChannel {
    /// Creates a channel. `leader` must not block.
    pub fn new(
        runtime: Arc<dyn Runtime>,
        transport: Arc<dyn Transport<Self>>,
        cache: Arc<MetadataCache>,
        leader: impl Fn() -> Option<Address> + Send + Sync + 'static,
    ) -> Self {
        Self { runtime, transport, cache, leader: Box::new(leader), asks: Mutex::default() }
    }

    /// Forwards the Envelope of a client's request for the API `key`. The promise completes with the inner response.
    pub fn forward(
        &self,
        key: ApiKey,
        frame: Bytes,
        until: Monotonic,
    ) -> Arc<Promise<Result<Bytes, ErrorCode>>> {
        let promise = Promise::new();
        let kept = Arc::clone(&promise);
        let accept = move |answer: Result<Bytes, ErrorCode>| {
            let inner = answer.and_then(crate::envelope::open);
            let is_there = inner != Err(ErrorCode::NotController);
            if is_there {
                kept.complete(inner);
            }
            is_there
        };
        let traffic = match key {
            ApiKey::AddRaftVoter | ApiKey::RemoveRaftVoter => Traffic::VoterChange,
            _ => Traffic::Forwarded,
        };
        self.ask(Ask { traffic, frame, until, accept: Box::new(accept) });
        promise
    }

    /// Sends a request to whoever is the active controller.
    fn ask(&self, ask: Ask) {
        let tried = Tried { ask, sent_to: None, attempt: 0, again_at: Monotonic(0) };
        let number = {
            let mut asks = self.asks.lock();
            asks.last += 1;
            let number = asks.last;
            asks.tried.insert(number, tried);
            number
        };
        self.send(number);
    }

    fn send(&self, number: u64) {
        let leader = (self.leader)();
        let now = self.runtime.monotonic();
        let mut asks = self.asks.lock();
        let Some(tried) = asks.tried.get_mut(&number) else { return };
        if now >= tried.ask.until {
            let tried = asks.tried.remove(&number);
            drop(asks);
            if let Some(Tried { mut ask, .. }) = tried {
                (ask.accept)(Err(ErrorCode::RequestTimedOut));
            }
            return;
        }
        tried.sent_to.clone_from(&leader);
        let Some(address) = leader else {
            tried.again_at = now.plus(AGAIN_AFTER);
            return self.runtime.schedule_control(tried.again_at);
        };
        tried.attempt += 1;
        let socket_timeout = millis(self.cache.config().get(keys::CONTROLLER_SOCKET_TIMEOUT_MS));
        let (attempt, timeout) = (tried.attempt, tried.ask.until.since(now).min(socket_timeout));
        let route =
            Route { line: TrafficClass::Controller, channel: Channel(tried.ask.traffic as u8) };
        let frame = tried.ask.frame.clone();
        drop(asks);
        let then = move |this: &Self, answer| this.answered(number, attempt, answer);
        self.transport.send(route, address, frame, timeout, Box::new(then));
    }

    fn answered(&self, number: u64, attempt: u32, answer: Result<Bytes, CallError>) {
        let Some(mut tried) = self.asks.lock().tried.remove(&number) else { return };
        let accepted = match answer {
            Ok(answer) => (tried.ask.accept)(Ok(answer)),
            Err(error) => {
                tracing::debug!("no response from the controller: {error}");
                false
            }
        };
        if accepted {
            return;
        }
        if attempt == tried.attempt {
            tried.sent_to = None;
            tried.again_at = self.runtime.monotonic().plus(AGAIN_AFTER);
        }
        let again_at = tried.again_at;
        self.asks.lock().tried.insert(number, tried);
        self.runtime.schedule_control(again_at);
    }

    /// Sends what is due again. Returns when to be called next.
    pub fn tick(&self, now: Now) -> Monotonic {
        if self.asks.lock().tried.is_empty() {
            return Monotonic::NEVER;
        }
        let leader = (self.leader)();
        let is_due = |tried: &Tried| match &tried.sent_to {
            None => tried.again_at <= now.monotonic,
            Some(sent_to) => leader.as_ref().is_some_and(|leader| leader != sent_to),
        };
        let due: Vec<_> = {
            let asks = self.asks.lock();
            asks.tried
                .iter()
                .filter(|(_, tried)| is_due(tried))
                .map(|(number, _)| *number)
                .collect()
        };
        for number in due {
            self.send(number);
        }
        let asks = self.asks.lock();
        let waiting = asks.tried.values().filter(|tried| tried.sent_to.is_none());
        waiting.map(|tried| tried.again_at).min().unwrap_or(Monotonic::NEVER)
    }

    /// Hands a command of this node to the controller.
    pub fn command(&self, command: &Command, now: Now) -> Arc<Promise<CommandResult>> {
        let client_id = self.cache.node_id().to_string().into();
        let level = self.cache.image().metadata_version();
        let request = match command.to_request((&client_id, level)) {
            Some(Ok(request)) => request,
            Some(Err(error)) => {
                tracing::error!("failed to encode a request to the controller: {error}");
                return Promise::completed(Err(ErrorCode::UnknownServerError));
            }
            None => return Promise::completed(Err(ErrorCode::NotController)),
        };
        let promise = Promise::new();
        let kept = Arc::clone(&promise);
        let accept = move |answer: Result<Bytes, ErrorCode>| {
            let response = answer.and_then(|answer| {
                (request.decode)(answer, request.version).map_err(|error| {
                    tracing::warn!("failed to decode the controller's response: {error}");
                    ErrorCode::UnknownServerError
                })
            });
            let is_there = !response.as_ref().is_ok_and(is_misdirected);
            if is_there {
                kept.complete(response);
            }
            is_there
        };
        let traffic = Traffic::of(command);
        let until = now.monotonic.plus(traffic.timeout(&self.cache.config()));
        self.ask(Ask { traffic, frame: request.frame, until, accept: Box::new(accept) });
        promise
    }
}

/// Whether a response says that whoever gave it is not the active controller.
fn is_misdirected(response: &Response) -> bool {
    let code = match response {
        Response::BrokerRegistration(answer) => answer.error_code,
        Response::BrokerHeartbeat(answer) => answer.error_code,
        Response::AllocateProducerIds(answer) => answer.error_code,
        Response::AlterPartition(answer) => answer.error_code,
        Response::AssignReplicasToDirs(answer) => answer.error_code,
        Response::ControllerRegistration(answer) => answer.error_code,
        Response::CreateTopics(answer) => answer.topics.first().map_or(0, |topic| topic.error_code),
        _ => return false,
    };
    code == ErrorCode::NotController.code()
}
