//! Full, hung and failed log directories.

use super::*;
use ottla_broker::jobs::DirectoryWork;
use ottla_protocol::records::BatchPlace;

const MORE: &str = "/more";

fn full(path: &str) -> Fault {
    Fault::on(OpKind::Write).path(path).error(Errno::NoSpace)
}

/// Broker 2 has a second log directory, which gets its next replica.
fn with_two_directories() -> Cluster {
    let mut cluster = Cluster::start(2);
    cluster.create("first", &[2, 1]);
    ottla_test_node::node::add_directory(&cluster.disks[1], 2, MORE);
    cluster.restart_with(2, "log.dirs", "/data,/more");
    cluster
}

/// Moves broker 2's replica of topic `t` to its first directory.
fn begin_move(cluster: &mut Cluster) {
    use m::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
    let topics = vec![AlterReplicaLogDirTopic {
        name: "t".into(),
        partitions: vec![0],
        ..Default::default()
    }];
    let dirs = vec![AlterReplicaLogDir {
        path: ottla_test_node::node::DIR.into(),
        topics,
        ..Default::default()
    }];
    cluster.ask(2, 2, &m::AlterReplicaLogDirsRequest { dirs, ..Default::default() }).unwrap();
}

fn share_directory(cluster: &Cluster, topic: &str, other: &str) -> bool {
    cluster.replica(2, topic).directory().id == cluster.replica(2, other).directory().id
}

/// Runs `steps` while a write holds the lock of broker 2's replica of `topic`. Anything that waits for that lock hangs.
fn during_pause(cluster: &mut Cluster, topic: &str, steps: impl FnOnce(&mut Cluster)) {
    let paused = cluster.replica(2, topic);
    cluster.node(2).world.set_paused_dir(Some(paused.directory().path.clone()));
    cluster.node(2).world.advance(200);
    let run = |_: &mut ottla_replication::partition::LockedPartition<'_>| {
        steps(cluster);
        Ok::<_, ErrorCode>(())
    };
    paused.locked(run).unwrap();
    cluster.node(2).world.set_paused_dir(None);
}

#[test]
fn the_isr_check_skips_a_locked_partition_and_returns_to_it() {
    let mut cluster = with_two_directories();
    cluster.overrides.push((2, "replica.lag.time.max.ms", "2000"));
    cluster.restart_with(2, "log.dir.failure.timeout.ms", "600000");
    cluster.create("paused", &[2, 1]);
    cluster.create("t", &[2, 1]);
    assert!(!share_directory(&cluster, "paused", "t"));
    cluster.holds = |from, call| from == 1 && is_api(call, ApiKey::Fetch) && call.to.port % 10 == 0;
    cluster.run_for(600);
    for topic in ["paused", "t"] {
        cluster.ask(2, 9, &ProduceRequest { acks: 1, ..produce_request(topic, "x") }).unwrap();
    }
    let directory = cluster.replica(2, "paused").directory();
    during_pause(&mut cluster, "paused", |cluster| {
        // The jobs of the paused directory would wait, so only the timers run.
        for _ in 0..4 {
            cluster.node(2).world.advance(1000);
            cluster.node(2).broker.tick_data();
        }
        assert!(cluster.replica(2, "t").has_undecided_isr_proposal());
        assert!(directory.blocks_partition());
    });
    cluster.until(|cluster| cluster.isr("t") == [2] && cluster.isr("paused") == [2], "shrunk");
    assert!(!directory.blocks_partition());
}

#[test]
fn each_log_directory_has_its_own_fetcher_also_after_a_move() {
    let mut cluster = with_two_directories();
    cluster.create("t", &[1, 2]);
    cluster.create("other", &[1, 2]);
    assert!(!share_directory(&cluster, "t", "other"));
    assert_eq!(cluster.produce(1, "t", "x"), Some((0, 0)));
    // The fetcher of the second directory makes no progress, as if it waited for its disk.
    let second: fn(i32, &Call) -> bool =
        |from, call| from == 2 && is_api(call, ApiKey::Fetch) && call.channel.0 == 1;
    cluster.holds = second;
    cluster.run_for(600);
    assert_eq!(cluster.produce(1, "other", "x"), Some((0, 0)));
    assert_eq!(cluster.produce(1, "t", "x"), None);
    cluster.heal();
    begin_move(&mut cluster);
    cluster.until(|cluster| share_directory(cluster, "t", "other"), "moved");
    cluster.run_for(2000);
    cluster.holds = second;
    cluster.run_for(600);
    assert_eq!(cluster.produce(1, "t", "x"), Some((0, 2)));
}

