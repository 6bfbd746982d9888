//! One client's view of the leader of one partition.

use bytes::Bytes;
use ottla_protocol::Uuid;
use ottla_protocol::messages::MetadataRequest;
use ottla_protocol::messages::metadata_request::MetadataRequestTopic;

use super::{Connections, Context};
use crate::model::{ANY, BrokerNumber, PartitionId};

const METADATA: i16 = 12;

#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) topic: &'static str,
    pub(crate) partition_id: PartitionId,
    pub(crate) leader: Option<BrokerNumber>,
    pub(crate) leader_epoch: i32,
    /// Whether the client keeps a leader whose requests time out, and gets metadata from any broker.
    pub(crate) is_sticky: bool,
}

impl Route {
    pub(crate) fn new(topic: &'static str, index: i32) -> Self {
        Self {
            topic,
            partition_id: (Uuid::default(), index),
            leader: None,
            leader_epoch: 0,
            is_sticky: false,
        }
    }

    pub(crate) fn sticky(self) -> Self {
        Self { is_sticky: true, ..self }
    }

    /// Requests metadata. The response goes to [`Route::update`].
    pub(crate) fn refresh(&self, cx: &mut Context<'_>, connections: &mut Connections) {
        let topic = MetadataRequestTopic { name: Some(self.topic.into()), ..Default::default() };
        let request = MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
        let node = if self.is_sticky { ANY } else { cx.model.leaders.any_healthy(cx.rng) };
        connections.to(node).send(cx, METADATA, &request);
    }

    /// Takes the leader from a Metadata response, unless its epoch is stale.
    pub(crate) fn update(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        let Some(response) = cx.decode::<MetadataRequest>(frame, METADATA) else { return };
        let Some(topic) = response.topics.first() else { return };
        let found = topic.partitions.iter().find(|p| p.partition_index == self.partition_id.1);
        let Some(found) = found else { return };
        if topic.topic_id != self.partition_id.0 || found.leader_epoch >= self.leader_epoch {
            self.partition_id.0 = topic.topic_id;
            self.leader_epoch = found.leader_epoch;
            self.leader = (found.leader_id > 0).then_some(found.leader_id);
        }
    }
}
