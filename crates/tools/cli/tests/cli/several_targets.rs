//! A command with several topics or groups checks all of them before it changes one.

use serde_json::json;

use crate::support::{AUTHORIZER, fails, fresh, json, ok, run, scratch, start, start_with, until};

#[test]
fn an_invalid_topic_prevents_the_creation_of_the_others() {
    let (first, second) = (fresh("first"), fresh("second"));
    for names in ["in/valid", &format!("{first}.a {first}_a")] {
        let (code, error) = fails(&format!("topic create {first} {names} {second}"));
        assert!(code == 1 && error.contains("nothing was changed"), "{error}");
        assert_eq!(fails(&format!("topic describe {first}")).0, 4);
    }
    ok(&format!("topic create {first} {first} {second}"));
    assert_eq!(fails(&format!("topic delete {first} in/valid")).0, 1);
    ok(&format!("topic describe {first}"));
}

#[test]
fn the_creation_of_several_topics_waits_for_the_mutation_quota() {
    let node = start_with(scratch("mutation-quota"), 0, &[("controller.quota.window.num", "2")]);
    let at = |line: &str| format!("{line} -b {}", node.address);
    ok(&at("quota set --user default controller_mutation_rate=2"));
    assert_eq!(json(&at("topic create a b c -p 3")).as_array().unwrap().len(), 3);
}

#[test]
fn a_mutation_quota_that_outlasts_the_timeout_is_named() {
    let node = start_with(scratch("long-quota"), 0, &[("controller.quota.window.num", "2")]);
    let at = |line: &str| format!("{line} -b {}", node.address);
    ok(&at("quota set --user default controller_mutation_rate=0.01"));
    ok(&at("topic create first -p 3"));
    let (_, error) = fails(&at("topic create second"));
    assert!(error.contains("controller_mutation_rate is exceeded for another"), "{error}");
}

#[test]
fn an_existing_topic_that_differs_from_the_request_gets_a_warning() {
    let topic = fresh("existing");
    let create = |options: &str| {
        let line = format!("topic create {topic} --if-not-exists {options}");
        let done = run(&line.split_whitespace().collect::<Vec<_>>(), b"");
        assert_eq!(done.code, 0, "{}", done.err);
        done.err
    };
    create("-p 2 -c retention.ms=1h -c min.cleanable.dirty.ratio=0.50");
    let same = create("-p 2 -r 1 -c retention.ms=1h -c min.cleanable.dirty.ratio=0.50");
    assert_eq!(same, "ottla: retention.ms=1h is 3600000 (1 hour)\n");
    let warning = create("-p 3 -c retention.ms=2h");
    let differences = "2 partition(s) instead of 3, retention.ms=3600000 instead of 7200000";
    assert!(warning.contains(differences), "{warning}");
}

#[test]
fn one_denied_topic_or_group_prevents_the_whole_change() {
    let node = start_with(scratch("partly-denied"), 0, &AUTHORIZER);
    let at = |line: &str| format!("{line} -b {}", node.address);
    ok(&at("topic create open closed hidden"));
    ok(&at("topic produce open record"));
    for group in ["open", "closed"] {
        ok(&at(&format!("group reset {group} -t open -t closed --to earliest --execute")));
    }
    for acl in [
        "describe group closed",
        "all topic hidden --deny",
        "describe topic closed",
        "describe cluster --allow-loss",
    ] {
        ok(&at(&format!("acl add ANONYMOUS {acl}")));
    }
    until("the ACLs", || ok(&at("acl list")).contains("cluster"));
    let state = || json!([json(&at("topic list")), json(&at("group lag open closed"))]);
    let before = state();
    for line in [
        "topic delete open closed",
        "topic delete open hidden",
        "group delete open closed",
        "group delete open -t open -t closed",
        "group reset open --to latest --execute",
        "group delete open -t open:0,9",
    ] {
        fails(&at(line));
        assert_eq!(state(), before, "{line}");
    }
}

#[test]
fn an_active_group_prevents_the_deletion_of_the_others_but_a_missing_one_does_not() {
    let (topic, idle, active) = (fresh("read"), fresh("idle"), fresh("active"));
    ok(&format!("topic create {topic}"));
    ok(&format!("topic produce {topic} record"));
    ok(&format!("group reset {idle} -t {topic} --to earliest --execute"));
    let mut member = start(&format!("topic consume {topic} -g {active} -F"));
    member.line();
    assert!(fails(&format!("group delete {idle} {active}")).1.contains("nothing was changed"));
    ok(&format!("group describe {idle}"));
    member.interrupt();
    assert_eq!(fails(&format!("group delete {} {idle} {idle}", fresh("missing"))).0, 4);
    assert_eq!(fails(&format!("group describe {idle}")).0, 4);
}
