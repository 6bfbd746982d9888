//! Tells partitions that are being reassigned from under-replicated ones (KIP-352).

use std::collections::BTreeMap;

use ottla_protocol::messages::metadata_response::{
    MetadataResponsePartition, MetadataResponseTopic,
};

use crate::client::admin::reassignments::PartitionReassignment;
use crate::client::{Cluster, TopicPartition};
use crate::shared::optional;

/// The ongoing reassignments. If they are unavailable, a moving partition counts as under-replicated.
#[derive(Debug, Default)]
pub(super) struct Moves(BTreeMap<TopicPartition, PartitionReassignment>);

impl Moves {
    pub(super) async fn fetch(cluster: &mut Cluster, topics: &[MetadataResponseTopic]) -> Self {
        // A reassignment ends as soon as all replicas are in sync.
        let mut parts = topics.iter().flat_map(|topic| &topic.partitions);
        if parts.all(|part| part.isr_nodes.len() == part.replica_nodes.len()) {
            return Self::default();
        }
        // Check the permission first, because a denied request raises a health issue.
        let found = optional::fetch(cluster, async |c| {
            if c.may_describe_cluster().await? {
                c.list_partition_reassignments().await
            } else {
                Ok(BTreeMap::new())
            }
        });
        Self(found.await.unwrap_or_default())
    }

    pub(super) fn get(
        &self,
        topic: &str,
        part: &MetadataResponsePartition,
    ) -> Option<&PartitionReassignment> {
        self.0.get(&TopicPartition::new(topic, part.partition_index))
    }

    /// The number of replicas, without those being added.
    pub(super) fn replication_factor(
        &self,
        topic: &str,
        part: &MetadataResponsePartition,
    ) -> usize {
        let moving = self.get(topic, part);
        part.replica_nodes
            .iter()
            .filter(|id| moving.is_none_or(|it| !it.adding.contains(id)))
            .count()
    }

    /// The worst state of a topic's partitions.
    pub(super) fn state(&self, topic: &str, parts: &[MetadataResponsePartition]) -> &'static str {
        if parts.iter().any(|part| part.leader_id < 0) {
            "no leader"
        } else if parts
            .iter()
            .any(|part| part.isr_nodes.len() < self.replication_factor(topic, part))
        {
            "under-replicated"
        } else if parts.iter().any(|part| self.get(topic, part).is_some()) {
            "reassigning"
        } else {
            "ok"
        }
    }
}
