//! Requests and timers during a pause of one of two disks, in which a write holds a partition's lock.
//!
//! The test's own thread holds that lock, so anything that waits for it hangs.

use std::sync::{Arc, Barrier};
use std::time::Duration;

use ottla_broker::Partition;
use ottla_protocol::ErrorCode;
use ottla_protocol::frame::encode_request;
use ottla_protocol::messages::{self as m, FetchRequest, ProduceRequest};
use ottla_replication::partition::RETRY_DELAY_MAX;
use ottla_test_node::node::{Node, formatted_with};
use ottla_testkit::MemDisk;

use crate::fetch::{create, fetch, found, produce};

/// Returns a node whose partitions 0 and 1 are in different directories, and its partition 0.
fn start() -> (Node, Arc<Partition>) {
    start_on(&formatted_with(&["/data", "/more"]))
}

fn start_on(disk: &MemDisk) -> (Node, Arc<Partition>) {
    let settings = [
        crate::durability::UNSYNCED,
        ("log.dirs", "/data,/more"),
        ("offsets.topic.num.partitions", "2"),
        ("group.initial.rebalance.delay.ms", "3000"),
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.replication.factor", "1"),
        ("share.coordinator.state.topic.min.isr", "1"),
    ];
    let node = Node::start_with(disk, &settings).unwrap();
    node.connect().call(&node, 7, &create());
    let all = node.broker.partitions.all();
    let [paused, healthy] =
        [0, 1].map(|index| Arc::clone(all.iter().find(|it| it.name.index.0 == index).unwrap()));
    assert_ne!(paused.directory().path, healthy.directory().path);
    (node, paused)
}

fn during_pause(node: &Node, paused: &Partition, steps: impl FnOnce()) {
    node.world.set_paused_dir(Some(paused.directory().path.clone()));
    node.world.advance(200);
    let run = |_: &mut ottla_replication::partition::LockedPartition<'_>| {
        steps();
        node.world.set_paused_dir(None);
        Ok::<_, ErrorCode>(())
    };
    paused.locked(run).unwrap();
}

fn produce_to(index: i32) -> ProduceRequest {
    let mut request = produce();
    request.topic_data[0].partition_data.retain(|data| data.index == index);
    request
}

#[test]
fn a_paused_directory_takes_two_threads_and_its_other_producers_resume_in_order() {
    let (node, paused) = start();
    let mut waiting = [node.connect(), node.connect()];
    let before = node.world.blocking_runs();
    std::thread::scope(|scope| {
        during_pause(&node, &paused, || {
            for _ in 0..2 {
                scope.spawn(|| node.connect().call(&node, 9, &produce_to(0)));
            }
            while node.world.blocking_runs() < before + 2 {
                std::thread::yield_now();
            }
            for client in &mut waiting {
                client.ask(&node, 9, &produce_to(0));
                assert!(client.response().is_none() && !client.connection.ready_for_frame());
            }
            let response = node.connect().call(&node, 9, &produce_to(1));
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
            assert_eq!(node.world.blocking_runs(), before + 2);
        });
    });
    waiting[1].settle(&node);
    assert!(waiting[1].response().is_none(), "it must not overtake");
    let offsets = waiting.map(|mut client| {
        client.settle(&node);
        let response = client.answer::<ProduceRequest>(9).unwrap();
        response.responses[0].partition_responses[0].base_offset
    });
    assert_eq!(offsets, [2, 3]);
}

#[test]
fn an_incremental_fetch_skips_a_locked_partition_and_returns_to_it() {
    let (node, paused) = start();
    let mut consumer = node.connect();
    let first = FetchRequest { session_epoch: 0, max_wait_ms: 0, ..fetch(&[0, 0]) };
    let session_id = consumer.call(&node, 11, &first).session_id;
    let next = |session_epoch, offsets: &[i64]| FetchRequest {
        session_id,
        session_epoch,
        min_bytes: 1,
        ..fetch(offsets)
    };
    node.connect().call(&node, 9, &produce());
    during_pause(&node, &paused, || {
        assert_eq!(found(&consumer.call(&node, 11, &next(1, &[0, 0]))), [1]);
        consumer.ask(&node, 11, &next(2, &[0, 1]));
        assert!(consumer.response().is_none());
    });
    node.world.advance(10);
    consumer.settle(&node);
    assert_eq!(found(&consumer.answer::<FetchRequest>(11).unwrap()), [0]);
}

