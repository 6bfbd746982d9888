//! Mistyped input gets the same treatment from the native commands, Kafka's tools and the console.

use ottla_protocol::messages::CreateAclsRequest;
use ottla_protocol::messages::create_acls_request::AclCreation;
use serde_json::{Value, json};

use super::administration::Session;
use super::{AUTHORIZER, Node};
use crate::support::{call_at, until};

fn session(node: &Node) -> Session<'_> {
    Session { node, headers: node.log_in(&node.token()) }
}

fn is_rejected(node: &Node, words: &[&str], reason: &str) {
    let done = node.run(words, "password\n");
    assert!(done.code == 2 && done.err.contains(reason), "{words:?}: {} {}", done.code, done.err);
}

#[test]
fn a_malformed_acl_is_rejected_but_an_existing_one_is_marked_and_deletable() {
    let node = Node::start("malformed-acls", &[AUTHORIZER]);
    let console = session(&node);
    for (principal, host, (operation, code), topic, reason) in [
        ("User:a", "*", ("read", 3), "orders ", "white space"),
        ("user:a", "*", ("read", 3), "orders", "case-sensitive"),
        ("User:", "*", ("read", 3), "orders", "is empty"),
        ("User:a", "localhost", ("read", 3), "orders", "host names"),
        ("User:a", "*", ("idempotent_write", 12), "orders", "operation"),
    ] {
        let words =
            |verb| ["acl", verb, principal, operation, "topic", topic, "--host", host, "--deny"];
        let body = json!({
            "principal": principal, "host": host, "operations": [operation], "permission": "DENY",
            "resource_type": "TOPIC", "resource_name": topic, "confirm": principal,
        });
        is_rejected(&node, &words("add"), reason);
        console.fails("POST acls", &body, 400, reason);
        let creations = vec![AclCreation {
            resource_type: 2,
            resource_name: topic.into(),
            resource_pattern_type: 3,
            principal: principal.into(),
            host: host.into(),
            operation: code,
            permission_type: 2,
            ..Default::default()
        }];
        let request = CreateAclsRequest { creations, ..Default::default() };
        for in_console in [true, false] {
            assert_eq!(call_at(&node.broker, 2, &request).results[0].error_code, 0, "{reason}");
            until("the ACL is listed", || console.get("acls")["total"] == 1);
            assert!(console.get("acls")["rows"][0]["warning"].to_string().contains(reason));
            assert!(node.ok(&["acl", "list"]).contains(reason), "{reason}");
            if in_console {
                console.ok("DELETE acls", &body);
            } else {
                node.ok(&words("remove"));
            }
            until("the ACL is deleted", || console.get("acls")["total"] == 0);
        }
    }
    let tool = ["kafka-acls", "--bootstrap-server", &node.broker, "--topic", "a,b"];
    for action in [&["--add", "--deny-principal", "User:a"][..], &["--list"]] {
        let done = node.run(&[&tool[..], action].concat(), "");
        assert!(done.code == 0 && done.err.contains("may never match"), "{}", done.err);
        until("the ACL is listed", || console.get("acls")["total"] == 1);
    }
}

#[test]
fn a_mistyped_name_creates_no_user_quota_or_group() {
    let node = Node::start("mistyped-names", &[]);
    let console = session(&node);
    let quota = |name, value: Value| json!({"entity": {"user": name}, "values": {"producer_byte_rate": value}});
    for (name, reason) in [("a ", "white space"), ("a\u{200b}", "invisible"), ("User:a", "type")] {
        is_rejected(&node, &["user", "add", name], reason);
        is_rejected(&node, &["quota", "set", "-u", name, "producer_byte_rate=1"], reason);
        console.fails("POST users", &json!({"name": name, "password": "p"}), 400, reason);
        console.fails("POST quotas", &quota(name, json!(1)), 400, reason);
        console.ok("POST quotas", &quota(name, Value::Null));
    }
    console.fails("POST quotas", &quota("*", json!(1)), 400, "the default user");
    let reset = json!({"to": "earliest", "topic": "orders", "apply": true});
    console.fails("POST groups/g%20/offsets", &reset, 400, "white space");
    let reset = ["group", "reset", "g ", "--to", "earliest", "--topic", "orders", "--execute"];
    is_rejected(&node, &reset, "white space");
    assert_eq!(
        ["users", "quotas", "groups"].map(|list| console.get(list)["total"] == 0),
        [true; 3]
    );
}

#[test]
fn unknown_fields_parameters_and_values_are_rejected() {
    let node = Node::start("unknown-fields", &[]);
    let console = session(&node);
    for (request, body, reason) in [
        ("POST topics/orders/messages", json!({"key": "k", "Value": "v"}), "`Value`"),
        ("POST topics/orders/messages", json!([]), "JSON object"),
        ("POST topics/orders/messages?value=v", json!({"key": "k"}), "unknown parameter"),
        ("POST groups/g/offsets", json!({"to": "latest", "topics": ["a"]}), "`topics`"),
        ("POST session", json!({"username": "a", "password": "p"}), "`username`"),
        ("DELETE topics/orders?dry_run=true", json!({"confirm": "orders"}), "dry_run"),
        ("POST topics/orders/messages/search", json!({"filter": "a"}), "unknown field"),
        ("POST topics/orders/messages/search", json!({"search": ["a"]}), "expected a string"),
        ("GET topics/orders/messages?isolation=commited", Value::Null, "one of committed"),
        ("GET topics/orders/messages?in=keys", Value::Null, "one of key"),
        ("GET topics/orders/messages?from=end:-5", Value::Null, "offset:N"),
        ("GET topics/orders/messages?partition=1&partition=0", Value::Null, "only once"),
        ("GET topics?internal=1", Value::Null, "one of true"),
        ("GET groups?serach=a", Value::Null, "serach"),
    ] {
        console.fails(request, &body, 400, reason);
    }
    assert_eq!(console.get("topics?_=1")["rows"][0]["records"], 1);
}
