//! The dependencies of one component, without a broker. The broker crate's unit tests include this file too.
#![allow(dead_code, reason = "each component's tests use a part of it")]
#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

use std::any::Any;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_config::{BrokerConfig, TopicConfig};
use ottla_metadata::bootstrap::format_records;
use ottla_metadata::{Command, Image};
use ottla_protocol::codec::Request;
use ottla_protocol::frame::{RequestFrame, encode_response};
use ottla_protocol::ids::{
    BrokerId, LeaderEpoch, Monotonic, Now, Offset, PartitionIndex, Timestamp,
};
use ottla_protocol::messages::register_broker_record::BrokerEndpoint;
use ottla_protocol::messages::{PartitionRecord, RegisterBrokerRecord, TopicRecord};
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_protocol::{ApiKey, MetadataRecord, Uuid};
use ottla_replication::partition::{
    AppendOutcome, Directory, NodeDirs, Partition, PartitionName, Purpose,
};
use ottla_replication::{FollowerFetch, Partitions};
use ottla_rpc::{
    Address, BrokerLiveness, CommandResult, ControllerClient, OnResponse, PeerClient, Route,
    Transport,
};
use ottla_runtime::wait::Promise;
use ottla_runtime::{Identity, MemoryPlan, MetadataCache, Runtime, Scheduler};
use ottla_storage::{Log, LogConfig, OpenLog};
use ottla_testkit::{MemDisk, Rng};
use parking_lot::Mutex;

pub(crate) const CLUSTER_ID: &str = "BkTIgbM1R8Kca0FJ7O2L0Q";
/// The id of the broker under test.
pub(crate) const LOCAL: i32 = 1;
/// The epoch of every broker's registration.
pub(crate) const BROKER_EPOCH: i64 = 9;
pub(crate) const DIR: &str = "/data";
pub(crate) const DIR_ID: Uuid = Uuid([3; 16]);
pub(crate) const TOPIC_ID: Uuid = Uuid([4; 16]);

/// A runtime with a manual clock. It records jobs and requests, and neither runs nor sends them.
pub(crate) struct FakeRuntime {
    now: Mutex<Now>,
    rng: Mutex<Rng>,
    /// Jobs with their due times, in order of submission.
    jobs: Mutex<Vec<(Monotonic, Box<dyn Any + Send>)>>,
    requests: Mutex<Vec<SentRequest>>,
}

impl FakeRuntime {
    pub(crate) fn advance(&self, millis: i64) {
        let mut now = self.now.lock();
        now.monotonic = now.monotonic.plus_millis(millis);
        now.wall.0 += millis;
    }

    /// Removes the jobs that are due. All of them must have the type `J`.
    pub(crate) fn take_jobs<J: 'static>(&self) -> Vec<J> {
        let (now, mut jobs) = (self.monotonic(), self.jobs.lock());
        let due = jobs.extract_if(.., |(at, _)| *at <= now);
        due.map(|(_, job)| *job.downcast().unwrap()).collect()
    }

    pub(crate) fn take_requests(&self) -> Vec<SentRequest> {
        std::mem::take(&mut self.requests.lock())
    }
}

impl Runtime for FakeRuntime {
    fn now(&self) -> Now {
        *self.now.lock()
    }

    fn monotonic(&self) -> Monotonic {
        self.now().monotonic
    }

    fn random(&self) -> u64 {
        self.rng.lock().next_u64()
    }

    fn schedule(&self, _at: Monotonic) {}

    fn schedule_control(&self, _at: Monotonic) {}

    fn memory(&self) -> MemoryPlan {
        MemoryPlan::new(1 << 30)
    }

    fn run_blocking(&self, work: &mut dyn FnMut()) {
        work();
    }

    fn disk_stall(&self, _log_dir: &Path) -> Duration {
        Duration::ZERO
    }

    fn disk_stall_blocks(&self, _log_dir: &Path) -> bool {
        false
    }

    fn exit(&self, reason: &str) {
        unreachable!("the component ended the process: {reason}");
    }
}

impl<J: Send + 'static> Scheduler<J> for FakeRuntime {
    fn submit(&self, job: J) {
        self.submit_at(self.monotonic(), job);
    }

    fn submit_at(&self, at: Monotonic, job: J) {
        self.jobs.lock().push((at, Box::new(job)));
    }
}

