//! The CLI and the console give each change the same verdict.

use serde_json::{Value, json};

use super::Node;
use super::administration::{Session, acl, log_in, secured, with};
use crate::support::nodes::Nodes;
use crate::support::{Done, until};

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
fn the_cli_and_the_console_give_resets_and_acls_the_same_verdict() {
    let node = secured("same-verdicts", &["allow.everyone.if.no.acl.found=true"]);
    let root = log_in(&node, "root");
    let run = |line: &str| node.run(&Vec::from_iter(line.split(' ')), "");
    for (to, topic, rejection) in [
        ("1", "orders", None),
        ("20260131", "orders", Some((400, "beyond the end"))),
        ("1700000000", "orders", Some((400, "ambiguous"))),
        ("latest", "orders:7", Some((404, "no partition 7"))),
    ] {
        let done = run(&format!("group reset readers --to {to} --topic {topic} --execute"));
        let body = json!({"to": to, "topic": topic, "apply": true});
        if let Some((status, reason)) = rejection {
            assert!(done.code != 0 && done.err.contains(reason), "{to}: {}", done.err);
            root.fails("POST groups/readers/offsets", &body, status, reason);
        } else {
            assert_eq!(done.code, 0, "{to}: {}", done.err);
            root.ok("POST groups/readers/offsets", &body);
        }
    }

    assert!(run("acl add bob read topic orders").err.contains("was open to everyone"));
    assert_eq!(run("acl add alice alter cluster").code, 0);
    let deny = with(acl("User:*", "ALL", "CLUSTER", "kafka-cluster"), "permission", "DENY");
    let last = with(acl("User:bob", "READ", "TOPIC", "orders"), "confirm", "User:bob");
    for (line, request, body, loss) in [
        ("acl add * all cluster --deny", "POST acls", &deny, "User:alice would be locked out"),
        ("acl remove bob read topic orders", "DELETE acls", &last, "is open to everyone"),
        ("acl remove bob --execute", "DELETE acls", &last, "is open to everyone"),
    ] {
        let done = run(line);
        assert!(done.code == 1 && done.err.contains(loss), "{line}: {}", done.err);
        root.fails(request, body, 428, loss);
    }
    log_in(&node, "alice").fails("POST acls", &deny, 428, "lock yourself out");
    assert_eq!(run("acl remove bob --execute --allow-loss").code, 0);
    root.ok("POST acls", &with(deny, "allow_loss", true));
}

