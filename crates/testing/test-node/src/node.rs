//! A node without threads and clocks: a broker over a disk in memory, with an environment that a
//! test moves. Also used by the fuzz targets.

use std::cell::Cell;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ottla_broker::clients::quotas::IpRates;
use ottla_broker::jobs::{Job, JobQueue, JobSequence};
use ottla_broker::wait::Wake;
use ottla_broker::{
    Broker, Call, Connection, ConnectionInfo, Env, Listener, ListenerKind, OpenTask, Part,
    Response, StartBroker, StartError,
};
use ottla_config::BrokerConfig;
use ottla_metadata::batch::{BATCH_BYTES_MAX, write_batches};
use ottla_metadata::bootstrap::feature_records;
use ottla_protocol::Uuid;
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset, Timestamp};
use ottla_protocol::records::BatchPlace;
use ottla_raft::{ControlRecord, VoterSet, encode_control, snapshot_header};
use ottla_runtime::MemoryPlan;
use ottla_storage::OpenFiles;
use ottla_storage::dirs::{FormatParams, LogDirs, MetadataDir, OpenDirs, format_dirs};
use ottla_testkit::{MemDisk, Rng};
use ottla_tiered::ObjectStore;
use ottla_tiered::test_store::TestStore;
use parking_lot::Mutex;

pub const DIR: &str = "/data";
/// The cluster id of every formatted disk.
pub const CLUSTER: &str = "BkTIgbM1R8Kca0FJ7O2L0Q";
const START_MS: i64 = 1_700_000_000_000;

thread_local!(static WALL_LEAD_MS: Cell<i64> = const { Cell::new(0) });

/// Sets how far ahead the wall clock is of the nodes that this thread starts from now on.
pub fn set_wall_clock_lead(millis: i64) {
    WALL_LEAD_MS.set(millis);
}

/// The environment: time stands still and jobs wait until the test says otherwise.
pub struct World {
    state: Mutex<WorldState>,
    store: Option<Arc<TestStore>>,
    /// Runs after a job is queued, where another thread could overtake the submitter.
    pub after_submit: OnceLock<Box<dyn Fn(JobQueue) + Send + Sync>>,
    /// Milliseconds that are added to the clock, for time that passes inside a job.
    pub extra_millis: OnceLock<Box<dyn Fn() -> i64 + Send + Sync>>,
}

struct WorldState {
    millis: i64,
    /// How far the wall clock has jumped ahead.
    wall_lead_ms: i64,
    rng: Rng,
    jobs: VecDeque<Job>,
    /// Requests to other nodes.
    calls: Vec<Call>,
    /// The configuration that was last put in force for connections.
    limits: Option<BrokerConfig>,
    log_levels: Vec<String>,
    gave_up: Option<String>,
    /// Since when a disk operation hangs, in milliseconds.
    hung_since: Option<i64>,
    /// The log directory in which a network thread is blocked, and since when.
    paused_dir: Option<(PathBuf, i64)>,
    blocking_runs: usize,
}

impl World {
    fn new(store: Option<Arc<TestStore>>) -> Arc<Self> {
        // Every start has its own incarnation id. The seeds of one test do not depend on the other tests.
        thread_local!(static STARTS: Cell<u64> = const { Cell::new(7) });
        let state = WorldState {
            millis: 0,
            wall_lead_ms: WALL_LEAD_MS.get(),
            rng: Rng::new(STARTS.replace(STARTS.get() + 1)),
            jobs: VecDeque::new(),
            calls: Vec::new(),
            limits: None,
            log_levels: Vec::new(),
            gave_up: None,
            hung_since: None,
            paused_dir: None,
            blocking_runs: 0,
        };
        Arc::new(Self {
            state: Mutex::new(state),
            store,
            after_submit: OnceLock::new(),
            extra_millis: OnceLock::new(),
        })
    }

    pub fn advance(&self, millis: i64) {
        let mut state = self.state.lock();
        state.millis = state.millis.saturating_add(millis);
    }

    /// Steps the wall clock alone.
    pub fn step_wall_clock(&self, millis: i64) {
        self.state.lock().wall_lead_ms += millis;
    }

    /// The configuration that connections are limited by.
    pub fn limits(&self) -> Option<BrokerConfig> {
        self.state.lock().limits.clone()
    }

