//! Damaged files of the metadata log, and the torn writes that must not pass for them.

use std::collections::BTreeMap;

use ottla_broker::quorum::recovery::Risk;
use ottla_broker::quorum::stored_image;
use ottla_protocol::records::batches;

use super::quorum::creation;
use super::*;

const METADATA: &str = "/data/__cluster_metadata-0";
const ISSUE: &str = "metadata-damage";
const SNAPSHOT_BYTES: &str = "metadata.log.max.record.bytes.between.snapshots";
const NEVER: &str = "1000000000";

/// The last byte of a batch's base offset, length and leader epoch, its magic, and a byte that the CRC covers.
const FIELDS: [usize; 5] = [BASE_OFFSET, 11, EPOCH, 16, RECORD];
const BASE_OFFSET: usize = 7;
const EPOCH: usize = 15;
const RECORD: usize = 65;

type Damage = fn(&MemDisk);

fn files(disk: &MemDisk, suffix: &str) -> Vec<String> {
    let is_wanted = |path: &String| path.starts_with(METADATA) && path.ends_with(suffix);
    disk.tree().into_iter().filter(is_wanted).collect()
}

fn newest(disk: &MemDisk, suffix: &str) -> String {
    files(disk, suffix).pop().unwrap()
}

fn contents(disk: &MemDisk) -> BTreeMap<String, Option<Vec<u8>>> {
    files(disk, "").into_iter().map(|path| (path.clone(), disk.get(path))).collect()
}

fn change(disk: &MemDisk, path: &str, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = disk.get(path).unwrap();
    change(&mut bytes);
    disk.put(path, &bytes);
}

fn remove(disk: &MemDisk, suffix: &str) {
    files(disk, suffix).iter().for_each(|path| disk.remove_file(Path::new(path)).unwrap());
}

/// The base offset, the file and the position of each batch of the log.
fn stored_batches(disk: &MemDisk) -> Vec<(i64, String, usize)> {
    let mut found = Vec::new();
    for path in files(disk, ".log") {
        let mut position = 0;
        for batch in batches(&disk.get(&path).unwrap()).map(Result::unwrap) {
            found.push((batch.header().base_offset.0, path.clone(), position));
            position += batch.size();
        }
    }
    found
}

fn flip_in_batch(disk: &MemDisk, index: usize, field: usize) {
    let (_, path, position) = &stored_batches(disk)[index];
    change(disk, path, |bytes| bytes[position + field] ^= 0x40);
}

fn flip_in_last_batch(disk: &MemDisk, field: usize) {
    flip_in_batch(disk, stored_batches(disk).len() - 1, field);
}

fn snapshot_end(disk: &MemDisk) -> i64 {
    newest(disk, ".checkpoint")[METADATA.len() + 1..][..20].parse().unwrap()
}

fn findings(node: &Node) -> u64 {
    node.broker.quorum.stats().counters.damage_findings
}

/// An only voter's disk, with the topic `old` below the newest snapshot and `new` after it. The log has three epochs,
/// of which the last has only its LeaderChange batch and the registration. With `rolls`, each run begins a segment.
fn only_voter(rolls: bool) -> MemDisk {
    let mut disk = formatted();
    for (topic, snapshot_bytes) in [("old", "1"), ("new", NEVER)] {
        let roll_ms = if rolls { "1" } else { NEVER };
        let settings = [(SNAPSHOT_BYTES, snapshot_bytes), ("metadata.log.segment.ms", roll_ms)];
        let node = Node::start_with(&disk, &settings).unwrap();
        node.pass(10);
        node.connect().call(&node, 5, &creation(topic));
        node.run_jobs();
        disk = disk.crash_keep_all();
    }
    Node::prepare(&disk, &[], usize::MAX).unwrap();
    disk.crash_keep_all()
}

/// Starts an only voter, and checks that it has all of its metadata.
fn start_complete(disk: &MemDisk, row: &str) -> Node {
    let stored = stored_image(disk, Path::new("/data")).expect(row);
    let (node, _) = Node::prepare(disk, &[], usize::MAX).expect(row);
    for image in [stored, node.broker.quorum.image()] {
        assert!(image.topic("old").is_some() && image.topic("new").is_some(), "{row}");
    }
    node
}

