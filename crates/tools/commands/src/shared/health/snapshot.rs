//! Collects the health model's state over the Kafka protocol. It works with Apache Kafka, without an active
//! controller, and with bootstrap servers that are dead or frozen.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::stream::{FuturesUnordered, StreamExt};
use ottla_health::version::NodeVersions;
use ottla_health::{
    Broker, ClusterState, Node, Partition, PartitionName, Quorum, Voter, VoterProgress,
};
use ottla_protocol::messages::describe_quorum_response::PartitionData;
use ottla_protocol::mirror;

use super::diagnose::explain;
use super::joining::{self, Observer};
use super::maintenance::Cordon;
use crate::client::admin::health::voter_progress;
use crate::client::{Address, Cluster, Target, TopicPartition};
use crate::failure::{Failure, Outcome};
use crate::shared::requests::is_transient;

/// The timeout for one node's response, unless `--timeout-ms` is lower.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an address has to itself before the next one is tried as well.
const HEAD_START: Duration = Duration::from_millis(250);
/// The pause between requests while waiting for the voters' next fetches.
const VOTER_PAUSE: Duration = Duration::from_millis(100);

/// The leader holds a voter's fetch for up to 500 ms, and may count it again meanwhile. Only a fetch that is
/// later than this shows that the voter still runs.
const HELD_FETCH_MS: i64 = 750;

const MIN_ISR: &str = "min.insync.replicas";

/// The cluster at one moment.
pub(crate) struct Snapshot {
    pub(crate) state: ClusterState,
    pub(crate) versions: NodeVersions,
    pub(crate) cordons: BTreeMap<i32, Cordon>,
    pub(crate) mirror_topics: usize,
    pub(super) observers: Vec<Observer>,
    /// The nodes that have yet to become voters. Only a wait for a healthy cluster looks for them.
    pub(super) joining: Vec<i32>,
}

/// Connects to the first bootstrap server that responds, without waiting for frozen ones to time out.
pub(crate) async fn connect(target: &Target) -> Outcome<Cluster> {
    let connect = async |address: &Address| Cluster::connect(only(target, address)).await;
    let mut cluster = race(&target.brokers, connect).await?;
    cluster.target = target.clone();
    Ok(cluster)
}

/// Queries the brokers and the controller quorum for their current state.
pub(crate) async fn take(cluster: &mut Cluster) -> Outcome<Snapshot> {
    let mut observers = Vec::new();
    // Read the metadata from a broker that reaches the active controller: an isolated one has old metadata.
    let (mut connected, quorum) = match find_quorum(cluster).await {
        Ok((mut connected, Some(first))) => {
            let quorum = confirm_voters(&mut connected, first).await.map(|latest| {
                observers = joining::observers(&latest);
                Quorum::active(latest.leader_id, &voter_progress(&latest))
            });
            (Some(connected), quorum)
        }
        Ok((_, None)) => (None, Ok(Quorum::Absent)),
        Err(failure) => (None, Err(failure)),
    };
    let quorum = match quorum {
        Err(failure) if is_transient(&failure) => {
            connected = None;
            let why = format!("no broker reaches one ({failure})");
            Quorum::Leaderless { why, reachable: Default::default() }
        }
        other => other?,
    };
    let cluster = connected.as_mut().unwrap_or(cluster);
    let (mut state, mirror_topics) = metadata(cluster).await?;
    state.quorum = quorum;
    let (versions, cordons) = explain(cluster, &mut state).await?;
    Ok(Snapshot { state, versions, cordons, mirror_topics, observers, joining: Vec::new() })
}

/// Runs a request to one node with a short timeout, because the node may be frozen.
pub(crate) async fn briefly<T>(
    target: &Target,
    work: impl Future<Output = Outcome<T>>,
) -> Outcome<T> {
    let timeout = NODE_TIMEOUT.min(target.timeout);
    tokio::time::timeout(timeout, work).await.unwrap_or_else(|_| {
        Err(Failure::Unreachable(format!("no response within {} ms", timeout.as_millis())))
    })
}

fn only(target: &Target, address: &Address) -> Target {
    Target { brokers: vec![address.clone()], ..target.clone() }
}

/// Tries the addresses with staggered starts. Returns the first success or permanent failure.
async fn race<T>(
    addresses: &[Address],
    attempt: impl AsyncFn(&Address) -> Outcome<T>,
) -> Outcome<T> {
    let (mut waiting, mut running) = (addresses.iter(), FuturesUnordered::new());
    let mut errors: Vec<String> = Vec::new();
    loop {
        running.extend(waiting.next().map(|address| attempt(address)));
        match tokio::time::timeout(HEAD_START, running.next()).await {
            Ok(Some(Err(failure))) if is_transient(&failure) => {
                let error = failure.to_string();
                if !errors.contains(&error) {
                    errors.push(error);
                }
            }
            Ok(Some(result)) => return result,
            // Every address was tried and has failed.
            Ok(None) => return Err(Failure::Unreachable(errors.join("; "))),
            // The head start has passed: the running attempts continue, and the next address joins them.
            Err(_) => {}
        }
    }
}

/// Describes the quorum through any broker that can, and returns the connection to that broker. Without an
/// active controller, brokers respond late or never. The quorum is `None` if the broker cannot describe one.
async fn find_quorum(cluster: &Cluster) -> Outcome<(Cluster, Option<PartitionData>)> {
    let describe = async |address: &Address| {
        let other = |why: String| Failure::Unreachable(format!("{address}: {why}"));
        // A wrong advertised address is the problem of one broker, and is reported as such.
        let connected = Cluster::connect(only(&cluster.target, address)).await;
        let mut connected = connected.map_err(|_| other("failed to connect".to_owned()))?;
        if connected.id != cluster.id {
            return Err(other("a different cluster responds".to_owned()));
        }
        let quorum = connected.describe_quorum_if_supported().await?;
        Ok((connected, quorum))
    };
    briefly(&cluster.target, race(&cluster.addresses(), describe)).await
}

