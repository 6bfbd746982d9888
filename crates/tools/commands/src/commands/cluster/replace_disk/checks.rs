//! Decides whether it is safe to format a node's lost directories.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ottla_config::{Backend, BrokerConfig, RemoteStorageConfig, Server};

use super::Args;
use crate::client::Cluster;
use crate::commands::cluster::voters::Quorum;
use crate::failure::{Failure, Outcome, failed};
use crate::shared::messages::{list, warn};
use crate::shared::requests::retry;

const PAUSE: Duration = Duration::from_millis(250);

/// Checks that the node is a stopped member of this cluster, that it can find the others, and that they can
/// restore what it lost.
pub(super) async fn before_format(
    args: &Args,
    config: &BrokerConfig,
    lost: &[PathBuf],
    quorum: &Quorum,
    cluster: &mut Cluster,
) -> Outcome {
    let node = config.node_id();
    check_stopped(node, quorum, cluster).await?;
    let topics = retry(cluster, async |c| c.all_topics().await).await?;
    let mut is_member = quorum.voter(node).is_some();
    is_member |= retry(cluster, async |c| c.list_fenced_brokers().await).await?.contains(&node);
    let (mut unreplicated, mut leaderless) = (Vec::new(), Vec::new());
    for topic in &topics {
        for part in topic.partitions.iter().filter(|part| part.replica_nodes.contains(&node)) {
            is_member = true;
            let name =
                format!("{}-{}", topic.name.as_deref().unwrap_or_default(), part.partition_index);
            let survives = config.log_dirs().iter().any(|dir| Path::new(dir).join(&name).is_dir());
            if !survives && part.replica_nodes.len() == 1 {
                unreplicated.push(name);
            } else if !survives && part.leader_id < 0 {
                leaderless.push(name);
            }
        }
    }
    if !is_member {
        return Err(Failure::NotFound(format!(
            "node {node} does not exist in this cluster; check --config and --brokers, or format a \
             new node with `ottla storage format --no-initial-controllers`"
        )));
    }
    if config.is_controller() && lost.iter().any(|dir| dir == Path::new(config.metadata_log_dir()))
    {
        check_controller(config, quorum).map_err(Failure::Failed)?;
    }
    if !unreplicated.is_empty() {
        let what = format!("the only replica of {} was on the lost disk", list(&unreplicated));
        if !args.allow_data_loss {
            return Err(Failure::Failed(format!(
                "{what}; mount or restore that disk, or add --allow-data-loss to recreate those \
                 partitions empty"
            )));
        }
        warn(&format!("{what}, so those partitions start empty"));
    }
    if !leaderless.is_empty() {
        let what = format!(
            "no in-sync replica of {} is running, so the lost disk may hold the only copy of their \
             latest records",
            list(&leaderless)
        );
        if !args.allow_data_loss {
            return Err(Failure::Failed(format!(
                "{what}; start their other brokers, mount or restore that disk, or add --allow-data-loss"
            )));
        }
        warn(&what);
    }
    check_remote_storage(args, config, lost)
}

/// Rejects the loss of a disk that held the remote segments of tiered topics, which no replica can restore.
fn check_remote_storage(args: &Args, config: &BrokerConfig, lost: &[PathBuf]) -> Outcome {
    let remote = RemoteStorageConfig::from_broker(config).map_err(failed)?;
    let Some(Backend::Directory(root)) = remote.map(|remote| remote.backend) else { return Ok(()) };
    if !lost.iter().any(|dir| root.starts_with(dir)) {
        return Ok(());
    }
    let what = format!("the remote segments in {} were on the lost disk", root.display());
    if !args.allow_data_loss {
        return Err(Failure::Failed(format!(
            "{what}; mount or restore that disk, or add --allow-data-loss"
        )));
    }
    warn(&format!("{what}, so the older records of tiered topics are unreadable"));
    Ok(())
}

/// Rejects a node that runs, but waits for the controller to fence a broker that has just died.
async fn check_stopped(node: i32, quorum: &Quorum, cluster: &mut Cluster) -> Outcome {
    let started = Instant::now();
    while !quorum.is_running(node) && started.elapsed() < cluster.target.timeout {
        retry(cluster, async |c| c.metadata(Some(&[])).await).await?;
        if !cluster.nodes.contains_key(&node) {
            return Ok(());
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err(Failure::Failed(format!("node {node} is still running; stop it before replacing its disk")))
}

/// Checks a controller that has lost its metadata log.
fn check_controller(config: &BrokerConfig, quorum: &Quorum) -> Result<(), String> {
    let node = config.node_id();
    quorum.check_majority_without(node, quorum.voters.len()).map_err(|why| {
        format!(
            "{why}; start the other voters, or see \"Quorum loss\" in the disaster recovery guide"
        )
    })?;
    let lists_voters = !config.quorum_voters().is_empty();
    if quorum.is_static() {
        if lists_voters {
            return Ok(());
        }
        return Err("the quorum is static, but this node's configuration lacks \
                    controller.quorum.voters; copy it from another controller"
            .to_owned());
    }
    if lists_voters {
        return Err("the quorum is dynamic; in this node's configuration, replace \
                    controller.quorum.voters with controller.quorum.bootstrap.servers"
            .to_owned());
    }
    let lists_only_itself = config.bootstrap_servers().iter().all(|server| is_own(config, server));
    if lists_only_itself {
        return Err(
            "controller.quorum.bootstrap.servers names no other controller, so this node could \
             not find the quorum; list all controllers there"
                .to_owned(),
        );
    }
    Ok(())
}

/// Whether an address is one of this node's controller listeners.
fn is_own(config: &BrokerConfig, server: &Server) -> bool {
    let is_loopback = ["localhost", "127.0.0.1", "::1"].contains(&server.host.as_str());
    let mut own =
        config.advertised_controller_listeners().iter().chain(config.controller_listeners());
    own.any(|own| own.server.port == server.port && (is_loopback || own.server.host == server.host))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::Uuid;

    use super::*;
    use crate::commands::cluster::voters::Member;

    #[test]
    fn a_controller_is_formatted_only_if_it_can_find_the_quorum() {
        let dynamic = ottla_server::random_uuid();
        for (directory, voters, servers, want) in [
            (Uuid::ZERO, "1@localhost:9093", "", "Ok("),
            (Uuid::ZERO, "", "localhost:9093", "the quorum is static"),
            (dynamic, "1@localhost:9093", "", "the quorum is dynamic"),
            (dynamic, "", "localhost:9093", "names no other controller"),
            (dynamic, "", "localhost:9093,localhost:9094", "Ok("),
        ] {
            let settings = [
                ("controller.quorum.voters", voters),
                ("controller.quorum.bootstrap.servers", servers),
            ];
            let (config, _) = BrokerConfig::load(None, &settings).unwrap();
            let member = |id| Member { id, directory, is_running: true, is_caught_up: true };
            let quorum = Quorum { voters: (1..=3).map(member).collect(), observers: Vec::new() };
            let result = format!("{:?}", check_controller(&config, &quorum));
            assert!(result.contains(want), "{settings:?}: {result}");
        }
    }
}