    /// The directives that the process log received, oldest first.
    pub fn log_levels(&self) -> Vec<String> {
        self.state.lock().log_levels.clone()
    }

    /// The requests to other nodes since the last look.
    pub fn take_calls(&self) -> Vec<Call> {
        std::mem::take(&mut self.state.lock().calls)
    }

    /// Why the process would have ended.
    pub fn gave_up(&self) -> Option<String> {
        self.state.lock().gave_up.clone()
    }

    /// How often a request has left its network thread.
    pub fn blocking_runs(&self) -> usize {
        self.state.lock().blocking_runs
    }

    /// Starts or ends a hung disk operation in every directory.
    pub fn set_disk_hung(&self, is_hung: bool) {
        let mut state = self.state.lock();
        state.hung_since = is_hung.then_some(state.millis);
    }

    /// Reports that a network thread has been blocked in a log directory for 5 ms, or that none is.
    pub fn set_paused_dir(&self, log_dir: Option<PathBuf>) {
        let mut state = self.state.lock();
        state.paused_dir = log_dir.map(|dir| (dir, state.millis - 5));
    }

    /// The job that was submitted first. The replica changes, dead letters and background work of a paused directory
    /// wait, because they would block.
    pub fn next_job(&self) -> Option<Job> {
        let WorldState { jobs, paused_dir, .. } = &mut *self.state.lock();
        let is_blocked = |job: &Job| {
            let paused = paused_dir.as_ref().map(|(path, _)| path);
            (job.queue() == JobQueue::Background
                || matches!(
                    job.sequence(),
                    JobSequence::ReplicaChanges(_) | JobSequence::DeadLetters(..)
                ))
                && job.directory().is_some_and(|directory| paused == Some(&directory.path))
        };
        jobs.remove(jobs.iter().position(|job| !is_blocked(job))?)
    }
}

impl Env for World {
    fn now(&self) -> Now {
        let millis = self.extra_millis.get().map_or(0, |extra| extra()) + self.state.lock().millis;
        let micros = u64::try_from(millis).unwrap() * 1000;
        let wall = Timestamp(START_MS + millis + self.state.lock().wall_lead_ms);
        Now { monotonic: Monotonic(micros), wall }
    }

    fn random(&self) -> u64 {
        self.state.lock().rng.next_u64()
    }

    fn submit(&self, job: Job) {
        let lane = job.queue();
        self.state.lock().jobs.push_back(job);
        if let Some(hook) = self.after_submit.get() {
            hook(lane);
        }
    }

    fn schedule(&self, _at: Monotonic) {}

    fn schedule_control(&self, _at: Monotonic) {}

    fn memory(&self) -> MemoryPlan {
        MemoryPlan::new(8 << 30)
    }

    fn run_blocking(&self, work: &mut dyn FnMut()) {
        self.state.lock().blocking_runs += 1;
        work();
    }

    fn disk_stall(&self, log_dir: &Path) -> Duration {
        let state = self.state.lock();
        if let Some((dir, since)) = &state.paused_dir
            && dir == log_dir
        {
            return Duration::from_millis(state.millis.abs_diff(*since));
        }
        Duration::from_millis(state.hung_since.map_or(0, |since| state.millis.abs_diff(since)))
    }

    fn disk_stall_blocks(&self, _log_dir: &Path) -> bool {
        true
    }

    fn disk_pause(&self, log_dir: &Path) -> Duration {
        self.disk_stall(log_dir)
    }

    fn has_blocked_threads(&self) -> bool {
        self.state.lock().paused_dir.is_some()
    }

    fn may_write_inline(&self, log_dir: &Path) -> bool {
        self.state.lock().paused_dir.as_ref().is_none_or(|(dir, _)| dir != log_dir)
    }

    fn send(&self, call: Call) {
        self.state.lock().calls.push(call);
    }

    fn object_store(&self) -> Option<Arc<dyn ObjectStore>> {
        Some(self.store.clone()?)
    }

    fn limit_connections(&self, config: &BrokerConfig, _rates: &IpRates) {
        self.state.lock().limits = Some(config.clone());
    }

    fn give_up(&self, why: &str) {
        self.state.lock().gave_up.get_or_insert_with(|| why.to_owned());
    }

    fn set_log_levels(&self, directives: &str) {
        self.state.lock().log_levels.push(directives.to_owned());
    }
}

