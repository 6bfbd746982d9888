//! Heartbeats, fencing and controlled shutdown.

use std::time::Duration;

use super::*;

#[test]
fn a_listener_that_was_never_reached_does_not_fence_its_broker() {
    let mut cluster = Cluster::stopped(4, 3);
    cluster.holds = |_, call| call.line == TrafficClass::Probe && call.to.port == 9040;
    cluster.start_nodes(1..=4);
    let leader = cluster.controller(1);
    // The new controller's probe comes before the broker's heartbeat.
    cluster.holds = |from, call| {
        (call.line == TrafficClass::Probe && call.to.port == 9040)
            || (from, call.line) == (4, TrafficClass::Controller)
    };
    cluster.fail_held(CallError::Refused);
    cluster.kill(leader);
    for _ in 0..200 {
        cluster.step(10);
        cluster.fail_held(CallError::Refused);
    }
    let image = cluster.node(leader % 3 + 1).broker.image();
    assert_eq!([leader, 4].map(|id| image.is_alive(BrokerId(id))), [false, true]);
}

/// A proxy fails, and breaks all connections at once. Brokers 3 to 5 look connected for another 300 ms.
#[test]
fn a_near_broker_keeps_its_session_while_the_refusals_of_distant_ones_are_in_flight() {
    let mut cluster = Cluster::start(5);
    cluster.run_for(1000);
    cluster.holds = |_, _| true;
    cluster.close_connections_from(2);
    for _ in 0..30 {
        cluster.step(10);
        let near: Vec<_> = cluster.held.extract_if(.., |(_, call)| call.to.port == 9020).collect();
        for (from, call) in near {
            call.complete(&cluster.node(from).broker, Err(CallError::Refused("refused".into())));
        }
    }
    (3..=5).for_each(|id| cluster.close_connections_from(id));
    for _ in 0..50 {
        cluster.fail_held(CallError::Refused);
        cluster.step(10);
    }
    assert_eq!([2, 3, 4, 5].map(|id| cluster.is_fenced(id)), [false; 4]);
}

#[test]
fn heartbeats_have_their_own_connection_and_time_out_within_the_session() {
    let mut cluster = Cluster::start(2);
    cluster.holds = |_, call| call.line == TrafficClass::Controller;
    cluster.node(2).connect().ask(cluster.node(2), 5, &CreateTopicsRequest::default());
    cluster.run_for(600);
    let sent = |key| &cluster.held.iter().find(|(_, call)| is_api(call, key)).unwrap().1;
    assert_ne!(sent(ApiKey::BrokerHeartbeat).channel, sent(ApiKey::Envelope).channel);
    assert!(sent(ApiKey::BrokerHeartbeat).timeout <= Duration::from_secs(1));
}

#[test]
fn a_voter_change_does_not_share_a_connection_with_other_forwarded_requests() {
    let mut cluster = Cluster::start(2);
    cluster.holds = |_, call| is_api(call, ApiKey::Envelope);
    cluster.node(2).connect().ask(cluster.node(2), 0, &m::AddRaftVoterRequest::default());
    cluster.node(2).connect().ask(cluster.node(2), 5, &CreateTopicsRequest::default());
    cluster.step(10);
    assert_ne!(cluster.held[0].1.channel, cluster.held[1].1.channel);
}

#[test]
fn controller_socket_timeout_limits_one_attempt() {
    let mut cluster = Cluster::start(2);
    cluster.restart_with(2, "controller.socket.timeout.ms", "700");
    cluster.holds = |_, call| is_api(call, ApiKey::Envelope);
    cluster.node(2).connect().ask(cluster.node(2), 5, &CreateTopicsRequest::default());
    cluster.step(10);
    assert_eq!(cluster.held[0].1.timeout, Duration::from_millis(700));
}

#[test]
fn the_control_tick_takes_no_partition_lock() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[2, 1]);
    let node = cluster.node(2);
    node.world.set_disk_hung(true);
    node.world.advance(20_000);
    // It would deadlock here.
    cluster.replica(2, "t").with_replica(|_, _| node.broker.tick_control()).unwrap();
    let calls = node.world.take_calls();
    for key in [ApiKey::BrokerHeartbeat, ApiKey::AlterPartition] {
        assert!(calls.iter().any(|call| is_api(call, key)), "{key:?}");
    }
}

