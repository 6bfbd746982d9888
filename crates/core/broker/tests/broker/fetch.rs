//! Fetch requests for many partitions: response limits, fairness and fetch sessions.

use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::frame::encode_request;
use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::{
    CreateTopicsRequest, DeleteTopicsRequest, FetchRequest, FetchResponse, ListOffsetsRequest,
    ProduceRequest,
};
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_protocol::{ErrorCode, Records};

use ottla_broker::Env;
use ottla_test_node::node::{Client, Node, formatted};
use ottla_testkit::OpKind;

const PARTITIONS: i32 = 20;

pub(super) fn create() -> CreateTopicsRequest {
    let topic = CreatableTopic {
        name: "t".into(),
        num_partitions: PARTITIONS,
        replication_factor: 1,
        ..Default::default()
    };
    CreateTopicsRequest { topics: vec![topic], ..Default::default() }
}

fn delete() -> DeleteTopicsRequest {
    DeleteTopicsRequest { topic_names: vec!["t".into()], timeout_ms: 1000, ..Default::default() }
}

/// One record for every partition.
pub(super) fn produce() -> ProduceRequest {
    let data = |index| {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        batch.append(Timestamp(1_700_000_000_000), Some(b"k"), Some(b"v")).unwrap();
        let records = Some(Records::from(Bytes::from(batch.build().unwrap())));
        PartitionProduceData { index, records, ..Default::default() }
    };
    let topic = TopicProduceData {
        name: "t".into(),
        partition_data: (0..PARTITIONS).map(data).collect(),
        ..Default::default()
    };
    ProduceRequest { acks: 1, timeout_ms: 1000, topic_data: vec![topic], ..Default::default() }
}

/// Fetches these offsets of all partitions, and waits up to a second for a megabyte.
pub(super) fn fetch(offsets: &[i64]) -> FetchRequest {
    let partition = |(index, &fetch_offset): (usize, &i64)| FetchPartition {
        partition: index as i32,
        fetch_offset,
        partition_max_bytes: 1 << 20,
        current_leader_epoch: -1,
        last_fetched_epoch: -1,
        log_start_offset: -1,
        ..Default::default()
    };
    let topic = FetchTopic {
        topic: "t".into(),
        partitions: offsets.iter().enumerate().map(partition).collect(),
        ..Default::default()
    };
    FetchRequest {
        replica_id: -1,
        max_wait_ms: 1000,
        min_bytes: 1 << 20,
        max_bytes: 50 << 20,
        session_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    }
}

/// Returns the partitions that have records in a response.
pub(super) fn found(response: &FetchResponse) -> Vec<usize> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let full = partitions
        .filter(|p| p.records.as_ref().and_then(Records::as_bytes).is_some_and(|r| !r.is_empty()));
    full.map(|p| p.partition_index as usize).collect()
}

#[test]
fn a_response_opens_few_files_and_the_next_one_serves_other_partitions() {
    let node = Node::open_within(&formatted(), &[], 32).unwrap();
    node.run_jobs();
    let mut client = node.connect();
    assert_eq!(client.call(&node, 7, &create()).topics[0].error_code, 0);
    client.call(&node, 9, &produce());
    let mut offsets = [0; PARTITIONS as usize];
    let mut seen = BTreeSet::new();
    for _ in 0..5 {
        // The broker responds at once, although `min_bytes` is not reached.
        let response = client.call(&node, 11, &fetch(&offsets));
        assert_eq!(response.responses[0].partitions.len(), PARTITIONS as usize);
        let found = found(&response);
        assert_eq!(found.len(), 4, "an eighth of the files that may be open");
        for index in found {
            offsets[index] += 1;
            assert!(seen.insert(index), "partition {index} twice");
        }
    }
    assert_eq!(seen.len(), PARTITIONS as usize);
}

