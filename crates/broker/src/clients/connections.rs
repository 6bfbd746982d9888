//! The registry of open connections and their statistics, for operators.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU8, AtomicU64, Ordering};

use bytestring::ByteString;
use ottla_locks::Mutex;
use ottla_protocol::ids::{Now, Timestamp};

use crate::clients::{ConnectionInfo, Software};
use crate::observability::health::printable;
use crate::observability::names::shortened;

/// The number of lock stripes, so that connections rarely contend when they open and close.
const STRIPES: usize = 16;

/// The statistics of one connection. The connection's task writes them, and [`Clients`] reads them.
#[derive(Debug, Default)]
pub struct ConnectionStats {
    identity: Mutex<ClientIdentity>,
    received: AtomicU64,
    sent: AtomicU64,
    requests: AtomicU64,
    last: AtomicI64,
    paused_until: AtomicI64,
    /// The number of consecutive Fetch responses whose records a quota removed.
    pub(crate) throttled_fetches: AtomicU8,
    error: Mutex<Option<(Timestamp, String)>>,
}

#[derive(Debug, Clone, Default)]
struct ClientIdentity {
    user: ByteString,
    client_id: ByteString,
}

/// A snapshot of one open connection. A name above 256 bytes is shortened.
#[derive(Debug, Clone)]
pub struct Client {
    /// The connection id.
    pub id: u64,
    /// The client's address.
    pub address: SocketAddr,
    /// The listener's name.
    pub listener: Arc<str>,
    /// The authenticated principal, such as `User:ANONYMOUS`.
    pub user: ByteString,
    /// The `client.id` of the last request.
    pub client_id: ByteString,
    /// The client software name and version.
    pub software: Software,
    /// When the connection was accepted.
    pub since: Timestamp,
    /// When the last request arrived; zero if none has.
    pub last: Timestamp,
    /// The total bytes of requests.
    pub received: u64,
    /// The total bytes of responses.
    pub sent: u64,
    /// The number of requests received.
    pub requests: u64,
    /// When quota throttling ends; in the past if the connection is not throttled.
    pub paused_until: Timestamp,
    /// The time and reason of the last rejected request.
    pub error: Option<(Timestamp, String)>,
}

impl ConnectionStats {
    /// Returns the number of requests received.
    pub(crate) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    pub(crate) fn record_request(&self, bytes: usize, now: Now) {
        self.received.fetch_add(bytes as u64, Ordering::Relaxed);
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.last.store(now.wall.0, Ordering::Relaxed);
    }

    pub(crate) fn record_response(&self, bytes: u64) {
        self.sent.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn record_throttle(&self, until: Timestamp) {
        self.paused_until.store(until.0, Ordering::Relaxed);
    }

    pub(crate) fn set_identity(&self, user: &ByteString, client_id: &ByteString) {
        // A report copies the identities of thousands of connections.
        let short = |name: &ByteString| match shortened(name) {
            Cow::Borrowed(_) => name.clone(),
            Cow::Owned(short) => short.into(),
        };
        let identity = ClientIdentity { user: short(user), client_id: short(client_id) };
        *self.identity.lock() = identity;
    }

    pub(crate) fn record_rejection(&self, reason: &str, now: Now) {
        *self.error.lock() = Some((now.wall, printable(reason)));
    }
}

/// The registry of open connections.
#[derive(Debug, Default)]
pub struct Clients([Mutex<BTreeMap<u64, OpenConnection>>; STRIPES]);

#[derive(Debug)]
struct OpenConnection {
    address: SocketAddr,
    listener: Arc<str>,
    software: Software,
    since: Timestamp,
    stats: Arc<ConnectionStats>,
}

impl Clients {
    /// Registers a new connection.
    pub(crate) fn opened(&self, info: &ConnectionInfo, since: Timestamp) {
        info.trail.set_identity(&info.principal, &ByteString::new());
        let open = OpenConnection {
            address: SocketAddr::new(info.peer.ip().to_canonical(), info.peer.port()),
            listener: info.listener.name.as_str().into(),
            software: info.software.clone(),
            since,
            stats: Arc::clone(&info.trail),
        };
        self.stripe(info.id).lock().insert(info.id, open);
    }

    /// Removes a closed connection.
    pub(crate) fn closed(&self, id: u64) {
        self.stripe(id).lock().remove(&id);
    }

    /// Returns a snapshot of every open connection, oldest first.
    #[must_use]
    pub fn all(&self) -> Vec<Client> {
        let mut all = Vec::new();
        for stripe in &self.0 {
            all.extend(stripe.lock().iter().map(|(id, open)| open.client(*id)));
        }
        all.sort_unstable_by_key(|client| client.id);
        all
    }

    /// Returns the number of open connections.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.iter().map(|stripe| stripe.lock().len()).sum()
    }

    /// Whether no connection is open.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[allow(clippy::indexing_slicing, reason = "the remainder is below the number of parts")]
    fn stripe(&self, id: u64) -> &Mutex<BTreeMap<u64, OpenConnection>> {
        &self.0[id as usize % STRIPES]
    }
}

impl OpenConnection {
    fn client(&self, id: u64) -> Client {
        let stats = &self.stats;
        let ClientIdentity { user, client_id } = stats.identity.lock().clone();
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Client {
            id,
            address: self.address,
            listener: Arc::clone(&self.listener),
            user,
            client_id,
            software: self.software.clone(),
            since: self.since,
            last: Timestamp(stats.last.load(Ordering::Relaxed)),
            received: count(&stats.received),
            sent: count(&stats.sent),
            requests: count(&stats.requests),
            paused_until: Timestamp(stats.paused_until.load(Ordering::Relaxed)),
            error: stats.error.lock().clone(),
        }
    }
}
