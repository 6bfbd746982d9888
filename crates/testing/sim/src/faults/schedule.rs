//! Chooses the faults of a run at random: first a subset of the kinds, then times, targets and durations.

use ottla_protocol::ApiKey;
use ottla_testkit::Rng;

use super::correlated::{self, Correlated};
use super::rejection::Rejected;
use crate::driver::network::Direction;
use crate::time::SECOND;
use crate::topology::{NodeId, Topology};
use crate::workload::Workload;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// A process is killed; the page cache survives.
    Kill,
    /// A machine goes silent and loses any subset of its unsynced writes.
    PowerLoss,
    /// A kill or power loss in the middle of a disk operation.
    CrashDuringWrite,
    /// All nodes, all controllers or the nodes of a rack crash together.
    Outage,
    /// A graceful shutdown and a restart.
    Restart,
    /// A process stops running, as under SIGSTOP.
    Pause,
    /// A node runs none of its background jobs.
    StalledJobs,
    /// Each job of a node takes up to half a second longer.
    SlowJobs,
    /// A machine's wall clock jumps, and later jumps back.
    ClockJump,
    /// Some nodes are cut off from all others.
    Partition,
    /// Some nodes can only send or only receive.
    OneWayPartition,
    /// Some nodes lose some of their links.
    PartialPartition,
    /// One volume or all volumes of a machine have no space.
    FullDisk,
    /// Operations in a directory do not return.
    HungDisk,
    /// Operations in a directory fail until the node is repaired and restarted.
    FailedDisk,
    /// A node returns with one or all directories empty.
    WipedDisk,
    /// A node returns with an earlier snapshot of its disks.
    RestoredDisk,
}

impl FaultKind {
    /// Every kind of fault.
    pub const ALL: &[Self] = &[
        Self::Kill,
        Self::PowerLoss,
        Self::CrashDuringWrite,
        Self::Outage,
        Self::Restart,
        Self::Pause,
        Self::StalledJobs,
        Self::SlowJobs,
        Self::ClockJump,
        Self::Partition,
        Self::OneWayPartition,
        Self::PartialPartition,
        Self::FullDisk,
        Self::HungDisk,
        Self::FailedDisk,
        Self::WipedDisk,
        Self::RestoredDisk,
    ];
}

/// The APIs that can trigger a fault. They change state, so their sender must handle an unknown outcome.
const TRIGGERS: [ApiKey; 12] = [
    ApiKey::AlterPartition,
    ApiKey::BrokerRegistration,
    ApiKey::AssignReplicasToDirs,
    ApiKey::AllocateProducerIds,
    ApiKey::Envelope,
    ApiKey::Vote,
    ApiKey::BeginQuorumEpoch,
    ApiKey::EndQuorumEpoch,
    ApiKey::FetchSnapshot,
    ApiKey::AddPartitionsToTxn,
    ApiKey::WriteTxnMarkers,
    ApiKey::WriteShareGroupState,
];

/// A message that starts a fault: a request between nodes as it arrives, or its response as it is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Trigger {
    pub(crate) api: ApiKey,
    pub(crate) direction: Direction,
}

#[derive(Debug, Clone)]
pub(crate) struct Fault {
    pub(crate) kind: FaultKind,
    pub(crate) node: NodeId,
    /// A node that a network partition must put on the opposite side from `node`.
    pub(crate) peer: Option<NodeId>,
    pub(crate) duration: u64,
    /// If this is not empty, the fault waits for one of these messages and hits its sender or receiver.
    pub(crate) triggers: Vec<Trigger>,
    /// Replaces the default effect of `kind`.
    pub(crate) variant: Option<Variant>,
    /// Whether the fault hits a partition leader instead of `node`, if there is one.
    pub(crate) prefers_leader: bool,
}

impl Fault {
    pub(crate) const fn new(kind: FaultKind, node: NodeId, duration: u64) -> Self {
        Self {
            kind,
            node,
            peer: None,
            duration,
            triggers: Vec::new(),
            variant: None,
            prefers_leader: false,
        }
    }
}