#[test]
fn an_only_voter_starts_exactly_if_its_snapshot_covers_the_damage() {
    for original in [false, true].map(only_voter) {
        for (index, (offset, ..)) in stored_batches(&original).into_iter().enumerate() {
            for field in FIELDS {
                let (disk, row) = (original.crash_keep_all(), format!("{offset} {field}"));
                flip_in_batch(&disk, index, field);
                if offset < snapshot_end(&disk) {
                    assert_eq!(findings(&start_complete(&disk, &row)), 1, "{row}");
                    assert!(!files(&disk, ".corrupt").is_empty(), "{row}");
                    assert_eq!(findings(&start_complete(&disk.crash(0), &row)), 0, "{row}");
                    continue;
                }
                let before = contents(&disk);
                let error = Node::prepare(&disk, &[], usize::MAX).map(drop).expect_err(&row);
                assert!(error.to_string().contains("ottla storage recover"), "{row}: {error}");
                assert!(contents(&disk) == before, "{row}");
                assert!(stored_image(&disk, Path::new("/data")).is_err(), "{row}");
            }
        }
    }
}

#[test]
fn a_replaceable_file_costs_an_only_voter_nothing() {
    let original = only_voter(false);
    for suffix in [".checkpoint", "quorum-state"] {
        let disk = original.crash_keep_all();
        let path = newest(&disk, suffix);
        change(&disk, &path, |bytes| bytes.fill(0));
        assert_eq!(findings(&start_complete(&disk, suffix)), 1, "{suffix}");
        assert_eq!(files(&disk, ".corrupt"), [format!("{path}.corrupt")]);
    }
}

#[test]
fn a_wrong_epoch_file_is_rebuilt() {
    let original = only_voter(false);
    let epochs = |disk: &MemDisk| disk.get(newest(disk, "leader-epoch-checkpoint"));
    let intact = original.crash_keep_all();
    start_complete(&intact, "intact");
    for text in ["0\n1\n9 0\n", "0\n2\n1 0\n9 5\n", "0\n2\n1 0\n2 900\n"] {
        let disk = original.crash_keep_all();
        disk.put(newest(&disk, "leader-epoch-checkpoint"), text.as_bytes());
        start_complete(&disk, text);
        assert_eq!(epochs(&disk), epochs(&intact), "{text}");
    }
}

#[test]
fn a_power_failure_while_damage_is_set_aside_loses_nothing() {
    for original in [false, true].map(only_voter) {
        flip_in_batch(&original, 1, RECORD);
        for step in 0..30 {
            let disk = original.crash_keep_all();
            disk.crash_after_ops(step);
            let _interrupted = Node::prepare(&disk, &[], usize::MAX);
            for seed in 0..3 {
                start_complete(&disk.crash(seed), &format!("{step} {seed}"));
            }
        }
    }
}

#[test]
fn a_power_failure_does_not_look_like_damage() {
    let original = only_voter(false);
    for step in 0..40 {
        let disk = original.crash_keep_all();
        disk.crash_after_ops(step);
        let _interrupted = Node::prepare(&disk, &[], usize::MAX);
        for seed in 0..4 {
            let row = format!("{step} {seed}");
            assert_eq!(findings(&start_complete(&disk.crash(seed), &row)), 0, "{row}");
        }
    }
}

#[test]
fn a_truncation_by_kafka_or_an_earlier_release_does_not_look_like_damage() {
    let disk = only_voter(false);
    let (_, path, position) = stored_batches(&disk).pop().unwrap();
    change(&disk, &path, |bytes| bytes.truncate(position));
    // Both delete partial snapshots when they start.
    remove(&disk, ".checkpoint.part");
    assert_eq!(findings(&start_complete(&disk, "")), 0);
}

#[test]
fn a_recovery_starts_a_damaged_only_voter_from_the_best_copy() {
    for participants in [&[1][..], &[1, 2]] {
        let mut cluster = Cluster::stopped(2, 1);
        cluster.overrides.push((1, SNAPSHOT_BYTES, NEVER));
        cluster.start_node(1);
        cluster.start_node(2);
        cluster.create("old", &[1, 2]);
        cluster.create("new", &[1, 2]);
        cluster.halt(&[1, 2]);
        flip_in_last_batch(&cluster.disks[0], RECORD);
        let has_copy = participants.len() > 1;
        let plan = cluster.recover(participants);
        assert_eq!(plan.risks.contains_key(&Risk::DamagedMetadata), !has_copy);
        cluster.start_node(1);
        let image = cluster.node(1).broker.image();
        assert_eq!(["old", "new"].map(|name| image.topic(name).is_some()), [true, has_copy]);
    }
}