/// Sends a request without running the jobs that it submits, such as disk reads.
fn send_without_jobs<R: ApiRequest>(client: &mut Client, node: &Node, version: i16, request: &R) {
    let frame = encode_request(version, 5, None, request).unwrap().bytes;
    client.connection.frame(frame.slice(4..), node.world.now());
}

#[test]
fn a_read_from_disk_does_not_block_other_requests() {
    let disk = formatted();
    let node = Node::start(&disk).unwrap();
    let (mut client, mut other) = (node.connect(), node.connect());
    assert_eq!(client.call(&node, 7, &create()).topics[0].error_code, 0);
    // Append more batches than the log caches the positions of.
    for _ in 0..40 {
        client.call(&node, 9, &produce());
    }
    let at_once = |offset| FetchRequest { max_wait_ms: 0, min_bytes: 1, ..fetch(&[offset]) };
    let timestamp = ListOffsetsPartition { timestamp: 5, ..Default::default() };
    let topic =
        ListOffsetsTopic { name: "t".into(), partitions: vec![timestamp], ..Default::default() };
    let lookup = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };

    disk.evict("/data/t-0/*");
    send_without_jobs(&mut client, &node, 11, &at_once(0));
    assert!(client.answer::<FetchRequest>(11).is_none(), "old records are on the disk");
    send_without_jobs(&mut other, &node, 11, &at_once(39));
    assert_eq!(found(&other.answer::<FetchRequest>(11).unwrap()), [0], "the newest are not");
    client.settle(&node);
    assert_eq!(found(&client.answer::<FetchRequest>(11).unwrap()), [0]);

    disk.evict("/data/t-0/*");
    send_without_jobs(&mut client, &node, 7, &lookup);
    assert!(client.answer::<ListOffsetsRequest>(7).is_none(), "so is their time");
    client.settle(&node);
    let response = client.answer::<ListOffsetsRequest>(7).unwrap();
    assert_eq!(response.topics[0].partitions[0].offset, 0);
}

#[test]
fn an_error_of_another_partition_does_not_cut_a_read_from_disk_short() {
    let disk = formatted();
    let node = Node::start(&disk).unwrap();
    let mut client = node.connect();
    assert_eq!(client.call(&node, 7, &create()).topics[0].error_code, 0);
    for _ in 0..40 {
        client.call(&node, 9, &produce());
    }
    for (max_wait_ms, min_bytes) in [(0, 0), (400, 1)] {
        disk.evict("/data/t-0/*");
        let request = FetchRequest { max_wait_ms, min_bytes, ..fetch(&[0, 1000]) };
        let response = client.call(&node, 11, &request);
        assert_eq!(response.responses[0].partitions[1].error_code, 1, "OFFSET_OUT_OF_RANGE");
        assert_eq!(found(&response), [0], "with max_wait_ms {max_wait_ms}");
    }
}

#[test]
fn a_caught_up_consumers_next_request_is_read_when_records_arrive() {
    let node = Node::start(&formatted()).unwrap();
    let (mut consumer, mut producer) = (node.connect(), node.connect());
    assert_eq!(consumer.call(&node, 7, &create()).topics[0].error_code, 0);
    let next = |offset| FetchRequest { min_bytes: 1, ..fetch(&[offset]) };
    for offset in 0..20 {
        consumer.ask(&node, 11, &next(offset));
        producer.call(&node, 9, &produce());
        consumer.settle(&node);
        assert_eq!(found(&consumer.answer::<FetchRequest>(11).unwrap()), [0]);
        assert_eq!(consumer.connection.defers_read(), offset >= 7, "after {offset}");
    }
    let now = node.world.now().monotonic;
    let soon = now.plus_millis(2);
    assert!(consumer.connection.deadline() <= soon, "what else it may ask for does not wait long");
    producer.call(&node, 9, &produce());
    assert!(consumer.flag.take(), "records wake it");
    consumer.connection.poll(node.world.now());
    assert!(!consumer.connection.defers_read());

    // More records are available, so the connection reads the next request at once.
    producer.call(&node, 9, &produce());
    let mut small = next(20);
    small.topics[0].partitions[0].partition_max_bytes = 1;
    assert_eq!(found(&consumer.call(&node, 11, &small)), [0]);
    assert!(!consumer.connection.defers_read(), "the next records are there");
    assert_eq!(
        found(&consumer.call(&node, 11, &FetchRequest { max_wait_ms: 10, ..next(21) })),
        [0]
    );
    assert!(!consumer.connection.defers_read(), "the client's deadline is too close");
    assert_eq!(found(&consumer.call(&node, 11, &next(21))), [0]);
    assert!(consumer.connection.defers_read());
    // A request of another API ends the deferred reads.
    consumer.call(&node, 7, &create());
    consumer.ask(&node, 11, &next(22));
    producer.call(&node, 9, &produce());
    consumer.settle(&node);
    assert_eq!(found(&consumer.answer::<FetchRequest>(11).unwrap()), [0]);
    assert!(!consumer.connection.defers_read());
}

