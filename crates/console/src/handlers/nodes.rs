//! The nodes and their disks.

use ottla_metadata::BrokerRegistration;
use ottla_protocol::ids::BrokerId;
use ottla_security::{Operation, Resource};
use serde_json::{Value, json};

use super::{Answered, Look};
use crate::cluster::{Looks, Silence, rate};
use crate::reports::node::Node;

/// The brokers, as one who may see the cluster sees them.
pub(super) fn rows(look: Look<'_>, seen: &Looks<Node>) -> Vec<Value> {
    let broker = &look.console.cluster.broker;
    let image = broker.image();
    let controller = broker.quorum.leader("").id;
    let mut led: std::collections::BTreeMap<BrokerId, usize> = Default::default();
    for (_, partition) in image.topics().flat_map(|topic| topic.partitions()) {
        *led.entry(partition.leader).or_default() += 1;
    }
    let row = |registration: &BrokerRegistration| {
        let id = registration.id;
        let told = seen.now.get(&id.0);
        let node = told.and_then(|told| told.as_ref().ok());
        let state = match told {
            Some(Ok(node)) if node.ready => "up",
            Some(Ok(_)) => "starting",
            Some(Err(Silence::Down)) | None => "down",
            Some(Err(Silence::NoAnswer(_))) => "silent",
            Some(Err(Silence::Other)) => "up",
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
            "is_ottla": !matches!(told, Some(Err(Silence::Other))),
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

pub(super) async fn list(look: Look<'_>) -> Answered {
    look.check(Operation::Describe, Resource::Cluster)?;
    let seen = look.console.cluster.nodes().await;
    let rows = rows(look, &seen);
    Ok(json!({"total": rows.len(), "from": 0, "rows": rows}))
}