/// Three voters of a dynamic quorum that node 1 has begun alone.
fn grown_quorum() -> Cluster {
    let mut cluster = Cluster { changes: true, ..Cluster::stopped(3, 3) };
    let key = ReplicaKey { id: BrokerId(1), directory_id: directory_of(1) };
    let first = Voter { key, endpoints: recovery::endpoints(1), kraft_versions: KRAFT_VERSIONS };
    for (id, voters) in [(1, vec![first]), (2, vec![]), (3, vec![])] {
        let voters = VoterSet::new(voters);
        cluster.disks[id as usize - 1] = formatted_to_change((id, directory_of(id)), &voters);
        cluster.overrides.push((id, SNAPSHOT_BYTES, NEVER));
        cluster.start_node(id);
        let count = |it: &Cluster| {
            let broker = &it.node(1).broker;
            broker.quorum.describe(broker.env().now()).voters.len()
        };
        cluster.until(|it| count(it) == id as usize, "a quorum with one more");
    }
    cluster
}

fn create_anywhere(cluster: &mut Cluster, id: i32, name: &str) {
    assert_eq!(cluster.ask(id, 5, &creation(name)).unwrap().topics[0].error_code, 0);
    cluster.run_for(200);
}

fn assert_all_have(cluster: &Cluster, topic: &str, row: &str) {
    for id in 1..=3 {
        assert_eq!(cluster.node(id).world.gave_up(), None, "{row}: node {id}");
        assert!(cluster.node(id).broker.image().topic(topic).is_some(), "{row}: node {id}");
        assert_eq!(cluster.issues(id, ISSUE), [""; 0], "{row}: node {id}");
    }
}

#[test]
fn a_damaged_voter_heals_from_the_quorum() {
    let rows: [(&str, Damage); 8] = [
        ("record from when it was the only voter", |disk| flip_in_batch(disk, 1, RECORD)),
        ("first epoch", |disk| flip_in_batch(disk, 0, EPOCH)),
        ("last epoch", |disk| flip_in_last_batch(disk, EPOCH)),
        ("last base offset", |disk| flip_in_last_batch(disk, BASE_OFFSET)),
        ("no log", |disk| remove(disk, ".log")),
        ("no log and no snapshot", |disk| {
            remove(disk, ".log");
            change(disk, &newest(disk, ".checkpoint"), |bytes| bytes.fill(0));
        }),
        ("no log and no quorum state", |disk| {
            [".log", "quorum-state", ".backup"].iter().for_each(|suffix| remove(disk, suffix));
        }),
        ("quorum state", |disk| change(disk, &newest(disk, "quorum-state"), |it| it.fill(0))),
    ];
    let mut cluster = grown_quorum();
    let healthy = cluster.disks[0].clone();
    for (number, (row, damage)) in rows.into_iter().enumerate() {
        cluster.halt(&[1]);
        damage(&cluster.disks[0]);
        cluster.run_for(500);
        create_anywhere(&mut cluster, 2, &format!("t{number}"));
        cluster.start_node(1);
        cluster.run_for(200);
        assert!(findings(cluster.node(1)) > 0, "{row}");
        assert_all_have(&cluster, &format!("t{number}"), row);
        // Undo the loss of the bootstrap snapshot, which the next row may need.
        let bootstrap = newest(&healthy, ".checkpoint");
        cluster.disks[0].put(&bootstrap, &healthy.get(&bootstrap).unwrap());
    }
}

#[test]
fn a_damaged_voter_does_not_help_a_lagging_one_to_win() {
    let mut cluster = grown_quorum();
    cluster.halt(&[3]);
    create_anywhere(&mut cluster, 1, "t");
    cluster.halt(&[1, 2]);
    flip_in_batch(&cluster.disks[1], 3, RECORD);
    cluster.prepare(3);
    // The rule outlasts a power failure.
    for _ in 0..2 {
        cluster.prepare(2);
        cluster.run_for(4000);
        assert!(![2, 3].contains(&cluster.controller(3)));
        assert_eq!(cluster.issues(2, ISSUE).len(), 1);
        cluster.cut_power(2);
    }
    cluster.kill(3);
    cluster.start_nodes(1..=3);
    assert_all_have(&cluster, "t", "");
}

