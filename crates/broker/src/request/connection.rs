//! One client connection as a state machine: frames in, responses out, in order.
//!
//! The next request starts when the previous one was answered, with one exception: a pipelined API
//! (Produce) may start behind parked requests of pipelined APIs, so that batches are appended while
//! earlier ones still wait for their acknowledgement. The depth is bounded by
//! [`IN_FLIGHT_MAX`]; at the bound, and while a request must wait its turn, the connection asks for
//! no more frames and TCP pushes back on the client.
//!
//! A client over its quota is answered at once, and its connection starts nothing until the pause it
//! was told of is over (KIP-219). What is parked goes on.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use ottla_protocol::ApiKey;
use ottla_protocol::ids::{Monotonic, Now, Timestamp};
use ottla_runtime::wait::{Waiter, Wake};
use ottla_security::sasl::Login;
use parking_lot::Mutex;

use crate::Broker;
use crate::clients::ConnectionInfo;
use crate::clients::listener::ListenerKind;
use crate::observability::metrics::Metrics;
use crate::request::api::{ErasedReply, ErasedWait};
use crate::request::authentication::{LogIn, Verdict};
use crate::request::burst::Burst;
use crate::request::context::{Context, RequestInfo};
use crate::request::forward::forward;
use crate::request::router::{RouteError, Routed};
use crate::request::throttle::Usage;
use crate::request::transaction_watch::TransactionWatch;
use crate::request::{api, router};

/// Most requests of one connection that may be appended and unanswered.
pub const IN_FLIGHT_MAX: usize = 128;

/// A connection rests after so many requests for records and nothing else: what else comes is not to wait.
const FETCHES_MIN: u32 = 8;

/// The number of connections that this process makes to itself. Those of clients begin with 1.
pub const INSIDE: u64 = 0;

/// A response ready to be written: parts in order, the 4-byte frame size included.
#[derive(Debug, Default)]
pub struct Response {
    /// Byte runs and file ranges.
    pub parts: Vec<Part>,
}

impl Response {
    /// Its length in bytes.
    fn len(&self) -> u64 {
        let len = |part: &Part| match part {
            Part::Bytes(bytes) => bytes.len() as u64,
            Part::Slice(slice) => slice.len.into(),
        };
        self.parts.iter().map(len).sum()
    }

    /// Its bytes that are not sent from files.
    pub(crate) fn memory_bytes(&self) -> usize {
        let len = |part: &Part| match part {
            Part::Bytes(bytes) => bytes.len(),
            Part::Slice(_) => 0,
        };
        self.parts.iter().map(len).sum()
    }
}

/// One part of a response.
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

/// A request that waits.
struct Parked {
    wait: Box<dyn ErasedWait>,
    deadline: Monotonic,
}

/// What a request has registered with. The registrations are void once it is dropped.
struct Interest(Arc<Waiter>);

impl Interest {
    fn new(wake: &Arc<dyn Wake>) -> Self {
        Self(Waiter::new(Arc::clone(wake)))
    }
}

impl Drop for Interest {
    fn drop(&mut self) {
        self.0.spend();
    }
}

struct InFlight {
    request: RequestInfo,
    state: State,
    waiter: Interest,
    usage: Usage,
    arrived: Monotonic,
}

/// The protocol side of one connection. Owned and called by one task.
pub struct Connection {
    broker: Arc<Broker>,
    info: ConnectionInfo,
    wake: Arc<dyn Wake>,
    in_flight: VecDeque<InFlight>,
    held: Option<Routed>,
    /// From [`Connection::begin_burst`] until the next poll.
    burst: Option<Arc<Mutex<Burst>>>,
    /// Until when nothing is started, if the client is over a quota.
    paused_until: Option<Monotonic>,
    /// Until when nothing would come of the client's next request, unless the waiter fires.
    rest: Option<(Interest, Monotonic)>,
    /// So many requests for records came one after the other.
    fetches: u32,
    closing: Option<String>,
    /// The client's log-in, where it needs one.
    log_in: Option<LogIn>,
    /// An answer that is held back, with the time when it goes, and why the connection is closed then.
    refusal: Option<(InFlight, Monotonic, String)>,
    /// Who asked for ApiVersions, while that is all that was asked for.
    only_versions: Option<ByteString>,
    has_asked: bool,
    /// That of the last request.
    client_id: ByteString,
    transaction: TransactionWatch,
}

