//! Share groups on the leader of a partition (KIP-932): who has which records.
//!
//! A [`SharedPartition`] is made for the first member that fetches, from what the share coordinator has
//! stored. Members take and acknowledge records under its lock; what changes goes to the coordinator after
//! the lock is released, and who acknowledged waits for that. If it cannot be stored, the state in memory
//! is given up and read again.

mod dead_letters;
mod sessions;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytestring::ByteString;
pub use dead_letters::DeadLetterWork;
use ottla_config::{GroupConfig, OffsetReset};
use ottla_coordinator::{
    Acknowledge, Acquire, Acquired, DeadLetters, ShareChange, ShareKey, ShareLimits,
    SharePartition, ShareState, ShareStateAsk, ShareStateCommand,
};
use ottla_metadata::ConfigResource;
use ottla_metadata::features::SHARE_VERSION;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, Offset, Timestamp};
use ottla_protocol::records::{BATCH_HEADER_LEN, BatchHeader};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_replication::Partitions;
use ottla_replication::partition::{Isolation, Partition, Read, ReadOutcome};
use ottla_rpc::{ControllerClient, PeerClient, Sender};
use ottla_runtime::wait::{Promise, WaitList, Waiter, Wakes};
use ottla_runtime::{MetadataCache, Scheduler};
use ottla_storage::{AbortedTxn, LogSlice, StorageError};
use parking_lot::Mutex;
pub(crate) use sessions::{FINAL, INITIAL, Member, ShareSession, ShareSessions};

use crate::coordinator::Coordinators;
use crate::log::LogManager;
use crate::observability::health::HealthIssues;
use crate::observability::metrics::Metrics;

/// What nobody has used for so long is forgotten: the share coordinator has it.
const IDLE_MS: i64 = 600_000;

/// Batches that one look at a partition takes in, at most.
const BATCHES_MAX: usize = 1_000;

/// From this `share.version` on groups have dead-letter topics.
const DEAD_LETTERS_FROM: i16 = 2;

/// The components that the share partition manager depends on.
pub(crate) struct ShareDeps {
    pub(crate) runtime: Arc<dyn Scheduler<Box<DeadLetterWork>>>,
    pub(crate) cache: Arc<MetadataCache>,
    pub(crate) peers: PeerClient<SharePartitionManager>,
    pub(crate) controller: Arc<dyn ControllerClient>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) logs: Arc<LogManager>,
    pub(crate) coordinators: Arc<Coordinators>,
    pub(crate) health: Arc<HealthIssues>,
    pub(crate) metrics: Arc<Metrics>,
}

/// Tracks the partitions that share groups consume on this broker, and the share sessions of their members.
///
/// Lock order: `shared`, then the sessions or one share partition's state, then its partition.
pub(crate) struct SharePartitionManager {
    deps: ShareDeps,
    shared: Mutex<BTreeMap<ShareKey, Arc<SharedPartition>>>,
    sessions: ShareSessions,
}

impl Sender for SharePartitionManager {
    fn peers(&self) -> &PeerClient<Self> {
        &self.deps.peers
    }
}

/// A partition as one share group reads it.
pub(crate) struct SharedPartition {
    key: ShareKey,
    partition: Arc<Partition>,
    epoch: LeaderEpoch,
    state: Mutex<State>,
}

struct State {
    progress: Progress,
    state_epoch: i32,
    waiting: WaitList,
    /// When a member last asked for records.
    used: Monotonic,
}

enum Progress {
    /// The share coordinator was asked.
    Loading,
    /// The group begins here, at an offset that its settings say.
    New,
    Ready(SharePartition),
    /// It has to be read again.
    Failed(ErrorCode),
}

/// What a member got of one partition.
pub(crate) struct Taken {
    /// Whole batches around the records.
    pub(crate) slice: LogSlice,
    pub(crate) acquired: Vec<Acquired>,
}

/// What a member wants of one partition.
pub(crate) struct Wanted<'a> {
    pub(crate) member: &'a ByteString,
    pub(crate) acquire: Acquire,
    pub(crate) bytes_max: u32,
    /// Of its group.
    pub(crate) settings: &'a GroupConfig,
}

