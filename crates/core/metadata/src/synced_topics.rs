//! The topics of which a restarted broker has lost no acknowledged record, although its shutdown was unclean.
//!
//! A tagged field of BrokerRegistration holds the big-endian broker epoch, and then the topic ids. Kafka's
//! controllers ignore it. Any change to this format requires a new tag.

use std::collections::BTreeSet;

use ottla_protocol::Uuid;
use ottla_protocol::codec::UnknownTaggedField;
use ottla_protocol::messages::BrokerRegistrationRequest;
use ottla_protocol::private_tags::SYNCED_TOPICS;

/// The topics whose records a broker process always synced before it acknowledged them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SyncedTopics {
    /// The broker epoch of that process.
    pub broker_epoch: i64,
    /// The topic ids.
    pub ids: BTreeSet<Uuid>,
}

impl SyncedTopics {
    /// Adds the topics to a registration, unless there are none.
    pub fn attach(&self, request: &mut BrokerRegistrationRequest) {
        if !self.ids.is_empty() {
            let ids = self.ids.iter().flat_map(|id| id.0);
            let data = self.broker_epoch.to_be_bytes().into_iter().chain(ids).collect();
            request.unknown_tagged_fields.push(UnknownTaggedField { tag: SYNCED_TOPICS, data });
        }
    }

    /// Decodes the topics in a registration; `None` if the field is missing or malformed.
    pub(crate) fn read(request: &BrokerRegistrationRequest) -> Option<Self> {
        let fields = request.unknown_tagged_fields.as_slice();
        let (epoch, ids) =
            fields.iter().find(|field| field.tag == SYNCED_TOPICS)?.data.split_first_chunk()?;
        let (ids, []) = ids.as_chunks() else { return None };
        Some(Self {
            broker_epoch: i64::from_be_bytes(*epoch),
            ids: ids.iter().copied().map(Uuid).collect(),
        })
    }
}
