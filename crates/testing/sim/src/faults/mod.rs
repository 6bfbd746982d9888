//! Injects faults and ends them.

mod busy;
mod change;
mod correlated;
pub(crate) mod disaster;
mod edge_cases;
mod file_damage;
pub(crate) mod log_damage;
mod metadata_damage;
pub(crate) mod rejection;
pub(crate) mod schedule;
pub(crate) mod tiered;
mod wrong_store;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use ottla_storage::Disk;

use self::correlated::Expectation;
use self::file_damage::PendingDamage;
use self::log_damage::LogDamage;
use self::schedule::{Fault, FaultKind, Trigger, Variant};
use self::tiered::TieredFault;
use crate::clients::admin::voters::VoterAdmin;
use crate::driver::lifecycle::Task;
use crate::driver::machine::CrashKind;
use crate::driver::network::{ConnectionId, NetworkPartition, Origin};
use crate::driver::storage::DiskFault;
use crate::driver::{Event, Simulation};
use crate::model::{JOURNAL, TOPIC};
use crate::time::SECOND;
use crate::topology::NodeId;

/// How long clients keep working after a fault ends. During that time, a message can trigger another fault.
const AFTERMATH: u64 = 2 * SECOND;

/// A running broker suspends expiry once its wall clock has gained this much.
const NOTICED_JUMP_MS: i64 = 10 * 60_000;

#[derive(Default)]
pub(crate) struct Faults {
    /// The time by which all faults are over.
    pub(crate) until: u64,
    /// When the last [`Variant::FreeBytes`] ends.
    pub(crate) full_until: u64,
    /// Until this time, a correlated fault excuses every node from the availability checks.
    pub(crate) degraded_until: u64,
    /// The time and condition of the check for the current correlated fault.
    expectation: Option<(u64, Expectation)>,
    pub(crate) injected: BTreeMap<FaultKind, u64>,
    pub(crate) triggered: u64,
    /// Whether a wall clock was wrong in a way that [`ottla_runtime::ClockGuard`] cannot notice.
    pub(crate) has_unnoticed_clock_jump: bool,
    pub(crate) has_destroyed_records: bool,
    /// The faults that start when one of their trigger messages passes between two nodes.
    armed: Vec<Fault>,
    pub(crate) tiered_fault: Option<TieredFault>,
    pending_damage: BTreeMap<NodeId, PendingDamage>,
    pub(crate) log_damage: Vec<LogDamage>,
    /// The nodes whose disks have failed reads.
    pub(crate) unreadable_nodes: BTreeSet<NodeId>,
    has_wiped_voter: bool,
    /// The voter whose metadata log was damaged.
    damaged_voter: Option<NodeId>,
    has_deleted_state_backup: bool,
    /// The number of replicas that self-healing began to copy.
    pub(crate) healing_moves: u64,
    /// When each broker was last fenced, in a run with self-healing.
    pub(crate) fenced_at: BTreeMap<i32, u64>,
}

/// The action that runs when a fault ends.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FollowUp {
    /// The fault ends by itself.
    Expire,
    /// Crash the process now, unless it has already crashed at the chosen disk operation.
    Crash,
    Repair,
    Restore,
    ResetClock,
    FreeSpace,
    /// Restart the node by a power loss, a kill or a graceful shutdown, chosen at random.
    Restart,
}

impl Simulation {
    pub(crate) fn schedule_faults(&mut self) {
        self.clients.run_at_full_speed(4 * SECOND);
        let mut faults = schedule::draw(self.topology, &self.workload, &mut self.rng);
        faults.extend(edge_cases::draw(self.topology, &mut self.rng));
        if self.topology.has_rejected_node {
            rejection::add(&mut faults, self.topology, &mut self.rng);
        }
        if self.topology.edge_cases.has_log_damage {
            self.schedule_log_damage(&mut faults);
        }
        for (at, fault) in faults {
            self.faults.until = self.faults.until.max(at + AFTERMATH);
            self.at(at, Event::Fault(fault));
        }
        self.schedule_tiered_faults();
    }

    /// Starts the first armed fault that has this trigger, on the sender or the receiver of the message.
    pub(crate) fn trigger(&mut self, connection: ConnectionId, trigger: Trigger) {
        if !self.model.is_settling
            && let Some(index) =
                self.faults.armed.iter().position(|f| f.triggers.contains(&trigger))
            && let Some(socket) = self.network.sockets.get(&connection)
            && let Origin::Node(sender, _) = socket.origin
        {
            let receiver = socket.to.node;
            let fault = self.faults.armed.swap_remove(index);
            let hits_sender = fault.variant.is_some() || self.rng.chance(2, 3);
            let (node, peer) = if hits_sender { (sender, receiver) } else { (receiver, sender) };
            self.trace.note(self.now, format_args!("{trigger:?} from {sender} starts a fault"));
            self.faults.triggered += 1;
            self.faults.until = self.faults.until.max(self.now + AFTERMATH);
            self.at(
                self.now,
                Event::Fault(Fault { node, peer: Some(peer), triggers: Vec::new(), ..fault }),
            );
        }
    }

