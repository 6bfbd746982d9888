//! Formats the findings: the cluster's problems, each with its effects, and then the issues of clients.

use ottla_health::{Assessment, Finding, Severity};
use serde_json::{Value, json};

use crate::client::advice::with_selection;
use crate::client::text::escape;
use crate::shared::messages::list;

pub(super) fn text(assessment: &Assessment) -> String {
    let (clients, problems): (Vec<_>, Vec<_>) =
        distinct(assessment).partition(|(_, finding)| finding.is_about_client());
    let mut text = if !assessment.is_healthy() {
        String::new()
    } else if problems.is_empty() {
        "The cluster is healthy.\n".to_owned()
    } else {
        format!("The cluster is healthy, with {} warning(s).\n", problems.len())
    };
    let index_of_cause = |finding: &Finding| assessment.explanation(finding);
    let (effects, causes): (Vec<_>, Vec<_>) =
        problems.into_iter().partition(|(_, finding)| index_of_cause(finding).is_some());
    for group in causes.chunk_by(|(_, a), (_, b)| a.remedy == b.remedy) {
        text.extend(group.iter().map(|(_, finding)| line("", finding)));
        text.extend(group.first().and_then(|(_, finding)| remedy("  ", finding)));
        let is_of_group =
            |finding: &Finding| group.iter().any(|(at, _)| index_of_cause(finding) == Some(*at));
        for (_, effect) in effects.iter().filter(|(_, finding)| is_of_group(finding)) {
            text += &line("  Effect: ", effect);
            // Clients fail meanwhile, so the operator may not want to wait for the repair of the cause.
            if effect.severity == Severity::Critical {
                text.extend(remedy("    ", effect));
            }
        }
    }
    if let Some((_, first)) = clients.first() {
        text += "Issues of clients:\n";
        text.extend(clients.iter().map(|(_, finding)| client_line(assessment, finding)));
        text.extend(remedy("  ", first));
    }
    with_selection(&text)
}

/// The findings that repeat no other, with their indexes.
pub(super) fn distinct(assessment: &Assessment) -> impl Iterator<Item = (usize, &Finding)> {
    assessment.findings.iter().enumerate().filter(|(at, _)| assessment.repetition_of(*at).is_none())
}

/// Names every node that reports the issue.
fn client_line(assessment: &Assessment, finding: &Finding) -> String {
    let same = assessment.findings.iter().filter(|other| other.message == finding.message);
    match Vec::from_iter(same.filter_map(Finding::local_node)).as_slice() {
        [] | [_] => line("  ", finding),
        nodes => line_with("  ", finding, &format!("nodes {}: {}", list(nodes), finding.message)),
    }
}

fn line(start: &str, finding: &Finding) -> String {
    line_with(start, finding, &finding.summary())
}

fn line_with(start: &str, finding: &Finding, summary: &str) -> String {
    let line = format!("{} [{}] {summary}", finding.severity.name().to_uppercase(), finding.cause);
    format!("{start}{}\n", escape(&line))
}

fn remedy(start: &str, finding: &Finding) -> Option<String> {
    if message_includes_remedy(finding) {
        return None;
    }
    Some(format!("{start}{}\n", finding.remedy))
}

/// Whether printing the remedy would repeat the end of the message, as for an issue of a log directory. Only the text
/// shows that, because a node of any release may have written the message.
fn message_includes_remedy(finding: &Finding) -> bool {
    finding.message.ends_with(finding.remedy)
}

pub(super) fn values(assessment: &Assessment) -> Vec<Value> {
    let value = |(at, finding): (usize, &Finding)| {
        json!({
            "cause": finding.cause,
            "severity": finding.severity.name(),
            "nodes": finding.nodes,
            "partitions": finding.partitions.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "partition_count": finding.partition_count,
            "message": with_selection(&finding.summary()),
            "remedy": with_selection(finding.remedy),
            "effect_of": assessment.explanation(finding),
            "repeats": assessment.repetition_of(at),
            "about_client": finding.is_about_client(),
        })
    };
    assessment.findings.iter().enumerate().map(value).collect()
}

#[cfg(test)]
mod tests {
    use ottla_health::{Broker, ClusterState, Issue, Node, NodeReport, Observed, Quorum, Voter};

    use super::*;

    #[test]
    fn effects_follow_their_cause_and_clients_come_last_with_one_remedy() {
        let issue =
            |cause: &str| Issue { cause: cause.into(), message: cause.into(), ..Issue::default() };
        let report =
            NodeReport { issues: vec![issue("denied"), issue("log-in")], ..NodeReport::default() };
        let working = Node { report: Observed::Known(report), ..Node::broker(Broker::Up) };
        let state = ClusterState {
            nodes: [(1, working.clone()), (2, Node::broker(Broker::Down)), (3, working)].into(),
            quorum: Quorum::Active {
                leader: 1,
                voters: [(1, Voter::InSync), (2, Voter::Down(None))].into(),
            },
            ..ClusterState::default()
        };
        let text = text(&ottla_health::assess(&state));
        let starts = [
            "DEGRADED [broker-down] broker 2",
            "  Start the broker",
            "  Effect: DEGRADED [voter-down]",
            "Issues of clients:",
            "  WARNING [denied] nodes 1, 3: denied",
            "  WARNING [log-in] nodes 1, 3: log-in",
            "  See docs/",
        ];
        assert_eq!(text.lines().count(), starts.len(), "{text}");
        assert!(text.lines().zip(starts).all(|(line, start)| line.starts_with(start)), "{text}");
    }

    #[test]
    fn a_remedy_that_ends_the_message_is_not_repeated() {
        let finding = |message: &str| Finding {
            cause: "disk-low".to_owned(),
            severity: Severity::Warning,
            nodes: vec![1],
            partitions: Vec::new(),
            partition_count: 0,
            message: message.to_owned(),
            remedy: "Free disk space",
            issue: None,
        };
        assert_eq!(remedy("  ", &finding("/d is nearly full. Free disk space")), None);
        assert_eq!(
            remedy("  ", &finding("/d is nearly full")).as_deref(),
            Some("  Free disk space\n")
        );
    }
}