fn serves_clients(cluster: &Cluster, id: i32) -> bool {
    let mut client = cluster.node(id).connect();
    client.ask(cluster.node(id), 12, &MetadataRequest::default());
    client.connection.should_close().is_none()
}

#[test]
fn a_leader_with_a_full_disk_hands_over_and_rejoins_when_there_is_space() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[3, 2, 1]);
    cluster.create("alone", &[3]);
    cluster.disks[2].fail(full("*/t-0/*"));
    assert_eq!(cluster.produce(3, "t", "x"), Some((ErrorCode::KafkaStorageError.code(), -1)));
    cluster.run_for(1500);
    assert_eq!((cluster.leader("t"), cluster.leader("alone")), (2, 3));
    assert!(!cluster.isr("t").contains(&3));
    assert_eq!(cluster.produce(2, "t", "x"), Some((0, 0)));
    cluster.disks[2].clear_faults();
    cluster.until(|cluster| cluster.isr("t").len() == 3, "in sync");
}

#[test]
fn a_follower_with_a_full_disk_leaves_the_isr_without_the_lag_timeout() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[1, 2, 3]);
    cluster.disks[2].fail(full("*/t-0/*"));
    assert_eq!(cluster.produce(1, "t", "x"), Some((0, 0)));
    assert_eq!(cluster.isr("t"), [1, 2]);
    cluster.run_for(1500);
    assert_eq!(cluster.delete_records(1, "t", 1), (0, 1));
    cluster.disks[2].fail(full("*/new-0/*"));
    cluster.create("new", &[1, 2, 3]);
    assert_eq!(cluster.produce(1, "new", "x"), Some((0, 0)), "broker 3 has no log");
    cluster.disks[2].clear_faults();
    cluster
        .until(|cluster| cluster.isr("t").len() == 3 && cluster.isr("new").len() == 3, "in sync");
}

#[test]
fn stalled_disks_on_all_brokers_do_not_shrink_the_isr_below_its_minimum() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[1, 2, 3]);
    cluster.configure((2, "t"), &[("min.insync.replicas", "2")]);
    (1..=3).for_each(|id| cluster.node(id).world.set_disk_hung(true));
    cluster.run_for(22_000);
    for offset in 0..3 {
        assert_eq!(cluster.produce(cluster.leader("t"), "t", "x"), Some((0, offset)));
    }
}

#[test]
fn a_broker_that_cannot_write_the_metadata_log_withdraws_until_it_can() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[2, 1]);
    cluster.disks[1].fail(full("*/__cluster_metadata-0/*"));
    cluster.create("news", &[1]);
    cluster.until(|cluster| cluster.leader("t") == 1, "led by broker 1");
    assert!(!serves_clients(&cluster, 2));
    cluster.disks[1].clear_faults();
    cluster.until(|cluster| cluster.isr("t").len() == 2, "in sync");
    assert!(serves_clients(&cluster, 2));
}

#[test]
fn a_hung_disk_first_moves_leadership_and_then_fences_the_broker() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[2, 1]);
    cluster.node(2).world.set_disk_hung(true);
    for (millis, want) in [(14_000, (2, 2, false)), (4000, (1, 1, false)), (14_000, (1, 1, true))] {
        cluster.run_for(millis);
        assert_eq!((cluster.leader("t"), cluster.isr("t").len(), cluster.is_fenced(2)), want);
    }
    cluster.node(2).world.set_disk_hung(false);
    cluster.until(|cluster| cluster.isr("t").len() == 2, "in sync");
}

#[test]
fn the_last_isr_member_with_a_hung_disk_yields_to_an_eligible_leader_replica() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[2, 1]);
    cluster.configure((2, "t"), &[("min.insync.replicas", "2")]);
    cluster.holds = |from, call| from == 1 && is_api(call, ApiKey::Fetch);
    cluster.run_for(1000);
    cluster.produce(2, "t", "x");
    cluster.run_for(46_000);
    assert_eq!(cluster.isr("t"), [2]);
    cluster.node(2).world.set_disk_hung(true);
    cluster.run_for(32_000);
    assert_eq!(cluster.leader("t"), 1);
}

