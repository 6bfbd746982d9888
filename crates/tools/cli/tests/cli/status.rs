//! Listings, lag, health and dry runs show the state that the cluster is in.

use ottla_protocol::messages as m;
use serde_json::{Value, json};

use crate::support::nodes::Nodes;
use crate::support::{
    AUTHORIZER, call, fails, fresh, json, node, ok, ok_with, ottla, run_command, scratch, start_on,
    start_with, txn, until,
};

/// A topic with the offsets 1 to 3, and a new group id.
fn topic_and_group() -> (String, String) {
    let topic = fresh("status");
    ok(&format!("topic create {topic}"));
    ok(&format!("topic produce {topic} a b c d"));
    ok(&format!("topic trim-prefix {topic} --offset 1 --execute"));
    (topic, fresh("status-group"))
}

/// Adds a member that is assigned the topic and never commits.
fn join(group: &str, topic: &str) {
    let request = m::ConsumerGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: "stuck".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![topic.into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    // The lookup creates the offsets topic.
    fails(&format!("group describe {group}"));
    until("the assignment", || {
        call(1, &request).assignment.is_some_and(|it| !it.topic_partitions.is_empty())
    });
}

#[test]
fn a_member_without_commits_has_lag_and_fails_the_dry_run_of_a_reset() {
    let (topic, group) = topic_and_group();
    join(&group, &topic);
    let lag = &json(&format!("group lag {group}"))[0];
    assert_eq!(json!([lag["lag"], lag["causes"][0]["cause"]]), json!([3, "uncommitted"]));
    assert_eq!(fails(&format!("group lag {group} --max 2")).0, 1);
    let listed = &json(&format!("--timeout-ms 60000 consumer group list {group}"))[0];
    assert_eq!(json!([listed["members"], listed["lag"]]), json!([1, 3]));
    assert!(fails(&format!("group reset {group} -t {topic} --to 1")).1.contains("active members"));
}

#[test]
fn an_open_transaction_is_named_as_the_cause_of_lag() {
    let (topic, group) = topic_and_group();
    ok(&format!("group reset {group} -t {topic} --to-latest --execute"));
    let producer = txn::producer(Some(&group));
    let begun = std::time::Instant::now();
    txn::begin(&group, producer, &topic);
    txn::write(&group, producer, &topic);
    let cause = || json(&format!("group lag {group}"))[0]["causes"][0]["cause"].clone();
    until("the transaction has been open for seconds", || cause() == "transaction");
    assert!(begun.elapsed().as_secs() >= 4, "an ordinary transaction is no cause");
    txn::end(&group, producer, true);
    until("the end of the transaction", || cause() == "nobody");
}

#[test]
fn a_reset_takes_familiar_spellings_and_rejects_implausible_numbers() {
    let (topic, group) = topic_and_group();
    ok(&format!("consumer group reset {group} -t {topic} --to 3 --execute"));
    for (position, want) in [
        ("--to-earliest", 1),
        ("--to-latest --all-topics", 4),
        ("--to-current", 3),
        ("--to-offset 2", 2),
        ("--shift-by -1", 2),
        ("--by-duration P99999D", 1),
        ("--to-datetime 2020-01-01T00:00:00.000", 1),
    ] {
        assert_eq!(json(&format!("group reset {group} {position}"))[0]["to"], want, "{position}");
    }
    for position in ["", "--to 20260131", "--to 1798742829", "--to +1", "--to 1 --to-latest"] {
        assert_eq!(fails(&format!("group reset {group} {position} --execute")).0, 2, "{position}");
    }
    for time in ["5", "202612311847", "20261231184709"] {
        let line = format!(
            "kafka-consumer-groups --bootstrap-server {} --group {group} --reset-offsets \
             --all-topics --to-datetime {time} --execute",
            node().address
        );
        crate::support::run(&line.split(' ').collect::<Vec<_>>(), b"");
        assert_eq!(json(&format!("group lag {group}"))[0]["lag"], 1, "{time}");
    }
}

#[test]
fn a_topic_shows_its_contents_and_a_compacted_one_fails_the_dry_run_of_a_trim() {
    let (topic, _) = topic_and_group();
    let listed = &json(&format!("topic list {topic}"))[0];
    assert!(listed["records"] == 3 && listed["size_bytes"].as_u64() > Some(0), "{listed}");
    ok(&format!("topic update {topic} --config cleanup.policy=compact"));
    assert_eq!(
        ok(&format!("topic configuration list {topic}")),
        ok(&format!("config list topic {topic} --all"))
    );
    for flag in ["", " --execute"] {
        let (_, error) = fails(&format!("topic trim-prefix {topic} --offset 2{flag}"));
        assert!(error.contains("cleanup.policy"), "{error}");
    }
}

#[test]
fn a_pattern_keeps_internal_topics_and_those_of_a_registry() {
    let node = start_on(scratch("protected"), 0);
    let json = |line: &str| json(&format!("{line} -b {}", node.address));
    json("topic create _schemas renamed __share_group_state __transaction_state orders");
    json("config set broker default ottla.schema.registry.topics.in.use=old,renamed");
    assert_eq!(
        json("topic delete --matching .* --execute"),
        json!([{"topic": "orders", "state": "deleted"}])
    );
    json("topic delete _schemas");
    json("topic delete _schemas --if-exists");
}

#[test]
fn a_restricted_user_gets_listings_and_the_denials_of_a_real_run() {
    let node = start_with(scratch("restricted"), 0, &AUTHORIZER);
    let at = |line: &str| format!("{line} -b {}", node.address);
    ok(&at("topic create open closed"));
    ok(&at("group reset closed -t open --to earliest --execute"));
    for acl in
        ["describe topic closed", "describe group closed", "idempotent-write cluster --allow-loss"]
    {
        ok(&at(&format!("acl add ANONYMOUS {acl}")));
    }
    until("the ACLs", || json(&at("topic list"))[0]["size_bytes"].is_null());
    assert_eq!(json(&at("topic list"))[0]["records"], 0);
    assert_eq!(json(&at("group list"))[0]["lag"], 0);
    for line in [
        "group reset closed --to earliest",
        "group reset open -t closed --to earliest",
        "topic trim-prefix closed --offset end",
        "topic delete --matching closed",
    ] {
        assert!(fails(&at(line)).1.contains("not authorized"), "{line}");
        fails(&at(&format!("{line} --execute")));
        ok(&at(&line.replace("reset closed", "reset open -t open").replace("closed", "open")));
    }
}

#[test]
fn the_dry_run_of_a_deletion_agrees_with_the_real_run() {
    let node = start_with(scratch("deletion"), 0, &AUTHORIZER);
    let at = |line: &str| format!("{line} -b {}", node.address);
    ok(&at("topic create twice closed"));
    // No permission on the cluster overrides a topic's ACLs.
    ok(&at("acl add ANONYMOUS all cluster"));
    ok(&at("acl add ANONYMOUS describe topic closed"));
    until("the ACLs", || ok(&at("acl list")).contains("closed"));
    for mode in [" --dry-run", ""] {
        assert_eq!(fails(&at(&format!("topic delete closed{mode}"))).0, 1);
        ok(&at(&format!("topic delete twice twice{mode}")));
        ok(&at(&format!("topic delete missing --if-exists{mode}")));
    }
}

#[test]
fn disabled_deletion_fails_the_dry_run_of_every_user() {
    let settings = [AUTHORIZER[0], AUTHORIZER[1], ("delete.topic.enable", "false")];
    let node = start_with(scratch("undeletable"), 0, &settings);
    let at = |line: &str| format!("{line} --timeout-ms 300000 -b {}", node.address);
    ok(&at("topic create t"));
    assert!(fails(&at("topic delete t --dry-run")).1.contains("delete.topic.enable=false"));
    ok(&at("acl add ANONYMOUS cluster-action cluster --allow-loss"));
    until("the ACL", || json(&at("topic list"))[0]["size_bytes"].is_null());
    assert!(fails(&at("topic delete t --dry-run")).1.contains("delete.topic.enable=false"));
    assert!(fails(&at("topic delete t")).1.contains("TOPIC_DELETION_DISABLED"));
}

#[test]
fn implausible_group_options_are_rejected_or_get_a_warning() {
    for options in ["--max=-1", "--watch --interval 0"] {
        assert_eq!(fails(&format!("group lag missing {options}")).0, 2, "{options}");
    }
    for (option, value, warns) in
        [("--state", "stabel", true), ("--type", "shared", true), ("--state", "stable", false)]
    {
        let done = crate::support::run(&["group", "list", "missing", option, value], b"");
        assert_eq!(done.err.contains("expected one of"), warns, "{value}: {}", done.err);
    }
}

#[test]
fn a_move_and_a_cordon_are_visible_and_healthy() {
    let mut nodes = Nodes::trio("maintenance", "");
    nodes.ok("cluster health --wait=2m");
    let server = format!("--bootstrap-server {}", nodes.address(1));
    nodes.ok(&format!("kafka-topics {server} --create --topic t --replica-assignment 1:2"));
    let records = format!("{}\n", "x".repeat(500_000)).repeat(12);
    assert_eq!(run_command(nodes.command("topic produce t"), records.as_bytes()).code, 0);
    let plan = nodes.config(1).with_extension("json");
    let partitions = json!([{"topic": "t", "partition": 0, "replicas": [1, 3]}]);
    std::fs::write(&plan, json!({"version": 1, "partitions": partitions}).to_string()).unwrap();
    let execute = format!("kafka-reassign-partitions {server} --execute --throttle 1000");
    nodes.ok(&format!("{execute} --reassignment-json-file {}", plan.display()));
    nodes.ok("config set broker 2 cordoned.log.dirs=*");

    let json = |line: &str| -> Value {
        serde_json::from_str(&nodes.ok(&format!("{line} -o json"))).unwrap()
    };
    until("the move", || json("topic list")[0]["state"] == "reassigning");
    until("the cordon", || nodes.ok("cluster info").contains("CORDONED"));
    assert_eq!(json("topic list")[0]["replicas"], 2);
    assert_eq!(json("topic describe t")[0]["partitions"][0]["adding"], json!([3]));
    let health = nodes.ok("cluster health --wait=20s");
    assert!(
        health.contains("broker 2 is cordoned") && health.contains("1 reassigning"),
        "{health}"
    );
    until("the console's status", || {
        nodes.get(1, "/api/v1/overview").contains(r#""status":"warning""#)
    });

    nodes.ok("topic create wide -p 9 -r 2");
    nodes.kill(3);
    let health = nodes.ask("cluster health -o json");
    let report: Value = serde_json::from_str(&health.out).unwrap();
    let count = report["findings"].as_array().unwrap().len();
    assert_eq!(health.err, format!("ottla: {count} health issue(s)\n"));
}

#[test]
fn doctor_connects_to_the_listener_of_its_configuration_file() {
    let node = node();
    let config = scratch("doctor").join("server.properties");
    for (protocol, want) in
        [("PLAINTEXT", node.address.as_str()), ("SSL", "no PLAINTEXT broker listener")]
    {
        let listeners = format!("listeners=CLIENT://{},CONTROLLER://127.0.0.1:0", node.address);
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
             listener.security.protocol.map=CLIENT:{protocol},CONTROLLER:PLAINTEXT\ninter.broker.listener.name=CLIENT\n\
             controller.quorum.bootstrap.servers=127.0.0.1:1\n{listeners}\nlog.dirs={}\nottla.admin.listener={}",
            node.dir.display(),
            node.admin
        );
        std::fs::write(&config, text).unwrap();
        let done = ottla(&["doctor", "--config", config.to_str().unwrap()]);
        assert!(
            done.out.lines().any(|line| line.split_whitespace().nth(1) == Some("node")),
            "{}",
            done.out
        );
        assert!(
            done.out.contains(want) && !done.out.contains("localhost:9092"),
            "{}{}",
            done.out,
            done.err
        );
    }
}

#[test]
fn top_sums_the_recent_traffic_of_closed_connections_with_its_topics() {
    let (topic, client) = (fresh("spike"), fresh("noisy"));
    ok(&format!("topic create {topic}"));
    for _ in 0..2 {
        ok_with(
            &format!("topic produce {topic} --property client.id={client}"),
            &vec![b'x'; 900_000],
        );
    }
    let top = |format| {
        ottla(&["top", "--once", "--interval", "0", "--admin", &node().admin, "-o", format]).out
    };
    let report: Value = serde_json::from_str(&top("json")).unwrap();
    let rates = report["client_rates"].as_array().unwrap();
    let row = rates.iter().find(|row| row["client_id"] == client).unwrap();
    assert!(row["bytes_in"].as_f64().unwrap() >= 1_800_000.0 / 20.0, "{row}");
    assert_eq!(row["topics"], json!([topic]));
    assert!(top("table").lines().any(|line| line.starts_with(&client) && line.ends_with(&topic)));
}
