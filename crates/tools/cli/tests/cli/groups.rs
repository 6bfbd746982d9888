//! Groups in a cluster that loses a node, and the commands that rpk users expect.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

use crate::support::nodes::{IDS, Nodes};
use crate::support::{call, fails, fresh, node, ok, ottla, until};
use ottla_protocol::messages::ConsumerGroupHeartbeatRequest;
use serde_json::{Value, json};

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

#[test]
fn lag_behind_a_dead_node_is_named_and_fails_the_command() {
    let settings = "offsets.topic.replication.factor=1\noffsets.topic.num.partitions=3\n";
    let mut nodes = Nodes::trio("unknown-lag", settings);
    nodes.ok("cluster health --wait=2m");
    nodes.ok("topic create orders -p 3 -r 1");
    for partition in 0..3 {
        nodes.ok(&format!("topic produce orders -p {partition} one two"));
    }
    // These ids hash to the three partitions of the offsets topic.
    let coordinators = ["a", "b", "c"].map(|group| {
        nodes.ok(&format!("group reset {group} --to earliest -t orders --execute"));
        parse(&nodes.ok(&format!("group describe {group} -o json")))[0]["coordinator"].clone()
    });
    assert_eq!(parse(&nodes.ok("group lag a -o json"))[0]["lag"], 6);
    assert_eq!(parse(&nodes.ok("group describe a -o json"))[0]["lag"], 6);
    nodes.kill(coordinators[2].as_u64().unwrap() as usize);
    until("the offline partitions", || nodes.ask("group list").err.contains("are offline"));

    let topic = nodes.ask("topic describe orders -o json --timeout-ms 2000");
    let partitions = parse(&topic.out)[0]["partitions"].as_array().unwrap().clone();
    let known = partitions.iter().filter(|partition| partition["end_offset"] == 2);
    assert_eq!((topic.code, partitions.len(), known.count()), (1, 3, 2), "{}", topic.err);

    let listed = nodes.ask("group list -o json");
    assert_eq!((listed.code, parse(&listed.out).as_array().unwrap().len()), (1, 2));
    let first = &parse(&listed.out)[0];
    assert_eq!((&first["members"], &first["lag"]), (&json!(0), &json!(null)));
    let started = std::time::Instant::now();
    assert_eq!(parse(&nodes.ok("topic list -o json"))[0]["records"], json!(null));
    nodes.ok("topic alter orders -c retention.ms=9000000");
    // The dead broker could supply a lower retention.
    nodes.ok("config unset topic orders retention.ms --allow-loss");
    nodes.ok("topic delete orders --dry-run");
    assert!(started.elapsed().as_secs() < 30, "a command waited for a leader");
    let all = nodes.ask("group lag --max 100 -o json");
    let first = &parse(&all.out)[0];
    assert_eq!((all.code, &first["lag"], &first["known_lag"]), (1, &json!(null), &json!(4)));
    assert!(all.err.contains("groups may be missing"), "{}", all.err);
    assert!(all.err.contains("group a is unknown in 1 partition(s): orders-"), "{}", all.err);
    let described = nodes.ask("group describe a");
    assert!(described.code == 0 && described.err.contains("warning"), "{}", described.err);
    assert!(described.out.contains("Total lag:    unknown (at least 4)"), "{}", described.out);
    let named = nodes.ask("group lag c a --timeout-ms 2000");
    assert_ne!(named.code, 0);
    for want in ["Group c: state and lag unknown", "Group a: Empty, total lag unknown (at least 4)"]
    {
        assert!(named.out.contains(want), "{}{}", named.out, named.err);
    }
}

