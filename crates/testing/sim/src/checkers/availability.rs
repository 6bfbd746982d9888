//! Availability while faults last: a healthy majority makes progress, and healthy brokers are not fenced.

use std::collections::BTreeMap;

use ottla_config::REMOTE_LOG_METADATA_TOPIC;
use ottla_metadata::{Image, LeaderRecovery, PartitionImage};
use ottla_protocol::ids::{BrokerId, PartitionIndex};

use super::invariants::describe;
use crate::driver::Simulation;
use crate::driver::machine::Machine;
use crate::driver::storage::DiskFault;
use crate::model::{GROUPS, PartitionId, TOPIC};
use crate::time::SECOND;
use crate::topology::{NodeId, Topology};
use crate::violation::{Violation, ViolationKind};
use crate::workload::Activity;

/// How long after a fault a broker's session may still expire because of it.
const FENCING_GRACE: u64 = 15 * SECOND;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Condition {
    Healthy,
    /// The process is down, starting or stopping, and its peers get connection errors.
    Stopped,
    /// The node cannot do its job, and the cluster must work around it.
    Failed,
    /// The node serves only some peers or requests. Kafka does not promise to work around such a node.
    Degraded,
}

pub(crate) struct AvailabilityChecker {
    /// The condition of each node, starting with node 1.
    conditions: Vec<Condition>,
    /// For each node, the time until which a fault may explain its fencing.
    may_be_fenced_until: Vec<u64>,
    has_quorum: bool,
    /// When a node's condition or the quorum's health last changed.
    changed_at: u64,
    has_seen_fault: bool,
    /// For each partition, its acknowledgement count and the time from which a lack of progress is measured.
    progress: BTreeMap<PartitionId, Progress>,
}

struct Progress {
    acknowledged: u64,
    since: u64,
}

impl AvailabilityChecker {
    pub(crate) fn new(topology: Topology) -> Self {
        Self {
            conditions: vec![Condition::Stopped; topology.nodes()],
            may_be_fenced_until: vec![0; topology.nodes()],
            has_quorum: false,
            changed_at: 0,
            has_seen_fault: false,
            progress: BTreeMap::new(),
        }
    }

    pub(crate) const fn has_seen_fault(&self) -> bool {
        self.has_seen_fault
    }

    /// The only node that is not healthy and since when that has been so, if the quorum works without it.
    pub(crate) fn sole_outage(&self) -> Option<(BrokerId, u64)> {
        let mut unhealthy =
            (1..).zip(&self.conditions).filter(|(_, is)| **is != Condition::Healthy);
        let (id, condition) = unhealthy.next()?;
        let is_sole = unhealthy.next().is_none() && *condition != Condition::Degraded;
        (is_sole && self.has_quorum).then_some((BrokerId(id), self.changed_at))
    }

    pub(crate) fn is_all_healthy(&self) -> bool {
        self.has_quorum && self.conditions.iter().all(|is| *is == Condition::Healthy)
    }

    /// Since when no node's condition has changed, if the quorum and these nodes are healthy.
    pub(super) fn healthy_since(&self, nodes: &[BrokerId]) -> Option<u64> {
        let is_healthy =
            self.has_quorum && nodes.iter().all(|id| self.of(*id) == Condition::Healthy);
        is_healthy.then_some(self.changed_at)
    }

    fn of(&self, id: BrokerId) -> Condition {
        self.conditions[id.0 as usize - 1]
    }

    /// Whether the partition must accept `acks=all` writes: the quorum is healthy, the leader is not
    /// degraded, and at least `min_isr` replicas are healthy, one of them in the ISR or ELR.
    fn is_available(&self, partition: &PartitionImage, min_isr: usize) -> bool {
        let is_healthy = |id: &BrokerId| self.of(*id) == Condition::Healthy;
        // Without ELR, this state marks a last ISR member that may have lost records.
        let awaits_recovery =
            partition.leader().is_none() && partition.leader_recovery == LeaderRecovery::Recovering;
        self.has_quorum
            && partition.leader().is_none_or(|id| self.of(id) != Condition::Degraded)
            && !awaits_recovery
            && partition.isr.iter().chain(&partition.elr).any(is_healthy)
            && partition.replicas.iter().copied().filter(is_healthy).count() >= min_isr
    }
}

