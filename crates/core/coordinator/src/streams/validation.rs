//! Validates a StreamsGroupHeartbeat and its topology, as Kafka's `GroupCoordinatorService` does.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::streams_group_heartbeat_request::{TaskIds as OwnedTasks, Topology};
use ottla_protocol::messages::{
    StreamsGroupHeartbeatRequest as Request, StreamsGroupTopologyValue,
};

use super::topology::{self, ConfiguredTopology};
use crate::membership::{JOIN_EPOCH, Rejection, Sender};

pub(super) fn sender(request: &Request) -> Sender<'_> {
    Sender {
        group_id: &request.group_id,
        member_id: &request.member_id,
        instance_id: request.instance_id.as_ref(),
        epoch: request.member_epoch,
        is_classic: false,
    }
}

/// Validates the request fields that do not depend on the group's state.
pub(super) fn check(request: &Request) -> Result<(), Rejection> {
    let invalid = |message| Err(Rejection::invalid(message));
    sender(request).validate(request.rack_id.as_deref(), true)?;
    let tasks = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    if request.member_epoch == JOIN_EPOCH {
        let none = |tasks: &Option<Vec<OwnedTasks>>| tasks.as_ref().is_some_and(Vec::is_empty);
        if request.rebalance_timeout_ms == -1 {
            return invalid("RebalanceTimeoutMs must be provided in first request.");
        } else if !tasks.into_iter().all(none) {
            return invalid(
                "ActiveTasks, StandbyTasks and WarmupTasks must be empty when (re-)joining.",
            );
        }
        let Some(topology) = &request.topology else {
            return invalid("Topology must be non-null when (re-)joining.");
        };
        if topology.subtopologies.iter().any(|sub| !sub.source_topic_regex.is_empty()) {
            return invalid("Regular expressions for source topics are not supported yet.");
        }
        check_changelogs(topology)?;
    } else if request.topology.is_some() {
        return invalid("Topology can only be provided when (re-)joining.");
    }
    if tasks.iter().any(|list| list.is_some() != request.active_tasks.is_some()) {
        return invalid(
            "ActiveTasks, StandbyTasks and WarmupTasks must all be null or all be non-null.",
        );
    }
    Ok(())
}

/// Rejects a heartbeat that claims to own a task of an unknown subtopology.
pub(super) fn check_tasks(
    request: &Request,
    topology: &StreamsGroupTopologyValue,
) -> Result<(), Rejection> {
    let lists = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    for task in lists.into_iter().flatten().flatten() {
        if !topology.subtopologies.iter().any(|sub| sub.subtopology_id == task.subtopology_id) {
            let id = &task.subtopology_id;
            let message = format!("Subtopology {id} does not exist in the topology.");
            return Err(Rejection::invalid(&message));
        }
    }
    Ok(())
}

fn check_changelogs(topology: &Topology) -> Result<(), Rejection> {
    let mut changelogs = topology.subtopologies.iter().flat_map(|sub| &sub.state_changelog_topics);
    changelogs.find(|topic| topic.partitions != 0).map_or(Ok(()), |topic| {
        let message = format!(
            "Changelog topic {} must have an undefined partition count, but has {}.",
            topic.name, topic.partitions
        );
        Err(Rejection::new(ErrorCode::StreamsInvalidTopology, message))
    })
}

/// Rejects a topology whose task counts can never be derived.
pub(super) fn check_inputs(
    topology: &StreamsGroupTopologyValue,
    configured: &ConfiguredTopology,
) -> Result<(), Rejection> {
    let invalid = |message| Err(Rejection::new(ErrorCode::StreamsInvalidTopology, message));
    if let Some(name) = &configured.unwritten {
        return invalid(format!(
            "Repartition topic {name} has no partition count, and no source topic leads to it."
        ));
    }
    match topology.subtopologies.iter().find(|sub| topology::inputs(sub).next().is_none()) {
        Some(sub) => invalid(format!("Subtopology {} has no source topic.", sub.subtopology_id)),
        None => Ok(()),
    }
}
