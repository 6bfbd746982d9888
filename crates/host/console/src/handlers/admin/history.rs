//! `GET history`: the cluster's throughput and total lag in the last hour.

use ottla_security::{Operation, Resource};

use super::{Context, Handled};
use crate::admin_api::History;
use crate::cluster::ReportError;
use crate::history::{INTERVAL_MS, merge};

pub(super) async fn get(ctx: Context<'_>) -> Handled<History> {
    ctx.check(Operation::Describe, Resource::Cluster)?;
    let cluster = &ctx.console.cluster;
    // Read the clock first: brokers respond at once, but a frozen one delays the end of the query.
    let now = cluster.broker.env().now().wall.0;
    let reports = cluster.histories().await;
    let is_missing =
        |id: &&i32| !matches!(reports.get(id), Some(Ok(Some(_)) | Err(ReportError::Fenced)));
    Ok(History {
        interval_ms: INTERVAL_MS,
        points: merge(reports.values().flatten().flatten(), now),
        missing_nodes: reports.keys().filter(is_missing).copied().collect(),
    })
}
