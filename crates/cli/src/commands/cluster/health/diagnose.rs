//! Why replicas are missing.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::messages::DescribeLogDirsRequest;
use ottla_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;

use super::snapshot::{Broker, Look, Missing, Partition, Why, ask};
use crate::client::offsets::by_topic;
use crate::client::reassignments::Ongoing;
use crate::client::{Cluster, TopicPartition};
use crate::commands::config::{Kind, Resource, describe, topic_values};
use crate::failure::{Outcome, check};

/// Replicas of a topic that are throttled, and the rate, on the leader and on the follower.
const THROTTLES: [(&str, &str); 2] = [
    ("leader.replication.throttled.replicas", "leader.replication.throttled.rate"),
    ("follower.replication.throttled.replicas", "follower.replication.throttled.rate"),
];

/// What is asked for once replicas are missing.
#[derive(Debug, Default)]
struct Facts {
    /// What each broker that answers has of the replicas that are missing on it.
    present: BTreeMap<i32, BTreeSet<TopicPartition>>,
    /// Where the logs of missing replicas end, and those of their leaders.
    ends: BTreeMap<i32, BTreeMap<TopicPartition, i64>>,
    moving: BTreeMap<TopicPartition, Ongoing>,
    /// The lists of [`THROTTLES`] of topics that have any.
    throttled: BTreeMap<String, BTreeMap<String, String>>,
    /// The rates of brokers that have any, by key.
    rates: BTreeMap<(i32, &'static str), i64>,
}

/// Finds the missing replicas of every partition, and asks their nodes and leaders why.
pub(super) async fn explain(cluster: &mut Cluster, look: &mut Look) -> Outcome {
    let mut lacking: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
    for part in &look.partitions {
        for node in missing(part, look) {
            lacking.entry(node).or_default().push(part.name.clone());
        }
    }
    let mut facts = Facts::default();
    for id in cluster.nodes.keys().copied().collect::<Vec<_>>() {
        let wanted = lacking.get(&id).map_or(&[][..], Vec::as_slice);
        let state = directories(cluster, id, wanted, &mut facts).await?;
        if let Some(node) = look.nodes.get_mut(&id) {
            node.broker = Some(state);
        }
    }
    if !lacking.is_empty() {
        let topics: BTreeSet<_> = lacking.values().flatten().map(|part| &part.topic).collect();
        let topics: Vec<_> = topics.into_iter().cloned().collect();
        facts.throttled = topic_values(cluster, &topics, &THROTTLES.map(|(list, _)| list)).await?;
        facts.throttled.retain(|_, lists| lists.values().any(|list| !list.is_empty()));
        // Controllers without a leader do not tell, and that is told already.
        facts.moving = cluster.reassignments().await.unwrap_or_default();
        log_ends(cluster, look, &mut facts).await;
        rates(cluster, look, &mut facts).await?;
    }
    let mut parts = std::mem::take(&mut look.partitions);
    for part in &mut parts {
        part.missing = missing(part, look).map(|node| one(part, node, look, &facts)).collect();
    }
    look.partitions = parts;
    Ok(())
}

/// The nodes whose replica is not in sync, or that are down.
fn missing<'a>(part: &'a Partition, look: &'a Look) -> impl Iterator<Item = i32> + 'a {
    let is_missing = |node: &i32| !part.isr.contains(node) || look.is_down(*node);
    part.replicas.iter().copied().filter(is_missing)
}

/// Asks a broker for its directories, and which of `wanted` are in them.
async fn directories(
    cluster: &mut Cluster,
    broker: i32,
    wanted: &[TopicPartition],
    facts: &mut Facts,
) -> Outcome<Broker> {
    let topics = by_topic(wanted.iter().map(|partition| (partition, ()))).into_iter();
    let topics = topics.map(|(name, partitions)| DescribableLogDirTopic {
        topic: name.into(),
        partitions: partitions.into_iter().map(|(index, ())| index).collect(),
        ..Default::default()
    });
    let request = DescribeLogDirsRequest { topics: Some(topics.collect()), ..Default::default() };
    let answer = match ask(cluster, broker, &request).await {
        Ok(answer) => answer,
        Err(failure) if super::may_pass(&failure) => {
            return Ok(Broker::Silent(failure.to_string()));
        }
        Err(failure) => return Err(failure),
    };
    check(format_args!("DescribeLogDirs of broker {broker}"), answer.error_code, None)?;
    let mut failed = Vec::new();
    let mut present = BTreeSet::new();
    for directory in &answer.results {
        if directory.error_code != 0 {
            failed.push(directory.log_dir.to_string());
        }
        for topic in &directory.topics {
            let here = topic.partitions.iter().filter(|part| !part.is_future_key);
            present
                .extend(here.map(|part| TopicPartition::new(&*topic.name, part.partition_index)));
        }
    }
    facts.present.insert(broker, present);
    Ok(Broker::Up(failed))
}

/// How far the missing replicas and their leaders are. Who does not answer leaves that open.
async fn log_ends(cluster: &mut Cluster, look: &Look, facts: &mut Facts) {
    let mut wanted: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
    for part in look.partitions.iter().filter(|part| part.leader >= 0) {
        let here = |node: &i32| facts.present.get(node).is_some_and(|all| all.contains(&part.name));
        let behind: Vec<_> = missing(part, look).filter(here).collect();
        if !behind.is_empty() {
            for node in behind.into_iter().chain([part.leader]) {
                wanted.entry(node).or_default().push(part.name.clone());
            }
        }
    }
    for (node, partitions) in wanted.into_iter().filter(|(node, _)| look.is_up(*node)) {
        if let Ok(ends) = cluster.log_ends(node, &partitions).await {
            facts.ends.insert(node, ends);
        }
    }
}

/// The rates of brokers, once there are replicas that they are for.
async fn rates(cluster: &mut Cluster, look: &Look, facts: &mut Facts) -> Outcome {
    if facts.throttled.is_empty() {
        return Ok(());
    }
    for id in look.nodes.keys().copied().filter(|id| look.is_up(*id)) {
        let resource = Resource { kind: Kind::Broker, name: id.to_string() };
        let entries = describe(cluster, &resource, false).await?.entries;
        for (_, key) in THROTTLES {
            let entry = entries.iter().find(|entry| entry.name == key);
            let rate = entry.and_then(|entry| entry.value.as_ref()?.parse().ok());
            if let Some(rate) = rate.filter(|rate| *rate < i64::MAX) {
                facts.rates.insert((id, key), rate);
            }
        }
    }
    Ok(())
}

fn one(part: &Partition, node: i32, look: &Look, facts: &Facts) -> Missing {
    let end = |node: i32| facts.ends.get(&node)?.get(&part.name).copied();
    let behind = end(part.leader).zip(end(node)).map(|(leader, here)| (leader - here).max(0));
    let moving = facts.moving.get(&part.name);
    let is_there = facts.present.get(&node).is_some_and(|all| all.contains(&part.name));
    let why = match look.nodes.get(&node).and_then(|node| node.broker.as_ref()) {
        None | Some(Broker::Down) => Why::NodeDown,
        Some(Broker::Silent(_)) => Why::NoAnswer,
        Some(Broker::Up(failed)) if !is_there && !failed.is_empty() => {
            Why::Directory(failed.clone())
        }
        Some(Broker::Up(_)) if !is_there => Why::NoReplica,
        Some(Broker::Up(_)) => match throttle(part, node, facts).filter(|_| behind != Some(0)) {
            Some(rate) => Why::Throttled(rate),
            None => Why::Lag,
        },
    };
    let is_moving = moving.is_some_and(|moving| moving.adding.contains(&node));
    Missing { node, why, is_moving, behind }
}

/// The lowest rate that applies to what a node gets of the partition's leader.
fn throttle(part: &Partition, follower: i32, facts: &Facts) -> Option<i64> {
    let lists = facts.throttled.get(&part.name.topic)?;
    let rate = |(list, rate): (&str, &'static str), node: i32| {
        let replica = format!("{}:{node}", part.name.partition);
        let is_listed = |one: &str| one.trim() == "*" || one.trim() == replica;
        let is_throttled = lists.get(list)?.split(',').any(is_listed);
        facts.rates.get(&(node, rate)).copied().filter(|_| is_throttled)
    };
    let [leaders, followers] = THROTTLES;
    rate(leaders, part.leader).into_iter().chain(rate(followers, follower)).min()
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
            broker(3, Broker::Silent("refused".into())),
            broker(4, Broker::Up(vec!["/d".into()])),
            broker(5, Broker::Up(Vec::new())),
            broker(6, Broker::Up(vec!["/d".into()])),
            broker(7, Broker::Up(Vec::new())),
        ];
        let look = Look { nodes: nodes.into(), ..Look::default() };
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
        let [_, (list, rate)] = THROTTLES;
        let mut facts = Facts {
            present: [(6, here()), (7, here())].into(),
            ends: [(1, end(100)), (6, end(90)), (7, end(40))].into(),
            throttled: [("t".into(), [(list.into(), "3:6,4:7".into())].into())].into(),
            rates: [((6, rate), 10), ((7, rate), 1000)].into(),
            ..Facts::default()
        };
        facts.moving.insert(name, Ongoing { adding: vec![5], ..Ongoing::default() });
        let found: Vec<_> =
            missing(&part, &look).map(|node| one(&part, node, &look, &facts)).collect();
        let whys: Vec<_> = found.iter().map(|one| one.why.clone()).collect();
        let want = [
            Why::NodeDown,
            Why::NoAnswer,
            Why::Directory(vec!["/d".into()]),
            Why::NoReplica,
            Why::Lag,
            Why::Throttled(1000),
        ];
        assert_eq!(whys, want);
        let behind: Vec<_> = found.iter().map(|one| one.behind).collect();
        assert_eq!(behind, [None, None, None, None, Some(10), Some(60)]);
        let moving = found.iter().filter(|one| one.is_moving).map(|one| one.node);
        assert_eq!(moving.collect::<Vec<_>>(), [5]);
    }
}
