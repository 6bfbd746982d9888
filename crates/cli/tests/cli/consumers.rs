//! The consuming commands commit only the records that they have written.

use std::fs::File;
use std::process::{Command, Stdio};

use crate::support::{fails, fresh, node, ok, ok_with, scratch};

const OTTLA: &str = env!("CARGO_BIN_EXE_ottla");

/// Creates a topic with one record per line.
fn topic_with(lines: &str) -> String {
    let topic = fresh("jobs");
    ok(&format!("topic create {topic} -p 1"));
    ok_with(&format!("topic produce {topic}"), lines.as_bytes());
    topic
}

fn jobs(count: usize) -> String {
    (0..count).map(|number| format!("job {number:0100}\n")).collect()
}

/// The commands that print a topic's values.
fn consumers(topic: &str) -> [String; 2] {
    let address = &node().address;
    [
        format!("topic consume {topic} -b {address} --format %v\\n"),
        format!(
            "kafka-console-consumer --bootstrap-server {address} --topic {topic} --from-beginning --timeout-ms 5000"
        ),
    ]
}

fn uncommitted(topic: &str, group: &str) -> String {
    ok(&format!("topic consume {topic} --group {group} --format %v\\n"))
}

fn assert_commits_nothing(output: fn() -> Stdio, exit_code: i32) {
    // The output buffer holds all of the first topic, and part of the second.
    for lines in [jobs(5), jobs(2000)] {
        let topic = topic_with(&lines);
        for line in consumers(&topic) {
            let (group, mut command) = (fresh("export"), Command::new(OTTLA));
            command.args(line.split(' ')).args(["--group", &group]).stdout(output());
            let status = command.output().unwrap().status;
            assert_eq!(uncommitted(&topic, &group).len(), lines.len(), "{line}");
            assert_eq!(status.code(), Some(exit_code), "{line}");
        }
    }
}

#[test]
fn a_closed_pipe_commits_nothing() {
    assert_commits_nothing(|| std::io::pipe().unwrap().1.into(), 0);
}

#[test]
fn a_read_only_output_commits_nothing() {
    assert_commits_nothing(|| File::open("/dev/null").unwrap().into(), 1);
}

#[test]
fn a_partial_write_skips_no_record() {
    let (lines, path) = (jobs(30_000), scratch("partial-write").join("output"));
    let topic = topic_with(&lines);
    for line in consumers(&topic) {
        let (group, mut command) = (fresh("export"), Command::new("sh"));
        command.args(["-c", r#"trap '' XFSZ; ulimit -f 2500; exec "$0" "$@""#, OTTLA]);
        command.args(line.split(' ')).args(["--group", &group]);
        let status = command.stdout(File::create(&path).unwrap()).output().unwrap().status;
        assert_eq!(status.code(), Some(1), "{line}");
        let written = std::fs::read(&path).unwrap().len();
        let committed = lines.len() - uncommitted(&topic, &group).len();
        assert!((1..=written).contains(&committed), "{line}: {committed} of {written} bytes");
    }
}

#[test]
fn a_count_or_a_formatting_error_commits_exactly_the_printed_records() {
    let (topic, group) = (topic_with("aa\nbb\ncc\nlong\ndd\n"), fresh("export"));
    let [native, tool] = consumers(&topic).map(|line| format!("{line} --group {group}"));
    assert_eq!(ok(&format!("{native} -n 0")), "");
    assert_eq!(ok(&format!("{native} -n 1")), "aa\n");
    assert_eq!(ok(&format!("{tool} --max-messages 1")), "bb\n");
    fails(&format!("{tool} --value-deserializer ShortDeserializer"));
    assert_eq!(uncommitted(&topic, &group), "long\ndd\n");
}
