//! HTTP connections of the admin listener and the schema registry, bounded in number, time and memory.
//!
//! At the limit a new connection evicts an old one, so idle or slow clients cannot delay a health check. With
//! [`Limits::queue`], it waits for a slot instead, and evicts only a connection that has stalled.

mod host_check;
mod thread;

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::Router;
use axum::body::HttpBody;
use axum::extract::ConnectInfo;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::{self, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use ottla_net::ListenerTls;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_rustls::TlsAcceptor;

pub(crate) use self::host_check::HostCheck;
pub(crate) use self::thread::ListenerThread;

/// The size limit of a request line and its headers.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// The backoff after `accept` fails, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    connections: usize,
    /// The timeout for a request's headers, counted from the accept or from the previous response.
    pub(crate) head_time: Duration,
    /// The timeout for handling a request, and separately for the client to read the response.
    response_time: Duration,
    /// The memory budget for all unread responses. A single response may exceed it.
    unread_bytes: u64,
    pub(crate) queue: Option<Queue>,
}

/// How a listener serves more clients than it has connections. It keeps at most half of them alive, so the others turn over.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Queue {
    /// How long a connection may stay in one phase while others wait.
    pub(crate) grace: Duration,
    /// The JSON body of the status 503, for a connection that is closed before its response.
    pub(crate) busy: &'static str,
}

impl Limits {
    pub(crate) fn new(connections: usize) -> Self {
        Self {
            connections,
            head_time: Duration::from_secs(10),
            response_time: Duration::from_secs(60),
            unread_bytes: 64 << 20,
            queue: None,
        }
    }
}

/// Serves connections until the future is dropped. Each request has the peer's [`ConnectInfo`] as an extension, and
/// its certificate as an `Arc<CertificateDer>` if it sent one.
pub(crate) async fn serve(
    socket: TcpListener,
    router: Router,
    limits: Limits,
    tls: Option<ListenerTls>,
) {
    let table = Arc::new(Mutex::new(ConnectionTable { limits, open: BTreeMap::new() }));
    // Allow one extra descriptor, because an evicted connection closes only after the new one is accepted.
    let descriptors = Arc::new(Semaphore::new(limits.connections + 1));
    for id in 0..=u64::MAX {
        let descriptor = Arc::clone(&descriptors).acquire_owned().await;
        let Ok((stream, peer)) = socket.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        if let Some(Queue { grace, .. }) = limits.queue {
            await_slot(&table, &descriptors, grace).await;
        }
        let changed = table.lock().admit(id);
        let (slot, router) = (Slot { id, table: Arc::clone(&table), changed }, router.clone());
        let tls = tls.as_ref().map(|tls| TlsAcceptor::from(tls.current()));
        tokio::spawn(async move {
            // Errors are the client's fault: a malformed request or a broken connection.
            let _ = handle_connection(stream, peer, router, tls, &slot).await;
            slot.table.lock().close(id);
            drop(descriptor);
        });
        // Yield, so that the new connection reads its request before a flood of connections can evict it.
        tokio::task::yield_now().await;
    }
}

/// Waits until a connection has ended, or has stalled and is evicted. One that is between two requests stays, because its
/// client may be sending the next, and would get no response.
async fn await_slot(table: &Mutex<ConnectionTable>, descriptors: &Semaphore, grace: Duration) {
    let may_evict = |entry: &Entry| !entry.is_kept_alive || entry.phase != Phase::Waiting;
    let oldest = || {
        let table = table.lock();
        let since = table.open.values().filter(|entry| may_evict(entry)).map(|entry| entry.since);
        (table.open.len() >= table.limits.connections).then(|| since.min()).flatten()
    };
    while let Some(since) = oldest() {
        if since.elapsed() >= grace {
            table.lock().close_oldest(|_, entry| may_evict(entry));
        } else {
            let _ = timeout_at(since + grace, descriptors.acquire()).await;
        }
    }
}

