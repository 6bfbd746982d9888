//! Accepted connections that the protocol layer has not seen yet. With TLS it sees them after the handshake.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Instant;

use rustls::ServerConfig;
use tokio::net::TcpStream;

use crate::connection::{Acceptor, ConnectionInfo};
use crate::driver::{Driver, Shared};
use crate::limits::Slot;
use crate::metrics::add;
use crate::task::Task;
use crate::tls::{HandshakeError, HandshakeSlots, Session, handshake};
use crate::transport::Transport;
use crate::wake::Waker;

/// An accepted connection before its TLS handshake completes. It already counts against the connection
/// limits.
pub(crate) struct PendingConnection {
    pub(crate) stream: TcpStream,
    pub(crate) waker: Waker,
    pub(crate) info: ConnectionInfo,
    pub(crate) shared: Arc<Shared>,
    pub(crate) slot: Slot,
    pub(crate) acceptor: Arc<dyn Acceptor>,
}

impl PendingConnection {
    /// Performs the handshake, then serves the connection until it closes.
    pub(crate) async fn run(self, config: Arc<ServerConfig>, slots: Arc<HandshakeSlots>) {
        // What the handshake needs is freed when it is done: only the connection itself is kept.
        if let Some(task) = Box::pin(self.establish(config, &slots)).await {
            task.await;
        }
    }

    async fn establish(
        mut self,
        config: Arc<ServerConfig>,
        slots: &HandshakeSlots,
    ) -> Option<Task> {
        match self.handshake(config, slots).await {
            Ok((session, certificate)) => {
                self.info.certificate = certificate.map(Arc::from);
                Some(self.into_task(Some(session)))
            }
            Err(error) => {
                self.failed(&error);
                None
            }
        }
    }

    /// Hands the connection to the protocol layer. Returns the task that serves it on the current runtime.
    pub(crate) fn into_task(self, tls: Option<Box<Session>>) -> Task {
        let Self { stream, waker, mut info, shared, slot, acceptor } = self;
        let connection = acceptor.accept(&info, waker.clone());
        info.certificate = None;
        add(&shared.metrics.accepted, 1);
        let transport = Transport::new(stream, tls, &shared.settings);
        let mut driver = Driver::new(transport, waker, connection, info, shared, slot);
        Task::new(
            move |cx, stopwatch| driver.poll(cx, stopwatch),
            tokio::runtime::Handle::current().id(),
        )
    }

    async fn handshake(
        &mut self,
        config: Arc<ServerConfig>,
        slots: &HandshakeSlots,
    ) -> Result<(Box<Session>, Option<Vec<u8>>), HandshakeError> {
        let mut future = std::pin::pin!(handshake(&mut self.stream, config, slots));
        poll_fn(|cx| {
            self.waker.register(cx.waker());
            if self.shared.stopping.load(Ordering::Acquire) {
                let stopping =
                    io::Error::new(io::ErrorKind::Interrupted, "the server is shutting down");
                return Poll::Ready(Err(stopping.into()));
            }
            future.as_mut().poll(cx)
        })
        .await
    }

    fn failed(self, error: &HandshakeError) {
        add(&self.shared.metrics.handshakes_failed, 1);
        let (peer, listener) = (self.info.peer, &*self.info.listener);
        // A client that just disconnects, as port monitors do, causes no warning.
        let is_tls_error = matches!(error, HandshakeError::Tls(_));
        match is_tls_error.then(|| self.shared.log.allow(Instant::now())).flatten() {
            Some(left_out) => {
                tracing::warn!(%peer, listener, left_out, "TLS handshake failed: {error}")
            }
            None => tracing::debug!(%peer, listener, "TLS handshake failed: {error}"),
        }
        if is_tls_error {
            self.acceptor.handshake_failed(peer, &error.to_string());
        } else if matches!(error, HandshakeError::Socket(cause) if cause.kind() == io::ErrorKind::TimedOut)
        {
            self.acceptor.handshake_timed_out(peer, &error.to_string());
        }
    }
}
