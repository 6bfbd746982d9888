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

#[test]
fn positions_and_conditions_select_records() {
    let topic = fresh("selected");
    create(&topic);
    for (options, want) in [
        ("--from-beginning --max-messages 1", "old"),
        ("--offset 1 -p 0,0", "new"),
        ("--from start --until 1", "old"),
        ("--from duration:3h --until -1h", "old"),
        ("--from offset:1 --until latest", "new"),
        ("--until 0", ""),
        ("--property auto.offset.reset=by_duration:PT1H", "new"),
        ("--from 5", ""),
        ("--where value~ew -n 1", "new"),
        ("--property auto.offset.reset=latest", ""),
        ("--property group.id=selected --until 1", "old"),
        ("--property client.id=other -g selected", "new"),
    ] {
        assert_eq!(ok(&format!("topic consume {topic} --format %v {options}")), want, "{options}");
    }
    for (options, want) in [
        ("--from 1798742829", "beyond the end"),
        ("--from 202612311847", "beyond the end"),
        ("--from 1798742829000000", "beyond the end"),
        ("--until 1798742829", "an offset or a time"),
        ("--until 20261231", "an offset or a time"),
        ("--from -1h --until -2h", "before --from"),
        ("--where amount>1", "value.FIELD"),
        ("--from 20261231", "beyond the end"),
        ("--where key=a&&value=b", "only `and`"),
        ("-g b --property group.protocol=consumer", "requires --follow"),
        ("--json-values", "requires -o json"),
        ("--property print.key=yes", "true or false"),
        ("--property print.key=true -o json", "cannot be combined"),
        ("--property group.id=a -g b", "contradict"),
    ] {
        let (_, error) = fails(&format!("topic consume {topic} {options}"));
        assert!(error.contains(want), "{options}: {error}");
    }
}

#[test]
fn a_tombstone_and_a_replayed_record_go_to_the_partition_of_their_key() {
    let topic = fresh("replayed");
    ok(&format!("topic create {topic} -p 6"));
    let produce = format!("topic produce {topic} --print-offsets");
    let printed = ok_with(
        &format!("{produce} -i json --partition-by-key"),
        br#"{"key":"alice","value":"","partition":9}"#,
    );
    assert!(printed.starts_with("Written to partition 3 at offset 0.\n"), "{printed}");
    assert_eq!(json(&format!("{produce} -k alice --tombstone"))["offset"], 1);
    ok(&format!("{produce} -s : --tombstone alice:kept alice:"));
    for options in ["--tombstone", "--tombstone -k alice value", "--acks 0 value"] {
        assert_eq!(fails(&format!("{produce} {options}")).0, 2, "{options}");
    }
    assert_eq!(
        ok(&format!("topic consume {topic} --where value=null --format %p:%o,")),
        "3:1,3:3,"
    );
}

#[test]
fn a_property_takes_effect_or_is_reported() {
    let topic = fresh("properties");
    ok(&format!("topic create {topic} -p 1"));
    let with = |verb: &str, pairs: &str, input: &[u8]| {
        let options = pairs.split(' ').flat_map(|pair| ["--property", pair]);
        run(&["topic", verb, &topic].into_iter().chain(options).collect::<Vec<_>>(), input)
    };
    assert_eq!(
        with("produce", "parse.key=true parse.headers=true key.separator== acks=1", b"h:1\tk=v\n")
            .err,
        ""
    );
    assert_eq!(
        with("consume", "print.key=true print.headers=true key.separator=|", b"").out,
        "h:1|k|v\n"
    );
    for (pair, code, want) in [
        ("max.request.size=1", 1, "exceeds max.request.size"),
        ("parse.key=true", 1, "No key separator"),
        ("batch.size=-1", 2, "an integer from 0"),
        ("transactional.id=t", 2, "do not support transactions"),
        ("sasl.username=a", 0, "no effect with this security.protocol"),
        ("compression.gzip.level=1", 0, "no effect with this compression.type"),
        ("schema.registry.url=http://127.0.0.1:1", 0, "on the records without --key-schema"),
        ("bootstrap.servers=127.0.0.1:1", 2, "contradict"),
        ("security.protocol=SASL_PLAINTEXT", 1, "sasl.mechanism is missing"),
        ("parse.keys=true", 0, "has no effect"),
        ("key.separator=:", 0, "without parse.key=true"),
    ] {
        let done = with("produce", pair, b"value\n");
        assert!(done.code == code && done.err.contains(want), "{pair}: {}", done.err);
    }
}

#[test]
fn embedded_json_keeps_its_numbers_and_stays_on_one_line() {
    let topic = fresh("embedded");
    ok(&format!("topic create {topic} -p 1"));
    run(&["topic", "produce", &topic, "-k", "{broken", "{\n\"n\":0.12345678901234567890}"], b"");
    let printed = ok(&format!("topic consume {topic} -o json --json-values"));
    assert!(
        printed.trim_end().ends_with(r#""key":"{broken","value":{"n":0.12345678901234567890}}"#),
        "{printed}"
    );
}

#[test]
fn a_start_position_that_a_commit_overrides_causes_a_warning() {
    let topic = fresh("overridden");
    create(&topic);
    let consume = || run(&["topic", "consume", &topic, "-g", &topic, "--from-beginning"], b"").err;
    assert_eq!(consume(), "");
    assert!(consume().contains("no effect on 1 partition(s)"));
}

#[test]
fn timestamps_in_seconds_cause_one_warning() {
    let topic = fresh("seconds");
    create(&topic);
    let input = b"{\"timestamp\":1798742829}\n".repeat(2);
    let done = run(&["topic", "produce", &topic, "-i", "json"], &input);
    assert_eq!((done.code, done.err.matches("means 1970-01-21").count()), (0, 1), "{}", done.err);
}

#[test]
fn a_property_selects_the_partitioner() {
    let topic = fresh("partitioner");
    ok(&format!("topic create {topic} -p 2"));
    let class = "org.apache.kafka.clients.producer.RoundRobinPartitioner";
    ok(&format!("topic produce {topic} -k same a a --property partitioner.class={class}"));
    assert_eq!(ok(&format!("topic consume {topic} --format %o")), "00");
}

#[test]
fn a_timestamp_beyond_the_retention_gets_one_warning() {
    for (retention, age, warnings) in
        [("86400000", "-3d", 1), ("86400000", "-1h", 0), ("-1", "-3d", 0)]
    {
        let topic = fresh("replayed");
        ok(&format!("topic create {topic} -c retention.ms={retention}"));
        let input = format!("{{\"value\":\"v\",\"timestamp\":\"{age}\"}}\n").repeat(2);
        let done = run(&["topic", "produce", &topic, "-i", "json"], input.as_bytes());
        assert_eq!(
            (done.code, done.err.matches("older than the retention").count()),
            (0, warnings),
            "{retention}, {age}"
        );
    }
}

#[test]
fn json_arguments_are_all_parsed_before_one_is_written() {
    let topic = fresh("arguments");
    ok(&format!("topic create {topic} -p 1"));
    let tombstone = format!(r#"topic produce {topic} -i json {{"key":"alice","value":null}}"#);
    assert!(fails(&format!(r#"{tombstone} {{"id":1}}"#)).1.contains("unknown record field id"));
    let done = run(&Vec::from_iter(tombstone.split(' ')), b"");
    assert_eq!((done.code, done.err.as_str()), (0, ""));
    let record = json(&format!("topic consume {topic}"));
    assert_eq!((record["key"].as_str(), &record["value"]), (Some("alice"), &Value::Null));
}
