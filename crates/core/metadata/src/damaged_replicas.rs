//! The replicas that a broker found incomplete after it had registered as if it had lost nothing.
//!
//! A tagged field of its second BrokerRegistration holds the broker epoch of the first, and then a topic id and
//! a 32-bit partition index for each replica, all big-endian. Kafka's controllers ignore the field, and so
//! distrust all replicas. Any change to this format requires a new tag.

use std::collections::BTreeSet;

use ottla_protocol::Uuid;
use ottla_protocol::codec::UnknownTaggedField;
use ottla_protocol::ids::PartitionIndex;
use ottla_protocol::messages::BrokerRegistrationRequest;
use ottla_protocol::private_tags::DAMAGED_REPLICAS;

/// The exceptions to a registration under which the broker was never unfenced.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DamagedReplicas {
    /// The broker epoch of that registration.
    pub broker_epoch: i64,
    /// The replicas that may lack acknowledged records.
    pub partitions: BTreeSet<(Uuid, PartitionIndex)>,
}

impl DamagedReplicas {
    /// Adds the replicas to a registration.
    pub fn attach(&self, request: &mut BrokerRegistrationRequest) {
        let entries = self
            .partitions
            .iter()
            .flat_map(|(id, index)| id.0.into_iter().chain(index.0.to_be_bytes()));
        let data = self.broker_epoch.to_be_bytes().into_iter().chain(entries).collect();
        request.unknown_tagged_fields.push(UnknownTaggedField { tag: DAMAGED_REPLICAS, data });
    }

    /// Decodes the replicas in a registration; `None` if the field is missing or malformed.
    pub(crate) fn read(request: &BrokerRegistrationRequest) -> Option<Self> {
        let fields = request.unknown_tagged_fields.as_slice();
        let (epoch, entries) =
            fields.iter().find(|field| field.tag == DAMAGED_REPLICAS)?.data.split_first_chunk()?;
        let (entries, []) = entries.as_chunks::<20>() else { return None };
        let partitions = entries.iter().map(|&[id @ .., a, b, c, d]| {
            (Uuid(id), PartitionIndex(i32::from_be_bytes([a, b, c, d])))
        });
        Some(Self { broker_epoch: i64::from_be_bytes(*epoch), partitions: partitions.collect() })
    }
}
