//! `GET nodes`: the brokers with their resource usage and log directories.

use std::collections::BTreeMap;

use ottla_health::{Broker, ClusterState};
use ottla_metadata::{BrokerRegistration, Image};
use ottla_security::{Operation, Resource};

use super::{Context, Handled, health};
use crate::api::{Listener, Node, NodeRow, Page};
use crate::cluster::{ReportError, Samples, rate};
use crate::reports::node::NodeReport;

/// Describes every registered broker. The caller must have Describe on the cluster.
pub(super) fn rows(
    ctx: Context<'_>,
    samples: &Samples<NodeReport>,
    cluster: &ClusterState,
) -> Vec<Node> {
    let broker = &ctx.console.cluster.broker;
    let image = broker.image();
    let mut leader_counts = BTreeMap::new();
    for (_, partition) in image.topics().flat_map(|topic| topic.partitions()) {
        *leader_counts.entry(partition.leader).or_default() += 1;
    }
    let row = |registration: &BrokerRegistration| {
        let id = registration.id;
        let result = samples.latest.get(&id.0);
        let report = result.and_then(|result| result.as_ref().ok());
        let is_starting = report.is_some_and(|report| !report.ready);
        let state = if is_starting {
            "starting"
        } else {
            match cluster.broker(id.0) {
                Some(Broker::Up) => "up",
                Some(Broker::Unresponsive(_)) => "silent",
                Some(Broker::Down) | None => "down",
            }
        };
        let has_reported =
            cluster.nodes.get(&id.0).is_some_and(|node| node.report.known().is_some());
        let interval = (samples.before.as_ref())
            .and_then(|(old, seconds)| Some((report?, old.get(&id.0)?.as_ref().ok()?, *seconds)));
        let listeners = registration.listeners.iter().cloned();
        let listeners = listeners.map(|l| Listener { name: l.name, host: l.host, port: l.port });
        Node {
            id: id.0,
            state: state.to_owned(),
            is_ottla: has_reported || !matches!(result, Some(Err(ReportError::Unsupported))),
            is_controller: cluster.quorum.leader() == Some(id.0) && state != "silent",
            rack: registration.rack.clone(),
            leader_count: leader_counts.get(&id).copied().unwrap_or(0),
            listeners: listeners.collect(),
            version: report.map(|report| report.version.clone()),
            cpu: interval.map(|(now, then, seconds)| {
                (now.process.cpu_seconds - then.process.cpu_seconds).max(0.0) / seconds.max(0.001)
            }),
            request_rate: interval
                .and_then(|(now, then, seconds)| rate(now.requests, Some(then.requests), seconds)),
            process: report.map(|report| report.process.clone()),
            connections: report.map(|report| report.connections),
            directories: report.map(|report| report.directories.clone()),
            certificates: report.map(|report| report.certificates.clone()),
        }
    };
    image.brokers().map(row).collect()
}

/// The brokers that accept no new replicas, because all their log directories are cordoned (KIP-1066).
pub(super) fn cordoned(image: &Image) -> Vec<i32> {
    let is_cordoned = |broker: &&BrokerRegistration| {
        let cordoned = broker.cordoned_dirs.as_deref().unwrap_or_default();
        !broker.log_dirs.is_empty() && broker.log_dirs.iter().all(|dir| cordoned.contains(dir))
    };
    image.brokers().filter(is_cordoned).map(|broker| broker.id.0).collect()
}

pub(super) async fn list(ctx: Context<'_>) -> Handled<Page<NodeRow>> {
    ctx.check(Operation::Describe, Resource::Cluster)?;
    let samples = ctx.console.cluster.nodes().await;
    let rows = rows(ctx, &samples, &health::state(&ctx.console.cluster, &samples.latest));
    let cordoned = cordoned(&ctx.console.cluster.broker.image());
    let row = |node: Node| NodeRow { cordoned: cordoned.contains(&node.id), node };
    let rows: Vec<_> = rows.into_iter().map(row).collect();
    Ok(Page { total: rows.len(), from: 0, rows })
}
