//! Bad sectors in the segments of a single node. The network layer often meets them only after the handler has returned.

use bytes::Bytes;
use ottla_broker::Part;
use ottla_protocol::frame::encode_request;
use ottla_protocol::ids::{Monotonic, Now, Offset, Timestamp};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::{FetchRequest, ProduceRequest};
use ottla_protocol::records::{BatchBuilder, BatchOptions, batches};
use ottla_protocol::{ErrorCode, Records};
use ottla_storage::LogSlice;
use ottla_test_node::node::{Node, formatted};
use ottla_testkit::{Errno, Fault, MemDisk, OpKind};

use crate::fetch::{create, fetch, produce};

const SEGMENT: &str = "/data/t-0/00000000000000000000.log";
const TIME_INDEX: &str = "/data/t-0/00000000000000000000.timeindex";
const BATCHES: i64 = 10;
const BATCH_BYTES: u64 = 40_000;
/// A position in the middle of the batch at offset 3.
const BAD_SECTOR: u64 = 3 * BATCH_BYTES + BATCH_BYTES / 2;

fn large_batch() -> ProduceRequest {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(Timestamp(1_700_000_000_000), None, Some(&[7; BATCH_BYTES as usize])).unwrap();
    let mut request = produce();
    request.topic_data[0].partition_data[0].records =
        Some(Records::from(Bytes::from(batch.build().unwrap())));
    request
}

/// Returns a node whose partition 0 has large batches, and whose other partitions have small ones.
fn restarted() -> (MemDisk, Node) {
    let disk = formatted();
    let node = Node::start(&disk).unwrap();
    node.connect().call(&node, 7, &create());
    (0..BATCHES).for_each(|_| drop(node.connect().call(&node, 9, &large_batch())));
    node.broker.shut_down();
    // A restart empties the cache of recently appended bytes.
    let disk = disk.crash_keep_all();
    let node = Node::start(&disk).unwrap();
    (disk, node)
}

/// Returns the records of partition 0 in a Fetch response that the node has not sent yet.
fn unsent_slice(node: &Node) -> LogSlice {
    let mut client = node.connect();
    client.ask(node, 11, &FetchRequest { min_bytes: 1, ..fetch(&[0]) });
    let parts = client.connection.take_response().unwrap().parts;
    let slice = parts.into_iter().find_map(|part| match part {
        Part::Slice(slice) => Some(slice),
        Part::Bytes(_) => None,
    });
    slice.unwrap()
}

/// Breaks a sector between the verification of a response and its sending.
fn break_while_sending(disk: &MemDisk, node: &Node) {
    let slice = unsent_slice(node);
    disk.break_sector(SEGMENT, BAD_SECTOR);
    slice.read().unwrap_err();
}

/// Returns the error code and the number of whole batches of each partition.
fn fetched(node: &Node, request: FetchRequest) -> Vec<(ErrorCode, usize)> {
    let mut client = node.connect();
    client.ask(node, 11, &FetchRequest { min_bytes: 1, ..request });
    node.pass(1000);
    client.settle(node);
    let result = |data: &PartitionData| {
        let records =
            data.records.as_ref().and_then(Records::as_bytes).cloned().unwrap_or_default();
        (ErrorCode::from_code(data.error_code).unwrap(), batches(&records).flatten().count())
    };
    client.answer::<FetchRequest>(11).unwrap().responses[0].partitions.iter().map(result).collect()
}

fn issues(node: &Node) -> Vec<String> {
    (0..5).for_each(|_| node.pass(1000));
    let issues = node.broker.health_issues().into_iter();
    issues.map(|issue| format!("{}: {}", issue.cause.name(), issue.message)).collect()
}

#[test]
fn a_bad_sector_fails_only_the_fetches_of_its_batch_until_it_is_readable_again() {
    use ErrorCode::{KafkaStorageError, None as Success};
    let (disk, node) = restarted();
    break_while_sending(&disk, &node);
    assert_eq!(fetched(&node, fetch(&[0])), [(Success, 3)]);
    assert_eq!(fetched(&node, fetch(&[3, 0])), [(KafkaStorageError, 0), (Success, 10)]);
    assert_eq!(fetched(&node, fetch(&[4])), [(Success, 6)]);
    let [issue] = &issues(&node)[..] else { panic!("{:?}", issues(&node)) };
    assert!(issue.starts_with("corrupt-batch: t-0 ") && issue.contains(SEGMENT), "{issue}");
    assert_eq!(node.world.gave_up(), None);

    disk.clear_faults();
    (0..10).for_each(|_| node.pass(1000));
    assert_eq!(fetched(&node, fetch(&[0])), [(Success, 10)]);
    assert_eq!(issues(&node), [""; 0]);
}

