//! Whether the other nodes have connected to a node since it started.
//!
//! A node catches up through its own connections, while DNS caches may still give the others its old address.
//! Every node polls the voters, and a [`Greeter`] contacts each new broker process. Both send the node id as
//! the client id, so a node's open connections show who has reached it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ottla_broker::Broker;
use ottla_health::{ClusterState, Quorum, Voter};

use super::brokers;

/// How long after its start a node waits for the others. This outlasts a DNS cache of 30 s and one connection
/// attempt. Apache Kafka and older releases may never connect.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(45);

/// Sends a request to each new process of another broker.
#[derive(Default)]
pub(super) struct Greeter {
    /// By broker id and epoch, when the first attempt began; `None` after a response.
    pending: BTreeMap<(i32, i64), Option<Instant>>,
}

impl Greeter {
    pub(super) fn greet(&mut self, broker: &Broker) {
        let others = brokers::others(broker);
        let named = others.iter().filter(|peer| may_move(&peer.address.host));
        let due = self.due(named.map(|peer| (peer.id, peer.epoch)), Instant::now());
        if due.is_empty() {
            return;
        }
        let reached = brokers::query(broker, due);
        for ((id, _), since) in &mut self.pending {
            if reached.contains_key(id) {
                *since = None;
            }
        }
    }

    fn due(&mut self, running: impl Iterator<Item = (i32, i64)>, now: Instant) -> Vec<i32> {
        let known = std::mem::take(&mut self.pending);
        self.pending
            .extend(running.map(|key| (key, known.get(&key).copied().unwrap_or(Some(now)))));
        let is_due = |since: Option<Instant>| since.is_some_and(|since| now < since + WAIT_MAX);
        self.pending.iter().filter(|(_, since)| is_due(**since)).map(|((id, _), _)| *id).collect()
    }
}

/// The running nodes that know this one by a host name, and have no connection to it.
pub(super) fn missing(broker: &Broker, state: &ClusterState) -> Vec<i32> {
    let id = broker.node_id();
    let quorum = broker.quorum.describe(broker.env().now());
    let own = quorum.voters.iter().filter(|voter| voter.key.id == id);
    let as_voter = own.flat_map(|voter| &voter.endpoints).any(|endpoint| may_move(&endpoint.host));
    if !as_voter && !brokers::address(broker, id).is_some_and(|own| may_move(&own.host)) {
        return Vec::new();
    }
    let mut nodes = expected(id.0, state, as_voter);
    for id in broker.clients.all().iter().filter_map(|client| client.client_id.parse().ok()) {
        nodes.remove(&id);
    }
    nodes.into_iter().collect()
}

fn expected(id: i32, state: &ClusterState, as_voter: bool) -> BTreeSet<i32> {
    let is_voter = |node: &i32| match &state.quorum {
        Quorum::Active { voters, .. } => voters.get(node) == Some(&Voter::InSync),
        _ => false,
    };
    let others = state.nodes.keys().copied().filter(|node| *node != id);
    others.filter(|node| state.is_up(*node) || (as_voter && is_voter(node))).collect()
}

/// Whether a host can resolve to another address after a restart.
fn may_move(host: &str) -> bool {
    host != "localhost" && host.parse::<IpAddr>().is_err()
}

#[cfg(test)]
mod tests {
    use ottla_health::Broker::{Down, Up};
    use ottla_health::Node;

    use super::*;

    #[test]
    fn a_node_waits_only_for_running_nodes_that_connect_to_it() {
        let brokers = (1..).zip([Up, Up, Down].map(Node::broker));
        let voters = [(10, Voter::InSync), (11, Voter::InSync), (12, Voter::Down(None))];
        let state = ClusterState {
            nodes: brokers.chain((10..13).map(|id| (id, Node::default()))).collect(),
            quorum: Quorum::Active { leader: 10, voters: voters.into() },
            ..ClusterState::default()
        };
        assert_eq!(expected(1, &state, false), [2].into());
        assert_eq!(expected(10, &state, true), [1, 2, 11].into());
    }

    #[test]
    fn each_process_of_a_broker_is_greeted_for_a_limited_time() {
        let (mut greeter, start) = (Greeter::default(), Instant::now());
        assert_eq!(greeter.due([(1, 5), (2, 6)].into_iter(), start), [1, 2]);
        assert_eq!(greeter.due([(1, 5), (2, 7)].into_iter(), start + WAIT_MAX), [2]);
        assert_eq!(greeter.pending.len(), 2);
    }
}
