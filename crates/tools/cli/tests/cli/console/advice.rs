//! A pasted command changes only what its message is about, although the shell selects another cluster.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::{Value, json};

use super::administration::{log_in, secured};
use super::{AUTHORIZER, Node};
use crate::support::{OTTLA, run_command};

/// Names that a shell or the option parser would misread.
const USER: &str = "--allow-loss 'a' $(b) `ottla top`";
const GROUP: &str = "-g; \"x\" *";
const TOPIC: &str = "--dry-run";

/// The selected cluster, and the one that a command reaches if it lacks the selection.
struct Clusters {
    selected: Node,
    default: Node,
}

impl Clusters {
    fn start(name: &str) -> Self {
        let start = |role| {
            Node::start(
                &format!("{name}-{role}"),
                &[AUTHORIZER, "errors.deadletterqueue.topic.name.prefix=-"],
            )
        };
        Self { selected: start("selected"), default: start("default") }
    }

    fn on_both(&self, words: &[&str]) {
        for node in [&self.selected, &self.default] {
            let done = node.run(words, "pw\n");
            assert_eq!(done.code, 0, "{words:?}: {}", done.err);
        }
    }

    /// Returns what a command prints for the selected cluster.
    fn output(&self, words: &[&str]) -> String {
        let done = self.default.run(&[&["-b", &self.selected.broker], words].concat(), "pw\n");
        done.out + &done.err
    }

    /// Pastes the command that contains `part`. It stands between backquotes, or on its own line.
    #[track_caller]
    fn follow(&self, message: &str, part: &str, subject: &str) {
        let is_meant = |it: &&str| it.starts_with("ottla -b ") && it.contains(part);
        let command = message
            .split(['`', '\n'])
            .map(str::trim)
            .find(is_meant)
            .unwrap_or_else(|| panic!("{message}"));
        let changed = self.paste(command);
        assert!(!changed.is_empty(), "{command} changed nothing");
        assert!(changed.iter().all(|line| line.contains(subject)), "{command}: {changed:#?}");
    }

    /// Runs a command in a shell, and returns the lines of the selected cluster's state that it has changed.
    fn paste(&self, command: &str) -> Vec<String> {
        let (before, other) = (state(&self.selected), state(&self.default));
        let mut shell = Command::new("bash");
        shell.args(["-c", &format!("ottla() {{ \"$0\" \"$@\"; }}; {command}"), OTTLA]);
        shell.env("OTTLA_BROKERS", &self.default.broker);
        let done = run_command(shell, b"pw\n");
        assert_eq!(done.code, 0, "{command}: {}", done.err);
        assert_eq!(state(&self.default), other, "{command}");
        before.symmetric_difference(&state(&self.selected)).cloned().collect()
    }
}

/// One line for each topic, topic setting, ACL and credential.
fn state(node: &Node) -> BTreeSet<String> {
    let rows = |words: &[&str]| -> Vec<Value> {
        serde_json::from_str(&node.ok(&[&["-o", "json"], words].concat())).unwrap()
    };
    let mut lines = BTreeSet::new();
    for name in rows(&["config", "list", "topic"]).iter().map(|it| it["name"].as_str().unwrap()) {
        let settings = rows(&["config", "list", "topic", "--", name]);
        lines.extend(settings.iter().map(|setting| format!("{name} {setting}")));
        lines.insert(name.to_owned());
    }
    lines
        .extend(["acl", "user"].iter().flat_map(|it| rows(&[it, "list"])).map(|it| it.to_string()));
    lines
}

#[test]
fn advice_about_topics_changes_only_that_topic() {
    let clusters = Clusters::start("topic-advice");
    clusters.follow(&clusters.output(&["topic", "produce", "--", TOPIC, "v"]), "create", TOPIC);
    let setting = "errors.deadletterqueue.topic.name=-dead";
    let advice = || clusters.output(&["config", "set", "group", "--", GROUP, setting]);
    clusters.follow(&advice(), "topic create", "-dead");
    clusters.default.ok(&["topic", "create", "--", "-dead"]);
    for (wrong, key) in [
        ("errors.deadletterqueue.group.enable=false", "enable"),
        ("cleanup.policy=compact", "policy"),
    ] {
        clusters.on_both(&["config", "set", "topic", "--", "-dead", wrong]);
        clusters.follow(&advice(), key, "-dead");
    }
}

#[test]
fn advice_about_access_changes_only_that_user() {
    let clusters = Clusters::start("access-advice");
    let subject = json!(USER).to_string();
    let why = || clusters.output(&["acl", "why", "--literal", "--", USER, "read", "group", GROUP]);
    clusters.follow(&why(), "acl add", &subject);
    let other_group =
        clusters.output(&["acl", "why", "--", USER, "read", "group", &GROUP.replace('*', "b")]);
    assert!(other_group.contains("may not"), "the name became a prefix: {other_group}");
    clusters.on_both(&["acl", "add", "--deny", "--literal", "--", USER, "read", "group", GROUP]);
    clusters.follow(&why(), "acl remove", &subject);

    clusters.on_both(&["user", "add", "--", USER]);
    let warning = clusters.output(&["user", "add", "-m", "SCRAM-SHA-512", "--", USER]);
    clusters.follow(&warning, "user remove", &subject);
    clusters.follow(&warning, "user add", &subject);
}

#[test]
fn advice_after_a_restore_changes_only_the_restored_topic() {
    let clusters = Clusters::start("restore-advice");
    clusters.on_both(&["topic", "create", "--", TOPIC]);
    let old = json!({"value": "v", "timestamp": 1_000_000_000_000_i64}).to_string();
    assert_eq!(
        clusters.default.run(&["topic", "produce", "-i", "json", "--", TOPIC], &old).code,
        0
    );
    clusters.default.ok(&["topic", "backup", "--to", "back up", "--", TOPIC]);
    clusters.selected.ok(&["topic", "delete", "--", TOPIC]);
    let message = clusters.output(&["topic", "restore", "--from", "back up"]);
    clusters.follow(&message, "--resume-retention", TOPIC);
}

#[test]
fn the_console_and_a_node_name_the_cluster_in_their_commands() {
    let node = secured("console-advice", &[]);
    let command = log_in(&node, "root").get("session")["command"].as_str().unwrap().to_owned();
    assert!(command.starts_with("ottla -b 127.0.0.1:"), "{command}");
    log_in(&node, "alice").fails("GET acls", &Value::Null, 403, &format!("`{command} acl why`"));
    let rejected = node.run(&["topic", "create", "m", "-c", "ottla.mirror.state=active"], "");
    assert!(
        rejected.err.contains(&format!("`ottla -b {} mirror run`", node.broker)),
        "{}",
        rejected.err
    );
}
