//! The partitions of a producer or consumer, and the brokers that it takes for their leaders.

use bytes::Bytes;
use bytestring::ByteString;
use ottla_protocol::Uuid;
use ottla_protocol::messages::MetadataRequest;

use super::route::{METADATA, Route, metadata_request};
use super::{Connections, Context};
use crate::model::{ANY, BrokerNumber, Model, PartitionId};

/// The default router is that of a single node, which leads every partition that the model knows.
#[derive(Default)]
pub(crate) struct Router {
    /// The partitions in a cluster. Each keeps its leader until a request fails, so clients disagree on leaders.
    pub(super) routes: Vec<Route>,
    /// Whether the client keeps a leader whose requests time out, and gets metadata from any broker.
    pub(super) is_sticky: bool,
    connections: Connections,
    is_refreshing: bool,
}

impl Router {
    pub(crate) fn new(routes: impl IntoIterator<Item = Route>) -> Self {
        Self { routes: routes.into_iter().collect(), ..Self::default() }
    }

    pub(crate) fn sticky(self) -> Self {
        Self { is_sticky: true, ..self }
    }

    pub(super) fn is_cluster(&self) -> bool {
        !self.routes.is_empty()
    }

    /// The partitions whose topic id is known.
    pub(super) fn partitions(&self, model: &Model) -> Vec<PartitionId> {
        if !self.is_cluster() {
            return model.readable();
        }
        let all = self.routes.iter().map(|route| route.partition_id);
        all.filter(|(topic_id, _)| *topic_id != Uuid::ZERO).collect()
    }

    /// A broker for a request that concerns no partition.
    pub(super) fn any_broker(&self, cx: &mut Context<'_>) -> BrokerNumber {
        if self.is_cluster() { cx.model.leaders.any_healthy(cx.rng) } else { ANY }
    }

    pub(super) fn leader(&self, partition_id: PartitionId) -> Option<BrokerNumber> {
        if self.is_cluster() { self.route(partition_id)?.leader } else { Some(ANY) }
    }

    /// The leader epoch, or -1 on a single node.
    pub(super) fn leader_epoch(&self, partition_id: PartitionId) -> i32 {
        self.route(partition_id).map_or(-1, |route| route.leader_epoch)
    }

    pub(super) fn topic(&self, model: &Model, partition_id: PartitionId) -> ByteString {
        match self.route(partition_id) {
            Some(route) => ByteString::from_static(route.topic),
            None => model.topics[&partition_id.0].name.as_str().into(),
        }
    }

    pub(super) fn forget_leader(&mut self, partition_id: PartitionId) {
        for route in self.routes.iter_mut().filter(|route| route.partition_id == partition_id) {
            route.leader = None;
        }
    }

    pub(super) fn forget_broker(&mut self, broker: BrokerNumber) {
        for route in &mut self.routes {
            route.leader.take_if(|leader| *leader == broker);
        }
    }

    /// Requests metadata if a leader is unknown.
    pub(super) fn refresh(&mut self, cx: &mut Context<'_>) {
        let unknown = self.routes.iter().filter(|route| route.leader.is_none());
        let mut topics: Vec<_> = unknown.map(|route| route.topic).collect();
        topics.dedup();
        if !topics.is_empty() && !std::mem::replace(&mut self.is_refreshing, true) {
            let node = if self.is_sticky { ANY } else { cx.model.leaders.any_healthy(cx.rng) };
            self.connections.to(node).send(cx, METADATA, &metadata_request(&topics));
        }
    }

    /// Whether the current event arrived on a metadata connection.
    pub(super) fn owns(&self, cx: &Context<'_>) -> bool {
        self.connections.is(cx.connection)
    }

    pub(super) fn on_response(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        self.is_refreshing = false;
        let Some(response) = cx.decode::<MetadataRequest>(frame, METADATA) else { return };
        for route in self.routes.iter_mut().filter(|route| route.leader.is_none()) {
            route.learn(&response);
        }
        // The model learns the ids of a recreated topic only here.
        for partition_id in self.partitions(cx.model) {
            cx.model.ledger.of(partition_id);
        }
    }

    pub(super) fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.is_refreshing = false;
    }

    fn route(&self, partition_id: PartitionId) -> Option<&Route> {
        self.routes.iter().find(|route| route.partition_id == partition_id)
    }
}
