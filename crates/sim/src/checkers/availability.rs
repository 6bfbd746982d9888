//! Availability while faults last: a healthy majority makes progress, and healthy brokers are not fenced.

use std::collections::BTreeMap;

use ottla_metadata::{Image, PartitionImage};
use ottla_protocol::ids::{BrokerId, PartitionIndex};

use super::invariants::describe;
use crate::driver::Cluster;
use crate::driver::machine::Machine;
use crate::model::{GROUPS, Place, TOPIC};
use crate::time::SECOND;
use crate::topology::{NodeId, Shape};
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
    /// The node works for some peers or some requests. Kafka does not promise to work around that.
    Degraded,
}

pub(crate) struct Health {
    /// By node, starting with node 1.
    conditions: Vec<Condition>,
    /// By node: until when a fault may explain its fencing.
    may_be_fenced_until: Vec<u64>,
    has_quorum: bool,
    has_seen_fault: bool,
    /// The partitions that must make progress.
    progress: BTreeMap<Place, Progress>,
}

struct Progress {
    acknowledged: u64,
    since: u64,
}

impl Health {
    pub(crate) fn new(shape: Shape) -> Self {
        Self {
            conditions: vec![Condition::Stopped; shape.nodes()],
            may_be_fenced_until: vec![0; shape.nodes()],
            has_quorum: false,
            has_seen_fault: false,
            progress: BTreeMap::new(),
        }
    }

    pub(crate) const fn has_seen_fault(&self) -> bool {
        self.has_seen_fault
    }

    fn of(&self, id: BrokerId) -> Condition {
        self.conditions[id.0 as usize - 1]
    }

    /// Whether enough replicas are healthy for `acks=all`, including one that may be elected.
    fn is_available(&self, partition: &PartitionImage, min_isr: usize) -> bool {
        let is_healthy = |id: &BrokerId| self.of(*id) == Condition::Healthy;
        self.has_quorum
            && partition.leader().is_none_or(|id| self.of(id) != Condition::Degraded)
            && partition.isr.iter().chain(&partition.elr).any(is_healthy)
            && partition.replicas.iter().copied().filter(is_healthy).count() >= min_isr
    }
}

impl Cluster {
    fn condition(&self, machine: &Machine) -> Condition {
        let cuts = self.network.cuts.iter();
        let mut cuts = cuts.filter(|cut| self.now < cut.until && cut.victims.contains(&machine.id));
        if !machine.has_power
            || self.now < machine.paused_until
            || cuts.clone().any(|cut| cut.is_complete)
        {
            Condition::Failed
        } else if cuts.next().is_some() || self.now < machine.slow_until.max(machine.stalled_until)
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

    /// Whether a majority of the voters is healthy in the view of every running controller.
    fn has_healthy_quorum(&self) -> bool {
        let is_healthy = |key: ottla_raft::ReplicaKey| {
            let directory = self.machines[key.id.0 as NodeId].storage.metadata_directory_id();
            self.health.of(key.id) == Condition::Healthy
                && (self.shape.is_static || key.directory_id == directory)
        };
        let brokers = self.shape.controllers().filter_map(|id| self.machines[id].broker());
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
        let has_controller =
            |wanted| self.shape.controllers().any(|id| conditions[id - 1] == wanted);
        let (is_degraded, has_failed) =
            (has_controller(Condition::Degraded), has_controller(Condition::Failed));
        if conditions != self.health.conditions {
            self.health.progress.clear();
            let healthy =
                (1..=self.shape.brokers).filter(|id| conditions[id - 1] == Condition::Healthy);
            self.model.nodes.healthy = healthy.map(|id| id as i32).collect();
            self.health.conditions = conditions;
        }
        let has_quorum = !is_degraded && self.has_healthy_quorum();
        // A shortened session can expire before a broker notices that the active controller is silent.
        let may_miss_heartbeats = is_degraded
            || self.network.flakiness.is_some()
            || (has_failed && !(has_quorum && self.shape.has_default_timeouts));
        let health = &mut self.health;
        health.has_quorum = has_quorum;
        health.has_seen_fault = !self.faults.injected.is_empty();
        for (until, condition) in health.may_be_fenced_until.iter_mut().zip(&health.conditions) {
            let is_affected = health.has_seen_fault && *condition != Condition::Healthy;
            // Without a quorum, a fencing record waits for its commit.
            if is_affected || may_miss_heartbeats || (!has_quorum && self.now < *until) {
                *until = self.now + FENCING_GRACE;
            }
        }
    }

    pub(crate) fn check_fencing(&mut self, before: &Image, image: &Image) -> Result<(), Violation> {
        for broker in image.brokers() {
            let (id, fenced) = (broker.id, broker.fenced);
            if before.broker(id).is_none_or(|old| old.fenced == fenced) {
                continue;
            }
            self.trace.note(self.now, format_args!("broker {id}: fenced {fenced}"));
            if fenced && self.now > self.health.may_be_fenced_until[id.0 as usize - 1] {
                let message =
                    format!("broker {id} was fenced; nodes: {:?}", self.health.conditions);
                return Err(ViolationKind::HealthyBrokerFenced.with(message));
            }
        }
        Ok(())
    }

    /// Checks that available partitions acknowledge records, and the group coordinator offset commits.
    pub(crate) fn check_progress(&mut self) -> Result<(), Violation> {
        let mut counts = Vec::new();
        for place in self.model.places_of(TOPIC) {
            counts.push((place, self.model.ledger.of(place).acknowledged.len() as u64));
        }
        if self.workload.has(Activity::ClassicGroup) && !self.guests.has_lost_history {
            counts.extend(self.model.places_of(GROUPS).pop().zip(Some(self.model.counts.commits)));
        }
        for (place, acknowledged) in counts {
            let Some(partition) = self.checks.image.partition(place.0, PartitionIndex(place.1))
            else {
                continue;
            };
            let is_available = self.health.is_available(partition, self.shape.min_isr);
            let fresh = || Progress { acknowledged, since: self.now };
            let progress = self.health.progress.entry(place).or_insert_with(fresh);
            if !is_available || progress.acknowledged != acknowledged {
                *progress = fresh();
            } else if self.now > progress.since + self.shape.failover_time() {
                return Err(ViolationKind::NoProgress.with(format!(
                    "{}-{} has acknowledged nothing since {} ms: {}; nodes: {:?}",
                    self.model.topics[&place.0].name,
                    place.1,
                    progress.since / 1000,
                    describe(partition),
                    self.health.conditions
                )));
            }
        }
        Ok(())
    }
}
