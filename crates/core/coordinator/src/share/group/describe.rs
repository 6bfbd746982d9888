//! ShareGroupDescribe (KIP-932), like Kafka's `ShareGroup.asDescribedGroup`.

use bytestring::ByteString;
use ottla_metadata::Image;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::share_group_describe_response::{
    Assignment as DescribedAssignment, DescribedGroup, Member as DescribedMember,
    TopicPartitions as DescribedPartitions,
};

use super::ShareGroup;
use crate::shard::GroupCoordinatorShard;

/// The name of the only assignor for share groups.
const ASSIGNOR: ByteString = ByteString::from_static("simple");

impl GroupCoordinatorShard {
    pub(crate) fn describe_share_group(&self, id: &ByteString) -> DescribedGroup {
        if id.is_empty() {
            return describe_error(id, ErrorCode::InvalidGroupId.code());
        }
        match self.shares.get(id) {
            None => describe_error(id, ErrorCode::GroupIdNotFound.code()),
            Some(group) => group.describe(id, &self.topics.image()),
        }
    }
}

impl ShareGroup {
    fn describe(&self, id: &ByteString, image: &Image) -> DescribedGroup {
        let members = self.members.iter().map(|(member_id, member)| {
            let current = self.current.get(member_id).into_iter().flat_map(|one| &one.assigned);
            let assigned = current.filter_map(|(topic_id, partitions)| {
                let topic_name = ByteString::from(&*image.topic_by_id(*topic_id)?.name);
                let (topic_id, partitions) = (*topic_id, partitions.iter().copied().collect());
                Some(DescribedPartitions { topic_id, topic_name, partitions, ..Default::default() })
            });
            let topic_partitions = assigned.collect();
            DescribedMember {
                member_id: member_id.clone(),
                rack_id: member.rack_id.clone(),
                member_epoch: self.current.get(member_id).map_or(0, |one| one.progress.epoch),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                subscribed_topic_names: member.subscribed_topic_names.clone(),
                assignment: DescribedAssignment { topic_partitions, ..Default::default() },
                ..Default::default()
            }
        });
        DescribedGroup {
            group_id: id.clone(),
            group_state: ByteString::from_static(self.state()),
            group_epoch: self.epochs.group,
            assignment_epoch: self.epochs.assignment,
            assignor_name: ASSIGNOR,
            members: members.collect(),
            ..Default::default()
        }
    }
}

/// Builds a group's entry in a ShareGroupDescribe response for the error `code`.
pub(crate) fn describe_error(id: &ByteString, code: i16) -> DescribedGroup {
    let is_missing = code == ErrorCode::GroupIdNotFound.code();
    DescribedGroup {
        error_code: code,
        error_message: is_missing.then(|| format!("Group {id} not found.").into()),
        group_id: id.clone(),
        ..Default::default()
    }
}
