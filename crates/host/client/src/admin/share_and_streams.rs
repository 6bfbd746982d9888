//! Share groups (KIP-932) and streams groups (KIP-1071), and operations on a group of any type.

use std::collections::BTreeMap;

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use ottla_protocol::messages::streams_group_describe_response::{DescribedGroup, Member, Topology};
use ottla_protocol::messages::{
    AlterShareGroupOffsetsRequest, ShareGroupDescribeRequest, StreamsGroupDescribeRequest,
};

use crate::admin::groups::{Group, GroupMember, no_offset_result, none_if_other_type};
use crate::failure::{Failure, Outcome, check};
use crate::partition::{expand, first_missing, topic_entries};
use crate::{Cluster, Coordinator, TopicPartition};

/// A share group's position in one partition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SharePartitionOffset {
    /// The share-partition start offset: all earlier records are acknowledged or archived.
    pub start: i64,
    /// The number of records not yet acknowledged or archived, if the broker reports it.
    pub lag: Option<i64>,
}

impl Cluster {
    /// Like [`Self::describe_group`], but also describes share and streams groups.
    pub async fn describe_any_group(&mut self, id: &str) -> Outcome<Group> {
        let failure = match self.describe_group(id).await {
            Err(failure) if failure.code() == Some(ErrorCode::GroupIdNotFound) => failure,
            other => return other,
        };
        if let Some(group) = self.describe_share_group(id).await? {
            return Ok(group);
        }
        self.describe_streams_group(id).await?.ok_or(failure)
    }

    /// Returns a group's committed offsets or a share group's start offsets, and whether it is a share group.
    pub(crate) async fn current_group_offsets(
        &mut self,
        group: &str,
    ) -> Outcome<(BTreeMap<TopicPartition, i64>, bool)> {
        if self.describe_share_group(group).await?.is_some() {
            let shared = self.list_share_group_offsets(group).await?;
            let starts = shared.into_iter().map(|(partition, shared)| (partition, shared.start));
            return Ok((starts.collect(), true));
        }
        let committed = self.list_consumer_group_offsets(group).await?;
        let offsets = committed.into_iter().map(|(partition, one)| (partition, one.offset));
        Ok((offsets.collect(), false))
    }

