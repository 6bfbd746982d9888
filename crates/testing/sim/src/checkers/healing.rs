//! Checks self-healing: it replaces one dead broker in time, does nothing after a larger outage, keeps the
//! replication factor, and leaves no throttle behind.

use std::collections::BTreeSet;

use ottla_metadata::{Image, PartitionImage};
use ottla_protocol::ids::BrokerId;

use super::invariants::describe;
use crate::driver::Simulation;
use crate::model::RECREATED;
use crate::time::SECOND;
use crate::violation::{Violation, ViolationKind};
use crate::workload::Activity;

/// The time in which an otherwise healthy cluster must replace a dead broker. It covers a controller failover,
/// the session timeout, the delay, two rounds of storage reports and the copying.
const REPAIR_TIME: u64 = 40 * SECOND;
/// The part of that time that follows the fencing. A broker with a full disk may be fenced long after its fault.
const FENCED_TIME: u64 = 35 * SECOND;

impl Simulation {
    /// Whether self-healing runs and no client reassigns partitions.
    fn heals_alone(&self) -> bool {
        self.topology.is_self_healing && !self.workload.has(Activity::Reassignments)
    }

    /// Checks the reassignments that began between two published images.
    pub(crate) fn check_healing(&mut self, before: &Image, image: &Image) -> Result<(), Violation> {
        if !self.heals_alone() {
            return Ok(());
        }
        let fenced = before.brokers().filter(|it| before.is_alive(it.id) && !image.is_alive(it.id));
        self.faults.fenced_at.extend(fenced.map(|broker| (broker.id.0, self.now)));
        let down = |image: &Image| {
            let holders = partitions(image).flat_map(original);
            holders.filter(|id| !image.is_alive(*id)).collect::<BTreeSet<_>>()
        };
        for topic in image.topics() {
            for (index, new) in topic.partitions() {
                let Some(old) = before.partition(topic.id, index) else { continue };
                let name = || format!("{}-{index}, {}", topic.name, describe(new));
                if original(new).count() != original(old).count() {
                    let message = format!("the replication factor of {} changed", name());
                    return Err(ViolationKind::WrongHealing.with(message));
                }
                if new.replicas.iter().all(|id| old.replicas.contains(id)) {
                    continue;
                }
                self.faults.healing_moves += 1;
                // Only a change that is the partition's next one was decided between the two images.
                let still_down = down(before).intersection(&down(image)).count();
                if still_down > 1 && new.partition_epoch == old.partition_epoch + 1 {
                    let message = format!("{} moves while {still_down} brokers are down", name());
                    return Err(ViolationKind::WrongHealing.with(message));
                }
            }
        }
        Ok(())
    }

    /// Checks that no partition with a leader and a spare broker still depends on a long-dead broker.
    pub(crate) fn check_repair(&self) -> Result<(), Violation> {
        let Some((dead, since)) = self.availability.sole_outage() else { return Ok(()) };
        let is_due = self.now > since + REPAIR_TIME
            && self.faults.fenced_at.get(&dead.0).is_none_or(|at| self.now > at + FENCED_TIME)
            && self.network.flakiness.is_none();
        let has_spare = self.topology.brokers > self.topology.replicas;
        // The administration client sets throttles that can make the copying arbitrarily slow.
        let is_slow =
            self.topology.has_default_timeouts || self.workload.has(Activity::Administration);
        let lacks_store = self.tiered.impaired_at.is_some_and(|at| self.now <= at + REPAIR_TIME);
        if !(self.heals_alone() && is_due && has_spare) || is_slow || lacks_store {
            return Ok(());
        }
        let image = &self.invariants.image;
        let is_repairable = |partition: &&PartitionImage| {
            partition.replicas.contains(&dead)
                && partition.leader().is_some()
                && !image.is_alive(dead)
        };
        // A new topic can get a replica on the dead broker at any time, for the sake of its rack.
        let lasting = image.topics().filter(|topic| &*topic.name != RECREATED);
        let mut partitions = lasting.flat_map(|topic| topic.partitions()).map(|(_, state)| state);
        partitions.find(is_repairable).map_or(Ok(()), |partition| {
            let message =
                format!("broker {dead} is down since {} ms: {}", since / 1000, describe(partition));
            Err(ViolationKind::WrongHealing.with(message))
        })
    }

    /// Describes a replication throttle that remains, in a run whose clients set none.
    pub(crate) fn remaining_throttle(&self) -> Option<String> {
        if self.workload.has(Activity::Administration) {
            return None;
        }
        self.invariants.image.configs().find_map(|(resource, values)| {
            let key = values.keys().find(|key| key.contains("replication.throttled"))?;
            Some(format!("{resource:?} still has {key}"))
        })
    }
}

fn partitions(image: &Image) -> impl Iterator<Item = &PartitionImage> {
    image.topics().flat_map(|topic| topic.partitions()).map(|(_, partition)| partition)
}

/// The replicas before the reassignment in progress.
fn original(partition: &PartitionImage) -> impl Iterator<Item = BrokerId> {
    partition.replicas.iter().copied().filter(|id| !partition.adding.contains(id))
}