#[test]
fn a_user_who_cannot_read_the_consequences_can_consent() {
    let node = start("unknown-losses");
    log_in(&node, "root").ok("POST acls", &acl("User:alice", "ALTER_CONFIGS", "TOPIC", "brief"));
    let (alice, Case { request, body, .. }) =
        (log_in(&node, "alice"), unset("brief", "retention.ms", None));
    alice.fails(&request, &body, 428, "DescribeConfigs");
    let explicit = json!({"set": {"retention.ms": "30min"}});
    alice.fails(&format!("{request}?review=true"), &explicit, 428, "unknown");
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

/// Creates the topic `old` with three records of 40 days ago and a new one, of which the group `late` has read none.
fn with_old_records(node: &Node) {
    node.ok(&["topic", "create", "old", "-c", "retention.ms=-1"]);
    let time = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() - 40 * 86_400_000;
    let lines = format!("{}\n", json!({"value": "v", "timestamp": time})).repeat(3);
    assert_eq!(node.run(&["topic", "produce", "old", "-i", "json"], &lines).code, 0);
    node.ok(&["topic", "produce", "old", "new"]);
    node.ok(&["group", "reset", "late", "--topic", "old", "--to", "earliest", "--execute"]);
    node.ok(&["group", "reset", "early", "--topic", "old", "--to", "3", "--execute"]);
}

const EXPIRED: &str =
    "up to 3 record(s) would expire at once, and these groups have not read them all: late";

#[test]
fn an_explicit_retention_needs_no_consent_but_says_what_it_deletes() {
    let node = secured("named-losses", &[]);
    with_old_records(&node);
    let (root, body) = (log_in(&node, "root"), json!({"set": {"retention.ms": "30d"}}));
    root.fails("POST topics/old/config?review=true", &body, 428, EXPIRED);
    // The topic has its own retention.
    root.ok("POST brokers/default/config?review=true", &json!({"set": {"log.retention.ms": "1d"}}));
    let dry_run = node.run(&["config", "set", "topic", "old", "retention.ms=30d", "--dry-run"], "");
    assert!(dry_run.code == 0 && dry_run.err.contains(EXPIRED), "{}", dry_run.err);
    assert_eq!(root.setting("topics/old/config", "retention.ms")["value"], "-1");
    root.ok("POST topics/old/config?review=true", &json!({"set": {"retention.ms": "50d"}}));
    root.ok("POST topics/old/config", &body);
}

#[test]
fn provisioning_needs_a_consent_that_lapses() {
    let node = Node::start("provisioned", &[]);
    with_old_records(&node);
    let provision = |lines: &[&str]| provision(&node, lines);
    let (create, lower) =
        ("topic create new --if-not-exists", "topic alter old -c retention.ms=50d");
    let stopped = provision(&[create, "topic alter new -c retention.ms=1d", lower]);
    assert!(
        stopped.code == 1 && stopped.err.contains("--replaces retention.ms=-1"),
        "{}",
        stopped.err
    );
    assert!(!node.ok(&["topic", "list"]).contains("new"), "a command ran before the check");
    assert_eq!(provision(&[&format!("{lower} --allow-loss")]).code, 2);
    assert_eq!(provision(&["config set broker default log.retention.ms=1d"]).code, 1);
    assert!(provision(&["topic delete old"]).err.contains("has records"));
    assert_eq!(provision(&["topic delete gone --if-exists"]).code, 0);
    assert!(
        !provision(&["config set broker 1 ssl.key.password=TOPSECRET"]).err.contains("TOPSECRET")
    );

    let accepted = format!("{lower} --replaces retention.ms=-1");
    for _ in 0..2 {
        let done = provision(&[create, "topic alter new -c retention.ms=1d", &accepted]);
        assert_eq!(done.code, 0, "{}", done.err);
    }
    node.ok(&[
        "topic",
        "alter",
        "old",
        "-c",
        "retention.ms=90d",
        "-c",
        "cleanup.policy=compact,delete",
    ]);
    assert!(provision(&[&accepted]).err.contains("--replaces retention.ms=7776000000"));
    assert!(provision(&["topic alter old -p 2"]).err.contains("--replaces partitions=1"));
    assert_eq!(provision(&["topic alter old -p 2 --replaces partitions=1"]).code, 0);
}

#[test]
fn a_stale_form_changes_no_recreated_topic_and_nobody_locks_themselves_out_unasked() {
    let node = secured("stale-forms", &[]);
    let root = log_in(&node, "root");
    let id = |root: &Session<'_>| {
        root.get("topics/orders/config")["topic_id"].as_str().unwrap().to_owned()
    };
    let (stale, confirmed) = (id(&root), json!({"confirm": "orders"}));
    node.ok(&["topic", "delete", "orders"]);
    node.ok(&["topic", "create", "orders"]);
    for (request, body) in [
        ("DELETE topics/orders", &confirmed),
        ("POST topics/orders/purge", &confirmed),
        ("POST topics/orders/partitions", &json!({"count": 2})),
        ("POST topics/orders/config", &json!({"reset": ["segment.ms"]})),
    ] {
        root.fails(&format!("{request}?topic_id={stale}"), body, 409, "created again");
    }
    root.ok(&format!("DELETE topics/orders?topic_id={}", id(&root)), &confirmed);
    let password = json!({"name": "gone", "password": "p", "confirm": "gone", "current_mechanisms": ["SCRAM-SHA-512"]});
    root.fails("POST users", &password, 409, "deleted meanwhile");
    root.fails(
        "DELETE users",
        &json!({"name": "root", "confirm": "root"}),
        428,
        "lock yourself out",
    );
}

#[test]
fn a_dry_run_changes_no_setting_quota_user_or_acl() {
    let node = secured("dry-runs", &[]);
    let run = |line: &str| node.ok(&Vec::from_iter(line.split(' ')));
    run("quota set --user alice producer_byte_rate=1MiB");
    run("acl add alice read topic orders");
    run("config set topic orders segment.ms=1d");
    let state = || {
        ["group list", "quota list", "acl list", "user list", "config list topic orders"].map(run)
    };
    let before = state();
    for line in [
        "config set topic orders segment.ms=2d",
        "config unset topic orders segment.ms",
        "quota set --user bob producer_byte_rate=1MiB",
        "quota unset --user alice producer_byte_rate",
        "group delete readers",
        "user add bob",
        "user remove alice",
        "acl add bob read topic orders",
        "acl remove alice read topic orders",
        "acl remove alice",
    ] {
        run(&format!("{line} --dry-run"));
    }
    assert_eq!(state(), before);
}

