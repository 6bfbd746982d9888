//! The real controller with simulated brokers, on a virtual clock. Every append commits at once.
#![allow(clippy::unwrap_used, reason = "a violated invariant ends the run")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_config::BrokerConfig;
use ottla_metadata::batch::{BATCH_BYTES_MAX, read_batch, write_batches};
use ottla_metadata::features::SUPPORTED_FEATURES;
use ottla_metadata::{
    CommandContext, Controller, ControllerCommand, ControllerConfig, ControllerResponse, Image,
    Loader, LogReport, Provenance, SplitMix64, StorageReport, VersionedRecord, bootstrap, snapshot,
};
use ottla_protocol::Uuid;
use ottla_protocol::ids::{
    BrokerId, LeaderEpoch, Monotonic, Now, Offset, PartitionIndex, Timestamp,
};
use ottla_protocol::messages as m;
use ottla_protocol::records::{BatchPlace, batches};

pub(super) const RACKS: i32 = 4;
const CLUSTER_ID: &str = "CbQTIYdVQQKtixZgdB95CQ";
const HEARTBEAT_INTERVAL_MS: u64 = 500;
const SESSION_TIMEOUT: Duration = Duration::from_secs(3);
/// Kafka's `KafkaRaftClient.MAX_BATCH_SIZE_BYTES`.
const KAFKA_BATCH_BYTES_MAX: usize = 8 << 20;

/// Reads a counter of work, such as CPU time.
pub(super) type Meter = fn() -> u64;

/// The cost of an operation, in the unit of the [`Meter`].
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Cost {
    pub(super) calls: u64,
    pub(super) longest: u64,
    pub(super) total: u64,
    /// The work that the quorum does without its lock.
    pub(super) unlocked: u64,
    pub(super) records: usize,
    pub(super) largest_batch_bytes: usize,
}

/// A running broker.
#[derive(Debug, Default, Clone, Copy)]
struct Process {
    is_stopping: bool,
    owes_storage_report: bool,
}

pub(super) struct Cluster {
    controller: Controller,
    /// The image of another node, which decodes and replays the encoded batches.
    follower: Loader,
    /// Keeps the committed image alive, as the metadata cache does, so that it is freed outside the lock.
    published: Image,
    running: BTreeMap<i32, Process>,
    /// The log positions that each broker's heartbeats report.
    positions: BTreeMap<i32, Vec<LogReport>>,
    log_end: Offset,
    epoch: LeaderEpoch,
    millis: u64,
    random: SplitMix64,
    meter: Meter,
    pub(super) cost: Cost,
}

impl Cluster {
    pub(super) fn new(meter: Meter) -> Self {
        let (broker, _) = BrokerConfig::load(None, &[]).unwrap();
        let records = bootstrap::feature_records(&[]);
        let config = ControllerConfig {
            node_id: BrokerId(9000),
            session_timeout: SESSION_TIMEOUT,
            ..ControllerConfig::new(Arc::new(broker), CLUSTER_ID, 1, records)
        };
        let mut cluster = Self {
            controller: Controller::new(config, Image::default()),
            follower: Loader::default(),
            published: Image::default(),
            running: BTreeMap::new(),
            positions: BTreeMap::new(),
            log_end: Offset::ZERO,
            epoch: LeaderEpoch(0),
            millis: 0,
            random: SplitMix64(1),
            meter,
            cost: Cost::default(),
        };
        cluster.fail_over(Image::default());
        cluster
    }

    pub(super) fn image(&self) -> &Image {
        self.controller.image()
    }

    pub(super) fn follower_image(&self) -> &Image {
        self.follower.image()
    }

    /// Replaces the controller with one that starts from `image`.
    pub(super) fn fail_over(&mut self, image: Image) {
        self.controller.load_snapshot(image);
        self.epoch.0 += 1;
        self.call(|cluster| {
            cluster.controller.activate(cluster.now());
            (Vec::new(), ())
        });
        self.submit(ControllerCommand::Activate);
    }

