//! Finds the groups that will receive the redriven records, including those that have already processed them.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::Cluster;
use crate::failure::Outcome;

/// The groups of each target.
#[derive(Default)]
pub(super) struct Readers {
    pub(super) by_topic: BTreeMap<String, BTreeSet<String>>,
    /// Whether every group of the cluster was examined.
    pub(super) is_complete: bool,
}

impl Readers {
    pub(super) async fn find(targets: &BTreeSet<&str>, cluster: &mut Cluster) -> Self {
        let mut readers = Self::default();
        let timeout = cluster.target.timeout;
        let searched = tokio::time::timeout(timeout, readers.search(targets, cluster)).await;
        readers.is_complete = matches!(searched, Ok(Ok(true)));
        readers
    }

    /// Returns whether it has examined every group.
    async fn search(&mut self, targets: &BTreeSet<&str>, cluster: &mut Cluster) -> Outcome<bool> {
        let listing = cluster.list_available_groups().await?;
        let lists_all = cluster.may_describe_cluster().await.unwrap_or(false)
            || cluster.has_group_wildcard().await;
        let mut is_complete = lists_all && listing.failures.is_empty();
        for listed in listing.groups {
            let group = cluster.describe_any_group(&listed.group_id).await;
            let positions = match group {
                Ok(group) => cluster.group_positions(&group).await,
                Err(failure) => Err(failure),
            };
            is_complete &= positions.as_ref().err().is_none_or(|failure| failure.is_not_found());
            for row in positions.into_iter().flat_map(|positions| positions.partitions) {
                if targets.contains(row.partition.topic.as_str()) {
                    self.by_topic
                        .entry(row.partition.topic)
                        .or_default()
                        .insert(listed.group_id.to_string());
                }
            }
        }
        Ok(is_complete)
    }
}
