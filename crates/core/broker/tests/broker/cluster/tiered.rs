//! Tiered storage on a virtual clock: long waits, and states that random seeds rarely reach.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_protocol::records::batches;
use ottla_storage::EpochCache;
use ottla_tiered::StoreErrorKind;
use ottla_tiered::test_store::TestStore;

use super::*;

const TOPIC: (i8, &str) = (2, "events");
const RECORD_BYTES: usize = 10_000;
const SETTINGS: [(&str, &str); 8] = [
    // The test's store replaces this one.
    ("ottla.remote.storage.url", "file:///bucket"),
    ("remote.log.manager.task.interval.ms", "200"),
    ("remote.log.manager.task.retry.backoff.ms", "200"),
    ("remote.log.manager.task.retry.backoff.max.ms", "1000"),
    ("log.retention.check.interval.ms", "200"),
    ("log.flush.start.offset.checkpoint.interval.ms", "1000"),
    ("log.initial.task.delay.ms", "0"),
    ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
];

impl Cluster {
    /// Starts three brokers whose topic has six records, of which the first two are only remote.
    fn start_tiered(store: &Arc<TestStore>) -> Self {
        let mut cluster = Self::stopped(3, 1);
        cluster.store = Some(Arc::clone(store));
        for id in 1..=3 {
            cluster.overrides.extend(SETTINGS.map(|(key, value)| (id, key, value)));
            cluster.start_node(id);
        }
        cluster.create(TOPIC.1, &[1, 2, 3]);
        cluster.configure(
            TOPIC,
            &[
                ("remote.storage.enable", "true"),
                // Two records fill a segment.
                ("internal.segment.bytes", "25000"),
                ("local.retention.bytes", "40000"),
                ("retention.ms", "-1"),
            ],
        );
        cluster.run_for(2000);
        cluster.write_numbered(0..6);
        cluster.until(|it| it.local_starts() == [2; 3], "tiered");
        cluster
    }

    /// Appends the records of these offsets. Each value is its offset, padded.
    fn write_numbered(&mut self, offsets: std::ops::Range<i64>) {
        for offset in offsets {
            assert_eq!(self.produce(1, TOPIC.1, &value(offset)), Some((0, offset)));
        }
    }

    fn local_starts(&self) -> [i64; 3] {
        let start = |id| {
            self.replica(id, TOPIC.1).with_replica(|log, _| log.local_log_start_offset().0).unwrap()
        };
        [1, 2, 3].map(start)
    }

    fn fetch_events(&mut self, offset: i64) -> m::fetch_response::PartitionData {
        self.ask(1, 12, &fetch_at(offset, 3000)).unwrap().responses.remove(0).partitions.remove(0)
    }

    /// Asserts that a Fetch at `offset` begins with that offset's record.
    fn assert_readable(&mut self, offset: i64) {
        let read = self.fetch_events(offset);
        let Some(Records::Bytes(bytes)) = &read.records else { panic!("{offset}: {read:?}") };
        let batch = batches(bytes).next().unwrap_or_else(|| panic!("{offset}: {read:?}")).unwrap();
        assert_eq!(batch.header().base_offset.0, offset);
        // The value precedes the record's count of headers.
        assert!(batch.bytes().ends_with(format!("{}\0", value(offset)).as_bytes()), "{offset}");
    }
}

fn value(offset: i64) -> String {
    format!("{offset:0RECORD_BYTES$}")
}

fn fetch_at(fetch_offset: i64, max_wait_ms: i32) -> FetchRequest {
    let partition =
        FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() };
    let topic =
        FetchTopic { topic: TOPIC.1.into(), partitions: vec![partition], ..Default::default() };
    FetchRequest { max_wait_ms, min_bytes: 1, topics: vec![topic], ..Default::default() }
}

/// brod waits for 10 s, and skips an offset after an empty response. KafkaJS waits for 5 s.
#[test]
fn only_a_patient_client_gets_an_error_for_a_slow_download() {
    let store = Arc::new(TestStore::default());
    let mut cluster = Cluster::start_tiered(&store);
    store.is_paused.store(true, Ordering::Relaxed);
    for (max_wait_ms, error_code) in [(5000, 0), (10_000, ErrorCode::NotLeaderOrFollower as i16)] {
        let mut client = cluster.node(1).connect();
        client.ask(cluster.node(1), 12, &fetch_at(0, max_wait_ms));
        client.settle(cluster.node(1));
        cluster.run_for(i64::from(max_wait_ms) + 100);
        client.settle(cluster.node(1));
        let response = client.answer::<FetchRequest>(12).unwrap();
        assert_eq!(response.responses[0].partitions[0].error_code, error_code, "{max_wait_ms}");
    }
    store.is_paused.store(false, Ordering::Relaxed);
    cluster.assert_readable(0);
}

/// The outage delays the deletion of the disabled topic's objects until it is tiered again.
#[test]
fn records_after_a_quick_re_enabling_stay() {
    let store = Arc::new(TestStore::default());
    let mut cluster = Cluster::start_tiered(&store);
    *store.failure.lock() = Some(StoreErrorKind::Unavailable);
    cluster.configure(
        TOPIC,
        &[("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")],
    );
    cluster.until(|it| it.log_start(1, TOPIC.1) == 2, "without the remote records");
    cluster.configure(TOPIC, &[("remote.storage.enable", "true"), ("local.retention.bytes", "1")]);
    cluster.write_numbered(6..12);
    *store.failure.lock() = None;

    cluster.run_for(45_000);
    assert_eq!(cluster.local_starts(), [2; 3], "the deletion may still remove remote segments");
    cluster.until(|it| it.local_starts() == [10; 3], "tiered again");
    assert_eq!(cluster.log_start(1, TOPIC.1), 2);
    (2..12).for_each(|offset| cluster.assert_readable(offset));
}

