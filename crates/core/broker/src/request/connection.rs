//! One client connection as a state machine: it takes request frames and returns responses in order.
//!
//! A request starts once the previous one has completed. The exception is Produce, which is pipelined: it may
//! start while earlier Produce requests wait for their acknowledgement. The connection takes no frames while
//! a request waits to start or [`IN_FLIGHT_MAX`] requests are in flight, so TCP slows the client down.
//!
//! A client over its quota gets its response at once, and the connection starts no request until the throttle
//! time has passed (KIP-219). Parked requests continue.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use ottla_locks::Mutex;
use ottla_protocol::ApiKey;
use ottla_protocol::codec::Decoder;
use ottla_protocol::ids::{Monotonic, Now, Timestamp};
use ottla_runtime::wait::{Waiter, Wake};
use ottla_security::sasl::Login;

use crate::Broker;
use crate::clients::ConnectionInfo;
use crate::clients::listener::ListenerKind;
use crate::observability::metrics::Metrics;
use crate::request::admission::AdmissionTicket;
use crate::request::api::{ErasedReply, ErasedWait};
use crate::request::authentication::{Authenticator, Verdict};
use crate::request::burst::Burst;
use crate::request::context::{Context, RequestInfo};
use crate::request::coordinator_lookups::CoordinatorLookups;
use crate::request::disconnections::Cause;
use crate::request::forward::forward;
use crate::request::resolved::Resolved;
use crate::request::router::{RouteError, Routed};
use crate::request::throttle::Usage;
use crate::request::transaction_watch::TransactionWatch;
use crate::request::{api, frame_head, router};

/// The maximum number of requests per connection that are running or whose response has not been taken.
pub const IN_FLIGHT_MAX: usize = 128;

/// A connection may postpone reading its socket only after this many consecutive Fetch requests, so that
/// other APIs are not delayed.
const DEFER_AFTER_FETCHES: u32 = 8;

/// The connection id for in-process requests, such as the console's. Client connection ids start at 1.
pub const INSIDE: u64 = 0;

/// The principal of the node itself on an [`INSIDE`] connection. No ACL and no quota restricts it.
pub const NODE_PRINCIPAL: &str = "Node:self";

/// A response ready to be written: parts in order, the 4-byte frame size included.
#[derive(Debug, Default)]
pub struct Response {
    /// The buffers and log segment ranges, in wire order.
    pub parts: Vec<Part>,
}

impl Response {
    /// Returns the response's length in bytes.
    pub(super) fn len(&self) -> u64 {
        let len = |part: &Part| match part {
            Part::Bytes(bytes) => bytes.len() as u64,
            Part::Slice(slice) => slice.len.into(),
        };
        self.parts.iter().map(len).sum()
    }

    /// Returns the number of bytes held in memory, which excludes log slices.
    pub(super) fn memory_bytes(&self) -> usize {
        let len = |part: &Part| match part {
            Part::Bytes(bytes) => bytes.len(),
            Part::Slice(_) => 0,
        };
        self.parts.iter().map(len).sum()
    }
}

/// A part of a response: a buffer or a range of a file.
#[derive(Debug)]
pub enum Part {
    /// Bytes from memory.
    Bytes(Bytes),
    /// A range of a log segment.
    Slice(ottla_storage::LogSlice),
}

enum State {
    Ready(Response),
    Parked(Parked),
}

struct Parked {
    wait: Box<dyn ErasedWait>,
    deadline: Monotonic,
}

/// Owns a request's waiter, and cancels the waiter's registrations when dropped.
struct WaiterGuard(Arc<Waiter>);

impl WaiterGuard {
    fn new(wake: &Arc<dyn Wake>) -> Self {
        Self(Waiter::new(Arc::clone(wake)))
    }
}

impl Drop for WaiterGuard {
    fn drop(&mut self) {
        self.0.spend();
    }
}

/// A costly SASL message that waits for a slot of its listener.
struct QueuedMessage {
    frame: Bytes,
    ticket: AdmissionTicket,
    waiter: WaiterGuard,
}

/// The response to a failed authentication, which is delayed to slow password guessing.
struct DelayedRejection {
    response: InFlight,
    send_at: Monotonic,
    /// The reason for closing the connection after the response.
    reason: String,
}

