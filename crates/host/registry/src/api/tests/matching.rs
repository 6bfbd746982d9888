//! Matches, inherited versions, deleted ids and limits.

use serde_json::{Value, json};

use super::{DEFAULTS, Options, Registry, referrer, schema, with};

/// The text has single quotes. A reference has the name of its subject.
fn body(format: &str, text: &str, references: &[(&str, i32)]) -> Value {
    let reference =
        |(name, version): &(&str, i32)| json!({"name": name, "subject": name, "version": version});
    let references: Vec<_> = references.iter().map(reference).collect();
    json!({"schemaType": format, "schema": text.replace('\'', "\""), "references": references})
}

fn inherit(registry: &mut Registry, subject: &str, body: Value) {
    let (version, id) =
        (registry.state.versions(subject).count() + 1, registry.state.highest_id(".") + 1);
    let key = json!({"keytype": "SCHEMA", "subject": subject, "version": version});
    registry.inherit(&key.to_string(), &with(body, "id", json!(id))).unwrap();
}

fn purge(registry: &mut Registry, subject: &str) {
    for is_permanent in [false, true] {
        assert!(
            registry
                .call(&format!("DELETE /subjects/{subject}?permanent={is_permanent}"))
                .is_array()
        );
    }
}

fn repair(registry: &mut Registry) {
    for record in registry.state.repairs() {
        registry.append(record, false).unwrap();
    }
}

fn imports(registry: &mut Registry, id: u64, body: Value) -> bool {
    registry.send("PUT /mode?force=true", &json!({"mode": "IMPORT"}));
    let response = registry.register("imported", &with(body, "id", json!(id)));
    assert!(response == 42205 || response["id"] == id, "{response}");
    response != 42205
}

#[test]
fn a_difference_with_a_meaning_prevents_every_match() {
    let rows = "
        PROTOBUF | message M { optional bool a = 1 [(x) = @]; } | 1 | 2
        PROTOBUF | message M { optional double a = 1 [default = @]; } | 0.0 | -0.0
        PROTOBUF | @ | option (x) = {a: 1}; option (x) = {b: 1}; | option (x) = {a: 1, b: 1};
        PROTOBUF | enum E { @ } | A = 1; B = 2; | B = 2; A = 1;
        PROTOBUF | message M { @ } | optional group A = 1 {} optional group B = 2 {} | optional group B = 2 {} optional group A = 1 {}
        PROTOBUF | message M { @ } | map<bool, bool> m = 1; | repeated MEntry m = 1; message MEntry { option map_entry = true; bool key = 3; bool value = 4; }
        JSON | {'$ref':'#x',@} | 'a':{'$id':'#x'},'b':{'$id':'#x','const':1} | 'b':{'$id':'#x','const':1},'a':{'$id':'#x'}";
    for row in rows.trim().lines() {
        let parts: Vec<_> = row.split('|').map(str::trim).collect();
        let [stored, other] =
            [2, 3].map(|at| body(parts[0], &parts[1].replace('@', parts[at]), &[]));
        for query in ["", "?normalize=true"] {
            let mut registry = Registry::default();
            registry.send("PUT /config", &json!({"compatibility": "NONE"}));
            registry.send(&format!("POST /subjects/own/versions{query}"), &stored);
            inherit(&mut registry, "inherited", stored.clone());
            for subject in ["own", "inherited"] {
                let lookup = format!("POST /subjects/{subject}{query}");
                assert_eq!(registry.send(&lookup, &stored)["version"], 1, "{lookup}: {row}");
                assert_eq!(registry.send(&lookup, &other), 40403, "{lookup}: {row}");
                let added =
                    registry.send(&format!("POST /subjects/{subject}/versions{query}"), &other);
                assert_eq!(added["version"], 2, "{lookup}: {row}");
            }
        }
    }
}

#[test]
fn a_text_loses_its_leading_map_entries_only_if_its_client_normalizes() {
    let mut registry = Registry::default();
    let text = |map| body("PROTOBUF", &format!("message M {{ {map} message N {{}} }}"), &[]);
    registry.send("PUT /config", &json!({"normalize": true}));
    registry.register("a", &text("map<bool, M> m = 1;"));
    let explicit = text(
        "repeated MEntry m = 1; message MEntry { option map_entry = true; bool key = 1; M value = 2; }",
    );
    assert_eq!(registry.send("POST /subjects/a", &explicit), 40403);
    assert_eq!(registry.send("POST /subjects/a?normalize=true", &explicit)["version"], 1);
}

