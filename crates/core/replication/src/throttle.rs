//! Replication quotas (KIP-73): limit the rates at which a broker serves and fetches out-of-sync replicas
//! that are listed in `*.replication.throttled.replicas`. Without a rate, a fetch costs one config lookup.
//!
//! Kafka's counterpart is `ReplicationQuotaManager`.

use std::sync::Arc;
use std::time::Duration;

use ottla_config::keys;
use ottla_locks::Mutex;
use ottla_metadata::Image;
use ottla_protocol::Records;
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::FetchResponse;
use ottla_runtime::{TokenBucket, TokenRate};

use crate::partition::Partition;
use crate::{PartitionKey, ReplicaManager};

/// How long past traffic may pause out-of-sync replicas, beyond the time for one fetch response.
/// The replicas that producers wait for use the quota but never pause, so their debt would otherwise grow without bound.
const DEBT_SECONDS_MAX: f64 = 10.0;

/// This broker's role in a follower fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// This broker serves the fetch.
    Leader,
    /// This broker sends the fetch.
    Follower,
}

/// The token buckets of the leader and follower replication quotas.
#[derive(Default)]
pub(crate) struct Throttles {
    leader: Mutex<TokenBucket>,
    follower: Mutex<TokenBucket>,
}

impl ReplicaManager {
    /// Returns the replication quota of `side`, if set. As in Kafka, the rates can only be set dynamically.
    fn replication_rate(&self, side: Side) -> Option<TokenRate> {
        let config = self.cache.config();
        let [leader, follower] = config.replication_rates();
        let per_second = if side == Side::Leader { leader } else { follower }?.max(1.0);
        let window = f64::from(config.get(keys::REPLICATION_QUOTA_WINDOW_SIZE_SECONDS));
        Some(TokenRate { per_second, burst: per_second * window })
    }

    /// Whether the topic lists the local replica in `side`'s `*.replication.throttled.replicas`.
    pub fn is_throttled(&self, side: Side, partition: &Partition) -> bool {
        let topic = partition.topic_settings();
        let replicas = match side {
            Side::Leader => &topic.leader_replication_throttled_replicas,
            Side::Follower => &topic.follower_replication_throttled_replicas,
        };
        replicas.contains((partition.name.index.0, self.cache.node_id().0))
    }

    /// Charges the bytes of the throttled partitions in `replicated` to the quota. If the quota is exceeded,
    /// returns how long out-of-sync replicas must pause.
    pub fn record_replicated(
        &self,
        side: Side,
        replicated: impl Iterator<Item = (Arc<Partition>, u32)>,
        now: Monotonic,
    ) -> Option<Duration> {
        let rate = self.replication_rate(side)?;
        let throttled = replicated.filter(|(partition, _)| self.is_throttled(side, partition));
        let bytes: f64 = throttled.map(|(_, bytes)| f64::from(bytes)).sum();
        let bucket = match side {
            Side::Leader => &self.throttles.leader,
            Side::Follower => &self.throttles.follower,
        };
        let response_bytes = self.cache.config().get(keys::REPLICA_FETCH_RESPONSE_MAX_BYTES);
        let seconds_max = DEBT_SECONDS_MAX + f64::from(response_bytes) / rate.per_second;
        let mut bucket = bucket.lock();
        let seconds = bucket.take(bytes, rate, now).min(seconds_max);
        bucket.limit_debt(seconds_max, rate, now);
        (seconds > 0.0).then(|| Duration::from_secs_f64(seconds.min(1e9)))
    }

    /// Whether the leader quota is exceeded, so that throttled out-of-sync followers get no records.
    pub fn is_leader_quota_exceeded(&self, now: Monotonic) -> bool {
        self.record_replicated(Side::Leader, std::iter::empty(), now).is_some()
    }

    /// Charges a fetch response to the follower quota. If the quota is exceeded, returns how long the fetcher
    /// must omit the throttled out-of-sync replicas.
    pub(crate) fn record_fetched(
        &self,
        response: &FetchResponse,
        now: Monotonic,
    ) -> Option<Duration> {
        let topics = response.responses.iter();
        let all =
            topics.flat_map(|topic| topic.partitions.iter().map(|data| (topic.topic_id, data)));
        let received = all.filter_map(|(topic_id, data)| {
            let bytes = data.records.as_ref().map_or(0, Records::len);
            let partition = self.partitions.get(topic_id, data.partition_index)?;
            Some((partition, u32::try_from(bytes).unwrap_or(u32::MAX)))
        });
        self.record_replicated(Side::Follower, received, now)
    }

    /// Whether a lagging replica may be throttled. ISR members never are, because producers wait for them.
    pub(crate) fn should_throttle(&self, image: &Image, key: PartitionKey) -> bool {
        let assigned = image.partition(key.topic_id, key.index);
        let in_sync = assigned.is_some_and(|assigned| assigned.isr.contains(&self.cache.node_id()));
        let local = self.partitions.get(key.topic_id, key.index.0);
        !in_sync && local.is_some_and(|local| self.is_throttled(Side::Follower, &local))
    }
}