impl Connection {
    /// A connection that was just accepted. `wake` asks its task to call [`Connection::poll`].
    #[must_use]
    pub fn new(broker: Arc<Broker>, info: ConnectionInfo, wake: Arc<dyn Wake>) -> Self {
        let log_in = info.listener.sasl.clone().map(LogIn::new);
        if info.id != INSIDE {
            broker.clients.opened(&info, broker.env().now().wall);
        }
        Self {
            broker,
            info,
            wake,
            log_in,
            refusal: None,
            in_flight: VecDeque::new(),
            held: None,
            burst: None,
            paused_until: None,
            rest: None,
            fetches: 0,
            closing: None,
            only_versions: None,
            has_asked: false,
            client_id: ByteString::new(),
            transaction: TransactionWatch::default(),
        }
    }

    /// Whether [`Connection::frame`] may be called. False is back-pressure: stop reading.
    #[must_use]
    pub fn ready_for_frame(&self) -> bool {
        self.closing.is_none()
            && self.held.is_none()
            && self.refusal.is_none()
            && self.paused_until.is_none()
            && self.in_flight.len() < IN_FLIGHT_MAX
            && self.may_be_passed()
    }

    /// Several frames have arrived together. Produce requests among them are appended together by the next
    /// [`Connection::poll`], which the caller owes once it has handed over those that it may.
    pub fn begin_burst(&mut self) {
        self.burst.get_or_insert_default();
    }

    /// Appends what a burst has gathered, before a request that is no part of it has any effect. Returns whether
    /// the connection goes on.
    fn end_burst(&mut self, now: Now) -> bool {
        if self.burst.is_some() {
            self.poll(now);
        }
        self.closing.is_none()
    }

    fn batches_in_burst(&self) -> usize {
        self.burst.as_ref().map_or(0, |burst| burst.lock().len())
    }

    /// The largest frame accepted now: strangers get little.
    #[must_use]
    pub fn frame_bytes_max(&self) -> u32 {
        self.log_in.as_ref().map_or(u32::MAX, LogIn::frame_bytes_max)
    }

    /// Takes one complete request frame, without its 4-byte size.
    pub fn frame(&mut self, frame: Bytes, now: Now) {
        if let Some(handshake) = self.log_in.as_ref().and_then(LogIn::bare).cloned() {
            self.judge(handshake, now, |log_in, ctx| log_in.take_bare(ctx, &frame));
            return;
        }
        let routed = router::route(&self.info.listener, frame);
        let is_for_log_in = routed.as_ref().is_ok_and(|routed| self.is_for_log_in(routed, now));
        let is_pipelined = routed.as_ref().is_ok_and(|routed| routed.request.row.pipelined);
        if (is_for_log_in || !is_pipelined) && !self.end_burst(now) {
            return;
        }
        match routed {
            Ok(routed) if is_for_log_in => {
                let (request, body) = (routed.request.clone(), routed.body.clone());
                if self.judge(request, now, |log_in, ctx| log_in.take(ctx, body)) {
                    self.start(routed, now);
                }
            }
            Ok(routed) if self.may_start(&routed) => self.start(routed, now),
            Ok(routed) => self.held = Some(routed),
            Err(error) => {
                self.tell_refused(&error, now);
                self.close(error.to_string());
            }
        }
    }

    fn is_for_log_in(&mut self, routed: &Routed, now: Now) -> bool {
        let Some(log_in) = &mut self.log_in else { return false };
        log_in.begin(now.monotonic);
        log_in.concerns(routed.request.row.key, now.monotonic)
    }

