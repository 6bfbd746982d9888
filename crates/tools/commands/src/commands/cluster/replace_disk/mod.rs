//! `ottla cluster replace-disk`: formats a node's new disk, and restores the node's vote and replicas.
//!
//! Each step is chosen from the directories and the quorum as they are, so the command can be repeated after an
//! interruption, and a controller with auto-join may take any of the voter steps itself.

mod checks;
mod directories;

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use ottla_config::BrokerConfig;
use ottla_protocol::messages::add_raft_voter_request::Listener;
use ottla_protocol::{ErrorCode, Uuid};
use serde_json::json;

use super::remove::remove_voter;
use super::voters::{Member, Quorum};
use crate::client::{Cluster, Target};
use crate::failure::{Failure, Outcome, failed};
use crate::io::output::Out;
use crate::shared::health::{self, Until};
use crate::shared::messages::say;
use crate::shared::node_config::ConfigArgs;
use crate::shared::requests::{is_transient, retry};
use crate::time::parse_timeout;

pub(super) const EXAMPLES: &str = "\
Run this on the stopped node, with --brokers naming the other brokers. It formats only empty
directories, waits for the node to start, replaces its voter in the controller quorum, and returns
when its replicas are in sync. If it is interrupted or fails, run it again to resume.

Examples:
  ottla cluster replace-disk -b 10.0.0.1:9092 --config /etc/ottla/server.properties \\
      --start 'systemctl start ottla'";

const PAUSE: Duration = Duration::from_millis(250);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    config: ConfigArgs,
    /// Shell command that starts the node; without it, start the node yourself when asked
    #[arg(long, value_name = "COMMAND")]
    start: Option<String>,
    /// Timeout for each wait: until the node has joined, and until its replicas are in sync
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_timeout)]
    wait: Duration,
    /// Continue even if partitions had their only replica, or their only in-sync one, on the lost disk
    #[arg(long)]
    allow_data_loss: bool,
    /// Run the checks and show the steps, without formatting or starting anything
    #[arg(long)]
    dry_run: bool,
}

/// The next step in making a controller with a new metadata directory a voter.
#[derive(Debug)]
enum Step {
    Wait,
    Remove(Member),
    Add,
    Done,
}

pub(super) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    if !args.config.names_directory() {
        return Err(Failure::Usage("specify the node's configuration file with --config".into()));
    }
    let config = args.config.load()?;
    let node = config.node_id();
    let cluster_id =
        cluster.id.clone().ok_or_else(|| failed("the brokers report no cluster id"))?;
    let lost = directories::lost(&config, &cluster_id)?;
    let quorum = Quorum::observe(cluster, node).await?;
    if lost.is_empty() {
        say(out, &format!("All directories of node {node} are already formatted."));
    } else {
        checks::before_format(args, &config, &lost, &quorum, cluster).await?;
    }
    let formatted: Vec<_> = lost.iter().map(|dir| dir.display().to_string()).collect();
    if args.dry_run {
        let result =
            json!({"node": node, "cluster": cluster_id, "formatted": formatted, "dry_run": true});
        return out.report(&result, || describe_plan(args, &config, &formatted, &quorum));
    }
    if !lost.is_empty() {
        directories::format(&config, &cluster_id, &lost)?;
        for dir in &lost {
            say(out, &format!("Formatted {} for cluster {cluster_id}.", dir.display()));
        }
    }
    if config.is_controller() && quorum.is_static() {
        say(out, "The quorum is static, so its voters stay as they are.");
    }
    let starter = if quorum.is_running(node) {
        None
    } else if let Some(command) = &args.start {
        Some(start(command, out)?)
    } else {
        say(out, &format!("Start node {node} now; waiting for it."));
        None
    };
    join(args, &config, starter, cluster, out).await?;
    if config.is_broker() {
        say(out, &format!("Waiting for the replicas of node {node} to catch up."));
        let target = Target { brokers: cluster.addresses(), ..cluster.target.clone() };
        health::wait_for(Until::CaughtUp(node), target, args.wait).await?;
    }
    let result = json!({"node": node, "cluster": cluster_id, "formatted": formatted});
    out.report(&result, || format!("Node {node} has rejoined the cluster and caught up."))
}

fn describe_plan(args: &Args, config: &BrokerConfig, lost: &[String], quorum: &Quorum) -> String {
    let node = config.node_id();
    let mut lines = Vec::from_iter(lost.iter().map(|dir| format!("Would format {dir}.")));
    if !quorum.is_running(node) {
        lines.push(match &args.start {
            Some(command) => format!("Would run `{command}`."),
            None => format!("Would wait for you to start node {node}."),
        });
    }
    if config.is_controller() && !quorum.is_static() {
        lines.push(format!("Would make node {node} a voter with its current metadata directory."));
    }
    lines.push(format!("Would wait until node {node} has caught up. Nothing was changed."));
    lines.join("\n")
}

/// Runs the start command without waiting for it, because it may be the node's own process.
fn start(command: &str, out: &mut Out) -> Outcome<Child> {
    say(out, &format!("Running `{command}`."));
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]).stdin(Stdio::null()).stdout(std::io::stderr());
    shell.spawn().map_err(|error| failed(format!("failed to run sh: {error}")))
}

