//! Metadata deltas with many changes, also while a broker is down or starting.

use super::*;
use ottla_broker::jobs::DirectoryWork;

fn recreate(cluster: &Cluster, topic: &str, brokers: &[i32]) {
    let request = m::DeleteTopicsRequest {
        topic_names: vec![topic.into()],
        timeout_ms: 1000,
        ..Default::default()
    };
    let response = cluster.node(1).connect().call(cluster.node(1), 4, &request);
    assert_eq!(response.responses[0].error_code, 0);
    cluster.create_at_controller(topic, brokers);
}

#[test]
fn a_topic_that_is_deleted_and_recreated_in_one_delta_keeps_its_new_log() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[2]);
    // The new topic id sorts before the old one in about half of the rounds.
    for round in 0..12 {
        recreate(&cluster, "t", &[2]);
        cluster.run_for(200);
        assert!(cluster.directories(2, "t").contains(&"t-0".to_owned()), "round {round}");
        assert_eq!(cluster.produce(2, "t", "x"), Some((0, 0)), "round {round}");
    }
}

#[test]
fn changes_that_arrive_while_logs_are_opened_are_applied() {
    let mut cluster = Cluster::start(2);
    cluster.create("recreated", &[1, 2]);
    assert_eq!(cluster.produce(1, "recreated", "old"), Some((0, 0)));
    cluster.kill(2);
    cluster.prepare(2);
    let broker = cluster.node(2).broker.clone();
    cluster.until(|_| broker.stage() == Stage::Registered, "registered");
    let tasks = broker.take_over_metadata();
    recreate(&cluster, "recreated", &[1, 2]);
    cluster.create("new", &[1, 2]);
    tasks.iter().for_each(|task| broker.open_log(task));
    broker.serve().unwrap();
    for topic in ["new", "recreated"] {
        cluster.until(|cluster| cluster.isr(topic) == [1, 2], "in sync");
        assert_eq!(cluster.log_end(2, topic), Offset(0));
    }
}

#[test]
fn a_topic_that_is_recreated_while_a_broker_is_down_inherits_nothing() {
    for lost in ["nothing", "the topic id", "the log"] {
        let mut cluster = Cluster::start(2);
        cluster.create("t", &[1, 2]);
        (0..3).for_each(|offset| assert_eq!(cluster.produce(1, "t", "old"), Some((0, offset))));
        cluster.delete_records(1, "t", 2);
        cluster.run_for(1000);
        cluster.node(2).broker.run_in_all_directories(DirectoryWork::RecoveryPoints);
        cluster.kill(2);
        cluster.until(|cluster| cluster.is_fenced(2), "without broker 2");
        match lost {
            "the topic id" => cluster.disks[1].put("/data/t-0/partition.metadata", b""),
            "the log" => cluster.disks[1].remove_dir_all(Path::new("/data/t-0")).unwrap(),
            _ => {}
        }
        recreate(&cluster, "t", &[1, 2]);
        (0..4).for_each(|offset| assert_eq!(cluster.produce(1, "t", "new"), Some((0, offset))));
        cluster.start_node(2);
        cluster.until(|cluster| cluster.isr("t") == [1, 2], "in sync");
        let [leader, follower] =
            [0, 1].map(|at| cluster.disks[at].get("/data/t-0/00000000000000000000.log"));
        assert_eq!(leader, follower, "a crash lost {lost}");
        assert_eq!(cluster.log_start(2, "t"), 0, "a crash lost {lost}");
    }
}

#[test]
fn the_only_replica_of_a_recreated_topic_inherits_no_log_that_lost_its_topic_id() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[2]);
    assert_eq!(cluster.produce(2, "t", "old"), Some((0, 0)));
    cluster.kill(2);
    cluster.disks[1].put("/data/t-0/partition.metadata", b"");
    recreate(&cluster, "t", &[2]);
    cluster.start_node(2);
    assert_eq!(cluster.log_end(2, "t"), Offset(0));
    assert!(cluster.disks[1].tree().iter().any(|path| path.contains("-stray")));
}

#[test]
fn a_log_of_a_known_topic_is_kept_when_a_crash_loses_its_topic_id() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[1, 2]);
    recreate(&cluster, "t", &[1, 2]);
    cluster.run_for(200);
    assert_eq!(cluster.produce(1, "t", "kept"), Some((0, 0)));
    cluster.kill(2);
    cluster.until(|cluster| cluster.is_fenced(2), "without broker 2");
    // Of all unsynced writes, only the records survive the power failure.
    let segment = "/data/t-0/00000000000000000000.log";
    let records = cluster.disks[1].get(segment).unwrap();
    cluster.disks[1] = cluster.disks[1].crash_drop_all();
    cluster.disks[1].put(segment, &records);
    cluster.start_node(2);
    assert!(!cluster.disks[1].tree().iter().any(|path| path.contains("-stray")));
    assert_eq!(cluster.log_end(2, "t").0, 1);
}

#[test]
fn a_log_that_a_failed_directory_kept_is_not_taken_for_the_recreated_topic() {
    let mut cluster = Cluster::start(2);
    cluster.create("first", &[2, 1]);
    ottla_test_node::node::add_directory(&cluster.disks[1], 2, "/more");
    cluster.restart_with(2, "log.dirs", "/data,/more");
    cluster.create("t", &[1, 2]);
    (0..3).for_each(|offset| assert_eq!(cluster.produce(1, "t", "old"), Some((0, offset))));
    cluster.disks[1].fail(Fault::on(OpKind::Rename).path("/more/*").error(Errno::Io));
    recreate(&cluster, "t", &[1, 2]);
    cluster.run_for(1000);
    cluster.kill(2);
    cluster.until(|cluster| cluster.is_fenced(2), "without broker 2");
    // A power failure loses the old log's topic id and the whole new log.
    cluster.disks[1].clear_faults();
    cluster.disks[1].put("/more/t-0/partition.metadata", b"");
    cluster.disks[1].remove_dir_all(Path::new("/data/t-0")).unwrap();
    (0..4).for_each(|offset| assert_eq!(cluster.produce(1, "t", "new"), Some((0, offset))));
    cluster.start_node(2);
    cluster.until(|cluster| cluster.isr("t") == [1, 2], "in sync");
    let [leader, follower] = [1, 2].map(|id| {
        let path = cluster.replica(id, "t").directory().path.join("t-0/00000000000000000000.log");
        cluster.disks[id as usize - 1].get(path)
    });
    assert_eq!(leader, follower);
}

#[test]
fn a_setting_that_changes_while_its_log_is_opened_applies() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[1, 2]);
    cluster.kill(2);
    cluster.prepare(2);
    let broker = cluster.node(2).broker.clone();
    cluster.until(|_| broker.stage() == Stage::Registered, "registered");
    broker.take_over_metadata().iter().for_each(|task| broker.open_log(task));
    cluster.configure((2, "t"), &[("retention.ms", "12345")]);
    broker.serve().unwrap();
    assert_eq!(cluster.replica(2, "t").log_settings().topic.retention_ms, 12345);
}
