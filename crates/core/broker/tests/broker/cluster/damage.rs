//! Replicas whose disks return wrong bytes.

use ottla_testkit::Rng;

use super::*;

const RECORDS: i64 = 12;
const BROKERS: [i32; 3] = [2, 3, 4];

/// Returns a cluster in which broker 2 leads `t`, whose four segments are too old to be trusted.
fn start(replicas: &[i32]) -> Cluster {
    let mut cluster = Cluster::stopped(4, 1);
    cluster.start_nodes(1..=4);
    cluster.create("t", replicas);
    cluster.configure((2, "t"), &[("internal.segment.bytes", "1024")]);
    for offset in 0..RECORDS {
        assert_eq!(cluster.produce(2, "t", &format!("{offset:250}")), Some((0, offset)));
    }
    assert_eq!(cluster.segments(2).len(), 4);
    cluster.run_for(31_000);
    cluster
}

impl Cluster {
    /// The paths and the content of a broker's segments of `t`.
    fn segments(&self, id: i32) -> Vec<(String, Vec<u8>)> {
        let disk = &self.disks[id as usize - 1];
        let is_segment = |path: &String| path.starts_with("/data/t-0/") && path.ends_with(".log");
        let with_content = |path: String| (path.clone(), disk.get(path).unwrap());
        disk.tree().into_iter().filter(is_segment).map(with_content).collect()
    }

    fn log_bytes(&self, id: i32) -> Vec<u8> {
        self.segments(id).into_iter().flat_map(|(_, bytes)| bytes).collect()
    }

    fn change_segment(&self, id: i32, segment: usize, change: impl FnOnce(&mut Vec<u8>)) {
        let (path, mut bytes) = self.segments(id).swap_remove(segment);
        change(&mut bytes);
        self.disks[id as usize - 1].put(path, &bytes);
    }

    /// Deletes the segment of `t` at `base` with its indexes.
    fn remove_segment(&self, id: i32, base: i64) {
        let (disk, prefix) = (&self.disks[id as usize - 1], format!("/data/t-0/{base:020}."));
        for path in disk.tree().into_iter().filter(|path| path.starts_with(&prefix)) {
            disk.remove_file(Path::new(&path)).unwrap();
        }
    }

    /// Reads from a broker as a consumer does. Returns the batches, and the error at which they have ended.
    fn consume_from(&mut self, id: i32) -> (Vec<u8>, i16) {
        let (mut offset, mut batches, mut error) = (0, Vec::new(), 0);
        for _ in 0..12 {
            let request = m::FetchRequest {
                min_bytes: 1,
                max_wait_ms: 500,
                ..crate::fetch::fetch(&[offset])
            };
            let mut response = self.ask(id, 11, &request).unwrap();
            let data = response.responses.remove(0).partitions.remove(0);
            let Some(Records::Bytes(bytes)) = data.records else { panic!("no records field") };
            offset += ottla_protocol::records::entries(&bytes).count() as i64;
            batches.extend(bytes);
            error = data.error_code;
            if offset == RECORDS {
                break;
            }
        }
        (batches, error)
    }

    fn repair_count(&self, id: i32) -> u64 {
        self.node(id).broker.repair_count()
    }
}

#[test]
fn replicas_with_a_wrong_bit_in_different_places_serve_the_original_and_heal() {
    let mut cluster = start(&BROKERS);
    let original = cluster.log_bytes(2);
    for seed in 0..12 {
        let mut rng = Rng::new(seed);
        for (at, id) in BROKERS.into_iter().enumerate() {
            cluster.change_segment(id, (at + seed as usize) % 4, |bytes| {
                // Half of the bits are in the header fields that no checksum covers.
                let within = rng.between(0, if seed % 2 == 0 { 20 } else { 300 });
                let position = rng.between(0, 2) * bytes.len() as u64 / 3 + within;
                bytes[position as usize] ^= 1 << rng.between(0, 7);
            });
        }
        for id in BROKERS {
            assert!(cluster.consume_from(id) == (original.clone(), 0), "seed {seed}, broker {id}");
            assert!(cluster.log_bytes(id) == original, "seed {seed}, broker {id}");
        }
        cluster.run_for(31_000);
    }
    assert_eq!(BROKERS.map(|id| cluster.repair_count(id)), [12; 3]);
    assert_eq!((cluster.leader("t"), cluster.isr("t").len()), (2, 3));
    assert_eq!(cluster.issues(2, "corrupt-batch"), [""; 0]);
}