impl Simulation {
    fn condition(&self, machine: &Machine) -> Condition {
        let partitions = self.network.partitions.iter();
        let mut partitions = partitions.filter(|partition| {
            self.now < partition.until && partition.victims.contains(&machine.id)
        });
        if !machine.has_power
            || self.now < machine.paused_until
            || partitions.clone().any(|partition| partition.is_complete)
        {
            Condition::Failed
        } else if partitions.next().is_some()
            || self.now
                < machine.slow_until.max(machine.stalled_until).max(self.faults.degraded_until)
        {
            Condition::Degraded
        } else if machine.storage.fault().is_some() {
            Condition::Failed
        } else if machine.serves() {
            Condition::Healthy
        } else {
            Condition::Stopped
        }
    }

    /// Whether a fault other than the exit of its process affects the machine.
    pub(super) fn has_fault(&self, machine: &Machine) -> bool {
        matches!(self.condition(machine), Condition::Failed | Condition::Degraded)
    }

    /// Whether a majority of the voters is healthy in the view of every running controller.
    fn has_healthy_quorum(&self) -> bool {
        let is_healthy = |key: ottla_raft::ReplicaKey| {
            let directory = self.machines[key.id.0 as NodeId].storage.metadata_directory_id();
            self.availability.of(key.id) == Condition::Healthy
                && (self.topology.is_static || key.directory_id == directory)
        };
        let brokers = self.topology.controllers().filter_map(|id| self.machines[id].broker());
        let mut views = brokers
            .map(|broker| broker.quorum.describe(broker.env().now()).voters)
            .filter(|voters| !voters.is_empty())
            .peekable();
        views.peek().is_some()
            && views.all(|voters| {
                2 * voters.iter().filter(|voter| is_healthy(voter.key)).count() > voters.len()
            })
    }

    pub(crate) fn update_health(&mut self) {
        let conditions: Vec<_> =
            self.machines.all().iter().map(|machine| self.condition(machine)).collect();
        let is_degraded =
            self.topology.controllers().any(|id| conditions[id - 1] == Condition::Degraded);
        if conditions != self.availability.conditions {
            self.availability.progress.clear();
            self.availability.changed_at = self.now;
            let healthy =
                (1..=self.topology.brokers).filter(|id| conditions[id - 1] == Condition::Healthy);
            self.model.leaders.healthy = healthy.map(|id| id as i32).collect();
            self.availability.conditions = conditions;
        }
        let has_quorum = !is_degraded && self.has_healthy_quorum();
        let may_miss_heartbeats =
            self.may_miss_heartbeats(&self.availability.conditions, has_quorum);
        let availability = &mut self.availability;
        if std::mem::replace(&mut availability.has_quorum, has_quorum) != has_quorum {
            availability.changed_at = self.now;
        }
        availability.has_seen_fault = !self.faults.injected.is_empty();
        for (until, condition) in
            availability.may_be_fenced_until.iter_mut().zip(&availability.conditions)
        {
            let is_affected = availability.has_seen_fault && *condition != Condition::Healthy;
            // Also extend a running grace period while there is no quorum: fencing cannot commit until then.
            if is_affected || may_miss_heartbeats || (!has_quorum && self.now < *until) {
                *until = self.now + FENCING_GRACE;
            }
        }
        self.track_silent_broker();
    }

