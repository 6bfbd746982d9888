//! The cleaner beside retention, and logs that other releases wrote.

use ottla_testkit::{Errno, Fault, MemDisk, OpKind, raw};

use bytes::Bytes;
use ottla_broker::Env;
use ottla_protocol::Records;
use ottla_protocol::ids::{ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use ottla_protocol::messages::produce_response::PartitionProduceResponse;
use ottla_protocol::messages::{FetchRequest, FindCoordinatorRequest, OffsetFetchRequest};
use ottla_protocol::records::{BatchBuilder, BatchOptions, TimestampType, batches};
use ottla_storage::{Disk, TxnEnd, TxnMarker};

use crate::dynamic_config::{BROKER, set};
use crate::fetch::{create, fetch, produce};
use ottla_test_node::node::{Node, formatted};

const SEGMENT: &str = "/data/t-0/00000000000000000000.log";
const COMPACTED: [(&str, &str); 4] = [
    ("log.cleanup.policy", "compact,delete"),
    ("log.segment.bytes", "1048576"),
    ("log.cleaner.backoff.ms", "100"),
    ("log.flush.interval.messages", "1"),
];

fn start(settings: &[(&str, &str)]) -> (MemDisk, Node) {
    let disk = formatted();
    let node = Node::start_with(&disk, settings).unwrap();
    let mut request = create();
    request.topics[0].num_partitions = 2;
    assert_eq!(node.connect().call(&node, 7, &request).topics[0].error_code, 0);
    (disk, node)
}

/// Updates the only key of a partition with a value of `bytes`.
fn write(node: &Node, index: i32, bytes: usize) -> PartitionProduceResponse {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(node.world.now().wall, Some(b"k"), Some(&vec![1; bytes])).unwrap();
    let mut request = produce();
    let partitions = &mut request.topic_data[0].partition_data;
    partitions.retain(|partition| partition.index == index);
    partitions[0].records = Some(Records::from(Bytes::from(batch.build().unwrap())));
    node.connect().call(node, 9, &request).responses.remove(0).partition_responses.remove(0)
}

fn fill(node: &Node, index: i32, megabytes: usize) {
    (0..megabytes * 10).for_each(|_| assert_eq!(write(node, index, 100_000).error_code, 0));
}

fn megabytes(node: &Node, index: i32) -> u64 {
    let all = node.broker.partitions.all();
    let partition = all.iter().find(|partition| partition.name.index.0 == index).unwrap();
    partition.with_replica(|log, _| log.size_bytes() / 1_000_000).unwrap()
}

fn read(node: &Node) -> Vec<u8> {
    let response = node.connect().call(node, 11, &FetchRequest { min_bytes: 1, ..fetch(&[0]) });
    response.responses[0].partitions[0].records.as_ref().unwrap().as_bytes().unwrap().to_vec()
}

fn pass(node: &Node, seconds: usize) {
    (0..seconds * 10).for_each(|_| node.pass(100));
}

#[test]
fn a_throttled_compaction_notices_a_new_limit() {
    let key = "log.cleaner.io.max.bytes.per.second";
    let (_disk, node) = start(&COMPACTED);
    set(&node, (BROKER, "1"), (key, Some("1")));
    fill(&node, 0, 3);
    pass(&node, 120);
    assert_eq!(megabytes(&node, 0), 3);
    set(&node, (BROKER, "1"), (key, None));
    pass(&node, 3);
    assert_eq!(megabytes(&node, 0), 1);
}

#[test]
fn retention_does_not_abort_a_compaction() {
    let slow = [
        ("log.cleaner.io.max.bytes.per.second", "6000000"),
        ("log.retention.bytes", "12000000"),
        ("log.retention.check.interval.ms", "500"),
        ("log.initial.task.delay.ms", "0"),
    ];
    let (_disk, node) = start(&[COMPACTED, slow].concat());
    fill(&node, 0, 13);
    fill(&node, 1, 4);
    for _ in 0..20 {
        fill(&node, 0, 1);
        pass(&node, 1);
    }
    assert!(megabytes(&node, 0) < 8, "{} MB", megabytes(&node, 0));
    assert_eq!(megabytes(&node, 1), 1);
}

#[test]
fn a_log_that_fails_to_compact_is_reported_and_does_not_starve_others() {
    let (disk, node) = start(&COMPACTED);
    fill(&node, 0, 3);
    fill(&node, 1, 3);
    disk.fail(
        Fault::on(OpKind::Write).path("/data/t-0/*.cleaned").times(u64::MAX).error(Errno::NoSpace),
    );
    pass(&node, 2);
    assert_eq!((megabytes(&node, 0), megabytes(&node, 1)), (3, 1));
    let is_reported = || node.broker.health_issues().iter().any(|issue| issue.subject == "t-0");
    assert!(is_reported());
    disk.clear_faults();
    pass(&node, 2);
    assert_eq!((megabytes(&node, 0), is_reported()), (1, false));
}

#[test]
fn unreadable_empty_batches_are_corrected_at_once_and_then_repaired_on_disk() {
    for (policy, is_first_upgrade) in [("compact", true), ("delete", true), ("compact", false)] {
        let settings = [("log.cleanup.policy", policy), ("log.cleaner.enable", "false")];
        let (disk, node) = start(&settings);
        write(&node, 0, 10);
        pass(&node, 40);
        let (first, disk) = (read(&node), disk.crash_keep_all());
        if is_first_upgrade {
            let _ = disk.remove_file("/data/ottla-repair-checkpoint".as_ref());
        }
        let with_codec = |codec| [first.clone(), raw::empty_batch(1, codec)].concat();
        disk.put(SEGMENT, &with_codec(1));

        let node = Node::start_with(&disk, &settings).unwrap();
        assert_eq!(read(&node), with_codec(0), "{policy}");
        pass(&node, 45);
        assert_eq!(disk.crash_drop_all().get(SEGMENT).unwrap(), with_codec(0), "{policy}");
        assert_eq!(write(&node, 0, 10).base_offset, 2);
    }
}

#[test]
fn a_segment_that_is_restored_from_before_its_repair_is_repaired_again() {
    let settings = [("log.cleanup.policy", "compact"), ("log.cleaner.enable", "false")];
    let (mut disk, node) = start(&settings);
    write(&node, 0, 10);
    let first = read(&node);
    let with_codec = |codec| [first.clone(), raw::empty_batch(1, codec)].concat();
    node.broker.shut_down();
    for round in ["upgraded", "restored"] {
        disk = disk.crash_drop_all();
        disk.put(SEGMENT, &with_codec(1));
        let node = Node::start_with(&disk, &settings).unwrap();
        pass(&node, 75);
        assert_eq!(disk.get(SEGMENT).unwrap(), with_codec(0), "{round}");
        node.broker.shut_down();
    }
}

#[test]
fn a_coordinator_loads_messages_of_format_1() {
    let settings =
        [("offsets.topic.num.partitions", "1"), ("offsets.topic.replication.factor", "1")];
    let (disk, node) = start(&settings);
    node.connect().call(
        &node,
        1,
        &FindCoordinatorRequest { key: "g".into(), ..Default::default() },
    );
    pass(&node, 1);
    let (disk, now) = (disk.crash_keep_all(), node.world.now().wall.0);
    let (offset, expiry) = (42_i64.to_be_bytes(), (now + 86_400_000).to_be_bytes());
    let value = [&[0, 1][..], &offset, &[0, 0], &now.to_be_bytes(), &expiry].concat();
    let commit = raw::legacy_message(1, 0, b"\0\x01\0\x01g\0\x01t\0\0\0\0", &value);
    disk.put(SEGMENT.replace("t-0", "__consumer_offsets-0"), &commit);

    let node = Node::start_with(&disk, &settings).unwrap();
    let topic = OffsetFetchRequestTopic {
        name: "t".into(),
        partition_indexes: vec![0],
        ..Default::default()
    };
    let request = OffsetFetchRequest {
        group_id: "g".into(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    let response = node.connect().call(&node, 5, &request);
    assert_eq!(response.error_code, 0);
    assert_eq!(response.topics[0].partitions[0].committed_offset, 42);
}

#[test]
fn a_marker_has_the_timestamp_type_of_its_topic() {
    let (_disk, node) =
        start(&[("log.message.timestamp.type", "LogAppendTime"), crate::durability::UNSYNCED]);
    let marker = TxnMarker {
        producer_id: ProducerId(1),
        epoch: ProducerEpoch(0),
        end: TxnEnd::Commit,
        coordinator_epoch: 0,
        timestamp: Timestamp(5),
    };
    for partition in node.broker.partitions.all() {
        partition.append_marker(&marker, false, node.world.now()).unwrap();
    }
    let header = *batches(&read(&node)).next().unwrap().unwrap().header();
    let expected = (TimestampType::LogAppendTime, node.world.now().wall);
    assert_eq!((header.timestamp_type(), header.max_timestamp), expected);
}

#[test]
fn a_batch_larger_than_a_segment_is_rejected_without_a_log_start_offset() {
    let (_disk, node) = start(&[COMPACTED[1], ("message.max.bytes", "2000000")]);
    let response = write(&node, 0, 1_100_000);
    assert_eq!((response.error_code, response.log_start_offset), (18, -1));
}

#[test]
fn a_restart_does_not_scan_unchanged_logs_again() {
    let settings = [("log.cleanup.policy", "compact"), ("ottla.log.scrub.bytes.per.second", "0")];
    let (disk, node) = start(&settings);
    write(&node, 0, 10);
    node.broker.shut_down();
    let disk = disk.crash_drop_all();
    let node = Node::start_with(&disk, &settings).unwrap();
    disk.record_ops();
    pass(&node, 45);
    assert!(!disk.take_ops().iter().any(|op| op.kind == OpKind::Read && op.path == SEGMENT));
}

#[test]
fn the_cleaners_metrics_describe_its_backlog_and_its_failures() {
    let (disk, node) = start(&COMPACTED);
    fill(&node, 0, 3);
    fill(&node, 1, 3);
    let mut bytes = disk.get(SEGMENT).unwrap();
    bytes[1000] ^= 1;
    disk.put(SEGMENT, &bytes);
    pass(&node, 2);
    let status = node.broker.cleaner_status();
    let uncleanable = status.uncleanable[std::path::Path::new("/data")];
    assert_eq!((uncleanable.count, uncleanable.bytes / 1_000_000), (1, 2));
    assert_eq!(((status.recopy_ratio * 100.0).round(), status.max_dirty_ratio), (5.0, 0.0));
    assert!(status.since_last_run.as_millis() <= 100 && status.max_buffer_utilization > 0.0);
    let issues = node.broker.health_issues();
    let issue = issues.iter().find(|issue| issue.cause.name() == "uncleanable-log").unwrap();
    assert!(issue.message.contains(SEGMENT) && !issue.is_critical(), "{issue:?}");
}

#[test]
fn records_that_replace_those_lost_in_recovery_are_compacted() {
    let (disk, node) = start(&COMPACTED);
    write(&node, 0, 10);
    let disk = disk.crash_keep_all();
    disk.put("/data/cleaner-offset-checkpoint", b"0\n1\nt 0 25\n");
    let node = Node::start_with(&disk, &COMPACTED).unwrap();
    fill(&node, 0, 3);
    let restarted = Node::start_with(&disk.crash_drop_all(), &COMPACTED).unwrap();
    for node in [node, restarted] {
        pass(&node, 2);
        assert_eq!(megabytes(&node, 0), 1);
    }
}

#[test]
fn a_compaction_waits_for_the_checkpoint_of_the_recovery_point() {
    let (disk, node) = start(&COMPACTED);
    disk.fail(Fault::on(OpKind::Write).path("/data/recovery-point*").error(Errno::NoSpace));
    fill(&node, 0, 3);
    pass(&node, 3);
    assert_eq!(megabytes(&node, 0), 3);
    disk.clear_faults();
    pass(&node, 3);
    assert_eq!(megabytes(&node, 0), 1);
}