    pub(super) fn submit(&mut self, command: impl Into<ControllerCommand>) -> ControllerResponse {
        let command = command.into();
        self.call(|cluster| {
            let mut context = CommandContext {
                now: cluster.now(),
                next_offset: cluster.log_end,
                random: &mut cluster.random,
                principal: "User:ANONYMOUS",
                client_host: "127.0.0.1",
                mutations: None,
            };
            let outcome = cluster.controller.execute(command, &mut context).unwrap();
            cluster.controller.take_notices();
            (outcome.records, outcome.response)
        })
    }

    pub(super) fn request<R: TryFrom<ControllerResponse, Error = ControllerResponse>>(
        &mut self,
        request: impl Into<ControllerCommand>,
    ) -> R {
        R::try_from(self.submit(request)).unwrap()
    }

    /// Measures one call: `decide`, then the encoding, replay and commit of the records that it returns.
    pub(super) fn call<T>(
        &mut self,
        decide: impl FnOnce(&mut Self) -> (Vec<VersionedRecord>, T),
    ) -> T {
        let start = (self.meter)();
        let (records, result) = decide(self);
        let (epoch, timestamp) = (self.epoch, self.now().wall);
        let place = BatchPlace { base: self.log_end, epoch, timestamp };
        let encoded = write_batches(&records, place, BATCH_BYTES_MAX).unwrap();
        self.cost.records += records.len();
        let mut records = records.into_iter().map(|versioned| versioned.record);
        for batch in &encoded {
            let records: Vec<_> = records.by_ref().take(batch.count as usize).collect();
            self.log_end = batch.base.plus(i64::from(batch.count));
            let at = Provenance { offset: self.log_end.plus(-1), epoch, timestamp };
            self.controller.replay_batch(at, &records).unwrap();
        }
        let committed = self.controller.commit(self.log_end).cloned();
        let spent = (self.meter)() - start;
        self.cost.calls += 1;
        self.cost.total += spent;
        self.cost.longest = self.cost.longest.max(spent);
        if let Some(image) = committed {
            self.published = image;
        }
        for batch in encoded {
            let bytes = batch.bytes.len();
            assert!(bytes <= KAFKA_BATCH_BYTES_MAX, "a batch has {bytes} bytes");
            self.cost.largest_batch_bytes = self.cost.largest_batch_bytes.max(bytes);
            replay(&mut self.follower, &batch.bytes);
        }
        result
    }

    /// Encodes the committed image as the batches of a snapshot.
    pub(super) fn write_snapshot(&mut self) -> Vec<u8> {
        let place =
            BatchPlace { base: Offset::ZERO, epoch: self.epoch, timestamp: self.now().wall };
        let (records, encoded) = self.unlocked(|cluster| {
            let records = snapshot::to_records(cluster.image());
            (records.len(), write_batches(&records, place, 1 << 20).unwrap())
        });
        self.cost.records += records;
        self.cost.largest_batch_bytes = encoded.iter().map(|one| one.bytes.len()).max().unwrap();
        encoded.into_iter().flat_map(|batch| batch.bytes).collect()
    }

    pub(super) fn load_snapshot(&mut self, bytes: &[u8]) -> Image {
        let mut loader = Loader::default();
        self.cost.records += self.unlocked(|_| replay(&mut loader, bytes));
        let mut image = loader.image().clone();
        image.set_provenance(self.image().provenance());
        image
    }

