//! `ottla cluster info`: shows the brokers, the controller quorum and the feature levels.

use serde_json::{Value, json};

use crate::client::Cluster;
use crate::failure::{Outcome, check, failed, print_error};
use crate::io::output::{Out, array, cell, show_bytes, table};
use crate::shared::optional;
use crate::shared::requests::probe;

/// A summary of a broker's log directories.
struct Stored {
    directories: usize,
    bytes: i64,
    /// The free space of the fullest directory.
    free_bytes: Option<i64>,
    cordoned: Vec<String>,
}

pub(super) async fn run(cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let metadata = cluster.metadata(Some(&[])).await?;
    let features = cluster.finalized_features().await?;
    let quorum = quorum(cluster).await?;
    let controller = quorum.as_ref().and_then(|quorum| quorum.get("leader").cloned());
    let mut brokers = Vec::new();
    for broker in &metadata.brokers {
        let stored = stored(cluster, broker.node_id)
            .await
            .inspect_err(|failure| {
                print_error(format_args!("ottla: broker {}: {failure}", broker.node_id))
            })
            .ok();
        brokers.push(json!({
            "broker": broker.node_id,
            "host": &*broker.host,
            "port": broker.port,
            "rack": broker.rack.as_deref(),
            "directories": stored.as_ref().map_or(0, |it| it.directories),
            "bytes": stored.as_ref().map(|it| it.bytes),
            "free_bytes": stored.as_ref().and_then(|it| it.free_bytes),
            "cordoned_directories": stored.map(|it| it.cordoned),
        }));
    }
    let fenced = optional::fetch(cluster, async |c| c.list_fenced_brokers().await).await;
    let value = json!({
        "cluster_id": metadata.cluster_id.as_deref(),
        "controller": controller.unwrap_or_else(|| metadata.controller_id.into()),
        "brokers": brokers,
        "fenced_brokers": fenced,
        "quorum": quorum,
        "features": features,
    });
    out.report(&value, || text(&value))
}

fn text(value: &Value) -> String {
    let mut brokers = array(value, "brokers").to_vec();
    for broker in &mut brokers {
        broker["data"] = broker["bytes"].as_u64().map(show_bytes).into();
        broker["free"] = broker["free_bytes"].as_u64().map(show_bytes).into();
        broker["state"] = if broker["bytes"].is_null() { "unknown" } else { "up" }.into();
    }
    brokers.extend(
        array(value, "fenced_brokers").iter().map(|id| json!({"broker": id, "state": "down"})),
    );
    brokers.sort_by_key(|broker| broker["broker"].as_i64());
    let mut columns =
        vec!["broker", "host", "port", "rack", "directories", "data", "free", "state"];
    if brokers.iter().any(|broker| !array(broker, "cordoned_directories").is_empty()) {
        columns.push("cordoned_directories");
    }
    let mut text = format!(
        "Cluster:     {}\nController:  {}\n\n{}",
        cell(value.get("cluster_id")),
        cell(value.get("controller")),
        table(&columns, &brokers)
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

async fn stored(cluster: &mut Cluster, broker: i32) -> Outcome<Stored> {
    let response = probe(cluster, async |c| c.describe_log_dirs(broker, None).await).await?;
    let response = response
        .ok_or_else(|| failed("no response at its advertised address; run `ottla doctor`"))?;
    check("DescribeLogDirs", response.error_code, None)?;
    let topics = response.results.iter().flat_map(|directory| &directory.topics);
    let partitions = topics.flat_map(|topic| &topic.partitions);
    let cordoned = response.results.iter().filter(|directory| directory.is_cordoned);
    Ok(Stored {
        directories: response.results.len(),
        bytes: partitions.map(|part| part.partition_size).sum(),
        free_bytes: response
            .results
            .iter()
            .map(|it| it.usable_bytes)
            .filter(|free| *free >= 0)
            .min(),
        cordoned: cordoned.map(|directory| directory.log_dir.to_string()).collect(),
    })
}
