//! The routes that report health: `/readyz`, `/syncz` and `/troubles`.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use axum::extract::{ConnectInfo, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use ottla_broker::observability::health::NodeCause;
use ottla_client::text::{escape, escape_json};
use ottla_health::{Finding, cause};
use serde_json::json;

use super::AdminState;
use crate::console::Console;
use crate::health::subject;

/// These causes describe the nodes' own setup. Any other may name a user, an address, a group or a topic.
const PUBLIC: [&str; 10] = [
    cause::NO_ACTIVE_CONTROLLER.name,
    cause::METADATA_STALE.name,
    cause::BROKER_DOWN.name,
    cause::VOTER_DOWN.name,
    cause::VOTER_LAGGING.name,
    cause::STATE_UNKNOWN.name,
    cause::INTERNAL_TOPIC_REPLICAS.name,
    cause::DISK_LOW.name,
    cause::CERTIFICATE.name,
    NodeCause::CoordinatorTopic.name(),
];

impl AdminState {
    /// Returns the current findings, and whether any was redacted because the requester may not see its
    /// details.
    fn findings(&self, peer: SocketAddr, head: &Parts) -> (Vec<Finding>, bool) {
        let mut findings = self.status.health.findings(&self.status.broker);
        let is_private = |finding: &Finding| !PUBLIC.contains(&&*finding.cause);
        let is_redacted =
            findings.iter().any(is_private) && !self.console.may_see_health_issues(peer, head);
        for finding in findings.iter_mut().filter(|finding| is_redacted && is_private(finding)) {
            if let Some(issue) = &mut finding.issue {
                issue.subject.clear();
            }
            finding.message = format!(
                "the node reports the health issue \"{}\"; for details, {}",
                finding.cause,
                Console::DETAILS_HINT
            );
        }
        (findings, is_redacted)
    }

    /// Returns the findings as lines; as an error if the node is not ready.
    fn readiness(&self, peer: SocketAddr, head: &Parts) -> Result<String, String> {
        let is_ready = self.status.is_ready.load(Ordering::Acquire);
        let (mut findings, _) = self.findings(peer, head);
        findings.retain(|finding| is_ready || finding.cause == cause::NO_ACTIVE_CONTROLLER.name);
        let mut lines: Vec<String> = findings.iter().map(line).collect();
        lines.dedup();
        let waiting = self.status.waiting.line(|| self.console.may_see_health_issues(peer, head));
        let lines = waiting + &lines.concat();
        if !is_ready {
            let progress = match self.status.log_loading.get() {
                Some((open, all)) => format!("starting: {open} of {all} logs are open\n"),
                None => "starting\n".to_owned(),
            };
            return Err(progress + &lines);
        }
        let is_offline = findings.iter().any(|one| one.cause == cause::DIRECTORY_OFFLINE.name);
        // A hung background fsync stops no client, and may affect all nodes at once.
        let broker = &self.status.broker;
        let stops_clients = broker.is_withdrawn()
            || broker.directories().iter().any(|dir| dir.offline().is_some() || dir.is_hung());
        if is_offline && stops_clients { Err(lines) } else { Ok(lines) }
    }
}

/// Formats a finding as one line. Its message may contain a client's text, or another node's.
fn line(finding: &Finding) -> String {
    let text = format!("{}: {}", finding.cause, finding.message_with_remedy());
    format!("{}\n", escape(&text))
}

/// The readiness check: 200 once the node serves clients and every log directory is online, otherwise 503.
/// Both list the health issues. A full disk does not fail the check, because consumers can still read.
pub(super) async fn readyz(
    State(state): State<AdminState>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    head: Parts,
) -> Response {
    match state.readiness(peer, &head) {
        Ok(lines) => format!("ready\n{lines}").into_response(),
        Err(lines) => (StatusCode::SERVICE_UNAVAILABLE, lines).into_response(),
    }
}

/// Like [`readyz`], but also 503 until the node has caught up, and while the cluster runs without it.
pub(super) async fn syncz(
    State(state): State<AdminState>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    head: Parts,
) -> Response {
    let status = &state.status;
    let checked = state.readiness(peer, &head).and_then(|lines| {
        let synced = status.health.check_sync(&status.broker);
        synced
            .map(|()| format!("in sync\n{lines}"))
            .map_err(|why| format!("{}\n{lines}", escape(&why)))
    });
    checked.map_err(|lines| (StatusCode::SERVICE_UNAVAILABLE, lines)).into_response()
}

/// Lists the health issues as JSON, for `ottla doctor`.
pub(super) async fn show_health_issues(
    State(state): State<AdminState>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    head: Parts,
) -> Response {
    let (status, (findings, is_redacted)) = (&state.status, state.findings(peer, &head));
    let broker = &status.broker;
    let now = broker.env().now().wall.0;
    let to_json = |finding: &Finding| {
        json!({
            "cause": finding.cause,
            "subject": subject(finding),
            "grave": finding.severity == ottla_health::Severity::Critical,
            "since": status.health.since(finding).unwrap_or(now),
            "count": finding.issue.as_ref().map_or(0, |issue| issue.count),
            "sentence": finding.message_with_remedy(),
            "severity": finding.severity.name(),
            "scope": if finding.issue.is_some() { "node" } else { "cluster" },
            "nodes": finding.nodes,
            "remedy": finding.remedy,
        })
    };
    let page = json!({
        "node": broker.node_id().0,
        "cluster": broker.cluster_id(),
        "ready": status.is_ready.load(Ordering::Acquire),
        "troubles": findings.iter().map(to_json).collect::<Vec<_>>(),
        "redacted": is_redacted,
    });
    let page = format!("{}\n", escape_json(&page.to_string()));
    ([(header::CONTENT_TYPE, "application/json")], page).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_is_one_line_without_control_characters() {
        let finding = Finding {
            cause: "dead-letters".to_owned(),
            severity: ottla_health::Severity::Critical,
            nodes: Vec::new(),
            partitions: Vec::new(),
            partition_count: 0,
            message: "a\nready\u{9b}\u{202e}".to_owned(),
            remedy: "Wait",
            issue: None,
        };
        assert_eq!(line(&finding), "dead-letters: a\\nready\\u{9b}\\u{202e}. Wait\n");
    }
}
