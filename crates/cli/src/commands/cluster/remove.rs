//! `ottla cluster remove`: the cluster forgets a node that is gone for good.

use ottla_protocol::messages::{
    DescribeClusterRequest, RemoveRaftVoterRequest, UnregisterBrokerRequest,
};

use super::describe_quorum;
use crate::client::Cluster;
use crate::failure::{Failure, Outcome, check};
use crate::io::output::Out;

pub(super) const EXAMPLES: &str = "\
Drain and stop the node first. If the command fails, run it again to resume.

Examples:
  ottla cluster drain 3 --execute && systemctl stop ottla    # run on node 3
  ottla cluster remove 3";

pub(super) async fn run(node: i32, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let fail = |why: String| Err(Failure::Failed(why));
    let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
    let answer = cluster.any(&request).await?;
    check("DescribeCluster", answer.error_code, answer.error_message.as_deref())?;
    let broker = answer.brokers.iter().find(|broker| broker.broker_id == node);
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
    let quorum = describe_quorum(cluster).await?;
    let voters = quorum.map(|quorum| quorum.current_voters).unwrap_or_default();
    let voter = voters.iter().find(|voter| voter.replica_id == node);
    if let Some(voter) = voter {
        let request = RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id: node,
            voter_directory_id: voter.replica_directory_id,
            ..Default::default()
        };
        let answer = cluster.controller(&request, i16::MAX).await?;
        let what = format!("controller {node}");
        check(&what, answer.error_code, answer.error_message.as_deref())?;
        out.line(&format!(
            "Removed node {node} from the controller quorum; {} voter(s) remain.",
            voters.len() - 1
        ))?;
    }
    if broker.is_some() {
        let request = UnregisterBrokerRequest { broker_id: node, ..Default::default() };
        let answer = cluster.controller(&request, i16::MAX).await?;
        check(format_args!("broker {node}"), answer.error_code, answer.error_message.as_deref())?;
    }
    match (voter, broker) {
        (None, None) => Err(Failure::NotFound(format!("node {node} does not exist"))),
        _ => out.line(&format!("Removed node {node}.")),
    }
}
