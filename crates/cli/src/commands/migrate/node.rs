//! `ottla migrate node`: switches one node from Kafka to Ottla, or back, once it is safe to stop.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::commands::Common;
use crate::commands::cluster::health::{self, Until};
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::runtime::{block_on, until_signal};
use crate::time::{parse_timeout, show_duration};

pub(super) const EXAMPLES: &str = "Waits until the node is safe to stop, runs --stop and then --start with sh, and waits until the
node has caught up. If --start fails, the node stays stopped; restart it with its previous start
command. Kafka and Ottla use the same files.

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
    /// Timeout for each wait: until the node is safe to stop, and until it has caught up
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_timeout)]
    wait: Duration,
}

pub(super) fn run(args: &Args, common: &Common) -> Outcome {
    let target = common.target()?;
    let mut out = Out::new(common.output);
    block_on(async {
        let node = args.node;
        until_signal(health::wait_for(Until::SafeToStop(node), target.clone(), args.wait)).await?;
        out.text(&format!("Node {node} is safe to stop. Stopping it."))?;
        let stopped = Instant::now();
        command(&args.stop)?;
        out.text("Starting it.")?;
        command(&args.start)?;
        until_signal(health::wait_for(Until::CaughtUp(node), target, args.wait)).await?;
        let took = i64::try_from(stopped.elapsed().as_millis()).unwrap_or(i64::MAX);
        out.text(&format!("Node {node} caught up after {}.", show_duration(took)))
    })?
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
