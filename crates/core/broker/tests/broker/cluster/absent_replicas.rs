//! Replicas that are away, or make their first copy, while the others compact their logs.

use ottla_broker::Env;
use ottla_protocol::records::{WalkLimits, batches, records};
use ottla_storage::Disk;
use ottla_testkit::{OpKind, OpRecord};

use super::*;

const COMPACTED: [(&str, &str); 5] = [
    ("cleanup.policy", "compact"),
    ("delete.retention.ms", "100"),
    ("segment.ms", "100"),
    ("min.cleanable.dirty.ratio", "0"),
    ("flush.messages", "2"),
];

/// Starts a cluster with the compacted topic `t`. Node 1 is its controller.
fn start(brokers: i32, replicas: &[i32]) -> Cluster {
    start_stopped(Cluster::stopped(brokers, 1), replicas)
}

fn start_stopped(mut cluster: Cluster, replicas: &[i32]) -> Cluster {
    let brokers = cluster.nodes.len() as i32;
    cluster.overrides.extend((1..=brokers).map(|id| (id, "log.cleaner.backoff.ms", "50")));
    cluster.overrides.extend((1..=brokers).map(|id| (id, "log.initial.task.delay.ms", "0")));
    (1..=brokers).for_each(|id| cluster.start_node(id));
    cluster.create("t", replicas);
    cluster.configure((2, "t"), &COMPACTED);
    cluster
}

fn is_replica_fetch(call: &Call) -> bool {
    is_api(call, ApiKey::Fetch) && call.to.port.is_multiple_of(10)
}

impl Cluster {
    /// Writes a tombstone, or a value that fills a follower's fetch response.
    fn write_key(&mut self, key: &str, has_value: bool) {
        self.write_key_with_acks(key, has_value, -1);
    }

    fn write_key_with_acks(&mut self, key: &str, has_value: bool, acks: i16) {
        let leader = self.leader("t");
        let mut batch = BatchBuilder::new(BatchOptions::default());
        let value = has_value.then_some(&[7; 900][..]);
        batch.append(self.node(leader).world.now().wall, Some(key.as_bytes()), value).unwrap();
        let mut request = ProduceRequest { acks, ..produce_request("t", "") };
        request.topic_data[0].partition_data[0].records =
            Some(Records::Bytes(batch.build().unwrap().into()));
        let response = self.ask(leader, 9, &request).unwrap();
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }

    /// Keeps the cleaners busy for much longer than `delete.retention.ms`.
    fn compact(&mut self) {
        for _ in 0..15 {
            self.write_key("traffic", true);
            self.run_for(300);
        }
    }

    /// Returns the records of `key` in a replica, oldest first: true for a value, false for a tombstone.
    fn stored(&self, id: i32, key: &str) -> Vec<bool> {
        let (replica, mut found) = (self.replica(id, "t"), Vec::new());
        let mut offset = Offset(self.log_start(id, "t"));
        while let Some(slice) = replica.read_to_copy(offset, 1).unwrap().2 {
            let bytes = slice.read().unwrap();
            let batch = batches(&bytes).next().unwrap().unwrap();
            offset = batch.header().next_offset();
            let all = records(&batch, &WalkLimits { inflated_bytes_max: 1 << 20 }).unwrap();
            let own = all.flatten().filter(|it| it.key.as_deref() == Some(key.as_bytes()));
            found.extend(own.map(|record| record.value.is_some()));
        }
        found
    }

    fn has_value(&self, id: i32, key: &str) -> bool {
        self.stored(id, key).last() == Some(&true)
    }

    fn stop_replica(&mut self, id: i32) {
        self.kill(id);
        self.until(|it| !it.isr("t").contains(&id) && it.leader("t") != id, "without the replica");
        self.run_for(200);
    }

    fn await_isr(&mut self, id: i32) {
        self.until(|cluster| cluster.isr("t").contains(&id), "in sync");
    }

    fn set_cleaner_threads(&mut self, id: i32, threads: &'static str) {
        self.restart_with(id, "log.cleaner.threads", threads);
        self.await_isr(id);
    }

