//! Observes whether the servers that a node connects to request its certificate.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

/// The servers' `ssl.client.auth`, as the latest full handshake showed it.
#[derive(Debug, Default)]
pub struct CertificateRequests {
    /// The requests of handshakes that have not reached the verifier yet. In TLS 1.2 and 1.3, `rustls`
    /// resolves the client's certificate before it verifies the server's.
    pending: AtomicUsize,
    was_requested: AtomicBool,
    has_handshake: AtomicBool,
}

impl CertificateRequests {
    /// Whether the latest server requested a certificate; `None` before the first handshake.
    #[must_use]
    pub fn latest(&self) -> Option<bool> {
        self.has_handshake.load(Relaxed).then(|| self.was_requested.load(Relaxed))
    }

    pub(super) fn record_request(&self) {
        self.pending.fetch_add(1, Relaxed);
    }

    pub(super) fn record_handshake(&self) {
        let taken = self.pending.try_update(Relaxed, Relaxed, |count| count.checked_sub(1));
        self.was_requested.store(taken.is_ok(), Relaxed);
        self.has_handshake.store(true, Relaxed);
    }
}
