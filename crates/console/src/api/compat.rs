//! Released response types that were replaced.

use serde::{Deserialize, Serialize};

use super::{GroupSummary, Node, Topic, Traffic};

/// The released fields of [`crate::api::ClusterOverview`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "the fields are those of the current type")]
pub struct Overview {
    pub cluster: String,
    /// The node that responds.
    pub node: i32,
    pub version: String,
    /// Whether the caller has Describe on the cluster. If not, `health_issues` and `nodes` are empty.
    pub may_see_nodes: bool,
    #[serde(rename = "marks")]
    pub health_issues: Vec<HealthIssue>,
    pub nodes: Vec<Node>,
    pub brokers: usize,
    pub topics: usize,
    pub partitions: usize,
    pub groups: usize,
    pub traffic: Traffic,
    /// The topics with the highest byte rates.
    pub busiest: Vec<Topic>,
    #[serde(rename = "behind")]
    pub lagging_groups: Vec<GroupSummary>,
}

/// The released fields of [`crate::api::HealthFinding`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "the fields are those of the current type")]
pub struct HealthIssue {
    /// Whether the issue makes client requests fail.
    #[serde(rename = "grave")]
    pub critical: bool,
    #[serde(rename = "sentence")]
    pub message: String,
    /// The node that reports the issue; `None` if the console found it.
    pub node: Option<i32>,
    pub since: Option<i64>,
}

#[cfg(test)]
mod tests {
    use crate::api::{ClusterOverview, HealthFinding, HealthIssue, Overview};

    #[test]
    fn the_released_overview_keeps_its_fields_and_reads_the_current_one() {
        let finding = HealthFinding { message: "down".to_owned(), ..HealthFinding::default() };
        let current =
            ClusterOverview { health_issues: vec![finding], ..ClusterOverview::default() };
        let read: Overview =
            serde_json::from_value(serde_json::to_value(current).unwrap()).unwrap();
        let issue =
            HealthIssue { critical: false, message: "down".to_owned(), node: None, since: None };
        assert_eq!(format!("{:?}", read.health_issues), format!("{:?}", [issue]));
    }
}