#[test]
fn a_share_consumer_outlives_its_bootstrap_broker_coordinator_and_a_leader() {
    let settings = "default.replication.factor=3\noffsets.topic.num.partitions=3\n\
        share.coordinator.state.topic.num.partitions=3\n";
    let mut nodes = Nodes::trio("share-consumer", settings);
    nodes.ok("cluster health --wait=2m");
    nodes.ok("topic create jobs -p 3");
    nodes.ok("config set group workers share.auto.offset.reset=earliest");
    let tool = |line: &str| {
        format!("{line} --bootstrap-server {}", IDS.map(|id| nodes.address(id)).join(","))
    };
    nodes.ok(&tool(
        "kafka-share-groups --reset-offsets --group workers --topic jobs --to-earliest --execute",
    ));
    let described = parse(&nodes.ok("group describe workers -o json"));
    let victim = described[0]["coordinator"].as_u64().unwrap() as usize;
    let line = format!(
        "kafka-console-share-consumer --topic jobs --group workers --timeout-ms 120000 \
         --bootstrap-server {}",
        nodes.address(victim)
    );
    let mut consumer = nodes.command(&line).stdout(Stdio::piped()).spawn().unwrap();
    let mut printed = BufReader::new(consumer.stdout.take().unwrap()).lines();
    for round in ["before", "after"] {
        let mut missing = BTreeSet::new();
        for partition in 0..3 {
            nodes.ok(&format!("topic produce jobs -p {partition} {round}-{partition}"));
            missing.insert(format!("{round}-{partition}"));
        }
        while !missing.is_empty() {
            missing.remove(&printed.next().unwrap().unwrap());
        }
        until("acknowledgements", || nodes.ask("group lag workers").out.contains("total lag 0"));
        nodes.kill(victim);
    }
    let pid = rustix::process::Pid::from_child(&consumer);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    assert_eq!(consumer.wait().unwrap().code(), Some(130));
    assert_eq!(parse(&nodes.ok("group describe workers -o json"))[0]["state"], "Empty");
}

#[test]
fn commands_from_rpk_work() {
    let (first, second, group) = (fresh("first"), fresh("second"), fresh("group"));
    assert_eq!(ok("version"), ok("--version"));
    assert!(ok("acl create --help").contains("allow or deny ACL"));
    ok(&format!("topic create {first}"));
    assert!(fails(&format!("topic create {first} {second}")).1.contains("already exists"));
    ok(&format!("topic produce {second} -k key a b c"));
    let consume = format!(r"topic consume {second} --format %o:%k=%v\n");
    ok(&format!("topic trim-prefix {second} --offset 2"));
    assert!(
        fails(&format!("topic trim-prefix {second} --offset 4 --execute")).1.contains("beyond")
    );
    assert_eq!(ok(&consume), "0:key=a\n1:key=b\n2:key=c\n");
    ok(&format!("topic trim-prefix {second} --offset 2 --execute"));
    assert_eq!(ok(&consume), "2:key=c\n");
    ok(&format!("group seek {group} --to start -t {second} --execute"));
    assert!(ok(&format!("group lag {group}")).contains("total lag 1"));
    assert!(fails(&format!("topic consume {second} -f %v")).1.contains("--format"));
}

/// Kafka 4.4.0 prints the group's target assignment epoch for every member.
#[test]
fn kafka_consumer_groups_shows_a_member_behind_its_target_epoch() {
    let (group, topic) = (fresh("behind"), fresh("behind"));
    ok(&format!("topic create {topic} -p 2"));
    ok(&format!("config set group {group} consumer.assignment.interval.ms=0"));
    let join = |member: &str| {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: group.as_str().into(),
            member_id: member.into(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec![topic.as_str().into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        call(1, &request)
    };
    // The lookup of the coordinator creates the offsets topic.
    ok(&format!("group reset {} --to earliest -t {topic} --execute", fresh("other")));
    let [first, second] = ["first", "second"].map(|member| join(member).member_epoch.to_string());
    assert_ne!(first, second);

    let line = format!(
        "kafka-consumer-groups --bootstrap-server {} --describe --group {group} --members --verbose",
        node().address
    );
    let printed = ottla(&line.split(' ').collect::<Vec<_>>()).out;
    let row = printed.lines().find(|row| row.contains(" first ")).unwrap();
    // The row ends with the current epoch and assignment, and the target epoch and assignment.
    let cells: Vec<_> = row.split_whitespace().rev().collect();
    assert_eq!([cells[3], cells[1]], [first, second], "{printed}");
}
