//! Nothing that was kept by a topic's name is there for the next topic of that name, and who waits
//! for a deleted one is told.

use bytes::Bytes;
use ottla_protocol::ids::Timestamp;
use ottla_protocol::messages as m;
use ottla_protocol::records::{BatchBuilder, BatchOptions, batches};
use ottla_protocol::{ErrorCode, Records, Uuid};
use ottla_test_node::node::{Client, Node, formatted};
use ottla_testkit::{Errno, Fault, MemDisk, OpKind};

const TOPIC: &str = "orders";

fn node() -> (MemDisk, Node, Client) {
    let disk = formatted();
    let node = Node::start(&disk).unwrap();
    let client = node.connect();
    (disk, node, client)
}

/// Creates [`TOPIC`] and returns its id.
fn create(node: &Node, client: &mut Client, partitions: i32) -> Uuid {
    let topic = m::create_topics_request::CreatableTopic {
        name: TOPIC.into(),
        num_partitions: partitions,
        replication_factor: 1,
        ..Default::default()
    };
    let request =
        m::CreateTopicsRequest { topics: vec![topic], timeout_ms: 1000, ..Default::default() };
    let answer = client.call(node, 7, &request).topics.remove(0);
    assert_eq!(answer.error_code, 0, "{:?}", answer.error_message);
    answer.topic_id
}

fn delete(node: &Node, client: &mut Client) {
    let topic = m::delete_topics_request::DeleteTopicState {
        name: Some(TOPIC.into()),
        ..Default::default()
    };
    let request =
        m::DeleteTopicsRequest { topics: vec![topic], timeout_ms: 1000, ..Default::default() };
    assert_eq!(client.call(node, 6, &request).responses[0].error_code, 0);
}

/// Appends a record to partition 0; returns its offset.
fn produce(node: &Node, client: &mut Client) -> i64 {
    use m::produce_request::{PartitionProduceData, TopicProduceData};
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(Timestamp(1_700_000_000_000), Some(b"k"), Some(b"v")).unwrap();
    let data = PartitionProduceData {
        records: Some(Records::from(Bytes::from(batch.build().unwrap()))),
        ..Default::default()
    };
    let topic =
        TopicProduceData { name: TOPIC.into(), partition_data: vec![data], ..Default::default() };
    let request = m::ProduceRequest {
        acks: 1,
        timeout_ms: 1000,
        topic_data: vec![topic],
        ..Default::default()
    };
    let answer = client.call(node, 9, &request).responses.remove(0).partition_responses.remove(0);
    assert_eq!(answer.error_code, 0);
    answer.base_offset
}

