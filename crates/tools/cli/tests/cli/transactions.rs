//! Transactions: what is open, who holds a partition back, and the end of what hangs.

use crate::support::txn::{begin, end, producer, write};
use crate::support::{fails, fresh, json, ok, until};
use serde_json::json;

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