    /// Lets the log-in judge a request. Returns whether that is to be handled like any other.
    fn judge(
        &mut self,
        request: RequestInfo,
        now: Now,
        take: impl FnOnce(&mut LogIn, &Context<'_>) -> (Verdict, Option<Login>),
    ) -> bool {
        let Some(log_in) = &mut self.log_in else { return true };
        let waiter = Interest::new(&self.wake);
        let context = Context::new(&self.broker, &self.info, &request, now, &waiter.0);
        let (verdict, login) = take(log_in, &context);
        drop(context);
        let delay_ms = log_in.refusal_delay_ms();
        if let Some(login) = login {
            self.info.principal = login.principal.into();
            self.info.is_by_token = login.by_token;
            self.info.trail.set_identity(&self.info.principal, &self.client_id);
        }
        let answered = |response| InFlight {
            request,
            state: State::Ready(response),
            waiter,
            usage: Usage::default(),
            arrived: now.monotonic,
        };
        match verdict {
            Verdict::Handle => return true,
            Verdict::Answer(response) => self.in_flight.push_back(answered(response)),
            Verdict::Refuse(response, reason) => {
                let at = now.monotonic.plus_millis(delay_ms);
                self.refusal = Some((answered(response), at, reason));
            }
            Verdict::Close(reason) => self.close(reason),
        }
        false
    }

    /// Sends a refusal whose time has come, and closes whom nobody knows after a while.
    fn end_log_in(&mut self, now: Monotonic) {
        if let Some((answer, _, reason)) = self.refusal.take_if(|(_, at, _)| *at <= now) {
            self.in_flight.push_back(answer);
            self.close(reason);
        }
        if self.log_in.as_ref().is_some_and(|log_in| log_in.deadline() <= now) {
            self.close("the client did not authenticate in time".to_owned());
        }
    }

    /// The size of a frame is none that is accepted: the connection is closed.
    pub fn frame_refused(&self, size: i32, max: u32, now: Now) {
        self.broker.components().health.frame_refused(&self.info, (size, max), now);
    }

    /// The connection is gone.
    pub fn closed(&self, now: Now) {
        self.broker.clients.closed(self.info.id);
        if self.info.listener.kind == ListenerKind::Broker {
            self.broker.components().shares.on_connection_closed(self.info.peer, now);
        }
        if let Some(id) = self.info.broker.get() {
            self.broker.components().liveness.disconnected(id);
        }
        if let Some(client_id) = &self.only_versions
            && self.info.listener.kind == ListenerKind::Controller
        {
            self.broker.components().health.on_client_at_controller(&self.info, client_id, now);
        }
    }

    fn tell_refused(&self, error: &RouteError, now: Now) {
        match error {
            RouteError::Header(_) => {}
            RouteError::UnknownApi { key, client_id, .. } => {
                self.broker.components().health.on_unsupported_api(
                    &self.info,
                    (*key, client_id),
                    now,
                );
            }
            RouteError::UnsupportedVersion { row, version, client_id, .. } => {
                self.broker.components().health.on_unsupported_version(
                    &self.info,
                    (row, *version, client_id),
                    now,
                );
            }
        }
    }

    /// Whether the next frame may be left where it is until the connection is woken or its deadline passes: the
    /// client asks for records again and again, and there are none yet.
    #[must_use]
    pub fn defers_read(&self) -> bool {
        self.rest.is_some()
    }

    /// Looks again at the parked requests whose event happened or whose deadline passed.
    pub fn poll(&mut self, now: Now) {
        (self.rest, self.burst) = (None, None);
        if self.paused_until.is_some_and(|until| until <= now.monotonic) {
            self.paused_until = None;
        }
        self.end_log_in(now.monotonic);
        if self.stuck_at().is_some_and(|at| at <= now.monotonic) {
            self.transaction.on_disconnect(&self.broker.components());
            self.close(
                "librdkafka may be stuck after AddOffsetsToTxn; forcing it to reconnect".to_owned(),
            );
        }
        for index in 0..self.in_flight.len() {
            if let Some(request) = self.in_flight.get_mut(index) {
                let outcome = request.poll(&self.broker, &self.info, &self.wake, now);
                let pause_until = request.usage.pause_until;
                if let Err(reason) = outcome {
                    self.close(reason);
                    return;
                }
                self.pause(pause_until, now);
            }
        }
        if let Some(routed) = self.held.take() {
            if self.may_start(&routed) {
                self.start(routed, now);
            } else {
                self.held = Some(routed);
            }
        }
    }

    /// The next response to write, in order of the requests.
    pub fn take_response(&mut self) -> Option<Response> {
        while let Some(first) = self.in_flight.pop_front_if(|request| !request.is_parked()) {
            // A request that nothing is answered to may have waited all the same.
            if let State::Ready(response) = first.state
                && !response.parts.is_empty()
            {
                self.transaction.on_response(first.request.row.key, first.usage.ended);
                self.info.trail.record_response(response.len());
                let may_rest = first.usage.rest_until > Monotonic(0)
                    && self.fetches >= FETCHES_MIN
                    && self.in_flight.is_empty();
                self.rest = may_rest.then_some((first.waiter, first.usage.rest_until));
                return Some(response);
            }
        }
        None
    }

    /// The memory of the responses that [`Connection::take_response`] has not returned yet.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        let len = |request: &InFlight| match &request.state {
            State::Ready(response) => response.memory_bytes(),
            State::Parked(_) => 0,
        };
        self.in_flight.iter().map(len).sum()
    }

    /// When [`Connection::poll`] must be called at the latest, [`Monotonic::NEVER`] if only a wake
    /// can change anything.
    #[must_use]
    pub fn deadline(&self) -> Monotonic {
        let deadlines = self.in_flight.iter().map(|request| match request.state {
            State::Parked(ref parked) => parked.deadline,
            State::Ready(_) => Monotonic::NEVER,
        });
        let refusal = self.refusal.as_ref().map(|(_, at, _)| *at);
        let log_in = self.log_in.as_ref().map(LogIn::deadline);
        let rest = self.rest.as_ref().map(|(_, until)| *until);
        let others = self.paused_until.into_iter().chain(refusal).chain(log_in).chain(rest);
        deadlines.chain(others).chain(self.stuck_at()).min().unwrap_or(Monotonic::NEVER)
    }

    fn stuck_at(&self) -> Option<Monotonic> {
        self.transaction.stuck_at().filter(|_| self.in_flight.is_empty() && self.ready_for_frame())
    }

    /// Why the connection is to be closed once [`Connection::take_response`] gives nothing more.
    #[must_use]
    pub fn should_close(&self) -> Option<&str> {
        self.closing.as_deref()
    }

    fn may_start(&self, routed: &Routed) -> bool {
        self.paused_until.is_none()
            && match routed.request.row.pipelined {
                true => self.may_be_passed(),
                false => !self.in_flight.iter().any(InFlight::is_parked),
            }
    }

    /// Whether a request of a pipelined API may start. The last one decides: it has passed the others.
    fn may_be_passed(&self) -> bool {
        self.in_flight.back().is_none_or(InFlight::may_be_passed)
    }

    /// Whether the client has to use another broker: this one may name leaders that have long changed. The console
    /// and DescribeLogDirs stay available for the diagnosis.
    fn is_withdrawn(&self, key: ApiKey) -> bool {
        self.broker.components().lifecycle.is_withdrawn()
            && self.info.listener.kind == ListenerKind::Broker
            && self.info.id != INSIDE
            && !matches!(key, ApiKey::ApiVersions | ApiKey::Envelope | ApiKey::DescribeLogDirs)
    }

    /// Updates the metrics and what is known of the client.
    fn track(&mut self, request: &RequestInfo, now: Now) {
        let is_fetch = request.row.key == ApiKey::Fetch;
        self.fetches = if is_fetch { self.fetches.saturating_add(1) } else { 0 };
        self.has_asked |= request.row.key != ApiKey::ApiVersions;
        self.broker.metrics.count_request(request.row.key);
        self.info.trail.record_request(request.size, now);
        if request.client_id != self.client_id {
            // The request's own text holds on to its frame.
            self.client_id = ByteString::from(&*request.client_id);
            self.info.trail.set_identity(&self.info.principal, &self.client_id);
        }
        self.only_versions = (!self.has_asked).then(|| self.client_id.clone());
    }

    fn start(&mut self, routed: Routed, now: Now) {
        self.rest = None;
        let Routed { mut request, forwarded, body } = routed;
        if self.is_withdrawn(request.row.key) {
            return self.close("this broker is fenced because of a disk failure".to_owned());
        }
        // The API's own decoding rejects an oversized request.
        let forwarded =
            forwarded.filter(|frame| !self.broker.quorum.is_alone() && api::fits(frame));
        self.track(&request, now);
        // A parked request must not keep its frame, and with it a part of the request budget.
        request.client_id = self.client_id.clone();
        let sent = (&request, body.as_ref());
        self.transaction.on_request(
            &self.broker.components(),
            &self.info.software,
            sent,
            now.monotonic,
        );
        let waiter = Interest::new(&self.wake);
        let batches_before = self.batches_in_burst();
        let mut context = Context::new(&self.broker, &self.info, &request, now, &waiter.0);
        context.burst = self.burst.as_ref();
        context.count_request();
        let reply = match (forwarded, body) {
            (Some(frame), _) => Ok(forward(&context, frame)),
            (None, Some(body)) => (request.row.run)(&context, body),
            (None, None) => Ok(api::unsupported_version(&context)),
        };
        let usage = context.used();
        drop(context);
        self.pause(usage.pause_until, now);
        let is_in_burst = self.batches_in_burst() > batches_before;
        if !is_in_burst && !self.end_burst(now) {
            return;
        }
        match reply {
            Ok(ErasedReply::Ready(response)) => {
                let (state, arrived) = (State::Ready(response), now.monotonic);
                let answered = InFlight { request, state, waiter, usage, arrived };
                answered.record_latency(&self.broker.metrics);
                self.in_flight.push_back(answered);
            }
            Ok(ErasedReply::Silent) => {
                record_latency(&self.broker.metrics, &request, &usage, now.monotonic);
            }
            Ok(ErasedReply::Wait(wait)) => {
                let deadline = wait.deadline();
                let state = State::Parked(Parked { wait, deadline });
                let arrived = now.monotonic;
                let mut parked = InFlight { request, state, waiter, usage, arrived };
                if is_in_burst {
                    return self.in_flight.push_back(parked);
                }
                // Park registers, then checks once more: the event may have happened in between.
                match parked.poll_now(&self.broker, &self.info, &self.wake, now) {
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
                self.close(format!("{name} v{}: {error}", request.version));
            }
        }
    }

    /// Starts nothing until then, or until a later time said before.
    fn pause(&mut self, until: Monotonic, now: Now) {
        if until > now.monotonic {
            let pause_ms = until.since(now.monotonic).as_millis();
            let until_wall = now.wall.0.saturating_add(i64::try_from(pause_ms).unwrap_or(i64::MAX));
            self.info.trail.record_throttle(Timestamp(until_wall));
            self.paused_until = Some(self.paused_until.map_or(until, |old| old.max(until)));
        }
    }

    /// Responses that were ready stay to be written; everything else is dropped.
    fn close(&mut self, reason: String) {
        self.held = None;
        let answered = self.in_flight.iter().take_while(|request| !request.is_parked()).count();
        self.in_flight.truncate(answered);
        self.closing.get_or_insert(reason);
    }
}