    pub(crate) fn begin_fault(&mut self, mut fault: Fault) {
        use FaultKind as K;
        // Usually move a full or hung disk to a partition leader, where it matters most.
        if matches!(fault.kind, K::FullDisk | K::HungDisk) && self.rng.chance(2, 3) {
            fault.node = self.first_leader(TOPIC).unwrap_or(fault.node);
        }
        if fault.prefers_leader {
            let leader = self.first_leader(JOURNAL).or_else(|| self.first_leader(TOPIC));
            fault.node = leader.unwrap_or(fault.node);
        }
        let Fault { kind, node: id, duration, .. } = fault;
        if !fault.triggers.is_empty() {
            return self.faults.armed.push(fault);
        }
        let needs_disk = matches!(kind, K::FullDisk | K::HungDisk | K::FailedDisk | K::WipedDisk);
        if needs_disk && fault.variant.is_none() && self.machines[id].storage.fault().is_some() {
            return;
        }
        self.trace
            .note(self.now, format_args!("fault {kind:?} on {id} for {} ms", duration / 1000));
        *self.faults.injected.entry(kind).or_default() += 1;
        self.faults.until = self.faults.until.max(self.now + duration + AFTERMATH);
        self.clients.run_at_full_speed(self.now + AFTERMATH);
        let follow_up = match fault.variant {
            Some(variant) => self.inject_variant(id, variant, self.now + duration),
            None => self.inject(&fault),
        };
        self.at(self.now + duration, Event::FollowUp(id, follow_up));
        self.update_health();
    }

    /// The leader of a topic's first partition that has one.
    fn first_leader(&self, topic: &str) -> Option<NodeId> {
        let mut partitions = self.invariants.image.topic(topic)?.partitions();
        partitions.find_map(|(_, partition)| partition.leader()).map(|id| id.0 as NodeId)
    }

    fn inject(&mut self, fault: &Fault) -> FollowUp {
        use FaultKind as K;
        let &Fault { kind, node: id, duration, .. } = fault;
        let (machine, end) = (&mut self.machines[id], self.now + duration);
        let crash_kind = *self.rng.pick(&[CrashKind::Kill, CrashKind::PowerLoss]);
        match kind {
            K::Kill => self.crash(id, CrashKind::Kill, duration),
            K::PowerLoss => self.crash(id, CrashKind::PowerLoss, duration),
            K::CrashDuringWrite => {
                machine.storage.disk.crash_after_ops(self.rng.below(40));
                machine.pending_crash = Some(crash_kind);
                machine.down_until = machine.down_until.max(end);
                return FollowUp::Crash;
            }
            K::Outage => self.outage(fault, crash_kind),
            K::Restart => {
                machine.down_until = machine.down_until.max(end);
                if machine.process.is_some() {
                    self.schedule(self.now, id, Task::BeginShutdown);
                }
            }
            K::Pause => machine.paused_until = machine.paused_until.max(end),
            K::StalledJobs => machine.stalled_until = machine.stalled_until.max(end),
            K::SlowJobs => machine.slow_until = machine.slow_until.max(end),
            K::ClockJump => {
                // Keep the jump small with transactions: as in Kafka, they time out by the wall clock, so a
                // jump can postpone their abort.
                let max_ms = if self.workload.transactions.is_some() { 20_000 } else { 3_600_000 };
                let offset_ms = self.rng.below(2 * max_ms) as i64 - max_ms as i64;
                let gain_ms = offset_ms - machine.clock_offset_ms.max(0);
                self.faults.has_unnoticed_clock_jump |=
                    gain_ms <= NOTICED_JUMP_MS || machine.process.is_none();
                machine.clock_offset_ms = offset_ms;
                let jumped = &mut self.model.transactions.clock_jumped;
                *jumped = Some(end).max(*jumped);
                return FollowUp::ResetClock;
            }
            K::Partition | K::OneWayPartition | K::PartialPartition => self.partition(fault),
            K::FullDisk | K::HungDisk | K::FailedDisk => {
                let dir = *self.rng.pick(&self.topology.dirs());
                let fault = match kind {
                    K::HungDisk => DiskFault::Hung(dir),
                    K::FailedDisk if self.topology.edge_cases.has_read_errors => {
                        self.faults.unreadable_nodes.insert(id);
                        *self.rng.pick(&[DiskFault::Unreadable(dir), DiskFault::BadSector(dir)])
                    }
                    K::FailedDisk => DiskFault::Failed(dir),
                    _ if self.rng.chance(1, 2) => DiskFault::Full(dir),
                    _ => DiskFault::Capacity(machine.storage.used() + self.rng.below(20_000)),
                };
                self.trace.note(self.now, format_args!("disk fault {fault:?}"));
                machine.hang_holds_locks = self.rng.chance(1, 2);
                machine.storage.set_fault(Some(fault));
                return FollowUp::Repair;
            }
            K::WipedDisk => {
                self.crash(id, crash_kind, duration);
                self.wipe(id);
            }
            K::RestoredDisk => {
                machine.storage.back_up();
                return FollowUp::Restore;
            }
        }
        FollowUp::Expire
    }

