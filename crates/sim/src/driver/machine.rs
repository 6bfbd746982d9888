//! One machine: its disks, and the process that runs on it or does not.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Index, IndexMut};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use ottla_broker::jobs::{Job, Lane};
use ottla_broker::{Broker, Connection, ListenerKind, OpenTask, Stage};
use ottla_config::BrokerConfig;
use ottla_protocol::ApiKey;
use ottla_protocol::ids::Now;
use ottla_testkit::Rng;

use super::network::{ConnectionId, api_of};
use super::peers::{Link, PeerQueue};
use super::shape::Shape;
use super::storage::{DiskFault, Storage};
use super::{EPOCH_MS, NodeId};
use crate::env::{SimEnv, now_at};
use crate::node::{self, LaneKey};

/// The requests to a broker that touch no partition.
const DISKLESS: [ApiKey; 9] = [
    ApiKey::ApiVersions,
    ApiKey::Metadata,
    ApiKey::FindCoordinator,
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
    ApiKey::ElectLeaders,
    ApiKey::AlterPartitionReassignments,
    ApiKey::AddRaftVoter,
    ApiKey::RemoveRaftVoter,
];

/// How a process ends abruptly.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    PowerLoss,
    Kill,
}

/// All machines, by node id.
pub(super) struct Machines(Vec<Machine>);

pub(super) struct Machine {
    pub(super) id: NodeId,
    pub(super) shape: Shape,
    pub(super) storage: Storage,
    pub(super) process: Option<Process>,
    /// Increases whenever the process ends.
    pub(super) life: u64,
    /// A machine without power is silent; one with power refuses connections if no process runs.
    pub(super) has_power: bool,
    pub(super) down_until: u64,
    pub(super) paused_until: u64,
    /// Jobs take longer until then.
    pub(super) slow_until: u64,
    /// No job runs until then.
    pub(super) stalled_until: u64,
    /// A hung operation holds a partition lock, which blocks the data timer and metadata publishing.
    pub(super) hang_holds_locks: bool,
    pub(super) clock_offset_ms: i64,
    /// How the process ends when its disk reaches the operation that it is to crash in.
    pub(super) fails: Option<Way>,
    config: Arc<BrokerConfig>,
}

pub(super) struct Process {
    pub(super) env: Arc<SimEnv>,
    pub(super) broker: Arc<Broker>,
    pub(super) phase: Phase,
    pub(super) lanes: BTreeMap<LaneKey, VecDeque<Job>>,
    /// When each timer fires next.
    pub(super) tick_at: [Option<u64>; 2],
    pub(super) connections: BTreeMap<ConnectionId, Accepted>,
    pub(super) peers: BTreeMap<Link, PeerQueue>,
}

/// The progress of the main thread.
pub(super) enum Phase {
    Registering,
    Opening(Vec<OpenTask>),
    Running,
    /// A controlled shutdown is in progress.
    Leaving,
    /// The node has resigned from the quorum and closes its logs next.
    Resigned,
}

/// The server's end of a connection.
pub(super) struct Accepted {
    pub(super) connection: Connection,
    pub(super) kind: ListenerKind,
    /// Requests in the socket buffer.
    pub(super) unread: VecDeque<Bytes>,
    pub(super) in_progress: VecDeque<Bytes>,
    pub(super) is_closed: bool,
    pub(super) poll_at: u64,
}

impl Machines {
    pub(super) const fn new(machines: Vec<Machine>) -> Self {
        Self(machines)
    }

    pub(super) fn all(&self) -> &[Machine] {
        &self.0
    }
}

impl Index<NodeId> for Machines {
    type Output = Machine;

    fn index(&self, id: NodeId) -> &Machine {
        &self.0[id - 1]
    }
}

impl IndexMut<NodeId> for Machines {
    fn index_mut(&mut self, id: NodeId) -> &mut Machine {
        &mut self.0[id - 1]
    }
}

impl Machine {
    pub(super) fn new(id: NodeId, storage: Storage, shape: Shape) -> Self {
        Self {
            id,
            shape,
            storage,
            process: None,
            life: 0,
            has_power: true,
            down_until: 0,
            paused_until: 0,
            slow_until: 0,
            stalled_until: 0,
            hang_holds_locks: false,
            clock_offset_ms: 0,
            fails: None,
            config: Arc::new(shape.config(id)),
        }
    }

    /// The broker, if it runs.
    pub(super) fn broker(&self) -> Option<&Arc<Broker>> {
        self.process.as_ref().map(|process| &process.broker)
    }

    /// The process, which must be running.
    pub(super) fn running(&mut self) -> &mut Process {
        self.process.as_mut().expect("a running process")
    }

    /// This machine's clocks at a virtual time.
    pub(super) fn clock(&self, now: u64) -> Now {
        now_at(now, EPOCH_MS + self.clock_offset_ms)
    }

