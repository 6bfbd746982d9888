//! Replication, failover and reassignment.

use super::*;

#[test]
fn metadata_names_the_new_leader_right_after_a_crash() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[3, 2, 1]);
    cluster.step(10);
    cluster.kill(3);
    let topic = MetadataRequestTopic { name: Some("t".into()), ..Default::default() };
    let request = MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
    let response = cluster.ask(2, 12, &request).expect("a response");
    assert_eq!(response.topics[0].partitions[0].leader_id, 2);
}

#[test]
fn a_broker_that_is_proven_dead_is_fenced_before_its_session_is_over() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[3, 2, 1]);
    cluster.kill(3);
    for _ in 0..10 {
        cluster.step(10);
    }
    assert_eq!(cluster.leader("t"), 2);
    cluster.start_node(3);
}

#[test]
fn an_acknowledged_record_is_on_every_replica_in_sync() {
    let mut cluster = Cluster::start(3);
    for (topic, brokers) in [("a", [1, 2, 3]), ("b", [2, 3, 1])] {
        cluster.create(topic, &brokers);
        for number in 0..5 {
            assert_eq!(cluster.produce(brokers[0], topic, "x"), Some((0, number)), "{topic}");
            for id in brokers {
                assert_eq!(cluster.log_end(id, topic), Offset(number + 1), "{topic} on {id}");
            }
        }
    }
}

#[test]
fn a_follower_serves_fetch_v11_and_redirects_producers() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[1, 2]);
    assert_eq!(cluster.produce(1, "t", "x"), Some((0, 0)));
    cluster.step(1000);
    let partition = FetchPartition { partition_max_bytes: 1000, ..Default::default() };
    let topic = FetchTopic { topic: "t".into(), partitions: vec![partition], ..Default::default() };
    let request = FetchRequest { max_bytes: 1000, topics: vec![topic], ..Default::default() };
    let rejected = ErrorCode::NotLeaderOrFollower.code();
    for (version, want) in [(11, (0, 1)), (10, (rejected, -1))] {
        let response = cluster.ask(2, version, &request).unwrap();
        let part = &response.responses[0].partitions[0];
        assert_eq!((part.error_code, part.high_watermark), want, "version {version}");
    }
    let response = cluster.ask(2, 10, &produce_request("t", "y")).unwrap();
    let part = &response.responses[0].partition_responses[0];
    assert_eq!((part.error_code, part.current_leader.leader_id), (rejected, 1));
    let named: Vec<_> = response.node_endpoints.iter().map(|node| node.node_id).collect();
    assert_eq!(named, [1], "with its address");
}

#[test]
fn a_dead_follower_leaves_and_comes_back_with_all_records() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[1, 2, 3]);
    assert_eq!(cluster.produce(1, "t", "before"), Some((0, 0)));
    cluster.kill(3);
    cluster.until(|cluster| cluster.isr("t") == [1, 2], "without the dead follower in the ISR");
    assert_eq!(cluster.produce(1, "t", "meanwhile"), Some((0, 1)));
    cluster.start_node(3);
    cluster.until(|cluster| cluster.isr("t") == [1, 2, 3], "whole again");
    assert_eq!(cluster.log_end(3, "t"), Offset(2));
}

#[test]
fn a_leader_that_dies_is_followed_by_one_with_all_acknowledged_records() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[3, 2, 1]);
    for number in 0..3 {
        assert_eq!(cluster.produce(3, "t", "x"), Some((0, number)));
    }
    cluster.kill(3);
    cluster.until(
        |cluster| cluster.isr("t") == [1, 2] || cluster.isr("t") == [2, 1],
        "led by another",
    );
    let rejected = ErrorCode::NotLeaderOrFollower.code();
    assert_eq!(cluster.produce(1, "t", "x").unwrap().0, rejected);
    assert_eq!(cluster.produce(2, "t", "x"), Some((0, 3)));
    cluster.start_node(3);
    cluster.until(|cluster| cluster.isr("t").len() == 3, "whole again");
    assert_eq!(cluster.log_end(3, "t"), Offset(4));
}