    fn inject_variant(&mut self, id: NodeId, variant: Variant, end: u64) -> FollowUp {
        self.trace.note(self.now, format_args!("fault variant {variant:?}"));
        let machine = &mut self.machines[id];
        match variant {
            Variant::PowerLossAfter(mutations) => {
                machine.storage.disk.crash_after_ops(mutations);
                machine.pending_crash = Some(CrashKind::PowerLoss);
            }
            Variant::FreeBytes(bytes) => {
                machine.storage.set_capacity(Some(machine.storage.used() + bytes));
                self.model.disk_fault = true;
                self.faults.full_until = self.faults.full_until.max(end);
                return FollowUp::FreeSpace;
            }
            Variant::SyncError if machine.process.is_none() => {}
            Variant::SyncError => {
                let dir = *self.rng.pick(self.topology.log_dirs());
                machine.storage.fail_next_sync(dir);
                self.model.disk_fault = true;
                return FollowUp::Restart;
            }
            Variant::ClockStep(millis) => {
                machine.clock_offset_ms += millis;
                self.clients.clock_offset_ms += millis;
                self.model.transactions.clock_jumped = Some(self.now);
            }
            Variant::BusyQueues => {
                let queues = machine.process.iter().flat_map(|process| &process.job_queues);
                for (key, _) in queues.filter(|(_, jobs)| !jobs.is_empty()) {
                    let until = machine.stalled_queues.entry(*key).or_default();
                    *until = end.max(*until);
                }
            }
            Variant::Isolation => {
                self.clients.run_at_full_speed(end.min(self.now + 3 * AFTERMATH));
                let cut = NetworkPartition::complete(vec![id], self.topology.nodes(), end);
                self.network.partitions.push(cut);
            }
            Variant::SlowLinks => {
                machine.slow_until = machine.slow_until.max(end);
                self.network.slow_until.insert(id, end);
            }
            Variant::RejectedConnections(rejected) => self.reject_connections(id, rejected, end),
            Variant::FullMetadataLog => {
                machine.storage.set_fault(Some(DiskFault::FullMetadataLog));
                return FollowUp::Repair;
            }
            Variant::Correlated(fault, is_alone) => {
                self.inject_correlated(id, fault, is_alone, end)
            }
            Variant::ControllerLinks => {
                let links = self.topology.controllers().flat_map(|to| [(id, to), (to, id)]);
                self.network.partitions.push(NetworkPartition {
                    victims: Vec::new(),
                    blocked: links.collect(),
                    is_complete: false,
                    until: end,
                });
            }
        }
        FollowUp::Expire
    }

    pub(crate) fn follow_up(&mut self, id: NodeId, follow_up: FollowUp) {
        self.trace.note(self.now, format_args!("fault on {id} ends: {follow_up:?}"));
        self.clients.run_at_full_speed(self.now + AFTERMATH / 2);
        let machine = &mut self.machines[id];
        match follow_up {
            FollowUp::Expire => {}
            FollowUp::Crash => {
                if let Some(crash_kind) = machine.pending_crash {
                    self.crash(id, crash_kind, 0);
                }
            }
            FollowUp::Repair => {
                let has_failed = machine.storage.has_failed();
                machine.storage.set_fault(None);
                if has_failed {
                    self.crash(id, CrashKind::PowerLoss, 0);
                } else if let Some(process) = &machine.process {
                    process.env.end_stall();
                }
            }
            FollowUp::Restore => {
                self.crash(id, CrashKind::Kill, SECOND / 2);
                self.damage_disk(id, |storage, _| storage.restore());
            }
            FollowUp::ResetClock => machine.clock_offset_ms = 0,
            FollowUp::FreeSpace => machine.storage.set_capacity(None),
            FollowUp::Restart if machine.process.is_none() => {}
            FollowUp::Restart => match self.rng.below(3) {
                0 => self.crash(id, CrashKind::PowerLoss, 0),
                1 => self.crash(id, CrashKind::Kill, 0),
                _ => self.schedule(self.now, id, Task::BeginShutdown),
            },
        }
    }