impl InFlight {
    fn is_parked(&self) -> bool {
        matches!(self.state, State::Parked(_))
    }

    /// Counts how long the request took, now that its answer is ready.
    fn record_latency(&self, metrics: &Metrics) {
        record_latency(metrics, &self.request, &self.usage, self.arrived);
    }

    /// Whether a request of a pipelined API may start behind this one.
    fn may_be_passed(&self) -> bool {
        match &self.state {
            State::Parked(parked) => self.request.row.pipelined && !parked.wait.holds_others(),
            State::Ready(_) => true,
        }
    }

    fn poll(
        &mut self,
        broker: &Broker,
        info: &ConnectionInfo,
        wake: &Arc<dyn Wake>,
        now: Now,
    ) -> Result<(), String> {
        match &self.state {
            State::Parked(parked)
                if self.waiter.0.has_fired() || parked.deadline <= now.monotonic =>
            {
                self.poll_now(broker, info, wake, now)
            }
            _ => Ok(()),
        }
    }

    fn poll_now(
        &mut self,
        broker: &Broker,
        info: &ConnectionInfo,
        wake: &Arc<dyn Wake>,
        now: Now,
    ) -> Result<(), String> {
        let State::Parked(parked) = &mut self.state else { return Ok(()) };
        if self.waiter.0.has_fired() {
            self.waiter = Interest::new(wake);
        }
        let context = Context::new(broker, info, &self.request, now, &self.waiter.0);
        context.usage.set(self.usage);
        let polled = parked.wait.poll(&context, parked.deadline <= now.monotonic);
        self.usage = context.used();
        match polled {
            Ok(None) => {
                parked.deadline = parked.wait.deadline();
                Ok(())
            }
            Ok(Some(response)) => {
                self.state = State::Ready(response);
                self.record_latency(&broker.metrics);
                Ok(())
            }
            Err(error) => Err(error),
        }
    }
}

/// Counts how long a request took whose answer is ready, or that gets none.
fn record_latency(metrics: &Metrics, request: &RequestInfo, usage: &Usage, arrived: Monotonic) {
    let total_us = usage.ended.0.saturating_sub(arrived.0);
    let times = (total_us, usage.handler_us.min(total_us));
    metrics.record_latency(request.row.key, usage.of_replica, times);
}
