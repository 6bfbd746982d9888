//! Fetches of what this broker follows: one at a time from each leader, for all partitions that it leads
//! here (`replica.fetch.*`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use ottla_config::keys;
use ottla_metadata::{Image, LeaderRecovery, PartitionImage, TopicImage};
use ottla_protocol::codec::Request;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset, PartitionIndex};
use ottla_protocol::messages::fetch_request::{
    FetchPartition, FetchTopic, ForgottenTopic, ReplicaState,
};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::{FetchRequest, FetchResponse, ListOffsetsRequest};
use ottla_protocol::{ErrorCode, Records, Uuid};
use ottla_rpc::{Sender, TrafficClass};
use ottla_runtime::LogLimit;
use parking_lot::Mutex;

use crate::partition::{Directory, FollowerLog, Partition, PartitionError, Told};
use crate::{
    FetchFound, FetchPlan, FetchWish, Fetcher, FollowerStep, PartitionKey, ReplicaJob,
    ReplicaManager,
};

/// The version of Fetch between brokers from metadata.version 21 on.
const FETCH_VERSION: i16 = 17;

/// The version of ListOffsets that every Kafka 4 speaks.
const LIST_OFFSETS_VERSION: i16 = 9;

/// How soon a partition is looked at again that waits for its disk, in milliseconds.
const SYNCED_AGAIN_MS: i64 = 20;

/// Special timestamps of ListOffsets.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// What this broker follows, by leader.
#[derive(Default)]
pub(crate) struct Fetchers {
    state: Mutex<State>,
    log_limit: LogLimit,
}

#[derive(Default)]
struct State {
    by_leader: BTreeMap<BrokerId, Fetcher>,
    leaders: BTreeMap<PartitionKey, (BrokerId, LeaderEpoch)>,
    /// What was left out because replication is throttled.
    held: BTreeSet<PartitionKey>,
    /// ISR members without a log. Their stalled fetches let the leader shrink the ISR at once.
    unopened: BTreeSet<PartitionKey>,
    /// How many log directories had failed at the last look.
    failed_directories: usize,
}

/// What a leader answered, for [`ReplicaJob::Replicate`].
pub struct Fetched {
    from: BrokerId,
    response: Option<Box<FetchResponse>>,
}

impl State {
    /// Follows a partition no longer.
    fn forget(&mut self, key: PartitionKey) {
        self.held.remove(&key);
        self.unopened.remove(&key);
        let before = self.leaders.remove(&key);
        if let Some(fetcher) = before.and_then(|(leader, _)| self.by_leader.get_mut(&leader)) {
            fetcher.forget(key);
        }
    }

    /// Names every partition in the next fetch, which then says anew whether its directory is stalled.
    fn resend_all(&mut self) {
        for (key, (leader, _)) in &self.leaders {
            if let Some(fetcher) = self.by_leader.get_mut(leader) {
                fetcher.resend(*key);
            }
        }
    }

    /// Fetches a partition again that was left out.
    fn resume(&mut self, key: PartitionKey) {
        let leader = self.leaders.get(&key).map(|(leader, _)| leader);
        if let Some(fetcher) = leader.and_then(|leader| self.by_leader.get_mut(leader)) {
            fetcher.resume(key);
        }
    }
}

impl Fetchers {
    fn log_failure(
        &self,
        partition: &Partition,
        leader: BrokerId,
        cause: &dyn Display,
        now: Monotonic,
    ) {
        if self.log_limit.allows("replication failures", now) {
            tracing::warn!("failed to replicate {} from broker {leader}: {cause}", partition.name);
        }
    }

    /// Leaves out until then what lags behind its leader and is throttled.
    pub(crate) fn hold_back(
        &self,
        leader: BrokerId,
        until: Monotonic,
        is_throttled: impl Fn(PartitionKey) -> bool,
    ) {
        let mut state = self.state.lock();
        let Some(fetcher) = state.by_leader.get_mut(&leader) else { return };
        let held: Vec<_> = fetcher.lagging().filter(|key| is_throttled(*key)).collect();
        held.iter().for_each(|key| fetcher.delay(*key, until));
        state.held.extend(held);
    }

    /// Fetches again what was held back: other rates hold, or none.
    pub(crate) fn resume(&self) {
        let mut state = self.state.lock();
        for key in std::mem::take(&mut state.held) {
            state.resume(key);
        }
    }
}

impl Fetched {
    /// Whose answer it is.
    #[must_use]
    pub fn leader(&self) -> BrokerId {
        self.from
    }

