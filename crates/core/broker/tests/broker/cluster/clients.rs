//! Client-visible cluster behaviour: addresses, automatic topics and the workarounds for librdkafka.

use super::*;

fn connect(cluster: &Cluster, software: &str) -> Client {
    let mut client = cluster.node(1).connect();
    let request = m::ApiVersionsRequest {
        client_software_name: software.into(),
        client_software_version: "2.16.0".into(),
        ..Default::default()
    };
    assert_eq!(client.call(cluster.node(1), 3, &request).error_code, 0);
    client
}

/// Starts two brokers. AddOffsetsToTxn would wait without the offsets topic.
fn with_offsets_topic() -> Cluster {
    let mut cluster = Cluster::start(2);
    cluster.create(ottla_broker::coordinator::group::OFFSETS_TOPIC, &[1]);
    cluster
}

fn create_automatically(cluster: &Cluster, name: &str) {
    let topics = Some(vec![MetadataRequestTopic { name: Some(name.into()), ..Default::default() }]);
    let request = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
    cluster.node(2).connect().call(cluster.node(2), 12, &request);
}

#[test]
fn all_brokers_advertise_the_same_addresses() {
    let mut cluster = Cluster::start(2);
    cluster.run_for(100);
    let [first, second] =
        [1, 2].map(|id| cluster.ask(id, 12, &MetadataRequest::default()).unwrap().brokers);
    assert_eq!(first, second);
}

#[test]
fn automatic_topics_get_the_defaults_of_the_broker_and_are_bounded() {
    let mut cluster = Cluster::start(2);
    cluster.overrides = vec![(2, "num.partitions", "6"), (2, "default.replication.factor", "2")];
    cluster.restart_with(2, "auto.create.topics.enable", "true");
    create_automatically(&cluster, "t");
    cluster.run_for(100);
    assert_eq!(cluster.node(1).broker.image().topic("t").unwrap().partition_count(), 6);
    assert_eq!(cluster.replicas("t").len(), 2);
    for (names, requests) in [(1, 1), (1100, 1000)] {
        (0..1100)
            .for_each(|number| create_automatically(&cluster, &format!("t{}", number % names)));
        let (node, mut sent) = (cluster.node(2), 0);
        // Each response, even an empty one, releases the next request.
        while let Ok([call]) = <[Call; 1]>::try_from(node.world.take_calls()) {
            call.complete(&node.broker, Ok(Vec::new().into()));
            sent += 1;
        }
        assert_eq!(sent, requests);
    }
}

#[test]
fn only_librdkafka_sees_a_fenced_broker_and_only_for_ten_seconds() {
    let mut cluster = Cluster::start(2);
    cluster.run_for(100);
    cluster.kill(2);
    for (millis, want) in [(9000, [2, 2, 1]), (2000, [1, 1, 1])] {
        cluster.run_for(millis);
        let listed = ["librdkafka", "confluent-kafka-go", "apache-kafka-java"].map(|software| {
            connect(&cluster, software)
                .call(cluster.node(1), 12, &MetadataRequest::default())
                .brokers
                .len()
        });
        assert_eq!(listed, want);
    }
}

#[test]
fn librdkafka_is_disconnected_when_it_stalls_in_a_transaction_after_a_fencing() {
    for (software, is_fenced, is_closed) in [
        ("librdkafka", true, true),
        ("librdkafka", false, false),
        ("apache-kafka-java", true, false),
    ] {
        let mut cluster = with_offsets_topic();
        let mut client = connect(&cluster, software);
        client.call(cluster.node(1), 0, &m::AddOffsetsToTxnRequest::default());
        client.call(
            cluster.node(1),
            1,
            &m::EndTxnRequest { committed: true, ..Default::default() },
        );
        if is_fenced {
            cluster.kill(2);
        }
        cluster.run_for(20_000);
        client.call(cluster.node(1), 0, &m::AddOffsetsToTxnRequest::default());
        for (millis, want) in [(1900, false), (200, is_closed)] {
            cluster.run_for(millis);
            client.settle(cluster.node(1));
            assert_eq!(client.connection.should_close().is_some(), want, "{software}, {is_fenced}");
        }
    }
}

