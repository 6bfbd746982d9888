//! The fault schedules of busy runs.

use ottla_testkit::Rng;

use super::schedule::{Fault, FaultKind, cluster_faults};
use crate::time::SECOND;
use crate::topology::{NodeId, Topology};

/// The load runs for this long before the faults, so that the logs have several segments.
const WARM_UP: u64 = 4 * SECOND;
/// Most runs shorten their faults to this, because every second of load costs CPU time.
const DURATION_MAX: u64 = 26 * SECOND;

/// The faults of a busy run with their start times.
pub(super) fn draw(topology: Topology, rng: &mut Rng) -> Vec<(u64, Fault)> {
    use FaultKind as K;
    let mut faults = match rng.below(11) {
        0 | 1 => rolling_restart(topology, rng),
        2..=4 => cascade(topology, &[K::Kill, K::Kill, K::PowerLoss, K::Restart], rng),
        // Equal disks under an equal load fill and wear out together.
        5 => cascade(
            topology,
            &[K::FullDisk, *rng.pick(&[K::FullDisk, K::HungDisk, K::FailedDisk])],
            rng,
        ),
        6 => cascade(topology, K::ALL, rng),
        // The checks of a correlated fault rely on its duration.
        _ if topology.has_correlated_fault || rng.chance(1, 8) => cluster_faults(topology, rng),
        _ => shorten(cluster_faults(topology, rng)),
    };
    faults.iter_mut().for_each(|(at, _)| *at += WARM_UP);
    faults
}

/// Limits the faults, and the gaps between their starts, to [`DURATION_MAX`].
fn shorten(mut faults: Vec<(u64, Fault)>) -> Vec<(u64, Fault)> {
    let mut previous = 0;
    faults.sort_by_key(|(at, _)| *at);
    for (at, fault) in &mut faults {
        previous = (*at).min(previous + DURATION_MAX);
        (*at, fault.duration) = (previous, fault.duration.min(DURATION_MAX));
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

/// Fails all brokers one after the other. They are repaired in two waves.
fn cascade(topology: Topology, kinds: &[FaultKind], rng: &mut Rng) -> Vec<(u64, Fault)> {
    let waves = [12 * SECOND, rng.between(19 * SECOND, DURATION_MAX)];
    let fail = |node| {
        let start = rng.below(waves[0]);
        // A broker that fails early tends to be repaired early.
        let end = waves[usize::from(rng.chance(start, waves[0]))] + rng.below(SECOND);
        (start, Fault::new(*rng.pick(kinds), node, end - start))
    };
    (1..=topology.brokers).map(fail).collect()
}
