//! One group: who is in it, how far it has read, what holds it back, and moving it.

use std::collections::BTreeMap;

use ottla_client::lag::{Row, rows};
use ottla_client::reset::{Scope, To, apply, plan};
use ottla_protocol::ids::Timestamp;
use ottla_security::{Operation, Resource};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Context, Handled, lag_causes};
use crate::audit::Action;
use crate::error::ApiError;
use crate::reports::positions::{PartitionOffset, PartitionState};

/// A partition of a group, with what its leader knows.
#[derive(Debug, Clone)]
pub(super) struct PartitionLag {
    pub(super) row: Row,
    pub(super) state: Option<PartitionState>,
}

impl PartitionLag {
    pub(super) fn lag(&self) -> i64 {
        self.row.lag().unwrap_or(0).max(0)
    }

    /// How old the first record is that was not read, in seconds.
    fn seconds(&self, now: Timestamp) -> Option<i64> {
        if self.lag() == 0 {
            return Some(0);
        }
        Some((now.0 - self.state?.timestamp?).max(0) / 1000)
    }
}

pub(super) async fn get(ctx: Context<'_>, id: &str) -> Handled {
    let cluster = &ctx.console.cluster;
    let mut kafka = ctx.kafka().await?;
    let mut group = kafka.describe_any_group(id).await?;
    if group.state == "Dead" && group.members.is_empty() {
        return Err(ApiError::not_found(&format!("group {id}")));
    }
    // DescribeGroups returns assignments whatever the ACLs of their topics say.
    for member in &mut group.members {
        member.partitions.retain(|partition| ctx.may_describe_topic(&partition.topic));
    }
    let rows = rows(&mut kafka, &group).await?;
    let place = |row: &Row| PartitionOffset {
        topic: row.partition.topic.clone(),
        partition: row.partition.partition,
        offset: row.committed.as_ref().map_or(-1, |committed| committed.offset),
    };
    let places: Vec<_> = rows.iter().map(place).collect();
    let states = cluster.positions(&places).await;
    let partitions: Vec<_> =
        rows.into_iter().zip(states).map(|(row, state)| PartitionLag { row, state }).collect();
    let now = cluster.broker.env().now().wall;
    let lag_causes = lag_causes::find(ctx, &mut kafka, &group, &partitions).await;
    let mut lags: BTreeMap<&str, i64> = BTreeMap::new();
    for partition_lag in &partitions {
        if let Some(member) = &partition_lag.row.member {
            *lags.entry(&member.id).or_default() += partition_lag.lag();
        }
    }
    let members = group.members.iter().map(|member| {
        json!({
            "id": member.id,
            "client_id": member.client_id,
            "host": member.host.trim_start_matches('/'),
            "instance": member.instance,
            "partitions": member.partitions.len(),
            "lag": lags.get(&*member.id).copied().unwrap_or(0),
        })
    });
    let partitions = partitions.iter().map(|partition_lag| {
        let Row { partition, committed, end, member, .. } = &partition_lag.row;
        json!({
            "topic": partition.topic,
            "partition": partition.partition,
            "committed": committed.as_ref().map(|committed| committed.offset),
            "end": end,
            "lag": partition_lag.row.lag(),
            "seconds": partition_lag.seconds(now),
            "member": member.as_ref().map(|member| &member.id),
        })
    });
    Ok(json!({
        "id": group.id,
        "kind": group.kind,
        "state": group.state,
        "assignor": group.assignor,
        "coordinator": group.coordinator,
        "lag": partitions.iter().map(PartitionLag::lag).sum::<i64>(),
        "seconds": partitions.iter().filter_map(|partition_lag| partition_lag.seconds(now)).max(),
        "holds": lag_causes,
        "members": members.collect::<Vec<Value>>(),
        "partitions": partitions.collect::<Vec<Value>>(),
        "may_reset": ctx.may(Operation::Read, Resource::Group(id)),
    }))
}

/// Where a group is to go on.
#[derive(Deserialize)]
struct Reset {
    /// As `ottla group reset --to` takes it.
    to: String,
    /// One topic; all that the group has read without.
    #[serde(default)]
    topic: Option<String>,
    /// Without it, only what would be done is told.
    #[serde(default)]
    apply: bool,
}

pub(super) async fn reset(ctx: Context<'_>, id: &str) -> Handled {
    let reset: Reset = ctx.request.json()?;
    if reset.to.starts_with("file") {
        return Err(ApiError::bad_request("to reset offsets from a file, use `ottla group reset`"));
    }
    let to: To = reset.to.parse().map_err(ApiError::bad_request)?;
    let work = plan_and_apply(ctx, id, &reset, &to);
    match reset.apply {
        true => ctx.change(Action::ResetOffsets { group: id, to: &reset.to }, work).await,
        false => work.await,
    }
}

async fn plan_and_apply(ctx: Context<'_>, id: &str, reset: &Reset, to: &To) -> Handled {
    let topic = reset.topic.clone().filter(|topic| !topic.is_empty());
    let scopes: Vec<Scope> = topic.into_iter().map(Scope::of).collect();
    let mut kafka = ctx.kafka().await?;
    let moves = plan(&mut kafka, id, (&scopes, to), None).await?;
    if reset.apply {
        apply(&mut kafka, id, &moves).await?;
    }
    let rows = moves.iter().map(|one| {
        json!({
            "topic": one.partition.topic,
            "partition": one.partition.partition,
            "from": one.from,
            "to": one.to,
            "note": one.note(),
        })
    });
    Ok(json!({"applied": reset.apply, "rows": rows.collect::<Vec<Value>>()}))
}