#[test]
fn a_verification_that_finds_a_bad_sector_serves_the_batches_before_it() {
    let (disk, node) = restarted();
    disk.break_sector(SEGMENT, BAD_SECTOR);
    assert_eq!(fetched(&node, fetch(&[0])), [(ErrorCode::None, 3)]);
    let request = FetchRequest { max_wait_ms: 0, ..fetch(&[3]) };
    assert_eq!(fetched(&node, request), [(ErrorCode::KafkaStorageError, 0)]);
    assert_eq!((issues(&node).len(), node.world.gave_up()), (1, None));
}

#[test]
fn a_fetch_of_only_unreadable_records_waits_so_that_the_consumer_does_not_spin() {
    let (disk, node) = restarted();
    break_while_sending(&disk, &node);
    let mut client = node.connect();
    client.ask(&node, 11, &FetchRequest { min_bytes: 1, ..fetch(&[3]) });
    client.settle(&node);
    assert!(client.response().is_none());
}

#[test]
fn kafkajs_gets_the_error_only_in_a_response_without_records() {
    let (disk, node) = restarted();
    break_while_sending(&disk, &node);
    for (offsets, expected) in [([3, 0], &[(1, 0)][..]), ([3, BATCHES], &[(0, 56), (1, 0)])] {
        let request = FetchRequest { max_wait_ms: 0, ..fetch(&offsets) };
        let frame = encode_request(11, 5, Some(&"kafkajs".into()), &request).unwrap().bytes;
        let mut client = node.connect();
        client.send(&node, frame.slice(4..));
        client.settle(&node);
        let response = client.answer::<FetchRequest>(11).unwrap();
        let partitions = response.responses[0].partitions.iter();
        let errors: Vec<_> = partitions.map(|it| (it.partition_index, it.error_code)).collect();
        assert_eq!(errors, expected);
    }
}

#[test]
fn a_load_into_the_page_cache_reports_no_bad_sector_that_the_fetch_does_not_need() {
    let (disk, node) = restarted();
    fetched(&node, fetch(&[0])); // Verifies the batches.
    disk.break_sector(SEGMENT, BAD_SECTOR);
    disk.evict(SEGMENT);
    let mut request = fetch(&[1]);
    request.topics[0].partitions[0].partition_max_bytes = 1;
    assert_eq!(fetched(&node, request), [(ErrorCode::None, 1)]);
    assert_eq!(issues(&node), [""; 0]);
}

#[test]
fn an_unreadable_index_leaves_the_directory_online() {
    let (disk, node) = restarted();
    disk.fail(Fault::on(OpKind::Read).path("/data/t-0/*.index"));
    fetched(&node, fetch(&[5])); // Verifies the batches.
    let expected = [(ErrorCode::KafkaStorageError, 0), (ErrorCode::None, 10)];
    assert_eq!(fetched(&node, fetch(&[5, 0])), expected);
    assert_eq!((issues(&node).len(), node.world.gave_up()), (1, None));
}

#[test]
fn a_bad_sector_at_the_start_of_the_active_segment_rejects_no_write() {
    let (disk, node) = restarted();
    disk.break_sector(SEGMENT, 0);
    let response = node.connect().call(&node, 9, &produce());
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    assert_eq!(fetched(&node, fetch(&[BATCHES])), [(ErrorCode::None, 1)]);
}

#[test]
fn a_log_that_recovery_cannot_read_does_not_keep_the_node_from_starting() {
    let (disk, node) = restarted();
    node.connect().call(&node, 9, &large_batch());
    let disk = disk.crash_keep_all();
    disk.fail(Fault::on(OpKind::Read).path(SEGMENT));
    let node = Node::start(&disk).unwrap();
    assert_eq!(fetched(&node, fetch(&[0, 0]))[1], (ErrorCode::None, 11));
    assert!(issues(&node).iter().any(|issue| issue.contains(SEGMENT)));
    assert_eq!(node.world.gave_up(), None);
}

