//! The follower's fetch loop: `num.replica.fetchers` fetchers per leader, each with one Fetch in flight.
//!
//! A fetcher holds one response at a time, so the responses take at most the number of fetchers times
//! `replica.fetch.response.max.bytes`, plus one partition's records for each segment roll that awaits an fsync.
//!
//! A truncation first checkpoints the lowered recovery point and log start offset, because an election may let
//! the replica append right after it. If that write fails, the log stays unchanged and the follower retries.
//!
//! When a partition moves to another fetcher, the responses to the old one are dropped. If it returns before it
//! has left that fetcher's session, a full fetch recovers the dropped high watermark.
//!
//! Kafka's counterparts are `ReplicaFetcherThread` and `RemoteLeaderEndPoint`.

mod assignment;
mod config;
mod fetch_size;
mod fetcher;
mod list_offsets;
mod remote_state;
mod response;
mod truncation;

pub use remote_state::{RemoteBoundary, RemoteLogs};
pub use response::Fetched;
pub use truncation::Truncation;

use std::fmt::Display;

use ottla_config::keys;
use ottla_locks::{Mutex, MutexGuard};
use ottla_metadata::{Image, PartitionImage, TopicImage};
use ottla_protocol::Uuid;
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset, PartitionIndex};
use ottla_protocol::messages::FetchRequest;
use ottla_protocol::messages::fetch_request::{
    FetchPartition, FetchTopic, ForgottenTopic, ReplicaState,
};
use ottla_rpc::{Route, Sender, TrafficClass};
use ottla_runtime::{LogLimit, MetadataCache};

use self::assignment::{Assignments, FetcherSettings};
use self::config::FetchConfig;
use self::fetcher::{FETCHERS_MAX, FetcherGroup, FetcherId, ReplicaFetcher};
use crate::partition::{FetchPrerequisite, FollowerLog, Partition};
use crate::{FetchPlan, FetchPosition, PartitionKey, ReplicaManager, ReplicationJob, Side};

/// The Fetch version that followers send. Brokers use it from `metadata.version` level 21 on.
const FETCH_VERSION: i16 = 17;

/// The replica fetchers.
pub(crate) struct Fetchers {
    state: Mutex<Assignments>,
    config: FetchConfig,
    log_limit: LogLimit,
}

impl Fetchers {
    pub(crate) fn new(cache: &MetadataCache) -> Self {
        let state = Mutex::new(Assignments::new(fetcher_settings(cache)));
        Self { state, config: FetchConfig::new(cache), log_limit: LogLimit::default() }
    }

    fn with<T>(&self, id: FetcherId, change: impl FnOnce(&mut ReplicaFetcher) -> T) -> Option<T> {
        self.state.lock().fetchers.get_mut(&id).map(change)
    }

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

    /// Omits from a fetcher's requests, until `until`, the lagging partitions that `is_throttled` selects.
    fn throttle(
        &self,
        id: FetcherId,
        until: Monotonic,
        is_throttled: impl Fn(PartitionKey) -> bool,
    ) {
        let mut state = self.state.lock();
        let Some(ReplicaFetcher { session, .. }) = state.fetchers.get_mut(&id) else { return };
        let throttled: Vec<_> = session.lagging().filter(|key| is_throttled(*key)).collect();
        throttled.iter().for_each(|key| session.delay(*key, until));
        state.throttled.extend(throttled);
    }
}

impl ReplicaManager {
    /// Returns the largest lag of a local follower behind its leader's high watermark, in offsets.
    #[must_use]
    pub fn replica_lag(&self) -> i64 {
        let state = self.fetchers.state.lock();
        state.fetchers.values().map(|fetcher| fetcher.session.max_lag()).max().unwrap_or(0)
    }

    /// Acknowledges a follower's records to the leader, if the acknowledgement waited for the flush that ended.
    pub fn on_flushed(&self, partition: &Partition) {
        let key = PartitionKey { topic_id: partition.name.topic_id, index: partition.name.index };
        let mut state = self.fetchers.state.lock();
        let Some(assignment) = state.get(key) else { return };
        if let Some(fetcher) = state.fetcher_of(key) {
            fetcher.release(key);
        }
        self.fetch_with(state, assignment.fetcher);
    }

    /// Applies `num.replica.fetchers` and `flush.messages`, and resumes the throttled partitions.
    pub(crate) fn reconfigure_fetchers(&self) {
        let mut state = self.fetchers.state.lock();
        for key in std::mem::take(&mut state.throttled) {
            state.resume(key);
        }
        state.reconfigure(fetcher_settings(&self.cache), |key| {
            self.partitions.get(key.topic_id, key.index.0).is_some_and(|local| is_synced(&local))
        });
        drop(state);
        self.runtime.schedule(self.runtime.monotonic());
    }

