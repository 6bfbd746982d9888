//! Disasters that need `ottla storage recover`: a restore of all nodes from different moments, or the loss of the
//! quorum with at most one, lagging, survivor.
//!
//! A disaster follows a seed's other faults. The clients keep running, and the checkers keep their history, so
//! they notice a reused epoch or producer id, and the loss of a record that any replica still had.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_broker::quorum::recovery::{Plan, RecoveryError, StoppedNode};
use ottla_broker::quorum::stored_image;
use ottla_protocol::Uuid;
use ottla_protocol::ids::BrokerId;
use ottla_raft::Endpoint;
use ottla_storage::dirs::{LogDirs, OpenDirs};
use ottla_testkit::{MemDisk, Rng};

use super::schedule::FaultKind;
use crate::clients::producer::Producer;
use crate::clients::route::Route;
use crate::clients::router::Router;
use crate::driver::Simulation;
use crate::driver::machine::{CrashKind, Machine};
use crate::driver::network::Address;
use crate::model::{RECREATED, TOPIC};
use crate::profile::Profile;
use crate::time::SECOND;
use crate::topology::{NodeId, Topology};
use crate::violation::{Violation, ViolationKind};

/// The time over which the snapshots are spread.
const WINDOW: u64 = 4 * SECOND;
/// The longest time that a node stays down after the recovery.
const DOWNTIME_MAX: u64 = 4 * SECOND;

/// The progress of a run's disaster.
#[derive(Default)]
pub(crate) enum Disaster {
    #[default]
    None,
    Planned,
    Approaching {
        at: u64,
        fates: BTreeMap<NodeId, Fate>,
    },
}

/// The state of a node's disks after the disaster.
pub(crate) enum Fate {
    Intact,
    Wiped,
    /// A snapshot that is due at this time.
    Due(u64),
    Snapshot(MemDisk),
}

impl Disaster {
    /// A separate generator keeps this draw from changing a seed's others.
    pub(crate) fn of_seed(seed: u64, profile: Profile, topology: Topology) -> Self {
        let is_possible = matches!(profile, Profile::Cluster { .. })
            && !topology.is_changing
            && topology.load.is_none();
        if is_possible && Rng::new(seed ^ 0x0072_6563_6f76_6572).chance(1, 6) {
            Self::Planned
        } else {
            Self::None
        }
    }
}

impl Simulation {
    pub(crate) fn advance_disaster(&mut self) -> Result<(), Violation> {
        match std::mem::take(&mut self.disaster) {
            Disaster::None => {}
            Disaster::Planned if self.now < self.faults.until => self.disaster = Disaster::Planned,
            Disaster::Planned => self.begin_disaster(),
            Disaster::Approaching { at, fates } if self.now >= at => {
                self.strike(fates);
                self.recover().map_err(|error| {
                    ViolationKind::NoRecovery.with(format!("storage recover: {error}"))
                })?;
            }
            Disaster::Approaching { at, mut fates } => {
                for (id, fate) in &mut fates {
                    if matches!(fate, Fate::Due(due) if *due <= self.now) {
                        self.trace.note(self.now, format_args!("snapshot of node {id}"));
                        *fate = Fate::Snapshot(self.machines[*id].storage.disk.crash_keep_all());
                    }
                }
                // Use up epochs and producer ids that the earlier snapshots do not know.
                if self.rng.chance(1, 10) {
                    let id = self.rng.between(1, self.topology.brokers as u64) as NodeId;
                    self.crash(id, CrashKind::Kill, SECOND / 5);
                    self.add_producer();
                }
                self.disaster = Disaster::Approaching { at, fates };
            }
        }
        Ok(())
    }

