//! Connects `ottla-net` to `ottla-broker`, neither of which depends on the other: passes request frames to
//! the broker and its responses to the socket.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use bytestring::ByteString;
use ottla_broker::observability::audit::{AuditActor, AuditEvent, AuditKind, AuditOutcome};
use ottla_broker::wait::Wake;
use ottla_broker::{Broker, Connection, ConnectionInfo, Listener, Part};
use ottla_net::{Acceptor, CloseReason, FileSlice, FileSource, Refusal, Waker};
use ottla_security::tls::{MappingRules, Names};
use ottla_storage::LogSlice;

use crate::clock::Clock;
use crate::job_queues::with_inline_commits;

/// Creates a broker [`Connection`] for each connection that one listener accepts.
pub(crate) struct BrokerAcceptor {
    /// The broker that handles the requests.
    pub broker: Arc<Broker>,
    /// The listener on which the connections arrive.
    pub listener: Arc<Listener>,
    /// The clock of the broker's environment.
    pub clock: Clock,
    /// The rules that map client certificates to principals; `None` unless the listener's protocol is SSL.
    pub users: Option<MappingRules>,
}

struct BrokerConnection {
    broker: Arc<Broker>,
    connection: Connection,
    clock: Clock,
}

/// A connection whose certificate maps to no principal, with the reason. It closes without a response.
struct RejectedConnection(String);

struct NetWake(Waker);

/// Lets the network layer send a log slice directly from its segment file.
struct SliceSource(LogSlice);

impl Acceptor for BrokerAcceptor {
    fn accept(
        &self,
        info: &ottla_net::ConnectionInfo,
        waker: Waker,
    ) -> Box<dyn ottla_net::Connection> {
        let principal = self.principal(info);
        if self.users.is_some() && info.certificate.is_some() {
            self.audit_tls(info.peer, principal.as_deref().map_err(String::as_str));
        }
        let principal = match principal {
            Ok(principal) => principal,
            Err(reason) => {
                self.broker.log_rejected_connection(info.peer, &self.listener.name, &reason);
                return Box::new(RejectedConnection(reason));
            }
        };
        let info = ConnectionInfo {
            id: info.id,
            peer: info.peer,
            local: info.local,
            listener: Arc::clone(&self.listener),
            principal,
            is_by_token: false,
            software: Default::default(),
            broker: Default::default(),
            trail: Default::default(),
        };
        let broker = Arc::clone(&self.broker);
        let connection = Connection::new(Arc::clone(&broker), info, Arc::new(NetWake(waker)));
        Box::new(BrokerConnection { broker, connection, clock: self.clock })
    }

    fn refused(&self, peer: SocketAddr, refusal: Refusal) {
        let ip = peer.ip().to_canonical();
        let reason = match refusal {
            Refusal::PerIp { limit } => format!(
                "rejecting connections from {ip}: it has {limit} open, the limit set by \
                 max.connections.per.ip or its override. Check for clients that leak connections"
            ),
            Refusal::TooFast { .. } => format!(
                "rejecting connections from {ip}: it exceeds its connection_creation_rate quota. \
                 Check for clients that reconnect for every message"
            ),
            Refusal::Stopping => return,
        };
        self.broker.report_rejected_connections(&ip.to_string(), &reason);
    }

    fn handshake_failed(&self, peer: SocketAddr, reason: &str) {
        self.audit_tls(peer, Err(reason));
        let reason = format!("the TLS handshake failed: {reason}");
        self.broker.log_rejected_connection(peer, &self.listener.name, &reason);
    }

    fn handshake_timed_out(&self, peer: SocketAddr, reason: &str) {
        self.broker.log_rejected_connection(peer, &self.listener.name, reason);
    }

    fn full(&self) {
        let listener = &self.listener.name;
        let reason = format!(
            "listener {listener} accepts no new connections until one closes: open connections \
             have reached max.connections or half of the open file limit (`ulimit -n`)"
        );
        self.broker.report_rejected_connections(listener, &reason);
    }

    fn failed(&self, error: &io::Error) {
        self.broker.accept_failed(error);
    }
}

impl BrokerAcceptor {
    /// Audits a TLS handshake. `result` is the principal of the client's certificate, or the error message.
    fn audit_tls(&self, peer: SocketAddr, result: Result<&str, &str>) {
        let (address, listener) = (peer.ip(), &*self.listener.name);
        self.broker.env().audit(
            &AuditEvent {
                kind: AuditKind::Authentication,
                outcome: if result.is_ok() { AuditOutcome::Success } else { AuditOutcome::Failure },
                actor: AuditActor { principal: result.ok(), address, listener, client_id: "" },
                action: "SSL",
                resource: None,
                detail: result.err().unwrap_or_default(),
            },
            None,
        );
    }

    /// The client's principal before SASL authentication: mapped from its certificate, or anonymous.
    fn principal(&self, info: &ottla_net::ConnectionInfo) -> Result<ByteString, String> {
        let (Some(users), Some(certificate)) = (&self.users, &info.certificate) else {
            return Ok(ottla_broker::ANONYMOUS.into());
        };
        let names = Names::of(certificate).ok_or("failed to parse the client's certificate")?;
        let user = users.user(&names.subject).ok_or_else(|| {
            format!("no rule in ssl.principal.mapping.rules matches {}", names.subject)
        })?;
        Ok(ottla_security::principal::user(&user).into())
    }
}

