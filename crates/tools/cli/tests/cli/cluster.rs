//! What a cluster of three nodes is managed with.

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::support::nodes::{IDS, Nodes};
use crate::support::until;
use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::codec::{ApiRequest, encode_to_bytes};
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_protocol::messages as m;
use serde_json::{Value, json};

const SETTINGS: &str = "default.replication.factor=3\nmin.insync.replicas=2\n";

fn health(nodes: &Nodes, options: &str) -> (i32, Value) {
    let done = nodes.ask(&format!("cluster health -o json {options}"));
    (done.code, serde_json::from_str(&done.out).unwrap())
}

#[test]
fn health_tells_what_a_dead_node_leaves_behind_and_waits_for_its_return() {
    let mut nodes = Nodes::trio("health", SETTINGS);
    nodes.ok("cluster health --wait=2m");
    nodes.ok("topic create orders -p 4");
    nodes.ok("topic create alone -r 1");
    let alone: Value = serde_json::from_str(&nodes.ok("topic describe alone -o json")).unwrap();
    let host = alone[0]["partitions"][0]["leader"].as_u64().unwrap();
    let done = nodes.ask(&format!("cluster health --node {host}"));
    let want = format!(
        "ottla: node {host} is not safe to stop: 1 partition(s) have their only replica here (alone)\n"
    );
    assert_eq!((done.code, done.err), (1, want));
    nodes.ok("topic delete alone");
    nodes.ok("cluster health --wait=1m");
    let version = format!("{}+{}", env!("CARGO_PKG_VERSION"), env!("BUILD_COMMIT"));
    let line = format!("Version: {} on node(s) 1, 2, 3\n", version.trim_end_matches('+'));
    let report = nodes.ok("cluster health --wait=1m");
    assert!(report.contains(&line), "{report}");
    assert_eq!(nodes.ok("cluster health --node 2"), "Node 2 is safe to stop.\n");
    assert_eq!(nodes.ask("cluster health --node 7").code, 4);

    nodes.kill(2);
    let (code, found) = loop {
        // The controller has to notice first, unless nobody answers there.
        let (code, found) = health(&nodes, "");
        if !found["faults"].as_array().unwrap().is_empty() {
            break (code, found);
        }
    };
    assert_eq!((code, &found["healthy"], &found["brokers"]), (1, &json!(false), &json!(3)));
    let fault = &found["faults"][0];
    assert_eq!((&fault["topic"], &fault["state"]), (&json!("orders"), &json!("under-replicated")));
    assert_eq!(
        (&fault["missing"][0]["node"], &fault["missing"][0]["reason"]),
        (&json!(2), &json!("node-down"))
    );
    let (code, node) = health(&nodes, "--node 1 --wait=1s");
    assert_eq!((code, &node["safe_to_stop"]), (1, &json!(false)));
    assert_eq!(node["under_min_isr"], json!(["orders-0", "orders-1", "orders-2", "orders-3"]));
    assert_eq!(node["controllers_left"], 1);

    let mut waiting = nodes.command("cluster health --node 1 --wait=2m").spawn().unwrap();
    assert_eq!(waiting.try_wait().unwrap(), None);
    nodes.run(2);
    assert!(waiting.wait().unwrap().success());
}

/// The topic as `ottla topic describe` has it.
fn described(nodes: &Nodes, topic: &str) -> Value {
    let all: Value =
        serde_json::from_str(&nodes.ok(&format!("topic describe {topic} -o json"))).unwrap();
    all[0].clone()
}

fn members<'a>(topic: &'a Value, name: &str) -> Vec<&'a Value> {
    topic["partitions"].as_array().unwrap().iter().map(|part| &part[name]).collect()
}