#[test]
fn a_full_fetch_gets_the_other_records_and_the_offsets_of_a_partition_whose_append_is_paused() {
    let disk = formatted_with(&["/data", "/more"]);
    let (node, paused) = start_on(&disk);
    node.connect().call(&node, 9, &produce());
    let [began, may_end] = [0, 1].map(|_| Arc::new(Barrier::new(2)));
    let barriers = [Arc::clone(&began), Arc::clone(&may_end)];
    disk.during_next_write(move || barriers.iter().for_each(|barrier| _ = barrier.wait()));
    let [mut behind, mut caught_up, mut only_paused] = [0; 3].map(|_| node.connect());
    let early = std::thread::scope(|scope| {
        scope.spawn(|| node.connect().call(&node, 9, &produce_to(0)));
        began.wait();
        node.world.set_paused_dir(Some(paused.directory().path.clone()));
        node.world.advance(200);
        behind.ask(&node, 11, &FetchRequest { min_bytes: 1, ..fetch(&[0, 0]) });
        caught_up.ask(&node, 11, &FetchRequest { min_bytes: 1, ..fetch(&[1, 1]) });
        only_paused.ask(&node, 11, &FetchRequest { max_wait_ms: 0, ..fetch(&[0]) });
        let early = [&mut behind, &mut caught_up, &mut only_paused]
            .map(|client| client.answer::<FetchRequest>(11));
        node.world.set_paused_dir(None);
        may_end.wait();
        early
    });
    let [Some(response), None, None] = early else { panic!("{early:?}") };
    assert_eq!(found(&response), [1]);
    let unread = &response.responses[0].partitions[0];
    assert_eq!((unread.partition_index, unread.error_code, unread.high_watermark), (0, 0, 1));
    node.world.advance(100);
    for mut consumer in [caught_up, only_paused] {
        consumer.settle(&node);
        assert_eq!(found(&consumer.answer::<FetchRequest>(11).unwrap()), [0]);
    }
}

#[test]
fn a_full_fetch_waits_for_a_locked_partition_without_a_thread() {
    let (node, paused) = start();
    let mut consumer = node.connect();
    node.connect().call(&node, 9, &produce());
    during_pause(&node, &paused, || {
        consumer.ask(&node, 11, &FetchRequest { min_bytes: 1, max_wait_ms: 5, ..fetch(&[0, 0]) });
        node.world.advance(10);
        consumer.settle(&node);
        assert!(consumer.response().is_none());
        assert!(consumer.connection.deadline() > ottla_broker::Env::now(&*node.world).monotonic);
    });
    node.world.advance(10);
    consumer.settle(&node);
    assert_eq!(found(&consumer.answer::<FetchRequest>(11).unwrap()), [0, 1]);
}

#[test]
fn a_skipped_partition_without_records_still_reports_later_ones() {
    let (node, paused) = start();
    let (mut consumer, mut successor) = (node.connect(), node.connect());
    let first = FetchRequest { session_epoch: 0, max_wait_ms: 0, ..fetch(&[0, 0]) };
    let session_id = consumer.call(&node, 11, &first).session_id;
    let next =
        |session_epoch| FetchRequest { session_id, session_epoch, min_bytes: 1, ..fetch(&[1, 0]) };
    node.connect().call(&node, 9, &produce_to(0));
    during_pause(&node, &paused, || consumer.ask(&node, 11, &next(1)));
    successor.call(&node, 11, &FetchRequest { max_wait_ms: 0, ..next(2) });
    node.connect().call(&node, 9, &produce_to(0));
    assert_eq!(found(&successor.call(&node, 11, &next(3))), [0]);
}