/// The settings of a group, as this broker applies them.
pub(crate) fn settings(cache: &MetadataCache, group: &str) -> GroupConfig {
    let image = cache.image();
    let own = image.config(&ConfigResource::group(group)).cloned().unwrap_or_default();
    let mut settings = GroupConfig::new(&own, &cache.config());
    if image.feature(SHARE_VERSION) < DEAD_LETTERS_FROM {
        settings.share_dead_letter_topic.clear();
    }
    settings
}

fn limits(config: &GroupConfig) -> ShareLimits {
    ShareLimits {
        delivery_count: i16::try_from(config.share_delivery_count_limit).unwrap_or(i16::MAX),
        window: config.share_partition_max_record_locks.into(),
        lock_ms: config.share_record_lock_duration_ms.into(),
        dead_letters: !config.share_dead_letter_topic.is_empty(),
    }
}

impl SharePartitionManager {
    pub(crate) fn new(deps: ShareDeps) -> Self {
        Self { deps, shared: Mutex::default(), sessions: ShareSessions::default() }
    }

    pub(crate) fn sessions(&self) -> &ShareSessions {
        &self.sessions
    }

    /// The partition for a group, if somebody reads it.
    pub(crate) fn get(&self, key: &ShareKey) -> Option<Arc<SharedPartition>> {
        self.shared.lock().get(key).cloned()
    }

    /// Forgets a partition that nobody uses or waits for.
    fn remove_idle(&self, shared: Arc<SharedPartition>, now: Monotonic) {
        let mut partitions = self.shared.lock();
        // The map's and the caller's: who has another one goes on with it.
        if shared.is_idle(now) && Arc::strong_count(&shared) == 2 {
            partitions.remove(&shared.key);
        }
    }

    /// Forgets what a group without sessions here has read, unless dead letters are on their way: who comes next
    /// begins with what is stored, which an administrator may have changed.
    fn forget_left(&self, group: &ByteString) {
        let mut partitions = self.shared.lock();
        if self.sessions.has_group(group) {
            return;
        }
        let first = ShareKey { group: group.clone(), topic_id: Uuid::ZERO, partition: 0 };
        let of_group = partitions.range(first..).take_while(|(key, _)| key.group == *group);
        let left = of_group.filter(|(_, shared)| shared.dead_letters().is_empty());
        let left: Vec<ShareKey> = left.map(|(key, _)| key.clone()).collect();
        for key in left {
            partitions.remove(&key);
        }
    }

    fn remove(&self, shared: &Arc<SharedPartition>) {
        let mut partitions = self.shared.lock();
        if partitions.get(&shared.key).is_some_and(|known| Arc::ptr_eq(known, shared)) {
            partitions.remove(&shared.key);
        }
    }
}

impl SharePartitionManager {
    /// The partition for a group. Its state is asked for if nobody has read it yet.
    pub(crate) fn shared(
        &self,
        key: &ShareKey,
        partition: &Arc<Partition>,
    ) -> Arc<SharedPartition> {
        let epoch = partition.leader_epoch();
        let shared = {
            let mut partitions = self.shared.lock();
            let known = partitions.get(key);
            if let Some(known) = known.filter(|known| known.epoch == epoch && !known.has_failed()) {
                return Arc::clone(known);
            }
            let state = State {
                progress: Progress::Loading,
                state_epoch: 0,
                waiting: WaitList::default(),
                used: self.deps.runtime.monotonic(),
            };
            let shared = Arc::new(SharedPartition {
                key: key.clone(),
                partition: Arc::clone(partition),
                epoch,
                state: Mutex::new(state),
            });
            partitions.insert(key.clone(), Arc::clone(&shared));
            shared
        };
        let ask = ShareStateAsk::Read { leader_epoch: epoch.0 };
        let (asked, limits) =
            (Arc::clone(&shared), limits(&settings(&self.deps.cache, &key.group)));
        let command = ShareStateCommand { key: key.clone(), ask };
        let env = Arc::clone(&self.deps.runtime);
        self.deps.coordinators.persister().submit(
            &self.deps.coordinators,
            command,
            move |answer| {
                asked.loaded(&answer, limits);
                if let Some(letters) = DeadLetterWork::left_over(&asked) {
                    env.submit(letters);
                }
            },
        );
        shared
    }

