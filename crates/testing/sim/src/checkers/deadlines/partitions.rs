//! The unfinished changes of replicas and leaders.

use ottla_metadata::PartitionImage;

use super::{Operation, Unfinished};
use crate::driver::Simulation;
use crate::driver::machine::Phase;
use crate::load::{BALANCE_INTERVAL, Load};
use crate::time::SECOND;

impl Simulation {
    pub(super) fn partition_operations(&self, load: &Load) -> Vec<Unfinished> {
        let (mut found, catch_up) = (Vec::new(), self.catch_up_time(load));
        for topic in self.invariants.image.topics() {
            for (index, partition) in topic.partitions() {
                let name = format!("{}-{index} ({})", topic.name, topic.id);
                self.sample_partition(&name, partition, catch_up, &mut found);
            }
        }
        for machine in self.machines.all() {
            if machine.process.as_ref().is_some_and(|it| matches!(it.phase, Phase::Leaving)) {
                let subject = format!("node {}, incarnation {}", machine.id, machine.incarnation);
                let mut nodes = self.all_nodes();
                nodes.retain(|id| id.0 != machine.id as i32 || self.has_fault(machine));
                found.push(Operation::ControlledShutdown.of(subject, &nodes, 0));
            }
        }
        found
    }

    fn sample_partition(
        &self,
        name: &str,
        partition: &PartitionImage,
        catch_up: u64,
        found: &mut Vec<Unfinished>,
    ) {
        // A follower of a tiered partition may need the remote log metadata, which any broker can hold.
        let everyone = self.profile.tiering().map(|_| self.all_nodes());
        let replicas = everyone.as_deref().unwrap_or(&partition.replicas);
        for &id in partition.replicas.iter().filter(|id| !partition.isr.contains(id)) {
            let pair = partition.leader().filter(|_| everyone.is_none()).map(|leader| [leader, id]);
            let nodes = pair.as_ref().map_or(replicas, |pair| pair);
            found.push(Operation::IsrJoin.of(format!("{name} on {id}"), nodes, catch_up));
        }
        let preferred = partition.replicas[0];
        if partition.is_reassigning() {
            let subject =
                format!("{name} to {:?} without {:?}", partition.replicas, partition.removing);
            found.push(Operation::Reassignment.of(subject, replicas, catch_up));
        } else if partition.leader != preferred && partition.isr.contains(&preferred) {
            // As in Kafka, a new active controller starts the interval again.
            let subject =
                format!("{name} to {preferred} after {} quorum elections", self.quorum.elections());
            found.push(Operation::LeaderBalance.of(subject, &[preferred], BALANCE_INTERVAL));
        }
    }

    /// The time in which a follower copies all logs of the fullest broker twice, at 1 MiB or one segment per fetch.
    fn catch_up_time(&self, load: &Load) -> u64 {
        let time = |machine| {
            let backlog = self.backlog_of(machine);
            let fetches = (backlog.bytes >> 20) + backlog.segments_max;
            backlog.bytes * SECOND / load.bandwidth + fetches * self.step_time(load)
        };
        2 * self.machines.all().iter().map(time).max().unwrap_or(0)
    }
}
