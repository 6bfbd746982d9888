//! Drain, balance, replication factor changes and node replacement on clusters with racks and failures.

use crate::support::nodes::Nodes;
use crate::support::{AUTHORIZER, run_command, until};
use rustix::process::Signal;
use serde_json::Value;

const BOTH: &str = "broker,controller";

#[track_caller]
fn assert_has(text: &str, want: &str) {
    assert!(text.contains(want), "no {want:?} in:\n{text}");
}

/// A field of each partition of a topic.
fn field<T>(nodes: &Nodes, topic: &str, name: &str, parse: fn(&Value) -> T) -> Vec<T> {
    let described = nodes.json(&format!("topic describe {topic}"));
    let parts = described[0]["partitions"].as_array().into_iter().flatten();
    parts.map(|part| parse(&part[name])).collect()
}

fn ids(list: &Value) -> Vec<u64> {
    list.as_array().unwrap().iter().map(|id| id.as_u64().unwrap()).collect()
}

fn replicas(nodes: &Nodes, topic: &str) -> Vec<Vec<u64>> {
    field(nodes, topic, "replicas", ids)
}

fn create(nodes: &Nodes, topic: &str, assignment: &str) {
    nodes.ok(&format!(
        "kafka-topics --create --topic {topic} --replica-assignment {assignment} --config \
         min.insync.replicas=2"
    ));
}

/// Writes 30 batches of 20 kB to partition 0, so that a throttled copy needs many fetches.
fn fill(nodes: &Nodes, topic: &str) {
    for _ in 0..30 {
        let command = nodes.command(&format!("topic produce {topic} -p 0"));
        assert_eq!(run_command(command, &[b'x'; 20_000]).code, 0);
    }
}

fn await_fenced(nodes: &Nodes, id: usize) {
    let want = format!("broker {id} is down");
    until(&want, || nodes.ask("cluster health").out.contains(&want));
}

fn ongoing(nodes: &Nodes) -> String {
    nodes.ok("kafka-reassign-partitions --list")
}

/// The throttle settings of the topic `orders`, the cluster and some brokers, including saved state.
fn throttles(nodes: &Nodes, brokers: &[&str]) -> Vec<String> {
    let resources = brokers.iter().map(|id| format!("broker {id}"));
    let mut found = Vec::new();
    for resource in resources.chain(["broker default".into(), "topic orders".into()]) {
        for row in nodes.json(&format!("config list {resource}")).as_array().unwrap() {
            let key = row["key"].as_str().unwrap();
            if key.contains("throttled") || key.contains("reassignment") {
                found.push(format!("{resource} {key}={} {}", row["value"], row["source"]));
            }
        }
    }
    found
}

