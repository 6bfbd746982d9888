//! The replica fetchers of a broker that follows several partitions of broker 2.

mod locking;
mod remote_state;
mod truncation;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use ottla_config::{ThrottledReplicas, TopicSettings};
use ottla_fixtures::fake::{Deps, LOCAL, SentRequest, TOPIC_ID, image, only, topic};
use ottla_locks::Mutex;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::messages::fetch_response::{
    EpochEndOffset, FetchableTopicResponse, PartitionData,
};
use ottla_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use ottla_protocol::messages::{
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, PartitionRecord,
};
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_protocol::{ErrorCode, MetadataRecord, Records};
use ottla_replication::partition::{Directory, Partition};
use ottla_replication::{LocalLogs, Partitions, ReplicaManager, ReplicationJob};
use ottla_runtime::Runtime;

const MIB: i32 = 1 << 20;
const WAIT_MS: i32 = 500;
/// The first channel of the fetchers for `flush.messages=1`.
const SYNCED: u8 = 128;

/// A log manager that counts checkpoints. The fetchers must never flush through it, because that blocks.
struct FakeLogs {
    directories: Vec<Arc<Directory>>,
    checkpoints: AtomicUsize,
    is_full: AtomicBool,
    partitions: Arc<Partitions>,
    /// The recovery point and log end offset of partition 0 at the last checkpoint.
    checkpointed: Mutex<Option<(Offset, Offset)>>,
}

impl LocalLogs for FakeLogs {
    fn directories(&self) -> &[Arc<Directory>] {
        &self.directories
    }

    fn flush(&self, partition: &Arc<Partition>) {
        panic!("{} was flushed while a response was applied", partition.name);
    }

    fn keep_truncated(&self, _: &Partition, _: ottla_replication::partition::Endangered) -> bool {
        true
    }

    fn request_log_start_checkpoint(&self, _: &Directory) {
        for partition in self.partitions.all() {
            partition
                .uncheckpointed_log_start()
                .inspect(|it| partition.log_start_checkpointed(*it));
        }
    }

    fn checkpoint_directory(&self, _: &Directory) -> bool {
        self.checkpoints.fetch_add(1, Ordering::Relaxed);
        let partition = self.partitions.get(TOPIC_ID, 0).unwrap();
        *self.checkpointed.lock() = Some((partition.recovery_point(), partition.log_end_offset()));
        !self.is_full.load(Ordering::Relaxed)
    }
}

struct Follower {
    deps: Deps,
    logs: Arc<FakeLogs>,
    manager: Arc<ReplicaManager>,
    /// The requests in flight, by channel.
    in_flight: BTreeMap<u8, SentRequest>,
    /// The session id in the leader's responses.
    session_id: i32,
    round_trip_ms: i64,
}

impl Follower {
    fn new(partitions: i32, settings: &[(&str, &str)]) -> Self {
        let [topic, _] = topic("orders", &[2, LOCAL], 0);
        let partition = |partition_id| {
            let (replicas, isr) = (vec![2, LOCAL], vec![2, LOCAL]);
            let (topic_id, leader, leader_epoch) = (TOPIC_ID, 2, 0);
            let base = PartitionRecord { topic_id, leader, leader_epoch, ..Default::default() };
            MetadataRecord::from(PartitionRecord { partition_id, replicas, isr, ..base })
        };
        let image = image([topic].into_iter().chain((0..partitions).map(partition)));
        let deps = Deps::new(settings, Arc::clone(&image));
        let directories = (0..partitions).map(|at| deps.create_partition_at(at).directory());
        let logs = Arc::new(FakeLogs {
            directories: directories.collect(),
            checkpoints: 0.into(),
            is_full: false.into(),
            partitions: Arc::clone(&deps.partitions),
            checkpointed: Mutex::default(),
        });
        let manager = ReplicaManager::new(
            deps.runtime.clone(),
            deps.cache.clone(),
            deps.peers(),
            deps.controller.clone(),
            logs.clone(),
            deps.partitions.clone(),
        );
        let manager = Arc::new(manager);
        Self { deps, logs, manager, in_flight: BTreeMap::new(), session_id: 7, round_trip_ms: 0 }
    }