#[test]
fn controlled_shutdown_can_be_disabled() {
    let mut cluster = Cluster::start(2);
    for (enabled, want) in [("true", Stage::Leaving), ("false", Stage::Gone)] {
        cluster.restart_with(2, "controlled.shutdown.enable", enabled);
        cluster.node(2).broker.begin_controlled_shutdown(Duration::from_secs(5));
        assert_eq!(cluster.node(2).broker.stage(), want);
    }
}

#[test]
fn a_dynamic_setting_is_checked_against_the_file_of_its_broker() {
    use ottla_protocol::messages::{AlterConfigsRequest, alter_configs_request as replace};
    let mut cluster = Cluster::start(2);
    cluster.restart_with(2, "num.replica.fetchers", "8");
    for (key, value, want) in [
        ("num.replica.fetchers", "16", 0),
        ("num.replica.fetchers", "2", 42),
        ("cordoned.log.dirs", "/unknown", 42),
    ] {
        let (name, value) = (key.into(), Some(value.into()));
        let resources = vec![replace::AlterConfigsResource {
            resource_type: 4,
            resource_name: "2".into(),
            configs: vec![replace::AlterableConfig { name, value, ..Default::default() }],
            ..Default::default()
        }];
        let request = AlterConfigsRequest { resources, validate_only: true, ..Default::default() };
        let response = cluster.ask(2, 2, &request).unwrap();
        assert_eq!(response.responses[0].error_code, want, "{key}: {response:?}");
    }
    cluster.configure((4, "2"), &[("num.replica.fetchers", "12")]);
}

#[test]
fn an_unexpected_registration_error_is_retried() {
    let mut cluster = Cluster::stopped(2, 1);
    cluster.start_node(1);
    cluster.holds = |_, call| is_api(call, ApiKey::BrokerRegistration);
    cluster.prepare(2);
    cluster.until(|cluster| !cluster.held.is_empty(), "registering");
    let (_, call) = cluster.held.remove(0);
    call.complete(&cluster.node(2).broker, Ok(vec![0; 5].into()));
    cluster.heal();
    cluster.until(|cluster| cluster.node(2).broker.stage() == Stage::Registered, "registered");
}

#[test]
fn a_rejected_heartbeat_is_not_repeated_at_once() {
    let mut cluster = Cluster::start(2);
    cluster.holds = |_, call| is_api(call, ApiKey::BrokerHeartbeat);
    cluster.until(|cluster| !cluster.held.is_empty(), "sending a heartbeat");
    cluster.run_for(600);
    assert_eq!(cluster.held.len(), 1, "only one is in flight");
    let (_, call) = cluster.held.remove(0);
    call.complete(&cluster.node(2).broker, Ok(vec![0; 5].into()));
    (0..3).for_each(|_| cluster.step(10));
    assert!(cluster.held.is_empty());
    cluster.until(|cluster| !cluster.held.is_empty(), "sending the next heartbeat");
}

#[test]
fn brokers_register_their_directories_once_the_metadata_version_has_them() {
    let mut cluster = Cluster::stopped(2, 1);
    let levels = [("metadata.version", 16), ("eligible.leader.replicas.version", 0)];
    cluster.disks[0] = ottla_test_node::node::formatted_at(&levels);
    (1..=2).for_each(|id| cluster.start_node(id));
    cluster.create("t", &[1, 2]);
    let before = cluster.node(1).broker.image();
    let feature_updates = vec![FeatureUpdateKey {
        feature: "metadata.version".into(),
        max_version_level: 17,
        ..Default::default()
    }];
    let request = UpdateFeaturesRequest { feature_updates, ..Default::default() };
    assert_eq!(cluster.ask(1, 1, &request).unwrap().error_code, 0);
    cluster.run_for(2000);
    let after = cluster.node(1).broker.image();
    for id in 1..=2 {
        let [old, new] = [&before, &after].map(|image| image.broker(BrokerId(id)).unwrap());
        assert_eq!(old.log_dirs, []);
        assert_eq!(new.log_dirs, [directory_of(id)]);
        assert_eq!((new.epoch, new.fenced), (old.epoch, false));
    }
}
