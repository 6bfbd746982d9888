//! Resolves a topology against the cluster's topics, to find its task counts and the internal
//! topics to create. Kafka's counterpart is `InternalTopicManager`.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use ottla_metadata::Image;
use ottla_protocol::messages::StreamsGroupTopologyValue;
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::messages::streams_group_heartbeat_request as request;
use ottla_protocol::messages::streams_group_topology_value::{
    CopartitionGroup, Subtopology, TopicConfig, TopicInfo,
};

use super::partition_counts::{self, PartitionCountError};

/// A topology resolved against the cluster's topics: task counts, partition counts and missing
/// topics.
#[derive(Debug, Default)]
pub(crate) struct ConfiguredTopology {
    /// How many tasks each subtopology has.
    pub(crate) tasks: BTreeMap<ByteString, i32>,
    /// The actual or required partition count of each topic.
    pub(crate) partitions: BTreeMap<ByteString, i32>,
    /// The missing source topics, which the user must create.
    pub(crate) missing: BTreeSet<ByteString>,
    /// The message for the heartbeat response if topics have the wrong partition counts.
    pub(crate) mismatch: Option<String>,
    /// A repartition topic whose partition count cannot be derived.
    pub(crate) unwritten: Option<ByteString>,
    /// Internal topics that have to be created.
    pub(crate) to_create: Vec<CreatableTopic>,
}

impl ConfiguredTopology {
    /// Whether all topics exist with the required partition counts, so that tasks can be assigned.
    pub(crate) fn is_ready(&self) -> bool {
        self.missing.is_empty()
            && self.mismatch.is_none()
            && self.unwritten.is_none()
            && self.to_create.is_empty()
    }
}

