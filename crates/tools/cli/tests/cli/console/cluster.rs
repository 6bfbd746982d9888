//! The administration API in a cluster: through any node, and with a broker or the controller dead.

use std::process::Command;
use std::time::{Duration, Instant};

use ottla_protocol::messages::AlterPartitionReassignmentsRequest;
use ottla_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use serde_json::{Value, json};

use super::administration::Session;
use super::{AUTHORIZER, Node};
use crate::support::ports::free_ports;
use crate::support::{OTTLA, call_at, run_command, scratch, until};

/// Starts the only voter, node 1, with these roles, and the brokers 2 and 3.
fn start(name: &str, roles: &str) -> [Node; 3] {
    start_with(name, roles, |_, _| String::new())
}

/// Like [`start`]. `more` returns further properties for a node id and its broker address.
fn start_with(name: &str, roles: &str, more: impl Fn(i32, &str) -> String) -> [Node; 3] {
    let controller = format!("127.0.0.1:{}", free_ports(1)[0]);
    [1, 2, 3].map(|id| {
        let home = scratch(&format!("{name}-{id}"));
        let (roles, voters) =
            if id == 1 { (roles, "--standalone") } else { ("broker", "--no-initial-controllers") };
        let broker = format!("127.0.0.1:{}", free_ports(1)[0]);
        let listeners = roles.split(',').map(|role| match role {
            "broker" => format!("PLAINTEXT://{broker}"),
            _ => format!("CONTROLLER://{controller}"),
        });
        let config = format!(
            "process.roles={roles}\nnode.id={id}\nlog.dirs={}/data\nlisteners={}\n\
             controller.quorum.bootstrap.servers={controller}\ncontroller.listener.names=CONTROLLER\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
             ottla.admin.listener=127.0.0.1:0\noffsets.topic.num.partitions=1\n\
             offsets.topic.replication.factor=2\nottla.audit.log.file=-\n",
            home.display(),
            listeners.collect::<Vec<_>>().join(",")
        );
        std::fs::write(home.join("config"), config + &more(id, &broker)).unwrap();
        let ottla = |words: &[&str]| {
            let mut command = Command::new(OTTLA);
            command.args(words).arg("--config").arg(home.join("config"));
            command
        };
        let format = ottla(&["storage", "format", "--cluster-id", "MkU3OEVBNTcwNTJENDM2Qk", voters]);
        let formatted = run_command(format, b"");
        assert_eq!(formatted.code, 0, "{}", formatted.err);
        Node::spawn(&mut ottla(&["start"]), home, broker)
    })
}

fn log_in(node: &Node) -> Session<'_> {
    Session { node, headers: node.log_in(&node.token()) }
}

fn create(broker: &Node, topic: &str, assignment: &str) {
    let tool = ["kafka-topics", "--bootstrap-server", &broker.broker, "--create", "--topic", topic];
    broker.ok(&[&tool[..], &["--replica-assignment", assignment]].concat());
}

fn produce(broker: &Node, topic: &str, partition: &str) {
    broker.ok(&["topic", "produce", topic, "--partition", partition, &"x".repeat(1000)]);
}

/// Starts to move partition 0. Unlike the tools, the API accepts a target that is down.
fn reassign(broker: &Node, topic: &str, target: i32) {
    let partitions =
        vec![ReassignablePartition { replicas: Some(vec![target]), ..Default::default() }];
    let topics = vec![ReassignableTopic { name: topic.into(), partitions, ..Default::default() }];
    let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
    assert_eq!(call_at(&broker.broker, 0, &request).responses[0].partitions[0].error_code, 0);
}