#[test]
fn topics_of_a_node_that_was_alone_get_more_replicas() {
    let settings = "offsets.topic.replication.factor=1\noffsets.topic.num.partitions=5\n\
                    transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
                    transaction.state.log.num.partitions=5\n";
    let nodes = Nodes::trio("replicas", settings);
    nodes.ok("cluster health --wait=2m");
    assert!(nodes.ok("topic replicas 3 --internal").starts_with("No internal topics exist"));
    nodes.ok("topic create orders -p 6 -r 1");
    nodes.ok("topic produce orders a b c");
    nodes.ok("topic consume orders -g readers");
    // Whoever asks for the coordinator has the topic made.
    assert_eq!(nodes.ask("txn describe nothing").code, 4);
    let before = described(&nodes, "__transaction_state");
    assert_eq!(before["settings"]["min.insync.replicas"], "1");

    let planned = nodes.ok("topic replicas 3 --internal orders --dry-run");
    assert!(planned.ends_with("\nNothing was changed.\n"), "{planned}");
    assert_eq!(described(&nodes, "__transaction_state"), before);
    let done = nodes.ok("topic replicas 3 --internal");
    assert!(done.starts_with(&planned.lines().next().unwrap().to_owned()), "{done}");
    until("min.insync.replicas=2", || {
        described(&nodes, "__transaction_state")["settings"]["min.insync.replicas"] == "2"
    });
    let after = described(&nodes, "__transaction_state");
    assert_eq!(members(&after, "leader"), members(&before, "leader"));
    for topic in [&after, &described(&nodes, "__consumer_offsets")] {
        assert!(members(topic, "isr").iter().all(|isr| isr.as_array().unwrap().len() == 3));
    }
    assert_eq!(
        described(&nodes, "orders")["partitions"][0]["replicas"].as_array().unwrap().len(),
        1
    );

    let again: Value =
        serde_json::from_str(&nodes.ok("topic replicas 2 --internal orders -o json")).unwrap();
    let counts = |name: &str| {
        again.as_array().unwrap().iter().map(|row| row[name].as_u64()).collect::<Vec<_>>()
    };
    assert_eq!(counts("replicas"), [Some(3), Some(3), Some(1)]);
    assert_eq!(counts("new_replicas"), [Some(3), Some(3), Some(2)]);
    assert_eq!(
        members(&described(&nodes, "__transaction_state"), "replicas"),
        members(&after, "replicas")
    );
    assert_eq!(counts("new_min_isr"), [None; 3]);
    let done = nodes.ask("topic replicas 4 orders");
    assert_eq!(
        (done.code, done.err.as_str()),
        (1, "ottla: replication factor 4 requires 4 brokers, but the cluster has 3: 1, 2, 3\n")
    );
}

#[test]
fn metrics_tell_of_a_node_that_is_gone_and_comes_back() {
    const REPLICAS: &str = "kafka_server_replicamanager";
    const CONTROLLER: &str = "kafka_controller_kafkacontroller";
    let mut nodes = Nodes::trio("metrics", SETTINGS);
    nodes.ok("cluster health --wait=2m");
    nodes.ok("topic create orders -p 6");
    nodes.ok("cluster health --wait=1m");
    assert_eq!(nodes.sum(&format!("{CONTROLLER}_activecontrollercount")), 1);
    assert_eq!(nodes.sum(&format!("{REPLICAS}_leadercount")), 6);
    assert_eq!(nodes.sum(&format!("{REPLICAS}_partitioncount")), 18);
    assert_eq!(nodes.sum(&format!("{REPLICAS}_atminisrpartitioncount")), 0);
    assert_eq!(nodes.metric(1, &format!("{CONTROLLER}_preferredreplicaimbalancecount")), 0);

    let led = nodes.metric(2, &format!("{REPLICAS}_leadercount"));
    assert_ne!(led, 0);
    nodes.kill(2);
    let under_replicated = format!("{REPLICAS}_underreplicatedpartitions");
    let fenced = format!("{CONTROLLER}_fencedbrokercount");
    until("both know", || [1, 3].map(|id| nodes.metric(id, &fenced)) == [1, 1]);
    assert_eq!(nodes.sum(&under_replicated), 6);
    assert_eq!(nodes.sum(&format!("{REPLICAS}_atminisrpartitioncount")), 6);
    assert_eq!(nodes.sum(&format!("{REPLICAS}_underminisrpartitioncount")), 0);
    assert_eq!(nodes.sum(&format!("{REPLICAS}_isrshrinks_total")), 6);
    assert_eq!(nodes.sum(&format!("{REPLICAS}_isrexpands_total")), 0);
    assert_eq!(nodes.sum(&format!("{CONTROLLER}_activecontrollercount")), 1);
    let elections = "kafka_controller_controllerstats_leaderelectionrateandtimems_count";
    for (metric, want) in [
        (&*format!("{CONTROLLER}_activebrokercount"), 2),
        (&format!("{CONTROLLER}_offlinepartitionscount"), 0),
        (&format!("{CONTROLLER}_preferredreplicaimbalancecount"), led),
        (elections, led),
        ("kafka_controller_controllerstats_uncleanleaderelections_total", 0),
    ] {
        assert_eq!([1, 3].map(|id| nodes.metric(id, metric)), [want; 2], "{metric}");
    }
    let leader = nodes.metric(1, "kafka_server_raftmetrics_current_leader");
    assert_eq!(nodes.metric(3, "kafka_server_raftmetrics_current_leader"), leader);
    assert!([1, 3].contains(&leader));
    assert!(nodes.metric(1, "kafka_server_raftmetrics_high_watermark") > 0);

    nodes.ok("topic produce orders a b c");
    nodes.run(2);
    nodes.ok("cluster health --wait=1m");
    until("all is in sync again", || nodes.sum(&under_replicated) == 0);
    assert_eq!(nodes.sum(&format!("{REPLICAS}_isrexpands_total")), 6);
    until("nothing is behind", || {
        nodes.metric(2, "kafka_server_replicafetchermanager_maxlag{clientId=\"Replica\"}") == 0
    });
}

