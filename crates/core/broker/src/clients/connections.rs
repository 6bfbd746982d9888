//! The registry of open connections and their statistics, for operators.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicI64, AtomicU8, AtomicU64, Ordering};

use bytestring::ByteString;
use ottla_locks::Mutex;
use ottla_protocol::ids::{Monotonic, Now, Timestamp};
use ottla_replication::partition::PartitionName;

use super::activity::{ClientActivity, ClientIdentity, ClosedClients, Counts, Window, slot_at};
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
    lowest_correlation_id: AtomicI32,
    last: AtomicI64,
    paused_until: AtomicI64,
    /// The number of consecutive Fetch responses whose records a quota removed.
    pub(crate) throttled_fetches: AtomicU8,
    error: Mutex<Option<(Timestamp, String)>>,
    /// The slot of the last request.
    slot: AtomicU64,
    /// One bit for each hash of a topic that `recent` has for that slot.
    noted_topics: AtomicU64,
    recent: Mutex<Recent>,
}

#[derive(Debug, Default)]
struct Recent {
    window: Window,
    /// The totals that `window` includes, or that count for a console user instead.
    counted: Counts,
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

    /// Returns the lowest correlation id of the requests, allowing for wrap-around; 0 before the first one.
    pub(crate) fn lowest_correlation_id(&self) -> i32 {
        self.lowest_correlation_id.load(Ordering::Relaxed)
    }

    /// Call this before [`Self::record_request`].
    pub(crate) fn record_correlation_id(&self, id: i32) {
        let known = if self.requests() == 0 { id } else { self.lowest_correlation_id() };
        self.lowest_correlation_id
            .store(super::correlation_ids::earliest(known, id), Ordering::Relaxed);
    }

    pub(crate) fn record_request(&self, bytes: usize, now: Now) {
        let slot = slot_at(now.monotonic);
        if slot != self.slot.load(Ordering::Relaxed) {
            let _recent = self.settle();
            self.slot.store(slot, Ordering::Relaxed);
            self.noted_topics.store(0, Ordering::Relaxed);
        }
        self.received.fetch_add(bytes as u64, Ordering::Relaxed);
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.last.store(now.wall.0, Ordering::Relaxed);
    }

    /// Records that the client has produced or consumed records in a topic.
    pub(crate) fn record_topic(&self, name: &PartitionName) {
        let slot = self.slot.load(Ordering::Relaxed);
        // Each slot uses another byte of the random id, so a collision hides a topic for only one slot.
        let bit = 1 << (name.topic_id.0.get(slot as usize % 4).copied().unwrap_or(0) % 64);
        if self.noted_topics.load(Ordering::Relaxed) & bit == 0 {
            self.noted_topics.fetch_or(bit, Ordering::Relaxed);
            self.recent.lock().window.add_topic(slot, &name.topic);
        }
    }

    /// Adds the increase of the totals to the slot of the last request.
    fn settle(&self) -> impl Deref<Target = Recent> {
        let mut recent = self.recent.lock();
        let totals =
            [&self.received, &self.sent, &self.requests].map(|it| it.load(Ordering::Relaxed));
        let mut increase = totals;
        for (increase, counted) in increase.iter_mut().zip(&mut recent.counted) {
            *increase = increase.saturating_sub(*counted);
            *counted += *increase;
        }
        recent.window.add(self.slot.load(Ordering::Relaxed), increase);
        recent
    }

    /// Leaves the traffic of a request that this connection has carried for a console user out of its rates.
    pub(crate) fn exclude(&self, carried: &Self) {
        let counts = carried.settle().counted;
        let mut recent = self.recent.lock();
        recent.counted.iter_mut().zip(counts).for_each(|(counted, count)| *counted += count);
    }

    /// Whether the client has recently produced or consumed records.
    pub(crate) fn has_topics(&self) -> bool {
        self.recent.lock().window.has_topics()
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
pub struct Clients([Mutex<Stripe>; STRIPES]);

#[derive(Debug, Default)]
struct Stripe {
    open: BTreeMap<u64, OpenConnection>,
    closed: ClosedClients,
}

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
        self.stripe(info.id).lock().open.insert(info.id, open);
    }

    /// Removes a closed connection, and keeps its recent traffic.
    pub(crate) fn closed(&self, id: u64, now: Monotonic) {
        let mut stripe = self.stripe(id).lock();
        if let Some(OpenConnection { stats, .. }) = stripe.open.remove(&id) {
            let identity = stats.identity.lock().clone();
            stripe.closed.add(identity, &stats.settle().window, now);
        }
    }

    /// Keeps the traffic of a console user, who has no connection of its own.
    pub(crate) fn add_console_traffic(&self, stats: &ConnectionStats, now: Monotonic) {
        let identity = stats.identity.lock().clone();
        let window = stats.settle().window.clone();
        self.stripe(0).lock().closed.add(identity, &window, now);
    }

    /// Returns the recent traffic of each user and client id that has any, including that of closed connections.
    #[must_use]
    pub fn activity(&self, now: Monotonic) -> Vec<ClientActivity> {
        let mut all: BTreeMap<ClientIdentity, Window> = BTreeMap::new();
        for stripe in &self.0 {
            let stripe = stripe.lock();
            for OpenConnection { stats, .. } in stripe.open.values() {
                let identity = stats.identity.lock().clone();
                all.entry(identity).or_default().merge(&stats.settle().window);
            }
            for (identity, window) in stripe.closed.iter() {
                all.entry(identity.clone()).or_default().merge(window);
            }
        }
        all.into_iter().filter_map(|(identity, window)| window.activity(identity, now)).collect()
    }

    /// Returns a snapshot of every open connection, oldest first.
    #[must_use]
    pub fn all(&self) -> Vec<Client> {
        let mut all = Vec::new();
        for stripe in &self.0 {
            all.extend(stripe.lock().open.iter().map(|(id, open)| open.client(*id)));
        }
        all.sort_unstable_by_key(|client| client.id);
        all
    }

    /// Returns the number of open connections.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.iter().map(|stripe| stripe.lock().open.len()).sum()
    }

    /// Whether no connection is open.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[allow(clippy::indexing_slicing, reason = "the remainder is below the number of parts")]
    fn stripe(&self, id: u64) -> &Mutex<Stripe> {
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
