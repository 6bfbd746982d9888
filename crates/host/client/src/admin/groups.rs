//! Consumer groups: listing, describing and deleting them, and their committed offsets.

use std::collections::BTreeMap;

use ottla_protocol::codec::ApiRequest;
use ottla_protocol::messages::consumer_group_describe_response::Assignment;
use ottla_protocol::messages::list_groups_response::ListedGroup;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use ottla_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DeleteGroupsRequest,
    DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse, ListGroupsRequest,
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetFetchRequest,
};
use ottla_protocol::{ByteString, ErrorCode};

use crate::failure::{Failure, Outcome, check, no_description, no_result};
use crate::member::read_assignment;
use crate::partition::{expand, first_missing, topic_entries};
use crate::{Cluster, Coordinator, TopicPartition};

/// The highest versions used of OffsetFetch (the last for a single group) and OffsetCommit. Both identify
/// topics by name.
const OFFSET_FETCH_MAX: i16 = 7;
/// The last version of OffsetCommit that names topics instead of using ids.
const OFFSET_COMMIT_MAX: i16 = 9;
/// The last version of OffsetCommit with `retention_time_ms`.
const OFFSET_COMMIT_WITH_RETENTION_MAX: i16 = 4;

/// The description of a group of any type.
#[derive(Debug, Clone)]
pub struct Group {
    /// The group id.
    pub id: String,
    /// The state as the coordinator names it, such as `Empty`, `Stable`, `PreparingRebalance` or `Dead`.
    pub state: String,
    /// The group type: `classic`, `consumer`, `share` or `streams`.
    pub kind: &'static str,
    /// The name of the partition assignor.
    pub assignor: String,
    /// The coordinator's broker id.
    pub coordinator: i32,
    /// The group epoch and the assignment epoch; `None` for a classic group.
    pub epochs: Option<(i32, i32)>,
    /// The current members.
    pub members: Vec<GroupMember>,
}

/// A member of a group.
#[derive(Debug, Clone)]
pub struct GroupMember {
    /// The member id.
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The member's address, as the coordinator saw it.
    pub host: String,
    /// The member's current assignment.
    pub partitions: Vec<TopicPartition>,
    /// The member's target assignment; only in the consumer protocol (KIP-848).
    pub target: Option<Vec<TopicPartition>>,
    /// The member epoch; `None` in a classic group.
    pub epoch: Option<i32>,
}

/// A committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The offset of the next record to consume.
    pub offset: i64,
    /// The leader epoch of the last consumed record.
    pub leader_epoch: Option<i32>,
    /// The metadata string that was committed with the offset.
    pub metadata: String,
}

impl Cluster {
    /// Sends a request to a group's coordinator, at the highest common version.
    pub(super) async fn call_group<R: ApiRequest>(
        &mut self,
        group: &str,
        request: &R,
        error_code: fn(&R::Response) -> i16,
    ) -> Outcome<R::Response> {
        self.call_coordinator(Coordinator::Group, group, request, i16::MAX, error_code).await
    }

    /// Lists the groups of all coordinators, sorted by id.
    pub async fn list_groups(&mut self) -> Outcome<Vec<ListedGroup>> {
        let responses =
            self.call_all(&ListGroupsRequest::default(), "groups", |it| it.error_code).await?;
        let mut groups: Vec<_> = responses.into_iter().flat_map(|(_, it)| it.groups).collect();
        groups.sort_by(|a, b| a.group_id.cmp(&b.group_id));
        groups.dedup_by(|a, b| a.group_id == b.group_id);
        Ok(groups)
    }

    /// Lists the groups that one broker coordinates.
    pub(super) async fn list_groups_of(&mut self, broker: i32) -> Outcome<Vec<ListedGroup>> {
        let response = self.call_broker(broker, &ListGroupsRequest::default(), i16::MAX).await?;
        let what = format_args!("failed to list the groups of broker {broker}");
        check(what, response.error_code, None).map(|()| response.groups)
    }

    /// Like [`Self::describe_group`], but returns `None` for `GROUP_ID_NOT_FOUND`.
    pub async fn describe_group_or_none(&mut self, id: &str) -> Outcome<Option<Group>> {
        match self.describe_group(id).await {
            Err(failure) if failure.code() == Some(ErrorCode::GroupIdNotFound) => Ok(None),
            other => other.map(Some),
        }
    }

