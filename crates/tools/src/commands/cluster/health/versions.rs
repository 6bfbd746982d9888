//! Prints which nodes run which version. Mixed versions are no health issue, because every upgrade has them.

use ottla_health::version::NodeVersions;
use serde_json::{Value, json};

use crate::client::text::escape;

pub(super) fn value(versions: &NodeVersions) -> Value {
    let groups = versions.by_version().into_iter();
    groups.map(|(version, nodes)| json!({"version": version, "nodes": nodes})).collect()
}

/// One line, or nothing if no node reports a version.
pub(super) fn text(versions: &NodeVersions) -> String {
    let groups = Vec::from_iter(versions.by_version());
    let describe = |(version, nodes): &(Option<&str>, Vec<i32>)| {
        let nodes = nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        format!("{} on node(s) {nodes}", escape(version.unwrap_or("unreported (0.1.0 or Kafka)")))
    };
    match groups.as_slice() {
        [] | [(None, _)] => String::new(),
        [only] => format!("Version: {}\n", describe(only)),
        all => format!("Mixed versions: {}\n", Vec::from_iter(all.iter().map(describe)).join("; ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_listed_by_version() {
        for (nodes, expected) in [
            (json!({"1": null}), ""),
            (json!({"1": "0.2.0+a", "2": "0.2.0+a"}), "Version: 0.2.0+a on node(s) 1, 2\n"),
            (
                json!({"1": "0.2.0+a", "2": null}),
                "Mixed versions: unreported (0.1.0 or Kafka) on node(s) 2; 0.2.0+a on node(s) 1\n",
            ),
        ] {
            let report = json!({"versions": nodes}).to_string();
            assert_eq!(text(&NodeVersions::decode(report.as_bytes())), expected);
        }
    }
}
