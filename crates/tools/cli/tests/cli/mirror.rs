//! Promotions, and the commands that the mirror advises.

use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::support::ports::free_ports;
use crate::support::process::Process;
use crate::support::{
    AUTHORIZER, OTTLA, Shared, fails, json, ok, ottla, run_command, scratch, start_with, until,
};

fn start(dir: &Path, settings: &[(&str, &str)]) -> Shared {
    start_with(dir.to_owned(), free_ports(1)[0], settings)
}

/// Mirrors all topics. Words are separated by spaces.
fn mirror(options: &str) -> Process {
    let mut command = Command::new(OTTLA);
    command.args(["mirror", "run", "--all"]).args(options.split(' '));
    Process::spawn(command.stdin(Stdio::null()).stderr(Stdio::null()))
}

/// The status of the first partition; null before the mirror has created it.
fn status(options: &str) -> Value {
    let line = format!("mirror status -o json {options}");
    let status = ottla(&line.split(' ').collect::<Vec<_>>()).out;
    serde_json::from_str::<Value>(&status).unwrap_or_default()["partitions"][0].clone()
}

fn register(registry: &str, kind: &str) -> Value {
    let mut command = Command::new(OTTLA);
    command.args([
        "schema",
        "register",
        kind,
        "-",
        "-t",
        "avro",
        "-o",
        "json",
        "--registry",
        registry,
    ]);
    let response = run_command(command, format!("\"{kind}\"").as_bytes()).out;
    serde_json::from_str::<Value>(&response).unwrap_or_default()["id"].clone()
}

#[test]
fn a_forced_promotion_skips_the_schema_ids_that_were_not_mirrored() {
    let work = scratch("mirrored-registry");
    let start = |name: &str| {
        let registry = format!("127.0.0.1:{}", free_ports(1)[0]);
        (start(&work.join(name), &[("ottla.schema.registry.listener", &registry)]), registry)
    };
    let (source, original) = start("source");
    until("the registry", || register(&original, "int") == 1);
    let (destination, registry) = start("destination");
    until("the registry", || ottla(&["schema", "list", "--registry", &registry]).code == 0);
    let at = format!("-b {}", destination.address);
    let running = mirror(&format!("--from {} {at}", source.address));
    until("the copy", || ottla(&["schema", "get", "int", "--registry", &registry]).code == 0);
    drop(running);
    assert_eq!(register(&original, "long"), 2);
    ok(&format!("schema delete long --registry {original}"));
    for scope in ["long", ":.:long"] {
        let (_, error) = fails(&format!("schema mode {scope} --set import --registry {original}"));
        assert!(error.contains("--allow-loss"), "{scope}: {error}");
    }

    let promote = format!("mirror promote --all --force {at}");
    let report = json(&promote);
    assert_eq!(register(&registry, "string"), 1_000_002);
    assert_eq!(report["skipped_schema_id"], 1_000_001);
    assert_eq!(json(&promote)["skipped_schema_id"], 1_000_001, "a repetition skips no more");
    assert_eq!(register(&registry, "bytes"), 1_000_003);
}

#[test]
fn a_verification_fails_if_the_source_hides_a_topic() {
    let work = scratch("hidden-from-verification");
    let (source, destination) = (start(&work.join("a"), &AUTHORIZER), start(&work.join("b"), &[]));
    let clusters = format!("--from {} -b {}", source.address, destination.address);
    ok(&format!("topic create shown hidden -p 1 -b {}", source.address));
    ok(&format!("acl add somebody read topic hidden -b {}", source.address));
    until("the ACL", || !ok(&format!("topic list -b {}", source.address)).contains("hidden"));
    let _mirror = mirror(&clusters);
    until("the copy", || status(&clusters)["state"] == "mirroring");
    ok(&format!("mirror verify shown {clusters}"));
    assert!(fails(&format!("mirror verify --all {clusters}")).1.contains("may lack a copy"));
}

