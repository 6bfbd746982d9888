//! One client's view of the leader of one partition.

use bytes::Bytes;
use ottla_protocol::Uuid;
use ottla_protocol::messages::metadata_request::MetadataRequestTopic;
use ottla_protocol::messages::{MetadataRequest, MetadataResponse};

use super::{Connections, Context};
use crate::model::{BrokerNumber, PartitionId};

pub(super) const METADATA: i16 = 12;

#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) topic: &'static str,
    pub(crate) partition_id: PartitionId,
    pub(crate) leader: Option<BrokerNumber>,
    pub(crate) leader_epoch: i32,
}

impl Route {
    pub(crate) fn new(topic: &'static str, index: i32) -> Self {
        Self { topic, partition_id: (Uuid::default(), index), leader: None, leader_epoch: 0 }
    }

    /// Requests metadata. The response goes to [`Route::update`].
    pub(crate) fn refresh(&self, cx: &mut Context<'_>, connections: &mut Connections) {
        let node = cx.model.leaders.any_healthy(cx.rng);
        connections.to(node).send(cx, METADATA, &metadata_request(&[self.topic]));
    }

    pub(crate) fn update(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        if let Some(response) = cx.decode::<MetadataRequest>(frame, METADATA) {
            self.learn(&response);
        }
    }

    /// Takes the leader from a Metadata response, unless its epoch is stale.
    pub(super) fn learn(&mut self, response: &MetadataResponse) {
        let topic = response.topics.iter().find(|topic| topic.name.as_deref() == Some(self.topic));
        let Some(topic) = topic else { return };
        let found = topic.partitions.iter().find(|p| p.partition_index == self.partition_id.1);
        let Some(found) = found else { return };
        if topic.topic_id != self.partition_id.0 || found.leader_epoch >= self.leader_epoch {
            self.partition_id.0 = topic.topic_id;
            self.leader_epoch = found.leader_epoch;
            self.leader = (found.leader_id > 0).then_some(found.leader_id);
        }
    }
}

pub(super) fn metadata_request(topics: &[&str]) -> MetadataRequest {
    let topic =
        |name: &&str| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() };
    MetadataRequest { topics: Some(topics.iter().map(topic).collect()), ..Default::default() }
}
