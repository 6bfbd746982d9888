//! The faults that the edge cases of a run add to its others.

use ottla_testkit::Rng;

use super::schedule::{Fault, FaultKind, Variant};
use crate::time::SECOND;
use crate::topology::{NodeId, Topology};

/// The faults with their start times.
pub(super) fn draw(topology: Topology, rng: &mut Rng) -> Vec<(u64, Fault)> {
    let mut faults = Vec::new();
    // The checks of a correlated fault rely on knowing what overlaps it.
    if topology.has_correlated_fault {
        return faults;
    }
    if topology.edge_cases.removes_history() && topology.brokers > 1 {
        let mut at = rng.between(4 * SECOND, 8 * SECOND);
        for _ in 0..rng.between(1, if topology.load.is_some() { 1 } else { 3 }) {
            let fault = absence(topology, rng);
            let next = at + rng.between(fault.duration / 2, fault.duration + 4 * SECOND);
            faults.push((std::mem::replace(&mut at, next), fault));
        }
    }
    if topology.edge_cases.has_read_errors {
        let node = rng.between(1, topology.brokers as u64) as NodeId;
        let fault = Fault::new(FaultKind::FailedDisk, node, rng.between(SECOND, 15 * SECOND));
        faults.push((rng.between(3 * SECOND, 12 * SECOND), fault));
    }
    faults
}

/// Keeps a broker away, or lets it copy slowly, mostly for longer than `delete.retention.ms`.
fn absence(topology: Topology, rng: &mut Rng) -> Fault {
    use FaultKind as K;
    let kind = *rng.pick(&[
        K::Kill,
        K::Restart,
        K::PowerLoss,
        K::Partition,
        K::Partition,
        K::Partition,
        K::SlowJobs,
    ]);
    let node = rng.between(1, topology.brokers as u64) as NodeId;
    let variant = match kind {
        K::Partition => Some(Variant::Isolation),
        K::SlowJobs => Some(Variant::SlowLinks),
        _ => None,
    };
    let session = if topology.has_default_timeouts { 9 * SECOND } else { 3 * SECOND };
    let duration = session + rng.between(2 * SECOND, 12 * SECOND);
    Fault { variant, prefers_leader: rng.chance(2, 3), ..Fault::new(kind, node, duration) }
}
