//! What the node says about itself when it cannot do what clients wait for, and when that is over.

use bytes::Bytes;
use ottla_broker::observability::health::NodeCause;
use ottla_protocol::ids::Timestamp;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::{
    ConsumerGroupHeartbeatRequest, CreateTopicsRequest, FindCoordinatorRequest, ProduceRequest,
};
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_protocol::{ErrorCode, Records};
use ottla_testkit::{Errno, Fault, OpKind};

use ottla_test_node::node::{Client, Node, formatted};

/// Code and sentence of the answer to one record.
fn produce(node: &Node, client: &mut Client) -> (i16, String) {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(Timestamp(1_700_000_000_000), Some(b"k"), Some(b"v")).unwrap();
    let records = Some(Records::from(Bytes::from(batch.build().unwrap())));
    let data = PartitionProduceData { index: 0, records, ..PartitionProduceData::default() };
    let topic = TopicProduceData {
        name: "t".into(),
        partition_data: vec![data],
        ..TopicProduceData::default()
    };
    let topic_data = vec![topic];
    let request = ProduceRequest { acks: 1, timeout_ms: 1000, topic_data, ..Default::default() };
    let answer = client.call(node, 9, &request).responses[0].partition_responses[0].clone();
    (answer.error_code, answer.error_message.as_deref().unwrap_or_default().to_owned())
}

/// NodeCause, subject and number of cases of all troubles.
fn troubles(node: &Node) -> Vec<(NodeCause, String, u64)> {
    let all = node.broker.health_issues().into_iter();
    all.map(|trouble| (trouble.cause, trouble.subject, trouble.count)).collect()
}

#[test]
fn a_full_disk_is_a_trouble_until_there_is_room_again() {
    let disk = formatted();
    let settings = [
        ("offsets.topic.replication.factor", "1"),
        ("transaction.state.log.replication.factor", "1"),
    ];
    let node = Node::start_with(&disk, &settings).unwrap();
    let mut client = node.connect();
    let topic = CreatableTopic {
        name: "t".into(),
        num_partitions: 1,
        replication_factor: 1,
        ..CreatableTopic::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
    client.call(&node, 7, &request);
    assert_eq!(troubles(&node), []);
    disk.fail(Fault::on(OpKind::Write).path("*/t-0/*.log").error(Errno::NoSpace));
    for _ in 0..3 {
        let (code, sentence) = produce(&node, &mut client);
        assert_eq!(code, ErrorCode::KafkaStorageError.code());
        assert!(!sentence.is_empty(), "the client is told why");
    }
    let full = (NodeCause::DiskFull, "/data".to_owned(), 3);
    assert_eq!(troubles(&node), std::slice::from_ref(&full));
    disk.clear_faults();
    node.pass(5_000);
    assert_eq!(troubles(&node), [full], "it may be full again with the next record");
    assert_eq!(produce(&node, &mut client).0, 0);
    node.pass(15_000);
    assert_eq!(troubles(&node), []);
}

#[test]
fn groups_that_no_broker_can_coordinate_are_told_why() {
    let settings = [
        ("offsets.topic.replication.factor", "3"),
        ("transaction.state.log.replication.factor", "1"),
    ];
    let node = Node::start_with(&formatted(), &settings).unwrap();
    let mut client = node.connect();
    let topic = || "__consumer_offsets".to_owned();
    assert_eq!(troubles(&node), [(NodeCause::CoordinatorTopic, topic(), 0)], "before anybody asks");
    assert!(!node.broker.health_issues()[0].is_critical());
    let request =
        FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    let answer = client.call(&node, 4, &request).coordinators.remove(0);
    assert_eq!(answer.error_code, ErrorCode::CoordinatorNotAvailable.code());
    let reason = answer.error_message.unwrap();
    assert!(reason.contains("offsets.topic.replication.factor is 3"), "{reason}");
    assert_eq!(troubles(&node), [(NodeCause::CoordinatorTopic, topic(), 1)]);
    assert!(node.broker.health_issues()[0].is_critical());
}

#[test]
fn a_consumer_of_the_newer_protocol_is_told_to_use_the_classic_one() {
    let settings = [
        ("offsets.topic.replication.factor", "1"),
        ("transaction.state.log.replication.factor", "1"),
        ("group.coordinator.rebalance.protocols", "classic"),
    ];
    let node = Node::start_with(&formatted(), &settings).unwrap();
    let request = ConsumerGroupHeartbeatRequest { group_id: "g".into(), ..Default::default() };
    let answer = node.connect().call(&node, 1, &request);
    assert_eq!(answer.error_code, ErrorCode::UnsupportedVersion.code());
    assert!(answer.error_message.unwrap().contains("group.protocol=classic"));
    assert_eq!(troubles(&node), [(NodeCause::GroupProtocol, "g".to_owned(), 1)]);
    node.pass(11 * 60_000);
    assert_eq!(troubles(&node), [], "it did not come again");
}