#[test]
fn balance_and_drain_keep_racks_and_work_with_a_dead_broker() {
    let layout = [(BOTH, "a"), ("broker", "b"), ("broker", "c"), ("broker", "a"), ("broker", "c")];
    let mut nodes = Nodes::in_racks("racks", &layout);
    create(&nodes, "orders", &["1:2:3"; 10].join(","));
    nodes.ok("topic produce orders a b c");
    let spans_all_racks = |nodes: &Nodes| {
        replicas(nodes, "orders").iter().all(|ids| {
            let mut racks: Vec<_> = ids.iter().map(|id| layout[*id as usize - 1].1).collect();
            racks.sort_unstable();
            racks == ["a", "b", "c"]
        })
    };
    let count = |nodes: &Nodes, id| {
        replicas(nodes, "orders").concat().iter().filter(|one| **one == id).count()
    };
    nodes.exits(4, "cluster drain 33 --execute");
    nodes.exits(4, "cluster uncordon 33");
    nodes.exits(2, "cluster balance --rate 5");

    nodes.ok("cluster balance --execute");
    assert!(spans_all_racks(&nodes));
    assert_eq!([1, 2, 3, 4, 5].map(|id| count(&nodes, id)), [5, 10, 5, 5, 5]);
    let mut leaders = field(&nodes, "orders", "leader", |id| id.as_u64().unwrap());
    leaders.sort_unstable();
    assert_eq!(leaders, [1, 1, 2, 2, 3, 3, 4, 4, 5, 5]);

    // A drained broker gets nothing, neither from a new topic nor from balancing.
    assert_has(&nodes.ok("cluster drain 4 --execute"), " cluster uncordon 4`");
    assert_has(
        &nodes.exits(1, "kafka-topics --create --topic no --replica-assignment 4"),
        "cordoned",
    );
    nodes.ok("cluster balance --execute");
    assert_eq!(count(&nodes, 4), 0);
    assert_has(&nodes.exits(1, "cluster drain 1 --execute"), "broker 4 in rack a is cordoned");
    assert_eq!(count(&nodes, 1), 10);
    nodes.ok("cluster uncordon 4");

    create(&nodes, "pair", "2:5");
    nodes.kill(5);
    await_fenced(&nodes, 5);
    assert_has(&nodes.exits(0, "cluster balance --execute"), " cluster drain 5 --execute`");
    assert_eq!([1, 4, 5].map(|id| count(&nodes, id)), [5, 5, 5]);
    assert_has(&nodes.exits(1, "cluster drain 3 --execute"), "broker 5 in rack c is down");
    assert_has(&nodes.exits(1, "cluster drain 2"), "pair-0: the reassignment cannot complete");
    for raise in ["topic alter orders -c", "config set topic orders"] {
        assert_has(&nodes.exits(1, &format!("{raise} min.insync.replicas=3")), "would stop writes");
    }
    an_inherited_min_isr_is_checked_too(&nodes);
    kafkas_tool_moves_a_replica_off_the_dead_broker(&nodes);
    assert_has(&nodes.exits(1, "cluster remove 5"), "still has replicas");
    assert_has(&nodes.ok("cluster drain 5 --execute"), "Cordoned broker 5");
    assert!(spans_all_racks(&nodes) && count(&nodes, 5) == 0);
    nodes.ok("cluster remove 5");

    // The remedy for too few brokers works, and a partial job fails.
    assert_has(
        &nodes.exits(1, "cluster drain 3 4 --execute"),
        "lower the replication factor of orders to 2",
    );
    nodes.exits(1, "cluster drain 3 4 --execute --allow-partial");
    assert!(replicas(&nodes, "pair")[0].iter().all(|id| *id < 3) && count(&nodes, 3) == 10);
    assert_has(&nodes.exits(1, "topic replicas 1 orders --decrease"), "--allow-below-min-isr");
    nodes.ok("topic replicas 2 orders --decrease");
    nodes.ok("cluster drain 3 4 --execute");
    assert_eq!([1, 2].map(|id| count(&nodes, id)), [10, 10]);
    assert_eq!(nodes.ok("topic consume orders").lines().count(), 3);

    // Removing broker 5 cleared its cordon.
    nodes.run(5);
    nodes.await_ready(5);
    assert!(!nodes.ok("config list broker 5").contains("cordoned"));
}

fn an_inherited_min_isr_is_checked_too(nodes: &Nodes) {
    let set_default = |value: &str| {
        nodes.ok(&format!("config set broker default min.insync.replicas={value}"));
        let get = "config get broker 1 min.insync.replicas";
        until("the default", || nodes.json(get)[0]["value"] == value);
    };
    set_default("3");
    for unset in ["topic alter orders --unset", "config unset topic orders"] {
        assert_has(&nodes.exits(1, &format!("{unset} min.insync.replicas")), "would stop writes");
    }
    set_default("1");
}

fn kafkas_tool_moves_a_replica_off_the_dead_broker(nodes: &Nodes) {
    let plan = nodes.path("plan.json");
    let moved = r#"{"version":1,"partitions":[{"topic":"pair","partition":0,"replicas":[2,3]}]}"#;
    std::fs::write(&plan, moved).unwrap();
    let tool = format!("kafka-reassign-partitions --reassignment-json-file {}", plan.display());
    nodes.ok(&format!("{tool} --execute --throttle 1000000"));
    until("the move", || nodes.ok(&format!("{tool} --verify")).contains("Clearing topic-level"));
}