    /// Lets node 4 copy the first record, and holds its further fetches.
    fn copy_one_record(&mut self) {
        self.holds = |_, _| false;
        self.fail_held(CallError::NoAnswer);
        let has_record = |cluster: &Self| {
            let replicas = cluster.node(4).broker.partitions.all();
            replicas.first().is_some_and(|replica| replica.log_end_offset() > Offset::ZERO)
        };
        while !has_record(self) {
            self.nodes.iter().flatten().for_each(|node| node.pass(1));
            self.carry();
        }
        self.holds = |from, call| from == 4 && is_replica_fetch(call);
        self.run_for(100);
        assert_eq!(self.stored(4, "deleted"), [true]);
    }
}

#[test]
fn a_tombstone_stays_until_an_absent_replica_has_it() {
    let mut cluster = start(3, &[1, 2, 3]);
    cluster.write_key("deleted", true);
    cluster.stop_replica(3);
    cluster.write_key("deleted", false);
    cluster.compact();
    for id in [1, 2] {
        assert_eq!(cluster.stored(id, "deleted"), [false], "broker {id}");
        assert!(cluster.stored(id, "traffic").len() < 5, "superseded values are removed");
    }
    cluster.start_node(3);
    cluster.await_isr(3);
    cluster.compact();
    for id in [1, 2, 3] {
        assert_eq!(cluster.stored(id, "deleted"), [false; 0], "broker {id}");
    }
}

#[test]
fn held_tombstones_are_removed_without_new_records_once_the_replica_is_back() {
    let mut cluster = start(3, &[1, 2, 3]);
    cluster.stop_replica(3);
    let keys: Vec<_> = (0..20).map(|number| format!("{number:0>500}")).collect();
    keys.iter().for_each(|key| cluster.write_key(key, false));
    cluster.compact();
    cluster.configure((2, "t"), &[("min.cleanable.dirty.ratio", "0.5")]);
    cluster.run_for(2000);
    let count = |cluster: &Cluster| keys.iter().flat_map(|key| cluster.stored(1, key)).count();
    assert_eq!(count(&cluster), 20);
    let held_bytes = |cluster: &Cluster| cluster.node(1).broker.cleaner_status().held_bytes;
    assert!((10_000..12_000).contains(&held_bytes(&cluster)), "{}", held_bytes(&cluster));
    cluster.start_node(3);
    cluster.await_isr(3);
    cluster.run_for(2000);
    assert_eq!((count(&cluster), held_bytes(&cluster)), (0, 0));
}

#[test]
fn a_follower_with_stale_metadata_keeps_its_tombstones() {
    let mut cluster = start(3, &[1, 2, 3]);
    cluster.write_key("deleted", true);
    cluster.holds =
        |from, call| from == 2 && is_api(call, ApiKey::Fetch) && !is_replica_fetch(call);
    cluster.run_for(600);
    cluster.stop_replica(3);
    cluster.write_key("deleted", false);
    cluster.compact();
    let image = cluster.node(2).broker.image();
    assert_eq!(image.topic("t").unwrap().partition(PartitionIndex(0)).unwrap().isr.len(), 3);
    assert_eq!(cluster.stored(2, "deleted"), [false]);
}

/// Returns a cluster in which leader 2 has a deleted key's value and tombstone, and follower 3 has neither.
fn with_unevenly_compacted_replicas(replicas: &[i32]) -> Cluster {
    let mut cluster = start(4, replicas);
    cluster.set_cleaner_threads(2, "0");
    cluster.stop_replica(3);
    cluster.start_node(3);
    cluster.await_isr(3);
    cluster.write_key("deleted", true);
    (0..3).for_each(|_| cluster.write_key("traffic", true));
    cluster.write_key("deleted", false);
    cluster.compact();
    assert_eq!(cluster.leader("t"), 2);
    assert_eq!(cluster.stored(2, "deleted"), [true, false]);
    assert_eq!(cluster.stored(3, "deleted"), [false; 0]);
    cluster
}

#[test]
fn a_first_copy_starts_again_under_a_new_leader() {
    for (has_new_disk, restarts) in [(false, false), (false, true), (true, false), (true, true)] {
        let replicas: &[i32] = if has_new_disk { &[2, 3, 4] } else { &[2, 3] };
        let mut cluster = with_unevenly_compacted_replicas(replicas);
        cluster.holds = |from, call| from == 4 && is_replica_fetch(call);
        if has_new_disk {
            cluster.stop_replica(4);
            cluster.disks[3] = formatted_for(4, false);
            cluster.start_node(4);
        } else {
            cluster.begin_reassignment("t", &[2, 3, 4], true);
        }
        cluster.copy_one_record();
        if restarts {
            cluster.held.clear();
            cluster.kill(4);
        }
        cluster.stop_replica(2);
        cluster.heal();
        if restarts {
            cluster.start_node(4);
        }
        cluster.await_isr(4);
        assert!(!cluster.has_value(4, "deleted"), "new disk: {has_new_disk}, restart: {restarts}");
    }
}