struct InFlight {
    request: RequestInfo,
    state: State,
    waiter: WaiterGuard,
    usage: Usage,
    arrived: Monotonic,
}

/// The protocol state of one connection. One task owns and calls it.
pub struct Connection {
    broker: Arc<Broker>,
    info: ConnectionInfo,
    wake: Arc<dyn Wake>,
    /// The cancelled waiter of an earlier request, for the next one.
    spare_waiter: Option<WaiterGuard>,
    resolved: Mutex<Resolved>,
    in_flight: VecDeque<InFlight>,
    /// The request that waits to start.
    held: Option<Routed>,
    /// The Produce batches collected between [`Connection::begin_burst`] and the next poll.
    burst: Option<Arc<Mutex<Burst>>>,
    /// When the client's quota throttle or the delay of a coordinator lookup ends. No request starts before then.
    paused_until: Option<Monotonic>,
    /// While set, the consumer's next Fetch stays unread, because it would find no records. Reading resumes
    /// when the waiter fires or at the given time.
    deferred_read: Option<(WaiterGuard, Monotonic)>,
    consecutive_fetches: u32,
    closing: Option<String>,
    /// The SASL state; `None` on a listener without SASL.
    authenticator: Option<Authenticator>,
    queued_message: Option<Box<QueuedMessage>>,
    delayed_rejection: Option<DelayedRejection>,
    /// The client id, as long as the client has sent only ApiVersions requests.
    api_versions_client: Option<ByteString>,
    has_other_requests: bool,
    /// The client id of the last request.
    client_id: ByteString,
    transaction: TransactionWatch,
    lookups: CoordinatorLookups,
}

impl Connection {
    /// Creates the state of an accepted connection. `wake` makes its task call [`Connection::poll`].
    #[must_use]
    pub fn new(broker: Arc<Broker>, info: ConnectionInfo, wake: Arc<dyn Wake>) -> Self {
        let authenticator = info.listener.sasl.clone().map(Authenticator::new);
        if info.id != INSIDE {
            let components = broker.components();
            components.clients.opened(&info, components.env.now().wall);
        }
        Self {
            broker,
            info,
            wake,
            spare_waiter: None,
            resolved: Mutex::default(),
            authenticator,
            queued_message: None,
            delayed_rejection: None,
            in_flight: VecDeque::new(),
            held: None,
            burst: None,
            paused_until: None,
            deferred_read: None,
            consecutive_fetches: 0,
            closing: None,
            api_versions_client: None,
            has_other_requests: false,
            client_id: ByteString::new(),
            transaction: TransactionWatch::default(),
            lookups: CoordinatorLookups::default(),
        }
    }

    /// Returns the client's addresses and its current principal.
    #[must_use]
    pub fn info(&self) -> &ConnectionInfo {
        &self.info
    }

    /// Whether [`Connection::frame`] may be called. False is back-pressure: stop reading.
    #[must_use]
    pub fn ready_for_frame(&self) -> bool {
        self.closing.is_none()
            && self.held.is_none()
            && self.queued_message.is_none()
            && self.delayed_rejection.is_none()
            && self.paused_until.is_none()
            && self.in_flight.len() < IN_FLIGHT_MAX
            && self.allows_pipelining()
    }

    /// Announces that several frames arrived together, so that their Produce batches are appended together.
    /// The caller must call [`Connection::poll`] after passing the frames that the connection accepts.
    pub fn begin_burst(&mut self) {
        self.burst.get_or_insert_default();
    }

    /// Appends the collected Produce batches, so that they precede the next request. Returns `false` if the
    /// connection is closing.
    fn end_burst(&mut self, now: Now) -> bool {
        if self.burst.is_some() {
            self.poll(now);
        }
        self.closing.is_none()
    }

    fn batches_in_burst(&self) -> usize {
        self.burst.as_ref().map_or(0, |burst| burst.lock().len())
    }

    /// Returns the current frame size limit, which is small until the client has authenticated.
    #[must_use]
    pub fn frame_bytes_max(&self) -> u32 {
        self.authenticator.as_ref().map_or(u32::MAX, Authenticator::frame_bytes_max)
    }

