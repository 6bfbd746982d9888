//! Lists every node of a cluster. Metadata responses name only the running brokers.

use std::collections::BTreeMap;

use ottla_protocol::messages::describe_quorum_response::{PartitionData, ReplicaState};

use crate::client::{Address, Cluster};
use crate::failure::{Failure, Outcome};

/// A running node fetches the metadata log at least twice a second, so this much silence means that it is down.
pub(super) const SILENCE_MS: i64 = 3000;

#[derive(Debug, Default, Clone)]
pub(super) struct Member {
    pub(super) is_broker: bool,
    pub(super) is_voter: bool,
    pub(super) is_leader: bool,
    pub(super) is_running: bool,
    /// The controller listeners of a voter.
    pub(super) controller_addresses: Vec<Address>,
}

/// Returns the brokers, running or not, the voters, and the running controllers that are not voters.
pub(super) async fn list(cluster: &mut Cluster) -> Outcome<BTreeMap<i32, Member>> {
    let described = cluster.describe_metadata_quorum().await?;
    let no_quorum =
        || Failure::Failed("the cluster did not describe its controller quorum".to_owned());
    let (quorum, endpoints) = described.ok_or_else(no_quorum)?;
    let mut members: BTreeMap<i32, Member> = BTreeMap::new();
    for observer in quorum.observers.iter().filter(|observer| is_fetching(&quorum, observer)) {
        members.entry(observer.replica_id).or_default().is_running = true;
    }
    for voter in &quorum.current_voters {
        let id = voter.replica_id;
        let listeners =
            endpoints.iter().filter(|node| node.node_id == id).flat_map(|node| &node.listeners);
        let addresses = listeners.map(|at| Address { host: at.host.to_string(), port: at.port });
        let member = Member {
            is_broker: false,
            is_voter: true,
            is_leader: id == quorum.leader_id,
            is_running: id == quorum.leader_id || is_fetching(&quorum, voter),
            controller_addresses: addresses.collect(),
        };
        members.insert(id, member);
    }
    // Kafka 3.9 does not list fenced brokers, but their replicas reveal them.
    let topics = cluster.all_topics().await?;
    let assigned =
        topics.iter().flat_map(|topic| &topic.partitions).flat_map(|part| &part.replica_nodes);
    let fenced = cluster.list_fenced_brokers().await?;
    for id in cluster.nodes.keys().chain(&fenced).chain(assigned) {
        let member = members.entry(*id).or_default();
        member.is_broker = true;
        member.is_running = cluster.nodes.contains_key(id);
    }
    Ok(members)
}

/// The time on the leader's clock, which the leader reports as its own last fetch; -1 if it does not.
pub(super) fn leader_time(quorum: &PartitionData) -> i64 {
    let leader = quorum.current_voters.iter().find(|voter| voter.replica_id == quorum.leader_id);
    leader.map_or(-1, |leader| leader.last_fetch_timestamp)
}

fn is_fetching(quorum: &PartitionData, replica: &ReplicaState) -> bool {
    let last = replica.last_fetch_timestamp;
    last >= 0 && leader_time(quorum).saturating_sub(last) <= SILENCE_MS
}
