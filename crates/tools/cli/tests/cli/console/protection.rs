//! A node is closed by default, and a setting that asks for protection takes effect or is rejected.

use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use super::{AUTHORIZER, Node, RECORDS, SASL, status};
use crate::support::nodes::{IDS, Nodes};
use crate::support::ports::free_ports;
use crate::support::process::NodeProcess;
use crate::support::{OTTLA, http, run_command, scratch, until};

const TYPO: &str = "ssl.client.authentication=required";

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o777
}

/// Starts a node without a file, whose data is in `home`.
fn start(home: &Path, options: &[&str]) -> NodeProcess {
    let mut command = Command::new(OTTLA);
    command
        .args(["start", "--set", "ottla.admin.listener=", "--data-dir"])
        .arg(home.join("data"))
        .args(options);
    NodeProcess::spawn(&mut command, home.join("log"))
}

#[test]
fn a_port_is_open_on_both_loopback_addresses_and_the_data_is_closed() {
    let (home, port) = (scratch("closed"), free_ports(1)[0]);
    let mut node = start(&home, &["--port", &port.to_string()]);
    assert_eq!(node.outcome(), None);
    assert_eq!(node.logged("listens on PLAINTEXT ", ','), format!("127.0.0.1:{port}"));
    assert!(node.log().contains(&format!("add --set listeners=PLAINTEXT://:{port}")));
    if TcpListener::bind("[::1]:0").is_ok() {
        TcpStream::connect(("::1", port)).unwrap();
    }
    for dir in ["data", "data/__cluster_metadata-0"] {
        assert_eq!(mode(&home.join(dir)) & 0o007, 0, "{dir}");
    }
}

#[test]
fn an_unsafe_setting_prevents_only_a_new_cluster() {
    let home = scratch("unsafe-setting");
    for (options, exit_code) in
        [(&["--set", TYPO][..], Some(1)), (&[], None), (&["--set", TYPO], None)]
    {
        let mut node = start(&home, &[&["--port", "0"], options].concat());
        assert_eq!(node.outcome(), exit_code, "{options:?}");
        assert_eq!(node.log().contains("write ssl.client.auth,"), !options.is_empty());
    }
}

#[test]
fn an_unsafe_setting_stops_no_node_of_a_cluster_but_fails_the_doctor() {
    let mut nodes = Nodes::trio("unsafe-cluster", "");
    for id in IDS {
        let text = std::fs::read_to_string(nodes.config(id)).unwrap();
        std::fs::write(nodes.config(id), format!("{text}{TYPO}\nmin.insync.replicas=3\n")).unwrap();
        nodes.kill(id);
    }
    IDS.into_iter().for_each(|id| nodes.run(id));
    IDS.into_iter().for_each(|id| nodes.await_ready(id));
    until("health reports both settings", || {
        let report = nodes.ok("cluster health --wait=2m");
        report.contains("write ssl.client.auth,")
            && report.contains("default min.insync.replicas=3")
    });
    assert!(nodes.exits(1, "doctor --admin=").contains("[unsafe-setting]"));
    let local = nodes.exits(1, &format!("doctor --local --config {}", nodes.config(1).display()));
    assert!(
        local.contains("would start in an existing cluster")
            && local.contains("min.insync.replicas=3"),
        "{local}"
    );
}

#[test]
fn a_protected_node_keeps_its_token_out_of_the_log() {
    let node = Node::start("token-file", &[AUTHORIZER]);
    let token = node.token();
    assert!(!node.log().contains(token["token"].as_str().unwrap()));
    assert_eq!(mode(&node.home.join("data/ottla-console-token")), 0o600);
    assert_eq!(status(&node.get(RECORDS, &node.log_in(&token))), 200);
}

#[test]
fn a_foreign_host_name_gets_neither_metrics_nor_schemas() {
    let registry = format!("127.0.0.1:{}", free_ports(1)[0]);
    let node =
        Node::start("foreign-host", &[&format!("ottla.schema.registry.listener={registry}")]);
    for (address, path) in [(&node.admin, "/metrics"), (&registry, "/schemas/types")] {
        let get = |host: &str| {
            status(&http(
                address,
                &format!("GET {path} HTTP/1.1"),
                &format!("Host: {host}\r\n"),
                "",
            ))
        };
        assert_eq!([get("localhost:1"), get("rebound.example")], [200, 403], "{path}");
    }
}

#[test]
fn a_broker_key_without_effect_is_rejected() {
    let node = Node::start("dynamic-keys", &[]);
    let session = node.log_in(&node.token());
    for (key, problem) in [
        ("ottla.topic.partition.max", "Did you mean ottla.topic.partitions.max?"),
        ("allow.everyone.if.no.acl.found", "cannot be changed dynamically"),
        ("listener.name.plain.max.connections", "does not select one of the listeners"),
    ] {
        let done = node.run(&["config", "set", "broker", "default", &format!("{key}=1")], "");
        assert!(done.code == 1 && done.err.contains(problem), "{}", done.err);
        let response = node.post(
            "/api/v1/brokers/default/config",
            &session,
            &serde_json::json!({"set": {key: "1"}}),
        );
        assert!(status(&response) == 400 && response.contains(problem), "{response}");
    }
    node.ok(&[
        "config",
        "set",
        "broker",
        "1",
        "listener.name.plaintext.max.connections=9",
        "leader.replication.throttled.rate=1",
    ]);
}

#[test]
fn a_deny_acl_that_may_never_match_needs_consent() {
    let node = Node::start("deny-acl", &[AUTHORIZER]);
    let add = |more: &[&str]| {
        node.run(&[&["acl", "add", "app-*", "read", "topic", "orders"], more].concat(), "").code
    };
    assert_eq!([add(&["--deny"]), add(&["--deny", "--literal"]), add(&[])], [2, 0, 0]);
}

#[test]
fn the_removal_of_the_nodes_user_needs_consent() {
    let between_nodes = [
        "inter.broker.listener.name=CLIENT",
        "sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512",
        "listener.name.client.scram-sha-512.sasl.jaas.config=ScramLoginModule required username=\"node\" password=\"pw\";",
    ];
    let node = Node::start("node-user", &[&SASL[..], &between_nodes].concat());
    node.set_password("node", "pw");
    let refused = node.run(&["user", "remove", "node"], "");
    assert!(refused.code == 1 && refused.err.contains("--allow-node-user"), "{}", refused.err);
    assert!(node.ok(&["user", "list"]).contains("node"));
    node.ok(&["user", "remove", "node", "--allow-node-user"]);
}

#[test]
fn a_tls_password_goes_only_to_a_named_loopback_address() {
    let node = Node::start("tls-password", &SASL);
    node.set_password("alice", "pw");
    let file = node.home.join("client.properties");
    let settings =
        "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.username=alice\nsasl.password=pw\n";
    std::fs::write(&file, settings).unwrap();
    let top = |more: &[&str]| {
        let mut command = Command::new(OTTLA);
        command.args(["top", "--once", "--interval=0", "-C"]).arg(&file).args(more);
        command.env("KAFKA_OTTLA_ADMIN_LISTENER", &node.admin);
        run_command(command, b"")
    };
    let unnamed = top(&[]);
    assert!(
        unnamed.code != 0 && unnamed.err.contains(&format!("--admin {}`", node.admin)),
        "{}",
        unnamed.err
    );
    assert_eq!(top(&["--admin", &node.admin]).code, 0);
}
