//! `GET overview`: cluster health, totals, the busiest topics and the groups with the highest lag.

use ottla_health::Assessment;
use ottla_security::{Operation, Resource};

use super::{Context, Handled, groups, health, nodes, topics};
use crate::advice;
use crate::api::{ClusterOverview, Topic, Traffic};

/// The length limit of the overview's list of topics, and of its list of groups.
const LISTED_MAX: usize = 5;

pub(super) async fn get(ctx: Context<'_>) -> Handled<ClusterOverview> {
    let cluster = &ctx.console.cluster;
    let image = cluster.broker.image();
    let may_see_nodes = ctx.may(Operation::Describe, Resource::Cluster);
    let samples = cluster.nodes().await;
    let is_visible = |topic: &str| ctx.may_describe_topic(topic);
    let state = health::state(cluster, &samples.latest);
    let brokers_up = image.brokers().filter(|broker| state.is_up(broker.id.0)).count();
    let (nodes, controllers) = if may_see_nodes {
        (nodes::rows(ctx, &samples, &state), health::controllers(&state.quorum))
    } else {
        Default::default()
    };
    let assessment = may_see_nodes.then(|| health::assess(state, is_visible));
    let mut topics = topics::visible(ctx).await;
    let (topic_count, partitions) = (topics.len(), topics.iter().map(|t| t.partitions).sum());
    let reassigning_partitions = topics.iter().map(|t| topics::reassigning(&image, &t.name)).sum();
    let internal: Vec<_> = topics.iter().filter(|t| t.internal).map(|t| t.partitions).collect();
    let sum = |rate: fn(&Traffic) -> Option<f64>| {
        topics.iter().filter_map(|topic| rate(&topic.traffic)).reduce(|sum, rate| sum + rate)
    };
    let traffic = Traffic {
        records_in: sum(|traffic| traffic.records_in),
        bytes_in: sum(|traffic| traffic.bytes_in),
        bytes_out: sum(|traffic| traffic.bytes_out),
    };
    let bytes = |t: &Topic| t.traffic.bytes_in.unwrap_or(0.0) + t.traffic.bytes_out.unwrap_or(0.0);
    topics.retain(|topic| bytes(topic) > 0.0);
    topics.sort_by(|a, b| bytes(b).total_cmp(&bytes(a)));
    let mut groups = groups::visible(ctx).await;
    let group_count = groups.len();
    groups.retain(|group| group.lag > 0 || group.unknown_lag_partitions > 0);
    groups.sort_by_key(|group| std::cmp::Reverse((group.unknown_lag_partitions > 0, group.lag)));
    Ok(ClusterOverview {
        cluster: cluster.broker.cluster_id().to_owned(),
        node: cluster.broker.node_id().0,
        version: ottla_health::version::full(),
        may_see_nodes,
        health_issues: assessment
            .iter()
            .flat_map(|it| health::issues(it, &advice::program(cluster)))
            .collect(),
        status: assessment.as_ref().map_or("unknown", Assessment::status).to_owned(),
        nodes,
        controllers,
        cordoned_brokers: if may_see_nodes { nodes::cordoned(&image) } else { Vec::new() },
        reassigning_partitions,
        brokers_up: Some(brokers_up),
        brokers: image.broker_count(),
        topics: topic_count,
        partitions,
        internal_topics: internal.len(),
        internal_partitions: internal.iter().sum(),
        groups: group_count,
        traffic,
        busiest: topics.into_iter().take(LISTED_MAX).collect(),
        lagging_groups: groups.into_iter().take(LISTED_MAX).collect(),
    })
}
