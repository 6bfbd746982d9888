//! Quorum status that request threads read without the state lock, which is held during writes.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use ottla_locks::{Mutex, MutexGuard};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Offset};
use ottla_raft::{Address, VoterSet};

use super::State;
use super::contacts::Contacts;

/// A summary of [`State`] as of the last release of its lock.
pub(super) struct Status {
    pub(super) is_alone: bool,
    pub(super) is_leading: bool,
    pub(super) has_joined: bool,
    /// The first high watermark of an active leader that this process has learned.
    pub(super) initial_end: Option<Offset>,
    pub(super) committed_end: Offset,
    pub(super) kraft_version: i16,
    pub(super) lost_elections: u32,
    pub(super) timeout_extension: Duration,
    pub(super) leader_id: Option<BrokerId>,
    pub(super) leader_address: Option<(Address, LeaderEpoch)>,
    pub(super) write_failing_since: Option<Monotonic>,
}

/// The lock around [`State`], with a [`Status`] that can be read without taking it.
pub(super) struct StateLock {
    state: Mutex<State>,
    status: Arc<Mutex<Status>>,
    /// Written by network threads, which must not wait for `state`. No lock is taken while it is held.
    contacts: Mutex<Contacts>,
}

/// A guard of [`State`] that updates the [`Status`] when it releases the lock.
pub(super) struct StateGuard<'a> {
    state: MutexGuard<'a, State>,
    status: &'a Mutex<Status>,
}

impl Status {
    fn of(state: &State) -> Self {
        let raft = &state.raft;
        Self {
            is_alone: raft.is_alone(),
            is_leading: raft.active_epoch().is_some(),
            has_joined: raft.high_watermark().is_some_and(|end| state.committed_end() >= end),
            initial_end: raft
                .active_epoch()
                .and(raft.high_watermark())
                .or(state.leader_high_watermark),
            committed_end: state.committed_end(),
            kraft_version: raft.voters().kraft_version(),
            lost_elections: raft.defeats(),
            timeout_extension: raft.timeout_extension(),
            leader_id: raft.leader().0,
            leader_address: raft.leader_address(),
            write_failing_since: state.writes.failing_since(),
        }
    }

    fn update(status: &Mutex<Self>, state: &State) {
        let new = Self::of(state);
        let mut status = status.lock();
        *status = Self { initial_end: status.initial_end.or(new.initial_end), ..new };
    }
}

impl StateLock {
    pub(super) fn new(state: State) -> Self {
        let status = Arc::new(Mutex::new(Status::of(&state)));
        Self { status, state: Mutex::new(state), contacts: Mutex::default() }
    }

    pub(super) fn contacts(&self) -> MutexGuard<'_, Contacts> {
        self.contacts.lock()
    }

    pub(super) fn lock(&self) -> StateGuard<'_> {
        StateGuard { state: self.state.lock(), status: &self.status }
    }

    /// The voters, unless the state is locked.
    pub(super) fn try_voters(&self) -> Option<VoterSet> {
        Some(self.state.try_lock()?.raft.voters().voters().clone())
    }

    pub(super) fn status(&self) -> MutexGuard<'_, Status> {
        self.status.lock()
    }

    /// Returns a function that reads the active controller's address without the state lock.
    pub(super) fn leader_reader(&self) -> impl Fn() -> Option<Address> + Send + Sync + 'static {
        let status = Arc::clone(&self.status);
        move || status.lock().leader_address.as_ref().map(|(address, _)| address.clone())
    }
}

impl StateGuard<'_> {
    /// Releases the lock while `work` runs.
    pub(super) fn unlocked<T>(&mut self, work: impl FnOnce() -> T) -> T {
        Status::update(self.status, &self.state);
        MutexGuard::unlocked(&mut self.state, work)
    }
}

impl Drop for StateGuard<'_> {
    fn drop(&mut self) {
        Status::update(self.status, &self.state);
    }
}

impl Deref for StateGuard<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl DerefMut for StateGuard<'_> {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.state
    }
}