    /// Deletes a stopped node's `quorum-state`. At most once per run its backup goes too, as if Kafka had run on
    /// the node until now; the skipped epochs protect the votes against one such loss.
    pub(crate) fn delete_quorum_state(&mut self, id: NodeId) {
        let dir = Path::new(self.topology.metadata_dir()).join("__cluster_metadata-0");
        let machine = &self.machines[id];
        // Leave a pending disk fault to the process that it was meant for.
        if machine.incarnation == 0 || machine.pending_crash.is_some() {
            return;
        }
        let _deleted = machine.storage.disk.remove_file(&dir.join("quorum-state"));
        let has_elected = self.quorum.elections() > 0 && self.clients.has_workload;
        if has_elected && !self.faults.has_deleted_state_backup && self.rng.chance(1, 4) {
            self.trace.note(self.now, format_args!("node {id} loses the backup of quorum-state"));
            self.faults.has_deleted_state_backup = true;
            self.rejected_node.on_lost_quorum_state(id);
            let _deleted = machine.storage.disk.remove_file(&dir.join("quorum-state.backup"));
        }
    }

    fn outage(&mut self, fault: &Fault, crash_kind: CrashKind) {
        let (topology, scope) = (self.topology, self.rng.below(4));
        let is_hit = |id: &NodeId| match scope {
            0 => topology.is_controller(*id),
            1 => topology.rack(*id) == topology.rack(fault.node),
            _ => true,
        };
        for id in (1..=topology.nodes()).filter(is_hit) {
            let downtime = self.rng.below(fault.duration);
            self.crash(id, crash_kind, downtime);
        }
    }

    fn partition(&mut self, fault: &Fault) {
        let (nodes, rng) = (self.topology.nodes(), &mut self.rng);
        // Choose the nodes on the target's side of the network split: random nodes, or the ISR of a partition
        // that the target leads. With its ISR on its side, the target can still commit.
        let partitions = self.invariants.image.topics().flat_map(|topic| topic.partitions());
        let led: Vec<_> = partitions.filter(|(_, p)| p.leader.0 == fault.node as i32).collect();
        let companions: Vec<_> = if !led.is_empty() && rng.chance(1, 2) {
            rng.pick(&led).1.isr.iter().map(|id| id.0 as NodeId).collect()
        } else {
            let quarters = rng.below(3);
            (1..=nodes).filter(|_| rng.chance(quarters, 4)).collect()
        };
        let is_victim =
            |id: &NodeId| *id == fault.node || (Some(*id) != fault.peer && companions.contains(id));
        let mut cut = NetworkPartition::complete(
            (1..=nodes).filter(is_victim).collect(),
            nodes,
            self.now + fault.duration,
        );
        let blocks_sending = rng.chance(1, 2);
        cut.is_complete = fault.kind == FaultKind::Partition;
        cut.blocked.retain(|(sender, _)| match fault.kind {
            FaultKind::OneWayPartition => cut.victims.contains(sender) == blocks_sending,
            FaultKind::PartialPartition => rng.chance(1, 3),
            _ => true,
        });
        self.trace.note(self.now, format_args!("network fault {cut:?}"));
        self.network.partitions.push(cut);
    }

    /// Empties some or all directories of a node. A controller keeps its metadata directory unless Raft
    /// tolerates its loss, which takes a new directory id (KIP-853) and a majority among the other voters.
    fn wipe(&mut self, id: NodeId) {
        let topology = self.topology;
        let mut dirs = topology.dirs();
        let is_replaceable =
            !(topology.is_static || topology.is_changing || self.faults.has_wiped_voter)
                && self.faults.damaged_voter.is_none()
                && topology.controllers().count() >= 3;
        if topology.is_controller(id) && !is_replaceable {
            dirs.retain(|dir| *dir != topology.metadata_dir());
        }
        if dirs.len() > 1 && self.rng.chance(1, 2) {
            dirs = vec![*self.rng.pick(&dirs)];
        }
        self.trace.note(self.now, format_args!("disk fault: {dirs:?} wiped"));
        let old = self.machines[id].storage.metadata_directory_id();
        self.damage_disk(id, |storage, rng| storage.wipe(&dirs, rng));
        self.machines[id].storage.format(&self.joining_snapshot);
        self.machines[id].storage.write_back();
        let new = self.machines[id].storage.metadata_directory_id();
        if topology.is_controller(id) && new != old {
            self.faults.has_wiped_voter = true;
            self.quorum.forget_votes(id);
            self.add_client(Box::new(VoterAdmin::new(vec![(id, new)]).replacing(id, old)), false);
        }
    }
}