#[test]
fn others_lead_what_was_in_a_directory_that_failed() {
    // Leaders look every three seconds who is in sync.
    let settings = format!("{SETTINGS}replica.lag.time.max.ms=6000\n");
    let nodes = Nodes::trio("directory", &settings);
    nodes.ok("cluster health --wait=2m");
    nodes.ok("topic create orders -p 8");
    nodes.ok("cluster health --wait=1m");
    nodes.break_directory(2);
    for partition in 0..8 {
        nodes.ok(&format!("topic produce orders -p {partition} x"));
    }
    // The leaders of the partitions that lack the replica there.
    let leaders = || {
        let faults = health(&nodes, "").1["faults"].as_array().unwrap().clone();
        let lost = |fault: &&Value| {
            let mut missing = fault["missing"].as_array().unwrap().iter();
            missing.any(|one| (&one["node"], &one["reason"]) == (&json!(2), &json!("directory")))
        };
        faults.iter().filter(lost).map(|fault| fault["leader"].clone()).collect::<Vec<_>>()
    };
    until("half of the replicas are missed", || leaders().len() == 4);
    for _ in 0..10 {
        let found = leaders();
        assert!(found.len() == 4 && !found.contains(&json!(2)), "{found:?}");
        std::thread::sleep(std::time::Duration::from_millis(400));
    }
    let replicas = "kafka_server_replicamanager_offlinereplicacount";
    assert_eq!([1, 2, 3].map(|id| nodes.metric(id, replicas)), [0, 4, 0]);
}

#[test]
fn a_node_is_drained_while_another_dies_and_then_forgotten() {
    let mut nodes = Nodes::trio("drain", "default.replication.factor=1\n");
    nodes.ok("cluster health --wait=2m");
    nodes.ok("topic create orders -p 12 -r 2");
    nodes.ok("topic produce orders a b c");
    let refused = nodes.ask("cluster remove 3");
    assert_eq!(refused.code, 1);
    assert!(refused.err.contains("node 3 is still running; stop it first"), "{}", refused.err);

    let mut draining = nodes.command("cluster drain 3 --execute --at-a-time 1");
    let mut draining = draining.stdout(std::process::Stdio::null()).spawn().unwrap();
    nodes.kill(2);
    // While two of three are there, partitions with two replicas have no other place.
    assert!(!draining.wait().unwrap().success());
    nodes.run(2);
    nodes.ok("cluster health --wait=2m");
    nodes.ok("cluster drain 3 --execute");
    let all = described(&nodes, "orders");
    let nodes_of = members(&all, "replicas");
    assert!(nodes_of.iter().all(|ids| !ids.as_array().unwrap().contains(&json!(3))), "{all}");

    nodes.kill(3);
    let mut told = String::new();
    until("node 3 is taken for dead, and removed", || {
        let done = nodes.ask("cluster remove 3");
        told = done.out + &done.err;
        done.code == 0
    });
    assert_eq!(
        told,
        "Removed node 3 from the controller quorum; 2 voter(s) remain.\nRemoved node 3.\n"
    );
    assert_eq!(nodes.ask("cluster remove 3").code, 4);
    nodes.ok("cluster health --wait=1m");
    assert_eq!(nodes.ok("topic consume orders").lines().count(), 3);
}