    /// How many bytes of records it brings; `None` if the leader did not answer.
    #[must_use]
    pub fn bytes(&self) -> Option<usize> {
        let topics = self.response.as_ref()?.responses.iter();
        let records = topics.flat_map(|topic| &topic.partitions).map(|part| &part.records);
        Some(records.filter_map(|records| Some(records.as_ref()?.as_bytes()?.len())).sum())
    }
}

impl ReplicaManager {
    /// How many committed records the followed partition lacks that is furthest behind its leader.
    #[must_use]
    pub fn replica_lag(&self) -> i64 {
        self.fetchers.state.lock().by_leader.values().map(Fetcher::max_lag).max().unwrap_or(0)
    }

    /// Follows the partitions of these topics that others lead, and no longer those that this broker leads
    /// itself or lost.
    pub(crate) fn follow_leaders(&self, image: &Image, topics: impl IntoIterator<Item = Uuid>) {
        {
            let mut state = self.fetchers.state.lock();
            for id in topics {
                let first = PartitionKey { topic_id: id, index: PartitionIndex(0) };
                let last = PartitionKey { topic_id: id, index: PartitionIndex(i32::MAX) };
                let known: Vec<_> =
                    state.leaders.range(first..=last).map(|(key, _)| *key).collect();
                let topic = image.topic_by_id(id);
                for key in known {
                    if topic.and_then(|topic| topic.partition(key.index)).is_none() {
                        state.forget(key);
                    }
                }
                for (index, partition) in topic.into_iter().flat_map(TopicImage::partitions) {
                    self.follow_leader(&mut state, PartitionKey { topic_id: id, index }, partition);
                }
            }
        }
        let next = self.fetch_from_leaders(self.runtime.now());
        self.runtime.schedule(next);
    }

    fn follow_leader(&self, state: &mut State, key: PartitionKey, partition: &PartitionImage) {
        let here = self.partitions.get(key.topic_id, key.index.0);
        let is_unopened = here.is_none() && partition.isr.contains(&self.cache.node_id());
        let here = here.filter(|here| here.directory().offline().is_none());
        let leader = partition.leader().filter(|leader| *leader != self.cache.node_id());
        let Some(leader) = leader.filter(|_| here.is_some() || is_unopened) else {
            return state.forget(key);
        };
        let followed = (leader, partition.leader_epoch);
        if state.leaders.get(&key) == Some(&followed)
            && state.unopened.contains(&key) == is_unopened
        {
            // Producers wait for it as soon as it is in sync.
            if partition.isr.contains(&self.cache.node_id()) && state.held.remove(&key) {
                state.resume(key);
            }
            return;
        }
        state.forget(key);
        state.leaders.insert(key, followed);
        state.unopened.extend(is_unopened.then_some(key));
        let empty =
            FollowerLog { end: Offset::ZERO, last_epoch: LeaderEpoch::NONE, start: Offset::ZERO };
        let log = here.map_or(empty, |here| here.follower_log());
        let wish = FetchWish {
            offset: log.end,
            last_epoch: log.last_epoch,
            leader_epoch: partition.leader_epoch,
            log_start: log.start,
        };
        let backoff_ms = self.cache.config().get(keys::REPLICA_FETCH_BACKOFF_MS);
        let backoff = Duration::from_millis(u64::try_from(backoff_ms).unwrap_or(0));
        let fetcher = state.by_leader.entry(leader).or_insert_with(|| Fetcher::new(backoff));
        fetcher.follow(key, wish);
    }

    /// Follows nothing any more that is in a log directory which has failed: as long as it is fetched, its
    /// leader takes it for in sync.
    fn forget_failed(&self, state: &mut State) {
        let is_failed = |directory: &Directory| directory.offline().is_some();
        let failed =
            self.logs.directories().iter().filter(|directory| is_failed(directory)).count();
        if failed == state.failed_directories {
            return;
        }
        state.failed_directories = failed;
        let is_lost = |key: &PartitionKey| {
            let here = self.partitions.get(key.topic_id, key.index.0);
            here.is_none_or(|here| is_failed(&here.directory()))
        };
        let lost: Vec<_> = state.leaders.keys().copied().filter(is_lost).collect();
        lost.into_iter().for_each(|key| state.forget(key));
    }

