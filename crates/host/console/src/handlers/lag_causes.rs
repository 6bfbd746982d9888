//! Adds what only the nodes know to the diagnosis of a group's lag.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_broker::observability::names::shortened;
use ottla_client::admin::groups::{Group, GroupMember};
use ottla_client::admin::lag::PartitionLag;
use ottla_client::admin::lag_causes::{self, Observed, RecordPosition};
use ottla_client::admin::share_deliveries::DeliveriesByPartition;
use ottla_client::advice::with_start;
use ottla_client::{Cluster as Kafka, TopicPartition};
use ottla_protocol::ids::PartitionIndex;

use super::Context;
use super::health::{Degraded, degradation, describe_replicas};
use crate::advice;
use crate::api::{Connection, LagCause, RecordAt};

/// A client counts as throttled for this long after its latest quota throttle ended.
const THROTTLED_MS: i64 = 10_000;
/// The time limit of a lookup that only adds detail.
pub(super) const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Collects the evidence that the Kafka protocol does not have, and the leaders' reports on a share group.
pub(super) async fn observe(
    ctx: Context<'_>,
    kafka: &mut Kafka,
    group: &Group,
    rows: &[PartitionLag],
) -> (Observed, DeliveriesByPartition) {
    let cluster = &ctx.console.cluster;
    // This starts the count of epoch changes.
    cluster.groups().await;
    let mut observed = Observed {
        offline: offline_partitions(ctx, rows),
        throttled: throttled_members(ctx, group).await,
        epoch_changes: cluster.epoch_changes(&group.id),
        ..Observed::default()
    };
    let rows = Vec::from_iter(rows);
    let mut deliveries = DeliveriesByPartition::new();
    let lookup = kafka.find_deliveries(group, &rows, &mut observed.waiting, &mut deliveries);
    let _ = tokio::time::timeout(OPTIONAL_TIMEOUT, lookup).await;
    (observed, deliveries)
}

pub(super) async fn find(
    ctx: Context<'_>,
    kafka: &mut Kafka,
    group: &Group,
    rows: &[PartitionLag],
    observed: &Observed,
    deliveries: &DeliveriesByPartition,
) -> Vec<LagCause> {
    let program = advice::program(&ctx.console.cluster);
    let convert = |found: lag_causes::LagCause| LagCause {
        cause: found.name,
        message: with_start(&found.message, &program),
        record: found.record.map(|RecordPosition { partition, offset }| RecordAt {
            topic: partition.topic,
            partition: partition.partition,
            offset,
        }),
    };
    kafka
        .find_lag_causes(group, rows, observed, deliveries, OPTIONAL_TIMEOUT)
        .await
        .into_iter()
        .map(convert)
        .collect()
}

/// The group's offline partitions, by their replicas.
fn offline_partitions(
    ctx: Context<'_>,
    rows: &[PartitionLag],
) -> Vec<(Vec<TopicPartition>, String)> {
    let image = ctx.console.cluster.broker.image();
    let mut by_replicas: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for row in rows {
        let topic = image.topic(&row.partition.topic);
        let found =
            topic.and_then(|topic| topic.partition(PartitionIndex(row.partition.partition)));
        if let Some(Degraded::Offline(nodes)) = found.and_then(|found| degradation(&image, found)) {
            by_replicas.entry(nodes).or_default().push(row.partition.clone());
        }
    }
    let describe =
        |(nodes, partitions)| (partitions, describe_replicas(&nodes, |id| image.is_alive(id)));
    by_replicas.into_iter().map(describe).collect()
}

async fn throttled_members(ctx: Context<'_>, group: &Group) -> BTreeSet<String> {
    let cluster = &ctx.console.cluster;
    let since = cluster.broker.env().now().wall.0 - THROTTLED_MS;
    let clients = cluster.clients().await.into_values().flatten().flatten();
    let identify = |Connection { client_id, address, .. }| {
        let host = address.rsplit_once(':').map_or("", |(host, _)| host);
        (client_id, host.trim_matches(['[', ']']).to_owned())
    };
    let throttled: BTreeSet<_> =
        clients.filter(|it| it.throttled_until > since).map(|it| identify(it.connection)).collect();
    let is_throttled = |member: &&GroupMember| {
        throttled.contains(&(
            shortened(&member.client_id).into_owned(),
            member.host.trim_start_matches('/').to_owned(),
        ))
    };
    group.members.iter().filter(is_throttled).map(|member| member.id.clone()).collect()
}