async fn handle_connection(
    stream: TcpStream,
    peer: SocketAddr,
    router: Router,
    tls: Option<TlsAcceptor>,
    slot: &Slot,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let (certificate, mut stream): (_, Box<dyn Stream>) = match tls {
        Some(tls) => {
            let stream = tokio::select! {
                stream = tls.accept(stream) => stream?,
                () = slot.closed() => return Ok(()),
            };
            (
                stream
                    .get_ref()
                    .1
                    .peer_certificates()
                    .and_then(|chain| chain.first().cloned().map(Arc::new)),
                Box::new(stream),
            )
        }
        None => (None, Box::new(stream)),
    };
    let router = TowerToHyperService::new(router);
    // `owes_response` says whether a closed connection gets the status 503 of a queue. That holds before the first
    // request and while a handler runs, unless the 503 would land inside an earlier response that is partly written.
    let (queue, owes_response) = (slot.table.lock().limits.queue, &AtomicBool::new(true));
    let service = service_fn(|mut request: Request<Incoming>| {
        owes_response.store(slot.is_flushed(), Ordering::Relaxed);
        slot.enter(Phase::Handling);
        request.extensions_mut().insert(ConnectInfo(peer));
        if let Some(certificate) = &certificate {
            request.extensions_mut().insert(Arc::clone(certificate));
        }
        let response = router.call(request);
        async move {
            let mut response = response.await;
            owes_response.store(false, Ordering::Relaxed);
            let must_close = queue.is_some() && !slot.try_keep_alive();
            if must_close && let Ok(response) = &mut response {
                response
                    .headers_mut()
                    .insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            let bytes = response.as_ref().map_or(0, |response| response.body().size_hint().lower());
            slot.enter(Phase::Writing { bytes });
            response
        }
    });
    let tracked = TokioIo::new(FlushTracker { stream: &mut stream, slot });
    tokio::select! {
        done = http1::Builder::new().max_buf_size(HEAD_BYTES_MAX).serve_connection(tracked, service) => {
            return done.map_err(io::Error::other);
        }
        () = slot.closed() => {}
    }
    let Some(Queue { busy, .. }) = queue else { return Ok(()) };
    if !owes_response.load(Ordering::Relaxed) {
        return Ok(());
    }
    timeout(ACCEPT_PAUSE, reject(stream, busy)).await?
}

async fn reject(mut stream: Box<dyn Stream>, body: &str) -> io::Result<()> {
    let head =
        "HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\nContent-Type: application/json";
    stream
        .write_all(format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes())
        .await?;
    stream.shutdown().await
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The server waits for the headers of a request.
    Waiting,
    Handling,
    /// The client has yet to read a response.
    Writing {
        bytes: u64,
    },
}

struct Entry {
    phase: Phase,
    since: Instant,
    /// The size of the last response, or 0 once it is written. A pipelined request may start earlier.
    unread_bytes: u64,
    /// Whether a listener with a queue has offered the connection for another request.
    is_kept_alive: bool,
    changed: Arc<Notify>,
}

/// The open connections. Removing an entry closes its connection.
struct ConnectionTable {
    limits: Limits,
    open: BTreeMap<u64, Entry>,
}

impl ConnectionTable {
    fn admit(&mut self, id: u64) -> Arc<Notify> {
        if self.open.len() >= self.limits.connections {
            // Evict idle connections first, unless requests in progress hold more than half of the slots.
            let is_idle = |entry: &Entry| entry.phase == Phase::Waiting;
            let idle = self.open.values().filter(|entry| is_idle(entry)).count();
            let closes_idle = 2 * idle >= self.open.len();
            self.close_oldest(|_, entry| is_idle(entry) == closes_idle);
        }
        let changed = Arc::<Notify>::default();
        self.open.insert(
            id,
            Entry {
                phase: Phase::Waiting,
                since: Instant::now(),
                unread_bytes: 0,
                is_kept_alive: false,
                changed: Arc::clone(&changed),
            },
        );
        changed
    }

    fn enter(&mut self, id: u64, phase: Phase) {
        let Some(entry) = self.open.get_mut(&id) else { return };
        entry.phase = phase;
        entry.since = Instant::now();
        entry.changed.notify_one();
        if let Phase::Writing { bytes } = phase {
            entry.unread_bytes = bytes;
            // Small responses, such as a health check's, are written at once and evict no connection.
            while bytes > HEAD_BYTES_MAX as u64
                && self.open.values().map(|entry| entry.unread_bytes).sum::<u64>()
                    > self.limits.unread_bytes
                && self.close_oldest(|other, entry| other != id && entry.unread_bytes > 0)
            {
            }
        }
    }

    /// Records that the connection has written all its queued output.
    fn flushed(&mut self, id: u64) {
        let Some(entry) = self.open.get_mut(&id) else { return };
        entry.unread_bytes = 0;
        if matches!(entry.phase, Phase::Writing { .. }) {
            self.enter(id, Phase::Waiting);
        }
    }

    fn deadline(&self, id: u64) -> Option<Instant> {
        let entry = self.open.get(&id)?;
        let Limits { head_time, response_time, .. } = self.limits;
        Some(entry.since + if entry.phase == Phase::Waiting { head_time } else { response_time })
    }

    /// Closes the candidate that has been in its phase longest. Returns false if there is no candidate.
    fn close_oldest(&mut self, is_candidate: impl Fn(u64, &Entry) -> bool) -> bool {
        let candidates = self.open.iter().filter(|(id, entry)| is_candidate(**id, entry));
        let oldest = candidates.min_by_key(|(_, entry)| entry.since).map(|(id, _)| *id);
        oldest.map(|id| self.close(id)).is_some()
    }

    fn close(&mut self, id: u64) {
        if let Some(entry) = self.open.remove(&id) {
            entry.changed.notify_one();
        }
    }
}

/// A connection's handle to its entry in the table.
struct Slot {
    id: u64,
    table: Arc<Mutex<ConnectionTable>>,
    changed: Arc<Notify>,
}

impl Slot {
    fn enter(&self, phase: Phase) {
        self.table.lock().enter(self.id, phase);
    }

    fn is_flushed(&self) -> bool {
        self.table.lock().open.get(&self.id).is_none_or(|entry| entry.unread_bytes == 0)
    }

    /// Fails if more than half of the slots are in use.
    fn try_keep_alive(&self) -> bool {
        let mut table = self.table.lock();
        let has_space = 2 * table.open.len() <= table.limits.connections;
        table.open.entry(self.id).and_modify(|entry| entry.is_kept_alive = has_space);
        has_space
    }

    /// Completes when the connection is evicted or misses its deadline.
    async fn closed(&self) {
        let deadline = || self.table.lock().deadline(self.id);
        while let Some(deadline) = deadline()
            && timeout_at(deadline, self.changed.notified()).await.is_ok()
        {}
    }
}

/// A socket wrapper that detects when a response is fully written: hyper flushes once its buffer is empty.
struct FlushTracker<'a> {
    stream: &'a mut Box<dyn Stream>,
    slot: &'a Slot,
}