    /// Describes a consumer or classic group. For an unknown group, brokers before 4.0 report the state
    /// `Dead`.
    pub async fn describe_group(&mut self, id: &str) -> Outcome<Group> {
        if self.supports::<ConsumerGroupDescribeRequest>().await
            && let Some(group) = self.describe_consumer_group(id).await?
        {
            return Ok(group);
        }
        let request = DescribeGroupsRequest { groups: vec![id.into()], ..Default::default() };
        let code = |r: &DescribeGroupsResponse| r.groups.first().map_or(0, |g| g.error_code);
        let response = self.call_group(id, &request, code).await?;
        let coordinator = self.coordinator(Coordinator::Group, id).await?;
        let what = format!("group {id}");
        let found = response.groups.first().ok_or_else(|| no_description(&what))?;
        check(what, found.error_code, found.error_message.as_deref())?;
        let mut group = Group {
            id: id.to_owned(),
            state: found.group_state.to_string(),
            kind: "classic",
            assignor: found.protocol_data.to_string(),
            coordinator,
            epochs: None,
            members: Vec::new(),
        };
        for member in &found.members {
            let partitions = match &*found.protocol_type {
                "consumer" => read_assignment(&member.member_assignment)?,
                _ => Vec::new(),
            };
            group.members.push(GroupMember {
                id: member.member_id.to_string(),
                instance: member.group_instance_id.as_ref().map(ToString::to_string),
                client_id: member.client_id.to_string(),
                host: member.client_host.to_string(),
                partitions,
                target: None,
                epoch: None,
            });
        }
        Ok(group)
    }

    /// Describes a group of the consumer protocol (KIP-848); `None` if the id names no such group.
    async fn describe_consumer_group(&mut self, id: &str) -> Outcome<Option<Group>> {
        let request =
            ConsumerGroupDescribeRequest { group_ids: vec![id.into()], ..Default::default() };
        let code = |r: &ConsumerGroupDescribeResponse| r.groups.first().map_or(0, |g| g.error_code);
        let response = self.call_group(id, &request, code).await?;
        let coordinator = self.coordinator(Coordinator::Group, id).await?;
        let found =
            response.groups.first().ok_or_else(|| no_description(format_args!("group {id}")))?;
        let described =
            check(format_args!("group {id}"), found.error_code, found.error_message.as_deref());
        if none_if_other_type(described)?.is_none() {
            return Ok(None);
        }
        let partitions = |assignment: &Assignment| {
            let topics = assignment.topic_partitions.iter();
            topics.flat_map(|topic| expand(&topic.topic_name, &topic.partitions)).collect()
        };
        let members = found.members.iter().map(|member| GroupMember {
            id: member.member_id.to_string(),
            instance: member.instance_id.as_ref().map(ToString::to_string),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            partitions: partitions(&member.assignment),
            target: Some(partitions(&member.target_assignment)),
            epoch: Some(member.member_epoch),
        });
        Ok(Some(Group {
            id: id.to_owned(),
            state: found.group_state.to_string(),
            kind: "consumer",
            assignor: found.assignor_name.to_string(),
            coordinator,
            epochs: Some((found.group_epoch, found.assignment_epoch)),
            members: members.collect(),
        }))
    }

    /// Returns all committed offsets of a group.
    pub async fn list_consumer_group_offsets(
        &mut self,
        group: &str,
    ) -> Outcome<BTreeMap<TopicPartition, CommittedOffset>> {
        let request =
            OffsetFetchRequest { group_id: group.into(), topics: None, ..Default::default() };
        let (kind, max) = (Coordinator::Group, OFFSET_FETCH_MAX);
        let response = self.call_coordinator(kind, group, &request, max, |r| r.error_code).await?;
        check(format_args!("offsets of group {group}"), response.error_code, None)?;
        let mut found = BTreeMap::new();
        for topic in &response.topics {
            for part in topic.partitions.iter().filter(|part| part.committed_offset >= 0) {
                let partition = TopicPartition::new(&*topic.name, part.partition_index);
                let committed = CommittedOffset {
                    offset: part.committed_offset,
                    leader_epoch: Some(part.committed_leader_epoch).filter(|epoch| *epoch >= 0),
                    metadata: part.metadata.as_deref().unwrap_or_default().to_owned(),
                };
                found.insert(partition, committed);
            }
        }
        Ok(found)
    }