    /// Starts fetching the partitions of `topics` that other brokers lead, and stops fetching those that this
    /// broker now leads or no longer hosts.
    pub(crate) fn follow_leaders(&self, image: &Image, topics: impl IntoIterator<Item = Uuid>) {
        {
            let mut state = self.fetchers.state.lock();
            if state.followed.is_empty() {
                // Startup applies the dynamic settings of a metadata snapshot without `on_config_changed`.
                state.reconfigure(fetcher_settings(&self.cache), |_| false);
            }
            for id in topics {
                let first = PartitionKey { topic_id: id, index: PartitionIndex(0) };
                let last = PartitionKey { topic_id: id, index: PartitionIndex(i32::MAX) };
                let followed: Vec<_> =
                    state.followed.range(first..=last).map(|(key, _)| *key).collect();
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

    fn follow_leader(
        &self,
        state: &mut Assignments,
        key: PartitionKey,
        partition: &PartitionImage,
    ) {
        let local = self.partitions.get(key.topic_id, key.index.0);
        let is_unopened = local.is_none() && partition.isr.contains(&self.cache.node_id());
        let local = local.filter(|local| local.directory().offline().is_none());
        let leader = partition.leader().filter(|leader| *leader != self.cache.node_id());
        let Some(leader) = leader.filter(|_| local.is_some() || is_unopened) else {
            return state.forget(key);
        };
        let followed = state.get(key).map(|known| (known.fetcher.group.leader, known.leader_epoch));
        if followed == Some((leader, partition.leader_epoch))
            && state.unopened.contains(&key) == is_unopened
        {
            // Stop throttling a replica once it is in the ISR, because producers wait for it.
            if partition.isr.contains(&self.cache.node_id()) && state.throttled.remove(&key) {
                state.resume(key);
            }
            return;
        }
        let group = FetcherGroup { leader, is_synced: local.as_deref().is_some_and(is_synced) };
        let empty =
            FollowerLog { end: Offset::ZERO, last_epoch: LeaderEpoch::NONE, start: Offset::ZERO };
        let log = local.map_or(empty, |local| local.follower_log());
        state.follow(key, group, position(&log, partition.leader_epoch));
        state.unopened.extend(is_unopened.then_some(key));
    }

    /// Stops fetching the replicas in offline log directories, so that their leaders drop them from the ISR.
    /// Lists every partition in the next fetch if a directory became, or stopped being, full or hung.
    fn check_directories(&self, state: &mut Assignments) {
        let directories = self.logs.directories();
        if directories.iter().filter(|dir| dir.changed.take_condition()).count() > 0 {
            state.resend_all();
        }
        let failed = directories.iter().filter(|dir| dir.offline().is_some()).count();
        if failed == state.failed_directories {
            return;
        }
        state.failed_directories = failed;
        let is_lost = |key: &PartitionKey| {
            let local = self.partitions.get(key.topic_id, key.index.0);
            local.is_none_or(|local| local.directory().offline().is_some())
        };
        let lost: Vec<_> = state.followed.keys().copied().filter(is_lost).collect();
        lost.into_iter().for_each(|key| state.forget(key));
    }

    /// Lists the partitions whose log start offset changed locally, as by retention, in the next
    /// fetch. Otherwise the leader would redirect consumers here for deleted records (KIP-392).
    fn report_log_starts(&self, state: &mut Assignments) {
        for directory in self.logs.directories() {
            let unreported = std::mem::take(&mut *directory.unreported_log_starts.lock());
            for (topic_id, index) in unreported {
                let key = PartitionKey { topic_id, index };
                if state.claimed.contains(&key) {
                    // The running job may still record an older log start offset.
                    directory.unreported_log_starts.lock().insert((topic_id, index));
                } else if let Some(fetcher) = state.fetcher_of(key)
                    && let Some(local) = self.partitions.get(topic_id, index.0)
                {
                    fetcher.session.set_log_start(key, local.follower_log().start);
                }
            }
        }
    }

    /// Sends the fetches that are due. Returns the next deadline.
    pub(crate) fn fetch_from_leaders(&self, now: Now) -> Monotonic {
        let mut state = self.fetchers.state.lock();
        self.check_directories(&mut state);
        self.report_log_starts(&mut state);
        // A session has no deadline while its request is in flight, or if it has nothing to send.
        let waiting =
            state.fetchers.iter().filter(|(_, it)| it.session.next_deadline() != Monotonic::NEVER);
        let waiting: Vec<_> = waiting.map(|(id, _)| *id).collect();
        drop(state);
        let send = |id| self.send_if_due(self.fetchers.state.lock(), id, now.monotonic);
        waiting.into_iter().map(send).min().unwrap_or(Monotonic::NEVER)
    }

    /// Sends one fetcher's request if it is due, or else sets the timer for it.
    fn fetch_with(&self, state: MutexGuard<'_, Assignments>, id: FetcherId) {
        let next = self.send_if_due(state, id, self.runtime.monotonic());
        if next != Monotonic::NEVER {
            self.runtime.schedule(next);
        }
    }

    /// Plans a fetcher's request, unlocks `state`, and sends the request. Returns the fetcher's next deadline.
    fn send_if_due(
        &self,
        mut state: MutexGuard<'_, Assignments>,
        id: FetcherId,
        now: Monotonic,
    ) -> Monotonic {
        self.check_directories(&mut state);
        self.report_log_starts(&mut state);
        let Assignments { fetchers, followed, claimed, truncating, unopened, rebuilds, .. } =
            &mut *state;
        let Some(fetcher) = fetchers.get_mut(&id) else { return Monotonic::NEVER };
        let mut jobs = Vec::new();
        let plan = fetcher.plan(now, |key| {
            if claimed.contains(&key) || truncating.contains(&key) {
                return true;
            }
            let Some(local) = self.partitions.get(key.topic_id, key.index.0) else {
                return false;
            };
            let Some(prerequisite) = local.fetch_prerequisite() else { return false };
            jobs.extend(match prerequisite {
                FetchPrerequisite::Flush => {
                    local.request_flush().then_some(ReplicationJob::Flush(local))
                }
                FetchPrerequisite::Truncation(end) => followed.get(&key).map(|followed| {
                    truncating.insert(key);
                    ReplicationJob::Truncate(Truncation::up_to(end, followed.assignment, local))
                }),
            });
            true
        });
        let request = plan.map(|plan| {
            let mut request = self.build_request(fetcher, &plan, !unopened.is_empty(), now);
            if rebuilds
                .iter()
                .any(|(key, it)| it.is_running && fetcher.session.position(*key).is_some())
            {
                request.max_wait_ms = request.max_wait_ms.min(remote_state::REBUILD_WAIT_MS);
            }
            request
        });
        let next = fetcher.next_deadline();
        drop(state);
        jobs.into_iter().for_each(|job| self.runtime.submit(job));
        if let Some(request) = request {
            self.send_to_leader(id, FETCH_VERSION, &request, move |manager, response| {
                let fetched = Fetched::new(id, response, manager.runtime.monotonic());
                manager.runtime.submit(ReplicationJob::Replicate(fetched));
            });
        }
        next
    }

    fn build_request(
        &self,
        fetcher: &ReplicaFetcher,
        plan: &FetchPlan,
        any_unopened: bool,
        now: Monotonic,
    ) -> FetchRequest {
        let FetchConfig { limits, is_size_fixed, min_bytes, max_wait_ms, .. } =
            self.fetchers.config;
        let any_stalled =
            any_unopened || self.logs.directories().iter().any(|d| d.is_stalled_for_syncs());
        let bytes_max = |key: PartitionKey| {
            let local = || self.partitions.get(key.topic_id, key.index.0);
            if any_stalled && local().is_none_or(|local| local.is_stalled()) {
                return crate::STALLED_FETCH_BYTES;
            }
            let share = fetcher.size.share(key);
            let is_enlarged = share > limits.partition_bytes
                && !is_size_fixed
                && local().is_some_and(|local| !self.may_be_throttled(&local));
            if is_enlarged { share } else { limits.partition_bytes }
        };
        FetchRequest {
            replica_state: ReplicaState {
                replica_id: self.cache.node_id().0,
                replica_epoch: self.cache.epoch(),
                ..ReplicaState::default()
            },
            max_wait_ms: fetcher.wait_ms(now, max_wait_ms),
            min_bytes,
            max_bytes: limits.response_bytes,
            session_id: plan.session_id,
            session_epoch: plan.session_epoch,
            topics: fetch_topics(plan, bytes_max),
            forgotten_topics_data: plan.forgotten.iter().map(forgotten_topic).collect(),
            ..FetchRequest::default()
        }
    }

    /// Whether this broker's or the leader's replication quota applies to the partition.
    fn may_be_throttled(&self, partition: &Partition) -> bool {
        let (image, index) = (self.cache.image(), partition.name.index);
        let leader = image.partition(partition.name.topic_id, index).map(|state| state.leader.0);
        let throttled = &partition.topic_settings().leader_replication_throttled_replicas;
        self.is_throttled(Side::Follower, partition)
            || leader.is_some_and(|leader| throttled.contains((index.0, leader)))
    }

    fn send_to_leader<R: ApiRequest>(
        &self,
        id: FetcherId,
        version: i16,
        request: &R,
        then: impl FnOnce(&Self, Option<R::Response>) + Send + 'static,
    ) {
        let timeout = self.fetchers.config.timeout;
        let route = Route { class: TrafficClass::Replicas, channel: id.channel() };
        self.call_broker(route, id.group.leader, version, request, timeout, then);
    }
}

fn fetcher_settings(cache: &MetadataCache) -> FetcherSettings {
    let count = u8::try_from(cache.config().get(keys::NUM_REPLICA_FETCHERS)).unwrap_or(u8::MAX);
    let backoff = cache.duration(keys::REPLICA_FETCH_BACKOFF_MS);
    FetcherSettings { count: count.min(FETCHERS_MAX), backoff }
}

fn is_synced(partition: &Partition) -> bool {
    partition.topic_settings().flush_messages == 1
}

fn position(log: &FollowerLog, leader_epoch: LeaderEpoch) -> FetchPosition {
    FetchPosition {
        offset: log.end,
        last_epoch: log.last_epoch,
        leader_epoch,
        log_start: log.start,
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