    /// Sets the start offsets of a share group, which must be empty.
    pub async fn alter_share_group_offsets(
        &mut self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Outcome {
        let partition = |partition_index, offset: &i64| AlterShareGroupOffsetsRequestPartition {
            partition_index,
            start_offset: *offset,
            ..Default::default()
        };
        let topic = |topic_name, partitions| AlterShareGroupOffsetsRequestTopic {
            topic_name,
            partitions,
            ..Default::default()
        };
        let topics = topic_entries(offsets, partition, topic);
        let request =
            AlterShareGroupOffsetsRequest { group_id: group.into(), topics, ..Default::default() };
        let response = self.call_group(group, &request, |r| r.error_code).await?;
        let what = format_args!("failed to reset the offsets of share group {group}");
        check(what, response.error_code, response.error_message.as_deref())?;
        let mut returned = Vec::new();
        for topic in &response.responses {
            for part in &topic.partitions {
                let what = format_args!(
                    "failed to reset the offset of share group {group} in {}-{}",
                    topic.topic_name, part.partition_index
                );
                check(what, part.error_code, part.error_message.as_deref())?;
                returned.push(TopicPartition::new(&*topic.topic_name, part.partition_index));
            }
        }
        first_missing(offsets.keys(), returned)
            .map_or(Ok(()), |partition| Err(no_offset_result(group, partition)))
    }

    /// Describes a share group; `None` if the id names no such group.
    pub(super) async fn describe_share_group(&mut self, id: &str) -> Outcome<Option<Group>> {
        if !self.supports::<ShareGroupDescribeRequest>().await {
            return Ok(None);
        }
        none_if_other_type(self.require_share_group(id).await)
    }

    /// Describes a share group. Fails with `GROUP_ID_NOT_FOUND` for a group of another type.
    pub async fn require_share_group(&mut self, id: &str) -> Outcome<Group> {
        let request =
            ShareGroupDescribeRequest { group_ids: vec![id.into()], ..Default::default() };
        let response =
            self.call_group(id, &request, |r| r.groups.first().map_or(0, |g| g.error_code)).await?;
        let coordinator = self.coordinator(Coordinator::Group, id).await?;
        let found = response.groups.first().ok_or_else(|| no_description(id))?;
        check(format_args!("group {id}"), found.error_code, found.error_message.as_deref())?;
        let members = found.members.iter().map(|member| {
            let topics = member.assignment.topic_partitions.iter();
            GroupMember {
                id: member.member_id.to_string(),
                instance: None,
                client_id: member.client_id.to_string(),
                host: member.client_host.to_string(),
                partitions: topics.flat_map(|t| expand(&t.topic_name, &t.partitions)).collect(),
                target: None,
                epoch: Some(member.member_epoch),
            }
        });
        Ok(Group {
            id: id.to_owned(),
            state: found.group_state.to_string(),
            kind: "share",
            assignor: found.assignor_name.to_string(),
            coordinator,
            epochs: Some((found.group_epoch, found.assignment_epoch)),
            members: members.collect(),
        })
    }

    /// Describes a streams group; `None` if the id names no such group.
    async fn describe_streams_group(&mut self, id: &str) -> Outcome<Option<Group>> {
        if !self.supports::<StreamsGroupDescribeRequest>().await {
            return Ok(None);
        }
        let described = none_if_other_type(self.require_streams_group(id, false).await)?;
        Ok(described.map(|(group, _)| group))
    }

    /// Describes a streams group, and also returns the coordinator's description with its topology and tasks.
    /// Fails with `GROUP_ID_NOT_FOUND` for a group of another type.
    pub async fn require_streams_group(
        &mut self,
        id: &str,
        include_topology_description: bool,
    ) -> Outcome<(Group, DescribedGroup)> {
        let request = StreamsGroupDescribeRequest {
            group_ids: vec![id.into()],
            include_topology_description,
            ..Default::default()
        };
        let response =
            self.call_group(id, &request, |r| r.groups.first().map_or(0, |g| g.error_code)).await?;
        let coordinator = self.coordinator(Coordinator::Group, id).await?;
        let found = response.groups.into_iter().next().ok_or_else(|| no_description(id))?;
        check(format_args!("group {id}"), found.error_code, found.error_message.as_deref())?;
        let topology = found.topology.clone().unwrap_or_default();
        let members = found.members.iter().map(|member| GroupMember {
            id: member.member_id.to_string(),
            instance: member.instance_id.as_ref().map(ToString::to_string),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            partitions: input_partitions(&topology, member),
            target: None,
            epoch: Some(member.member_epoch),
        });
        let group = Group {
            id: id.to_owned(),
            state: found.group_state.to_string(),
            kind: "streams",
            assignor: found.assignor_name.as_deref().unwrap_or_default().to_owned(),
            coordinator,
            epochs: Some((found.group_epoch, found.assignment_epoch)),
            members: members.collect(),
        };
        Ok((group, found))
    }

    /// Returns the start offset and lag of a share group in each partition. Fails if the state of any
    /// partition is unavailable.
    pub(crate) async fn list_share_group_offsets(
        &mut self,
        group: &str,
    ) -> Outcome<BTreeMap<TopicPartition, SharePartitionOffset>> {
        let mut found = BTreeMap::new();
        for (partition, state) in self.describe_share_partitions(group).await? {
            let state = state?;
            if let Some(start) = state.start {
                found.insert(partition, SharePartitionOffset { start, lag: state.lag });
            }
        }
        Ok(found)
    }
}

fn no_description(group: &str) -> Failure {
    Failure::Failed(format!("the coordinator returned no description of group {group}"))
}

/// The input partitions of a streams member's active tasks.
fn input_partitions(topology: &Topology, member: &Member) -> Vec<TopicPartition> {
    let mut partitions = Vec::new();
    for sub in topology.subtopologies.iter().flatten() {
        let repartitioned = sub.repartition_source_topics.iter().map(|topic| &topic.name);
        let topics: Vec<_> = sub.source_topics.iter().chain(repartitioned).collect();
        let tasks = member.assignment.active_tasks.iter();
        for task in tasks.filter(|task| task.subtopology_id == sub.subtopology_id) {
            partitions.extend(topics.iter().flat_map(|topic| expand(topic, &task.partitions)));
        }
    }
    partitions
}
