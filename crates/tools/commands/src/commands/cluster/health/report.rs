//! Prints the cluster's health as text or JSON.

use std::collections::{BTreeMap, BTreeSet};

use ottla_health::restart;
use ottla_health::{
    Broker, ClusterState, Finding, MissingReplica, Partition, PartitionName,
    PartitionState as State, Quorum, QuorumLoss, Reason, Severity, StopImpact, stop_impact,
};
use serde_json::{Value, json};

use super::{findings, versions};
use crate::client::advice::{OTTLA, with_selection};
use crate::client::text::escape;
use crate::failure::{Failure, Outcome};
use crate::io::output::{Out, show_bytes, table};
use crate::shared::health::is_safe_to_stop;
use crate::shared::health::snapshot::Snapshot;

/// The maximum number of partition rows in the table.
const LINES_MAX: usize = 20;
/// The maximum number of topics or partition ranges listed in one line.
const NAMED_MAX: usize = 3;

/// Prints the health report of one node or of the cluster. Returns [`Failure::Failed`] if it found a problem.
pub(super) fn show(node: Option<i32>, snapshot: &Snapshot, out: &mut Out) -> Outcome {
    let Some(node) = node else { return show_all(snapshot, out) };
    let cluster = &snapshot.state;
    let all = stop_impact(cluster);
    let Some(impact) = all.get(&node) else {
        let known = all.keys().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        return Err(Failure::NotFound(format!("node {node} does not exist; known nodes: {known}")));
    };
    let is_safe = is_safe_to_stop(node, impact, cluster);
    let obstacle = restart::obstacle(cluster, node).map(|it| with_selection(&escape(it.message)));
    let warning = obstacle.as_ref().map(|why| format!("\nWarning: {why}")).unwrap_or_default();
    out.report(&node_value(node, impact, snapshot), || {
        if !is_safe {
            String::new()
        } else if cluster.is_down(node) {
            format!("Node {node} is down.{warning}")
        } else {
            format!("Node {node} is safe to stop.{warning}")
        }
    })?;
    if is_safe {
        return Ok(());
    }
    let why = describe_impact(impact, obstacle.as_deref());
    Err(Failure::Failed(format!("node {node} is not safe to stop: {why}")))
}

fn show_all(snapshot: &Snapshot, out: &mut Out) -> Outcome {
    let cluster = &snapshot.state;
    let assessment = snapshot.assess();
    let impacts = stop_impact(cluster);
    let brokers = cluster.broker_count();
    // The JSON field `problems` keeps its released format: it has a line for each unhealthy partition instead of the
    // findings that sum them up.
    let is_in_problems =
        |finding: &&Finding| finding.severity > Severity::Warning && finding.partition_count == 0;
    let summaries = assessment.findings.iter().filter(is_in_problems).map(Finding::summary);
    let partition_lines = faults(cluster)
        .filter(|(part, _)| !part.is_only_moving())
        .map(|(part, state)| line(part, state));
    let problems: Vec<_> = summaries.map(|it| with_selection(&it)).chain(partition_lines).collect();
    let fault_values = faults(cluster).map(|(part, state)| fault_value(part, state));
    let nodes = impacts.iter().map(|(node, impact)| node_value(*node, impact, snapshot));
    let value = json!({
        "healthy": assessment.is_healthy(),
        "status": assessment.status(),
        "brokers": brokers,
        "topics": cluster.topics,
        "mirror_topics": snapshot.mirror_topics,
        "partitions": cluster.partitions.len(),
        "findings": findings::values(&assessment),
        "problems": problems,
        "faults": fault_values.collect::<Vec<_>>(),
        "nodes": nodes.collect::<Vec<_>>(),
        "versions": versions::value(&snapshot.versions),
    });
    out.report(&value, || {
        let topics = cluster.topics;
        let partitions = cluster.partitions.len();
        let mut text =
            format!("{brokers} broker(s), {topics} topic(s), {partitions} partition(s)\n");
        if let count @ 1.. = snapshot.mirror_topics {
            text.push_str(&format!("{count} mirror topic(s); see `{OTTLA} mirror status`\n"));
        }
        text.push_str(&findings::text(&assessment));
        text.push_str(&versions::text(&snapshot.versions, cluster.nodes.keys().copied()));
        if faults(cluster).next().is_some() {
            text.push_str(&faults_text(cluster));
        }
        text + "\n" + &nodes_text(snapshot, &impacts)
    })?;
    if assessment.is_healthy() {
        Ok(())
    } else {
        Err(Failure::Failed(format!(
            "{} health issue(s)",
            super::findings::distinct(&assessment).count()
        )))
    }
}

