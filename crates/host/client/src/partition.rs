//! Topic partitions, and their grouping by topic for requests.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::ByteString;

/// One partition of a topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicPartition {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
}

impl TopicPartition {
    /// Names a partition by its topic and index.
    pub fn new(topic: impl Into<String>, partition: i32) -> Self {
        Self { topic: topic.into(), partition }
    }
}

impl std::fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// Groups per-partition values by topic, as requests list them.
pub fn by_topic<'a, T>(
    items: impl Iterator<Item = (&'a TopicPartition, T)>,
) -> BTreeMap<&'a str, Vec<(i32, T)>> {
    let mut topics: BTreeMap<&str, Vec<(i32, T)>> = BTreeMap::new();
    for (partition, item) in items {
        topics.entry(&partition.topic).or_default().push((partition.partition, item));
    }
    topics
}

/// Builds the topic entries of a request that lists only partition indexes.
pub(crate) fn index_entries<T>(
    partitions: &[TopicPartition],
    topic: impl Fn(ByteString, Vec<i32>) -> T,
) -> Vec<T> {
    topic_entries(partitions.iter().map(|p| (p, ())), |index, ()| index, topic)
}

/// Builds the nested lists of a request: one entry per topic, each with one entry per partition.
pub(crate) fn topic_entries<'a, V, P, T>(
    items: impl IntoIterator<Item = (&'a TopicPartition, V)>,
    partition: impl Fn(i32, V) -> P,
    topic: impl Fn(ByteString, Vec<P>) -> T,
) -> Vec<T> {
    let entries = items.into_iter().map(|(p, value)| (p, partition(p.partition, value)));
    let strip = |parts: Vec<(i32, P)>| parts.into_iter().map(|(_, entry)| entry).collect();
    by_topic(entries).into_iter().map(|(name, parts)| topic(name.into(), strip(parts))).collect()
}

/// The first of the `requested` partitions for which a response has no result.
pub(crate) fn first_missing<'a>(
    requested: impl IntoIterator<Item = &'a TopicPartition>,
    returned: impl IntoIterator<Item = TopicPartition>,
) -> Option<&'a TopicPartition> {
    let returned = BTreeSet::from_iter(returned);
    requested.into_iter().find(|partition| !returned.contains(partition))
}

/// Lists the given partitions of one topic.
pub(crate) fn expand(topic: &str, indexes: &[i32]) -> Vec<TopicPartition> {
    indexes.iter().map(|index| TopicPartition::new(topic, *index)).collect()
}
