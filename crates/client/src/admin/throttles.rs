//! Replication throttles for reassignments (KIP-73), which are topic and broker settings.

use std::collections::{BTreeMap, BTreeSet};

use super::configs::{AlterConfigOp, ConfigResource};
use super::reassignments::{Assignment, PartitionReassignment};
use crate::failure::{Failure, Outcome};
use crate::{Cluster, TopicPartition};

/// The broker settings that limit the leader and the follower side of replication.
pub const RATE_KEYS: [&str; 2] =
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
/// The topic settings that list the replicas to which [`RATE_KEYS`] apply, in the same order.
pub const REPLICA_KEYS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
/// The broker setting that limits moves between log directories.
pub const LOG_DIR_RATE_KEY: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

impl Cluster {
    /// Limits replication to `rate` bytes per second for the `ongoing` reassignments, and for the new ones
    /// that move partitions from `current` to `wanted`.
    pub async fn set_replication_throttles(
        &mut self,
        ongoing: &BTreeMap<TopicPartition, PartitionReassignment>,
        wanted: &Assignment,
        current: &Assignment,
        rate: i64,
    ) -> Outcome {
        let throttled = ThrottledReplicas::of(ongoing, wanted, current);
        for (topic, (from, to)) in throttled.topics {
            let lists = REPLICA_KEYS.into_iter().zip([from, to].map(Vec::from_iter));
            let ops = lists.map(|(key, list)| AlterConfigOp::Set(key.to_owned(), list.join(",")));
            let ops: Vec<_> = ops.collect();
            self.incremental_alter_configs(&ConfigResource::topic(&topic), &ops).await?;
        }
        self.set_throttle_rate(throttled.brokers, rate).await
    }

    /// Sets the rate for throttled replicas on brokers. Skips unreachable brokers, which replicate nothing.
    pub async fn set_throttle_rate(
        &mut self,
        brokers: impl IntoIterator<Item = i32>,
        rate: i64,
    ) -> Outcome {
        let ops = RATE_KEYS.map(|key| AlterConfigOp::Set(key.to_owned(), rate.to_string()));
        for broker in brokers {
            match self.incremental_alter_configs(&ConfigResource::broker(broker), &ops).await {
                Err(Failure::Unreachable(_)) => {}
                result => result?,
            }
        }
        Ok(())
    }

    /// Removes the throttle rates from all running brokers. Tries each, and returns the first failure.
    pub async fn clear_broker_throttles(&mut self) -> Outcome {
        let brokers = self.nodes.keys().map(|id| ConfigResource::broker(*id)).collect();
        self.delete_configs(brokers, &[RATE_KEYS[0], RATE_KEYS[1], LOG_DIR_RATE_KEY]).await
    }

    /// Removes the lists of throttled replicas from topics. Tries each, and returns the first failure.
    pub async fn clear_topic_throttles(&mut self, topics: &[String]) -> Outcome {
        let topics = topics.iter().map(|topic| ConfigResource::topic(topic)).collect();
        self.delete_configs(topics, &REPLICA_KEYS).await
    }

    async fn delete_configs(&mut self, resources: Vec<ConfigResource>, keys: &[&str]) -> Outcome {
        let ops: Vec<_> = keys.iter().map(|key| AlterConfigOp::Delete((*key).to_owned())).collect();
        let mut result = Ok(());
        for resource in resources {
            result = result.and(self.incremental_alter_configs(&resource, &ops).await);
        }
        result
    }
}

/// The replicas and brokers that take part in reassignments, and therefore need throttles.
#[derive(Debug, Default, PartialEq, Eq)]
struct ThrottledReplicas {
    /// By topic, the source and the destination replicas as `partition:broker`.
    topics: BTreeMap<String, (BTreeSet<String>, BTreeSet<String>)>,
    brokers: BTreeSet<i32>,
}

impl ThrottledReplicas {
    /// Collects the replicas of the ongoing and the requested reassignments.
    fn of(
        ongoing: &BTreeMap<TopicPartition, PartitionReassignment>,
        wanted: &Assignment,
        current: &Assignment,
    ) -> Self {
        let mut throttled = Self::default();
        for (partition, one) in ongoing {
            let sources = one.sources();
            let targets = wanted.get(partition).unwrap_or(&one.adding);
            throttled.add(partition, &sources, targets);
        }
        for (partition, targets) in wanted.iter().filter(|(one, _)| !ongoing.contains_key(one)) {
            let sources = current.get(partition).map_or(&[][..], Vec::as_slice);
            throttled.add(partition, sources, targets);
        }
        throttled
    }

    fn add(&mut self, partition: &TopicPartition, sources: &[i32], targets: &[i32]) {
        let (from, to) = self.topics.entry(partition.topic.clone()).or_default();
        let name = |broker: &i32| format!("{}:{broker}", partition.partition);
        from.extend(sources.iter().map(name));
        to.extend(targets.iter().filter(|target| !sources.contains(target)).map(name));
        self.brokers.extend(sources.iter().chain(targets));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assignment(rows: &[(&str, i32, &[i32])]) -> Assignment {
        let row = |(topic, index, ids): &(&str, i32, &[i32])| {
            (TopicPartition::new(*topic, *index), ids.to_vec())
        };
        rows.iter().map(row).collect()
    }

    #[test]
    fn only_sources_and_new_replicas_are_throttled() {
        let current = assignment(&[("t", 0, &[1, 2]), ("t", 1, &[2])]);
        let wanted = assignment(&[("t", 0, &[2, 3]), ("t", 1, &[2])]);
        let ongoing =
            PartitionReassignment { replicas: vec![1, 4], adding: vec![4], removing: vec![1] };
        let ongoing = BTreeMap::from([(TopicPartition::new("u", 5), ongoing)]);
        let throttled = ThrottledReplicas::of(&ongoing, &wanted, &current);
        let names = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        let want = [
            ("t".to_owned(), (names(&["0:1", "0:2", "1:2"]), names(&["0:3"]))),
            ("u".to_owned(), (names(&["5:1"]), names(&["5:4"]))),
        ];
        assert_eq!(
            throttled,
            ThrottledReplicas { topics: want.into(), brokers: [1, 2, 3, 4].into() }
        );
    }
}
