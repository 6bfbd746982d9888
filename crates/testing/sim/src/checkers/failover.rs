//! Fast failover: with default timeouts, a single frozen or isolated broker is fenced long before its session
//! expires.

use std::collections::BTreeSet;

use ottla_metadata::Image;
use ottla_protocol::ids::BrokerId;

use super::availability::is_last_isr_member;
use crate::driver::Simulation;
use crate::time::SECOND;
use crate::topology::NodeId;
use crate::violation::{Violation, ViolationKind};

/// The time until the broker is fenced, without network latency.
const FENCED_WITHIN: u64 = 4 * SECOND;

/// How long the cluster must have been healthy before the failure, for its connections to have recovered.
const CALM_TIME: u64 = 5 * SECOND;

#[derive(Default)]
pub(crate) struct FailoverChecker {
    /// Since when every node is healthy and every broker is unfenced.
    calm_since: Option<u64>,
    /// Whether a fault has ever ended such a time.
    was_disturbed: bool,
    /// The silent broker that must be fenced, and since when it is silent.
    awaited: Option<(BrokerId, u64)>,
    /// The brokers that were fenced during the run. The controller is more patient with them.
    fenced_before: BTreeSet<BrokerId>,
    /// The number of brokers that were fenced in time.
    pub(crate) confirmed: u64,
}

impl FailoverChecker {
    pub(crate) fn on_fenced(&mut self, id: BrokerId) {
        self.fenced_before.insert(id);
        self.confirmed += u64::from(self.awaited.take_if(|(awaited, _)| *awaited == id).is_some());
    }
}

impl Simulation {
    /// Follows the nodes' conditions, and decides whether a broker must be fenced early.
    pub(crate) fn track_silent_broker(&mut self) {
        let topology = self.topology;
        if !topology.has_fast_failover || topology.is_changing {
            return;
        }
        let image = &self.invariants.image;
        let silent = self.availability.sole_outage().filter(|(id, _)| {
            self.network.flakiness.is_none()
                && self.is_silent(id.0 as NodeId)
                && shares_isr(image, *id)
                && !is_last_in_sync(image, *id)
        });
        let is_calm = self.availability.is_all_healthy()
            && image.brokers().filter(|broker| broker.is_active()).count() == topology.brokers;
        let checker = &mut self.failover;
        checker.awaited = checker.awaited.filter(|awaited| Some(*awaited) == silent);
        if is_calm {
            checker.calm_since.get_or_insert(self.now);
        } else if let Some(since) = checker.calm_since.take() {
            // After startup, each broker needs two slow heartbeats to learn that fast failover is active.
            let needed = if checker.was_disturbed { CALM_TIME } else { CALM_TIME / 2 };
            checker.was_disturbed = true;
            checker.awaited = silent.filter(|(id, _)| {
                self.now >= since + needed && !checker.fenced_before.contains(id)
            });
        }
    }

    pub(crate) fn check_fast_failover(&self) -> Result<(), Violation> {
        let Some((id, since)) = self.failover.awaited else { return Ok(()) };
        if self.now <= since + FENCED_WITHIN + 4 * self.network.round_trip_max() {
            return Ok(());
        }
        let message = format!("broker {id} is silent since {} ms, but not fenced", since / 1000);
        Err(ViolationKind::SlowFailover.with(message))
    }

    fn is_silent(&self, id: NodeId) -> bool {
        let mut partitions = self.network.partitions.iter();
        !self.machines[id].has_power
            || self.now < self.machines[id].paused_until
            || partitions.any(|cut| cut.is_complete && self.now < cut.until && cut.victims == [id])
    }
}

fn shares_isr(image: &Image, id: BrokerId) -> bool {
    let mut partitions = image.topics().flat_map(|topic| topic.partitions());
    partitions.any(|(_, partition)| partition.isr.len() > 1 && partition.isr.contains(&id))
}

fn is_last_in_sync(image: &Image, id: BrokerId) -> bool {
    let mut partitions = image.topics().flat_map(|topic| topic.partitions());
    partitions.any(|(_, partition)| is_last_isr_member(partition, id))
}
