//! A node whose connections are accepted and then closed, as after a bad certificate or behind a proxy.

use ottla_testkit::Rng;

use super::schedule::{Fault, FaultKind, Variant};
use crate::driver::Simulation;
use crate::driver::network::{NetworkPartition, Rejection};
use crate::time::SECOND;
use crate::topology::{NodeId, Topology};

/// No other fault begins for this long after a rejection, while the node rejoins.
pub(crate) const REJOIN: u64 = 3 * SECOND;

/// The connections between a node and the others that are rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rejected {
    Outgoing,
    Incoming,
    Both,
}

/// Puts a rejection before all other faults, so that the other nodes are healthy while it lasts.
pub(super) fn add(faults: &mut Vec<(u64, Fault)>, topology: Topology, rng: &mut Rng) {
    let controllers: Vec<NodeId> = topology.controllers().collect();
    let node = if rng.chance(5, 6) {
        *rng.pick(&controllers)
    } else {
        rng.between(1, topology.nodes() as u64) as NodeId
    };
    let is_first_start = rng.chance(1, 3);
    let start = if is_first_start { 0 } else { rng.between(3 * SECOND, 6 * SECOND) };
    let duration = rng.between(25 * SECOND, 35 * SECOND);
    for (at, _) in faults.iter_mut() {
        *at += start + duration + REJOIN;
    }
    let rejected =
        *rng.pick(&[Rejected::Outgoing, Rejected::Outgoing, Rejected::Incoming, Rejected::Both]);
    let variant = Some(Variant::RejectedConnections(rejected));
    faults
        .push((start, Fault { variant, ..Fault::new(FaultKind::OneWayPartition, node, duration) }));
    if !is_first_start && rng.chance(2, 3) {
        let kind = *rng.pick(&[FaultKind::Restart, FaultKind::Kill]);
        faults.push((start + 1, Fault::new(kind, node, rng.below(2 * SECOND))));
    }
}

impl Simulation {
    pub(super) fn reject_connections(&mut self, node: NodeId, rejected: Rejected, until: u64) {
        self.network.rejection = Some(Rejection {
            node,
            is_outgoing: rejected != Rejected::Incoming,
            is_incoming: rejected != Rejected::Outgoing,
            until,
        });
        // A partition without blocked links tells the other checkers that the node is degraded.
        self.network.partitions.push(NetworkPartition {
            victims: vec![node],
            blocked: Vec::new(),
            is_complete: false,
            until,
        });
    }
}
