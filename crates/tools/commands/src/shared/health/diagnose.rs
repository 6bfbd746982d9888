//! Asks the brokers about their own health, and for the evidence of why replicas are not in the ISR.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::stream::{self, StreamExt};
use ottla_health::version::NodeVersions;
use ottla_health::{
    Broker, ClusterState, Evidence, NodeReport, Observed, PartitionName, Quorum, WireReport,
};

use super::maintenance::Cordon;
use super::snapshot::briefly;
use crate::client::admin::configs::ConfigResource;
use crate::client::admin::health::BrokerHealth;
use crate::client::admin::throttles::{RATE_KEYS, REPLICA_KEYS};
use crate::client::{Address, Cluster, Connection, TopicPartition};
use crate::failure::Outcome;

/// The number of brokers that are queried at a time.
const CONCURRENCY: usize = 32;

/// Adds the nodes' reports to `state`, and each partition's out-of-sync replicas with their reasons.
/// Returns the versions and cordons that the nodes reported.
pub(crate) async fn explain(
    cluster: &mut Cluster,
    state: &mut ClusterState,
) -> Outcome<(NodeVersions, BTreeMap<i32, Cordon>)> {
    let mut by_broker: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
    for part in &state.partitions {
        for node in state.out_of_sync(part) {
            by_broker.entry(node).or_default().push(to_client(&part.name));
        }
    }
    let mut evidence = Evidence::default();
    let mut cordons = BTreeMap::new();
    let mut reports = Vec::new();
    let mut versions = NodeVersions::default();
    for (id, health) in visit_brokers(cluster, &by_broker).await {
        let node = state.nodes.entry(id).or_default();
        match health {
            Err(failure) if crate::shared::requests::is_transient(&failure) => {
                node.broker = Some(Broker::Unresponsive(failure.to_string()));
            }
            Err(failure) => return Err(failure),
            Ok(health) => {
                if !health.cordoned.is_empty() {
                    let is_complete = health.cordoned.len() == health.directories.len();
                    cordons.insert(id, Cordon { directories: health.cordoned, is_complete });
                }
                evidence.present.insert(id, health.present.into_iter().map(to_model).collect());
                let own = health.report.as_ref().map(|sent| sent.report.clone());
                node.report = Observed::Known(merge(health.directories, own));
                reports.extend(health.report);
                versions.add_response(id, health.versions);
            }
        }
    }
    add_relayed(state, reports);
    if !by_broker.is_empty() {
        let topics: BTreeSet<_> = by_broker.values().flatten().map(|part| &part.topic).collect();
        let topics: Vec<_> = topics.into_iter().cloned().collect();
        throttles(cluster, state, &topics, &mut evidence).await?;
        log_ends(cluster, state, &mut evidence).await;
        if state.quorum.leader().is_some() || state.quorum == Quorum::Absent {
            reassignments(cluster, &mut evidence).await;
        }
    }
    state.explain_replicas(&evidence);
    Ok((versions, cordons))
}

/// Queries the unfenced brokers concurrently, so that the timeouts of frozen ones do not add up.
async fn visit_brokers(
    cluster: &Cluster,
    wanted: &BTreeMap<i32, Vec<TopicPartition>>,
) -> Vec<(i32, Outcome<BrokerHealth>)> {
    let target = &cluster.target;
    let visit = async |id: i32, address: &Address| {
        let describe = async {
            let mut connection = Connection::open(address, target.timeout, &target.access).await?;
            connection.describe_health(wanted.get(&id).map_or(&[], Vec::as_slice)).await
        };
        (id, briefly(target, describe).await)
    };
    let visits = cluster.nodes.iter().map(|(id, address)| visit(*id, address));
    stream::iter(visits).buffer_unordered(CONCURRENCY).collect().await
}

/// Adds a node's own report to its described directories, which are newer but lack the metadata directory.
fn merge(mut directories: Vec<ottla_health::LogDir>, own: Option<NodeReport>) -> NodeReport {
    let NodeReport { directories: mut others, issues } = own.unwrap_or_default();
    others.retain(|other| directories.iter().all(|known| known.path != other.path));
    directories.append(&mut others);
    NodeReport { directories, issues }
}