/// A special form of a fault kind. Unlike the default disk faults, variants can overlap.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Variant {
    /// The power fails after this many more operations that change the disk, even during shutdown or startup.
    PowerLossAfter(u64),
    /// The disk has this many free bytes.
    FreeBytes(u64),
    /// One fsync fails, and the node is restarted afterwards.
    SyncError,
    /// The wall clocks of the node and the clients jump by this many milliseconds, and stay there.
    ClockStep(i64),
    /// Only the job queues that are not empty stall.
    BusyQueues,
    /// A broker loses its links to the dedicated controllers. The other brokers reach it and its session outlasts
    /// the fault, so it counts as healthy.
    ControllerLinks,
    /// The node alone is cut off from the others. Its clients keep writing, so a leader's log diverges.
    Isolation,
    /// The node is slow, and its peers' responses take up to a second longer to reach it.
    SlowLinks,
    /// The node's connections to or from the others are closed at their first request.
    RejectedConnections(Rejected),
    /// The metadata log has no space.
    FullMetadataLog,
    /// A fault on all nodes, and whether no other fault overlaps it.
    Correlated(Correlated, bool),
}

/// The faults of a run with their start times.
pub(crate) fn draw(topology: Topology, workload: &Workload, rng: &mut Rng) -> Vec<(u64, Fault)> {
    if topology.load.is_some() {
        return super::busy::draw(topology, rng);
    }
    let Some(end) = workload.end else { return cluster_faults(topology, rng) };
    let is_transactional = workload.transactions.is_some();
    let count = rng.between(1, 6);
    (0..count)
        .map(|_| (rng.between(SECOND / 2, end), single_node_fault(is_transactional, rng)))
        .collect()
}

/// Chooses a fault that lasts at most four seconds. The single-node checkers' time limits rely on that bound.
fn single_node_fault(is_transactional: bool, rng: &mut Rng) -> Fault {
    use FaultKind as K;
    // Keep clock jumps small with transactions, which must time out by the wall clock within the run.
    let step_max_ms = if is_transactional { 2_000 } else { 2_000_000 };
    let (kind, variant) = match rng.below(12) {
        0 | 1 => (K::PowerLoss, None),
        2 | 3 => (K::CrashDuringWrite, Some(Variant::PowerLossAfter(rng.below(40)))),
        4 => (K::Kill, None),
        5 | 6 => (K::Restart, None),
        7 => (K::FullDisk, Some(Variant::FreeBytes(rng.below(60_000)))),
        8 => (K::FailedDisk, Some(Variant::SyncError)),
        9 => (
            K::ClockJump,
            Some(Variant::ClockStep(rng.below(2 * step_max_ms) as i64 - step_max_ms as i64)),
        ),
        _ => (K::StalledJobs, Some(Variant::BusyQueues)),
    };
    let duration = match kind {
        K::FullDisk => rng.between(SECOND / 5, 4 * SECOND),
        K::FailedDisk => rng.between(SECOND / 10, 2 * SECOND),
        K::StalledJobs => rng.between(SECOND / 10, 4 * SECOND),
        _ => rng.below(SECOND / 2),
    };
    Fault { variant, ..Fault::new(kind, 1, duration) }
}

