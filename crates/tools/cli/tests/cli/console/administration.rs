//! The administration API on one node with ACLs: what it allows, denies, rejects and audits.

use ottla_protocol::codec::UnknownTaggedField;
use ottla_protocol::messages::describe_user_scram_credentials_request::UserName;
use ottla_protocol::messages::streams_group_heartbeat_request::{Subtopology, Topology};
use ottla_protocol::messages::{
    ConsumerGroupHeartbeatRequest, DescribeUserScramCredentialsRequest, ShareGroupHeartbeatRequest,
    StreamsGroupHeartbeatRequest,
};
use ottla_protocol::private_tags::OTHER_CREDENTIALS;
use serde_json::{Value, json};

use super::{AUTHORIZER, Node, SASL, status};
use crate::support::{call_at, scratch, until};

const SECRET: &str = "correct-horse-battery";
const HOSTILE: &str = "<b>/?#%2F\"\n\u{1b}[2J\u{202e}";

/// A user's session on a node.
pub(super) struct Session<'a> {
    pub(super) node: &'a Node,
    pub(super) headers: String,
}

impl Session<'_> {
    /// Sends a request such as `DELETE topics/a`, and returns the status and the body.
    pub(super) fn call(&self, request: &str, body: &Value) -> (u16, Value) {
        let (method, path) = request.split_once(' ').unwrap();
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let line = format!("{method} /api/v1/{path} HTTP/1.1");
        let response = self.node.send(&line, &self.headers, &body);
        (
            status(&response),
            serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap(),
        )
    }

    pub(super) fn ok(&self, request: &str, body: &Value) -> Value {
        let (status, response) = self.call(request, body);
        assert_eq!(status, 200, "{request} {body}: {response}");
        response
    }

    pub(super) fn get(&self, path: &str) -> Value {
        self.ok(&format!("GET {path}"), &Value::Null)
    }

    pub(super) fn fails(&self, request: &str, body: &Value, want: u16, reason: &str) {
        let (status, response) = self.call(request, body);
        let has_reason = response["error"].as_str().is_some_and(|error| error.contains(reason));
        assert!(status == want && has_reason, "{request}: {status} {response}");
    }

    pub(super) fn setting(&self, path: &str, name: &str) -> Value {
        let config = self.get(path);
        let found = config["settings"].as_array().unwrap().iter().find(|row| row["name"] == name);
        found.cloned().unwrap_or_default()
    }
}

/// Starts a node with the super user `root`, the user `alice` without ACLs, and the group `readers`.
pub(super) fn secured(name: &str, settings: &[&str]) -> Node {
    let node = Node::start(name, &[&SASL[..], &[AUTHORIZER], settings].concat());
    node.set_password("alice", "pw");
    node.set_password("root", "pw");
    node.ok(&["group", "reset", "readers", "--topic", "orders", "--to", "earliest", "--execute"]);
    node
}

pub(super) fn log_in<'a>(node: &'a Node, user: &str) -> Session<'a> {
    Session { node, headers: node.log_in(&json!({"user": user, "password": "pw"})) }
}

pub(super) fn acl(principal: &str, operation: &str, kind: &str, name: &str) -> Value {
    json!({"principal": principal, "operations": [operation], "resource_type": kind, "resource_name": name})
}

pub(super) fn with(mut body: Value, field: &str, value: impl Into<Value>) -> Value {
    body[field] = value.into();
    body
}

/// Each change, in an order in which all succeed: its request, its body, and the ACL that it needs.
fn changes() -> Vec<(&'static str, Value, [&'static str; 3])> {
    let on_cluster = |operation| [operation, "CLUSTER", "kafka-cluster"];
    let on_topic = |operation| [operation, "TOPIC", "orders"];
    let bobs = acl("User:bob", "READ", "TOPIC", "orders");
    let secret = json!({"set": {"listener.name.client.ssl.key.password": SECRET}});
    vec![
        ("POST topics", json!({"name": "new"}), ["CREATE", "TOPIC", "new"]),
        (
            "POST topics/orders/partitions",
            json!({"count": 3, "allow_loss": true}),
            on_topic("ALTER"),
        ),
        (
            "POST topics/orders/config",
            json!({"set": {"retention.ms": "60000"}}),
            on_topic("ALTER_CONFIGS"),
        ),
        ("DELETE groups/readers", json!({"confirm": "readers"}), ["DELETE", "GROUP", "readers"]),
        ("POST topics/orders/purge", json!({"confirm": "orders"}), on_topic("DELETE")),
        ("DELETE topics/orders", json!({"confirm": "orders"}), on_topic("DELETE")),
        (
            "POST brokers/default/config",
            json!({"set": {"log.retention.ms": "5000"}}),
            on_cluster("ALTER_CONFIGS"),
        ),
        ("POST brokers/1/config", secret, on_cluster("ALTER_CONFIGS")),
        (
            "POST quotas",
            json!({"entity": {"user": "bob"}, "values": {"producer_byte_rate": 1024}}),
            on_cluster("ALTER_CONFIGS"),
        ),
        ("POST acls", bobs.clone(), on_cluster("ALTER")),
        ("DELETE acls", with(bobs, "confirm", "User:bob"), on_cluster("ALTER")),
        ("POST users", json!({"name": "bob", "password": SECRET}), on_cluster("ALTER")),
        ("DELETE users", json!({"name": "bob", "confirm": "bob"}), on_cluster("ALTER")),
    ]
}

