//! `GET groups`: the list of groups, from the coordinators' reports.

use std::cmp::Reverse;

use ottla_security::{Operation, Resource};

use super::{Context, Handled};
use crate::api::{GroupRow, GroupSummary, Page};
use crate::error::ApiError;

/// The groups that the caller may describe, sorted by id. Topics that the caller may not describe are
/// removed, along with their share of the lag.
pub(super) async fn visible(ctx: Context<'_>) -> Vec<GroupSummary> {
    let samples = ctx.console.cluster.groups().await;
    let all = samples.latest.values().flatten().flatten();
    let visible = all.filter(|group| ctx.may(Operation::Describe, Resource::Group(&group.id)));
    let mut groups: Vec<_> = visible.cloned().collect();
    groups.sort_by(|a, b| a.id.cmp(&b.id));
    // Remove duplicates: while a coordinator moves, the old and the new node may both report its groups.
    groups.dedup_by(|a, b| a.id == b.id);
    for group in &mut groups {
        let hidden = group.topics.extract_if(.., |topic, _| !ctx.may_describe_topic(topic));
        group.lag -= hidden.map(|(_, lag)| lag).sum::<i64>();
    }
    groups
}

pub(super) async fn list(ctx: Context<'_>) -> Handled<Page<GroupRow>> {
    let mut groups = visible(ctx).await;
    groups.retain(|group| ctx.matches_search(&[&group.id]));
    match ctx.request.param("sort").unwrap_or("id") {
        "id" => {}
        "lag" => groups.sort_by_key(|group| Reverse(group.lag)),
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
