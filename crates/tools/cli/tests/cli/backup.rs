//! Backups of a running node and of its topics: what they contain, when they fail, and their restore.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::nodes::Nodes;
use crate::support::ports::free_ports;
use crate::support::{
    Done, OTTLA, call, fails, fresh, json, node, ok, ok_with, run, scratch, start, start_on, txn,
    until,
};
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::{
    AlterShareGroupOffsetsRequest, FindCoordinatorRequest, MetadataRequest, OffsetCommitRequest,
    OffsetFetchRequest, WriteShareGroupStateRequest, alter_share_group_offsets_request as alter,
};
use serde_json::{Value, json};

const SEGMENT: &str = "00000000000000000000.log";

/// What a topic holds, a line for each record; partitions come as they are fetched.
fn records(topic: &str, address: &str) -> Vec<String> {
    let told = ok(&format!("topic consume {topic} -o json -b {address}"));
    let mut lines: Vec<_> = told.lines().map(str::to_owned).collect();
    lines.sort_unstable();
    lines
}

#[test]
fn a_running_node_is_copied_and_its_copy_is_a_node() {
    let topic = fresh("copied");
    ok(&format!("topic create {topic} -p 3 -c retention.ms=-1"));
    ok_with(&format!("topic produce {topic}"), &b"one\ntwo\nthree\nfour\n".repeat(100));
    ok(&format!("topic consume {topic} -g copied-readers -n 150"));
    let (copy, new) = (scratch("copy"), scratch("new"));
    let (copy, new) = (copy.join("node"), new.join("data"));
    let data = node().dir.display();
    let backup = format!("storage backup --to {} --data-dir {data}", copy.display());
    ok(&backup);
    let later = fresh("later");
    ok(&format!("topic create {later}"));
    let restore = format!("storage restore --from {} --data-dir {}", copy.display(), new.display());
    ok(&restore);
    for refused in [&backup, &restore] {
        assert!(fails(refused).1.contains("is not empty; existing data is never overwritten"));
    }

    let restored = start_on(new, free_ports(1)[0]);
    let old = records(&topic, &node().address);
    assert_eq!(old.len(), 400);
    assert_eq!(records(&topic, &restored.address), old);
    let lag = |address: &str| json(&format!("group lag copied-readers -b {address}"));
    let of = |address: &str| -> i64 {
        lag(address).as_array().unwrap().iter().map(|row| row["lag"].as_i64().unwrap()).sum()
    };
    assert_eq!((of(&restored.address), of(&node().address)), (250, 250));
    assert_eq!(fails(&format!("topic describe {later} -b {}", restored.address)).0, 4);
}

#[test]
fn each_restore_of_a_backup_continues_with_its_own_counters() {
    let (original, work) = (start_on(scratch("original"), free_ports(1)[0]), scratch("restores"));
    ok(&format!("topic create t -p 1 -b {}", original.address));
    ok(&format!(
        "storage backup --to {}/backup --data-dir {}",
        work.display(),
        original.dir.display()
    ));
    let counters = ["a", "b", "c"].map(|name| {
        ok(&format!("storage restore --from {0}/backup --data-dir {0}/{name}", work.display()));
        let restored = start_on(work.join(name), free_ports(1)[0]);
        ok(&format!("topic produce t one -b {}", restored.address));
        let log = fs::read(restored.dir.join("t-0").join(SEGMENT)).unwrap();
        let batch = ottla_protocol::records::BatchHeader::parse(&log).unwrap();
        (batch.partition_leader_epoch.0, batch.producer_id.0)
    });
    assert!(
        counters.iter().all(|(epoch, id)| *epoch >= 100_000 && *id >= 1_000_000_000),
        "{counters:?}"
    );
    // Two random epochs are equal once in 100,000 runs.
    assert!(
        counters.iter().any(|it| it.0 != counters[0].0 && it.1 != counters[0].1),
        "{counters:?}"
    );
}