    /// Registers a new process of a broker. Its next heartbeat unfences it.
    pub(super) fn start(&mut self, id: i32, was_shutdown_clean: bool) {
        use m::broker_registration_request::{Feature, Listener};
        let features = SUPPORTED_FEATURES.iter().map(|feature| Feature {
            name: feature.name.into(),
            min_supported_version: feature.min,
            max_supported_version: feature.max,
            ..Default::default()
        });
        let host = format!("broker-{id}").into();
        let listener =
            Listener { name: "PLAINTEXT".into(), host, port: 9092, ..Default::default() };
        let request = m::BrokerRegistrationRequest {
            broker_id: id,
            cluster_id: CLUSTER_ID.into(),
            incarnation_id: Uuid::from_u128(1000 + u128::from(self.log_end.0.unsigned_abs())),
            listeners: vec![listener],
            features: features.collect(),
            rack: Some(format!("rack-{}", id % RACKS).into()),
            log_dirs: vec![Uuid::from_u128(1000 + u128::from(id.unsigned_abs()))],
            previous_broker_epoch: if was_shutdown_clean { self.broker_epoch(id) } else { -1 },
            ..Default::default()
        };
        let response: m::BrokerRegistrationResponse = self.request(request);
        assert_eq!(response.error_code, 0, "broker {id} failed to register");
        self.running.insert(id, Process::default());
    }

    pub(super) fn kill(&mut self, id: i32) {
        self.running.remove(&id);
    }

    /// Runs a controlled shutdown to its end.
    pub(super) fn stop(&mut self, id: i32) {
        self.running.get_mut(&id).unwrap().is_stopping = true;
        self.wait_until(10, |cluster| !cluster.running.contains_key(&id));
    }

    /// Runs heartbeats and ticks until `is_done`, which must take at most `seconds`.
    pub(super) fn wait_until(&mut self, seconds: u64, mut is_done: impl FnMut(&mut Self) -> bool) {
        let deadline = self.millis + seconds * 1000;
        while !is_done(self) {
            assert!(self.millis < deadline, "the operation took more than {seconds} s");
            self.millis += HEARTBEAT_INTERVAL_MS;
            self.send_heartbeats();
            self.tick();
        }
    }

    pub(super) fn wait(&mut self, seconds: u64) {
        let end = self.millis + seconds * 1000;
        self.wait_until(seconds, |cluster| cluster.millis >= end);
    }

    /// Has each leader add its unfenced followers to the ISR, in one AlterPartition request.
    pub(super) fn expand_isrs(&mut self) {
        use m::alter_partition_request::{PartitionData, TopicData};
        let image = self.image();
        let mut by_leader: BTreeMap<i32, BTreeMap<Uuid, Vec<PartitionData>>> = BTreeMap::new();
        for topic in image.topics() {
            for (index, state) in topic.partitions() {
                let joins = |id: &&BrokerId| !state.isr.contains(id) && image.is_alive(**id);
                let mut joining = state.replicas.iter().filter(joins).peekable();
                if joining.peek().is_some() {
                    let topics = by_leader.entry(state.leader.0).or_default();
                    topics.entry(topic.id).or_default().push(PartitionData {
                        partition_index: index.0,
                        leader_epoch: state.leader_epoch.0,
                        partition_epoch: state.partition_epoch,
                        new_isr: state.isr.iter().chain(joining).map(|id| id.0).collect(),
                        ..Default::default()
                    });
                }
            }
        }
        for (leader, topics) in by_leader {
            let topic =
                |(topic_id, partitions)| TopicData { topic_id, partitions, ..Default::default() };
            let response: m::AlterPartitionResponse = self.request(m::AlterPartitionRequest {
                broker_id: leader,
                broker_epoch: self.broker_epoch(leader),
                topics: topics.into_iter().map(topic).collect(),
                ..Default::default()
            });
            let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            let accepted = [0, ottla_protocol::ErrorCode::NewLeaderElected.code()];
            assert_eq!(response.error_code, 0);
            assert!(partitions.all(|one| accepted.contains(&one.error_code)));
        }
    }

