//! Metadata that never stops changing, commits slowly or reaches a broker late.

use super::*;

/// Delivers the held requests to their controllers.
fn deliver_held(cluster: &mut Cluster) {
    for (from, call) in std::mem::take(&mut cluster.held) {
        let to = (i32::from(call.to.port) - PORTS) / 10;
        let target = cluster.node(to);
        let mut client = target.connect_to("CONTROLLER", ListenerKind::Controller, call.to.port);
        client.send(target, call.frame.slice(4..));
        let (from, to) = (from as usize - 1, to as usize - 1);
        cluster.carried.push(Carried { from, to, client, call: Some(call) });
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
    cluster.until(|_| replica.topic_config().min_insync_replicas == 1, "reconfigured");
    let offsets = replica.with_replica(|_, it| (it.high_watermark.0, it.log_end.0)).unwrap();
    assert_eq!(offsets, (0, 1), "broker 3 is eligible, and lacks the record");
}
