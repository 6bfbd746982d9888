//! The follower's fetch loop: one Fetch in flight per leader, for all the partitions followed from it.

mod truncation;

pub use truncation::FitReplica;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

use ottla_config::keys;
use ottla_metadata::{Image, PartitionImage, TopicImage};
use ottla_protocol::codec::Request;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset, PartitionIndex};
use ottla_protocol::messages::fetch_request::{
    FetchPartition, FetchTopic, ForgottenTopic, ReplicaState,
};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::{FetchRequest, FetchResponse};
use ottla_protocol::{ErrorCode, Records, Uuid};
use ottla_rpc::{Sender, TrafficClass};
use ottla_runtime::LogLimit;
use parking_lot::Mutex;

use crate::partition::{FollowerLog, LeaderOffsets, Partition, PartitionError};
use crate::{
    FetchFound, FetchPlan, FetchWish, Fetcher, FollowerStep, PartitionKey, ReplicaJob,
    ReplicaManager,
};

/// The Fetch version that followers send. Brokers use it from `metadata.version` level 21 on.
const FETCH_VERSION: i16 = 17;

/// How long a partition that awaits an fsync is omitted from fetches.
const SYNC_BACKOFF_MS: i64 = 20;

/// The outcome of a follower fetch, which [`ReplicaJob::Replicate`] processes.
pub struct Fetched {
    from: BrokerId,
    response: Option<Box<FetchResponse>>,
}

impl Fetched {
    /// Returns the broker that the fetch was sent to.
    #[must_use]
    pub fn leader(&self) -> BrokerId {
        self.from
    }

    /// Returns the bytes of records in the response; `None` if there was no response.
    #[must_use]
    pub fn bytes(&self) -> Option<usize> {
        let topics = self.response.as_ref()?.responses.iter();
        let records = topics.flat_map(|topic| &topic.partitions).map(|part| &part.records);
        Some(records.filter_map(|records| Some(records.as_ref()?.as_bytes()?.len())).sum())
    }
}

/// The replica fetchers, one per leader.
#[derive(Default)]
pub(crate) struct Fetchers {
    state: Mutex<State>,
    log_limit: LogLimit,
}

#[derive(Default)]
struct State {
    by_leader: BTreeMap<BrokerId, Fetcher>,
    leaders: BTreeMap<PartitionKey, (BrokerId, LeaderEpoch)>,
    /// The partitions that are delayed by the follower quota.
    throttled: BTreeSet<PartitionKey>,
    /// The partitions that list this broker in their ISR but have no open log here. They are fetched with
    /// `STALLED_FETCH_BYTES`, so that the leader shrinks the ISR at once.
    unopened: BTreeSet<PartitionKey>,
    /// The number of offline log directories at the last check.
    failed_directories: usize,
}

impl State {
    fn forget(&mut self, key: PartitionKey) {
        self.throttled.remove(&key);
        self.unopened.remove(&key);
        let before = self.leaders.remove(&key);
        if let Some(fetcher) = before.and_then(|(leader, _)| self.by_leader.get_mut(&leader)) {
            fetcher.forget(key);
        }
    }

    /// Lists every partition in the next fetch, so that the leaders learn whether its disk is full or hung.
    fn resend_all(&mut self) {
        for (key, (leader, _)) in &self.leaders {
            if let Some(fetcher) = self.by_leader.get_mut(leader) {
                fetcher.resend(*key);
            }
        }
    }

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

    /// Omits from fetches to `leader`, until `until`, the lagging partitions that `is_throttled` selects.
    pub(crate) fn throttle(
        &self,
        leader: BrokerId,
        until: Monotonic,
        is_throttled: impl Fn(PartitionKey) -> bool,
    ) {
        let mut state = self.state.lock();
        let Some(fetcher) = state.by_leader.get_mut(&leader) else { return };
        let throttled: Vec<_> = fetcher.lagging().filter(|key| is_throttled(*key)).collect();
        throttled.iter().for_each(|key| fetcher.delay(*key, until));
        state.throttled.extend(throttled);
    }