#[test]
fn an_unclean_election_tells_which_offsets_are_lost() {
    let mut nodes =
        Nodes::trio("unclean", "unclean.leader.election.enable=true\nmin.insync.replicas=1\n");
    nodes.ok("cluster health --wait=2m");
    nodes.ok("topic create orders -p 1 -r 2");
    nodes.ok("topic produce orders a b");
    let all = described(&nodes, "orders");
    let id = |value: &Value| usize::try_from(value.as_u64().unwrap()).unwrap();
    let leader = id(members(&all, "leader")[0]);
    let replicas = members(&all, "replicas")[0].as_array().unwrap().iter().map(id);
    let follower = replicas.into_iter().find(|id| *id != leader).unwrap();
    nodes.kill(follower);
    nodes.ok("topic produce orders c d e");
    // Commands fail until it is known that a node is gone.
    let now = |nodes: &Nodes, name: &str| -> Value {
        let done = nodes.ask("topic describe orders -o json");
        let all: Value = serde_json::from_str(&done.out).unwrap_or_default();
        all[0]["partitions"][0][name].clone()
    };
    // The follower was not there when they were committed, and leads alone.
    until("the follower is out of sync", || now(&nodes, "isr") == json!([leader]));
    nodes.kill(leader);
    nodes.run(follower);
    until("the follower leads", || now(&nodes, "leader") == json!(follower));
    nodes.run(leader);
    nodes.ok("cluster health --wait=2m");
    let said = nodes.said(leader);
    assert!(said.contains("offsets 2 to 4 are lost: the leader does not have them after an unclean leader election"), "{said}");
    assert_eq!(nodes.ok("topic consume orders").lines().count(), 2);
}

/// What a controller answers to a broker that forwards a request of a client.
fn forwarded_to(controller: &str) -> i16 {
    let name = m::DefaultPrincipalData {
        type_: "User".into(),
        name: "alice".into(),
        ..Default::default()
    };
    let principal = [&[0, 0][..], &encode_to_bytes(&name, 0).unwrap()].concat();
    let create = m::CreateTopicsRequest { validate_only: true, ..Default::default() };
    let envelope = m::EnvelopeRequest {
        request_data: encode_request(7, 9, None, &create).unwrap().bytes.slice(4..),
        request_principal: Some(principal.into()),
        client_host_address: Bytes::from_static(&[127, 0, 0, 1]),
        ..Default::default()
    };
    answer_of(controller, 0, &envelope).error_code
}

/// What a controller answers to a request of this version.
fn answer_of<R: ApiRequest>(controller: &str, version: i16, request: &R) -> R::Response {
    let mut stream = TcpStream::connect(controller).unwrap();
    stream.write_all(&encode_request(version, 1, None, request).unwrap().bytes).unwrap();
    let mut size = [0; 4];
    stream.read_exact(&mut size).unwrap();
    let mut answer = vec![0; u32::from_be_bytes(size) as usize];
    stream.read_exact(&mut answer).unwrap();
    decode_response::<R>(answer.into(), version).unwrap().1
}

#[test]
fn a_controller_that_is_not_active_says_so_on_the_envelope() {
    let nodes = Nodes::trio("envelope", "");
    nodes.ok("cluster health --wait=2m");
    let mut codes = crate::support::nodes::IDS.map(|id| forwarded_to(&nodes.controller(id)));
    codes.sort_unstable();
    let not_active = ErrorCode::NotController.code();
    assert_eq!(codes, [0, not_active, not_active]);
}

#[test]
fn each_broker_changes_its_loggers_and_checks_settings_against_its_own_files() {
    let nodes = Nodes::trio("own-settings", "");
    nodes.ok("cluster health --wait");
    for id in IDS {
        nodes.ok(&format!("config set broker-logger {id} root=DEBUG"));
        nodes.ok(&format!("config set broker-logger {id} root=INFO"));
        let cordon = |owner: usize| {
            let dir = nodes.config(owner).with_extension("").join("b");
            nodes.ask(&format!("config set broker {id} cordoned.log.dirs={}", dir.display()))
        };
        let (own, foreign) = (cordon(id), cordon(id % 3 + 1));
        assert_eq!(own.code, 0, "broker {id}: {}", own.err);
        assert!(foreign.err.contains("not in log.dirs"), "broker {id}: {}", foreign.err);
        nodes.ok(&format!("config set broker {id} log.cleaner.backoff.ms=9000"));
    }
}

#[test]
fn every_controller_names_the_active_one() {
    let nodes = Nodes::trio("controllers", "");
    nodes.ok("cluster health --wait=2m");
    let request = m::DescribeClusterRequest { endpoint_type: 2, ..Default::default() };
    let named = crate::support::nodes::IDS
        .map(|id| answer_of(&nodes.controller(id), 2, &request).controller_id);
    let active = named[0];
    assert_eq!(named, [active; 3]);
    let id = usize::try_from(active).unwrap();
    assert_eq!(forwarded_to(&nodes.controller(id)), 0);
}

