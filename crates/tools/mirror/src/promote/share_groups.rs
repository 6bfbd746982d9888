//! Finds the share groups that a promotion would leave behind. The mirror does not copy their state.

use std::collections::BTreeMap;

use ottla_client::failure::Outcome;
use ottla_client::{Cluster, TopicPartition};

use crate::inventory::Topic;

type Starts = BTreeMap<TopicPartition, i64>;

/// The most start offsets that a message names.
const OFFSETS_MAX: usize = 5;

/// Describes each of the source's `groups` that has start offsets on `topics`, unless the destination has the same.
pub(super) async fn losses(
    source: &mut Cluster,
    destination: &mut Cluster,
    groups: &[String],
    topics: &BTreeMap<String, Topic>,
) -> Vec<String> {
    let mut losses = Vec::new();
    for group in groups {
        match unmatched_starts(source, destination, group, topics).await {
            Ok(starts) if starts.is_empty() => {}
            Ok(starts) => losses.push(describe(group, &starts)),
            Err(failure) => losses.push(format!(
                "share group {group} may use these topics, and its state is not copied: {failure}; the check needs \
                 Describe on that group in both clusters"
            )),
        }
    }
    losses
}

async fn unmatched_starts(
    source: &mut Cluster,
    destination: &mut Cluster,
    group: &str,
    topics: &BTreeMap<String, Topic>,
) -> Outcome<Starts> {
    let mut starts = read_starts(source, group, topics).await?;
    if !starts.is_empty() {
        let copied = read_starts(destination, group, topics).await?;
        starts.retain(|partition, start| copied.get(partition) != Some(start));
    }
    Ok(starts)
}

async fn read_starts(
    cluster: &mut Cluster,
    group: &str,
    topics: &BTreeMap<String, Topic>,
) -> Outcome<Starts> {
    let states = match cluster.describe_share_partitions(group).await {
        Err(failure) if failure.is_not_found() => return Ok(Starts::new()),
        states => states?,
    };
    let mut starts = Starts::new();
    for (partition, state) in states {
        if topics.contains_key(&partition.topic)
            && let Some(start) = state?.start
        {
            starts.insert(partition, start);
        }
    }
    Ok(starts)
}

fn describe(group: &str, starts: &Starts) -> String {
    let named = starts.iter().take(OFFSETS_MAX);
    let named: Vec<_> = named.map(|(partition, start)| format!("{start} in {partition}")).collect();
    let more = if starts.len() > OFFSETS_MAX { ", and others" } else { "" };
    format!(
        "the state of share group {group} is not copied, so it would skip or repeat tasks; give it the source's start \
         offsets ({}{more}) on the destination with `kafka-share-groups --reset-offsets`",
        named.join(", ")
    )
}
