//! Controlled shutdown on an idle, busy or degraded cluster.

use ottla_fixtures::controller::Cluster;
use ottla_metadata::{ControllerCommand, DiskCondition, DiskReport};

/// Creates a cluster in which broker 2 has begun its controlled shutdown.
fn stopping(replicas: &[i32]) -> Cluster {
    let mut cluster = Cluster::brokers(&[2, 3]);
    cluster.create("t", &[replicas]);
    assert!(!may_exit(&mut cluster, 2));
    cluster
}

fn may_exit(cluster: &mut Cluster, id: i32) -> bool {
    cluster.send_heartbeat(id, false, true).should_shut_down
}

#[test]
fn a_new_controller_waits_for_the_other_brokers_but_for_no_further_record() {
    let mut cluster = stopping(&[2, 3]);
    cluster.controller.resign();
    cluster.controller.activate(cluster.now());
    assert!(!may_exit(&mut cluster, 2), "broker 3 may not know that it leads");
    cluster.send_heartbeat(3, false, false);
    assert!(may_exit(&mut cluster, 2));
}

#[test]
fn later_records_do_not_prolong_the_wait() {
    let mut cluster = stopping(&[2, 3]);
    let informed = cluster.heartbeat(3);
    cluster.run(ControllerCommand::NoOp);
    assert!(!may_exit(&mut cluster, 2));
    cluster.run(informed);
    assert!(may_exit(&mut cluster, 2));
}

#[test]
fn a_frozen_broker_is_awaited_only_until_it_is_fenced() {
    let mut cluster = stopping(&[2, 3]);
    cluster.millis = 9000;
    assert!(!may_exit(&mut cluster, 2));
    cluster.run(ControllerCommand::FenceStale);
    assert!(may_exit(&mut cluster, 2));
}

#[test]
fn stopping_brokers_do_not_wait_for_each_other() {
    let mut cluster = stopping(&[2, 3]);
    assert!(!may_exit(&mut cluster, 3));
    assert!(may_exit(&mut cluster, 3) && may_exit(&mut cluster, 2));
}

#[test]
fn a_broker_that_is_fenced_meanwhile_may_exit_at_once() {
    let mut cluster = stopping(&[2, 3]);
    cluster.millis = 9000;
    cluster.run(ControllerCommand::FenceStale);
    assert!(may_exit(&mut cluster, 2));
}

#[test]
fn a_delayed_heartbeat_that_unfences_a_stopping_broker_does_not_strand_it() {
    let mut cluster = stopping(&[2]);
    cluster.millis = 9000;
    cluster.run(ControllerCommand::FenceStale);
    cluster.send_heartbeat(2, false, false);
    may_exit(&mut cluster, 2);
    cluster.send_heartbeat(3, false, false);
    assert!(may_exit(&mut cluster, 2));
}

#[test]
fn a_broker_that_cannot_apply_metadata_is_not_awaited() {
    let mut cluster = Cluster::brokers(&[2, 3]);
    cluster.create("t", &[&[2], &[3]]);
    let mut stale = cluster.heartbeat(3);
    DiskReport { condition: DiskCondition::Impaired, stalled: Vec::new() }.attach(&mut stale);
    assert!(!may_exit(&mut cluster, 2));
    for _ in 0..4 {
        cluster.millis += 2000;
        cluster.run(stale.clone());
    }
    assert!(may_exit(&mut cluster, 2));
}
