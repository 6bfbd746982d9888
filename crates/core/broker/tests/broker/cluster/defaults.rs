//! What a cluster keeps when its operator has configured neither replication nor syncs.

use super::*;

fn unconfigured(brokers: i32, controllers: i32) -> Cluster {
    Cluster { has_kafkas_defaults: false, ..Cluster::stopped(brokers, controllers) }
}

fn creation(name: &str) -> CreateTopicsRequest {
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: -1,
        ..Default::default()
    };
    CreateTopicsRequest { topics: vec![topic], timeout_ms: 60_000, ..Default::default() }
}

fn min_isr(cluster: &Cluster) -> usize {
    ottla_metadata::min_isr(&cluster.node(1).broker.image(), "t", 1)
}

#[test]
fn a_topic_gets_one_replica_per_broker_up_to_three() {
    let mut cluster = unconfigured(4, 1);
    for (id, factor) in [(1, 1), (2, 2), (3, 3), (4, 3)] {
        cluster.start_node(id);
        let created = cluster.ask(1, 7, &creation(&format!("t{id}"))).unwrap().topics.remove(0);
        assert_eq!((created.error_code, created.replication_factor), (0, factor));
    }
    assert_eq!(min_isr(&cluster), 1, "growth must not make the first topics reject writes");
}

#[test]
fn the_third_broker_of_a_new_cluster_raises_the_min_isr_unless_somebody_has_set_it() {
    for (setter, expected) in [("nobody", 2), ("controller", 1), ("broker", 1), ("client", 1)] {
        let mut cluster = unconfigured(3, 1);
        match setter {
            "controller" => cluster.overrides.push((1, "min.insync.replicas", "1")),
            "broker" => cluster.overrides.push((3, "min.insync.replicas", "1")),
            _ => {}
        }
        cluster.start_nodes([1, 2]);
        if setter == "client" {
            let config = AlterableConfig {
                name: "min.insync.replicas".into(),
                value: Some("1".into()),
                ..Default::default()
            };
            let resources = vec![AlterConfigsResource {
                resource_type: 4,
                configs: vec![config],
                ..Default::default()
            }];
            let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
            assert_eq!(cluster.ask(1, 1, &request).unwrap().responses[0].error_code, 0);
        }
        assert_eq!(min_isr(&cluster), 1, "{setter}");
        cluster.start_node(3);
        assert_eq!(min_isr(&cluster), expected, "{setter}");
    }
}

#[test]
fn a_first_topic_waits_ten_seconds_for_the_third_broker() {
    for (does_third_start, factor) in [(true, 3), (false, 2)] {
        let mut cluster = unconfigured(3, 3);
        cluster.start_nodes([1, 2]);
        let mut client = cluster.node(1).connect();
        client.ask(cluster.node(1), 7, &creation("t"));
        cluster.run_for(3000);
        assert!(cluster.node(1).broker.image().topic("t").is_none());
        if does_third_start {
            cluster.start_node(3);
        }
        cluster.run_for(if does_third_start { 500 } else { 7500 });
        client.settle(cluster.node(1));
        let created = client.answer::<CreateTopicsRequest>(7).unwrap().topics.remove(0);
        assert_eq!((created.error_code, created.replication_factor), (0, factor));
    }
}

#[test]
fn a_record_that_an_isr_shrink_acknowledges_is_on_the_leaders_disk() {
    let mut cluster = Cluster::start_with(&[("ottla.log.background.flush.ms", "-1")]);
    cluster.create("t", &[2, 3]);
    assert_eq!(cluster.produce(2, "t", "replicated"), Some((0, 0)));
    assert_eq!(cluster.replica(2, "t").recovery_point(), Offset(0), "two copies need no sync");
    cluster.kill(3);
    assert_eq!(cluster.produce(2, "t", "alone"), Some((0, 1)));
    cluster.cut_power(2);
    cluster.start_node(2);
    assert_eq!(cluster.log_end(2, "t"), Offset(2));
}

#[test]
fn a_follower_keeps_a_confirmed_deletion_through_a_crash() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[2, 3]);
    (0..5).for_each(|offset| assert_eq!(cluster.produce(2, "t", "x"), Some((0, offset))));
    cluster.run_for(1500);
    assert_eq!(cluster.delete_records(2, "t", 3), (0, 3));
    cluster.cut_power(2);
    cluster.cut_power(3);
    cluster.start_node(3);
    assert_eq!(cluster.log_start(3, "t"), 3);
}

#[test]
fn a_single_replica_accepts_writes_while_further_ones_are_copied() {
    let mut cluster = Cluster::start_with(&[("min.insync.replicas", "2")]);
    cluster.create("t", &[2]);
    assert_eq!(cluster.produce(2, "t", "x"), Some((0, 0)));
    cluster.stalled = |link| link.line == TrafficClass::Replicas;
    cluster.begin_reassignment("t", &[2, 3, 4], true);
    cluster.run_for(1000);
    assert_eq!((cluster.replicas("t").len(), cluster.isr("t").len()), (3, 1));
    assert_eq!(cluster.produce(2, "t", "x"), Some((0, 1)));
}