#[test]
fn throttles_are_restored_however_a_drain_ends() {
    const SLOW: &str = "cluster drain 3 --execute --rate 1000";
    let mut nodes = Nodes::in_racks(
        "throttles",
        &[(BOTH, "a"), ("broker", "a"), ("broker", "a"), ("broker", "a"), ("broker", "a")],
    );
    create(&nodes, "orders", "3:1");
    fill(&nodes, "orders");
    nodes.ok("config set broker 1 leader.replication.throttled.rate=70000000");
    nodes.ok("config set broker default follower.replication.throttled.rate=80000000");
    nodes.ok("config set topic orders leader.replication.throttled.replicas=*");
    nodes.ok("config set topic orders follower.replication.throttled.replicas=7:7");
    let all = ["1", "2", "3", "4", "5"];
    until("the settings", || throttles(&nodes, &all).len() == 9);
    let before = throttles(&nodes, &all);
    assert_has(&before.concat(), "leader.replication.throttled.rate=\"70000000\"");
    let await_restored =
        |nodes: &Nodes| until("the throttles", || throttles(nodes, &all) == before);
    let start = |nodes: &Nodes, line: &str| {
        let running = nodes.spawn(line);
        until("the move", || ongoing(nodes).contains("adding: 2"));
        running
    };

    let mut running = start(&nodes, SLOW);
    assert_has(&throttles(&nodes, &["2"]).concat(), "replicas=\"7:7,0:2\"");
    assert_has(&nodes.exits(1, "cluster balance --execute"), "another reassignment command");
    let (code, said) = running.finish(Some(Signal::TERM));
    assert_eq!(code, 143);
    assert_has(&said, "cancelled 1 reassignment(s) in progress and restored the throttles");
    await_restored(&nodes);
    assert_eq!(replicas(&nodes, "orders"), [[3, 1]]);

    // After SIGKILL the move stays throttled. The next run takes it over, and gives up on it.
    start(&nodes, SLOW).finish(Some(Signal::KILL));
    assert_has(&nodes.exits(0, "cluster drain 3"), "has left throttles behind");
    let said = nodes.exits(1, &format!("{SLOW} --stall-timeout 1s"));
    assert_has(&said, "Resuming 1 reassignment(s)");
    assert_has(&said, "use a higher --rate");
    await_restored(&nodes);
    assert_has(&ongoing(&nodes), "No partition reassignments");

    // The destination dies, and it is also the command's bootstrap server.
    let mut running = start(&nodes, &format!("{SLOW} -b {}", nodes.address(2)));
    nodes.kill(2);
    running.await_line("Cancelled the reassignment of orders-0: broker 2 is down");
    until("another destination", || ongoing(&nodes).contains("adding: 4"));
    running.finish(Some(Signal::KILL));
    nodes.ok("cluster drain 3 --execute");
    assert!(replicas(&nodes, "orders")[0].iter().all(|id| [1, 4].contains(id)));
    nodes.run(2);
    nodes.await_ready(2);
    await_restored(&nodes);
    assert_eq!(nodes.ok("topic consume orders").lines().count(), 30);
}

#[test]
fn a_user_without_access_to_topic_configs_plans_and_adds_replicas() {
    let settings = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                    allow.everyone.if.no.acl.found=true\nsuper.users=User:node\n\
                    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\n\
                    sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.controller.protocol=PLAIN\n\
                    listener.name.controller.plain.sasl.jaas.config=\
                    org.apache.kafka.common.security.plain.PlainLoginModule required \
                    username=\"node\" password=\"pw\" user_node=\"pw\";\n";
    let nodes = Nodes::trio("reassign-acls", settings);
    nodes.ok("cluster health --wait=2m");
    for (topic, operations) in [("shown", "describe,describe-configs"), ("hidden", "describe")] {
        nodes.ok(&format!("topic create {topic} -p 1 -r 1"));
        nodes.ok(&format!("acl add ANONYMOUS {operations} topic {topic}"));
    }
    for id in 1..=3 {
        let line = format!("config list topic hidden -b {}", nodes.address(id));
        until("the ACLs", || nodes.ask(&line).err.contains("TOPIC_AUTHORIZATION_FAILED"));
    }
    nodes.ok("cluster balance");
    assert_has(
        &nodes.ask("topic replicas 2 shown --rate 1000000 --dry-run").err,
        "AlterConfigs topic",
    );
    let done = nodes.ask("topic replicas 2 shown --rate 1000000");
    assert_eq!(done.code, 1);
    assert_has(&done.err, "--rate requires AlterConfigs");
    assert!(!done.err.contains("failed to clean up"), "{}", done.err);
    let done = nodes.ask("topic replicas 2 shown hidden");
    assert_eq!(done.code, 0, "{}", done.err);
    assert_has(&done.err, "topic hidden, so its moves run unthrottled");
    assert_has(&done.err, "topic shown, so its moves run unthrottled");
    // Without min.insync.replicas, removing a replica is not known to be safe.
    assert_has(&nodes.ask("topic replicas 1 hidden --decrease").err, "TOPIC_AUTHORIZATION_FAILED");

    nodes.ok("topic create spread -p 3 -r 1");
    nodes.ok("acl add ANONYMOUS describe,describe-configs,cluster-action cluster --allow-loss");
    for line in ["topic replicas 3 shown --dry-run", "cluster drain 3"] {
        until(line, || nodes.ask(line).err.contains("not authorized to Alter the cluster"));
    }
}

#[test]
fn the_drain_of_a_dead_broker_fails_while_acls_may_hide_its_replicas() {
    let settings = AUTHORIZER.map(|(key, value)| format!("{key}={value}\n")).concat();
    let mut nodes = Nodes::start("drain-hidden", &[(BOTH, ""), ("broker", "")], &settings);
    nodes.ok("kafka-topics --create --topic secret --replica-assignment 2");
    nodes.ok("acl add bob read topic secret");
    nodes.process(2).stop();
    until("the ACL", || !nodes.ok("topic list").contains("secret"));
    for line in ["cluster drain 2", "cluster drain 2 --execute"] {
        assert_has(&nodes.exits(1, line), "lacks Describe on topic secret");
    }
    // A running broker lists its replicas.
    nodes.ok("cluster drain 1");
}