#[test]
fn readers_do_not_queue_behind_successive_slow_writes_and_the_next_append_leaves_them_a_gap() {
    let (node, paused) = start();
    let paused_for = |pause_ms| {
        let now = ottla_broker::Env::now(&*node.world).monotonic;
        let paused_for = paused.paused_for(|| Duration::from_millis(pause_ms), now);
        paused_for.map(|time| time.as_millis())
    };
    during_pause(&node, &paused, || {
        assert_eq!(paused_for(5), Some(0));
        node.world.advance(42);
        assert_eq!(paused_for(47), Some(40));
        // Each new write begins a new pause, which counts from the end of the reader's wait of 2 ms.
        for _ in 0..2 {
            assert_eq!(paused_for(5), Some(0));
            node.world.advance(802);
            assert_eq!(paused_for(1000), Some(800));
        }
    });
    #[expect(clippy::disallowed_methods, reason = "the gap is a real wait")]
    let began = std::time::Instant::now();
    node.connect().call(&node, 9, &produce_to(0));
    assert!(began.elapsed() > RETRY_DELAY_MAX);
    assert_eq!(paused_for(5), None);
}

#[test]
fn the_end_of_a_long_pause_wakes_the_requests_that_no_longer_poll() {
    let (node, paused) = start();
    let mut client = node.connect();
    during_pause(&node, &paused, || {
        client.ask(&node, 7, &list_offsets(0));
        node.world.advance(1000);
        client.settle(&node);
        assert_eq!(client.connection.deadline(), ottla_protocol::ids::Monotonic::NEVER);
        node.broker.tick_data();
        assert!(!client.flag.take());
    });
    node.broker.tick_data();
    assert!(client.flag.take());
    client.settle(&node);
    assert!(client.response().is_some());
}

fn marker(topic: &'static str, index: i32) -> m::WriteTxnMarkersRequest {
    use m::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
    let topic = WritableTxnMarkerTopic {
        name: topic.into(),
        partition_indexes: vec![index],
        ..Default::default()
    };
    let markers = vec![WritableTxnMarker { topics: vec![topic], ..Default::default() }];
    m::WriteTxnMarkersRequest { markers, ..Default::default() }
}

