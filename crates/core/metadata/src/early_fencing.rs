//! The guards for fencing a broker before its session expires. Kafka has no counterpart.
//!
//! There are three kinds of evidence against a broker: its listener refuses connections, its disks
//! block it, or other brokers cannot reach it. Each can apply to all brokers at once, and fencing them
//! would then turn a slow cluster into an offline one. All three therefore pass the same guards. A broker
//! that they protect keeps its session, as in Kafka.

use ottla_protocol::ids::BrokerId;

use crate::controller::ControllerConfig;
use crate::disk_report::Disks;
use crate::election::{allows_unclean, min_isr};
use crate::image::{BrokerRegistration, Image, PartitionImage};

/// The reason why a broker is not fenced early.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Veto {
    /// The fault may lie in the network or the controller.
    #[error("the controller is in contact with fewer than half of the brokers")]
    TooFewBrokers,
    /// Fencing would only take partitions offline.
    #[error("no healthy replica can take over any of its partitions")]
    NoSuccessor,
    /// Fencing could lose committed records.
    #[error("it is the last in-sync replica of a partition that allows unclean elections")]
    UncleanElection,
}

/// The controller state that the guards examine.
#[derive(Clone, Copy)]
pub(crate) struct Guards<'a> {
    pub(crate) image: &'a Image,
    pub(crate) config: &'a ControllerConfig,
    pub(crate) disks: &'a Disks,
}

impl Guards<'_> {
    /// Checks whether broker `id` may be fenced early. `is_in_contact` judges the unfenced brokers.
    /// `unreachable` counts the fenced brokers that may be alive and whose sessions have not expired.
    pub(crate) fn check(
        self,
        id: BrokerId,
        is_in_contact: impl Fn(BrokerId) -> bool,
        unreachable: usize,
    ) -> Result<(), Veto> {
        let unfenced = || self.image.brokers().filter(|broker| !broker.fenced);
        // Half must suffice, or the loss of one of two brokers or racks could never fail over early.
        let needed = (unfenced().count() + unreachable).div_ceil(2);
        if unfenced().filter(|broker| is_in_contact(broker.id)).count() < needed {
            return Err(Veto::TooFewBrokers);
        }
        if !self.has_successor(id, is_in_contact) {
            return Err(Veto::NoSuccessor);
        }
        if self.risks_unclean_election(id) { Err(Veto::UncleanElection) } else { Ok(()) }
    }

    /// Whether a healthy replica can lead one of the broker's partitions. If the broker has none, any
    /// other active broker is enough.
    fn has_successor(self, id: BrokerId, is_in_contact: impl Fn(BrokerId) -> bool) -> bool {
        let image = self.image;
        let can_lead = |partition: &PartitionImage, other: BrokerId| {
            other != id
                && is_in_contact(other)
                && image.broker(other).is_some_and(BrokerRegistration::is_active)
                && !image.has_lost(partition, other)
                && self.disks.can_lead(partition, other)
        };
        let all = image.topics().flat_map(|topic| topic.partitions());
        let mut hosted = all.filter(|(_, partition)| partition.replicas.contains(&id)).peekable();
        if hosted.peek().is_none() {
            return image.has_active_broker_besides(id);
        }
        hosted.any(|(_, partition)| {
            partition.isr.iter().chain(&partition.elr).any(|other| can_lead(partition, *other))
        })
    }

    /// Whether all partitions of the broker would still accept `acks=all` on healthy replicas without it.
    pub(crate) fn is_dispensable(self, id: BrokerId) -> bool {
        self.image.topics().all(|topic| {
            let needed = min_isr(self.image, &topic.name, self.config.min_insync_replicas);
            let mut hosted =
                topic.partitions().filter(|(_, partition)| partition.replicas.contains(&id));
            hosted.all(|(_, partition)| {
                let others = partition.isr.iter().filter(|other| **other != id);
                let healthy = others.filter(|other| self.disks.can_lead(partition, **other));
                healthy.count() >= needed.min(partition.replicas.len())
            })
        })
    }

    fn risks_unclean_election(self, id: BrokerId) -> bool {
        let Self { image, config, .. } = self;
        image.topics().any(|topic| {
            let mut partitions = topic.partitions();
            partitions.any(|(_, state)| state.replicas.len() > 1 && state.isr.as_slice() == [id])
                && allows_unclean(image, &topic.name, config.node_id, config.unclean_election)
        })
    }
}