/// Converts a request's topology to its record value.
pub(crate) fn stored(topology: &request::Topology) -> StreamsGroupTopologyValue {
    let info = |topics: &[request::TopicInfo]| -> Vec<TopicInfo> {
        let topics = topics.iter().map(|topic| TopicInfo {
            name: topic.name.clone(),
            partitions: topic.partitions,
            replication_factor: topic.replication_factor,
            topic_configs: topic
                .topic_configs
                .iter()
                .map(|config| TopicConfig {
                    key: config.key.clone(),
                    value: config.value.clone(),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        });
        topics.collect()
    };
    let subtopologies = topology.subtopologies.iter().map(|sub| Subtopology {
        subtopology_id: sub.subtopology_id.clone(),
        source_topics: sub.source_topics.clone(),
        source_topic_regex: sub.source_topic_regex.clone(),
        state_changelog_topics: info(&sub.state_changelog_topics),
        repartition_sink_topics: sub.repartition_sink_topics.clone(),
        repartition_source_topics: info(&sub.repartition_source_topics),
        copartition_groups: sub
            .copartition_groups
            .iter()
            .map(|group| CopartitionGroup {
                source_topics: group.source_topics.clone(),
                source_topic_regex: group.source_topic_regex.clone(),
                repartition_source_topics: group.repartition_source_topics.clone(),
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    });
    StreamsGroupTopologyValue {
        epoch: topology.epoch,
        subtopologies: subtopologies.collect(),
        ..Default::default()
    }
}

/// Whether two topologies are equal, ignoring the order of subtopologies, topics and configs.
pub(crate) fn is_same(a: &StreamsGroupTopologyValue, b: &StreamsGroupTopologyValue) -> bool {
    a.epoch == b.epoch && canonical(a) == canonical(b)
}

/// The partition count, replication factor and configs of internal topics, by topic name.
type Named = BTreeMap<ByteString, (i32, i16, BTreeMap<ByteString, ByteString>)>;
/// By subtopology id: the source topics, repartition sinks, changelogs, repartition sources and copartition groups.
type Canonical = BTreeMap<
    ByteString,
    (BTreeSet<ByteString>, BTreeSet<ByteString>, Named, Named, BTreeSet<BTreeSet<ByteString>>),
>;

fn canonical(topology: &StreamsGroupTopologyValue) -> Canonical {
    let named = |topics: &[TopicInfo]| -> Named {
        let configs = |topic: &TopicInfo| -> BTreeMap<ByteString, ByteString> {
            topic.topic_configs.iter().map(|c| (c.key.clone(), c.value.clone())).collect()
        };
        let topics = topics.iter();
        topics.map(|t| (t.name.clone(), (t.partitions, t.replication_factor, configs(t)))).collect()
    };
    let parts = topology.subtopologies.iter().map(|sub| {
        let parts = (
            sub.source_topics.iter().cloned().collect(),
            sub.repartition_sink_topics.iter().cloned().collect(),
            named(&sub.state_changelog_topics),
            named(&sub.repartition_source_topics),
            sub.copartition_groups.iter().map(|group| copartitioned_topics(sub, group)).collect(),
        );
        (sub.subtopology_id.clone(), parts)
    });
    parts.collect()
}

/// Resolves a copartition group's topic indexes to topic names.
pub(super) fn copartitioned_topics(
    sub: &Subtopology,
    group: &CopartitionGroup,
) -> BTreeSet<ByteString> {
    let at = |index: &i16| usize::try_from(*index).unwrap_or(usize::MAX);
    let sources = group.source_topics.iter().filter_map(|i| sub.source_topics.get(at(i)).cloned());
    let repartitioned = group.repartition_source_topics.iter();
    let repartitioned =
        repartitioned.filter_map(|i| Some(sub.repartition_source_topics.get(at(i))?.name.clone()));
    sources.chain(repartitioned).collect()
}

/// The source and repartition topics that a subtopology reads.
pub(crate) fn inputs(sub: &Subtopology) -> impl Iterator<Item = &ByteString> {
    sub.source_topics.iter().chain(sub.repartition_source_topics.iter().map(|topic| &topic.name))
}

/// The names of all topics of a topology.
pub(crate) fn topics(topology: &StreamsGroupTopologyValue) -> BTreeSet<&ByteString> {
    let mut names = BTreeSet::new();
    for sub in &topology.subtopologies {
        names.extend(inputs(sub));
        names.extend(sub.state_changelog_topics.iter().map(|topic| &topic.name));
    }
    names
}

/// Resolves a topology against the topics in `image`.
pub(crate) fn configure(image: &Image, topology: &StreamsGroupTopologyValue) -> ConfiguredTopology {
    let mut configured = ConfiguredTopology::default();
    let count = |name: &ByteString| {
        image.topic(name).map(|topic| i32::try_from(topic.partition_count()).unwrap_or(i32::MAX))
    };
    for name in topology.subtopologies.iter().flat_map(|sub| &sub.source_topics) {
        match count(name) {
            Some(partitions) => drop(configured.partitions.insert(name.clone(), partitions)),
            None => drop(configured.missing.insert(name.clone())),
        }
    }
    if !configured.missing.is_empty() {
        return configured;
    }
    let counts =
        match partition_counts::decide(&topology.subtopologies, &configured.partitions, count) {
            Ok(counts) => counts,
            Err(PartitionCountError::Mismatch(detail)) => {
                return ConfiguredTopology { mismatch: Some(detail), ..configured };
            }
            Err(PartitionCountError::Unwritten(name)) => {
                return ConfiguredTopology { unwritten: Some(name), ..configured };
            }
        };
    configured.partitions.clone_from(&counts);
    for sub in &topology.subtopologies {
        let tasks = inputs(sub).filter_map(|name| counts.get(name)).max().copied();
        let tasks = tasks.unwrap_or(0);
        configured.tasks.insert(sub.subtopology_id.clone(), tasks);
        for topic in &sub.state_changelog_topics {
            let partitions = configured.partitions.entry(topic.name.clone()).or_default();
            *partitions = tasks.max(*partitions);
        }
    }
    let mut seen = BTreeSet::new();
    for sub in &topology.subtopologies {
        for topic in sub.repartition_source_topics.iter().chain(&sub.state_changelog_topics) {
            let wanted = configured.partitions.get(&topic.name).copied().unwrap_or(0);
            match count(&topic.name) {
                Some(partitions) if partitions != wanted => {
                    let message = format!(
                        "Existing internal topic {} has {partitions} partitions instead of {wanted}.",
                        topic.name
                    );
                    configured.mismatch.get_or_insert(message);
                }
                Some(_) => {}
                None if seen.insert(&topic.name) => {
                    configured.to_create.push(creatable(topic, wanted));
                }
                None => {}
            }
        }
    }
    if configured.mismatch.is_some() {
        configured.to_create.clear();
    }
    configured
}

fn creatable(topic: &TopicInfo, partitions: i32) -> CreatableTopic {
    let factor = topic.replication_factor;
    let configs = topic.topic_configs.iter().map(|config| CreatableTopicConfig {
        name: config.key.clone(),
        value: Some(config.value.clone()),
        ..Default::default()
    });
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions: partitions,
        replication_factor: if factor == 0 { -1 } else { factor },
        configs: configs.collect(),
        ..Default::default()
    }
}