    /// Sets a group's committed offsets without joining the group. The coordinator accepts this only if the
    /// group is empty.
    pub async fn alter_consumer_group_offsets(
        &mut self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Outcome {
        self.commit_offsets(group, -1, ByteString::new(), offsets).await
    }

    /// Commits offsets as a member of the group in the given generation.
    pub async fn commit_offsets(
        &mut self,
        group: &str,
        generation: i32,
        member: ByteString,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Outcome {
        let bare = |offset| CommittedOffset { offset, leader_epoch: None, metadata: String::new() };
        let offsets = offsets.iter().map(|(partition, offset)| (partition.clone(), bare(*offset)));
        self.commit_offsets_with_metadata(group, generation, member, &offsets.collect()).await
    }

    /// Like [`Self::commit_offsets`], with each offset's leader epoch and metadata.
    pub async fn commit_offsets_with_metadata(
        &mut self,
        group: &str,
        generation: i32,
        member: ByteString,
        offsets: &BTreeMap<TopicPartition, CommittedOffset>,
    ) -> Outcome {
        let request = OffsetCommitRequest {
            group_id: group.into(),
            generation_id_or_member_epoch: generation,
            member_id: member,
            ..Default::default()
        };
        self.send_commit(request, offsets, OFFSET_COMMIT_MAX).await
    }

    /// Like [`Self::alter_consumer_group_offsets`], for offsets that expire after `retention` instead of
    /// `offsets.retention.minutes`.
    pub async fn commit_offsets_for(
        &mut self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, CommittedOffset>,
        retention: std::time::Duration,
    ) -> Outcome {
        let request = OffsetCommitRequest {
            group_id: group.into(),
            generation_id_or_member_epoch: -1,
            retention_time_ms: i64::try_from(retention.as_millis()).unwrap_or(i64::MAX),
            ..Default::default()
        };
        self.send_commit(request, offsets, OFFSET_COMMIT_WITH_RETENTION_MAX).await
    }

    async fn send_commit(
        &mut self,
        mut request: OffsetCommitRequest,
        offsets: &BTreeMap<TopicPartition, CommittedOffset>,
        version_max: i16,
    ) -> Outcome {
        if offsets.is_empty() {
            return Ok(());
        }
        let partition = |partition_index, one: &CommittedOffset| OffsetCommitRequestPartition {
            partition_index,
            committed_offset: one.offset,
            committed_leader_epoch: one.leader_epoch.unwrap_or(-1),
            committed_metadata: Some(one.metadata.as_str().into()),
            ..Default::default()
        };
        let topic =
            |name, partitions| OffsetCommitRequestTopic { name, partitions, ..Default::default() };
        request.topics = topic_entries(offsets, partition, topic);
        let group = &*request.group_id;
        let first = |response: &OffsetCommitResponse| {
            let mut parts = response.topics.iter().flat_map(|topic| &topic.partitions);
            parts.find(|part| part.error_code != 0).map_or(0, |part| part.error_code)
        };
        let response =
            self.call_coordinator(Coordinator::Group, group, &request, version_max, first).await?;
        let mut returned = Vec::new();
        for topic in &response.topics {
            for part in &topic.partitions {
                let what = format_args!(
                    "failed to commit the offset of {}-{} for group {group}",
                    topic.name, part.partition_index
                );
                check(what, part.error_code, None)?;
                returned.push(TopicPartition::new(&*topic.name, part.partition_index));
            }
        }
        first_missing(offsets.keys(), returned)
            .map_or(Ok(()), |partition| Err(no_offset_result(group, partition)))
    }

    /// Deletes a group and its committed offsets.
    pub async fn delete_group(&mut self, group: &str) -> Outcome {
        let request =
            DeleteGroupsRequest { groups_names: vec![group.into()], ..Default::default() };
        let code = |r: &DeleteGroupsResponse| r.results.first().map_or(0, |g| g.error_code);
        let response = self.call_group(group, &request, code).await?;
        let what = format!("group {group}");
        let result = response.results.first().ok_or_else(|| no_result(&what))?;
        check(what, result.error_code, result.error_message.as_deref())
    }

    /// Deletes committed offsets. Returns each partition's error code for the caller to check.
    pub async fn delete_consumer_group_offsets(
        &mut self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Outcome<BTreeMap<TopicPartition, i16>> {
        let topics = topic_entries(
            partitions.iter().map(|partition| (partition, ())),
            |partition_index, ()| OffsetDeleteRequestPartition { partition_index },
            |name, partitions| OffsetDeleteRequestTopic { name, partitions },
        );
        let request = OffsetDeleteRequest { group_id: group.into(), topics };
        let response = self.call_group(group, &request, |r| r.error_code).await?;
        check(format_args!("offsets of group {group}"), response.error_code, None)?;
        let codes = response.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|part| {
                (TopicPartition::new(&*topic.name, part.partition_index), part.error_code)
            })
        });
        let codes: BTreeMap<_, _> = codes.collect();
        if let Some(partition) = partitions.iter().find(|it| !codes.contains_key(it)) {
            return Err(no_offset_result(group, partition));
        }
        Ok(codes)
    }
}

pub(super) fn no_offset_result(group: &str, partition: &TopicPartition) -> Failure {
    no_result(format_args!("the offset of group {group} in {partition}"))
}

/// Maps the errors that mean "no group of the requested type has this id" to `None`. Any other error leaves
/// the group's type unknown.
pub(super) fn none_if_other_type<T>(described: Outcome<T>) -> Outcome<Option<T>> {
    let codes =
        [ErrorCode::GroupIdNotFound, ErrorCode::UnsupportedVersion, ErrorCode::InvalidGroupId];
    match described {
        Err(failure) if failure.code().is_some_and(|code| codes.contains(&code)) => Ok(None),
        other => other.map(Some),
    }
}
