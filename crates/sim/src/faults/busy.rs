//! The fault schedules of busy runs.

use ottla_testkit::Rng;

use super::schedule::{Fault, FaultKind, cluster_faults};
use crate::time::SECOND;
use crate::topology::{NodeId, Topology};

/// The load runs for this long before most faults, so that the logs have several segments.
const WARM_UP: u64 = 4 * SECOND;
/// Most runs shorten their faults to this, because every second of load costs CPU time.
const DURATION_MAX: u64 = 26 * SECOND;

/// The faults of a busy run with their start times.
pub(super) fn draw(topology: Topology, rng: &mut Rng) -> Vec<(u64, Fault)> {
    use FaultKind as K;
    let mut faults = match rng.below(4) {
        0 => rolling_restart(topology, rng),
        1 => {
            let kinds: [&[K]; 3] =
                [&[K::Kill, K::PowerLoss, K::Restart], &[*rng.pick(K::ALL)], K::ALL];
            cascade(topology, rng.pick::<&[K]>(&kinds), rng)
        }
        _ => cluster_faults(topology, rng),
    };
    let duration_max = if rng.chance(1, 8) { u64::MAX } else { DURATION_MAX };
    let mut previous = 0;
    faults.sort_by_key(|(at, _)| *at);
    for (at, fault) in faults.iter_mut().filter(|_| !topology.has_correlated_fault) {
        previous = (*at).min(duration_max.saturating_add(previous));
        (*at, fault.duration) = (WARM_UP + previous, fault.duration.min(duration_max));
    }
    faults
}

/// Restarts up to three nodes, one after the other.
fn rolling_restart(topology: Topology, rng: &mut Rng) -> Vec<(u64, Fault)> {
    let restart = |turn| {
        let node = rng.between(1, topology.nodes() as u64) as NodeId;
        (SECOND + turn * 6 * SECOND, Fault::new(FaultKind::Restart, node, rng.below(3 * SECOND)))
    };
    (0..topology.nodes().min(3) as u64).map(restart).collect()
}

/// Fails all brokers one after the other. They return in any order.
fn cascade(topology: Topology, kinds: &[FaultKind], rng: &mut Rng) -> Vec<(u64, Fault)> {
    let fail = |node| {
        let (start, end) = (rng.below(8 * SECOND), rng.between(8 * SECOND, DURATION_MAX));
        (start, Fault::new(*rng.pick(kinds), node, end - start))
    };
    (1..=topology.brokers).map(fail).collect()
}