#[test]
fn transactional_offsets_and_markers_for_a_locked_partition_wait_without_a_thread() {
    use m::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
    let (node, _) = start();
    create_offsets_topic(&node);
    let paused = replica(&node, "__consumer_offsets", 0);
    let partitions = vec![Default::default()];
    let commit = m::TxnOffsetCommitRequest {
        transactional_id: "id".into(),
        group_id: "b".into(),
        topics: vec![TxnOffsetCommitRequestTopic {
            name: "t".into(),
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    };
    let mut clients = [node.connect(), node.connect()];
    during_pause(&node, &paused, || {
        clients[0].ask(&node, 3, &commit);
        clients[1].ask(&node, 1, &marker("__consumer_offsets", 0));
        assert!(clients.iter_mut().all(|client| client.response().is_none()));
    });
    node.world.advance(100);
    for client in &mut clients {
        client.settle(&node);
        assert!(client.response().is_some());
    }
}

#[test]
fn markers_for_the_unlocked_partitions_of_a_paused_directory_take_two_threads() {
    let disk = formatted_with(&["/data", "/more"]);
    let (node, paused) = start_on(&disk);
    let mut waiting = node.connect();
    let before = node.world.blocking_runs();
    std::thread::scope(|scope| {
        let [began, may_end] = [2, 3].map(|count| Arc::new(Barrier::new(count)));
        node.world.set_paused_dir(Some(paused.directory().path.clone()));
        for index in [0, 2] {
            let barriers = [Arc::clone(&began), Arc::clone(&may_end)];
            disk.during_next_write(move || barriers.iter().for_each(|barrier| _ = barrier.wait()));
            let node = &node;
            scope.spawn(move || node.connect().call(node, 1, &marker("t", index)));
            began.wait();
        }
        waiting.ask(&node, 1, &marker("t", 4));
        let early = waiting.response();
        node.connect().call(&node, 1, &marker("t", 1));
        let runs = node.world.blocking_runs() - before;
        may_end.wait();
        assert_eq!((early, runs), (None, 2));
    });
    waiting.settle(&node);
    assert!(waiting.response().is_some());
}

#[test]
fn an_expensive_request_gets_a_slot_while_a_paused_disk_holds_all_others() {
    let (node, paused) = start();
    // More than 10,000 items make a request expensive. A node with this much memory has four slots.
    let mut large = list_offsets(0);
    large.topics[0]
        .partitions
        .extend((100..10_100).map(|it| list_offsets(it).topics.remove(0).partitions.remove(0)));
    let mut other = large.clone();
    other.topics[0].partitions[0].partition_index = 1;
    let mut waiting = node.connect();
    let before = node.world.blocking_runs();
    std::thread::scope(|scope| {
        let hold_lock = |_: &mut ottla_replication::partition::LockedPartition<'_>| {
            // These requests pass the check for a pause just before it begins.
            for _ in 0..4 {
                scope.spawn(|| node.connect().ask(&node, 7, &large));
            }
            while node.world.blocking_runs() < before + 4 {
                std::thread::yield_now();
            }
            waiting.ask(&node, 7, &other);
            let early = waiting.response();
            node.world.set_paused_dir(Some(paused.directory().path.clone()));
            node.world.advance(100);
            node.broker.tick_data();
            waiting.settle(&node);
            Ok::<_, ErrorCode>((early.is_some(), waiting.response().is_some()))
        };
        assert_eq!(paused.locked(hold_lock), Ok((false, true)));
    });
}

fn replica(node: &Node, topic: &str, index: i32) -> Arc<Partition> {
    node.broker.partitions.get(node.broker.image().topic(topic).unwrap().id, index).unwrap()
}

fn create_offsets_topic(node: &Node) {
    let request =
        m::FindCoordinatorRequest { coordinator_keys: vec!["b".into()], ..Default::default() };
    node.connect().call(node, 4, &request);
}

fn list_offsets(partition_index: i32) -> m::ListOffsetsRequest {
    use m::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
    let partitions =
        vec![ListOffsetsPartition { partition_index, timestamp: -1, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: "t".into(), partitions, ..Default::default() }];
    m::ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }
}

fn join(group_id: &'static str) -> m::JoinGroupRequest {
    let protocol =
        m::join_group_request::JoinGroupRequestProtocol { name: "p".into(), ..Default::default() };
    m::JoinGroupRequest {
        group_id: group_id.into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "test".into(),
        protocols: vec![protocol],
        ..Default::default()
    }
}

#[test]
fn other_requests_for_a_locked_partition_wait_without_a_thread() {
    let (node, paused) = start();
    node.connect().call(&node, 9, &produce());
    let mut clients = [node.connect(), node.connect(), node.connect()];
    let transactional = ProduceRequest { transactional_id: Some("id".into()), ..produce_to(0) };
    let log_dirs = m::DescribeLogDirsRequest { topics: None, ..Default::default() };
    during_pause(&node, &paused, || {
        clients[0].ask(&node, 7, &list_offsets(0));
        clients[1].ask(&node, 4, &log_dirs);
        clients[2].ask(&node, 9, &transactional);
        node.world.advance(500);
        for client in &mut clients {
            client.settle(&node);
            assert!(client.response().is_none() && !client.connection.ready_for_frame());
        }
        assert_eq!(
            node.connect().call(&node, 7, &list_offsets(1)).topics[0].partitions[0].offset,
            1
        );
    });
    node.world.advance(100);
    clients.iter_mut().for_each(|client| client.settle(&node));
    let listed = clients[0].answer::<m::ListOffsetsRequest>(7).unwrap();
    assert_eq!(listed.topics[0].partitions[0].offset, 1);
    assert_eq!(clients[1].answer::<m::DescribeLogDirsRequest>(4).unwrap().results.len(), 2);
    let produced = clients[2].answer::<ProduceRequest>(9).unwrap();
    assert_eq!(produced.responses[0].partition_responses[0].base_offset, 1);
}