#[test]
fn a_broker_with_stale_metadata_yields_to_an_eligible_leader_replica_that_it_saw_fenced() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[2, 3]);
    cluster.configure((2, "t"), &[("min.insync.replicas", "2")]);
    cluster.holds = |from, call| from == 3 && is_api(call, ApiKey::BrokerHeartbeat);
    cluster.run_for(12_000);
    assert!(cluster.is_fenced(3));
    cluster.disks[1].fail(full("*/__cluster_metadata-0/*"));
    cluster.heal();
    cluster.until(|cluster| cluster.leader("t") == 3, "led by broker 3");
}

#[test]
fn the_only_broker_stays_in_service_with_a_hung_disk() {
    let mut cluster = Cluster::start(1);
    cluster.create("t", &[1]);
    cluster.node(1).world.set_disk_hung(true);
    cluster.run_for(40_000);
    assert!(!cluster.is_fenced(1) && serves_clients(&cluster, 1));
    assert!(cluster.node(1).broker.health_issues().iter().any(|trouble| trouble.is_critical()));
}

#[test]
fn a_broker_starts_with_an_unreadable_directory_and_reports_its_replicas_offline() {
    for file in ["/more/meta.properties", "/more/recovery-point-offset-checkpoint"] {
        let mut cluster = with_two_directories();
        cluster.create("t", &[2]);
        cluster.run_for(200);
        cluster.kill(2);
        cluster.disks[1].fail(Fault::on(OpKind::Open).path(file).error(Errno::Io));
        cluster.start_node(2);
        assert!(cluster.directories(2, "t").is_empty(), "{file}: the log must not restart empty");
        let request = MetadataRequest { topics: None, ..Default::default() };
        let topics = cluster.ask(1, 12, &request).unwrap().topics;
        let offline: Vec<_> =
            topics.iter().flat_map(|topic| &topic.partitions[0].offline_replicas).collect();
        assert_eq!(offline, [&2], "{file}");
        let partition =
            &topics.iter().find(|it| it.name.as_deref() == Some("t")).unwrap().partitions[0];
        let no_leader = (-1, ottla_protocol::ErrorCode::LeaderNotAvailable.code());
        assert_eq!((partition.leader_id, partition.error_code), no_leader, "{file}");
    }
}

#[test]
fn a_new_replica_goes_to_another_directory_when_the_first_fails() {
    let mut cluster = with_two_directories();
    cluster.disks[1].fail(Fault::on(OpKind::CreateDir).path("/more/*").error(Errno::Io));
    cluster.create("t", &[2]);
    assert!(cluster.node(2).broker.directories()[1].offline().is_some());
    assert_eq!(cluster.produce(2, "t", "x"), Some((0, 0)));
}

#[test]
fn a_directory_assignment_is_retried_until_it_succeeds() {
    let mut cluster = with_two_directories();
    cluster.holds = |_, call| is_api(call, ApiKey::AssignReplicasToDirs);
    cluster.create("t", &[2]);
    cluster.run_without_responses(40_000);
    cluster.heal();
    cluster.run_for(1000);
    let (image, replica) = (cluster.node(1).broker.image(), cluster.replica(2, "t"));
    let state = image.partition(replica.name.topic_id, replica.name.index).unwrap();
    assert_eq!(state.directories, [replica.directory().id]);
}

#[test]
fn a_broker_exits_if_it_cannot_report_a_failed_directory() {
    for is_partitioned in [false, true] {
        let mut cluster = with_two_directories();
        cluster.run_for(200);
        if is_partitioned {
            cluster.holds = |from, _| from == 2;
            cluster.run_without_responses(1000);
        }
        cluster.node(2).broker.directories()[1].take_offline("injected");
        cluster.run_without_responses(32_000);
        assert_eq!(cluster.node(2).world.gave_up().is_some(), is_partitioned);
    }
}

