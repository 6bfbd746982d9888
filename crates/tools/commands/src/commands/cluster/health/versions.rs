//! Prints which nodes run which version. Mixed versions are no health issue, because every upgrade has them.

use ottla_health::version::NodeVersions;
use serde_json::{Value, json};

use crate::client::text::escape;

pub(super) fn value(versions: &NodeVersions) -> Value {
    let groups = versions.by_version().into_iter();
    groups.map(|(version, nodes)| json!({"version": version, "nodes": nodes})).collect()
}

/// One line that names all `nodes`, or nothing if none reports a version.
pub(super) fn text(versions: &NodeVersions, nodes: impl Iterator<Item = i32>) -> String {
    let groups = versions.by_version();
    if groups.keys().all(Option::is_none) {
        return String::new();
    }
    let describe = |version: &str, nodes: &[i32]| {
        let nodes = nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        format!("{} on node(s) {nodes}", escape(version))
    };
    let mut parts: Vec<_> = (groups.iter())
        .map(|(version, nodes)| describe(version.unwrap_or("unreported (0.1.0 or Kafka)"), nodes))
        .collect();
    let silent: Vec<_> =
        nodes.filter(|node| groups.values().all(|ids| !ids.contains(node))).collect();
    if !silent.is_empty() {
        parts.push(describe("unknown", &silent));
    }
    let title = if groups.len() > 1 { "Mixed versions" } else { "Version" };
    format!("{title}: {}\n", parts.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_listed_by_version() {
        for (nodes, expected) in [
            (json!({"1": null}), ""),
            (json!({"1": "0.2.0"}), "Version: 0.2.0 on node(s) 1; unknown on node(s) 2\n"),
            (json!({"1": "0.2.0+a", "2": "0.2.0+a"}), "Version: 0.2.0+a on node(s) 1, 2\n"),
            (
                json!({"1": "0.2.0+a", "2": null}),
                "Mixed versions: unreported (0.1.0 or Kafka) on node(s) 2; 0.2.0+a on node(s) 1\n",
            ),
        ] {
            let report = json!({"versions": nodes}).to_string();
            assert_eq!(text(&NodeVersions::decode(report.as_bytes()), 1..=2), expected);
        }
    }
}
