//! A share group as a work queue: offsets without records, trimmed batches, and the counts of failures.

use std::ops::RangeInclusive;

use m::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use ottla_broker::share::QueueStatus;
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::messages as m;
use ottla_protocol::records::{
    BatchBuilder, BatchOptions, BatchView, Compression, EndTxnMarker, Record, WalkLimits, batches,
    records,
};
use ottla_replication::partition::{Isolation, Read};
use ottla_test_node::node::{Client, Node, formatted};

use super::{SETTINGS, call, configure, group_lag, set_offset, start_on};

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const TIME: Timestamp = Timestamp(1_700_000_000_000);
const DEAD_LETTER_TOPIC: (&str, &str) = ("errors.deadletterqueue.topic.name", "dlq.t");

/// A member of the group "g".
struct Worker {
    node: Node,
    client: Client,
    epoch: i32,
}

#[derive(Default)]
struct Fetched {
    acquired: Vec<i64>,
    /// The offsets of the records in the response, apart from markers.
    received: Vec<i64>,
    bytes: usize,
}

/// A batch of `offsets`, in which only the `kept` ones have a record.
fn batch(
    offsets: RangeInclusive<i64>,
    kept: impl IntoIterator<Item = i64>,
    compression: Compression,
) -> Vec<u8> {
    let base_offset = Offset(*offsets.start());
    let options = BatchOptions {
        base_offset,
        compression,
        leader_epoch: LeaderEpoch(0),
        ..Default::default()
    };
    let mut builder = BatchBuilder::new(options);
    for offset in kept {
        let value = Some(ottla_testkit::Rng::new(offset as u64).bytes(200).into());
        let record = Record {
            offset: Offset(offset),
            timestamp: TIME,
            key: None,
            value,
            headers: Vec::new(),
        };
        builder.append_record(&record).unwrap();
    }
    builder.set_last_offset(Offset(*offsets.end())).unwrap();
    builder.build().unwrap()
}

fn whole(offsets: RangeInclusive<i64>) -> Vec<u8> {
    batch(offsets.clone(), offsets, Compression::None)
}

fn marker(offset: i64) -> Vec<u8> {
    let options = BatchOptions {
        base_offset: Offset(offset),
        leader_epoch: LeaderEpoch(0),
        producer_id: ProducerId(1),
        producer_epoch: ProducerEpoch(0),
        ..Default::default()
    };
    EndTxnMarker::from_record(&[0, 0, 0, 1], &[0; 6]).unwrap().build(options, TIME).unwrap()
}

impl Worker {
    /// Starts a node whose topic `t` has the batches `log`, with the group at offset 0.
    fn start(log: &[Vec<u8>], settings: &[(&str, &str)]) -> Self {
        let disk = formatted();
        let (node, _) = start_on(&disk);
        configure(&node, (2, "t"), &[("retention.ms", "-1")]);
        configure(&node, (4, ""), &[("errors.deadletterqueue.auto.create.topics.enable", "true")]);
        configure(&node, (32, "g"), settings);
        let disk = disk.crash_keep_all();
        disk.put("/data/t-0/00000000000000000000.log", &log.concat());
        let node =
            Node::start_with(&disk, &[&SETTINGS[..], &[crate::durability::UNSYNCED]].concat())
                .unwrap();
        node.pass(1000);
        set_offset(&node, 0);
        // The worker's requests do not wait for the verification of old batches.
        let topic_id = node.broker.image().topic("t").unwrap().id;
        let read = Read::blocking(Offset(0), Isolation::Uncommitted, 1 << 20);
        node.broker.partitions.get(topic_id, 0).unwrap().read(&read).unwrap();
        Self { client: node.connect(), node, epoch: 0 }
    }