    /// Sends the fetches that are due. Returns when to be called again.
    pub(crate) fn fetch_from_leaders(&self, now: Now) -> Monotonic {
        let mut plans = Vec::new();
        let mut unsynced = Vec::new();
        let next = {
            let mut state = self.fetchers.state.lock();
            self.forget_failed(&mut state);
            if self.logs.directories().iter().filter(|dir| dir.changed.take_condition()).count() > 0
            {
                state.resend_all();
            }
            for (leader, fetcher) in &mut state.by_leader {
                // A fetch says that this broker has all before it, and with flush.messages=1 that is on the disk.
                fetcher.hold(now.monotonic, now.monotonic.plus_millis(SYNCED_AGAIN_MS), |key| {
                    let here = self.partitions.get(key.topic_id, key.index.0);
                    let here = here.filter(|here| here.is_sync_awaited());
                    here.map(|here| unsynced.push(here)).is_some()
                });
                if let Some(plan) = fetcher.plan(now.monotonic) {
                    plans.push((*leader, plan));
                }
            }
            state.by_leader.values().map(Fetcher::next_deadline).min().unwrap_or(Monotonic::NEVER)
        };
        for partition in unsynced.into_iter().filter(|here| here.request_flush()) {
            self.runtime.submit(ReplicaJob::Flush(partition));
        }
        for (leader, plan) in plans {
            self.fetch_from(leader, &plan);
        }
        next
    }

    fn fetch_from(&self, leader: BrokerId, plan: &FetchPlan) {
        let config = self.cache.config();
        let any_stalled = self.logs.directories().iter().any(|directory| directory.is_stalled())
            || !self.fetchers.state.lock().unopened.is_empty();
        let configured = config.get(keys::REPLICA_FETCH_MAX_BYTES).max(1);
        let bytes_max = |key: PartitionKey| {
            let here = || self.partitions.get(key.topic_id, key.index.0);
            let is_stalled = any_stalled && here().is_none_or(|here| here.directory().is_stalled());
            if is_stalled { crate::STALLED_FETCH_BYTES } else { configured }
        };
        let request = FetchRequest {
            replica_state: ReplicaState {
                replica_id: self.cache.node_id().0,
                replica_epoch: self.cache.epoch(),
                ..ReplicaState::default()
            },
            max_wait_ms: config.get(keys::REPLICA_FETCH_WAIT_MAX_MS),
            min_bytes: config.get(keys::REPLICA_FETCH_MIN_BYTES),
            max_bytes: config.get(keys::REPLICA_FETCH_RESPONSE_MAX_BYTES),
            session_id: plan.session_id,
            session_epoch: plan.session_epoch,
            topics: topics(plan, bytes_max),
            forgotten_topics_data: plan.forgotten.iter().map(forgotten).collect(),
            ..FetchRequest::default()
        };
        self.ask_leader(leader, FETCH_VERSION, &request, move |manager, response| {
            let response = response.map(Box::new);
            manager.runtime.submit(ReplicaJob::Replicate(Fetched { from: leader, response }));
        });
    }

    fn ask_leader<R: Request>(
        &self,
        leader: BrokerId,
        version: i16,
        request: &R,
        then: impl FnOnce(&Self, Option<R::Response>) + Send + 'static,
    ) {
        let timeout = self.cache.config().get(keys::REPLICA_SOCKET_TIMEOUT_MS);
        let timeout = Duration::from_millis(u64::try_from(timeout).unwrap_or(0));
        self.send_to_broker(TrafficClass::Replicas, leader, version, request, timeout, then);
    }

    /// Takes in what a leader answered, and fetches on.
    pub fn replicate(&self, fetched: Fetched) {
        let Fetched { from, response } = fetched;
        let now = self.runtime.now();
        let usable = {
            let mut state = self.fetchers.state.lock();
            let Some(fetcher) = state.by_leader.get_mut(&from) else { return };
            match &response {
                Some(answer) => {
                    let error = ErrorCode::from_code(answer.error_code);
                    let error = error.unwrap_or(ErrorCode::UnknownServerError);
                    fetcher.answered(answer.session_id, error, now.monotonic)
                }
                None => {
                    fetcher.failed(now.monotonic);
                    false
                }
            }
        };
        if let Some(answer) = response.filter(|_| usable) {
            let mut is_checkpoint_stale = false;
            for topic in &answer.responses {
                for data in &topic.partitions {
                    let index = PartitionIndex(data.partition_index);
                    let key = PartitionKey { topic_id: topic.topic_id, index };
                    is_checkpoint_stale |= self.take_in(from, key, data, now);
                }
            }
            if is_checkpoint_stale {
                // Before the next append: recovery would trust unsynced records below the old recovery point.
                self.logs.checkpoint_recovery_points();
            }
            self.throttle_fetches(from, &answer, now.monotonic);
            if let Some(fetcher) = self.fetchers.state.lock().by_leader.get_mut(&from) {
                fetcher.taken_in();
            }
        }
        let next = self.fetch_from_leaders(self.runtime.now());
        self.runtime.schedule(next);
    }