#[test]
fn the_metadata_directory_gets_no_new_replicas_and_keeps_its_old_ones() {
    for old in [0, 1] {
        let mut cluster = Cluster::start(2);
        if old == 1 {
            cluster.create("old", &[2]);
            assert_eq!(cluster.produce(2, "old", "x"), Some((0, 0)));
        }
        ottla_test_node::node::add_directory(&cluster.disks[1], 2, MORE);
        cluster.overrides.push((2, "metadata.log.dir", ottla_test_node::node::DIR));
        cluster.restart_with(2, "log.dirs", MORE);
        for topic in ["a", "b", "c"] {
            cluster.create(topic, &[2]);
            assert_eq!(cluster.replica(2, topic).directory().path, Path::new(MORE));
        }
        let described = cluster.ask(2, 4, &m::DescribeLogDirsRequest::default()).unwrap();
        assert_eq!(described.results.len(), 1 + old);
        if old == 1 {
            assert_eq!(cluster.produce(2, "old", "x"), Some((0, 1)));
        }
    }
}

#[test]
fn a_move_between_directories_drops_what_the_follower_truncated() {
    let mut cluster = with_two_directories();
    cluster.create("t", &[2, 1]);
    assert_eq!(cluster.produce(2, "t", "committed"), Some((0, 0)));
    // The copy takes an uncommitted record, and then waits for its assignment.
    cluster.holds = |from, call| {
        is_api(call, ApiKey::AssignReplicasToDirs)
            || (from, call.line) == (1, TrafficClass::Replicas)
    };
    cluster.run_for(1000);
    assert_eq!(cluster.produce(2, "t", "truncated"), None);
    begin_move(&mut cluster);
    cluster.run_for(100);
    cluster.silent.push(1);
    cluster.until(|cluster| cluster.leader("t") == 1, "led by broker 1");
    assert_eq!(cluster.produce(1, "t", "replacing"), Some((0, 1)));
    cluster.silent.clear();
    cluster.run_for(1000);
    cluster.heal();
    cluster.until(
        |cluster| cluster.replica(2, "t").directory().path == Path::new(ottla_test_node::node::DIR),
        "moved",
    );
    let [leader, follower] =
        [0, 1].map(|at| cluster.disks[at].get("/data/t-0/00000000000000000000.log"));
    assert_eq!(leader, follower);
}

/// A stopped node whose topic `t` has `remote.storage.enable=true`, although the broker has no tiered storage.
fn with_tiered_topic() -> Cluster {
    use ottla_metadata::batch::{BATCH_BYTES_MAX, write_batches};
    let mut cluster = Cluster::start(1);
    cluster.create("t", &[1]);
    let end = cluster.node(1).broker.image().provenance();
    cluster.kill(1);
    let setting = m::ConfigRecord {
        resource_type: 2,
        resource_name: "t".into(),
        name: "remote.storage.enable".into(),
        value: Some("true".into()),
        ..Default::default()
    };
    let place = BatchPlace { base: end.offset.plus(1), epoch: end.epoch, timestamp: end.timestamp };
    let batches =
        write_batches(&[ottla_metadata::VersionedRecord::v0(setting)], place, BATCH_BYTES_MAX)
            .unwrap();
    let (disk, log) =
        (cluster.disks[0].clone(), "/data/__cluster_metadata-0/00000000000000000000.log");
    disk.put(log, &[&disk.get(log).unwrap()[..], &batches[0].bytes[..]].concat());
    cluster
}

