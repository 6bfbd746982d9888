//! Collects the state of the brokers, the controller quorum and the partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::messages::DescribeLogDirsResponse;
use ottla_protocol::messages::describe_quorum_response::{PartitionData, ReplicaState};

use super::diagnose::explain;
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome};

/// The timeout for one node's response, unless `--timeout-ms` is lower.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);
/// A voter that has not fetched or caught up for this long does not count towards the majority. Kafka's
/// leader resigns after this time without a majority (1.5 × `controller.quorum.fetch.timeout.ms`).
const VOTER_TIMEOUT_MS: i64 = 3000;

const MIN_ISR: &str = "min.insync.replicas";

#[derive(Debug, Default)]
pub(super) struct Snapshot {
    /// Every broker, running or not, and every controller.
    pub(super) nodes: BTreeMap<i32, Node>,
    pub(super) quorum: Quorum,
    pub(super) topics: usize,
    pub(super) partitions: Vec<Partition>,
}

#[derive(Debug, Default)]
pub(super) struct Node {
    /// The state of the node's broker; `None` for a controller-only node.
    pub(super) broker: Option<Broker>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Broker {
    /// The broker is running. Holds the paths of its failed log directories.
    Up(Vec<String>),
    /// Fenced or not registered.
    Down,
    /// Active according to the controller, but not responding to this client; holds the error.
    Unresponsive(String),
}

/// The controller quorum, as its leader reports it.
#[derive(Debug, Default)]
pub(super) enum Quorum {
    /// The brokers do not report the quorum.
    #[default]
    Unknown,
    /// The quorum has no leader. Holds the error or timeout from the DescribeQuorum request.
    Leaderless(String),
    /// By voter ID, why the voter is not following the leader; `None` if it is healthy.
    Voters(BTreeMap<i32, Option<String>>),
}

#[derive(Debug)]
pub(super) struct Partition {
    pub(super) name: TopicPartition,
    pub(super) leader: i32,
    pub(super) replicas: Vec<i32>,
    pub(super) isr: Vec<i32>,
    /// `min.insync.replicas`, capped at the replication factor.
    pub(super) min_isr: usize,
    /// Replicas that are not in sync, or whose node is down.
    pub(super) missing: Vec<MissingReplica>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct MissingReplica {
    pub(super) node: i32,
    pub(super) why: Cause,
    /// Whether a reassignment is adding this replica.
    pub(super) is_moving: bool,
    /// The lag behind the leader, in records.
    pub(super) behind: Option<i64>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    NodeDown,
    NoResponse,
    /// The replica is in no healthy log directory of its broker. Holds the paths of the failed directories.
    Directory(Vec<String>),
    NoReplica,
    /// Replication is throttled. Holds the rate in bytes per second.
    Throttled(i64),
    Lag,
}

impl Snapshot {
    /// Whether the node is running, its replicas are in sync and, if it is a voter, it follows the leader.
    pub(super) fn is_caught_up(&self, node: i32) -> bool {
        let has_vote = match &self.quorum {
            Quorum::Unknown => true,
            Quorum::Leaderless(_) => false,
            Quorum::Voters(voters) => voters.get(&node).is_none_or(|fault| fault.is_none()),
        };
        let lacks = |part: &Partition| part.missing.iter().any(|missing| missing.node == node);
        let is_broker = self.broker(node).is_some();
        has_vote && (self.is_up(node) || !is_broker) && !self.partitions.iter().any(lacks)
    }

    /// The state of a broker; `None` for an unknown or controller-only node.
    pub(super) fn broker(&self, node: i32) -> Option<&Broker> {
        self.nodes.get(&node)?.broker.as_ref()
    }

    /// Whether the broker is running and responding.
    pub(super) fn is_up(&self, node: i32) -> bool {
        matches!(self.broker(node), Some(Broker::Up(_)))
    }

