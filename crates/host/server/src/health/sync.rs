//! `/syncz`: whether a node has caught up since it started, so that a rolling restart may stop the next one.
//!
//! Once the probe has passed, only an exclusion from the cluster fails it. If it failed whenever a replica left
//! the ISR, one slow leader would make all its followers unready.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ottla_broker::Broker;
use ottla_config::keys;
use ottla_health::{ClusterState, Quorum, Voter};

use super::inbound;

/// How long a dedicated controller waits for a majority of the voters before it passes without one. The
/// other voters may be waiting for this probe before they start.
const ALONE_AFTER: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct SyncProbe {
    started: Instant,
    has_passed: AtomicBool,
}

impl Default for SyncProbe {
    fn default() -> Self {
        Self { started: Instant::now(), has_passed: AtomicBool::new(false) }
    }
}

impl SyncProbe {
    pub(super) fn has_passed(&self) -> bool {
        self.has_passed.load(Ordering::Relaxed)
    }

    /// Checks a node that is ready. The error says what the node waits for.
    pub(super) fn check(&self, broker: &Broker, state: &ClusterState) -> Result<(), String> {
        let (id, config) = (broker.node_id(), broker.config());
        let is_controller_without_majority = !config.is_broker() && lacks_majority(&state.quorum);
        if is_controller_without_majority && self.started.elapsed() >= ALONE_AFTER {
            return Ok(());
        }
        if config.is_controller() && !broker.quorum.is_alone() {
            check_voter(id.0, &state.quorum, broker.quorum.has_caught_up())?;
            if config.get(keys::CONTROLLER_QUORUM_AUTO_JOIN_ENABLE)
                && broker.quorum.kraft_version() > 0
            {
                check_joined(id.0, &state.quorum)?;
            }
        }
        if config.is_broker() {
            // Older metadata may still list the previous process in the ISRs.
            let is_current =
                broker.image().broker(id).is_some_and(|own| own.epoch == broker.epoch());
            if !is_current || !state.is_up(id.0) || state.stale.is_some() {
                return Err("waiting for metadata in which this broker is unfenced".to_owned());
            }
            let waiting = state.partitions_to_join(id.0).count();
            if waiting > 0 {
                return Err(format!("waiting for {waiting} replica(s) to join the ISR"));
            }
        }
        if self.started.elapsed() < inbound::WAIT_MAX {
            let missing = inbound::missing(broker, state);
            if !missing.is_empty() {
                return Err(format!("waiting for nodes {missing:?} to connect to this node"));
            }
        }
        self.has_passed.store(true, Ordering::Relaxed);
        Ok(())
    }
}

fn lacks_majority(quorum: &Quorum) -> bool {
    let Quorum::Leaderless { reachable, .. } = quorum else { return false };
    reachable.values().filter(|is| **is).count() <= reachable.len() / 2
}

/// `has_caught_up` is the node's own opinion; the leader's may still be about the previous process.
fn check_voter(id: i32, quorum: &Quorum, has_caught_up: bool) -> Result<(), String> {
    match quorum {
        Quorum::Active { voters, .. }
            if has_caught_up && voters.get(&id).is_none_or(|own| *own == Voter::InSync) =>
        {
            Ok(())
        }
        Quorum::Active { .. } => Err("waiting for this controller to catch up".to_owned()),
        Quorum::Unknown(why) => Err(format!("waiting for the state of the quorum: {why}")),
        Quorum::Absent | Quorum::Leaderless { .. } => {
            Err("waiting for an active controller".to_owned())
        }
    }
}

/// A controller that replaces its old voter entry is briefly no voter at all. Stopping another one then would
/// leave a quorum of three without a majority.
fn check_joined(id: i32, quorum: &Quorum) -> Result<(), String> {
    match quorum {
        Quorum::Active { voters, .. } if voters.contains_key(&id) => Ok(()),
        _ => Err("waiting for this controller to join the voters".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_joining_controller_waits_until_it_is_a_voter() {
        let voters = [(1, Voter::InSync), (2, Voter::InSync)];
        let quorum = Quorum::Active { leader: 1, voters: voters.into() };
        assert_eq!([2, 3].map(|id| check_joined(id, &quorum).is_ok()), [true, false]);
    }

    #[test]
    fn a_controller_waits_until_it_and_the_leader_agree_that_it_has_caught_up() {
        let voters = [(1, Voter::InSync), (2, Voter::Lagging(7)), (3, Voter::Down(None))];
        let quorum = Quorum::Active { leader: 1, voters: voters.into() };
        let passes = [1, 2, 3, 4].map(|id| check_voter(id, &quorum, true).is_ok());
        assert_eq!(passes, [true, false, false, true], "other voters do not matter");
        assert!(check_voter(1, &quorum, false).is_err());
        assert!(check_voter(1, &Quorum::default(), true).is_err());
        let leaderless = |second| Quorum::Leaderless {
            why: String::new(),
            reachable: [(1, true), (2, second), (3, false)].into(),
        };
        assert!(lacks_majority(&leaderless(false)) && !lacks_majority(&leaderless(true)));
    }
}