#[test]
fn a_skipped_replica_is_created_when_its_topic_is_no_longer_tiered() {
    let mut cluster = with_tiered_topic();
    cluster.disks[0].remove_dir_all(Path::new("/data/t-0")).unwrap();
    cluster.start_node(1);
    let id = cluster.node(1).broker.image().topic("t").unwrap().id;
    let is_open = |cluster: &Cluster| cluster.node(1).broker.partitions.get(id, 0).is_some();
    assert!(!is_open(&cluster));
    let disable = [("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];
    cluster.configure((2, "t"), &disable);
    cluster.until(is_open, "hosting the replica");
}

#[test]
fn a_directory_with_a_tiered_topic_prevents_startup_and_stays_unchanged() {
    let mut cluster = with_tiered_topic();
    let disk = cluster.disks[0].clone();
    // Kafka leaves leader epochs that begin before the first local segment.
    disk.remove_file(Path::new("/data/t-0/00000000000000000000.log")).unwrap();
    disk.put("/data/t-0/00000000000000000041.log", b"");
    disk.put("/data/t-0/leader-epoch-checkpoint", b"0\n2\n0 0\n1 20\n");
    disk.record_ops();
    for task in cluster.prepare(1) {
        cluster.node(1).broker.open_log(&task);
    }
    let error = cluster.node(1).broker.serve().unwrap_err().to_string();
    assert!(error.contains("remote.storage.enable"), "{error}");
    cluster.node(1).run_jobs();
    let mut changed =
        disk.take_ops().into_iter().filter(|op| op.kind.is_mutation()).map(|op| op.path);
    assert_eq!(
        changed.find(|path| path.contains("/t-0") || path.contains("offset-checkpoint")),
        None
    );
}

#[test]
fn the_longest_log_is_elected_after_all_replicas_crashed() {
    for wiped in [2, 3, 4] {
        let mut cluster = Cluster::start(4);
        cluster.create("t", &[2, 3, 4]);
        cluster.configure((2, "t"), &[("min.insync.replicas", "2")]);
        assert_eq!(cluster.produce(2, "t", "x"), Some((0, 0)));
        (2..=4).for_each(|id| cluster.kill(id));
        cluster.until(|cluster| cluster.leader("t") == -1, "leaderless");
        cluster.disks[wiped as usize - 1] = formatted_for(wiped, false);
        cluster.start_node(wiped);
        cluster.start_nodes((2..=4).filter(|id| *id != wiped));
        cluster.until(|cluster| cluster.isr("t").len() == 3, "in sync");
        assert_eq!(cluster.log_end(wiped, "t"), Offset(1), "broker {wiped} was wiped");
    }
}

#[test]
fn a_replica_that_was_removed_after_a_clean_shutdown_is_not_elected() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[2, 3]);
    assert_eq!(cluster.produce(2, "t", "x"), Some((0, 0)));
    for id in [3, 2] {
        cluster.node(id).broker.shut_down();
        cluster.kill(id);
        cluster.until(|cluster| cluster.is_fenced(id), "without the broker");
    }
    cluster.disks[1].remove_dir_all(Path::new("/data/t-0")).unwrap();
    cluster.start_nodes([2, 3]);
    cluster.until(|cluster| cluster.isr("t").len() == 2, "in sync");
    assert_eq!(cluster.log_end(2, "t"), Offset(1));
}

#[test]
fn an_interrupted_start_keeps_the_clean_shutdown() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[2, 3]);
    for id in [3, 2] {
        cluster.node(id).broker.shut_down();
        cluster.kill(id);
        cluster.until(|cluster| cluster.is_fenced(id), "without the broker");
    }
    cluster.prepare(2);
    cluster.kill(2);
    cluster.start_node(2);
    cluster.until(|cluster| cluster.leader("t") == 2, "led by broker 2");
    assert_eq!(cluster.disks[1].get("/data/.kafka_cleanshutdown"), None);
}

#[test]
fn a_follower_that_is_moved_off_a_full_disk_rejoins_the_isr() {
    let mut cluster = with_two_directories();
    cluster.create("t", &[1, 2]);
    cluster.disks[1].set_full_dir(Some(Path::new(MORE)));
    assert_eq!(cluster.produce(1, "t", "x"), Some((0, 0)));
    cluster.run_for(3000);
    assert_eq!(cluster.isr("t"), [1]);
    begin_move(&mut cluster);
    cluster.until(|cluster| cluster.isr("t") == [1, 2], "in sync");
}

#[test]
fn the_future_log_of_a_move_replaces_a_log_whose_disk_failed() {
    let mut cluster = with_two_directories();
    cluster.create("t", &[2]);
    assert_eq!(cluster.produce(2, "t", "only copy"), Some((0, 0)));
    cluster.holds = |_, call| is_api(call, ApiKey::AssignReplicasToDirs);
    begin_move(&mut cluster);
    cluster.run_for(200);
    // The controller records the new directory, and the broker dies before it switches.
    let held = std::mem::take(&mut cluster.held);
    cluster.kill(2);
    for (_, call) in held {
        cluster.node(1).connect_controller().send(cluster.node(1), call.frame.slice(4..));
    }
    cluster.heal();
    cluster.disks[1].fail(Fault::on(OpKind::Open).path("/more/*").error(Errno::Io));
    cluster.start_node(2);
    assert_eq!(cluster.log_end(2, "t"), Offset(1));
}

