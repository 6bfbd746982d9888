//! A follower's incremental fetch session with one leader (KIP-227), with one request in flight at a time. A
//! request lists only the partitions that changed, so its cost does not grow with the number of partitions.
//!
//! Kafka's counterparts are `FetchSessionHandler` and `PartitionFetchState`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Offset, PartitionIndex};
use ottla_protocol::{ErrorCode, Uuid};

/// Identifies a partition by topic id and index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionKey {
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partition's index.
    pub index: PartitionIndex,
}

/// A follower's fetch position in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchPosition {
    /// The fetch offset, which is the follower's log end offset.
    pub offset: Offset,
    /// The leader epoch of the follower's last record; [`LeaderEpoch::NONE`] if there is none.
    pub last_epoch: LeaderEpoch,
    /// The current leader epoch, as the follower knows it.
    pub leader_epoch: LeaderEpoch,
    /// The follower's log start offset.
    pub log_start: Offset,
}

/// The contents of the next Fetch request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchPlan {
    /// The fetch session id. With epoch 0, it is the session to close, or 0 if there is none.
    pub session_id: i32,
    /// The session's epoch.
    pub session_epoch: i32,
    /// The partitions that are new to the session or whose position changed.
    pub partitions: Vec<(PartitionKey, FetchPosition)>,
    /// The partitions to remove from the session.
    pub forgotten: Vec<PartitionKey>,
}

/// The leader's response for one partition, without the records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionResponse {
    /// The partition's error code.
    pub error: ErrorCode,
    /// The diverging epoch and its end offset on the leader, if the logs have diverged (KIP-595).
    pub diverging: Option<(LeaderEpoch, Offset)>,
    /// The leader's high watermark.
    pub high_watermark: Offset,
}

/// The action that the caller must take on one partition's fetch response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FollowerStep {
    /// Append the records, adopt the high watermark and log start offset, then call [`Fetcher::moved`].
    Append,
    /// Truncate the log, given the diverging epoch and its end offset; then call [`Fetcher::moved`].
    Truncate(LeaderEpoch, Offset),
    /// The fetch offset is out of range: request the leader's log start and end offsets.
    AskOffsets,
    /// Only adopt the high watermark: the leader has confirmed the log, but cannot read the next batch.
    AdoptHighWatermark,
    /// Do nothing: the response is stale, or the partition is delayed.
    Nothing,
}

/// The placeholder for the leader's high watermark before its first response.
const UNKNOWN: Offset = Offset(i64::MAX);

/// The backoff after a partition's first error; it doubles per error, up to the fetcher's backoff.
const ERROR_BACKOFF: Duration = Duration::from_millis(5);

/// The session epoch that requests a new session.
const NEW_SESSION: i32 = 0;

#[derive(Debug)]
struct PartitionState {
    position: FetchPosition,
    /// The position last sent. A response is stale if `position` has changed since.
    sent: Option<FetchPosition>,
    /// The partition is omitted from fetches until this time.
    until: Monotonic,
    /// The leader's high watermark, or [`UNKNOWN`].
    high_watermark: Offset,
    /// The number of consecutive error responses.
    errors: u32,
    /// The value of `Fetcher::appends` when the partition last received records.
    served: u64,
}

impl PartitionState {
    /// Updates the partition's membership in `lagging`, after its fetch offset or the high watermark changed.
    fn track_lag(&self, key: PartitionKey, lagging: &mut BTreeSet<PartitionKey>) {
        if self.position.offset < self.high_watermark {
            lagging.insert(key);
        } else {
            lagging.remove(&key);
        }
    }
}

/// The fetch state of the partitions that this broker fetches over one connection to their leader.
#[derive(Debug)]
pub struct Fetcher {
    partitions: BTreeMap<PartitionKey, PartitionState>,
    /// The partitions that the next request must list.
    changed: BTreeSet<PartitionKey>,
    forgotten: BTreeSet<PartitionKey>,
    /// The partitions whose offsets in the last response were discarded as stale.
    discarded: BTreeSet<PartitionKey>,
    /// The partitions that are, or may be, below the leader's high watermark.
    lagging: BTreeSet<PartitionKey>,
    /// The number of times that a partition received records.
    appends: u64,
    /// The delayed partitions, ordered by the end of their delay.
    delayed: BTreeSet<(Monotonic, PartitionKey)>,
    session_id: i32,
    session_epoch: i32,
    in_flight: bool,
    next_at: Monotonic,
    backoff: Duration,
}