    fn send(&mut self, max_records: i32, batches: Vec<AcknowledgementBatch>) -> Fetched {
        let partition = FetchPartition { acknowledgement_batches: batches, ..Default::default() };
        let topic_id = self.node.broker.image().topic("t").unwrap().id;
        let request = m::ShareFetchRequest {
            group_id: Some("g".into()),
            member_id: Some("m".into()),
            share_session_epoch: self.epoch,
            max_bytes: 1 << 20,
            max_records,
            batch_size: 500,
            topics: vec![FetchTopic {
                topic_id,
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.epoch += 1;
        let response = self.client.call(&self.node, 1, &request);
        let Some(data) = response.responses.first().map(|topic| &topic.partitions[0]) else {
            return Fetched::default();
        };
        assert_eq!((response.error_code, data.error_code, data.acknowledge_error_code), (0, 0, 0));
        let bytes = data.records.as_ref().unwrap().as_bytes().unwrap();
        let mut received = Vec::new();
        for batch in batches_of(bytes) {
            let all = records(&batch, &WalkLimits { inflated_bytes_max: 1 << 20 }).unwrap();
            received.extend(all.map(|record| record.unwrap().offset.0));
        }
        let acquired = data.acquired_records.iter().flat_map(|it| it.first_offset..=it.last_offset);
        Fetched { acquired: acquired.collect(), received, bytes: bytes.len() }
    }

    fn fetch(&mut self, max_records: i32) -> Fetched {
        self.send(max_records, Vec::new())
    }

    fn acknowledge(&mut self, offsets: &[i64], kind: i8) {
        let batch = |offset: &i64| AcknowledgementBatch {
            first_offset: *offset,
            last_offset: *offset,
            acknowledge_types: vec![kind],
            ..Default::default()
        };
        self.send(0, offsets.iter().map(batch).collect());
    }

    fn pass(&self, seconds: usize) {
        (0..seconds).for_each(|_| self.node.pass(1000));
    }

    fn status(&self) -> QueueStatus {
        self.node.broker.share_queues()[&("g".to_owned(), "t".to_owned())]
    }

    /// The expired locks, dead letters and discarded records.
    fn failures(&self) -> [u64; 3] {
        let failures = self.status().failures;
        [failures.expired_locks, failures.dead_letters, failures.discarded]
    }
}

fn batches_of(bytes: &[u8]) -> impl Iterator<Item = BatchView<'_>> {
    let all = batches(bytes).map(Result::unwrap).inspect(|batch| batch.verify_crc().unwrap());
    all.filter(|batch| !batch.header().is_control())
}

#[test]
fn no_member_acquires_an_offset_without_a_record() {
    for compression in [Compression::None, Compression::Zstd] {
        let compacted = batch(4..=9, [5, 6, 8], compression);
        let log = [marker(0), whole(1..=2), marker(3), compacted, whole(20..=20), marker(21)];
        let mut worker = Worker::start(&log, &[]);
        let fetched = worker.fetch(500);
        assert_eq!(fetched.acquired, [1, 2, 5, 6, 8, 20]);
        worker.acknowledge(&fetched.received, ACCEPT);
        assert_eq!(group_lag(&worker.node), 0);
    }
}

#[test]
fn offsets_without_records_do_not_fill_the_window() {
    let log: Vec<_> = (0..100).flat_map(|n| [whole(3 * n..=3 * n), marker(3 * n + 1)]).collect();
    let mut worker = Worker::start(&log, &[("share.partition.max.record.locks", "100")]);
    assert_eq!(worker.fetch(500).acquired.len(), 100);
}

#[test]
fn a_member_receives_little_more_than_its_records() {
    for compression in Compression::ALL {
        let log = [batch(0..=999, 0..=999, compression)];
        let mut worker = Worker::start(&log, &[("ottla.share.acquire.mode", "record_limit")]);
        for offset in 0..3 {
            let fetched = worker.fetch(1);
            assert_eq!((fetched.acquired, fetched.received), (vec![offset], vec![offset]));
            assert!(fetched.bytes < 300, "{compression:?}: {} bytes", fetched.bytes);
        }
        assert_eq!(worker.fetch(600).bytes, log[0].len(), "most of a batch is sent unchanged");
        assert_eq!(worker.status().acquired, 603);
    }
}

#[test]
fn a_record_of_a_batch_that_compresses_well_is_compressed_again() {
    for compression in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd]
    {
        let options =
            BatchOptions { compression, leader_epoch: LeaderEpoch(0), ..Default::default() };
        let mut builder = BatchBuilder::new(options);
        (0..16).for_each(|n| _ = builder.append(TIME, None, Some(&[n; 20_000])).unwrap());
        let log = [builder.build().unwrap()];
        let fetched = Worker::start(&log, &[("ottla.share.acquire.mode", "record_limit")]).fetch(1);
        assert_eq!(fetched.received, [0], "{compression:?}");
        assert!(fetched.bytes < log[0].len() / 2, "{compression:?}: {} bytes", fetched.bytes);
    }
}

#[test]
fn a_redelivery_omits_the_batches_between_its_records() {
    let log: Vec<_> = (0..50).map(|n| whole(10 * n..=10 * n + 9)).collect();
    let mut worker = Worker::start(&log, &[]);
    assert_eq!(worker.fetch(500).acquired.len(), 500);
    worker.acknowledge(&[3, 497], RELEASE);
    let fetched = worker.fetch(500);
    assert_eq!((fetched.acquired, fetched.received), (vec![3, 497], vec![3, 497]));
}

#[test]
fn each_failed_record_counts_as_a_dead_letter_or_as_discarded() {
    let limit = ("share.delivery.count.limit", "2");
    for (settings, want) in [(&[limit][..], [2, 1, 2]), (&[limit, DEAD_LETTER_TOPIC], [2, 3, 0])] {
        let mut worker = Worker::start(&[whole(0..=3)], settings);
        worker.fetch(500);
        worker.acknowledge(&[0], ACCEPT);
        worker.acknowledge(&[1, 2], REJECT);
        worker.pass(31);
        assert_eq!(worker.fetch(500).acquired, [3]);
        worker.pass(40);
        assert_eq!((worker.failures(), group_lag(&worker.node)), (want, 0));
    }
}

#[test]
fn a_stored_state_yields_no_dead_letter_for_an_offset_without_a_record() {
    use m::write_share_group_state_request::{PartitionData, StateBatch, WriteStateData};
    let log = [whole(0..=0), marker(1), batch(2..=4, [3], Compression::None), whole(9..=9)];
    let mut worker = Worker::start(&log, &[DEAD_LETTER_TOPIC]);
    let archiving =
        StateBatch { last_offset: 9, delivery_state: 3, delivery_count: 5, ..Default::default() };
    let partition =
        PartitionData { state_epoch: 1000, state_batches: vec![archiving], ..Default::default() };
    let topic_id = worker.node.broker.image().topic("t").unwrap().id;
    let topics =
        vec![WriteStateData { topic_id, partitions: vec![partition], ..Default::default() }];
    let request =
        m::WriteShareGroupStateRequest { group_id: "g".into(), topics, ..Default::default() };
    assert_eq!(call(&worker.node, 0, &request).results[0].partitions[0].error_code, 0);
    assert_eq!(worker.fetch(500).acquired, [0; 0]);
    worker.pass(10);
    assert_eq!((worker.failures(), group_lag(&worker.node)), ([0, 3, 0], 0));
}

#[test]
fn an_unusable_dead_letter_topic_is_reported_before_a_record_is_lost() {
    let mut worker = Worker::start(&[whole(0..=0)], &[(DEAD_LETTER_TOPIC.0, "other")]);
    let issues = |worker: &Worker| {
        let all = worker.node.broker.health_issues();
        all.iter().filter(|issue| issue.cause.name() == "dead-letters").count()
    };
    assert_eq!(issues(&worker), 0, "the group has no session");
    worker.fetch(1);
    assert_eq!(issues(&worker), 1);
    configure(&worker.node, (32, "g"), &[DEAD_LETTER_TOPIC]);
    assert_eq!(issues(&worker), 0);
}
