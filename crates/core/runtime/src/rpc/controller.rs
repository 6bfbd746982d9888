//! The channel to an active controller on another node. Requests wait until a controller is known, and are
//! retried after NOT_CONTROLLER or a connection failure.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::wait::Promise;
use crate::{MetadataCache, Runtime};
use bytes::Bytes;
use ottla_config::{BrokerConfig, keys};
use ottla_locks::Mutex;
use ottla_metadata::{ControllerCommand, ControllerResponse};
use ottla_protocol::ids::{Monotonic, Now};
use ottla_protocol::{ApiKey, ErrorCode};
use ottla_raft::Address;

use crate::rpc::{CallError, Channel, Route, TrafficClass, Transport};

/// How long a request to the controller is retried. This also limits the wait of a forwarded request.
pub const FORWARD_TIMEOUT: Duration = Duration::from_secs(30);

/// The backoff before a request that reached no active controller is retried.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// Handles a response or a timeout. Returns false on NOT_CONTROLLER, so that the request is retried.
type ResponseHandler = Box<dyn FnMut(Result<Bytes, ErrorCode>) -> bool + Send>;

/// The controller's response to a command, or an error for the whole command (NOT_CONTROLLER,
/// KAFKA_STORAGE_ERROR, REQUEST_TIMED_OUT).
pub type ControllerReply = Result<ControllerResponse, ErrorCode>;

/// Submits a node's own commands to the active controller, on this node or another.
pub trait ControllerClient: Send + Sync {
    /// Submits a command. The promise completes once its records are committed.
    fn submit_command(&self, now: Now, command: ControllerCommand)
    -> Arc<Promise<ControllerReply>>;
}

/// The classes of requests to the controller. Each has its own connection, so no class delays another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestClass {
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

impl RequestClass {
    /// The classes whose load depends on clients. Their requests queue here instead of in the transport, so that
    /// none is sent after its deadline or to a former controller.
    const QUEUED: [Self; 3] = [Self::Forwarded, Self::VoterChange, Self::TopicCreation];

    fn of(command: &ControllerCommand) -> Self {
        match command {
            ControllerCommand::BrokerHeartbeat(_) => Self::Heartbeat,
            ControllerCommand::AlterPartition(_) => Self::AlterPartition,
            ControllerCommand::CreateTopics(_) => Self::TopicCreation,
            _ => Self::Internal,
        }
    }

    /// Returns how long a request is retried. A heartbeat times out early enough for the next one to reach
    /// the controller on a new connection before the session expires.
    fn timeout(self, config: &BrokerConfig) -> Duration {
        match self {
            Self::Heartbeat => millis(config.get(keys::BROKER_SESSION_TIMEOUT_MS) / 3),
            _ => FORWARD_TIMEOUT,
        }
    }
}

/// A request without a response yet, and its retry state.
struct Pending {
    class: RequestClass,
    /// The encoded request, with its size prefix.
    frame: Bytes,
    /// When the request fails with REQUEST_TIMED_OUT.
    deadline: Monotonic,
    handler: ResponseHandler,
    /// The destination of the attempt in flight; `None` while waiting for a retry.
    sent_to: Option<Address>,
    /// Whether the request waits for the response to another of its class.
    is_queued: bool,
    attempt: u32,
    /// When to retry, if no attempt is in flight.
    retry_at: Monotonic,
}

/// The pending requests by id. Bounded by the clients' in-flight requests plus a few of the node's own.
#[derive(Default)]
struct PendingRequests {
    last_id: u64,
    by_id: BTreeMap<u64, Pending>,
}

impl PendingRequests {
    /// Whether a request of `class` has to wait for one that is in flight to `leader`.
    fn is_busy(&self, class: RequestClass, leader: Option<&Address>) -> bool {
        let is_in_flight =
            |other: &Pending| other.class == class && other.sent_to.as_ref() == leader;
        RequestClass::QUEUED.contains(&class)
            && leader.is_some()
            && self.by_id.values().any(is_in_flight)
    }

    /// Removes the oldest request that need no longer wait from its queue.
    fn dequeue(&mut self, leader: Option<&Address>) -> Option<u64> {
        RequestClass::QUEUED.into_iter().find_map(|class| {
            if self.is_busy(class, leader) {
                return None;
            }
            let (id, next) =
                self.by_id.iter_mut().find(|(_, next)| next.is_queued && next.class == class)?;
            next.is_queued = false;
            Some(*id)
        })
    }
}

