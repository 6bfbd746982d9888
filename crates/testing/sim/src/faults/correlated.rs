//! Faults that hit all nodes alike. A policy that is right for one bad node can be wrong for them.

use ottla_protocol::ids::{BrokerId, PartitionIndex};
use ottla_testkit::Rng;

use super::FollowUp;
use super::schedule::{Fault, FaultKind, Variant};
use crate::checkers::invariants::describe;
use crate::driver::machine::CrashKind;
use crate::driver::network::{Direction, Origin, Packet};
use crate::driver::storage::DiskFault;
use crate::driver::{Event, Simulation};
use crate::model::TOPIC;
use crate::time::SECOND;
use crate::topology::{NodeId, Topology};
use crate::violation::{Violation, ViolationKind};

/// The time within which crashed brokers that have lost nothing must lead again.
const RETURN_TIME: u64 = 25 * SECOND;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Correlated {
    /// The background fsyncs of all nodes hang, as on shared storage.
    SyncStall,
    /// All connections between nodes are reset, and new ones refused, as when proxies restart.
    Refusal,
    /// The disks of all brokers are full.
    FullDisks,
    /// All other brokers crash while one is shut down.
    CrashWithOneDown,
}

/// The condition to check at the end of a correlated fault that no other fault overlaps.
pub(crate) enum Expectation {
    /// Some broker is unfenced.
    UnfencedBroker,
    /// These partitions of [`TOPIC`] have leaders.
    Leaders(Vec<PartitionIndex>),
}

/// Adds a correlated fault to the schedule. Half of the time, the other faults wait for its end.
pub(super) fn add(faults: &mut Vec<(u64, Fault)>, topology: Topology, rng: &mut Rng) {
    let hang_timeout = if topology.has_default_timeouts { 30 * SECOND } else { 10 * SECOND };
    let (kind, correlated, duration) = match rng.below(4) {
        0 => (FaultKind::HungDisk, Correlated::SyncStall, hang_timeout + rng.below(10 * SECOND)),
        1 => (FaultKind::Partition, Correlated::Refusal, rng.between(SECOND / 5, SECOND)),
        2 => (FaultKind::FullDisk, Correlated::FullDisks, rng.between(5 * SECOND, 20 * SECOND)),
        _ => (FaultKind::Outage, Correlated::CrashWithOneDown, RETURN_TIME),
    };
    let (at, is_alone) = (rng.between(7 * SECOND, 9 * SECOND), rng.chance(1, 2));
    for (start, _) in &mut *faults {
        *start += if is_alone { at + duration + SECOND } else { 3 * SECOND };
    }
    let node = rng.between(1, topology.brokers as u64) as NodeId;
    let fault = Fault::new(kind, node, duration);
    if correlated == Correlated::CrashWithOneDown {
        let duration = duration + 3 * SECOND;
        faults
            .push((at - 2 * SECOND, Fault { kind: FaultKind::Restart, duration, ..fault.clone() }));
    }
    faults.push((at, Fault { variant: Some(Variant::Correlated(correlated, is_alone)), ..fault }));
}

impl Simulation {
    pub(super) fn inject_correlated(
        &mut self,
        id: NodeId,
        fault: Correlated,
        is_alone: bool,
        end: u64,
    ) {
        let topology = self.topology;
        let is_alone = is_alone && self.network.flakiness.is_none();
        let (is_harmless, expectation) = match fault {
            Correlated::SyncStall => {
                let running = self.machines.all().iter().flat_map(|machine| &machine.process);
                running.for_each(|process| process.env.stall_syncs(self.now..end));
                (!topology.is_synced, Some(Expectation::UnfencedBroker))
            }
            Correlated::Refusal => {
                self.refuse_connections(end);
                // A controller that is one of two brokers cannot tell this from the other's death.
                (topology.has_dedicated_controllers || topology.brokers > 2, None)
            }
            Correlated::FullDisks => {
                self.fill_disks(end);
                (false, Some(Expectation::UnfencedBroker))
            }
            Correlated::CrashWithOneDown => (true, self.crash_all_but(id)),
        };
        if !(is_alone && is_harmless) {
            self.faults.degraded_until = end;
        }
        self.faults.expectation = expectation.filter(|_| is_alone).map(|it| (end - SECOND / 2, it));
    }

    pub(crate) fn check_correlated(&mut self) -> Result<(), Violation> {
        let image = &self.invariants.image;
        match self.faults.expectation.take_if(|(at, _)| *at <= self.now) {
            Some((_, Expectation::UnfencedBroker))
                if image.brokers().all(|broker| broker.fenced) =>
            {
                Err(ViolationKind::NoProgress.with("all brokers are fenced".to_owned()))
            }
            Some((_, Expectation::Leaders(indexes)))
                if self.availability.sole_outage().is_some() =>
            {
                let mut all = image.topic(TOPIC).into_iter().flat_map(|topic| topic.partitions());
                let offline =
                    all.find(|(index, it)| indexes.contains(index) && it.leader().is_none());
                offline.map_or(Ok(()), |(index, partition)| {
                    let state = describe(partition);
                    Err(ViolationKind::NoProgress.with(format!(
                        "{TOPIC}-{index} is offline after a crash that lost nothing: {state}"
                    )))
                })
            }
            _ => Ok(()),
        }
    }

    fn refuse_connections(&mut self, until: u64) {
        self.network.refuses_until = until;
        let sockets = self.network.sockets.iter();
        let open =
            sockets.filter(|(_, it)| it.is_established && matches!(it.origin, Origin::Node(..)));
        for id in open.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.reset(id);
            self.transmit(id, Direction::ToServer, Packet::Close);
        }
    }

    fn fill_disks(&mut self, until: u64) {
        for id in 1..=self.topology.brokers {
            let storage = &mut self.machines[id].storage;
            if storage.fault().is_none() {
                storage.set_fault(Some(DiskFault::Capacity(storage.used() + self.rng.below(2000))));
                self.at(until, Event::FollowUp(id, FollowUp::Repair));
            }
        }
    }

    /// Crashes the other brokers. If that loses no record, their partitions must not wait for `down`.
    fn crash_all_but(&mut self, down: NodeId) -> Option<Expectation> {
        let crash_kind = *self.rng.pick(&[CrashKind::Kill, CrashKind::PowerLoss]);
        for id in (1..=self.topology.brokers).filter(|id| *id != down) {
            let downtime = self.rng.below(2 * SECOND);
            self.crash(id, crash_kind, downtime);
        }
        let all = self.invariants.image.topic(TOPIC)?.partitions();
        let led =
            all.filter(|(_, it)| it.leader().is_some() && !it.isr.contains(&BrokerId(down as i32)));
        let is_intact = crash_kind == CrashKind::Kill || self.topology.is_synced;
        is_intact.then(|| Expectation::Leaders(led.map(|(index, _)| index).collect()))
    }
}
