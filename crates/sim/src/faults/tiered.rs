//! The faults that a run with tiered storage adds to those of every cluster.

use ottla_tiered::StoreErrorKind;

use super::AFTERMATH;
use super::schedule::{Fault, FaultKind};
use crate::driver::object_store::Outage;
use crate::driver::{Event, Simulation};
use crate::time::SECOND;
use crate::topology::NodeId;

/// Clients run at full speed for this long, so that every partition has many remote segments.
const BUSY_TIME: u64 = 12 * SECOND;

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
    }

    fn any_broker(&mut self) -> NodeId {
        self.rng.between(1, self.topology.brokers as u64) as NodeId
    }

    fn schedule_fault(&mut self, kind: FaultKind, node: NodeId, time: std::ops::Range<u64>) {
        let duration = time.end - time.start;
        let fault = Fault { kind, node, peer: None, duration, triggers: Vec::new(), variant: None };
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