/// First and next offset of partition 0.
fn offsets(node: &Node, client: &mut Client) -> (i64, i64) {
    use m::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
    let [first, next] = [-2, -1].map(|timestamp| {
        let partition = ListOffsetsPartition { timestamp, ..Default::default() };
        let topic = ListOffsetsTopic {
            name: TOPIC.into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request =
            m::ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
        let answer = client.call(node, 6, &request).topics.remove(0).partitions.remove(0);
        assert_eq!(answer.error_code, 0);
        answer.offset
    });
    (first, next)
}

/// Has the groups' topic made.
fn find_coordinator(node: &Node, client: &mut Client) {
    let request =
        m::FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    client.call(node, 4, &request);
    assert_eq!(client.call(node, 4, &request).coordinators[0].error_code, 0);
}

fn commit(node: &Node, client: &mut Client, (group, partitions): (&str, i32), offset: i64) {
    use m::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    let partition = |partition_index| OffsetCommitRequestPartition {
        partition_index,
        committed_offset: offset,
        ..Default::default()
    };
    let topic = OffsetCommitRequestTopic {
        name: TOPIC.into(),
        partitions: (0..partitions).map(partition).collect(),
        ..Default::default()
    };
    let request = m::OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    assert_eq!(client.call(node, 9, &request).topics[0].partitions[0].error_code, 0);
}

/// All offsets that a group is given.
fn committed(node: &Node, client: &mut Client, group: &str) -> Vec<i64> {
    let group = m::offset_fetch_request::OffsetFetchRequestGroup {
        group_id: group.into(),
        topics: None,
        ..Default::default()
    };
    let request = m::OffsetFetchRequest { groups: vec![group], ..Default::default() };
    let group = client.call(node, 9, &request).groups.remove(0);
    assert_eq!(group.error_code, 0);
    group.topics.iter().flat_map(|t| &t.partitions).map(|p| p.committed_offset).collect()
}

/// The sizes of the batches of tombstones in the groups' log, and how many tombstones there are.
fn tombstones(disk: &MemDisk) -> (Vec<usize>, usize) {
    let log = disk.get("/data/__consumer_offsets-0/00000000000000000000.log").unwrap();
    let (mut sizes, mut count) = (Vec::new(), 0);
    for batch in batches(&log).map_while(Result::ok) {
        let limits = ottla_protocol::records::WalkLimits { inflated_bytes_max: 1 << 20 };
        let records = ottla_protocol::records::records(&batch, &limits).unwrap();
        let deleted = records.filter(|record| record.as_ref().unwrap().value.is_none()).count();
        if deleted > 0 {
            sizes.push(batch.size());
            count += deleted;
        }
    }
    (sizes, count)
}

#[test]
fn a_group_is_not_given_offsets_of_an_earlier_topic_whatever_a_crash_cut_short() {
    let (disk, node, mut client) = node();
    create(&node, &mut client, 1);
    find_coordinator(&node, &mut client);
    commit(&node, &mut client, ("g", 1), 5);
    delete(&node, &mut client);
    assert!(committed(&node, &mut client, "g").is_empty());
    assert_eq!(tombstones(&disk).1, 0, "the crash comes first");
    drop(node);
    let disk = disk.crash_keep_all();
    let node = Node::start(&disk).unwrap();
    let mut client = node.connect();
    create(&node, &mut client, 1);
    assert!(committed(&node, &mut client, "g").is_empty());
    node.pass(1);
    assert_eq!(tombstones(&disk).1, 1);
    commit(&node, &mut client, ("g", 1), 2);
    assert_eq!(committed(&node, &mut client, "g"), [2]);
}

#[test]
fn tombstones_of_many_offsets_come_in_batches_that_the_topic_allows_and_after_a_full_disk() {
    let (disk, node, mut client) = node();
    create(&node, &mut client, 50);
    find_coordinator(&node, &mut client);
    use m::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let config = AlterableConfig {
        name: "max.message.bytes".into(),
        value: Some("1000".into()),
        ..Default::default()
    };
    let resource = AlterConfigsResource {
        resource_type: 2,
        resource_name: "__consumer_offsets".into(),
        configs: vec![config],
        ..Default::default()
    };
    let request =
        m::IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    assert_eq!(client.call(&node, 1, &request).responses[0].error_code, 0);
    for group in ["a", "b", "c"] {
        commit(&node, &mut client, (group, 50), 5);
    }
    let fault = Fault::on(OpKind::Write).path("*__consumer_offsets*").times(1);
    disk.fail(fault.error(Errno::NoSpace));
    delete(&node, &mut client);
    node.pass(1);
    assert_eq!(tombstones(&disk).1, 0, "there is no room");
    for _ in 0..100 {
        node.pass(100);
    }
    let (sizes, count) = tombstones(&disk);
    assert_eq!(count, 150);
    assert!(sizes.iter().all(|&size| size <= 1000), "{sizes:?}");
}

#[test]
fn a_new_log_has_neither_the_start_nor_the_end_that_checkpoints_say_of_an_earlier_one() {
    let (disk, node, mut client) = node();
    create(&node, &mut client, 1);
    for _ in 0..5 {
        produce(&node, &mut client);
    }
    use m::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
    let partition = DeleteRecordsPartition { partition_index: 0, offset: 4, ..Default::default() };
    let topic = DeleteRecordsTopic {
        name: TOPIC.into(),
        partitions: vec![partition],
        ..Default::default()
    };
    let request =
        m::DeleteRecordsRequest { topics: vec![topic], timeout_ms: 1000, ..Default::default() };
    assert_eq!(client.call(&node, 2, &request).topics[0].partitions[0].low_watermark, 4);
    // Longer than between two checkpoints.
    node.pass(120_000);
    delete(&node, &mut client);
    create(&node, &mut client, 1);
    for _ in 0..2 {
        produce(&node, &mut client);
    }
    drop(node);
    let node = Node::start(&disk.crash_keep_all()).unwrap();
    let mut client = node.connect();
    assert_eq!(offsets(&node, &mut client), (0, 2));
}

/// Fetches from offset 0 of partition 0, by name or by id.
fn fetch(id: Uuid, max_wait_ms: i32, (session_id, session_epoch): (i32, i32)) -> m::FetchRequest {
    use m::fetch_request::{FetchPartition, FetchTopic};
    let partition = FetchPartition { partition_max_bytes: 1000, ..Default::default() };
    let topic = FetchTopic {
        topic: if id.is_zero() { TOPIC.into() } else { Default::default() },
        topic_id: id,
        partitions: vec![partition],
        ..Default::default()
    };
    m::FetchRequest {
        replica_id: -1,
        max_wait_ms,
        min_bytes: 1,
        max_bytes: 1000,
        session_id,
        session_epoch,
        topics: if session_epoch > 0 { Vec::new() } else { vec![topic] },
        ..Default::default()
    }
}

fn error(response: &m::FetchResponse) -> ErrorCode {
    ErrorCode::from_code(response.responses[0].partitions[0].error_code).unwrap()
}

#[test]
fn who_waits_for_records_of_a_deleted_topic_is_told_at_once_and_a_session_knows_its_successor() {
    let (_disk, node, mut client) = node();
    let id = create(&node, &mut client, 1);
    let (mut by_name, mut by_id, mut session) = (node.connect(), node.connect(), node.connect());
    let session_id = session.call(&node, 13, &fetch(id, 0, (0, 0))).session_id;
    by_name.ask(&node, 12, &fetch(Uuid::ZERO, 60_000, (0, -1)));
    by_id.ask(&node, 13, &fetch(id, 60_000, (0, -1)));
    session.ask(&node, 13, &fetch(id, 60_000, (session_id, 1)));
    delete(&node, &mut client);
    for (waits, version) in [(&mut by_name, 12), (&mut by_id, 13), (&mut session, 13)] {
        waits.settle(&node);
        let answer = waits.answer::<m::FetchRequest>(version).expect("it waits on");
        assert_eq!(error(&answer), ErrorCode::UnknownTopicOrPartition);
    }
    let mut next = |epoch| error(&session.call(&node, 13, &fetch(id, 0, (session_id, epoch))));
    assert_eq!(next(2), ErrorCode::UnknownTopicOrPartition);
    create(&node, &mut client, 1);
    assert_eq!(next(3), ErrorCode::InconsistentTopicId);
    let anew = client.call(&node, 13, &fetch(id, 0, (0, -1)));
    assert_eq!(error(&anew), ErrorCode::UnknownTopicId);
}