#[test]
fn other_references_to_the_same_types_do_not_match() {
    let mut registry = Registry::default();
    registry.register("plain", &schema(1));
    registry.register("tagged", &with(schema(1), "metadata", json!({"tags": {"F": ["PII"]}})));
    registry.register("a", &referrer("plain"));
    assert_eq!(registry.send("POST /subjects/a", &referrer("tagged")), 40403);
    assert_eq!(registry.send("POST /subjects/a", &referrer(":.:plain"))["version"], 1);
}

#[test]
fn the_first_reference_of_a_name_wins() {
    for (format, shared, kinds, unused, root) in [
        ("AVRO", "{'type':'fixed','name':'S','size':@}", ["1", "2"], "'int'", "['S']"),
        ("JSON", "{'const':@}", ["1", "2"], "{}", "{'$ref':'S'}"),
        (
            "PROTOBUF",
            "message S { @ a = 1; }",
            ["bool", "bytes"],
            "import 'S';",
            "message R { S s = 1; }",
        ),
    ] {
        let mut registry = Registry::default();
        for kind in kinds {
            inherit(&mut registry, "S", body(format, &shared.replace('@', kind), &[]));
        }
        registry.register("via", &body(format, unused, &[("S", 2)]));
        assert_eq!(
            registry.register("a", &body(format, root, &[("via", 1), ("S", 1)]))["version"],
            1,
            "{format}"
        );
        let swapped = body(format, root, &[("S", 1), ("via", 1)]);
        assert_eq!(registry.send("POST /subjects/a", &swapped), 40403, "{format}");
        assert_eq!(registry.register("a", &body(format, root, &[("S", 1)])), 409, "{format}");
        assert_eq!(
            registry.register("a", &body(format, root, &[("S", 2)]))["version"],
            2,
            "{format}"
        );
    }
}

#[test]
fn an_inherited_violation_excuses_only_its_rule() {
    let rows = "
        AVRO | {'type':'record','name':'eu-west.R','fields':[@]} | {'name':'a','type':'int','default':1} | {'name':'a','type':'int','default':null}
        AVRO | {'type':'record','name':'R','fields':[@{'name':'a','type':'int','default':null}]} | {'name':'b','type':'int','default':null}, | {'name':'b-c','type':'int','default':1},
        AVRO | {'type':'enum','name':'E','default':'X','symbols':[@'A']} | 'B', | '1',
        JSON | {'anyOf':[@{'$ref':'remote'}]} | {'$ref':'remote#/a'}, | {'$ref':'other'},
        JSON | {'anyOf':[@{'pattern':'('}]} | {'const':1}, | {'$ref':'#/a'},
        PROTOBUF | message M { Missing a = 1; @ } | Missing b = 2; | Other b = 2;
        PROTOBUF | message M { bool a = 0; bool a = 1; @ } | bool b = 2; | Other b = 2;";
    for row in rows.trim().lines() {
        let (mut registry, parts) =
            (Registry::default(), row.split('|').map(str::trim).collect::<Vec<_>>());
        let [old, next, worse] =
            ["", parts[2], parts[3]].map(|part| body(parts[0], &parts[1].replace('@', part), &[]));
        inherit(&mut registry, "a", old);
        assert_eq!(registry.register("a", &worse), 42201, "{row}");
        let verdict = registry.send("POST /compatibility/subjects/a/versions/1", &next);
        assert_eq!(verdict["is_compatible"], true, "{row}");
        assert_eq!(registry.register("a", &next)["version"], 2, "{row}");
        let error = registry.handle("POST /subjects/new/versions", &next).unwrap_err();
        assert!(error.message.contains("validateNewSchemas"), "{row}");
    }
    let mut registry = Registry::default();
    inherit(&mut registry, "e-w.F", body("AVRO", "{'type':'fixed','name':'e-w.F','size':1}", &[]));
    let user = "{'type':'record','name':'e-w.R','fields':[{'name':'f','type':'F'}]}";
    assert_eq!(registry.register("b", &body("AVRO", user, &[("e-w.F", 1)]))["version"], 1);
}

