//! The follower's fetch loop: `num.replica.fetchers` fetchers per leader and log directory, each with one Fetch in flight.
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
//! The fetchers run in parallel. They share one lock for their bookkeeping, and never hold it while they take a
//! partition's lock, so a slow partition delays no other fetcher's responses.
//!
//! Kafka's counterparts are `ReplicaFetcherThread` and `RemoteLeaderEndPoint`.

mod assignment;
mod config;
mod fetch_size;
mod fetcher;
mod list_offsets;
mod remote_state;
mod request;
mod response;
mod truncation;

pub use remote_state::{RemoteBoundary, RemoteLogs};
pub use response::Fetched;
pub(crate) use response::records;
pub use truncation::Truncation;

use std::fmt::Display;
use std::sync::Arc;

use ottla_config::keys;
use ottla_locks::Mutex;
use ottla_metadata::{Image, PartitionImage, TopicImage};
use ottla_protocol::Uuid;
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Offset, PartitionIndex};
use ottla_runtime::rpc::{Route, Sender, TrafficClass};
use ottla_runtime::{LogLimit, MetadataCache};

use self::assignment::{Assignments, FetcherSettings, Placement};
use self::config::FetchConfig;
use self::fetcher::{FETCHERS_MAX, FetcherGroup, FetcherId, ReplicaFetcher};
use crate::partition::{FollowerLog, Partition};
use crate::{FetchPosition, PartitionKey, ReplicaManager};

/// The replica fetchers.
pub(crate) struct Fetchers {
    state: Mutex<Assignments>,
    config: FetchConfig,
    log_limit: LogLimit,
}

/// A partition that has a new leader, leader epoch or local replica.
struct NewLeader {
    key: PartitionKey,
    leader: BrokerId,
    leader_epoch: LeaderEpoch,
    /// `None` if the partition lists this broker in its ISR, but has no open log here.
    local: Option<Arc<Partition>>,
}

impl Fetchers {
    pub(crate) fn new(cache: &MetadataCache) -> Self {
        let state = Mutex::new(Assignments::new(fetcher_settings(cache)));
        Self { state, config: FetchConfig::new(cache), log_limit: LogLimit::default() }
    }

    fn with<T>(&self, id: FetcherId, change: impl FnOnce(&mut ReplicaFetcher) -> T) -> Option<T> {
        self.state.lock().fetcher_mut(id).map(change)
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
        let Some(ReplicaFetcher { session, .. }) = state.fetcher_mut(id) else { return };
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
        state.fetchers().map(|(_, fetcher)| fetcher.session.max_lag()).max().unwrap_or(0)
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
        let new_leaders = self.find_new_leaders(image, topics);
        let positions: Vec<_> = new_leaders.iter().map(NewLeader::position).collect();
        // One hold adds all partitions, or a fetch with only some of them could park on the leader.
        let mut state = self.fetchers.state.lock();
        for (NewLeader { key, leader, local, .. }, position) in new_leaders.iter().zip(positions) {
            if local.as_ref().is_some_and(|local| local.directory().offline().is_some()) {
                state.forget(*key);
                continue;
            }
            let is_synced = local.as_deref().is_some_and(is_synced);
            let group = FetcherGroup { leader: *leader, is_synced };
            let directory = self.directory_position(*key).unwrap_or(0);
            state.follow(*key, Placement { group, directory }, position);
            if local.is_none() {
                state.unopened.insert(*key);
            }
        }
        drop(state);
        let next = self.fetch_from_leaders(self.runtime.now());
        self.runtime.schedule(next);
    }

    /// Stops fetching the partitions of `topics` that need no fetcher, and returns those that need a new assignment.
    fn find_new_leaders(
        &self,
        image: &Image,
        topics: impl IntoIterator<Item = Uuid>,
    ) -> Vec<NewLeader> {
        let mut state = self.fetchers.state.lock();
        if state.followed.is_empty() {
            // Startup applies the dynamic settings of a metadata snapshot without `on_config_changed`.
            state.reconfigure(fetcher_settings(&self.cache), |_| false);
        }
        let mut new_leaders = Vec::new();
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
                let key = PartitionKey { topic_id: id, index };
                new_leaders.extend(self.find_new_leader(&mut state, key, partition));
            }
        }
        new_leaders
    }

    fn find_new_leader(
        &self,
        state: &mut Assignments,
        key: PartitionKey,
        partition: &PartitionImage,
    ) -> Option<NewLeader> {
        let local = self.partitions.get(key.topic_id, key.index.0);
        let is_unopened = local.is_none() && partition.isr.contains(&self.cache.node_id());
        let local = local.filter(|local| local.directory().offline().is_none());
        let leader = partition.leader().filter(|leader| *leader != self.cache.node_id());
        let can_follow = local.is_some() || is_unopened;
        let leader = if can_follow { leader } else { None };
        let Some(leader) = leader else {
            state.forget(key);
            return None;
        };
        let followed = state.get(key).map(|known| (known.fetcher.group.leader, known.leader_epoch));
        if followed == Some((leader, partition.leader_epoch))
            && state.unopened.contains(&key) == is_unopened
        {
            // Stop throttling a replica once it is in the ISR, because producers wait for it.
            if partition.isr.contains(&self.cache.node_id()) && state.throttled.remove(&key) {
                state.resume(key);
            }
            return None;
        }
        // Such a replica still has its former role. Its topic is announced again when that has changed.
        if local.as_ref().is_some_and(|local| local.has_deferred_changes()) {
            state.forget(key);
            return None;
        }
        Some(NewLeader { key, leader, leader_epoch: partition.leader_epoch, local })
    }

    /// Returns the position of a local replica's directory among those that hold partitions.
    fn directory_position(&self, key: PartitionKey) -> Option<usize> {
        let directory = self.partitions.get(key.topic_id, key.index.0)?.directory();
        self.logs.directories().iter().position(|other| other.id == directory.id)
    }

    /// Stops fetching the replicas in offline log directories, so that their leaders drop them from the ISR.
    /// Lists every partition in the next fetch if a directory became, or stopped being, full or hung, or has received a moved log.
    fn check_directories(&self, state: &mut Assignments) {
        let directories = self.logs.directories();
        // `any` would stop at the first changed directory, and leave the flags of the others set.
        if directories.iter().filter(|dir| dir.changed.take_condition()).count() > 0 {
            state.follow_moves(|key| self.directory_position(key));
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
                if let Some(fetcher) = state.fetcher_of(key) {
                    fetcher.session.resend(key);
                }
            }
        }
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

impl NewLeader {
    /// Reads the position of the first fetch. Takes the partition's lock.
    fn position(&self) -> FetchPosition {
        let empty =
            FollowerLog { end: Offset::ZERO, last_epoch: LeaderEpoch::NONE, start: Offset::ZERO };
        position(
            &self.local.as_ref().map_or(empty, |local| local.follower_log()),
            self.leader_epoch,
        )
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
