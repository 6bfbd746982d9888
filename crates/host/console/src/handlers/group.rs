//! `GET groups/{group}`: a group's members and lag.

use std::collections::BTreeMap;

use ottla_broker::coordinator::lag::lag;
use ottla_client::Cluster as Kafka;
use ottla_client::admin::groups::{Group, GroupMember};
use ottla_client::admin::lag::PartitionLag;
use ottla_client::admin::share_deliveries::DeliveriesByPartition;
use ottla_client::admin::share_waiting::WaitingByPartition;
use ottla_protocol::ids::Timestamp;
use ottla_security::{Operation, Resource};

use super::{Context, Handled, lag_causes};
use crate::api::{DeadLetterTopic, Deliveries, GroupDetail, GroupPartition, Member};
use crate::error::ApiError;
use crate::reports::positions::{PartitionOffset, PartitionState};

/// A group's position in one partition, with the state that the partition's leader reports.
#[derive(Debug, Clone)]
struct Position {
    row: PartitionLag,
    state: Option<PartitionState>,
    /// Whether a member has the partition but the group has no offset in it. The lag then counts from the log start.
    is_uncommitted: bool,
}

impl Position {
    /// The lag; `None` without a position, or without offsets from the leader.
    fn known_lag(&self) -> Option<i64> {
        if self.is_uncommitted {
            return self.state.map(|state| state.high_watermark - state.log_start_offset);
        }
        self.row.told_lag.or_else(|| {
            let end = self.row.end.or(self.state.map(|state| state.high_watermark))?;
            let start = self.state.map_or(0, |state| state.log_start_offset);
            Some(lag(start..end, self.offset()?, 0))
        })
    }

    /// The row, completed with the leader's report.
    fn measured(&self) -> PartitionLag {
        let end = self.row.end.or(self.state.map(|state| state.high_watermark));
        PartitionLag { end, told_lag: self.known_lag(), ..self.row.clone() }
    }

    fn offset(&self) -> Option<i64> {
        self.row.committed.as_ref().map(|committed| committed.offset).filter(|offset| *offset >= 0)
    }

    fn is_unknown(&self) -> bool {
        (self.is_uncommitted || self.offset().is_some()) && self.known_lag().is_none()
    }

    /// The partition's share of a sum, which must also count [`Self::is_unknown`].
    fn lag(&self) -> i64 {
        self.known_lag().unwrap_or(0)
    }

    /// The age of the oldest unconsumed record: 0 without lag, `None` if the lag or the timestamp is unknown.
    fn lag_seconds(&self, now: Timestamp) -> Option<i64> {
        if self.known_lag()? == 0 {
            return Some(0);
        }
        Some((now.0 - self.state?.timestamp?).max(0) / 1000)
    }

    fn describe(
        &self,
        now: Timestamp,
        waiting: &WaitingByPartition,
        deliveries: &DeliveriesByPartition,
    ) -> GroupPartition {
        let row = &self.row;
        GroupPartition {
            topic: row.partition.topic.clone(),
            partition: row.partition.partition,
            committed: row.committed.as_ref().map(|committed| committed.offset),
            end: row.end,
            lag: self.known_lag(),
            lag_seconds: self.lag_seconds(now),
            member: row.member.as_ref().map(|member| member.id.clone()),
            waiting: waiting.get(&row.partition).map(|waiting| waiting.count),
            deliveries: deliveries.get(&row.partition).map(|report| Deliveries {
                in_flight: report.in_flight,
                expired_locks: report.expired_locks,
                dead_letters: report.dead_letters,
                discarded: report.discarded,
            }),
        }
    }
}

/// The age of the oldest unconsumed record; `None` if that of a lagging partition is unknown.
fn time_lag(partitions: &[Position], now: Timestamp) -> Option<i64> {
    let measured = partitions.iter().filter(|entry| entry.known_lag().is_some());
    measured.map(|entry| entry.lag_seconds(now)).reduce(|a, b| Some(a?.max(b?)))?
}

