//! A cluster's topics and their leaders, from one Metadata response.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::failure::{Outcome, check};
use ottla_client::{Cluster, TopicPartition, check_topic};
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_protocol::{ErrorCode, Uuid};

use crate::TopicSelection;

/// The topics that belong to one cluster, although Metadata does not mark them as internal.
const CLUSTER_TOPICS: [&str; 3] =
    [ottla_protocol::mirror::STORE_TOPIC, "__cluster_metadata", "__remote_log_metadata"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Leader {
    /// The broker id; -1 if there is no leader.
    pub(crate) id: i32,
    pub(crate) epoch: i32,
}

#[derive(Debug)]
pub(crate) struct TopicLayout {
    /// Zero if the cluster has no topic ids.
    pub(crate) id: Uuid,
    pub(crate) leaders: BTreeMap<i32, Leader>,
}

#[derive(Debug, Default)]
pub(crate) struct Layout {
    pub(crate) cluster_id: String,
    pub(crate) topics: BTreeMap<String, TopicLayout>,
    /// The topics that the selection covers, but that are excluded or need their name.
    pub(crate) left_out: BTreeMap<String, TopicLayout>,
    /// The topics that may exist but cannot be used, each with the reason.
    pub(crate) errors: BTreeMap<String, String>,
}

impl Leader {
    /// Looks up the topic id and the leader of one partition.
    pub(crate) async fn find(
        cluster: &mut Cluster,
        name: &TopicPartition,
    ) -> Outcome<(Uuid, Self)> {
        cluster.use_next_broker();
        let topic = TopicLayout::new(&cluster.topic_without_waiting(&name.topic).await?);
        let leader = topic.leaders.get(&name.partition).unwrap_or(&Self { id: -1, epoch: -1 });
        Ok((topic.id, *leader))
    }
}

impl TopicLayout {
    fn new(topic: &MetadataResponseTopic) -> Self {
        let leaders = topic.partitions.iter();
        let leaders = leaders
            .map(|it| (it.partition_index, Leader { id: it.leader_id, epoch: it.leader_epoch }));
        Self { id: topic.topic_id, leaders: leaders.collect() }
    }

    pub(crate) fn partition_count(&self) -> i32 {
        i32::try_from(self.leaders.len()).unwrap_or(i32::MAX)
    }
}

impl Layout {
    /// Reads the selected topics, except internal ones. Each call goes to another broker, because one that is cut
    /// off from the controllers serves old metadata indefinitely.
    pub(crate) async fn read(cluster: &mut Cluster, selection: &TopicSelection) -> Outcome<Self> {
        cluster.use_next_broker();
        let names = selection.others.is_empty().then(|| Vec::from_iter(selection.names.clone()));
        let response = cluster.metadata(names.as_deref()).await?;
        let mut layout =
            Self { cluster_id: cluster.id.clone().unwrap_or_default(), ..Self::default() };
        for topic in &response.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            let is_internal = topic.is_internal || CLUSTER_TOPICS.contains(&name);
            if !selection.covers(name)? || (is_internal && !selection.names.contains(name)) {
                continue;
            }
            let is_selected = selection.contains(name)?;
            let error = if is_internal {
                format!("topic {name} is internal, and cannot be mirrored")
            } else {
                match check_topic(topic) {
                    Ok(()) => {
                        let topics =
                            if is_selected { &mut layout.topics } else { &mut layout.left_out };
                        topics.insert(name.to_owned(), TopicLayout::new(topic));
                        continue;
                    }
                    Err(failure) if failure.is_not_found() => continue,
                    Err(failure) => failure.to_string(),
                }
            };
            if is_selected {
                layout.errors.insert(name.to_owned(), error);
            }
        }
        Ok(layout)
    }

    /// Adds the `expected` topics that the next broker knows. One lagging broker must not make them look deleted.
    pub(crate) async fn confirm(
        mut self,
        cluster: &mut Cluster,
        mut expected: BTreeSet<String>,
    ) -> Outcome<Self> {
        expected.retain(|name| !self.topics.contains_key(name));
        if !expected.is_empty() {
            let other = Self::read(cluster, &TopicSelection::named(expected)).await?;
            if other.cluster_id == self.cluster_id {
                self.topics.extend(other.topics);
            }
        }
        Ok(self)
    }

    pub(crate) fn leader(&self, name: &TopicPartition) -> Option<Leader> {
        self.topics.get(&name.topic)?.leaders.get(&name.partition).copied()
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = (TopicPartition, Leader)> {
        self.topics.iter().flat_map(|(name, topic)| {
            topic
                .leaders
                .iter()
                .map(move |(index, leader)| (TopicPartition::new(name, *index), *leader))
        })
    }
}

/// Sends a request to a leader, at version `max` or lower. The lack of a leader is a retriable error.
pub(crate) async fn call_leader<R: ApiRequest>(
    cluster: &mut Cluster,
    id: i32,
    request: &R,
    max: i16,
) -> Outcome<R::Response> {
    if !cluster.nodes.contains_key(&id) {
        check("the partition is offline", ErrorCode::LeaderNotAvailable.code(), None)?;
    }
    cluster.call_broker(id, request, max).await
}
