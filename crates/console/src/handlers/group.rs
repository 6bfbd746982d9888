//! One group: who is in it, how far it has read, what holds it back, and moving it.

use std::collections::BTreeMap;

use ottla_client::lag::{Row, rows};
use ottla_client::reset::{Scope, To, apply, plan};
use ottla_protocol::ids::Timestamp;
use ottla_security::{Operation, Resource};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answered, Look, lag_causes};
use crate::audit::Action;
use crate::error::Problem;
use crate::reports::positions::{Place, Standing};

/// A partition of a group, with what its leader knows.
#[derive(Debug, Clone)]
pub(super) struct Reading {
    pub(super) row: Row,
    pub(super) standing: Option<Standing>,
}

impl Reading {
    pub(super) fn lag(&self) -> i64 {
        self.row.lag().unwrap_or(0).max(0)
    }

    /// How old the first record is that was not read, in seconds.
    fn seconds(&self, now: Timestamp) -> Option<i64> {
        if self.lag() == 0 {
            return Some(0);
        }
        Some((now.0 - self.standing?.written?).max(0) / 1000)
    }
}

pub(super) async fn show(look: Look<'_>, id: &str) -> Answered {
    let cluster = &look.console.cluster;
    let mut kafka = look.kafka().await?;
    let mut group = kafka.describe_any_group(id).await?;
    if group.state == "Dead" && group.members.is_empty() {
        return Err(Problem::not_there(&format!("group {id}")));
    }
    // DescribeGroups returns assignments whatever the ACLs of their topics say.
    for member in &mut group.members {
        member.partitions.retain(|partition| look.may_describe_topic(&partition.topic));
    }
    let rows = rows(&mut kafka, &group).await?;
    let place = |row: &Row| Place {
        topic: row.partition.topic.clone(),
        partition: row.partition.partition,
        offset: row.committed.as_ref().map_or(-1, |committed| committed.offset),
    };
    let places: Vec<_> = rows.iter().map(place).collect();
    let standings = cluster.positions(&places).await;
    let readings: Vec<_> =
        rows.into_iter().zip(standings).map(|(row, standing)| Reading { row, standing }).collect();
    let now = cluster.broker.env().now().wall;
    let holds = lag_causes::find(look, &mut kafka, (&group, &readings)).await;
    let mut lags: BTreeMap<&str, i64> = BTreeMap::new();
    for reading in &readings {
        if let Some(member) = &reading.row.member {
            *lags.entry(&member.id).or_default() += reading.lag();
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
    let partitions = readings.iter().map(|reading| {
        let Row { partition, committed, end, member, .. } = &reading.row;
        json!({
            "topic": partition.topic,
            "partition": partition.partition,
            "committed": committed.as_ref().map(|committed| committed.offset),
            "end": end,
            "lag": reading.row.lag(),
            "seconds": reading.seconds(now),
            "member": member.as_ref().map(|member| &member.id),
        })
    });
    Ok(json!({
        "id": group.id,
        "kind": group.kind,
        "state": group.state,
        "assignor": group.assignor,
        "coordinator": group.coordinator,
        "lag": readings.iter().map(Reading::lag).sum::<i64>(),
        "seconds": readings.iter().filter_map(|reading| reading.seconds(now)).max(),
        "holds": holds,
        "members": members.collect::<Vec<Value>>(),
        "partitions": partitions.collect::<Vec<Value>>(),
        "may_reset": look.may(Operation::Read, Resource::Group(id)),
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

pub(super) async fn reset(look: Look<'_>, id: &str) -> Answered {
    let reset: Reset = look.asked.read()?;
    if reset.to.starts_with("file") {
        return Err(Problem::wrong("to reset offsets from a file, use `ottla group reset`"));
    }
    let to: To = reset.to.parse().map_err(Problem::wrong)?;
    let work = plan_and_apply(look, id, &reset, &to);
    match reset.apply {
        true => look.change(Action::ResetOffsets { group: id, to: &reset.to }, work).await,
        false => work.await,
    }
}

async fn plan_and_apply(look: Look<'_>, id: &str, reset: &Reset, to: &To) -> Answered {
    let topic = reset.topic.clone().filter(|topic| !topic.is_empty());
    let scopes: Vec<Scope> = topic.into_iter().map(Scope::of).collect();
    let mut kafka = look.kafka().await?;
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
