//! Resolves a consumer's subscription to partitions.

use std::collections::{BTreeMap, BTreeSet};

use ottla_config::REMOTE_LOG_METADATA_TOPIC;
use ottla_protocol::Uuid;
use ottla_protocol::messages::metadata_response::MetadataResponseTopic;

use super::{ReadOptions, Stop};
use crate::client::{Cluster, TopicPartition, check_topic};
use crate::failure::{Failure, Outcome, failed, print_error};
use crate::pattern::Pattern;

/// The topics to consume.
#[derive(Debug)]
pub(crate) enum Subscription {
    Topics(Vec<String>),
    /// The topics whose whole name matches. Unless the read stops at the end offsets, none has to exist yet.
    Pattern(Pattern),
}

/// A subscription's topics and partitions in the latest metadata.
#[derive(Debug, Default)]
pub(super) struct Resolved {
    /// Every selected partition, and its leader; -1 if it has none.
    pub(super) leaders: BTreeMap<TopicPartition, i32>,
    /// The id of each subscribed topic; `None` while it does not exist.
    ids: BTreeMap<String, Option<Uuid>>,
    /// The partitions that have existed since the first update.
    initial: Option<BTreeSet<TopicPartition>>,
}

impl Resolved {
    pub(super) fn topics(&self) -> Vec<String> {
        self.ids.keys().cloned().collect()
    }

    /// Whether there are topics, and all of them exist.
    pub(super) fn is_complete(&self) -> bool {
        !self.ids.is_empty() && self.ids.values().all(Option::is_some)
    }

    pub(super) fn is_initial(&self, partition: &TopicPartition) -> bool {
        self.initial.as_ref().is_none_or(|initial| initial.contains(partition))
    }

    /// Requests the metadata. Returns the topics that were deleted or recreated since the last update.
    pub(super) async fn update(
        &mut self,
        cluster: &mut Cluster,
        reading: &ReadOptions,
    ) -> Outcome<BTreeSet<String>> {
        let is_bounded = reading.stop == Stop::AtEnds;
        let (mut ids, mut leaders) = (BTreeMap::new(), BTreeMap::new());
        for topic in metadata(cluster, reading).await? {
            let name = topic.name.as_deref().unwrap_or_default();
            match check_topic(&topic) {
                Err(Failure::NotFound(_)) if reading.settings.waits => {
                    if self.ids.get(name) != Some(&None) {
                        print_error(format_args!("WARN Waiting for topic {name} to be created"));
                    }
                    ids.insert(name.to_owned(), None);
                    continue;
                }
                other => other?,
            }
            ids.insert(name.to_owned(), Some(topic.topic_id));
            for (index, leader) in selected_leaders(&topic, &reading.partitions)? {
                let partition = TopicPartition::new(name, index);
                if !is_bounded || self.is_initial(&partition) {
                    leaders.insert(
                        partition,
                        if cluster.nodes.contains_key(&leader) { leader } else { -1 },
                    );
                }
            }
        }
        let deleted =
            self.ids.iter().filter(|(name, id)| id.is_some() && ids.get(*name) != Some(id));
        let deleted: BTreeSet<_> = deleted.map(|(name, _)| name.clone()).collect();
        if is_bounded && let Some(name) = deleted.first() {
            return Err(failed(format_args!("topic {name} was deleted; the output is incomplete")));
        }
        let initial = self.initial.get_or_insert_with(|| leaders.keys().cloned().collect());
        initial.retain(|partition| !deleted.contains(&partition.topic));
        self.ids = ids;
        self.leaders = leaders;
        Ok(deleted)
    }
}

async fn metadata(
    cluster: &mut Cluster,
    reading: &ReadOptions,
) -> Outcome<Vec<MetadataResponseTopic>> {
    let settings = &reading.settings;
    let pattern = match &reading.subscription {
        Subscription::Topics(names) => {
            return cluster.topic_metadata(names, settings.may_create_topics).await;
        }
        Subscription::Pattern(pattern) => pattern,
    };
    let mut found = Vec::new();
    for topic in cluster.all_topics().await? {
        let name = topic.name.as_deref().unwrap_or_default();
        let is_internal = topic.is_internal || name == REMOTE_LOG_METADATA_TOPIC;
        if (settings.includes_internal || !is_internal) && pattern.is_match(name)? {
            found.push(topic);
        }
    }
    if found.is_empty() && reading.stop == Stop::AtEnds {
        return Err(Failure::NotFound(format!("no topic matches {pattern}")));
    }
    Ok(found)
}

/// The leader of each `wanted` partition, or of all if that is empty.
fn selected_leaders(topic: &MetadataResponseTopic, wanted: &[i32]) -> Outcome<BTreeMap<i32, i32>> {
    let mut leaders: BTreeMap<_, _> =
        topic.partitions.iter().map(|part| (part.partition_index, part.leader_id)).collect();
    if let Some(index) = wanted.iter().find(|index| !leaders.contains_key(index)) {
        let (name, count) = (topic.name.as_deref().unwrap_or_default(), leaders.len());
        return Err(Failure::NotFound(format!(
            "topic {name} has no partition {index}; its partition count is {count}"
        )));
    }
    leaders.retain(|index, _| wanted.is_empty() || wanted.contains(index));
    Ok(leaders)
}
