//! The task of one connection: reads frames, hands them over, writes responses, keeps deadlines.
//!
//! It is a state machine polled by hand rather than an async function: its memory is the struct below,
//! and every source of progress (socket, waker, timer, memory, disk) wakes the same task.

use std::collections::VecDeque;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::task::coop::unconstrained;
use tokio::time::Sleep;

use crate::budget::MemoryBudget;
use crate::connection::{CloseReason, Connection, ConnectionInfo, Part};
use crate::delay::PollTimer;
use crate::inbox::{Inbox, Next};
use crate::limits::Slot;
use crate::listener::Settings;
use crate::load::Stopwatch;
use crate::log_limit::LogLimit;
use crate::metrics::{NetMetrics, add};
use crate::outbox::{Outbox, Written};
use crate::task;
use crate::transfer_time::TransferTime;
use crate::transport::Transport;
use crate::wake::Waker;

/// Bytes received or sent in one poll, before other connections get their turn.
const POLL_BYTES: usize = 2 << 20;
/// Rounds of handing over, writing and reading in one poll. A round of small frames is at most one
/// outbox of responses (32 or 64) or one read buffer of requests.
const POLL_ROUNDS: usize = 16;
/// No other connection waits behind one that has received so many bytes in a poll, or in a frame.
const LARGE_BYTES: usize = 64 << 10;
/// The shortest timer. A protocol side that forgets to move a deadline does not spin.
const TIMER_MIN: Duration = Duration::from_millis(1);

/// The memory budget for the frames of a listener's unauthenticated clients: those whose frame size
/// [`Connection::frame_bytes_max`] limits.
pub(crate) const UNAUTHENTICATED_BYTES: usize = 16 << 20;
/// Frames up to this size bypass that budget, so that a flood of large frames cannot delay authentication.
const UNAUTHENTICATED_EXEMPT_BYTES: usize = 4 << 10;

/// Unread responses count as large from this size on. A consumer that pauses holds less.
const LARGE_UNREAD_BYTES: usize = 3 * crate::OUTBOX_BYTES;
/// Once other clients hold this many times [`Settings::unread_bytes_max`], a large response gets only one second.
const UNREAD_HARD_FACTOR: usize = 4;

/// The seconds that a client may hold memory while it is short.
const PRESSURE_SECONDS: u64 = 5;
/// The interval at which a client that holds memory is checked. One socket buffer of 100 KiB per check earns about
/// as much time as the check counts, however late the broker is.
const PRESSURE_INTERVAL: Duration = Duration::from_millis(100);
/// An incomplete frame is checked this many times within [`Settings::frame_stall`].
const FRAME_CHECKS: u32 = 30;

/// Each MiB that a client has transferred extends its time by one second.
const fn time_under_pressure(seconds: u64, transferred: usize) -> Duration {
    Duration::from_secs(seconds + (transferred >> 20) as u64)
}

/// What the connections of a listener share.
pub(crate) struct Shared {
    pub(crate) settings: Settings,
    pub(crate) budget: MemoryBudget,
    /// The memory budget of unauthenticated clients.
    pub(crate) unauthenticated_budget: MemoryBudget,
    pub(crate) metrics: Arc<NetMetrics>,
    /// The server is stopping.
    pub(crate) stopping: Arc<AtomicBool>,
    /// Bytes of responses that clients do not accept.
    pub(crate) unread: AtomicUsize,
    /// Limits the log lines about misbehaving peers.
    pub(crate) log: LogLimit,
}

impl Shared {
    /// Replaces a connection's share of [`Shared::unread`].
    fn count_unread(&self, share: &mut usize, now: usize) {
        if *share != now {
            self.unread.fetch_add(now, Ordering::Relaxed);
            self.unread.fetch_sub(std::mem::replace(share, now), Ordering::Relaxed);
        }
    }
}

