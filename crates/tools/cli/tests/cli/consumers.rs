//! The consuming commands commit only the records that they have written.

use std::fs::File;
use std::process::{Command, Stdio};

use crate::support::{OTTLA, fails, fresh, node, ok, ok_with, scratch, start};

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

fn console_consumer(arguments: &str) -> String {
    let properties = "--command-property metadata.max.age.ms=100";
    let address = &node().address;
    format!(
        "kafka-console-consumer --bootstrap-server {address} --timeout-ms 60000 {properties} {arguments}"
    )
}

#[test]
fn nothing_is_committed_without_auto_commit() {
    let (topic, group) = (topic_with("a\nb\n"), fresh("workers"));
    let peek = "--from-beginning --max-messages 1 --command-property enable.auto.commit=false";
    assert_eq!(ok(&console_consumer(&format!("--topic {topic} --group {group} {peek}"))), "a\n");
    assert_eq!(uncommitted(&topic, &group), "a\nb\n");
}

#[test]
fn a_running_consumer_follows_new_partitions_and_topics() {
    let topic = topic_with("first\n");
    let modern = format!("--group {} --command-property group.protocol=consumer", fresh("g"));
    let mut running = [String::new(), format!("--group {}", fresh("g")), modern].map(|group| {
        start(&console_consumer(&format!("--include {topic}(-new)? --from-beginning {group}")))
    });
    let mut all_print =
        |want: &str| running.iter_mut().for_each(|one| assert_eq!(one.line(), want));
    all_print("first");
    ok(&format!("topic alter {topic} --partitions 2"));
    ok(&format!("topic produce {topic} -p 1 second"));
    all_print("second");
    ok(&format!("topic delete {topic}"));
    ok(&format!("topic create {topic}-new"));
    ok(&format!("topic produce {topic}-new third"));
    all_print("third");
}

#[test]
fn a_member_that_is_evicted_behind_a_blocked_pipe_continues_where_it_was() {
    let (lines, group) = (jobs(3000), fresh("blocked"));
    let (topic, address) = (topic_with(&lines), &node().address);
    let mut consumer = crate::support::start(&format!(
        "kafka-console-consumer --bootstrap-server {address} --topic {topic} --group {group} \
         --from-beginning --consumer-property session.timeout.ms=6000"
    ));
    consumer.line();
    crate::support::until("the eviction", || {
        ok(&format!("group describe {group}")).contains("Empty")
    });
    ok(&format!("topic produce {topic} last"));
    for line in lines.lines().skip(1).chain(["last"]) {
        assert_eq!(consumer.line(), line);
    }
}

#[test]
fn a_client_configuration_can_disable_commits() {
    let (topic, group, file) = (topic_with("a\n"), fresh("peek"), scratch("no-commits").join("c"));
    std::fs::write(&file, "enable.auto.commit=false\n").unwrap();
    let [native, _] = consumers(&topic);
    assert_eq!(ok(&format!("{native} --group {group} -C {}", file.display())), "a\n");
    assert_eq!(uncommitted(&topic, &group), "a\n");
}

#[test]
fn a_start_in_unix_milliseconds_skips_no_later_record() {
    let [native, _] = consumers(&topic_with("a\n"));
    assert_eq!(ok(&format!("{native} --from 1700000000000")), "a\n");
}
