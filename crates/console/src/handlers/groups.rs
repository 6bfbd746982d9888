//! The groups.

use std::cmp::Reverse;

use ottla_security::{Operation, Resource};
use serde_json::json;

use super::{Answered, Look};
use crate::error::Problem;
use crate::reports::groups::Group;

/// The groups that the visitor may know of, by id, with only the topics that the visitor may describe.
pub(super) async fn rows(look: Look<'_>) -> Vec<Group> {
    let told = look.console.cluster.groups().await;
    let all = told.now.values().flatten().flatten();
    let seen = all.filter(|group| look.may(Operation::Describe, Resource::Group(&group.id)));
    let mut groups: Vec<Group> = seen.cloned().collect();
    groups.sort_by(|a, b| a.id.cmp(&b.id));
    // While a coordinator moves both nodes may tell of its groups.
    groups.dedup_by(|a, b| a.id == b.id);
    for group in &mut groups {
        let hidden = group.topics.extract_if(.., |topic, _| !look.may_describe_topic(topic));
        group.lag -= hidden.map(|(_, lag)| lag).sum::<i64>();
    }
    groups
}

pub(super) async fn list(look: Look<'_>) -> Answered {
    let mut groups = rows(look).await;
    groups.retain(|group| look.finds(&[&group.id]));
    match look.asked.text("sort").unwrap_or("id") {
        "id" => {}
        "lag" => groups.sort_by_key(|group| Reverse(group.lag)),
        "members" => groups.sort_by_key(|group| Reverse(group.members)),
        "state" => groups.sort_by(|a, b| a.state.cmp(&b.state)),
        other => return Err(Problem::wrong(format!("unknown sort column {other}"))),
    }
    look.page(groups, |group| {
        json!({
            "id": group.id,
            "kind": group.kind,
            "state": group.state,
            "members": group.members,
            "lag": group.lag,
            "unknown": group.unknown,
            "topics": group.topics.len(),
        })
    })
}
