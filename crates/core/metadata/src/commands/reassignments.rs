//! AlterPartitionReassignments and ListPartitionReassignments (KIP-455).
//!
//! The counterpart of Kafka's `PartitionReassignmentReplicas` and `PartitionReassignmentRevert`.
//! During a reassignment, the replica list holds the target replicas, then the ones being removed.

use std::collections::BTreeSet;

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, PartitionIndex};
use ottla_protocol::messages::alter_partition_reassignments_response as alter_response;
use ottla_protocol::messages::list_partition_reassignments_response as list_response;
use ottla_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};

use super::request_limits::REASSIGNMENTS;
use super::{Env, Run, append_item, check_assignment, check_not_cordoned};
use crate::command::CommandError;
use crate::controller::ControllerConfig;
use crate::election::{self, PartitionChange};
use crate::image::convert::raw_ids;
use crate::image::{Image, PartitionImage, TopicImage};
use crate::record::VersionedRecord;

impl Run for AlterPartitionReassignmentsRequest {
    type Response = AlterPartitionReassignmentsResponse;

    fn run(
        &self,
        env: &mut Env<'_, '_>,
    ) -> (Vec<VersionedRecord>, AlterPartitionReassignmentsResponse) {
        let mut records = Vec::new();
        let mut responses = Vec::new();
        let changes = self.topics.iter().map(|topic| topic.partitions.len()).sum();
        let size_check = REASSIGNMENTS.check(changes);
        for requested in &self.topics {
            let topic = env.image.topic(&requested.name);
            let mut partitions = Vec::new();
            for partition in &requested.partitions {
                let target = partition.replicas.as_deref();
                let index = PartitionIndex(partition.partition_index);
                let may_change = self.allow_replication_factor_change;
                let altered = size_check.clone().and_then(|()| {
                    let topic = topic.ok_or_else(unknown_partition)?;
                    reassign(env.image, env.config, topic, index, target, may_change)
                });
                let (error_code, error_message) = append_item(&mut records, altered);
                partitions.push(alter_response::ReassignablePartitionResponse {
                    partition_index: partition.partition_index,
                    error_code,
                    error_message,
                    ..Default::default()
                });
            }
            let name = requested.name.clone();
            responses.push(alter_response::ReassignableTopicResponse {
                name,
                partitions,
                ..Default::default()
            });
        }
        let response = AlterPartitionReassignmentsResponse {
            allow_replication_factor_change: self.allow_replication_factor_change,
            error_message: None,
            responses,
            ..Default::default()
        };
        (records, response)
    }
}

fn unknown_partition() -> CommandError {
    CommandError::new(ErrorCode::UnknownTopicOrPartition, "the topic or partition does not exist")
}

/// Builds the record that reassigns a partition to the replicas in `target`. If `target` is `None`,
/// the record cancels the ongoing reassignment.
pub(crate) fn reassign(
    image: &Image,
    config: &ControllerConfig,
    topic: &TopicImage,
    index: PartitionIndex,
    target: Option<&[i32]>,
    factor_may_change: bool,
) -> Result<Option<VersionedRecord>, CommandError> {
    let partition = topic.partition(index).ok_or_else(unknown_partition)?;
    let min_isr = election::min_isr(image, &topic.name, config.min_insync_replicas);
    let mut change = PartitionChange::new(image, topic, index, partition, min_isr);
    match target {
        None => cancel(partition, &mut change)?,
        Some(target) => {
            let at = usize::try_from(index.0).unwrap_or(0);
            let target = check_assignment(image, at, target, None)?;
            let factor = partition.replicas.len().saturating_sub(partition.removing.len());
            if !factor_may_change && target.len() != factor {
                let message = format!(
                    "the request does not allow changing the replication factor from {} to {}",
                    factor,
                    target.len()
                );
                return Err(CommandError::new(ErrorCode::InvalidReplicationFactor, message));
            }
            let missing = |from: &[BrokerId], of: &[BrokerId]| -> Vec<BrokerId> {
                of.iter().copied().filter(|id| !from.contains(id)).collect()
            };
            change.adding = missing(&original(partition), &target);
            check_not_cordoned(image, at, &missing(&partition.replicas, &target))?;
            change.removing = missing(&target, &partition.replicas);
            change.replicas = target.iter().chain(&change.removing).copied().collect();
        }
    }
    Ok(change.build())
}

/// The partition's replicas without the ones that the ongoing reassignment is adding.
fn original(partition: &PartitionImage) -> Vec<BrokerId> {
    partition.replicas.iter().copied().filter(|id| !partition.adding.contains(id)).collect()
}

fn cancel(
    partition: &PartitionImage,
    change: &mut PartitionChange<'_>,
) -> Result<(), CommandError> {
    if !partition.is_reassigning() {
        return Err(CommandError::code(ErrorCode::NoReassignmentInProgress));
    }
    change.replicas = original(partition);
    change.isr.retain(|id| !partition.adding.contains(id));
    if change.isr.is_empty() {
        let message =
            "the reassignment cannot be canceled: none of the original replicas is in the ISR";
        return Err(CommandError::new(ErrorCode::InvalidReplicaAssignment, message));
    }
    change.adding.clear();
    change.removing.clear();
    Ok(())
}

impl Run for ListPartitionReassignmentsRequest {
    type Response = ListPartitionReassignmentsResponse;

    fn run(
        &self,
        env: &mut Env<'_, '_>,
    ) -> (Vec<VersionedRecord>, ListPartitionReassignmentsResponse) {
        let describe = |(index, partition): (PartitionIndex, &PartitionImage)| {
            list_response::OngoingPartitionReassignment {
                partition_index: index.0,
                replicas: raw_ids(&partition.replicas),
                adding_replicas: raw_ids(&partition.adding),
                removing_replicas: raw_ids(&partition.removing),
                ..Default::default()
            }
        };
        let ongoing = |topic: &TopicImage, wanted: Option<&[i32]>| {
            let requested = requested_partitions(topic, wanted).into_iter();
            let found = requested.filter(|(_, partition)| partition.is_reassigning());
            let partitions: Vec<_> = found.map(describe).collect();
            let name = crate::image::convert::text(&topic.name);
            (!partitions.is_empty()).then(|| list_response::OngoingTopicReassignment {
                name,
                partitions,
                ..Default::default()
            })
        };
        let topics = match &self.topics {
            None => {
                let ids: BTreeSet<_> =
                    env.image.reassigning_partitions().map(|id| id.topic).collect();
                let topics = env.image.topics().filter(|topic| ids.contains(&topic.id));
                topics.filter_map(|topic| ongoing(topic, None)).collect()
            }
            Some(wanted) => wanted
                .iter()
                .filter_map(|requested| {
                    ongoing(env.image.topic(&requested.name)?, Some(&requested.partition_indexes))
                })
                .collect(),
        };
        let response = ListPartitionReassignmentsResponse {
            error_message: None,
            topics,
            ..Default::default()
        };
        (Vec::new(), response)
    }
}

/// The partitions of `topic` that have one of `indexes`, in order; all of them for `None`.
fn requested_partitions<'a>(
    topic: &'a TopicImage,
    indexes: Option<&[i32]>,
) -> Vec<(PartitionIndex, &'a PartitionImage)> {
    let Some(indexes) = indexes else { return topic.partitions().collect() };
    let distinct: BTreeSet<_> = indexes.iter().copied().map(PartitionIndex).collect();
    distinct.into_iter().filter_map(|index| Some((index, topic.partition(index)?))).collect()
}
