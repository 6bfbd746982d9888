//! Prints a health snapshot as text or JSON.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::snapshot::{Broker, Cause, MissingReplica, Partition, Quorum, Snapshot};
use super::stop_impact::{QuorumLoss, StopImpact, impact};
use crate::client::TopicPartition;
use crate::failure::{Failure, Outcome};
use crate::io::output::{Out, show_bytes, table};

/// The maximum number of partition rows in the table.
const LINES_MAX: usize = 20;
/// The maximum number of topics or partition ranges listed in one line.
const NAMED_MAX: usize = 3;

/// The state of an unhealthy partition. The variants are ordered from most to least severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Offline,
    UnderMinIsr,
    UnderReplicated,
}

impl State {
    fn of(part: &Partition) -> Option<Self> {
        if part.leader < 0 {
            Some(Self::Offline)
        } else if part.isr.len() < part.min_isr {
            Some(Self::UnderMinIsr)
        } else {
            (!part.missing.is_empty()).then_some(Self::UnderReplicated)
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Offline => "offline",
            Self::UnderMinIsr => "under-min-isr",
            Self::UnderReplicated => "under-replicated",
        }
    }
}

/// Whether `node` is safe to stop or, without a node, whether the whole cluster is healthy.
pub(super) fn is_healthy(node: Option<i32>, snapshot: &Snapshot) -> bool {
    match node {
        // An unknown node counts as safe to stop.
        Some(node) => impact(snapshot).get(&node).is_none_or(StopImpact::is_none),
        None => problems(snapshot).is_empty() && faults(snapshot).next().is_none(),
    }
}

/// Prints the health report of one node or of the cluster. Returns [`Failure::Failed`] if it found a problem.
pub(super) fn show(node: Option<i32>, snapshot: &Snapshot, out: &mut Out) -> Outcome {
    let Some(node) = node else { return show_all(snapshot, out) };
    let all = impact(snapshot);
    let Some(impact) = all.get(&node) else {
        let known = all.keys().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        return Err(Failure::NotFound(format!("node {node} does not exist; known nodes: {known}")));
    };
    out.report(&node_value(node, impact, snapshot), || match impact.is_none() {
        true if snapshot.is_down(node) => format!("Node {node} is down."),
        true => format!("Node {node} is safe to stop."),
        false => String::new(),
    })?;
    if impact.is_none() {
        return Ok(());
    }
    Err(Failure::Failed(format!("node {node} is not safe to stop: {}", describe_impact(impact))))
}

fn show_all(snapshot: &Snapshot, out: &mut Out) -> Outcome {
    let problems = problems(snapshot);
    let impacts = impact(snapshot);
    let brokers = snapshot.nodes.values().filter(|node| node.broker.is_some()).count();
    let found = problems.len() + faults(snapshot).count();
    let nodes = impacts.iter().map(|(node, impact)| node_value(*node, impact, snapshot));
    let value = json!({
        "healthy": found == 0,
        "brokers": brokers,
        "topics": snapshot.topics,
        "partitions": snapshot.partitions.len(),
        "problems": problems.iter().cloned().chain(faults(snapshot).map(line)).collect::<Vec<_>>(),
        "faults": faults(snapshot).map(fault_value).collect::<Vec<_>>(),
        "nodes": nodes.collect::<Vec<_>>(),
    });
    out.report(&value, || {
        let (topics, partitions) = (snapshot.topics, snapshot.partitions.len());
        let mut text =
            format!("{brokers} broker(s), {topics} topic(s), {partitions} partition(s)\n");
        text.extend(problems.iter().map(|problem| format!("{problem}\n")));
        text.push_str(&match faults(snapshot).next() {
            None if problems.is_empty() => "The cluster is healthy.\n".to_owned(),
            None => String::new(),
            Some(_) => faults_text(snapshot),
        });
        text + "\n" + &nodes_text(snapshot, &impacts)
    })?;
    match found {
        0 => Ok(()),
        count => Err(Failure::Failed(format!("{count} health issue(s)"))),
    }
}