/// The network state of one connection, which its [`task::Task`] polls.
pub(crate) struct Driver {
    transport: Transport,
    connection: Box<dyn Connection>,
    waker: Waker,
    shared: Arc<Shared>,
    inbox: Inbox,
    outbox: Outbox,
    /// Parts of the response being taken; empty between calls.
    taken: VecDeque<Part>,
    /// Whether the connection got a frame or a poll since it last had no response.
    may_respond: bool,
    /// [`Connection::deadline`] at the end of the last poll.
    deadline: Option<Instant>,
    timer: Option<Pin<Box<Sleep>>>,
    /// The end of the last poll.
    last_poll: Option<Instant>,
    /// The end of the last poll that transferred bytes; `None` during that poll.
    last_active: Option<Instant>,
    /// Since when the client accepts nothing of what is in the outbox.
    blocked_since: Option<Instant>,
    /// Its share of [`Shared::unread`].
    unread: usize,
    /// For how long that share has been large, and the bytes sent in that time.
    large_unread: Option<(TransferTime, usize)>,
    /// For how long the client has been sending a frame that holds a part of the request budget.
    receiving: Option<TransferTime>,
    /// The time that the incomplete frame has taken, and the time that it may take.
    frame_time: Option<(TransferTime, Duration)>,
    /// The connection is owed the poll that ends a burst.
    is_in_burst: bool,
    /// Whether the client has closed its sending side.
    ended: bool,
    info: ConnectionInfo,
    reason: Option<CloseReason>,
    /// Dropped last: whoever waits for the connection to be gone sees all its effects.
    _slot: Slot,
}

/// What the connection waits for after all that could be done was done.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Waits {
    /// For the client to send.
    Bytes,
    /// For the client to read.
    Room,
    /// For this side: the protocol, memory or the disk.
    Us,
}

/// Why no further frame was handed over.
enum Stopped {
    NeedBytes,
    NeedBudget,
    NotReady,
    OutboxFull,
}

impl Driver {
    pub(crate) fn new(
        transport: Transport,
        waker: Waker,
        connection: Box<dyn Connection>,
        info: ConnectionInfo,
        shared: Arc<Shared>,
        slot: Slot,
    ) -> Self {
        Self {
            transport,
            connection,
            waker,
            shared,
            inbox: Inbox::default(),
            outbox: Outbox::default(),
            taken: VecDeque::new(),
            may_respond: true,
            deadline: None,
            timer: None,
            last_poll: None,
            last_active: None,
            blocked_since: None,
            unread: 0,
            large_unread: None,
            receiving: None,
            frame_time: None,
            is_in_burst: false,
            ended: false,
            info,
            reason: None,
            _slot: slot,
        }
    }

