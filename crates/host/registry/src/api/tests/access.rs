//! Access through references, and the right to register.

use ottla_security::Operation;
use serde_json::{Value, json};

use super::{DEFAULTS, Options, Registry, schema, with};

const PRODUCER: &[&str] = &["DESCRIBE orders", "WRITE orders"];

/// A record with one field of a referenced type.
fn record(name: &str, inner: &str, subject: &str, version: i32) -> Value {
    let text = json!({"type": "record", "name": name, "fields": [{"name": "f", "type": inner}]});
    json!({"schema": text.to_string(), "references": [{"name": inner, "subject": subject, "version": version}]})
}

/// Each version references the one before it.
fn chain() -> [(&'static str, Value); 3] {
    [
        ("money", schema(1)),
        ("line", record("Line", "F", "money", 1)),
        ("orders-value", record("Order", "Line", "line", 1)),
    ]
}

/// The chain has the ids 1 to 3. Nothing references version 2 of `money`, which has id 4.
fn shop() -> Registry {
    let mut registry = Registry::default();
    for (subject, body) in chain().into_iter().chain([
        ("money", schema(2)),
        ("hidden", schema(1)),
        (":.c:money", schema(3)),
    ]) {
        assert!(registry.register(subject, &body).is_object(), "{subject}");
    }
    registry
}

#[test]
fn a_reader_gets_exactly_the_referenced_versions() {
    let mut registry = shop();
    registry.call("DELETE /subjects/orders-value");
    registry.acls = Some(&["DESCRIBE orders"]);
    let guid = registry.call("GET /schemas/ids/1")["guid"].as_str().unwrap().to_owned();
    for path in [
        "subjects/money/versions/1",
        "subjects/line/versions/latest/schema",
        "schemas/ids/3?format=resolved",
        &format!("schemas/guids/{guid}"),
    ] {
        assert!(registry.call(&format!("GET /{path}")).is_object(), "{path}");
    }
    assert_eq!(registry.call("GET /schemas/ids/1/subjects"), json!(["money"]));
    assert_eq!(registry.call("GET /schemas/ids/1?subject=hidden")["subject"], "money");
    assert_eq!(registry.call("GET /schemas/ids/4"), 40301);
    for path in [
        "money/versions",
        "money/versions/2",
        "money/versions/9",
        "money/versions/latest",
        "money/versions/1/referencedby",
        "money/metadata",
        ":.c:money/versions/1",
    ] {
        assert_eq!(registry.call(&format!("GET /subjects/{path}")), 40301, "{path}");
    }
    assert_eq!(registry.send("POST /subjects/money", &schema(1))["version"], 1);
    assert_eq!([2, 9].map(|it| registry.send("POST /subjects/money", &schema(it))), [40301; 2]);
    assert_eq!(registry.register("money", &schema(1)), 40301);
}

#[test]
fn a_deny_ends_the_access_through_references() {
    let mut registry = shop();
    for acls in [
        &["DESCRIBE orders", "!DESCRIBE money"],
        &["DESCRIBE orders", "!READ money"],
        &["DESCRIBE orders", "!DESCRIBE line"],
    ] {
        registry.acls = Some(acls);
        for line in [
            "GET /subjects/money/versions/1",
            "GET /schemas/ids/1",
            "GET /schemas/ids/3?format=resolved",
            "POST /subjects/money",
        ] {
            assert_eq!(registry.send(line, &schema(1)), 40301, "{acls:?}: {line}");
        }
    }
    registry.acls = Some(&["DESCRIBE orders", "WRITE orders", "!WRITE money"]);
    assert_eq!(registry.register("money", &schema(1)), 40301);
}

#[test]
fn a_producer_repeats_its_imports_but_adds_no_reference() {
    let mut registry = shop();
    registry.acls = Some(PRODUCER);
    for (id, (subject, body)) in (1..).zip(chain()) {
        assert_eq!(registry.register(subject, &body)["id"], id);
        assert_eq!(registry.send(&format!("POST /subjects/{subject}"), &body)["id"], id);
    }
    assert_eq!([2, 9].map(|it| registry.register("money", &schema(it))), [40301; 2]);
    for version in [1, 2, 9, -1] {
        assert_eq!(registry.register("orders-key", &record("K", "F", "money", version)), 40301);
    }
    registry.acls = Some(&["DESCRIBE orders", "WRITE orders", "DESCRIBE line"]);
    assert_eq!(registry.register("orders-key", &record("K", "Line", "line", 1))["id"], 5);
}

#[test]
fn inherited_cycles_grant_nothing() {
    let mut registry = Registry { acls: Some(PRODUCER), ..Registry::default() };
    let all = ["a", "b", "c"];
    let references = all.map(|it| json!({"name": it, "subject": it, "version": 1}));
    for (id, subject) in (1..).zip(all) {
        let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1});
        let value = with(with(schema(id), "id", json!(id)), "references", json!(references));
        registry.inherit(&key.to_string(), &value).unwrap();
    }
    assert_eq!(registry.call("GET /schemas/ids/1"), 40301);
}

#[test]
fn only_a_new_version_needs_the_register_operation() {
    let mut registry = shop();
    registry.send("PUT /config/other", &json!({"alias": "orders-key"}));
    registry.send("PUT /mode/orders", &json!({"mode": "IMPORT"}));
    registry.options = Some(Options { register_operation: Operation::Alter, ..DEFAULTS });
    registry.acls = Some(&[
        "DESCRIBE orders",
        "WRITE orders",
        "DESCRIBE other",
        "ALTER other",
        "ALTER kafka-cluster",
    ]);
    assert_eq!(chain().map(|(name, body)| registry.register(name, &body)["id"].clone()), [1, 2, 3]);
    assert_eq!(["orders-key", "other"].map(|it| registry.register(it, &schema(5))), [40301; 2]);
    assert_eq!(registry.register("orders", &with(schema(5), "id", json!(9))), 40301);
    registry.acls = Some(&["DESCRIBE orders", "ALTER orders", "DESCRIBE other", "WRITE other"]);
    assert_eq!(registry.register("other", &schema(5)), 40301);
    for subject in ["orders-key", "orders-key", "other"] {
        assert_eq!(registry.register(subject, &schema(5))["id"], 5, "{subject}");
    }
}
