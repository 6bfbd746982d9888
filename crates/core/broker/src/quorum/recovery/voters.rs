//! Chooses the voters of the recovered quorum.

use std::collections::BTreeSet;

use ottla_protocol::Uuid;
use ottla_raft::{Endpoint, KRAFT_VERSIONS, ReplicaKey, Voter, VoterSet};

use super::report::ControllerState;
use super::{RecoveryError, Report};

/// Returns the participating controllers, or `None` if `source` belongs to a static quorum.
pub(super) fn participants(
    reports: &[Report],
    source: &Report,
) -> Result<Option<VoterSet>, RecoveryError> {
    let controllers: Vec<_> =
        reports.iter().filter_map(|it| Some((it, it.node.controller.as_ref()?))).collect();
    if controllers.is_empty() {
        return Err(RecoveryError::Rejected(format!(
            "no controller takes part; if no controller's disk survived, format new ones with cluster ID {}, \
             do not start them, and include them",
            source.node.cluster_id
        )));
    }
    if source.voters.is_none() {
        return check_static(&controllers).map(|()| None);
    }
    let voters: Result<Vec<_>, _> =
        controllers.into_iter().map(|(report, state)| voter(report, state)).collect();
    Ok(Some(VoterSet::new(voters?)))
}

/// Returns the voter set of the report's log, reduced to its own node.
pub(super) fn alone(report: &Report) -> Result<VoterSet, RecoveryError> {
    let id = report.node_id();
    let voter = report.node.controller.as_ref().and_then(|state| {
        let key = ReplicaKey { id, directory_id: Uuid(state.directory_id) };
        report.voters.as_ref().filter(|voters| voters.contains(key))?.get(id)
    });
    voter.map(|voter| VoterSet::new([voter.clone()])).ok_or_else(|| {
        RecoveryError::Rejected(format!(
            "the metadata log does not list node {id} with this directory as a voter. Use `ottla storage \
             recover` instead, also if controller.quorum.voters defines the voters"
        ))
    })
}

fn voter(report: &Report, state: &ControllerState) -> Result<Voter, RecoveryError> {
    let id = report.node_id();
    let endpoints = state.endpoints.iter().cloned();
    let endpoints: Vec<_> =
        endpoints.map(|(listener, host, port)| Endpoint { listener, host, port }).collect();
    if endpoints.is_empty() || endpoints.iter().any(|endpoint| endpoint.port == 0) {
        return Err(RecoveryError::Rejected(format!(
            "node {id} has no controller listener with a fixed port; set one in listeners"
        )));
    }
    let key = ReplicaKey { id, directory_id: Uuid(state.directory_id) };
    Ok(Voter { key, endpoints, kraft_versions: KRAFT_VERSIONS })
}

/// Checks that the participants are a majority of one static voter set, so that no leader can be elected
/// without one of them.
fn check_static(controllers: &[(&Report, &ControllerState)]) -> Result<(), RecoveryError> {
    let present: BTreeSet<_> = controllers.iter().map(|(report, _)| report.node.id).collect();
    let listed = controllers.iter().flat_map(|(_, state)| &state.static_voters);
    let all: BTreeSet<_> = listed.chain(&present).collect();
    let has_majority = present.len() > all.len() / 2;
    for (report, state) in controllers {
        let lists_all = all.iter().all(|id| state.static_voters.contains(id));
        if !has_majority || !lists_all {
            return Err(RecoveryError::Rejected(format!(
                "the quorum is static, and controller.quorum.voters of node {} lists {:?}, but the \
                 controllers that take part are {:?}; include the others, or list exactly these on every node",
                report.node.id,
                state.static_voters,
                present.iter().collect::<Vec<_>>()
            )));
        }
    }
    Ok(())
}
