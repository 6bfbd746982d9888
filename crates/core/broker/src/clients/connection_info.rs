//! The identity of one connection: its addresses, listener, principal and client software.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use bytestring::ByteString;
use ottla_protocol::ids::BrokerId;

use crate::clients::ConnectionStats;
use crate::clients::listener::{Endpoint, Listener};
use crate::observability::names::shortened;

/// The addresses, listener and identity of a connection.
#[derive(Debug, Clone)]
pub struct ConnectionInfo {
    /// The connection id, unique within this process.
    pub id: u64,
    /// The client's address.
    pub peer: SocketAddr,
    /// The local address that the client connected to.
    pub local: SocketAddr,
    /// The listener that accepted the connection.
    pub listener: Arc<Listener>,
    /// The authenticated principal, such as `User:ANONYMOUS`.
    pub principal: ByteString,
    /// Whether the principal authenticated with a delegation token.
    pub is_by_token: bool,
    /// The client software name and version from ApiVersions.
    pub software: Software,
    /// The broker that sends its heartbeats on this connection, if any.
    pub broker: HeartbeatSource,
    /// The connection's statistics, which [`super::Clients`] reports.
    pub trail: Arc<ConnectionStats>,
}

impl ConnectionInfo {
    /// Returns the address of this node to advertise to the client.
    pub(crate) fn endpoint(&self) -> Endpoint {
        self.listener.endpoint_for(self.peer.ip(), self.local.ip())
    }
}

/// The client software name and version, from the first ApiVersions request that carries them (KIP-511).
#[derive(Debug, Clone, Default)]
pub struct Software(Arc<OnceLock<(String, String)>>);

impl Software {
    /// Stores the [`shortened`] name and version, unless they are already set.
    pub(crate) fn set(&self, name: &str, version: &str) {
        self.0.get_or_init(|| (shortened(name).into_owned(), shortened(version).into_owned()));
    }

    /// Returns the name and version; both are empty if the client sent none.
    #[must_use]
    pub fn get(&self) -> (&str, &str) {
        self.0.get().map_or(("", ""), |(name, version)| (name, version))
    }
}

/// The broker that sends its heartbeats on a controller connection; unset until the first heartbeat.
#[derive(Debug, Clone, Default)]
pub struct HeartbeatSource(Arc<OnceLock<BrokerId>>);

impl HeartbeatSource {
    /// Stores the broker id. Returns whether this is the connection's first heartbeat.
    pub(crate) fn set(&self, id: BrokerId) -> bool {
        self.0.set(id).is_ok()
    }

    /// Returns the broker, if a heartbeat has arrived.
    pub(crate) fn get(&self) -> Option<BrokerId> {
        self.0.get().copied()
    }
}
