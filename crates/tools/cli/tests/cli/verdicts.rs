//! A command acts only on what the user selected, and its exit code is its verdict.

mod checks;
mod group_tools;
mod missing_results;
mod registries;

use std::process::{Command, Stdio};

use crate::support::{fails, fresh, node, ok, ottla, run};

#[test]
fn an_empty_client_config_selects_no_cluster() {
    let topic = fresh("selected");
    ok(&format!("topic create {topic}"));
    assert_eq!(run(&["topic", "delete", &topic, "-C", ""], b"").code, 2);
    ok(&format!("topic describe {topic}"));
}

#[test]
fn kafka_topics_deletes_no_topic_with_a_similar_name() {
    let name = fresh("orders");
    ok(&format!("topic create {name}.v1 {name}-v1 {name}-v2"));
    let delete = |topic: String| {
        ottla(&[
            "kafka-topics",
            "--bootstrap-server",
            &node().address,
            "--delete",
            "--topic",
            &topic,
        ])
    };
    assert_eq!([delete(format!("{name}.v1")).code, delete(format!("{name}.v2")).code], [0, 1]);
    ok(&format!("topic describe {name}-v1 {name}-v2"));
    assert_eq!(delete(format!("{name}.v[12]")).code, 0);
    assert!(!ok("topic list").contains(&name));
}

#[test]
fn a_closed_output_hides_no_failed_check() {
    let topic = fresh("lagging");
    ok(&format!("topic create {topic}"));
    ok(&format!("topic produce {topic} a b"));
    ok(&format!("group reset {topic} --topic {topic} --to earliest --execute"));
    for line in [&format!("group lag {topic} --max 1"), "cluster health --node 1 -o json"] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
        command.args(line.split(' ')).args(["-b", &node().address]);
        let status = command.stdout(writer).stderr(Stdio::null()).status().unwrap();
        assert_eq!(status.code(), Some(1), "{line}");
    }
}

#[test]
fn a_tombstone_for_a_compacted_topic_needs_its_partition_or_partitioner() {
    let topic = fresh("table");
    ok(&format!("topic create {topic} -p 2 -c cleanup.policy=compact"));
    let produce = format!("topic produce {topic} -k alice --tombstone");
    assert!(fails(&produce).1.contains("--partition-by-key"));
    ok(&format!("{produce} -p 1"));
    ok(&format!("{produce} --partition-by-key"));
}

#[test]
fn a_client_with_the_name_default_is_not_the_default_client() {
    let user = fresh("literal");
    let entity = format!(
        "--entity-type users --entity-name {user} --entity-type clients --entity-name default"
    );
    let line = format!(
        "kafka-configs --bootstrap-server {} --alter --add-config consumer_byte_rate=7 {entity}",
        node().address
    );
    assert_eq!(ottla(&Vec::from_iter(line.split(' '))).code, 0);
    assert!(ok(&format!("quota list --user {user}")).contains("\"default\""));
    let (code, error) =
        fails(&format!("quota unset --user {user} --client-id default consumer_byte_rate"));
    assert!(code == 4 && error.contains("--entity-name default"), "{error}");
}
