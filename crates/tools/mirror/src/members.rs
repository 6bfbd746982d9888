//! The topics that the members of many groups use. One request describes the groups of one type at one coordinator.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::Cluster;
use ottla_client::failure::{Outcome, check};
use ottla_client::member::read_assignment;
use ottla_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use ottla_protocol::messages::list_groups_response::ListedGroup;
use ottla_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, DescribeShareGroupOffsetsRequest,
    ShareGroupDescribeRequest, StreamsGroupDescribeRequest,
};
use ottla_protocol::{ByteString, ErrorCode};

use crate::groups::is_share_group;

const GROUPS_PER_REQUEST: usize = 500;

/// The members of one group.
#[derive(Debug, Default)]
pub(crate) struct Members {
    /// `None` if ACLs hide the members. They do so if the user may not describe one of the group's topics.
    pub(crate) count: Option<usize>,
    /// The assigned topics. Of a share group with hidden members, the visible topics in which it has state.
    pub(crate) topics: BTreeSet<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum GroupType {
    Classic,
    Consumer,
    Share,
    Streams,
}

/// A group's entry in a response: its id, error code, number of members and assigned topics.
type Described = (ByteString, i16, usize, BTreeSet<String>);

/// Describes the listed groups that are not empty. Each comes with the id of its coordinator.
pub(crate) async fn describe(
    cluster: &mut Cluster,
    groups: &[(i32, ListedGroup)],
) -> Outcome<BTreeMap<String, Members>> {
    let (mut batches, mut found) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
    for (broker, group) in groups.iter().filter(|(_, it)| it.group_state != "Empty") {
        batches.entry((*broker, GroupType::of(group))).or_default().push(group.group_id.clone());
    }
    for ((broker, kind), ids) in batches {
        for ids in ids.chunks(GROUPS_PER_REQUEST) {
            let mut hidden = Vec::new();
            for (id, code, count, topics) in kind.describe(cluster, broker, ids.to_vec()).await? {
                let members = match ErrorCode::from_code(code) {
                    Some(ErrorCode::GroupIdNotFound) => continue,
                    Some(
                        ErrorCode::TopicAuthorizationFailed | ErrorCode::GroupAuthorizationFailed,
                    ) => {
                        hidden.push(id.clone());
                        Members::default()
                    }
                    _ => check(format_args!("failed to describe group {id}"), code, None)
                        .map(|()| Members { count: Some(count), topics })?,
                };
                found.insert(id.to_string(), members);
            }
            if kind == GroupType::Share && !hidden.is_empty() {
                found.extend(share_state(cluster, broker, hidden).await?);
            }
        }
    }
    Ok(found)
}

/// Unlike a description, the offsets of a share group omit only the topics that the user may not describe.
async fn share_state(
    cluster: &mut Cluster,
    broker: i32,
    ids: Vec<ByteString>,
) -> Outcome<impl Iterator<Item = (String, Members)> + use<>> {
    let group = |group_id| DescribeShareGroupOffsetsRequestGroup {
        group_id,
        topics: None,
        ..Default::default()
    };
    let request = DescribeShareGroupOffsetsRequest {
        groups: ids.into_iter().map(group).collect(),
        ..Default::default()
    };
    let response = cluster.call_broker(broker, &request, i16::MAX).await?;
    Ok(response.groups.into_iter().map(|group| {
        let topics = group.topics.iter().map(|it| it.topic_name.to_string()).collect();
        (group.group_id.to_string(), Members { count: None, topics })
    }))
}

impl GroupType {
    fn of(group: &ListedGroup) -> Self {
        match group.group_type.to_ascii_lowercase().as_str() {
            "consumer" => Self::Consumer,
            "streams" => Self::Streams,
            _ => {
                if is_share_group(group) {
                    Self::Share
                } else {
                    Self::Classic
                }
            }
        }
    }

    async fn describe(
        self,
        cluster: &mut Cluster,
        broker: i32,
        ids: Vec<ByteString>,
    ) -> Outcome<Vec<Described>> {
        Ok(match self {
            Self::Classic => {
                let request = DescribeGroupsRequest { groups: ids, ..Default::default() };
                let groups = cluster.call_broker(broker, &request, i16::MAX).await?.groups;
                Vec::from_iter(groups.into_iter().map(|group| {
                    // Other protocols have other assignments, and any client can send an invalid one.
                    let is_consumer_group = group.protocol_type == "consumer";
                    let consumers = if is_consumer_group { group.members.as_slice() } else { &[] };
                    let assigned =
                        consumers.iter().flat_map(|it| read_assignment(&it.member_assignment));
                    let topics = assigned.flatten().map(|it| it.topic).collect();
                    (group.group_id, group.error_code, group.members.len(), topics)
                }))
            }
            Self::Consumer => {
                let request = ConsumerGroupDescribeRequest { group_ids: ids, ..Default::default() };
                let groups = cluster.call_broker(broker, &request, i16::MAX).await?.groups;
                Vec::from_iter(groups.into_iter().map(|group| {
                    let members = group.members.iter();
                    let assigned = members.flat_map(|it| [&it.assignment, &it.target_assignment]);
                    let topics = assigned.flat_map(|it| &it.topic_partitions);
                    let topics = topics.map(|it| it.topic_name.to_string()).collect();
                    (group.group_id, group.error_code, group.members.len(), topics)
                }))
            }
            Self::Share => {
                let request = ShareGroupDescribeRequest { group_ids: ids, ..Default::default() };
                let groups = cluster.call_broker(broker, &request, i16::MAX).await?.groups;
                Vec::from_iter(groups.into_iter().map(|group| {
                    let topics =
                        group.members.iter().flat_map(|it| &it.assignment.topic_partitions);
                    let topics = topics.map(|it| it.topic_name.to_string()).collect();
                    (group.group_id, group.error_code, group.members.len(), topics)
                }))
            }
            Self::Streams => {
                let request = StreamsGroupDescribeRequest { group_ids: ids, ..Default::default() };
                let groups = cluster.call_broker(broker, &request, i16::MAX).await?.groups;
                Vec::from_iter(groups.into_iter().map(|group| {
                    let parts =
                        group.topology.iter().flat_map(|it| it.subtopologies.iter().flatten());
                    let topics = parts.flat_map(|part| {
                        let repartitioned =
                            part.repartition_source_topics.iter().map(|it| &it.name);
                        part.source_topics.iter().chain(repartitioned)
                    });
                    let topics = topics.map(ToString::to_string).collect();
                    (group.group_id, group.error_code, group.members.len(), topics)
                }))
            }
        })
    }
}
