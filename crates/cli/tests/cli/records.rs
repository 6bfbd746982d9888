//! The records that `topic produce` writes, and those that `topic consume` selects.

use serde_json::Value;

use crate::support::{fails, fresh, json, ok, ok_with, run, start};

/// Creates a topic with a record of two hours ago and a current one.
fn create(topic: &str) {
    ok(&format!("topic create {topic} -p 1"));
    let lines = "{\"value\":\"old\",\"timestamp\":\"-2h\"}\n{\"value\":\"new\"}\n";
    ok_with(&format!("topic produce {topic} -i json"), lines.as_bytes());
}

#[test]
fn several_topics_or_a_pattern_are_read_once_and_named() {
    let prefix = fresh("several");
    let [a, b] = ["a", "b"].map(|name| format!("{prefix}.{name}"));
    for topic in [&a, &b, &format!("{a}.other")] {
        create(topic);
    }
    for selection in
        [format!("{a} {b} {a}"), format!("-m {prefix}\\.[ab]"), format!("{a} {b} -g {prefix}")]
    {
        let printed = ok(&format!("topic consume {selection} --from -1h -o json"));
        let records = printed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let mut records: Vec<_> =
            records.map(|it| format!("{} {}", it["topic"], it["value"])).collect();
        records.sort();
        assert_eq!(records, [&a, &b].map(|topic| format!("{topic:?} \"new\"")), "{selection}");
    }
    assert!(ok(&format!("topic consume {a} {b}")).contains(&format!("{b}:0:1  ")));
    assert_eq!(json(&format!("group reset {prefix} --to -1h"))[0]["to"], 1);
    assert_eq!(fails(&format!("group reset {prefix} --to -1")).0, 2);
    assert_eq!(fails(&format!("topic consume {a} {prefix}")).0, 4);
    assert_eq!(fails(&format!("topic consume -m {prefix}")).0, 4);
}

#[test]
fn a_followed_pattern_reads_a_new_topic_from_its_start() {
    let prefix = fresh("followed");
    create(&format!("{prefix}.a"));
    let mut tail = start(&format!("topic tail -m {prefix}\\..* -n 1 --format %v\\n"));
    assert_eq!(tail.line(), "new");
    create(&format!("{prefix}.b"));
    assert_eq!([tail.line(), tail.line()], ["old", "new"]);
}

#[test]
fn keyed_input_skips_empty_lines_and_names_a_malformed_one_briefly() {
    let topic = fresh("keyed");
    ok(&format!("topic create {topic} -p 1"));
    let input = format!("a:1\r\n\r\nb:2\n{}\n", "x".repeat(100_000));
    let done = run(&["topic", "produce", &topic, "-s", ":"], input.as_bytes());
    assert!(done.code == 1 && done.err.contains("line 4") && done.err.len() < 300, "{}", done.err);
    assert_eq!(ok(&format!("topic consume {topic} --format %k%v")), "a1b2");
}