#[test]
fn the_timers_of_a_group_run_while_the_disk_of_another_group_is_paused() {
    let (node, _) = start();
    create_offsets_topic(&node);
    // The groups "b" and "a" belong to partitions 0 and 1.
    let paused = replica(&node, "__consumer_offsets", 0);
    assert_ne!(paused.directory().path, replica(&node, "__consumer_offsets", 1).directory().path);
    let (mut delayed, mut healthy, mut admin) = (node.connect(), node.connect(), node.connect());
    delayed.ask(&node, 2, &join("b"));
    during_pause(&node, &paused, || {
        healthy.ask(&node, 2, &join("a"));
        admin.ask(&node, 4, &m::ListGroupsRequest::default());
        // The ISR check is due too. No job runs, because those of the paused disk would wait.
        node.world.advance(20_000);
        node.broker.tick_data();
        healthy.connection.poll(ottla_broker::Env::now(&*node.world));
        assert_eq!(healthy.answer::<m::JoinGroupRequest>(2).unwrap().error_code, 0);
        assert!(delayed.response().is_none() && admin.response().is_none());
        assert!(node.broker.is_paused(&paused));
        assert!(node.broker.health_issues().is_empty());
    });
    node.pass(100);
    delayed.settle(&node);
    admin.settle(&node);
    assert_eq!(delayed.answer::<m::JoinGroupRequest>(2).unwrap().error_code, 0);
    assert_eq!(admin.answer::<m::ListGroupsRequest>(4).unwrap().groups.len(), 2);
}

#[test]
fn a_share_fetch_and_the_lock_timers_skip_a_locked_partition() {
    use m::share_fetch_request::{FetchPartition, FetchTopic};
    let (node, paused) = start();
    create_offsets_topic(&node);
    let heartbeat = m::ShareGroupHeartbeatRequest {
        group_id: "a".into(),
        member_id: "m".into(),
        subscribed_topic_names: Some(vec!["t".into()]),
        ..Default::default()
    };
    for _ in 0..2 {
        node.connect().call(&node, 1, &heartbeat);
        node.pass(1000);
    }
    let partitions =
        [0, 1].map(|partition_index| FetchPartition { partition_index, ..Default::default() });
    let topic = FetchTopic {
        topic_id: paused.name.topic_id,
        partitions: partitions.into(),
        ..Default::default()
    };
    let request = |share_session_epoch, max_wait_ms| m::ShareFetchRequest {
        group_id: Some("a".into()),
        member_id: Some("m".into()),
        share_session_epoch,
        max_wait_ms,
        max_bytes: 1 << 20,
        max_records: 10,
        batch_size: 10,
        topics: vec![topic.clone()],
        ..Default::default()
    };
    let acquired = |response: m::ShareFetchResponse| {
        let partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
        let acquired = partitions.filter(|partition| !partition.acquired_records.is_empty());
        acquired.map(|partition| partition.partition_index).collect::<Vec<_>>()
    };
    let mut member = node.connect();
    for epoch in 0..2 {
        member.call(&node, 1, &request(epoch, 0));
    }
    node.connect().call(&node, 9, &produce());
    during_pause(&node, &paused, || {
        assert_eq!(acquired(member.call(&node, 1, &request(2, 500))), [1]);
        node.broker.tick_data();
        member.ask(&node, 1, &request(3, 500));
        assert!(member.response().is_none());
    });
    node.world.advance(100);
    member.settle(&node);
    assert_eq!(acquired(member.answer::<m::ShareFetchRequest>(1).unwrap()), [0]);
}