#[test]
fn a_caught_up_consumer_is_served_from_the_tail_cache() {
    let disk = formatted();
    let node = Node::start(&disk).unwrap();
    let mut client = node.connect();
    assert_eq!(client.call(&node, 7, &create()).topics[0].error_code, 0);
    for offset in 0..500 {
        client.call(&node, 9, &produce());
        let before = disk.count(OpKind::Read);
        let next = FetchRequest { min_bytes: 1, ..fetch(&[offset]) };
        assert_eq!(found(&client.call(&node, 11, &next)), [0]);
        assert_eq!(disk.count(OpKind::Read) - before, u64::from(offset == 0), "at {offset}");
    }
}

#[test]
fn an_idle_connection_holds_no_read_buffer() {
    let node = Node::start(&formatted()).unwrap();
    let mut client = node.connect();
    let request = ottla_protocol::messages::ApiVersionsRequest::default();
    let buffer = encode_request(0, 5, Some(&"idle".into()), &request).unwrap().bytes;
    client.send(&node, buffer.slice(4..));
    assert!(client.response().is_some());
    assert!(buffer.is_unique(), "a slice of the frame is kept");
}

/// A consumer of all partitions with a fetch session.
struct SessionConsumer {
    client: Client,
    session: (i32, i32),
}

impl SessionConsumer {
    /// Creates the topic and a session in which every partition is at its end.
    fn start(node: &Node) -> Self {
        let mut client = node.connect();
        assert_eq!(client.call(node, 7, &create()).topics[0].error_code, 0);
        let all = fetch(&[0; PARTITIONS as usize]);
        let id = client.call(node, 11, &FetchRequest { session_epoch: 0, max_wait_ms: 0, ..all });
        Self { client, session: (id.session_id, 1) }
    }

    /// Sends an incremental request for at most one batch. `moved` is a partition with its new
    /// fetch offset.
    fn ask(&mut self, node: &Node, moved: Option<(usize, i64)>) {
        let (session_id, session_epoch) = self.session;
        self.session.1 += 1;
        let mut request = fetch(moved.map(|(_, offset)| offset).as_slice());
        request.topics[0].partitions.iter_mut().for_each(|p| p.partition = moved.unwrap().0 as i32);
        let request =
            FetchRequest { session_id, session_epoch, min_bytes: 1, max_bytes: 1, ..request };
        self.client.ask(node, 11, &request);
    }

    fn answer(&mut self, node: &Node) -> Option<Vec<usize>> {
        self.client.settle(node);
        self.client.answer::<FetchRequest>(11).as_ref().map(found)
    }
}

fn produce_to(node: &Node, index: usize) {
    let mut request = produce();
    request.topic_data[0].partition_data.retain(|data| data.index == index as i32);
    node.connect().call(node, 9, &request);
}