    /// Has the brokers report equal log positions for the partitions that are leaderless now.
    pub(super) fn read_log_positions(&mut self) {
        self.positions.clear();
        for topic in self.controller.image().topics() {
            for (partition, state) in topic.partitions().filter(|(_, p)| p.leader().is_none()) {
                let report = LogReport {
                    topic_id: topic.id,
                    partition,
                    leader_epoch: state.leader_epoch,
                    last_epoch: LeaderEpoch(0),
                    log_end: Offset(1000),
                };
                for id in &state.replicas {
                    self.positions.entry(id.0).or_default().push(report);
                }
            }
        }
    }

    fn send_heartbeats(&mut self) {
        let owes_report = self.running.values().any(|process| process.owes_storage_report);
        let mut storage = if owes_report { storage_reports(self.image()) } else { BTreeMap::new() };
        for (id, process) in self.running.clone() {
            let mut request = m::BrokerHeartbeatRequest {
                broker_id: id,
                broker_epoch: self.broker_epoch(id),
                current_metadata_offset: self.log_end.0 - 1,
                want_shut_down: process.is_stopping,
                ..Default::default()
            };
            let positions = self.positions.entry(id).or_default();
            LogReport::attach(positions, &mut request);
            let sent = positions.len().min(LogReport::PER_HEARTBEAT_MAX);
            positions.rotate_left(sent);
            if process.owes_storage_report {
                let mut report = storage.remove(&id).unwrap_or_default();
                report.add_disk(1 << 44, 1 << 43);
                report.attach(&mut request);
            }
            let response: m::BrokerHeartbeatResponse = self.request(request);
            assert_eq!(response.error_code, 0, "the heartbeat of broker {id} was rejected");
            let owes_storage_report = StorageReport::is_requested(&response);
            self.running.insert(id, Process { owes_storage_report, ..process });
            if response.should_shut_down {
                self.kill(id);
            }
        }
    }

    /// Does what `MetadataQuorum::tick` does, until nothing is due.
    fn tick(&mut self) {
        let now = self.now();
        loop {
            let commands = self.call(|cluster| {
                let mut commands = cluster.controller.due_commands(now);
                commands.extend(cluster.controller.due_elections(now));
                (Vec::new(), commands)
            });
            if commands.is_empty() {
                break;
            }
            for command in commands {
                self.submit(command);
            }
        }
        let task = self.call(|cluster| {
            let step = cluster
                .controller
                .step_healing(now, ottla_metadata::PlanningMode::Deferred)
                .unwrap_or_default();
            (step.records, step.planning)
        });
        if let Some(task) = task {
            self.unlocked(|_| task.run());
        }
    }

    fn unlocked<T>(&mut self, work: impl FnOnce(&Self) -> T) -> T {
        let start = (self.meter)();
        let result = work(self);
        self.cost.unlocked += (self.meter)() - start;
        result
    }

    fn broker_epoch(&self, id: i32) -> i64 {
        self.image().broker(BrokerId(id)).map_or(-1, |broker| broker.epoch)
    }

    fn now(&self) -> Now {
        let wall = Timestamp(1_800_000_000_000 + self.millis.cast_signed());
        Now { monotonic: Monotonic(self.millis * 1000), wall }
    }
}

/// Decodes and applies batches. Returns the number of records.
fn replay(loader: &mut Loader, bytes: &[u8]) -> usize {
    let mut count = 0;
    for batch in batches(bytes) {
        let (at, records) = read_batch(&batch.unwrap()).unwrap();
        loader.replay_batch(at, &records).unwrap();
        count += records.len();
    }
    count
}

/// Each broker's replicas. Half of the partitions are empty, and the others have up to 100 MiB.
fn storage_reports(image: &Image) -> BTreeMap<i32, StorageReport> {
    let size = |index: PartitionIndex| u64::from((index.0 % 2 * index.0).unsigned_abs()) << 20;
    let mut reports: BTreeMap<i32, StorageReport> = BTreeMap::new();
    for topic in image.topics() {
        for (index, state) in topic.partitions() {
            for id in &state.replicas {
                reports.entry(id.0).or_default().add_replica(topic.id, index, size(index));
            }
        }
    }
    reports
}