    /// Starts fetching, and responds to each fetcher's first request.
    fn start(&mut self) {
        self.manager.on_topics_changed(&self.deps.cache.image(), &[TOPIC_ID].into());
        for channel in self.channels() {
            assert!(self.respond(channel, Vec::new()).is_empty());
        }
    }

    fn partition(&self, index: i32) -> Arc<Partition> {
        self.deps.partitions.get(TOPIC_ID, index).unwrap()
    }

    fn configure(&self, index: i32, change: impl FnOnce(&mut TopicSettings)) {
        crate::configure(&self.partition(index), change);
        self.manager.on_config_changed();
    }

    fn sync_every_append(&self, index: i32) {
        self.configure(index, |topic| topic.flush_messages = 1);
    }

    fn resize(&self, fetchers: &str) {
        let cluster = [("num.replica.fetchers".to_owned(), fetchers.to_owned())].into();
        let (config, _) = self.deps.cache.static_config().with_dynamic(cluster, <_>::default());
        self.deps.cache.set_config(config);
        self.manager.on_config_changed();
        self.pass(0);
    }

    fn pass(&self, millis: i64) {
        self.deps.runtime.advance(millis);
        self.manager.tick(self.deps.runtime.now());
    }

    /// Returns the channels that have a request in flight.
    fn channels(&mut self) -> Vec<u8> {
        for sent in self.deps.runtime.take_requests() {
            assert!(self.in_flight.insert(sent.route.channel.0, sent).is_none(), "two in flight");
        }
        self.in_flight.keys().copied().collect()
    }

    fn request(&mut self, channel: u8) -> FetchRequest {
        self.channels();
        self.in_flight.get(&channel).unwrap().decode()
    }

    /// Returns the partitions and offsets that the request in flight lists.
    fn listed(&mut self, channel: u8) -> Vec<(i32, i64)> {
        let partitions = self.request(channel).topics.into_iter().flat_map(|t| t.partitions);
        partitions.map(|partition| (partition.partition, partition.fetch_offset)).collect()
    }

    fn forgotten(&mut self, channel: u8) -> Vec<i32> {
        let topics = self.request(channel).forgotten_topics_data;
        topics.into_iter().flat_map(|topic| topic.partitions).collect()
    }

    /// Responds and applies the response. Returns the jobs that this submits.
    fn respond(&mut self, channel: u8, partitions: Vec<PartitionData>) -> Vec<ReplicationJob> {
        self.channels();
        self.deps.runtime.advance(self.round_trip_ms);
        let topic = FetchableTopicResponse { topic_id: TOPIC_ID, partitions, ..Default::default() };
        let (session_id, responses) = (self.session_id, vec![topic]);
        let response = FetchResponse { session_id, responses, ..Default::default() };
        let sent = self.in_flight.remove(&channel).unwrap();
        sent.respond::<FetchRequest, _>(&*self.manager, &response);
        let job = only(self.deps.runtime.take_jobs());
        assert!(matches!(&job, ReplicationJob::Replicate(fetched) if !fetched.may_sync()));
        self.run(job);
        self.deps.runtime.take_jobs()
    }

    fn run(&self, job: ReplicationJob) {
        match job {
            ReplicationJob::Replicate(fetched) => self.manager.replicate(fetched),
            ReplicationJob::Truncate(_) | ReplicationJob::Repair(_) => self.manager.run(job),
            ReplicationJob::Flush(partition) => {
                let work = partition.flush_work().unwrap();
                partition.flushed(work.run().map(|()| work.covers), self.deps.runtime.now());
                self.manager.on_flushed(&partition);
            }
        }
    }

