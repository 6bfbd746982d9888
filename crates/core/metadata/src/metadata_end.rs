//! Orders the registrations of a broker's successive processes. Kafka has no counterpart.
//!
//! The network can deliver a dead process's BrokerRegistration after its successor's. The controller would then
//! revoke the live process's epoch. Each request therefore says how much metadata its sender had, and replaces
//! only a registration that the sender knew.

use ottla_protocol::codec::UnknownTaggedField;
use ottla_protocol::ids::Offset;
use ottla_protocol::messages::BrokerRegistrationRequest;
use ottla_protocol::private_tags::METADATA_END;

use crate::image::BrokerRegistration;

/// The end offset of the committed metadata that a registering broker has.
#[derive(Debug, Clone, Copy)]
pub struct MetadataEnd(pub Offset);

impl MetadataEnd {
    /// Adds the offset to a registration. Tags must ascend, so call it after the restart proof's.
    pub fn attach(self, request: &mut BrokerRegistrationRequest) {
        let data = self.0.0.to_be_bytes().into_iter().collect();
        request.unknown_tagged_fields.push(UnknownTaggedField { tag: METADATA_END, data });
    }

    /// Whether the sender of `request` had not seen the registration `known`. False if the request has no offset.
    #[must_use]
    pub fn precedes(request: &BrokerRegistrationRequest, known: &BrokerRegistration) -> bool {
        let mut fields = request.unknown_tagged_fields.as_slice().iter();
        let end = fields.find(|it| it.tag == METADATA_END).and_then(|it| it.data.first_chunk());
        end.is_some_and(|end| i64::from_be_bytes(*end) <= known.epoch)
    }
}