/// Waits until every voter that seems to be in sync has fetched again, or has timed out. A voter that was
/// stopped a moment ago would otherwise make the next one look safe to stop. Returns the last description.
async fn confirm_voters(cluster: &mut Cluster, first: PartitionData) -> Outcome<PartitionData> {
    let (target, started) = (cluster.target.clone(), Instant::now());
    let before = voter_progress(&first);
    let mut latest = first;
    loop {
        let progress = voter_progress(&latest);
        let quorum = Quorum::active(latest.leader_id, &progress);
        if is_confirmed(&quorum, &before, &progress) || started.elapsed() >= NODE_TIMEOUT {
            return Ok(latest);
        }
        tokio::time::sleep(VOTER_PAUSE).await;
        match briefly(&target, cluster.describe_quorum_if_supported()).await? {
            Some(found) => latest = found,
            None => return Ok(latest),
        }
    }
}

/// Whether each follower that counts as in sync has provably fetched since `before`, or has no fetch time.
fn is_confirmed(quorum: &Quorum, before: &[VoterProgress], now: &[VoterProgress]) -> bool {
    let Quorum::Active { leader, voters } = quorum else { return true };
    let newest_fetch_ms = before.iter().map(|voter| voter.last_fetch_ms).max().unwrap_or(-1);
    let is_doubtful = |voter: &VoterProgress| {
        voter.id != *leader
            && voters.get(&voter.id) == Some(&Voter::InSync)
            && (0..newest_fetch_ms.saturating_add(HELD_FETCH_MS)).contains(&voter.last_fetch_ms)
    };
    !now.iter().any(is_doubtful)
}

/// A leader does not wait for the replicas that a reassignment is adding. If the reassignments are unknown, the min ISR
/// stays, which errs towards a warning.
async fn omit_newcomers_from_min_isr(cluster: &mut Cluster, partitions: &mut [Partition]) {
    let target = cluster.target.clone();
    let Ok(moves) = briefly(&target, cluster.list_partition_reassignments()).await else {
        return cluster.disconnect();
    };
    for part in partitions {
        let name = TopicPartition::new(&*part.name.topic, part.name.partition);
        let Some(moving) = moves.get(&name) else { continue };
        let is_established = |id: &&i32| part.isr.contains(id) || !moving.adding.contains(id);
        part.min_isr = part.min_isr.min(part.replicas.iter().filter(is_established).count());
    }
}

/// The brokers and partitions in a broker's metadata, and the number of mirror topics.
async fn metadata(cluster: &mut Cluster) -> Outcome<(ClusterState, usize)> {
    let topics = cluster.all_topics().await?;
    let names = crate::client::topic_names(&topics);
    let settings = cluster.topic_config_values(&names, &[MIN_ISR, mirror::STATE_KEY]).await?;
    let mut state = ClusterState { topics: topics.len(), ..ClusterState::default() };
    let running: BTreeSet<i32> = cluster.nodes.keys().copied().collect();
    for topic in topics {
        let name = topic.name.as_deref().unwrap_or_default();
        let min_isr =
            settings.get(name).and_then(|found| found.get(MIN_ISR)?.parse().ok()).unwrap_or(1);
        state.partitions.extend(topic.partitions.into_iter().map(|part| Partition {
            name: PartitionName::new(name, part.partition_index),
            leader: part.leader_id,
            min_isr: part.replica_nodes.len().min(min_isr),
            replicas: part.replica_nodes,
            isr: part.isr_nodes,
            missing: Vec::new(),
        }));
    }
    if state.partitions.iter().any(|part| part.isr.len() < part.min_isr) {
        omit_newcomers_from_min_isr(cluster, &mut state.partitions).await;
    }
    let assigned = state.partitions.iter().flat_map(|part| &part.replicas).copied();
    let fenced = cluster.list_fenced_brokers().await?;
    let known: BTreeSet<i32> = fenced.into_iter().chain(assigned).collect();
    for id in running.iter().chain(&known).copied() {
        let broker = if running.contains(&id) { Broker::Up } else { Broker::Down };
        state.nodes.insert(id, Node::broker(broker));
    }
    Ok((state, settings.values().filter(|found| found.contains_key(mirror::STATE_KEY)).count()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::block_on;

    #[test]
    fn a_frozen_or_dead_address_does_not_hold_up_the_next() {
        let addresses = [1, 2, 3].map(|port| Address { host: "h".to_owned(), port });
        let attempt = async |address: &Address| match address.port {
            1 => std::future::pending().await,
            2 => Err(Failure::Unreachable("refused".to_owned())),
            port => Ok(port),
        };
        assert_eq!(block_on(race(&addresses, &attempt)).unwrap().unwrap(), 3);
        let failure = block_on(race(&addresses[1..2], &attempt)).unwrap().unwrap_err();
        assert!(matches!(failure, Failure::Unreachable(why) if why == "refused"));
    }

    #[test]
    fn a_voter_is_confirmed_by_its_next_fetch_or_its_timeout() {
        let at = |now, fetched| {
            [(1, now), (2, fetched)].map(|(id, time)| VoterProgress {
                id,
                log_end: 0,
                last_fetch_ms: time,
                last_caught_up_ms: time,
            })
        };
        let before = at(1000, 900);
        for (now, want) in [
            (before, false),
            (at(2000, 900), false),
            (at(1500, 1400), false),
            (at(2000, 1900), true),
            (at(4000, 900), true),
        ] {
            assert_eq!(is_confirmed(&Quorum::active(1, &now), &before, &now), want, "{now:?}");
        }
    }
}