/// A broker and its environment.
pub struct Node {
    pub broker: Arc<Broker>,
    pub world: Arc<World>,
}

/// A disk with one formatted directory.
pub fn formatted() -> MemDisk {
    formatted_with(&[DIR])
}

/// An empty disk that replaces the one of a broker, and therefore has another directory id.
pub fn replacement_for(node_id: i32) -> MemDisk {
    formatted_node((node_id, directory_of(node_id + 100)), None)
}

/// A disk that is formatted for one node of several.
pub fn formatted_for(node_id: i32, is_controller: bool) -> MemDisk {
    let snapshot = bootstrap_snapshot(None);
    formatted_node((node_id, directory_of(node_id)), is_controller.then_some(&snapshot))
}

/// A disk for a controller of a quorum whose members change, with the first ones that it knows.
pub fn formatted_to_change(node: (i32, Uuid), voters: &VoterSet) -> MemDisk {
    formatted_node(node, Some(&bootstrap_snapshot(Some(voters))))
}

/// A disk for node 1, the controller of a cluster with these feature levels.
pub fn formatted_at(levels: &[(&str, i16)]) -> MemDisk {
    formatted_node((1, directory_of(1)), Some(&bootstrap_snapshot_at(None, levels)))
}

/// The id of the directory that [`formatted_for`] makes.
pub fn directory_of(node_id: i32) -> Uuid {
    Uuid::from_random([100 + u8::try_from(node_id).unwrap(); 16])
}

fn formatted_node((node_id, directory): (i32, Uuid), snapshot: Option<&Vec<u8>>) -> MemDisk {
    let disk = MemDisk::with_dirs(&[DIR]);
    let params = FormatParams {
        cluster_id: CLUSTER,
        node_id: BrokerId(node_id),
        dirs: &[(PathBuf::from(DIR), directory)],
        metadata: snapshot.map(|snapshot| MetadataDir { path: Path::new(DIR), snapshot }),
        ignore_formatted: false,
    };
    format_dirs(&disk, &params).unwrap();
    disk
}

/// Formats a further log directory of a node.
pub fn add_directory(disk: &MemDisk, node_id: i32, path: &str) {
    let params = FormatParams {
        cluster_id: CLUSTER,
        node_id: BrokerId(node_id),
        dirs: &[(PathBuf::from(path), directory_of(node_id + 50))],
        metadata: None,
        ignore_formatted: false,
    };
    format_dirs(disk, &params).unwrap();
}

/// A disk with several formatted directories, [`DIR`] first.
pub fn formatted_with(dirs: &[&str]) -> MemDisk {
    let disk = MemDisk::with_dirs(dirs);
    let id = |(number, dir): (usize, &&str)| {
        (PathBuf::from(dir), Uuid::from_random([3 + number as u8; 16]))
    };
    let dirs: Vec<_> = dirs.iter().enumerate().map(id).collect();
    let snapshot = bootstrap_snapshot(None);
    let params = FormatParams {
        cluster_id: CLUSTER,
        node_id: BrokerId(1),
        dirs: &dirs,
        metadata: Some(MetadataDir { path: Path::new(DIR), snapshot: &snapshot }),
        ignore_formatted: false,
    };
    format_dirs(&disk, &params).unwrap();
    disk
}

/// Voters are named where they can change.
fn bootstrap_snapshot(voters: Option<&VoterSet>) -> Vec<u8> {
    bootstrap_snapshot_at(voters, &[])
}

fn bootstrap_snapshot_at(voters: Option<&VoterSet>, levels: &[(&str, i16)]) -> Vec<u8> {
    let (epoch, timestamp) = (LeaderEpoch(0), Timestamp(START_MS));
    let control = |base, records: &[ControlRecord]| {
        encode_control(records, BatchPlace { base, epoch, timestamp }).unwrap()
    };
    let kraft_version = i16::from(voters.is_some());
    let header = snapshot_header(timestamp, kraft_version, voters.unwrap_or(&VoterSet::default()));
    let mut bytes = control(Offset::ZERO, &header);
    let records = feature_records(levels);
    let base = Offset(header.len() as i64);
    let place = BatchPlace { base, epoch, timestamp };
    for batch in write_batches(&records, place, BATCH_BYTES_MAX).unwrap() {
        bytes.extend_from_slice(&batch.bytes);
    }
    let end = base.plus(records.len() as i64);
    bytes.extend_from_slice(&control(end, &[ControlRecord::SnapshotFooter]));
    bytes
}

