//! Graceful shutdown while the controllers are frozen or stopped, or the disk is slow.

use std::time::Duration;

use super::*;

/// Begins a controlled shutdown, and returns the node's stage after `millis`.
fn stage_after(cluster: &mut Cluster, id: i32, millis: i64) -> Stage {
    cluster.node(id).broker.begin_controlled_shutdown(Duration::from_mins(5));
    cluster.run_without_responses(millis);
    cluster.node(id).broker.stage()
}

#[test]
fn a_stopping_leader_serves_until_a_silent_controller_returns() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[2, 3]);
    // An earlier outage of the controller is no evidence.
    cluster.kill(1);
    cluster.run_for(500);
    cluster.start_node(1);
    cluster.run_for(1000);
    cluster.silent.push(0);
    cluster.holds = |_, call| call.to.port == 9011;
    assert_eq!(stage_after(&mut cluster, 2, 20_000), Stage::Leaving);
    assert_eq!(cluster.produce(2, "t", "x"), Some((0, 0)));
    cluster.silent.clear();
    cluster.heal();
    cluster.until(|cluster| cluster.node(2).broker.stage() == Stage::Gone, "handed over");
    assert_eq!(cluster.leader("t"), 3);
}

#[test]
fn a_stopping_leader_serves_until_the_only_controller_has_restarted() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[2, 3]);
    cluster.kill(1);
    assert_eq!(stage_after(&mut cluster, 2, 12_000), Stage::Leaving);
    cluster.start_node(1);
    cluster.until(|cluster| cluster.node(2).broker.stage() == Stage::Gone, "handed over");
    assert_eq!(cluster.leader("t"), 3);
}

#[test]
fn no_node_waits_long_for_a_quorum_whose_majority_has_stopped() {
    for last in 1..=3 {
        let mut cluster = Cluster::stopped(4, 3);
        cluster.start_nodes(1..=4);
        (1..=3).filter(|id| *id != last).for_each(|id| cluster.kill(id));
        stage_after(&mut cluster, 4, 0);
        assert_eq!(stage_after(&mut cluster, last, 19_750), Stage::Leaving, "{last}");
        cluster.run_for(500);
        assert_eq!([last, 4].map(|id| cluster.node(id).broker.stage()), [Stage::Gone; 2], "{last}");
    }
}

#[test]
fn a_stopped_minority_does_not_end_the_wait() {
    let mut cluster = Cluster::start_quorum(3);
    cluster.kill(2);
    cluster.silent.push(2);
    cluster.holds = |_, call| call.to.port == 9031;
    assert_eq!(stage_after(&mut cluster, 1, 20_000), Stage::Leaving);
}

#[test]
fn stopped_voters_count_after_their_addresses_have_vanished() {
    let mut cluster = Cluster::start_quorum(3);
    cluster.kill(3);
    cluster.until(|cluster| cluster.is_fenced(3), "without node 3");
    cluster.holds = |_, call| call.to.port == 9031;
    cluster.run_without_responses(2000);
    cluster.kill(2);
    cluster.run_without_responses(5000);
    cluster.holds = |_, _| true;
    assert_eq!(stage_after(&mut cluster, 1, 5250), Stage::Gone);
}

#[test]
fn a_shutdown_is_clean_however_long_the_logs_take_to_sync() {
    let mut cluster = Cluster::start(2);
    cluster.disks[1].refuse_tree_syncs();
    for topic in ["a", "b"] {
        cluster.create(topic, &[2]);
        assert_eq!(cluster.produce(2, topic, "x"), Some((0, 0)));
    }
    let world = cluster.node(2).world.clone();
    cluster.disks[1].during_next_sync(move || world.advance(10_000));
    cluster.node(2).broker.shut_down();
    assert!(cluster.disks[1].get("/data/.kafka_cleanshutdown").is_some());
}

#[test]
fn a_stopping_leader_serves_until_a_controller_that_hung_has_restarted() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[2, 3]);
    cluster.silent.push(0);
    cluster.holds = |_, call| call.to.port == 9011;
    assert_eq!(stage_after(&mut cluster, 2, 25_000), Stage::Leaving);
    cluster.kill(1);
    cluster.silent.clear();
    cluster.heal();
    cluster.run_for(12_000);
    assert_eq!(cluster.node(2).broker.stage(), Stage::Leaving);
    cluster.start_node(1);
    cluster.until(|cluster| cluster.node(2).broker.stage() == Stage::Gone, "handed over");
    assert_eq!(cluster.leader("t"), 3);
}

/// Stops every node but `last` like a container, whose address then drops packets. `last` sees its connections
/// close only if `is_noticed`.
fn vanish_around(cluster: &mut Cluster, last: i32, is_noticed: bool) {
    cluster.holds = |from, call| (i32::from(call.to.port) - PORTS) / 10 != from;
    if !is_noticed {
        let sent = cluster.carried.extract_if(.., |it| it.from as i32 + 1 == last);
        cluster.held.extend(sent.map(|it| (last, it.call.unwrap())));
    }
    (1..=cluster.nodes.len() as i32).filter(|id| *id != last).for_each(|id| cluster.kill(id));
}

#[test]
fn a_node_stops_within_the_grace_period_however_the_voters_vanish() {
    let mut waiting = Vec::new();
    // The last node is the active controller, either standby, or only a broker.
    for last in 1..=4 {
        for (is_noticed, fails_later) in [(true, false), (false, false), (false, true)] {
            let mut cluster = Cluster::stopped(4, 3);
            cluster.start_nodes(1..=4);
            vanish_around(&mut cluster, last, is_noticed);
            assert_eq!(stage_after(&mut cluster, last, 18_000), Stage::Leaving, "{last}");
            if fails_later {
                // Connections fail at once when the kernel finds the hosts unreachable.
                cluster.heal();
            }
            cluster.run_without_responses(8000);
            if cluster.node(last).broker.stage() != Stage::Gone {
                waiting.push((last, is_noticed, fails_later));
            }
        }
    }
    assert_eq!(waiting, []);
}

#[test]
fn the_last_broker_does_not_wait_for_voters_that_vanish_in_controlled_shutdown() {
    for last in 1..=3 {
        let mut cluster = Cluster::start_quorum(3);
        let others = [last % 3 + 1, (last + 1) % 3 + 1];
        for id in others {
            let topic = format!("t{id}");
            let assignments = vec![CreatableReplicaAssignment {
                broker_ids: vec![id, last],
                ..Default::default()
            }];
            let topics = vec![CreatableTopic {
                name: topic.as_str().into(),
                num_partitions: -1,
                replication_factor: -1,
                assignments,
                ..Default::default()
            }];
            let request = CreateTopicsRequest { topics, timeout_ms: 1000, ..Default::default() };
            assert_eq!(cluster.ask(last, 5, &request).unwrap().topics[0].error_code, 0);
        }
        for id in others {
            stage_after(&mut cluster, id, 0);
        }
        let is_last = |cluster: &Cluster| {
            cluster.node(last).broker.image().brokers().filter(|it| it.is_active()).count() == 1
        };
        cluster.until(is_last, "left with one active broker");
        vanish_around(&mut cluster, last, false);
        assert_eq!(stage_after(&mut cluster, last, 8000), Stage::Gone, "{last}");
    }
}