/// The unhealthy partitions and their states.
fn faults(cluster: &ClusterState) -> impl Iterator<Item = (&Partition, State)> {
    cluster.partitions.iter().filter_map(|part| Some((part, part.state()?)))
}

fn state_name(part: &Partition, state: State) -> &'static str {
    if part.is_only_moving() { "reassigning" } else { state.name() }
}

fn line(part: &Partition, state: State) -> String {
    let name = &part.name;
    let isr = part.isr.len();
    let all = part.replicas.len();
    let min = part.min_isr;
    let what = match state {
        State::Offline => format!("{name} has no leader"),
        State::UnderMinIsr => {
            format!("{name} has {isr} of {all} replicas in sync, but min.insync.replicas is {min}")
        }
        State::UnderReplicated => format!("{name} has {isr} of {all} replicas in sync"),
    };
    let why = |replica: &MissingReplica| {
        format!("node {}: {}", replica.node, reason(replica, replica.behind))
    };
    let why: Vec<_> = part.missing.iter().map(why).collect();
    if why.is_empty() { what } else { format!("{what} ({})", why.join("; ")) }
}

/// Describes why a replica is out of sync. `behind` is the largest lag in its table row, in records.
fn reason(replica: &MissingReplica, behind: Option<i64>) -> String {
    let why = match &replica.why {
        Reason::NodeDown => "down".to_owned(),
        Reason::NoResponse => "no response".to_owned(),
        Reason::Directory(failed) => format!("{} has failed", failed.join(" or ")),
        Reason::NoReplica if replica.is_moving => "replica not created yet".to_owned(),
        Reason::NoReplica => "replica missing".to_owned(),
        Reason::Throttled(rate) => {
            format!("throttled to {}/s", show_bytes(u64::try_from(*rate).unwrap_or(0)))
        }
        Reason::Lag if behind.is_some() => String::new(),
        Reason::Lag => "behind".to_owned(),
    };
    let moving = if replica.is_moving { "being reassigned" } else { "" };
    let is_fetching = matches!(replica.why, Reason::Throttled(_) | Reason::Lag);
    let lag = if is_fetching { behind } else { None };
    let behind = match lag {
        Some(0) => "just caught up".to_owned(),
        Some(records) => format!("lagging by {records} record(s)"),
        None => String::new(),
    };
    let parts = [moving, &why, &behind];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ")
}

fn fault_value(part: &Partition, state: State) -> Value {
    let missing = part.missing.iter().map(|replica| {
        let (word, directories, rate) = match &replica.why {
            Reason::NodeDown => ("node-down", None, None),
            Reason::NoResponse => ("no-answer", None, None),
            Reason::Directory(failed) => ("directory", Some(failed), None),
            Reason::Throttled(rate) => ("throttled", None, Some(rate)),
            Reason::NoReplica | Reason::Lag if replica.is_moving => ("reassigned", None, None),
            Reason::NoReplica => ("no-replica", None, None),
            Reason::Lag => ("lag", None, None),
        };
        json!({
            "node": replica.node,
            "reason": word,
            "reassigned": replica.is_moving,
            "records_behind": replica.behind,
            "bytes_per_second": rate,
            "directories": directories,
        })
    });
    json!({
        "topic": part.name.topic,
        "partition": part.name.partition,
        "state": state_name(part, state),
        "leader": (part.leader >= 0).then_some(part.leader),
        "replicas": part.replicas,
        "isr": part.isr,
        "min_isr": part.min_isr,
        "missing": missing.collect::<Vec<_>>(),
    })
}

/// The state in a table row. The order of the fields sorts the rows: reassignments last, and otherwise the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RowState {
    is_only_moving: bool,
    state: State,
    name: &'static str,
}

/// One table row: the partitions of a topic whose replicas on one broker are out of sync for the same reason.
#[derive(Debug, Default)]
struct Group<'a> {
    partitions: Vec<i32>,
    missing: Option<&'a MissingReplica>,
    behind: Option<i64>,
}

