//! ConsumerGroupDescribe (KIP-848), like Kafka's `ConsumerGroup.asDescribedGroup`.

use bytestring::ByteString;
use ottla_metadata::Image;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};

use super::{ConsumerGroup, Partitions};
use crate::shard::GroupCoordinatorShard;

/// The values of `MemberType` in the response.
const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

impl GroupCoordinatorShard {
    pub(crate) fn describe_consumer_group(&self, id: &ByteString) -> DescribedGroup {
        if id.is_empty() {
            return describe_error(id, ErrorCode::InvalidGroupId.code());
        }
        match self.consumers.get(id) {
            Some(group) => group.describe(id, &self.topics.image(), self.config.assignor()),
            None => describe_error(id, ErrorCode::GroupIdNotFound.code()),
        }
    }
}

impl ConsumerGroup {
    /// The partitions that members own, including those that are pending revocation.
    pub(crate) fn owned_partitions(&self) -> impl Iterator<Item = (ottla_protocol::Uuid, i32)> {
        self.owners.keys().copied()
    }

    fn describe(&self, id: &ByteString, image: &Image, default: &'static str) -> DescribedGroup {
        let members = self.members.iter().map(|(member_id, member)| {
            let current = self.current.get(member_id).cloned().unwrap_or_default();
            let mut has = Partitions::new();
            for (topic, partitions) in current.assigned.iter().chain(&current.revoking) {
                has.entry(*topic).or_default().extend(partitions.keys());
            }
            let target = self.targets.get(member_id);
            let is_classic = member.classic_member_metadata.is_some();
            Member {
                member_id: member_id.clone(),
                instance_id: member.instance_id.clone(),
                rack_id: member.rack_id.clone(),
                member_epoch: current.epoch,
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                subscribed_topic_names: member.subscribed_topic_names.clone(),
                subscribed_topic_regex: Some(
                    member.subscribed_topic_regex.clone().unwrap_or_default(),
                ),
                assignment: assignment(image, &has),
                target_assignment: target
                    .map(|target| assignment(image, target))
                    .unwrap_or_default(),
                member_type: if is_classic { CLASSIC_MEMBER } else { CONSUMER_MEMBER },
                ..Default::default()
            }
        });
        DescribedGroup {
            group_id: id.clone(),
            group_state: ByteString::from_static(self.state()),
            group_epoch: self.epochs.group,
            assignment_epoch: self.epochs.assignment,
            assignor_name: self.preferred_assignor().cloned().unwrap_or_else(|| default.into()),
            members: members.collect(),
            ..Default::default()
        }
    }
}

/// Converts an assignment for a ConsumerGroupDescribe response. Deleted topics are omitted, because
/// their names can no longer be looked up.
fn assignment(image: &Image, partitions: &Partitions) -> Assignment {
    let topics = partitions.iter().filter_map(|(topic_id, partitions)| {
        let topic_name = ByteString::from(&*image.topic_by_id(*topic_id)?.name);
        let (topic_id, partitions) = (*topic_id, partitions.iter().copied().collect());
        Some(TopicPartitions { topic_id, topic_name, partitions, ..Default::default() })
    });
    Assignment { topic_partitions: topics.collect(), ..Default::default() }
}

/// Builds a group's entry in a ConsumerGroupDescribe response for the error `code`.
pub(crate) fn describe_error(id: &ByteString, code: i16) -> DescribedGroup {
    let is_missing = code == ErrorCode::GroupIdNotFound.code();
    DescribedGroup {
        error_code: code,
        error_message: is_missing.then(|| format!("Group {id} not found.").into()),
        group_id: id.clone(),
        ..Default::default()
    }
}