/// Sends a ShareFetch of group "g" for topic "t" to broker `id`, with session epoch `epoch`, that
/// rejects the offsets `rejected`. Returns the number of acquired records.
pub(super) fn share(
    cluster: &mut Cluster,
    id: i32,
    epoch: i32,
    rejected: Option<(i64, i64)>,
) -> usize {
    let topic_id = cluster.node(1).broker.image().topic("t").unwrap().id;
    let acknowledgement = rejected.map(|(first_offset, last_offset)| AcknowledgementBatch {
        first_offset,
        last_offset,
        acknowledge_types: vec![3],
        ..Default::default()
    });
    let partition = share_fetch_request::FetchPartition {
        acknowledgement_batches: acknowledgement.into_iter().collect(),
        ..Default::default()
    };
    let topic = share_fetch_request::FetchTopic {
        topic_id,
        partitions: vec![partition],
        ..Default::default()
    };
    let request = ShareFetchRequest {
        group_id: Some("g".into()),
        member_id: Some("m".into()),
        share_session_epoch: epoch,
        max_wait_ms: 2000,
        max_bytes: 1 << 20,
        max_records: 10,
        batch_size: 10,
        topics: vec![topic],
        ..Default::default()
    };
    let response = cluster.ask(id, 1, &request).unwrap();
    assert_eq!(response.error_code, 0, "{response:?}");
    let parts = response.responses.iter().flat_map(|topic| &topic.partitions);
    let acquired = parts.map(|part| {
        assert_eq!((part.error_code, part.acknowledge_error_code), (0, 0), "{part:?}");
        part.acquired_records.iter().map(|a| a.last_offset - a.first_offset + 1).sum::<i64>()
    });
    acquired.sum::<i64>() as usize
}

#[test]
fn dead_letters_reach_another_broker_though_both_leaders_were_away() {
    let mut cluster = Cluster::start(3);
    for (topic, leader) in [("t", 3), ("dlq.t", 2), (OFFSETS, 1), ("__share_group_state", 1)] {
        cluster.create(topic, &[leader]);
    }
    cluster.configure((2, "dlq.t"), &[("errors.deadletterqueue.group.enable", "true")]);
    let rules = [
        ("share.auto.offset.reset", "earliest"),
        ("errors.deadletterqueue.topic.name", "dlq.t"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    cluster.configure((32, "g"), &rules);
    for value in ["one", "two", "three"] {
        assert!(matches!(cluster.produce(3, "t", value), Some((0, _))));
    }
    let beat = ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        subscribed_topic_names: Some(vec!["t".into()]),
        ..Default::default()
    };
    assert_eq!(cluster.ask(1, 1, &beat).unwrap().error_code, 0);
    cluster.step(1000);
    assert_eq!(share(&mut cluster, 3, 0, None), 3);
    assert_eq!(share(&mut cluster, 3, 1, Some((0, 0))), 0);
    cluster.until(|cluster| cluster.log_end(2, "dlq.t") == Offset(1), "rid of the first");

    cluster.kill(2);
    assert_eq!(share(&mut cluster, 3, 2, Some((1, 2))), 0, "answered all the same");
    cluster.kill(3);
    cluster.start_nodes([2, 3]);
    assert_eq!(share(&mut cluster, 3, 0, None), 0, "nobody gets them again");
    cluster.until(|cluster| cluster.log_end(2, "dlq.t") == Offset(3), "rid of the others");
}

#[test]
fn offsets_outlive_the_coordinator_that_took_them() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[1]);
    cluster.create("__consumer_offsets", &[3, 2, 1]);
    assert_eq!(cluster.commit(3, 5), Some(0));
    cluster.kill(3);
    cluster.until(|cluster| cluster.leader("__consumer_offsets") == 2, "led by another");
    cluster.step(1000);
    assert_eq!(cluster.committed(2), Some((0, 5)));
    assert_eq!(cluster.commit(2, 6), Some(0));
    cluster.start_node(3);
    let whole = |cluster: &Cluster| cluster.isr("__consumer_offsets").len() == 3;
    cluster.until(whole, "whole again");
    cluster.kill(2);
    cluster.until(|cluster| cluster.leader("__consumer_offsets") == 3, "led by the first again");
    cluster.step(1000);
    assert_eq!(cluster.committed(3), Some((0, 6)));
}

#[test]
fn an_offset_commit_completes_once_a_dead_replica_leaves_the_isr() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[1]);
    cluster.create("__consumer_offsets", &[1, 2, 3]);
    cluster.kill(3);
    assert_eq!(cluster.commit(1, 5), Some(0));
    assert_eq!(cluster.isr("__consumer_offsets"), [1, 2]);
    assert_eq!(cluster.committed(1), Some((0, 5)));
}

