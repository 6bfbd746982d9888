//! TLS on accepted connections. `rustls` runs the handshake, holds the keys and encrypts the records.
//!
//! This module supplies the buffers, through rustls's unbuffered API. The buffered API reads 4 KiB per system
//! call and keeps its read buffer while a connection is idle.

mod handshake;
mod incoming;
mod outgoing;
mod session;
mod slots;

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::ServerConfig;

pub use handshake::HANDSHAKE_MAX;
pub(crate) use handshake::{HandshakeError, handshake};
pub(crate) use session::{Session, WRITE_BYTES};
pub(crate) use slots::HandshakeSlots;

/// The certificate, keys and rules of a listener's handshakes. Clones are the same.
#[derive(Clone)]
pub struct ListenerTls(Arc<ArcSwap<ServerConfig>>);

impl ListenerTls {
    /// Starts with `config`.
    #[must_use]
    pub fn new(config: Arc<ServerConfig>) -> Self {
        Self(Arc::new(ArcSwap::new(config)))
    }

    /// Uses `config` from the next handshake on. Connections that are open stay as they are.
    pub fn replace(&self, config: Arc<ServerConfig>) {
        self.0.store(config);
    }

    /// The configuration for the next handshake.
    #[must_use]
    pub fn current(&self) -> Arc<ServerConfig> {
        self.0.load_full()
    }
}

impl fmt::Debug for ListenerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ListenerTls").finish_non_exhaustive()
    }
}