    /// Builds a response with one record of `bytes` at the partition's log end.
    fn record(&self, partition_index: i32, bytes: i32) -> PartitionData {
        let base_offset = self.partition(partition_index).log_end_offset();
        let leader_epoch = LeaderEpoch(0);
        let options = BatchOptions { base_offset, leader_epoch, ..BatchOptions::default() };
        let mut batch = BatchBuilder::new(options);
        let value = vec![0; usize::try_from(bytes).unwrap()];
        batch.append(self.deps.runtime.now().wall, None, Some(&value)).unwrap();
        let records = Some(Records::Bytes(batch.build().unwrap().into()));
        PartitionData { partition_index, records, ..Default::default() }
    }

    /// Responds with a large record for partition 0 and a small one for partition 1. Returns their next limits.
    fn lag(&mut self) -> Vec<i32> {
        self.respond(0, vec![self.record(0, MIB / 2), self.record(1, 10)]);
        only(self.request(0).topics).partitions.iter().map(|p| p.partition_max_bytes).collect()
    }
}

fn diverged(partition_index: i32) -> PartitionData {
    let diverging_epoch = EpochEndOffset { epoch: 0, end_offset: 0, ..Default::default() };
    PartitionData { partition_index, diverging_epoch, ..Default::default() }
}

#[test]
fn partitions_are_spread_evenly_over_fetchers_that_do_not_wait_for_each_other() {
    let mut follower = Follower::new(7, &[("num.replica.fetchers", "3")]);
    follower.manager.on_topics_changed(&follower.deps.cache.image(), &[TOPIC_ID].into());
    assert_eq!([0, 1, 2].map(|channel| follower.listed(channel).len()), [3, 2, 2]);
    follower.respond(1, vec![follower.record(1, 10)]);
    assert_eq!(follower.listed(1), [(1, 1)]);
}

#[test]
fn a_response_is_not_applied_to_a_partition_that_moved_to_another_fetcher() {
    let mut follower = Follower::new(2, &[]);
    follower.start();
    let late = follower.record(0, 10);
    follower.resize("2");
    assert_eq!(follower.listed(1), [(0, 0)]);
    follower.respond(0, vec![late, follower.record(1, 10)]);
    assert_eq!(follower.partition(0).log_end_offset(), Offset(0));
    assert_eq!((follower.listed(0), follower.forgotten(0)), (vec![(1, 1)], vec![0]));

    follower.respond(1, vec![follower.record(0, 10)]);
    follower.resize("1");
    assert!(follower.respond(1, vec![diverged(0)]).is_empty());
    follower.respond(0, Vec::new());
    assert_eq!(follower.listed(0), [(0, 1)]);
    follower.respond(1, Vec::new());
    assert_eq!(follower.channels(), [0], "the second fetcher has closed its session");
}

#[test]
fn a_partition_that_returns_to_its_fetcher_learns_the_high_watermark_again() {
    let mut follower = Follower::new(2, &[]);
    follower.start();
    follower.respond(0, vec![follower.record(0, 10)]);
    follower.resize("2");
    assert_eq!(follower.listed(1), [(0, 1)]);
    follower.resize("1");
    // This response is discarded, and the leader does not repeat a high watermark within a session.
    follower.respond(0, vec![PartitionData { high_watermark: 1, ..Default::default() }]);
    let request = follower.request(0);
    assert_eq!((request.session_id, request.session_epoch), (7, 0));
    assert_eq!(follower.listed(0), [(0, 1), (1, 0)]);
    follower.respond(0, vec![PartitionData { high_watermark: 1, ..Default::default() }]);
    assert_eq!(follower.partition(0).high_watermark(), Offset(1));
    assert_eq!(follower.request(0).session_epoch, 1);
}

#[test]
fn a_partition_moves_only_after_its_truncation_and_checkpoint() {
    let mut follower = Follower::new(2, &[("num.replica.fetchers", "2")]);
    follower.start();
    follower.respond(1, vec![follower.record(1, 10)]);
    follower.run(ReplicationJob::Flush(follower.partition(1)));
    let truncation = only(follower.respond(1, vec![diverged(1)]));
    follower.resize("1");
    follower.respond(0, Vec::new());
    assert_eq!(follower.listed(0), []);
    assert_eq!(follower.logs.checkpoints.load(Ordering::Relaxed), 0);
    follower.run(truncation);
    assert_eq!(follower.logs.checkpoints.load(Ordering::Relaxed), 1);
    follower.respond(0, Vec::new());
    assert_eq!(follower.listed(0), [(1, 0)]);
}