/// Sends requests to an active controller on another node. A request in flight during a controller change
/// is also sent to the new controller, because the old one may never respond.
pub struct ControllerChannel {
    runtime: Arc<dyn Runtime>,
    transport: Arc<dyn Transport<Self>>,
    cache: Arc<MetadataCache>,
    /// Returns the active controller's address, if it is known.
    leader: Box<dyn Fn() -> Option<Address> + Send + Sync>,
    requests: Mutex<PendingRequests>,
}

impl ControllerChannel {
    /// Creates a channel. `leader` must not block.
    pub fn new(
        runtime: Arc<dyn Runtime>,
        transport: Arc<dyn Transport<Self>>,
        cache: Arc<MetadataCache>,
        leader: impl Fn() -> Option<Address> + Send + Sync + 'static,
    ) -> Self {
        Self { runtime, transport, cache, leader: Box::new(leader), requests: Mutex::default() }
    }

    /// Forwards a client's request for the API `key`, already wrapped in an Envelope. The promise completes
    /// with the unwrapped response.
    pub fn forward_request(
        &self,
        key: ApiKey,
        frame: Bytes,
        deadline: Monotonic,
    ) -> Arc<Promise<Result<Bytes, ErrorCode>>> {
        let promise = Promise::new();
        let result = Arc::clone(&promise);
        let handler = move |response: Result<Bytes, ErrorCode>| {
            let inner = response.and_then(crate::rpc::envelope::unwrap_response);
            let is_final = inner != Err(ErrorCode::NotController);
            if is_final {
                result.complete(inner);
            }
            is_final
        };
        let class = match key {
            ApiKey::AddRaftVoter | ApiKey::RemoveRaftVoter => RequestClass::VoterChange,
            // These APIs forward only the CreateTopics requests that they cause.
            ApiKey::Metadata | ApiKey::StreamsGroupHeartbeat => RequestClass::TopicCreation,
            _ => RequestClass::Forwarded,
        };
        self.enqueue(class, frame, deadline, Box::new(handler));
        promise
    }

    /// Registers a request as pending and makes its first attempt.
    fn enqueue(
        &self,
        class: RequestClass,
        frame: Bytes,
        deadline: Monotonic,
        handler: ResponseHandler,
    ) {
        let retry_at = Monotonic(0);
        let pending = Pending {
            class,
            frame,
            deadline,
            handler,
            sent_to: None,
            is_queued: false,
            attempt: 0,
            retry_at,
        };
        let id = {
            let mut requests = self.requests.lock();
            requests.last_id += 1;
            let id = requests.last_id;
            requests.by_id.insert(id, pending);
            id
        };
        self.send(id);
    }

    fn send(&self, id: u64) {
        let leader = (self.leader)();
        let now = self.runtime.monotonic();
        let mut requests = self.requests.lock();
        let is_busy = requests
            .by_id
            .get(&id)
            .is_some_and(|pending| requests.is_busy(pending.class, leader.as_ref()));
        let Some(pending) = requests.by_id.get_mut(&id) else { return };
        if leader.is_some() && pending.sent_to == leader {
            return; // Another thread has sent it.
        }
        if now >= pending.deadline {
            let pending = requests.by_id.remove(&id);
            drop(requests);
            if let Some(mut pending) = pending {
                (pending.handler)(Err(ErrorCode::RequestTimedOut));
            }
            return;
        }
        pending.is_queued = is_busy;
        if is_busy {
            (pending.sent_to, pending.retry_at) = (None, pending.deadline);
            return self.runtime.schedule_control(pending.retry_at);
        }
        pending.sent_to.clone_from(&leader);
        let Some(address) = leader else {
            pending.retry_at = now.plus(RETRY_BACKOFF);
            return self.runtime.schedule_control(pending.retry_at);
        };
        pending.attempt += 1;
        let socket_timeout = millis(self.cache.config().get(keys::CONTROLLER_SOCKET_TIMEOUT_MS));
        // Time in the queue does not shorten the attempt: a timeout would also cost the connection.
        let limit = if RequestClass::QUEUED.contains(&pending.class) {
            FORWARD_TIMEOUT
        } else {
            pending.deadline.since(now)
        };
        let (attempt, timeout) = (pending.attempt, limit.min(socket_timeout));
        let route =
            Route { class: TrafficClass::Controller, channel: Channel(pending.class as u8) };
        let frame = pending.frame.clone();
        drop(requests);
        let then = move |this: &Self, response| {
            this.on_response(id, attempt, response);
            this.send_queued();
        };
        self.transport.send(route, address, frame, timeout, Box::new(then));
    }