#[test]
fn a_tiered_topic_shows_its_tiers_and_no_backup_hides_its_remote_records() {
    let settings = [
        ("remote.log.storage.system.enable", "true"),
        ("remote.log.manager.task.interval.ms", "100"),
        ("log.retention.check.interval.ms", "100"),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
    ];
    let tiered = crate::support::start_with(scratch("tiered"), free_ports(1)[0], &settings);
    let (at, work) = (&tiered.address, scratch("tiered-backups"));
    let work = work.display();
    ok(&format!("topic create plain -p 1 -b {at}"));
    ok(&format!(
        "topic create cold -p 1 -c remote.storage.enable=true -c segment.bytes=1048576 \
         -c local.retention.bytes=1 -b {at}"
    ));
    let line = format!("{}\n", "x".repeat(600_000));
    for _ in 0..4 {
        ok_with(&format!("topic produce cold -b {at}"), line.as_bytes());
    }
    until("the first records are only in remote storage", || {
        let part = &json(&format!("topic describe cold -b {at}"))[0]["partitions"][0];
        part["local_start_offset"].as_i64() > Some(0) && part["remote_bytes"].as_u64() > Some(0)
    });
    let listed = json(&format!("topic list -b {at}"));
    let [cold, plain] = listed.as_array().unwrap().as_slice() else { panic!("{listed}") };
    assert!(cold["remote_bytes"].is_u64() && plain.get("remote_bytes").is_none(), "{listed}");
    assert_eq!(fails(&format!("topic delete --matching __remote.* --execute -b {at}")).0, 4);

    let made = json(&format!("topic backup --all --to {work}/topics -b {at}"));
    assert_eq!((&made["topics"], &made["records"]), (&json!(["cold", "plain"]), &json!(4)));
    let name = fresh("thawed");
    let restore = format!("topic restore cold --from {work}/topics --as {name}");
    assert!(fails(&restore).1.contains("remote.storage.enable"));
    ok(&format!("{restore} -c remote.storage.enable=false"));
    assert_eq!(records(&name, &node().address).len(), 4);

    let backup = format!("storage backup --to {work}/node --data-dir {}", tiered.dir.display());
    assert!(fails(&backup).1.contains("holds the remote segments"));
    assert_eq!(json(&format!("{backup} --allow-incomplete"))["tiered_topics"], json!(["cold"]));
    let restore = format!("storage restore --from {work}/node --data-dir {work}/data");
    assert!(fails(&restore).1.contains("--take-over-remote-storage"));
    let restore = format!("{restore} --take-over-remote-storage");
    assert!(fails(&restore).1.contains("--accept-unknown store"));
    ok(&format!("{restore} --accept-unknown store"));
}

#[test]
fn a_mirror_topic_is_restored_as_an_ordinary_topic_and_prevents_a_move_to_kafka() {
    use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
    use ottla_protocol::mirror::{MirrorCondition, MirrorState, SOURCE_KEY, STATE_KEY};
    let standby = Nodes::trio("standby", "");
    let (at, backup) = (&standby.address(1), scratch("standby-backup").join("topics"));
    let configs = [(STATE_KEY, "active"), (SOURCE_KEY, "c/t")].map(|(name, value)| {
        CreatableTopicConfig { name: name.into(), value: Some(value.into()), ..<_>::default() }
    });
    let condition = MirrorCondition { topic_id: <_>::default(), state: MirrorState::Active };
    let topics = vec![CreatableTopic {
        name: "orders".into(),
        num_partitions: 1,
        replication_factor: 3,
        configs: configs.into(),
        unknown_tagged_fields: condition.fields(),
        ..<_>::default()
    }];
    let request = ottla_protocol::messages::CreateTopicsRequest { topics, ..<_>::default() };
    until("all nodes have registered", || {
        crate::support::call_at(at, 7, &request).topics[0].error_code == 0
    });

    let (_, why) = fails(&format!("migrate node 1 --stop false --start false --wait 60s -b {at}"));
    assert!(why.contains(&format!("ottla -b {at} mirror promote")), "{why}");
    let check = crate::support::ottla(&["migrate", "check", "-b", at]);
    assert!(check.out.contains("mirror topics, such as orders"), "{}", check.out);

    ok(&format!("topic backup orders --to {} -b {at}", backup.display()));
    assert!(!fs::read_to_string(backup.join("topics.json")).unwrap().contains("ottla.mirror"));
    ok(&format!("topic restore orders --as restored --from {} -b {at}", backup.display()));
    ok_with(&format!("topic produce restored -b {at}"), b"one\n");
}

#[test]
fn a_directory_without_a_whole_copy_is_refused() {
    let (empty, new) = (scratch("no-copy"), scratch("no-node"));
    let data = format!("--data-dir {}", new.display());
    let (code, why) = fails(&format!("storage restore --from {} {data}", empty.display()));
    assert_eq!(code, 4);
    assert!(why.contains("the backup is incomplete"), "{why}");
    let (code, why) = fails(&format!("storage backup --to {}/x {data}", empty.display()));
    assert_eq!(code, 4);
    assert!(why.contains("is not a log directory"), "{why}");
    let (code, why) = fails(&format!("topic restore --from {}", empty.display()));
    assert_eq!(code, 4);
    assert!(why.contains("the backup is incomplete"), "{why}");
}