impl Node {
    /// Starts a broker on `disk`, serves, and runs what that submits.
    ///
    /// # Errors
    /// What is wrong with the disk's content.
    pub fn start(disk: &MemDisk) -> Result<Self, StartError> {
        Self::start_with(disk, &[])
    }

    /// As [`Node::start`], with settings of the test's own.
    ///
    /// # Errors
    /// What is wrong with the disk's content.
    pub fn start_with(disk: &MemDisk, settings: &[(&str, &str)]) -> Result<Self, StartError> {
        let node = Self::open(disk, settings)?;
        node.run_jobs();
        Ok(node)
    }

    /// Starts a broker on `disk` that serves while all its jobs still wait.
    ///
    /// # Errors
    /// What is wrong with the disk's content.
    pub fn open(disk: &MemDisk, settings: &[(&str, &str)]) -> Result<Self, StartError> {
        Self::open_within(disk, settings, usize::MAX)
    }

    /// As [`Node::open`]; its logs hold at most `files_max` files open.
    ///
    /// # Errors
    /// What is wrong with the disk's content.
    pub fn open_within(
        disk: &MemDisk,
        settings: &[(&str, &str)],
        files_max: usize,
    ) -> Result<Self, StartError> {
        let (node, tasks) = Self::prepare(disk, settings, files_max)?;
        for task in tasks {
            node.broker.open_log(&task);
        }
        node.broker.serve()?;
        Ok(node)
    }

    /// Recovers the metadata on `disk`. The logs are to be opened.
    ///
    /// # Errors
    /// What is wrong with the disk's content.
    pub fn prepare(
        disk: &MemDisk,
        settings: &[(&str, &str)],
        files_max: usize,
    ) -> Result<(Self, Vec<OpenTask>), StartError> {
        Self::prepare_with_store(disk, settings, files_max, None)
    }

    /// Like [`Node::prepare`], with the object store that tiered storage needs.
    ///
    /// # Errors
    /// The disk's content is invalid.
    pub fn prepare_with_store(
        disk: &MemDisk,
        settings: &[(&str, &str)],
        files_max: usize,
        store: Option<Arc<TestStore>>,
    ) -> Result<(Self, Vec<OpenTask>), StartError> {
        let world = World::new(store);
        let mut all = vec![
            ("log.dirs", DIR),
            ("controller.quorum.bootstrap.servers", ""),
            ("controller.quorum.voters", "1@localhost:9093"),
            ("offsets.topic.num.partitions", "1"),
            ("transaction.state.log.num.partitions", "1"),
            ("num.partitions", "2"),
        ];
        all.extend_from_slice(settings);
        let settings = all;
        let (config, _) = BrokerConfig::load(None, &settings).unwrap();
        let disk: Arc<MemDisk> = Arc::new(disk.clone());
        let mut paths: Vec<PathBuf> = config.log_dirs().iter().map(PathBuf::from).collect();
        if !paths.iter().any(|path| path == Path::new(DIR)) {
            paths.push(DIR.into());
        }
        let plan = OpenDirs {
            paths: &paths,
            metadata_dir: Path::new(DIR),
            node_id: BrokerId(config.node_id()),
            cluster_id: None,
        };
        let dirs = LogDirs::open(disk.clone(), &plan, &mut || Uuid::from_random([5; 16]))?;
        let env = world.clone();
        let advertised = config.advertised_listeners().to_vec();
        let advertised_controller = config.advertised_controller_listeners().to_vec();
        let start = StartBroker {
            env,
            disk,
            open_files: OpenFiles::new(files_max),
            config: Arc::new(config),
            dirs,
            advertised,
            advertised_controller,
        };
        let (broker, tasks) = Broker::open(start)?;
        Ok((Self { broker, world }, tasks))
    }

    /// Runs what was submitted, and what that submits.
    pub fn run_jobs(&self) {
        while let Some(job) = self.world.next_job() {
            self.broker.run_job(job);
        }
        // The jobs that these operations submit run in the next call.
        self.world.store.iter().for_each(|store| store.run_all());
    }

    /// A new connection of a client.
    pub fn connect(&self) -> Client {
        self.connect_to("PLAINTEXT", ListenerKind::Broker, 9092)
    }

