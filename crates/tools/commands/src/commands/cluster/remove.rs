//! `ottla cluster remove`: unregisters a decommissioned node and removes it from the controller quorum.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::DescribeClusterRequest;
use ottla_security::Operation;

use super::voters::{Member, Quorum};
use crate::client::admin::hidden_topics;
use crate::client::advice::{OTTLA, kafka_tool};
use crate::client::{Cluster, topic_names};
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::shared::cordon;
use crate::shared::messages::warn;
use crate::shared::requests::retry;

pub(super) const EXAMPLES: &str = "\
Drain and stop the node first. If the command fails, run it again to resume.

Examples:
  ottla cluster drain 3 --execute && systemctl stop ottla    # run on node 3
  ottla cluster remove 3";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Node ID
    node: i32,
    /// Remove a dedicated controller that is still running, as when going from two voters to one
    #[arg(long)]
    allow_running: bool,
    /// Remove the voter even if the remaining running voters are not a majority
    #[arg(long)]
    allow_quorum_loss: bool,
    /// Remove the node even if it may have replicas of topics that the user may not describe
    #[arg(long)]
    allow_loss: bool,
    /// Run the checks and show the steps, without removing the node
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let node = args.node;
    let quorum = Quorum::observe(cluster, node).await?;
    let topics = retry(cluster, async |c| c.all_topics().await).await?;
    if cluster.nodes.contains_key(&node) {
        return Err(Failure::Failed(format!(
            "node {node} is still running; stop it first, or, if it just stopped, wait a few \
             seconds for the controller to fence it"
        )));
    }
    let parts = topics.iter().flat_map(|topic| &topic.partitions);
    let replicas = parts.filter(|part| part.replica_nodes.contains(&node)).count();
    if replicas > 0 {
        return Err(Failure::Failed(format!(
            "node {node} still has replicas of {replicas} partition(s); reassign them with \
             `{OTTLA} cluster drain {node} --execute`"
        )));
    }
    if !args.allow_loss {
        check_visibility(node, &topic_names(&topics), cluster).await?;
    }
    let voter = quorum.voter(node);
    if let Some(voter) = voter {
        check_voter(args, &quorum, voter).map_err(Failure::Failed)?;
    }
    if args.dry_run {
        return show_plan(node, &quorum, cluster, out).await;
    }
    if let Some(voter) = voter {
        remove_voter(cluster, voter).await?;
        let left = quorum.voters.len() - 1;
        out.line(&format!(
            "Removed node {node} from the controller quorum; {left} voter(s) remain."
        ))?;
    }
    let was_registered = unregister(node, cluster).await?;
    if voter.is_none() && !was_registered {
        return Err(not_found(node));
    }
    out.line(&format!("Removed node {node}."))
}

/// Checks what only the requests of the removal would find, and prints the steps.
async fn show_plan(node: i32, quorum: &Quorum, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    cluster.require_on_cluster(Operation::Alter).await?;
    let is_voter = quorum.voter(node).is_some();
    let is_listed = retry(cluster, async |c| c.list_fenced_brokers().await).await?.contains(&node);
    let lists_fenced = cluster.connection_version::<DescribeClusterRequest>().await? >= 2;
    if !is_voter && !is_listed && lists_fenced {
        return Err(not_found(node));
    }
    if is_listed && !cordon::validate_clear(node, cluster).await? {
        warn(&format!(
            "the controller listener does not accept this client, so a cordon of broker {node} would remain"
        ));
    }
    if is_voter {
        let left = quorum.voters.len() - 1;
        out.line(&format!(
            "Would remove node {node} from the controller quorum; {left} voter(s) would remain."
        ))?;
    }
    out.line(&format!("Would remove node {node}. Nothing was changed."))
}

fn not_found(node: i32) -> Failure {
    Failure::NotFound(format!("node {node} does not exist"))
}

/// Fails unless the `visible` topics are all that the cluster has.
async fn check_visibility(node: i32, visible: &[String], cluster: &mut Cluster) -> Outcome {
    let hidden = retry(cluster, async |c| hidden_topics::find(visible, c).await).await?;
    let Some(hidden) = hidden else { return Ok(()) };
    Err(Failure::Failed(format!(
        "nothing was changed: node {node} may still have replicas, because the user lacks Describe on {hidden}; \
         run the command as a user who may describe all topics, or add --allow-loss"
    )))
}