    /// Gives the share coordinator what changed. The promise is kept when that is stored, or cannot be.
    pub(crate) fn persist(
        &self,
        shared: &Arc<SharedPartition>,
        change: ShareChange,
    ) -> Arc<Promise<ErrorCode>> {
        let promise = Promise::new();
        let ask = ShareStateAsk::Write {
            state_epoch: shared.state.lock().state_epoch,
            leader_epoch: shared.epoch.0,
            start_offset: change.start_offset,
            complete_count: change.complete_count,
            batches: change.batches,
        };
        let letters = change.dead_letters;
        let (kept, shared, env) =
            (Arc::clone(&promise), Arc::clone(shared), Arc::clone(&self.deps.runtime));
        let command = ShareStateCommand { key: shared.key.clone(), ask };
        self.deps.coordinators.persister().submit(
            &self.deps.coordinators,
            command,
            move |answer| {
                let error = said_to_members(answer.error);
                if error != ErrorCode::None {
                    shared.fail(error);
                } else if !letters.is_empty() {
                    env.submit(DeadLetterWork::new(&shared, letters));
                }
                kept.complete(error);
            },
        );
        promise
    }

    /// Frees what members have had for too long, and forgets what is led elsewhere. Returns when to be
    /// called again.
    pub(crate) fn tick(&self, now: Now) -> Monotonic {
        let all: Vec<_> = self.shared.lock().values().cloned().collect();
        let mut next = Monotonic::NEVER;
        for shared in all {
            if shared.is_stale() {
                shared.fail(ErrorCode::NotLeaderOrFollower);
                self.remove(&shared);
                continue;
            }
            let (change, deadline) = shared.expire(now);
            if let Some(change) = change {
                drop(self.persist(&shared, change));
            }
            next = next.min(deadline);
            self.remove_idle(shared, now.monotonic);
        }
        next.min(self.deps.coordinators.persister().tick(&self.deps.coordinators))
    }

    /// A session is over: what its member has of these partitions is free.
    pub(crate) fn release_session(&self, member: &Member, session: &ShareSession, now: Now) {
        for (topic_id, partition) in session.partitions.iter().copied() {
            let key = ShareKey { group: member.group.clone(), topic_id, partition };
            let Some(shared) = self.get(&key) else { continue };
            if let Some(change) = shared.with(|state| state.release(&member.id, now.monotonic)) {
                drop(self.persist(&shared, change));
            }
        }
        self.forget_left(&member.group);
    }

    /// A connection is gone, and the sessions with it that it began.
    pub(crate) fn on_connection_closed(&self, of: std::net::SocketAddr, now: Now) {
        for (member, session) in self.sessions.remove_of(of) {
            self.release_session(&member, &session.lock(), now);
        }
    }
}

/// The errors of the share coordinator in the words that members know.
fn said_to_members(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch => {
            ErrorCode::NotLeaderOrFollower
        }
        ErrorCode::NotCoordinator
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::NetworkException => ErrorCode::CoordinatorNotAvailable,
        error => error,
    }
}

impl SharedPartition {
    fn has_failed(&self) -> bool {
        matches!(self.state.lock().progress, Progress::Failed(_))
    }

    /// Whether the partition is led elsewhere, or anew.
    fn is_stale(&self) -> bool {
        !self.partition.is_leader() || self.partition.leader_epoch() != self.epoch
    }

    /// Whether nobody has records of it, nor has asked for some lately.
    fn is_idle(&self, now: Monotonic) -> bool {
        let state = self.state.lock();
        let is_held = match &state.progress {
            Progress::Ready(records) => records.next_deadline().is_some(),
            Progress::Loading => true,
            Progress::New | Progress::Failed(_) => false,
        };
        !is_held && state.used.plus_millis(IDLE_MS) <= now
    }

    fn loaded(&self, answer: &ShareState, limits: ShareLimits) {
        self.turn(|state| {
            state.state_epoch = answer.state_epoch;
            state.progress = match answer.error {
                ErrorCode::None if answer.start_offset < 0 => Progress::New,
                ErrorCode::None => {
                    let start = answer.start_offset;
                    Progress::Ready(SharePartition::new(limits, start, &answer.batches))
                }
                // The group does not read the partition.
                ErrorCode::InvalidRequest => Progress::Failed(ErrorCode::UnknownServerError),
                error => Progress::Failed(said_to_members(error)),
            };
        });
    }

    fn fail(&self, error: ErrorCode) {
        self.turn(|state| state.progress = Progress::Failed(error));
    }

