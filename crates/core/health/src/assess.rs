//! Turns the state of a cluster into findings.

use std::collections::BTreeMap;

use crate::cause::{self, Cause};
use crate::{
    Assessment, Broker, ClusterState, Finding, Issue, LogDir, Node, NodeReport, Observed,
    Partition, PartitionState, Quorum, Reason, Severity, Space, Voter,
};

/// The number of partitions that a finding names.
const PARTITIONS_NAMED_MAX: usize = 20;

/// A directory is full below [`FULL_BYTES`], and low on space below both other limits. Ottla's brokers raise
/// their own issues at the same limits; the model applies them to Apache Kafka and to idle disks too.
const FULL_BYTES: u64 = 1 << 20;
const LOW_BYTES: u64 = 5 << 30;
const LOW_PERCENT: u64 = 5;

const INTERNAL_TOPICS: [&str; 5] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
    "__share_group_dead_letters",
    REMOTE_LOG_METADATA,
];
const REMOTE_LOG_METADATA: &str = "__remote_log_metadata";
/// The default replication factor of the internal topics.
const INTERNAL_REPLICAS: usize = 3;

/// The wording of a health issue's message for one node, and for several.
#[derive(Clone, Copy)]
struct Phrase {
    singular: &'static str,
    plural: &'static str,
}

/// Lists what is wrong with the cluster, or not known about it.
#[must_use]
pub fn assess(state: &ClusterState) -> Assessment {
    let mut findings = quorum(state);
    findings.extend(nodes(state));
    findings.extend(partitions(state));
    findings.extend(internal_topics(state));
    findings.sort_by_key(|one| (one.severity == Severity::Warning, cause::rank(&one.cause)));
    Assessment { findings }
}

/// Says why the replicas on some nodes are not in sync, such as "nodes 1, 2 are down".
pub fn describe_replicas<'a>(replicas: impl IntoIterator<Item = (i32, &'a Reason)>) -> String {
    const PHRASES: [Phrase; 4] = [
        Phrase { singular: "is down", plural: "are down" },
        Phrase { singular: "is not responding", plural: "are not responding" },
        Phrase { singular: "has a failed log directory", plural: "have failed log directories" },
        Phrase { singular: "has not caught up yet", plural: "have not caught up yet" },
    ];
    let mut by_clause: [Vec<i32>; 4] = Default::default();
    let [down, silent, failed, behind] = &mut by_clause;
    for (node, why) in replicas {
        match why {
            Reason::NodeDown => down.push(node),
            Reason::NoResponse => silent.push(node),
            Reason::Directory(_) => failed.push(node),
            Reason::NoReplica | Reason::Throttled(_) | Reason::Lag => behind.push(node),
        }
    }
    let clauses = by_clause.iter().zip(PHRASES).filter(|(nodes, _)| !nodes.is_empty());
    clauses.map(|(nodes, phrase)| clause(nodes, phrase)).collect::<Vec<_>>().join(", and ")
}

fn clause(nodes: &[i32], phrase: Phrase) -> String {
    let Phrase { singular, plural } = phrase;
    let ids = nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    if nodes.len() == 1 {
        format!("node {ids} {singular}")
    } else {
        format!("nodes {ids} {plural}")
    }
}

fn quorum(state: &ClusterState) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut stale = state.stale.as_deref();
    match &state.quorum {
        Quorum::Absent => {}
        Quorum::Unknown(why) => {
            let message = format!("the state of the controller quorum is unknown: {why}");
            findings.push(Finding::new(cause::STATE_UNKNOWN, Vec::new(), message));
        }
        Quorum::Leaderless { why, reachable } => {
            findings.push(no_active_controller(why, reachable));
            stale = Some("no active controller updates the metadata");
        }
        Quorum::Active { voters, .. } => {
            findings.extend(voters.iter().filter_map(|(id, voter)| {
                let (cause, what) = match voter {
                    Voter::InSync => return None,
                    Voter::Down(_) => (cause::VOTER_DOWN, "does not fetch the metadata log"),
                    Voter::Lagging(_) => (cause::VOTER_LAGGING, "lags behind the metadata log"),
                };
                let in_sync = voters.values().filter(|voter| **voter == Voter::InSync).count();
                let all = voters.len();
                let message = format!("controller {id} {what}: {in_sync} of {all} voters in sync");
                Some(Finding::new(cause, vec![*id], message))
            }));
        }
    }
    findings.extend(stale.map(|why| {
        let message = format!("the state of brokers and partitions may be out of date: {why}");
        Finding::new(cause::METADATA_STALE, Vec::new(), message)
    }));
    findings
}