    /// Whether the heartbeats of a healthy broker may not reach the active controller in time.
    fn may_miss_heartbeats(&self, conditions: &[Condition], has_quorum: bool) -> bool {
        let has_controller =
            |wanted| self.topology.controllers().any(|id| conditions[id - 1] == wanted);
        // With short timeouts, a broker's session can expire before it notices that the active controller is silent.
        let has_time_to_switch = has_quorum && self.topology.has_default_timeouts;
        has_controller(Condition::Degraded)
            || self.network.flakiness.is_some()
            || (has_controller(Condition::Failed) && !has_time_to_switch)
    }

    pub(crate) fn check_fencing(&mut self, before: &Image, image: &Image) -> Result<(), Violation> {
        for broker in image.brokers() {
            let (id, fenced) = (broker.id, broker.fenced);
            if before.broker(id).is_none_or(|old| old.fenced == fenced) {
                continue;
            }
            self.trace.note(self.now, format_args!("broker {id}: fenced {fenced}"));
            if fenced {
                self.failover.on_fenced(id);
                self.model.coverage.frozen_leaders_fenced += u64::from(self.is_frozen_leader(id));
            }
            if fenced && self.now > self.availability.may_be_fenced_until[id.0 as usize - 1] {
                let message =
                    format!("broker {id} was fenced; nodes: {:?}", self.availability.conditions);
                return Err(ViolationKind::HealthyBrokerFenced.with(message));
            }
        }
        Ok(())
    }

    /// Whether a broker has a disk fault, and only an undecided ISR proposal tells it that another can take over.
    fn is_frozen_leader(&self, id: BrokerId) -> bool {
        let machine = &self.machines[id.0 as NodeId];
        let Some(broker) = machine.broker() else { return false };
        let image = broker.image();
        let mut partitions = image.topics().flat_map(|topic| topic.partitions());
        machine.storage.fault().is_some()
            && partitions.all(|(_, state)| state.isr[..] == [id] && state.elr.is_empty())
            && broker.partitions.all().iter().any(|replica| replica.has_undecided_isr_proposal())
    }

    /// Whether a broker's disk hangs, and the controller must not fence it because that would cause an unclean election.
    fn hangs_unfenced(&self, id: BrokerId) -> bool {
        let mut partitions =
            self.invariants.image.topic(TOPIC).into_iter().flat_map(|topic| topic.partitions());
        self.topology.allows_unclean
            && matches!(self.machines[id.0 as NodeId].storage.fault(), Some(DiskFault::Hung(_)))
            && partitions.any(|(_, state)| is_last_isr_member(state, id))
    }

    /// Whether a follower may be unable to rebuild its state from remote storage.
    pub(crate) fn is_tiering_impaired(&self) -> bool {
        if self.profile.tiering().is_none() {
            return false;
        }
        let metadata = self.invariants.image.topic(REMOTE_LOG_METADATA_TOPIC);
        let has_metadata = metadata.is_some_and(|topic| {
            let mut partitions = topic.partitions();
            partitions
                .all(|(_, state)| self.availability.is_available(state, self.topology.min_isr))
        });
        !has_metadata || self.has_lost_remote_metadata() || self.bucket.has_outage(self.now)
    }

