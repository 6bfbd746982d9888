//! How far a group has read.

use std::collections::BTreeMap;

use crate::failure::Outcome;
use crate::group::{Committed, Group, GroupMember};
use crate::offsets::{At, Isolation};
use crate::{Cluster, TopicPartition};

/// One partition of a group.
#[derive(Debug, Clone)]
pub struct Row {
    /// Which one.
    pub partition: TopicPartition,
    /// How far the group has got.
    pub committed: Option<Committed>,
    /// `None` where no leader tells.
    pub end: Option<i64>,
    /// Who reads it.
    pub member: Option<GroupMember>,
    /// What the coordinator of a share group says: its members may be done with later records.
    pub told_lag: Option<i64>,
}

impl Row {
    /// Records between what is committed and the end.
    pub fn lag(&self) -> Option<i64> {
        if self.told_lag.is_some() {
            return self.told_lag;
        }
        Some(self.end? - self.committed.as_ref()?.offset)
    }
}

/// What a group has committed and what its members read, with the ends.
pub async fn rows(cluster: &mut Cluster, group: &Group) -> Outcome<Vec<Row>> {
    let committed = cluster.committed(&group.id).await?;
    let mut rows: BTreeMap<TopicPartition, Row> = BTreeMap::new();
    let empty = |partition: &TopicPartition| Row {
        partition: partition.clone(),
        committed: None,
        end: None,
        member: None,
        told_lag: None,
    };
    for (partition, committed) in committed {
        let row = rows.entry(partition.clone()).or_insert_with(|| empty(&partition));
        row.committed = Some(committed);
    }
    if group.kind == "share" {
        for (partition, shared) in cluster.shared_offsets(&group.id).await? {
            let row = rows.entry(partition.clone()).or_insert_with(|| empty(&partition));
            let (offset, metadata) = (shared.start, String::new());
            row.committed = Some(Committed { offset, leader_epoch: None, metadata });
            row.told_lag = shared.lag;
        }
    }
    for member in &group.members {
        for partition in &member.partitions {
            let row = rows.entry(partition.clone()).or_insert_with(|| empty(partition));
            row.member = Some(member.clone());
        }
    }
    // A topic may be gone while its offsets are still there.
    let mut names: Vec<String> = rows.keys().map(|partition| partition.topic.clone()).collect();
    names.dedup();
    let topics = cluster.metadata(Some(&names)).await?.topics;
    let there = |partition: &TopicPartition| {
        let topic = topics.iter().find(|t| t.name.as_deref() == Some(&partition.topic));
        topic.is_some_and(|topic| {
            topic.partitions.iter().any(|part| part.partition_index == partition.partition)
        })
    };
    let wanted = rows.keys().filter(|partition| there(partition));
    let wanted: Vec<_> = wanted.map(|partition| (partition.clone(), At::Latest)).collect();
    let (ends, _) = cluster.offsets_each(&wanted, Isolation::default()).await?;
    for (partition, end) in ends {
        if let Some(row) = rows.get_mut(&partition) {
            row.end = end;
        }
    }
    Ok(rows.into_values().collect())
}
