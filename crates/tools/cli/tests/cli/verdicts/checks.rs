//! A check passes only with evidence.

use std::process::{Command, Stdio};

use crate::support::nodes::Nodes;
use crate::support::ports::free_ports;
use crate::support::{AUTHORIZER, OTTLA, fails, fresh, ok, ottla, scratch, start_with, until};

/// A message of format 0 or 1 without a key.
fn legacy_message(offset: i64, magic: u8) -> Vec<u8> {
    let timestamp = vec![0; usize::from(magic) * 8];
    let body = [&[magic, 0][..], &timestamp, &[255; 4], &[0, 0, 0, 5], b"value"].concat();
    let mut crc = flate2::Crc::new();
    crc.update(&body);
    let size = u32::try_from(body.len() + 4).unwrap();
    [&offset.to_be_bytes()[..], &size.to_be_bytes(), &crc.sum().to_be_bytes(), &body].concat()
}

#[test]
fn log_dump_checks_the_crc_of_old_formats_and_applies_from() {
    let segment = scratch("old-formats").join("00000000000000000000.log");
    let path = segment.to_str().unwrap();
    for magic in [0, 1] {
        let mut data: Vec<_> = (0..3).flat_map(|offset| legacy_message(offset, magic)).collect();
        std::fs::write(&segment, &data).unwrap();
        let done = ottla(&["log", "dump", path, "--from", "2", "-o", "json"]);
        assert_eq!((done.code, done.out.lines().count()), (0, 1), "format {magic}: {}", done.err);
        *data.last_mut().unwrap() ^= 1;
        std::fs::write(&segment, &data).unwrap();
        assert_eq!(ottla(&["log", "dump", path]).code, 1, "format {magic}");
    }
}

#[test]
fn a_closed_output_hides_no_failure_of_kafkas_offline_tools() {
    let home = scratch("closed-tools");
    std::fs::write(home.join("server.properties"), "log.dirs=absent\n").unwrap();
    for line in [
        "kafka-storage info -c server.properties",
        "kafka-dump-log --files 0.index --index-sanity-check",
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut command = Command::new(OTTLA);
        command.current_dir(&home).args(line.split(' ')).stdout(writer).stderr(Stdio::null());
        assert_eq!(command.status().unwrap().code(), Some(1), "{line}");
    }
}

#[test]
fn a_maximum_lag_fails_for_a_named_group_without_offsets() {
    let name = fresh("unchecked");
    ok(&format!("topic create {name}"));
    ok(&format!("group reset {name} --topic {name} --to earliest --execute"));
    ok(&format!("group lag {name} --max 0"));
    ok(&format!("topic delete {name}"));
    until("the offsets are deleted", || !ok(&format!("group lag {name}")).contains("PARTITION"));
    let (code, error) = fails(&format!("group lag {name} --max 0"));
    assert!(code == 1 && error.contains("checks nothing"), "{error}");
}

#[test]
fn a_node_is_not_removed_while_acls_may_hide_its_replicas() {
    let node = start_with(scratch("hidden-topics"), free_ports(1)[0], &AUTHORIZER);
    let run = |line: &str| {
        let line = format!("{line} --bootstrap-server {}", node.address);
        ottla(&line.split(' ').collect::<Vec<_>>())
    };
    // Node 7 does not exist, which the command finds out after its checks.
    assert_eq!(run("cluster remove 7").code, 4);
    for (resource, want) in [
        ("--topic secret", "topic secret"),
        ("--topic pay --resource-pattern-type prefixed", "the topics with the prefix pay"),
        ("--topic *", "all topics"),
    ] {
        assert_eq!(
            run(&format!(
                "kafka-acls --add --allow-principal User:bob --operation Read {resource}"
            ))
            .code,
            0
        );
        until(want, || run("cluster remove 7").err.contains(&format!("lacks Describe on {want};")));
    }
    assert_eq!(run("cluster remove 7 --allow-loss").code, 4);
    assert_eq!(
        run("kafka-acls --add --allow-principal User:ANONYMOUS --operation Describe --topic *")
            .code,
        0
    );
    until("all topics are visible", || run("cluster remove 7").code == 4);
}

#[test]
fn a_wait_for_health_lasts_until_a_rebuilt_controller_votes() {
    let mut nodes = Nodes::trio("rejoin", "controller.quorum.auto.join.enable=true\n");
    nodes.ok("cluster health --wait=2m");
    let field = |nodes: &Nodes, name: &str| {
        let identity = std::fs::read_to_string(nodes.path("3/a/meta.properties")).unwrap();
        identity.lines().find_map(|line| line.strip_prefix(name)).unwrap().to_owned()
    };
    let cluster = field(&nodes, "cluster.id=");
    nodes.kill(3);
    std::fs::remove_dir_all(nodes.path("3")).unwrap();
    nodes.ok(&format!(
        "storage format -N --cluster-id={cluster} --config {}",
        nodes.config(3).display()
    ));
    nodes.run(3);
    nodes.ok("cluster health --wait=2m");
    let status = nodes.ok("kafka-metadata-quorum describe --status");
    let voters = status.lines().find(|line| line.starts_with("CurrentVoters")).unwrap();
    assert!(voters.contains(&field(&nodes, "directory.id=")), "{status}");
}