#[test]
fn a_new_leader_epoch_is_fetched_only_after_the_truncation_job_of_the_old_one() {
    let mut follower = Follower::new(1, &[]);
    follower.start();
    follower.respond(0, vec![follower.record(0, 10)]);
    let truncation = only(follower.respond(0, vec![diverged(0)]));
    follower.deps.publish(image(topic("orders", &[2, LOCAL], 1)), &follower.partition(0));
    follower.manager.on_topics_changed(&follower.deps.cache.image(), &[TOPIC_ID].into());
    assert!(follower.channels().is_empty(), "the job may still have to write a checkpoint");
    follower.run(truncation);
    assert_eq!(follower.listed(0), [(0, 1)], "a response of the old epoch truncates nothing");
}

#[test]
fn a_truncation_into_the_leaders_range_checkpoints_the_recovery_point() {
    let mut follower = Follower::new(1, &[]);
    follower.start();
    follower.respond(0, vec![follower.record(0, 10)]);
    follower.run(ReplicationJob::Flush(follower.partition(0)));
    let error_code = ErrorCode::OffsetOutOfRange.code();
    follower.respond(0, vec![PartitionData { error_code, ..Default::default() }]);
    let partitions = vec![ListOffsetsPartitionResponse { offset: 0, ..Default::default() }];
    let topics =
        vec![ListOffsetsTopicResponse { name: "orders".into(), partitions, ..Default::default() }];
    let empty_log = ListOffsetsResponse { topics, ..Default::default() };
    // The follower requests the latest offset, then the earliest.
    for _ in 0..2 {
        let sent = follower.deps.runtime.take_requests().remove(0);
        sent.respond::<ListOffsetsRequest, _>(&*follower.manager, &empty_log);
    }
    follower.run(only(follower.deps.runtime.take_jobs()));
    assert_eq!(follower.partition(0).log_end_offset(), Offset(0));
    assert_eq!(follower.logs.checkpoints.load(Ordering::Relaxed), 1);
    assert_eq!(*follower.logs.checkpointed.lock(), Some((Offset(0), Offset(1))));
}

#[test]
fn the_recovery_point_is_checkpointed_before_the_log_is_truncated() {
    let mut follower = Follower::new(1, &[]);
    follower.start();
    let options = BatchOptions {
        base_offset: Offset(0),
        leader_epoch: LeaderEpoch(0),
        ..BatchOptions::default()
    };
    let mut batch = BatchBuilder::new(options);
    for _ in 0..2 {
        batch.append(follower.deps.runtime.now().wall, None, Some(b"value")).unwrap();
    }
    let records = Some(Records::Bytes(batch.build().unwrap().into()));
    follower.respond(0, vec![PartitionData { records, ..Default::default() }]);
    follower.run(ReplicationJob::Flush(follower.partition(0)));
    // The leader's epoch ends inside the batch, so the whole batch is removed.
    let diverging_epoch = EpochEndOffset { epoch: 0, end_offset: 1, ..Default::default() };
    let response = vec![PartitionData { diverging_epoch, ..Default::default() }];
    let truncation = only(follower.respond(0, response));
    follower.run(truncation);
    assert_eq!(*follower.logs.checkpointed.lock(), Some((Offset(0), Offset(2))));
    assert_eq!(follower.partition(0).log_end_offset(), Offset(0));

    follower.respond(0, vec![follower.record(0, 10)]);
    follower.run(ReplicationJob::Flush(follower.partition(0)));
    assert_eq!(follower.partition(0).recovery_point(), Offset(1));
}