#[test]
fn a_copy_reads_nothing_outside_of_its_directory() {
    let copy = scratch("crafted");
    let manifest = r#"{"topics":[{"topic":"../other","partitions":1,"records":{"0":1}}]}"#;
    std::fs::write(copy.join("topics.json"), manifest).unwrap();
    let (_, why) = fails(&format!("topic restore --as {} --from {}", fresh("x"), copy.display()));
    assert!(why.contains("../other"), "{why}");
}

#[test]
fn topics_are_copied_and_come_back_with_their_groups() {
    let (topic, other) = (fresh("orders"), fresh("empty"));
    ok(&format!(
        "topic create {topic} -p 2 -c max.message.bytes=2000000 -c cleanup.policy=compact"
    ));
    ok(&format!("topic create {other} -p 1"));
    let record = |partition: u32, value: &str| {
        let header = r#"[{"key":"h","value":"1"}]"#;
        format!(
            "{{\"partition\":{partition},\"key\":\"k\",\"value\":\"{value}\",\"headers\":{header},\
             \"timestamp\":1700000000000}}\n"
        )
    };
    let large = "x".repeat(900_000);
    let lines = [record(0, "a"), record(0, &large), record(0, &large), record(1, "b")].concat();
    ok_with(&format!("topic produce {topic} -i json"), lines.as_bytes());
    ok(&format!("topic consume {topic} -p 0 -n 2"));
    let group = fresh("readers");
    ok(&format!("topic consume {topic} -g {group} -n 2"));
    let lag = || json(&format!("group lag {group}"));
    let (before, lag_before) = (records(&topic, &node().address), lag());

    let to = scratch("topics").join("copy");
    ok(&format!("topic backup {topic} {other} --to {}", to.display()));
    let again = fails(&format!("topic backup {topic} --to {}", to.display()));
    assert!(again.1.contains("exists"), "{}", again.1);
    let from = format!("topic restore --from {}", to.display());
    assert!(fails(&from).1.contains("already exists; delete it"));
    let (code, why) = fails(&format!("{from} nothing"));
    assert_eq!(code, 4);
    assert!(why.contains(&format!("which contains {other}, {topic}")), "{why}");
    assert_eq!(fails(&format!("{from} --as both")).0, 2);

    let named = fresh("named");
    ok(&format!("{from} {topic} --as {named} -c cleanup.policy=delete"));
    let described = json(&format!("topic describe {named}"));
    // With this policy, the old records would expire, so the inherited retention is suspended.
    let settings = json!({"cleanup.policy": "delete", "max.message.bytes": "2000000", "retention.ms": "8999999999999999"});
    assert_eq!(described[0]["settings"], settings);
    assert_eq!(records(&named, &node().address).len(), 4);

    // Nothing is made while one of them is there.
    ok(&format!("topic delete {other}"));
    assert!(fails(&from).1.contains("already exists"));
    assert_eq!(fails(&format!("topic describe {other}")).0, 4);
    ok(&format!("topic delete {topic}"));
    let done = run(&from.split(' ').collect::<Vec<_>>(), b"");
    assert_eq!(done.code, 0, "{}", done.err);
    assert!(
        done.out.contains("Restored 2 topic(s) with 4 record(s) and the offsets of 1 group(s)"),
        "{}",
        done.out
    );
    assert!(records(&topic, &node().address) == before);
    assert_eq!(lag(), lag_before);
}

fn attempt(line: &str) -> Done {
    run(&line.split_whitespace().collect::<Vec<_>>(), b"")
}

