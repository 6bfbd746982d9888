//! A dry run prints its plan, changes nothing, and fails where the real run fails before its first change.

use std::process::Command;

use crate::support::nodes::Nodes;
use crate::support::ports::free_ports;
use crate::support::{Done, OTTLA, fails, fresh, ok, run_command, scratch, start_with, until};

#[track_caller]
fn assert_has(text: &str, want: &str) {
    assert!(text.contains(want), "no {want:?} in:\n{text}");
}

/// Runs `ottla schema`, with an Avro schema of this type on standard input.
fn schema(registry: &str, line: &str, kind: &str) -> Done {
    let mut command = Command::new(OTTLA);
    command.args(["schema", "--registry", registry]).args(line.split(' '));
    run_command(command, format!("\"{kind}\"").as_bytes())
}

#[test]
fn the_dry_run_of_a_schema_change_agrees_with_the_real_run() {
    let ports = free_ports(2);
    let registry = format!("127.0.0.1:{}", ports[1]);
    let settings = [("ottla.schema.registry.listener", &*registry)];
    let node = start_with(scratch("schema-dry-runs"), ports[0], &settings);
    until("the registry", || schema(&registry, "list", "").code == 0);
    let log = || crate::support::ottla(&["topic", "consume", "_schemas", "-b", &node.address]).out;
    for (line, kind, code, want) in [
        ("register a - -t avro", "int", 0, "would be version 1 of a, with id 1."),
        ("register a - -t avro", "int", 0, "is already version 1 of a"),
        ("register a - -t avro", "string", 1, "incompatible"),
        ("config a --compatibility none", "", 0, "Would set the config of subject 'a': compat"),
        ("config a --compatibility never", "", 1, "Invalid compatibilityLevel"),
        ("config a --reset", "", 0, "Would reset the config"),
        ("mode --set readonly", "", 0, "Would set the mode of the default context: READONLY."),
        ("delete a", "", 1, "read-only mode"),
        ("mode --reset", "", 0, "Would reset the mode"),
        ("delete a --permanent", "", 4, "was not deleted first"),
        ("delete a 1", "", 0, "Would soft-delete version(s) 1 of a."),
        ("mode --set import --allow-loss", "", 0, "permanently deletes 1 version(s)"),
    ] {
        let before = log();
        let shown = schema(&registry, &format!("{line} --dry-run"), kind);
        assert_eq!((shown.code, log()), (code, before), "{line}: {}", shown.err);
        assert_has(&(shown.out + &shown.err), want);
        let done = schema(&registry, line, kind);
        assert_eq!((done.code, done.err), (code, shown.err), "{line}");
    }
}

#[test]
fn the_dry_run_of_a_schema_change_fails_on_a_read_only_registry() {
    let ports = free_ports(2);
    let registry = format!("127.0.0.1:{}", ports[1]);
    let settings = [
        ("ottla.schema.registry.listener", &*registry),
        ("ottla.schema.registry.read.only", "true"),
    ];
    let _node = start_with(scratch("read-only-dry-run"), ports[0], &settings);
    until("the registry", || schema(&registry, "list", "").code == 0);
    assert_has(&schema(&registry, "register a - -t avro --dry-run", "int").err, "is read-only");
}

#[test]
fn the_dry_run_of_a_restore_creates_nothing() {
    let (topic, copy, work) =
        (fresh("planned"), fresh("planned-copy"), scratch("planned-restores"));
    let path = |name: &str| work.join(name).display().to_string();
    ok(&format!("topic create {topic} -p 2 -c retention.ms=1h"));
    ok(&format!("topic produce {topic} one"));
    ok(&format!("topic backup {topic} --to {}", path("topics")));
    let restore = format!("topic restore --dry-run --from {}", path("topics"));
    assert_has(&fails(&restore).1, "already exists");
    let plan = ok(&format!("{restore} --as {copy}"));
    assert_has(&plan, &format!("Would create topic {copy} with 2 partition(s), and suspend"));
    assert_eq!(fails(&format!("topic describe {copy}")).0, 4);

    let source = start_with(work.join("source"), free_ports(1)[0], &[]);
    ok(&format!("storage backup --to {} --data-dir {}", path("node"), source.dir.display()));
    let restore = format!("storage restore --dry-run --from {} --data-dir", path("node"));
    assert_has(&fails(&format!("{restore} {}", path("source"))).1, "not empty");
    assert_has(&ok(&format!("{restore} {}", path("new"))), "Would restore node 1");
    assert!(!work.join("new").exists());
}

#[test]
fn the_dry_run_of_a_format_agrees_with_the_real_run() {
    let work = scratch("format-dry-runs");
    let format = |options: &str| {
        let mut command = Command::new(OTTLA);
        command.args(["storage", "format"]).args(options.split(' ')).current_dir(&work);
        run_command(command, b"")
    };
    let directories = || std::fs::read_dir(&work).unwrap().count();
    for (options, code, want) in [
        ("-s --data-dir a -f kraft.version=0", 1, "requires a static quorum"),
        ("-s --data-dir a -t o,ne", 1, "o,ne"),
        ("-s --data-dir a -t one", 0, "a for cluster one."),
        ("-s --set log.dirs=a,b", 1, "is already formatted"),
        ("-s --set log.dirs=a,b -g -t two", 1, "two"),
        ("-s --set log.dirs=a,b -g", 0, "b for cluster one.\nWould skip"),
        ("-s --data-dir c", 0, "c for a new cluster."),
    ] {
        let before = directories();
        let shown = format(&format!("{options} --dry-run"));
        assert_eq!((shown.code, directories()), (code, before), "{options}: {}", shown.err);
        assert_has(&(shown.out + &shown.err), want);
        let done = format(options);
        assert_eq!((done.code, done.err), (code, shown.err), "{options}");
        assert_eq!(directories(), before + usize::from(code == 0), "{options}");
    }
}

#[test]
fn the_dry_run_of_provisioning_runs_no_command() {
    let topic = fresh("provisioned");
    ok(&format!(r#"container provision --dry-run ["topic","create","{topic}"]"#));
    assert_eq!(fails(&format!("topic describe {topic}")).0, 4);
}

#[test]
fn a_dry_run_leaves_a_node_cordoned_running_and_registered() {
    let mut nodes = Nodes::start("node-dry-runs", &[("broker,controller", ""), ("broker", "")], "");
    nodes.ok("cluster drain 2 --execute");
    let is_cordoned =
        |nodes: &Nodes| nodes.ok("config list broker 2").contains("cordoned.log.dirs");
    until("the cordon", || is_cordoned(&nodes));
    assert_has(&nodes.ok("cluster uncordon 2 --dry-run"), "Would uncordon broker 2");
    assert_has(
        &nodes.ok("migrate node 2 --stop false --start false --dry-run"),
        "Would run `false`",
    );
    assert!(is_cordoned(&nodes));
    nodes.exits(4, "cluster uncordon 7 --dry-run");
    nodes.exits(4, "cluster remove 7 --dry-run");
    assert_has(&nodes.exits(1, "cluster remove 2 --dry-run"), "still running");
    nodes.process(2).stop();
    until("the broker is fenced", || nodes.ask("cluster remove 2 --dry-run").code == 0);
    nodes.ok("cluster remove 2");
}