impl<C: 'static> Transport<C> for FakeRuntime {
    fn send(&self, route: Route, to: Address, frame: Bytes, _: Duration, then: OnResponse<C>) {
        self.requests.lock().push(SentRequest {
            route,
            to,
            frame: frame.slice(4..),
            then: Box::new(then),
        });
    }
}

/// A request to another broker that has no response yet.
pub(crate) struct SentRequest {
    pub(crate) route: Route,
    pub(crate) to: Address,
    /// The frame without its size prefix.
    frame: Bytes,
    /// The sender's [`OnResponse`].
    then: Box<dyn Any + Send>,
}

impl SentRequest {
    pub(crate) fn key(&self) -> ApiKey {
        RequestFrame::parse(self.frame.clone()).unwrap().key
    }

    pub(crate) fn decode<R: Request>(&self) -> R {
        RequestFrame::parse(self.frame.clone()).unwrap().decode().unwrap()
    }

    pub(crate) fn respond<R: Request, C: 'static>(self, sender: &C, response: &R::Response) {
        let version = RequestFrame::parse(self.frame).unwrap().version;
        let frame = encode_response(R::KEY, version, 0, response).unwrap().bytes;
        self.then.downcast::<OnResponse<C>>().unwrap()(sender, Ok(frame.slice(4..)));
    }
}

/// A command with the promise through which the test responds to it.
pub(crate) type SentCommand = (Command, Arc<Promise<CommandResult>>);

/// A controller client that records commands.
#[derive(Default)]
pub(crate) struct FakeController(Mutex<Vec<SentCommand>>);

impl FakeController {
    pub(crate) fn take_commands(&self) -> Vec<SentCommand> {
        std::mem::take(&mut self.0.lock())
    }
}

impl ControllerClient for FakeController {
    fn send_command(&self, _now: Now, command: Command) -> Arc<Promise<CommandResult>> {
        let promise = Promise::new();
        self.0.lock().push((command, Arc::clone(&promise)));
        promise
    }
}

/// The shared dependencies of the components of broker [`LOCAL`].
pub(crate) struct Deps {
    pub(crate) runtime: Arc<FakeRuntime>,
    pub(crate) controller: Arc<FakeController>,
    pub(crate) cache: Arc<MetadataCache>,
    pub(crate) partitions: Arc<Partitions>,
}

impl Deps {
    pub(crate) fn new(settings: &[(&str, &str)], image: Arc<Image>) -> Self {
        let settings = [&[("log.dirs", DIR)], settings].concat();
        let (config, _) = BrokerConfig::load(None, &settings).unwrap();
        let identity = Identity { node_id: BrokerId(LOCAL), cluster_id: CLUSTER_ID.to_owned() };
        let cache = Arc::new(MetadataCache::new(identity, Arc::new(config)));
        cache.set_epoch(BROKER_EPOCH);
        cache.set_image(image);
        let runtime = Arc::new(FakeRuntime {
            now: Mutex::new(Now { monotonic: Monotonic(0), wall: Timestamp(1_700_000_000_000) }),
            rng: Mutex::new(Rng::new(1)),
            jobs: Mutex::default(),
            requests: Mutex::default(),
        });
        Self { runtime, controller: Arc::default(), cache, partitions: Arc::default() }
    }