/// Asserts the exit code, and that standard error has each of the texts.
#[track_caller]
fn assert_done(done: &Done, code: i32, texts: &[&str]) {
    assert_eq!(done.code, code, "{}{}", done.out, done.err);
    for text in texts {
        assert!(done.err.contains(text), "no {text:?} in {}", done.err);
    }
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

fn edit_manifest(path: &Path, change: impl FnOnce(&mut Value)) {
    edit(path, |bytes| {
        let mut manifest = serde_json::from_slice(bytes).unwrap();
        change(&mut manifest);
        *bytes = manifest.to_string().into_bytes();
    });
}

/// Leaves only the fields that the first release wrote.
fn make_old(manifest: &mut Value) {
    let is_storage = manifest.get("directories").is_some();
    let old: &[&str] = if is_storage {
        &["made", "cluster", "node", "directories", "logs", "bytes"]
    } else {
        &["made", "topics", "groups", "records", "bytes"]
    };
    manifest.as_object_mut().unwrap().retain(|key, _| old.contains(&key.as_str()));
    for group in manifest.get_mut("groups").and_then(Value::as_array_mut).into_iter().flatten() {
        for offset in group["offsets"].as_array_mut().unwrap() {
            offset.as_object_mut().unwrap().remove("metadata");
        }
    }
}

fn duplicate(backup: &Path) -> PathBuf {
    let to = scratch(&fresh("duplicate")).join("backup");
    assert!(Command::new("cp").arg("-r").arg(backup).arg(&to).status().unwrap().success());
    to
}

/// Damages duplicates of a backup in the current and in the old layout, and passes each to `check` with the
/// text that must name its defect.
fn for_each_defect(backup: &Path, manifest: &str, log: &str, check: impl Fn(&Path, &str)) {
    type Damage = fn(&Path, &Path);
    let defects: [(Damage, &str, Option<&str>); 8] = [
        (|_, log| fs::remove_dir_all(log).unwrap(), ".log is missing", Some("expected")),
        (|_, log| edit(&log.join(SEGMENT), |b| b.truncate(70)), "is truncated", Some("expected")),
        (|_, log| edit(&log.join(SEGMENT), |b| b[66] ^= 1), ".log is corrupt", Some("is corrupt")),
        (|_, log| fs::write(log.join("1.log"), "x").unwrap(), "1.log is not in", Some("expected")),
        (
            |_, log| std::os::unix::fs::symlink("..", log.join("link")).unwrap(),
            "link is not a regular file",
            Some("link is not a regular file"),
        ),
        (|manifest, _| edit(manifest, |b| b.truncate(40)), "not a valid", Some("not a valid")),
        (|manifest, _| edit_manifest(manifest, |m| m["made"] = json!("")), "was edited", None),
        (
            |manifest, _| {
                edit_manifest(manifest, |m| m["files"]["../x"] = json!({"bytes": 0, "sha256": ""}));
            },
            "../x is in the manifest, but is not a path inside the backup",
            None,
        ),
    ];
    for (damage, text, text_if_old) in defects {
        for (is_old, text) in [(false, Some(text)), (true, text_if_old)] {
            let Some(text) = text else { continue };
            let damaged = duplicate(backup);
            if is_old {
                edit_manifest(&damaged.join(manifest), make_old);
            }
            damage(&damaged.join(manifest), &damaged.join(log));
            check(&damaged, text);
        }
    }
}

#[test]
fn a_storage_restore_names_each_defect_and_writes_nothing() {
    let home = scratch("storage-defects");
    let source = start_on(home.join("data"), free_ports(1)[0]);
    ok(&format!("topic create orders -p 2 -b {}", source.address));
    ok(&format!("topic produce orders -p 1 one two three -b {}", source.address));
    let (backup, new) = (home.join("backup"), home.join("new"));
    let back_up = |to: &Path| {
        format!("storage backup --to {} --data-dir {}", to.display(), source.dir.display())
    };
    let restore = |from: &Path| {
        format!("storage restore --from {} --data-dir {}", from.display(), new.display())
    };
    ok(&back_up(&backup));
    assert_eq!(json(&format!("{} --verify-only", restore(&backup)))["checksums"], true);
    for_each_defect(&backup, "backup.json", "1/orders-1", |damaged, text| {
        assert_done(&attempt(&restore(damaged)), 1, &[text]);
        assert!(!new.exists());
    });

    // A restore does not put the metadata log where the node will not look for it.
    let elsewhere = format!("{} --set metadata.log.dir={}/m", restore(&backup), home.display());
    assert_done(&attempt(&elsewhere), 1, &["the configuration has 2"]);
    edit_manifest(&backup.join("backup.json"), make_old);
    assert_eq!(json(&format!("{} --verify-only", restore(&backup)))["checksums"], false);
    assert!(!new.exists());
    ok(&restore(&backup));
    assert_eq!(records("orders", &start_on(new.clone(), free_ports(1)[0]).address).len(), 3);

    edit(&source.dir.join("orders-1").join(SEGMENT), |bytes| bytes[66] ^= 1);
    let second = home.join("second");
    assert_done(&attempt(&back_up(&second)), 1, &["the node's orders-1/", "is corrupt"]);
    ok(&format!("{} --allow-incomplete", back_up(&second)));
    assert_done(&attempt(&format!("{} --verify-only", restore(&second))), 0, &["orders-1/"]);

    // The node's checkpoint shows that the replica is lost, and not too new to have a log.
    fs::write(source.dir.join("recovery-point-offset-checkpoint"), "0\n1\norders 0 0\n").unwrap();
    fs::rename(source.dir.join("orders-0"), home.join("moved")).unwrap();
    assert_done(&attempt(&back_up(&home.join("third"))), 1, &["(see log.dirs): orders-0"]);
}

#[test]
fn a_topic_restore_names_each_defect_and_creates_nothing() {
    let (topic, intact, group) = (fresh("verified"), fresh("intact"), fresh("verified-readers"));
    ok(&format!("topic create {topic} -p 2"));
    ok(&format!("topic create {intact} -p 1"));
    ok(&format!("topic produce {topic} -p 1 one two three"));
    ok(&format!("topic consume {topic} -g {group} -n 2"));
    let lag = json(&format!("group lag {group}"));
    let backup = scratch("topic-defects").join("backup");
    ok(&format!("topic backup {topic} {intact} --to {}", backup.display()));
    ok(&format!("topic delete {topic} {intact}"));
    let restore = |from: &Path| format!("topic restore --from {}", from.display());
    assert_eq!(json(&format!("{} --verify-only", restore(&backup)))["records"], 3);
    for_each_defect(&backup, "topics.json", &format!("{topic}-1"), |damaged, text| {
        assert_done(&attempt(&restore(damaged)), 1, &[text]);
    });
    assert_eq!(json(&format!("topic list {topic}|{intact}")), json!([]));

    let damaged = duplicate(&backup);
    edit(&damaged.join(format!("{topic}-1")).join(SEGMENT), |bytes| bytes.extend([1; 20]));
    assert_done(&attempt(&format!("{} --verify-only", restore(&damaged))), 1, &["has grown"]);
    ok(&format!("{} {intact} --verify-only", restore(&damaged)));
    let rest = format!("{} {topic} --as {} --allow-incomplete", restore(&damaged), fresh("rest"));
    assert_eq!(json(&rest)["records"], 3);

    edit_manifest(&backup.join("topics.json"), make_old);
    ok(&restore(&backup));
    assert_eq!(json(&format!("group lag {group}")), lag);
}

/// Starts a transaction with one record in partition 0.
fn open_transaction(id: &str, topic: &str) -> (i64, i16) {
    let producer = txn::producer(Some(id));
    txn::begin(id, producer, topic);
    txn::write(id, producer, topic);
    producer
}

#[test]
fn committed_records_behind_an_open_transaction_are_never_omitted_silently() {
    let (topic, id, home) = (fresh("held"), fresh("slow"), scratch("open-transaction"));
    ok(&format!("topic create {topic} -p 1 -c retention.ms=-1"));
    ok(&format!("topic produce {topic} before"));
    let producer = open_transaction(&id, &topic);
    let back_up = |name: &str, wait: u32| {
        let to = home.join(name);
        format!("topic backup {topic} --to {} --transaction-wait-ms {wait}", to.display())
    };
    // The transaction's own record is not committed, so nothing is missing.
    assert_eq!(json(&back_up("own", 0))["skipped"], json!([]));

    ok(&format!("topic produce {topic} after later"));
    let named = format!("{topic}-0: 3 offset(s) from 1 on, with 2 committed record(s)");
    assert_done(&attempt(&back_up("partial", 0)), 1, &[&named, &id, "--allow-incomplete"]);
    assert_eq!(json(&format!("{} --allow-incomplete", back_up("partial", 0)))["records"], 1);
    let restore = format!("topic restore --from {}/partial --as {}", home.display(), fresh("x"));
    assert_done(&attempt(&restore), 0, &[&named]);

    let interrupted = start(&back_up("interrupted", 60_000));
    let waiting = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| json(&back_up("whole", 60_000)));
        until("both backups", || ["whole", "interrupted"].iter().all(|to| home.join(to).exists()));
        assert_ne!(interrupted.interrupt(), 0);
        txn::end(&id, producer, true);
        waiting.join().unwrap()
    });
    assert_eq!((&waiting["records"], &waiting["skipped"]), (&json!(4), &json!([])));
    assert!(!home.join("interrupted/topics.json").exists());
}

