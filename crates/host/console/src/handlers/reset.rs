//! `POST groups/{group}/offsets`: previews and applies an offset reset.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use ottla_client::admin::plan;
use ottla_client::admin::reset::{OffsetReset as Change, ResetTarget, TopicScope};
use ottla_client::{Cluster as Kafka, TopicPartition};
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
    let plan = if let Some(previewed) = &reset.plan {
        confirm(&mut kafka, id, previewed).await?
    } else {
        let topic = reset.topic.as_deref().filter(|topic| !topic.is_empty());
        let scope =
            topic.map(str::parse::<TopicScope>).transpose().map_err(ApiError::bad_request)?;
        kafka.plan_reset(id, scope.as_slice(), to, None).await?
    };
    if reset.apply {
        plan.apply(&mut kafka).await?;
        ctx.console.cluster.forget_groups();
    } else {
        plan.check(&mut kafka).await?;
    }
    let mut previewed = ResetPlan::new();
    for Change { partition, from, to, .. } in &plan.resets {
        previewed.entry(partition.topic.clone()).or_default().push((
            partition.partition,
            *from,
            *to,
        ));
    }
    let rows = plan.resets.iter().map(|change| OffsetChange {
        note: plan.note(change),
        topic: change.partition.topic.clone(),
        partition: change.partition.partition,
        from: change.from,
        to: change.to,
    });
    Ok(OffsetReset { applied: reset.apply, rows: rows.collect(), plan: previewed })
}

/// Plans exactly the previewed changes, or fails if they no longer apply.
async fn confirm(kafka: &mut Kafka, id: &str, previewed: &ResetPlan) -> Handled<plan::ResetPlan> {
    let (mut old, mut new) = (BTreeMap::new(), BTreeMap::new());
    for (topic, rows) in previewed {
        for &(index, from, to) in rows {
            let partition = TopicPartition::new(topic, index);
            old.insert(partition.clone(), from);
            new.insert(partition, to);
        }
    }
    let plan = kafka.plan_reset(id, &[], &ResetTarget::File("plan".into()), Some(&new)).await?;
    for Change { partition, from, outside, .. } in &plan.resets {
        let reason = match outside {
            Some(offset) => format!("offset {offset} of {partition} is out of range"),
            None if old.get(partition) == Some(from) => continue,
            None => format!("the committed offset of {partition} has changed"),
        };
        let message = format!("the preview is out of date: {reason}; preview the reset again");
        return Err(ApiError::new(StatusCode::CONFLICT, message));
    }
    Ok(plan)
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