#[test]
fn a_transaction_without_offsets_shows_progress_only_after_a_forced_reconnect() {
    let mut cluster = with_offsets_topic();
    for (id, is_closed) in [("slow", true), ("slow", false), ("other", true)] {
        let mut client = connect(&cluster, "librdkafka");
        let end =
            m::EndTxnRequest { transactional_id: id.into(), committed: true, ..Default::default() };
        client.call(cluster.node(1), 3, &end);
        let add = m::AddOffsetsToTxnRequest { transactional_id: id.into(), ..Default::default() };
        client.call(cluster.node(1), 0, &add);
        cluster.run_for(2100);
        client.settle(cluster.node(1));
        assert_eq!(client.connection.should_close().is_some(), is_closed, "{id}");
    }
}

#[test]
fn a_denied_producer_is_not_watched() {
    let mut cluster = Cluster::stopped(2, 1);
    for id in [1, 2] {
        let (key, class) = crate::security::SETTINGS[0];
        cluster.overrides.extend([(id, key, class), (id, "super.users", "User:ANONYMOUS")]);
        cluster.start_node(id);
    }
    cluster.run_for(100);
    assert_eq!(cluster.node(1).broker.image().broker_count(), 2);
    let mut client = crate::security::connect(cluster.node(1), "mallory");
    let software = m::ApiVersionsRequest {
        client_software_name: "librdkafka".into(),
        client_software_version: "2.16.0".into(),
        ..Default::default()
    };
    client.call(cluster.node(1), 3, &software);
    let add = m::AddOffsetsToTxnRequest { transactional_id: "pay".into(), ..Default::default() };
    let denied = ErrorCode::TransactionalIdAuthorizationFailed.code();
    assert_eq!(client.call(cluster.node(1), 0, &add).error_code, denied);
    cluster.run_for(2100);
    client.settle(cluster.node(1));
    assert_eq!(client.connection.should_close(), None);
}

#[test]
fn an_abort_does_not_show_that_librdkafka_reaches_its_group_coordinator() {
    let mut cluster = with_offsets_topic();
    let mut client = connect(&cluster, "librdkafka");
    let mut is_closed_after_a_pause = |has_aborted| {
        client.call(cluster.node(1), 0, &m::AddOffsetsToTxnRequest::default());
        if has_aborted {
            client.call(
                cluster.node(1),
                1,
                &m::EndTxnRequest { committed: false, ..Default::default() },
            );
        }
        cluster.run_for(2100);
        client.settle(cluster.node(1));
        client.connection.should_close().is_some()
    };
    assert!(!is_closed_after_a_pause(true));
    assert!(is_closed_after_a_pause(false));
}

#[test]
fn only_the_second_coordinator_lookup_after_a_fetch_of_librdkafka_is_delayed() {
    let mut cluster = Cluster::start(2);
    cluster.run_for(100);
    // An invalid key type needs no internal topic.
    let lookup = m::FindCoordinatorRequest { key_type: 9, ..Default::default() };
    for (software, is_affected) in [("librdkafka", true), ("apache-kafka-java", false)] {
        let mut client = connect(&cluster, software);
        for fetches in 0..3 {
            let delayed = [(); 3].map(|()| {
                client.call(cluster.node(1), 5, &m::ListOffsetsRequest::default());
                client.ask(cluster.node(1), 2, &lookup);
                let is_delayed = client.response().is_none();
                cluster.run_for(50);
                client.settle(cluster.node(1));
                assert_eq!(client.response().is_some(), is_delayed);
                is_delayed
            });
            assert_eq!(delayed, [false, is_affected && fetches > 0, false], "{software}");
            client.call(cluster.node(1), 12, &m::FetchRequest::default());
        }
    }
}

/// Sends a batch of one record to the topic `t`, by its id, and returns the error.
fn send_sequence(cluster: &Cluster, node: i32, producer: i64, base_sequence: i32) -> ErrorCode {
    send_sequence_as(13, cluster, node, producer, base_sequence)
}