#[test]
fn a_reassignment_deletes_the_former_leaders_replica() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[2, 3]);
    assert_eq!(cluster.produce(2, "t", "x"), Some((0, 0)));
    cluster.reassign("t", &[3, 1]);
    let rejected = ErrorCode::NotLeaderOrFollower.code();
    assert_eq!(cluster.produce(2, "t", "y").unwrap().0, rejected);
    let left = cluster.directories(2, "t");
    assert!(left.iter().all(|name| name.ends_with("-delete")), "{left:?}");
    assert_eq!(cluster.produce(3, "t", "y"), Some((0, 1)));
    cluster.reassign("t", &[2, 3]);
    assert_eq!(cluster.log_end(2, "t"), Offset(2));
}

#[test]
fn a_coordinator_moves_with_its_partition() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[1]);
    cluster.create("__consumer_offsets", &[2]);
    assert_eq!(cluster.commit(2, 5), Some(0));
    cluster.reassign("__consumer_offsets", &[3]);
    assert_eq!(cluster.committed(3), Some((0, 5)));
    assert_eq!(cluster.commit(2, 4), Some(ErrorCode::NotCoordinator.code()));
}

#[test]
fn a_replica_reassigned_while_its_broker_was_down_becomes_stray() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[2, 3]);
    assert_eq!(cluster.produce(2, "t", "x"), Some((0, 0)));
    cluster.kill(2);
    cluster.until(|cluster| cluster.leader("t") == 3, "led by another");
    cluster.reassign("t", &[3, 1]);
    cluster.start_node(2);
    let left = cluster.directories(2, "t");
    assert!(left.len() == 1 && left[0].ends_with("-stray"), "{left:?}");
}

#[test]
fn a_replica_that_led_the_empty_log_may_follow() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[1, 2]);
    // The partition's leader epoch is 0.
    for (last_fetched_epoch, want) in [(0, ErrorCode::None), (1, ErrorCode::OffsetOutOfRange)] {
        let partition =
            FetchPartition { last_fetched_epoch, partition_max_bytes: 1000, ..Default::default() };
        let topic =
            FetchTopic { topic: "t".into(), partitions: vec![partition], ..Default::default() };
        let request = FetchRequest { topics: vec![topic], session_epoch: -1, ..Default::default() };
        let response = cluster.ask(1, 12, &request).expect("a response");
        let found = &response.responses[0].partitions[0];
        assert_eq!(
            (found.error_code, found.diverging_epoch.epoch),
            (want.code(), -1),
            "{response:?}"
        );
    }
}

#[test]
fn a_new_leader_lists_no_latest_offset_until_its_high_watermark_catches_up() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[3, 2, 1]);
    assert_eq!(cluster.produce(3, "t", "x"), Some((0, 0)));
    cluster.kill(3);
    let latest = ListOffsetsPartition { timestamp: -1, ..Default::default() };
    let topic =
        ListOffsetsTopic { name: "t".into(), partitions: vec![latest], ..Default::default() };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
    let mut responses = Vec::new();
    while responses.last() != Some(&(0, 1)) {
        for node in cluster.nodes.iter().flatten() {
            node.pass(1);
        }
        cluster.carry();
        let response = cluster.node(2).connect().call(cluster.node(2), 5, &request);
        let part = &response.topics[0].partitions[0];
        responses.push((part.error_code, part.offset));
        responses.dedup();
        assert!(responses.len() < 5, "{responses:?}");
    }
    let rejected = ErrorCode::NotLeaderOrFollower.code();
    let unknown = ErrorCode::OffsetNotAvailable.code();
    assert_eq!(responses, [(rejected, -1), (unknown, -1), (0, 1)]);
}

#[test]
fn a_consumer_is_sent_to_the_replica_in_its_rack() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[1, 2]);
    assert_eq!(cluster.produce(1, "t", "x"), Some((0, 0)));
    cluster.step(1000);
    for (rack, want) in [("r2", (2, 0)), ("r1", (-1, 1)), ("r3", (-1, 1)), ("", (-1, 1))] {
        let partition = FetchPartition { partition_max_bytes: 1000, ..Default::default() };
        let topic =
            FetchTopic { topic: "t".into(), partitions: vec![partition], ..Default::default() };
        let request = FetchRequest {
            max_wait_ms: 10_000,
            min_bytes: 1,
            max_bytes: 1000,
            rack_id: rack.into(),
            topics: vec![topic],
            ..Default::default()
        };
        let response = cluster.node(1).connect().call(cluster.node(1), 11, &request);
        let part = &response.responses[0].partitions[0];
        let records = i32::from(part.records.as_ref().is_some_and(|records| !records.is_empty()));
        assert_eq!((part.preferred_read_replica, records), want, "rack {rack}");
        assert_eq!((part.error_code, part.high_watermark), (0, 1), "rack {rack}");
    }
}

