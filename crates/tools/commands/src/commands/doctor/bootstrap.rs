//! Checks that all bootstrap servers belong to one cluster.
//!
//! The cluster id does not prove that, because container images have a default one. Addresses do not disprove
//! it, because each listener advertises its own.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::Uuid;

use crate::client::{Address, Cluster, Target};
use crate::failure::Outcome;
use crate::shared::findings::Finding;

const CHECK: &str = "bootstrap";
const SEPARATE: &str = "these servers are separate clusters, and a client uses whichever responds first; \
    correct the list, or give all nodes the same controller quorum (see docs/CONTAINERS.md)";
const UNCERTAIN: &str = "run the check again; if the result persists, check that all nodes have the same \
    controller quorum and can reach it";

/// The metadata that one server reports.
struct View {
    cluster_id: String,
    brokers: BTreeSet<i32>,
    topics: BTreeMap<String, Uuid>,
}

/// Compares the metadata of each server with that of the first one that responds.
pub(super) async fn check(target: &Target, servers: &[Address]) -> Vec<Finding> {
    if servers.len() < 2 {
        return Vec::new();
    }
    let mut findings = Vec::new();
    let mut first: Option<(&Address, View)> = None;
    for server in servers {
        match (View::of(target, server).await, &first) {
            (Ok(view), None) => first = Some((server, view)),
            (Ok(view), Some((address, known))) => {
                findings.push(known.compare(&view, &format!("{address} and {server}")));
            }
            (Err(failure), _) => {
                let found = format!("failed to get the metadata of {server}: {failure}");
                findings.push(Finding::warning(CHECK, found, UNCERTAIN));
            }
        }
    }
    findings
}

impl View {
    async fn of(target: &Target, server: &Address) -> Outcome<Self> {
        let target = Target { brokers: vec![server.clone()], ..target.clone() };
        let metadata = Cluster::connect(target).await?.metadata(None).await?;
        let topics = metadata.topics.iter();
        Ok(Self {
            cluster_id: metadata.cluster_id.as_deref().unwrap_or_default().to_owned(),
            brokers: metadata.brokers.iter().map(|broker| broker.node_id).collect(),
            topics: topics
                .filter_map(|topic| Some((topic.name.as_ref()?.to_string(), topic.topic_id)))
                .collect(),
        })
    }

    fn compare(&self, other: &Self, servers: &str) -> Finding {
        if let Some(conflict) = self.conflict(other) {
            Finding::failed(CHECK, format!("{servers} report {conflict}"), SEPARATE)
        } else if self.brokers != other.brokers || !self.topics.keys().eq(other.topics.keys()) {
            Finding::warning(
                CHECK,
                format!("{servers} report different brokers or topics"),
                UNCERTAIN,
            )
        } else {
            Finding::ok(CHECK, format!("{servers} report the same cluster"))
        }
    }

    /// A difference that shows separate clusters rather than delayed metadata.
    fn conflict(&self, other: &Self) -> Option<String> {
        if self.cluster_id != other.cluster_id {
            return Some(format!("the cluster ids {} and {}", self.cluster_id, other.cluster_id));
        }
        let (ours, theirs) = (&self.brokers, &other.brokers);
        if !ours.is_empty() && !theirs.is_empty() && ours.is_disjoint(theirs) {
            return Some(format!("no broker in common: {ours:?} and {theirs:?}"));
        }
        self.topics.iter().find_map(|(name, id)| {
            let other = other.topics.get(name)?;
            let differs = id != other && !id.is_zero() && !other.is_zero();
            differs.then(|| format!("different ids for topic {name}"))
        })
    }
}
