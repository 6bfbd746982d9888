//! Detects that the cluster runs without this node, so that a disruption budget does not count it as available.
//!
//! A failure that all nodes share, such as quorum loss, a DNS outage or an expired certificate, must not make
//! them all unready. So a node needs another broker that serves in its place, or complete silence.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ottla_broker::Broker;
use ottla_health::{ClusterState, Quorum, Voter};

use super::brokers::{self, receive_for};
use super::voters::Poll;
use crate::peers::Peers;

/// How long the evidence must last. This outlasts elections, and the cached addresses of deleted pods.
const EXCLUDED_AFTER: Duration = Duration::from_secs(30);
/// How long a node stays excluded after the last evidence, so that it can fetch the current metadata.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// The limit on an exclusion that no other node confirms. To the last node after a power failure, the others
/// are silent too.
const UNCONFIRMED_MAX: Duration = Duration::from_mins(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of brokers that a node without an active controller queries.
const QUERIED_MAX: usize = 5;

/// A node's standing in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    /// The node takes part, or is no worse off than the others.
    Member,
    /// The broker is fenced, and another one is not.
    Fenced,
    /// All connection attempts time out, and the other voters can form a majority.
    Isolated,
    /// The node lags, and another one does not. This prolongs an exclusion, but starts none.
    Behind,
}

/// The history of a node's [`Standing`].
#[derive(Debug, Default)]
pub(super) struct Exclusion(Option<Episode>);

#[derive(Debug)]
struct Episode {
    began: Instant,
    /// When the node was last fenced or isolated.
    seen: Instant,
    /// When the node was last fenced; `began` if it never was.
    confirmed: Instant,
    standing: Standing,
}

impl Exclusion {
    pub(super) fn update(&mut self, standing: Standing, now: Instant) {
        let is_out = matches!(standing, Standing::Fenced | Standing::Isolated);
        if is_out {
            let new = Episode { began: now, seen: now, confirmed: now, standing };
            self.0.get_or_insert(new).seen = now;
        }
        let Some(episode) = &mut self.0 else { return };
        episode.standing = standing;
        if standing == Standing::Fenced {
            episode.confirmed = now;
        }
        let is_returning = standing == Standing::Behind || now < episode.seen + SETTLE_TIME;
        let continues = is_out || (is_returning && episode.excludes(now));
        if !continues {
            self.0 = None;
        }
    }

    /// Fails with the reason while the node is excluded.
    pub(super) fn check(&self, now: Instant) -> Result<(), &'static str> {
        match self.0.as_ref().filter(|episode| episode.excludes(now)).map(|it| it.standing) {
            None => Ok(()),
            Some(Standing::Fenced) => Err("this broker is fenced while others run; check its log"),
            Some(Standing::Isolated) => Err("this node reaches no other node; check its network"),
            Some(Standing::Behind | Standing::Member) => Err("waiting for this node to catch up"),
        }
    }
}

impl Episode {
    fn excludes(&self, now: Instant) -> bool {
        self.seen >= self.began + EXCLUDED_AFTER && now < self.confirmed + UNCONFIRMED_MAX
    }
}

/// Determines this node's standing. Without current metadata, this waits for other nodes for a few seconds.
pub(super) fn observe(
    broker: &Broker,
    peers: &Peers,
    state: &ClusterState,
    poll: &Poll,
) -> Standing {
    let id = broker.node_id().0;
    if matches!(state.quorum, Quorum::Active { .. }) && state.stale.is_none() {
        return by_own_metadata(id, state);
    }
    let mut others = brokers::others(broker);
    others.truncate(QUERIED_MAX);
    let lists = brokers::query(broker, others.iter().map(|peer| peer.id));
    if !lists.is_empty() {
        return by_other_brokers(id, &lists);
    }
    let is_only_broker = broker.config().is_broker() && others.is_empty();
    if is_only_broker || !may_be_isolated(id, &state.quorum) {
        return Standing::Member;
    }
    let voters = poll.addresses.values().cloned();
    let all: Vec<_> = voters.chain(others.into_iter().map(|peer| peer.address)).collect();
    let results = receive_for(2 * CONNECT_TIMEOUT, peers.test_silence(&all, CONNECT_TIMEOUT));
    let silent = results.take_while(|is_silent| *is_silent).count();
    if silent == all.len() { Standing::Isolated } else { Standing::Member }
}

