//! Metadata changes while one of broker 2's two disks is paused.

use std::sync::Arc;

use ottla_broker::Partition;
use ottla_broker::jobs::DirectoryWork;

use super::*;

/// Returns three brokers. The topic `paused` is on one of broker 2's disks, and `healthy` on the other.
fn start() -> (Cluster, Arc<Partition>) {
    let mut cluster = Cluster::start(3);
    ottla_test_node::node::add_directory(&cluster.disks[1], 2, "/more");
    cluster.overrides.push((2, "log.dir.failure.timeout.ms", "600000"));
    cluster.restart_with(2, "log.dirs", "/data,/more");
    cluster.create("healthy", &[2, 3]);
    cluster.create("paused", &[2, 3]);
    cluster.create("inherited", &[3, 2]);
    cluster.run_for(1000);
    let paused = cluster.replica(2, "paused");
    assert_eq!(paused.directory().path, Path::new("/more"));
    (cluster, paused)
}

/// Runs `steps` while a write holds the replica's lock. The directory's jobs wait until [`resume`].
fn during_write(cluster: &mut Cluster, paused: &Partition, steps: impl FnOnce(&mut Cluster)) {
    cluster.node(2).world.set_paused_dir(Some(paused.directory().path.clone()));
    cluster.node(2).world.advance(200);
    let run = |_: &mut ottla_replication::partition::LockedPartition<'_>| {
        steps(cluster);
        Ok::<_, ErrorCode>(())
    };
    paused.locked(run).unwrap();
}

fn resume(cluster: &mut Cluster) {
    cluster.node(2).world.set_paused_dir(None);
    cluster.run_for(300);
}

fn error_of(cluster: &Cluster, client: &mut Client) -> Option<i16> {
    client.settle(cluster.node(2));
    Some(client.answer::<ProduceRequest>(9)?.responses[0].partition_responses[0].error_code)
}

pub(super) fn delete_topic(cluster: &mut Cluster, name: &str) {
    let topic_names = vec![name.into()];
    let request = m::DeleteTopicsRequest { topic_names, timeout_ms: 1000, ..Default::default() };
    assert_eq!(cluster.ask(1, 5, &request).unwrap().responses[0].error_code, 0);
}

#[test]
fn an_isr_shrink_reaches_the_other_partitions_and_the_paused_one_commits_only_after_it() {
    let (mut cluster, paused) = start();
    cluster.kill(3);
    let [mut early, mut late] = [0; 2].map(|_| cluster.node(2).connect());
    early.ask(cluster.node(2), 9, &produce_request("paused", "x"));
    during_write(&mut cluster, &paused, |cluster| {
        cluster.until(|cluster| cluster.isr("paused") == [2], "shrunk");
        cluster.run_for(600);
        assert_eq!(cluster.produce(2, "healthy", "x"), Some((0, 0)));
        assert_eq!(cluster.produce(2, "inherited", "x"), Some((0, 0)));
    });
    late.ask(cluster.node(2), 9, &ProduceRequest { acks: 1, ..produce_request("paused", "y") });
    cluster.run_for(300);
    assert_eq!([&mut early, &mut late].map(|client| error_of(&cluster, client)), [None; 2]);
    assert_eq!(paused.high_watermark(), Offset(0));
    assert!(!paused.has_complete_isr());
    resume(&mut cluster);
    assert_eq!([&mut early, &mut late].map(|client| error_of(&cluster, client)), [Some(0); 2]);
    assert_eq!(paused.high_watermark(), Offset(2));
}

#[test]
fn a_raised_min_isr_applies_before_the_isr_shrink_that_follows_it() {
    let (mut cluster, paused) = start();
    cluster.kill(3);
    cluster.node(2).connect().ask(cluster.node(2), 9, &produce_request("paused", "x"));
    during_write(&mut cluster, &paused, |cluster| {
        cluster.configure((2, "paused"), &[("min.insync.replicas", "2")]);
        cluster.until(|cluster| cluster.isr("paused") == [2], "shrunk");
        cluster.run_for(600);
    });
    resume(&mut cluster);
    assert_eq!((paused.high_watermark(), paused.log_end_offset()), (Offset(0), Offset(1)));
}

#[test]
fn the_append_that_was_paused_is_not_acknowledged_under_the_former_metadata() {
    let (mut cluster, _) = start();
    cluster.create("alone", &[2]);
    let alone = cluster.replica(2, "alone");
    let suspended = Arc::clone(&alone);
    cluster.disks[1].during_next_write(move || suspended.set_deferred_changes(true));
    let mut producer = cluster.node(2).connect();
    producer.ask(cluster.node(2), 9, &ProduceRequest { acks: 1, ..produce_request("alone", "x") });
    assert_eq!(error_of(&cluster, &mut producer), None);
    assert_eq!((alone.high_watermark(), alone.log_end_offset()), (Offset(0), Offset(1)));
    alone.set_deferred_changes(false);
    alone.resume_after_changes();
    cluster.run_for(100);
    assert_eq!(error_of(&cluster, &mut producer), Some(0));
}