fn no_active_controller(why: &str, reachable: &BTreeMap<i32, bool>) -> Finding {
    let lost: Vec<i32> = reachable.iter().filter(|(_, is)| !**is).map(|(id, _)| *id).collect();
    let all = reachable.len();
    let count = format!("{} of {all} voters reachable", all - lost.len());
    let details = if reachable.is_empty() {
        why.to_owned()
    } else if lost.is_empty() {
        count
    } else {
        let phrase = Phrase { singular: "does not respond", plural: "do not respond" };
        format!("{count} ({})", clause(&lost, phrase))
    };
    Finding::new(cause::NO_ACTIVE_CONTROLLER, lost, format!("No active controller: {details}"))
}

fn nodes(state: &ClusterState) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (&id, node) in &state.nodes {
        findings.extend(availability(id, node));
        let issues = node.report.known().map(issues).unwrap_or_default();
        findings.extend(issues.into_iter().map(|issue| Finding::of_issue(id, issue)));
    }
    findings
}

/// The finding about a node that is down, does not respond or has an unknown health.
fn availability(id: i32, node: &Node) -> Option<Finding> {
    let finding = |cause: Cause, message: String| Some(Finding::new(cause, vec![id], message));
    if node.broker == Some(Broker::Down) {
        return finding(cause::BROKER_DOWN, format!("broker {id} is down"));
    }
    if let Some(Broker::Unresponsive(why)) = &node.broker {
        return finding(cause::NODE_UNRESPONSIVE, format!("broker {id} is not responding: {why}"));
    }
    if let Observed::Unknown(why) = &node.report {
        return finding(cause::STATE_UNKNOWN, format!("the health of node {id} is unknown: {why}"));
    }
    None
}

/// The issues that a node raised, and those that its directories show but that it did not raise.
fn issues(report: &NodeReport) -> Vec<Issue> {
    let is_raised = |found: &Issue| {
        report.issues.iter().any(|issue| {
            issue.cause == found.cause
                && (issue.subject.is_empty() || issue.subject == found.subject)
        })
    };
    let found = report.directories.iter().filter_map(directory_issue);
    report.issues.iter().cloned().chain(found.filter(|issue| !is_raised(issue))).collect()
}

fn directory_issue(directory: &LogDir) -> Option<Issue> {
    let path = &directory.path;
    let issue = |cause: Cause, what: &str| Issue {
        cause: cause.name.to_owned(),
        subject: path.clone(),
        is_critical: cause.severity == Severity::Critical,
        message: format!("log directory {path} {what}. {}", cause.remedy),
        ..Issue::default()
    };
    if directory.is_failed {
        return Some(issue(cause::DIRECTORY_OFFLINE, "has failed"));
    }
    let Space { free_bytes, total_bytes } = directory.space?;
    let is_full = total_bytes > 0 && free_bytes < FULL_BYTES;
    if is_full {
        return Some(issue(cause::DISK_FULL, "is on a full disk"));
    }
    let is_low = free_bytes < LOW_BYTES.min(total_bytes / 100 * LOW_PERCENT);
    if is_low {
        let what = format!("has {} MiB free of {} MiB", free_bytes >> 20, total_bytes >> 20);
        return Some(issue(cause::DISK_LOW, &what));
    }
    None
}

