//! Incremental fetch sessions (KIP-227): the broker caches a client's partitions, so that later requests and
//! responses contain only changes.
//!
//! The cache is bounded by `max.incremental.fetch.session.cache.slots` and by a memory budget. When it is
//! full, a session idle for two minutes (`min.incremental.fetch.session.eviction.ms`) is evicted. Failing that,
//! a follower evicts a consumer's session. Otherwise the client gets session id 0 and keeps sending full requests.
//!
//! Kafka's counterparts are `FetchSession` and `FetchSessionCache`.

mod changes;

pub(crate) use changes::{Outcome, Pending, Reader, Visits};

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytestring::ByteString;
use indexmap::IndexMap;
use ottla_locks::Mutex;
use ottla_protocol::ids::Monotonic;
use ottla_protocol::{ErrorCode, Uuid};
use ottla_replication::Pace;

use self::changes::Changes;

/// The session epoch of a request that uses no session, or closes one.
pub const FINAL_EPOCH: i32 = -1;
/// The session epoch of a request that creates a session.
pub const INITIAL_EPOCH: i32 = 0;

const IDLE_EVICTION: Duration = Duration::from_secs(120);

/// Identifies a partition in Fetch: by topic id from version 13, by topic name before.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct FetchKey {
    /// The topic id; zero if the request uses names.
    pub topic_id: Uuid,
    /// The topic name; empty if the request uses ids.
    pub topic: ByteString,
    /// The partition index.
    pub partition: i32,
}

/// The fetch parameters of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchWant {
    /// The fetch offset.
    pub offset: i64,
    /// The follower's log start offset; -1 for consumers.
    pub log_start: i64,
    /// The maximum bytes to return for the partition.
    pub bytes_max: i32,
    /// The client's current leader epoch; -1 if it sent none.
    pub leader_epoch: i32,
    /// The epoch of the client's last fetched record; -1 if it sent none (KIP-320).
    pub last_fetched_epoch: i32,
}

/// The offsets of a partition that were last sent to the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Told {
    /// The high watermark.
    pub high_watermark: i64,
    /// The log start offset.
    pub log_start: i64,
}

impl Told {
    /// The placeholder used before the first response and after an error. It differs from any real offsets,
    /// so the next response includes the partition.
    pub const NOTHING: Self = Self { high_watermark: -1, log_start: -1 };
}

/// The cached state of one partition in a fetch session.
#[derive(Debug, Clone)]
pub struct SessionPartition {
    /// The topic name, if the request used a topic id that was resolved.
    pub topic: Option<Arc<str>>,
    /// The client's latest fetch parameters.
    pub want: FetchWant,
    /// The offsets last sent to the client.
    pub told: Told,
}

/// One incremental fetch session.
#[derive(Debug)]
pub struct Session {
    /// The epoch that the next request must carry.
    pub next_epoch: i32,
    /// Whether the session's requests identify topics by id.
    pub by_id: bool,
    /// The cached partitions, in no particular order.
    pub partitions: IndexMap<FetchKey, SessionPartition, crate::Hasher>,
    /// Decides whether a follower's responses are delayed to coalesce small batches.
    pub(crate) pace: Pace,
    changes: Changes,
    /// The most partitions that the session has held. It keeps the memory for that many.
    reserved: usize,
    is_follower: bool,
    last_used: Monotonic,
}

impl Session {
    fn new(partitions: Cached, by_id: bool, is_follower: bool, now: Monotonic) -> Self {
        let mut session = Self {
            next_epoch: 1,
            by_id,
            partitions: IndexMap::with_capacity_and_hasher(partitions.len(), <_>::default()),
            pace: Pace::default(),
            changes: Changes::default(),
            reserved: partitions.len(),
            is_follower,
            last_used: now,
        };
        partitions.into_iter().for_each(|(key, partition)| session.update(key, partition));
        session
    }

