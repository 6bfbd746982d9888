mod access;
mod matching;
mod responses;

use std::collections::BTreeMap;

use ottla_security::Operation;
use ottla_testkit::Rng;
use serde_json::{Value, json};

use super::{Call, Options, Request};
use crate::record::{Key, Record};
use crate::state::{Logged, State};

const DEFAULTS: Options<'_> = Options {
    default_level: "BACKWARD",
    is_legacy: false,
    register_operation: Operation::Write,
    may_parse: true,
    skipped_id: 0,
};

/// A registry whose topic is a vector.
#[derive(Default)]
struct Registry {
    state: State,
    log: Vec<Record>,
    /// The allowed operations, such as `WRITE orders`, and the denied ones, such as `!READ orders`; `None` allows all.
    acls: Option<&'static [&'static str]>,
    bytes_max: Option<usize>,
    /// How often a request can read the clock before it is late.
    readings_max: Option<u32>,
    options: Option<Options<'static>>,
}

impl Registry {
    fn handle(&self, line: &str, body: &Value) -> crate::error::Result<super::Reply> {
        let (method, target) = line.split_once(' ').unwrap();
        let readings = std::cell::Cell::new(0);
        let call = Call {
            state: &self.state,
            request: &Request::new(method, target, body.to_string().into()).unwrap(),
            principal: "User:alice",
            is_allowed: &|operation, resource| {
                self.acls.is_none_or(|acls| {
                    acls.contains(&&*format!("{} {}", operation.name(), resource.name()))
                })
            },
            is_denied: &|operation, resource| {
                let acl = format!("!{} {}", operation.name(), resource.name());
                self.acls.is_some_and(|acls| acls.contains(&&*acl))
            },
            is_late: &|| {
                self.readings_max.is_some_and(|max| readings.replace(readings.get() + 1) >= max)
            },
            cluster_id: "",
            state_bytes_max: self.bytes_max.unwrap_or(usize::MAX),
            options: self.options.unwrap_or(DEFAULTS),
        };
        call.handle()
    }

    /// Returns the body, or the error code.
    fn send(&mut self, line: &str, body: &Value) -> Value {
        self.handle(line, body).map_or_else(
            |error| json!(error.code as u16),
            |reply| {
                reply
                    .change
                    .into_iter()
                    .flat_map(|change| change.records)
                    .for_each(|record| self.append(record, false).unwrap());
                serde_json::from_slice(&reply.body).unwrap_or_default()
            },
        )
    }

    fn call(&mut self, line: &str) -> Value {
        self.send(line, &Value::Null)
    }

    fn register(&mut self, subject: &str, body: &Value) -> Value {
        self.send(&format!("POST /subjects/{subject}/versions"), body)
    }

    fn append(&mut self, record: Record, is_foreign: bool) -> Result<(), String> {
        self.log.push(record.clone());
        self.state
            .apply(Logged {
                key: &record.key,
                value: &record.value.unwrap_or_default(),
                offset: self.log.len() as i64 - 1,
                timestamp_ms: 1,
                is_foreign,
            })
            .map(drop)
    }

    fn inherit(&mut self, key: &str, value: &Value) -> Result<(), String> {
        self.append(Record { key: key.into(), value: Some(value.to_string().into()) }, true)
    }

    /// Compacts the first `count` records, drops their tombstones, and starts again.
    fn compacted(&self, count: usize) -> Self {
        let mut restarted = Self::default();
        for (at, record) in self.log.iter().enumerate() {
            if at >= count
                || (record.value.is_some()
                    && self.log[at + 1..count].iter().all(|later| later.key != record.key))
            {
                restarted.append(record.clone(), false).unwrap();
            }
        }
        restarted
    }
}