fn send_sequence_as(
    version: i16,
    cluster: &Cluster,
    node: i32,
    producer: i64,
    base_sequence: i32,
) -> ErrorCode {
    use ottla_protocol::ids::{ProducerEpoch, ProducerId};

    let (producer_id, producer_epoch) = (ProducerId(producer), ProducerEpoch(0));
    let options = BatchOptions { producer_id, producer_epoch, base_sequence, ..Default::default() };
    let mut batch = BatchBuilder::new(options);
    batch.append(Timestamp(1_700_000_000_000), None, Some(b"v")).unwrap();
    let mut request = ProduceRequest { acks: 1, ..produce_request("t", "") };
    if version >= 13 {
        request.topic_data[0].name = "".into();
        request.topic_data[0].topic_id = cluster.node(1).broker.image().topic("t").unwrap().id;
    }
    request.topic_data[0].partition_data[0].records =
        Some(Records::Bytes(batch.build().unwrap().into()));
    let response = cluster.node(node).connect().call(cluster.node(node), version, &request);
    ErrorCode::from_code(response.responses[0].partition_responses[0].error_code).unwrap()
}

#[test]
fn no_batch_overtakes_one_whose_topic_id_the_leader_did_not_know_yet() {
    let mut cluster = Cluster::start(2);
    cluster.create_at_controller("t", &[2]);
    assert_eq!(send_sequence(&cluster, 2, 7, 0), ErrorCode::UnknownTopicId);
    cluster.run_for(1000);
    let errors = [1, 0, 1].map(|sequence| send_sequence(&cluster, 2, 7, sequence));
    assert_eq!(errors, [ErrorCode::UnknownTopicId, ErrorCode::None, ErrorCode::None]);
}

#[test]
fn no_batch_overtakes_a_first_batch_that_went_to_the_former_leader() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[2, 3]);
    assert_eq!(send_sequence(&cluster, 2, 6, 40), ErrorCode::None, "there is no former leader");
    cluster.kill(2);
    cluster.until(|cluster| cluster.leader("t") == 3, "led by another broker");
    cluster.run_for(200);
    let (rejected, accepted) = (ErrorCode::NotLeaderOrFollower, ErrorCode::None);
    let errors = [1, 2, 0, 1, 2].map(|sequence| send_sequence(&cluster, 3, 7, sequence));
    assert_eq!(errors, [rejected, rejected, accepted, accepted, accepted]);

    // A producer whose state has expired has no earlier batch to retry.
    let errors = [40, 41, 40, 41].map(|sequence| send_sequence(&cluster, 3, 8, sequence));
    assert_eq!(errors, [rejected, rejected, accepted, accepted]);
}

/// Returns a cluster in which broker 3 has just taken the leadership of `t` from broker 2.
fn after_a_leader_change(producer_expiry_ms: &'static str) -> Cluster {
    let mut cluster = Cluster::stopped(3, 1);
    cluster.overrides.push((3, "producer.id.expiration.ms", producer_expiry_ms));
    cluster.start_nodes(1..=3);
    cluster.create("t", &[2, 3]);
    cluster.kill(2);
    cluster.until(|cluster| cluster.leader("t") == 3, "led by another broker");
    cluster.run_for(200);
    cluster
}

#[test]
fn an_unknown_producer_gets_no_error_once_a_leader_change_is_over() {
    for (producer_expiry_ms, lasts_ms) in [("3000", 3000), ("86400000", 360_000)] {
        let mut cluster = after_a_leader_change(producer_expiry_ms);
        for _ in 0..(lasts_ms - 1000) / 250 {
            cluster.step(250);
        }
        assert_eq!(send_sequence(&cluster, 3, 7, 40), ErrorCode::NotLeaderOrFollower);
        cluster.run_for(1000);
        assert_eq!(send_sequence(&cluster, 3, 8, 40), ErrorCode::None, "after {lasts_ms} ms");
    }
}

#[test]
fn a_client_with_the_produce_version_of_kafkajs_gets_no_error_for_the_former_leader() {
    let cluster = after_a_leader_change("86400000");
    assert_eq!(send_sequence_as(7, &cluster, 3, 7, 40), ErrorCode::None);
    assert_eq!(send_sequence_as(8, &cluster, 3, 8, 40), ErrorCode::NotLeaderOrFollower);
}

#[test]
fn no_batch_overtakes_one_that_went_to_a_leader_whose_replica_has_moved() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[2]);
    cluster.begin_reassignment("t", &[3], true);
    cluster.until(|cluster| cluster.leader("t") == 3, "led by another broker");
    cluster.run_for(200);
    let errors = [1, 0, 1].map(|sequence| send_sequence(&cluster, 3, 7, sequence));
    assert_eq!(errors, [ErrorCode::NotLeaderOrFollower, ErrorCode::None, ErrorCode::None]);
}