fn by_own_metadata(id: i32, state: &ClusterState) -> Standing {
    let mut others = state.nodes.keys().copied().filter(|node| *node != id && state.is_up(*node));
    let lags = |node: i32| {
        let as_voter = matches!(&state.quorum, Quorum::Active { voters, .. }
            if voters.get(&node).is_some_and(|voter| *voter != Voter::InSync));
        as_voter || state.partitions_to_join(node).next().is_some()
    };
    if state.is_down(id) && others.next().is_some() {
        Standing::Fenced
    } else if lags(id) && others.any(|node| !lags(node)) {
        Standing::Behind
    } else {
        Standing::Member
    }
}

fn by_other_brokers(id: i32, lists: &BTreeMap<i32, Vec<i32>>) -> Standing {
    let is_listed = lists.values().any(|unfenced| unfenced.contains(&id));
    let another_serves = lists.iter().any(|(peer, unfenced)| unfenced.contains(peer));
    if another_serves && !is_listed { Standing::Fenced } else { Standing::Member }
}

/// Whether no other voter responds, and those voters can form a majority without this node.
fn may_be_isolated(id: i32, quorum: &Quorum) -> bool {
    let Quorum::Leaderless { reachable, .. } = quorum else { return false };
    let others = || reachable.iter().filter(|(voter, _)| **voter != id);
    others().all(|(_, responds)| !responds) && others().count() > reachable.len() / 2
}

#[cfg(test)]
mod tests {
    use ottla_health::Broker::{Down, Up};
    use ottla_health::{MissingReplica, Node, Partition, Reason};

    use super::Standing::{Behind, Fenced, Isolated, Member};
    use super::*;

    #[test]
    fn only_a_lasting_exclusion_fails_the_probe() {
        // Each step has a standing, its duration in seconds, and whether the probe passes afterwards.
        let histories: [&[(Standing, u32, bool)]; 6] = [
            &[(Behind, 300, true)],
            &[(Fenced, 25, true), (Behind, 9, true), (Isolated, 25, true)],
            &[(Isolated, 35, false), (Member, 5, false), (Behind, 60, false), (Member, 1, true)],
            &[(Isolated, 590, false), (Isolated, 60, true), (Fenced, 1, false)],
            &[(Fenced, 9000, false), (Behind, 590, false), (Behind, 20, true)],
            &[(Fenced, 35, false), (Member, 15, true), (Behind, 60, true)],
        ];
        for history in histories {
            let (mut exclusion, mut now) = (Exclusion::default(), Instant::now());
            for step @ &(standing, seconds, passes) in history {
                for _ in 0..seconds {
                    now += Duration::from_secs(1);
                    exclusion.update(standing, now);
                }
                assert_eq!(exclusion.check(now).is_ok(), passes, "{step:?} of {history:?}");
            }
        }
    }

    #[test]
    fn no_metadata_excludes_every_broker() {
        for (fenced, lagging) in (0..8).flat_map(|one| (0..8).map(move |other| (one, other))) {
            let has = |set: i32, id: i32| set & (1 << id) != 0;
            let node = |id| (id, Node::broker(if has(fenced, id) { Down } else { Up }));
            let partition = |node| Partition {
                leader: (node + 1) % 3,
                missing: vec![MissingReplica {
                    node,
                    why: Reason::Lag,
                    is_moving: false,
                    behind: None,
                }],
                ..Partition::default()
            };
            let state = ClusterState {
                nodes: (0..3).map(node).collect(),
                partitions: (0..3).filter(|id| has(lagging, *id)).map(partition).collect(),
                ..ClusterState::default()
            };
            let all = [0, 1, 2].map(|id| by_own_metadata(id, &state));
            assert!(all.contains(&Member), "{state:?}");
            assert_eq!(all[0] == Fenced, has(fenced, 0) && fenced != 7, "{state:?}");
        }
    }

    #[test]
    fn the_other_brokers_must_agree_that_a_broker_is_fenced() {
        let standing = |second, third| by_other_brokers(1, &[(2, second), (3, third)].into());
        assert_eq!(standing(vec![2, 3], vec![2, 3]), Fenced);
        assert_eq!(standing(vec![2, 3], vec![1, 2, 3]), Member);
        assert_eq!(standing(vec![], vec![]), Member);
    }

    #[test]
    fn a_node_is_not_isolated_if_a_voter_responds_or_the_quorum_needs_it() {
        let check = |id, responds: &[bool]| {
            let reachable = (1..).zip(responds.iter().copied()).collect();
            may_be_isolated(id, &Quorum::Leaderless { why: String::new(), reachable })
        };
        assert!(check(1, &[true, false, false]) && check(9, &[false]));
        assert!(!check(9, &[true, false, false]) && !check(1, &[true, false]) && !check(9, &[]));
    }
}