/// Adds what Ottla's brokers know about the nodes that a client cannot query: controllers and fenced brokers.
fn add_relayed(state: &mut ClusterState, reports: Vec<WireReport>) {
    if let Quorum::Leaderless { reachable, .. } = &mut state.quorum {
        for (voter, responds) in reports.iter().flat_map(|report| &report.reachable) {
            *reachable.entry(*voter).or_default() |= *responds;
        }
    }
    for voter in state.quorum.voter_ids() {
        state.nodes.entry(voter).or_default();
    }
    for (id, relayed) in reports.into_iter().flat_map(|report| report.relayed) {
        if let Some(node) = state.nodes.get_mut(&id).filter(|node| node.report.known().is_none()) {
            node.report = Observed::Known(relayed);
        }
    }
}

/// Fetches the log end offsets of out-of-sync replicas and their leaders. Skips unresponsive brokers.
async fn log_ends(cluster: &mut Cluster, state: &ClusterState, evidence: &mut Evidence) {
    let mut wanted: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
    for part in state.partitions.iter().filter(|part| part.leader >= 0) {
        let here =
            |node: &i32| evidence.present.get(node).is_some_and(|all| all.contains(&part.name));
        let behind: Vec<_> = state.out_of_sync(part).filter(here).collect();
        if !behind.is_empty() {
            for node in behind.into_iter().chain([part.leader]) {
                wanted.entry(node).or_default().push(to_client(&part.name));
            }
        }
    }
    let target = cluster.target.clone();
    for (node, partitions) in wanted.into_iter().filter(|(node, _)| state.is_up(*node)) {
        match briefly(&target, cluster.list_log_end_offsets(node, &partitions)).await {
            Ok(ends) => {
                let ends = ends.into_iter().map(|(name, end)| (to_model(name), end));
                evidence.ends.insert(node, ends.collect());
            }
            Err(_) => cluster.disconnect_broker(node),
        }
    }
}

/// Fetches the replicas that reassignments are adding. Without them, such replicas count as merely lagging.
async fn reassignments(cluster: &mut Cluster, evidence: &mut Evidence) {
    let target = cluster.target.clone();
    match briefly(&target, cluster.list_partition_reassignments()).await {
        Ok(all) => {
            evidence.adding.extend(all.into_iter().map(|(name, one)| (to_model(name), one.adding)))
        }
        Err(_) => cluster.disconnect(),
    }
}

/// Fetches the throttled replicas of `topics` and, if there are any, the brokers' throttle rates.
async fn throttles(
    cluster: &mut Cluster,
    state: &ClusterState,
    topics: &[String],
    evidence: &mut Evidence,
) -> Outcome {
    let lists = cluster.topic_config_values(topics, &REPLICA_KEYS).await?;
    let sides = [&mut evidence.leader_throttle, &mut evidence.follower_throttle];
    for (side, (list_key, rate_key)) in
        sides.into_iter().zip(REPLICA_KEYS.into_iter().zip(RATE_KEYS))
    {
        for (topic, values) in &lists {
            let list = values.get(list_key).filter(|list| !list.is_empty());
            side.replicas.extend(list.map(|list| (topic.clone(), list.clone())));
        }
        if side.replicas.is_empty() {
            continue;
        }
        for id in state.nodes.keys().copied().filter(|id| state.is_up(*id)) {
            let entries = cluster.describe_config(&ConfigResource::broker(id), false).await?;
            let entry = entries.iter().find(|entry| entry.name == rate_key);
            let rate = entry.and_then(|entry| entry.value.as_ref()?.parse().ok());
            side.rates.extend(rate.filter(|rate| *rate < i64::MAX).map(|rate: i64| (id, rate)));
        }
    }
    Ok(())
}

fn to_client(name: &PartitionName) -> TopicPartition {
    TopicPartition::new(name.topic.as_str(), name.partition)
}

fn to_model(name: TopicPartition) -> PartitionName {
    PartitionName::new(name.topic, name.partition)
}