fn await_coordinator(group: &str) {
    let find = FindCoordinatorRequest { key: group.into(), ..Default::default() };
    until("a coordinator", || call(3, &find).error_code == 0);
}

fn commit(group: &str, topic: &str, offset: i64, metadata: &str) {
    let partitions = vec![OffsetCommitRequestPartition {
        committed_offset: offset,
        committed_metadata: Some(metadata.into()),
        ..Default::default()
    }];
    let request = OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: -1,
        topics: vec![OffsetCommitRequestTopic {
            name: topic.into(),
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    };
    await_coordinator(group);
    until("the commit", || call(7, &request).topics[0].partitions[0].error_code == 0);
}

fn committed(group: &str) -> (i64, String) {
    let request = OffsetFetchRequest { group_id: group.into(), topics: None, ..Default::default() };
    let found = &call(7, &request).topics[0].partitions[0];
    (found.committed_offset, found.metadata.as_deref().unwrap().to_owned())
}

fn start_share_group(group: &str, topic: &str, start_offset: i64) {
    let partitions =
        vec![alter::AlterShareGroupOffsetsRequestPartition { start_offset, ..Default::default() }];
    let topics = vec![alter::AlterShareGroupOffsetsRequestTopic {
        topic_name: topic.into(),
        partitions,
        ..Default::default()
    }];
    let request =
        AlterShareGroupOffsetsRequest { group_id: group.into(), topics, ..Default::default() };
    await_coordinator(group);
    until("the start offset", || call(0, &request).error_code == 0);
}

/// Stores acknowledged offsets as a partition leader does, without advancing the start offset.
fn acknowledge(group: &str, topic: &str, ranges: &[(i64, i64)]) {
    use ottla_protocol::messages::write_share_group_state_request as write;
    let all = call(12, &MetadataRequest { topics: None, ..Default::default() }).topics;
    let topic_id = all.iter().find(|one| one.name.as_deref() == Some(topic)).unwrap().topic_id;
    let batch = |&(first_offset, last_offset): &(i64, i64)| write::StateBatch {
        first_offset,
        last_offset,
        delivery_state: 2,
        delivery_count: 1,
        ..Default::default()
    };
    let state_batches = ranges.iter().map(batch).collect();
    let partitions =
        vec![write::PartitionData { state_epoch: 9, state_batches, ..Default::default() }];
    let topics = vec![write::WriteStateData { topic_id, partitions, ..Default::default() }];
    let request =
        WriteShareGroupStateRequest { group_id: group.into(), topics, ..Default::default() };
    assert_eq!(call(0, &request).results[0].partitions[0].error_code, 0);
}

#[test]
fn groups_of_every_type_resume_at_the_same_record_with_their_metadata() {
    let (topic, other, id) = (fresh("jobs"), fresh("other"), fresh("aborted"));
    let [reader, ahead, workers] = ["reader", "ahead", "workers"].map(fresh);
    ok(&format!("topic create {topic} -p 1 -c retention.ms=-1"));
    // Offset 1 is aborted and offset 2 is its marker, so offsets 0, 3 and 4 become 0, 1 and 2.
    ok(&format!("topic produce {topic} a"));
    txn::end(&id, open_transaction(&id, &topic), false);
    until("the marker", || json(&format!("txn describe {id}"))[0]["state"] == "CompleteAbort");
    ok(&format!("topic produce {topic} b c"));
    let metadata = "line\n\"ü\"\0 ";
    commit(&reader, &topic, 2, metadata);
    commit(&ahead, &topic, 99, "");
    start_share_group(&workers, &topic, 0);
    acknowledge(&workers, &topic, &[(0, 3), (7, 8)]);
    ok(&format!("config set group {workers} share.isolation.level=read_committed"));
    let backup = scratch("groups").join("backup");
    let done = attempt(&format!("topic backup {topic} --to {}", backup.display()));
    assert_done(&done, 0, &["up to 2 record(s) that it acknowledged out of order"]);
    assert!(done.out.contains("the offsets of 3 group(s)"), "{}", done.out);
    let only_group = format!("topic restore --from {} --only-group {reader}", backup.display());
    assert_done(&attempt(&only_group), 1, &["is the original topic"]);
    ok(&format!("topic delete {topic}"));
    ok(&format!("group delete {workers}"));
    ok(&format!("config unset group {workers} share.isolation.level"));

    ok(&format!("topic create {other} -p 1"));
    ok(&format!("topic produce {other} x"));
    let mut member = start(&format!("topic consume {other} -g {reader} --follow"));
    member.line();
    let restore = format!("topic restore --from {}", backup.display());
    assert_done(&attempt(&restore), 1, &[&format!("group {reader}: it has 1 active member")]);
    assert_eq!(fails(&format!("topic describe {topic}")).0, 4);
    let retry = format!("--only-group={reader}");
    assert_done(&attempt(&format!("{restore} --allow-incomplete")), 0, &[&retry]);
    member.interrupt();
    ok(&format!("group delete {reader}"));
    assert_eq!(json(&format!("{restore} {retry}"))["groups"], 1);

    assert_eq!(committed(&reader), (1, metadata.to_owned()));
    assert_eq!(committed(&ahead), (3, String::new()));
    assert_eq!(json(&format!("group reset {workers} --to current"))[0]["from"], 2);
    assert_eq!(json(&format!("group list {workers}"))[0]["type"], "share");
    assert_eq!(json(&format!("config list group {workers}"))[0]["value"], "read_committed");
}

#[test]
fn records_come_back_exactly_and_rejected_settings_are_named() {
    let topic = fresh("exact");
    let settings = "-c segment.bytes=1048576 -c message.timestamp.type=LogAppendTime";
    ok(&format!("topic create {topic} -p 1 {settings}"));
    // These values do not compress, and together they exceed a segment.
    let mut state = 1_u64;
    let mut noise = |len: usize| -> String {
        let letter = |_| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            char::from(b'0' + (state >> 58) as u8)
        };
        (0..len).map(letter).collect()
    };
    let headers = json!([{"key": "h", "value": null}, {"key": "h", "value": ""}]);
    for line in [
        json!({"key": null, "value": ""}),
        json!({"key": "", "value": null, "headers": headers}),
        json!({"value": noise(400_000)}),
        json!({"value": noise(900_000)}),
    ] {
        ok_with(&format!("topic produce {topic} -i json"), line.to_string().as_bytes());
    }
    let before = records(&topic, &node().address);
    let backup = scratch("exact").join("backup");
    ok(&format!("topic backup {topic} --to {}", backup.display()));
    ok(&format!("topic delete {topic}"));
    edit_manifest(&backup.join("topics.json"), |manifest| {
        make_old(manifest);
        manifest["topics"][0]["settings"]["vendor.setting"] = json!("1");
    });
    let restore = format!("topic restore --from {}", backup.display());
    assert_done(&attempt(&restore), 1, &["nothing was restored", "vendor.setting=1"]);
    assert_done(&attempt(&format!("{restore} --allow-incomplete")), 0, &["vendor.setting=1"]);
    assert!(records(&topic, &node().address) == before);
    let expiring = format!("{restore} --allow-incomplete --as {} -c retention.ms=0", fresh("x"));
    assert_done(&attempt(&expiring), 0, &["older than its retention.ms=0"]);
}