#[test]
fn each_change_needs_a_session_and_its_acl_and_is_audited_without_secrets() {
    let file = scratch("admin-audit-file").join("audit.log");
    let node = secured("admin-acls", &[&format!("ottla.audit.log.file={}", file.display())]);
    let [alice, root] = ["alice", "root"].map(|user| log_in(&node, user));
    let anonymous = Session { node: &node, headers: String::new() };
    let foreign = Session {
        node: &node,
        headers: format!("{}Origin: http://other.example\r\n", root.headers),
    };
    for view in [
        "acls",
        "users",
        "quotas",
        "quorum",
        "reassignments",
        "history",
        "brokers/1/config",
        "topics/orders/config",
    ] {
        alice.fails(&format!("GET {view}"), &Value::Null, 403, "User:alice is not authorized");
        root.get(view);
    }
    for (request, body, [operation, kind, name]) in changes() {
        anonymous.fails(request, &body, 401, "log in");
        foreign.fails(request, &body, 403, "cross-origin");
        alice.fails(
            request,
            &body,
            403,
            &format!("not authorized to {operation} the {kind} {name}"),
        );
        let grant = acl("User:alice", operation, kind, name);
        root.ok("POST acls", &grant);
        alice.ok(request, &body);
        root.ok("DELETE acls", &with(grant, "confirm", "User:alice"));
    }
    let hidden = root.setting("brokers/1/config", "listener.name.client.ssl.key.password");
    assert_eq!((&hidden["value"], &hidden["sensitive"]), (&Value::Null, &json!(true)));
    root.fails(
        "POST brokers/1/config",
        &json!({"set": {"compression.type": SECRET}}),
        400,
        "compression.type",
    );
    root.fails(
        "POST users",
        &json!({"name": "bob", "password": 987_654_321}),
        400,
        "invalid request body",
    );

    let count = |principal: Value, outcome: &str| {
        let text = std::fs::read_to_string(&file).unwrap();
        let events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let is_wanted = |event: &Value| {
            (event["listener"] == "console" && event["event"] != "authentication")
                && (event["address"] == "127.0.0.1" && event["principal"] == principal)
                && event["outcome"] == outcome
        };
        events.filter(is_wanted).count()
    };
    until("the last events are written", || count(json!("User:root"), "failure") == 2);
    let alices = ["success", "denied"].map(|outcome| count(json!("User:alice"), outcome));
    assert_eq!((alices, count(Value::Null, "denied")), ([changes().len(); 2], 2 * changes().len()));
    let logs = node.log() + &std::fs::read_to_string(&file).unwrap();
    assert!(!logs.contains(SECRET) && !logs.contains("987654321"), "{logs}");
    assert!(logs.contains("User:alice at 127.0.0.1 purged topic \"orders\" from the console"));
}

/// A request, its body, and the status and the reason of its rejection.
type Rejection = (&'static str, Value, u16, &'static str);