#[test]
fn a_first_copy_is_kept_until_the_new_leader_responds() {
    let mut cluster = with_unevenly_compacted_replicas(&[2, 3]);
    cluster.holds = |from, call| from == 4 && is_replica_fetch(call);
    cluster.begin_reassignment("t", &[2, 3, 4], true);
    cluster.copy_one_record();
    cluster.holds = |from, call| from == 4 && call.to.port.is_multiple_of(10);
    cluster.stop_replica(2);
    cluster.run_without_responses(3000);
    assert_eq!((cluster.leader("t"), cluster.stored(4, "deleted")), (3, vec![true]));
    cluster.heal();
    cluster.await_isr(4);
    assert!(!cluster.has_value(4, "deleted"));
}

#[test]
fn a_first_copy_continues_after_a_restart_under_the_same_leader() {
    let mut cluster = with_unevenly_compacted_replicas(&[2, 3]);
    cluster.holds = |from, call| from == 4 && is_replica_fetch(call);
    cluster.begin_reassignment("t", &[2, 3, 4], true);
    cluster.copy_one_record();
    cluster.held.clear();
    cluster.kill(4);
    cluster.start_node(4);
    cluster.run_for(1000);
    assert_eq!(cluster.stored(4, "deleted"), [true]);
    cluster.heal();
    cluster.await_isr(4);
    cluster.compact();
    let files = cluster.disks[3].tree();
    assert!(!files.iter().any(|file| file.contains("first-copy")), "{files:?}");
}

#[test]
fn a_replica_that_has_been_in_sync_keeps_its_log_under_a_new_leader() {
    let mut cluster = start(4, &[2, 3]);
    cluster.write_key("kept", true);
    // The reassignment cannot complete without broker 1's replica.
    cluster.holds = |from, call| from == 1 && is_replica_fetch(call);
    cluster.begin_reassignment("t", &[2, 3, 4, 1], true);
    cluster.await_isr(4);
    cluster.stop_replica(4);
    cluster.stop_replica(2);
    cluster.holds = |_, call| is_replica_fetch(call);
    cluster.start_node(4);
    cluster.run_for(1000);
    assert_eq!(cluster.stored(4, "kept"), [true]);
}

#[test]
fn a_replica_that_was_removed_and_added_while_it_was_away_copies_the_log_again() {
    let mut cluster = start(3, &[1, 2, 3]);
    cluster.write_key("deleted", true);
    cluster.stop_replica(3);
    cluster.begin_reassignment("t", &[1, 2], true);
    cluster.write_key("deleted", false);
    cluster.compact();
    assert_eq!(cluster.stored(1, "deleted"), [false; 0]);
    cluster.begin_reassignment("t", &[1, 2, 3], true);
    cluster.start_node(3);
    cluster.await_isr(3);
    assert!(!cluster.has_value(3, "deleted"));
}

#[test]
fn a_returning_replica_keeps_a_tombstone_of_an_epoch_whose_records_the_leader_never_had() {
    let mut cluster = start(4, &[3, 2]);
    cluster.set_cleaner_threads(2, "0");
    cluster.write_key("kept", true);
    cluster.write_key("deleted", true);
    // The next leader epoch has the tombstone, which expires on broker 3 while both replicas are in sync.
    cluster.stop_replica(3);
    cluster.start_node(3);
    cluster.await_isr(3);
    cluster.write_key("deleted", false);
    cluster.compact();
    assert_eq!(cluster.stored(3, "deleted"), [false; 0]);
    // A third epoch supersedes all other records of the second one, and then broker 4 copies the log.
    cluster.stop_replica(2);
    cluster.compact();
    cluster.begin_reassignment("t", &[4, 3, 2], true);
    cluster.await_isr(4);
    cluster.stop_replica(3);
    cluster.start_node(2);
    cluster.await_isr(2);
    assert!(!cluster.has_value(2, "deleted"));
}

