//! Metadata that never stops changing, commits slowly or reaches a broker late.

use super::*;

/// Delivers the held requests to their controllers.
fn deliver_held(cluster: &mut Cluster) {
    for (from, call) in std::mem::take(&mut cluster.held) {
        cluster.transmit(Link::of(from, &call), call);
    }
}

/// Makes the active controller append a record, without waiting for its commit.
fn change_metadata(cluster: &Cluster) {
    let node = cluster.node(cluster.controller(1));
    let request = m::AllocateProducerIdsRequest {
        broker_id: node.broker.node_id().0,
        broker_epoch: node.broker.epoch(),
        ..Default::default()
    };
    node.connect_controller().ask(node, 0, &request);
}

#[test]
fn slow_commits_extend_only_the_sessions_of_brokers_that_wait_for_them() {
    let mut cluster = Cluster::stopped(4, 3);
    cluster.start_nodes(1..=4);
    cluster.holds = |from, call| from < 4 && call.line == TrafficClass::Metadata;
    cluster.silent.push(3);
    for _ in 0..12 {
        for _ in 0..6 {
            change_metadata(&cluster);
            cluster.run_for(250);
        }
        deliver_held(&mut cluster);
        assert!(!(1..=3).any(|id| cluster.is_fenced(id)));
    }
    assert!(cluster.is_fenced(4));
}

#[test]
fn an_observer_that_trails_by_one_fetch_may_become_a_voter() {
    let mut cluster = Cluster::start(2);
    let node = cluster.node(1).broker.clone();
    let key = node.quorum.describe(node.env().now()).observers[0].key;
    cluster.holds = |_, call| call.line == TrafficClass::Metadata;
    for is_fetching in [true, false] {
        for _ in 0..60 {
            change_metadata(&cluster);
            if is_fetching {
                deliver_held(&mut cluster);
            }
            cluster.step(50);
        }
        assert_eq!(node.quorum.is_caught_up(key, node.env().now()), is_fetching);
    }
}

#[test]
fn a_deposed_leader_commits_nothing_under_a_lower_min_isr_that_it_learns_at_the_same_time() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[2, 3]);
    cluster.configure((2, "t"), &[("min.insync.replicas", "2")]);
    cluster.kill(3);
    cluster.until(|cluster| cluster.isr("t") == [2], "without broker 3");
    cluster.ask(2, 9, &ProduceRequest { acks: 1, ..produce_request("t", "x") }).unwrap();
    cluster.holds = |from, _| from == 2;
    cluster.until(|cluster| cluster.leader("t") == -1, "offline");
    cluster.configure((2, "t"), &[("min.insync.replicas", "1")]);
    cluster.holds = |from, call| (from, call.line) == (2, TrafficClass::Controller);
    cluster.fail_held(CallError::NoAnswer);
    let replica = cluster.replica(2, "t");
    cluster.until(|_| replica.topic_settings().min_insync_replicas == 1, "reconfigured");
    let offsets = replica.with_replica(|_, it| (it.high_watermark.0, it.log_end.0)).unwrap();
    assert_eq!(offsets, (0, 1), "broker 3 is eligible, and lacks the record");
}

#[test]
fn a_node_that_catches_up_honors_no_revoked_acl() {
    use ottla_security::{Operation, Resource};
    let mut cluster = Cluster::stopped(2, 1);
    for id in [1, 2] {
        let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        cluster.overrides.extend([
            (id, "authorizer.class.name", authorizer),
            (id, "super.users", "User:ANONYMOUS"),
            (id, "controller.quorum.fetch.max.bytes", "1"),
        ]);
    }
    cluster.start_node(1);
    let creations = vec![m::create_acls_request::AclCreation {
        resource_type: 2,
        resource_name: "t".into(),
        resource_pattern_type: 3,
        principal: "User:alice".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
        ..Default::default()
    }];
    cluster.ask(1, 3, &m::CreateAclsRequest { creations, ..Default::default() }).unwrap();
    let filters = vec![m::delete_acls_request::DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    }];
    cluster.ask(1, 3, &m::DeleteAclsRequest { filters, ..Default::default() }).unwrap();

    cluster.prepare(2);
    let broker = cluster.node(2).broker.clone();
    let alice = ottla_broker::ForwardedClient {
        principal: "User:alice".into(),
        is_by_token: false,
        address: [127, 0, 0, 1].into(),
    };
    let mut had_acl = false;
    for _ in 0..200 {
        cluster.node(2).pass(1);
        cluster.carry();
        let has_acl = !broker.image().rules().is_empty();
        had_acl |= has_acl;
        assert!(!broker.may(&alice, Operation::Read, Resource::Topic("t")));
        assert!(!(has_acl && broker.quorum.has_caught_up()));
    }
    assert!(had_acl && broker.quorum.has_caught_up() && broker.has_current_metadata());
}
