//! A command uses the schema registry of the selected cluster, and writes no plain value beside its schemas.

use std::path::Path;
use std::process::Command;

use crate::support::ports::free_ports;
use crate::support::{Done, OTTLA, Shared, run_command, scratch, start_with, until};

/// Runs a line with `OTTLA_REGISTRY`.
fn run(home: &Path, registry: &str, line: &str, input: &str) -> Done {
    let mut command = Command::new(OTTLA);
    command.env_clear().env("HOME", home).env("OTTLA_REGISTRY", registry).args(line.split(' '));
    run_command(command, input.as_bytes())
}

/// Starts a node with the topic `orders`, whose schema has one field. Returns the URL of its registry too.
fn start(home: &Path, field: &str) -> (Shared, String) {
    let ports = free_ports(2);
    let listener = format!("127.0.0.1:{}", ports[1]);
    let node =
        start_with(home.join(field), ports[0], &[("ottla.schema.registry.listener", &listener)]);
    let url = format!("http://{listener}");
    let schema = format!(
        r#"{{"type":"record","name":"Order","fields":[{{"name":"{field}","type":"long"}}]}}"#
    );
    let register = format!("schema register orders-value - -t avro -b {}", node.address);
    until("the registry", || run(home, &url, &register, &schema).code == 0);
    assert_eq!(
        run(home, &url, &format!("topic create orders -p 1 -b {}", node.address), "").code,
        0
    );
    (node, url)
}

#[test]
fn a_profile_never_gets_the_registry_of_another_cluster() {
    let home = scratch("two-registries");
    let (_other, foreign) = start(&home, "euros");
    let (node, own) = start(&home, "cents");
    let (address, dead) = (&node.address, free_ports(1)[0]);
    for line in [
        format!("profile create full -b {address} --set schema.registry.url={own}"),
        format!("profile create bare -b {address}"),
        format!("profile create dead -b 127.0.0.1:{dead}"),
        r#"topic produce orders --profile full --value-schema orders-value {"cents":500}"#
            .to_owned(),
    ] {
        let done = run(&home, &foreign, &line, "");
        assert_eq!(done.code, 0, "{line}: {}", done.err);
    }
    let file = home.join("own.properties");
    std::fs::write(&file, format!("bootstrap.servers={address}\nschema.registry.url={own}\n"))
        .unwrap();
    let with_file = format!("-C {} schema get orders-value", file.display());
    for (variable, line, code, want) in [
        (&foreign, with_file.as_str(), 1, "belongs to cluster"),
        (&own, with_file.as_str(), 0, "cents"),
        (&foreign, "--profile full schema get orders-value", 0, "cents"),
        (&foreign, "schema get orders-value --profile full", 0, "cents"),
        (&foreign, "--profile full topic consume orders --decode", 0, "cents"),
        (&foreign, "--profile bare topic consume orders --decode", 1, "belongs to cluster"),
        (&foreign, "--profile bare schema delete orders-value", 1, "belongs to cluster"),
        (&foreign, "--profile dead schema delete orders-value", 3, "--registry"),
        (&own, "--profile bare schema get orders-value", 0, "cents"),
        (&own, &format!("--profile full schema get orders-value --registry {foreign}"), 0, "euros"),
        (&foreign, &format!("schema get orders-value -b {address}"), 0, "euros"),
    ] {
        let done = run(&home, variable, line, "");
        let printed = done.out + &done.err;
        assert!(done.code == code && printed.contains(want), "{line}: {}: {printed}", done.code);
    }
}

#[test]
fn a_plain_value_for_a_topic_with_a_schema_needs_an_option() {
    let home = scratch("plain-values");
    let (node, url) = start(&home, "cents");
    let topic =
        |line: &str, input| run(&home, &url, &format!("topic {line} -b {}", node.address), input);
    for (line, input) in [
        ("produce orders poison", ""),
        ("produce orders", "poison\n"),
        (r#"produce orders -i json {"key":"a"} {"value":"poison"}"#, ""),
    ] {
        let done = topic(line, input);
        assert!(done.code == 1 && done.err.contains("--plain"), "{line}: {}", done.err);
    }
    assert_eq!(topic("consume orders", "").out, "");
    for (line, input) in [
        ("produce orders --plain poison", ""),
        ("produce orders -k a --tombstone", ""),
        ("produce orders", "\0\0\0\0\x01\x02\n\x010123456789abcdef\x02\n"),
    ] {
        let done = topic(line, input);
        assert_eq!((done.code, done.err.as_str()), (0, ""), "{line}");
    }
}

#[test]
fn a_variable_overrides_the_servers_of_a_named_file_only_within_one_cluster() {
    let home = scratch("two-selections");
    let ports = free_ports(3);
    let [own, foreign] = [0, 1].map(|at| start_with(home.join(at.to_string()), ports[at], &[]));
    let file = home.join("client.properties");
    let alias = own.address.replace("127.0.0.1", "localhost");
    for (servers, code) in
        [(&foreign.address, 2), (&alias, 0), (&format!("127.0.0.1:{}", ports[2]), 0)]
    {
        std::fs::write(&file, format!("bootstrap.servers={servers}\n")).unwrap();
        let mut command = Command::new(OTTLA);
        command.env_clear().env("OTTLA_BROKERS", &own.address).arg("-C").arg(&file);
        command.args(["topic", "list"]);
        let done = run_command(command, b"");
        assert_eq!(done.code, code, "{servers}: {}", done.err);
    }
}