fn topic_and_group_rejections() -> Vec<Rejection> {
    let offsets = json!({"confirm": "__consumer_offsets"});
    vec![
        ("DELETE topics/orders", Value::Null, 400, "not confirmed"),
        ("DELETE topics/orders", json!({"confirm": "Orders"}), 400, "not confirmed"),
        ("DELETE topics/orders", json!({"confirm": true}), 400, "invalid request body"),
        ("POST topics/orders/purge", json!({}), 400, "not confirmed"),
        ("DELETE groups/readers", json!({"confirm": ""}), 400, "not confirmed"),
        ("DELETE topics/__consumer_offsets", offsets.clone(), 403, "internal topic"),
        ("POST topics/__consumer_offsets/purge", offsets, 403, "internal topic"),
        ("POST topics/__consumer_offsets/partitions", json!({"count": 9}), 403, "internal topic"),
        ("POST topics", json!({"name": "__transaction_state"}), 403, "internal topic"),
        ("POST topics", json!({"name": HOSTILE}), 400, "contains characters"),
        ("POST topics", json!({"name": "orders"}), 409, "TOPIC_ALREADY_EXISTS"),
        ("POST topics", json!({"name": "a", "partitions": -1}), 400, "at least 1"),
        ("POST topics", json!({"name": "a", "replicas": 1}), 400, "unknown field"),
        (
            "POST topics",
            json!({"name": "a", "replication_factor": 2}),
            400,
            "INVALID_REPLICATION_FACTOR",
        ),
        ("POST topics/orders/partitions", json!({"count": 1}), 400, "INVALID_PARTITIONS"),
        (
            "POST topics/compacted/purge",
            json!({"confirm": "compacted"}),
            409,
            "0-1 (the topic's cleanup.policy",
        ),
        ("POST topics/none/purge", json!({"confirm": "none"}), 404, "does not exist"),
        ("DELETE topics/none", json!({"confirm": "none"}), 404, "topic none"),
        ("DELETE groups/none", json!({"confirm": "none"}), 404, "group none"),
    ]
}

fn config_rejections() -> Vec<Rejection> {
    let long = "x".repeat(40_000);
    vec![
        (
            "POST topics/__consumer_offsets/config",
            json!({"set": {"cleanup.policy": "delete"}}),
            403,
            "internal topic",
        ),
        ("POST topics/orders/config", json!({}), 400, "nothing to change"),
        (
            "POST topics/orders/config",
            json!({"set": {"retention.ms": "1s", "segment.ms": "x"}}),
            400,
            "segment.ms",
        ),
        ("POST topics/orders/config", json!({"set": {"retention.ms": long}}), 400, "the limit is"),
        ("POST brokers/default/config", json!({"set": {"node.id": "2"}}), 400, "node.id"),
        (
            "POST brokers/9/config",
            json!({"set": {"log.retention.ms": "1s"}}),
            400,
            "not registered",
        ),
        ("GET brokers/9/config", Value::Null, 404, "broker 9"),
        ("GET brokers/x/config", Value::Null, 400, "invalid broker"),
    ]
}

fn access_rejections() -> Vec<Rejection> {
    let quota =
        |entity: Value, key: &str, value: i64| json!({"entity": entity, "values": {key: value}});
    vec![
        ("DELETE acls", acl("User:bob", "READ", "TOPIC", "orders"), 400, "not confirmed"),
        ("DELETE users", json!({"name": "alice"}), 400, "not confirmed"),
        ("POST users", json!({"name": "alice", "password": "x"}), 409, "user alice exists"),
        ("POST acls", acl("bob", "READ", "TOPIC", "t"), 400, "has no type"),
        ("POST acls", acl("User:bob", "WRITE", "GROUP", "g"), 400, "not an operation on a GROUP"),
        (
            "DELETE acls",
            with(acl("User:bob", "ANY", "TOPIC", "orders"), "confirm", "User:bob"),
            400,
            "unknown operation",
        ),
        (
            "DELETE acls",
            with(acl("User:bob", "READ", "TOPIC", "*"), "confirm", "User:bob"),
            404,
            "deleted 0 ACLs",
        ),
        ("POST users", json!({"name": "bob", "password": ""}), 400, "password is required"),
        (
            "POST users",
            json!({"name": "bob", "password": "x", "mechanisms": ["PLAIN"]}),
            400,
            "unknown mechanism",
        ),
        ("DELETE users", json!({"name": "bob", "confirm": "bob"}), 404, "does not exist"),
        (
            "POST quotas",
            quota(json!({"group": "g"}), "producer_byte_rate", 1),
            400,
            "unknown entity type",
        ),
        (
            "POST quotas",
            quota(json!({"user": "u"}), "producer_byte_rate", -1),
            400,
            "INVALID_REQUEST",
        ),
        (
            "POST quotas",
            quota(json!({"ip": null}), "producer_byte_rate", 1),
            400,
            "INVALID_REQUEST",
        ),
    ]
}

#[test]
fn unconfirmed_invalid_and_internal_changes_change_nothing() {
    let node = secured("admin-rejected", &[]);
    let root = log_in(&node, "root");
    root.ok("POST acls", &acl("User:bob", "READ", "TOPIC", "orders"));
    root.ok(
        "POST topics",
        &json!({"name": "compacted", "partitions": 2, "configs": {"cleanup.policy": "compact"}}),
    );
    let views = [
        "acls",
        "users",
        "quotas",
        "topics/orders/config",
        "brokers/default/config",
        "topics/orders/messages",
    ];
    let state = || {
        (views.map(|view| root.get(view)), node.ok(&["topic", "list"]), node.ok(&["group", "list"]))
    };
    let before = state();
    let rejections = [topic_and_group_rejections(), config_rejections(), access_rejections()];
    for (request, body, want, reason) in rejections.concat() {
        root.fails(request, &body, want, reason);
    }
    assert_eq!(state(), before);
}