#[test]
fn a_truncation_waits_until_its_checkpoint_can_be_written() {
    let mut follower = Follower::new(1, &[]);
    follower.start();
    follower.respond(0, vec![follower.record(0, 10)]);
    let partition = follower.partition(0);
    follower.run(ReplicationJob::Flush(Arc::clone(&partition)));
    follower.logs.is_full.store(true, Ordering::Relaxed);
    let truncation = only(follower.respond(0, vec![diverged(0)]));
    follower.run(truncation);
    assert_eq!((partition.recovery_point(), partition.log_end_offset()), (Offset(1), Offset(1)));

    follower.logs.is_full.store(false, Ordering::Relaxed);
    assert_eq!(follower.forgotten(0), [0]);
    follower.respond(0, Vec::new());
    follower.pass(1000);
    let truncation = only(follower.respond(0, vec![diverged(0)]));
    follower.run(truncation);
    assert_eq!(partition.log_end_offset(), Offset(0));
}

#[test]
fn a_dynamic_number_of_fetchers_applies_after_a_restart() {
    let mut follower = Follower::new(2, &[]);
    let cluster = [("num.replica.fetchers".to_owned(), "2".to_owned())].into();
    let (config, _) = follower.deps.cache.static_config().with_dynamic(cluster, <_>::default());
    follower.deps.cache.set_config(config);
    follower.start();
    assert_eq!(follower.channels(), [0, 1]);
}

#[test]
fn the_settings_that_fetchers_read_once_cannot_change_at_runtime() {
    let follower = Follower::new(1, &[]);
    for name in [
        "replica.fetch.max.bytes",
        "replica.fetch.response.max.bytes",
        "replica.fetch.min.bytes",
        "replica.fetch.wait.max.ms",
        "replica.socket.timeout.ms",
    ] {
        let dynamic = || [(name.to_owned(), "1000".to_owned())].into();
        let (config, _) = follower.deps.cache.static_config().with_dynamic(dynamic(), dynamic());
        assert!(!config.is_set(name), "{name}");
    }
}

#[test]
fn each_fsync_is_acknowledged_when_it_ends_and_not_before() {
    let mut follower = Follower::new(3, &[]);
    (0..2).for_each(|index| follower.sync_every_append(index));
    follower.start();
    let mut flushes =
        follower.respond(SYNCED, vec![follower.record(0, 10), follower.record(1, 10)]);
    assert_eq!((flushes.len(), follower.channels()), (2, vec![0]), "both fsyncs run at once");
    follower.respond(0, vec![follower.record(2, 10)]);
    assert_eq!((follower.listed(0), follower.request(0).max_wait_ms), (vec![(2, 1)], WAIT_MS));

    follower.run(flushes.pop().unwrap());
    assert_eq!((follower.listed(SYNCED), follower.forgotten(SYNCED)), (vec![(1, 1)], vec![0]));
    assert_eq!(follower.request(SYNCED).max_wait_ms, 0, "a parked fetch would delay the other");
    follower.respond(SYNCED, Vec::new());
    assert_eq!(follower.channels(), [0], "an empty response starts no busy loop");
    follower.run(only(flushes));
    assert_eq!(follower.listed(SYNCED), [(0, 1)]);
    assert_eq!(follower.request(SYNCED).max_wait_ms, WAIT_MS);
}

#[test]
fn a_slow_fsync_does_not_stop_the_other_synced_partitions() {
    let mut follower = Follower::new(2, &[]);
    (0..2).for_each(|index| follower.sync_every_append(index));
    follower.start();
    let _slow = only(follower.respond(SYNCED, vec![follower.record(0, 10)]));
    assert_eq!(follower.manager.tick(follower.deps.runtime.now()).0, 5000);
    follower.pass(5);
    assert_eq!((follower.listed(SYNCED), follower.forgotten(SYNCED)), (vec![], vec![0]));
    follower.respond(SYNCED, Vec::new());
    follower.pass(795);
    assert_eq!((follower.listed(SYNCED), follower.request(SYNCED).max_wait_ms), (vec![], 100));
    let flush = only(follower.respond(SYNCED, vec![follower.record(1, 10)]));
    follower.run(flush);
    assert_eq!(follower.listed(SYNCED), [(1, 1)]);
}

