//! The CLI and the console give each change the same verdict.

use serde_json::{Value, json};

use super::Node;
use super::administration::{acl, log_in, secured, with};

/// Topics and their settings. All but `empty` get a record.
const TOPICS: [(&str, &str); 8] = [
    ("archive", "retention.ms=-1"),
    ("brief", "retention.ms=1h"),
    ("empty", "retention.ms=-1,cleanup.policy=compact"),
    ("large", "retention.bytes=2GB"),
    ("ledger", "retention.ms=30d"),
    ("plain", "cleanup.policy=delete"),
    ("table", "cleanup.policy=compact,retention.ms=-1"),
    ("_schemas", "cleanup.policy=compact"),
];

/// A change as a command and as a request, and a part of its loss.
struct Case {
    command: String,
    request: String,
    body: Value,
    loss: Option<&'static str>,
}

fn unset(topic: &str, key: &str, loss: Option<&'static str>) -> Case {
    let command = format!("config unset topic {topic} {key}");
    let request = format!("POST topics/{topic}/config");
    Case { command, request, body: json!({"reset": [key]}), loss }
}

fn grow(topic: &str, loss: Option<&'static str>) -> Case {
    let command = format!("topic alter {topic} -p 3");
    let request = format!("POST topics/{topic}/partitions");
    Case { command, request, body: json!({"count": 3}), loss }
}

fn delete(topic: &str, loss: Option<&'static str>) -> Case {
    let (command, request) = (format!("topic delete {topic}"), format!("DELETE topics/{topic}"));
    Case { command, request, body: json!({"confirm": topic}), loss }
}

fn cases() -> Vec<Case> {
    vec![
        unset("archive", "retention.ms", Some("from -1 to the inherited 604800000")),
        unset("ledger", "retention.ms", Some("from 2592000000 to")),
        unset("brief", "retention.ms", None),
        unset("large", "retention.bytes", Some("to the inherited 1000000000")),
        unset("plain", "cleanup.policy", None),
        unset("plain", "retention.ms", None),
        grow("plain", None),
        grow("empty", None),
        unset("empty", "cleanup.policy", None),
        grow("table", Some("is compacted")),
        unset("table", "retention.ms", None),
        unset("table", "cleanup.policy", Some("from compact to the inherited delete")),
        grow("_schemas", Some("all schemas")),
        delete("_schemas", Some("all schemas")),
        delete("plain", None),
        Case {
            command: "config unset broker default log.retention.bytes".to_owned(),
            request: "POST brokers/default/config".to_owned(),
            body: json!({"reset": ["log.retention.bytes"]}),
            loss: Some("from 1000000000 to the inherited 500000000"),
        },
    ]
}

fn start(name: &str) -> Node {
    let node = secured(name, &["log.retention.bytes=500000000"]);
    node.ok(&["config", "set", "broker", "default", "log.retention.bytes=1GB"]);
    for (topic, settings) in TOPICS {
        node.ok(&["topic", "create", topic, "-c", settings]);
        if topic != "empty" {
            node.ok(&["topic", "produce", topic, "-k", "key", "value"]);
        }
    }
    node
}

#[test]
fn the_cli_needs_consent_to_each_loss() {
    let node = start("cli-losses");
    for Case { command, loss, .. } in cases() {
        let mut words: Vec<&str> = command.split(' ').collect();
        if let Some(loss) = loss {
            let done = node.run(&words, "");
            assert!(done.code == 1 && done.err.contains(loss), "{command}: {}", done.err);
            // The loss is still ahead, so the rejected command has changed nothing.
            words.push("--allow-loss");
            assert!(node.run(&words, "").err.contains(loss), "{command}");
        } else {
            node.ok(&words);
        }
    }
    assert!(!node.ok(&["topic", "list"]).contains("_schemas"));
}

#[test]
fn the_console_needs_consent_to_each_loss() {
    let node = start("console-losses");
    let root = log_in(&node, "root");
    for Case { request, body, loss, .. } in cases() {
        if let Some(loss) = loss {
            root.fails(&request, &body, 428, loss);
        }
        root.ok(&request, &with(body, "allow_loss", loss.is_some()));
    }
}

#[test]
fn a_user_who_cannot_read_the_consequences_can_consent() {
    let node = start("unknown-losses");
    log_in(&node, "root").ok("POST acls", &acl("User:alice", "ALTER_CONFIGS", "TOPIC", "brief"));
    let (alice, Case { request, body, .. }) =
        (log_in(&node, "alice"), unset("brief", "retention.ms", None));
    alice.fails(&request, &body, 428, "DescribeConfigs");
    alice.ok(&request, &with(body, "allow_loss", true));
}

#[test]
fn the_console_reads_units_as_the_cli_does() {
    let node = secured("console-units", &[]);
    let root = log_in(&node, "root");
    let retention = |value: &str| json!({"set": {"retention.ms": value}});
    root.fails("POST topics/orders/config", &retention("6m"), 400, "month");
    root.fails(
        "POST brokers/default/config",
        &json!({"set": {"log.retention.ms": "72"}}),
        400,
        "72h",
    );
    root.ok("POST topics/orders/config", &retention("3d"));
    assert_eq!(root.setting("topics/orders/config", "retention.ms")["value"], "259200000");
    let quota = json!({"entity": {"user": "bob"}, "values": {"producer_byte_rate": "10MiB"}});
    root.ok("POST quotas", &quota);
    assert_eq!(root.get("quotas")["rows"][0]["values"]["producer_byte_rate"], 10_485_760.0);
}
