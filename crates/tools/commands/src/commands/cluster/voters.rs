//! Finds out which members of the controller quorum are running, before a command changes the voters.

use std::time::{Duration, Instant};

use ottla_protocol::Uuid;
use ottla_protocol::messages::describe_quorum_response::{PartitionData, ReplicaState};

use crate::client::Cluster;
use crate::failure::{Failure, Outcome};
use crate::shared::messages::list;
use crate::shared::requests::{is_transient, retry};

/// A member runs if it fetches this long after the observation began. The leader may still handle a dead
/// member's last fetch during the 500 ms for which it holds a fetch.
const FETCH_AFTER_MS: i64 = 700;
/// How long a silent member is observed before it counts as stopped.
const OBSERVATION: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(150);

/// The controller quorum, as its leader saw it during a short observation.
#[derive(Debug, Default)]
pub(super) struct Quorum {
    pub(super) voters: Vec<Member>,
    pub(super) observers: Vec<Member>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Member {
    pub(super) id: i32,
    /// The id of the metadata directory; zero for the voters of a static quorum.
    pub(super) directory: Uuid,
    pub(super) is_running: bool,
    /// Whether the member runs and has everything that was committed when the observation began.
    pub(super) is_caught_up: bool,
}

impl Quorum {
    /// Observes the quorum until every voter, and every observer with the id `node`, has fetched again. The
    /// age of the last fetch alone would show a controller that has just died as running.
    pub(super) async fn observe(cluster: &mut Cluster, node: i32) -> Outcome<Self> {
        let mut first = describe(cluster).await?;
        let mut started = Instant::now();
        loop {
            tokio::time::sleep(PAUSE).await;
            let now = describe(cluster).await?;
            if now.leader_id != first.leader_id && started.elapsed() < OBSERVATION {
                // The timestamps now come from another clock.
                first = now;
                started = Instant::now();
                continue;
            }
            let quorum = Self::between(&first, &now);
            let own = quorum.observers.iter().filter(|member| member.id == node);
            let have_all_fetched = quorum.voters.iter().chain(own).all(|one| one.is_caught_up);
            if have_all_fetched || started.elapsed() >= OBSERVATION {
                return Ok(quorum);
            }
        }
    }

    fn between(first: &PartitionData, now: &PartitionData) -> Self {
        let leader = first.current_voters.iter().find(|voter| voter.replica_id == first.leader_id);
        let began = leader.map_or(-1, |leader| leader.last_fetch_timestamp);
        let member = |state: &ReplicaState, is_leader: bool| {
            let is_running =
                is_leader || state.last_fetch_timestamp > began.saturating_add(FETCH_AFTER_MS);
            Member {
                id: state.replica_id,
                directory: state.replica_directory_id,
                is_running,
                is_caught_up: is_running && state.log_end_offset >= first.high_watermark,
            }
        };
        let voters = now.current_voters.iter();
        Self {
            voters: voters.map(|one| member(one, one.replica_id == now.leader_id)).collect(),
            observers: now.observers.iter().map(|one| member(one, false)).collect(),
        }
    }

    pub(super) fn voter(&self, node: i32) -> Option<Member> {
        self.voters.iter().copied().find(|voter| voter.id == node)
    }

    /// Whether `controller.quorum.voters` fixes the voters (`kraft.version` 0).
    pub(super) fn is_static(&self) -> bool {
        self.voters.iter().all(|voter| voter.directory == Uuid::ZERO)
    }

    /// Whether a process with this node id fetches the metadata log, as a voter or as an observer.
    pub(super) fn is_running(&self, node: i32) -> bool {
        self.voters.iter().chain(&self.observers).any(|one| one.id == node && one.is_running)
    }

    /// Checks that the caught-up voters other than `node` are a majority of `size` voters. The error names the
    /// others.
    pub(super) fn check_majority_without(&self, node: i32, size: usize) -> Result<(), String> {
        let others = self.voters.iter().filter(|voter| voter.id != node);
        let (live, lost): (Vec<&Member>, Vec<&Member>) = others.partition(|one| one.is_caught_up);
        if live.len() > size / 2 {
            return Ok(());
        }
        let why = if lost.is_empty() {
            String::new()
        } else {
            format!(" (down or lagging: {})", list(lost.iter().map(|voter| voter.id)))
        };
        Err(format!(
            "without node {node}, only {} of {size} voters are running and caught up{why}, which \
             is not a majority",
            live.len()
        ))
    }
}

async fn describe(cluster: &mut Cluster) -> Outcome<PartitionData> {
    match retry(cluster, async |c| c.describe_quorum_if_supported().await).await {
        Ok(found) => Ok(found.unwrap_or_default()),
        Err(failure) if is_transient(&failure) => Err(Failure::Failed(format!(
            "no active controller responds: {failure}. Start a majority of the voters, or see \
             \"Quorum loss\" in the disaster recovery guide"
        ))),
        Err(failure) => Err(failure),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Voters 1 (the leader), 2 and so on, each as (last fetch, log end offset).
    fn described(voters: &[(i64, i64)]) -> PartitionData {
        let voter = |(replica_id, &(last_fetch_timestamp, log_end_offset))| ReplicaState {
            replica_id,
            last_fetch_timestamp,
            log_end_offset,
            ..Default::default()
        };
        let current_voters = (1..).zip(voters).map(voter).collect();
        PartitionData { leader_id: 1, high_watermark: 50, current_voters, ..Default::default() }
    }

    #[test]
    fn a_voter_that_just_died_or_lags_is_no_part_of_a_majority() {
        let first = described(&[(9000, 50), (8990, 50), (8990, 50), (8990, 7), (8990, 50)]);
        let now = described(&[(12_000, 56), (11_900, 55), (9400, 50), (11_900, 9), (8990, 50)]);
        let quorum = Quorum::between(&first, &now);
        assert_eq!(
            [1, 2, 3, 4, 5].map(|id| quorum.is_running(id)),
            [true, true, false, true, false]
        );
        let error = quorum.check_majority_without(5, 4).unwrap_err();
        assert!(error.contains("only 2 of 4 voters") && error.contains("lagging: 3, 4"), "{error}");
        assert_eq!(quorum.check_majority_without(5, 3), Ok(()));
    }
}
