//! StreamsGroupDescribe (KIP-1071), like Kafka's `StreamsGroup.asDescribedGroup`.

use bytestring::ByteString;
use ottla_metadata::Image;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::streams_group_describe_response as r;
use ottla_protocol::messages::streams_group_topology_value as stored;

use super::{Assignment, StreamsGroup, Tasks, topology};
use crate::shard::GroupCoordinatorShard;

/// The name of the only task assignor for streams groups.
const ASSIGNOR: ByteString = ByteString::from_static("sticky");

impl GroupCoordinatorShard {
    pub(crate) fn describe_streams_group(&self, id: &ByteString) -> r::DescribedGroup {
        if id.is_empty() {
            return describe_error(id, ErrorCode::InvalidGroupId.code());
        }
        match self.streams.get(id) {
            None => describe_error(id, ErrorCode::GroupIdNotFound.code()),
            Some(group) => group.describe(id, &self.topics.image()),
        }
    }
}

impl StreamsGroup {
    /// The topics and partition indexes that the members' active tasks read.
    pub(crate) fn input_partitions(&self) -> impl Iterator<Item = (&ByteString, i32)> {
        let subtopologies = self.topology.iter().flat_map(|topology| &topology.subtopologies);
        subtopologies.flat_map(move |sub| {
            let members = self.current.values();
            let tasks = members.filter_map(move |it| it.assigned.active.get(&sub.subtopology_id));
            tasks.flatten().flat_map(move |&index| {
                let repartitioned = sub.repartition_source_topics.iter().map(|topic| &topic.name);
                sub.source_topics.iter().chain(repartitioned).map(move |topic| (topic, index))
            })
        })
    }

    fn describe(&self, id: &ByteString, image: &Image) -> r::DescribedGroup {
        let members = self.members.iter().map(|(member_id, member)| {
            let current = self.current.get(member_id).cloned().unwrap_or_default();
            let offsets = self.transient.offsets.get(member_id).cloned().unwrap_or_default();
            r::Member {
                member_id: member_id.clone(),
                member_epoch: current.epoch,
                instance_id: member.instance_id.clone(),
                rack_id: member.rack_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                topology_epoch: member.topology_epoch,
                process_id: member.process_id.clone(),
                user_endpoint: member.user_endpoint.as_ref().map(|endpoint| r::Endpoint {
                    host: endpoint.host.clone(),
                    port: endpoint.port,
                    ..Default::default()
                }),
                client_tags: member
                    .client_tags
                    .iter()
                    .map(|tag| r::KeyValue {
                        key: tag.key.clone(),
                        value: tag.value.clone(),
                        ..Default::default()
                    })
                    .collect(),
                task_offsets: described_offsets(&offsets.positions),
                task_end_offsets: described_offsets(&offsets.ends),
                assignment: assignment(&current.assigned),
                target_assignment: self.targets.get(member_id).map(assignment).unwrap_or_default(),
                ..Default::default()
            }
        });
        r::DescribedGroup {
            group_id: id.clone(),
            group_state: ByteString::from_static(self.state()),
            group_epoch: self.epochs.group,
            assignment_epoch: self.epochs.assignment,
            topology: self.topology.as_ref().map(|topology| described(topology, image)),
            members: members.collect(),
            assignor_name: Some(ASSIGNOR),
            ..Default::default()
        }
    }
}

fn described_offsets(offsets: &[super::heartbeat::TaskOffset]) -> Vec<r::TaskOffset> {
    let offsets = offsets.iter().map(|offset| r::TaskOffset {
        subtopology_id: offset.subtopology_id.clone(),
        partition: offset.partition,
        offset: offset.offset,
        ..Default::default()
    });
    offsets.collect()
}

fn assignment(tasks: &Assignment) -> r::Assignment {
    let ids = |tasks: &Tasks| -> Vec<r::TaskIds> {
        let tasks = tasks.iter().map(|(id, partitions)| r::TaskIds {
            subtopology_id: id.clone(),
            partitions: partitions.iter().copied().collect(),
            ..Default::default()
        });
        tasks.collect()
    };
    let (active_tasks, standby_tasks) = (ids(&tasks.active), ids(&tasks.standby));
    r::Assignment { active_tasks, standby_tasks, ..Default::default() }
}

/// Converts the topology for the response, with the derived partition counts of its internal
/// topics.
fn described(topology: &super::StreamsGroupTopologyValue, image: &Image) -> r::Topology {
    let configured = topology::configure(image, topology);
    let info = |topics: &[stored::TopicInfo]| -> Vec<r::TopicInfo> {
        let topics = topics.iter().map(|topic| r::TopicInfo {
            name: topic.name.clone(),
            partitions: configured.partitions.get(&topic.name).copied().unwrap_or(topic.partitions),
            replication_factor: topic.replication_factor,
            topic_configs: topic
                .topic_configs
                .iter()
                .map(|config| r::KeyValue {
                    key: config.key.clone(),
                    value: config.value.clone(),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        });
        topics.collect()
    };
    let subtopologies = topology.subtopologies.iter().map(|sub| r::Subtopology {
        subtopology_id: sub.subtopology_id.clone(),
        source_topics: sub.source_topics.clone(),
        repartition_sink_topics: sub.repartition_sink_topics.clone(),
        state_changelog_topics: info(&sub.state_changelog_topics),
        repartition_source_topics: info(&sub.repartition_source_topics),
        ..Default::default()
    });
    let subtopologies = Some(subtopologies.collect());
    r::Topology { epoch: topology.epoch, subtopologies, ..Default::default() }
}

/// Builds a group's entry in a StreamsGroupDescribe response for the error `code`.
pub(crate) fn describe_error(id: &ByteString, code: i16) -> r::DescribedGroup {
    let is_missing = code == ErrorCode::GroupIdNotFound.code();
    r::DescribedGroup {
        error_code: code,
        error_message: is_missing.then(|| format!("Group {id} not found.").into()),
        group_id: id.clone(),
        ..Default::default()
    }
}
