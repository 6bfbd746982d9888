//! Adds the findings of the health model to the checks of the network and of one node.

use ottla_health::{Assessment, Severity, cause};

use crate::client::Target;
use crate::failure::Outcome;
use crate::shared::findings::{Finding, Verdict};
use crate::shared::health::take_snapshot;

const PROBABLY_DOWN: &str = "without an active controller, the metadata keeps listing brokers that are down; restore the \
     controller quorum first";

/// Assesses the cluster over the Kafka protocol, as `ottla cluster health` does.
pub(super) async fn check(mut target: Target) -> Outcome<Assessment> {
    Ok(take_snapshot(&mut target).await?.assess())
}

/// The verdict for a finding with this cause and severity name.
pub(super) fn verdict(cause: &str, severity: &str) -> Verdict {
    let is_failure =
        [Severity::Critical, Severity::Degraded].map(Severity::name).contains(&severity);
    if is_failure && cause != cause::REASSIGNMENT.name { Verdict::Failed } else { Verdict::Warning }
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
    for one in &assessment.findings {
        let is_same = |known: &Finding| {
            known.check == "node"
                && known.node == one.local_node()
                && known.found.contains(&one.message)
        };
        if !findings.iter().any(is_same) {
            let verdict = verdict(&one.cause, one.severity.name());
            let finding = Finding::of_cause("cluster", &one.cause, verdict, &one.summary());
            findings.push(Finding { advice: Some(one.remedy), ..finding });
        }
    }
}
