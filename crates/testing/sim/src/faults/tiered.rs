//! The faults that a run with tiered storage adds to those of every cluster.

use std::collections::BTreeMap;

use ottla_tiered::StoreErrorKind;

use super::AFTERMATH;
use super::file_damage::{FileDamage, PendingDamage};
use super::schedule::{Fault, FaultKind};
use super::wrong_store::WrongStore;
use crate::driver::object_store::{Object, Outage};
use crate::driver::{Event, Simulation};
use crate::model::TOPIC;
use crate::time::SECOND;
use crate::topology::NodeId;
use crate::violation::Violation;

/// Clients run at full speed for this long, so that every partition has many remote segments.
const BUSY_TIME: u64 = 12 * SECOND;

/// A fault that could mislead a broker into a deletion. A run has at most one.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TieredFault {
    Store(WrongStore),
    Files(FileDamage),
}

/// A step of a [`TieredFault`].
pub(crate) enum Step {
    Prepare(TieredFault),
    SwitchStore(WrongStore, BTreeMap<String, Object>),
    CorrectStore(WrongStore),
    /// The responses from the time of the wrong store have arrived.
    RequireObjects,
    Stop(NodeId, PendingDamage),
}

impl Simulation {
    pub(super) fn schedule_tiered_faults(&mut self) {
        let Some(tiering) = self.profile.tiering() else { return };
        self.trace.note(self.now, format_args!("{tiering:?}"));
        self.bucket.latency_max = tiering.store_latency_max;
        self.bucket.flakiness = tiering.store_flakiness;
        self.clients.run_at_full_speed(BUSY_TIME);
        self.faults.until = self.faults.until.max(BUSY_TIME);
        for _ in 0..self.rng.below(3) {
            self.schedule_store_outage();
        }
        if self.topology.allows_unclean {
            let mut at = self.rng.between(3 * SECOND, 6 * SECOND);
            for _ in 0..self.rng.between(1, 2) {
                at = self.schedule_unclean_election(at);
            }
        } else if self.topology.replicas > 1 && self.rng.chance(1, 2) {
            let (node, at) = (self.any_broker(), self.rng.between(6 * SECOND, BUSY_TIME));
            self.schedule_fault(FaultKind::WipedDisk, node, at..at + SECOND);
        }
        let tiered_fault = match self.rng.below(6) {
            0 => TieredFault::Store(WrongStore::draw(&mut self.rng)),
            1..=3 => TieredFault::Files(FileDamage::draw(tiering.retention(TOPIC), &mut self.rng)),
            _ => return,
        };
        let at = self.rng.between(3 * SECOND, 9 * SECOND);
        self.faults.tiered_fault = Some(tiered_fault);
        self.at(at, Event::Tiered(Step::Prepare(tiered_fault)));
    }

    pub(crate) fn advance_tiered_fault(&mut self, step: Step) -> Result<(), Violation> {
        match step {
            Step::Prepare(TieredFault::Store(fault)) => self.prepare_wrong_store(fault),
            Step::Prepare(TieredFault::Files(damage)) => self.prepare_file_damage(damage),
            Step::SwitchStore(fault, objects) => self.switch_store(fault, objects),
            Step::CorrectStore(fault) => return self.correct_store(fault),
            Step::RequireObjects => {
                self.model.leaders.may_miss_objects = self.has_lost_remote_metadata()
            }
            Step::Stop(id, pending) => self.stop_for_damage(id, pending),
        }
        Ok(())
    }

    /// Returns all brokers, or one that usually leads a partition.
    pub(super) fn victims(&mut self, takes_all: bool) -> Vec<NodeId> {
        if takes_all {
            return (1..=self.topology.brokers).collect();
        }
        let topic = self.invariants.image.topic(TOPIC);
        let leader = topic.and_then(|topic| topic.partitions().find_map(|(_, it)| it.leader()));
        let leader = leader.filter(|_| self.rng.chance(2, 3));
        vec![leader.map_or_else(|| self.any_broker(), |id| id.0 as NodeId)]
    }

    pub(super) fn stop_node(&mut self, kind: FaultKind, node: NodeId, duration: u64) {
        self.begin_fault(Fault::new(kind, node, duration));
    }

    fn any_broker(&mut self) -> NodeId {
        self.rng.between(1, self.topology.brokers as u64) as NodeId
    }

    pub(super) fn schedule_fault(
        &mut self,
        kind: FaultKind,
        node: NodeId,
        time: std::ops::Range<u64>,
    ) {
        let duration = time.end - time.start;
        let fault = Fault::new(kind, node, duration);
        self.faults.until = self.faults.until.max(time.start + AFTERMATH);
        self.at(time.start, Event::Fault(fault));
    }

    fn schedule_store_outage(&mut self) {
        use StoreErrorKind as K;
        let start = self.rng.below(BUSY_TIME);
        let longest = *self.rng.pick(&[2 * SECOND, 6 * SECOND, 6 * SECOND, 50 * SECOND]);
        let end = start + self.rng.between(longest / 4, longest);
        let node = self.rng.chance(1, 2).then(|| self.any_broker());
        let kind = *self.rng.pick(&[K::Unavailable, K::Unavailable, K::Denied, K::NoBucket]);
        let outage = Outage { node, time: start..end, kind };
        self.trace.note(self.now, format_args!("the store will have {outage:?}"));
        self.faults.until = self.faults.until.max(end + AFTERMATH);
        self.bucket.outages.push(outage);
    }

    /// Lets one broker write and copy alone, and fails it when the others return. Returns the time of its own
    /// return.
    fn schedule_unclean_election(&mut self, start: u64) -> u64 {
        use FaultKind as K;
        let survivor = self.any_broker();
        let switch = start + self.rng.between(4 * SECOND, 7 * SECOND);
        for node in (1..=self.topology.brokers).filter(|node| *node != survivor) {
            self.schedule_fault(K::Kill, node, start..switch);
        }
        let kind = *self.rng.pick(&[K::Kill, K::Kill, K::Pause, K::Partition]);
        let end = switch + self.rng.between(7 * SECOND, 12 * SECOND);
        self.schedule_fault(kind, survivor, switch..end);
        end + self.rng.below(3 * SECOND)
    }
}
