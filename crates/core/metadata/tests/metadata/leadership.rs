//! Handover, periodic elections, reassignment and placement while brokers are down.

use ottla_fixtures::controller::{Cluster, incarnation, registration};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages as m;

/// The leader proposes an ISR. Returns the error code.
fn propose(cluster: &mut Cluster, isr: &[i32]) -> i16 {
    use m::alter_partition_request::{PartitionData, TopicData};
    let old = cluster.partition();
    let partition = PartitionData {
        leader_epoch: old.leader_epoch.0,
        partition_epoch: old.partition_epoch,
        new_isr: isr.to_vec(),
        ..Default::default()
    };
    let topic_id = cluster.image().topic("t").unwrap().id;
    let request = m::AlterPartitionRequest {
        broker_id: old.leader.0,
        broker_epoch: cluster.heartbeat(old.leader.0).broker_epoch,
        topics: vec![TopicData { topic_id, partitions: vec![partition], ..Default::default() }],
        ..Default::default()
    };
    cluster.request::<m::AlterPartitionResponse>(request).topics[0].partitions[0].error_code
}

#[test]
fn a_leader_hands_over_only_to_members_of_the_isr() {
    let mut cluster = Cluster::brokers(&[1, 2, 3]);
    cluster.create("t", &[&[1, 2, 3]]);
    assert_eq!(propose(&mut cluster, &[1, 3]), 0);
    assert_eq!(propose(&mut cluster, &[]), ErrorCode::InvalidRequest.code());
    assert_eq!(propose(&mut cluster, &[2, 3]), ErrorCode::InvalidRequest.code());
    assert_eq!(propose(&mut cluster, &[3]), ErrorCode::NewLeaderElected.code());
    assert_eq!((cluster.partition().leader.0, cluster.partition().isr.len()), (3, 1));
}

#[test]
fn a_reassignment_waits_for_a_retained_replica_only_if_the_replication_factor_shrinks() {
    use m::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
    for (target, waits) in [(vec![1, 2, 4], false), (vec![2, 4], true)] {
        let mut cluster = Cluster::brokers(&[1, 2, 3, 4]);
        cluster.create("t", &[&[1, 2, 3]]);
        cluster.send_heartbeat(2, true, false);
        let partitions =
            vec![ReassignablePartition { replicas: Some(target), ..Default::default() }];
        let topics = vec![ReassignableTopic { name: "t".into(), partitions, ..Default::default() }];
        cluster.run(m::AlterPartitionReassignmentsRequest { topics, ..Default::default() });
        assert_eq!(propose(&mut cluster, &[1, 3, 4]), 0);
        assert_eq!(cluster.partition().is_reassigning(), waits);
    }
}

#[test]
fn a_rack_that_is_down_gets_a_replica_before_another_rack_gets_two() {
    let mut cluster = Cluster::new();
    for (id, rack) in [(1, "a"), (2, "a"), (3, "b"), (4, "c")] {
        let request = registration(id, incarnation(id as u128));
        cluster.run(m::BrokerRegistrationRequest { rack: Some(rack.into()), ..request });
        cluster.send_heartbeat(id, id == 4, false);
    }
    let random = &mut ottla_metadata::SplitMix64(1);
    for factor in [2, 3] {
        for replicas in
            ottla_metadata::placement::place(cluster.image(), random, 12, factor).unwrap()
        {
            assert!(replicas.contains(&BrokerId(3)) && replicas[0] != BrokerId(4), "{replicas:?}");
            assert_eq!(replicas.contains(&BrokerId(4)), factor == 3, "{replicas:?}");
        }
    }
}

fn in_racks(brokers: i32, racks: i32) -> Cluster {
    let mut cluster = Cluster::new();
    for id in 1..=brokers {
        let (request, rack) = (registration(id, incarnation(id as u128)), (id % racks).to_string());
        cluster.run(m::BrokerRegistrationRequest { rack: Some(rack.into()), ..request });
        cluster.send_heartbeat(id, false, false);
    }
    cluster
}

#[test]
fn the_brokers_of_a_rack_get_about_equally_many_replicas() {
    for (brokers, racks) in [(3, 2), (4, 1), (5, 1), (5, 2), (6, 3), (9, 3), (10, 3)] {
        let (cluster, random) = (in_racks(brokers, racks), &mut ottla_metadata::SplitMix64(1));
        for (size, factor) in (1..40).chain([219, 360]).flat_map(|size| [(size, 2), (size, 3)]) {
            let placed = ottla_metadata::placement::place(cluster.image(), random, size, factor)
                .unwrap()
                .concat();
            for rack in 0..racks {
                let ids = (1..=brokers).filter(|id| id % racks == rack);
                let counts: Vec<_> =
                    ids.map(|id| placed.iter().filter(|one| one.0 == id).count()).collect();
                let spread = counts.iter().max().unwrap() - counts.iter().min().unwrap();
                assert!(
                    spread <= 2,
                    "{brokers} brokers, {racks} racks, {size} x {factor}: {counts:?}"
                );
            }
        }
    }
}

