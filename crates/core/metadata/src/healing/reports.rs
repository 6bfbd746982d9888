//! Collects disk space and replica sizes from the brokers, and builds the cluster description that
//! the reassignment planner needs.

use std::collections::BTreeMap;

use crate::planner::{Broker, BrokerState, Layout, Partition};
use ottla_protocol::ids::{BrokerId, Monotonic};
use ottla_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

use crate::controller::ControllerConfig;
use crate::election::min_isr;
use crate::image::convert::raw_ids;
use crate::image::{BrokerRegistration, Image};
use crate::placement::is_cordoned;
use crate::storage_report::StorageReport;

/// The disk space and replica sizes that are collected for one reassignment plan. Holds at most one
/// report per registered broker.
#[derive(Debug, Default)]
pub(super) struct Reports {
    /// The time at which the controller began to ask brokers for their disk usage. It is `None`
    /// while the controller is not asking.
    since: Option<Monotonic>,
    received: BTreeMap<BrokerId, StorageReport>,
}

impl Reports {
    pub(super) fn is_collecting(&self) -> bool {
        self.since.is_some()
    }

    pub(super) fn on_heartbeat(
        &mut self,
        request: &BrokerHeartbeatRequest,
        response: &mut BrokerHeartbeatResponse,
    ) {
        let broker = BrokerId(request.broker_id);
        if !self.is_collecting() || self.received.contains_key(&broker) {
            return;
        }
        match StorageReport::read(request) {
            Some(report) => self.received.extend([(broker, report)]),
            None => StorageReport::request(response),
        }
    }

    /// Starts or continues collecting the brokers' disk usage reports. Returns them once every
    /// active broker has reported, or after two session timeouts. The time limit is needed because
    /// Kafka brokers and brokers with a hung disk never report.
    pub(super) fn collect(
        &mut self,
        image: &Image,
        config: &ControllerConfig,
        now: Monotonic,
    ) -> Option<Self> {
        let since = *self.since.get_or_insert(now);
        let mut active = image.brokers().filter(|broker| broker.is_active());
        let is_complete = active.all(|broker| self.received.contains_key(&broker.id));
        if !is_complete && now.since(since) < config.session_timeout * 2 {
            return None;
        }
        Some(std::mem::take(self))
    }

    /// Builds the cluster description for the reassignment planner. If `needs_full_isr` is set,
    /// under-replicated partitions are marked so that the planner skips them.
    pub(super) fn layout(
        &self,
        image: &Image,
        default_min_isr: i32,
        needs_full_isr: bool,
    ) -> Layout {
        let mut sizes = BTreeMap::new();
        for (topic, index, bytes) in self.received.values().flat_map(|report| &report.replicas) {
            let size = sizes.entry((*topic, *index)).or_insert(0);
            *size = (*bytes).max(*size);
        }
        let brokers = image.brokers().map(|broker| (broker.id.0, self.broker(broker))).collect();
        let mut layout = Layout { brokers, partitions: Vec::new() };
        for topic in image.topics() {
            let min_isr = min_isr(image, &topic.name, default_min_isr);
            layout.partitions.extend(topic.partitions().map(|(index, partition)| {
                let mut replicas = partition.replicas.clone();
                replicas.retain(|id| !partition.removing.contains(id));
                let is_degraded = partition.isr.len() < replicas.len();
                Partition {
                    topic: topic.name.clone(),
                    index: index.0,
                    replicas: raw_ids(&replicas),
                    isr: partition.leader().map_or_else(Vec::new, |_| raw_ids(&partition.isr)),
                    min_isr,
                    bytes: sizes.get(&(topic.id, index)).copied().unwrap_or(0),
                    is_reassigning: partition.is_reassigning() || (needs_full_isr && is_degraded),
                }
            }));
        }
        layout
    }

    /// Describes a broker for the reassignment planner. A broker whose disk space is unknown is
    /// marked as cordoned, so that it receives no replicas.
    fn broker(&self, broker: &BrokerRegistration) -> Broker {
        let disks =
            self.received.get(&broker.id).map_or_else(Vec::new, |report| report.disks.clone());
        let state = if !broker.is_active() {
            BrokerState::Down
        } else if is_cordoned(broker) || disks.is_empty() {
            BrokerState::Cordoned
        } else {
            BrokerState::Available
        };
        Broker { rack: broker.rack.clone(), state, disks }
    }
}