    /// If the frame that begins with `head` is likely to wait for a slow log directory, returns the number of its part of
    /// the request memory. For a Produce request, that is the position of the directory.
    #[must_use]
    pub fn slow_directory(&self, head: &[u8]) -> Option<usize> {
        let components = self.broker.components();
        let local = frame_head::LocalReplicas {
            env: self.broker.env(),
            cache: components.cache,
            partitions: components.partitions,
            directories: self.broker.directories(),
        };
        frame_head::slow_directory(&local, head, || self.resolved.lock().topic_ids())
    }

    /// Takes one complete request frame, without its 4-byte size.
    pub fn frame(&mut self, frame: Bytes, now: Now) {
        let Some(sasl) = self.authenticator.as_ref().filter(|sasl| sasl.is_costly(&frame)) else {
            return self.handle_frame(frame, now);
        };
        let queues = self.broker.components().authentication;
        let queue = queues.select(&self.info.listener.name, sasl.has_session());
        let ticket = AdmissionTicket::new(queue);
        let waiter = WaiterGuard::new(&self.wake);
        self.run_or_queue(Box::new(QueuedMessage { frame, ticket, waiter }), now);
    }

    fn run_or_queue(&mut self, mut message: Box<QueuedMessage>, now: Now) {
        let broker = Arc::clone(&self.broker);
        let QueuedMessage { frame, ticket, waiter } = &mut *message;
        let step = || self.handle_frame(frame.clone(), now);
        if ticket.run_or_wake(broker.components().env, &waiter.0, step).is_none() {
            self.queued_message = Some(message);
        }
    }

    fn handle_frame(&mut self, frame: Bytes, now: Now) {
        if let Some(handshake) =
            self.authenticator.as_ref().and_then(Authenticator::raw_handshake).cloned()
        {
            self.authenticate(handshake, now, |authenticator, ctx| {
                authenticator.handle_raw_token(ctx, &frame)
            });
            return;
        }
        let routed = router::route(&self.info.listener, frame);
        let is_intercepted = routed.as_ref().is_ok_and(|routed| self.is_intercepted(routed, now));
        let is_pipelined = routed.as_ref().is_ok_and(|routed| routed.request.row.pipelined);
        let ends_burst = is_intercepted || !is_pipelined;
        if ends_burst && !self.end_burst(now) {
            return;
        }
        match routed {
            Ok(routed) if is_intercepted => {
                let request = routed.request.clone();
                let body = routed.body.clone();
                let goes_to_handler = self.authenticate(request, now, |authenticator, ctx| {
                    authenticator.handle(ctx, body)
                });
                if goes_to_handler {
                    self.start(routed, now);
                }
            }
            Ok(routed) => {
                if let Some(delay) =
                    self.lookups.on_request(routed.request.row.api, &self.info.software)
                {
                    self.paused_until = self.paused_until.max(Some(now.monotonic.plus(delay)));
                }
                self.start_or_hold(routed, now);
            }
            Err(error) => {
                self.report_route_error(&error, now);
                self.name_client(error.client_id());
                self.close(error.to_string());
            }
        }
    }

    fn is_intercepted(&mut self, routed: &Routed, now: Now) -> bool {
        let Some(authenticator) = &mut self.authenticator else { return false };
        authenticator.begin(now.monotonic);
        authenticator.intercepts(routed.request.row.api, now.monotonic)
    }

