//! Accepting connections, and stopping.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::task::coop::unconstrained;

use crate::budget::MemoryBudget;
use crate::connection::{Acceptor, ConnectionInfo, Refusal};
use crate::driver::{Shared, UNAUTHENTICATED_BYTES};
use crate::limits::{ConnectionLimits, ListenerKey, Registry};
use crate::listener::{BoundListener, Settings};
use crate::log_limit::LogLimit;
use crate::metrics::{NetMetrics, add};
use crate::pending::PendingConnection;
use crate::stalls::StallMonitor;
use crate::tls::HandshakeSlots;
use crate::wake::Waker;

/// Pause after a failure to accept for lack of descriptors or memory: the error would come back
/// at once otherwise.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Most connections of a listener that are kept unanswered before they are closed. Beyond it they are
/// closed at once.
const ENDING_MAX: usize = 1000;
/// After this many connections, a listener lets the other tasks of its thread run.
const ACCEPTS_PER_TURN: usize = 64;
/// How long aborted tasks may take to be dropped.
const ABORT_WAIT: Duration = Duration::from_secs(2);

/// The listeners of a process and their connections. Clones are the same server.
#[derive(Clone, Default)]
pub struct NetServer(Arc<Inner>);

#[derive(Default)]
struct Inner {
    registry: Arc<Registry>,
    accepting: Mutex<Vec<JoinHandle<()>>>,
}

/// One listener's accept loop.
struct Accepting {
    key: ListenerKey,
    sockets: Vec<TcpListener>,
    /// The number of connections whose close is delayed because their IP address exceeds its rate.
    ending: Arc<AtomicUsize>,
    handshake_slots: Arc<HandshakeSlots>,
    shared: Arc<Shared>,
    acceptor: Arc<dyn Acceptor>,
    registry: Arc<Registry>,
    log: LogLimit,
}

impl NetServer {
    /// A server without listeners or limits.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Changes the limits; connections that are open stay.
    pub fn set_limits(&self, limits: ConnectionLimits) {
        self.0.registry.set_limits(limits);
    }

    /// Number of connections of all listeners.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.0.registry.len()
    }

    /// Starts accepting on `listener`, called `name`, on the current tokio runtime. Returns the
    /// counters of the listener.
    ///
    /// # Errors
    /// The socket cannot be registered with the runtime.
    pub fn serve(
        &self,
        name: &str,
        listener: BoundListener,
        (settings, budget): (Settings, MemoryBudget),
        acceptor: Arc<dyn Acceptor>,
    ) -> io::Result<Arc<NetMetrics>> {
        let metrics = Arc::new(NetMetrics::default());
        let sockets =
            listener.into_sockets().map(TcpListener::from_std).collect::<io::Result<_>>()?;
        let mut accepting = self.0.accepting.lock();
        let registry = self.0.registry.clone();
        let number = accepting.len();
        let key = ListenerKey { number, name: name.into(), is_exempt: settings.is_exempt };
        let shared = Shared {
            settings,
            budget,
            unauthenticated_budget: MemoryBudget::new(UNAUTHENTICATED_BYTES),
            metrics: metrics.clone(),
            stopping: registry.stopping.clone(),
            unread: AtomicUsize::new(0),
            log: LogLimit::new(Duration::from_secs(10)),
        };
        let task = Accepting {
            key,
            sockets,
            ending: Arc::default(),
            handshake_slots: Arc::new(HandshakeSlots::new()),
            shared: Arc::new(shared),
            acceptor,
            registry,
            log: LogLimit::new(Duration::from_secs(1)),
        };
        accepting.push(spawn(task.run()));
        Ok(metrics)
    }

    /// Stops at once, from any thread: closes the listeners and aborts the connections, without waiting for
    /// either. [`NetServer::shutdown`] waits until they are gone.
    pub fn abort(&self) {
        let registry = &self.0.registry;
        registry.stopping.store(true, Ordering::Release);
        self.0.accepting.lock().iter().for_each(JoinHandle::abort);
        registry.abort_all();
        // A connection that was just admitted has no abort handle yet; it closes when it sees the flag.
        registry.wake_all();
    }

    /// Stops: no more connections are accepted; those open write the responses that are ready and
    /// close; those that have not done so after `grace` are aborted. Returns how many were.
    pub async fn shutdown(&self, grace: Duration) -> usize {
        let registry = &self.0.registry;
        registry.stopping.store(true, Ordering::Release);
        let accepting = std::mem::take(&mut *self.0.accepting.lock());
        for task in accepting {
            task.abort();
            // An error is the abort itself.
            let _ = task.await;
        }
        registry.wake_all();
        let gone = || registry.until(|| registry.len() == 0);
        if tokio::time::timeout(grace, gone()).await.is_ok() {
            return 0;
        }
        let aborted = registry.abort_all();
        if tokio::time::timeout(ABORT_WAIT, gone()).await.is_err() {
            tracing::warn!("failed to close {} connections", registry.len());
        }
        aborted
    }
}