#[test]
fn the_first_bytes_of_a_produce_request_name_its_slow_directory() {
    let (node, paused) = start();
    let client = node.connect();
    let slow_directory = |version, request: &ProduceRequest, bytes: usize| {
        let mut request = request.clone();
        if version >= 13 {
            request.topic_data[0].name = "".into();
            request.topic_data[0].topic_id = paused.name.topic_id;
        }
        let frame = encode_request(version, 1, None, &request).unwrap().bytes.slice(4..);
        client.connection.slow_directory(&frame[..bytes.min(frame.len())])
    };
    let position = node.broker.directories().iter().position(|it| it.id == paused.directory().id);
    let mut both = produce();
    both.topic_data[0].partition_data.rotate_left(1);
    assert_eq!(slow_directory(9, &produce_to(0), 64), None);
    during_pause(&node, &paused, || {
        for version in [3, 9, 13] {
            assert_eq!(slow_directory(version, &produce_to(0), 64), position, "version {version}");
            assert_eq!(slow_directory(version, &both, 64), position, "version {version}");
            assert_eq!(slow_directory(version, &produce_to(1), 64), None, "version {version}");
            (0..20).for_each(|bytes| assert_eq!(slow_directory(version, &both, bytes), None));
        }
    });
}

#[test]
fn the_other_requests_that_may_wait_for_a_paused_disk_share_one_part_of_the_memory() {
    let (node, paused) = start();
    let client = node.connect();
    let frames = [
        encode_request(1, 1, None, &m::ListOffsetsRequest::default()),
        encode_request(8, 1, None, &m::OffsetCommitRequest::default()),
        encode_request(11, 1, None, &FetchRequest::default()),
        encode_request(9, 1, None, &m::MetadataRequest::default()),
        encode_request(7, 1, None, &m::CreateTopicsRequest::default()),
    ]
    .map(|frame| frame.unwrap().bytes.slice(4..));
    let parts = || frames.each_ref().map(|frame| client.connection.slow_directory(frame));
    assert_eq!(parts(), [None; 5]);
    during_pause(&node, &paused, || {
        let own_part = Some(node.broker.directories().len());
        assert_eq!(parts(), [own_part, own_part, None, None, None]);
    });
}

#[test]
fn a_member_keeps_its_session_although_its_own_commit_is_paused_for_longer() {
    let disk = formatted_with(&["/data", "/more"]);
    let (node, _) = start_on(&disk);
    create_offsets_topic(&node);
    let mut member = node.connect();
    member.ask(&node, 2, &join("a"));
    node.pass(3100);
    member.settle(&node);
    let m::JoinGroupResponse { member_id, generation_id, .. } =
        member.answer::<m::JoinGroupRequest>(2).unwrap();
    let heartbeat = m::HeartbeatRequest {
        group_id: "a".into(),
        member_id: member_id.clone(),
        generation_id,
        ..Default::default()
    };
    let sync = m::SyncGroupRequest {
        group_id: "a".into(),
        member_id: member_id.clone(),
        generation_id,
        ..Default::default()
    };
    assert_eq!(member.call(&node, 2, &sync).error_code, 0);

    use m::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    let partitions = vec![OffsetCommitRequestPartition::default()];
    let commit = m::OffsetCommitRequest {
        group_id: "a".into(),
        member_id,
        generation_id_or_member_epoch: generation_id,
        topics: vec![OffsetCommitRequestTopic {
            name: "t".into(),
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    };
    let world = Arc::clone(&node.world);
    disk.during_next_write(move || world.advance(70_000));
    assert_eq!(member.call(&node, 7, &commit).topics[0].partitions[0].error_code, 0);
    node.pass(100);
    assert_eq!(member.call(&node, 2, &heartbeat).error_code, 0);
    node.pass(61_000);
    assert_eq!(member.call(&node, 2, &heartbeat).error_code, ErrorCode::UnknownMemberId.code());
}