#[test]
fn an_unusable_version_is_the_registrys_error_and_can_be_replaced() {
    for (text, lookup) in [("{".to_owned(), 40403), ("[".repeat(300), 50001)] {
        let mut registry = Registry::default();
        inherit(&mut registry, "a", body("AVRO", &text, &[]));
        assert_eq!(registry.send("POST /subjects/a", &schema(1)), lookup);
        for line in [
            "POST /compatibility/subjects/a/versions?verbose=true",
            "POST /subjects/a/versions",
            "GET /schemas/ids/1?format=resolved",
        ] {
            let error = registry.handle(line, &schema(1)).unwrap_err();
            assert!(
                error.code.status() == 500 && error.message.contains("NONE"),
                "{line}: {error:?}"
            );
        }
        registry.send("PUT /config/a", &json!({"compatibility": "NONE"}));
        assert_eq!(registry.register("a", &schema(1))["version"], 2);
    }
}

#[test]
fn a_request_that_runs_out_of_time_at_any_point_gets_a_timeout() {
    let fixed =
        |doc| body("AVRO", &format!("{{'type':'fixed','name':'e-w.F','size':1,{doc}}}"), &[]);
    for (line, doc) in [
        ("POST /subjects/a", "'doc':'old'"),
        ("POST /subjects/a/versions", "'doc':'old'"),
        ("POST /subjects/a/versions", "'doc':'new'"),
        ("POST /compatibility/subjects/a/versions?verbose=true", "'doc':'new'"),
        ("GET /schemas/ids/1?format=resolved", ""),
    ] {
        let respond = |readings_max| {
            let mut registry = Registry { readings_max, ..Registry::default() };
            inherit(&mut registry, "a", fixed("'doc': 'old'"));
            registry.send(line, &fixed(doc))
        };
        let mut responses: Vec<_> = (0..200).map(Some).map(respond).collect();
        responses.dedup();
        assert_eq!(responses, [json!(50002), respond(None)], "{line}");
    }
}

#[test]
fn an_import_needs_force_to_give_a_deleted_id_another_meaning() {
    let mut registry = Registry::default();
    let layout = body("AVRO", "{ 'type': 'int' }", &[]);
    registry.register("a", &schema(1));
    registry.register("b", &referrer("a"));
    inherit(&mut registry, "c", layout.clone());
    for subject in ["b", "a", "c"] {
        purge(&mut registry, subject);
    }
    registry.register("a", &schema(4));
    for count in [0, registry.log.len()] {
        let registry = &mut registry.compacted(count);
        assert!(!imports(registry, 1, schema(2)) && !imports(registry, 2, referrer("a")));
        assert!(imports(registry, 9, schema(9)) && imports(registry, 7, schema(7)));
        assert!(imports(registry, 1, schema(1)) && imports(registry, 3, layout.clone()));
        let forced = with(schema(2), "id", json!(2));
        assert_eq!(registry.send("POST /subjects/d/versions?force=true", &forced)["id"], 2);
        assert!(imports(registry, 2, schema(2)));
    }
}

#[test]
fn the_deleted_ids_that_only_tombstones_show_are_saved_up_to_a_limit() {
    let mut registry = Registry::default();
    for round in 0..3 {
        for number in 1..=30 {
            registry.register("a", &schema(30 * round + number));
        }
        purge(&mut registry, "a");
        if round == 0 {
            // The topic as an earlier release leaves it.
            registry
                .log
                .retain(|record| !String::from_utf8_lossy(&record.key).contains("deleted_id"));
            registry = registry.compacted(0);
            assert!(!imports(&mut registry.compacted(0), 1, schema(0)));
        }
        repair(&mut registry);
        repair(&mut registry);
        assert_eq!(registry.state.repairs(), []);
        let restarted = &mut registry.compacted(registry.log.len());
        assert!(restarted.log.len() < 55);
        assert!(
            (1..=30 * round + 30).all(|id| !imports(restarted, id, schema(0))),
            "round {round}"
        );
        assert_eq!(imports(restarted, 30, schema(30)), round < 2);
    }
}

#[test]
fn a_request_for_a_stored_text_needs_no_parser() {
    let mut registry = Registry::default();
    registry.register("a", &body("AVRO", "'int'", &[]));
    registry.options = Some(Options { may_parse: false, ..DEFAULTS });
    for line in ["POST /subjects/a", "POST /subjects/a/versions"] {
        assert_eq!(registry.send(line, &body("AVRO", "'int'", &[]))["id"], 1, "{line}");
        assert_eq!(registry.send(line, &body("AVRO", "{'type':'int'}", &[])), 503, "{line}");
    }
    let check = "POST /compatibility/subjects/a/versions?verbose=true";
    assert_eq!(registry.send(check, &body("AVRO", "'long'", &[])), 503);
}