    fn send_queued(&self) {
        let next = || {
            let leader = (self.leader)();
            self.requests.lock().dequeue(leader.as_ref())
        };
        while let Some(id) = next() {
            self.send(id);
        }
    }

    fn on_response(&self, id: u64, attempt: u32, response: Result<Bytes, CallError>) {
        let Some(mut pending) = self.requests.lock().by_id.remove(&id) else { return };
        let is_final = match response {
            Ok(response) => (pending.handler)(Ok(response)),
            Err(error) => {
                tracing::debug!("no response from the controller: {error}");
                false
            }
        };
        if is_final {
            return;
        }
        // The failure of an earlier attempt must not disturb a later one, which went to a new controller.
        let is_latest_attempt = attempt == pending.attempt;
        if is_latest_attempt {
            pending.sent_to = None;
            pending.retry_at = self.runtime.monotonic().plus(RETRY_BACKOFF);
        }
        let retry_at = pending.retry_at;
        self.requests.lock().by_id.insert(id, pending);
        self.runtime.schedule_control(retry_at);
    }

    /// Resends requests whose backoff has ended or whose controller has changed. Returns the next deadline.
    pub fn tick(&self, now: Now) -> Monotonic {
        if self.requests.lock().by_id.is_empty() {
            return Monotonic::NEVER;
        }
        let leader = (self.leader)();
        let is_due = |pending: &Pending| match &pending.sent_to {
            None => pending.retry_at <= now.monotonic,
            Some(sent_to) => leader.as_ref().is_some_and(|leader| leader != sent_to),
        };
        let due: Vec<_> = {
            let requests = self.requests.lock();
            let due = requests.by_id.iter().filter(|(_, pending)| is_due(pending));
            due.map(|(id, _)| *id).collect()
        };
        for id in due {
            self.send(id);
        }
        self.send_queued();
        let requests = self.requests.lock();
        let waiting = requests.by_id.values().filter(|pending| pending.sent_to.is_none());
        waiting.map(|pending| pending.retry_at).min().unwrap_or(Monotonic::NEVER)
    }

    /// Sends one of this node's own commands to the controller.
    pub fn submit_command(
        &self,
        command: &ControllerCommand,
        now: Now,
    ) -> Arc<Promise<ControllerReply>> {
        let client_id = self.cache.node_id().to_string().into();
        let level = self.cache.image().metadata_version();
        let encoded = match command.to_request((&client_id, level)) {
            Some(Ok(encoded)) => encoded,
            Some(Err(error)) => {
                tracing::error!("failed to encode a request to the controller: {error}");
                return Promise::completed(Err(ErrorCode::UnknownServerError));
            }
            // An internal command has no request, so only this node's own controller can run it.
            None => return Promise::completed(Err(ErrorCode::NotController)),
        };
        let promise = Promise::new();
        let result = Arc::clone(&promise);
        let handler = move |response: Result<Bytes, ErrorCode>| {
            let response = response.and_then(|response| {
                (encoded.decode)(response, encoded.version).map_err(|error| {
                    tracing::warn!("failed to decode the controller's response: {error}");
                    ErrorCode::UnknownServerError
                })
            });
            let is_final = !response.as_ref().is_ok_and(is_not_controller);
            if is_final {
                result.complete(response);
            }
            is_final
        };
        let class = RequestClass::of(command);
        let deadline = now.monotonic.plus(class.timeout(&self.cache.config()));
        self.enqueue(class, encoded.frame, deadline, Box::new(handler));
        promise
    }
}

fn millis(setting: i32) -> Duration {
    Duration::from_millis(setting.max(1).unsigned_abs().into())
}

fn is_not_controller(response: &ControllerResponse) -> bool {
    let code = match response {
        ControllerResponse::BrokerRegistration(response) => response.error_code,
        ControllerResponse::BrokerHeartbeat(response) => response.error_code,
        ControllerResponse::AllocateProducerIds(response) => response.error_code,
        ControllerResponse::AlterPartition(response) => response.error_code,
        ControllerResponse::AssignReplicasToDirs(response) => response.error_code,
        ControllerResponse::ControllerRegistration(response) => response.error_code,
        ControllerResponse::CreateTopics(response) => {
            response.topics.first().map_or(0, |topic| topic.error_code)
        }
        ControllerResponse::IncrementalAlterConfigs(response) => {
            response.responses.first().map_or(0, |resource| resource.error_code)
        }
        _ => return false,
    };
    code == ErrorCode::NotController.code()
}
