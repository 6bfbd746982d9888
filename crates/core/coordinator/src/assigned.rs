//! Finds the partitions that a group consumes without a committed offset, for the measurement of consumer lag.

use std::collections::BTreeSet;

use bytes::Bytes;
use bytestring::ByteString;
use ottla_metadata::{Image, TopicImage};
use ottla_protocol::Uuid;
use ottla_protocol::codec::decode_prefix;
use ottla_protocol::ids::PartitionIndex;
use ottla_protocol::messages::ConsumerProtocolAssignment;

use crate::classic::CONSUMER;
use crate::shard::GroupCoordinatorShard;

impl GroupCoordinatorShard {
    /// Returns each existing partition that is assigned to a member of a group, but in which the group has no
    /// committed offset. Omits share groups, which never commit.
    #[must_use]
    pub fn assigned_without_offset(
        &self,
        image: &Image,
    ) -> BTreeSet<(ByteString, Uuid, PartitionIndex)> {
        let mut found = BTreeSet::new();
        let mut add = |group: &ByteString, topic: &TopicImage, index: i32| {
            let offsets = self.offsets.group(group).and_then(|all| all.committed.get(&*topic.name));
            // A negative offset means that the group has none.
            if offsets.and_then(|all| all.get(&index)).is_none_or(|it| it.offset < 0)
                && topic.partition(PartitionIndex(index)).is_some()
            {
                found.insert((group.clone(), topic.id, PartitionIndex(index)));
            }
        };
        for group in self.groups.values().filter(|it| it.protocol_type.as_deref() == Some(CONSUMER))
        {
            let assignments = group.members.values().filter_map(|it| decode(&it.assignment));
            for assigned in assignments.flat_map(|it| it.assigned_partitions) {
                let Some(topic) = image.topic(&assigned.topic) else { continue };
                for index in assigned.partitions {
                    add(&group.id, topic, index);
                }
            }
        }
        for (id, group) in &self.consumers {
            for (topic_id, index) in group.owned_partitions() {
                let Some(topic) = image.topic_by_id(topic_id) else { continue };
                add(id, topic, index);
            }
        }
        for (id, group) in &self.streams {
            for (name, index) in group.input_partitions() {
                let Some(topic) = image.topic(name) else { continue };
                add(id, topic, index);
            }
        }
        found
    }
}

/// Decodes a classic member's assignment. Every version starts with the fields of version 0.
fn decode(assignment: &Bytes) -> Option<ConsumerProtocolAssignment> {
    let body = assignment.get(size_of::<i16>()..)?;
    decode_prefix(assignment.slice_ref(body), 0).ok()
}
