//! Counts the records that a retention would delete at once, and finds the groups that have not read them.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_security::Operation;

use super::look_up;
use crate::admin::offsets::OffsetSpec;
use crate::failure::Outcome;
use crate::text::list;
use crate::{Cluster, TopicPartition, now_millis};

/// The expired offsets of each partition that has some.
type Expired = BTreeMap<TopicPartition, Range<i64>>;

/// The consumer groups whose committed offset lies in an expired range.
struct Readers {
    behind: Vec<String>,
    /// Whether ACLs hide no other group.
    is_complete: bool,
}

impl Readers {
    fn describe(&self) -> String {
        let mut text = String::new();
        if !self.behind.is_empty() {
            text = format!(", and these groups have not read them all: {}", list(&self.behind));
        }
        if !self.is_complete {
            text.push_str(
                "; it is unknown whether the groups that you may not describe have read them",
            );
        }
        text
    }
}

/// Says which records of `topics` are older than `retention_ms`; `None` if there are none.
pub(super) async fn describe(
    cluster: &Cluster,
    topics: &[String],
    retention_ms: i64,
) -> Option<String> {
    let Some(expired) = look_up(expired(&mut cluster.fork(), topics, retention_ms)).await else {
        return Some("the number of expired records is unknown".to_owned());
    };
    if expired.is_empty() {
        return None;
    }
    let count: i64 = expired.values().map(|range| range.end - range.start).sum();
    let readers = match look_up(groups_behind(&mut cluster.fork(), &expired)).await {
        Some(readers) => readers.describe(),
        None => ", and it is unknown which groups have read them".to_owned(),
    };
    Some(format!("up to {count} record(s) would expire at once{readers}"))
}

async fn expired(cluster: &mut Cluster, topics: &[String], retention_ms: i64) -> Outcome<Expired> {
    let partitions = cluster.partitions_of(topics).await?;
    let oldest_kept = OffsetSpec::Time(now_millis().saturating_sub(retention_ms).max(0));
    let starts = cluster.list_offsets_at(&partitions, OffsetSpec::Earliest).await?;
    let mut ends = cluster.list_offsets_at(&partitions, OffsetSpec::Latest).await?;
    ends.extend(cluster.list_offsets_at(&partitions, oldest_kept).await?);
    let range = |(partition, start): (TopicPartition, i64)| {
        let end = *ends.get(&partition)?;
        (start < end).then_some((partition, start..end))
    };
    Ok(starts.into_iter().filter_map(range).collect())
}

async fn groups_behind(cluster: &mut Cluster, expired: &Expired) -> Outcome<Readers> {
    let mut behind = Vec::new();
    let mut is_complete = !cluster.is_denied_on_cluster(Operation::Describe).await?;
    for group in cluster.list_groups().await? {
        let id = group.group_id.to_string();
        if &*group.protocol_type == "share" {
            continue;
        }
        if cluster.is_denied_on_group(&id, Operation::Describe).await? {
            is_complete = false;
            continue;
        }
        let offsets = cluster.list_consumer_group_offsets(&id).await?;
        let is_behind = expired.iter().any(|(partition, range)| {
            offsets.get(partition).is_some_and(|committed| committed.offset < range.end)
        });
        if is_behind {
            behind.push(id);
        }
    }
    Ok(Readers { behind, is_complete })
}
