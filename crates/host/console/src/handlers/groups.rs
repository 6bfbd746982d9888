//! `GET groups`: the list of groups, from the coordinators' reports.

use std::cmp::Reverse;

use ottla_broker::coordinator::group::OFFSETS_TOPIC;
use ottla_security::{Operation, Resource};

use super::{Context, Handled};
use crate::api::{GroupRow, GroupSummary, Page, WithGroups};
use crate::error::ApiError;
use crate::reports::groups::GroupReport;

/// The groups that the caller may describe, sorted by id. Topics that the caller may not describe are
/// removed, along with their share of the lag.
pub(super) async fn visible(ctx: Context<'_>) -> Vec<GroupSummary> {
    reports(ctx).await.into_iter().map(|group| group.summary).collect()
}

/// Like [`visible`], with the unknown lag of each topic.
pub(super) async fn reports(ctx: Context<'_>) -> Vec<GroupReport> {
    let samples = ctx.console.cluster.groups().await;
    let all = samples.latest.values().flatten().flatten();
    let visible = all.filter(|group| ctx.may(Operation::Describe, Resource::Group(&group.id)));
    let mut groups: Vec<_> = visible.cloned().collect();
    groups.sort_by(|a, b| a.id.cmp(&b.id));
    // Remove duplicates: while a coordinator moves, the old and the new node may both report its groups.
    groups.dedup_by(|a, b| a.id == b.id);
    for group in &mut groups {
        group.retain_topics(|topic| ctx.may_describe_topic(topic));
    }
    groups
}

/// Adds to a response that lists groups how many coordinator partitions no broker has reported on.
pub(super) async fn mark<T>(ctx: Context<'_>, body: Handled<T>) -> Handled<WithGroups<T>> {
    let (body, cluster) = (body?, &ctx.console.cluster);
    let (groups, shards) = (cluster.groups().await.latest, cluster.group_shards().await.latest);
    let image = cluster.broker.image();
    let partitions = image.topic(OFFSETS_TOPIC).into_iter().flat_map(|topic| topic.partitions());
    let missing = partitions.filter(|(index, partition)| {
        let mut reporters = groups.iter().filter(|(_, report)| report.is_ok());
        !reporters.any(|(node, _)| match shards.get(node) {
            Some(Ok(loaded)) => loaded.contains(&index.0),
            // An older release does not report its shards.
            _ => partition.leader.0 == *node,
        })
    });
    Ok(WithGroups { body, unavailable_coordinators: missing.count() })
}

pub(super) async fn list(ctx: Context<'_>) -> Handled<Page<GroupRow>> {
    let mut groups = visible(ctx).await;
    groups.retain(|group| ctx.matches_search(&[&group.id]));
    match ctx.request.param("sort").unwrap_or("id") {
        "id" => {}
        "lag" => groups.sort_by_key(|group| Reverse((group.unknown_lag_partitions > 0, group.lag))),
        "members" => groups.sort_by_key(|group| Reverse(group.members)),
        "state" => groups.sort_by(|a, b| a.state.cmp(&b.state)),
        other => return Err(ApiError::bad_request(format!("unknown sort column {other}"))),
    }
    ctx.page(groups, |group| {
        let GroupSummary { id, kind, state, members, lag, unknown_lag_partitions, .. } = group;
        let topics = group.topics.len();
        GroupRow { id, kind, state, members, lag, unknown_lag_partitions, topics }
    })
}