#[test]
fn topics_of_any_size_spread_the_leaderships_of_a_failed_broker() {
    for (brokers, racks) in [(3, 3), (3, 1), (6, 3), (5, 1), (9, 3)] {
        let cluster = in_racks(brokers, racks);
        let random = &mut ottla_metadata::SplitMix64(1);
        for size in [1, 3, 6, 50, 6000] {
            let place =
                |_| ottla_metadata::placement::place(cluster.image(), random, size, 3).unwrap();
            let led: Vec<_> =
                (0..6000 / size).flat_map(place).filter(|all| all[0] == BrokerId(1)).collect();
            let others = (2..=brokers).filter(|id| racks == 1 || id % racks != 1);
            let taken: Vec<_> =
                others.map(|id| led.iter().filter(|all| all[1] == BrokerId(id)).count()).collect();
            let (least, most) = (taken.iter().min().unwrap(), taken.iter().max().unwrap());
            assert!(
                2 * most <= 3 * least,
                "{brokers} brokers, {racks} racks, {size} partitions: {taken:?}"
            );
        }
    }
}

/// Runs the periodic checks at a time and returns the number of elections.
fn check_at(cluster: &mut Cluster, millis: u64) -> usize {
    cluster.millis = millis;
    let commands = cluster.controller.due_elections(cluster.now());
    commands.into_iter().map(|command| cluster.records(command).len()).sum()
}

#[test]
fn leadership_returns_to_the_preferred_replica_once_it_is_in_sync() {
    for (enabled, leader) in [("true", 1), ("false", 2)] {
        let settings = [("auto.leader.rebalance.enable", enabled)];
        let broker = ottla_config::BrokerConfig::load(None, &settings).unwrap().0.into();
        let mut cluster = Cluster::with(ottla_metadata::ControllerConfig {
            broker,
            ..ottla_fixtures::controller::config()
        });
        cluster.start_broker(1, incarnation(1));
        cluster.start_broker(2, incarnation(2));
        cluster.create("t", &[&[1, 2]]);
        propose(&mut cluster, &[2]);
        assert_eq!(check_at(&mut cluster, 300_000), 0);
        propose(&mut cluster, &[2, 1]);
        assert_eq!(check_at(&mut cluster, 599_999), 0);
        check_at(&mut cluster, 600_000);
        assert_eq!(cluster.partition().leader.0, leader);
    }
}

#[test]
fn enabling_unclean_elections_elects_leaders_in_bounded_rounds() {
    let mut cluster = Cluster::brokers(&[1, 2]);
    cluster.create("t", &vec![&[1, 2][..]; 1200]);
    for (id, fenced) in [(2, true), (1, true), (2, false)] {
        cluster.send_heartbeat(id, fenced, false);
    }
    assert!(cluster.controller.take_notices()[0].starts_with("partition t-0 stays offline"));
    assert_eq!(check_at(&mut cluster, 300_000), 0);
    cluster.configure("unclean.leader.election.enable", "TRUE");
    assert_eq!([600_000, 600_100].map(|ms| check_at(&mut cluster, ms)), [1000, 200]);
}

/// Reassigns the first partition of topic `t`. Returns the error code.
fn reassign(cluster: &mut Cluster, target: &[i32], allow_replication_factor_change: bool) -> i16 {
    use m::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
    let partitions =
        vec![ReassignablePartition { replicas: Some(target.to_vec()), ..Default::default() }];
    let topics = vec![ReassignableTopic { name: "t".into(), partitions, ..Default::default() }];
    let request = m::AlterPartitionReassignmentsRequest {
        topics,
        allow_replication_factor_change,
        ..Default::default()
    };
    let response: m::AlterPartitionReassignmentsResponse = cluster.request(request);
    response.responses[0].partitions[0].error_code
}

#[test]
fn a_leader_that_completes_its_own_removal_gets_new_leader_elected() {
    let mut cluster = Cluster::brokers(&[1, 2]);
    cluster.create("t", &[&[1]]);
    reassign(&mut cluster, &[2], true);
    assert_eq!(propose(&mut cluster, &[1, 2]), ErrorCode::NewLeaderElected.code());
    assert_eq!(cluster.partition().leader, BrokerId(2));
}

#[test]
fn the_replication_factor_of_a_reassigning_partition_is_that_of_its_target() {
    let mut cluster = Cluster::brokers(&[1, 2, 3]);
    cluster.create("t", &[&[1]]);
    reassign(&mut cluster, &[1, 2], true);
    assert_eq!(reassign(&mut cluster, &[1, 3], false), 0);
    assert_eq!(reassign(&mut cluster, &[3], false), ErrorCode::InvalidReplicationFactor.code());
}

