//! Replication throttles for reassignments (KIP-73), which are topic and broker settings.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::IncrementalAlterConfigsRequest;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};

use super::configs::{AlterConfigOp, ConfigResource, ConfigType, DescribeConfigsOptions};
use super::reassignments::{Assignment, PartitionReassignment};
use crate::failure::{Failure, Outcome, check, no_result};
use crate::{Cluster, TopicPartition};

/// The broker settings that limit the leader and the follower side of replication.
pub const RATE_KEYS: [&str; 2] =
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
/// The topic settings that list the replicas to which [`RATE_KEYS`] apply, in the same order.
pub const REPLICA_KEYS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
/// The broker setting that limits moves between log directories.
pub const LOG_DIR_RATE_KEY: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// The config source of a value that is set on the topic.
const DYNAMIC_TOPIC_CONFIG: i8 = 1;
/// The operations of IncrementalAlterConfigs.
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// A change to one of a topic's [`REPLICA_KEYS`]. The controller applies it to the current list, so it keeps
/// the entries that others add at the same time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListEdit {
    /// Adds these `partition:broker` entries.
    Append(BTreeSet<String>),
    /// Removes these entries.
    Subtract(BTreeSet<String>),
    /// Removes the setting.
    Delete,
}

impl Cluster {
    /// Returns the entries of each topic's [`REPLICA_KEYS`]; `None` for a key that is not set. Omits deleted
    /// topics.
    pub async fn throttled_replicas(
        &mut self,
        topics: &[String],
    ) -> Outcome<BTreeMap<String, [Option<BTreeSet<String>>; 2]>> {
        let resources: Vec<_> = topics.iter().map(|name| ConfigResource::topic(name)).collect();
        let options = DescribeConfigsOptions { keys: Some(&REPLICA_KEYS), ..Default::default() };
        let mut found = BTreeMap::new();
        for result in self.describe_configs(&resources, options).await? {
            if result.error_code == ErrorCode::UnknownTopicOrPartition.code() {
                continue;
            }
            let (name, message) = (&result.resource_name, result.error_message.as_deref());
            check(format_args!("topic {name}"), result.error_code, message)?;
            let list = |key: &str| {
                let mut set = result.configs.iter();
                let set =
                    set.find(|c| *c.name == *key && c.config_source == DYNAMIC_TOPIC_CONFIG)?;
                let entries = set.value.as_deref().unwrap_or_default().split(',').map(str::trim);
                Some(entries.filter(|entry| !entry.is_empty()).map(str::to_owned).collect())
            };
            found.insert(name.to_string(), REPLICA_KEYS.map(list));
        }
        Ok(found)
    }

    /// Edits the [`REPLICA_KEYS`] of topics in one request. Skips deleted topics.
    pub async fn edit_throttled_replicas(
        &mut self,
        edits: &BTreeMap<String, [Option<ListEdit>; 2]>,
    ) -> Outcome {
        let config = |(key, edit): (&str, &Option<ListEdit>)| {
            let joined = |entries: &BTreeSet<String>| {
                Some(Vec::from_iter(entries.iter().map(String::as_str)).join(",").into())
            };
            let (config_operation, value) = match edit.as_ref()? {
                ListEdit::Delete => (DELETE, None),
                ListEdit::Append(entries) => (APPEND, joined(entries)),
                ListEdit::Subtract(entries) => (SUBTRACT, joined(entries)),
            };
            Some(AlterableConfig {
                name: key.into(),
                config_operation,
                value,
                ..Default::default()
            })
        };
        let resources = edits.iter().map(|(topic, edits)| AlterConfigsResource {
            resource_type: ConfigType::Topic as i8,
            resource_name: topic.as_str().into(),
            configs: REPLICA_KEYS.into_iter().zip(edits).filter_map(config).collect(),
            ..Default::default()
        });
        let resources: Vec<_> = resources.filter(|topic| !topic.configs.is_empty()).collect();
        if resources.is_empty() {
            return Ok(());
        }
        let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
        let mut results = self.call_controller(&request, i16::MAX).await?.responses;
        let returned: BTreeSet<_> = results.iter().map(|result| &*result.resource_name).collect();
        if let Some(topic) =
            request.resources.iter().find(|it| !returned.contains(&*it.resource_name))
        {
            return Err(no_result(format_args!("the throttles of topic {}", topic.resource_name)));
        }
        results.retain(|result| result.error_code != ErrorCode::UnknownTopicOrPartition.code());
        results.iter().try_for_each(|result| {
            let (name, message) = (&result.resource_name, result.error_message.as_deref());
            check(format_args!("topic {name}"), result.error_code, message)
        })
    }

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

    /// Sets the rate for throttled replicas on brokers. Skips fenced and unreachable brokers, which
    /// replicate nothing.
    pub(crate) async fn set_throttle_rate(
        &mut self,
        brokers: impl IntoIterator<Item = i32>,
        rate: i64,
    ) -> Outcome {
        let ops = RATE_KEYS.map(|key| AlterConfigOp::Set(key.to_owned(), rate.to_string()));
        for broker in brokers {
            match self.incremental_alter_configs(&ConfigResource::broker(broker), &ops).await {
                Err(Failure::Unreachable(_) | Failure::NotFound(_)) => {}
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