#[test]
fn a_log_serves_nothing_while_a_bad_sector_keeps_its_truncation_from_completing() {
    let (disk, node) = restarted();
    let all = node.broker.partitions.all();
    let replica = all.iter().find(|replica| replica.name.index.0 == 0).unwrap();
    disk.break_sector(SEGMENT, 0);
    replica.update_log(|log, _| log.truncate_to(Offset(5))).unwrap_err();
    assert_eq!(fetched(&node, fetch(&[2])), [(ErrorCode::KafkaStorageError, 0)]);
    assert!(replica.offsets(None).is_err());

    disk.clear_faults();
    (0..10).for_each(|_| node.pass(1000));
    node.connect().call(&node, 9, &produce());
    assert_eq!(fetched(&node, fetch(&[2])), [(ErrorCode::None, 4)]);
}

#[test]
fn a_log_serves_nothing_while_a_lack_of_files_keeps_its_producer_state_incomplete() {
    let (disk, node) = restarted();
    let all = node.broker.partitions.all();
    let replica = all.iter().find(|replica| replica.name.index.0 == 0).unwrap();
    node.connect().call(&node, 9, &large_batch());
    disk.fail(Fault::on(OpKind::Open).path("*.snapshot").error(Errno::TooManyOpenFiles));
    replica.update_log(|log, _| log.truncate_to(Offset(BATCHES))).unwrap_err();
    assert!(replica.offsets(None).is_err());

    disk.clear_faults();
    node.connect().call(&node, 9, &produce());
    assert_eq!(fetched(&node, fetch(&[8])), [(ErrorCode::None, 3)]);
}

#[test]
fn a_disk_that_fails_broadly_goes_offline() {
    let (disk, node) = restarted();
    disk.fail(Fault::on(OpKind::Read).path("/data/t-*/*.log"));
    for (partitions, is_offline) in [(7, false), (8, true)] {
        fetched(&node, fetch(&vec![0; partitions]));
        issues(&node);
        assert_eq!(node.world.gave_up().is_some(), is_offline, "{partitions} segments");
    }
}

#[test]
fn an_unreadable_time_index_of_the_active_segment_is_rebuilt_for_the_next_write() {
    let (disk, node) = restarted();
    disk.break_sector(TIME_INDEX, 0);
    let response = node.connect().call(&node, 9, &produce());
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    assert_eq!(fetched(&node, fetch(&[5])), [(ErrorCode::None, 6)]);
    assert_eq!(issues(&node), [""; 0]);
}

#[test]
fn an_interrupted_rebuild_of_the_time_index_does_not_make_the_segment_older() {
    const DAY_MS: i64 = 24 * 3600 * 1000;
    let (disk, node) = restarted();
    node.pass(5 * DAY_MS);
    let newest = node.broker.env().now();
    let find = |node: &Node| node.broker.partitions.matching(|it| it.name.index.0 == 0).remove(0);
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(newest.wall, None, Some(&[7; 10_000])).unwrap();
    find(&node).append_own(&batch.build().unwrap(), None, newest).unwrap();
    node.broker.shut_down();
    let disk = disk.crash_keep_all();
    let node = Node::start(&disk).unwrap();

    // A scan of the batch headers passes the second sector, and the rebuild does not.
    let second_entry = 12;
    disk.break_sector(TIME_INDEX, second_entry);
    disk.break_sector(SEGMENT, BAD_SECTOR);
    (0..2).for_each(|_| drop(node.connect().call(&node, 9, &produce())));
    let now = Now { wall: Timestamp(newest.wall.0 + 3 * DAY_MS), monotonic: Monotonic(0) };
    let replica = find(&node);
    replica.update_log(|log, offsets| log.enforce_retention(offsets.high_watermark, now)).unwrap();
    assert_eq!(replica.offsets(None).unwrap().log_start, Offset(0));
}

#[test]
fn an_index_that_keeps_a_log_from_opening_is_rebuilt() {
    let (disk, node) = restarted();
    node.broker.shut_down();
    let disk = disk.crash_keep_all();
    let last_entry = 8 * (BATCHES as u64 - 2);
    disk.break_sector(&SEGMENT.replace(".log", ".index"), last_entry);
    let node = Node::start(&disk).unwrap();
    assert_eq!(fetched(&node, fetch(&[5])), [(ErrorCode::None, 5)]);
    assert_eq!(issues(&node), [""; 0]);
}

