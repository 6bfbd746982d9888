//! The first view: how the cluster is, and what is going on.

use ottla_security::{Operation, Resource};
use serde_json::{Value, json};

use super::topics::Row;
use super::{Context, Handled, health, nodes, topics};

/// Topics and groups that are shown here.
const SHOWN: usize = 5;

pub(super) async fn get(ctx: Context<'_>) -> Handled {
    let cluster = &ctx.console.cluster;
    let image = cluster.broker.image();
    // About nodes those are told who may see the cluster.
    let may_see = ctx.may(Operation::Describe, Resource::Cluster);
    let seen = cluster.nodes().await;
    let marks = if may_see {
        health::find(&cluster.broker, &seen.latest, |topic| ctx.may_describe_topic(topic))
    } else {
        Vec::new()
    };
    let nodes: Vec<Value> = if may_see { nodes::rows(ctx, &seen) } else { Vec::new() };
    let mut rows = topics::rows(ctx).await;
    let partitions: usize = rows.iter().map(|row| row.partitions).sum();
    let sum = |of: fn(&Row) -> Option<f64>| {
        rows.iter()
            .filter_map(of)
            .fold(None, |sum: Option<f64>, rate| Some(sum.unwrap_or(0.0) + rate))
    };
    let traffic = json!({
        "records_in": sum(|row| row.records_in),
        "bytes_in": sum(|row| row.bytes_in),
        "bytes_out": sum(|row| row.bytes_out),
    });
    let count = rows.len();
    let traffic_of = |row: &Row| row.bytes_in.unwrap_or(0.0) + row.bytes_out.unwrap_or(0.0);
    rows.retain(|row| traffic_of(row) > 0.0);
    rows.sort_by(|a, b| traffic_of(b).total_cmp(&traffic_of(a)));
    let mut groups = super::groups::rows(ctx).await;
    let group_count = groups.len();
    groups.retain(|group| group.lag > 0);
    groups.sort_by_key(|group| std::cmp::Reverse(group.lag));
    Ok(json!({
        "cluster": cluster.broker.cluster_id(),
        "node": cluster.broker.node_id().0,
        "version": env!("CARGO_PKG_VERSION"),
        "may_see_nodes": may_see,
        "marks": marks,
        "nodes": nodes,
        "brokers": image.broker_count(),
        "topics": count,
        "partitions": partitions,
        "groups": group_count,
        "traffic": traffic,
        "busiest": rows.iter().take(SHOWN).map(Row::get).collect::<Vec<_>>(),
        "behind": groups.iter().take(SHOWN).collect::<Vec<_>>(),
    }))
}
