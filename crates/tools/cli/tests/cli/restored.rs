//! A restore keeps what it restored: records that retention would delete, and the meaning of schema ids.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use crate::support::nodes::{IDS, Nodes};
use crate::support::ports::free_ports;
use crate::support::{Shared, http, json, ok, ok_with, ottla, scratch, start_with, until};

const DAY_MS: u128 = 86_400_000;

fn start(dir: &Path, settings: &[(&str, &str)]) -> Shared {
    let settings = [&[("log.retention.check.interval.ms", "100")], settings].concat();
    start_with(dir.to_owned(), free_ports(1)[0], &settings)
}

/// Creates a topic with one record of that age.
fn create(node: &Shared, topic: &str, flags: &str, age_days: u128) {
    ok(&format!("topic create {topic} -p 1 {flags} -b {}", node.address));
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let line = format!(r#"{{"key":"k","value":"v","timestamp":{}}}"#, now_ms - age_days * DAY_MS);
    ok_with(&format!("topic produce {topic} -i json -b {}", node.address), line.as_bytes());
}

fn settings(node: &Shared, topic: &str) -> Value {
    json(&format!("topic describe {topic} -b {}", node.address))[0]["settings"].take()
}

fn count(node: &Shared, topic: &str) -> usize {
    ok(&format!("topic consume {topic} -b {}", node.address)).lines().count()
}

/// A consumer fails if retention overtakes it.
fn has_expired(node: &Shared, topic: &str) -> bool {
    let consumed = ottla(&["topic", "consume", topic, "-b", &node.address]);
    consumed.code == 0 && consumed.out.is_empty()
}

fn health(node: &Shared) -> String {
    ottla(&["cluster", "health", "-b", &node.address]).out
}

/// The topics that a report names as suspended.
fn suspended(report: &Value) -> Vec<&str> {
    let all = report["suspended_retention"].as_array().unwrap();
    all.iter().map(|it| it["topic"].as_str().unwrap()).collect()
}

/// Runs the printed commands, while the environment selects another cluster.
fn resume(report: &Value) {
    for suspension in report["suspended_retention"].as_array().unwrap() {
        ok(suspension["resume"].as_str().unwrap().strip_prefix("ottla ").unwrap());
    }
}

/// Waits until retention has run, by the deletion of another topic's record.
fn await_retention(node: &Shared) {
    create(node, "control", "-c retention.ms=1d", 2);
    until("retention runs", || has_expired(node, "control"));
}

fn register(registry: &str, subject: &str) -> i64 {
    let schema = json!({"type": "fixed", "name": "F", "size": subject.len()}).to_string();
    let (line, body) =
        (format!("POST /subjects/{subject}/versions HTTP/1.1"), json!({"schema": schema}));
    let response = http(registry, &line, "Content-Type: application/json\r\n", &body.to_string());
    let body: Value = serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap();
    assert!(body["id"].is_i64(), "{response}");
    body["id"].as_i64().unwrap()
}

#[test]
fn a_restored_topic_keeps_the_retention_that_it_inherited() {
    let work = scratch("inherited");
    let defaults = [("log.retention.hours", "-1"), ("log.cleanup.policy", "compact")];
    let (source, destination) = (start(&work.join("a"), &defaults), start(&work.join("b"), &[]));
    create(&source, "ledger", "-c cleanup.policy=delete", 40);
    create(&source, "customers", "", 40);
    let backup = work.join("backup").display().to_string();
    ok(&format!("topic backup --all --to {backup} -b {}", source.address));

    let report = json(&format!("topic restore --from {backup} -b {}", destination.address));
    assert_eq!(suspended(&report), [""; 0]);
    for (topic, policy) in [("ledger", "delete"), ("customers", "compact")] {
        let expected = json!({"cleanup.policy": policy, "retention.ms": "-1"});
        assert_eq!(settings(&destination, topic), expected);
    }
    ok(&format!("topic restore customers --as copy --from {backup} -b {}", source.address));
    assert_eq!(settings(&source, "copy"), json!({}), "equal defaults stay inherited");
}

#[test]
fn a_topic_restore_suspends_retention_until_the_printed_command_resumes_it() {
    let work = scratch("suspended-topics");
    let source = start(&work.join("a"), &[("log.initial.task.delay.ms", "3600000")]);
    let destination = start(&work.join("b"), &[]);
    create(&source, "expired", "-c retention.ms=500ms", 1);
    create(&source, "inheriting", "", 8);
    create(&source, "soon", "-c retention.ms=84h", 3);
    create(&source, "young", "", 5);
    let backup = work.join("backup");
    ok(&format!("topic backup --all --to {} -b {}", backup.display(), source.address));
    let restore = format!("topic restore --from {} -b {}", backup.display(), destination.address);

    let report = json(&restore);
    assert_eq!(suspended(&report), ["expired", "inheriting", "soon"]);
    ok(&format!("{restore} expired --as explicit -c retention.ms=1h"));
    until("an explicit retention applies", || has_expired(&destination, "explicit"));
    assert_eq!(["expired", "inheriting"].map(|topic| count(&destination, topic)), [1, 1]);
    let reminder = "expired (set retention.ms=500), inheriting (unset retention.ms), soon (set";
    until("the health warning", || health(&destination).contains(reminder));
    let again = format!("{} -b {}", work.join("again").display(), destination.address);
    ok(&format!("topic backup inheriting --to {again}"));
    ok(&format!("topic restore --as second --from {again}"));
    ok(&format!("topic alter second --resume-retention -b {}", destination.address));
    assert_eq!(settings(&destination, "second"), json!({"retention.ms": "604800000"}));

    resume(&report);
    until("the records expire", || {
        has_expired(&destination, "expired") && has_expired(&destination, "inheriting")
    });
    for topic in ["expired", "inheriting", "soon", "young"] {
        assert_eq!(settings(&destination, topic), settings(&source, topic), "{topic}");
    }
    until("the warning ends", || !health(&destination).contains("suspended"));

    // The backup of an older release does not say what the topic inherited.
    let path = backup.join("topics.json");
    let mut manifest: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    manifest.as_object_mut().unwrap().retain(|key, _| key != "version" && key != "checksum");
    for topic in manifest["topics"].as_array_mut().unwrap() {
        topic.as_object_mut().unwrap().retain(|key, _| key != "inherited" && key != "is_registry");
    }
    std::fs::write(path, manifest.to_string()).unwrap();
    let text = ok(&format!("{restore} young --as older"));
    assert!(text.contains("defaults suit them: older") && text.contains("-- older"), "{text}");
    until("the health warning", || health(&destination).contains("older (unset retention.ms)"));
    ok(&format!("topic delete older -b {}", destination.address));
    until("the warning ends", || !health(&destination).contains("suspended"));
}

#[test]
fn a_node_restore_suspends_retention_and_so_does_the_recovery_of_a_snapshot() {
    let work = scratch("suspended-node");
    let source = start(&work.join("a"), &[("log.initial.task.delay.ms", "3600000")]);
    create(&source, "compacted", "-c cleanup.policy=compact", 8);
    create(&source, "expired", "-c retention.ms=2d", 3);
    create(&source, "inheriting", "", 8);
    create(&source, "young", "", 5);
    let (backup, data) = (work.join("backup").display().to_string(), work.join("b"));
    ok(&format!("storage backup --to {backup} --data-dir {}", source.dir.display()));

    let ports = free_ports(2);
    let listeners =
        format!("PLAINTEXT://127.0.0.1:{},CONTROLLER://127.0.0.1:{}", ports[0], ports[1]);
    let node = format!("--data-dir {} --set listeners={listeners}", data.display());
    let report = json(&format!("storage restore --from {backup} {node}"));
    assert_eq!(suspended(&report), ["expired", "inheriting", "young"], "no file gives the default");
    assert_eq!(report["skipped_schema_id"], Value::Null);
    let restored = start(&data, &[("listeners", &listeners)]);
    await_retention(&restored);
    assert_eq!(["expired", "inheriting"].map(|topic| count(&restored, topic)), [1, 1]);
    assert!(health(&restored).contains("retention-suspended"), "{}", health(&restored));
    let original =
        ottla(&["topic", "alter", "expired", "--resume-retention", "-b", &source.address]);
    assert!(original.code == 1 && original.err.contains("is not suspended"), "{}", original.err);
    resume(&report);
    until("the records expire", || {
        has_expired(&restored, "expired") && has_expired(&restored, "inheriting")
    });

    let config = work.join("snapshot.properties");
    let text = format!(
        "process.roles=broker,controller\nnode.id=1\nlog.dirs={backup}/1\nlisteners={listeners}\n\
         controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=127.0.0.1:{}\n",
        ports[1]
    );
    std::fs::write(&config, text).unwrap();
    let recover = format!("storage recover --config {}", config.display());
    assert_eq!(suspended(&json(&recover)), [""; 0]);
    assert_eq!(suspended(&json(&format!("{recover} --restored"))), ["expired", "inheriting"]);
}

#[test]
fn the_recovery_of_restored_nodes_suspends_retention_unless_they_have_run() {
    let mut trio = Nodes::trio("suspended-trio", "");
    trio.ok("cluster health --wait=2m");
    trio.ok("topic create hourly -p 1 -r 3 -c retention.ms=1h");
    trio.ok("topic produce hourly one");
    IDS.into_iter().for_each(|id| trio.kill(id));
    let configs = IDS.map(|id| format!("--config {}", trio.config(id).display()));
    let restore = |trio: &Nodes, name: &str| {
        for (id, config) in IDS.into_iter().zip(&configs) {
            let backup = trio.path(&format!("{name}-{id}")).display().to_string();
            trio.ok(&format!("storage backup --to {backup} {config}"));
            std::fs::remove_dir_all(trio.path(&id.to_string())).unwrap();
            trio.ok(&format!("storage restore --from {backup} {config}"));
        }
    };
    let recover = format!("storage recover {}", configs.join(" "));
    restore(&trio, "first");
    IDS.into_iter().for_each(|id| trio.run(id));
    IDS.into_iter().for_each(|id| trio.await_ready(id));
    IDS.into_iter().for_each(|id| trio.kill(id));
    assert_eq!(suspended(&trio.json(&recover)), [""; 0]);

    restore(&trio, "second");
    assert_eq!(suspended(&trio.json(&format!("{recover} --execute"))), ["hourly"]);
    IDS.into_iter().for_each(|id| trio.run(id));
    until("the health warning", || {
        trio.ask("cluster health").out.contains("hourly (set retention.ms=3600000)")
    });
}

#[test]
fn a_restored_registry_skips_a_million_ids() {
    let work = scratch("restored-registry");
    let start = |name: &str| {
        let registry = format!("127.0.0.1:{}", free_ports(1)[0]);
        let settings = [
            ("ottla.schema.registry.listener", &*registry),
            ("ottla.schema.registry.topic", "own"),
        ];
        (start(&work.join(name), &settings), registry)
    };
    let path = |name: &str| work.join(name).display().to_string();
    let (source, registry) = start("source");
    assert_eq!(["a", "bb", ":.c:a"].map(|subject| register(&registry, subject)), [1, 2, 1]);
    until("the topic is known", || {
        ok(&format!("config list broker default -b {}", source.address)).contains("own")
    });
    ok(&format!("topic backup --all --to {} -b {}", path("topics"), source.address));
    ok(&format!("storage backup --to {} --data-dir {}", path("node"), path("source")));

    let (destination, registry) = start("from-topics");
    // A registry that starts in the middle of the restore takes it for a rival, for 30 s.
    assert!(http(&registry, "GET /subjects HTTP/1.1", "", "").ends_with("[]"));
    let report =
        json(&format!("topic restore --from {} -b {}", path("topics"), destination.address));
    assert_eq!(report["skipped_schema_id"], 1_000_002);
    let ids = ["a", "new", ":.c:new"].map(|subject| register(&registry, subject));
    assert_eq!(ids, [1, 1_000_003, 1_000_003]);

    let text =
        ok(&format!("storage restore --from {} --data-dir {}", path("node"), path("from-node")));
    assert!(text.contains("skips the ids up to 1000002"), "{text}");
    let (restored, registry) = start("from-node");
    assert_eq!(["a", ":.later:a"].map(|subject| register(&registry, subject)), [1, 1_000_003]);
    until("the topic has the skipped ids", || {
        ok(&format!("topic consume own -b {}", restored.address)).contains("1000002")
    });
    assert_eq!(register(&registry, "new"), 1_000_003);
}
