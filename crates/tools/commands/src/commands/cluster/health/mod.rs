//! `ottla cluster health`: checks the cluster once, or polls until it is healthy or a node is safe to stop.

mod findings;
mod report;
mod versions;

use std::time::{Duration, Instant};

use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::runtime::{block_on, until_signal};
use crate::shared::common::Common;
use crate::shared::health::{Until, take_snapshot, wait};
use crate::time::{parse_timeout, show_duration};

pub(super) const EXAMPLES: &str = "\
Examples:
  ottla cluster health
  ottla cluster health --wait=5m    # wait until the cluster is healthy
  ottla cluster health --node 1 --wait && systemctl restart ottla

Exit codes: 0 healthy, also with warnings (with --node: safe to stop), 1 unhealthy or unknown (with
--node: not safe to stop), 3 no broker reachable, 4 node not found.";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Check only whether this node is safe to stop
    ///
    /// A node is safe to stop if no partition would lose its leader or fall below
    /// min.insync.replicas, the controller quorum would keep its majority, and, if the node is
    /// still serving, its TLS files would let it rejoin after a restart.
    #[arg(short, long, value_name = "ID")]
    node: Option<i32>,
    /// Wait until the check passes; the default duration is 10 minutes
    #[arg(
        short,
        long,
        value_name = "DURATION",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "10m",
        value_parser = parse_timeout
    )]
    wait: Option<Duration>,
}

pub(super) fn run(args: &Args, common: &Common) -> Outcome {
    let mut target = common.target()?;
    let mut out = Out::new(common.output);
    out.outlive_reader();
    block_on(async {
        let done = match args.wait {
            None => report::show(args.node, &take_snapshot(&mut target).await?, &mut out),
            Some(timeout) => {
                let started = Instant::now();
                let until = args.node.map_or(Until::Healthy, Until::SafeToStop);
                let found = until_signal(wait(until, target, timeout)).await?;
                let done = report::show(args.node, &found, &mut out);
                done.map_err(|failure| add_wait_time(started, failure))
            }
        };
        out.flush()?;
        done
    })?
}

/// Adds the time spent waiting to a failure's message.
fn add_wait_time(started: Instant, failure: Failure) -> Failure {
    match failure {
        Failure::Failed(why) => {
            let waited = i64::try_from(started.elapsed().as_millis()).unwrap_or(i64::MAX);
            Failure::Failed(format!("{why}, after {}", show_duration(waited)))
        }
        other => other,
    }
}