/// ACLs hide topics and groups from listings, which a backup must notice.
fn check_hidden_items(trio: &Nodes, home: &Path) {
    let back_up = |flags: &str| {
        trio.ask(&format!("topic backup --all --to {} {flags}", home.join(fresh("b")).display()))
    };
    let deny = |acl: &str, texts: &[&str]| {
        trio.ok(&format!("acl add * {acl} --deny"));
        until(acl, || texts.iter().all(|text| back_up("").err.contains(text)));
        assert_done(&back_up(""), 1, texts);
        assert_done(&back_up("--allow-incomplete"), 0, texts);
        trio.ok(&format!("acl remove * {acl} --deny"));
    };
    for resource in ["topic spread", "group readers", "cluster"] {
        trio.ok(&format!("acl add * all {resource}"));
    }
    deny("describe topic spread", &["topic spread: the user is denied Describe"]);
    deny("read topic spread", &["topic spread: the user is denied Read"]);
    deny("describe-configs topic spread", &["the settings of topic spread"]);
    deny("describe group readers", &["group readers: "]);
    deny("describe cluster", &["topics may be missing", "groups may be missing"]);
    // Wildcard ACLs are enough without Describe on the cluster.
    let acls =
        ["read topic *", "describe-configs topic *", "describe group *", "describe cluster --deny"];
    for acl in acls {
        trio.ok(&format!("acl add * {acl}"));
    }
    until("a backup with wildcard ACLs", || {
        let done = back_up("");
        done.code == 0
            && done.err.contains("any topics that")
            && done.err.contains("any groups that")
    });
    for acl in acls {
        trio.ok(&format!("acl remove * {acl}"));
    }
    until("a complete backup", || back_up("").code == 0);
    assert_done(&trio.ask("acl remove * --deny --execute"), 2, &["--deny"]);
}