    /// Returns whether the log was truncated below its recovery point.
    fn take_in(&self, from: BrokerId, key: PartitionKey, data: &PartitionData, now: Now) -> bool {
        let Some(partition) = self.partitions.get(key.topic_id, key.index.0) else {
            let backoff = self.cache.config().get(keys::REPLICA_FETCH_BACKOFF_MS);
            if let Some(fetcher) = self.fetchers.state.lock().by_leader.get_mut(&from) {
                fetcher.delay(key, now.monotonic.plus_millis(i64::from(backoff)));
            }
            return false;
        };
        let diverging = &data.diverging_epoch;
        let found = FetchFound {
            error: ErrorCode::from_code(data.error_code).unwrap_or(ErrorCode::UnknownServerError),
            diverging: (diverging.epoch >= 0)
                .then_some((LeaderEpoch(diverging.epoch), Offset(diverging.end_offset))),
            high_watermark: Offset(data.high_watermark),
        };
        let (step, epoch) = {
            let mut state = self.fetchers.state.lock();
            let epoch = state.leaders.get(&key).map(|(_, epoch)| *epoch);
            let fetcher = state.by_leader.get_mut(&from);
            let Some((fetcher, epoch)) = fetcher.zip(epoch) else { return false };
            (fetcher.step(key, &found, now.monotonic), epoch)
        };
        let mut is_checkpoint_stale = false;
        let moved = match step {
            FollowerStep::Nothing => {
                if found.error == ErrorCode::OffsetMovedToTieredStorage {
                    let cause = "the records are in tiered storage, which this broker does not support; reassign the replica";
                    self.fetchers.log_failure(&partition, from, &cause, now.monotonic);
                }
                return false;
            }
            FollowerStep::Append => self.append_followed(&partition, data, epoch, now),
            FollowerStep::Truncate(diverging, end) => {
                let before = partition.follower_log().end;
                let recovery_point = partition.recovery_point();
                let cut = partition.cut_followed((diverging, end), epoch);
                is_checkpoint_stale = partition.recovery_point() < recovery_point;
                cut.inspect(|log| self.tell_lost((key, &partition), before, log))
            }
            FollowerStep::AskOffsets => {
                self.ask_offsets(from, key, &partition, epoch);
                return false;
            }
        };
        self.moved(from, key, &partition, moved);
        is_checkpoint_stale
    }

    fn append_followed(
        &self,
        partition: &Arc<Partition>,
        data: &PartitionData,
        leader_epoch: LeaderEpoch,
        now: Now,
    ) -> Result<FollowerLog, PartitionError> {
        let told = Told {
            leader_epoch,
            high_watermark: Offset(data.high_watermark),
            log_start: Offset(data.log_start_offset),
        };
        let records = data.records.as_ref().and_then(Records::as_bytes).map_or(&[][..], |b| b);
        let (log, flush) = partition.append_followed(records, &told, now)?;
        if flush {
            self.logs.flush(partition);
        }
        Ok(log)
    }

    fn moved(
        &self,
        from: BrokerId,
        key: PartitionKey,
        partition: &Partition,
        moved: Result<FollowerLog, PartitionError>,
    ) {
        // A part of what came may be in the log although the disk is full.
        let log = moved.as_ref().copied().unwrap_or_else(|_| partition.follower_log());
        let mut state = self.fetchers.state.lock();
        let Some(fetcher) = state.by_leader.get_mut(&from) else { return };
        fetcher.moved(key, log.end, log.last_epoch, log.start);
        match moved {
            Ok(_) => {}
            Err(error) => {
                let backoff = self.cache.config().get(keys::REPLICA_FETCH_BACKOFF_MS);
                let now = self.runtime.monotonic();
                fetcher.delay(key, now.plus_millis(i64::from(backoff)));
                if !matches!(error, PartitionError::NotLeader) {
                    self.fetchers.log_failure(partition, from, &error, now);
                }
            }
        }
    }