impl AsyncRead for FlushTracker<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for FlushTracker<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        self.slot.table.lock().flushed(self.slot.id);
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use tokio::io::AsyncReadExt;

    use super::*;

    /// A response size that exceeds the kernel's socket buffers.
    const LARGE: usize = 40 << 20;
    const SHORT: Duration = Duration::from_millis(200);
    const NEVER: Duration = Duration::from_secs(3600);
    const NO_TIMEOUTS: Limits = Limits {
        connections: 4,
        head_time: NEVER,
        response_time: NEVER,
        unread_bytes: u64::MAX,
        queue: None,
    };

    async fn start(limits: Limits) -> SocketAddr {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let router = Router::new()
            .route("/livez", get(async || "alive"))
            .route("/large", get(async || vec![0_u8; LARGE]))
            .route("/slow", get(async || sleep(SHORT / 10).await))
            .route("/stuck", get(std::future::pending::<()>));
        tokio::spawn(serve(socket, router, limits, None));
        address
    }

    async fn send(address: SocketAddr, text: &str) -> TcpStream {
        let mut stream = TcpStream::connect(address).await.unwrap();
        // The server may close before it has read everything.
        let _ = stream.write_all(text.as_bytes()).await;
        stream
    }

    fn request(path: &str) -> String {
        format!("GET {path} HTTP/1.1\r\nConnection: close\r\n\r\n")
    }

    /// Reads until the server closes the connection.
    async fn read_until_closed(mut stream: TcpStream) -> Vec<u8> {
        let mut bytes = Vec::new();
        let read = tokio::time::timeout(Duration::from_secs(30), stream.read_to_end(&mut bytes));
        let _ = read.await.expect("the connection stays open");
        bytes
    }

    #[tokio::test]
    async fn idle_and_stuck_connections_are_evicted_for_a_health_check() {
        for text in [String::new(), "GET /li".to_owned(), request("/stuck")] {
            let address = start(NO_TIMEOUTS).await;
            let mut held = Vec::new();
            for _ in 0..20 {
                held.push(send(address, &text).await);
            }
            assert!(
                read_until_closed(send(address, &request("/livez")).await)
                    .await
                    .ends_with(b"alive")
            );
            for displaced in held.drain(..10) {
                assert_eq!(read_until_closed(displaced).await, b"", "{text}");
            }
        }
    }

    #[tokio::test]
    async fn idle_connections_do_not_displace_a_request_in_progress() {
        let address = start(NO_TIMEOUTS).await;
        let mut reader = send(address, &request("/large")).await;
        reader.read_u8().await.unwrap();
        let mut held = Vec::new();
        for _ in 0..20 {
            held.push(send(address, "").await);
        }
        assert!(read_until_closed(reader).await.len() > LARGE);
    }

    #[tokio::test]
    async fn a_queue_serves_a_burst_of_persistent_connections() {
        let address =
            start(Limits { queue: Some(Queue { grace: NEVER, busy: "{}" }), ..NO_TIMEOUTS }).await;
        let mut held = Vec::new();
        for _ in 0..20 {
            held.push(send(address, "GET /slow HTTP/1.1\r\n\r\n").await);
        }
        for stream in &mut held {
            let mut status = [0; 12];
            timeout(Duration::from_secs(30), stream.read_exact(&mut status))
                .await
                .unwrap()
                .unwrap();
            assert_eq!(&status, b"HTTP/1.1 200");
        }
    }

    #[tokio::test]
    async fn a_queue_responds_to_the_stalled_connections_that_it_evicts() {
        for text in [String::new(), request("/stuck")] {
            let address =
                start(Limits { queue: Some(Queue { grace: SHORT, busy: "{}" }), ..NO_TIMEOUTS })
                    .await;
            let mut held = Vec::new();
            for _ in 0..12 {
                held.push(send(address, &text).await);
            }
            let response = read_until_closed(held.remove(0)).await;
            assert!(response.starts_with(b"HTTP/1.1 503") && response.ends_with(b"{}"), "{text}");
        }
    }

    #[tokio::test]
    async fn a_queue_does_not_evict_a_connection_between_its_requests() {
        let address =
            start(Limits { queue: Some(Queue { grace: SHORT, busy: "{}" }), ..NO_TIMEOUTS }).await;
        let mut kept = send(address, "GET /slow HTTP/1.1\r\n\r\n").await;
        kept.read_u8().await.unwrap();
        let mut held = Vec::new();
        for _ in 0..4 {
            held.push(send(address, "").await);
        }
        read_until_closed(held.remove(0)).await;
        kept.write_all(request("/livez").as_bytes()).await.unwrap();
        assert!(read_until_closed(kept).await.ends_with(b"alive"));
    }

    #[tokio::test]
    async fn headers_are_limited_in_time_and_size() {
        let address = start(Limits { head_time: SHORT, ..NO_TIMEOUTS }).await;
        assert_eq!(read_until_closed(send(address, "GET /livez HTTP/1.1\r\n").await).await, b"");
        let kept_alive = send(address, "GET /livez HTTP/1.1\r\n\r\n").await;
        assert!(read_until_closed(kept_alive).await.ends_with(b"alive"));
        let endless = format!("GET /livez HTTP/1.1\r\nA: {}", "a".repeat(4 * HEAD_BYTES_MAX));
        assert!(
            !read_until_closed(send(start(NO_TIMEOUTS).await, &endless).await)
                .await
                .ends_with(b"alive")
        );
    }

    #[tokio::test]
    async fn slow_readers_are_limited_in_time_and_memory() {
        let address = start(Limits { response_time: SHORT, ..NO_TIMEOUTS }).await;
        let mut slow = send(address, &request("/large")).await;
        slow.read_u8().await.unwrap();
        sleep(2 * SHORT).await;
        assert!(read_until_closed(slow).await.len() < LARGE);

        let address = start(Limits { unread_bytes: LARGE as u64, ..NO_TIMEOUTS }).await;
        let mut slow = send(address, &request("/large")).await;
        slow.read_u8().await.unwrap();
        assert!(read_until_closed(send(address, &request("/large")).await).await.len() > LARGE);
        assert!(read_until_closed(slow).await.len() < LARGE);
    }
}