/// Schemas that are compatible with each other.
fn schema(number: u64) -> Value {
    json!({"schema": format!(r#"{{"type":"fixed","name":"F","doc":"{number}","size":1}}"#)})
}

fn with(mut body: Value, field: &str, value: Value) -> Value {
    body[field] = value;
    body
}

fn referrer(subject: &str) -> Value {
    json!({"schema": r#"["null","F"]"#, "references": [{"name": "F", "subject": subject, "version": -1}]})
}

#[test]
fn compaction_changes_no_response_and_frees_no_id() {
    for seed in 0..60 {
        let (mut rng, mut registry, mut ids) =
            (Rng::new(seed), Registry::default(), BTreeMap::new());
        for _ in 0..150 {
            let (context, is_permanent) = (*rng.pick(&["", ":.c:"]), rng.chance(1, 2));
            let subject = format!("{context}{}", rng.pick(&["a", "b"]));
            let response = match rng.below(12) {
                0 | 1 => {
                    registry.call(&format!("DELETE /subjects/{subject}?permanent={is_permanent}"))
                }
                2 | 3 => registry.call(&format!(
                    "DELETE /subjects/{subject}/versions/{}?permanent={is_permanent}",
                    rng.between(1, 4)
                )),
                4 => registry.send(
                    &format!("PUT /mode/{subject}"),
                    &json!({"mode": rng.pick(&["IMPORT", "READWRITE"])}),
                ),
                5 => registry.call(rng.pick::<&str>(&[
                    "DELETE /contexts/c",
                    "DELETE /mode?recursive=true",
                    "DELETE /mode/:.c:?recursive=true",
                ])),
                6 => registry.register(&subject, &referrer("a")),
                7 => {
                    let mut restarted = registry
                        .compacted(registry.log.len().saturating_sub(rng.below(4) as usize));
                    for line in [
                        "GET /schemas?deleted=true&subjectPrefix=:*:",
                        "GET /contexts",
                        "GET /mode/a",
                    ] {
                        assert_eq!(
                            restarted.call(line),
                            registry.call(line),
                            "seed {seed}: {line}"
                        );
                    }
                    registry = restarted;
                    continue;
                }
                _ => registry.register(&subject, &schema(rng.below(20))),
            };
            if let Some(id) = response["id"].as_i64() {
                assert_eq!(
                    *ids.entry((context, id)).or_insert(response["guid"].clone()),
                    response["guid"],
                    "seed {seed}: id {id}"
                );
            }
        }
        assert!(ids.len() > 5, "seed {seed}");
    }
}

#[test]
fn records_have_confluents_keys() {
    let mut registry = Registry::default();
    registry.register(":.c:a", &json!({"schema": "{\"type\": \"int\"}"}));
    registry.send("PUT /config", &json!({"compatibility": "full"}));
    let expected = [
        (
            r#"{"keytype":"CONTEXT","tenant":"default","context":".c","magic":0}"#,
            json!({"tenant": "default", "context": ".c"}),
        ),
        (
            r#"{"keytype":"SCHEMA","subject":":.c:a","version":1,"magic":1}"#,
            json!({"subject": ":.c:a", "version": 1, "id": 1, "schemaType": "AVRO", "schema": "\"int\"", "deleted": false}),
        ),
        (r#"{"keytype":"CONFIG","magic":0}"#, json!({"compatibilityLevel": "FULL"})),
    ];
    let written = registry.log.iter().map(|record| {
        (
            str::from_utf8(&record.key).unwrap(),
            serde_json::from_slice::<Value>(record.value.as_ref().unwrap()).unwrap(),
        )
    });
    assert_eq!(written.collect::<Vec<_>>(), expected);
}

#[test]
fn an_inherited_version_keeps_its_text_and_is_deleted_under_its_own_key() {
    let (mut registry, text) =
        (Registry::default(), r#"{"name":"not-valid","size":1,"type":"fixed"}"#);
    registry
        .inherit(
            r#"{"subject":"a","version":3,"magic":1,"keytype":"SCHEMA"}"#,
            &json!({"id": 9, "schema": text}),
        )
        .unwrap();
    let found = registry
        .register("a", &json!({"schema": r#"{"type": "fixed", "name": "not-valid", "size": 1}"#}));
    assert_eq!([&found["id"], &found["schema"]], [&json!(9), &json!(text)]);
    assert_eq!(registry.register("b", &json!({"schema": text})), 42201);
    registry.call("DELETE /subjects/a");
    assert_eq!(registry.call("DELETE /subjects/a?permanent=true"), json!([3]));
    let mut restarted = registry.compacted(registry.log.len());
    assert_eq!(restarted.call("GET /schemas/ids/9"), 40403);
    assert_eq!(restarted.register("a", &schema(1))["id"], 10);
}

#[test]
fn neither_a_record_nor_an_import_gives_an_id_a_second_schema() {
    let mut registry = Registry::default();
    registry.register("a", &schema(1));
    let rival = with(schema(2), "id", json!(1));
    assert!(
        registry
            .inherit(r#"{"keytype":"SCHEMA","subject":"b","version":1}"#, &rival)
            .unwrap_err()
            .contains("another schema")
    );
    assert_eq!(registry.send("PUT /mode", &json!({"mode": "IMPORT"})), 42205);
    registry.send("PUT /mode?force=true", &json!({"mode": "IMPORT"}));
    assert_eq!(registry.register("b", &rival), 42205);
    let second = with(with(schema(2), "id", json!(5)), "version", json!(1));
    assert_eq!(registry.register("a", &second), 42205);
    assert_eq!(registry.register("b", &second)["id"], 5);
    assert_eq!(registry.call("GET /schemas/ids/1")["schema"], schema(1)["schema"]);
}

#[test]
fn a_lookup_finds_an_equivalent_schema() {
    for (kind, stored, other) in [
        ("AVRO", r#""string""#, r#"{"type":"string","avro.java.string":"String"}"#),
        ("JSON", r#"{"type":"null","title":"t"}"#, r#"{"title":"t","type":"null"}"#),
        (
            "PROTOBUF",
            "message M { M b = 2; M a = 1; }",
            "message M { .M a = 1 [json_name = 'a']; .M b = 2; }",
        ),
    ] {
        let (mut registry, body) =
            (Registry::default(), |text| json!({"schemaType": kind, "schema": text}));
        registry.register("a", &body(stored));
        assert_eq!(registry.send("POST /subjects/a", &body(other))["version"], 1, "{kind}");
        assert_eq!(registry.send("POST /subjects/a", &schema(1)), 40403);
    }
}

#[test]
fn levels_select_the_directions_and_the_versions() {
    let (mut registry, body) =
        (Registry::default(), |name: &str| json!({"schema": format!("{name:?}")}));
    registry.send("PUT /config/a", &json!({"normalize": true}));
    registry.send("PUT /config", &json!({"compatibility": "NONE"}));
    assert_eq!(
        ["string", "long"].map(|name| registry.register("a", &body(name))["id"].clone()),
        [1, 2]
    );
    for (level, expected) in [
        ("BACKWARD", [false, true]),
        ("FORWARD", [true, false]),
        ("FULL", [false; 2]),
        ("FORWARD_TRANSITIVE", [false; 2]),
    ] {
        registry.send("PUT /config", &json!({"compatibility": level}));
        let verdicts = ["int", "double"].map(|name| registry.send("POST /compatibility/subjects/a/versions", &body(name))["is_compatible"].clone());
        assert_eq!(verdicts, expected, "{level}");
    }
    assert_eq!(registry.register("a", &body("int")), 409);
}

#[test]
fn rules_are_inherited_or_rejected() {
    let mut registry = Registry::default();
    let rules = |mode| json!({"domainRules": [{"name": "hide", "kind": "TRANSFORM", "mode": mode, "type": "ENCRYPT"}]});
    assert_eq!(registry.register("a", &with(schema(1), "ruleSet", rules("UPGRADE"))), 42210);
    registry.register("a", &with(schema(1), "ruleSet", rules("WRITEREAD")));
    assert_eq!(registry.register("a", &schema(1))["version"], 1);
    registry.register("a", &schema(2));
    assert_eq!(
        registry.compacted(0).call("GET /subjects/a/versions/2")["ruleSet"],
        rules("WRITEREAD")
    );
}

#[test]
fn a_permanent_deletion_needs_a_soft_one_first() {
    let mut registry = Registry::default();
    registry.register("a", &schema(1));
    assert_eq!(registry.call("DELETE /subjects/a?permanent=true"), 40405);
    assert_eq!(registry.call("DELETE /subjects/a/versions/1?permanent=true"), 40407);
    assert_eq!(registry.call("DELETE /subjects/a"), json!([1]));
    assert_eq!(registry.call("DELETE /subjects/a"), 40404);
    assert_eq!(registry.call("DELETE /subjects/a/versions/1"), 40406);
}

#[test]
fn a_config_is_deleted_only_with_the_last_version_of_its_subject() {
    let mut registry = Registry::default();
    registry.send("PUT /config/a", &json!({"compatibility": "NONE"}));
    registry.register("a", &schema(1));
    registry.register("a", &schema(2));
    for (number, keeps_config) in [(1, true), (2, false)] {
        let request = format!("DELETE /subjects/a/versions/{number}");
        assert_eq!(registry.call(&request), number);
        assert_eq!(registry.call(&format!("{request}?permanent=true")), number);
        let has_config = registry.state.setting(&Key::Config("a".to_owned())).is_some();
        assert_eq!(has_config, keeps_config, "version {number}");
    }
}

#[test]
fn only_a_recursive_deletion_removes_the_modes_of_subjects() {
    let mut registry = Registry::default();
    registry.send("PUT /mode/a", &json!({"mode": "READONLY"}));
    for (request, keeps_mode) in [("DELETE /mode", true), ("DELETE /mode?recursive=true", false)] {
        registry.call(request);
        let has_mode = registry.state.setting(&Key::Mode("a".to_owned())).is_some();
        assert_eq!(has_mode, keeps_mode, "{request}");
    }
}

#[test]
fn a_referenced_version_outlives_its_referrers() {
    let mut registry = Registry::default();
    registry.register("a", &schema(1));
    registry.register("b", &referrer("a"));
    let steps = ["a", "b", "a", "a?permanent=true", "b?permanent=true", "a?permanent=true"];
    assert_eq!(
        json!(steps.map(|step| registry.call(&format!("DELETE /subjects/{step}")))),
        json!([42206, [1], [1], 42206, [1], [1]])
    );
}

#[test]
fn the_acls_of_a_topic_guard_its_subjects_on_every_path() {
    let mut registry = Registry::default();
    let guid = registry.register("salaries-value", &schema(1))["guid"].as_str().unwrap().to_owned();
    registry.send("PUT /config/orders-key", &json!({"alias": "salaries-value"}));
    registry.send("PUT /mode/orders", &json!({"mode": "IMPORT"}));
    registry.acls = Some(&["DESCRIBE orders", "WRITE orders"]);
    assert_eq!(registry.register("orders-value", &schema(2))["id"], 2);
    assert_eq!(registry.call("GET /subjects"), json!(["orders-value"]));
    assert_eq!(registry.call("GET /schemas").as_array().unwrap().len(), 1);
    let denied = format!(
        "GET /schemas/ids/1?subject=orders-value,GET /schemas/ids/1/versions,GET /schemas/guids/{guid},\
         GET /subjects/orders-key/versions/1,GET /subjects/salaries-value/metadata,POST /subjects/salaries-value,\
         POST /compatibility/subjects/salaries-value/versions,POST /subjects/:.c:salaries-value/versions,\
         POST /subjects/orders/versions,DELETE /subjects/orders-value,PUT /config/orders-value,PUT /mode,GET /config"
    );
    for line in denied.split(',') {
        assert_eq!(registry.send(line, &with(schema(3), "id", json!(3))), 40301, "{line}");
    }
    assert_eq!(registry.register("orders-value", &referrer("salaries-value")), 40301);
}

#[test]
fn a_full_registry_still_deletes() {
    let mut registry = Registry::default();
    registry.register("a", &schema(1));
    registry.bytes_max = Some(registry.state.bytes());
    assert_eq!(registry.register("b", &schema(2)), 50001);
    registry.call("DELETE /subjects/a");
    registry.call("DELETE /subjects/a?permanent=true");
    assert_eq!(registry.register("b", &schema(2))["id"], 2);
}

#[test]
fn repairs_keep_an_inherited_state_through_compaction() {
    let mut registry = Registry::default();
    let key = |kind: &str, subject: &str| {
        json!({"keytype": kind, "subject": subject, "version": 1}).to_string()
    };
    for (number, (subject, id)) in (0..).zip([("a", 1), ("b", 1), ("a", 1), ("cleared", 7)]) {
        let applied =
            registry.inherit(&key("SCHEMA", subject), &with(schema(number), "id", json!(id)));
        assert_eq!(applied.is_ok(), number % 3 == 0);
    }
    for kind in ["DELETE_SUBJECT", "CLEAR_SUBJECT", "DELETE_SUBJECT"] {
        registry.inherit(&key(kind, "cleared"), &json!({})).unwrap();
    }
    let before = registry.call("GET /schemas?deleted=true");
    registry.state.repairs().into_iter().for_each(|record| registry.append(record, false).unwrap());
    assert_eq!(registry.state.repairs(), []);
    let mut restarted = registry.compacted(registry.log.len());
    assert_eq!(restarted.call("GET /schemas?deleted=true"), before);
    assert_eq!(restarted.register("d", &schema(9))["id"], 8);
    for number in [1, 2] {
        let rejected = with(schema(number), "id", json!(1)).to_string();
        assert!(
            restarted.log.iter().any(|record| record.value.as_deref() == Some(rejected.as_bytes()))
        );
    }
}

#[test]
fn a_record_that_lost_a_race_in_redpanda_has_no_effect() {
    let mut registry = Registry::default();
    // The first two were copied to lower offsets.
    for (id, subject, sequence) in [(1, "won", 5), (2, "lost", 5), (3, "later", 2)] {
        let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1, "seq": sequence});
        registry.inherit(&key.to_string(), &with(schema(id), "id", json!(id))).unwrap();
    }
    registry.inherit(r#"{"keytype":"MODE","seq":2}"#, &json!({"mode": "READONLY"})).unwrap();
    assert_eq!(registry.call("GET /subjects"), json!(["later", "won"]));
    for step in ["won", "won?permanent=true", "later", "later?permanent=true"] {
        registry.call(&format!("DELETE /subjects/{step}"));
    }
    registry.state.repairs().into_iter().for_each(|record| registry.append(record, false).unwrap());
    assert_eq!(registry.state.repairs(), []);
    let mut restarted = registry.compacted(registry.log.len());
    assert_eq!(restarted.call("GET /subjects"), json!([]));
    assert_eq!(restarted.register("next", &schema(9))["id"], 4);
}

#[test]
fn inherited_versions_of_one_id_may_differ_in_layout() {
    let mut registry = Registry::default();
    for (subject, text) in
        [("a", r#"{"type":"array","items":"int"}"#), ("b", r#"{"items": "int", "type": "array"}"#)]
    {
        let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1});
        registry.inherit(&key.to_string(), &json!({"id": 3, "schema": text})).unwrap();
    }
    assert_eq!(registry.call("GET /schemas/ids/3/subjects"), json!(["a", "b"]));
}

#[test]
fn a_reference_name_has_one_meaning() {
    let mut registry = Registry::default();
    let body = |text: &str, subjects: &[&str]| {
        let references: Vec<_> =
            subjects.iter().map(|it| json!({"name": "x", "subject": it, "version": 1})).collect();
        json!({"schemaType": "JSON", "schema": text, "references": references})
    };
    for (subject, text) in [("a", "{}"), ("b", "{}"), ("c", "false")] {
        registry.register(subject, &body(text, &[]));
    }
    assert_eq!(registry.register("d", &body("{}", &["a", "c"])), 42201);
    assert_eq!(registry.register("d", &body("{}", &["a", "b"]))["id"], 3);
}
