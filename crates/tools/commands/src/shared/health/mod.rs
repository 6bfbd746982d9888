//! Takes a snapshot of a cluster's health, and waits until the cluster or one node is healthy.

mod diagnose;
mod joining;
mod maintenance;
pub(crate) mod snapshot;

use std::time::{Duration, Instant};

use ottla_health::{ClusterState, StopImpact, restart, stop_impact};

use self::joining::JoinWatch;
use self::snapshot::Snapshot;
use super::requests::is_transient;
use crate::client::advice::OTTLA;
use crate::client::{Cluster, Target};
use crate::failure::{Failure, Outcome};

/// The polling interval.
const PAUSE: Duration = Duration::from_secs(1);

/// Takes a snapshot through any responding broker, and updates `target` with the cluster's brokers.
pub(crate) async fn take_snapshot(target: &mut Target) -> Outcome<Snapshot> {
    let mut cluster = snapshot::connect(target).await?;
    let found = snapshot::take(&mut cluster).await;
    target.brokers = cluster.addresses();
    found
}

/// Polls until the condition holds or `timeout` expires, and returns the last snapshot. Each poll reconnects,
/// because the broker that served the previous poll may be restarting.
pub(crate) async fn wait(until: Until, mut target: Target, timeout: Duration) -> Outcome<Snapshot> {
    let started = Instant::now();
    let request_timeout = target.timeout;
    let mut joins = JoinWatch::default();
    loop {
        target.timeout = request_timeout.min(timeout.saturating_sub(started.elapsed()).max(PAUSE));
        let mut found = take_snapshot(&mut target).await;
        let mut may_join = false;
        if let (Until::Healthy, Ok(found)) = (until, &mut found)
            && until.is_met(found)
        {
            may_join = joins.update(found, &target).await;
        }
        let is_over = started.elapsed() + PAUSE > timeout;
        match found {
            Ok(found) if is_over || (until.is_met(&found) && !may_join) => return Ok(found),
            Err(failure) if is_over || !is_transient(&failure) => return Err(failure),
            _ => tokio::time::sleep(PAUSE).await,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Until {
    /// The cluster is healthy, and no running controller has yet to join the voters.
    Healthy,
    /// This node can stop without harming availability.
    SafeToStop(i32),
    /// This node is running and all its replicas are in sync.
    CaughtUp(i32),
}

impl Until {
    fn is_met(self, snapshot: &Snapshot) -> bool {
        match self {
            Self::Healthy => snapshot.assess().is_healthy(),
            Self::SafeToStop(node) => match stop_impact(&snapshot.state).get(&node) {
                Some(impact) => is_safe_to_stop(node, impact, &snapshot.state),
                // An unknown node counts as safe to stop.
                None => true,
            },
            Self::CaughtUp(node) => snapshot.state.is_caught_up(node),
        }
    }

    /// The error message for a wait that timed out.
    fn timeout_message(self) -> String {
        match self {
            Self::Healthy => {
                format!("the cluster is unhealthy; run `{OTTLA} cluster health` for details")
            }
            Self::SafeToStop(node) => format!(
                "node {node} is not safe to stop; run `{OTTLA} cluster health --node {node}` for \
                 details"
            ),
            Self::CaughtUp(node) => {
                format!(
                    "node {node} has not caught up yet; run `{OTTLA} cluster health` for details"
                )
            }
        }
    }
}

/// Waits until the condition holds. Returns [`Failure::Failed`] on timeout; the caller must then stop.
pub(crate) async fn wait_for(until: Until, target: Target, timeout: Duration) -> Outcome {
    let found = wait(until, target, timeout).await?;
    if until.is_met(&found) { Ok(()) } else { Err(Failure::Failed(until.timeout_message())) }
}

/// Counts the partitions that have no leader, or have a replica that is out of sync or down.
pub(crate) async fn problems(cluster: &mut Cluster) -> Outcome<usize> {
    let snapshot = snapshot::take(cluster).await?;
    let parts = snapshot.state.partitions.iter();
    Ok(parts.filter(|part| part.leader < 0 || !part.missing.is_empty()).count())
}

/// Whether the cluster can do without the node, and would not lose a working node for good.
pub(crate) fn is_safe_to_stop(node: i32, impact: &StopImpact, cluster: &ClusterState) -> bool {
    impact.is_none()
        && !restart::obstacle(cluster, node).is_some_and(|obstacle| obstacle.is_serving)
}