/// One finding for each way in which partitions are unhealthy.
fn partitions(state: &ClusterState) -> Vec<Finding> {
    let mut offline = Vec::new();
    let mut under_min_isr = Vec::new();
    let mut under_replicated = Vec::new();
    let mut moving = Vec::new();
    for part in &state.partitions {
        match part.state() {
            None => {}
            Some(PartitionState::Offline) => offline.push(part),
            Some(PartitionState::UnderMinIsr) => under_min_isr.push(part),
            Some(PartitionState::UnderReplicated) if part.is_only_moving() => moving.push(part),
            Some(PartitionState::UnderReplicated) => under_replicated.push(part),
        }
    }
    let findings = [
        partition_finding(cause::PARTITION_OFFLINE, "offline", &offline),
        partition_finding(cause::UNDER_MIN_ISR, "below min.insync.replicas", &under_min_isr),
        partition_finding(cause::UNDER_REPLICATED, "under-replicated", &under_replicated),
        partition_finding(cause::REASSIGNMENT, "being reassigned", &moving),
    ];
    findings.into_iter().flatten().collect()
}

fn partition_finding(cause: Cause, what: &str, parts: &[&Partition]) -> Option<Finding> {
    let first = &parts.first()?.name;
    let subject = match parts.len() {
        1 => format!("partition {first} is"),
        count => format!("{count} partitions, including {first}, are"),
    };
    // Name each node once, with its most serious reason.
    let mut reasons: BTreeMap<i32, &Reason> = BTreeMap::new();
    for replica in parts.iter().flat_map(|part| &part.missing) {
        let known = reasons.entry(replica.node).or_insert(&replica.why);
        *known = (*known).min(&replica.why);
    }
    let severity = if reasons.values().any(|why| why.is_failure()) {
        cause.severity.max(Severity::Degraded)
    } else {
        cause.severity
    };
    let nodes = reasons.keys().copied().collect();
    let why = if reasons.is_empty() {
        "no leader is elected".to_owned()
    } else {
        describe_replicas(reasons)
    };
    Some(Finding {
        severity,
        partitions: parts.iter().take(PARTITIONS_NAMED_MAX).map(|part| part.name.clone()).collect(),
        partition_count: parts.len(),
        ..Finding::new(cause, nodes, format!("{subject} {what}: {why}"))
    })
}