#[test]
fn the_records_of_a_shortened_or_deleted_segment_return() {
    let mut cluster = start(&BROKERS);
    let original = cluster.log_bytes(2);
    cluster.node(3).broker.shut_down();
    cluster.kill(3);
    cluster.change_segment(3, 2, |bytes| bytes.truncate(bytes.len() / 3));
    let (deleted, _) = cluster.segments(3).swap_remove(1);
    cluster.disks[2].remove_file(Path::new(&deleted)).unwrap();
    cluster.start_node(3);
    cluster.until(|cluster| cluster.isr("t").len() == 3, "in sync");

    assert!(cluster.consume_from(3) == (original.clone(), 0));
    assert!(cluster.log_bytes(3) == original);
}

#[test]
fn without_an_intact_copy_consumers_get_the_intact_prefix_and_then_an_error() {
    for (replicas, error) in
        [(&[2][..], ErrorCode::CorruptMessage), (&[2, 3], ErrorCode::KafkaStorageError)]
    {
        let mut cluster = start(replicas);
        let prefix = cluster.segments(2).swap_remove(0).1;
        replicas.iter().for_each(|id| cluster.change_segment(*id, 1, |bytes| bytes[100] ^= 1));
        let (batches, code) = cluster.consume_from(2);
        assert!(batches == prefix, "{replicas:?}");
        assert_eq!(code, error.code());
        cluster.until(|cluster| cluster.issues(2, "corrupt-batch").len() == 1, "reported");

        cluster.change_segment(*replicas.last().unwrap(), 1, |bytes| bytes[100] ^= 1);
        cluster.run_for(20_000);
        assert!(cluster.consume_from(2) == (cluster.log_bytes(2), 0), "{replicas:?}");
        assert_eq!(cluster.issues(2, "corrupt-batch"), [""; 0]);
    }
}

#[test]
fn a_leader_that_cannot_repair_its_log_yields_to_an_intact_replica() {
    let mut cluster = start(&[2, 3]);
    cluster.broken = |link| link.line == TrafficClass::Repair;
    cluster.change_segment(2, 0, |bytes| bytes[100] ^= 1);
    cluster.consume_from(2);
    cluster.until(|cluster| cluster.leader("t") == 3, "led by the intact replica");
    assert_eq!(cluster.isr("t").len(), 2);

    cluster.broken = |_| false;
    cluster.run_for(10_000);
    assert!(cluster.log_bytes(2) == cluster.log_bytes(3));
}

#[test]
fn a_gap_is_not_skipped_while_a_replica_outside_the_isr_may_have_its_records() {
    let mut cluster = start(&[2, 3]);
    let original = cluster.log_bytes(2);
    cluster.kill(3);
    cluster.until(|cluster| cluster.isr("t") == [2], "without the follower");
    cluster.node(2).broker.shut_down();
    cluster.kill(2);
    cluster.remove_segment(2, 0);
    cluster.start_node(2);
    cluster.until(|cluster| cluster.leader("t") == 2, "led");
    assert_eq!(cluster.consume_from(2), (Vec::new(), ErrorCode::KafkaStorageError.code()));

    cluster.start_node(3);
    cluster.run_for(15_000);
    assert!(cluster.log_bytes(2) == original && cluster.log_bytes(3) == original);
}

#[test]
fn a_follower_that_cannot_fetch_behind_the_leaders_damage_still_repairs_it() {
    let mut cluster = start(&[2, 3]);
    assert_eq!(cluster.produce(2, "t", &"x".repeat(250)), Some((0, RECORDS)));
    cluster.kill(3);
    cluster.until(|cluster| cluster.isr("t") == [2], "without the follower");
    assert_eq!(cluster.produce(2, "t", "later"), Some((0, RECORDS + 1)));
    cluster.run_for(31_000);
    let original = cluster.log_bytes(2);
    cluster.change_segment(2, 4, |bytes| bytes[3] ^= 1);
    cluster.disks[2].remove_file(Path::new("/data/replication-offset-checkpoint")).unwrap();
    cluster.start_node(3);
    cluster.run_for(15_000);
    assert!(cluster.log_bytes(2) == original && cluster.log_bytes(3) == original);
}