    /// Whether the broker is fenced or not registered.
    pub(super) fn is_down(&self, node: i32) -> bool {
        self.nodes.get(&node).is_none_or(|node| node.broker == Some(Broker::Down))
    }
}

/// Queries the brokers and the controller quorum for their current state.
pub(super) async fn take(cluster: &mut Cluster) -> Outcome<Snapshot> {
    let topics = cluster.all_topics().await?;
    let names = crate::client::topic_names(&topics);
    let settings = cluster.topic_config_values(&names, &[MIN_ISR]).await?;
    let mut snapshot = Snapshot { topics: topics.len(), ..Snapshot::default() };
    let running: BTreeSet<i32> = cluster.nodes.keys().copied().collect();
    for topic in topics {
        let name = topic.name.as_deref().unwrap_or_default();
        let min_isr =
            settings.get(name).and_then(|found| found.get(MIN_ISR)?.parse().ok()).unwrap_or(1);
        snapshot.partitions.extend(topic.partitions.into_iter().map(|part| Partition {
            name: TopicPartition::new(name, part.partition_index),
            leader: part.leader_id,
            min_isr: part.replica_nodes.len().min(min_isr),
            replicas: part.replica_nodes,
            isr: part.isr_nodes,
            missing: Vec::new(),
        }));
    }
    let assigned = snapshot.partitions.iter().flat_map(|part| &part.replicas).copied();
    let fenced = cluster.list_fenced_brokers().await?;
    let known: BTreeSet<i32> = fenced.into_iter().chain(assigned).collect();
    for id in running.iter().chain(&known).copied() {
        let broker = if running.contains(&id) { Broker::Up(Vec::new()) } else { Broker::Down };
        snapshot.nodes.insert(id, Node { broker: Some(broker) });
    }
    snapshot.quorum = quorum(cluster).await?;
    if let Quorum::Voters(voters) = &snapshot.quorum {
        for voter in voters.keys() {
            snapshot.nodes.entry(*voter).or_default();
        }
    }
    explain(cluster, &mut snapshot).await?;
    Ok(snapshot)
}

/// Describes the quorum with a short timeout: leaderless controllers respond late or never.
async fn quorum(cluster: &mut Cluster) -> Outcome<Quorum> {
    let timeout = NODE_TIMEOUT.min(cluster.target.timeout);
    let found = tokio::time::timeout(timeout, cluster.describe_quorum_if_supported()).await;
    let why = match found {
        Ok(Ok(None)) => return Ok(Quorum::Unknown),
        Ok(Ok(Some(found))) => return Ok(Quorum::Voters(voters(&found))),
        Ok(Err(failure)) if super::is_transient(&failure) => failure.to_string(),
        Ok(Err(failure)) => return Err(failure),
        Err(_) => format!("no response within {} ms", timeout.as_millis()),
    };
    cluster.disconnect();
    Ok(Quorum::Leaderless(why))
}

/// Returns, for each voter, why it is not following the leader, or `None` if it is. The leader's own last
/// fetch timestamp serves as the current time.
fn voters(found: &PartitionData) -> BTreeMap<i32, Option<String>> {
    let leader = found.current_voters.iter().find(|voter| voter.replica_id == found.leader_id);
    let now = leader.map_or(-1, |leader| leader.last_fetch_timestamp);
    let fault = |voter: &ReplicaState| {
        // Older controllers report no timestamps.
        if now < 0 || voter.replica_id == found.leader_id {
            return None;
        }
        let silence = |since: i64| (now - since).max(0);
        if voter.last_fetch_timestamp < 0 {
            Some("it has not fetched the metadata log".to_owned())
        } else if silence(voter.last_fetch_timestamp) > VOTER_TIMEOUT_MS {
            let ms = silence(voter.last_fetch_timestamp);
            Some(format!("it has not fetched the metadata log for {ms} ms"))
        } else if silence(voter.last_caught_up_timestamp) > VOTER_TIMEOUT_MS {
            let end = leader.map_or(0, |leader| leader.log_end_offset);
            let behind = (end - voter.log_end_offset).max(0);
            Some(format!("its metadata log lags by {behind} record(s)"))
        } else {
            None
        }
    };
    found.current_voters.iter().map(|voter| (voter.replica_id, fault(voter))).collect()
}

/// Describes a node's log directories with a short timeout, because the node may be shutting down.
pub(super) async fn describe_log_dirs(
    cluster: &mut Cluster,
    node: i32,
    partitions: &[TopicPartition],
) -> Outcome<DescribeLogDirsResponse> {
    let timeout = NODE_TIMEOUT.min(cluster.target.timeout);
    let request = cluster.describe_log_dirs(node, Some(partitions));
    tokio::time::timeout(timeout, request).await.unwrap_or_else(|_| {
        cluster.disconnect_broker(node);
        Err(Failure::Unreachable(format!("no response within {} ms", timeout.as_millis())))
    })
}
