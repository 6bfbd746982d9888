//! Transactions: what is open, who holds a partition back, and the end of what hangs.

use crate::support::txn::{begin, end, producer, write};
use crate::support::{fails, fresh, http, json, node, ok, run, until};
use serde_json::{Value, json};

/// A topic with a committed record at offset 0, an aborted one at 2, an open transaction at 4 and a plain record at 5.
fn topic_with_each_state() -> String {
    let topic = fresh("states");
    ok(&format!("topic create {topic}"));
    for (name, outcome, end_offset) in [("a", Some(true), 2), ("b", Some(false), 4), ("c", None, 5)]
    {
        let id = format!("{topic}-{name}");
        let producer = producer(Some(&id));
        begin(&id, producer, &topic);
        write(&id, producer, &topic);
        if let Some(is_committed) = outcome {
            end(&id, producer, is_committed);
        }
        let describe = || json(&format!("topic describe {topic}"));
        until("the end offset", || describe()[0]["partitions"][0]["end_offset"] == end_offset);
    }
    ok(&format!("topic produce {topic} plain"));
    topic
}

fn marks(records: &[Value]) -> Value {
    records.iter().map(|record| json!([record["offset"], record["transaction"]])).collect()
}

fn parse_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn consume_prints_committed_records_and_marks_the_others_on_request() {
    let topic = topic_with_each_state();
    let consume = |options: &str| {
        let line = format!("topic consume {topic} {options}");
        let done = run(&line.split_whitespace().collect::<Vec<_>>(), b"");
        assert_eq!(done.code, 0, "{options}: {}", done.err);
        done
    };
    let done = consume("-o json");
    assert_eq!(marks(&parse_lines(&done.out)), json!([[0, null]]));
    let warning = format!("transactional id {topic}-c hides 2 offset(s) from offset 4 on");
    assert!(done.err.contains(&warning), "{}", done.err);
    for options in ["-n 1", "--until 4", "--read-uncommitted"] {
        assert_eq!(consume(options).err, "", "{options}");
    }
    assert!(consume("--from 2").err.contains("the record at offset 2 is aborted"));

    let all = json!([[0, null], [2, "aborted"], [4, "unstable"], [5, null]]);
    for options in ["--read-uncommitted", "--property isolation.level=read_uncommitted"] {
        assert_eq!(marks(&parse_lines(&consume(&format!("{options} -o json")).out)), all);
    }
    assert!(consume("--read-uncommitted").out.contains("0:2 [aborted]  "));
    assert!(consume("--read-uncommitted --format %v").err.contains("offset 2 is aborted"));

    let aborted = consume("--read-uncommitted --from 2 -n 1 -o json").out;
    let copied = run(&["topic", "produce", &topic, "-i", "json"], aborted.as_bytes());
    assert_eq!((copied.code, copied.err.contains("its copy would be committed")), (1, true));
    let tool = ["kafka-console-consumer", "--bootstrap-server", &node().address, "--topic", &topic];
    let done = run(&[&tool[..], &["--from-beginning", "--max-messages", "4"]].concat(), b"");
    assert_eq!(done.out, "held\nheld\nheld\nplain\n");
}

#[test]
fn the_console_reads_committed_records_and_marks_the_others_on_request() {
    let topic = topic_with_each_state();
    let get = |query: &str| {
        let line = format!("GET /api/v1/topics/{topic}/messages?{query} HTTP/1.1");
        let response = http(&node().admin, &line, "", "");
        serde_json::from_str::<Value>(response.split_once("\r\n\r\n").unwrap().1).unwrap()
    };
    let page = get("from=start");
    assert_eq!(marks(page["records"].as_array().unwrap()), json!([[0, null]]));
    let open = json!([{"partition": 0, "offset": 4, "hidden_offsets": 2}]);
    assert_eq!(page["open_transactions"], open);

    let all = json!([[0, null], [2, "aborted"], [4, "unstable"], [5, null]]);
    let page = get("from=start&isolation=uncommitted");
    assert_eq!(marks(page["records"].as_array().unwrap()), all);
    let mut newest = get("isolation=uncommitted")["records"].as_array().unwrap().clone();
    newest.reverse();
    assert_eq!(marks(&newest), all);
    for (format, end) in [("jsonl", r#""transaction":"aborted"}"#), ("csv", ",aborted")] {
        let page = get(&format!("from=start&isolation=uncommitted&export={format}"));
        assert!(page["lines"][1].as_str().unwrap().ends_with(end), "{page}");
    }
}

#[test]
fn an_open_transaction_is_named_with_since_and_until() {
    let (topic, id) = (fresh("held"), fresh("writer"));
    ok(&format!("topic create {topic}"));
    let producer = producer(Some(&id));
    begin(&id, producer, &topic);
    write(&id, producer, &topic);
    let listed = json("txn list --state Ongoing");
    let mine = listed.as_array().unwrap().iter().find(|row| row["transactional_id"] == id.as_str());
    assert_eq!(mine.unwrap()["producer_id"], producer.0);
    let described = &json(&format!("txn describe {id}"))[0];
    assert_eq!(described["state"], "Ongoing");
    assert_eq!(described["partitions"], json!([format!("{topic}:0")]));
    let shown = &json(&format!("txn producers {topic}"))[0];
    assert_eq!((&shown["transactional_id"], &shown["start_offset"]), (&json!(id), &json!(0)));
    assert_eq!(shown["since"], described["since"]);
    assert!(shown["until"].as_str() > shown["since"].as_str(), "{shown}");
    assert_eq!(json(&format!("txn list --hanging -t {topic}")), json!([]));
    let (code, error) = fails(&format!("txn abort {topic}:0 --start-offset 0"));
    assert_eq!((code, error.contains("is not hanging")), (1, true), "{error}");
    assert_eq!(ok(&format!("topic consume {topic} --read-committed -o json")), "");
    end(&id, producer, true);
    let read = || ok(&format!("topic consume {topic} --read-committed -o json"));
    until("the commit", || read().contains("held"));
    assert_eq!(json(&format!("txn producers {topic}"))[0]["start_offset"], json!(null));
    let (code, error) = fails("txn describe nobody");
    assert_eq!(code, 4, "{error}");
}

#[test]
fn a_transaction_that_no_coordinator_knows_is_found_and_aborted() {
    let topic = fresh("hanging");
    ok(&format!("topic create {topic}"));
    // Its id belongs to no transactional id, and the node does not ask.
    let producer = producer(None);
    write("forgotten", producer, &topic);
    let found = json(&format!("txn list --hanging -t {topic}"));
    assert_eq!(
        (&found[0]["producer_id"], &found[0]["start_offset"]),
        (&json!(producer.0), &json!(0))
    );
    assert_eq!(found[0]["transactional_id"], json!(null));
    let (code, error) = fails(&format!("txn abort {topic}:0 --start-offset 7"));
    assert_eq!(
        (code, error.contains("no open transaction that starts at offset 7")),
        (4, true),
        "{error}"
    );
    ok(&format!("txn abort {topic}:0 --start-offset 0 --dry-run"));
    ok(&format!("txn abort {topic}:0 --start-offset 0"));
    assert_eq!(json(&format!("txn list --hanging -t {topic}")), json!([]));
    ok(&format!("topic produce {topic} free"));
    let read = ok(&format!("topic consume {topic} --read-committed -o json"));
    assert!(read.contains("free") && !read.contains("held"), "{read}");
}