/// Rejects the removal of a voter if it is impossible or puts the quorum at risk.
fn check_voter(args: &Args, quorum: &Quorum, voter: Member) -> Result<(), String> {
    let node = voter.id;
    if quorum.voters.len() == 1 {
        return Err(format!("node {node} is the only voter; add another controller first"));
    }
    if quorum.is_static() {
        return Err(format!(
            "node {node} is a voter of a static quorum (controller.quorum.voters), which cannot \
             change. While all voters run, make it dynamic with `{} upgrade \
             --feature kraft.version=1`; `{} --id {node}` removes only the broker",
            kafka_tool("kafka-features"),
            kafka_tool("kafka-cluster unregister")
        ));
    }
    if !args.allow_quorum_loss {
        quorum.check_majority_without(node, quorum.voters.len() - 1).map_err(|why| {
            format!("{why}; start or remove the stopped voters first, or add --allow-quorum-loss")
        })?;
    }
    if quorum.is_running(node) && !args.allow_running {
        return Err(format!("node {node} is still running; stop it first, or add --allow-running"));
    }
    Ok(())
}

/// Removes a voter. A repeated request finds it already removed.
pub(super) async fn remove_voter(cluster: &mut Cluster, voter: Member) -> Outcome {
    match retry(cluster, async |c| c.remove_raft_voter(voter.id, voter.directory).await).await {
        Err(failure) if failure.code() == Some(ErrorCode::VoterNotFound) => {
            let quorum = retry(cluster, async |c| c.describe_quorum_if_supported().await).await?;
            let mut voters = quorum.iter().flat_map(|quorum| &quorum.current_voters);
            let remains = voters.any(|one| one.replica_directory_id == voter.directory);
            if remains { Err(failure) } else { Ok(()) }
        }
        done => done,
    }
}

/// Clears a broker's cordon, which would outlive its registration, and unregisters it. Returns whether it was
/// registered.
async fn unregister(node: i32, cluster: &mut Cluster) -> Outcome<bool> {
    let is_listed = retry(cluster, async |c| c.list_fenced_brokers().await).await?.contains(&node);
    if is_listed && !cordon::clear(node, cluster).await? {
        warn(&format!(
            "the controller listener did not accept this client, so a cordon of broker {node} \
             remains; if you reuse the id, run `{OTTLA} cluster uncordon {node}` once it runs"
        ));
    }
    // Brokers before Kafka 4.0 do not list fenced brokers, so only the controller can tell.
    match retry(cluster, async |c| c.unregister_broker(node).await).await {
        Err(failure) if failure.code() == Some(ErrorCode::BrokerIdNotRegistered) => Ok(is_listed),
        done => done.map(|()| true),
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::Uuid;

    use super::*;

    #[test]
    fn a_voter_is_removed_only_if_the_quorum_survives_or_the_user_allows_it() {
        let dynamic = ottla_server::random_uuid();
        // Node 1 is removed. The flags are --allow-running and --allow-quorum-loss.
        for (running, directory, flags, want) in [
            (&[false, true, true][..], dynamic, [false, false], None),
            (&[true, true, true], dynamic, [false, true], Some("still running")),
            (&[true, true], dynamic, [true, false], None),
            (&[true, true, false], dynamic, [true, false], Some("only 1 of 2 voters")),
            (&[true, true, false], dynamic, [true, true], None),
            (&[true], dynamic, [true, true], Some("the only voter")),
            (&[false, true, true], Uuid::ZERO, [true, true], Some("static quorum")),
        ] {
            let member =
                |(id, &is_running)| Member { id, directory, is_running, is_caught_up: is_running };
            let voters: Vec<_> = (1..).zip(running).map(member).collect();
            let quorum = Quorum { voters, observers: Vec::new() };
            let args = Args {
                node: 1,
                allow_running: flags[0],
                allow_quorum_loss: flags[1],
                allow_loss: false,
                dry_run: false,
            };
            match (check_voter(&args, &quorum, quorum.voters[0]), want) {
                (Ok(()), None) => {}
                (Err(error), Some(want)) if error.contains(want) => {}
                (found, _) => panic!("{running:?} {flags:?}: {found:?}"),
            }
        }
    }
}
