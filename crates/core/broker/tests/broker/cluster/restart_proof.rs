//! A crashed broker leads again at once only if it can prove that it has lost nothing.

use super::*;

/// Broker 2 is the last in-sync replica of `t`, and broker 3 stays down. `flush.messages` takes each of the
/// values in turn, with a record after each.
fn last_replica(flush_messages: &[&str]) -> Cluster {
    let mut cluster = Cluster::stopped(3, 1);
    cluster.disks.iter().for_each(|disk| disk.set_volume_id(0, 0));
    (1..=3).for_each(|id| cluster.start_node(id));
    cluster.create("t", &[2, 3]);
    cluster.run_for(500);
    cluster.kill(3);
    cluster.until(|cluster| cluster.is_fenced(3), "without broker 3");
    for (offset, value) in (0..).zip(flush_messages) {
        cluster.configure((2, "t"), &[("flush.messages", value)]);
        cluster.run_for(1500);
        assert_eq!(cluster.produce(2, "t", "x"), Some((0, offset)));
    }
    cluster
}

/// Restarts broker 2 on the disk that `crash` returns, and returns whether it leads.
fn leads_after(
    cluster: &mut Cluster,
    (files, mount): (u64, u64),
    crash: fn(&MemDisk) -> MemDisk,
) -> bool {
    cluster.kill(2);
    cluster.disks[1] = crash(&cluster.disks[1]);
    cluster.disks[1].set_volume_id(files, mount);
    cluster.start_node(2);
    cluster.run_for(1000);
    cluster.leader("t") == 2
}

#[test]
fn a_kill_is_proven_harmless_only_for_the_same_files_on_the_same_mount() {
    for (volume, leads) in [((0, 0), true), ((0, 1), false), ((1, 0), false)] {
        let mut cluster = last_replica(&["1000"]);
        for _ in 0..2 {
            assert_eq!(
                leads_after(&mut cluster, volume, MemDisk::crash_keep_all),
                leads,
                "{volume:?}"
            );
        }
        cluster.run_for(31_000);
        assert_eq!(cluster.produce(2, "t", "x"), Some((0, 1)), "{volume:?}");
    }
}

#[test]
fn a_power_failure_is_proven_harmless_only_if_every_acknowledged_record_was_synced() {
    let (_, never) = crate::durability::UNSYNCED;
    for (values, leads) in [(["1", "1"], true), ([never, "1"], true), (["1", never], false)] {
        let mut cluster = last_replica(&values);
        assert_eq!(leads_after(&mut cluster, (0, 1), MemDisk::crash_drop_all), leads, "{values:?}");
        assert_eq!(cluster.log_end(2, "t") == Offset(2), leads, "{values:?}");
    }
}

#[test]
fn an_io_error_voids_the_proof() {
    let mut cluster = last_replica(&["1"]);
    cluster.disks[1].fail(Fault::on(OpKind::Sync).path("*/t-0/*").error(Errno::Io));
    cluster.produce(2, "t", "x");
    assert!(!leads_after(&mut cluster, (0, 0), MemDisk::crash_keep_all));
}

#[test]
fn a_missing_or_shortened_log_refutes_the_proof_and_is_never_elected() {
    for is_missing in [true, false] {
        let mut cluster = last_replica(&["1000"]);
        if is_missing {
            cluster.disks[1].remove_dir_all(Path::new("/data/t-0")).unwrap();
        } else {
            cluster.run_for(40_000);
            cluster.disks[1].put("/data/t-0/00000000000000000000.log", b"");
        }
        for _ in 0..2 {
            assert!(!leads_after(&mut cluster, (0, 0), MemDisk::crash_keep_all), "{is_missing}");
            cluster.run_for(40_000);
            assert_eq!(cluster.leader("t"), -1, "{is_missing}");
        }
    }
}

#[test]
fn a_log_that_has_lost_synced_records_is_elected_only_once_the_other_replicas_have_reported() {
    const LOG: &str = "/data/t-0/00000000000000000000.log";
    let mut cluster = last_replica(&["1000", "1000"]);
    cluster.run_for(40_000);
    let bytes = cluster.disks[1].get(LOG).unwrap();
    cluster.disks[1].put(LOG, &bytes[..bytes.len() - 1]);
    for restart in 0..2 {
        assert!(!leads_after(&mut cluster, (0, 0), MemDisk::crash_keep_all), "restart {restart}");
        cluster.run_for(40_000);
        assert_eq!((cluster.leader("t"), cluster.log_end(2, "t")), (-1, Offset(1)));
    }
    cluster.start_node(3);
    cluster.until(|cluster| cluster.leader("t") == 2, "led");
}

#[test]
fn a_proof_does_not_make_a_lagging_replica_eligible() {
    let mut cluster = last_replica(&["1"]);
    cluster.kill(2);
    cluster.start_node(3);
    cluster.run_for(40_000);
    assert_eq!(cluster.leader("t"), -1);
}