/// Node 3 is stopped. It has two log directories, the first with the metadata log.
fn check_log_directories(trio: &Nodes, home: &Path) {
    let (config, to) = (trio.config(3), home.join("storage"));
    let first = config.with_file_name("3").join("a");
    let back_up = format!("storage backup --to {} --config {}", to.display(), config.display());
    let only_first = format!("{back_up} --data-dir {}", first.display());
    assert_done(&trio.ask(&only_first), 1, &["replicas are in none of the backed-up directories"]);
    trio.ok(&back_up);
    let restore = |metadata: &str| {
        let (from, new) = (to.display(), home.join("new"));
        let new = new.display();
        trio.ask(&format!(
            "storage restore --from {from} --set log.dirs={new}/a,{new}/b --set \
             metadata.log.dir={new}/{metadata}"
        ))
    };
    assert_done(&restore("b"), 1, &["which metadata.log.dir does not name"]);
    fs::remove_dir_all(&to).unwrap();
    // An unmounted disk looks like an empty directory.
    fs::remove_dir_all(first.with_file_name("b")).unwrap();
    fs::create_dir(first.with_file_name("b")).unwrap();
    assert_done(&trio.ask(&back_up), 1, &["a log directory is offline", "3/b"]);
    trio.ok(&format!("{back_up} --allow-incomplete"));
    assert_done(&restore("a"), 0, &["the backup is incomplete", "3/b"]);
}