#[test]
fn a_returning_leader_drops_its_uncommitted_records_where_the_new_leader_has_a_compaction_gap() {
    for trims in [false, true] {
        let mut cluster = start(4, &[2, 3]);
        let policy = [("cleanup.policy", "compact,delete"), ("flush.messages", "3")];
        cluster.configure((2, "t"), &policy);
        cluster.holds = |from, call| from == 3 && is_replica_fetch(call);
        cluster.run_for(600);
        (0..3).for_each(|_| cluster.write_key_with_acks("uncommitted", true, 1));
        cluster.held.clear();
        cluster.kill(2);
        cluster.heal();
        cluster.until(|cluster| cluster.leader("t") == 3, "led by another broker");
        cluster.run_for(200);
        cluster.compact();
        if trims {
            cluster.delete_records(3, "t", 1);
        }
        cluster.begin_reassignment("t", &[4, 3, 2], true);
        cluster.await_isr(4);
        cluster.stop_replica(3);
        cluster.start_node(2);
        cluster.await_isr(2);
        assert_eq!(cluster.stored(2, "uncommitted"), [false; 0], "trims: {trims}");
    }
}

impl Cluster {
    /// Lets node 4 talk to its leader until it has more records than before. Returns whether it kept those.
    fn continues_copy(&mut self) -> bool {
        self.heal();
        let before = self.replica(4, "t").log_end_offset();
        self.disks[3].record_ops();
        while self.replica(4, "t").log_end_offset() <= before {
            self.nodes.iter().flatten().for_each(|node| node.pass(1));
            self.carry();
        }
        self.holds = |from, call| from == 4 && is_replica_fetch(call);
        let writes_first_batch = |op: &OpRecord| {
            op.kind == OpKind::Write
                && op.path.ends_with("/t-0/00000000000000000000.log")
                && op.detail.starts_with("0+")
        };
        !self.disks[3].take_ops().iter().any(writes_first_batch)
    }
}

#[test]
fn a_first_copy_continues_while_its_only_leader_restarts() {
    for misses_the_restart in [false, true] {
        let mut cluster = Cluster::stopped(4, 1);
        // A metadata snapshot omits who has led, so take none, as by default in such a short time.
        let setting = "metadata.log.max.record.bytes.between.snapshots";
        cluster.overrides.extend((1..=4).map(|id| (id, setting, "20971520")));
        let mut cluster = start_stopped(cluster, &[2]);
        cluster.write_key("deleted", true);
        (0..20).for_each(|key| cluster.write_key(&key.to_string(), true));
        cluster.holds = |from, call| from == 4 && is_replica_fetch(call);
        cluster.begin_reassignment("t", &[2, 4], true);
        cluster.copy_one_record();
        for restart in 0..2 {
            let epoch = cluster.replica(2, "t").leader_epoch();
            if misses_the_restart {
                cluster.held.clear();
                cluster.kill(4);
            }
            cluster.kill(2);
            cluster.run_without_responses(15_000);
            cluster.start_node(2);
            if misses_the_restart {
                cluster.start_node(4);
            }
            cluster.run_without_responses(1000);
            assert!(cluster.replica(4, "t").leader_epoch() > epoch);
            assert!(cluster.continues_copy(), "restart {restart}, missed: {misses_the_restart}");
        }
        cluster.heal();
        cluster.await_isr(4);
    }
}

#[test]
fn a_first_copy_starts_again_if_its_leader_has_rebuilt_its_log_meanwhile() {
    let mut cluster = with_unevenly_compacted_replicas(&[2, 3]);
    cluster.holds = |from, call| from == 4 && is_replica_fetch(call);
    cluster.begin_reassignment("t", &[2, 3, 4], true);
    cluster.copy_one_record();
    cluster.held.clear();
    cluster.kill(4);
    cluster.heal();
    cluster.stop_replica(2);
    for file in cluster.disks[1].list("/data/t-0".as_ref()).unwrap() {
        cluster.disks[1].remove_file(format!("/data/t-0/{}", file.name).as_ref()).unwrap();
    }
    cluster.start_node(2);
    cluster.await_isr(2);
    cluster.stop_replica(3);
    assert_eq!((cluster.leader("t"), cluster.stored(2, "deleted")), (2, vec![]));
    cluster.start_node(4);
    cluster.await_isr(4);
    assert!(!cluster.has_value(4, "deleted"));
}