#[test]
fn a_bad_sector_in_a_producer_snapshot_or_the_leader_epochs_closes_only_its_log() {
    for file in ["00000000000000000010.snapshot", "leader-epoch-checkpoint"] {
        let (disk, node) = restarted();
        node.broker.shut_down();
        let disk = disk.crash_keep_all();
        disk.break_sector(&format!("/data/t-0/{file}"), 0);
        let node = Node::start(&disk).unwrap();
        assert_eq!(fetched(&node, fetch(&[0, 0]))[1], (ErrorCode::None, 10));
        assert!(issues(&node).iter().any(|issue| issue.contains(file)), "{file}");
        assert_eq!(node.world.gave_up(), None);
    }
}

#[test]
fn retention_judges_a_segment_with_an_unreadable_time_index_by_its_records() {
    const WEEK_MS: i64 = 7 * 24 * 3600 * 1000;
    for (age, log_start) in [(WEEK_MS, 0), (WEEK_MS + 1, BATCHES)] {
        let (disk, node) = restarted();
        disk.break_sector(TIME_INDEX, 0);
        let all = node.broker.partitions.all();
        let replica = all.iter().find(|replica| replica.name.index.0 == 0).unwrap();
        let now = Now { wall: Timestamp(1_700_000_000_000 + age), monotonic: Monotonic(0) };
        replica.update_log(|log, _| log.enforce_retention(Offset(BATCHES), now)).unwrap();
        assert_eq!(replica.offsets(None).unwrap().log_start, Offset(log_start));
    }
}

#[test]
fn a_flush_writes_no_snapshot_of_the_producers_that_a_truncation_has_half_replayed() {
    let (disk, node) = restarted();
    let all = node.broker.partitions.all();
    let replica = all.iter().find(|replica| replica.name.index.0 == 0).unwrap();
    (0..150).for_each(|_| drop(node.connect().call(&node, 9, &large_batch())));
    // The sector holds a batch header, because the replay skips the records.
    let batch_bytes = replica.update_log(|log, _| Ok(log.size_bytes())).unwrap() / 160;
    disk.break_sector(SEGMENT, 140 * batch_bytes);
    replica.update_log(|log, _| log.truncate_to(Offset(150))).unwrap_err();
    let now = Now { wall: Timestamp(0), monotonic: Monotonic(0) };
    replica.update_log(|log, _| log.sync(now)).unwrap();
    replica.update_log(|log, _| log.truncate_to(Offset(150))).unwrap_err();
}

#[test]
fn retention_keeps_a_segment_whose_time_index_and_batch_headers_are_both_damaged() {
    use ottla_storage::{Disk, OpenMode};
    let (disk, node) = restarted();
    let all = node.broker.partitions.all();
    let replica = all.iter().find(|replica| replica.name.index.0 == 0).unwrap();
    let file = disk.open(SEGMENT.as_ref(), OpenMode::ReadWrite).unwrap();
    let second_batch = file.len().unwrap() / BATCHES as u64;
    file.write_at(&[std::io::IoSlice::new(&[0; 61])], second_batch).unwrap();
    disk.break_sector(TIME_INDEX, 0);
    let now = Now { wall: Timestamp(1_800_000_000_000), monotonic: Monotonic(0) };
    assert!(replica.update_log(|log, _| log.enforce_retention(Offset(BATCHES), now)).is_err());
    assert_eq!(replica.offsets(None).unwrap().log_start, Offset(0));
}

#[test]
fn the_only_voter_reports_an_unreadable_metadata_log_and_serves_it_again_once_it_is_readable() {
    use ottla_broker::quorum::{LogFetch, LogFound};
    use ottla_protocol::ids::{BrokerId, LeaderEpoch};
    let (disk, node) = restarted();
    let fetch = LogFetch {
        replica: ottla_raft::ReplicaKey { id: BrokerId(9), directory_id: Default::default() },
        leader_epoch: node.broker.quorum.leader("CONTROLLER").epoch,
        offset: Offset(1),
        last_epoch: LeaderEpoch(1),
        bytes_max: 1000,
    };
    let is_served = || {
        let read = node.broker.quorum.handle_fetch(&fetch, node.broker.env().now(), None);
        matches!(read.found, Ok(LogFound::Records(Some(slice))) if slice.read().is_ok())
    };
    disk.fail(Fault::on(OpKind::Read).path("/data/__cluster_metadata-0/*.log"));
    assert!(!is_served());
    let reported = issues(&node);
    disk.clear_faults();
    (0..15).for_each(|_| node.pass(1000));
    assert!(is_served());
    assert!(reported.concat().contains("the metadata log is partly unreadable"), "{reported:?}");
    assert_eq!(issues(&node), [""; 0]);
}