#[test]
fn the_recovery_point_of_a_deleted_topic_shows_no_loss_in_its_successor() {
    const FILE: &str = "/data/recovery-point-offset-checkpoint";
    let mut cluster = start(&[2]);
    cluster.run_for(61_000);
    let outdated = cluster.disks[1].get(FILE).unwrap();
    super::paused_metadata::delete_topic(&mut cluster, "t");
    cluster.run_for(1000);
    cluster.create("t", &[2]);
    cluster.run_for(1000);
    cluster.kill(2);
    cluster.disks[1].put(FILE, &outdated);
    cluster.start_node(2);
    cluster.until(|cluster| cluster.leader("t") == 2, "led");
    assert_eq!(cluster.produce(2, "t", "first"), Some((0, 0)));
}

#[test]
fn a_wrong_start_of_an_earlier_leader_epoch_is_corrected_at_startup() {
    const FILE: &str = "/data/t-0/leader-epoch-checkpoint";
    let mut cluster = start(&[2]);
    for offset in [RECORDS, RECORDS + 1] {
        cluster.kill(2);
        cluster.start_node(2);
        cluster.until(|cluster| cluster.leader("t") == 2, "led");
        assert_eq!(cluster.produce(2, "t", "later"), Some((0, offset)));
    }
    cluster.run_for(61_000);
    cluster.kill(2);
    let text = String::from_utf8(cluster.disks[1].get(FILE).unwrap()).unwrap();
    cluster.disks[1].put(FILE, text.replace(" 12\n", " 10\n").as_bytes());
    cluster.start_node(2);
    let starts = |log: &ottla_storage::Log, _| {
        Vec::from_iter(log.epochs().iter().take(3).map(|entry| entry.start_offset.0))
    };
    assert_eq!(cluster.replica(2, "t").with_replica(starts).unwrap(), [0, 12, 13]);
}

#[test]
fn an_operator_can_disable_the_verification_to_salvage_a_corrupt_batch() {
    let mut cluster = start(&[2]);
    cluster.change_segment(2, 1, |bytes| bytes[100] ^= 1);
    assert_eq!(cluster.consume_from(2).1, ErrorCode::CorruptMessage.code());
    cluster.configure((4, "2"), &[("ottla.log.verify.reads", "false")]);
    assert!(cluster.consume_from(2) == (cluster.log_bytes(2), 0));
}

#[test]
fn replicas_that_crash_with_damage_in_their_active_segments_lose_nothing() {
    let mut cluster = start(&BROKERS);
    let original = cluster.log_bytes(2);
    cluster.run_for(61_000); // For the checkpoint of the recovery points.
    for (at, id) in BROKERS.into_iter().enumerate() {
        cluster.kill(id);
        cluster.change_segment(id, 3, |bytes| {
            let position = at * bytes.len() / 3 + 100;
            bytes[position] ^= 1;
        });
    }
    cluster.start_nodes(BROKERS);
    cluster.until(|cluster| cluster.isr("t").len() == 3, "in sync");
    cluster.run_for(5000);
    for id in BROKERS {
        assert!(cluster.consume_from(id) == (original.clone(), 0), "broker {id}");
    }
}

#[test]
fn an_only_replica_skips_no_segment_that_is_lost_with_its_indexes() {
    let mut cluster = start(&[2]);
    cluster.node(2).broker.shut_down();
    cluster.kill(2);
    let prefix = cluster.segments(2).swap_remove(0).1;
    cluster.remove_segment(2, 3);
    cluster.start_node(2);
    cluster.until(|cluster| cluster.leader("t") == 2, "led");
    assert!(cluster.consume_from(2) == (prefix, ErrorCode::CorruptMessage.code()));
}

#[test]
fn a_bad_sector_is_rewritten_from_another_replica() {
    let mut cluster = start(&[2, 3]);
    let (original, (path, _)) = (cluster.log_bytes(3), cluster.segments(3).swap_remove(1));
    cluster.disks[2].break_sector_until_written(&path, 500);
    assert!(cluster.consume_from(3) == (original.clone(), 0));
    assert!(cluster.log_bytes(3) == original);
    cluster.run_for(2000);
    assert_eq!((cluster.repair_count(3), cluster.issues(3, "corrupt-batch")), (1, Vec::new()));
}