    /// A new connection of another node or a tool to the controller's listener.
    pub fn connect_controller(&self) -> Client {
        self.connect_to("CONTROLLER", ListenerKind::Controller, 9093)
    }

    pub fn connect_to(&self, name: &str, kind: ListenerKind, port: u16) -> Client {
        let name = name.to_owned();
        let listener = Listener { name, kind, advertised: None, port, gateway: None, sasl: None };
        self.connect_as(ottla_broker::ANONYMOUS, listener)
    }

    /// A new connection of somebody who has proved who that is, or who has to at this listener.
    pub fn connect_as(&self, principal: &str, listener: Listener) -> Client {
        self.open_connection(1, principal, listener)
    }

    /// Connects with a connection id of its own. All other connections have the id 1.
    pub fn connect_with_id(&self, id: u64) -> Client {
        let listener = Listener::clone(&self.connect().connection.info().listener);
        self.open_connection(id, ottla_broker::ANONYMOUS, listener)
    }

    fn open_connection(&self, id: u64, principal: &str, listener: Listener) -> Client {
        let info = ConnectionInfo {
            id,
            peer: ([127, 0, 0, 1], 20_000).into(),
            local: ([127, 0, 0, 1], listener.port).into(),
            listener: Arc::new(listener),
            principal: principal.into(),
            is_by_token: false,
            software: Default::default(),
            broker: Default::default(),
            trail: Default::default(),
        };
        let flag = Arc::new(Flag::default());
        let connection = Connection::new(self.broker.clone(), info, flag.clone());
        Client { connection, flag }
    }

    /// Lets `millis` pass, and does what is due.
    pub fn pass(&self, millis: i64) {
        self.world.advance(millis);
        let _ = self.broker.tick();
        self.run_jobs();
    }
}

/// Whether the connection was woken since the last look.
#[derive(Default)]
pub struct Flag(AtomicBool);

impl Flag {
    pub fn take(&self) -> bool {
        self.0.swap(false, Ordering::AcqRel)
    }
}

impl Wake for Flag {
    fn wake(&self) {
        self.0.store(true, Ordering::Release);
    }
}

/// A connection, as the network layer drives it.
pub struct Client {
    pub connection: Connection,
    pub flag: Arc<Flag>,
}

impl Client {
    /// Sends a request without its size; polls until there is nothing more to do now.
    pub fn send(&mut self, node: &Node, frame: Bytes) {
        self.connection.frame(frame, node.world.now());
        self.settle(node);
    }

    /// Runs jobs and polls until neither leads to more.
    pub fn settle(&mut self, node: &Node) {
        node.run_jobs();
        self.connection.poll(node.world.now());
        let mut polls = 0;
        while self.flag.take() {
            polls += 1;
            assert!(polls < 100_000, "a request keeps waking itself");
            node.run_jobs();
            self.connection.poll(node.world.now());
        }
    }

    /// Sends a request and gives its answer, which must not wait for time.
    pub fn call<R: ApiRequest>(&mut self, node: &Node, version: i16, request: &R) -> R::Response {
        self.ask(node, version, request);
        self.answer::<R>(version).expect("the answer waits for something")
    }

    /// Sends a request.
    pub fn ask<R: ApiRequest>(&mut self, node: &Node, version: i16, request: &R) {
        let frame = encode_request(version, 5, None, request).unwrap().bytes;
        self.send(node, frame.slice(4..));
    }

    /// The answer to the request that was sent first, if it is there.
    pub fn answer<R: ApiRequest>(&mut self, version: i16) -> Option<R::Response> {
        let frame = self.response()?;
        let (correlation_id, response) = decode_response::<R>(frame.slice(4..), version).unwrap();
        assert_eq!(correlation_id, 5);
        Some(response)
    }

    /// The next response, its size included.
    pub fn response(&mut self) -> Option<Bytes> {
        self.connection.take_response().map(|response| assemble(&response))
    }
}

fn assemble(response: &Response) -> Bytes {
    let mut bytes = BytesMut::new();
    for part in &response.parts {
        match part {
            Part::Bytes(run) => bytes.extend_from_slice(run),
            Part::Slice(slice) => bytes.extend_from_slice(&slice.read().unwrap()),
        }
    }
    bytes.freeze()
}
