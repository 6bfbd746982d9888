//! `topic alter` changes all or nothing, and settings take units.

use serde_json::{Value, json};

use crate::support::{fails, fresh, json, ok, run};

fn state(topic: &str) -> Value {
    let described = &json(&format!("topic describe {topic}"))[0];
    json!([described["partitions"].as_array().unwrap().len(), described["settings"]])
}

#[test]
fn a_rejected_change_or_a_dry_run_changes_nothing() {
    let topic = fresh("altered");
    ok(&format!("topic create {topic} -p 3 -c retention.ms=7d,retention.bytes=10GB"));
    let before = state(&topic);
    assert_eq!(before, json!([3, {"retention.ms": "604800000", "retention.bytes": "10000000000"}]));
    for changes in [
        "-p 2 -c retention.ms=1s",
        "-p 4 -c cleanup.policy=other",
        "-p 4 -c retention.ms=1x",
        "-p 4 --unset retention.sm",
    ] {
        for mode in ["", "--dry-run"] {
            fails(&format!("topic alter {topic} {changes} {mode}"));
        }
    }
    let alter = format!("topic alter {topic} -p 4 -c retention.ms=1h --unset retention.bytes");
    let plan = ok(&format!("{alter} --dry-run"));
    assert!(plan.contains("partitions: 3 -> 4\n  set retention.ms=3600000\n"), "{plan}");
    assert_eq!(state(&topic), before);
    ok(&alter);
    ok(&alter);
    assert_eq!(state(&topic), json!([4, {"retention.ms": "3600000"}]));
}

#[test]
fn a_quota_takes_a_unit() {
    let user = fresh("limited");
    ok(&format!("quota set --user {user} producer_byte_rate=1MiB"));
    assert_eq!(
        json(&format!("quota list --user {user}"))[0]["quotas"]["producer_byte_rate"],
        1_048_576.0
    );
}

#[test]
fn each_command_prints_a_converted_value_and_rejects_an_ambiguous_retention() {
    let topic = fresh("minutes");
    for command in ["topic create TOPIC -c", "topic alter TOPIC -c", "config set topic TOPIC"] {
        for (value, code, part) in [
            ("6m", 2, "not 6 month(s)"),
            ("7", 2, "write 7d"),
            ("6min", 0, "is 360000 (6 minutes)"),
        ] {
            let line = format!("{} retention.ms={value}", command.replace("TOPIC", &topic));
            let done = run(&line.split(' ').collect::<Vec<_>>(), b"");
            assert!(done.code == code && done.err.contains(part), "{line}: {}", done.err);
        }
    }
}
