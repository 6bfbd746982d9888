//! The version of this process, and those of a cluster's nodes.

use std::collections::BTreeMap;
use std::sync::{LazyLock, OnceLock};

use serde::{Deserialize, Serialize};

use crate::WireReport;

/// The release, such as `0.2.0`.
pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Records the binary's commit, which may be empty. `main` calls this first; an embedded broker has no commit.
pub fn set_commit(commit: &'static str) {
    if !commit.is_empty() {
        COMMIT.get_or_init(|| commit);
    }
}

/// The abbreviated commit, or `unknown`.
pub fn commit() -> &'static str {
    COMMIT.get().unwrap_or(&"unknown")
}

/// The release with the commit as SemVer build metadata, such as `0.2.0+1a2b3c4d`.
pub fn full() -> String {
    COMMIT.get().map_or_else(|| RELEASE.to_owned(), |commit| format!("{RELEASE}+{commit}"))
}

/// The text of `--version`, whose first word stays the plain release for scripts.
pub fn long() -> &'static str {
    static TEXT: LazyLock<String> = LazyLock::new(|| format!("{RELEASE} (commit {})", commit()));
    &TEXT
}

/// The versions of the nodes that respond. They share a JSON object with the [`WireReport`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeVersions {
    /// `None` for a node that reports no version: Ottla 0.1.0 or Apache Kafka.
    versions: BTreeMap<i32, Option<String>>,
}

impl NodeVersions {
    /// Extracts the versions from an encoded report.
    #[must_use]
    pub fn decode(report: &[u8]) -> Self {
        serde_json::from_slice(report).unwrap_or_default()
    }

    /// Serializes this node's report with its own version and these.
    #[must_use]
    pub fn encode_with(mut self, report: &WireReport) -> Vec<u8> {
        #[derive(Serialize)]
        struct Both<'a> {
            #[serde(flatten)]
            report: &'a WireReport,
            #[serde(flatten)]
            versions: NodeVersions,
        }
        self.versions.insert(report.node, Some(full()));
        serde_json::to_vec(&Both { report, versions: self }).unwrap_or_default()
    }

    /// Adds the response of `sender`. A node's own response overrides what others relay about it.
    pub fn add_response(&mut self, sender: i32, mut response: Self) {
        self.versions.insert(sender, response.versions.remove(&sender).flatten());
        for (node, version) in response.versions {
            self.versions.entry(node).or_insert(version);
        }
    }

    /// The nodes of each version.
    #[must_use]
    pub fn by_version(&self) -> BTreeMap<Option<&str>, Vec<i32>> {
        let mut nodes: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (node, version) in &self.versions {
            nodes.entry(version.as_deref()).or_default().push(*node);
        }
        nodes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_with_and_without_versions_are_interchangeable() {
        let report = WireReport { node: 7, reachable: [(1, true)].into(), ..WireReport::default() };
        let encoded = NodeVersions::default().encode_with(&report);
        assert_eq!(NodeVersions::decode(&encoded).by_version(), [(Some(RELEASE), vec![7])].into());
        assert_eq!(NodeVersions::decode(&report.encode()), NodeVersions::default());
        assert_eq!(WireReport::decode(&encoded), Some(report));
    }

    #[test]
    fn a_nodes_own_response_overrides_a_relayed_version() {
        let responses = [
            (1, r#"{"versions": {"1": "new", "2": "old", "3": "new", "9": "old"}}"#),
            (2, r#"{"versions": {"1": null, "2": "new"}}"#),
            (3, "{}"),
        ];
        for order in [[0, 1, 2], [2, 1, 0]] {
            let mut all = NodeVersions::default();
            for (sender, json) in order.map(|index| responses[index]) {
                all.add_response(sender, NodeVersions::decode(json.as_bytes()));
            }
            let expected = [(None, vec![3]), (Some("new"), vec![1, 2]), (Some("old"), vec![9])];
            assert_eq!(all.by_version(), expected.into());
        }
    }
}