#[test]
fn a_first_segment_that_is_lost_in_a_crash_does_not_pass_for_retention() {
    let mut cluster = start(&BROKERS);
    let original = cluster.log_bytes(2);
    cluster.kill(2);
    cluster.remove_segment(2, 0);
    cluster.start_node(2);
    cluster.until(|cluster| cluster.isr("t").len() == 3, "in sync");
    assert!(cluster.consume_from(2) == (original, 0));
    assert_eq!(BROKERS.map(|id| cluster.log_start(id, "t")), [0; 3]);
}

#[test]
fn a_segment_that_is_deleted_beneath_a_running_broker_returns() {
    let mut cluster = start(&[2, 3]);
    let original = cluster.log_bytes(2);
    cluster.kill(2);
    cluster.start_node(2);
    cluster.until(|cluster| cluster.isr("t").len() == 2, "in sync");
    cluster.remove_segment(2, 3);
    assert!(cluster.consume_from(2) == (original.clone(), 0));
    assert!(cluster.log_bytes(2) == original);
}

#[test]
fn an_only_replica_writes_a_deleted_segment_again_that_it_still_has_open() {
    let mut cluster = start(&[2]);
    let original = cluster.log_bytes(2);
    cluster.remove_segment(2, 9);
    cluster.configure((4, "2"), &[("ottla.log.scrub.interval.ms", "1000")]);
    cluster.run_for(25_000);
    assert!(cluster.log_bytes(2) == original);
    assert_eq!(cluster.produce(2, "t", "later"), Some((0, RECORDS)));
}

#[test]
fn deleted_records_stay_deleted_without_the_log_start_checkpoint() {
    const FILE: &str = "/data/log-start-offset-checkpoint";
    let faults: [fn(&MemDisk); 3] = [
        |disk| disk.remove_file(Path::new(FILE)).unwrap(),
        |disk| disk.put(FILE, &[0; 40]),
        |disk| {
            let text = String::from_utf8(disk.get(FILE).unwrap()).unwrap();
            disk.put(FILE, text.replacen("t 0 2", "t 0 0", 1).as_bytes());
        },
    ];
    for (row, fault) in faults.into_iter().enumerate() {
        let mut cluster = start(&[2]);
        assert_eq!(cluster.delete_records(2, "t", 2), (0, 2));
        cluster.run_for(61_000);
        cluster.kill(2);
        fault(&cluster.disks[1]);
        cluster.start_node(2);
        cluster.until(|cluster| cluster.leader("t") == 2, "led");
        assert_eq!(cluster.log_start(2, "t"), 2, "fault {row}");
    }
}

#[test]
fn the_scrub_rewrites_the_topic_id_and_the_leader_epochs() {
    let mut cluster = start(&[2]);
    let paths = ["/data/t-0/partition.metadata", "/data/t-0/leader-epoch-checkpoint"];
    let originals = paths.map(|path| cluster.disks[1].get(path).unwrap());
    paths.iter().for_each(|path| cluster.disks[1].put(path, &[0; 20]));
    cluster.configure((4, "2"), &[("ottla.log.scrub.interval.ms", "1000")]);
    cluster.run_for(40_000);
    assert_eq!(paths.map(|path| cluster.disks[1].get(path).unwrap()), originals);
}

#[test]
fn a_first_segment_that_is_lost_with_the_leader_epochs_returns() {
    let mut cluster = start(&BROKERS);
    let original = cluster.log_bytes(2);
    cluster.kill(2);
    cluster.remove_segment(2, 0);
    cluster.disks[1].remove_file(Path::new("/data/t-0/leader-epoch-checkpoint")).unwrap();
    cluster.start_node(2);
    cluster.until(|cluster| cluster.isr("t").len() == 3, "in sync");
    assert!(cluster.consume_from(2) == (original, 0));
}

#[test]
fn a_record_that_is_acknowledged_after_its_segment_was_deleted_survives_a_crash() {
    let mut cluster = start(&[2]);
    cluster.configure((2, "t"), &[("internal.segment.bytes", "100000"), ("flush.messages", "1")]);
    cluster.remove_segment(2, 9);
    assert_eq!(cluster.produce(2, "t", "later"), Some((0, RECORDS)));
    cluster.run_for(5000);
    cluster.kill(2);
    cluster.start_node(2);
    cluster.until(|cluster| cluster.leader("t") == 2, "led");
    assert_eq!(ottla_protocol::records::entries(&cluster.log_bytes(2)).count() as i64, RECORDS + 1);
}