#[test]
fn a_throttled_replica_is_copied_at_the_rate_until_it_is_lifted() {
    for (side, broker) in [("leader", "1"), ("follower", "2")] {
        let mut cluster = Cluster::start(2);
        cluster.create("t", &[1]);
        for number in 0..50 {
            assert_eq!(cluster.produce(1, "t", &"x".repeat(10_000)), Some((0, number)));
        }
        let (replicas, rate) = (
            format!("{side}.replication.throttled.replicas"),
            format!("{side}.replication.throttled.rate"),
        );
        cluster.configure((2, "t"), &[(&replicas, &format!("0:{broker}"))]);
        cluster.configure((4, broker), &[(&rate, "20000")]);
        cluster.begin_reassignment("t", &[1, 2], true);
        cluster.step(1000);
        let begin = cluster.log_end(2, "t").0;
        for _ in 0..1000 {
            cluster.step(10);
        }
        let copied = cluster.log_end(2, "t").0 - begin;
        assert!(
            (15..=25).contains(&copied),
            "{side}: {copied} records of 10 kB in 10 s at 20 kB/s"
        );
        cluster.configure((4, broker), &[(&rate, "100000000")]);
        cluster.until(|cluster| cluster.isr("t").len() == 2, "in sync");
        let more = cluster.produce(1, "t", "in sync");
        assert_eq!((more, cluster.log_end(2, "t")), (Some((0, 50)), Offset(51)), "{side}");
    }
}

#[test]
fn a_throttled_replica_joins_as_soon_as_it_has_everything_and_is_not_throttled_then() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[1]);
    assert_eq!(cluster.produce(1, "t", &"x".repeat(100_000)), Some((0, 0)));
    for (side, broker) in [("leader", "1"), ("follower", "2")] {
        cluster.configure((2, "t"), &[(&format!("{side}.replication.throttled.replicas"), "*")]);
        let rate = format!("{side}.replication.throttled.rate");
        cluster.configure((4, broker), &[(&rate, "1000")]);
    }
    cluster.begin_reassignment("t", &[1, 2], true);
    cluster.until(|cluster| cluster.isr("t").len() == 2, "in sync");
    for number in 1..10 {
        assert_eq!(cluster.produce(1, "t", &"x".repeat(10_000)), Some((0, number)));
        assert_eq!(cluster.log_end(2, "t"), Offset(number + 1));
    }
}

#[test]
fn a_replica_that_a_full_disk_postponed_is_created_once_space_is_free() {
    let mut cluster = Cluster::start(3);
    let rejected = Fault::on(OpKind::Write).path("*/t-0/*").error(Errno::NoSpace);
    cluster.disks[1].fail(rejected);
    cluster.create("t", &[1, 2]);
    let is_open = |cluster: &Cluster| !cluster.node(2).broker.partitions.all().is_empty();
    assert!(!is_open(&cluster));
    cluster.disks[1].clear_faults();
    cluster.until(is_open, "complete");
    assert_eq!(cluster.produce(1, "t", "x"), Some((0, 0)));
    assert_eq!(cluster.log_end(2, "t"), Offset(1), "acknowledged by both");
}

#[test]
fn a_topics_counters_keep_the_counts_of_removed_replicas_until_it_is_deleted() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[1]);
    assert_eq!(cluster.produce(1, "t", "x"), Some((0, 0)));
    let partitions = &cluster.node(1).broker.partitions;
    let (before, name) = (partitions.counts_by_topic(), partitions.all()[0].name.clone());
    assert_eq!(before[&name.topic].messages_in, 1);
    let removed = partitions.remove(name.topic_id, name.index).unwrap();
    assert_eq!(partitions.counts_by_topic(), before);
    partitions.insert(removed);
    assert_eq!(
        partitions.counts_by_topic()[&name.topic].messages_in,
        2,
        "a new replica adds its own counts"
    );
    partitions.remove(name.topic_id, name.index);
    partitions.forget_deleted_topic(name.topic_id);
    assert!(partitions.counts_by_topic().is_empty());
}

