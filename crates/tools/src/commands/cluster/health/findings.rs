//! Formats the findings: the cluster's problems, each with its effects, and then the issues of clients.

use ottla_health::{Assessment, Finding, Severity};
use serde_json::{Value, json};

use crate::client::text::escape;
use crate::shared::messages::list;

pub(super) fn text(assessment: &Assessment) -> String {
    let (clients, problems): (Vec<_>, Vec<_>) =
        distinct(assessment).partition(|(_, one)| one.is_about_client());
    let mut text = match (assessment.is_healthy(), problems.len()) {
        (true, 0) => "The cluster is healthy.\n".to_owned(),
        (true, count) => format!("The cluster is healthy, with {count} warning(s).\n"),
        (false, _) => String::new(),
    };
    let (effects, causes): (Vec<_>, Vec<_>) =
        problems.into_iter().partition(|(_, one)| assessment.explanation(one).is_some());
    for group in causes.chunk_by(|(_, a), (_, b)| a.remedy == b.remedy) {
        text.extend(group.iter().map(|(_, one)| line("", one)));
        text.extend(group.first().and_then(|(_, one)| remedy("  ", one)));
        let is_of_group =
            |one: &Finding| group.iter().any(|(at, _)| assessment.explanation(one) == Some(*at));
        for (_, effect) in effects.iter().filter(|(_, one)| is_of_group(one)) {
            text += &line("  Effect: ", effect);
            // Clients fail meanwhile, so the operator may not want to wait for the repair of the cause.
            text.extend(remedy("    ", effect).filter(|_| effect.severity == Severity::Critical));
        }
    }
    if let Some((_, first)) = clients.first() {
        text += "Issues of clients:\n";
        text.extend(clients.iter().map(|(_, one)| client_line(assessment, one)));
        text.extend(remedy("  ", first));
    }
    text
}

/// The findings that repeat no other, with their indexes.
pub(super) fn distinct(assessment: &Assessment) -> impl Iterator<Item = (usize, &Finding)> {
    assessment.findings.iter().enumerate().filter(|(at, _)| assessment.repetition_of(*at).is_none())
}

/// Names every node that reports the issue.
fn client_line(assessment: &Assessment, one: &Finding) -> String {
    let same = assessment.findings.iter().filter(|it| it.message == one.message);
    match Vec::from_iter(same.filter_map(Finding::local_node)).as_slice() {
        [] | [_] => line("  ", one),
        nodes => line_with("  ", one, &format!("nodes {}: {}", list(nodes), one.message)),
    }
}

fn line(start: &str, one: &Finding) -> String {
    line_with(start, one, &one.summary())
}

fn line_with(start: &str, one: &Finding, summary: &str) -> String {
    let line = format!("{} [{}] {summary}", one.severity.name().to_uppercase(), one.cause);
    format!("{start}{}\n", escape(&line))
}

fn remedy(start: &str, one: &Finding) -> Option<String> {
    (!one.message.ends_with(one.remedy)).then(|| format!("{start}{}\n", one.remedy))
}

pub(super) fn values(assessment: &Assessment) -> Vec<Value> {
    let value = |(at, finding): (usize, &Finding)| {
        json!({
            "cause": finding.cause,
            "severity": finding.severity.name(),
            "nodes": finding.nodes,
            "partitions": finding.partitions.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "partition_count": finding.partition_count,
            "message": finding.summary(),
            "remedy": finding.remedy,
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
}