/// Warns of internal topics that kept the replication factor of a smaller cluster.
fn internal_topics(state: &ClusterState) -> impl Iterator<Item = Finding> {
    let brokers = state.broker_count();
    let wanted = brokers.min(INTERNAL_REPLICAS);
    INTERNAL_TOPICS.into_iter().filter_map(move |topic| {
        let is_short = |part: &&Partition| part.replicas.len() < wanted && part.name.topic == topic;
        let parts: Vec<_> = state.partitions.iter().filter(is_short).collect();
        let factor = parts.iter().map(|part| part.replicas.len()).min()?;
        let at_risk = match topic {
            REMOTE_LOG_METADATA => "the records in remote storage",
            _ => "its groups or transactions",
        };
        let message = format!(
            "{topic} has replication factor {factor} in a cluster of {brokers} brokers; it should \
             have {wanted}, so that {at_risk} survive the loss of a broker"
        );
        let named = parts.iter().take(PARTITIONS_NAMED_MAX);
        Some(Finding {
            partitions: named.map(|part| part.name.clone()).collect(),
            partition_count: parts.len(),
            ..Finding::new(cause::INTERNAL_TOPIC_REPLICAS, Vec::new(), message)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MissingReplica, PartitionName};

    /// Brokers 1 to 4, and dedicated controllers 100 to 102.
    fn healthy() -> ClusterState {
        let brokers = (1..=4).map(|id| (id, Node::broker(Broker::Up)));
        ClusterState {
            nodes: brokers.chain((100..=102).map(|id| (id, Node::default()))).collect(),
            quorum: Quorum::Active {
                leader: 100,
                voters: (100..=102).map(|id| (id, Voter::InSync)).collect(),
            },
            partitions: vec![partition("__consumer_offsets", &[1, 2, 3], &[1, 2, 3])],
            ..ClusterState::default()
        }
    }

    fn partition(topic: &str, replicas: &[i32], isr: &[i32]) -> Partition {
        let missing = replicas.iter().filter(|node| !isr.contains(node));
        let missing = missing.map(|&node| MissingReplica {
            node,
            why: Reason::NodeDown,
            is_moving: false,
            behind: None,
        });
        Partition {
            name: PartitionName::new(topic, 0),
            leader: isr.first().copied().unwrap_or(-1),
            replicas: replicas.to_vec(),
            isr: isr.to_vec(),
            min_isr: replicas.len().min(2),
            missing: missing.collect(),
        }
    }

    fn causes(state: &ClusterState) -> Vec<String> {
        assess(state).findings.into_iter().map(|finding| finding.cause).collect()
    }

    fn report(state: &mut ClusterState, node: i32, directories: Vec<LogDir>, issues: Vec<Issue>) {
        state.nodes.get_mut(&node).unwrap().report =
            Observed::Known(NodeReport { directories, issues });
    }

    fn directory(free_bytes: u64, total_bytes: u64) -> LogDir {
        LogDir {
            path: "/d".into(),
            is_failed: false,
            space: Some(Space { free_bytes, total_bytes }),
        }
    }

    #[test]
    fn unknown_is_never_healthy() {
        assert_eq!(assess(&healthy()).status(), "healthy");
        let mut silent = healthy();
        silent.nodes.get_mut(&2).unwrap().report = Observed::Unknown("no report".into());
        let stale = ClusterState { stale: Some("isolated".into()), ..healthy() };
        for state in [ClusterState::default(), silent, stale] {
            let found = assess(&state);
            assert_eq!((found.status(), found.is_healthy()), ("unknown", false), "{state:?}");
        }
    }

    #[test]
    fn quorum_loss_counts_the_reachable_voters_and_makes_the_metadata_stale() {
        let reachable = [(100, true), (101, false), (102, false)].into();
        let quorum = Quorum::Leaderless { why: "timed out".into(), reachable };
        let mut state = ClusterState { quorum, ..healthy() };
        assert_eq!(causes(&state), ["no-active-controller", "metadata-stale"]);
        let first = assess(&state).findings.remove(0);
        let want = "No active controller: 1 of 3 voters reachable (nodes 101, 102 do not respond)";
        assert_eq!((&*first.message, &*first.nodes), (want, &[101, 102][..]));
        assert!(first.message_with_remedy().ends_with("DISASTER-RECOVERY.md#quorum-loss"));
        state.quorum = Quorum::Leaderless { why: "timed out".into(), reachable: BTreeMap::new() };
        assert_eq!(assess(&state).findings[0].message, "No active controller: timed out");
    }

    #[test]
    fn root_causes_precede_their_effects_and_warnings_come_last() {
        let mut state = healthy();
        let voters = [(100, Voter::InSync), (101, Voter::Down(None)), (102, Voter::Lagging(5))];
        state.quorum = Quorum::Active { leader: 100, voters: voters.into() };
        state.nodes.insert(4, Node::broker(Broker::Down));
        report(&mut state, 4, vec![directory(0, 1 << 30)], Vec::new());
        let issue = |cause: &str, is_critical| Issue {
            cause: cause.into(),
            is_critical,
            ..Issue::default()
        };
        let issues = vec![
            issue("denied", false),
            issue("from-a-later-release", true),
            issue("corrupt-batch", false),
        ];
        report(&mut state, 1, Vec::new(), issues);
        let mut moving = partition("moving", &[1, 2, 3], &[1, 2]);
        moving.missing[0].is_moving = true;
        state.partitions = vec![
            moving,
            partition("wide", &[1, 2, 4], &[1, 2]),
            partition("pair", &[1, 4], &[1]),
            partition("__transaction_state", &[4], &[]),
        ];
        let want = [
            "disk-full",
            "corrupt-batch",
            "broker-down",
            "voter-down",
            "voter-lagging",
            "partition-offline",
            "under-min-isr",
            "under-replicated",
            "reassignment",
            "from-a-later-release",
            "internal-topic-replicas",
            "denied",
        ];
        assert_eq!(causes(&state), want);
        let offline = &assess(&state).findings[5];
        assert_eq!(offline.message, "partition __transaction_state-0 is offline: node 4 is down");
    }

    #[test]
    fn a_reassignment_is_a_warning_unless_its_target_has_failed() {
        for (why, want) in [
            (Reason::Lag, "warning"),
            (Reason::NoReplica, "warning"),
            (Reason::Throttled(1), "warning"),
            (Reason::NodeDown, "degraded"),
            (Reason::NoResponse, "degraded"),
            (Reason::Directory(Vec::new()), "degraded"),
        ] {
            let missing = vec![MissingReplica { node: 3, why, is_moving: true, behind: None }];
            let partitions = vec![Partition { missing, ..partition("t", &[1, 2, 3], &[1, 2]) }];
            let state = ClusterState { partitions, ..healthy() };
            assert_eq!(assess(&state).status(), want, "{:?}", state.partitions);
        }
    }

    #[test]
    fn directories_are_judged_by_their_space_and_reported_once() {
        let raised = Issue { cause: "disk-full".into(), subject: "/d".into(), ..Issue::default() };
        for (directory, issues, want) in [
            (directory(6 << 30, 1 << 40), vec![], &[][..]),
            (directory(1 << 30, 10 << 30), vec![], &[]),
            (directory(0, 0), vec![], &[]),
            (directory(1 << 30, 100 << 30), vec![], &["disk-low"]),
            (directory(4096, 1 << 30), vec![], &["disk-full"]),
            (directory(4096, 1 << 30), vec![raised], &["disk-full"]),
            (LogDir { is_failed: true, ..directory(0, 0) }, vec![], &["directory-offline"]),
        ] {
            let mut state = healthy();
            report(&mut state, 1, vec![directory.clone()], issues);
            assert_eq!(causes(&state), want, "{directory:?}");
        }
    }

    #[test]
    fn internal_topics_need_as_many_replicas_as_the_brokers_allow() {
        for (brokers, replicas, warns) in
            [(1, 1, false), (2, 1, true), (2, 2, false), (4, 2, true), (4, 3, false)]
        {
            let mut state = healthy();
            state.nodes.retain(|id, _| *id <= brokers || *id >= 100);
            let replicas: Vec<i32> = (1..=replicas).collect();
            state.partitions = vec![
                partition("__transaction_state", &replicas, &replicas),
                partition("own", &[1], &[1]),
            ];
            let found = assess(&state);
            assert_eq!(
                found.status(),
                if warns { "warning" } else { "healthy" },
                "{brokers} {replicas:?}"
            );
            assert!(found.is_healthy());
        }
    }

    #[test]
    fn the_remote_log_metadata_counts_as_an_internal_topic() {
        let partitions = vec![partition("__remote_log_metadata", &[1], &[1])];
        let findings = assess(&ClusterState { partitions, ..healthy() }).findings;
        let [one] = &findings[..] else { panic!("{findings:?}") };
        assert!(one.message.contains("records in remote storage"), "{one:?}");
    }

    #[test]
    fn thousands_of_partitions_make_one_bounded_finding() {
        let partitions = vec![partition("t", &[1, 2, 3], &[1, 2]); 20_000];
        let findings = assess(&ClusterState { partitions, ..healthy() }).findings;
        let [one] = &findings[..] else { panic!("{findings:?}") };
        assert_eq!((one.partition_count, one.partitions.len()), (20_000, PARTITIONS_NAMED_MAX));
    }

    #[test]
    fn the_reason_names_the_nodes() {
        let reason = |nodes: &[i32]| {
            let why = |id: i32| if id >= 3 { &Reason::Lag } else { &Reason::NodeDown };
            describe_replicas(nodes.iter().map(|id| (*id, why(*id))))
        };
        assert_eq!(reason(&[1]), "node 1 is down");
        assert_eq!(reason(&[1, 2]), "nodes 1, 2 are down");
        assert_eq!(reason(&[2, 3]), "node 2 is down, and node 3 has not caught up yet");
    }
}