#[test]
fn on_a_long_link_fsyncs_that_end_close_together_share_a_fetch() {
    let mut follower = Follower::new(2, &[]);
    (0..2).for_each(|index| follower.sync_every_append(index));
    follower.round_trip_ms = 80;
    follower.start();
    for flush in follower.respond(SYNCED, vec![follower.record(0, 10), follower.record(1, 10)]) {
        follower.pass(10);
        follower.run(flush);
    }
    assert_eq!(follower.listed(SYNCED), [(0, 1), (1, 1)]);
}

#[test]
fn a_roll_that_syncs_does_not_delay_the_other_partitions() {
    let mut follower = Follower::new(2, &[]);
    follower.configure(0, |topic| topic.segment_bytes = 1500);
    follower.start();
    assert!(follower.respond(0, vec![follower.record(0, 1000)]).is_empty());
    // The name of the first segment is not durable yet.
    let roll = only(follower.respond(0, vec![follower.record(0, 1000), follower.record(1, 10)]));
    assert!(matches!(&roll, ReplicationJob::Replicate(fetched) if fetched.may_sync()));
    assert_eq!((follower.listed(0), follower.forgotten(0)), (vec![(1, 1)], vec![0]));
    assert_eq!(follower.request(0).max_wait_ms, 2);
    follower.run(roll);
    let _flush_of_the_old_segment: ReplicationJob = only(follower.deps.runtime.take_jobs());
    follower.respond(0, Vec::new());
    assert_eq!((follower.listed(0), follower.request(0).max_wait_ms), (vec![(0, 2)], WAIT_MS));
}

#[test]
fn a_lagging_partition_fetches_more_while_a_long_link_has_spare_bandwidth() {
    let mut follower = Follower::new(2, &[]);
    follower.round_trip_ms = 80;
    follower.start();
    let limits = [2 * MIB, 4 * MIB, 10 * MIB / 4 * 3, 10 * MIB / 4 * 3];
    limits.into_iter().for_each(|limit| assert_eq!(follower.lag(), [limit, MIB]));
    follower.round_trip_ms = 160;
    assert_eq!(follower.lag(), [10 * MIB / 8 * 3, MIB], "the transfer delays partition 1");
}

#[test]
fn a_lagging_partition_keeps_its_fetch_size_after_one_short_response() {
    let mut follower = Follower::new(1, &[]);
    follower.round_trip_ms = 80;
    follower.start();
    let limits = [MIB / 2, 10, MIB / 2, 10, 10].map(|bytes| {
        follower.respond(0, vec![follower.record(0, bytes)]);
        only(only(follower.request(0).topics).partitions).partition_max_bytes
    });
    assert_eq!(limits, [2 * MIB, 2 * MIB, 4 * MIB, 4 * MIB, MIB]);
}

#[test]
fn a_fetch_keeps_its_size_if_that_is_set_or_throttled_or_the_link_is_short() {
    let set = [("replica.fetch.max.bytes", "1048576")];
    for case in ["set", "short", "leader", "follower"] {
        let mut follower = Follower::new(2, if case == "set" { &set } else { &[] });
        follower.round_trip_ms = if case == "short" { 1 } else { 80 };
        follower.configure(0, |topic| match case {
            "leader" => topic.leader_replication_throttled_replicas = ThrottledReplicas::All,
            "follower" => topic.follower_replication_throttled_replicas = ThrottledReplicas::All,
            _ => {}
        });
        follower.start();
        (0..2).for_each(|_| assert_eq!(follower.lag(), [MIB, MIB], "{case}"));
    }
}

#[test]
fn without_a_session_a_partition_that_received_records_moves_to_the_back() {
    let mut follower = Follower::new(3, &[]);
    follower.session_id = 0;
    follower.start();
    for first in [0, 1, 2, 0] {
        assert_eq!(follower.listed(0).first().unwrap().0, first);
        follower.respond(0, vec![follower.record(first, 10)]);
    }
}

