//! `POST groups/{group}/offsets`: previews and applies an offset reset.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use ottla_client::admin::reset::{OffsetReset as Change, ResetTarget, TopicScope};
use ottla_client::admin::validate;
use ottla_client::{Cluster as Kafka, TopicPartition};
use ottla_protocol::ids::PartitionIndex;
use ottla_security::{Operation, Resource};
use serde::Deserialize;

use super::{Context, Handled};
use crate::api::{OffsetChange, OffsetReset, ResetPlan};
use crate::audit::Action;
use crate::error::ApiError;

/// The maximum number of a plan's offsets that the logs list.
const LOGGED_OFFSETS_MAX: usize = 10;

/// The request body.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Reset {
    /// The target, in the syntax of `ottla group reset --to`.
    to: String,
    /// `TOPIC` or `TOPIC:0,1`; by default, all partitions that the group has offsets for.
    #[serde(default)]
    topic: Option<String>,
    /// The result of a dry run for `to`, which is then not evaluated again.
    #[serde(default)]
    plan: Option<ResetPlan>,
    /// Whether to commit the new offsets. If false, the request is a dry run.
    #[serde(default)]
    apply: bool,
}

pub(super) async fn handle(ctx: Context<'_>, id: &str) -> Handled<OffsetReset> {
    let reset: Reset = ctx.request.json()?;
    if reset.to.starts_with("file") {
        return Err(ApiError::bad_request("to reset offsets from a file, use `ottla group reset`"));
    }
    if reset.plan.is_some() && reset.topic.is_some() {
        return Err(ApiError::bad_request("a plan names its partitions; omit topic"));
    }
    let to: ResetTarget = reset.to.parse().map_err(ApiError::bad_request)?;
    let work = plan_and_apply(ctx, id, &reset, &to);
    if reset.apply {
        ctx.change(Action::ResetOffsets { group: id, to: &describe(&reset) }, work).await
    } else {
        work.await
    }
}

async fn plan_and_apply(
    ctx: Context<'_>,
    id: &str,
    reset: &Reset,
    to: &ResetTarget,
) -> Handled<OffsetReset> {
    let mut kafka = ctx.kafka().await?;
    check_group(ctx, &mut kafka, id).await?;
    let changes = if let Some(plan) = &reset.plan {
        confirm(ctx, &mut kafka, id, plan).await?
    } else {
        let topic = reset.topic.as_deref().filter(|topic| !topic.is_empty());
        let scope =
            topic.map(str::parse::<TopicScope>).transpose().map_err(ApiError::bad_request)?;
        check_partitions(ctx, &kafka.resolve_scopes(id, scope.as_slice()).await?)?;
        kafka.plan_offset_reset(id, scope.as_slice(), to, None).await?
    };
    validate::reset_group(id, &changes).map_err(ApiError::bad_request)?;
    let repeated = kafka.count_repeated_tasks(id, &changes).await?;
    if reset.apply {
        kafka.apply_offset_reset(id, &changes).await?;
        ctx.console.cluster.forget_groups();
    }
    let mut plan = ResetPlan::new();
    for Change { partition, from, to, .. } in &changes {
        plan.entry(partition.topic.clone()).or_default().push((partition.partition, *from, *to));
    }
    let rows = changes.into_iter().map(|change| OffsetChange {
        note: change.note_with(repeated.get(&change.partition)),
        topic: change.partition.topic,
        partition: change.partition.partition,
        from: change.from,
        to: change.to,
    });
    Ok(OffsetReset { applied: reset.apply, rows: rows.collect(), plan })
}

/// Fails if the coordinator would reject any commit, so that a dry run objects too.
async fn check_group(ctx: Context<'_>, kafka: &mut Kafka, id: &str) -> Handled<()> {
    ctx.check(Operation::Read, Resource::Group(id))?;
    match kafka.describe_any_group(id).await {
        Ok(group) if !group.members.is_empty() => {
            let count = group.members.len();
            let message = format!(
                "group {id} has {count} active member(s); stop its consumers before resetting its offsets"
            );
            Err(ApiError::new(StatusCode::CONFLICT, message))
        }
        Err(failure) if !failure.is_not_found() => Err(failure.into()),
        _ => Ok(()),
    }
}

/// Fails if the coordinator would reject one of the partitions, after committing the others.
fn check_partitions<'a>(
    ctx: Context<'_>,
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> Handled<()> {
    let image = ctx.console.cluster.broker.image();
    for name in partitions {
        ctx.check(Operation::Read, Resource::Topic(&name.topic))?;
        let topic = image.topic(&name.topic);
        if topic.is_none_or(|topic| topic.partition(PartitionIndex(name.partition)).is_none()) {
            return Err(ApiError::not_found(&format!("partition {name}")));
        }
    }
    Ok(())
}

/// Returns exactly the changes of `plan`, or fails if they no longer apply.
async fn confirm(
    ctx: Context<'_>,
    kafka: &mut Kafka,
    id: &str,
    plan: &ResetPlan,
) -> Handled<Vec<Change>> {
    let (mut old, mut new) = (BTreeMap::new(), BTreeMap::new());
    for (topic, rows) in plan {
        for &(index, from, to) in rows {
            let partition = TopicPartition::new(topic, index);
            check_partitions(ctx, [&partition])?;
            old.insert(partition.clone(), from);
            new.insert(partition, to);
        }
    }
    let changes =
        kafka.plan_offset_reset(id, &[], &ResetTarget::File("plan".into()), Some(&new)).await?;
    for Change { partition, from, outside, .. } in &changes {
        let reason = match outside {
            Some(offset) => format!("offset {offset} of {partition} is out of range"),
            None if old.get(partition) == Some(from) => continue,
            None => format!("the committed offset of {partition} has changed"),
        };
        let message = format!("the preview is out of date: {reason}; preview the reset again");
        return Err(ApiError::new(StatusCode::CONFLICT, message));
    }
    Ok(changes)
}

/// The target for the logs. With a plan, its offsets decide the result.
fn describe(reset: &Reset) -> String {
    let Some(plan) = &reset.plan else { return reset.to.clone() };
    let mut offsets = plan.iter().flat_map(|(topic, rows)| {
        rows.iter().map(move |(partition, _, to)| format!("{topic:.249}-{partition}={to}"))
    });
    let listed: Vec<_> = offsets.by_ref().take(LOGGED_OFFSETS_MAX).collect();
    let more = if offsets.next().is_some() { ", …" } else { "" };
    format!("{} as previewed ({}{more})", reset.to, listed.join(", "))
}
