//! Consumer lag and the dashboards' series in a cluster whose partitions each have one replica.

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::support::nodes::{IDS, Nodes};
use crate::support::{call_at, until};
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_protocol::messages as m;
use serde_json::{Value, json};

const SETTINGS: &str = "broker.session.timeout.ms=3000\nbroker.heartbeat.interval.ms=500\n";

/// The samples of a family on these nodes.
fn samples(nodes: &Nodes, ids: &[usize], family: &str) -> Vec<f64> {
    let pages: String = ids.iter().map(|id| nodes.get(*id, "/metrics")).collect();
    let lines = pages.lines().filter_map(|line| line.strip_prefix(family));
    let lines = lines.filter(|rest| rest.starts_with(['{', ' ']) && !rest.contains("topic=\"__"));
    let mut values: Vec<f64> =
        lines.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect();
    values.sort_by(f64::total_cmp);
    values
}

fn api(nodes: &Nodes, id: usize, path: &str) -> Value {
    let response = nodes.get(id, &format!("/api/v1/{path}"));
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

/// The lag and the number of partitions with unknown lag in each row.
fn lags(rows: &Value) -> Value {
    rows.as_array().into_iter().flatten().map(|row| json!([row["lag"], row["unknown"]])).collect()
}

/// Starts the share group `workers` at offset 1 of every partition. Returns whether that succeeded.
fn start_share_group(nodes: &Nodes) -> bool {
    use m::alter_share_group_offsets_request as alter;
    let partition = |partition_index| alter::AlterShareGroupOffsetsRequestPartition {
        partition_index,
        start_offset: 1,
        ..Default::default()
    };
    let topic = alter::AlterShareGroupOffsetsRequestTopic {
        topic_name: "orders".into(),
        partitions: (0..3).map(partition).collect(),
        ..Default::default()
    };
    let request = m::AlterShareGroupOffsetsRequest {
        group_id: "workers".into(),
        topics: vec![topic],
        ..Default::default()
    };
    let mut stream = TcpStream::connect(nodes.address(1)).unwrap();
    stream.write_all(&encode_request(0, 1, None, &request).unwrap().bytes).unwrap();
    let mut size = [0; 4];
    stream.read_exact(&mut size).unwrap();
    let mut frame = vec![0; u32::from_be_bytes(size) as usize];
    stream.read_exact(&mut frame).unwrap();
    let (_, response) =
        decode_response::<m::AlterShareGroupOffsetsRequest>(frame.into(), 0).unwrap();
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    response.error_code == 0 && partitions.all(|partition| partition.error_code == 0)
}

/// Node 1 coordinates the groups, node 2 has the share state, and each node has three records of `orders`.
fn start() -> Nodes {
    let nodes = Nodes::trio("lag", SETTINGS);
    nodes.ok("cluster health --wait=2m");
    for (topic, replicas) in
        [("__consumer_offsets", "1"), ("__share_group_state", "2"), ("orders", "1,2,3")]
    {
        let address = nodes.address(1);
        let create = format!("kafka-topics --bootstrap-server {address} --create --topic {topic}");
        nodes.ok(&format!("{create} --replica-assignment {replicas}"));
    }
    for partition in 0..3 {
        nodes.ok(&format!("topic produce orders --partition {partition} a b c"));
    }
    nodes.ok("group reset readers --topic orders --to earliest --execute");
    until("the share group has offsets", || start_share_group(&nodes));
    nodes
}

#[test]
fn lag_is_complete_or_marked_as_unknown() {
    let mut nodes = start();
    for (family, want) in [
        ("kafka_consumergroup_lag", &[2.0, 2.0, 2.0, 3.0, 3.0, 3.0][..]),
        ("kafka_consumergroup_lag_sum", &[6.0, 9.0]),
        ("kafka_consumergroup_current_offset_sum", &[0.0, 3.0]),
        ("kafka_consumergroup_members", &[0.0, 0.0]),
        ("ottla_consumergroup_lag_unknown_partitions", &[0.0, 0.0]),
        ("ottla_consumergroup_time_lag_unknown_offsets", &[0.0, 0.0, 0.0]),
        ("kafka_brokers", &[3.0]),
        ("kafka_broker_info", &[1.0, 1.0, 1.0]),
        ("kafka_topic_partitions", &[3.0]),
        ("kafka_topic_partition_current_offset", &[3.0, 3.0, 3.0]),
        ("kafka_topic_partition_leader", &[1.0, 2.0, 3.0]),
        ("kafka_cluster_partition_underminisr", &[0.0, 0.0, 0.0]),
    ] {
        until(family, || samples(&nodes, &IDS, family) == want);
    }
    let seconds = samples(&nodes, &IDS, "kafka_consumergroup_lag_seconds");
    assert!(seconds.iter().all(|age| (0.001..600.0).contains(age)), "{seconds:?}");
    for family in ["raftmetrics_log_end_offset", "raftchannelmetrics_request_total"] {
        assert!(samples(&nodes, &IDS, &format!("kafka_server_{family}"))[2] > 0.0, "{family}");
    }
    let shows = |nodes: &Nodes, want: Value| {
        for (path, rows) in
            [("groups", "rows"), ("overview", "behind"), ("topics/orders", "readers")]
        {
            until(path, || lags(&api(nodes, 2, path)[rows]) == want);
        }
        let pages = || json!([api(nodes, 2, "groups/readers"), api(nodes, 2, "groups/workers")]);
        until("the groups' pages", || lags(&pages()) == want);
    };
    shows(&nodes, json!([[9, 0], [6, 0]]));
    until("no group is missing", || api(&nodes, 2, "groups")["unavailable_coordinators"] == 0);

    nodes.kill(3);
    for (family, want) in [
        ("kafka_topic_partition_leader", &[-1.0, 1.0, 2.0][..]),
        ("kafka_cluster_partition_underminisr", &[0.0, 0.0, 1.0]),
        ("kafka_consumergroup_lag", &[2.0, 2.0, 3.0, 3.0]),
        ("kafka_consumergroup_lag_sum", &[]),
        ("ottla_consumergroup_lag_unknown_partitions", &[1.0, 1.0]),
    ] {
        until(family, || samples(&nodes, &[1, 2], family) == want);
    }
    shows(&nodes, json!([[6, 1], [4, 1]]));

    nodes.run(3);
    nodes.ok("cluster health --wait=2m");
    nodes.kill(1);
    let family = "ottla_group_coordinators_unavailable";
    until(family, || samples(&nodes, &[2, 3], family) == [0.0, 1.0]);
    until("the groups are missing", || api(&nodes, 2, "overview")["unavailable_coordinators"] == 1);
}

#[test]
fn assigned_partitions_without_a_commit_have_their_own_series() {
    let mut nodes = start();
    nodes.ok("group reset stuck --topic orders:0 --to 2 --execute");
    nodes.ok("topic trim-prefix orders -p 1 --offset 1 --execute");
    let join = m::ConsumerGroupHeartbeatRequest {
        group_id: "stuck".into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["orders".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let shows = |nodes: &Nodes, series: &[f64], row: Value| {
        until("the uncommitted lag", || {
            // Joining again keeps the member's session alive.
            call_at(&nodes.address(1), 1, &join);
            samples(nodes, &[1], "ottla_consumergroup_uncommitted_partitions") == [2.0]
                && samples(nodes, &[1], "ottla_consumergroup_uncommitted_lag") == series
                && samples(nodes, &[1], "kafka_consumergroup_lag_sum").first() == Some(&1.0)
                && lags(&api(nodes, 2, "groups")["rows"])[1] == row
        });
    };
    shows(&nodes, &[5.0], json!([6, 0]));
    nodes.kill(3);
    shows(&nodes, &[], json!([3, 1]));
}
