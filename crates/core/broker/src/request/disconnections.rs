//! Logs the connections that this node closes. A connection that its client closes has no line.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::SocketAddr;

use ottla_runtime::{LogSubject, info_if};

use crate::Broker;
use crate::clients::ConnectionInfo;
use crate::observability::health::quoted;

/// A client that is disconnected usually reconnects at once, and fails in the same way.
const CLOSED: LogSubject = LogSubject::per_minute("closed connections", 3);
/// All clients share this limit, because the idle timeout is routine.
const IDLE: LogSubject = LogSubject::per_minute("idle connections", 3);

/// A client chooses its id. The ids of one address share this many rate limits, so that they leave room for others.
const SLOTS_PER_ADDRESS: u64 = 32;

/// The length at which a reason is truncated. It may relay a client's text.
const REASON_BYTES_MAX: usize = 500;

/// Why the node closes a connection.
#[derive(Clone, Copy)]
pub(super) enum Cause<'a> {
    Idle(&'a str),
    Error(&'a str),
}

impl Broker {
    /// Logs a connection that was closed before its first request, for example in its TLS handshake.
    pub fn log_rejected_connection(&self, peer: SocketAddr, listener: &str, reason: &str) {
        let (limits, now) = (self.components().cache.log_limits(), self.env().now().monotonic);
        let is_allowed = limits.allows(CLOSED, peer.ip(), now);
        info_if!(is_allowed, %peer, listener, "closed a connection: {}", printable(reason));
    }

    pub(super) fn log_disconnection(
        &self,
        info: &ConnectionInfo,
        client_id: &str,
        cause: Cause<'_>,
    ) {
        let (limits, now) = (self.components().cache.log_limits(), self.env().now().monotonic);
        let (is_allowed, reason) = match cause {
            Cause::Idle(reason) => (limits.allows(IDLE, (), now), reason),
            Cause::Error(reason) => {
                (limits.allows(CLOSED, (info.peer.ip(), client_slot(client_id)), now), reason)
            }
        };
        info_if!(
            is_allowed,
            peer = %info.peer,
            listener = &*info.listener.name,
            principal = %quoted(&info.principal),
            "closed the connection of client {}: {}",
            quoted(client_id),
            printable(reason)
        );
    }
}

fn client_slot(client_id: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(client_id) % SLOTS_PER_ADDRESS
}

/// Truncates a reason, and escapes its control characters.
fn printable(reason: &str) -> String {
    let end = reason.floor_char_boundary(REASON_BYTES_MAX);
    let mut shown = String::new();
    for char in reason.get(..end).unwrap_or_default().chars() {
        match char {
            '"' | '\'' | '\\' => shown.push(char),
            _ => shown.extend(char.escape_debug()),
        }
    }
    if end < reason.len() {
        shown.push('…');
    }
    shown
}
