//! The nodes and their disks.

use ottla_metadata::BrokerRegistration;
use ottla_protocol::ids::BrokerId;
use ottla_security::{Operation, Resource};
use serde_json::{Value, json};

use super::{Context, Handled};
use crate::cluster::{ReportError, Samples, rate};
use crate::reports::node::Node;

/// The brokers, as one who may see the cluster sees them.
pub(super) fn rows(ctx: Context<'_>, seen: &Samples<Node>) -> Vec<Value> {
    let broker = &ctx.console.cluster.broker;
    let image = broker.image();
    let controller = broker.quorum.leader("").id;
    let mut led: std::collections::BTreeMap<BrokerId, usize> = Default::default();
    for (_, partition) in image.topics().flat_map(|topic| topic.partitions()) {
        *led.entry(partition.leader).or_default() += 1;
    }
    let row = |registration: &BrokerRegistration| {
        let id = registration.id;
        let reports = seen.latest.get(&id.0);
        let node = reports.and_then(|reports| reports.as_ref().ok());
        let state = match reports {
            Some(Ok(node)) if node.ready => "up",
            Some(Ok(_)) => "starting",
            Some(Err(ReportError::Fenced)) | None => "down",
            Some(Err(ReportError::Failed(_))) => "silent",
            Some(Err(ReportError::Unsupported)) => "up",
        };
        let before = seen
            .before
            .as_ref()
            .and_then(|(old, seconds)| Some((old.get(&id.0)?.as_ref().ok()?, *seconds)));
        let cpu = node.zip(before).map(|(now, (then, seconds))| {
            (now.process.cpu_seconds - then.process.cpu_seconds).max(0.0) / seconds.max(0.001)
        });
        let requests = node
            .zip(before)
            .and_then(|(now, (then, seconds))| rate(now.requests, Some(then.requests), seconds));
        let addresses = registration.listeners.iter().map(
            |listener| json!({"name": listener.name, "host": listener.host, "port": listener.port}),
        );
        json!({
            "id": id.0,
            "state": state,
            "is_ottla": !matches!(reports, Some(Err(ReportError::Unsupported))),
            "is_controller": controller == id,
            "rack": registration.rack,
            "leads": led.get(&id).copied().unwrap_or(0),
            "listeners": addresses.collect::<Vec<Value>>(),
            "version": node.map(|node| &node.version),
            "cpu": cpu,
            "requests": requests,
            "process": node.map(|node| &node.process),
            "connections": node.map(|node| node.connections),
            "directories": node.map(|node| &node.directories),
            "certificates": node.map(|node| &node.certificates),
        })
    };
    image.brokers().map(row).collect()
}

pub(super) async fn list(ctx: Context<'_>) -> Handled {
    ctx.check(Operation::Describe, Resource::Cluster)?;
    let seen = ctx.console.cluster.nodes().await;
    let rows = rows(ctx, &seen);
    Ok(json!({"total": rows.len(), "from": 0, "rows": rows}))
}
