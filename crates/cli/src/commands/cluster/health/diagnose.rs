//! Finds out why each out-of-sync replica is not in the ISR.

use std::collections::{BTreeMap, BTreeSet};

use super::snapshot::{Broker, Cause, MissingReplica, Partition, Snapshot, describe_log_dirs};
use crate::client::admin::configs::ConfigResource;
use crate::client::admin::log_dirs::logs_in;
use crate::client::admin::reassignments::PartitionReassignment;
use crate::client::admin::throttles::{RATE_KEYS, REPLICA_KEYS};
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Outcome, check};

/// Extra cluster state, fetched only when replicas are missing from an ISR.
#[derive(Debug, Default)]
struct Details {
    /// For each broker that responded, its out-of-sync partitions that exist in its log directories.
    present: BTreeMap<i32, BTreeSet<TopicPartition>>,
    /// Log end offsets by broker and partition, for out-of-sync replicas and their leaders.
    ends: BTreeMap<i32, BTreeMap<TopicPartition, i64>>,
    moving: BTreeMap<TopicPartition, PartitionReassignment>,
    /// For each topic, the values of its throttled-replicas settings ([`REPLICA_KEYS`]), by setting name.
    throttled: BTreeMap<String, BTreeMap<String, String>>,
    /// Throttle rates by broker and setting name.
    rates: BTreeMap<(i32, &'static str), i64>,
}

/// Adds each partition's out-of-sync replicas to `snapshot`, with the cause found by querying the brokers.
pub(super) async fn explain(cluster: &mut Cluster, snapshot: &mut Snapshot) -> Outcome {
    let mut by_broker: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
    for part in &snapshot.partitions {
        for node in missing(part, snapshot) {
            by_broker.entry(node).or_default().push(part.name.clone());
        }
    }
    let mut details = Details::default();
    for id in cluster.nodes.keys().copied().collect::<Vec<_>>() {
        let wanted = by_broker.get(&id).map_or(&[][..], Vec::as_slice);
        let state = directories(cluster, id, wanted, &mut details).await?;
        if let Some(node) = snapshot.nodes.get_mut(&id) {
            node.broker = Some(state);
        }
    }
    if !by_broker.is_empty() {
        let topics: BTreeSet<_> = by_broker.values().flatten().map(|part| &part.topic).collect();
        let topics: Vec<_> = topics.into_iter().cloned().collect();
        details.throttled = cluster.topic_config_values(&topics, &REPLICA_KEYS).await?;
        details.throttled.retain(|_, lists| lists.values().any(|list| !list.is_empty()));
        // Ignore a failure: the request fails if the quorum has no leader, which is reported separately.
        details.moving = cluster.list_partition_reassignments().await.unwrap_or_default();
        log_ends(cluster, snapshot, &mut details).await;
        rates(cluster, snapshot, &mut details).await?;
    }
    let mut parts = std::mem::take(&mut snapshot.partitions);
    for part in &mut parts {
        part.missing = missing(part, snapshot)
            .map(|node| missing_replica(part, node, snapshot, &details))
            .collect();
    }
    snapshot.partitions = parts;
    Ok(())
}

/// The brokers that hold a replica of the partition but are outside its ISR or down.
fn missing<'a>(part: &'a Partition, snapshot: &'a Snapshot) -> impl Iterator<Item = i32> + 'a {
    let is_missing = |node: &i32| !part.isr.contains(node) || snapshot.is_down(*node);
    part.replicas.iter().copied().filter(is_missing)
}

/// Returns the broker's state, and adds to `details` the `wanted` partitions that its log directories hold.
async fn directories(
    cluster: &mut Cluster,
    broker: i32,
    wanted: &[TopicPartition],
    details: &mut Details,
) -> Outcome<Broker> {
    let response = match describe_log_dirs(cluster, broker, wanted).await {
        Err(failure) if super::is_transient(&failure) => {
            return Ok(Broker::Unresponsive(failure.to_string()));
        }
        response => response?,
    };
    check(format_args!("DescribeLogDirs of broker {broker}"), response.error_code, None)?;
    let mut failed = Vec::new();
    let mut present = BTreeSet::new();
    for directory in &response.results {
        if directory.error_code != 0 {
            failed.push(directory.log_dir.to_string());
        }
        let current = logs_in(directory).filter(|(_, log)| !log.is_future_key);
        present.extend(current.map(|(partition, _)| partition));
    }
    details.present.insert(broker, present);
    Ok(Broker::Up(failed))
}

/// Fetches the log end offsets of out-of-sync replicas and their leaders. Skips unresponsive brokers.
async fn log_ends(cluster: &mut Cluster, snapshot: &Snapshot, details: &mut Details) {
    let mut wanted: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
    for part in snapshot.partitions.iter().filter(|part| part.leader >= 0) {
        let here =
            |node: &i32| details.present.get(node).is_some_and(|all| all.contains(&part.name));
        let behind: Vec<_> = missing(part, snapshot).filter(here).collect();
        if !behind.is_empty() {
            for node in behind.into_iter().chain([part.leader]) {
                wanted.entry(node).or_default().push(part.name.clone());
            }
        }
    }
    for (node, partitions) in wanted.into_iter().filter(|(node, _)| snapshot.is_up(*node)) {
        if let Ok(ends) = cluster.list_log_end_offsets(node, &partitions).await {
            details.ends.insert(node, ends);
        }
    }
}

/// Fetches the brokers' throttle rates, if any replica is throttled.
async fn rates(cluster: &mut Cluster, snapshot: &Snapshot, details: &mut Details) -> Outcome {
    if details.throttled.is_empty() {
        return Ok(());
    }
    for id in snapshot.nodes.keys().copied().filter(|id| snapshot.is_up(*id)) {
        let entries = cluster.describe_config(&ConfigResource::broker(id), false).await?;
        for key in RATE_KEYS {
            let entry = entries.iter().find(|entry| entry.name == key);
            let rate = entry.and_then(|entry| entry.value.as_ref()?.parse().ok());
            if let Some(rate) = rate.filter(|rate| *rate < i64::MAX) {
                details.rates.insert((id, key), rate);
            }
        }
    }
    Ok(())
}

fn missing_replica(
    part: &Partition,
    node: i32,
    snapshot: &Snapshot,
    details: &Details,
) -> MissingReplica {
    let end = |node: i32| details.ends.get(&node)?.get(&part.name).copied();
    let behind = end(part.leader).zip(end(node)).map(|(leader, here)| (leader - here).max(0));
    let moving = details.moving.get(&part.name);
    let is_present = details.present.get(&node).is_some_and(|all| all.contains(&part.name));
    let why = match snapshot.broker(node) {
        None | Some(Broker::Down) => Cause::NodeDown,
        Some(Broker::Unresponsive(_)) => Cause::NoResponse,
        Some(Broker::Up(failed)) if !is_present && !failed.is_empty() => {
            Cause::Directory(failed.clone())
        }
        Some(Broker::Up(_)) if !is_present => Cause::NoReplica,
        Some(Broker::Up(_)) => match throttle(part, node, details).filter(|_| behind != Some(0)) {
            Some(rate) => Cause::Throttled(rate),
            None => Cause::Lag,
        },
    };
    let is_moving = moving.is_some_and(|moving| moving.adding.contains(&node));
    MissingReplica { node, why, is_moving, behind }
}

/// The lowest throttle rate that applies to replication from the leader to `follower`.
fn throttle(part: &Partition, follower: i32, details: &Details) -> Option<i64> {
    let lists = details.throttled.get(&part.name.topic)?;
    let rate = |((list, rate), node): ((&str, &'static str), i32)| {
        let replica = format!("{}:{node}", part.name.partition);
        let is_listed = |one: &str| one.trim() == "*" || one.trim() == replica;
        let is_throttled = lists.get(list)?.split(',').any(is_listed);
        details.rates.get(&(node, rate)).copied().filter(|_| is_throttled)
    };
    REPLICA_KEYS.into_iter().zip(RATE_KEYS).zip([part.leader, follower]).filter_map(rate).min()
}

#[cfg(test)]
mod tests {
    use super::super::snapshot::Node;
    use super::*;

    #[test]
    fn each_replica_is_missing_for_a_reason() {
        let name = TopicPartition::new("t", 4);
        let broker = |id, state| (id, Node { broker: Some(state) });
        let nodes = [
            broker(1, Broker::Up(Vec::new())),
            broker(2, Broker::Down),
            broker(3, Broker::Unresponsive("refused".into())),
            broker(4, Broker::Up(vec!["/d".into()])),
            broker(5, Broker::Up(Vec::new())),
            broker(6, Broker::Up(vec!["/d".into()])),
            broker(7, Broker::Up(Vec::new())),
        ];
        let snapshot = Snapshot { nodes: nodes.into(), ..Snapshot::default() };
        let part = Partition {
            name: name.clone(),
            leader: 1,
            replicas: (1..=7).collect(),
            isr: vec![1],
            min_isr: 1,
            missing: Vec::new(),
        };
        let here = || BTreeSet::from([name.clone()]);
        let end = |end: i64| BTreeMap::from([(name.clone(), end)]);
        let ([_, list], [_, rate]) = (REPLICA_KEYS, RATE_KEYS);
        let mut details = Details {
            present: [(6, here()), (7, here())].into(),
            ends: [(1, end(100)), (6, end(90)), (7, end(40))].into(),
            throttled: [("t".into(), [(list.into(), "3:6,4:7".into())].into())].into(),
            rates: [((6, rate), 10), ((7, rate), 1000)].into(),
            ..Details::default()
        };
        details.moving.insert(
            name,
            PartitionReassignment { adding: vec![5], ..PartitionReassignment::default() },
        );
        let found: Vec<_> = missing(&part, &snapshot)
            .map(|node| missing_replica(&part, node, &snapshot, &details))
            .collect();
        let whys: Vec<_> = found.iter().map(|one| one.why.clone()).collect();
        let want = [
            Cause::NodeDown,
            Cause::NoResponse,
            Cause::Directory(vec!["/d".into()]),
            Cause::NoReplica,
            Cause::Lag,
            Cause::Throttled(1000),
        ];
        assert_eq!(whys, want);
        let behind: Vec<_> = found.iter().map(|one| one.behind).collect();
        assert_eq!(behind, [None, None, None, None, Some(10), Some(60)]);
        let moving = found.iter().filter(|one| one.is_moving).map(|one| one.node);
        assert_eq!(moving.collect::<Vec<_>>(), [5]);
    }
}