#[test]
fn the_disk_of_the_last_replica_in_sync_is_not_replaced_silently() {
    let mut nodes = Nodes::in_racks("last-isr", &[(BOTH, "a"), ("broker", "a"), ("broker", "a")]);
    nodes.ok("kafka-topics --create --topic orders --replica-assignment 3:2 --config min.insync.replicas=1");
    nodes.kill(2);
    await_fenced(&nodes, 2);
    nodes.ok("topic produce orders a");
    nodes.kill(3);
    std::fs::remove_dir_all(nodes.path("3")).unwrap();
    let line = format!("cluster replace-disk --config {} --start false", nodes.config(3).display());
    assert_has(&nodes.exits(1, &line), "no in-sync replica of orders-0 is running");
    assert_has(&nodes.exits(1, &format!("{line} --dry-run")), "no in-sync replica of orders-0");
    assert_has(&nodes.ok(&format!("{line} --allow-data-loss --dry-run")), "Would format");
    assert!(!nodes.path("3").exists());
    assert_has(&nodes.exits(1, &format!("{line} --allow-data-loss")), "Formatted");
}

#[test]
fn a_lost_disk_is_replaced_and_no_removal_costs_the_quorum() {
    let layout = [(BOTH, "a"), (BOTH, "b"), ("controller", "c"), ("broker", "c")];
    let mut nodes = Nodes::in_racks("disks", &layout);
    create(&nodes, "orders", "1:2:4,2:4:1,4:1:2,1:4:2");
    nodes.ok("topic produce orders a b c");
    nodes.ok("kafka-topics --create --topic alone --replica-assignment 4,4");
    let replace =
        |nodes: &Nodes, id| format!("cluster replace-disk --config {}", nodes.config(id).display());
    assert_has(&nodes.exits(1, "cluster remove 3"), "node 3 is still running");

    // A dedicated controller, with a start command that fails.
    nodes.kill(3);
    std::fs::remove_file(nodes.path("3/a/meta.properties")).unwrap();
    assert_has(&nodes.exits(1, &replace(&nodes, 3)), "is not empty");
    std::fs::remove_dir_all(nodes.path("3")).unwrap();
    let said = nodes.exits(1, &format!("{} --start false", replace(&nodes, 3)));
    assert_has(&said, "the start command failed");
    nodes.run(3);
    let add = format!(
        "kafka-metadata-quorum --command-config {} add-controller",
        nodes.config(3).display()
    );
    until("the stale voter", || {
        nodes.ask(&add).err.contains("remove-controller --controller-id 3")
    });
    let said = nodes.ok(&replace(&nodes, 3));
    assert_has(&said, "Removed the stale voter 3");
    assert_has(&said, "Added voter 3");

    // A combined node that loses only its metadata directory; the quorum now needs the vote of node 3.
    nodes.kill(2);
    std::fs::remove_dir_all(nodes.path("2/a")).unwrap();
    let kept = std::fs::read(nodes.path("2/b/meta.properties")).unwrap();
    let mut running = nodes.spawn(&replace(&nodes, 2));
    running.await_line("Start node 2 now");
    nodes.run(2);
    let (code, said) = running.finish(None);
    assert_eq!(code, 0, "{said}");
    assert_eq!(std::fs::read(nodes.path("2/b/meta.properties")).unwrap(), kept);

    // A broker that loses one of two directories, and with it the only replica of a partition.
    nodes.kill(4);
    let lost = if nodes.path("4/a/alone-0").exists() { "4/a" } else { "4/b" };
    std::fs::remove_dir_all(nodes.path(lost)).unwrap();
    assert_has(&nodes.exits(1, &replace(&nodes, 4)), "the only replica of alone-0");
    let mut running = nodes.spawn(&format!("{} --allow-data-loss --wait 1m", replace(&nodes, 4)));
    running.await_line("Start node 4 now");
    nodes.run(4);
    let (code, said) = running.finish(None);
    assert_eq!(code, 0, "{said}");
    assert!(field(&nodes, "orders", "isr", ids).iter().all(|isr| isr.len() == 3));
    assert_eq!(nodes.ok("topic consume orders").lines().count(), 3);

    nodes.kill(2);
    assert_has(&nodes.exits(1, "cluster remove 3 --allow-running"), "only 1 of 2 voters");
    nodes.ok("topic create after -r 1");
}