    /// The leader's log does not have the offset where this one ends: asks where it begins and ends.
    fn ask_offsets(
        &self,
        from: BrokerId,
        key: PartitionKey,
        partition: &Arc<Partition>,
        epoch: LeaderEpoch,
    ) {
        let request = |timestamp| ListOffsetsRequest {
            replica_id: self.cache.node_id().0,
            topics: vec![ListOffsetsTopic {
                name: partition.name.topic.clone(),
                partitions: vec![ListOffsetsPartition {
                    partition_index: key.index.0,
                    current_leader_epoch: epoch.0,
                    timestamp,
                    ..ListOffsetsPartition::default()
                }],
                ..ListOffsetsTopic::default()
            }],
            ..ListOffsetsRequest::default()
        };
        let offset = |answer: Option<ottla_protocol::messages::ListOffsetsResponse>| {
            let answer = answer?;
            let partition = answer.topics.first()?.partitions.first()?;
            (partition.error_code == 0).then_some(Offset(partition.offset))
        };
        // Left out until both are known.
        let later = self.runtime.now().monotonic.plus_millis(self.isr_check_interval_ms());
        if let Some(fetcher) = self.fetchers.state.lock().by_leader.get_mut(&from) {
            fetcher.delay(key, later);
        }
        let partition = Arc::clone(partition);
        let earliest = request(EARLIEST);
        self.ask_leader(from, LIST_OFFSETS_VERSION, &request(LATEST), move |manager, latest| {
            let latest = offset(latest);
            manager.ask_leader(from, LIST_OFFSETS_VERSION, &earliest, move |manager, earliest| {
                let ends = offset(earliest).zip(latest);
                manager.runtime.submit(ReplicaJob::FitReplica(FitReplica {
                    from,
                    key,
                    partition,
                    epoch,
                    ends,
                }));
            });
        });
    }

    /// Begins a log anew where its leader's is.
    pub fn fit_replica(&self, fit: FitReplica) {
        let FitReplica { from, key, partition, epoch, ends } = fit;
        let now = self.runtime.now();
        let Some(ends) = ends else { return };
        let before = partition.follower_log().end;
        let fitted = partition.fit_followed(ends, epoch);
        if let Ok(log) = &fitted {
            self.tell_lost((key, &partition), before, log);
        }
        let mut state = self.fetchers.state.lock();
        let State { by_leader, leaders, .. } = &mut *state;
        let is_current = leaders.get(&key) == Some(&(from, epoch));
        let fetcher = by_leader.get_mut(&from).filter(|_| is_current);
        if let (Some(fetcher), Ok(log)) = (fetcher, &fitted) {
            let (offset, last_epoch, log_start) = (log.end, log.last_epoch, log.start);
            fetcher.follow(key, FetchWish { offset, last_epoch, leader_epoch: epoch, log_start });
        }
        drop(state);
        if let Err(error) = fitted {
            self.fetchers.log_failure(&partition, from, &error, now.monotonic);
        }
        let next = self.fetch_from_leaders(now);
        self.runtime.schedule(next);
    }

    /// Says which offsets a log had and has no more, now that it is as its leader's.
    fn tell_lost(
        &self,
        (key, partition): (PartitionKey, &Partition),
        end: Offset,
        log: &FollowerLog,
    ) {
        if log.end >= end {
            return;
        }
        let image = self.cache.image();
        let topic = image.topic_by_id(key.topic_id);
        let now = topic.and_then(|topic| topic.partition(key.index));
        let (first, last) = (log.end, end.0 - 1);
        // The leader is in that state until another replica is in sync with it.
        if now.is_some_and(|now| now.leader_recovery == LeaderRecovery::Recovering) {
            tracing::error!(
                partition = %partition.name,
                "offsets {first} to {last} are lost: the leader does not have them after an \
                 unclean leader election"
            );
        } else {
            tracing::info!(
                partition = %partition.name,
                "truncated offsets {first} to {last}, which the leader does not have"
            );
        }
    }
}

/// A log that is to be fitted to its leader's, for [`ReplicaJob::FitReplica`].
pub struct FitReplica {
    from: BrokerId,
    key: PartitionKey,
    partition: Arc<Partition>,
    epoch: LeaderEpoch,
    /// Where the leader's log begins and ends, if it said so.
    ends: Option<(Offset, Offset)>,
}

fn topics(plan: &FetchPlan, bytes_max: impl Fn(PartitionKey) -> i32) -> Vec<FetchTopic> {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for (key, wish) in &plan.partitions {
        let partition = FetchPartition {
            partition: key.index.0,
            current_leader_epoch: wish.leader_epoch.0,
            fetch_offset: wish.offset.0,
            last_fetched_epoch: wish.last_epoch.0,
            log_start_offset: wish.log_start.0,
            partition_max_bytes: bytes_max(*key),
            ..FetchPartition::default()
        };
        match topics.last_mut() {
            Some(last) if last.topic_id == key.topic_id => last.partitions.push(partition),
            _ => topics.push(FetchTopic {
                topic_id: key.topic_id,
                partitions: vec![partition],
                ..FetchTopic::default()
            }),
        }
    }
    topics
}

fn forgotten(key: &PartitionKey) -> ForgottenTopic {
    ForgottenTopic {
        topic_id: key.topic_id,
        partitions: vec![key.index.0],
        ..ForgottenTopic::default()
    }
}