    /// How the machine crashed in the middle of a disk operation, if it did.
    pub(super) fn failed(&self) -> Option<Way> {
        self.fails.filter(|_| self.storage.disk.is_dead())
    }

    pub(super) fn start(&mut self, now: u64, rng: &mut Rng) -> Result<(), String> {
        let now = self.clock(now);
        let env = SimEnv::new(now, rng.fork());
        let (broker, tasks) = node::open(&self.storage.disk, &self.config, &env)?;
        let is_alone = broker.quorum.is_alone();
        if !is_alone {
            ottla_broker::Env::schedule_control(&*env, now.monotonic);
        }
        let (lanes, connections, peers) = Default::default();
        let phase = Phase::Registering;
        let process = Process { env, broker, phase, lanes, tick_at: [None; 2], connections, peers };
        let process = self.process.insert(process);
        if is_alone || !self.config.is_broker() {
            tasks.iter().for_each(|task| process.broker.open_log(task));
            process.serve()?;
        }
        Ok(())
    }

    /// Whether the node has started and is not shutting down.
    pub(super) fn serves(&self) -> bool {
        self.process.as_ref().is_some_and(|process| {
            matches!(process.phase, Phase::Running) && process.broker.stage() == Stage::Serving
        })
    }

    /// Whether a listener reads its requests. Controllers respond from the start, to form a quorum.
    pub(super) fn reads(&self, kind: ListenerKind) -> bool {
        let is_leaving = |process: &Process| matches!(process.phase, Phase::Leaving);
        kind == ListenerKind::Controller
            || self.serves()
            || self.process.as_ref().is_some_and(is_leaving)
    }

    /// Whether work blocks on a hung directory, which `touches` decides. The stall starts with the first
    /// such work.
    pub(super) fn hangs(&self, touches: impl FnOnce(&Path) -> bool) -> bool {
        let Some(DiskFault::Hung(dir)) = self.storage.fault() else { return false };
        let hangs = touches(Path::new(dir));
        if hangs && let Some(process) = &self.process {
            process.env.begin_stall(dir);
        }
        hangs
    }

    pub(super) fn has_replica_in(&self, dir: &Path) -> bool {
        let mut all = self.broker().into_iter().flat_map(|broker| broker.partitions.all());
        all.any(|partition| partition.directory().path == dir)
    }

    /// Whether the next job of a lane hangs. A job that names no partition may touch any of them.
    pub(super) fn job_hangs(&self, key: LaneKey) -> bool {
        let next = self.process.as_ref().and_then(|process| process.lanes.get(&key)?.front());
        let metadata_dir = Path::new(self.shape.metadata_dir());
        self.hangs(|dir| match next {
            None | Some(Job::ProbeBroker(_) | Job::Watch) => false,
            Some(
                Job::Flush(partition)
                | Job::LoadShard(partition)
                | Job::Committed(partition)
                | Job::Fetch(partition, _),
            ) => partition.directory().path == dir,
            Some(Job::PublishMetadata) if !self.hang_holds_locks => false,
            Some(Job::SnapshotMetadata) => dir == metadata_dir,
            Some(job) if job.lane() == Lane::Quorum => dir == metadata_dir,
            Some(_) => self.has_replica_in(dir),
        })
    }

    pub(super) fn request_hangs(&self, kind: ListenerKind, frame: &[u8]) -> bool {
        self.hangs(|dir| {
            kind == ListenerKind::Broker
                && !DISKLESS.contains(&api_of(frame))
                && self.has_replica_in(dir)
        })
    }

    /// What it knows of the metadata quorum, for a report.
    pub(super) fn quorum(&self) -> String {
        let Some(broker) = self.broker() else { return format!("node {} is down", self.id) };
        let leader = broker.quorum.leader("");
        let committed = broker.quorum.describe(broker.env().now()).high_watermark;
        format!(
            "node {}: leader {}, epoch {}, committed {committed}",
            self.id, leader.id, leader.epoch
        )
    }

    /// High watermark and log end of each replica here.
    pub(super) fn logs(&self) -> String {
        let all = self.broker().into_iter().flat_map(|broker| broker.partitions.all());
        let known = all.map(|partition| {
            let (committed, end) = (partition.high_watermark(), partition.log_end_offset());
            let dir = partition.directory();
            format!("{}/{} has {committed} of {end}; ", dir.path.display(), partition.name)
        });
        known.collect()
    }
}

impl Process {
    pub(super) fn serve(&mut self) -> Result<(), String> {
        self.phase = Phase::Running;
        self.broker.serve().map_err(|error| error.to_string())
    }

    /// Runs the queued jobs and closes the logs.
    pub(super) fn shut_down(&mut self) {
        for job in std::mem::take(&mut self.lanes).into_values().flatten() {
            self.broker.run(job);
        }
        self.broker.shut_down();
    }
}