#[test]
fn an_incremental_fetch_reads_only_the_partitions_that_changed() {
    let node = Node::start(&formatted()).unwrap();
    let mut consumer = SessionConsumer::start(&node);
    let reads = || node.broker.partitions.all().iter().map(|p| p.requests.fetch.get()).sum::<u64>();
    let mut moved = None;
    for index in 0..PARTITIONS as usize {
        let before = reads();
        // The record arrives before the request or while it is parked.
        if index % 2 == 0 {
            produce_to(&node, index);
            consumer.ask(&node, moved);
        } else {
            consumer.ask(&node, moved);
            assert_eq!(consumer.answer(&node), None);
            produce_to(&node, index);
        }
        assert_eq!(consumer.answer(&node), Some(vec![index]));
        assert!(reads() - before <= 2, "{} reads for partition {index}", reads() - before);
        moved = Some((index, 1));
    }
}

#[test]
fn a_session_serves_the_partition_that_has_waited_longest() {
    let node = Node::start(&formatted()).unwrap();
    let mut consumer = SessionConsumer::start(&node);
    // The consumer never advances, so a partition keeps its records.
    for (produced, served) in [(5, 5), (9, 9), (3, 3), (3, 5), (3, 9), (3, 3)] {
        produce_to(&node, produced);
        consumer.ask(&node, None);
        assert_eq!(consumer.answer(&node), Some(vec![served]));
    }
}

#[test]
fn a_consumer_with_a_session_is_woken_from_a_deferred_read_by_any_partition() {
    let node = Node::start(&formatted()).unwrap();
    let mut consumer = SessionConsumer::start(&node);
    for offset in 0..10 {
        produce_to(&node, 0);
        consumer.ask(&node, Some((0, offset)));
        assert_eq!(consumer.answer(&node), Some(vec![0]));
    }
    assert!(consumer.client.connection.defers_read() && !consumer.client.flag.take());
    produce_to(&node, 7);
    assert!(consumer.client.flag.take());
}

#[test]
fn a_batch_that_exceeds_a_limit_is_withheld_until_its_partition_comes_first() {
    let node = Node::start(&formatted()).unwrap();
    let mut client = node.connect();
    client.call(&node, 7, &create());
    for _ in 0..5 {
        client.call(&node, 9, &produce());
    }
    // A batch has 70 bytes. The withheld one counts towards `min_bytes`, so no request waits.
    for (max_bytes, partition_max_bytes) in [(1000, 40), (100, 70)] {
        let limited = |offsets: &[i64]| {
            let mut request = FetchRequest { max_bytes, min_bytes: 100, ..fetch(offsets) };
            for partition in &mut request.topics[0].partitions {
                partition.partition_max_bytes = partition_max_bytes;
            }
            request
        };
        let first = client.call(&node, 11, &FetchRequest { session_epoch: 0, ..limited(&[0, 0]) });
        assert_eq!(found(&first), [0]);
        let next = FetchRequest { session_id: first.session_id, session_epoch: 1, ..limited(&[1]) };
        // As in Kafka, only incremental responses change the order.
        assert_eq!(found(&client.call(&node, 11, &next)), [0]);
        let next = FetchRequest { session_id: first.session_id, session_epoch: 2, ..limited(&[2]) };
        assert_eq!(found(&client.call(&node, 11, &next)), [1]);
    }
}

#[test]
fn a_session_with_an_unknown_topic_sleeps_and_later_watches_that_topic() {
    let node = Node::start(&formatted()).unwrap();
    let (mut consumer, mut admin) = (node.connect(), node.connect());
    let mut other = create();
    other.topics[0].name = "other".into();
    admin.call(&node, 7, &other);
    let mut request = FetchRequest { min_bytes: 1, session_epoch: 0, ..fetch(&[0]) };
    request.topics.push(FetchTopic { topic: "other".into(), ..request.topics[0].clone() });
    consumer.ask(&node, 11, &request);
    assert!(consumer.answer::<FetchRequest>(11).is_none());
    node.pass(1000);
    consumer.settle(&node);
    let first = consumer.answer::<FetchRequest>(11).unwrap();
    assert_eq!(first.responses[0].partitions[0].error_code, 3);

    admin.call(&node, 7, &create());
    let next = FetchRequest {
        session_id: first.session_id,
        session_epoch: 1,
        topics: Vec::new(),
        ..request
    };
    consumer.ask(&node, 11, &next);
    assert!(consumer.answer::<FetchRequest>(11).is_none());
    admin.call(&node, 9, &produce());
    consumer.settle(&node);
    assert_eq!(found(&consumer.answer::<FetchRequest>(11).unwrap()), [0]);
}

