//! `ottla migrate node`: switches one node from Kafka to Ottla, or back, once it is safe to stop.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::evidence::{Observer, Stop};
use super::{members, mirror_topics};
use crate::client::Cluster;
use crate::client::advice::OTTLA;
use crate::failure::{Failure, Outcome, print_error};
use crate::io::output::Out;
use crate::runtime::{block_on, until_signal};
use crate::shared::common::Common;
use crate::shared::health;
use crate::shared::health::Until;
use crate::time::{parse_timeout, show_duration};

pub(super) const EXAMPLES: &str = "The command waits until the node is safe to stop, runs --stop with sh, waits until the node is down,
and runs --start. It succeeds only when the node fetches the metadata log again and, if it is a
broker, is unfenced and in sync. To roll back, exchange the services in --stop and --start: Kafka
and Ottla use the same files.

Examples:
  ottla migrate node 1 --stop 'systemctl stop kafka' --start 'systemctl start ottla'
  ottla migrate node 1 --stop 'systemctl stop ottla' --start 'systemctl start kafka'
  ottla migrate node 1 --stop 'docker stop kafka' --start 'docker compose up -d ottla'";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Node ID
    node: i32,
    /// Shell command that stops the node and returns once it has exited
    #[arg(long, value_name = "COMMAND")]
    stop: String,
    /// Shell command that starts the node with the other broker software
    #[arg(long, value_name = "COMMAND")]
    start: String,
    /// Timeout for each wait: until the node is safe to stop, has stopped, and has caught up
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_timeout)]
    wait: Duration,
    /// Wait until the node is safe to stop, and show the steps without running them
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn run(args: &Args, common: &Common) -> Outcome {
    let target = common.target()?;
    let mut out = Out::new(common.output);
    let node = args.node;
    block_on(async {
        let (observer, is_broker) = until_signal(async {
            health::wait_for(Until::SafeToStop(node), target.clone(), args.wait).await?;
            find(&mut Cluster::connect(target).await?, node).await
        })
        .await?;
        if args.dry_run {
            let Args { stop, start, .. } = args;
            return out.text(&format!(
                "Node {node} is safe to stop. Would run `{stop}`, and then `{start}`. Nothing was changed."
            ));
        }
        progress(&mut out, &format!("Node {node} is safe to stop. Stopping it."));
        let stopped = Instant::now();
        match until_signal(restart(args, &observer, is_broker, &mut out)).await {
            Err(interrupt @ Failure::Signal(_)) => {
                print_error(format_args!(
                    "ottla: interrupted; node {node} may be down. {}",
                    rollback(node)
                ));
                return Err(interrupt);
            }
            restarted => restarted?,
        }
        let took = i64::try_from(stopped.elapsed().as_millis()).unwrap_or(i64::MAX);
        out.text(&format!("Node {node} caught up after {}.", show_duration(took)))
    })?
}

/// Checks that the node can be switched. Returns an observer for it, and whether the node is a broker.
async fn find(cluster: &mut Cluster, node: i32) -> Outcome<(Observer, bool)> {
    let members = members::list(cluster).await?;
    let Some(member) = members.get(&node) else {
        let known = members.keys().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        return Err(Failure::NotFound(format!("node {node} does not exist; known nodes: {known}")));
    };
    // With mirror topics, the running nodes run Ottla. A node that is down may be on its way back to Ottla.
    if member.is_running
        && let Some(problem) = mirror_topics::problem(cluster).await?
    {
        let remedy = mirror_topics::REMEDY;
        return Err(Failure::Failed(format!("node {node} was not stopped: {problem}; {remedy}")));
    }
    Ok((Observer::new(cluster, node), member.is_broker))
}

/// Stops and starts the node, and verifies both.
async fn restart(args: &Args, observer: &Observer, is_broker: bool, out: &mut Out) -> Outcome {
    let Args { node, stop, start, wait, .. } = args;
    let with_rollback = |what: String| Failure::Failed(format!("{what}. {}", rollback(*node)));
    command(stop).map_err(|failure| {
        Failure::Failed(format!("{failure}. Check whether node {node} still runs"))
    })?;
    // The observer only waits. Even if it cannot confirm the stop, start the node, so that it does not stay down.
    let why_unverified = match observer.stop(*wait).await {
        Stop::Confirmed => None,
        Stop::Unknown(why) => Some(why),
        Stop::StillRunning => {
            return Err(Failure::Failed(format!(
                "node {node} still runs after `{stop}`, so the start command was not run. Check that \
                 the command ran on the machine of node {node} and did not stop another node"
            )));
        }
    };
    progress(out, "Starting it.");
    command(start).map_err(|failure| with_rollback(format!("node {node} is down: {failure}")))?;
    wait_until_back(args, observer, is_broker).await.map_err(|failure| {
        with_rollback(format!("node {node} is not back after `{start}`: {failure}. See its log"))
    })?;
    why_unverified.map_or(Ok(()), |why| {
        Err(Failure::Failed(format!(
            "node {node} runs, but its stop could not be verified ({why}); check which software it runs \
             before you continue"
        )))
    })
}

async fn wait_until_back(args: &Args, observer: &Observer, is_broker: bool) -> Outcome {
    let started = Instant::now();
    // A year is as good as no limit, and cannot overflow the clock.
    let deadline = started + args.wait.min(Duration::from_hours(365 * 24));
    observer.fetch(deadline).await?;
    let target = if is_broker { observer.broker(deadline).await? } else { observer.target() };
    let left = args.wait.saturating_sub(started.elapsed());
    health::wait_for(Until::CaughtUp(args.node), target, left).await?;
    // Look again, because a node that rejects the metadata exits right after it has caught up.
    observer.fetch(deadline).await
}

fn rollback(node: i32) -> String {
    format!(
        "Do not migrate another node. To roll back, stop the new software and start the previous one, \
         for example with `{OTTLA} migrate node {node}` and the services in --stop and --start \
         swapped"
    )
}

/// Prints a step before its command runs. A closed output must not leave the node stopped.
fn progress(out: &mut Out, text: &str) {
    let _ = out.text(text).and_then(|()| out.flush());
}

/// Runs a user-supplied command with `/bin/sh`.
fn command(text: &str) -> Outcome {
    let status = Command::new("/bin/sh").args(["-c", text]).stdin(Stdio::null()).status();
    let status = status.map_err(|error| Failure::Failed(format!("failed to run sh: {error}")))?;
    if status.success() {
        return Ok(());
    }
    Err(Failure::Failed(format!("`{text}` failed with {status}; no further steps were run")))
}