impl Fetcher {
    /// Creates a fetcher without partitions. After a failure, the next fetch waits for `backoff`.
    #[must_use]
    pub fn new(backoff: Duration) -> Self {
        Self {
            partitions: BTreeMap::new(),
            changed: BTreeSet::new(),
            forgotten: BTreeSet::new(),
            discarded: BTreeSet::new(),
            lagging: BTreeSet::new(),
            appends: 0,
            delayed: BTreeSet::new(),
            session_id: 0,
            session_epoch: NEW_SESSION,
            in_flight: false,
            next_at: Monotonic(0),
            backoff,
        }
    }

    /// Whether the fetcher has no partitions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Adds a partition at the given position, resetting its state if it is already present.
    pub fn follow(&mut self, key: PartitionKey, position: FetchPosition) {
        self.forget(key);
        self.forgotten.remove(&key);
        let (until, high_watermark) = (Monotonic(0), UNKNOWN);
        let state =
            PartitionState { position, sent: None, until, high_watermark, errors: 0, served: 0 };
        state.track_lag(key, &mut self.lagging);
        self.partitions.insert(key, state);
        self.changed.insert(key);
    }

    /// Removes a partition.
    pub fn forget(&mut self, key: PartitionKey) {
        if let Some(state) = self.partitions.remove(&key) {
            self.changed.remove(&key);
            self.lagging.remove(&key);
            self.delayed.remove(&(state.until, key));
            self.remove_from_session(key);
        }
    }

    fn remove_from_session(&mut self, key: PartitionKey) {
        // The leader needs the removal only if a session exists, or if the request in flight may be
        // creating one.
        if self.session_epoch != NEW_SESSION || self.in_flight {
            self.forgotten.insert(key);
        }
    }

    /// Returns the next request, unless one is in flight or the fetcher is backing off or idle.
    pub fn plan(&mut self, now: Monotonic) -> Option<FetchPlan> {
        if !self.may_send(now) {
            return None;
        }
        self.end_delays(now);
        if self.is_idle() {
            return None;
        }
        // The leader does not repeat a high watermark for a partition that stays in the session.
        if !std::mem::take(&mut self.discarded).is_disjoint(&self.changed) {
            self.begin_session();
        }
        let mut partitions = Vec::with_capacity(self.changed.len());
        // Popping keeps the set's allocation for the next response.
        while let Some(key) = self.changed.pop_first() {
            if let Some(state) = self.partitions.get_mut(&key) {
                state.sent = Some(state.position);
                partitions.push((key, state.position));
                // The partition may have been added back before its removal was sent.
                self.forgotten.remove(&key);
            }
        }
        // The leader serves the partitions that are new to a session in the order of the request, so they take turns
        // at the front. A throttled partition is new after each pause.
        partitions
            .sort_by_cached_key(|(key, _)| self.partitions.get(key).map(|state| state.served));
        self.in_flight = true;
        let forgotten = std::iter::from_fn(|| self.forgotten.pop_first()).collect();
        Some(FetchPlan {
            session_id: self.session_id,
            session_epoch: self.session_epoch,
            partitions,
            forgotten,
        })
    }

    /// Delays the partitions that `should_delay` selects until `until`. Only the partitions that the next
    /// [`Fetcher::plan`] would list are considered.
    pub fn hold(
        &mut self,
        now: Monotonic,
        until: Monotonic,
        mut should_delay: impl FnMut(PartitionKey) -> bool,
    ) {
        if !self.may_send(now) {
            return;
        }
        self.end_delays(now);
        let held: Vec<_> = self.changed.iter().copied().filter(|key| should_delay(*key)).collect();
        held.into_iter().for_each(|key| self.delay(key, until));
    }

    /// Whether no request is in flight, and the fetcher is not backing off.
    pub(crate) fn may_send(&self, now: Monotonic) -> bool {
        !self.in_flight && now >= self.next_at
    }

