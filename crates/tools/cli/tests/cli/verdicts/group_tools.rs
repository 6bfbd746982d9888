//! The exit codes and exports of Kafka's group tools.

use ottla_protocol::messages::ConsumerGroupHeartbeatRequest;

use crate::support::{Done, call, fresh, node, ok, ottla};

fn tool(line: &str) -> Done {
    let line = format!("kafka-{line} --bootstrap-server {}", node().address);
    ottla(&line.split(' ').collect::<Vec<_>>())
}

#[test]
fn a_failure_exits_with_1_unless_the_group_to_delete_is_missing() {
    let [topic, idle, active, missing] = ["verdict", "idle", "active", "missing"].map(fresh);
    ok(&format!("topic create {topic}"));
    ok(&format!("group reset {idle} --to earliest -t {topic} --execute"));
    let join = ConsumerGroupHeartbeatRequest {
        group_id: active.as_str().into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![topic.as_str().into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    assert_eq!(call(1, &join).error_code, 0);
    let reset = format!("--reset-offsets --topic {topic} --to-latest --execute");
    for (line, code) in [
        (format!("consumer-groups {reset} --group {idle}"), 0),
        (format!("consumer-groups {reset} --group {active} --group {idle}"), 1),
        (format!("consumer-groups --describe --group {missing}"), 1),
        (format!("consumer-groups --delete-offsets --group {idle} --topic {missing}"), 1),
        (format!("consumer-groups --delete-offsets --group {active} --topic {topic}"), 1),
        (format!("consumer-groups --delete-offsets --group {idle} --topic {topic}"), 0),
        (format!("consumer-groups --delete --group {missing} --group {active}"), 1),
        (format!("share-groups --describe --group {missing}"), 1),
        (format!("share-groups --delete-offsets --group {idle} --topic {topic}"), 1),
        (format!("share-groups --delete --group {idle}"), 1),
        (format!("share-groups --delete --group {missing}"), 0),
        (format!("streams-groups --delete --group {idle}"), 1),
        (format!("consumer-groups --delete --group {missing} --group {idle}"), 0),
    ] {
        let done = tool(&line);
        assert_eq!(done.code, code, "{line}: {}{}", done.out, done.err);
    }
}

#[test]
fn an_export_holds_no_formula() {
    let (topic, plain) = (fresh("exported"), fresh("plain"));
    ok(&format!("topic create {topic} -p 1"));
    ok(&format!("topic produce {topic} a"));
    let export =
        format!("consumer-groups --reset-offsets --topic {topic} --to-latest --execute --export");
    for formula in ["=1+1", "@SUM(A1)", "a,=1+1"].map(fresh) {
        let done = tool(&format!("{export} --group {plain} --group {formula}"));
        assert_eq!((done.code, done.out.as_str()), (1, ""), "{formula}");
        assert!(done.err.contains("group reset -o json"), "{}", done.err);
        assert_eq!(tool(&format!("{export} --group {formula}")).out, format!("{topic},0,1\n\n"));
        ok(&format!("group delete {formula}"));
    }
    assert!(!ok("group list").contains(&plain), "a rejected export changes nothing");
}