#[test]
fn a_follower_adopts_a_high_watermark_that_was_in_flight_only_after_its_deferred_changes() {
    let (mut cluster, _) = start();
    let follower = cluster.replica(2, "inherited");
    assert_eq!(cluster.produce(3, "inherited", "x"), Some((0, 0)));
    assert_eq!(follower.high_watermark(), Offset(0));
    follower.set_deferred_changes(true);
    cluster.run_for(1000);
    assert_eq!(follower.high_watermark(), Offset(0));
    follower.set_deferred_changes(false);
    follower.resume_after_changes();
    assert_eq!(follower.high_watermark(), Offset(1));
}

#[test]
fn retention_waits_for_a_limit_that_was_raised_during_the_pause() {
    let (mut cluster, paused) = start();
    assert_eq!(cluster.produce(2, "paused", "x"), Some((0, 0)));
    cluster.configure((2, "paused"), &[("retention.ms", "1")]);
    cluster.run_for(600);
    during_write(&mut cluster, &paused, |cluster| {
        cluster.configure((2, "paused"), &[("retention.ms", "-1")]);
        cluster.run_for(600);
    });
    cluster.node(2).broker.run_in_all_directories(DirectoryWork::Retention);
    resume(&mut cluster);
    cluster.run_for(2000);
    assert_eq!(cluster.log_start(2, "paused"), 0);
    cluster.configure((2, "paused"), &[("retention.ms", "1")]);
    cluster.run_for(600);
    cluster.node(2).broker.run_in_all_directories(DirectoryWork::Retention);
    assert_eq!(cluster.log_start(2, "paused"), 1, "the old limit would have deleted the record");
}

#[test]
fn a_topic_that_is_recreated_during_the_pause_begins_empty_and_delays_no_other_topic() {
    let (mut cluster, paused) = start();
    assert_eq!(cluster.produce(2, "paused", "old"), Some((0, 0)));
    during_write(&mut cluster, &paused, |cluster| {
        for _ in 0..2 {
            delete_topic(cluster, "paused");
            cluster.run_for(600);
            cluster.create("paused", &[2, 3]);
        }
        let not_leader = ErrorCode::NotLeaderOrFollower.code();
        assert_eq!(cluster.produce(2, "paused", "new"), Some((not_leader, -1)));
        cluster.create("other", &[2, 3]);
        assert_eq!(cluster.produce(2, "other", "x"), Some((0, 0)));
    });
    resume(&mut cluster);
    assert!(paused.is_removed() && !paused.has_deferred_changes());
    assert_eq!(cluster.produce(2, "paused", "new"), Some((0, 0)));
    assert_eq!(cluster.node(2).broker.partitions.all().len(), 4);
}

#[test]
fn a_replica_is_deleted_once_although_its_partition_changes_again_during_the_pause() {
    let (mut cluster, paused) = start();
    during_write(&mut cluster, &paused, |cluster| {
        for broker in [3, 1] {
            cluster.begin_reassignment("paused", &[broker], true);
            cluster.until(|cluster| cluster.replicas("paused") == [broker], "reassigned");
            cluster.run_for(600);
        }
    });
    resume(&mut cluster);
    assert!(paused.is_removed());
    assert_eq!(paused.directory().offline(), None);
}

#[test]
fn a_paused_leader_sends_its_clients_to_its_successor_and_follows_it_after_the_pause() {
    let (mut cluster, paused) = start();
    cluster.begin_reassignment("paused", &[3, 2], false);
    during_write(&mut cluster, &paused, |cluster| {
        let request = m::ElectLeadersRequest { topic_partitions: None, ..Default::default() };
        cluster.ask(1, 2, &request).unwrap();
        cluster.until(|cluster| cluster.leader("paused") == 3, "led by broker 3");
        cluster.run_for(600);
        let not_leader = ErrorCode::NotLeaderOrFollower.code();
        assert_eq!(cluster.produce(2, "paused", "x"), Some((not_leader, -1)));
    });
    resume(&mut cluster);
    assert_eq!(cluster.produce(3, "paused", "x"), Some((0, 0)));
    assert_eq!((cluster.isr("paused").len(), paused.log_end_offset()), (2, Offset(1)));
}

#[test]
fn a_follower_without_a_fetch_session_replicates_the_partitions_of_the_healthy_disk() {
    let (mut cluster, paused) = start();
    cluster.kill(3);
    cluster.until(|cluster| cluster.isr("healthy") == [2], "shrunk");
    cluster.run_for(600);
    assert_eq!(cluster.produce(2, "healthy", "x"), Some((0, 0)));
    during_write(&mut cluster, &paused, |cluster| {
        cluster.start_node(3);
        cluster.run_for(2000);
        assert_eq!(cluster.log_end(3, "healthy"), Offset(1));
    });
    resume(&mut cluster);
    cluster.until(|cluster| cluster.isr("paused").len() == 2, "in sync");
}
