//! Derives the partition counts of repartition topics, like Kafka's `RepartitionTopics` and
//! `CopartitionedTopicsEnforcer`.
//!
//! Counts are first derived from the upstream topics, and then made equal among co-partitioned
//! topics. Neither step depends on the order of the subtopologies.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use ottla_protocol::messages::streams_group_topology_value::Subtopology;

use super::topology::{copartitioned_topics, inputs};

/// Partition counts by topic name.
type Counts = BTreeMap<ByteString, i32>;

/// The reason why a topology's partition counts cannot be derived.
pub(super) enum PartitionCountError {
    /// Topics that must be co-partitioned have different partition counts. The string is the status
    /// detail for the heartbeat response.
    Mismatch(String),
    /// The named repartition topic has no upstream source topic to derive its partition count from.
    Unwritten(ByteString),
}

/// Returns the partition counts of the source topics and of all repartition topics. `existing`
/// returns a topic's current partition count, if the topic exists.
pub(super) fn decide(
    subtopologies: &[Subtopology],
    sources: &Counts,
    existing: impl Fn(&ByteString) -> Option<i32>,
) -> Result<Counts, PartitionCountError> {
    let mut fixed = sources.clone();
    let repartition = subtopologies.iter().flat_map(|sub| &sub.repartition_source_topics);
    fixed.extend(repartition.filter(|t| t.partitions > 0).map(|t| (t.name.clone(), t.partitions)));
    let mut counts = Counts::new();
    for (name, upstream) in upstream_counts(subtopologies, &fixed) {
        // Keep an existing topic's partition count if it equals the count of any upstream topic.
        // Kafka may have created the topic, and the upstream count that Kafka picks depends on the
        // order of the subtopologies.
        let kept = existing(name).filter(|count| upstream.contains(count));
        counts.extend(kept.or(upstream.last().copied()).map(|count| (name.clone(), count)));
    }
    if let Some(name) =
        subtopologies.iter().flat_map(inputs).find(|name| !counts.contains_key(*name))
    {
        return Err(PartitionCountError::Unwritten(name.clone()));
    }
    for names in copartitioned(subtopologies) {
        let required: BTreeSet<i32> =
            names.iter().filter_map(|name| fixed.get(name).copied()).collect();
        if required.len() > 1 {
            let names: Vec<&str> = names.iter().map(|name| &**name).collect();
            let names = names.join(", ");
            return Err(PartitionCountError::Mismatch(format!(
                "Following topics do not have the same number of partitions: {names}."
            )));
        }
        let actual = || names.iter().filter_map(&existing).max();
        let derived = || names.iter().filter_map(|name| counts.get(name).copied()).max();
        if let Some(count) = required.first().copied().or_else(actual).or_else(derived) {
            counts.extend(names.into_iter().map(|name| (name, count)));
        }
    }
    Ok(counts)
}

/// Returns the possible partition counts of each topic. A topic in `fixed` has only the count given
/// there. Any other topic inherits the counts of its nearest upstream topics in `fixed`.
fn upstream_counts<'a>(
    subtopologies: &'a [Subtopology],
    fixed: &'a Counts,
) -> BTreeMap<&'a ByteString, BTreeSet<i32>> {
    let mut readers: BTreeMap<&ByteString, Vec<usize>> = BTreeMap::new();
    for (index, sub) in subtopologies.iter().enumerate() {
        inputs(sub).for_each(|name| readers.entry(name).or_default().push(index));
    }
    let mut counts: BTreeMap<&ByteString, BTreeSet<i32>> = BTreeMap::new();
    let mut visited = BTreeSet::new();
    let mut pending: Vec<_> = fixed.iter().map(|(name, count)| (name, *count)).collect();
    while let Some((name, count)) = pending.pop() {
        if counts.entry(name).or_default().insert(count) {
            let next = readers.get(name).into_iter().flatten();
            let next = next.filter(|index| visited.insert((**index, count)));
            let sinks = next
                .filter_map(|index| subtopologies.get(*index))
                .flat_map(|sub| &sub.repartition_sink_topics);
            pending
                .extend(sinks.filter(|sink| !fixed.contains_key(*sink)).map(|sink| (sink, count)));
        }
    }
    counts
}

/// Returns the sets of topics that must have equal partition counts. Copartition groups that have a
/// topic in common are merged into one set.
fn copartitioned(subtopologies: &[Subtopology]) -> Vec<BTreeSet<ByteString>> {
    let mut merged: Vec<BTreeSet<ByteString>> = Vec::new();
    for sub in subtopologies {
        for group in &sub.copartition_groups {
            let mut names = copartitioned_topics(sub, group);
            let overlapping: Vec<_> =
                merged.extract_if(.., |other| !other.is_disjoint(&names)).collect();
            names.extend(overlapping.into_iter().flatten());
            merged.push(names);
        }
    }
    merged
}