#[test]
fn a_log_that_stays_unopened_is_a_critical_health_issue() {
    let mut cluster = Cluster::start(3);
    cluster.disks[1].fail(Fault::on(OpKind::Write).path("*/t-0/*").error(Errno::NoSpace));
    cluster.create("t", &[2]);
    let is_reported = |cluster: &Cluster| {
        let issues = cluster.node(2).broker.health_issues();
        issues.iter().any(|issue| issue.cause.name() == "unopened-log" && issue.is_critical())
    };
    assert!(!is_reported(&cluster));
    cluster.until(is_reported, "reported");
    cluster.disks[1].clear_faults();
    cluster.until(|cluster| !is_reported(cluster), "resolved");
}

/// Broker 2 leads `a` and `b`, and its request to add broker 3 to both ISRs is held.
fn expanding() -> Cluster {
    let mut cluster = Cluster::start(3);
    ["a", "b"].iter().for_each(|topic| cluster.create(topic, &[2, 1, 3]));
    cluster.kill(3);
    cluster.until(|cluster| cluster.isr("a").len() == 2, "without broker 3");
    cluster.holds = |_, call| is_api(call, ApiKey::AlterPartition);
    cluster.start_node(3);
    cluster.run_without_responses(35_000);
    cluster.holds = |from, call| {
        is_api(call, ApiKey::AlterPartition) || (from, call.line) == (3, TrafficClass::Replicas)
    };
    cluster
}

#[test]
fn an_isr_expansion_without_a_response_keeps_holding_back_the_high_watermark() {
    let mut cluster = expanding();
    cluster.run_without_responses(1000);
    assert_eq!(cluster.produce(2, "a", "x"), None);
    // Produce between a timeout and the retry, too.
    for _ in 0..1800 {
        cluster.step(40);
        cluster.fail_held(CallError::NoAnswer);
        cluster.node(2).connect().ask(cluster.node(2), 9, &produce_request("a", "x"));
    }
    assert_eq!(
        cluster.replica(2, "a").high_watermark(),
        Offset(0),
        "broker 3 may have been elected"
    );
    cluster.heal();
    cluster.until(|cluster| cluster.replica(2, "a").high_watermark() > Offset(0), "committing");
}

#[test]
fn errors_in_an_alter_partition_response_apply_per_partition() {
    use m::alter_partition_response::{PartitionData, TopicData};
    let mut cluster = expanding();
    cluster.run_without_responses(50_000);
    cluster.run_for(200);
    let image = cluster.node(1).broker.image();
    let topic = |(name, error): (&str, ErrorCode)| TopicData {
        topic_id: image.topic(name).unwrap().id,
        partitions: vec![PartitionData { error_code: error.code(), ..Default::default() }],
        ..Default::default()
    };
    let topics =
        [("a", ErrorCode::IneligibleReplica), ("b", ErrorCode::NotController)].map(topic).into();
    let response = m::AlterPartitionResponse { topics, ..Default::default() };
    let frame =
        ottla_protocol::frame::encode_response(ApiKey::AlterPartition, 3, 0, &response).unwrap();
    let (_, call) = cluster.held.extract_if(.., |(from, _)| *from == 2).next().unwrap();
    call.complete(&cluster.node(2).broker, Ok(frame.bytes.slice(4..)));
    assert_eq!(cluster.produce(2, "a", "x"), Some((0, 0)), "definitely rejected");
    assert_eq!(cluster.produce(2, "b", "x"), None, "undecided");
    cluster.heal();
    cluster.until(|cluster| cluster.isr("b").len() == 3, "expanded by a retry");
}

#[test]
fn a_fetch_of_an_earlier_broker_epoch_is_rejected() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[1, 2]);
    let topic_id = cluster.replica(1, "t").name.topic_id;
    let partitions = vec![FetchPartition { partition_max_bytes: 1, ..Default::default() }];
    let topics = vec![FetchTopic { topic_id, partitions, ..Default::default() }];
    let mut request = FetchRequest { topics, ..Default::default() };
    request.replica_state.replica_id = 2;
    for (age, want) in [(0, ErrorCode::None), (1, ErrorCode::NotLeaderOrFollower)] {
        request.replica_state.replica_epoch = cluster.node(2).broker.epoch() - age;
        let response = cluster.ask(1, 15, &request).unwrap();
        assert_eq!(response.responses[0].partitions[0].error_code, want.code());
    }
}

