//! A simulated machine: its disks and its broker process.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Index, IndexMut};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use ottla_broker::jobs::{Job, JobKind, JobQueue, JobSequence};
use ottla_broker::{Broker, Connection, ListenerKind, OpenTask, Response, Stage};
use ottla_config::BrokerConfig;
use ottla_protocol::ApiKey;
use ottla_protocol::ids::Now;
use ottla_testkit::Rng;

use super::env::SimEnv;
use super::network::{ConnectionId, api_of};
use super::object_store::StoreCall;
use super::peers::{PeerKey, PeerQueue};
use super::startup;
use super::storage::{DiskFault, Storage};
use crate::time::{EPOCH_MS, now_at};
use crate::topology::{NodeId, Topology};

/// The broker APIs that touch no partition, and so still respond while a disk hangs.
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

/// Identifies the jobs that run in order. Those of different keys interleave at random.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct JobQueueKey(pub(crate) JobQueue, pub(crate) JobSequence);

impl JobQueueKey {
    pub(crate) fn of(job: &Job) -> Self {
        Self(job.queue(), job.sequence())
    }
}

/// How a process ends abruptly.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CrashKind {
    PowerLoss,
    Kill,
}

/// All machines, by node id.
pub(crate) struct Machines(Vec<Machine>);

pub(crate) struct Machine {
    pub(crate) id: NodeId,
    pub(crate) topology: Topology,
    pub(crate) storage: Storage,
    pub(crate) process: Option<Process>,
    /// Increases whenever the process ends.
    pub(crate) incarnation: u64,
    /// Whether the machine is on. If so, it refuses connections while no process runs; if not, it is silent.
    pub(crate) has_power: bool,
    pub(crate) down_until: u64,
    pub(crate) paused_until: u64,
    /// Jobs take longer until this time.
    pub(crate) slow_until: u64,
    /// No job runs until this time.
    pub(crate) stalled_until: u64,
    /// The time until which each individually stalled queue runs no job.
    pub(crate) stalled_queues: BTreeMap<JobQueueKey, u64>,
    /// Whether a hung disk operation holds a partition lock, blocking the data timer and metadata publishing.
    pub(crate) hang_holds_locks: bool,
    pub(crate) clock_offset_ms: i64,
    /// How the process will end at the disk operation chosen for a crash; `None` if no such crash is planned.
    pub(crate) pending_crash: Option<CrashKind>,
    config: Arc<BrokerConfig>,
}

pub(crate) struct Process {
    pub(crate) env: Arc<SimEnv>,
    pub(crate) broker: Arc<Broker>,
    pub(crate) phase: Phase,
    pub(crate) job_queues: BTreeMap<JobQueueKey, VecDeque<Job>>,
    /// The queues that have a suspended job.
    pub(crate) running_jobs: BTreeSet<JobQueueKey>,
    /// When each timer fires next.
    pub(crate) tick_at: [Option<u64>; 2],
    pub(crate) connections: BTreeMap<ConnectionId, Accepted>,
    pub(crate) peers: BTreeMap<PeerKey, PeerQueue>,
    pub(crate) store_calls: BTreeMap<u64, StoreCall>,
}

/// The startup or shutdown phase of a process.
pub(crate) enum Phase {
    Registering,
    Opening(Vec<OpenTask>),
    Running,
    /// A controlled shutdown is in progress.
    Leaving,
    /// The node has resigned from the quorum and closes its logs next.
    Resigned,
}

/// The server's end of a connection.
pub(crate) struct Accepted {
    pub(crate) connection: Connection,
    pub(crate) kind: ListenerKind,
    /// Requests in the socket buffer.
    pub(crate) unread: VecDeque<Bytes>,
    pub(crate) in_progress: VecDeque<Bytes>,
    /// Responses to write, each with its earliest write time. Their records are read only when written.
    pub(crate) unwritten: VecDeque<(u64, Response)>,
    pub(crate) is_closed: bool,
    pub(crate) poll_at: u64,
}

impl Machines {
    pub(crate) const fn new(machines: Vec<Machine>) -> Self {
        Self(machines)
    }