fn members(members: Vec<GroupMember>, partitions: &[Position]) -> Vec<Member> {
    // The lag of each member, and the number of its partitions whose lag is unknown.
    let mut lags: BTreeMap<&str, (i64, usize)> = BTreeMap::new();
    for entry in partitions {
        if let Some(member) = &entry.row.member {
            let (lag, unknown) = lags.entry(&member.id).or_default();
            *lag += entry.lag();
            *unknown += usize::from(entry.is_unknown());
        }
    }
    let members = members.into_iter().map(|member| Member {
        lag: lags.get(&*member.id).map_or(0, |(lag, _)| *lag),
        unknown_lag_partitions: lags.get(&*member.id).map_or(0, |(_, unknown)| *unknown),
        id: member.id,
        client_id: member.client_id,
        host: member.host.trim_start_matches('/').to_owned(),
        instance: member.instance,
        partitions: member.partitions.len(),
    });
    members.collect()
}

async fn dead_letter_topic(kafka: &mut Kafka, group: &Group) -> Option<DeadLetterTopic> {
    if group.kind != "share" {
        return None;
    }
    let settings = kafka.dead_letter_topic_of(&group.id).await.ok()??;
    let name = settings.topic;
    let mut problem = None;
    if !name.is_empty() {
        problem = kafka.dead_letter_topic_problem(&name).await.ok().flatten();
    }
    Some(DeadLetterTopic { name, problem, fallback: settings.fallback })
}

pub(super) async fn get(ctx: Context<'_>, id: &str) -> Handled<GroupDetail> {
    let cluster = &ctx.console.cluster;
    let mut kafka = ctx.kafka().await?;
    let mut group = kafka.describe_any_group(id).await?;
    if group.state == "Dead" && group.members.is_empty() {
        return Err(ApiError::not_found(&format!("group {id}")));
    }
    // Hide the topics that the caller may not describe: DescribeGroups does not check topic ACLs.
    for member in &mut group.members {
        member.partitions.retain(|partition| ctx.may_describe_topic(&partition.topic));
    }
    let rows = kafka.describe_group_lag(&group).await?;
    let image = cluster.broker.image();
    // A share group commits nothing, and an assignment can outlive its topic.
    let is_uncommitted = |row: &PartitionLag| {
        row.committed.is_none()
            && group.kind != "share"
            && image.topic(&row.partition.topic).is_some()
    };
    let target = |row: &PartitionLag| PartitionOffset {
        topic: row.partition.topic.clone(),
        partition: row.partition.partition,
        offset: row.committed.as_ref().map_or(0, |committed| committed.offset),
    };
    let targets: Vec<_> = rows.iter().map(target).collect();
    let states = cluster.positions(&targets).await;
    let partitions: Vec<_> = rows
        .into_iter()
        .zip(states)
        .map(|(row, state)| Position { is_uncommitted: is_uncommitted(&row), row, state })
        .collect();
    let now = cluster.broker.env().now().wall;
    let rows: Vec<_> = partitions.iter().map(Position::measured).collect();
    let (observed, deliveries) = lag_causes::observe(ctx, &mut kafka, &group, &rows).await;
    let lag_causes = lag_causes::find(ctx, &mut kafka, &group, &rows, &observed, &deliveries).await;
    let lookup = dead_letter_topic(&mut kafka, &group);
    let dead_letter_topic = tokio::time::timeout(lag_causes::OPTIONAL_TIMEOUT, lookup).await;
    Ok(GroupDetail {
        id: group.id,
        kind: group.kind,
        state: group.state,
        assignor: group.assignor,
        coordinator: group.coordinator,
        lag: partitions.iter().map(Position::lag).sum(),
        unknown_lag_partitions: partitions.iter().filter(|entry| entry.is_unknown()).count(),
        lag_seconds: time_lag(&partitions, now),
        lag_causes,
        members: members(group.members, &partitions),
        partitions: partitions
            .iter()
            .map(|entry| entry.describe(now, &observed.waiting, &deliveries))
            .collect(),
        dead_letter_topic: dead_letter_topic.ok().flatten(),
        may_reset: ctx.may(Operation::Read, Resource::Group(id)),
    })
}