/// Returns one message for each problem with a broker or the controller quorum.
fn problems(snapshot: &Snapshot) -> Vec<String> {
    let mut problems = Vec::new();
    for (id, node) in &snapshot.nodes {
        match &node.broker {
            None => {}
            Some(Broker::Down) => problems.push(format!("broker {id} is down")),
            Some(Broker::Unresponsive(why)) => {
                problems.push(format!("broker {id} is not responding: {why}"))
            }
            Some(Broker::Up(failed)) => problems.extend(
                failed.iter().map(|path| format!("log directory {path} of broker {id} has failed")),
            ),
        }
    }
    match &snapshot.quorum {
        Quorum::Unknown => {}
        Quorum::Leaderless(why) => {
            problems.push(format!("the controller quorum has no leader: {why}"))
        }
        Quorum::Voters(voters) => problems.extend(voters.iter().filter_map(|(id, fault)| {
            Some(format!("controller {id} is not in sync: {}", fault.as_ref()?))
        })),
    }
    problems
}

/// The unhealthy partitions and their states.
fn faults(snapshot: &Snapshot) -> impl Iterator<Item = (&Partition, State)> {
    snapshot.partitions.iter().filter_map(|part| Some((part, State::of(part)?)))
}

fn line((part, state): (&Partition, State)) -> String {
    let (name, isr, all, min) = (&part.name, part.isr.len(), part.replicas.len(), part.min_isr);
    let what = match state {
        State::Offline => format!("{name} has no leader"),
        State::UnderMinIsr => {
            format!("{name} has {isr} of {all} replicas in sync, but min.insync.replicas is {min}")
        }
        State::UnderReplicated => format!("{name} has {isr} of {all} replicas in sync"),
    };
    let why = |one: &MissingReplica| format!("node {}: {}", one.node, reason(one, one.behind));
    let why: Vec<_> = part.missing.iter().map(why).collect();
    if why.is_empty() { what } else { format!("{what} ({})", why.join("; ")) }
}

/// Describes why a replica is out of sync. `behind` is the largest lag in its table row, in records.
fn reason(one: &MissingReplica, behind: Option<i64>) -> String {
    let why = match &one.why {
        Cause::NodeDown => "down".to_owned(),
        Cause::NoResponse => "no response".to_owned(),
        Cause::Directory(failed) => format!("{} has failed", failed.join(" or ")),
        Cause::NoReplica if one.is_moving => "replica not created yet".to_owned(),
        Cause::NoReplica => "replica missing".to_owned(),
        Cause::Throttled(rate) => {
            format!("throttled to {}/s", show_bytes(u64::try_from(*rate).unwrap_or(0)))
        }
        Cause::Lag if behind.is_some() => String::new(),
        Cause::Lag => "behind".to_owned(),
    };
    let moving = if one.is_moving { "being reassigned" } else { "" };
    let behind = match behind.filter(|_| matches!(one.why, Cause::Throttled(_) | Cause::Lag)) {
        Some(0) => "just caught up".to_owned(),
        Some(records) => format!("lagging by {records} record(s)"),
        None => String::new(),
    };
    let parts = [moving, &why, &behind];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ")
}

fn fault_value((part, state): (&Partition, State)) -> Value {
    let missing = part.missing.iter().map(|one| {
        let (word, directories, rate) = match &one.why {
            Cause::NodeDown => ("node-down", None, None),
            Cause::NoResponse => ("no-answer", None, None),
            Cause::Directory(failed) => ("directory", Some(failed), None),
            Cause::Throttled(rate) => ("throttled", None, Some(rate)),
            Cause::NoReplica | Cause::Lag if one.is_moving => ("reassigned", None, None),
            Cause::NoReplica => ("no-replica", None, None),
            Cause::Lag => ("lag", None, None),
        };
        json!({
            "node": one.node,
            "reason": word,
            "reassigned": one.is_moving,
            "records_behind": one.behind,
            "bytes_per_second": rate,
            "directories": directories,
        })
    });
    json!({
        "topic": part.name.topic,
        "partition": part.name.partition,
        "state": state.name(),
        "leader": (part.leader >= 0).then_some(part.leader),
        "replicas": part.replicas,
        "isr": part.isr,
        "min_isr": part.min_isr,
        "missing": missing.collect::<Vec<_>>(),
    })
}