    pub(crate) fn all(&self) -> &[Machine] {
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
    pub(crate) fn new(
        id: NodeId,
        storage: Storage,
        topology: Topology,
        config: BrokerConfig,
    ) -> Self {
        Self {
            id,
            topology,
            storage,
            process: None,
            incarnation: 0,
            has_power: true,
            down_until: 0,
            paused_until: 0,
            slow_until: 0,
            stalled_until: 0,
            stalled_queues: BTreeMap::new(),
            hang_holds_locks: false,
            clock_offset_ms: 0,
            pending_crash: None,
            config: Arc::new(config),
        }
    }

    pub(crate) fn broker(&self) -> Option<&Arc<Broker>> {
        self.process.as_ref().map(|process| &process.broker)
    }

    pub(crate) fn running(&mut self) -> &mut Process {
        self.process.as_mut().expect("a running process")
    }

    /// This machine's clocks at a virtual time.
    pub(crate) fn clock(&self, now: u64) -> Now {
        now_at(now, EPOCH_MS + self.clock_offset_ms)
    }

    /// How the machine crashed in the middle of a disk operation, if it did.
    pub(crate) fn failed(&self) -> Option<CrashKind> {
        self.pending_crash.filter(|_| self.storage.disk.is_dead())
    }

    /// Starts the process. A node that need not wait for its registration opens its logs at once, in a random
    /// order if `shuffles_logs` is true.
    pub(crate) fn start(
        &mut self,
        now: u64,
        shuffles_logs: bool,
        rng: &mut Rng,
    ) -> Result<(), String> {
        let now = self.clock(now);
        self.storage.set_time(now.wall);
        let env = SimEnv::new(now, rng.fork());
        let (broker, mut tasks) = startup::open(
            &self.storage.disk,
            self.topology.load.map(|load| load.disk),
            &self.config,
            &env,
            rng,
        )?;
        let is_alone = broker.quorum.is_alone();
        if !is_alone {
            ottla_broker::Env::schedule_control(&*env, now.monotonic);
        }
        let (job_queues, connections, peers, store_calls) = Default::default();
        let phase = Phase::Registering;
        let process = Process {
            env,
            broker,
            phase,
            job_queues,
            running_jobs: BTreeSet::new(),
            tick_at: [None; 2],
            connections,
            peers,
            store_calls,
        };
        let process = self.process.insert(process);
        if is_alone || !self.config.is_broker() {
            while !tasks.is_empty() {
                let next = if shuffles_logs { rng.below(tasks.len() as u64) as usize } else { 0 };
                process.broker.open_log(&tasks.remove(next));
            }
            process.serve()?;
        }
        Ok(())
    }

    /// Whether the node has started and is not shutting down.
    pub(crate) fn serves(&self) -> bool {
        self.process.as_ref().is_some_and(|process| {
            matches!(process.phase, Phase::Running) && process.broker.stage() == Stage::Serving
        })
    }

    /// Whether a listener reads requests now. A controller listener always does, so that a quorum can form.
    pub(crate) fn reads(&self, kind: ListenerKind) -> bool {
        let is_leaving = |process: &Process| matches!(process.phase, Phase::Leaving);
        kind == ListenerKind::Controller
            || self.serves()
            || self.process.as_ref().is_some_and(is_leaving)
    }

    /// Whether a directory is hung and `touches` returns true for it, so that the caller's work must wait.
    /// The first such call starts the disk stall that the broker measures.
    pub(crate) fn hangs(&self, touches: impl FnOnce(&Path) -> bool) -> bool {
        let Some(DiskFault::Hung(dir)) = self.storage.fault() else { return false };
        let hangs = touches(Path::new(dir));
        if hangs && let Some(process) = &self.process {
            process.env.begin_stall(dir);
        }
        hangs
    }

    pub(crate) fn has_replica_in(&self, dir: &Path) -> bool {
        let mut all = self.broker().into_iter().flat_map(|broker| broker.partitions.all());
        all.any(|partition| partition.directory().path == dir)
    }

    pub(crate) fn is_stalled(&self, key: JobQueueKey, now: u64) -> bool {
        let syncs = matches!(
            key.1,
            JobSequence::Checkpoints(_) | JobSequence::Flushes(_) | JobSequence::RestartProof
        );
        now < self.stalled_until
            || (syncs && self.process.as_ref().is_some_and(|it| it.env.has_sync_stall(now)))
            || self.stalled_queues.get(&key).is_some_and(|until| now < *until)
    }

    /// Whether the next job of a queue would block on a hung directory. A job that names no directory is
    /// assumed to touch every partition.
    pub(crate) fn job_hangs(&self, key: JobQueueKey) -> bool {
        let next = self.process.as_ref().and_then(|process| process.job_queues.get(&key)?.front());
        let metadata_dir = Path::new(self.topology.metadata_dir());
        let Some(job) = next else { return false };
        self.hangs(|dir| match job.kind() {
            JobKind::Diskless => false,
            _ if job.directory().is_some() => job.directory().is_some_and(|d| d.path == dir),
            JobKind::PublishMetadata if !self.hang_holds_locks => false,
            JobKind::SnapshotMetadata => dir == metadata_dir,
            _ if job.queue() == JobQueue::Quorum => dir == metadata_dir,
            _ => self.has_replica_in(dir),
        })
    }

    /// Whether a call to the object store would block while it reads a segment.
    pub(crate) fn store_call_hangs(&self, number: u64) -> bool {
        let call = self.process.as_ref().and_then(|process| process.store_calls.get(&number));
        call.is_some_and(StoreCall::reads_disk) && self.hangs(|dir| self.has_replica_in(dir))
    }

    pub(crate) fn request_hangs(&self, kind: ListenerKind, frame: &[u8]) -> bool {
        self.hangs(|dir| {
            kind == ListenerKind::Broker
                && !DISKLESS.contains(&api_of(frame))
                && self.has_replica_in(dir)
        })
    }

    /// Describes the node's view of the metadata quorum, for a violation message.
    pub(crate) fn quorum(&self) -> String {
        let Some(broker) = self.broker() else { return format!("node {} is down", self.id) };
        let leader = broker.quorum.leader("");
        let committed = broker.quorum.describe(broker.env().now()).high_watermark;
        format!(
            "node {}: leader {}, epoch {}, committed {committed}",
            self.id, leader.id, leader.epoch
        )
    }

    /// Describes the high watermark and log end offset of each local replica.
    pub(crate) fn logs(&self) -> String {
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
    pub(crate) fn serve(&mut self) -> Result<(), String> {
        self.broker.serve().map_err(|error| error.to_string())?;
        self.phase = Phase::Running;
        Ok(())
    }

    /// Runs the queued jobs and closes the logs.
    pub(crate) fn shut_down(&mut self) {
        for job in std::mem::take(&mut self.job_queues).into_values().flatten() {
            self.broker.run_job(job);
        }
        self.broker.shut_down();
    }
}