    /// Changes the state and wakes who waits for that.
    fn turn<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let mut wakes = Wakes::default();
        let result = {
            let mut state = self.state.lock();
            let result = change(&mut state);
            state.waiting.take_into(&mut wakes);
            result
        };
        wakes.deliver();
        result
    }

    /// Changes the records' fate, if it is known, and wakes who waits for records.
    fn with(
        &self,
        change: impl FnOnce(&mut SharePartition) -> Option<ShareChange>,
    ) -> Option<ShareChange> {
        self.turn(|state| match &mut state.progress {
            Progress::Ready(records) => change(records),
            _ => None,
        })
    }

    /// What is on its way to the dead-letter topic.
    fn dead_letters(&self) -> Vec<DeadLetters> {
        match &self.state.lock().progress {
            Progress::Ready(records) => records.dead_letters(),
            _ => Vec::new(),
        }
    }

    fn expire(&self, now: Now) -> (Option<ShareChange>, Monotonic) {
        let deadline = match &self.state.lock().progress {
            Progress::Ready(records) => records.next_deadline().unwrap_or(Monotonic::NEVER),
            _ => Monotonic::NEVER,
        };
        if deadline > now.monotonic {
            return (None, deadline);
        }
        let change = self.with(|records| records.expire(now.monotonic));
        (change, now.monotonic)
    }

    /// Applies what a member says of records.
    ///
    /// # Errors
    /// As [`SharePartition::acknowledge`]; why the state is not known.
    pub(crate) fn acknowledge(
        &self,
        member: &ByteString,
        said: &[Acknowledge],
        now: Now,
    ) -> Result<Option<ShareChange>, ErrorCode> {
        self.turn(|state| match &mut state.progress {
            Progress::Ready(records) => records.acknowledge(member, said, now.monotonic),
            Progress::Failed(_) if self.is_stale() => Err(ErrorCode::NotLeaderOrFollower),
            // The acquisition locks are lost. The error must not be retriable: only a fetch reloads the state.
            Progress::Failed(_) | Progress::Loading | Progress::New => {
                Err(ErrorCode::InvalidRecordState)
            }
        })
    }

    /// Takes records for a member. Without any, `waiter` is woken when there may be some.
    ///
    /// # Errors
    /// The partition refuses, or the state could not be read.
    pub(crate) fn take(
        self: &Arc<Self>,
        shares: &SharePartitionManager,
        wanted: &Wanted<'_>,
        now: Now,
        waiter: &Arc<Waiter>,
    ) -> Result<Option<Taken>, ErrorCode> {
        let config = wanted.settings;
        let (taken, given_up) = {
            let mut state = self.state.lock();
            let state = &mut *state;
            state.used = now.monotonic;
            if matches!(state.progress, Progress::New) {
                let start = self.first_offset(shares, config.share_offset_reset, now)?;
                if let Some(start) = start {
                    let records = SharePartition::new(limits(config), start.0, &[]);
                    state.progress = Progress::Ready(records);
                }
            }
            state.waiting.register(waiter);
            self.partition.on_commit(waiter);
            let records = match &mut state.progress {
                Progress::Failed(error) => return Err(*error),
                Progress::Loading | Progress::New => return Ok(None),
                Progress::Ready(records) => records,
            };
            records.set_limits(limits(config));
            let isolation = match config.share_read_committed {
                true => Isolation::Committed,
                false => Isolation::Uncommitted,
            };
            self.take_from(shares, records, wanted, (isolation, now))?
        };
        if let Some(change) = given_up {
            drop(shares.persist(self, change));
        }
        if taken.is_some() {
            shares.deps.runtime.schedule(now.monotonic.plus_millis(limits(config).lock_ms));
        }
        Ok(taken)
    }

    fn take_from(
        &self,
        shares: &SharePartitionManager,
        records: &mut SharePartition,
        wanted: &Wanted<'_>,
        (isolation, now): (Isolation, Now),
    ) -> Result<(Option<Taken>, Option<ShareChange>), ErrorCode> {
        let offsets = self.partition.offsets(None).map_err(|error| ErrorCode::from(&error))?;
        records.log_starts_at(offsets.log_start.0);
        let Some(from) = records.next_offset() else { return Ok((None, None)) };
        let outcome = match self.read(shares, Offset(from), wanted.bytes_max, isolation) {
            // The group was set to an offset that the log has yet to reach.
            Err(ErrorCode::OffsetOutOfRange) => return Ok((None, None)),
            outcome => outcome?,
        };
        let Some(mut slice) = outcome.slice else { return Ok((None, None)) };
        let batches = headers(&slice).map_err(|error| {
            tracing::warn!("failed to read {} for share groups: {error}", self.partition.name);
            ErrorCode::KafkaStorageError
        })?;
        let (aborted, good): (Vec<_>, Vec<_>) =
            batches.iter().partition(|(header, _)| is_aborted(header, &outcome.aborted));
        let range = |header: &BatchHeader| (header.base_offset.0, header.last_offset().0);
        let given_up: Vec<_> = aborted.iter().map(|(header, _)| range(header)).collect();
        let change = records.give_up(&given_up);
        let good: Vec<_> = good.iter().map(|(header, _)| range(header)).collect();
        let acquired = records.acquire(wanted.member, &wanted.acquire, &good, now.monotonic);
        let Some(last) = acquired.last().map(|acquired| acquired.last) else {
            return Ok((None, change));
        };
        // Nothing is sent behind the last batch that was taken from.
        let end = batches.iter().find(|(header, _)| header.last_offset().0 >= last);
        slice.len = end.map_or(slice.len, |(_, end)| *end);
        Ok((Some(Taken { slice, acquired }), change))
    }

    fn read(
        &self,
        shares: &SharePartitionManager,
        offset: Offset,
        bytes_max: u32,
        isolation: Isolation,
    ) -> Result<ReadOutcome, ErrorCode> {
        let read = Read {
            offset,
            leader_epoch: None,
            isolation,
            bytes_max,
            at_least_one_batch: true,
            waits: false,
            leader_only: true,
        };
        let outcome = self.partition.read(&read).map_err(|error| ErrorCode::from(&error))?;
        if let Some(cold) = outcome.cold.clone() {
            shares.deps.logs.load_cold(&self.partition, cold);
        }
        Ok(outcome)
    }

    /// Where a group begins that has not read the partition before; `None`: the disk has to be asked.
    fn first_offset(
        &self,
        shares: &SharePartitionManager,
        reset: OffsetReset,
        now: Now,
    ) -> Result<Option<Offset>, ErrorCode> {
        let since = match reset {
            OffsetReset::ByDuration(millis) => Some(Timestamp(now.wall.0.saturating_sub(millis))),
            OffsetReset::Latest | OffsetReset::Earliest => None,
        };
        let found = self.partition.with_log_of((None, true), |log, offsets| match since {
            Some(since) => {
                let found = log.cached_reader().offset_for_timestamp(since)?;
                Ok(found.map_or(offsets.high_watermark, |found| found.offset))
            }
            None if reset == OffsetReset::Earliest => Ok(offsets.log_start),
            None => Ok(offsets.high_watermark),
        });
        match found {
            Ok(Ok(offset)) => Ok(Some(offset)),
            Ok(Err(StorageError::Cold(cold))) => {
                shares.deps.logs.load_cold(&self.partition, cold);
                Ok(None)
            }
            Ok(Err(error)) => Err(ErrorCode::from(&self.partition.storage_failed(&error))),
            Err(error) => Err(ErrorCode::from(&error)),
        }
    }
}

fn is_aborted(header: &BatchHeader, aborted: &[AbortedTxn]) -> bool {
    header.is_transactional()
        && !header.is_control()
        && aborted.iter().any(|txn| {
            txn.producer_id == header.producer_id
                && (txn.first_offset..=txn.last_offset).contains(&header.base_offset)
        })
}

/// The headers of the whole batches of a slice, and where in it each batch ends.
fn headers(slice: &LogSlice) -> std::io::Result<Vec<(BatchHeader, u32)>> {
    let mut found = Vec::new();
    let mut at = 0;
    let mut bytes = [0; BATCH_HEADER_LEN];
    while found.len() < BATCHES_MAX
        && at + u32::try_from(bytes.len()).unwrap_or(u32::MAX) <= slice.len
    {
        let read = slice.file.read_at(&mut bytes, slice.position + u64::from(at))?;
        let header = BatchHeader::parse(bytes.get(..read).unwrap_or_default())
            .map_err(|error| std::io::Error::other(error.to_string()))?;
        let size = u32::try_from(header.size_in_bytes()).unwrap_or(u32::MAX);
        at = at.saturating_add(size);
        if at > slice.len {
            break;
        }
        found.push((header, at));
    }
    Ok(found)
}
