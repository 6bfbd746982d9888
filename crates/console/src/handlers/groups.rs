//! The groups.

use std::cmp::Reverse;

use ottla_security::{Operation, Resource};
use serde_json::json;

use super::{Context, Handled};
use crate::error::ApiError;
use crate::reports::groups::Group;

/// The groups that the visitor may know of, by id, with only the topics that the visitor may describe.
pub(super) async fn rows(ctx: Context<'_>) -> Vec<Group> {
    let reports = ctx.console.cluster.groups().await;
    let all = reports.latest.values().flatten().flatten();
    let seen = all.filter(|group| ctx.may(Operation::Describe, Resource::Group(&group.id)));
    let mut groups: Vec<Group> = seen.cloned().collect();
    groups.sort_by(|a, b| a.id.cmp(&b.id));
    // While a coordinator moves both nodes may tell of its groups.
    groups.dedup_by(|a, b| a.id == b.id);
    for group in &mut groups {
        let hidden = group.topics.extract_if(.., |topic, _| !ctx.may_describe_topic(topic));
        group.lag -= hidden.map(|(_, lag)| lag).sum::<i64>();
    }
    groups
}

pub(super) async fn list(ctx: Context<'_>) -> Handled {
    let mut groups = rows(ctx).await;
    groups.retain(|group| ctx.matches_search(&[&group.id]));
    match ctx.request.param("sort").unwrap_or("id") {
        "id" => {}
        "lag" => groups.sort_by_key(|group| Reverse(group.lag)),
        "members" => groups.sort_by_key(|group| Reverse(group.members)),
        "state" => groups.sort_by(|a, b| a.state.cmp(&b.state)),
        other => return Err(ApiError::bad_request(format!("unknown sort column {other}"))),
    }
    ctx.page(groups, |group| {
        json!({
            "id": group.id,
            "kind": group.kind,
            "state": group.state,
            "members": group.members,
            "lag": group.lag,
            "unknown": group.unknown_lag_partitions,
            "topics": group.topics.len(),
        })
    })
}