    /// Runs one step of the authenticator. Returns whether the request goes on to its API's handler.
    fn authenticate(
        &mut self,
        request: RequestInfo,
        now: Now,
        step: impl FnOnce(&mut Authenticator, &Context<'_>) -> (Verdict, Option<Login>),
    ) -> bool {
        let Some(authenticator) = &mut self.authenticator else { return true };
        let waiter = WaiterGuard::new(&self.wake);
        let context = Context::new(&self.broker, &self.info, &request, now, &waiter.0);
        let (verdict, login) = step(authenticator, &context);
        drop(context);
        let delay_ms = authenticator.refusal_delay_ms();
        if let Some(login) = login {
            self.info.principal = login.principal.into();
            self.resolved = Mutex::default();
            self.info.is_by_token = login.by_token;
            self.info.trail.set_identity(&self.info.principal, &self.client_id);
        }
        if matches!(verdict, Verdict::Reject(..) | Verdict::Close(_)) {
            self.name_client(&request.client_id);
        }
        let ready = |response| InFlight {
            request,
            state: State::Ready(response),
            waiter,
            usage: Usage::default(),
            arrived: now.monotonic,
        };
        match verdict {
            Verdict::Pass => return true,
            Verdict::Respond(response) => self.in_flight.push_back(ready(response)),
            Verdict::Reject(response, reason) => {
                let send_at = now.monotonic.plus_millis(delay_ms);
                self.delayed_rejection =
                    Some(DelayedRejection { response: ready(response), send_at, reason });
            }
            Verdict::Close(reason) => self.close(reason),
        }
        false
    }

    /// Sends a delayed rejection that is due, and closes the connection if authentication has timed out.
    fn poll_authentication(&mut self, now: Monotonic) {
        if let Some(rejection) = self.delayed_rejection.take_if(|delayed| delayed.send_at <= now) {
            self.in_flight.push_back(rejection.response);
            self.close(rejection.reason);
        }
        if self.authenticator.as_ref().is_some_and(|authenticator| authenticator.deadline() <= now)
        {
            self.close("the client did not authenticate in time".to_owned());
        }
    }

    /// Reports a frame whose size is out of range. The caller closes the connection.
    pub fn frame_refused(&self, size: i32, max: u32, now: Now) {
        self.broker.components().health.on_invalid_frame_size(&self.info, size, max, now);
    }

    /// Logs that the network layer has closed the connection, unless the connection itself asked for that.
    pub fn log_network_close(&self, reason: &str) {
        self.log_close(Cause::Error(reason));
    }

    /// Like [`Connection::log_network_close`], for `connections.max.idle.ms`.
    pub fn log_idle_close(&self, reason: &str) {
        self.log_close(Cause::Idle(reason));
    }

    fn log_close(&self, cause: Cause<'_>) {
        if self.closing.is_none() && self.info.id != INSIDE {
            self.broker.log_disconnection(&self.info, &self.client_id, cause);
        }
    }

    /// Keeps the client id of a request that is rejected before it starts, for the line about the disconnection.
    fn name_client(&mut self, client_id: &str) {
        if !client_id.is_empty() {
            self.client_id = ByteString::from(client_id);
        }
    }

    /// Notifies the components that the connection has closed.
    pub fn closed(&self, now: Now) {
        let components = self.broker.components();
        components.clients.closed(self.info.id, now.monotonic);
        let is_console = self.info.id == INSIDE && self.info.principal != NODE_PRINCIPAL;
        if is_console && self.info.trail.has_topics() {
            components.clients.add_console_traffic(&self.info.trail, now.monotonic);
        }
        if self.info.listener.kind == ListenerKind::Broker {
            components.shares.on_connection_closed(self.info.peer, now);
        }
        if let Some(id) = self.info.broker.get() {
            components.liveness.disconnected(id);
        }
        if let Some(client_id) = &self.api_versions_client
            && self.info.listener.kind == ListenerKind::Controller
        {
            components.health.on_client_at_controller(&self.info, client_id, now);
        }
    }

    fn report_route_error(&self, error: &RouteError, now: Now) {
        let health = self.broker.components().health;
        match error {
            RouteError::Header(_) => {}
            RouteError::UnknownApi { key, client_id, .. } => {
                health.on_unsupported_api(&self.info, *key, client_id, now);
            }
            RouteError::UnsupportedVersion { row, version, client_id, .. } => {
                health.on_unsupported_version(&self.info, row, *version, client_id, now);
            }
        }
    }

    /// Whether the caller may stop reading the socket until the next wake or deadline. This holds when a
    /// consumer has caught up, so that its next Fetch would find no records.
    #[must_use]
    pub fn defers_read(&self) -> bool {
        self.deferred_read.is_some()
    }

    /// Polls the parked requests that were woken or have reached their deadline.
    pub fn poll(&mut self, now: Now) {
        self.deferred_read = None;
        self.burst = None;
        if self.paused_until.is_some_and(|until| until <= now.monotonic) {
            self.paused_until = None;
        }
        self.poll_authentication(now.monotonic);
        if let Some(mut message) = self.queued_message.take_if(|queued| queued.waiter.0.has_fired())
        {
            message.waiter.0.renew();
            self.run_or_queue(message, now);
        }
        if self.stuck_at().is_some_and(|at| at <= now.monotonic) {
            self.transaction.on_disconnect(&self.broker.components());
            self.close(
                "librdkafka may be stuck after AddOffsetsToTxn; forcing it to reconnect".to_owned(),
            );
        }
        for index in 0..self.in_flight.len() {
            if let Some(request) = self.in_flight.get_mut(index) {
                let outcome = request.poll(&self.broker, &self.info, &self.resolved, now);
                let pause_until = request.usage.pause_until;
                if let Err(reason) = outcome {
                    self.close(reason);
                    return;
                }
                self.pause(pause_until, now);
            }
        }
        if let Some(routed) = self.held.take() {
            self.start_or_hold(routed, now);
        }
    }

    /// Returns the next response to write, in request order.
    pub fn take_response(&mut self) -> Option<Response> {
        while let Some(first) = self.in_flight.pop_front_if(|request| !request.is_parked()) {
            // A parked request can complete without a response (acks=0).
            if let State::Ready(response) = first.state
                && !response.parts.is_empty()
            {
                self.transaction.on_response(first.request.row.api, first.usage.ended);
                self.info.trail.record_response(response.len());
                let may_defer = first.usage.defer_read_until > Monotonic(0)
                    && self.consecutive_fetches >= DEFER_AFTER_FETCHES
                    && self.in_flight.is_empty();
                if may_defer {
                    self.deferred_read = Some((first.waiter, first.usage.defer_read_until));
                } else {
                    first.waiter.0.spend();
                    self.spare_waiter = Some(first.waiter);
                }
                return Some(response);
            }
        }
        None
    }

    /// Whether a request still awaits its response.
    #[must_use]
    pub fn has_pending_requests(&self) -> bool {
        !self.in_flight.is_empty() || self.queued_message.is_some()
    }

    /// Returns the memory held by responses that [`Connection::take_response`] has not returned yet.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        let len = |request: &InFlight| match &request.state {
            State::Ready(response) => response.memory_bytes(),
            State::Parked(_) => 0,
        };
        self.in_flight.iter().map(len).sum()
    }

    /// Returns the time by which [`Connection::poll`] must be called even without a wake;
    /// [`Monotonic::NEVER`] if there is no such time.
    #[must_use]
    pub fn deadline(&self) -> Monotonic {
        let mut deadline = self.paused_until.unwrap_or(Monotonic::NEVER);
        let mut at_the_latest =
            |at: Option<Monotonic>| deadline = at.map_or(deadline, |at| at.min(deadline));
        for request in &self.in_flight {
            if let State::Parked(parked) = &request.state {
                at_the_latest(Some(parked.deadline));
            }
        }
        at_the_latest(self.delayed_rejection.as_ref().map(|delayed| delayed.send_at));
        at_the_latest(self.authenticator.as_ref().map(Authenticator::deadline));
        at_the_latest(self.deferred_read.as_ref().map(|(_, until)| *until));
        at_the_latest(self.stuck_at());
        deadline
    }

    /// When to disconnect a client that may be stuck in a transaction. Only an idle connection counts as stuck.
    fn stuck_at(&self) -> Option<Monotonic> {
        let stuck_at = self.transaction.stuck_at()?;
        let is_idle = self.in_flight.is_empty() && self.ready_for_frame();
        is_idle.then_some(stuck_at)
    }

    /// Returns why the connection must close, if it must. The caller first sends the responses that
    /// [`Connection::take_response`] still returns.
    #[must_use]
    pub fn should_close(&self) -> Option<&str> {
        self.closing.as_deref()
    }

    fn start_or_hold(&mut self, routed: Routed, now: Now) {
        if self.may_start(&routed) {
            self.start(routed, now);
        } else {
            self.held = Some(routed);
        }
    }

    fn may_start(&self, routed: &Routed) -> bool {
        if self.paused_until.is_some() {
            return false;
        }
        if routed.request.row.pipelined {
            self.allows_pipelining()
        } else {
            !self.in_flight.iter().any(InFlight::is_parked)
        }
    }

    /// Whether a pipelined request may start. Checking the last in-flight request is enough, because it could
    /// start only if all earlier requests allowed pipelining.
    fn allows_pipelining(&self) -> bool {
        self.in_flight.back().is_none_or(InFlight::allows_pipelining)
    }

    /// Whether to disconnect the client because this broker is fenced after a disk failure and its metadata
    /// may be stale. The console and DescribeLogDirs stay available for diagnosis.
    fn is_withdrawn(&self, key: ApiKey) -> bool {
        self.broker.components().lifecycle.is_withdrawn()
            && self.info.listener.kind == ListenerKind::Broker
            && self.info.id != INSIDE
            && !matches!(key, ApiKey::ApiVersions | ApiKey::Envelope | ApiKey::DescribeLogDirs)
    }

    /// Updates the request metrics and the connection's statistics.
    fn track(&mut self, request: &RequestInfo, now: Now) {
        let is_fetch = request.row.api == ApiKey::Fetch;
        self.consecutive_fetches =
            if is_fetch { self.consecutive_fetches.saturating_add(1) } else { 0 };
        self.has_other_requests |= request.row.api != ApiKey::ApiVersions;
        self.broker.components().metrics.count_request(request.row.api);
        self.info.trail.record_correlation_id(request.correlation_id);
        self.info.trail.record_request(request.size, now);
        if request.client_id != self.client_id {
            // Copy the id: the request's string keeps its whole frame alive.
            self.client_id = ByteString::from(&*request.client_id);
            self.info.trail.set_identity(&self.info.principal, &self.client_id);
        }
        self.api_versions_client = (!self.has_other_requests).then(|| self.client_id.clone());
    }

    fn start(&mut self, routed: Routed, now: Now) {
        self.deferred_read = None;
        let Routed { mut request, forwarded, body } = routed;
        if self.is_withdrawn(request.row.api) {
            self.name_client(&request.client_id);
            return self.close("this broker is fenced because of a disk failure".to_owned());
        }
        // Do not forward an oversized request: the local decoder rejects it.
        let forwarded = forwarded.filter(|frame| {
            !self.broker.components().quorum.is_alone() && api::is_forwardable(frame)
        });
        self.track(&request, now);
        // Use the copied client id, or a parked request would keep its frame and that frame's memory budget.
        request.client_id = self.client_id.clone();
        let mut waiter = self.spare_waiter.take().unwrap_or_else(|| WaiterGuard::new(&self.wake));
        waiter.0.renew();
        let batches_before = self.batches_in_burst();
        let mut context = Context::new(&self.broker, &self.info, &request, now, &waiter.0);
        context.burst = self.burst.as_ref();
        context.resolved = Some(&self.resolved);
        self.transaction.on_request(&context, body.as_ref());
        context.count_request();
        let stays_local = |body: &Decoder| (request.row.stays_local)(&context, body.clone());
        let reply = if let Some(frame) = forwarded
            && !body.as_ref().is_some_and(stays_local)
        {
            Ok(forward(&context, frame))
        } else if let Some(body) = body {
            (request.row.run)(&context, body)
        } else {
            Ok(api::unsupported_version(&context))
        };
        let usage = context.current_usage();
        drop(context);
        self.pause(usage.pause_until, now);
        let is_in_burst = self.batches_in_burst() > batches_before;
        // A request that has added no batch ends the burst.
        if !is_in_burst && !self.end_burst(now) {
            return;
        }
        match reply {
            Ok(ErasedReply::Ready(response)) => {
                let state = State::Ready(response);
                let ready = InFlight { request, state, waiter, usage, arrived: now.monotonic };
                ready.record_latency(self.broker.components().metrics);
                self.in_flight.push_back(ready);
            }
            Ok(ErasedReply::Silent) => {
                record_latency(self.broker.components().metrics, &request, &usage, now.monotonic);
            }
            Ok(ErasedReply::Wait(wait)) => {
                let deadline = wait.deadline();
                let is_waiting = wait.is_registered() && deadline > now.monotonic;
                let state = State::Parked(Parked { wait, deadline });
                let arrived = now.monotonic;
                let mut parked = InFlight { request, state, waiter, usage, arrived };
                if is_in_burst || is_waiting {
                    return self.in_flight.push_back(parked);
                }
                // Poll once to register the waiter: the event may have happened since the handler ran.
                match parked.poll_now(&self.broker, &self.info, &self.resolved, now) {
                    Ok(()) => {
                        self.pause(parked.usage.pause_until, now);
                        self.in_flight.push_back(parked);
                    }
                    Err(reason) => self.close(reason),
                }
            }
            Ok(ErasedReply::Close(reason)) => self.close(reason),
            Err(error) => {
                let name = request.row.name();
                self.close(format!("failed to parse {name} v{}: {error}", request.version));
            }
        }
    }

    /// Throttles the connection until `until`, unless it is already throttled for longer.
    fn pause(&mut self, until: Monotonic, now: Now) {
        if until > now.monotonic {
            let pause_ms = until.since(now.monotonic).as_millis();
            let until_wall = now.wall.0.saturating_add(i64::try_from(pause_ms).unwrap_or(i64::MAX));
            self.info.trail.record_throttle(Timestamp(until_wall));
            self.paused_until = Some(self.paused_until.map_or(until, |old| old.max(until)));
        }
    }

    /// Marks the connection for closing. Drops the first parked request and all later ones.
    fn close(&mut self, reason: String) {
        self.log_close(Cause::Error(&reason));
        self.held = None;
        self.queued_message = None;
        let completed = self.in_flight.iter().take_while(|request| !request.is_parked()).count();
        self.in_flight.truncate(completed);
        self.closing.get_or_insert(reason);
    }
}

