//! Silences the connections of an embedded node from the moment that it halts, before they are aborted.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::time::Instant;

use bytes::Bytes;
use ottla_net::{Acceptor, CloseReason, Connection, ConnectionInfo, Part, Refusal, Waker};

use crate::fail_stop::FailStop;

/// Wraps an [`Acceptor`] and its connections. Once the run has ended, they take no request and release no
/// response.
pub(super) struct Fenced<T> {
    pub(super) inner: T,
    pub(super) fail_stop: FailStop,
}

#[deny(clippy::missing_trait_methods)]
impl<A: Acceptor> Acceptor for Fenced<A> {
    fn accept(&self, info: &ConnectionInfo, waker: Waker) -> Box<dyn Connection> {
        let inner = self.inner.accept(info, waker);
        Box::new(Fenced { inner, fail_stop: self.fail_stop.clone() })
    }

    fn refused(&self, peer: SocketAddr, refusal: Refusal) {
        self.inner.refused(peer, refusal);
    }

    fn handshake_failed(&self, peer: SocketAddr, reason: &str) {
        self.inner.handshake_failed(peer, reason);
    }

    fn handshake_timed_out(&self, peer: SocketAddr, reason: &str) {
        self.inner.handshake_timed_out(peer, reason);
    }

    fn full(&self) {
        self.inner.full();
    }

    fn failed(&self, error: &io::Error) {
        self.inner.failed(error);
    }
}

#[deny(clippy::missing_trait_methods)]
impl Connection for Fenced<Box<dyn Connection>> {
    fn ready_for_frame(&self) -> bool {
        !self.fail_stop.has_ended() && self.inner.ready_for_frame()
    }

    fn frame_bytes_max(&self) -> u32 {
        self.inner.frame_bytes_max()
    }

    fn frame(&mut self, frame: Bytes, now: Instant) {
        self.inner.frame(frame, now);
    }

    fn slow_disk(&self, head: &[u8]) -> Option<usize> {
        self.inner.slow_disk(head)
    }

    fn begin_burst(&mut self) {
        self.inner.begin_burst();
    }

    fn poll(&mut self, now: Instant) {
        if !self.fail_stop.has_ended() {
            self.inner.poll(now);
        }
    }

    fn take_response(&mut self, parts: &mut VecDeque<Part>) -> bool {
        let before = parts.len();
        let is_taken = self.inner.take_response(parts);
        // Check afterwards: a response that passes was complete before the halt.
        if self.fail_stop.has_ended() {
            parts.truncate(before);
            return false;
        }
        is_taken
    }

    fn has_pending_requests(&self) -> bool {
        self.inner.has_pending_requests()
    }

    fn buffered_bytes(&self) -> usize {
        self.inner.buffered_bytes()
    }

    fn defers_read(&self) -> bool {
        self.inner.defers_read()
    }

    fn deadline(&self) -> Option<Instant> {
        self.inner.deadline()
    }

    fn should_close(&self) -> Option<String> {
        if self.fail_stop.has_ended() {
            Some("the node has stopped".to_owned())
        } else {
            self.inner.should_close()
        }
    }

    fn closed(&mut self, reason: &CloseReason) {
        self.inner.closed(reason);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A connection that always has a response.
    struct Responding;

    impl Connection for Responding {
        fn ready_for_frame(&self) -> bool {
            true
        }

        fn frame(&mut self, _: Bytes, _: Instant) {}

        fn poll(&mut self, _: Instant) {}

        fn take_response(&mut self, parts: &mut VecDeque<Part>) -> bool {
            parts.push_back(Part::Bytes(Bytes::from_static(b"acknowledged")));
            true
        }

        fn deadline(&self) -> Option<Instant> {
            None
        }

        fn should_close(&self) -> Option<String> {
            None
        }

        fn closed(&mut self, _: &CloseReason) {}
    }

    #[test]
    fn a_halt_withholds_the_responses_that_are_ready() {
        let (inner, fail_stop): (Box<dyn Connection>, _) = (Box::new(Responding), FailStop::new());
        let mut connection = Fenced { inner, fail_stop: fail_stop.clone() };
        let mut parts = VecDeque::new();
        assert!(connection.take_response(&mut parts) && connection.ready_for_frame());
        fail_stop.halt("test");
        assert!(!connection.take_response(&mut parts) && !connection.ready_for_frame());
        assert_eq!(parts.len(), 1);
        assert!(connection.should_close().is_some());
    }
}