#[test]
fn what_acls_a_dead_broker_or_a_lost_disk_hide_is_named() {
    let settings = "offsets.topic.replication.factor=1\noffsets.topic.num.partitions=6\n\
                    transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
                    transaction.state.log.num.partitions=6\n\
                    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                    allow.everyone.if.no.acl.found=true\nsuper.users=User:node\n\
                    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\n\
                    sasl.mechanism.controller.protocol=PLAIN\n\
                    listener.name.controller.sasl.enabled.mechanisms=PLAIN\n\
                    listener.name.controller.plain.sasl.jaas.config=\
                    org.apache.kafka.common.security.plain.PlainLoginModule required \
                    username=\"node\" password=\"test\" user_node=\"test\";\n";
    let (mut trio, home) = (Nodes::trio("hidden", settings), scratch("hidden-backups"));
    // A fenced broker counts towards a replication factor, but would get no partition of `spread`.
    trio.ok("cluster health --wait=2m");
    trio.ok("topic create probe -r 3");
    trio.ok("topic create spread -p 6 -r 1");
    for partition in 0..6 {
        until("a record", || trio.ask(&format!("topic produce spread -p {partition} x")).code == 0);
    }
    trio.ok("group reset readers --to latest --topic spread --execute");
    assert_eq!(trio.ask("txn describe nobody").code, 4);
    check_hidden_items(&trio, &home);

    trio.kill(3);
    for (list, topic) in [("group", "__consumer_offsets"), ("txn", "__transaction_state")] {
        let list = || trio.ask(&format!("{list} list --timeout-ms 2000"));
        until("an incomplete list", || list().err.contains(topic));
        assert_done(&list(), 1, &["have no leader"]);
    }
    let back_up = format!("topic backup spread --to {}/dead --timeout-ms 2000", home.display());
    let done = trio.ask(&format!("{back_up} --allow-incomplete"));
    assert_done(&done, 0, &["is offline", "__consumer_offsets"]);
    assert!(done.out.contains("with 4 record(s)"), "{}", done.out);
    fs::remove_dir_all(home.join("dead")).unwrap();
    assert_done(&trio.ask(&back_up), 1, &["is offline", "__consumer_offsets"]);
    check_log_directories(&trio, &home);
}

#[test]
fn a_closed_output_does_not_hide_a_failure() {
    let topic = fresh("deleted");
    ok(&format!("topic create {topic}"));
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = Command::new(OTTLA);
    command.args(["topic", "delete", &topic, "no-such-topic", "-b", &node().address]);
    assert_eq!(command.stdout(writer).output().unwrap().status.code(), Some(4));
}
