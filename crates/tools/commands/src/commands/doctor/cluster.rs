//! Adds the findings of the health model to the checks of the network and of one node.

use ottla_health::{Assessment, Severity, cause};

use crate::client::Target;
use crate::failure::Outcome;
use crate::shared::findings::{Finding, Verdict};
use crate::shared::health::take_snapshot;

const PROBABLY_DOWN: &str = "without an active controller, the metadata keeps listing brokers that are down; restore the \
     controller quorum first";

/// This health issue is only a warning, so that a rolling restart passes its waits.
const UNSAFE_SETTING: &str = "unsafe-setting";

/// Assesses the cluster over the Kafka protocol, as `ottla cluster health` does.
pub(super) async fn check(mut target: Target) -> Outcome<Assessment> {
    Ok(take_snapshot(&mut target).await?.assess())
}

/// The verdict for a finding with this cause and severity name.
pub(super) fn verdict(cause: &str, severity: &str) -> Verdict {
    let is_failure =
        [Severity::Critical, Severity::Degraded].map(Severity::name).contains(&severity);
    let is_unsafe = cause == UNSAFE_SETTING;
    if is_unsafe || (is_failure && cause != cause::REASSIGNMENT.name) {
        Verdict::Failed
    } else {
        Verdict::Warning
    }
}

/// Appends the cluster's findings, except those that the node has already reported in the same words.
pub(super) fn add(findings: &mut Vec<Finding>, assessed: Outcome<Assessment>) {
    let assessment = match assessed {
        Ok(assessment) => assessment,
        Err(failure) => {
            let found = format!("the health of the cluster is unknown: {failure}");
            return findings.push(Finding::of_cause(
                "cluster",
                cause::STATE_UNKNOWN.name,
                Verdict::Warning,
                &found,
            ));
        }
    };
    if assessment.findings.is_empty() {
        findings.push(Finding::ok("cluster", "no health issues"));
    }
    if assessment.has(cause::NO_ACTIVE_CONTROLLER) {
        let unreachable =
            |one: &&mut Finding| one.check == "advertised" && one.verdict == Verdict::Failed;
        findings.iter_mut().filter(unreachable).for_each(|one| one.advice = Some(PROBABLY_DOWN));
    }
    for issue in &assessment.findings {
        let is_same =
            |known: &Finding| is_node_report_of(known, issue.local_node(), &issue.message);
        if !findings.iter().any(is_same) {
            let verdict = verdict(&issue.cause, issue.severity.name());
            let finding = Finding::of_cause("cluster", &issue.cause, verdict, &issue.summary());
            findings.push(Finding { advice: Some(issue.remedy), ..finding });
        }
    }
}

/// Whether `known` is the admin listener's report of the health issue that has this `node` and `message`.
///
/// One cause can have several issues, so only the message tells them apart. Both reports have the same message,
/// whatever its wording, but `known` adds the cause and a count to it.
fn is_node_report_of(known: &Finding, node: Option<i32>, message: &str) -> bool {
    known.check == "node" && known.node == node && known.found.contains(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_issue_is_a_repetition_only_with_the_same_node_and_message() {
        let reported = Finding::of_cause("node", "disk", Verdict::Failed, "/a is full (3 times)");
        let known = Finding { node: Some(1), ..reported };
        assert!(is_node_report_of(&known, Some(1), "/a is full"));
        assert!(!is_node_report_of(&known, Some(1), "/b is full"));
        assert!(!is_node_report_of(&known, Some(2), "/a is full"));
        assert!(!is_node_report_of(&Finding { check: "cluster", ..known }, Some(1), "/a is full"));
    }
}