#[test]
fn a_fetch_before_version_6_gets_a_retriable_error_for_a_failed_disk() {
    use ottla_protocol::ErrorCode::{KafkaStorageError, NotLeaderOrFollower};
    let node = Node::start(&formatted()).unwrap();
    let mut client = node.connect();
    let id = client.call(&node, 7, &create()).topics[0].topic_id;
    node.broker.partitions.get(id, 0).unwrap().directory().take_offline("injected");
    for (version, want) in [(6, KafkaStorageError), (5, NotLeaderOrFollower)] {
        let response = client.call(&node, version, &fetch(&[0]));
        assert_eq!(response.responses[0].partitions[0].error_code, want.code(), "v{version}");
    }
}

#[test]
fn an_idle_session_reads_no_partition() {
    let node = Node::start(&formatted()).unwrap();
    let mut consumer = SessionConsumer::start(&node);
    for _ in 0..5 {
        consumer.ask(&node, None);
        node.pass(1000);
        assert_eq!(consumer.answer(&node), Some(vec![]));
    }
    assert!(node.broker.partitions.all().iter().all(|p| p.requests.fetch.get() == 1));
}

#[test]
fn an_idle_session_learns_of_a_failed_directory_at_once() {
    for is_parked in [true, false] {
        let node = Node::start(&formatted()).unwrap();
        let mut consumer = SessionConsumer::start(&node);
        let fail = || node.broker.directories()[0].take_offline("injected");
        if is_parked {
            consumer.ask(&node, None);
            fail();
            node.broker.tick_data();
            consumer.client.settle(&node);
        } else {
            fail();
            consumer.ask(&node, None);
        }
        let response = consumer.client.answer::<FetchRequest>(11).unwrap();
        let errors: Vec<_> =
            response.responses[0].partitions.iter().map(|p| p.error_code).collect();
        assert_eq!(errors, [ErrorCode::KafkaStorageError.code(); PARTITIONS as usize]);
    }
}

#[test]
fn a_request_on_another_connection_supersedes_a_sessions_parked_one() {
    let node = Node::start(&formatted()).unwrap();
    let mut consumer = SessionConsumer::start(&node);
    consumer.ask(&node, None);
    let mut old = std::mem::replace(&mut consumer.client, node.connect());
    consumer.ask(&node, None);
    produce_to(&node, 3);
    old.settle(&node);
    let error = old.answer::<FetchRequest>(11).unwrap().error_code;
    assert_eq!(error, ErrorCode::InvalidFetchSessionEpoch.code());
    assert_eq!(consumer.answer(&node), Some(vec![3]));
}

#[test]
fn a_connection_pins_no_deleted_replica_and_finds_the_recreated_topic() {
    let node = Node::start(&formatted()).unwrap();
    let (mut client, mut admin) = (node.connect(), node.connect());
    for _ in 0..2 {
        let id = admin.call(&node, 7, &create()).topics[0].topic_id;
        let appended = client.call(&node, 9, &produce());
        assert_eq!(appended.responses[0].partition_responses[0].base_offset, 0);
        let request = FetchRequest { min_bytes: 1, session_epoch: 0, ..fetch(&[0]) };
        assert_eq!(found(&client.call(&node, 11, &request)), [0]);
        let replica = std::sync::Arc::downgrade(&node.broker.partitions.get(id, 0).unwrap());
        admin.call(&node, 5, &delete());
        assert!(replica.upgrade().is_none());
    }
}

