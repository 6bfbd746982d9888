//! Share sessions (KIP-932): the partitions that each member fetches from this broker. A session ends with
//! the connection that opened it, and is never evicted.
//!
//! Kafka's counterpart is `ShareSessionCache`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytestring::ByteString;
use indexmap::IndexSet;
use ottla_locks::Mutex;
use ottla_protocol::{ErrorCode, Uuid};

/// The session epoch of a request that opens a session.
pub(crate) const INITIAL_EPOCH: i32 = 0;
/// The session epoch of a request that closes a session.
pub(crate) const FINAL_EPOCH: i32 = -1;

/// A member of a share group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Member {
    pub(crate) group: ByteString,
    pub(crate) id: ByteString,
}

/// One member's share session.
#[derive(Debug)]
pub(crate) struct ShareSession {
    /// The topic ids and partition indexes, in the order that the member added them.
    pub(crate) partitions: IndexSet<(Uuid, i32), crate::Hasher>,
    next_epoch: i32,
    /// The position of the partition that the next fetch reads first.
    first: usize,
}

impl ShareSession {
    /// The partitions in the order for the next fetch. Each comes first in turn, so that none starves.
    pub(crate) fn rotate(&mut self) -> impl Iterator<Item = (Uuid, i32)> {
        let start = self.first % self.partitions.len().max(1);
        self.first = start + 1;
        self.partitions.iter().skip(start).chain(self.partitions.iter().take(start)).copied()
    }
}

struct Entry {
    /// The connection that opened the session. It is stored outside `session` so that it can be read under
    /// the map's lock: the lock order forbids locking a session after the map.
    connection: SocketAddr,
    session: Arc<Mutex<ShareSession>>,
}

/// The share sessions of this broker, by member.
#[derive(Default)]
pub(crate) struct ShareSessions {
    open: Mutex<BTreeMap<Member, Entry>>,
    /// For each open connection, the group of the last session that it closed. Locked after `open`.
    closed: Mutex<BTreeMap<SocketAddr, ByteString>>,
}

impl ShareSessions {
    /// Opens a session, replacing the member's existing one.
    ///
    /// # Errors
    /// SHARE_SESSION_LIMIT_REACHED.
    pub(crate) fn begin(
        &self,
        member: Member,
        connection: SocketAddr,
        sessions_max: usize,
    ) -> Result<Arc<Mutex<ShareSession>>, ErrorCode> {
        let mut sessions = self.open.lock();
        if sessions.len() >= sessions_max && !sessions.contains_key(&member) {
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        let session = ShareSession { partitions: IndexSet::default(), next_epoch: 1, first: 0 };
        let session = Arc::new(Mutex::new(session));
        sessions.insert(member, Entry { connection, session: Arc::clone(&session) });
        Ok(session)
    }

    /// Returns the member's session and advances its epoch.
    ///
    /// # Errors
    /// SHARE_SESSION_NOT_FOUND, INVALID_SHARE_SESSION_EPOCH.
    pub(crate) fn resume(
        &self,
        member: &Member,
        epoch: i32,
    ) -> Result<Arc<Mutex<ShareSession>>, ErrorCode> {
        let session = self.open.lock().get(member).map(|entry| Arc::clone(&entry.session));
        let session = session.ok_or(ErrorCode::ShareSessionNotFound)?;
        {
            let mut session = session.lock();
            if session.next_epoch != epoch {
                return Err(ErrorCode::InvalidShareSessionEpoch);
            }
            session.next_epoch = if epoch == i32::MAX { 1 } else { epoch + 1 };
        }
        Ok(session)
    }

    /// Removes and returns the member's session.
    ///
    /// # Errors
    /// SHARE_SESSION_NOT_FOUND.
    pub(crate) fn end(&self, member: &Member) -> Result<Arc<Mutex<ShareSession>>, ErrorCode> {
        let mut open = self.open.lock();
        let entry = open.remove(member).ok_or(ErrorCode::ShareSessionNotFound)?;
        self.closed.lock().insert(entry.connection, member.group.clone());
        Ok(entry.session)
    }

    /// Whether a member of the group has closed its session but not its connection.
    pub(super) fn has_former_member(&self, group: &ByteString) -> bool {
        self.closed.lock().values().any(|closed| closed == group)
    }

    /// Removes and returns the group of the last session that a connection closed.
    pub(super) fn remove_former_member(&self, connection: SocketAddr) -> Option<ByteString> {
        self.closed.lock().remove(&connection)
    }

    /// Whether a member of the group has a session.
    pub(super) fn has_group(&self, group: &ByteString) -> bool {
        let first = Member { group: group.clone(), id: ByteString::new() };
        self.open.lock().range(first..).next().is_some_and(|(member, _)| member.group == *group)
    }

    /// Returns the groups that have a session.
    pub(super) fn groups(&self) -> Vec<ByteString> {
        let mut groups: Vec<_> = self.open.lock().keys().map(|it| it.group.clone()).collect();
        groups.dedup();
        groups
    }

    /// Removes and returns the sessions that a connection opened.
    pub(super) fn remove_by_connection(
        &self,
        connection: SocketAddr,
    ) -> Vec<(Member, Arc<Mutex<ShareSession>>)> {
        let mut sessions = self.open.lock();
        let ended = sessions.extract_if(.., |_, entry| entry.connection == connection);
        ended.map(|(member, entry)| (member, entry.session)).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn closing_a_connection_does_not_wait_for_the_session_of_another() {
        let sessions = ShareSessions::default();
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let member = |id: &str| Member { group: "g".into(), id: id.into() };
        let busy = sessions.begin(member("busy"), address(1), 10).unwrap();
        sessions.begin(member("closed"), address(2), 10).unwrap();
        let (sender, receiver) = std::sync::mpsc::channel();
        let ended = std::thread::scope(|scope| {
            let _fetching = busy.lock();
            scope.spawn(|| sender.send(sessions.remove_by_connection(address(2))));
            receiver.recv_timeout(Duration::from_secs(10))
        });
        let ended: Vec<_> = ended.unwrap().into_iter().map(|(member, _)| member).collect();
        assert_eq!(ended, [member("closed")]);
    }
}
