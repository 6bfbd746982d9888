//! Throttled replication (KIP-73): a broker sends no more than a rate to followers that are out of sync,
//! and fetches no more where it is out of sync itself. It concerns the replicas that a topic names
//! (`*.replication.throttled.replicas`). While no rate is set, a fetch costs one look at the settings.

use std::sync::Arc;
use std::time::Duration;

use ottla_config::keys;
use ottla_metadata::Image;
use ottla_protocol::Records;
use ottla_protocol::ids::{BrokerId, Monotonic};
use ottla_protocol::messages::FetchResponse;
use ottla_runtime::{Bucket, Supply};
use parking_lot::Mutex;

use crate::partition::Partition;
use crate::{PartitionKey, ReplicaManager};

/// The part that this broker has in a replication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// This broker serves the fetch.
    Leader,
    /// This broker sends the fetch.
    Follower,
}

/// What throttled replicas of this broker have used of the two rates.
#[derive(Default)]
pub(crate) struct Throttles {
    leader: Mutex<Bucket>,
    follower: Mutex<Bucket>,
}

impl ReplicaManager {
    /// The rate that is set for throttled replicas. Kafka knows these names as dynamic settings only.
    fn replication_rate(&self, side: Side) -> Option<Supply> {
        let config = self.cache.config();
        let per_second = config.text(match side {
            Side::Leader => "leader.replication.throttled.rate",
            Side::Follower => "follower.replication.throttled.rate",
        })?;
        let per_second = per_second.trim().parse::<f64>().ok()?.max(1.0);
        let window = f64::from(config.get(keys::REPLICATION_QUOTA_WINDOW_SIZE_SECONDS));
        Some(Supply { per_second, burst: per_second * window })
    }

    /// Whether the topic has this broker's part in the replication throttled.
    pub fn is_throttled(&self, side: Side, partition: &Partition) -> bool {
        let topic = partition.topic_config();
        let replicas = match side {
            Side::Leader => &topic.leader_throttled,
            Side::Follower => &topic.follower_throttled,
        };
        replicas.contains((partition.name.index.0, self.cache.node_id().0))
    }

    /// Counts what was replicated, of which only throttled partitions matter. Returns how long those are
    /// to pause that are out of sync, if the rate is exceeded.
    pub fn count_replicated(
        &self,
        side: Side,
        replicated: impl Iterator<Item = (Arc<Partition>, u32)>,
        now: Monotonic,
    ) -> Option<Duration> {
        let supply = self.replication_rate(side)?;
        let throttled = replicated.filter(|(partition, _)| self.is_throttled(side, partition));
        let bytes: f64 = throttled.map(|(_, bytes)| f64::from(bytes)).sum();
        let bucket = match side {
            Side::Leader => &self.throttles.leader,
            Side::Follower => &self.throttles.follower,
        };
        let seconds = bucket.lock().take(bytes, supply, now);
        (seconds > 0.0).then(|| Duration::from_secs_f64(seconds.min(1e9)))
    }

    /// Whether throttled followers that are out of sync get nothing now.
    pub fn throttles_followers(&self, now: Monotonic) -> bool {
        self.count_replicated(Side::Leader, std::iter::empty(), now).is_some()
    }

    /// Counts what a leader sent. While the rate is exceeded, the throttled replicas that are out of sync
    /// are left out of the fetches from it.
    pub(crate) fn throttle_fetches(&self, from: BrokerId, answer: &FetchResponse, now: Monotonic) {
        let topics = answer.responses.iter();
        let all =
            topics.flat_map(|topic| topic.partitions.iter().map(|data| (topic.topic_id, data)));
        let received = all.filter_map(|(topic_id, data)| {
            let bytes = data.records.as_ref().map_or(0, Records::len);
            let partition = self.partitions.get(topic_id, data.partition_index)?;
            Some((partition, u32::try_from(bytes).unwrap_or(u32::MAX)))
        });
        if let Some(pause) = self.count_replicated(Side::Follower, received, now) {
            let image = self.cache.image();
            self.fetchers.hold_back(from, now.plus(pause), |key| self.is_held_back(&image, key));
        }
    }

    /// Whether a replica that lags is throttled: not one that producers wait for.
    fn is_held_back(&self, image: &Image, key: PartitionKey) -> bool {
        let topic = image.topic_by_id(key.topic_id);
        let assigned = topic.and_then(|topic| topic.partition(key.index));
        let in_sync = assigned.is_some_and(|assigned| assigned.isr.contains(&self.cache.node_id()));
        let here = self.partitions.get(key.topic_id, key.index.0).filter(|_| !in_sync);
        here.is_some_and(|here| self.is_throttled(Side::Follower, &here))
    }
}