#[test]
fn a_session_watches_a_topic_that_is_recreated_under_its_parked_request() {
    let node = Node::start(&formatted()).unwrap();
    let mut consumer = SessionConsumer::start(&node);
    let _held_by_a_job = node.broker.partitions.all();
    consumer.ask(&node, Some((0, 0)));
    node.connect().call(&node, 5, &delete());
    node.connect().call(&node, 7, &create());
    assert_eq!(consumer.answer(&node), Some(vec![]));
    consumer.ask(&node, None);
    produce_to(&node, 0);
    assert_eq!(consumer.answer(&node), Some(vec![0]));
}

#[test]
fn a_fetch_that_waits_for_min_bytes_reads_only_the_partition_that_changed() {
    // A batch has 70 bytes, and the log caches the positions of 16.
    const UNREAD: i32 = 20;
    let min_bytes = 70 * PARTITIONS * (UNREAD + 1);
    for session_epoch in [-1, 0] {
        let disk = formatted();
        let node = Node::start(&disk).unwrap();
        let mut consumer = node.connect();
        consumer.call(&node, 7, &create());
        (0..UNREAD).for_each(|_| drop(consumer.call(&node, 9, &produce())));
        let all = fetch(&[0; PARTITIONS as usize]);
        consumer.ask(&node, 11, &FetchRequest { min_bytes, session_epoch, ..all });
        for index in 1..PARTITIONS as usize {
            let before = disk.count(OpKind::Read);
            produce_to(&node, index);
            consumer.settle(&node);
            assert!(consumer.answer::<FetchRequest>(11).is_none(), "partition {index}");
            let reads = disk.count(OpKind::Read) - before;
            assert!(reads <= 2, "{reads} reads for partition {index} at epoch {session_epoch}");
        }
        produce_to(&node, 0);
        consumer.settle(&node);
        let response = consumer.answer::<FetchRequest>(11).unwrap();
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        let bytes: usize = partitions.map(|data| data.records.as_ref().unwrap().len()).sum();
        assert_eq!(bytes, min_bytes as usize, "session epoch {session_epoch}");
    }
}

#[test]
fn a_fetch_that_waits_for_min_bytes_returns_all_records_at_its_deadline_or_after_an_error() {
    for (session_epoch, deletes) in [(-1, false), (0, false), (-1, true), (0, true)] {
        let node = Node::start(&formatted()).unwrap();
        let mut consumer = node.connect();
        let id = consumer.call(&node, 7, &create()).topics[0].topic_id;
        consumer.call(&node, 9, &produce());
        consumer.ask(&node, 11, &FetchRequest { session_epoch, ..fetch(&[0, 0, 0]) });
        produce_to(&node, 1);
        consumer.settle(&node);
        if deletes {
            let partition = node.broker.partitions.get(id, 2).unwrap();
            partition.update_log(|log, _| Ok(log.increase_log_start_offset(Offset(1)))).unwrap();
        } else {
            node.pass(1000);
        }
        consumer.settle(&node);
        let response = consumer.answer::<FetchRequest>(11).unwrap();
        let want = if deletes { (vec![0, 1], 1) } else { (vec![0, 1, 2], 0) };
        let got = (found(&response), response.responses[0].partitions[2].error_code);
        assert_eq!(got, want, "session epoch {session_epoch}");
    }
}

#[test]
fn retention_wakes_a_session_only_if_it_moves_an_offset() {
    let node = Node::start(&formatted()).unwrap();
    let mut consumer = SessionConsumer::start(&node);
    produce_to(&node, 0);
    consumer.ask(&node, Some((0, 1)));
    let partition = node.broker.partitions.all().remove(0);
    for (log_start, wakes) in [(0, false), (1, true)] {
        partition
            .update_log(|log, _| Ok(log.increase_log_start_offset(Offset(log_start))))
            .unwrap();
        assert_eq!(consumer.client.flag.take(), wakes, "log start offset {log_start}");
    }
}
