//! Tracks broker sessions, like Kafka's `BrokerHeartbeatManager` and `BrokerHeartbeatTracker`.
//! Sessions are not stored in the log: a new active controller gives every broker a full session.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::ids::{BrokerId, Monotonic, Offset};

use crate::image::{BrokerRegistration, Image};

/// The controller's record of one broker's heartbeats.
#[derive(Debug, Clone, Copy)]
struct Session {
    epoch: i64,
    at: Monotonic,
    offset: Offset,
    /// Whether the broker has contacted this controller since the controller became active.
    has_contacted: bool,
    /// Whether the broker's process is known to have exited, which ends the session early.
    has_exited: bool,
    /// The metadata offset that all active brokers must reach before this broker may shut down.
    shutdown_offset: Option<Offset>,
    /// The record that must commit before the last heartbeat gets its response.
    awaited: Offset,
}

/// The session of each registered broker.
#[derive(Debug, Default)]
pub(crate) struct Heartbeats(BTreeMap<BrokerId, Session>);

impl Heartbeats {
    /// Starts a new session at `now` for every registered broker.
    pub(crate) fn restart(&mut self, image: &Image, now: Monotonic) {
        self.0.clear();
        for broker in image.brokers() {
            self.touch(broker.id, broker.epoch, now, Offset::NONE);
            if let Some(session) = self.0.get_mut(&broker.id) {
                session.has_contacted = false;
            }
        }
    }

    pub(crate) fn touch(&mut self, id: BrokerId, epoch: i64, at: Monotonic, offset: Offset) {
        let known = self.0.get(&id).filter(|session| session.epoch == epoch);
        let shutdown_offset = known.and_then(|session| session.shutdown_offset);
        // Never shorten the broker's session. `at` is the time at which the request arrived, and
        // the session may have been extended while the request waited in the queue.
        let at = known.map_or(at, |session| session.at.max(at));
        self.0.insert(
            id,
            Session {
                epoch,
                at,
                offset,
                has_contacted: true,
                has_exited: false,
                shutdown_offset,
                awaited: Offset::NONE,
            },
        );
    }

    /// Ends the session of a broker whose process has exited.
    pub(crate) fn end(&mut self, id: BrokerId, epoch: i64) {
        if let Some(session) = self.0.get_mut(&id).filter(|session| session.epoch == epoch) {
            session.has_exited = true;
        }
    }

    /// Records that the response to the broker's heartbeat waits until `offset` commits.
    pub(crate) fn await_commit(&mut self, id: BrokerId, offset: Offset) {
        if let Some(session) = self.0.get_mut(&id) {
            session.awaited = offset;
        }
    }

    /// Extends sessions by `by`, but not beyond one session timeout from `now`. With a `committed`
    /// offset, this applies only to the brokers that wait for a later record.
    pub(crate) fn extend(&mut self, by: Duration, committed: Option<Offset>, now: Monotonic) {
        let waits = |session: &Session| committed.is_none_or(|offset| session.awaited > offset);
        for session in self.0.values_mut().filter(|session| session.at < now && waits(session)) {
            session.at = session.at.plus(by).min(now);
        }
    }

    /// Whether the broker's session was ended by [`Heartbeats::end`], because its process exited.
    pub(crate) fn has_exited(&self, id: BrokerId) -> bool {
        self.0.get(&id).is_some_and(|session| session.has_exited)
    }

    /// Removes the sessions of unregistered brokers.
    pub(crate) fn prune(&mut self, image: &Image) {
        self.0.retain(|id, _| image.broker(*id).is_some());
    }

    /// Holds a broker's controlled shutdown until the other brokers have the record at `offset`. Only
    /// a handover of leaderships replaces an earlier offset.
    pub(crate) fn hold_shutdown(&mut self, id: BrokerId, offset: Offset, is_handover: bool) {
        if let Some(session) = self.0.get_mut(&id)
            && (is_handover || session.shutdown_offset.is_none())
        {
            session.shutdown_offset = Some(offset);
        }
    }

    /// Whether all other active brokers know the successors of broker `id`. False if the shutdown
    /// began under another controller, until [`Heartbeats::hold_shutdown`] has set an offset.
    /// A broker whose disk `is_blocked` cannot learn them, so it is not awaited.
    pub(crate) fn may_shut_down(
        &self,
        id: BrokerId,
        image: &Image,
        is_blocked: impl Fn(BrokerId) -> bool,
    ) -> bool {
        let Some(shutdown_offset) = self.0.get(&id).and_then(|s| s.shutdown_offset) else {
            return false;
        };
        let mut others = image
            .brokers()
            .filter(|broker| broker.id != id && broker.is_active() && !is_blocked(broker.id));
        others.all(|broker| self.0.get(&broker.id).is_some_and(|s| s.offset >= shutdown_offset))
    }

    /// Whether the broker's session is still valid: it has not timed out, and the broker's process
    /// is not known to have exited.
    pub(crate) fn has_valid_session(
        &self,
        broker: &BrokerRegistration,
        now: Monotonic,
        timeout: Duration,
    ) -> bool {
        now < self.expires_at(broker, timeout)
    }

    fn expires_at(&self, broker: &BrokerRegistration, timeout: Duration) -> Monotonic {
        // The session has another epoch if a new process has registered, but the append of its record failed.
        let session =
            self.0.get(&broker.id).filter(|it| it.epoch == broker.epoch && !it.has_exited);
        session.map_or(Monotonic(0), |session| session.at.plus(timeout))
    }

    /// Whether the broker has contacted this controller since the controller became active.
    pub(crate) fn has_contacted(&self, id: BrokerId) -> bool {
        self.0.get(&id).is_some_and(|session| session.has_contacted)
    }

    /// The unfenced brokers whose sessions have expired.
    pub(crate) fn stale(&self, image: &Image, now: Monotonic, timeout: Duration) -> Vec<BrokerId> {
        let unfenced = image.brokers().filter(|broker| !broker.fenced);
        unfenced
            .filter(|broker| !self.has_valid_session(broker, now, timeout))
            .map(|broker| broker.id)
            .collect()
    }

    /// The earliest time at which the session of an unfenced broker expires.
    pub(crate) fn next_stale(&self, image: &Image, timeout: Duration) -> Monotonic {
        let unfenced = image.brokers().filter(|broker| !broker.fenced);
        unfenced.map(|broker| self.expires_at(broker, timeout)).min().unwrap_or(Monotonic::NEVER)
    }
}