/// Provisions lines whose words are separated by spaces.
fn provision(node: &Node, lines: &[&str]) -> Done {
    let json = |line: &&str| json!(Vec::from_iter(line.split(' '))).to_string();
    let lines = Vec::from_iter(lines.iter().map(json));
    let words = ["container", "provision"].into_iter().chain(lines.iter().map(String::as_str));
    node.run(&Vec::from_iter(words), "")
}

#[test]
fn provisioning_runs_no_line_if_a_later_one_is_invalid_or_has_an_unusual_loss() {
    let node = start("unusual-losses");
    node.ok(&["config", "set", "topic", "table", "min.compaction.lag.ms=365d"]);
    for (line, code, want) in [
        ("topic alter archive -c retention.ms=7", 2, "7ms"),
        ("topic create other -c retention.ms=6m", 2, "6min"),
        ("config set topic archive retention.ms=-0", 1, "--replaces retention.ms=-1"),
        ("config set topic table min.compaction.lag.ms=0", 1, "--replaces min.compaction.lag.ms="),
        (
            "topic alter plain -p 3 -c cleanup.policy=compact --replaces cleanup.policy=delete",
            1,
            "would be compacted",
        ),
        ("config set broker  log.retention.ms=1h", 2, "a value is required"),
    ] {
        let done = provision(&node, &["topic create first", line]);
        assert!(done.code == code && done.err.contains(want), "{line}: {}", done.err);
    }
    assert!(!node.ok(&["topic", "list"]).contains("first"));
}

#[test]
fn the_loss_in_topics_that_acls_hide_is_unknown() {
    let node = secured("hidden-losses", &[]);
    let root = log_in(&node, "root");
    root.ok("POST acls", &acl("User:alice", "ALTER_CONFIGS", "CLUSTER", "kafka-cluster"));
    let (request, body) =
        ("POST brokers/default/config?review=true", json!({"set": {"log.retention.ms": "1d"}}));
    let unknown = "the topics that you may not describe";
    log_in(&node, "alice").fails(request, &body, 428, unknown);
    root.ok("POST acls", &acl("User:alice", "DESCRIBE", "CLUSTER", "kafka-cluster"));
    log_in(&node, "alice").fails(request, &body, 428, unknown);
    root.ok(request, &body);
}

#[test]
fn one_brokers_override_hides_no_loss_on_another() {
    let mut nodes = Nodes::start("overrides", &[("broker,controller", ""), ("broker", "")], "");
    nodes.ok("config set broker default log.retention.ms=30d");
    for line in ["topic create own -p 2 -r 1 -c retention.ms=90d", "topic create other -p 2 -r 1"] {
        nodes.ok(line);
    }
    nodes.ok("topic produce own a");
    nodes.ok("topic produce other a");
    let provision = |line: &str| {
        let words = json!(Vec::from_iter(line.split(' ')));
        nodes.exits(1, &format!("container provision --dry-run {words}"))
    };
    for id in [1, 2] {
        nodes.ok(&format!("config set broker {id} log.retention.ms=400d"));
        let get = format!("config get broker {id} log.retention.ms");
        until("the override", || nodes.ok(&get).contains("34560000000"));
        nodes.exits(1, "config unset topic own retention.ms --dry-run");
        let lower = provision("config set broker default log.retention.ms=7d");
        assert!(lower.contains("--replaces log.retention.ms=2592000000"), "{id}: {lower}");
        let set = provision("config set topic other retention.ms=90d");
        assert!(set.contains("--replaces retention.ms=34560000000"), "{id}: {set}");
        nodes.ok(&format!("config unset broker {id} log.retention.ms --allow-loss"));
        until("the default", || !nodes.ok(&get).contains("34560000000"));
    }
    nodes.ok("config set topic own retention.ms=1d");
    nodes.ok("config unset topic own retention.ms --dry-run");
    nodes.kill(2);
    let unknown = nodes.exits(1, "config unset topic own retention.ms");
    assert!(unknown.contains("needs the brokers of all replicas"), "{unknown}");
    nodes.ok("config unset topic own retention.ms --allow-loss");
}
