//! The states that the tests of the checkers' exceptions start from.

use ottla_metadata::{LeaderRecovery, PartitionImage};
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, LeaderEpoch};

use crate::driver::Simulation;
use crate::model::PartitionId;
use crate::mutation::ClusterMutation;
use crate::profile::Profile;
use crate::topology::Topology;
use crate::trace::Trace;

pub(super) const ID: PartitionId = (Uuid::ZERO, 0);

/// A cluster of three brokers, which are also its controllers, before its first event.
pub(crate) fn cluster() -> Simulation {
    let profile = Profile::Cluster { is_3_9: false };
    let is_match = |seed: &u64| {
        let (topology, _) = Topology::of_seed(*seed, profile);
        topology.brokers == 3 && topology.nodes() == 3
    };
    let seed = (0..).find(is_match).unwrap();
    Simulation::new(seed, profile, ClusterMutation::None, Trace::new(false, false))
}

/// A partition on those brokers that broker 1 leads.
pub(super) fn partition(isr: &[i32]) -> PartitionImage {
    PartitionImage {
        replicas: [1, 2, 3].map(BrokerId).to_vec(),
        directories: Vec::new(),
        isr: isr.iter().copied().map(BrokerId).collect(),
        removing: Vec::new(),
        adding: Vec::new(),
        elr: Vec::new(),
        last_known_elr: Vec::new(),
        leader: BrokerId(1),
        leader_recovery: LeaderRecovery::Recovered,
        leader_epoch: LeaderEpoch(0),
        partition_epoch: 0,
        tenure: ottla_metadata::Tenure::new(BrokerId(1), LeaderEpoch(0)),
    }
}
