//! Consumer lag: a group's committed offsets compared with the end offsets.

use std::collections::BTreeMap;

use crate::admin::groups::{CommittedOffset, Group, GroupMember};
use crate::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::failure::Outcome;
use crate::{Cluster, TopicPartition};

/// A group's progress in one partition.
#[derive(Debug, Clone)]
pub struct PartitionLag {
    /// The partition.
    pub partition: TopicPartition,
    /// The committed offset, or a share group's start offset.
    pub committed: Option<CommittedOffset>,
    /// The high watermark; `None` if the partition was deleted or its leader did not report one.
    pub end: Option<i64>,
    /// The member that the partition is assigned to.
    pub member: Option<GroupMember>,
    /// The lag that a share group's coordinator reports. It cannot be computed from the offsets, because
    /// members may have acknowledged records after the start offset.
    pub told_lag: Option<i64>,
}

impl PartitionLag {
    /// The consumer lag in records; `None` if the committed or the end offset is unknown.
    pub fn lag(&self) -> Option<i64> {
        self.told_lag.or_else(|| Some(self.end? - self.committed.as_ref()?.offset))
    }
}

impl Cluster {
    /// Returns a group's progress in every partition that has a committed offset or is assigned to a member.
    pub async fn describe_group_lag(&mut self, group: &Group) -> Outcome<Vec<PartitionLag>> {
        let committed = self.list_consumer_group_offsets(&group.id).await?;
        let mut rows: BTreeMap<TopicPartition, PartitionLag> = BTreeMap::new();
        let empty = |partition: &TopicPartition| PartitionLag {
            partition: partition.clone(),
            committed: None,
            end: None,
            member: None,
            told_lag: None,
        };
        for (partition, committed) in committed {
            rows.entry(partition).or_insert_with_key(empty).committed = Some(committed);
        }
        if group.kind == "share" {
            for (partition, shared) in self.list_share_group_offsets(&group.id).await? {
                let row = rows.entry(partition).or_insert_with_key(empty);
                let (offset, metadata) = (shared.start, String::new());
                row.committed = Some(CommittedOffset { offset, leader_epoch: None, metadata });
                row.told_lag = shared.lag;
            }
        }
        for member in &group.members {
            for partition in &member.partitions {
                let row = rows.entry(partition.clone()).or_insert_with_key(empty);
                row.member = Some(member.clone());
            }
        }
        // Committed offsets can outlive their topic.
        let mut names: Vec<String> = rows.keys().map(|partition| partition.topic.clone()).collect();
        names.dedup();
        let topics = self.metadata(Some(&names)).await?.topics;
        let exists = |partition: &TopicPartition| {
            let topic = topics.iter().find(|t| t.name.as_deref() == Some(&partition.topic));
            topic.is_some_and(|topic| {
                topic.partitions.iter().any(|part| part.partition_index == partition.partition)
            })
        };
        let wanted = rows.keys().filter(|partition| exists(partition));
        let wanted: Vec<_> =
            wanted.map(|partition| (partition.clone(), OffsetSpec::Latest)).collect();
        let (ends, _) = self.list_offsets_partial(&wanted, IsolationLevel::default()).await?;
        for (partition, end) in ends {
            if let Some(row) = rows.get_mut(&partition) {
                row.end = end;
            }
        }
        Ok(rows.into_values().collect())
    }
}