#[test]
fn delete_records_waits_for_the_live_followers() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[1, 2, 3]);
    (0..3).for_each(|offset| assert_eq!(cluster.produce(1, "t", "x"), Some((0, offset))));
    assert_eq!(cluster.delete_records(1, "t", 1), (0, 1));
    assert_eq!([2, 3].map(|id| cluster.log_start(id, "t")), [1, 1]);
    cluster.silent.push(2);
    assert_eq!(cluster.delete_records(1, "t", 2), (ErrorCode::RequestTimedOut.code(), 1));
    cluster.until(|cluster| cluster.is_fenced(3), "without broker 3");
    assert_eq!(cluster.delete_records(1, "t", 3), (0, 3));
}

#[test]
fn a_fetch_session_repeats_the_high_watermark_for_a_new_leader_epoch() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[1, 2]);
    let mut session_id = 0;
    for (session_epoch, current_leader_epoch, responses) in [(0, -1, 1), (1, -1, 0), (2, 0, 1)] {
        let partition = FetchPartition {
            current_leader_epoch,
            log_start_offset: 0,
            partition_max_bytes: 1,
            ..Default::default()
        };
        let topics = vec![FetchTopic {
            topic: "t".into(),
            partitions: vec![partition],
            ..Default::default()
        }];
        let request =
            FetchRequest { replica_id: 2, session_id, session_epoch, topics, ..Default::default() };
        let response = cluster.ask(1, 12, &request).unwrap();
        assert_eq!(response.responses.len(), responses, "session epoch {session_epoch}");
        session_id = response.session_id;
    }
}

#[test]
fn a_waiting_produce_fails_only_if_a_reassignment_moves_the_leader() {
    for (target, want) in [([1, 2], ErrorCode::None), ([2, 3], ErrorCode::NotLeaderOrFollower)] {
        let mut cluster = Cluster::start(3);
        cluster.create("t", &[1, 2, 3]);
        cluster.silent.push(2); // Broker 3 holds back the high watermark.
        let mut client = cluster.node(1).connect();
        let request = m::ProduceRequest { acks: -1, timeout_ms: 30_000, ..crate::fetch::produce() };
        client.ask(cluster.node(1), 9, &request);
        assert!(client.response().is_none());
        cluster.begin_reassignment("t", &target, true);
        cluster.run_for(1500);
        client.settle(cluster.node(1));
        let response = client.answer::<m::ProduceRequest>(9).unwrap();
        assert_eq!(response.responses[0].partition_responses[0].error_code, want.code());
    }
}

#[test]
fn a_truncation_removes_the_cleaner_offset_from_the_checkpoint() {
    const FILE: &str = "/data/cleaner-offset-checkpoint";
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[2, 3]);
    cluster.configure(
        (2, "t"),
        &[
            ("unclean.leader.election.enable", "true"),
            ("flush.messages", "1"),
            ("segment.index.bytes", "12"),
        ],
    );
    assert_eq!(cluster.produce(2, "t", "shared"), Some((0, 0)));
    cluster.kill(3);
    (1..4).for_each(|offset| assert_eq!(cluster.produce(2, "t", "lost"), Some((0, offset))));
    cluster.kill(2);
    cluster.disks[1].put(FILE, b"0\n1\nt 0 3\n");
    cluster.start_node(3);
    cluster.until(|cluster| cluster.leader("t") == 3, "led by broker 3");
    cluster.run_for(100);
    (1..6).for_each(|offset| assert_eq!(cluster.produce(3, "t", "new"), Some((0, offset))));
    cluster.start_node(2);
    cluster.until(|cluster| cluster.isr("t").len() == 2, "in sync");
    assert_eq!(cluster.disks[1].crash_drop_all().get(FILE).unwrap(), b"0\n0\n");
}

/// Builds a Fetch request for topic "t" from offset 0.
fn fetch_request() -> FetchRequest {
    FetchRequest { max_wait_ms: 0, ..crate::fetch::fetch(&[0]) }
}