    /// Checks that available partitions acknowledge records and that the group coordinator acknowledges
    /// commits.
    pub(crate) fn check_progress(&mut self) -> Result<(), Violation> {
        let mut counts = Vec::new();
        for partition_id in self.model.partitions_of(TOPIC) {
            counts
                .push((partition_id, self.model.ledger.of(partition_id).acknowledged.len() as u64));
        }
        if self.workload.has(Activity::ClassicGroup) && !self.clients.has_lost_history {
            counts.extend(
                self.model.partitions_of(GROUPS).pop().zip(Some(self.model.counts.commits)),
            );
        }
        for (partition_id, acknowledged) in counts {
            let Some(partition) =
                self.invariants.image.partition(partition_id.0, PartitionIndex(partition_id.1))
            else {
                continue;
            };
            let is_healthy = |id: &&BrokerId| self.availability.of(**id) == Condition::Healthy;
            let needs_follower =
                partition.isr.iter().filter(is_healthy).count() < self.topology.min_isr;
            let awaits_store = needs_follower && self.is_tiering_impaired();
            // A new follower cannot pass the leader's damage, whose intact copy may be on a node that has failed.
            let awaits_repair = needs_follower
                && !partition.replicas.iter().all(|id| is_healthy(&id))
                && partition.leader().is_some_and(|id| self.is_unrepaired(id, partition_id));
            let is_available = !awaits_store
                && !awaits_repair
                && !partition.leader().is_some_and(|id| self.hangs_unfenced(id))
                && self.availability.is_available(partition, self.topology.min_isr);
            let fresh = || Progress { acknowledged, since: self.now };
            let progress = self.availability.progress.entry(partition_id).or_insert_with(fresh);
            if !is_available || progress.acknowledged != acknowledged {
                *progress = fresh();
            } else if self.now > progress.since + self.topology.failover_time() {
                return Err(ViolationKind::NoProgress.with(format!(
                    "{}-{} has acknowledged nothing since {} ms: {}; nodes: {:?}",
                    self.model.topics[&partition_id.0].name,
                    partition_id.1,
                    progress.since / 1000,
                    describe(partition),
                    self.availability.conditions
                )));
            }
        }
        Ok(())
    }
}

/// Whether the broker is the whole ISR of a replicated partition. It keeps its session if that partition allows
/// unclean elections.
pub(super) fn is_last_isr_member(partition: &PartitionImage, id: BrokerId) -> bool {
    partition.replicas.len() > 1 && partition.isr[..] == [id]
}

#[cfg(test)]
mod tests {
    use super::Condition::{Degraded, Failed, Healthy};
    use super::*;
    use crate::checkers::fixtures::{cluster, partition};

    #[test]
    fn a_partition_may_stall_only_without_enough_healthy_replicas_or_under_a_degraded_leader() {
        for (case, conditions, isr, is_available) in [
            ("a failed leader", [Failed, Healthy, Healthy], &[1, 2, 3][..], true),
            ("a degraded follower", [Healthy, Degraded, Healthy], &[1, 2, 3], true),
            ("a degraded leader", [Degraded, Healthy, Healthy], &[1, 2, 3], false),
            ("too few replicas", [Healthy, Failed, Failed], &[1, 2, 3], false),
            ("no healthy ISR member", [Failed, Healthy, Healthy], &[1], false),
        ] {
            let checker = AvailabilityChecker {
                conditions: conditions.to_vec(),
                has_quorum: true,
                ..cluster().availability
            };
            assert_eq!(checker.is_available(&partition(isr), 2), is_available, "{case}");
        }
    }

    #[test]
    fn a_healthy_broker_may_be_fenced_only_if_its_heartbeats_may_not_arrive() {
        let mut simulation = cluster();
        simulation.network.flakiness = None;
        simulation.topology.has_default_timeouts = true;
        assert!(simulation.may_miss_heartbeats(&[Degraded; 3], true));
        assert!(!simulation.may_miss_heartbeats(&[Failed, Healthy, Healthy], true));
        simulation.topology.has_default_timeouts = false;
        assert!(simulation.may_miss_heartbeats(&[Failed, Healthy, Healthy], true));
        assert!(!simulation.may_miss_heartbeats(&[Healthy; 3], true));
    }

    #[test]
    fn only_the_last_isr_member_of_a_replicated_partition_may_keep_its_session() {
        let unreplicated = PartitionImage { replicas: vec![BrokerId(1)], ..partition(&[1]) };
        assert!(is_last_isr_member(&partition(&[1]), BrokerId(1)));
        assert!(!is_last_isr_member(&partition(&[1, 2]), BrokerId(1)));
        assert!(!is_last_isr_member(&unreplicated, BrokerId(1)));
    }
}
