//! The connections that are open, for people who want to know who their clients are.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use bytestring::ByteString;
use ottla_protocol::ids::{Now, Timestamp};
use parking_lot::Mutex;

use crate::clients::{ConnectionInfo, Software};
use crate::observability::health::printable;

/// Parts of the register, so that connections that come and go seldom wait for each other.
const PARTS: usize = 16;

/// What a connection's task writes down of itself, and others read.
#[derive(Debug, Default)]
pub struct ConnectionStats {
    names: Mutex<Names>,
    received: AtomicU64,
    sent: AtomicU64,
    requests: AtomicU64,
    last: AtomicI64,
    paused_until: AtomicI64,
    error: Mutex<Option<(Timestamp, String)>>,
}

#[derive(Debug, Clone, Default)]
struct Names {
    user: ByteString,
    client_id: ByteString,
}

/// A connection as it is now.
#[derive(Debug, Clone)]
pub struct Client {
    /// Its number.
    pub id: u64,
    /// Where it comes from.
    pub address: SocketAddr,
    /// The listener's name.
    pub listener: Arc<str>,
    /// Who sends the requests, such as `User:ANONYMOUS`.
    pub user: ByteString,
    /// `client.id` of its last request.
    pub client_id: ByteString,
    /// What it calls itself: a library and its version.
    pub software: Software,
    /// When it was accepted.
    pub since: Timestamp,
    /// When its last request came; zero if none has.
    pub last: Timestamp,
    /// Bytes of its requests.
    pub received: u64,
    /// Bytes of their answers.
    pub sent: u64,
    /// How many requests came.
    pub requests: u64,
    /// Until when a quota keeps it waiting; it is in the past if none does.
    pub paused_until: Timestamp,
    /// What it was refused last, and when.
    pub error: Option<(Timestamp, String)>,
}

impl ConnectionStats {
    /// How many requests came so far.
    pub(crate) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    /// A request of so many bytes came.
    pub(crate) fn request(&self, bytes: usize, now: Now) {
        self.received.fetch_add(bytes as u64, Ordering::Relaxed);
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.last.store(now.wall.0, Ordering::Relaxed);
    }

    /// So many bytes are answered.
    pub(crate) fn answer(&self, bytes: u64) {
        self.sent.fetch_add(bytes, Ordering::Relaxed);
    }

    /// A quota keeps it waiting.
    pub(crate) fn pause(&self, until: Timestamp) {
        self.paused_until.store(until.0, Ordering::Relaxed);
    }

    /// Who it is now.
    pub(crate) fn name(&self, user: &ByteString, client_id: &ByteString) {
        *self.names.lock() = Names { user: user.clone(), client_id: client_id.clone() };
    }

    /// It was refused something.
    pub(crate) fn refused(&self, why: &str, now: Now) {
        *self.error.lock() = Some((now.wall, printable(why)));
    }
}

/// The register.
#[derive(Debug, Default)]
pub struct Clients([Mutex<BTreeMap<u64, Open>>; PARTS]);

#[derive(Debug)]
struct Open {
    address: SocketAddr,
    listener: Arc<str>,
    software: Software,
    since: Timestamp,
    trail: Arc<ConnectionStats>,
}

impl Clients {
    /// A connection came.
    pub(crate) fn opened(&self, info: &ConnectionInfo, since: Timestamp) {
        info.trail.name(&info.principal, &ByteString::new());
        let open = Open {
            address: SocketAddr::new(info.peer.ip().to_canonical(), info.peer.port()),
            listener: info.listener.name.as_str().into(),
            software: info.software.clone(),
            since,
            trail: Arc::clone(&info.trail),
        };
        self.part(info.id).lock().insert(info.id, open);
    }

    /// It is gone.
    pub(crate) fn closed(&self, id: u64) {
        self.part(id).lock().remove(&id);
    }

    /// All of them, in the order in which they came.
    #[must_use]
    pub fn all(&self) -> Vec<Client> {
        let mut all = Vec::new();
        for part in &self.0 {
            all.extend(part.lock().iter().map(|(id, open)| open.client(*id)));
        }
        all.sort_unstable_by_key(|client| client.id);
        all
    }

    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.iter().map(|part| part.lock().len()).sum()
    }

    /// Whether nobody is connected.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[allow(clippy::indexing_slicing, reason = "the remainder is below the number of parts")]
    fn part(&self, id: u64) -> &Mutex<BTreeMap<u64, Open>> {
        &self.0[id as usize % PARTS]
    }
}

impl Open {
    fn client(&self, id: u64) -> Client {
        let trail = &self.trail;
        let Names { user, client_id } = trail.names.lock().clone();
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Client {
            id,
            address: self.address,
            listener: Arc::clone(&self.listener),
            user,
            client_id,
            software: self.software.clone(),
            since: self.since,
            last: Timestamp(trail.last.load(Ordering::Relaxed)),
            received: count(&trail.received),
            sent: count(&trail.sent),
            requests: count(&trail.requests),
            paused_until: Timestamp(trail.paused_until.load(Ordering::Relaxed)),
            error: trail.error.lock().clone(),
        }
    }
}
