//! The identity of one connection: its addresses, listener, principal and client software.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use bytestring::ByteString;
use ottla_protocol::ids::BrokerId;

use crate::clients::ConnectionStats;
use crate::clients::listener::{Endpoint, Listener};

/// Where a connection comes from and where it arrived.
#[derive(Debug, Clone)]
pub struct ConnectionInfo {
    /// Unique within this process.
    pub id: u64,
    /// The client's address.
    pub peer: SocketAddr,
    /// The address the client reached us at.
    pub local: SocketAddr,
    /// The listener it came in through.
    pub listener: Arc<Listener>,
    /// Who sends the requests, such as `User:ANONYMOUS`.
    pub principal: ByteString,
    /// It was a delegation token that proved who that is.
    pub is_by_token: bool,
    /// What the client calls itself, once it said so.
    pub software: Software,
    /// The broker whose heartbeats come through it.
    pub broker: HeartbeatSource,
    /// What it does, for [`super::Clients`].
    pub trail: Arc<ConnectionStats>,
}

impl ConnectionInfo {
    /// The address of this node that the client is told.
    pub(crate) fn endpoint(&self) -> Endpoint {
        self.listener.endpoint_for(self.peer.ip(), self.local.ip())
    }
}

/// The name and version of a client's software (KIP-511): those it gave first.
#[derive(Debug, Clone, Default)]
pub struct Software(Arc<OnceLock<(String, String)>>);

impl Software {
    /// Remembers what ApiVersions says.
    pub(crate) fn set(&self, name: &str, version: &str) {
        self.0.get_or_init(|| (name.to_owned(), version.to_owned()));
    }

    /// Name and version, empty if they were not given.
    #[must_use]
    pub fn get(&self) -> (&str, &str) {
        self.0.get().map_or(("", ""), |(name, version)| (name, version))
    }
}

/// The broker whose heartbeats come through a connection to a controller, once there was one.
#[derive(Debug, Clone, Default)]
pub struct HeartbeatSource(Arc<OnceLock<BrokerId>>);

impl HeartbeatSource {
    /// Remembers whose heartbeats come. Returns whether that is news.
    pub(crate) fn set(&self, id: BrokerId) -> bool {
        self.0.set(id).is_ok()
    }

    /// Returns the broker, if a heartbeat has arrived.
    pub(crate) fn get(&self) -> Option<BrokerId> {
        self.0.get().copied()
    }
}