#[test]
fn what_brokers_replicate_is_not_counted_as_read_by_clients() {
    let nodes = Nodes::trio("traffic", SETTINGS);
    nodes.ok("cluster health --wait=2m");
    nodes.ok("topic create orders -p 1");
    nodes.ok("topic produce orders a b c");
    let written = nodes.sum("kafka_server_brokertopicmetrics_bytesin_total");
    until("both followers have it", || {
        nodes.sum("kafka_server_brokertopicmetrics_replicationbytesout_total") == 2 * written
    });
    assert_eq!(nodes.sum("kafka_server_brokertopicmetrics_bytesout_total"), 0);
    nodes.ok("topic consume orders");
    assert_eq!(nodes.sum("kafka_server_brokertopicmetrics_bytesout_total"), written);
}

#[test]
fn followers_come_to_a_new_leader_though_they_wait_for_its_other_partitions() {
    // A fetch that waits for nothing but records comes back after 30 s, when the clients have given up.
    let long = "replica.fetch.wait.max.ms=120000\nreplica.lag.time.max.ms=300000\n\
                replica.socket.timeout.ms=300000\n";
    let mut nodes = Nodes::trio("followers", &(SETTINGS.to_owned() + long));
    nodes.ok("cluster health --wait=2m");
    nodes.ok("topic create idle -p 6");
    nodes.ok("topic create orders -p 6");
    for word in ["a", "b"] {
        for partition in 0..6 {
            nodes.ok(&format!(
                "topic produce orders {word} --partition {partition} --timeout-ms 15000"
            ));
        }
        nodes.kill(1);
    }
}

#[test]
fn replication_continues_while_partitions_move_between_fetchers() {
    // A move that waited for a parked fetch would outlast the producer's timeout.
    let settings = "replica.fetch.wait.max.ms=120000\nreplica.lag.time.max.ms=300000\n\
                    replica.socket.timeout.ms=300000\nnum.replica.fetchers=3\n";
    let nodes = Nodes::trio("fetchers", &(SETTINGS.to_owned() + settings));
    nodes.ok("cluster health --wait=2m");
    nodes.ok("topic create orders -p 9");
    let alter = format!("kafka-configs --bootstrap-server {} --alter", nodes.address(1));
    for change in [
        "--entity-type topics --entity-name orders --add-config flush.messages=1",
        "--entity-type brokers --entity-default --add-config num.replica.fetchers=2",
    ] {
        nodes.ok(&format!("{alter} {change}"));
        for partition in 0..9 {
            nodes.ok(&format!("topic produce orders a --partition {partition} --timeout-ms 15000"));
        }
    }
    assert_eq!(nodes.ok("topic consume orders").lines().count(), 18);
}

#[test]
fn every_replica_tells_which_producers_it_knows() {
    let nodes = Nodes::trio("producers", SETTINGS);
    nodes.ok("cluster health --wait=2m");
    nodes.ok("topic create orders -p 1");
    nodes.ok("topic produce orders a b c");
    for id in crate::support::nodes::IDS {
        let address = nodes.address(id);
        let command = format!(
            "kafka-transactions --bootstrap-server {address} describe-producers --topic orders \
             --partition 0 --broker-id {id}"
        );
        until("the replica has it", || nodes.ok(&command).lines().count() == 2);
    }
}

#[test]
fn kafkas_tools_may_ask_any_controller() {
    let nodes = Nodes::trio("controllers", "");
    nodes.ok("cluster health --wait=2m");
    for id in IDS {
        let tool = |name: &str, words: &str| {
            nodes.ok(&format!(
                "kafka-{name} --bootstrap-controller {} {words}",
                nodes.controller(id)
            ))
        };
        assert!(tool("metadata-quorum", "describe --status").contains("LeaderId:"));
        assert!(tool("cluster", "cluster-id").starts_with("Cluster ID: "));
        let endpoints = tool("cluster", "list-endpoints");
        assert_eq!(endpoints.matches(" controller ").count(), 3, "{endpoints}");
        assert!(tool("features", "describe").contains("metadata.version"));
        // Only the active one does this.
        let refused = format!(
            "kafka-cluster unregister --id 9 --bootstrap-controller {}",
            nodes.controller(id)
        );
        let refused = nodes.ask(&refused);
        assert!(refused.err.contains("BrokerIdNotRegistered"), "{}", refused.err);
    }
}