#[test]
fn a_throttled_follower_below_the_log_start_gets_offset_out_of_range() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[1, 2, 3]);
    cluster.kill(3);
    cluster.configure((2, "t"), &[("leader.replication.throttled.replicas", "*")]);
    cluster.configure((4, "1"), &[("leader.replication.throttled.rate", "1000")]);
    for offset in 0..2 {
        assert_eq!(cluster.produce(1, "t", &"x".repeat(10_000)), Some((0, offset)));
    }
    assert_eq!(cluster.delete_records(1, "t", 1), (0, 1));
    for (offset, want) in [(1, ErrorCode::None), (0, ErrorCode::OffsetOutOfRange)] {
        let mut request = FetchRequest { replica_id: 3, ..fetch_request() };
        request.topics[0].partitions[0].fetch_offset = offset;
        let response = cluster.ask(1, 12, &request).unwrap();
        let data = &response.responses[0].partitions[0];
        assert_eq!(data.error_code, want.code(), "offset {offset}");
        assert!(data.records.as_ref().is_none_or(Records::is_empty), "offset {offset}");
    }
}

#[test]
fn a_follower_is_throttled_only_until_producers_wait_for_it() {
    let mut cluster = Cluster::start(2);
    // The test sends the follower's fetches itself.
    cluster.holds = |_, call| call.line == ottla_broker::TrafficClass::Replicas;
    cluster.create("t", &[1]);
    for offset in 0..2 {
        assert_eq!(cluster.produce(1, "t", &"x".repeat(100_000)), Some((0, offset)));
    }
    cluster.configure((2, "t"), &[("leader.replication.throttled.replicas", "*")]);
    cluster.configure((4, "1"), &[("leader.replication.throttled.rate", "1000")]);
    cluster.begin_reassignment("t", &[1, 2], true);
    let gets_records = |cluster: &mut Cluster, offset| {
        let mut request = FetchRequest { replica_id: 2, ..fetch_request() };
        request.topics[0].partitions[0].fetch_offset = offset;
        request.topics[0].partitions[0].partition_max_bytes = 1;
        let data = cluster.ask(1, 12, &request).unwrap().responses.remove(0).partitions.remove(0);
        assert_eq!(data.error_code, 0, "offset {offset}");
        !data.records.unwrap().is_empty()
    };
    assert!(gets_records(&mut cluster, 0));
    assert!(!gets_records(&mut cluster, 1), "the backlog waits for the quota");

    assert_eq!(cluster.produce(1, "t", "late"), Some((0, 2)));
    assert!(gets_records(&mut cluster, 2), "it has reached the log end of its previous fetch");
    assert_eq!(cluster.isr("t"), [1]);
    assert_eq!(cluster.produce(1, "t", "blocked"), None, "producers do wait for it");
}

#[test]
fn past_traffic_of_in_sync_replicas_does_not_stall_a_throttled_replica() {
    for (side, broker) in [("leader", "1"), ("follower", "2")] {
        let mut cluster = Cluster::start(2);
        cluster.create("busy", &[1, 2]);
        cluster.create("t", &[1]);
        cluster.configure((4, broker), &[(&format!("{side}.replication.throttled.rate"), "1000")]);
        // The in-sync replica of "busy" uses 200 s of the quota.
        for (topic, bytes) in [("t", 900), ("busy", 100_000)] {
            let replicas = format!("{side}.replication.throttled.replicas");
            cluster.configure((2, topic), &[(&replicas, "*")]);
            for offset in 0..2 {
                assert_eq!(cluster.produce(1, topic, &"x".repeat(bytes)), Some((0, offset)));
            }
        }
        cluster.begin_reassignment("t", &[1, 2], true);
        cluster.run_for(15_000);
        assert_eq!(cluster.isr("t"), [1, 2], "{side}");
    }
}

#[test]
fn a_consumer_is_not_sent_to_a_replica_that_lacks_its_listener() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[1, 2]);
    assert_eq!(cluster.produce(1, "t", "x"), Some((0, 0)));
    let request = FetchRequest { rack_id: "r2".into(), ..fetch_request() };
    for (listener, want) in [("PLAINTEXT", 2), ("EXTERNAL", -1)] {
        let mut client = cluster.node(1).connect_to(listener, ListenerKind::Broker, 9092);
        let response = client.call(cluster.node(1), 11, &request);
        assert_eq!(response.responses[0].partitions[0].preferred_read_replica, want, "{listener}");
    }
}
