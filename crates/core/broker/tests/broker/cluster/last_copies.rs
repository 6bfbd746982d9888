//! Recovery and reassignments destroy no last copy.

use super::*;

const KEPT: &str = "kept-records";

fn has_file_with(cluster: &Cluster, id: i32, text: &str) -> bool {
    let disk = &cluster.disks[id as usize - 1];
    let has_text = |bytes: Vec<u8>| bytes.windows(text.len()).any(|it| it == text.as_bytes());
    let dirs = cluster.directories(id, "t").into_iter().map(|name| Path::new("/data").join(name));
    let mut files = dirs.flat_map(|dir| {
        disk.list(&dir).unwrap().into_iter().map(move |entry| dir.join(entry.name))
    });
    files.any(|path| disk.get(path).is_some_and(has_text))
}

/// Only broker 4 has synced the acknowledged record at offset 1, and returns after the recovery has elected another.
/// With `starts_twice`, it also runs for a moment before the others return.
fn after_a_late_return(starts_twice: bool) -> Cluster {
    let mut cluster = Cluster::start_with(&[("min.insync.replicas", "2")]);
    cluster.create("t", &[2, 3, 4]);
    assert_eq!(cluster.produce(2, "t", "old"), Some((0, 0)));
    cluster.run_for(1500);
    for id in ["2", "3"] {
        cluster.configure((4, id), &[("ottla.log.background.flush.ms", "-1")]);
    }
    assert_eq!(cluster.produce(2, "t", "acknowledged"), Some((0, 1)));
    cluster.run_for(1500);
    cluster.cut_power(4);
    cluster.until(|cluster| cluster.is_fenced(4), "without broker 4");
    [2, 3].into_iter().for_each(|id| cluster.cut_power(id));
    if starts_twice {
        cluster.until(|cluster| cluster.leader("t") < 0, "without a leader");
        cluster.start_node(4);
        cluster.kill(4);
        cluster.kill(1);
        cluster.start_node(1);
    }
    cluster.start_nodes([2, 3]);
    cluster.run_for(35_000);
    cluster.start_node(4);
    cluster.until(|cluster| cluster.isr("t").len() == 3, "in sync");
    assert_eq!(cluster.log_end(4, "t"), Offset(1));
    cluster
}

#[test]
fn a_late_replica_keeps_what_it_truncates_until_the_topic_would_delete_it() {
    for end in ["DeleteRecords", "retention", "operator", "full disk"] {
        let mut cluster = after_a_late_return(false);
        cluster.kill(4);
        cluster.start_node(4);
        cluster.run_for(11_000);
        assert!(has_file_with(&cluster, 4, "acknowledged"));
        let issues = cluster.issues(4, KEPT);
        assert!(issues[0].starts_with("partition t-0 may have lost"), "{issues:?}");
        assert!(issues[0].contains("`ottla log dump --records /data/t-0."), "{issues:?}");
        match end {
            "DeleteRecords" => {
                assert_eq!(cluster.delete_records(cluster.leader("t"), "t", 1), (0, 1))
            }
            "retention" => cluster.configure((2, "t"), &[("retention.ms", "1000")]),
            "operator" => {
                let stray =
                    cluster.directories(4, "t").into_iter().find(|it| it.ends_with("-stray"));
                cluster.disks[3].remove_dir_all(&Path::new("/data").join(stray.unwrap())).unwrap();
            }
            _ => {
                let space = cluster.disks[3].space(Path::new("/data")).unwrap();
                cluster.disks[3].set_capacity(Some(space.total - space.available));
            }
        }
        cluster.run_for(21_000);
        assert!(!has_file_with(&cluster, 4, "acknowledged"), "{end}");
        assert_eq!(cluster.issues(4, KEPT), [""; 0], "{end}");
    }
}

#[test]
fn a_late_replica_also_keeps_its_records_after_a_further_restart() {
    assert!(has_file_with(&after_a_late_return(true), 4, "acknowledged"));
}

#[test]
fn a_leader_that_loses_its_power_alone_keeps_nothing() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[2, 3]);
    assert_eq!(cluster.produce(2, "t", "old"), Some((0, 0)));
    cluster.stalled = |link| link.line == TrafficClass::Replicas;
    cluster.run_for(1000);
    assert_eq!(cluster.produce(2, "t", "uncommitted"), None);
    cluster.cut_power(2);
    cluster.stalled = |_| false;
    assert!(has_file_with(&cluster, 2, "uncommitted"));
    cluster.until(|cluster| cluster.leader("t") == 3, "led by broker 3");
    cluster.start_node(2);
    cluster.until(|cluster| cluster.isr("t").len() == 2, "in sync");
    assert!(!has_file_with(&cluster, 2, "uncommitted"));
    assert_eq!(cluster.issues(2, KEPT), [""; 0]);
}

/// A reassignment has moved the only replica from broker 2 to broker 3, which has died at once.
fn after_a_move_to_a_dead_broker() -> Cluster {
    let mut cluster = Cluster::start_with(&[("log.segment.delete.delay.ms", "0")]);
    cluster.create("t", &[2]);
    assert_eq!(cluster.produce(2, "t", "acknowledged"), Some((0, 0)));
    cluster.begin_reassignment("t", &[3], false);
    cluster.until(|cluster| cluster.replicas("t") == [3], "reassigned");
    cluster.kill(3);
    cluster.run_for(30_000);
    assert!(has_file_with(&cluster, 2, "acknowledged"));
    assert!(cluster.issues(2, KEPT)[0].starts_with("partition t-0 has no leader"));
    cluster
}

#[test]
fn a_removed_replica_stays_if_it_is_assigned_again_during_the_outage() {
    let mut cluster = after_a_move_to_a_dead_broker();
    cluster.begin_reassignment("t", &[2, 3], true);
    cluster.run_for(30_000);
    assert!(has_file_with(&cluster, 2, "acknowledged"));
    assert_eq!(cluster.issues(2, KEPT).len(), 1);
}

#[test]
fn a_removed_replica_stays_until_a_remaining_one_has_shown_that_it_is_alive() {
    let mut cluster = after_a_move_to_a_dead_broker();
    cluster.start_node(3);
    cluster.until(|cluster| cluster.directories(2, "t").is_empty(), "rid of the replica");
    assert_eq!(cluster.issues(2, KEPT), [""; 0]);
}

#[test]
fn a_removed_replica_outlasts_a_leader_with_a_new_disk_and_its_own_restart() {
    let mut cluster = after_a_move_to_a_dead_broker();
    cluster.configure((2, "t"), &[("unclean.leader.election.enable", "true")]);
    cluster.disks[2] = ottla_test_node::node::replacement_for(3);
    cluster.start_node(3);
    cluster.until(|cluster| cluster.leader("t") == 3, "led by the empty replica");
    cluster.cut_power(2);
    cluster.start_node(2);
    cluster.run_for(60_000);
    assert!(has_file_with(&cluster, 2, "acknowledged"));
    assert_eq!(cluster.issues(2, KEPT).len(), 1);
}