    /// Resumes all throttled partitions, after a change of the quota.
    pub(crate) fn resume(&self) {
        let mut state = self.state.lock();
        for key in std::mem::take(&mut state.throttled) {
            state.resume(key);
        }
    }
}

impl ReplicaManager {
    /// Returns the largest lag of a local follower behind its leader's high watermark, in offsets.
    #[must_use]
    pub fn replica_lag(&self) -> i64 {
        self.fetchers.state.lock().by_leader.values().map(Fetcher::max_lag).max().unwrap_or(0)
    }

    /// Starts fetching the partitions of `topics` that other brokers lead, and stops fetching those that this
    /// broker now leads or no longer hosts.
    pub(crate) fn follow_leaders(&self, image: &Image, topics: impl IntoIterator<Item = Uuid>) {
        {
            let mut state = self.fetchers.state.lock();
            for id in topics {
                let first = PartitionKey { topic_id: id, index: PartitionIndex(0) };
                let last = PartitionKey { topic_id: id, index: PartitionIndex(i32::MAX) };
                let followed: Vec<_> =
                    state.leaders.range(first..=last).map(|(key, _)| *key).collect();
                let topic = image.topic_by_id(id);
                for key in followed {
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
        let local = self.partitions.get(key.topic_id, key.index.0);
        let is_unopened = local.is_none() && partition.isr.contains(&self.cache.node_id());
        let local = local.filter(|local| local.directory().offline().is_none());
        let leader = partition.leader().filter(|leader| *leader != self.cache.node_id());
        let Some(leader) = leader.filter(|_| local.is_some() || is_unopened) else {
            return state.forget(key);
        };
        let followed = (leader, partition.leader_epoch);
        if state.leaders.get(&key) == Some(&followed)
            && state.unopened.contains(&key) == is_unopened
        {
            // Stop throttling a replica once it is in the ISR, because producers wait for it.
            if partition.isr.contains(&self.cache.node_id()) && state.throttled.remove(&key) {
                state.resume(key);
            }
            return;
        }
        state.forget(key);
        state.leaders.insert(key, followed);
        state.unopened.extend(is_unopened.then_some(key));
        let empty =
            FollowerLog { end: Offset::ZERO, last_epoch: LeaderEpoch::NONE, start: Offset::ZERO };
        let log = local.map_or(empty, |local| local.follower_log());
        let position = FetchWish {
            offset: log.end,
            last_epoch: log.last_epoch,
            leader_epoch: partition.leader_epoch,
            log_start: log.start,
        };
        let backoff = self.cache.duration(keys::REPLICA_FETCH_BACKOFF_MS);
        let fetcher = state.by_leader.entry(leader).or_insert_with(|| Fetcher::new(backoff));
        fetcher.follow(key, position);
    }

    /// Stops fetching the replicas in offline log directories, so that their leaders drop them from the ISR.
    fn forget_offline(&self, state: &mut State) {
        let failed = self.logs.directories().iter().filter(|dir| dir.offline().is_some()).count();
        if failed == state.failed_directories {
            return;
        }
        state.failed_directories = failed;
        let is_lost = |key: &PartitionKey| {
            let local = self.partitions.get(key.topic_id, key.index.0);
            local.is_none_or(|local| local.directory().offline().is_some())
        };
        let lost: Vec<_> = state.leaders.keys().copied().filter(is_lost).collect();
        lost.into_iter().for_each(|key| state.forget(key));
    }

    /// Sends the fetches that are due. Returns the next deadline.
    pub(crate) fn fetch_from_leaders(&self, now: Now) -> Monotonic {
        let mut plans = Vec::new();
        let mut unsynced = Vec::new();
        let next = {
            let mut state = self.fetchers.state.lock();
            self.forget_offline(&mut state);
            if self.logs.directories().iter().filter(|dir| dir.changed.take_condition()).count() > 0
            {
                state.resend_all();
            }
            for (leader, fetcher) in &mut state.by_leader {
                // With `flush.messages=1`, delay unsynced logs: a fetch acknowledges all earlier offsets.
                fetcher.hold(now.monotonic, now.monotonic.plus_millis(SYNC_BACKOFF_MS), |key| {
                    let local = self.partitions.get(key.topic_id, key.index.0);
                    let local = local.filter(|local| local.is_sync_awaited());
                    local.map(|local| unsynced.push(local)).is_some()
                });
                if let Some(plan) = fetcher.plan(now.monotonic) {
                    plans.push((*leader, plan));
                }
            }
            state.by_leader.values().map(Fetcher::next_deadline).min().unwrap_or(Monotonic::NEVER)
        };
        for partition in unsynced.into_iter().filter(|local| local.request_flush()) {
            self.runtime.submit(ReplicaJob::Flush(partition));
        }
        for (leader, plan) in plans {
            self.send_fetch(leader, &plan);
        }
        next
    }

    fn send_fetch(&self, leader: BrokerId, plan: &FetchPlan) {
        let config = self.cache.config();
        let any_stalled = self.logs.directories().iter().any(|directory| directory.is_stalled())
            || !self.fetchers.state.lock().unopened.is_empty();
        let configured = config.get(keys::REPLICA_FETCH_MAX_BYTES).max(1);
        let bytes_max = |key: PartitionKey| {
            let local = || self.partitions.get(key.topic_id, key.index.0);
            let is_stalled =
                any_stalled && local().is_none_or(|local| local.directory().is_stalled());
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
            topics: fetch_topics(plan, bytes_max),
            forgotten_topics_data: plan.forgotten.iter().map(forgotten_topic).collect(),
            ..FetchRequest::default()
        };
        self.send_to_leader(leader, FETCH_VERSION, &request, move |manager, response| {
            let response = response.map(Box::new);
            manager.runtime.submit(ReplicaJob::Replicate(Fetched { from: leader, response }));
        });
    }

    fn send_to_leader<R: Request>(
        &self,
        leader: BrokerId,
        version: i16,
        request: &R,
        then: impl FnOnce(&Self, Option<R::Response>) + Send + 'static,
    ) {
        let timeout = self.cache.duration(keys::REPLICA_SOCKET_TIMEOUT_MS);
        self.send_to_broker(TrafficClass::Replicas, leader, version, request, timeout, then);
    }

    /// Appends or truncates as a fetch response requires, then sends the next fetch.
    pub fn replicate(&self, fetched: Fetched) {
        let Fetched { from, response } = fetched;
        let now = self.runtime.now();
        let usable = {
            let mut state = self.fetchers.state.lock();
            let Some(fetcher) = state.by_leader.get_mut(&from) else { return };
            match &response {
                Some(response) => {
                    let error = ErrorCode::from_code(response.error_code);
                    let error = error.unwrap_or(ErrorCode::UnknownServerError);
                    fetcher.answered(response.session_id, error, now.monotonic)
                }
                None => {
                    fetcher.failed(now.monotonic);
                    false
                }
            }
        };
        if let Some(response) = response.filter(|_| usable) {
            let mut is_checkpoint_stale = false;
            for topic in &response.responses {
                for data in &topic.partitions {
                    let index = PartitionIndex(data.partition_index);
                    let key = PartitionKey { topic_id: topic.topic_id, index };
                    is_checkpoint_stale |= self.process_partition(from, key, data, now);
                }
            }
            if is_checkpoint_stale {
                // Checkpoint the lowered recovery point before the next append. Otherwise crash recovery
                // would trust unsynced records below the old recovery point.
                self.logs.checkpoint_recovery_points();
            }
            self.throttle_fetches(from, &response, now.monotonic);
            if let Some(fetcher) = self.fetchers.state.lock().by_leader.get_mut(&from) {
                fetcher.taken_in();
            }
        }
        let next = self.fetch_from_leaders(self.runtime.now());
        self.runtime.schedule(next);
    }

    /// Processes one partition of a response. Returns whether the log was truncated below its recovery point.
    fn process_partition(
        &self,
        from: BrokerId,
        key: PartitionKey,
        data: &PartitionData,
        now: Now,
    ) -> bool {
        let Some(partition) = self.partitions.get(key.topic_id, key.index.0) else {
            let backoff = self.cache.config().get(keys::REPLICA_FETCH_BACKOFF_MS);
            if let Some(fetcher) = self.fetchers.state.lock().by_leader.get_mut(&from) {
                fetcher.delay(key, now.monotonic.plus_millis(i64::from(backoff)));
            }
            return false;
        };
        let diverging = &data.diverging_epoch;
        let status = FetchFound {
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
            (fetcher.step(key, &status, now.monotonic), epoch)
        };
        let mut is_checkpoint_stale = false;
        let result = match step {
            FollowerStep::Nothing => {
                if status.error == ErrorCode::OffsetMovedToTieredStorage {
                    let cause = "the records are in tiered storage, which this broker does not support; reassign the replica";
                    self.fetchers.log_failure(&partition, from, &cause, now.monotonic);
                }
                return false;
            }
            FollowerStep::Append => self.append_as_follower(&partition, data, epoch, now),
            FollowerStep::Truncate(diverging, end) => {
                let before = partition.follower_log().end;
                let recovery_point = partition.recovery_point();
                let truncated = partition.truncate_diverged(diverging, end, epoch);
                is_checkpoint_stale = partition.recovery_point() < recovery_point;
                truncated.inspect(|log| self.log_truncation(key, &partition, before, log))
            }
            FollowerStep::AskOffsets => {
                self.request_leader_offsets(from, key, &partition, epoch);
                return false;
            }
        };
        self.update_position(from, key, &partition, result);
        is_checkpoint_stale
    }

    fn append_as_follower(
        &self,
        partition: &Arc<Partition>,
        data: &PartitionData,
        leader_epoch: LeaderEpoch,
        now: Now,
    ) -> Result<FollowerLog, PartitionError> {
        let leader = LeaderOffsets {
            leader_epoch,
            high_watermark: Offset(data.high_watermark),
            log_start: Offset(data.log_start_offset),
        };
        let records = data.records.as_ref().and_then(Records::as_bytes).map_or(&[][..], |b| b);
        let (log, flush) = partition.append_as_follower(records, &leader, now)?;
        if flush {
            self.logs.flush(partition);
        }
        Ok(log)
    }

    fn update_position(
        &self,
        from: BrokerId,
        key: PartitionKey,
        partition: &Partition,
        result: Result<FollowerLog, PartitionError>,
    ) {
        // After an error, reread the position: a failed append (disk full) may have written some batches.
        let log = result.as_ref().copied().unwrap_or_else(|_| partition.follower_log());
        let mut state = self.fetchers.state.lock();
        let Some(fetcher) = state.by_leader.get_mut(&from) else { return };
        fetcher.moved(key, log.end, log.last_epoch, log.start);
        if let Err(error) = result {
            let backoff = self.cache.config().get(keys::REPLICA_FETCH_BACKOFF_MS);
            let now = self.runtime.monotonic();
            fetcher.delay(key, now.plus_millis(i64::from(backoff)));
            if !matches!(error, PartitionError::NotLeader) {
                self.fetchers.log_failure(partition, from, &error, now);
            }
        }
    }
}

fn fetch_topics(plan: &FetchPlan, bytes_max: impl Fn(PartitionKey) -> i32) -> Vec<FetchTopic> {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for (key, position) in &plan.partitions {
        let partition = FetchPartition {
            partition: key.index.0,
            current_leader_epoch: position.leader_epoch.0,
            fetch_offset: position.offset.0,
            last_fetched_epoch: position.last_epoch.0,
            log_start_offset: position.log_start.0,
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

fn forgotten_topic(key: &PartitionKey) -> ForgottenTopic {
    ForgottenTopic {
        topic_id: key.topic_id,
        partitions: vec![key.index.0],
        ..ForgottenTopic::default()
    }
}