#[test]
fn hostile_names_round_trip_and_stay_on_one_log_line() {
    let node = secured("admin-names", &[]);
    let root = log_in(&node, "root");
    let (principal, encoded) = (
        format!("User:{HOSTILE}"),
        HOSTILE.bytes().map(|byte| format!("%{byte:02x}")).collect::<String>(),
    );
    let binding = acl(&principal, "READ", "GROUP", HOSTILE);
    let quota = |value: Value| json!({"entity": {"user": HOSTILE, "client-id": null}, "values": {"consumer_byte_rate": value}});
    node.ok(&["group", "reset", HOSTILE, "--topic", "orders", "--to", "earliest", "--execute"]);
    root.ok("POST acls", &binding);
    root.ok("POST users", &json!({"name": HOSTILE, "password": "pw"}));
    root.ok("POST quotas", &quota(json!(5000)));
    assert_eq!(root.get("acls")["rows"][0]["principal"], principal);
    assert_eq!(root.get("quotas")["rows"][0]["entity"], quota(Value::Null)["entity"]);
    let totals = || {
        ["acls", "users", "quotas", "groups"].map(|view| root.get(view)["total"].as_u64().unwrap())
    };
    assert_eq!(totals(), [1, 3, 1, 2]);
    log_in(&node, HOSTILE);

    root.ok("DELETE acls", &with(binding, "confirm", principal));
    root.ok("DELETE users", &json!({"name": HOSTILE, "confirm": HOSTILE}));
    root.ok("POST quotas", &quota(Value::Null));
    root.ok(&format!("DELETE groups/{encoded}"), &json!({"confirm": HOSTILE}));
    assert_eq!(totals(), [0, 2, 0, 1]);
    assert!(!node.log().contains(['\u{1b}', '\u{202e}']), "{}", node.log());
}

#[test]
fn a_new_password_leaves_no_mechanism_with_the_old_one() {
    let node = secured("admin-password", &[]);
    let body = json!({"name": "alice", "password": "new", "mechanisms": ["SCRAM-SHA-512"], "confirm": "alice"});
    let root = log_in(&node, "root");
    root.ok("POST users", &body);
    assert_eq!(root.get("users?search=alice")["rows"][0]["mechanisms"], json!(["SCRAM-SHA-512"]));
    node.log_in(&json!({"user": "alice", "password": "new"}));
}

#[test]
fn plain_users_are_reported_only_to_a_client_that_may_change_passwords() {
    let open = [AUTHORIZER, "super.users=User:root", "allow.everyone.if.no.acl.found=true"];
    let node = Node::start("plain-report", &open);
    let users = Some(vec![UserName { name: "alice".into(), ..Default::default() }]);
    let mut request = DescribeUserScramCredentialsRequest { users, ..Default::default() };
    let field = UnknownTaggedField { tag: OTHER_CREDENTIALS, data: Default::default() };
    request.unknown_tagged_fields.push(field);
    let has_report = || {
        let response = call_at(&node.broker, 0, &request);
        assert_eq!(response.error_code, 0);
        !response.results[0].unknown_tagged_fields.is_empty()
    };
    assert!(has_report());
    node.ok(&["acl", "add", "ANONYMOUS", "describe", "cluster", "--allow-loss"]);
    until("Describe is not enough", || !has_report());
}

#[test]
fn a_local_reader_cannot_change_anything_and_another_origin_cannot_log_out() {
    let node = Node::start("admin-open", &[]);
    let reader = Session { node: &node, headers: String::new() };
    for (request, body, _) in changes() {
        reader.fails(request, &body, 401, "to make changes");
    }
    let cookie = node.log_in(&node.token());
    for header in ["Origin: http://other.example", "Host: other.example"] {
        let foreign = Session { node: &node, headers: format!("{header}\r\n{cookie}") };
        assert_eq!(foreign.call("DELETE session", &Value::Null).0, 403, "{header}");
    }
    let session = Session { node: &node, headers: cookie };
    assert_eq!(session.get("session")["may_change"], true);
    session.ok("DELETE session", &Value::Null);
    assert_eq!(session.get("session")["may_change"], false);
}