/// One table row: the partitions of a topic whose replicas on one broker are out of sync for the same reason.
#[derive(Debug, Default)]
struct Group<'a> {
    partitions: Vec<i32>,
    missing: Option<&'a MissingReplica>,
    behind: Option<i64>,
}

/// Formats the partition count per state, then a table of partitions by topic and reason.
fn faults_text(snapshot: &Snapshot) -> String {
    let mut counts: BTreeMap<State, usize> = BTreeMap::new();
    let mut groups: BTreeMap<_, Group<'_>> = BTreeMap::new();
    for (part, state) in faults(snapshot) {
        *counts.entry(state).or_default() += 1;
        let missing = part.missing.iter().map(Some);
        for one in missing.chain(part.missing.is_empty().then_some(None)) {
            let key = one.map(|one| (one.node, &one.why, one.is_moving));
            let group = groups.entry((state, &part.name.topic, key)).or_default();
            group.partitions.push(part.name.partition);
            group.behind = group.behind.max(one.and_then(|one| one.behind));
            group.missing = one;
        }
    }
    let counts = counts.iter().map(|(state, count)| format!("{count} {}", state.name()));
    let counts = counts.collect::<Vec<_>>().join(", ");
    let hidden = groups.len().saturating_sub(LINES_MAX);
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|((state, ..), group)| (*state, std::cmp::Reverse(group.partitions.len())));
    let rows = groups.iter().take(LINES_MAX).map(|((state, topic, _), group)| {
        json!({
            "topic": topic,
            "partitions": ranges(&group.partitions),
            "state": state.name(),
            "node": group.missing.map(|one| one.node),
            "why": group.missing.map_or("no leader elected".to_owned(), |one| reason(one, group.behind)),
        })
    });
    let table = table(&["topic", "partitions", "state", "node", "why"], &rows.collect::<Vec<_>>());
    let more = match hidden {
        0 => String::new(),
        _ => format!("and {hidden} more; use --output json to list all\n"),
    };
    format!("Partitions: {counts}\n\n{table}{more}")
}

/// Formats sorted partition numbers as ranges, such as `0-5,7`. Lists at most [`NAMED_MAX`] ranges.
fn ranges(partitions: &[i32]) -> String {
    let mut ranges: Vec<(i32, i32)> = Vec::new();
    for &one in partitions {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == one => *last = one,
            _ => ranges.push((one, one)),
        }
    }
    let shown = ranges.iter().take(NAMED_MAX);
    let shown_count: i32 = shown.clone().map(|(first, last)| last - first + 1).sum();
    let text = shown.map(|(first, last)| match first == last {
        true => first.to_string(),
        false => format!("{first}-{last}"),
    });
    let text = text.collect::<Vec<_>>().join(",");
    match partitions.len() - usize::try_from(shown_count).unwrap_or(0) {
        0 => text,
        more => format!("{text} and {more} more"),
    }
}

fn nodes_text(snapshot: &Snapshot, impacts: &BTreeMap<i32, StopImpact>) -> String {
    let rows = impacts.iter().map(|(node, impact)| {
        json!({
            "node": node,
            "state": state_of(*node, snapshot),
            "safe_to_stop": impact.is_none(),
            "why_not": describe_impact(impact),
        })
    });
    table(&["node", "state", "safe_to_stop", "why_not"], &rows.collect::<Vec<_>>())
}