/// Administers the cluster through each node, then kills broker 3 and does it again.
fn administer([first, second, third]: [Node; 3]) -> [Node; 2] {
    const CONFIG: &str = "brokers/3/config";
    const KEY: &str = "log.retention.ms";
    create(&second, "split", "2,3,2,3");
    for (session, value) in
        [&first, &second, &third].map(log_in).iter().zip(["1000000", "1000001", "1000002"])
    {
        session.ok(&format!("POST {CONFIG}"), &json!({"set": {KEY: value}}));
        until("broker 3 has the value", || session.setting(CONFIG, KEY)["value"] == value);
        assert_eq!(session.setting(CONFIG, KEY)["source"], "broker");
        session.ok("POST topics", &json!({"name": "short-lived", "replication_factor": 2}));
        session.ok("DELETE topics/short-lived", &json!({"confirm": "short-lived"}));
        ["0", "1"].iter().for_each(|partition| produce(&second, "split", partition));
        session.ok("POST topics/split/messages", &json!({"value": "v", "partition": 1}));
        session.ok("POST topics/split/purge", &json!({"confirm": "split"}));
        assert_eq!(session.get("topics/split/messages")["records"], json!([]));
        assert_eq!(session.get("quorum")["leader"], 1);
    }
    let session = log_in(&first);
    create(&second, "moving", "2");
    produce(&second, "moving", "0");
    produce(&second, "split", "2");
    drop(third);
    until("broker 3 is fenced", || {
        session.call(&format!("GET {CONFIG}"), &Value::Null).1["is_down"] == true
    });
    assert_eq!(session.setting(CONFIG, KEY)["value"], "1000002");
    session.ok(&format!("POST {CONFIG}"), &json!({"reset": [KEY], "allow_loss": true}));
    assert_eq!(session.setting(CONFIG, KEY), Value::Null);
    let partial = "purged 2 of 4 partitions of topic split; not purged: 1, 3 (no leader)";
    session.fails("POST topics/split/purge", &json!({"confirm": "split"}), 503, partial);
    let purged = &session.get("topics/split")["partitions"]["rows"][2];
    assert_eq!((&purged["start"], &purged["end"]), (&json!(1), &json!(1)));

    reassign(&second, "moving", 3);
    let stuck = session.get("reassignments");
    let row = &stuck["rows"][0];
    assert_eq!((&row["unreachable"], &row["copied_bytes"]), (&json!([3]), &Value::Null), "{stuck}");
    assert!(row["total_bytes"].as_u64().unwrap() > 1000 && stuck["unknown"] == 1, "{stuck}");
    [first, second]
}

#[test]
fn a_cluster_with_a_dedicated_controller_is_administered_through_any_node() {
    let [controller, broker] = administer(start("admin-dedicated", "controller"));
    drop(controller);
    let quorum = log_in(&broker).get("quorum");
    assert_eq!(
        (&quorum["leader"], &quorum["voters"][0]["state"]),
        (&Value::Null, &json!("unknown"))
    );
    assert!(quorum["error"].as_str().unwrap().contains("no active controller"), "{quorum}");
}

#[test]
fn a_sole_voter_that_is_a_broker_administers_the_other_brokers() {
    administer(start("admin-combined", "broker,controller"));
}

#[test]
fn the_audit_log_names_the_sender_of_a_forwarded_request() {
    let [controller, second, third] = start("audit-sender", "controller");
    create(&second, "t", "3");
    produce(&second, "t", "0");
    log_in(&second).ok("POST topics/t/purge", &json!({"confirm": "t"}));
    for (node, action) in [(&controller, "CreateTopics"), (&third, "DeleteRecords")] {
        let event = || {
            let log = node.log();
            let mut events =
                log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            events.find(|event| event["action"] == action)
        };
        until("the change is audited", || event().is_some());
        let sender = json!({"principal": "User:ANONYMOUS", "address": "127.0.0.1"});
        assert_eq!(event().unwrap()["forwarded_by"], sender, "{action}");
    }
}

#[test]
fn a_group_is_administered_through_a_node_that_does_not_coordinate_it() {
    let [controller, second, _third] = start("remote-group", "controller");
    create(&second, "t", "3");
    produce(&second, "t", "0");
    second.ok(&["topic", "consume", "t", "--group", "g", "-n", "1"]);
    let session = log_in(&controller);
    session.ok("POST groups/g/offsets", &json!({"to": "earliest", "topic": "t", "apply": true}));
    assert_eq!(session.get("groups/g")["partitions"][0]["lag"], 1);
    session.ok("DELETE groups/g", &json!({"confirm": "g"}));
    session.fails("GET groups/g", &Value::Null, 404, "");
}

#[test]
fn a_console_read_counts_for_its_user_on_each_route() {
    let [first, second, third] = start_with("reader", "broker,controller", |id, _| {
        format!("ottla.admin.token.principal=User:reader{id}\n")
    });
    create(&second, "t", "2");
    produce(&second, "t", "0");
    for node in [&second, &third] {
        log_in(node).get("topics/t/messages");
    }
    let rates = log_in(&first).get("clients/rates");
    let rows = rates["rows"].as_array().unwrap().iter();
    let with_topic = rows.filter(|row| row["topics"] == json!(["t"]));
    let mut users: Vec<_> =
        with_topic.map(|row| (row["user"].as_str(), row["client_id"].as_str())).collect();
    users.sort_unstable();
    let want = ["User:ANONYMOUS", "User:reader2", "User:reader3"];
    assert_eq!(users, want.map(|user| (Some(user), Some("ottla-cli"))), "{rates}");
}