/// Joins (epoch 0) or leaves (epoch -1) a group whose id is its type. Returns the error code.
fn heartbeat(node: &Node, kind: &str, member_epoch: i32) -> i16 {
    let (group_id, member_id, topics) = (kind.into(), "member".into(), vec!["orders".into()]);
    match kind {
        "consumer" => {
            let request = ConsumerGroupHeartbeatRequest {
                group_id,
                member_id,
                member_epoch,
                rebalance_timeout_ms: 60_000,
                subscribed_topic_names: Some(topics),
                topic_partitions: Some(Vec::new()),
                ..Default::default()
            };
            call_at(&node.broker, 1, &request).error_code
        }
        "share" => {
            let request = ShareGroupHeartbeatRequest {
                group_id,
                member_id,
                member_epoch,
                subscribed_topic_names: Some(topics),
                ..Default::default()
            };
            call_at(&node.broker, 1, &request).error_code
        }
        _ => {
            let subtopology = Subtopology {
                subtopology_id: "0".into(),
                source_topics: topics,
                ..Default::default()
            };
            let topology = Topology { subtopologies: vec![subtopology], ..Default::default() };
            let request = StreamsGroupHeartbeatRequest {
                group_id,
                member_id,
                member_epoch,
                rebalance_timeout_ms: 60_000,
                process_id: Some("process".into()),
                topology: (member_epoch == 0).then_some(topology),
                active_tasks: Some(Vec::new()),
                standby_tasks: Some(Vec::new()),
                warmup_tasks: Some(Vec::new()),
                ..Default::default()
            };
            call_at(&node.broker, 0, &request).error_code
        }
    }
}

#[test]
fn a_group_of_any_type_is_deleted_once_it_is_empty() {
    let node = secured("admin-groups", &["share.coordinator.state.topic.num.partitions=1"]);
    let root = log_in(&node, "root");
    for kind in ["consumer", "share", "streams"] {
        let (request, body) = (format!("DELETE groups/{kind}"), json!({"confirm": kind}));
        assert_eq!(heartbeat(&node, kind, 0), 0, "{kind}");
        assert_eq!(root.get(&format!("groups/{kind}"))["kind"], kind);
        root.fails(&request, &body, 409, "NON_EMPTY_GROUP");
        assert_eq!(heartbeat(&node, kind, -1), 0, "{kind}");
        root.ok(&request, &body);
        assert_eq!(root.get(&format!("groups?search={kind}"))["total"], 0, "{kind}");
    }
}

#[test]
fn a_setting_names_its_source_and_a_throttle_is_not_a_secret() {
    const THROTTLE: &str = "leader.replication.throttled.rate";
    let node =
        Node::start("admin-sources", &["log.retention.hours=1", "log.segment.bytes=2000000"]);
    let session = Session { node: &node, headers: node.log_in(&node.token()) };
    session.ok("POST brokers/1/config", &json!({"set": {THROTTLE: "5000"}}));
    session.ok("POST brokers/default/config", &json!({"set": {"log.retention.bytes": "7"}}));
    for (path, name, want) in [
        ("topics/orders", "retention.ms", json!(["3600000", "inherited", false])),
        ("topics/orders", "segment.ms", json!(["604800000", "default", false])),
        ("topics/orders", "flush.ms", json!(["9223372036854775807", "default", false])),
        ("topics/orders", "segment.bytes", json!(["2000000", "file", false])),
        ("topics/orders", "retention.bytes", json!(["7", "cluster", false])),
        ("brokers/1", THROTTLE, json!(["5000", "broker", false])),
        ("brokers/1", "log.retention.hours", json!(["1", "file", true])),
        ("brokers/default", "log.retention.ms", json!([null, "unset", false])),
    ] {
        let found = session.setting(&format!("{path}/config"), name);
        assert_eq!(json!([found["value"], found["source"], found["read_only"]]), want, "{name}");
    }
}

#[test]
fn the_list_of_topics_shows_settings_only_with_describe_configs() {
    let node = secured("console-topic-settings", &[]);
    let (root, alice) = (log_in(&node, "root"), log_in(&node, "alice"));
    for (operation, is_shown) in [("DESCRIBE", false), ("DESCRIBE_CONFIGS", true)] {
        root.ok("POST acls", &acl("User:alice", operation, "TOPIC", "orders"));
        let topics = alice.get("topics");
        let row = &topics["rows"][0];
        assert_eq!(row["name"], "orders");
        for field in ["retention_ms", "retention_bytes", "compacts", "deletes"] {
            assert_eq!(!row[field].is_null(), is_shown, "{field} with {operation}");
        }
    }
}
