//! `GET quorum`: the voters and observers of the metadata log, as the active controller sees them.

use ottla_client::failure::Failure;
use ottla_protocol::Uuid;
use ottla_protocol::messages::describe_quorum_response::{Node, PartitionData, ReplicaState};
use ottla_security::{Operation, Resource};

use super::{Context, Handled, VIEW_TIMEOUT};
use crate::admin_api::{Quorum, QuorumReplica};
use crate::error::ApiError;

/// A replica that has not fetched, or not caught up, for this long is reported. An idle one fetches twice a
/// second.
const SILENCE_MS_MAX: i64 = 5000;

pub(super) async fn get(ctx: Context<'_>) -> Handled<Quorum> {
    ctx.check(Operation::Describe, Resource::Cluster)?;
    let mut kafka = ctx.kafka().await?;
    let reason = match tokio::time::timeout(VIEW_TIMEOUT, kafka.describe_metadata_quorum()).await {
        Ok(Ok(Some((partition, nodes)))) => return Ok(described(&partition, &nodes)),
        Ok(Ok(None)) => "the response has no metadata partition".to_owned(),
        Ok(Err(failure @ Failure::Refused(_))) if is_denial(&failure) => {
            return Err(ApiError::from(failure));
        }
        Ok(Err(failure)) => failure.to_string(),
        Err(_) => format!("no response within {} s", VIEW_TIMEOUT.as_secs()),
    };
    let broker = &ctx.console.cluster.broker;
    let voters = broker.quorum.describe(broker.env().now()).voters.into_iter();
    let voters = voters.map(|voter| QuorumReplica {
        id: voter.key.id.0,
        directory_id: directory(voter.key.directory_id),
        endpoints: voter.endpoints.iter().map(|at| format!("{}:{}", at.host, at.port)).collect(),
        state: "unknown",
        ..QuorumReplica::default()
    });
    let error = Some(format!("no active controller described the quorum: {reason}"));
    Ok(Quorum { error, voters: voters.collect(), ..Quorum::default() })
}

fn is_denial(failure: &Failure) -> bool {
    failure.code() == Some(ottla_protocol::ErrorCode::ClusterAuthorizationFailed)
}

fn described(partition: &PartitionData, nodes: &[Node]) -> Quorum {
    let leader = partition.current_voters.iter().find(|v| v.replica_id == partition.leader_id);
    // A leader that has removed itself from the voters is listed as an observer until it resigns.
    let leader =
        leader.or_else(|| partition.observers.iter().find(|o| o.replica_id == partition.leader_id));
    let rows = |replicas: &[ReplicaState], nodes: &[Node]| {
        let mut rows: Vec<_> = replicas.iter().map(|one| replica(one, leader, nodes)).collect();
        rows.sort_by_key(|row| row.id);
        rows
    };
    Quorum {
        leader: Some(partition.leader_id).filter(|id| *id >= 0),
        epoch: Some(partition.leader_epoch),
        high_watermark: Some(partition.high_watermark).filter(|offset| *offset >= 0),
        error: None,
        voters: rows(&partition.current_voters, nodes),
        observers: rows(&partition.observers, &[]),
    }
}

/// Times are relative to the leader's own entry, which holds its current time, so clock skew does not matter.
fn replica(state: &ReplicaState, leader: Option<&ReplicaState>, nodes: &[Node]) -> QuorumReplica {
    let known = |value: i64| (value >= 0).then_some(value);
    let behind = |field: fn(&ReplicaState) -> i64| {
        Some((known(field(leader?))? - known(field(state))?).max(0))
    };
    let is_recent = |age: Option<i64>| age.is_some_and(|age| age <= SILENCE_MS_MAX);
    let last_fetch_ms = behind(|replica| replica.last_fetch_timestamp);
    let is_leader = leader.is_some_and(|leader| std::ptr::eq(leader, state));
    let has_leader_time = leader.is_some_and(|leader| leader.last_fetch_timestamp >= 0);
    let status = if is_leader {
        "leader"
    } else if !has_leader_time {
        "unknown"
    } else if !is_recent(last_fetch_ms) {
        "unreachable"
    } else if !is_recent(behind(|replica| replica.last_caught_up_timestamp)) {
        "lagging"
    } else {
        "following"
    };
    let listeners = nodes.iter().filter(|node| node.node_id == state.replica_id);
    let listeners = listeners.flat_map(|node| &node.listeners);
    QuorumReplica {
        id: state.replica_id,
        directory_id: directory(state.replica_directory_id),
        endpoints: listeners.map(|at| format!("{}:{}", at.host, at.port)).collect(),
        state: status,
        log_end_offset: known(state.log_end_offset),
        lag: behind(|replica| replica.log_end_offset),
        last_fetch_ms,
    }
}

fn directory(id: Uuid) -> Option<String> {
    (!id.is_zero()).then(|| id.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_is_following_only_if_it_fetched_and_caught_up_recently() {
        let rows = [
            ((100, 60_000, 60_000), ("leader", Some(0))),
            ((99, 59_500, 59_000), ("following", Some(1))),
            ((10, 59_500, 1000), ("lagging", Some(90))),
            ((100, 1000, 1000), ("unreachable", Some(0))),
            ((-1, -1, -1), ("unreachable", None)),
        ];
        let voters =
            rows.iter().zip(1..).map(|(((end, fetched, caught_up), _), id)| ReplicaState {
                replica_id: id,
                log_end_offset: *end,
                last_fetch_timestamp: *fetched,
                last_caught_up_timestamp: *caught_up,
                ..ReplicaState::default()
            });
        let partition =
            PartitionData { leader_id: 1, current_voters: voters.collect(), ..Default::default() };
        let found: Vec<_> =
            described(&partition, &[]).voters.iter().map(|row| (row.state, row.lag)).collect();
        assert_eq!(found, rows.map(|(_, want)| want));
    }
}
