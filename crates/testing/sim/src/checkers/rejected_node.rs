//! Checks that the healthy voters elect a leader, and keep it, while one node's connections are rejected and
//! while it rejoins.

use crate::driver::Simulation;
use crate::faults::rejection::REJOIN;
use crate::time::SECOND;
use crate::topology::NodeId;
use crate::violation::{Violation, ViolationKind};

/// How long the healthy voters may be without a stable leader.
const ELECTION_MAX: u64 = 20 * SECOND;
/// A leader is stable after this time. Until then, a candidate that has already won its pre-vote may replace it.
const STABLE_AFTER: u64 = 4 * SECOND;

#[derive(Default)]
pub(crate) struct RejectedNodeChecker {
    /// When the rejection was first seen.
    began_at: Option<u64>,
    /// The leader that all healthy voters follow, and since when.
    agreed: Option<(Leader, u64)>,
    has_had_stable_leader: bool,
    /// The node that has started without any copy of `quorum-state`, until it has cost its one election.
    without_quorum_state: Option<NodeId>,
}

impl RejectedNodeChecker {
    pub(crate) const fn on_lost_quorum_state(&mut self, node: NodeId) {
        self.without_quorum_state = Some(node);
    }

    /// Whether the `rejected` node may depose a stable leader. A voter that has lost `quorum-state` skips epochs, and
    /// can follow no leader until the others have caught up with one election.
    fn excuse_election(&mut self, rejected: NodeId) -> bool {
        self.without_quorum_state.take_if(|node| *node == rejected).is_some()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Leader {
    id: i32,
    epoch: i32,
}

impl Simulation {
    pub(crate) fn check_rejected_node(&mut self) -> Result<(), Violation> {
        let Some(rejection) = self.network.rejection.filter(|it| self.now < it.until + REJOIN)
        else {
            return Ok(());
        };
        // Without pre-votes, any voter may start an election.
        if self.network.has_legacy_voters() {
            return Ok(());
        }
        let (now, node) = (self.now, rejection.node);
        let current = self.leader_of_voters_besides(node);
        let checker = &mut self.rejected_node;
        let began_at = *checker.began_at.get_or_insert(now);
        if let Some((leader, since)) = checker.agreed {
            let is_stable = now >= since + STABLE_AFTER;
            checker.has_had_stable_leader |= is_stable;
            if current == Some(leader) {
                return Ok(());
            }
            if is_stable && leader.id != node as i32 {
                if !checker.excuse_election(node) {
                    return Err(ViolationKind::NoProgress.with(format!(
                        "the healthy voters lost their {leader:?} while node {node} was rejected"
                    )));
                }
                // The healthy voters must find a stable leader again.
                *checker = RejectedNodeChecker::default();
                return Ok(());
            }
        }
        checker.agreed = current.map(|leader| (leader, now));
        if !checker.has_had_stable_leader && now > began_at + ELECTION_MAX {
            return Err(ViolationKind::NoProgress.with(format!(
                "the healthy voters have had no stable leader since node {node} was rejected at {} ms",
                began_at / 1000
            )));
        }
        Ok(())
    }

    /// The leader, if all controllers other than `rejected` know the same one.
    fn leader_of_voters_besides(&self, rejected: NodeId) -> Option<Leader> {
        let mut agreed = None;
        for id in self.topology.controllers().filter(|id| *id != rejected) {
            let known = self.machines[id].broker()?.quorum.leader("");
            let leader = Leader { id: known.id.0, epoch: known.epoch.0 };
            if leader.id < 0 || *agreed.get_or_insert(leader) != leader {
                return None;
            }
        }
        agreed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_node_that_lost_its_quorum_state_costs_an_election_and_only_one() {
        let mut checker = RejectedNodeChecker::default();
        assert!(!checker.excuse_election(3));
        checker.on_lost_quorum_state(3);
        assert!(!checker.excuse_election(2));
        assert!(checker.excuse_election(3));
        assert!(!checker.excuse_election(3));
    }
}
