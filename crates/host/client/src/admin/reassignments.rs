//! Partition reassignments between brokers (KIP-455).

use std::collections::BTreeMap;

use ottla_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::messages::{
    AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest,
};

use crate::failure::{Failure, Outcome, check, no_result};
use crate::partition::{first_missing, topic_entries};
use crate::{Cluster, TopicPartition};

/// The replica assignment of each partition.
pub type Assignment = BTreeMap<TopicPartition, Vec<i32>>;

/// The ongoing reassignment of one partition.
#[derive(Debug, Default)]
pub struct PartitionReassignment {
    /// All current replicas in order of preference, including those being added and removed.
    pub replicas: Vec<i32>,
    /// The replicas being added.
    pub adding: Vec<i32>,
    /// The replicas to remove once the added ones are in sync.
    pub removing: Vec<i32>,
}

impl PartitionReassignment {
    /// The replicas from before the reassignment, which the new ones copy from.
    pub fn sources(&self) -> Vec<i32> {
        self.replicas.iter().copied().filter(|id| !self.adding.contains(id)).collect()
    }
}

impl Cluster {
    /// Lists all ongoing reassignments.
    pub async fn list_partition_reassignments(
        &mut self,
    ) -> Outcome<BTreeMap<TopicPartition, PartitionReassignment>> {
        let request = ListPartitionReassignmentsRequest {
            timeout_ms: self.timeout_ms(),
            ..Default::default()
        };
        // In KRaft any broker forwards this, and the one that the metadata names may be frozen.
        let mut response = self.call_any(&request).await?;
        if response.error_code == ottla_protocol::ErrorCode::NotController.code() {
            response = self.call_controller(&request, i16::MAX).await?;
        }
        let message = response.error_message.as_deref();
        check("ListPartitionReassignments", response.error_code, message)?;
        let partitions = response.topics.into_iter().flat_map(|topic| {
            topic.partitions.into_iter().map(move |part| {
                let (adding, removing) = (part.adding_replicas, part.removing_replicas);
                let one = PartitionReassignment { replicas: part.replicas, adding, removing };
                (TopicPartition::new(&*topic.name, part.partition_index), one)
            })
        });
        Ok(partitions.collect())
    }

    /// Starts reassignments, or cancels those whose target is `None`. Returns the partitions that were
    /// rejected.
    pub async fn alter_partition_reassignments(
        &mut self,
        wanted: &BTreeMap<TopicPartition, Option<Vec<i32>>>,
        allow_replication_factor_change: bool,
    ) -> Outcome<Vec<(TopicPartition, Failure)>> {
        let partition = |partition_index, replicas: &Option<Vec<i32>>| ReassignablePartition {
            partition_index,
            replicas: replicas.clone(),
            ..Default::default()
        };
        let topic = |name, partitions| ReassignableTopic { name, partitions, ..Default::default() };
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: self.timeout_ms(),
            allow_replication_factor_change,
            topics: topic_entries(wanted, partition, topic),
            ..Default::default()
        };
        let response = self.call_controller(&request, i16::MAX).await?;
        let message = response.error_message.as_deref();
        check("AlterPartitionReassignments", response.error_code, message)?;
        let mut rejected = Vec::new();
        let mut returned = Vec::new();
        for topic in &response.responses {
            for part in &topic.partitions {
                let partition = TopicPartition::new(&*topic.name, part.partition_index);
                returned.push(partition.clone());
                let message = part.error_message.as_deref();
                if let Err(failure) = check(&partition, part.error_code, message) {
                    rejected.push((partition, failure));
                }
            }
        }
        // The partition may be moving, so it does not count as rejected.
        if let Some(partition) = first_missing(wanted.keys(), returned) {
            return Err(no_result(format_args!("the reassignment of {partition}")));
        }
        Ok(rejected)
    }
}