/// The replica is outside the ISR, but the leader may have crashed too.
#[test]
fn a_log_survives_the_loss_of_its_topic_id_and_of_the_metadata_log() {
    let mut cluster = Cluster::start_tiered(&Arc::default());
    // A checkpoint lists the log by its topic id.
    cluster.run_for(6000);
    cluster.kill(3);
    cluster.until(|it| it.isr(TOPIC.1) == [1, 2], "without broker 3");
    let disk = cluster.disks[2].clone();
    disk.remove_file(Path::new("/data/events-0/partition.metadata")).unwrap();
    disk.remove_dir_all(Path::new("/data/__cluster_metadata-0")).unwrap();
    cluster.holds = |id, call| id == 3 && call.line == TrafficClass::Replicas;
    cluster.start_node(3);
    assert_eq!(cluster.replica(3, TOPIC.1).log_end_offset(), Offset(6));
}

/// A rebuilt follower takes its epochs from a segment whose leader may have had a higher log start offset.
#[test]
fn a_follower_regains_the_leader_epochs_from_its_log_start_offset() {
    let mut cluster = Cluster::start_tiered(&Arc::default());
    cluster.run_for(2000);
    let follower = cluster.replica(2, TOPIC.1);
    let epochs = || follower.with_replica(|log, _| log.epochs().to_vec()).unwrap();
    let whole = epochs();
    let mut from_local_start = EpochCache::default();
    from_local_start.assign(whole[0].epoch, Offset(2));
    follower.update_log(|log, _| log.replace_lineage(from_local_start)).unwrap();
    assert_ne!(epochs(), whole);
    cluster.until(|_| epochs() == whole, "repaired");
}

/// An empty leader rejects records for 30 s without the remote log metadata, because they may reuse offsets.
#[test]
fn an_election_does_not_prolong_the_wait_of_an_empty_partition() {
    const METADATA: &str = ottla_config::REMOTE_LOG_METADATA_TOPIC;
    let mut cluster = Cluster::stopped(4, 1);
    cluster.store = Some(Arc::default());
    for id in 1..=4 {
        cluster.overrides.extend(SETTINGS.map(|(key, value)| (id, key, value)));
        cluster.start_node(id);
    }
    cluster.create(TOPIC.1, &[2, 3]);
    cluster.configure(TOPIC, &[("remote.storage.enable", "true")]);
    cluster.until(|it| it.node(1).broker.image().topic(METADATA).is_some(), "tiered");
    cluster.begin_reassignment(METADATA, &[4], true);
    cluster.until(|it| it.replicas(METADATA) == [4], "done with the reassignment");
    cluster.kill(2);
    cluster.until(|it| it.leader(TOPIC.1) == 3, "led by broker 3");
    cluster.kill(4);
    cluster.until(|it| it.leader(METADATA) == -1, "without the remote log metadata");
    cluster.start_node(2);
    cluster.until(|it| it.isr(TOPIC.1).len() == 2, "in sync");

    cluster.run_for(20_000);
    cluster.kill(3);
    cluster.until(|it| it.leader(TOPIC.1) == 2, "led by broker 2");
    cluster.run_for(1000);
    let (error_code, _) = cluster.produce(2, TOPIC.1, "early").unwrap();
    assert_ne!(error_code, 0);
    cluster.run_for(10_000);
    assert_eq!(cluster.produce(2, TOPIC.1, "on time"), Some((0, 0)));
}

/// Lost local files have raised the log start offset above the remote records. A consumer must not skip them.
#[test]
fn a_repair_does_not_lower_the_log_start_offset_that_consumers_see() {
    let mut cluster = Cluster::start_tiered(&Arc::default());
    let raise = |log: &mut ottla_storage::Log, _| {
        assert!(log.increase_log_start_offset(Offset(2)));
        log.remember_remote_start(Offset(0))
    };
    cluster.replica(1, TOPIC.1).update_log(raise).unwrap();

    let earliest = ListOffsetsPartition { timestamp: -2, ..Default::default() };
    let topic =
        ListOffsetsTopic { name: TOPIC.1.into(), partitions: vec![earliest], ..Default::default() };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
    assert_eq!(cluster.ask(1, 5, &request).unwrap().topics[0].partitions[0].offset, 0);
    assert_eq!(cluster.fetch_events(4).log_start_offset, 0);
    assert_eq!(cluster.log_start(1, TOPIC.1), 2, "the repair ended before the requests");

    cluster.until(|it| it.log_start(1, TOPIC.1) == 0, "repaired");
    cluster.assert_readable(0);
}

#[test]
fn local_and_remote_retention_name_their_limits() {
    let log = crate::captured_log::CapturedLog::start();
    let mut cluster = Cluster::start_tiered(&Arc::new(TestStore::default()));
    let local = log.take("deleted the local segments of offsets 0 to 1");
    assert_eq!(local.len(), 3);
    let reason = "they exceed local.retention.bytes=40000 and are in remote storage";
    assert!(local[0].contains(reason), "{local:?}");
    cluster.configure(TOPIC, &[("retention.bytes", "40000")]);
    cluster.run_for(5000);
    let line =
        "deleted offsets 0 to 1: they exceed retention.bytes=40000; the log start offset is 2";
    assert_eq!(log.take(line).len(), 1);
    assert_eq!(log.take("deleted the objects of remote").len(), 1);
}