fn state_of(node: i32, snapshot: &Snapshot) -> &'static str {
    match snapshot.broker(node) {
        Some(Broker::Up(_)) => "up",
        Some(Broker::Down) => "down",
        Some(Broker::Unresponsive(_)) => "no answer",
        None => "controller",
    }
}

fn node_value(node: i32, impact: &StopImpact, snapshot: &Snapshot) -> Value {
    let names = |all: &[TopicPartition]| all.iter().map(ToString::to_string).collect::<Vec<_>>();
    let left = match impact.controllers {
        None => None,
        Some(QuorumLoss::Leaderless) => Some(0),
        Some(QuorumLoss::Minority { left, .. }) => Some(left),
    };
    json!({
        "node": node,
        "state": state_of(node, snapshot),
        "controller": match &snapshot.quorum {
            Quorum::Voters(voters) => Some(voters.contains_key(&node)),
            _ => None,
        },
        "safe_to_stop": impact.is_none(),
        "only_replica": names(&impact.only_replica),
        "no_leader": names(&impact.leaderless),
        "under_min_isr": names(&impact.below_min_isr),
        "controllers_left": left,
    })
}

/// Describes the effect of stopping a node.
fn describe_impact(impact: &StopImpact) -> String {
    let partitions = [
        (&impact.only_replica, "have their only replica here"),
        (&impact.leaderless, "would have no leader"),
        (&impact.below_min_isr, "would fall below min.insync.replicas"),
    ];
    let partitions = partitions.into_iter().filter(|(all, _)| !all.is_empty());
    let mut parts: Vec<_> = partitions
        .map(|(all, what)| format!("{} partition(s) {what} ({})", all.len(), topics(all)))
        .collect();
    parts.extend(impact.controllers.map(|controllers| match controllers {
        QuorumLoss::Leaderless => "the controller quorum has no leader".to_owned(),
        QuorumLoss::Minority { left, all } => {
            format!("the quorum would lose its majority ({left} of {all} controllers left)")
        }
    }));
    parts.join("; ")
}

/// Names up to [`NAMED_MAX`] topics of `partitions`, followed by the number of other topics.
fn topics(partitions: &[TopicPartition]) -> String {
    let all: BTreeSet<_> = partitions.iter().map(|partition| partition.topic.as_str()).collect();
    let shown = all.iter().take(NAMED_MAX).copied().collect::<Vec<_>>().join(", ");
    match all.len().saturating_sub(NAMED_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_of_partitions_take_few_lines() {
        let missing =
            |behind| MissingReplica { node: 2, why: Cause::Lag, is_moving: false, behind };
        let partition = |topic: &str, index: i32, missing: Vec<MissingReplica>| Partition {
            name: TopicPartition::new(topic, index),
            leader: 1,
            replicas: vec![1, 2],
            isr: vec![1],
            min_isr: 1,
            missing,
        };
        let mut partitions: Vec<_> = (0..5000)
            .map(|index| partition("big", index, vec![missing(Some(index.into()))]))
            .collect();
        for topic in 10..40 {
            partitions.push(partition(&format!("t{topic}"), 0, vec![missing(Some(0))]));
        }
        partitions[1].missing.clear();
        let text = faults_text(&Snapshot { partitions, ..Snapshot::default() });
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[0], "Partitions: 5029 under-replicated");
        assert_eq!(
            lines[3],
            "big    0,2-4999    under-replicated     2  lagging by 4999 record(s)"
        );
        assert_eq!(
            (lines.len(), lines[lines.len() - 1]),
            (24, "and 11 more; use --output json to list all")
        );
    }

    #[test]
    fn ranges_are_short() {
        for (partitions, want) in
            [(&[0, 1, 2, 5][..], "0-2,5"), (&[7], "7"), (&[0, 2, 4, 6, 8, 9], "0,2,4 and 3 more")]
        {
            assert_eq!(ranges(partitions), want);
        }
    }
}
