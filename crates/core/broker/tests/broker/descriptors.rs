//! Running out of file descriptors is never a disk failure, whichever operation meets it.

use std::path::Path;

use ottla_protocol::Records;
use ottla_protocol::messages as m;
use ottla_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::messages::delete_topics_request::DeleteTopicState;
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_storage::dirs::{LogKind, list_logs};
use ottla_test_node::node::{DIR, Node, formatted_with};
use ottla_testkit::{Errno, Fault, MemDisk, OpKind};

const MORE: &str = "/more";
const SETTINGS: [(&str, &str); 1] = [("log.dirs", "/data,/more")];
const COMPACTED: [(&str, &str); 3] =
    [("cleanup.policy", "compact"), ("segment.ms", "1000"), ("min.cleanable.dirty.ratio", "0")];
const EXPIRING: [(&str, &str); 2] = [("retention.ms", "1000"), ("segment.ms", "1000")];

fn create(node: &Node, name: &str, configs: &[(&str, &str)]) {
    let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
        name: (*name).into(),
        value: Some((*value).into()),
        ..Default::default()
    };
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: 1,
        configs: configs.iter().map(config).collect(),
        ..Default::default()
    };
    let request = m::CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    node.connect().ask(node, 7, &request);
}

fn delete(node: &Node, name: &str) {
    let topics = vec![DeleteTopicState { name: Some(name.into()), ..Default::default() }];
    let request = m::DeleteTopicsRequest { topics, timeout_ms: 1000, ..Default::default() };
    node.connect().ask(node, 6, &request);
}

fn move_to(node: &Node, name: &str, path: &str) {
    let topic =
        AlterReplicaLogDirTopic { name: name.into(), partitions: vec![0], ..Default::default() };
    let dir = AlterReplicaLogDir { path: path.into(), topics: vec![topic], ..Default::default() };
    let request = m::AlterReplicaLogDirsRequest { dirs: vec![dir], ..Default::default() };
    node.connect().ask(node, 2, &request);
}

/// Produces one record, always with the same key. Returns its offset if it was acknowledged.
fn produce(node: &Node, name: &str) -> Option<i64> {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(node.broker.env().now().wall, Some(b"key"), Some(&[7; 1000])).unwrap();
    let records = Some(Records::Bytes(batch.build().unwrap().into()));
    let partition_data = vec![PartitionProduceData { records, ..Default::default() }];
    let topic_data =
        vec![TopicProduceData { name: name.into(), partition_data, ..Default::default() }];
    let request = m::ProduceRequest { acks: 1, timeout_ms: 1000, topic_data, ..Default::default() };
    let mut client = node.connect();
    client.ask(node, 9, &request);
    let response = client.answer::<m::ProduceRequest>(9)?;
    let result = &response.responses[0].partition_responses[0];
    (result.error_code == 0).then_some(result.base_offset)
}

fn log_bytes(node: &Node, name: &str) -> u64 {
    let partition = node.broker.partitions.get(node.broker.image().topic(name).unwrap().id, 0);
    partition.unwrap().with_log(None, |log, _| log.size_bytes()).unwrap()
}

/// A cleanly stopped node with topics to compact, expire, move and delete.
fn prepared() -> MemDisk {
    let disk = formatted_with(&[DIR, MORE]);
    let node = Node::start_with(&disk, &SETTINGS).unwrap();
    create(&node, "compacted", &COMPACTED);
    create(&node, "expiring", &EXPIRING);
    create(&node, "moved", &[]);
    create(&node, "deleted", &[]);
    for name in ["compacted", "expiring", "moved", "deleted"] {
        produce(&node, name).unwrap();
    }
    node.broker.shut_down();
    disk.crash_keep_all()
}

/// Rolls, compacts, expires, moves, creates and deletes logs. Returns the last offset acknowledged in `moved`.
fn work(node: &Node) -> i64 {
    let mut acknowledged = 0;
    for path in [MORE, DIR] {
        node.pass(16_000);
        produce(node, "compacted");
        produce(node, "expiring");
        move_to(node, "moved", path);
        node.pass(100);
        acknowledged = produce(node, "moved").unwrap_or(acknowledged);
    }
    delete(node, "deleted");
    create(node, "deleted", &[]);
    for _ in 0..2 {
        node.pass(300_000);
    }
    acknowledged
}

fn assert_healthy(node: &Node, case: &str) {
    assert_eq!(node.world.gave_up(), None, "{case}");
    for directory in node.broker.directories() {
        assert_eq!(directory.offline(), None, "{case}");
    }
}

/// Starts, works and restarts with a fault. Returns whether the fault was reached.
fn run(disk: &MemDisk, fault: Fault, case: &str) -> bool {
    disk.record_ops();
    disk.fail(fault.error(Errno::TooManyOpenFiles));
    let node = Node::start_with(disk, &SETTINGS).unwrap_or_else(|error| {
        assert!(error.to_string().contains("(os error 24)"), "{case}: {error}");
        disk.clear_faults();
        Node::start_with(disk, &SETTINGS).unwrap()
    });
    let acknowledged = work(&node);
    assert_healthy(&node, case);
    let is_reached = disk.take_ops().iter().any(|op| !op.ok);
    disk.clear_faults();
    for _ in 0..4 {
        node.pass(60_000);
        for name in ["compacted", "expiring"] {
            assert!(produce(&node, name).is_some(), "{case}: {name} accepts records again");
        }
    }
    node.pass(60_000);
    assert!(log_bytes(&node, "compacted") < 3000, "{case}: compaction resumes");
    for path in [DIR, MORE] {
        let logs = list_logs(disk, Path::new(path)).unwrap().logs;
        assert!(logs.iter().all(|log| log.kind != LogKind::Delete), "{case}: removal resumes");
    }
    assert_healthy(&node, case);
    let node = Node::start_with(&disk.crash_keep_all(), &SETTINGS).unwrap();
    assert_healthy(&node, case);
    assert!(produce(&node, "moved").unwrap() > acknowledged, "{case}: no record is lost");
    is_reached
}

/// Lets each operation of a kind fail in turn: once, and from then on.
fn sweep(kind: OpKind) {
    let base = prepared();
    for times in [1, u64::MAX] {
        let is_reached = |after: &u64| {
            let case = format!("{kind:?} fails {times} times after {after}");
            run(&base.crash_keep_all(), Fault::on(kind).after(*after).times(times), &case)
        };
        assert!((0..).take_while(is_reached).count() > 0, "{kind:?} is never used");
    }
}

#[test]
fn opening_a_file_may_find_no_descriptor() {
    sweep(OpKind::Open);
}

#[test]
fn creating_a_file_may_find_no_descriptor() {
    sweep(OpKind::Create);
}

#[test]
fn syncing_a_directory_may_find_no_descriptor() {
    sweep(OpKind::SyncDir);
}

#[test]
fn listing_removing_or_locking_a_directory_may_find_no_descriptor() {
    [OpKind::List, OpKind::RemoveDir, OpKind::Lock].into_iter().for_each(sweep);
}