#[test]
fn a_log_that_could_not_be_opened_keeps_its_checkpoints_and_is_recovered_later() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[2]);
    (0..3).for_each(|offset| assert_eq!(cluster.produce(2, "t", "x"), Some((0, offset))));
    assert_eq!(cluster.delete_records(2, "t", 2), (0, 2));
    cluster.node(2).broker.run_in_all_directories(DirectoryWork::RecoveryPoints);
    cluster.kill(2);
    cluster.disks[1].fail(Fault::on(OpKind::Open).path("/data/t-0/*").error(Errno::NoSpace));
    cluster.start_node(2);
    cluster.node(2).broker.shut_down();
    cluster.kill(2);
    assert_eq!(cluster.disks[1].get("/data/.kafka_cleanshutdown"), None);
    cluster.disks[1].clear_faults();
    cluster.start_node(2);
    assert_eq!(cluster.log_start(2, "t"), 2);
}

#[test]
fn a_topic_is_recreated_on_a_hung_disk_only_when_the_disk_responds() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[2]);
    assert_eq!(cluster.produce(2, "t", "old"), Some((0, 0)));
    cluster.node(2).world.set_disk_hung(true);
    cluster.run_for(4000);
    let request = m::DeleteTopicsRequest {
        topic_names: vec!["t".into()],
        timeout_ms: 1000,
        ..Default::default()
    };
    assert_eq!(cluster.ask(1, 5, &request).unwrap().responses[0].error_code, 0);
    cluster.create("t", &[2]);
    cluster.run_for(3000);
    assert!(!cluster.directories(2, "t").contains(&"t-0".to_owned()));
    cluster.node(2).world.set_disk_hung(false);
    cluster.until(
        |cluster| cluster.directories(2, "t").contains(&"t-0".to_owned()),
        "hosting the replica",
    );
    assert_eq!(cluster.produce(2, "t", "new"), Some((0, 0)));
}

#[test]
fn brokers_with_hung_disks_are_fenced_only_while_a_healthy_replica_can_take_over() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[2, 3]);
    cluster.configure((2, "t"), &[("min.insync.replicas", "2")]);
    for (id, is_hung, millis, fenced) in [
        (2, true, 5000, [false, false]),
        (3, true, 60_000, [false, false]),
        (3, false, 3000, [true, false]),
        (3, true, 60_000, [false, false]),
    ] {
        cluster.node(id).world.set_disk_hung(is_hung);
        cluster.run_for(millis);
        assert_eq!([2, 3].map(|id| cluster.is_fenced(id)), fenced, "{id} {is_hung}");
        assert_eq!([2, 3].map(|id| !serves_clients(&cluster, id)), fenced, "{id} {is_hung}");
    }
}

#[test]
fn a_new_record_does_not_keep_a_followers_large_segment_of_deleted_records() {
    for is_absent in [false, true] {
        let mut cluster = Cluster::start(3);
        cluster.create("t", &[1, 2, 3]);
        cluster.configure((2, "t"), &[("max.message.bytes", "20000000")]);
        assert_eq!(cluster.produce(1, "t", &"x".repeat(16 << 20)), Some((0, 0)));
        // An absent follower learns the log start offset together with the new record.
        if is_absent {
            cluster
                .replica(3, "t")
                .update_log(|log, _| log.sync(ottla_broker::Env::now(&*cluster.node(3).world)))
                .unwrap();
            cluster.kill(3);
            cluster.until(|cluster| cluster.is_fenced(3), "fenced");
        }
        assert_eq!(cluster.delete_records(1, "t", 1), (0, 1));
        assert_eq!(cluster.produce(1, "t", "new"), Some((0, 1)));
        if is_absent {
            cluster.start_node(3);
        }
        cluster.until(|cluster| cluster.log_end(3, "t") == Offset(2), "replicated");
        let active = cluster.replica(3, "t").with_replica(|log, _| log.segment_bases().last());
        assert_eq!(active.unwrap(), Some(Offset(1)), "{is_absent}");
    }
}