/// Spawns a task that limits its own turns. A monitored runtime must not do that too: the task would wait for its worker
/// to be idle, also while that worker is blocked.
fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    if StallMonitor::of(&Handle::current()).is_some() {
        tokio::spawn(unconstrained(task))
    } else {
        tokio::spawn(task)
    }
}

/// Moves the task to the end of its worker's queue, from which other workers can steal it.
async fn end_turn() {
    let mut has_yielded = false;
    std::future::poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl Accepting {
    async fn run(self) {
        loop {
            for _ in 0..ACCEPTS_PER_TURN {
                self.accept().await;
            }
            end_turn().await;
        }
    }

    async fn accept(&self) {
        let has_room = || self.registry.has_room(&self.key);
        if !has_room() {
            self.acceptor.full();
            self.registry.until(has_room).await;
        }
        match std::future::poll_fn(|cx| self.poll_accept(cx)).await {
            Ok((stream, peer)) => {
                self.pace().await;
                self.accepted(stream, peer);
            }
            Err(error) => self.failed(&error).await,
        }
    }

    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        self.sockets
            .iter()
            .map(|socket| socket.poll_accept(cx))
            .find(Poll::is_ready)
            .unwrap_or(Poll::Pending)
    }

    /// Waits until a connection that was accepted keeps to `max.connection.creation.rate`.
    async fn pace(&self) {
        while let Err(pause) = self.registry.pace(&self.key, Instant::now()) {
            self.registry.changed_within(pause).await;
        }
    }

    fn accepted(&self, stream: TcpStream, peer: SocketAddr) {
        let waker = Waker::default();
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        let slot = match self.registry.admit(self.key.number, peer.ip(), &waker, Instant::now()) {
            Ok(slot) => slot,
            Err(why) => return self.refuse(stream, peer, why),
        };
        // Fails only if the peer is gone already; the first read says so.
        let local = stream.local_addr().unwrap_or(peer);
        let local = SocketAddr::new(local.ip().to_canonical(), local.port());
        let id = slot.id;
        let listener = self.key.name.clone();
        let info = ConnectionInfo { id, peer, local, listener, certificate: None };
        let (shared, acceptor) = (Arc::clone(&self.shared), Arc::clone(&self.acceptor));
        let pending = PendingConnection { stream, waker, info, shared, slot, acceptor };
        let task = match &self.shared.settings.tls {
            None => spawn(pending.into_task(None)),
            Some(tls) => spawn(pending.run(tls.current(), Arc::clone(&self.handshake_slots))),
        };
        self.registry.set_abort(id, task.abort_handle());
    }

    fn refuse(&self, stream: TcpStream, peer: SocketAddr, why: Refusal) {
        add(&self.shared.metrics.refused, 1);
        tracing::debug!(listener = &*self.key.name, %peer, ?why, "rejected a connection");
        self.acceptor.refused(peer, why);
        let Refusal::TooFast { pause } = why else { return };
        // A client that is closed at once would come again at once.
        if self.ending.fetch_add(1, Ordering::Relaxed) < ENDING_MAX {
            let ending = Arc::clone(&self.ending);
            tokio::spawn(async move {
                tokio::time::sleep(pause).await;
                drop(stream);
                ending.fetch_sub(1, Ordering::Relaxed);
            });
        } else {
            self.ending.fetch_sub(1, Ordering::Relaxed);
        }
    }

    async fn failed(&self, error: &io::Error) {
        add(&self.shared.metrics.accept_errors, 1);
        // The peer went away while it waited: no reason to pause.
        let of_peer = [io::ErrorKind::ConnectionAborted, io::ErrorKind::ConnectionReset];
        // macOS reports such a peer with an empty address, which fails to parse.
        let is_empty_address =
            error.kind() == io::ErrorKind::InvalidInput && error.raw_os_error().is_none();
        if !of_peer.contains(&error.kind()) && !is_empty_address {
            if let Some(left_out) = self.log.allow(Instant::now()) {
                tracing::debug!(
                    listener = &*self.key.name,
                    left_out,
                    "failed to accept a connection: {error}"
                );
            }
            self.acceptor.failed(error);
            tokio::time::sleep(ACCEPT_PAUSE).await;
        }
    }
}