#[test]
fn only_an_incomplete_last_batch_leaves_the_proof_of_a_kill_intact() {
    const LOG: &str = "/data/t-0/00000000000000000000.log";
    for (damage, leads) in
        [("short header", true), ("short batch", true), ("checksum", false), ("no segment", false)]
    {
        let mut cluster = last_replica(&["1000"]);
        let disk = &cluster.disks[1];
        let batch = disk.get(LOG).unwrap();
        let short = &batch[..batch.len() - 1];
        match damage {
            "short header" => disk.put(LOG, &[&batch[..], &batch[..20]].concat()),
            "short batch" => disk.put(LOG, &[&batch[..], short].concat()),
            "checksum" => disk.put(LOG, &[short, b"x"].concat()),
            _ => disk.remove_file(Path::new(LOG)).unwrap(),
        }
        assert_eq!(leads_after(&mut cluster, (0, 0), MemDisk::crash_keep_all), leads, "{damage}");
    }
}

#[test]
fn a_topic_is_durably_unlisted_even_if_the_proof_cannot_be_written_again() {
    let mut cluster = last_replica(&["1"]);
    cluster.disks[1].fail(Fault::on(OpKind::Create).path("/data/*.tmp").error(Errno::NoSpace));
    cluster.configure((2, "t"), &[("flush.messages", "1000")]);
    assert_eq!(cluster.produce(2, "t", "x"), Some((0, 1)));
    assert!(!leads_after(&mut cluster, (0, 1), MemDisk::crash_drop_all));
}

#[test]
fn a_temporary_error_only_delays_the_end_of_synced_acknowledgements() {
    let mut cluster = last_replica(&["1"]);
    let flush_messages =
        |cluster: &Cluster| cluster.replica(2, "t").topic_settings().flush_messages;
    cluster.disks[1]
        .fail(Fault::on(OpKind::RemoveFile).path("*_restart_proof").error(Errno::NoSpace));
    cluster.configure((2, "t"), &[("flush.messages", "1000")]);
    assert_eq!((cluster.node(2).world.gave_up(), flush_messages(&cluster)), (None, 1));
    cluster.disks[1].clear_faults();
    cluster.until(|cluster| flush_messages(cluster) == 1000, "reconfigured");
}

#[test]
fn a_missing_log_refutes_the_proof_only_for_its_partition() {
    let mut cluster = Cluster::stopped(3, 1);
    cluster.disks.iter().for_each(|disk| disk.set_volume_id(0, 0));
    (1..=3).for_each(|id| cluster.start_node(id));
    cluster.create("t", &[2, 3]);
    cluster.create("missing", &[2, 3]);
    cluster.run_for(500);
    cluster.kill(3);
    cluster.until(|cluster| cluster.is_fenced(3), "without broker 3");
    cluster.disks[1].remove_dir_all(Path::new("/data/missing-0")).unwrap();
    let with_deleted_topic = b"0\n2\nmissing 0 1\ndeleted 0 5\n";
    cluster.disks[1].put("/data/recovery-point-offset-checkpoint", with_deleted_topic);
    assert!(leads_after(&mut cluster, (0, 0), MemDisk::crash_keep_all));
    assert_eq!(cluster.leader("missing"), -1);
}

#[test]
fn changed_file_times_void_the_proof_but_do_not_keep_an_empty_partition_offline() {
    let mut cluster = last_replica(&[]);
    assert!(!leads_after(&mut cluster, (0, 0), |disk| {
        let disk = disk.crash_keep_all();
        disk.change_file_times();
        disk
    }));
    cluster.run_for(31_000);
    assert_eq!(cluster.leader("t"), 2);
}

#[test]
fn a_log_counts_as_emptied_only_until_its_partition_has_had_a_leader() {
    let mut cluster = last_replica(&[]);
    cluster.disks[1].put("/data/t-0/ottla-emptied", b"0");
    leads_after(&mut cluster, (0, 1), MemDisk::crash_keep_all);
    cluster.run_for(31_000);
    assert_eq!(cluster.leader("t"), -1, "a marker without a leader epoch counts");
    cluster.start_node(3);
    cluster.until(|cluster| cluster.isr("t").len() == 2, "in sync");
    cluster.kill(3);
    cluster.until(|cluster| cluster.isr("t") == [2], "without broker 3");
    leads_after(&mut cluster, (0, 2), MemDisk::crash_keep_all);
    cluster.run_for(31_000);
    assert_eq!(cluster.leader("t"), 2);
}

#[test]
fn a_rolling_restart_removes_an_emptied_marker() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[1, 2]);
    cluster.kill(2);
    cluster.disks[1].put("/data/t-0/ottla-emptied", b"0");
    cluster.start_node(2);
    assert_eq!(cluster.disks[1].get("/data/t-0/ottla-emptied"), None);
}