#[test]
fn the_active_controllers_own_dynamic_config_decides_unclean_elections() {
    use ottla_metadata::ConfigResource;
    const KEY: &str = "unclean.leader.election.enable";
    for (cluster_wide, own, leader) in [("false", "true", 2), ("true", "false", -1)] {
        let mut cluster = Cluster::brokers(&[1, 2, 3]);
        cluster.create("t", &[&[3, 2]]);
        cluster.append(&[
            ConfigResource::default_broker().config_record(KEY, Some(cluster_wide)),
            ConfigResource::broker(BrokerId(1)).config_record(KEY, Some(own)),
        ]);
        propose(&mut cluster, &[3]);
        cluster.send_heartbeat(3, true, false);
        assert_eq!(cluster.partition().leader.0, leader, "{own}");
    }
}

#[test]
fn the_leaderships_of_a_broker_fail_over_to_all_other_racks() {
    let mut cluster = Cluster::new();
    for (id, rack) in [(1, "a"), (2, "b"), (3, "c")] {
        let request = registration(id, incarnation(id as u128));
        cluster.run(m::BrokerRegistrationRequest { rack: Some(rack.into()), ..request });
        cluster.send_heartbeat(id, false, false);
    }
    let random = &mut ottla_metadata::SplitMix64(1);
    for factor in [2, 3] {
        let placed = ottla_metadata::placement::place(cluster.image(), random, 6, factor).unwrap();
        let pairs: std::collections::BTreeSet<_> = placed.iter().map(|ids| &ids[..2]).collect();
        assert_eq!(pairs.len(), 6, "{placed:?}");
    }
}

#[test]
fn an_isr_shrink_bumps_the_leader_epoch_only_before_metadata_version_3_6() {
    for (level, epoch) in [(11, 1), (12, 0)] {
        let levels = [("metadata.version", level), ("eligible.leader.replicas.version", 0)];
        let mut cluster = Cluster::with(ottla_metadata::ControllerConfig {
            bootstrap: ottla_metadata::bootstrap::feature_records(&levels),
            ..ottla_fixtures::controller::config()
        });
        cluster.start_broker(1, incarnation(1));
        cluster.start_broker(2, incarnation(2));
        cluster.create("t", &[&[1, 2]]);
        for isr in [&[1][..], &[1, 2]] {
            assert_eq!(propose(&mut cluster, isr), 0);
            assert_eq!(cluster.partition().leader_epoch.0, epoch, "{level} {isr:?}");
        }
    }
}

#[test]
fn removing_a_follower_bumps_the_leader_epoch() {
    let mut cluster = Cluster::brokers(&[1, 2]);
    cluster.create("t", &[&[1, 2]]);
    reassign(&mut cluster, &[1], true);
    assert_eq!((cluster.partition().leader.0, cluster.partition().leader_epoch.0), (1, 1));
}

#[test]
fn neither_completing_nor_canceling_a_reassignment_removes_the_whole_isr() {
    use m::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
    let mut cluster = Cluster::brokers(&[1, 2, 3]);
    cluster.create("t", &[&[1]]);
    reassign(&mut cluster, &[2, 3], true);
    propose(&mut cluster, &[1, 2]);
    cluster.send_heartbeat(1, true, false);
    let partitions = vec![ReassignablePartition { replicas: None, ..Default::default() }];
    let topics = vec![ReassignableTopic { name: "t".into(), partitions, ..Default::default() }];
    let cancel = m::AlterPartitionReassignmentsRequest { topics, ..Default::default() };
    assert_eq!(cluster.records(cancel), []);
    assert_eq!(reassign(&mut cluster, &[1], true), 0);
    assert_eq!(cluster.partition().isr, [BrokerId(2)]);
    assert!(cluster.partition().is_reassigning());
}

#[test]
fn a_stopping_broker_neither_rejoins_the_isr_nor_wins_an_unclean_election() {
    let mut cluster = Cluster::brokers(&[2, 3]);
    cluster.create("t", &[&[2, 3]]);
    cluster.configure("unclean.leader.election.enable", "true");
    cluster.send_heartbeat(2, false, true);
    assert_eq!(propose(&mut cluster, &[3, 2]), ErrorCode::IneligibleReplica.code());
    cluster.send_heartbeat(3, true, false);
    assert_eq!(cluster.partition().leader(), None);
}

#[test]
fn brokers_that_expire_together_are_fenced_in_turn_and_none_stays_leader() {
    let mut cluster = Cluster::brokers(&[1, 2, 3]);
    cluster.create("t", &[&[1, 2, 3]]);
    cluster.millis = 10_000;
    cluster.send_heartbeat(3, false, false);
    for leader in [2, 3, 3] {
        cluster.run(ottla_metadata::ControllerCommand::FenceStale);
        assert_eq!(cluster.partition().leader.0, leader);
    }
}