    /// Accepts an incremental request, unless it has the wrong epoch or identifies topics differently.
    pub(crate) fn advance_epoch(
        &mut self,
        epoch: i32,
        by_id: bool,
        now: Monotonic,
    ) -> Result<(), ErrorCode> {
        if self.next_epoch != epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if self.by_id != by_id {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        // The epoch wraps to 1, because 0 and -1 are reserved.
        self.next_epoch = if epoch == i32::MAX { 1 } else { epoch + 1 };
        self.last_used = now;
        Ok(())
    }

    /// Accounts for added partitions. Returns whether the session holds more than it ever has.
    pub(crate) fn reserve(&mut self) -> bool {
        let has_grown = self.partitions.len() > self.reserved;
        self.reserved = self.reserved.max(self.partitions.len());
        has_grown
    }
}

type Cached = IndexMap<FetchKey, SessionPartition, crate::Hasher>;

/// The broker's fetch session cache.
pub struct FetchSessions {
    slots: usize,
    partitions_max: usize,
    sessions: Mutex<Sessions>,
}

/// A session's place in the cache. Unlike the session, which a parked request may hold, it ends with the eviction.
struct Entry(Arc<Mutex<Session>>);

/// The session that a connection resumed last, which it finds without the cache's lock.
#[derive(Default)]
pub(crate) struct LastSession {
    id: i32,
    entry: Weak<Entry>,
}

#[derive(Default)]
struct Sessions {
    by_id: BTreeMap<i32, Arc<Entry>>,
    /// No session is idle before this time, so a full cache need not be searched for every request.
    idle_at: Monotonic,
}

impl Sessions {
    /// Evicts the least recently used session if it is idle, or else, for a follower, that of a consumer.
    fn evict(&mut self, for_follower: bool, now: Monotonic) -> bool {
        if now >= self.idle_at
            && let Some((last_used, id)) = self.least_recent(|_| true)
        {
            self.idle_at = last_used.plus(IDLE_EVICTION);
            if now >= self.idle_at {
                return self.by_id.remove(&id).is_some();
            }
        }
        if !for_follower {
            return false;
        }
        let consumer = self.least_recent(|session| !session.is_follower);
        consumer.is_some_and(|(_, id)| self.by_id.remove(&id).is_some())
    }

    fn least_recent(&self, is_candidate: impl Fn(&Session) -> bool) -> Option<(Monotonic, i32)> {
        let used = self.by_id.iter().filter_map(|(id, entry)| {
            let session = entry.0.lock();
            is_candidate(&session).then_some((session.last_used, *id))
        });
        used.min()
    }
}

impl FetchSessions {
    /// Creates a cache for at most `slots` sessions; 0 disables sessions.
    #[must_use]
    pub fn new(slots: usize) -> Self {
        Self { slots, partitions_max: usize::MAX, sessions: Mutex::default() }
    }

    /// Limits the total number of partitions in all sessions.
    pub(crate) fn with_partitions_max(self, partitions_max: usize) -> Self {
        Self { partitions_max, ..self }
    }

    /// Evicts sessions until the cache is within its partition limit, and returns whether it is. The caller
    /// must not hold a session's lock.
    pub(crate) fn is_within_limit(&self, for_follower: bool, now: Monotonic) -> bool {
        self.evict_to_fit(&mut self.sessions.lock(), 0, for_follower, now)
    }

    /// Evicts sessions until `more` partitions fit. Returns whether they do.
    fn evict_to_fit(
        &self,
        sessions: &mut Sessions,
        more: usize,
        for_follower: bool,
        now: Monotonic,
    ) -> bool {
        loop {
            let cached: usize = sessions.by_id.values().map(|entry| entry.0.lock().reserved).sum();
            if cached.saturating_add(more) <= self.partitions_max {
                return true;
            }
            if more > self.partitions_max || !sessions.evict(for_follower, now) {
                return false;
            }
        }
    }

    /// Returns the number of sessions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.sessions.lock().by_id.len()
    }

    /// Whether there is no session.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Creates a session for `partitions`, with an id drawn from `random`. Returns `None` if the cache is full. A
    /// follower's session may evict a consumer's (KIP-227).
    pub(crate) fn create(
        &self,
        is_follower: bool,
        partitions: Cached,
        by_id: bool,
        now: Monotonic,
        random: impl Fn() -> u64,
    ) -> Option<(i32, Arc<Mutex<Session>>)> {
        let mut sessions = self.sessions.lock();
        let has_slot = sessions.by_id.len() < self.slots || sessions.evict(is_follower, now);
        if !has_slot || !self.evict_to_fit(&mut sessions, partitions.len(), is_follower, now) {
            return None;
        }
        let id = loop {
            // A session id has 31 bits, so it is never negative. Id 0 means no session.
            let id = (random() >> 33) as i32;
            if id != 0 && !sessions.by_id.contains_key(&id) {
                break id;
            }
        };
        let session = Arc::new(Mutex::new(Session::new(partitions, by_id, is_follower, now)));
        sessions.by_id.insert(id, Arc::new(Entry(Arc::clone(&session))));
        Some((id, session))
    }

    /// Removes a session; an unknown id is ignored.
    pub fn remove(&self, id: i32) {
        self.sessions.lock().by_id.remove(&id);
    }

