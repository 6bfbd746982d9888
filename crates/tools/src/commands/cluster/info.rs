//! `ottla cluster info`: shows the brokers, the controller quorum and the feature levels.

use serde_json::{Value, json};

use crate::client::Cluster;
use crate::failure::{Outcome, check, print_error};
use crate::io::output::{Out, array, cell, show_bytes, table};

pub(super) async fn run(cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let metadata = cluster.metadata(Some(&[])).await?;
    let features = cluster.finalized_features().await?;
    let quorum = quorum(cluster).await?;
    let controller = quorum.as_ref().and_then(|quorum| quorum.get("leader").cloned());
    let mut brokers = Vec::new();
    for broker in &metadata.brokers {
        let (dirs, used) = match stored(cluster, broker.node_id).await {
            Ok((dirs, bytes)) => (dirs, Some(bytes)),
            Err(failure) => {
                print_error(format_args!("ottla: broker {}: {failure}", broker.node_id));
                (0, None)
            }
        };
        brokers.push(json!({
            "broker": broker.node_id,
            "host": &*broker.host,
            "port": broker.port,
            "rack": broker.rack.as_deref(),
            "directories": dirs,
            "bytes": used,
        }));
    }
    let value = json!({
        "cluster_id": metadata.cluster_id.as_deref(),
        "controller": controller.unwrap_or_else(|| metadata.controller_id.into()),
        "brokers": brokers,
        "quorum": quorum,
        "features": features,
    });
    out.report(&value, || text(&value))
}

fn text(value: &Value) -> String {
    let mut brokers = array(value, "brokers").to_vec();
    for broker in &mut brokers {
        if let Some(bytes) = broker["bytes"].as_u64() {
            broker["data"] = show_bytes(bytes).into();
        }
    }
    let mut text = format!(
        "Cluster:     {}\nController:  {}\n\n{}",
        cell(value.get("cluster_id")),
        cell(value.get("controller")),
        table(&["broker", "host", "port", "rack", "directories", "data"], &brokers)
    );
    if let Some(members) = value.pointer("/quorum/members").and_then(Value::as_array) {
        text.push('\n');
        text.push_str(&table(&["node", "role", "log_end", "behind"], members));
    }
    if let Some(features) = value.get("features").and_then(Value::as_object) {
        let rows: Vec<_> =
            features.iter().map(|(name, level)| json!({"feature": name, "level": level})).collect();
        text.push('\n');
        text.push_str(&table(&["feature", "level"], &rows));
    }
    text
}

async fn quorum(cluster: &mut Cluster) -> Outcome<Option<Value>> {
    let Some(part) = cluster.describe_quorum_if_supported().await? else { return Ok(None) };
    let voters = part.current_voters.iter().map(|state| (state, "voter"));
    let observers = part.observers.iter().map(|state| (state, "observer"));
    let end = part.current_voters.iter().map(|state| state.log_end_offset).max().unwrap_or(0);
    let members = voters.chain(observers).map(|(state, role)| {
        json!({
            "node": state.replica_id,
            "role": if state.replica_id == part.leader_id { "leader" } else { role },
            "log_end": state.log_end_offset,
            "behind": (end - state.log_end_offset).max(0),
        })
    });
    Ok(Some(json!({
        "leader": part.leader_id,
        "epoch": part.leader_epoch,
        "high_watermark": part.high_watermark,
        "members": members.collect::<Vec<_>>(),
    })))
}

/// Returns the number of a broker's log directories and their total size in bytes.
async fn stored(cluster: &mut Cluster, broker: i32) -> Outcome<(usize, i64)> {
    let response = cluster.describe_log_dirs(broker, None).await?;
    check("DescribeLogDirs", response.error_code, None)?;
    let topics = response.results.iter().flat_map(|directory| &directory.topics);
    let partitions = topics.flat_map(|topic| &topic.partitions);
    Ok((response.results.len(), partitions.map(|part| part.partition_size).sum()))
}
