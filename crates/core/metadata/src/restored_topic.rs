//! The state with which a restore from remote storage creates a topic.
//!
//! A tagged field of the topic's entry in CreateTopics holds the topic id, the leader epoch and the producer id,
//! big-endian. Kafka's controllers ignore it, but reject the `ottla.remote.restore` that accompanies it.

use ottla_protocol::Uuid;
use ottla_protocol::codec::UnknownTaggedField;
use ottla_protocol::ids::LeaderEpoch;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::private_tags::RESTORED_TOPIC;

/// The values that a new topic continues from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestoredTopic {
    /// The topic's id.
    pub id: Uuid,
    /// The first leader epoch of every partition.
    pub leader_epoch: LeaderEpoch,
    /// The lowest producer id that the controller may still allocate.
    pub next_producer_id: i64,
}

impl RestoredTopic {
    /// A broker discards its block of producer ids once the controller is this far ahead of it.
    pub const PRODUCER_ID_MARGIN: i64 = 1_000_000;

    /// Adds the values to a topic's entry.
    pub fn attach(&self, topic: &mut CreatableTopic) {
        let data = [
            &self.id.0[..],
            &self.leader_epoch.0.to_be_bytes(),
            &self.next_producer_id.to_be_bytes(),
        ];
        topic
            .unknown_tagged_fields
            .push(UnknownTaggedField { tag: RESTORED_TOPIC, data: data.concat().into() });
    }

    /// Decodes the values in a topic's entry; `None` if the field is missing or malformed.
    #[must_use]
    pub fn read(topic: &CreatableTopic) -> Option<Self> {
        let fields = topic.unknown_tagged_fields.as_slice();
        let (id, rest) =
            fields.iter().find(|field| field.tag == RESTORED_TOPIC)?.data.split_first_chunk()?;
        let (epoch, producer_id) = rest.split_first_chunk()?;
        Some(Self {
            id: Uuid(*id),
            leader_epoch: LeaderEpoch(i32::from_be_bytes(*epoch)),
            next_producer_id: i64::from_be_bytes(producer_id.try_into().ok()?),
        })
    }
}
