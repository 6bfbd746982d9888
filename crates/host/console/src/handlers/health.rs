//! The console's use of the health model: this node's view of the cluster, completed with the brokers' reports.

use std::collections::BTreeSet;

use ottla_client::advice::with_start;
use ottla_health::{
    Assessment, Broker, ClusterState, Finding, Issue, LogDir, Observed, Quorum, Reason, Severity,
    Space, Voter,
};
use ottla_metadata::{Image, PartitionImage};
use ottla_protocol::ids::BrokerId;

use crate::api::{Controller, HealthFinding};
use crate::cluster::{ByNode, Cluster, ReportError};
use crate::reports::node::NodeReport;

/// The way in which a partition is unhealthy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Degraded {
    /// The partition has no unfenced leader. The set holds all its replicas.
    Offline(BTreeSet<BrokerId>),
    /// The replicas in the set are not in the ISR.
    UnderReplicated(BTreeSet<BrokerId>),
}

/// Returns `None` for a healthy partition. Replicas that a reassignment is adding do not count as missing.
pub(super) fn degradation(image: &Image, partition: &PartitionImage) -> Option<Degraded> {
    if partition.leader().is_none_or(|leader| !image.is_alive(leader)) {
        return Some(Degraded::Offline(partition.replicas.iter().copied().collect()));
    }
    let is_missing = |id: &BrokerId| !partition.isr.contains(id) && !partition.adding.contains(id);
    let missing: BTreeSet<_> = partition.replicas.iter().copied().filter(is_missing).collect();
    (!missing.is_empty()).then_some(Degraded::UnderReplicated(missing))
}

/// Says which of `nodes` are down and which are still catching up.
pub(super) fn describe_replicas(
    nodes: &BTreeSet<BrokerId>,
    is_alive: impl Fn(BrokerId) -> bool,
) -> String {
    let why = |id| if is_alive(id) { &Reason::Lag } else { &Reason::NodeDown };
    ottla_health::describe_replicas(nodes.iter().map(|id| (id.0, why(*id))))
}

/// Adds the brokers' responses to this node's view of the cluster.
pub(super) fn state(cluster: &Cluster, reports: &ByNode<NodeReport>) -> ClusterState {
    let mut state = cluster.host.cluster_state();
    let is_broker = cluster.broker.config().is_broker();
    for (id, report) in reports.iter().filter(|(id, _)| **id != cluster.broker.node_id().0) {
        let Some(node) = state.nodes.get_mut(id) else { continue };
        // A dedicated controller may lack the settings to connect to brokers, but they report to it.
        let has_reported = !is_broker && node.report.known().is_some();
        match report {
            Ok(report) => node.report = Observed::Known(convert(report)),
            Err(_) if has_reported || node.broker != Some(Broker::Up) => {}
            // The broker was unfenced after the cached query.
            Err(ReportError::Fenced) if node.report.known().is_some() => {}
            Err(ReportError::Fenced) => {
                node.report = Observed::Unknown("it has only just started".to_owned());
            }
            Err(ReportError::Failed(error)) => {
                node.broker = Some(Broker::Unresponsive(error.clone()));
            }
            Err(ReportError::Unsupported) => {
                let why = "it runs Apache Kafka, which sends the console no report";
                node.report = Observed::Unknown(why.to_owned());
            }
        }
    }
    state
}

fn convert(report: &NodeReport) -> ottla_health::NodeReport {
    let directories = report.directories.iter().map(|directory| LogDir {
        path: directory.path.clone(),
        is_failed: directory.offline.is_some(),
        space: Some(Space { free_bytes: directory.free, total_bytes: directory.size }),
    });
    let issues = report.health_issues.iter().map(|issue| Issue {
        cause: issue.cause.clone(),
        subject: issue.subject.clone(),
        is_critical: issue.critical,
        message: issue.message.clone(),
        since_ms: Some(issue.since),
        count: issue.count,
    });
    ottla_health::NodeReport { directories: directories.collect(), issues: issues.collect() }
}

/// Assesses the cluster. Partitions whose topic `is_visible` rejects count, but are not named.
pub(super) fn assess(mut state: ClusterState, is_visible: impl Fn(&str) -> bool) -> Assessment {
    const HIDDEN: &str = "(hidden topic)";
    for part in state.partitions.iter_mut().filter(|part| part.state().is_some()) {
        if !is_visible(&part.name.topic) {
            HIDDEN.clone_into(&mut part.name.topic);
        }
    }
    ottla_health::assess(&state)
}

/// `program` is the start of the advised commands.
pub(super) fn issues(assessment: &Assessment, program: &str) -> Vec<HealthFinding> {
    let issue = |(at, finding): (usize, &Finding)| HealthFinding {
        critical: finding.severity == Severity::Critical,
        message: with_start(&finding.message_with_remedy(), program),
        node: finding.local_node(),
        since: finding.issue.as_ref().and_then(|issue| issue.since_ms),
        cause: finding.cause.clone(),
        severity: finding.severity.name().to_owned(),
        nodes: finding.nodes.clone(),
        remedy: with_start(finding.remedy, program),
        effect_of: assessment.explanation(finding),
        repeats: assessment.repetition_of(at),
        about_client: finding.is_about_client(),
    };
    assessment.findings.iter().enumerate().map(issue).collect()
}

/// Lists the voters with their states.
pub(super) fn controllers(quorum: &Quorum) -> Vec<Controller> {
    let row = |id: &i32, state: &str| Controller { id: *id, state: state.to_owned() };
    match quorum {
        Quorum::Absent | Quorum::Unknown(_) => Vec::new(),
        Quorum::Leaderless { reachable, .. } => reachable
            .iter()
            .map(|(id, is)| row(id, if *is { "leaderless" } else { "down" }))
            .collect(),
        Quorum::Active { leader, voters } => {
            let state = |(id, voter): (&i32, &Voter)| match voter {
                Voter::InSync if id == leader => row(id, "active"),
                Voter::InSync => row(id, "following"),
                Voter::Lagging(_) => row(id, "lagging"),
                Voter::Down(_) => row(id, "down"),
            };
            voters.iter().map(state).collect()
        }
    }
}