#[test]
fn a_truncation_of_uncommitted_records_does_not_look_like_damage() {
    let mut cluster = Cluster::start_quorum(3);
    let leader = cluster.controller(1);
    let others: Vec<_> = (1..=3).filter(|id| *id != leader).collect();
    cluster.halt(&others);
    cluster.ask(leader, 5, &CreateTopicsRequest { timeout_ms: 10, ..creation("uncommitted") });
    let log_end = |cluster: &Cluster| cluster.node(leader).broker.quorum.stats().log_end;
    let synced_end = log_end(&cluster);
    cluster.halt(&[leader]);
    cluster.start_nodes(others);
    cluster.prepare(leader);
    let truncates = (0..1000).any(|_| {
        cluster.node(leader).pass(5);
        cluster.carry();
        log_end(&cluster) < synced_end
    });
    assert!(truncates);
    cluster.cut_power(leader);
    cluster.prepare(leader);
    assert_eq!(findings(cluster.node(leader)), 0);
}

#[test]
fn a_running_leader_replaces_the_corrupt_snapshot_that_a_follower_needs() {
    let mut cluster = Cluster::stopped(2, 1);
    cluster.overrides.push((1, SNAPSHOT_BYTES, "1"));
    cluster.start_node(1);
    cluster.create("t", &[1]);
    let disk = cluster.disks[0].clone();
    change(&disk, &newest(&disk, ".checkpoint"), |bytes| bytes[RECORD] ^= 1);
    cluster.prepare(2);
    cluster.run_for(200);
    assert_eq!(cluster.node(2).world.gave_up(), None);
    assert_eq!(cluster.issues(2, "directory-offline"), [""; 0]);
    cluster.until(|it| it.node(2).broker.image().topic("t").is_some(), "replicated");
    assert_eq!(findings(cluster.node(1)), 1);
}

/// Flips a bit of the third batch in the file that a running node has open.
fn flip_beneath(disk: &MemDisk, field: usize) {
    let (_, path, position) = stored_batches(disk).swap_remove(2);
    let wrong = [disk.get(&path).unwrap()[position + field] ^ 1];
    let file = disk.open(Path::new(&path), ottla_storage::OpenMode::ReadWrite).unwrap();
    file.write_at(&[std::io::IoSlice::new(&wrong)], (position + field) as u64).unwrap();
}

#[test]
fn a_follower_copies_no_corrupt_batch_and_gets_a_snapshot_instead() {
    for field in FIELDS {
        let mut cluster = Cluster::stopped(2, 1);
        cluster.overrides.push((1, SNAPSHOT_BYTES, NEVER));
        cluster.start_node(1);
        cluster.create("t", &[1]);
        flip_beneath(&cluster.disks[0], field);
        cluster.prepare(2);
        cluster.until(|it| it.node(2).broker.image().topic("t").is_some(), "replicated");
        assert_eq!(cluster.node(2).world.gave_up(), None, "{field}");
        assert!(snapshot_end(&cluster.disks[1]) > 0, "{field}");
        assert_eq!(findings(cluster.node(1)), 1, "{field}");
    }
}

#[test]
fn a_running_only_voter_heals_within_an_hour() {
    let disk = formatted();
    let settings = [(SNAPSHOT_BYTES, NEVER), ("metadata.log.max.snapshot.interval.ms", "0")];
    let node = Node::start_with(&disk, &settings).unwrap();
    node.connect().call(&node, 5, &creation("t"));
    node.pass(3_600_000);
    node.pass(3_600_000);
    assert_eq!(findings(&node), 0);
    flip_beneath(&disk, RECORD);
    for _ in 0..2 {
        node.pass(3_600_000);
        assert_eq!(findings(&node), 1);
    }
    let restarted = Node::start(&disk.crash_drop_all()).unwrap();
    assert!(restarted.broker.image().topic("t").is_some());
}

#[test]
fn an_only_voter_notices_damage_after_a_power_failure() {
    let disk = formatted();
    let node = Node::start_with(&disk, &[(SNAPSHOT_BYTES, NEVER)]).unwrap();
    node.connect().call(&node, 5, &creation("new"));
    for _ in 0..5 {
        node.pass(1000);
    }
    let disk = disk.crash_drop_all();
    flip_in_last_batch(&disk, RECORD);
    let error = Node::prepare(&disk, &[], usize::MAX).map(drop).unwrap_err();
    assert!(error.to_string().contains("ottla storage recover"), "{error}");
}
