//! `ottla cluster remove`: unregisters a decommissioned node and removes it from the controller quorum.

use crate::client::Cluster;
use crate::client::admin::cluster::EndpointType;
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;

pub(super) const EXAMPLES: &str = "\
Drain and stop the node first. If the command fails, run it again to resume.

Examples:
  ottla cluster drain 3 --execute && systemctl stop ottla    # run on node 3
  ottla cluster remove 3";

pub(super) async fn run(node: i32, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let fail = |why: String| Err(Failure::Failed(why));
    let response = cluster.describe_cluster(EndpointType::Broker, true).await?;
    let broker = response.brokers.iter().find(|broker| broker.broker_id == node);
    if broker.is_some_and(|broker| !broker.is_fenced) {
        return fail(format!(
            "node {node} is still running; stop it first, or, if it just stopped, wait a few \
             seconds for the controller to fence it"
        ));
    }
    let topics = cluster.all_topics().await?;
    let parts = topics.iter().flat_map(|topic| &topic.partitions);
    let replicas = parts.filter(|part| part.replica_nodes.contains(&node)).count();
    if replicas > 0 {
        return fail(format!(
            "node {node} still has replicas of {replicas} partition(s); reassign them with \
             `ottla cluster drain {node} --execute`"
        ));
    }
    let quorum = cluster.describe_quorum_if_supported().await?;
    let voters = quorum.map(|quorum| quorum.current_voters).unwrap_or_default();
    let voter = voters.iter().find(|voter| voter.replica_id == node);
    if let Some(voter) = voter {
        cluster.remove_raft_voter(node, voter.replica_directory_id).await?;
        out.line(&format!(
            "Removed node {node} from the controller quorum; {} voter(s) remain.",
            voters.len() - 1
        ))?;
    }
    if broker.is_some() {
        cluster.unregister_broker(node).await?;
    }
    match (voter, broker) {
        (None, None) => Err(Failure::NotFound(format!("node {node} does not exist"))),
        _ => out.line(&format!("Removed node {node}.")),
    }
}