    pub(crate) fn peers<C: 'static>(&self) -> PeerClient<C> {
        let (runtime, cache) = (&self.runtime, &self.cache);
        let liveness = BrokerLiveness::new(runtime.clone(), runtime.clone(), cache.clone());
        PeerClient::new(runtime.clone(), cache.clone(), Arc::new(liveness))
    }

    /// Registers partition 0 of [`TOPIC_ID`] with an empty log in memory, without a log manager.
    pub(crate) fn create_partition(&self) -> Arc<Partition> {
        self.create_partition_at(0)
    }

    /// Like [`Deps::create_partition`], for any partition of the topic.
    pub(crate) fn create_partition_at(&self, index: i32) -> Arc<Partition> {
        let (image, config, now) = (self.cache.image(), self.cache.config(), self.runtime.now());
        let topic = &*image.topic_by_id(TOPIC_ID).unwrap().name;
        let name =
            PartitionName { topic: topic.into(), topic_id: TOPIC_ID, index: PartitionIndex(index) };
        let node = NodeDirs::new(self.runtime.clone(), &config);
        let directory = Directory::new(DIR_ID, PathBuf::from(DIR), Purpose::Replicas, &node);
        let zero = Offset::ZERO;
        let options = OpenLog { recovery_point: zero, log_start_offset: zero, clean: false, now };
        let disk = Arc::new(MemDisk::with_dirs(&[DIR]));
        let path = directory.path.join(name.to_string());
        let (log, _) = Log::open(disk, path, LogConfig::default(), options).unwrap();
        let config = Arc::new(TopicConfig::defaults(&config));
        let partition = Arc::new(Partition::new(name, directory, log, config));
        self.partitions.insert(Arc::clone(&partition));
        self.publish(image, &partition);
        partition
    }

    /// Publishes an image, and applies its leader and ISR to the partition.
    pub(crate) fn publish(&self, image: Arc<Image>, partition: &Partition) {
        let state = image.partition(TOPIC_ID, partition.name.index).unwrap();
        partition.apply_metadata(state, &self.cache, self.runtime.now());
        self.cache.set_image(image);
    }

    /// Builds a batch of one record.
    pub(crate) fn batch(&self, base_offset: Offset, leader_epoch: LeaderEpoch) -> Vec<u8> {
        let options = BatchOptions { base_offset, leader_epoch, ..BatchOptions::default() };
        let mut batch = BatchBuilder::new(options);
        batch.append(self.runtime.now().wall, None, Some(b"value")).unwrap();
        batch.build().unwrap()
    }

    /// Appends one record as the leader.
    pub(crate) fn append(&self, partition: &Partition) -> AppendOutcome {
        let batch = self.batch(Offset::ZERO, LeaderEpoch::NONE);
        partition.append_own(&batch, None, self.runtime.now()).unwrap()
    }

    /// Reports to the leader that a follower has every record below `offset`.
    pub(crate) fn follower_fetch(&self, partition: &Partition, follower: i32, offset: Offset) {
        let (log_start, broker_epoch) = (Offset::ZERO, BROKER_EPOCH);
        let fetch = FollowerFetch { offset, log_start, broker_epoch, may_join: true };
        partition
            .record_follower_fetch(BrokerId(follower), fetch, None, false, self.runtime.now())
            .unwrap();
    }
}

/// Builds an image from the latest feature levels, the brokers 1 to 3 and `records`.
pub(crate) fn image(records: impl IntoIterator<Item = MetadataRecord>) -> Arc<Image> {
    let features = format_records(&[]).into_iter().map(|versioned| versioned.record);
    let mut image = Image::default();
    for record in features.chain((1..=3).map(broker)).chain(records) {
        image.apply(&record).unwrap();
    }
    Arc::new(image)
}

/// Returns the records of topic [`TOPIC_ID`] with one partition. All replicas are in sync, and the first
/// leads.
pub(crate) fn topic(name: &str, replicas: &[i32], leader_epoch: i32) -> [MetadataRecord; 2] {
    let topic = TopicRecord { name: name.into(), topic_id: TOPIC_ID, ..TopicRecord::default() };
    let partition = PartitionRecord {
        topic_id: TOPIC_ID,
        partition_id: 0,
        replicas: replicas.to_vec(),
        isr: replicas.to_vec(),
        leader: *replicas.first().unwrap(),
        leader_epoch,
        partition_epoch: leader_epoch,
        ..PartitionRecord::default()
    };
    [topic.into(), partition.into()]
}

fn broker(broker_id: i32) -> MetadataRecord {
    let endpoint = BrokerEndpoint {
        name: "PLAINTEXT".into(),
        host: format!("broker-{broker_id}.invalid").into(),
        port: 9092,
        ..BrokerEndpoint::default()
    };
    let record = RegisterBrokerRecord {
        broker_id,
        broker_epoch: BROKER_EPOCH,
        end_points: vec![endpoint],
        fenced: false,
        ..RegisterBrokerRecord::default()
    };
    record.into()
}

/// Returns the only element of `all`.
#[track_caller]
pub(crate) fn only<T>(mut all: Vec<T>) -> T {
    assert_eq!(all.len(), 1, "expected exactly one element");
    all.remove(0)
}