    /// Returns the partitions that the next request must list.
    pub(crate) fn changed(&self) -> impl Iterator<Item = (PartitionKey, FetchPosition)> {
        self.changed.iter().filter_map(|key| Some((*key, self.position(*key)?)))
    }

    /// Lists the partitions whose delay has ended in the next request. Returns whether there were any.
    pub(crate) fn end_delays(&mut self, now: Monotonic) -> bool {
        let delayed = self.delayed.len();
        while let Some(&(until, key)) = self.delayed.first().filter(|(until, _)| *until <= now) {
            self.delayed.remove(&(until, key));
            if self.partitions.contains_key(&key) {
                self.changed.insert(key);
            }
        }
        self.delayed.len() < delayed
    }

    /// Returns when [`Fetcher::plan`] must be called next, unless another event comes first.
    #[must_use]
    pub fn next_deadline(&self) -> Monotonic {
        if self.in_flight {
            return Monotonic::NEVER;
        }
        if !self.is_idle() {
            return self.next_at;
        }
        self.next_delay_end().max(self.next_at)
    }

    /// Returns when the first delayed partition may be fetched again.
    pub(crate) fn next_delay_end(&self) -> Monotonic {
        self.delayed.first().map_or(Monotonic::NEVER, |(until, _)| *until)
    }

    /// Returns the number of partitions.
    pub(crate) fn len(&self) -> usize {
        self.partitions.len()
    }

    /// Whether any partition is not delayed.
    pub(crate) fn has_fetchable(&self) -> bool {
        self.partitions.len() > self.delayed.len()
    }

    /// Whether the next request acknowledges records or adds a partition. Without a session, it lists every
    /// partition, changed or not.
    pub(crate) fn has_changes(&self) -> bool {
        let mut listed = self.changed.iter().filter_map(|key| self.partitions.get(key));
        listed.any(|state| state.sent != Some(state.position))
    }

    /// Returns a partition's fetch position.
    pub(crate) fn position(&self, key: PartitionKey) -> Option<FetchPosition> {
        self.partitions.get(&key).map(|state| state.position)
    }

    /// Whether there is nothing to send: all partitions are delayed, and no removal is pending.
    fn is_idle(&self) -> bool {
        !self.has_fetchable() && self.forgotten.is_empty()
    }

    /// Handles a request without a response: starts a new session after the backoff.
    pub fn failed(&mut self, now: Monotonic) {
        self.next_at = now.plus(self.backoff);
        self.begin_session();
    }

    /// Handles a response's session id and top-level error. Returns whether its partitions must be processed.
    /// If so, fetching pauses until [`Fetcher::on_processed`]: an earlier fetch would get the same records again.
    pub fn on_response(&mut self, session_id: i32, error: ErrorCode, now: Monotonic) -> bool {
        if error != ErrorCode::None {
            let session_only = matches!(
                error,
                ErrorCode::FetchSessionIdNotFound | ErrorCode::InvalidFetchSessionEpoch
            );
            self.begin_session();
            if session_only {
                self.session_id = 0;
            } else {
                self.next_at = now.plus(self.backoff);
            }
            return false;
        }
        self.session_id = session_id;
        if session_id == 0 {
            // The leader created no session, so every request is a full fetch.
            self.begin_session();
            // `begin_session` has cleared this, but the next request must still wait for `on_processed`.
            self.in_flight = true;
            return true;
        }
        self.session_epoch =
            if self.session_epoch == i32::MAX { 1 } else { self.session_epoch + 1 };
        true
    }

    /// Allows the next request, once every partition of the response has been processed.
    pub fn on_processed(&mut self) {
        self.in_flight = false;
    }

    /// Makes the next request a full fetch. It carries the old session id, so that the leader frees that session.
    fn begin_session(&mut self) {
        self.in_flight = false;
        self.session_epoch = NEW_SESSION;
        self.forgotten.clear();
        let waiting: BTreeSet<_> = self.delayed.iter().map(|(_, key)| *key).collect();
        self.changed =
            self.partitions.keys().filter(|key| !waiting.contains(key)).copied().collect();
    }