impl ottla_net::Connection for RejectedConnection {
    fn ready_for_frame(&self) -> bool {
        false
    }

    fn frame(&mut self, _: Bytes, _: Instant) {}

    fn poll(&mut self, _: Instant) {}

    fn take_response(&mut self, _: &mut VecDeque<ottla_net::Part>) -> bool {
        false
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }

    fn should_close(&self) -> Option<String> {
        Some(self.0.clone())
    }

    fn closed(&mut self, _: &CloseReason) {}
}

#[deny(clippy::missing_trait_methods)]
impl ottla_net::Connection for BrokerConnection {
    fn ready_for_frame(&self) -> bool {
        self.connection.ready_for_frame()
    }

    fn frame_bytes_max(&self) -> u32 {
        self.connection.frame_bytes_max()
    }

    fn slow_disk(&self, head: &[u8]) -> Option<usize> {
        self.connection.slow_directory(head)
    }

    fn frame(&mut self, frame: Bytes, now: Instant) {
        with_inline_commits(&self.broker, || self.connection.frame(frame, self.clock.at(now)));
    }

    fn begin_burst(&mut self) {
        self.connection.begin_burst();
    }

    fn poll(&mut self, now: Instant) {
        self.connection.poll(self.clock.at(now));
    }

    fn take_response(&mut self, parts: &mut VecDeque<ottla_net::Part>) -> bool {
        let Some(response) = self.connection.take_response() else { return false };
        parts.extend(response.parts.into_iter().map(part));
        true
    }

    fn has_pending_requests(&self) -> bool {
        self.connection.has_pending_requests()
    }

    fn buffered_bytes(&self) -> usize {
        self.connection.buffered_bytes()
    }

    fn defers_read(&self) -> bool {
        self.connection.defers_read()
    }

    fn deadline(&self) -> Option<Instant> {
        self.clock.instant(self.connection.deadline())
    }

    fn should_close(&self) -> Option<String> {
        self.connection.should_close().map(str::to_owned)
    }

    fn closed(&mut self, reason: &CloseReason) {
        let now = self.clock.at(Instant::now());
        if let CloseReason::FrameSize { size, max } = reason {
            self.connection.frame_refused(*size, *max, now);
        }
        self.log_close(reason);
        self.connection.closed(now);
        tracing::debug!("connection closed: {reason}");
    }
}

impl BrokerConnection {
    /// Logs a close that this node decided on.
    fn log_close(&self, reason: &CloseReason) {
        match reason {
            CloseReason::Peer
            | CloseReason::Socket(_)
            | CloseReason::Shutdown
            | CloseReason::Aborted => {}
            CloseReason::Idle(_) => {
                self.connection.log_idle_close(&format!("{reason} (connections.max.idle.ms)"));
            }
            CloseReason::WriteStalled(_) => {
                self.connection
                    .log_network_close(&format!("{reason}, while memory for responses is short"));
            }
            CloseReason::Requested(_)
            | CloseReason::FrameSize { .. }
            | CloseReason::FrameStalled { .. }
            | CloseReason::FileTooShort { .. }
            | CloseReason::File(_) => self.connection.log_network_close(&reason.to_string()),
        }
    }
}

impl Wake for NetWake {
    fn wake(&self) {
        self.0.wake();
    }
}

#[deny(clippy::missing_trait_methods)]
impl FileSource for SliceSource {
    /// Returns `None` once the log was truncated below the slice; `read_at` then fails.
    fn fd(&self) -> Option<BorrowedFd<'_>> {
        let fd = self.0.file.raw_fd()?;
        if !self.0.is_intact() {
            return None;
        }
        // SAFETY: `raw_fd` is the descriptor of the open file that `self.0.file` holds, which is
        // not closed before the `Arc` is dropped; the borrow ends with `self`.
        Some(unsafe { BorrowedFd::borrow_raw(fd) })
    }

    fn is_in_memory(&self, position: u64, len: u64) -> bool {
        let last = position.saturating_add(len.saturating_sub(1));
        let is_cached = |at| self.0.file.read_cached(&mut [0], at).is_ok();
        self.0.recent || (is_cached(position) && is_cached(last))
    }

    fn log_directory(&self) -> &std::path::Path {
        self.0.log_directory()
    }

    fn would_block(&self, position: u64, len: u64) -> bool {
        !self.is_in_memory(position, len)
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let read = self.0.file.read_at(buf, position)?;
        if self.0.is_intact() {
            return Ok(read);
        }
        Err(io::Error::other("the log was truncated while it was being sent"))
    }

    fn prefetch(&self, position: u64, len: u64) {
        drop(self.0.file.fetch(position, len));
    }
}

fn part(part: Part) -> ottla_net::Part {
    match part {
        Part::Bytes(bytes) => ottla_net::Part::Bytes(bytes),
        Part::Slice(slice) => ottla_net::Part::File(FileSlice {
            position: slice.position,
            len: u64::from(slice.len),
            file: Arc::new(SliceSource(slice)),
        }),
    }
}