    /// Returns a cached session.
    pub(crate) fn find(
        &self,
        id: i32,
        last: &mut LastSession,
    ) -> Result<Arc<Mutex<Session>>, ErrorCode> {
        if last.id == id
            && let Some(entry) = last.entry.upgrade()
        {
            return Ok(Arc::clone(&entry.0));
        }
        let sessions = self.sessions.lock();
        let entry = sessions.by_id.get(&id).ok_or(ErrorCode::FetchSessionIdNotFound)?;
        *last = LastSession { id, entry: Arc::downgrade(entry) };
        Ok(Arc::clone(&entry.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resume_session(
        sessions: &FetchSessions,
        id: i32,
        epoch: i32,
        by_id: bool,
        now: Monotonic,
    ) -> Result<(), ErrorCode> {
        sessions.find(id, &mut LastSession::default())?.lock().advance_epoch(epoch, by_id, now)
    }

    fn create(sessions: &FetchSessions, at: u64, id: u64) -> Option<i32> {
        let created = sessions.create(false, IndexMap::default(), true, Monotonic(at), || id << 33);
        created.map(|(id, _)| id)
    }

    #[test]
    fn a_session_rejects_unexpected_epochs() {
        let sessions = FetchSessions::new(2);
        let id = create(&sessions, 0, 7).unwrap();
        assert_eq!(id, 7);
        let resume = |epoch, by_id| resume_session(&sessions, id, epoch, by_id, Monotonic(0));
        assert_eq!(resume(9, true), Err(ErrorCode::InvalidFetchSessionEpoch));
        assert_eq!(resume(1, false), Err(ErrorCode::FetchSessionTopicIdError));
        assert_eq!(resume(1, true), Ok(()));
        assert_eq!(resume(2, true), Ok(()));
        assert_eq!(resume(2, true), Err(ErrorCode::InvalidFetchSessionEpoch));
        sessions.remove(id);
        assert_eq!(resume(3, true), Err(ErrorCode::FetchSessionIdNotFound));
    }

    #[test]
    fn a_connection_does_not_find_a_removed_session_that_a_request_still_holds() {
        let (sessions, mut last) = (FetchSessions::new(2), LastSession::default());
        let ids = [7, 8].map(|id| create(&sessions, 0, id).unwrap());
        let [first, second] = ids.map(|id| sessions.find(id, &mut last).unwrap());
        assert!(!Arc::ptr_eq(&first, &second));
        sessions.remove(8);
        assert_eq!(sessions.find(8, &mut last).err(), Some(ErrorCode::FetchSessionIdNotFound));
    }

    #[test]
    fn all_sessions_together_hold_a_limited_number_of_partitions() {
        let sessions = FetchSessions::new(10).with_partitions_max(5);
        let create = |at, id: u64| {
            let want = FetchWant {
                offset: 0,
                log_start: -1,
                bytes_max: 1,
                leader_epoch: -1,
                last_fetched_epoch: -1,
            };
            let entry = |partition| {
                let key = FetchKey { topic_id: Uuid::ZERO, topic: "t".into(), partition };
                (key, SessionPartition { topic: None, want, told: Told::NOTHING })
            };
            sessions
                .create(false, (0..3).map(entry).collect(), false, Monotonic(at), || id << 33)
                .is_some()
        };
        assert_eq!([create(0, 1), create(1, 2), create(120_000_000, 3)], [true, false, true]);
    }

    #[test]
    fn a_follower_evicts_the_least_recent_consumer_but_no_follower() {
        let sessions = FetchSessions::new(2);
        let follow = |id: u64| {
            sessions.create(true, IndexMap::default(), true, Monotonic(9), || id << 33).is_some()
        };
        let exists = |id| {
            resume_session(&sessions, id, 5, true, Monotonic(9)).err()
                != Some(ErrorCode::FetchSessionIdNotFound)
        };
        assert_eq!([create(&sessions, 0, 2), create(&sessions, 1, 1)], [Some(2), Some(1)]);
        assert!(follow(3));
        assert_eq!([exists(1), exists(2)], [true, false]);
        assert_eq!([follow(4), follow(5)], [true, false]);
        assert_eq!(create(&sessions, 10, 6), None);
    }

    #[test]
    fn a_full_cache_evicts_only_idle_sessions() {
        let sessions = FetchSessions::new(1);
        assert_eq!(create(&sessions, 0, 1), Some(1));
        assert_eq!(create(&sessions, 119_000_000, 2), None);
        assert_eq!(create(&sessions, 120_000_000, 2), Some(2));
        assert_eq!(sessions.len(), 1);
    }
}