    fn begin_disaster(&mut self) {
        // The model cannot forget the workload's topics, so every snapshot must have them.
        let topics = self.workload.topics(self.topology);
        let knows_topics = |machine: &Machine| {
            machine.broker().is_some_and(|broker| {
                topics.iter().all(|name| broker.image().topic(name).is_some())
            })
        };
        if !self.clients.has_workload
            || self.faults.has_wiped_voter
            || !self.machines.all().iter().all(knows_topics)
        {
            return;
        }
        let (topology, now, rng) = (self.topology, self.now, &mut self.rng);
        let is_restore = rng.chance(2, 3);
        let has_survivor = !topology.has_dedicated_controllers || rng.chance(2, 3);
        let survivor = topology.controllers().next().filter(|_| has_survivor);
        let fates = (1..=topology.nodes()).map(|id| match id {
            _ if is_restore || Some(id) == survivor => (id, Fate::Due(now + rng.below(WINDOW))),
            _ if topology.is_controller(id) => (id, Fate::Wiped),
            _ => (id, Fate::Intact),
        });
        let (fates, at) = (fates.collect(), now + WINDOW + rng.between(SECOND / 2, 3 * SECOND));
        self.faults.armed.clear();
        *self.faults.injected.entry(FaultKind::Outage).or_default() += 1;
        self.faults.until = at + DOWNTIME_MAX + 6 * SECOND;
        self.disaster = Disaster::Approaching { at, fates };
    }

    fn strike(&mut self, fates: BTreeMap<NodeId, Fate>) {
        for id in 1..=self.topology.nodes() {
            let downtime = self.rng.below(DOWNTIME_MAX);
            self.crash(id, CrashKind::Kill, downtime);
        }
        let dirs = self.topology.dirs();
        for (id, fate) in fates {
            match fate {
                Fate::Intact | Fate::Due(_) => {}
                // The volume id stays, so the snapshot's restart proof looks valid.
                Fate::Snapshot(disk) => self.damage_disk(id, |storage, _| storage.replace(disk)),
                Fate::Wiped => {
                    self.damage_disk(id, |storage, rng| storage.wipe(&dirs, rng));
                    self.machines[id].storage.format(&self.joining_snapshot);
                    self.machines[id].storage.write_back();
                }
            }
        }
    }

    /// Runs the recovery. Some nodes lose power during it, and repeat it.
    fn recover(&mut self) -> Result<(), RecoveryError> {
        let reports = (1..=self.topology.nodes())
            .map(|id| self.read_stopped(id).map(|node| node.report().clone()));
        let plan = Plan::new(reports.collect::<Result<_, _>>()?)?;
        let Plan { source, partitions, risks, .. } = &plan;
        self.trace
            .note(self.now, format_args!("recovery from node {source}: {partitions:?}, {risks:?}"));
        for id in 1..=self.topology.nodes() {
            let node = self.read_stopped(id)?;
            let storage = &mut self.machines[id].storage;
            storage.disk.crash_after_ops(self.rng.below(100));
            let is_interrupted = node.apply(&plan).is_err();
            storage.replace(storage.disk.crash(self.rng.next_u64()));
            if is_interrupted {
                self.read_stopped(id)?.apply(&plan)?;
            }
        }
        let metadata_dir = Path::new(self.topology.metadata_dir());
        let image = stored_image(&self.machines[1].storage.disk, metadata_dir)?;
        // A topic that was deleted after the snapshots returns without its later records.
        if let Some(topic) = image.topic(RECREATED)
            && self.invariants.image.topic_by_id(topic.id).is_none()
        {
            for index in 0..2 {
                self.model.ledger.of((topic.id, index)).had_unclean_election = true;
                self.invariants.lossy.insert((topic.id, index));
            }
        }
        self.invariants.on_recovered(image);
        self.model.coverage.recoveries += 1;
        self.add_producer();
        Ok(())
    }

    fn read_stopped(&self, id: NodeId) -> Result<StoppedNode, RecoveryError> {
        let disk = Arc::new(self.machines[id].storage.disk.clone());
        let paths: Vec<_> = self.topology.dirs().into_iter().map(PathBuf::from).collect();
        let metadata_dir = Path::new(self.topology.metadata_dir());
        let open = OpenDirs {
            paths: &paths,
            metadata_dir,
            node_id: BrokerId(id as i32),
            cluster_id: None,
        };
        let dirs = LogDirs::open(disk.clone(), &open, &mut || Uuid::ZERO)?;
        let port = Address::controller(id).port();
        let endpoint =
            Endpoint { listener: "CONTROLLER".to_owned(), host: "localhost".to_owned(), port };
        StoppedNode::read_with_nonce(
            disk,
            dirs,
            &self.topology.config(self.profile, id),
            vec![endpoint],
            0,
        )
    }

    fn add_producer(&mut self) {
        let producer =
            Producer::new(3, Router::new([Route::new(TOPIC, 0)]), self.mutation, &mut self.rng);
        self.add_client(Box::new(producer), false);
    }
}