/// Waits until the node runs, is unfenced if it is a broker, and votes if it is a controller.
async fn join(
    args: &Args,
    config: &BrokerConfig,
    mut starter: Option<Child>,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome {
    let node = config.node_id();
    let started = Instant::now();
    let directory = config.is_controller().then(|| directories::metadata_directory_id(config));
    let directory = directory.transpose()?;
    let mut obstacle = "it is not running, or has not caught up; check its log".to_owned();
    while started.elapsed() < args.wait {
        let exit = starter.as_mut().and_then(|child| child.try_wait().ok()?);
        if let Some(status) = exit.filter(|status| !status.success()) {
            return Err(failed(format!(
                "the start command failed with {status}; start node {node}, and repeat this command"
            )));
        }
        let quorum = Quorum::observe(cluster, node).await?;
        // A node that is not a controller has no voter to replace.
        let step = directory.map_or(Ok(Step::Done), |id| next_step(&quorum, node, id));
        let changed = match (step.map_err(Failure::Failed)?, directory) {
            (Step::Remove(stale), _) => remove_voter(cluster, stale).await.map(|()| {
                say(
                    out,
                    &format!("Removed the stale voter {node} (directory {}).", stale.directory),
                );
            }),
            (Step::Add, Some(id)) => cluster
                .add_raft_voter(node, id, listeners(config))
                .await
                .map(|()| say(out, &format!("Added voter {node} (directory {id})."))),
            (Step::Done, _) => {
                retry(cluster, async |c| c.metadata(Some(&[])).await).await?;
                if !config.is_broker() || cluster.nodes.contains_key(&node) {
                    return Ok(());
                }
                Ok(())
            }
            (Step::Wait | Step::Add, _) => Ok(()),
        };
        match changed {
            // Auto-join may have been faster; the next observation tells.
            Err(failure)
                if is_transient(&failure) || failure.code() == Some(ErrorCode::DuplicateVoter) =>
            {
                obstacle = failure.to_string();
            }
            changed => changed?,
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err(failed(format!("node {node} has not joined: {obstacle}. Repeat this command to resume")))
}

fn next_step(quorum: &Quorum, node: i32, directory: Uuid) -> Result<Step, String> {
    let is_new = |member: &Member| member.id == node && member.directory == directory;
    let voter = quorum.voter(node);
    if let Some(voter) = voter
        && (is_new(&voter) || quorum.is_static())
    {
        return Ok(if voter.is_caught_up { Step::Done } else { Step::Wait });
    }
    if quorum.is_static() {
        return Err(format!("node {node} is not in the static quorum's controller.quorum.voters"));
    }
    let has_caught_up =
        quorum.observers.iter().any(|observer| is_new(observer) && observer.is_caught_up);
    if !has_caught_up {
        return Ok(Step::Wait);
    }
    let Some(stale) = voter else { return Ok(Step::Add) };
    if stale.is_running {
        return Err(format!(
            "another process votes as node {node}, with directory {}; stop it, or give this node \
             another node.id",
            stale.directory
        ));
    }
    match quorum.check_majority_without(node, quorum.voters.len()) {
        Ok(()) => Ok(Step::Remove(stale)),
        Err(why) => Err(format!("{why}; start the other voters, and repeat this command")),
    }
}

/// The endpoints at which the other voters reach this controller.
fn listeners(config: &BrokerConfig) -> Vec<Listener> {
    let listener = |listener: &ottla_config::Listener| {
        let host = match listener.server.host.as_str() {
            "" | "0.0.0.0" => rustix::system::uname().nodename().to_string_lossy().into_owned(),
            host => host.to_owned(),
        };
        let (name, port) = (listener.name.as_str().into(), listener.server.port);
        Listener { name, host: host.into(), port, ..Default::default() }
    };
    config.advertised_controller_listeners().iter().map(listener).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_voter_is_removed_only_once_its_successor_has_caught_up() {
        let (old, new) = (ottla_server::random_uuid(), ottla_server::random_uuid());
        let up = |id, directory| Member { id, directory, is_running: true, is_caught_up: true };
        let lagging = |id, directory| Member { is_caught_up: false, ..up(id, directory) };
        let down = |id, directory| Member { is_running: false, ..lagging(id, directory) };
        for (voters, observers, want) in [
            (vec![down(1, old), up(2, old), up(3, old)], vec![], "Ok(Wait"),
            (vec![down(1, old), up(2, old), up(3, old)], vec![lagging(1, new)], "Ok(Wait"),
            (vec![down(1, old), up(2, old), up(3, old)], vec![up(1, new)], "Ok(Remove"),
            (vec![down(1, old), up(2, old), down(3, old)], vec![up(1, new)], "not a majority"),
            (vec![up(1, old), up(2, old), up(3, old)], vec![up(1, new)], "another process"),
            (vec![up(2, old)], vec![lagging(1, new)], "Ok(Wait"),
            (vec![up(2, old)], vec![up(1, new)], "Ok(Add"),
            (vec![lagging(1, new), up(2, old)], vec![], "Ok(Wait"),
            (vec![up(1, new), up(2, old)], vec![], "Ok(Done"),
            (vec![up(1, Uuid::ZERO)], vec![], "Ok(Done"),
            (vec![up(2, Uuid::ZERO)], vec![], "not in the static quorum"),
        ] {
            let quorum = Quorum { voters, observers };
            let step = format!("{:?}", next_step(&quorum, 1, new));
            assert!(step.contains(want), "{quorum:?}: {step}");
        }
    }
}