/// Returns a cluster in which node 2 leads, and has a corrupt value that the other replicas have compacted.
fn with_damage_that_no_peer_has(replicas: &[i32], min_isr: &str) -> Cluster {
    let mut cluster = Cluster::stopped(4, 1);
    cluster.overrides.push((2, "log.cleaner.threads", "0"));
    let mut cluster = start_stopped(cluster, replicas);
    cluster.configure((2, "t"), &[("min.insync.replicas", min_isr)]);
    cluster.write_key("kept", true);
    cluster.write_key("deleted", true);
    cluster.write_key("deleted", false);
    cluster.compact();
    assert_eq!([2, 3].map(|id| cluster.stored(id, "deleted").len()), [2, 0]);
    cluster.run_for(31_000);
    corrupt_first_segment(&cluster, 2, 1500);
    cluster.replica(2, "t").report_damage(Offset(1));
    cluster
}

fn corrupt_first_segment(cluster: &Cluster, id: usize, position: usize) {
    let (disk, path) = (&cluster.disks[id - 1], format!("/data/t-0/{:020}.log", 0));
    let mut bytes = disk.get(&path).unwrap();
    bytes[position] ^= 1;
    disk.put(&path, &bytes);
}

fn has_replaced_segments(cluster: &Cluster) -> bool {
    cluster.disks[1].tree().iter().any(|path| path.ends_with(".replaced"))
}

#[test]
fn a_damaged_replica_that_is_compacted_differently_leaves_the_isr_and_makes_a_new_copy() {
    let mut cluster = with_damage_that_no_peer_has(&[2, 3, 4], "2");
    cluster.holds = |from, call| from == 2 && is_replica_fetch(call);
    while !has_replaced_segments(&cluster) {
        cluster.until(|cluster| !cluster.held.is_empty(), "fetching");
        assert!(cluster.node(2).world.now().monotonic.0 < 120_000_000, "no new copy begins");
        for (from, call) in std::mem::take(&mut cluster.held) {
            cluster.transmit(Link::of(from, &call), call);
        }
        cluster.step(10);
    }
    assert!(cluster.leader("t") != 2 && cluster.isr("t").len() == 2);

    cluster.holds = |_, _| false;
    cluster.fail_held(CallError::NoAnswer);
    cluster.await_isr(2);
    cluster.until(|cluster| !has_replaced_segments(cluster), "without the old log");
    assert_eq!((cluster.stored(2, "kept"), cluster.stored(2, "deleted")), (vec![true], vec![]));
    cluster.run_for(11_000);
    assert_eq!(
        (cluster.node(2).broker.repair_count(), cluster.issues(2, "corrupt-batch")),
        (1, vec![])
    );
}

#[test]
fn a_damaged_replica_keeps_its_log_without_a_spare_isr_member_or_an_undamaged_peer() {
    for (min_isr, obstacle) in [("2", "the minimum ISR"), ("1", "broker 3 ")] {
        let mut cluster = with_damage_that_no_peer_has(&[2, 3], min_isr);
        if min_isr == "1" {
            [2, 3].into_iter().for_each(|id| corrupt_first_segment(&cluster, id, 100));
        }
        cluster.run_for(20_000);
        assert_eq!((cluster.node(2).broker.repair_count(), cluster.isr("t").len()), (0, 2));
        let issues = cluster.issues(2, "corrupt-batch");
        assert!(issues[0].contains(obstacle), "{issues:?}");
    }
}

#[test]
fn the_loss_of_a_first_segment_that_the_peers_have_compacted_away_raises_no_log_start_offset() {
    let mut cluster = start(4, &[2, 3, 4]);
    cluster.set_cleaner_threads(2, "0");
    cluster.compact();
    cluster.stop_replica(2);
    let (disk, prefix) = (&cluster.disks[1], format!("/data/t-0/{:020}.", 0));
    for path in disk.tree().iter().filter(|path| path.starts_with(&prefix)) {
        disk.remove_file(Path::new(path)).unwrap();
    }
    cluster.start_node(2);
    cluster.await_isr(2);
    cluster.replica(2, "t").report_damage(Offset(0));
    cluster.run_for(15_000);
    assert_eq!([2, 3, 4].map(|id| cluster.log_start(id, "t")), [0; 3]);
    assert_eq!(cluster.issues(2, "corrupt-batch"), Vec::<String>::new());
    assert!(cluster.has_value(2, "traffic"));
}
