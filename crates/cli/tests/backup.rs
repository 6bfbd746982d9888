//! Copies of a running node and of its topics, and the way back.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::disallowed_methods,
    reason = "a test fails by panicking, and has files of its own"
)]

mod support;

use support::trio::free_ports;
use support::{fails, fresh, json, node, ok, ok_with, run, scratch, start_on};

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
    let settings = serde_json::json!({"cleanup.policy": "delete", "max.message.bytes": "2000000"});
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