pub(super) fn cluster_faults(topology: Topology, rng: &mut Rng) -> Vec<(u64, Fault)> {
    if topology.tests_frozen_leader {
        return frozen_leader_faults(topology, rng);
    }
    let kinds: Vec<_> = (0..rng.between(2, 6)).map(|_| *rng.pick(FaultKind::ALL)).collect();
    let (has_long_faults, has_triggers) = (rng.chance(1, 3), rng.chance(1, 2));
    let earliest = if rng.chance(1, 10) { 0 } else { 3 * SECOND };
    let mut faults: Vec<(u64, Fault)> = Vec::new();
    for _ in 0..rng.between(1, 7) {
        let mut at = rng.between(earliest, 8 * SECOND);
        let mut node = rng.between(1, topology.nodes() as u64) as NodeId;
        // Often start just after another fault begins or ends: failover and recovery have the most bugs.
        if !faults.is_empty() && rng.chance(1, 2) {
            let (start, other) = rng.pick(&faults);
            at = start + other.duration * rng.below(2) + rng.below(2 * SECOND);
            node = if rng.chance(1, 3) { other.node } else { node };
        }
        let kind = *rng.pick(&kinds);
        // Always allow full and hung disks to last long: the node keeps sending heartbeats, so only a long
        // fault shows whether it gives up its leaderships.
        let needs_handover = matches!(kind, FaultKind::FullDisk | FaultKind::HungDisk);
        let may_be_long = (has_long_faults || needs_handover) && at < 20 * SECOND;
        let duration = match rng.below(6) {
            0 | 1 if may_be_long => topology.failover_time() + rng.between(5 * SECOND, 25 * SECOND),
            2 if may_be_long => rng.between(12 * SECOND, topology.failover_time()),
            3 => rng.between(SECOND / 100, SECOND / 2),
            4 => rng.between(SECOND, 12 * SECOND),
            _ => rng.between(SECOND / 2, 5 * SECOND),
        };
        let mut fault = Fault::new(kind, node, duration);
        if has_triggers && rng.chance(1, 2) {
            add_triggers(&mut fault, topology, rng);
        }
        faults.push((at, fault));
    }
    if topology.tests_fast_failover {
        for (at, _) in &mut faults {
            *at += 12 * SECOND;
        }
        let fault = failover_fault(topology, rng);
        faults.push((rng.between(5 * SECOND, 6 * SECOND), fault));
    } else if topology.has_correlated_fault {
        correlated::add(&mut faults, topology, rng);
    }
    faults
}

/// Restarts broker 2, and freezes the metadata of broker 1 when it proposes to add broker 2 to an ISR again.
fn frozen_leader_faults(topology: Topology, rng: &mut Rng) -> Vec<(u64, Fault)> {
    let (at, duration) = (rng.between(4 * SECOND, 6 * SECOND), 4 * SECOND);
    let restart = Fault::new(FaultKind::Restart, 2, duration);
    let freeze = Fault {
        triggers: vec![Trigger { api: ApiKey::AlterPartition, direction: Direction::ToServer }],
        variant: Some(Variant::FullMetadataLog),
        ..Fault::new(FaultKind::FullDisk, 1, topology.failover_time() + 5 * SECOND)
    };
    vec![(at, restart), (at + duration, freeze)]
}

/// Chooses a fault that stops a broker's heartbeats for longer than fast failover waits.
fn failover_fault(topology: Topology, rng: &mut Rng) -> Fault {
    let node = rng.between(1, topology.brokers as u64) as NodeId;
    let (kind, variant, duration) = if topology.has_dedicated_controllers && rng.chance(1, 2) {
        (FaultKind::PartialPartition, Some(Variant::ControllerLinks), 4 * SECOND)
    } else {
        let kind = *rng.pick(&[FaultKind::Pause, FaultKind::PowerLoss]);
        (kind, None, rng.between(6 * SECOND, 12 * SECOND))
    };
    Fault { variant, ..Fault::new(kind, node, duration) }
}

/// Makes a fault wait for a message, most often AlterPartition, because durability depends on ISR changes.
/// Half of these faults become network partitions, some of which outlast the request timeout.
fn add_triggers(fault: &mut Fault, topology: Topology, rng: &mut Rng) {
    let direction = *rng.pick(&[Direction::ToServer, Direction::ToServer, Direction::ToClient]);
    let apis = match rng.below(2) {
        0 => vec![ApiKey::AlterPartition],
        _ => TRIGGERS.into_iter().filter(|_| rng.chance(1, 3)).collect(),
    };
    fault.triggers = apis.into_iter().map(|api| Trigger { api, direction }).collect();
    if rng.chance(1, 2) {
        fault.kind = FaultKind::Partition;
        if rng.chance(1, 2) {
            fault.duration = rng.between(35 * SECOND, topology.failover_time());
        }
    }
}