    /// Does all that is possible now. `Ready` means that the connection is closed.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>, stopwatch: &mut Stopwatch) -> Poll<()> {
        let mut now = stopwatch.lap_start();
        if let Some(last_poll) = self.last_poll {
            // Another thread may have polled the connection since this one read the clock.
            now = now.max(last_poll);
        } else {
            // The task's waker never changes.
            self.waker.register(cx.waker());
            self.deadline = self.connection.deadline();
        }
        let timer = PollTimer::start(now);
        if self.waker.take() || self.deadline.is_some_and(|deadline| deadline <= now) {
            self.poll_connection(now);
        }
        let worked = self.work(cx, now);
        // The work may have blocked, and that time is not the client's.
        let end = stopwatch.end_lap();
        self.last_poll = Some(end);
        if let Some(delay) = timer.end(end, self.shared.metrics.event_loop_delays()) {
            tracing::debug!(peer = %self.info.peer, ?delay, "a connection delayed the event loop");
        }
        match worked.and_then(|waits| self.check_deadlines(waits, end)) {
            Ok(next) => {
                self.arm(cx, next, now);
                Poll::Pending
            }
            Err(reason) => {
                self.finish(reason);
                Poll::Ready(())
            }
        }
    }

    fn poll_connection(&mut self, now: Instant) {
        self.connection.poll(now);
        self.may_respond = true;
    }

    /// Reads, handles and writes until blocked, and updates the counters.
    fn work(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<Waits, CloseReason> {
        let mut received = 0;
        let mut written = Written::default();
        let result = self.work_until_blocked(cx, now, &mut received, &mut written);
        self.inbox.trim();
        let metrics = &self.shared.metrics;
        if received > 0 {
            add(&metrics.bytes_in, received);
            self.last_active = None;
        }
        if written.bytes > 0 {
            add(&metrics.bytes_out, written.bytes);
            if let Some((_, sent)) = &mut self.large_unread {
                *sent = sent.saturating_add(written.bytes);
            }
            self.last_active = None;
            self.blocked_since = None;
        }
        if written.cold_reads > 0 {
            add(&metrics.cold_reads, written.cold_reads);
        }
        result
    }

    fn work_until_blocked(
        &mut self,
        cx: &mut Context<'_>,
        now: Instant,
        received: &mut usize,
        written: &mut Written,
    ) -> Result<Waits, CloseReason> {
        for _ in 0..POLL_ROUNDS {
            if self.inbox.unfinished().map_or(0, |(len, _)| len).max(*received) >= LARGE_BYTES {
                task::release_queue();
            }
            let stopped = self.hand_over(cx, now)?;
            match self.outbox.poll_write(cx, &mut self.transport, POLL_BYTES, written) {
                Poll::Ready(result) => result?,
                Poll::Pending if self.outbox.is_warming() => return Ok(Waits::Us),
                Poll::Pending => return Ok(Waits::Room),
            }
            if matches!(stopped, Stopped::OutboxFull) {
                continue;
            }
            if self.shared.stopping.load(Ordering::Acquire) {
                return Err(CloseReason::Shutdown);
            }
            if let Some(why) = self.connection.should_close() {
                return Err(CloseReason::Requested(why));
            }
            if let Some(why) = self.transport.should_close() {
                return Err(CloseReason::Requested(why.to_owned()));
            }
            match stopped {
                Stopped::NotReady | Stopped::NeedBudget => return Ok(Waits::Us),
                Stopped::OutboxFull | Stopped::NeedBytes => {}
            }
            if self.ended {
                // The client may have closed only its sending side. An incomplete frame frees its memory now.
                self.inbox = Inbox::default();
                if self.connection.has_pending_requests() {
                    return Ok(Waits::Us);
                }
                return Err(CloseReason::Peer);
            }
            if *received >= POLL_BYTES {
                break;
            }
            if self.inbox.unfinished().is_none()
                && self.connection.defers_read()
                && self.transport.defer_read()
            {
                return Ok(Waits::Us);
            }
            match self.inbox.poll_fill(cx, &mut self.transport) {
                Poll::Ready(Ok(0)) => self.ended = true,
                Poll::Ready(Ok(count)) => *received += count,
                Poll::Ready(Err(error)) => return Err(CloseReason::Socket(error)),
                Poll::Pending => return Ok(Waits::Bytes),
            }
        }
        // There is more to do, after others had their turn.
        cx.waker().wake_by_ref();
        Ok(Waits::Us)
    }

    /// Hands over frames already received and collects responses.
    fn hand_over(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<Stopped, CloseReason> {
        loop {
            let stopped = self.hand_over_frames(cx, now);
            if !std::mem::take(&mut self.is_in_burst) {
                return stopped;
            }
            self.poll_connection(now);
            stopped?;
        }
    }

    fn hand_over_frames(
        &mut self,
        cx: &mut Context<'_>,
        now: Instant,
    ) -> Result<Stopped, CloseReason> {
        loop {
            self.collect();
            if self.outbox.is_full() {
                return Ok(Stopped::OutboxFull);
            }
            let closing = self.shared.stopping.load(Ordering::Acquire)
                || self.connection.should_close().is_some();
            if closing || !self.connection.ready_for_frame() {
                return Ok(Stopped::NotReady);
            }
            let client_bytes_max = self.connection.frame_bytes_max();
            // Only an unauthenticated client has a limit of its own.
            let is_authenticated = client_bytes_max == u32::MAX;
            let (budget, exempt_bytes) = if is_authenticated {
                (&self.shared.budget, self.shared.budget.exempt_bytes)
            } else {
                (&self.shared.unauthenticated_budget, UNAUTHENTICATED_EXEMPT_BYTES)
            };
            let max = client_bytes_max.min(self.shared.settings.frame_bytes_max);
            // A request is never empty, but a SASL token may be.
            let min = u32::from(is_authenticated);
            let waited = self.inbox.is_waiting();
            let slow_disk = |head: &[u8]| self.connection.slow_disk(head);
            match self.inbox.next(min..=max, budget, exempt_bytes, slow_disk, cx)? {
                Next::Frame(frame) => {
                    add(&self.shared.metrics.frames_in, 1);
                    (self.frame_time, self.receiving) = (None, None);
                    if self.inbox.has_another() {
                        self.is_in_burst = true;
                        self.connection.begin_burst();
                    }
                    self.connection.frame(frame, now);
                    self.may_respond = true;
                }
                Next::NeedBytes => return Ok(Stopped::NeedBytes),
                Next::NeedBudget => {
                    add(&self.shared.metrics.budget_waits, usize::from(!waited));
                    return Ok(Stopped::NeedBudget);
                }
            }
        }
    }

    fn collect(&mut self) {
        let mut count = 0;
        while self.may_respond && !self.outbox.is_full() {
            if !self.connection.take_response(&mut self.taken) {
                self.may_respond = false;
                break;
            }
            self.outbox.push(&mut self.taken, self.transport.tls.is_none());
            count += 1;
        }
        if count > 0 {
            add(&self.shared.metrics.responses_out, count);
        }
    }

    /// Closes a client that is slow to read large responses while memory is short. Returns when to check again.
    fn check_response_pressure(&mut self, now: Instant) -> Result<Option<Instant>, CloseReason> {
        if self.unread < LARGE_UNREAD_BYTES {
            self.large_unread = None;
            return Ok(None);
        }
        let (time, sent) = self.large_unread.get_or_insert_default();
        let taken = time.check(now, *sent, PRESSURE_INTERVAL);
        let all = self.shared.unread.load(Ordering::Relaxed);
        let max = self.shared.settings.unread_bytes_max;
        let others = all.saturating_sub(self.unread);
        let is_critical = others > max.saturating_mul(UNREAD_HARD_FACTOR);
        let seconds = if is_critical { 1 } else { PRESSURE_SECONDS };
        if all > max && taken >= time_under_pressure(seconds, *sent) {
            return Err(CloseReason::WriteStalled(taken));
        }
        Ok(Some(now + PRESSURE_INTERVAL))
    }

    /// Closes a slow sender that holds memory which others wait for. Returns when to check again.
    fn check_request_pressure(
        &mut self,
        waits: Waits,
        now: Instant,
    ) -> Result<Option<Instant>, CloseReason> {
        let is_receiving = self.inbox.has_share() && !self.inbox.is_waiting();
        let unfinished = if is_receiving { self.inbox.unfinished() } else { None };
        let Some((len, got)) = unfinished else {
            self.receiving = None;
            return Ok(None);
        };
        let time = self.receiving.get_or_insert_default();
        let taken = time.check(now, got, PRESSURE_INTERVAL);
        if waits == Waits::Us {
            time.pause();
        }
        if waits != Waits::Bytes {
            return Ok(None);
        }
        if taken >= PRESSURE_INTERVAL {
            // The frames behind this one would wait for its sender, also after the disk has recovered.
            self.inbox.leave_slow_disk();
        }
        let after = time_under_pressure(PRESSURE_SECONDS, got);
        if taken >= after && self.shared.budget.is_exhausted() {
            return Err(CloseReason::FrameStalled { len, got, after });
        }
        Ok(Some(now + PRESSURE_INTERVAL))
    }

    /// Closes a client that does not complete a frame or a TLS record in time. Returns when to check again.
    fn check_frame(&mut self, waits: Waits, now: Instant) -> Result<Option<Instant>, CloseReason> {
        let record_bytes = self.transport.unfinished();
        let record = (record_bytes > 0).then_some((0, record_bytes));
        let unfinished =
            if waits == Waits::Bytes { self.inbox.unfinished().or(record) } else { None };
        let Some((len, got)) = unfinished else {
            self.frame_time = None;
            return Ok(None);
        };
        let settings = &self.shared.settings;
        let interval = (settings.frame_stall / FRAME_CHECKS).max(TIMER_MIN);
        let new = || (TransferTime::default(), settings.frame_time(len));
        let (time, after) = self.frame_time.get_or_insert_with(new);
        if time.check(now, got, interval) >= *after {
            return Err(CloseReason::FrameStalled { len, got, after: *after });
        }
        Ok(Some(now + interval))
    }

    /// Returns the next deadline, or the reason to close the connection now.
    fn check_deadlines(
        &mut self,
        waits: Waits,
        now: Instant,
    ) -> Result<Option<Instant>, CloseReason> {
        let unread = match waits {
            Waits::Room => {
                self.outbox.bytes() + self.transport.unsent() + self.connection.buffered_bytes()
            }
            Waits::Bytes | Waits::Us => 0,
        };
        self.shared.count_unread(&mut self.unread, unread);
        self.deadline = self.connection.deadline();
        let mut next = self.deadline;
        let mut at_the_latest = |at: Instant| next = Some(next.map_or(at, |next| next.min(at)));
        if let Some(at) = self.check_response_pressure(now)? {
            at_the_latest(at);
        }
        if let Some(at) = self.check_request_pressure(waits, now)? {
            at_the_latest(at);
        }
        if let Some(at) = self.check_frame(waits, now)? {
            at_the_latest(at);
        }
        let settings = &self.shared.settings;
        self.blocked_since = (waits == Waits::Room).then(|| self.blocked_since.unwrap_or(now));
        if let Some(since) = self.blocked_since {
            let too_much = self.shared.unread.load(Ordering::Relaxed) > settings.unread_bytes_max;
            if now < since + settings.write_stall {
                at_the_latest(since + settings.write_stall);
            } else if too_much {
                return Err(CloseReason::WriteStalled(settings.write_stall));
            } else {
                at_the_latest(now + settings.write_stall);
            }
        }
        let last_active = *self.last_active.get_or_insert(now);
        // `check_frame` limits the time of a client whose bytes stay unread.
        let is_silent = waits == Waits::Bytes && !self.transport.is_awaiting_bytes();
        let is_idle = self.ended || (is_silent && self.deadline.is_none());
        let may_time_out = is_idle || waits == Waits::Room;
        // An idle timeout that overflows the clock never expires.
        if may_time_out
            && let Some(idle) = settings.idle
            && let Some(at) = last_active.checked_add(idle)
        {
            if now >= at {
                return Err(CloseReason::Idle(idle));
            }
            at_the_latest(at);
        }
        Ok(next)
    }

    /// Sets the timer to wake the task no later than `next`.
    fn arm(&mut self, cx: &mut Context<'_>, next: Option<Instant>, now: Instant) {
        let Some(next) = next else { return };
        let earliest = now + TIMER_MIN;
        let next = next.max(earliest);
        let timer = match &mut self.timer {
            Some(timer) => {
                // A timer that fires too early is cheaper than one that is moved at every request. One that is
                // about to is moved: setting it anew afterwards would cost a system call.
                if (earliest..=next).contains(&timer.deadline().into_std()) && !timer.is_elapsed() {
                    return;
                }
                timer.as_mut().reset(next.into());
                timer
            }
            None => self.timer.insert(Box::pin(tokio::time::sleep_until(next.into()))),
        };
        // This is the timer's only poll, so it must register the waker even if Tokio wants the task to yield.
        if Pin::new(&mut unconstrained(timer.as_mut())).poll(cx).is_ready() {
            cx.waker().wake_by_ref();
        }
    }

    /// Logs the close reason. Stalls and file errors are warnings, with a rate limit.
    fn log(&self, reason: &CloseReason) {
        let is_warning = matches!(
            reason,
            CloseReason::FrameStalled { .. }
                | CloseReason::WriteStalled(_)
                | CloseReason::FileTooShort { .. }
                | CloseReason::File(_)
        );
        let left_out = is_warning.then(|| self.shared.log.allow(Instant::now())).flatten();
        let ConnectionInfo { id, peer, listener, .. } = &self.info;
        match left_out {
            Some(left_out) => {
                tracing::warn!(id, %peer, listener = &**listener, left_out, "closing connection: {reason}");
            }
            None => {
                tracing::debug!(id, %peer, listener = &**listener, "closing connection: {reason}")
            }
        }
    }

    fn finish(&mut self, reason: CloseReason) {
        let metrics = &self.shared.metrics;
        match &reason {
            CloseReason::FrameSize { .. } => add(&metrics.bad_frames, 1),
            CloseReason::Idle(_) => add(&metrics.closed_idle, 1),
            CloseReason::FrameStalled { .. } | CloseReason::WriteStalled(_) => {
                add(&metrics.closed_stalled, 1);
            }
            _ => {}
        }
        self.log(&reason);
        self.transport.close();
        self.reason = Some(reason);
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.waker.close();
        self.shared.count_unread(&mut self.unread, 0);
        let metrics = &self.shared.metrics;
        add(&metrics.panics, usize::from(std::thread::panicking()));
        add(&metrics.closed, 1);
        let reason = self.reason.take().unwrap_or(CloseReason::Aborted);
        // A panic here while another unwinds would end the process.
        let closed = AssertUnwindSafe(|| self.connection.closed(&reason));
        if std::panic::catch_unwind(closed).is_err() {
            add(&self.shared.metrics.panics, 1);
        }
    }
}