#[test]
fn a_node_that_comes_back_at_another_address_is_found() {
    let mut nodes = Nodes::trio("moved", "default.replication.factor=3\nmin.insync.replicas=2\n");
    nodes.ok("cluster health --wait=2m");
    nodes.ok("topic create orders -p 3 -r 3");
    nodes.kill(3);
    nodes.move_away(3);
    nodes.run(3);
    nodes.ok("cluster health --wait=2m");
    // Its vote is needed now, and it leads partitions.
    nodes.kill(1);
    until("other leaders", || nodes.ask("topic produce orders one two three").code == 0);
    assert_eq!(nodes.ok("topic consume orders -o json").lines().count(), 3);
}

#[test]
fn one_controller_that_is_left_goes_on_with_new_ones() {
    let mut nodes = Nodes::trio("left", "controller.quorum.auto.join.enable=true\n");
    nodes.ok("cluster health --wait=2m");
    nodes.ok("topic create orders -p 1 -r 3");
    nodes.ok("topic produce orders one two three");
    [3, 2, 1].into_iter().for_each(|id| nodes.kill(id));
    let standalone = format!("storage standalone --config {}", nodes.config(1).display());
    assert!(nodes.ok(&standalone).contains("voters 1, 2, 3; the metadata log ends at"));
    assert!(nodes.ok(&format!("{standalone} --execute")).contains("Node 1 is now the only voter"));
    nodes.run(1);
    until("the others taken for dead", || {
        let told = nodes.ask("cluster health").out;
        told.contains("broker 2 is down") && told.contains("broker 3 is down")
    });
    let server = format!("--bootstrap-server {}", nodes.address(1));
    let all = "--election-type unclean --all-topic-partitions";
    nodes.ok(&format!("kafka-leader-election {server} {all}"));
    // The others come back with new disks.
    let identity = std::fs::read_to_string(nodes.config(1).with_file_name("1/a/meta.properties"));
    let identity = identity.unwrap();
    let cluster = identity.lines().find_map(|line| line.strip_prefix("cluster.id=")).unwrap();
    for id in [2, 3] {
        let config = nodes.config(id);
        std::fs::remove_dir_all(config.with_file_name(id.to_string())).unwrap();
        let config = config.display();
        nodes.ok(&format!("storage format -N --cluster-id {cluster} --config {config}"));
    }
    nodes.run(2);
    nodes.run(3);
    nodes.ok("cluster health --wait=2m");
    assert_eq!(nodes.ok("topic consume orders -o json").lines().count(), 3);
    let voters = || {
        let info: Value = serde_json::from_str(&nodes.ok("cluster info -o json")).unwrap();
        let members = info["quorum"]["members"].as_array().unwrap().iter();
        members.filter(|member| member["role"] != "observer").count()
    };
    until("three voters", || voters() == 3);
}

#[test]
fn the_controller_logs_fencing_elections_and_isr_changes_with_their_reasons() {
    let mut nodes = Nodes::trio("decisions", SETTINGS);
    nodes.ok("cluster health --wait=2m");
    nodes.ok("topic create orders -p 6");
    let logged = |nodes: &Nodes, parts: [&str; 2]| {
        until(&parts.join(" ... "), || {
            let log = IDS.map(|id| nodes.said(id)).concat();
            log.lines().any(|line| parts.iter().all(|part| line.contains(part)))
        });
    };
    nodes.kill(2);
    logged(&nodes, [" fencing broker 2: ", " broker 2 "]);
    logged(&nodes, [": elected leader ", " broker 2 "]);
    nodes.run(2);
    logged(&nodes, ["unfencing broker 2: ", "has caught up"]);
    logged(&nodes, [": ISR [", " requested it"]);
}

#[cfg(target_os = "linux")]
#[test]
fn coordinators_load_on_threads_of_their_own() {
    let mut nodes = Nodes::trio("loads", "offsets.topic.num.partitions=1\n");
    nodes.ok("cluster health --wait=2m");
    nodes.ok("topic create orders");
    nodes.ok("topic produce orders a");
    nodes.ok("topic consume orders -g readers");
    let coordinator = described(&nodes, "__consumer_offsets")["partitions"][0]["leader"].as_u64();
    nodes.kill(coordinator.unwrap() as usize);
    // A thread starts with its first job.
    until("a load thread", || nodes.threads().iter().any(|name| name == "ottla-load"));
}