#[test]
fn only_a_super_user_borrows_the_nodes_principal() {
    let [controller, second, _third] = start_with("node-principal", "controller", |id, broker| {
        let own = match id {
            1 => String::new(),
            2 => "ottla.admin.token.principal=User:alice".to_owned(),
            // Like Kafka, this broker closes the others' connections when they send an Envelope.
            _ => format!(
                "listeners=PLAINTEXT://{broker},OTHER://127.0.0.1:0\ninter.broker.listener.name=OTHER\n\
                 listener.security.protocol.map=PLAINTEXT:PLAINTEXT,OTHER:PLAINTEXT,CONTROLLER:PLAINTEXT"
            ),
        };
        format!(
            "{AUTHORIZER}\nsuper.users=User:ANONYMOUS\nallow.everyone.if.no.acl.found=true\n{own}\n"
        )
    });
    create(&second, "t", "3");
    log_in(&controller).get("brokers/3/config");
    let (_, response) = log_in(&second).call("POST topics/t/purge", &json!({"confirm": "t"}));
    assert!(response.to_string().contains("only super users"), "{response}");
}

#[test]
fn the_history_adds_up_all_brokers_and_has_a_gap_for_a_lost_one() {
    let [controller, second, third] = start("admin-history", "controller");
    create(&second, "orders", "3:2");
    second.ok(&["group", "reset", "readers", "--topic", "orders", "--to", "earliest", "--execute"]);
    produce(&second, "orders", "0");
    let session = log_in(&controller);
    let points = || session.get("history")["points"].as_array().unwrap().clone();
    let deadline = Instant::now() + Duration::from_secs(90);
    // Only broker 3 receives records, and the group never reads them.
    let is_busy =
        |point: &Value| point["bytes_in"].as_f64() > Some(0.0) && point["lag"].as_i64() > Some(0);
    let busy = loop {
        if let Some(point) = points().into_iter().find(is_busy) {
            break point;
        }
        assert!(Instant::now() < deadline, "{:?}", points().last());
        produce(&second, "orders", "0");
        std::thread::sleep(Duration::from_millis(500));
    };
    let unknown = json!({"time": points()[1]["time"], "records_in": null, "bytes_in": null, "bytes_out": null, "lag": null});
    assert_eq!(points().len(), 360);
    assert!(points().contains(&unknown), "the time before the start has no values");

    let peers = |query: &str| {
        let clients = session.get(&format!("clients?{query}"));
        clients["rows"].as_array().unwrap().iter().any(|row| row["peer"] == 2 && row["node"] == 3)
    };
    assert!(peers("") && !peers("peers=false"), "broker 2 fetches from broker 3");

    drop(third);
    let after = points().into_iter().find(|point| point["time"] == busy["time"]).unwrap();
    assert_eq!((&after["bytes_in"], &after["lag"]), (&Value::Null, &busy["lag"]));
    assert_eq!(after["at_least"]["bytes_in"], 0.0);
}

#[test]
fn a_password_change_names_a_plain_user_of_another_broker() {
    let [_controller, second, third] = start_with(
        "plain-user",
        "controller",
        |id, broker| match id {
            3 => format!(
                "listeners=PLAINTEXT://{broker},OLD://127.0.0.1:0\nsasl.enabled.mechanisms=PLAIN\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,OLD:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT\n\
             listener.name.old.plain.sasl.jaas.config=PlainLoginModule required user_alice=old;\n"
            ),
            _ => String::new(),
        },
    );
    create(&second, "t", "2:3");
    produce(&second, "t", "0");
    let place = "PLAIN password of user alice stays valid on listener OLD of node 3";
    let response = log_in(&second).ok("POST users", &json!({"name": "alice", "password": "new"}));
    assert!(response["message"].as_str().unwrap().contains(place), "{response}");
    let warnings = |line: &str| {
        let done = second.run(&line.split(' ').collect::<Vec<_>>(), "new\n");
        assert_eq!(done.code, 0, "{line}: {}", done.err);
        done.err
    };
    assert!(warnings("user add alice").contains(place));
    assert_eq!(warnings("user add bob"), "");
    let one_mechanism = warnings(&format!(
        "kafka-configs --bootstrap-server {} --alter --user alice --add-config SCRAM-SHA-256=[password=x]",
        second.broker
    ));
    assert!(one_mechanism.contains(place) && one_mechanism.contains("existing SCRAM-SHA-512"));
    drop(third);
    assert!(warnings("user remove alice").contains("PLAIN users of node 3 are unknown"));
}