#[test]
fn a_log_that_diverged_below_the_leaders_log_start_restarts_at_the_leaders_first_batch() {
    let mut follower = Follower::new(1, &[]);
    follower.start();
    for _ in 0..2 {
        follower.respond(0, vec![follower.record(0, 10)]);
    }
    // The leader has offsets 1 to 3 in one batch, and has deleted those below 2.
    let (base_offset, leader_epoch) = (Offset(1), LeaderEpoch(0));
    let mut batch =
        BatchBuilder::new(BatchOptions { base_offset, leader_epoch, ..BatchOptions::default() });
    for _ in 0..3 {
        batch.append(follower.deps.runtime.now().wall, None, Some(b"new")).unwrap();
    }
    let records = Some(Records::Bytes(batch.build().unwrap().into()));
    let data =
        PartitionData { records, log_start_offset: 2, high_watermark: 4, ..Default::default() };
    assert!(follower.respond(0, vec![data.clone()]).is_empty());
    let partition = follower.partition(0);
    let range = || partition.with_replica(|_, at| (at.log_start.0, at.log_end.0)).unwrap();
    assert_eq!(range(), (2, 2));
    let restart = only(follower.respond(0, vec![data]));
    follower.run(restart);
    assert_eq!(range(), (2, 4));
}

#[test]
fn an_idle_follower_reports_the_log_start_offset_after_its_own_retention() {
    let mut follower = Follower::new(1, &[]);
    follower.start();
    follower.respond(0, vec![follower.record(0, 10)]);
    follower.respond(0, vec![follower.record(0, 10)]);
    let partition = follower.partition(0);
    let retain_from = |start| {
        partition.update_log(|log, _| Ok(log.increase_log_start_offset(Offset(start)))).unwrap();
        partition.log_start_checkpointed(Offset(start));
    };
    retain_from(1);
    follower.respond(0, Vec::new());
    assert_eq!(only(only(follower.request(0).topics).partitions).log_start_offset, 1);

    retain_from(2);
    follower.pass(0);
    assert!(follower.respond(0, vec![follower.record(0, 10)]).is_empty());
    assert_eq!(follower.listed(0), [(0, 3)], "the response in flight stays valid");
}

#[test]
fn a_failed_lookup_of_the_leaders_range_is_retried_after_the_fetch_backoff() {
    let mut follower = Follower::new(1, &[]);
    follower.start();
    let error_code = ErrorCode::OffsetOutOfRange.code();
    follower.respond(0, vec![PartitionData { error_code, ..Default::default() }]);
    let sent = follower.deps.runtime.take_requests();
    let failed = ListOffsetsResponse::default();
    only(sent).respond::<ListOffsetsRequest, _>(&*follower.manager, &failed);
    only(follower.deps.runtime.take_requests())
        .respond::<ListOffsetsRequest, _>(&*follower.manager, &failed);
    follower.run(only(follower.deps.runtime.take_jobs()));
    follower.respond(0, Vec::new());
    follower.pass(1000);
    assert_eq!(follower.channels(), [0]);
    assert_eq!(follower.listed(0), [(0, 0)]);
}

#[test]
fn a_truncated_follower_reports_an_epoch_that_it_still_has() {
    let mut follower = Follower::new(1, &[]);
    follower.deps.publish(image(topic("orders", &[2, LOCAL], 5)), &follower.partition(0));
    follower.start();
    for (offset, epoch) in [(0, 0), (1, 0), (2, 0), (3, 2), (4, 4)] {
        let (base_offset, leader_epoch) = (Offset(offset), LeaderEpoch(epoch));
        let options = BatchOptions { base_offset, leader_epoch, ..BatchOptions::default() };
        let mut batch = BatchBuilder::new(options);
        batch.append(follower.deps.runtime.now().wall, None, Some(b"v")).unwrap();
        let records = Some(Records::Bytes(batch.build().unwrap().into()));
        follower.respond(0, vec![PartitionData { records, ..Default::default() }]);
    }
    let diverging_epoch = EpochEndOffset { epoch: 3, end_offset: 3, ..Default::default() };
    let response = vec![PartitionData { diverging_epoch, ..Default::default() }];
    let truncation = only(follower.respond(0, response));
    follower.run(truncation);
    let next = only(only(follower.request(0).topics).partitions);
    assert_eq!((next.fetch_offset, next.last_fetched_epoch), (3, 0));
}