    /// Decides what to do with the response for one partition.
    pub fn step(
        &mut self,
        key: PartitionKey,
        response: &PartitionResponse,
        now: Monotonic,
    ) -> FollowerStep {
        let state = self.partitions.get_mut(&key);
        let current =
            state.filter(|state| state.sent == Some(state.position) && now >= state.until);
        let Some(state) = current else {
            if response.error == ErrorCode::None {
                self.discarded.insert(key);
            }
            return FollowerStep::Nothing;
        };
        match response.error {
            ErrorCode::None => match response.diverging {
                Some((epoch, end)) => FollowerStep::Truncate(epoch, end),
                None => {
                    state.errors = 0;
                    state.high_watermark = response.high_watermark;
                    state.track_lag(key, &mut self.lagging);
                    FollowerStep::Append
                }
            },
            ErrorCode::OffsetOutOfRange => FollowerStep::AskOffsets,
            // Retry quickly at first: a new leader may learn of its election just after this broker, and
            // producers are waiting. Then back off until the metadata names another leader.
            _ => {
                let backoff =
                    ExponentialBackoff::new(ERROR_BACKOFF, self.backoff).delay(state.errors);
                state.errors += 1;
                self.delay(key, now.plus(backoff));
                let is_confirmed = response.error == ErrorCode::KafkaStorageError
                    && response.high_watermark > Offset::ZERO;
                if is_confirmed { FollowerStep::AdoptHighWatermark } else { FollowerStep::Nothing }
            }
        }
    }

    /// Updates a partition's fetch position after an append or a truncation.
    pub fn moved(
        &mut self,
        key: PartitionKey,
        offset: Offset,
        last_epoch: LeaderEpoch,
        start: Offset,
    ) {
        let Some(state) = self.partitions.get_mut(&key) else { return };
        let position = FetchPosition { offset, last_epoch, log_start: start, ..state.position };
        if offset > state.position.offset {
            self.appends += 1;
            state.served = self.appends;
        }
        if position != state.position {
            state.position = position;
            state.track_lag(key, &mut self.lagging);
            if !self.delayed.contains(&(state.until, key)) {
                self.changed.insert(key);
            }
        }
    }

    /// Reports a partition's log start offset in the next fetch. A response in flight stays valid.
    pub(crate) fn set_log_start(&mut self, key: PartitionKey, log_start: Offset) {
        let Some(state) = self.partitions.get_mut(&key) else { return };
        state.position.log_start = log_start;
        state.sent = state.sent.map(|sent| FetchPosition { log_start, ..sent });
        self.resend(key);
    }

    /// Ends a partition's delay early.
    pub fn resume(&mut self, key: PartitionKey) {
        let Some(state) = self.partitions.get_mut(&key) else { return };
        if self.delayed.remove(&(state.until, key)) {
            state.until = Monotonic(0);
            self.changed.insert(key);
        }
    }

    /// Lists a partition in the next fetch although its position is unchanged, e.g. to send a new size limit.
    pub(crate) fn resend(&mut self, key: PartitionKey) {
        if self.partitions.get(&key).is_some_and(|f| !self.delayed.contains(&(f.until, key))) {
            self.changed.insert(key);
        }
    }

    /// Omits a partition from fetches until `until`.
    pub fn delay(&mut self, key: PartitionKey, until: Monotonic) {
        let Some(state) = self.partitions.get_mut(&key) else { return };
        let was_delayed = self.delayed.remove(&(state.until, key));
        state.until = until;
        self.changed.remove(&key);
        self.delayed.insert((until, key));
        if !was_delayed {
            self.remove_from_session(key);
        }
    }

    /// Returns the partitions that are, or may be, below the leader's high watermark, except delayed ones.
    pub fn lagging(&self) -> impl Iterator<Item = PartitionKey> {
        let lagging = self.lagging.iter().filter_map(|key| self.partitions.get_key_value(key));
        lagging.filter(|(key, f)| !self.delayed.contains(&(f.until, **key))).map(|(key, _)| *key)
    }

    /// Returns the largest lag of a partition behind its leader's high watermark, where that is known.
    #[must_use]
    pub fn max_lag(&self) -> i64 {
        let lagging = self.lagging.iter().filter_map(|key| self.partitions.get(key));
        let reported = lagging.filter(|f| f.high_watermark != UNKNOWN);
        reported.map(|f| f.high_watermark.0 - f.position.offset.0).max().unwrap_or(0).max(0)
    }
}