impl InFlight {
    fn is_parked(&self) -> bool {
        matches!(self.state, State::Parked(_))
    }

    fn record_latency(&self, metrics: &Metrics) {
        record_latency(metrics, &self.request, &self.usage, self.arrived);
    }

    /// Whether a request of a pipelined API may start behind this one.
    fn allows_pipelining(&self) -> bool {
        match &self.state {
            State::Parked(parked) => self.request.row.pipelined && !parked.wait.holds_others(),
            State::Ready(_) => true,
        }
    }

    fn poll(
        &mut self,
        broker: &Broker,
        info: &ConnectionInfo,
        resolved: &Mutex<Resolved>,
        now: Now,
    ) -> Result<(), String> {
        let State::Parked(parked) = &self.state else { return Ok(()) };
        let is_due = self.waiter.0.has_fired() || parked.deadline <= now.monotonic;
        if is_due { self.poll_now(broker, info, resolved, now) } else { Ok(()) }
    }

    fn poll_now(
        &mut self,
        broker: &Broker,
        info: &ConnectionInfo,
        resolved: &Mutex<Resolved>,
        now: Now,
    ) -> Result<(), String> {
        let State::Parked(parked) = &mut self.state else { return Ok(()) };
        if self.waiter.0.has_fired() {
            self.waiter.0.renew();
        }
        let mut context = Context::new(broker, info, &self.request, now, &self.waiter.0);
        context.resolved = Some(resolved);
        context.usage.set(self.usage);
        let polled = parked.wait.poll(&context, parked.deadline <= now.monotonic);
        self.usage = context.current_usage();
        match polled {
            Ok(None) => {
                parked.deadline = parked.wait.deadline();
                Ok(())
            }
            Ok(Some(response)) => {
                self.state = State::Ready(response);
                self.record_latency(broker.components().metrics);
                Ok(())
            }
            Err(error) => Err(error),
        }
    }
}

/// Records the latency of a completed request, whether or not it has a response.
fn record_latency(metrics: &Metrics, request: &RequestInfo, usage: &Usage, arrived: Monotonic) {
    let total_us = usage.ended.0.saturating_sub(arrived.0);
    metrics.record_latency(
        request.row.api,
        usage.is_from_replica,
        total_us,
        usage.handler_us.min(total_us),
    );
}