#[test]
fn the_dry_run_of_a_promotion_leaves_the_mirror_running() {
    let work = scratch("promotion-dry-run");
    let (source, destination) = (start(&work.join("a"), &[]), start(&work.join("b"), &AUTHORIZER));
    let (from, at) = (&source.address, format!("-b {}", destination.address));
    ok(&format!("topic create orders -p 1 -b {from}"));
    let _mirror = mirror(&format!("--from {from} {at}"));
    let modes = ["--force".to_owned(), format!("--from {from} --quiet-ms 1")];
    for (mode, end) in modes.iter().zip(1..) {
        ok(&format!("topic produce orders one -b {from}"));
        until("the copy", || status(&at)["position"] == end && status(&at)["state"] == "mirroring");
        let plan = ok(&format!("mirror promote orders --dry-run {mode} {at}"));
        assert!(plan.contains("would be promoted"), "{mode}: {plan}");
        assert_eq!(status(&at)["state"], "mirroring", "{mode}");
    }
    ok(&format!("acl add ANONYMOUS read,write,describe-configs topic orders {at}"));
    let alter = [
        "topic",
        "alter",
        "orders",
        "-c",
        "segment.ms=1h",
        "--dry-run",
        "-b",
        &destination.address,
    ];
    until("the ACL", || ottla(&alter).code == 1);
    for mode in &modes {
        let (_, why) = fails(&format!("mirror promote orders --dry-run {mode} {at}"));
        assert!(why.contains("TOPIC_AUTHORIZATION_FAILED"), "{mode}: {why}");
    }
}

#[test]
fn the_advice_for_a_stopped_topic_selects_the_destination_and_keeps_the_name() {
    let work = scratch("mirror-advice");
    let (source, destination) = (start(&work.join("a"), &[]), start(&work.join("b"), &[]));
    let (from, at) = (&source.address, format!("-b {}", destination.address));
    ok(&format!("topic create -p 1 -b {from} -- -x"));
    let running = mirror(&format!("--from {from} {at}"));
    until("the copy", || status(&at)["state"] == "mirroring");
    drop(running);
    ok(&format!("topic delete -b {from} -- -x"));
    let both = format!("--from {from} {at}");
    until("the stop", || status(&both)["state"] == "stopped");

    let message = status(&both)["message"].as_str().unwrap().to_owned();
    let commands: Vec<_> = message.split('`').filter_map(|it| it.strip_prefix("ottla ")).collect();
    assert_eq!(commands.len(), 3, "{message}");
    // The environment selects another cluster.
    for command in commands {
        ok(command);
    }
    assert_eq!(fails(&format!("topic describe {at} -- -x")).0, 4);
}

#[test]
fn a_stored_error_names_no_file_of_the_mirror() {
    let work = scratch("mirror-stored-advice");
    let (source, destination) = (start(&work.join("a"), &AUTHORIZER), start(&work.join("b"), &[]));
    let (from, at) = (&source.address, format!("-b {}", destination.address));
    ok(&format!("topic create orders -p 1 -b {from}"));
    ok(&format!("acl add ANONYMOUS describe,describe-configs topic orders -b {from}"));
    let file = work.join("private.properties");
    std::fs::write(&file, "").unwrap();
    let _mirror = mirror(&format!("--from {from} {at} -C {}", file.display()));
    let message = || status(&at)["message"].as_str().unwrap_or_default().to_owned();
    until("the error", || message().contains("acl why"));
    assert!(!message().contains("private.properties"), "{}", message());
}

#[test]
fn a_suspended_retention_keeps_the_default_of_the_source() {
    let work = scratch("mirrored-suspension");
    let source = start(&work.join("a"), &[("log.retention.ms", "5000000000")]);
    let destination = start(&work.join("b"), &[]);
    let (from, at) = (&source.address, format!("-b {}", destination.address));
    ok(&format!("topic create orders -p 1 -c retention.ms=8999999999999999 -b {from}"));
    let _mirror = mirror(&format!("--from {from} {at}"));
    until("the copy", || status(&at)["state"] == "mirroring");
    ok(&format!("mirror promote orders --force {at}"));
    ok(&format!("topic alter orders --resume-retention {at}"));
    let settings = &json(&format!("topic describe orders {at}"))[0]["settings"];
    assert_eq!(settings["retention.ms"], json!("5000000000"));
}