/// Formats the partition count per state, then a table of partitions by topic and reason.
fn faults_text(cluster: &ClusterState) -> String {
    let mut counts: BTreeMap<RowState, usize> = BTreeMap::new();
    let mut groups: BTreeMap<_, Group<'_>> = BTreeMap::new();
    for (part, state) in faults(cluster) {
        let state = RowState {
            is_only_moving: part.is_only_moving(),
            state,
            name: state_name(part, state),
        };
        *counts.entry(state).or_default() += 1;
        let mut missing: Vec<_> = part.missing.iter().map(Some).collect();
        // A partition without a missing replica gets a row too.
        if missing.is_empty() {
            missing.push(None);
        }
        for replica in missing {
            let key = replica.map(|replica| (replica.node, &replica.why, replica.is_moving));
            let group = groups.entry((state, &part.name.topic, key)).or_default();
            group.partitions.push(part.name.partition);
            group.behind = group.behind.max(replica.and_then(|replica| replica.behind));
            group.missing = replica;
        }
    }
    let counts = counts.iter().map(|(state, count)| format!("{count} {}", state.name));
    let counts = counts.collect::<Vec<_>>().join(", ");
    let hidden = groups.len().saturating_sub(LINES_MAX);
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|((state, ..), group)| (*state, std::cmp::Reverse(group.partitions.len())));
    let rows = groups.iter().take(LINES_MAX).map(|((state, topic, _), group)| {
        json!({
            "topic": topic,
            "partitions": ranges(&group.partitions),
            "state": state.name,
            "node": group.missing.map(|replica| replica.node),
            "why": group.missing.map_or("no leader elected".to_owned(), |replica| reason(replica, group.behind)),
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
    for &partition in partitions {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == partition => *last = partition,
            _ => ranges.push((partition, partition)),
        }
    }
    let shown = ranges.iter().take(NAMED_MAX);
    let shown_count: i32 = shown.clone().map(|(first, last)| last - first + 1).sum();
    let text = shown.map(
        |(first, last)| if first == last { first.to_string() } else { format!("{first}-{last}") },
    );
    let text = text.collect::<Vec<_>>().join(",");
    match partitions.len() - usize::try_from(shown_count).unwrap_or(0) {
        0 => text,
        more => format!("{text} and {more} more"),
    }
}

fn nodes_text(snapshot: &Snapshot, impacts: &BTreeMap<i32, StopImpact>) -> String {
    let rows = impacts.iter().map(|(node, impact)| {
        let is_cordoned = snapshot.cordons.get(node).is_some_and(|it| it.is_complete);
        let obstacle = restart::obstacle(&snapshot.state, *node).filter(|it| it.is_serving);
        json!({
            "node": node,
            "state": if is_cordoned { "cordoned" } else { state_of(*node, &snapshot.state) },
            "safe_to_stop": is_safe_to_stop(*node, impact, &snapshot.state),
            "why_not": describe_impact(impact, obstacle.map(|_| "it could not rejoin with its TLS keys")),
        })
    });
    table(&["node", "state", "safe_to_stop", "why_not"], &rows.collect::<Vec<_>>())
}

fn state_of(node: i32, cluster: &ClusterState) -> &'static str {
    match cluster.broker(node) {
        Some(Broker::Up) => "up",
        Some(Broker::Down) => "down",
        Some(Broker::Unresponsive(_)) => "no answer",
        None => "controller",
    }
}

fn node_value(node: i32, impact: &StopImpact, snapshot: &Snapshot) -> Value {
    let cluster = &snapshot.state;
    let is_cordoned = snapshot.cordons.get(&node).is_some_and(|it| it.is_complete);
    let names = |all: &[PartitionName]| all.iter().map(ToString::to_string).collect::<Vec<_>>();
    let left = match impact.controllers {
        None => None,
        Some(QuorumLoss::Leaderless) => Some(0),
        Some(QuorumLoss::Minority { left, .. }) => Some(left),
    };
    json!({
        "node": node,
        "state": state_of(node, cluster),
        "controller": match &cluster.quorum {
            Quorum::Active { voters, .. } => Some(voters.contains_key(&node)),
            _ => None,
        },
        "safe_to_stop": is_safe_to_stop(node, impact, cluster),
        "restart_problem": restart::obstacle(cluster, node).map(|it| it.message),
        "only_replica": names(&impact.only_replica),
        "no_leader": names(&impact.leaderless),
        "under_min_isr": names(&impact.below_min_isr),
        "controllers_left": left,
        "cordoned": cluster.is_up(node).then_some(is_cordoned),
    })
}

/// Describes the effect of stopping a node, and the `obstacle` to its restart.
fn describe_impact(impact: &StopImpact, obstacle: Option<&str>) -> String {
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
    parts.extend(obstacle.map(str::to_owned));
    parts.join("; ")
}

/// Names up to [`NAMED_MAX`] topics of `partitions`, followed by the number of other topics.
fn topics(partitions: &[PartitionName]) -> String {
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
            |behind| MissingReplica { node: 2, why: Reason::Lag, is_moving: false, behind };
        let partition = |topic: &str, index: i32, missing: Vec<MissingReplica>| Partition {
            name: PartitionName::new(topic, index),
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
        let text = faults_text(&ClusterState { partitions, ..ClusterState::default() });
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
