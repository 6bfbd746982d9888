//! Incremental fetch sessions (KIP-227): the broker caches a client's partitions, so that later requests and
//! responses contain only changes.
//!
//! The cache is bounded by `max.incremental.fetch.session.cache.slots` and by a memory budget. When it is
//! full, a session idle for two minutes (`min.incremental.fetch.session.eviction.ms`) is evicted; if there is
//! none, the client gets session id 0 and keeps sending full requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytestring::ByteString;
use indexmap::IndexMap;
use ottla_protocol::ids::Monotonic;
use ottla_protocol::{ErrorCode, Uuid};
use parking_lot::Mutex;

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
    /// The cached partitions, in the order that the client added them.
    pub partitions: IndexMap<FetchKey, SessionPartition, crate::Hasher>,
    /// The index in `partitions` at which the next response starts. It follows the partition that used up the
    /// previous response's size limit, so that no partition starves.
    pub start: usize,
    last_used: Monotonic,
}

/// The broker's fetch session cache.
pub struct FetchSessions {
    slots: usize,
    partitions_max: usize,
    sessions: Mutex<BTreeMap<i32, Arc<Mutex<Session>>>>,
}

impl FetchSessions {
    /// Creates a cache for at most `slots` sessions; 0 disables sessions.
    #[must_use]
    pub fn new(slots: usize) -> Self {
        Self { slots, partitions_max: usize::MAX, sessions: Mutex::new(BTreeMap::new()) }
    }

    /// Limits the total number of partitions in all sessions.
    pub(crate) fn with_partitions_max(self, partitions_max: usize) -> Self {
        Self { partitions_max, ..self }
    }

    /// Evicts idle sessions until the cache is within its partition limit, and returns whether it is. The
    /// caller must not hold a session's lock.
    pub(crate) fn is_within_limit(&self, now: Monotonic) -> bool {
        self.make_room(&mut self.sessions.lock(), 0, now)
    }

    /// Evicts idle sessions until `more` partitions fit. Returns whether they do.
    fn make_room(
        &self,
        sessions: &mut BTreeMap<i32, Arc<Mutex<Session>>>,
        more: usize,
        now: Monotonic,
    ) -> bool {
        loop {
            let cached: usize =
                sessions.values().map(|session| session.lock().partitions.len()).sum();
            if cached.saturating_add(more) <= self.partitions_max {
                return true;
            }
            if !evict_idle(sessions, now) {
                return false;
            }
        }
    }

    /// Returns the number of sessions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.sessions.lock().len()
    }

    /// Whether there is no session.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Creates a session for `partitions`, with an id drawn from `random`. Returns `None` if the cache is
    /// full.
    pub fn create(
        &self,
        partitions: IndexMap<FetchKey, SessionPartition, crate::Hasher>,
        by_id: bool,
        now: Monotonic,
        random: impl Fn() -> u64,
    ) -> Option<(i32, Arc<Mutex<Session>>)> {
        let mut sessions = self.sessions.lock();
        if (sessions.len() >= self.slots && !evict_idle(&mut sessions, now))
            || !self.make_room(&mut sessions, partitions.len(), now)
        {
            return None;
        }
        let id = loop {
            let id = (random() >> 33) as i32;
            if id != 0 && !sessions.contains_key(&id) {
                break id;
            }
        };
        let session = Session { next_epoch: 1, by_id, partitions, start: 0, last_used: now };
        let session = Arc::new(Mutex::new(session));
        sessions.insert(id, Arc::clone(&session));
        Some((id, session))
    }

    /// Removes a session; an unknown id is ignored.
    pub fn remove(&self, id: i32) {
        self.sessions.lock().remove(&id);
    }

    /// Returns the session of an incremental request and advances its epoch.
    ///
    /// # Errors
    /// FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH, FETCH_SESSION_TOPIC_ID_ERROR.
    pub fn resume(
        &self,
        id: i32,
        epoch: i32,
        by_id: bool,
        now: Monotonic,
    ) -> Result<Arc<Mutex<Session>>, ErrorCode> {
        let session = self.sessions.lock().get(&id).cloned();
        let session = session.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        {
            let mut session = session.lock();
            if session.next_epoch != epoch {
                return Err(ErrorCode::InvalidFetchSessionEpoch);
            }
            if session.by_id != by_id {
                return Err(ErrorCode::FetchSessionTopicIdError);
            }
            // The epoch wraps to 1, because 0 and -1 are reserved.
            session.next_epoch = if epoch == i32::MAX { 1 } else { epoch + 1 };
            session.last_used = now;
        }
        Ok(session)
    }
}

fn evict_idle(sessions: &mut BTreeMap<i32, Arc<Mutex<Session>>>, now: Monotonic) -> bool {
    let oldest = sessions.iter().map(|(&id, session)| (session.lock().last_used, id)).min();
    let idle = oldest.filter(|(last_used, _)| now.since(*last_used) >= IDLE_EVICTION);
    idle.is_some_and(|(_, id)| sessions.remove(&id).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create(sessions: &FetchSessions, at: u64, id: u64) -> Option<i32> {
        let created = sessions.create(IndexMap::default(), true, Monotonic(at), || id << 33);
        created.map(|(id, _)| id)
    }

    #[test]
    fn a_session_rejects_unexpected_epochs() {
        let sessions = FetchSessions::new(2);
        let id = create(&sessions, 0, 7).unwrap();
        assert_eq!(id, 7);
        let resume = |epoch, by_id| sessions.resume(id, epoch, by_id, Monotonic(0)).map(|_| ());
        assert_eq!(resume(9, true), Err(ErrorCode::InvalidFetchSessionEpoch));
        assert_eq!(resume(1, false), Err(ErrorCode::FetchSessionTopicIdError));
        assert_eq!(resume(1, true), Ok(()));
        assert_eq!(resume(2, true), Ok(()));
        assert_eq!(resume(2, true), Err(ErrorCode::InvalidFetchSessionEpoch));
        sessions.remove(id);
        assert_eq!(resume(3, true), Err(ErrorCode::FetchSessionIdNotFound));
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
                .create((0..3).map(entry).collect(), false, Monotonic(at), || id << 33)
                .is_some()
        };
        assert_eq!([create(0, 1), create(1, 2), create(120_000_000, 3)], [true, false, true]);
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
