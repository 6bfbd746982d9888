//! The node's settings in responses, and the contexts of ids.

use serde_json::{Value, json};

use super::{DEFAULTS, Options, Registry, referrer, schema};

#[test]
fn the_default_level_applies_where_no_config_sets_one() {
    let options = Some(Options { default_level: "NONE", ..DEFAULTS });
    let mut registry = Registry { options, ..Registry::default() };
    registry.send("PUT /config/a", &json!({"normalize": true}));
    for line in ["GET /config", "GET /config/a", "GET /contexts/c/config", "DELETE /config"] {
        assert_eq!(registry.call(line)["compatibilityLevel"], "NONE", "{line}");
    }
    registry.register("a", &schema(1));
    assert_eq!(registry.register("a", &json!({"schema": r#""int""#}))["id"], 2);
    registry.send("PUT /config", &json!({"compatibility": "FULL"}));
    assert_eq!(registry.register("a", &schema(2)), 409);
}

#[test]
fn legacy_responses_have_only_the_fields_of_confluent_7() {
    let options = Some(Options { is_legacy: true, ..DEFAULTS });
    let mut registry = Registry { options, ..Registry::default() };
    let entry = json!({"subject": "a", "version": 1, "id": 1, "schema": schema(1)["schema"]});
    registry.send("PUT /config", &json!({"validateNewSchemas": false}));
    for (line, expected) in [
        ("POST /subjects/a/versions", &json!({"id": 1})),
        ("POST /subjects/a/versions", &json!({"id": 1})),
        ("POST /subjects/a", &entry),
        ("GET /subjects/a/versions/latest", &entry),
        ("GET /subjects/a/metadata", &entry),
        ("GET /schemas", &json!([entry])),
        ("GET /schemas/ids/1", &schema(1)),
        ("GET /config", &json!({"compatibilityLevel": "BACKWARD"})),
    ] {
        assert_eq!(registry.send(line, &schema(1)), *expected, "{line}");
    }
    for body in [json!({"normalize": true}), json!({"compatibility": "FULL"})] {
        assert_eq!(registry.send("PUT /config", &body), body);
    }
    let other = json!({"schemaType": "JSON", "schema": "{}"});
    registry.register("b", &other);
    assert_eq!(registry.call("GET /schemas/ids/2"), other);
}

#[test]
fn only_a_current_copy_chooses_between_contexts() {
    let mut registry = Registry::default();
    registry.register("a", &schema(1));
    let reply = registry.handle("GET /schemas/ids/1?subject=b", &Value::Null).unwrap();
    assert!(!reply.is_lasting && !reply.must_be_current);
    registry.register(":.c:b", &schema(2));
    registry.send("PUT /config/alias", &json!({"alias": ":.c:b"}));
    for (hint, subject, must_be_current) in [
        ("", "a", false),
        ("a", "a", false),
        (":.c:", ":.c:b", false),
        ("alias", ":.c:b", false),
        ("b", ":.c:b", true),
        (":*:b", ":.c:b", true),
        ("unknown", "a", true),
    ] {
        let line = |view| format!("GET /schemas/ids/1{view}?subject={hint}");
        assert_eq!(registry.call(&line("/subjects")), json!([subject]), "{hint}");
        for line in ["", "/schema", "/subjects", "/versions"].map(line) {
            let reply = registry.handle(&line, &Value::Null).unwrap();
            assert_eq!(reply.must_be_current, must_be_current, "{line}");
        }
    }
}

#[test]
fn the_references_of_a_guid_resolve_in_the_requested_context() {
    let mut registry = Registry::default();
    registry.register("a", &schema(1));
    registry.register(":.c:a", &schema(2));
    registry.register("b", &referrer("a"));
    let guid = registry.register(":.c:d", &referrer("a"))["guid"].as_str().unwrap().to_owned();
    for (prefix, hint, subject) in
        [("", "", "a"), ("", "b", "a"), ("", "d", ":.c:a"), ("/contexts/c", "", ":.c:a")]
    {
        let line =
            format!("GET {prefix}/schemas/guids/{guid}?referenceFormat=qualified&subject={hint}");
        assert_eq!(registry.call(&line)["references"][0]["subject"], subject, "{line}");
    }
    registry.register(":.c:e", &referrer(":.:a"));
    let entry = registry.call("GET /subjects/:.c:e/versions/1?referenceFormat=qualified");
    assert_eq!(entry["references"][0]["subject"], ":.:a");
}
