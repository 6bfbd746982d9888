//! `ottla cluster health`: checks the cluster once, or polls until it is healthy or a node is safe to stop.

mod diagnose;
mod findings;
mod maintenance;
mod report;
mod snapshot;
mod versions;

use std::time::{Duration, Instant};

use ottla_protocol::ErrorCode;

use self::snapshot::Snapshot;
use crate::client::{Cluster, Target, is_retriable};
use crate::commands::Common;
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::runtime::{block_on, until_signal};
use crate::time::{parse_timeout, show_duration};

pub(super) const EXAMPLES: &str = "\
Examples:
  ottla cluster health
  ottla cluster health --wait=5m    # wait until the cluster is healthy
  ottla cluster health --node 1 --wait && systemctl restart ottla

Exit codes: 0 healthy, also with warnings (with --node: safe to stop), 1 unhealthy or unknown (with
--node: not safe to stop), 3 no broker reachable, 4 node not found.";

/// The polling interval.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Check only whether this node is safe to stop
    ///
    /// A node is safe to stop if no partition would lose its leader or fall below
    /// min.insync.replicas, the controller quorum would keep its majority, and a node that
    /// still serves could rejoin with its TLS keys.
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

/// Takes a snapshot through any responding broker, and updates `target` with the cluster's brokers.
pub(in crate::commands) async fn take_snapshot(target: &mut Target) -> Outcome<Snapshot> {
    let mut cluster = snapshot::connect(target).await?;
    let found = snapshot::take(&mut cluster).await;
    target.brokers = cluster.addresses();
    found
}

/// Polls until the condition holds or `timeout` expires, and returns the last snapshot. Each poll reconnects,
/// because the broker that served the previous poll may be restarting.
async fn wait(until: Until, mut target: Target, timeout: Duration) -> Outcome<Snapshot> {
    let (started, one) = (Instant::now(), target.timeout);
    loop {
        target.timeout = one.min(timeout.saturating_sub(started.elapsed()).max(PAUSE));
        let found = take_snapshot(&mut target).await;
        let is_over = started.elapsed() + PAUSE > timeout;
        match found {
            Ok(found) if is_over || until.is_met(&found) => return Ok(found),
            Err(failure) if is_over || !is_transient(&failure) => return Err(failure),
            _ => tokio::time::sleep(PAUSE).await,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(in crate::commands) enum Until {
    Healthy,
    /// This node can stop without harming availability.
    SafeToStop(i32),
    /// This node is running and all its replicas are in sync.
    CaughtUp(i32),
}

impl Until {
    fn is_met(self, snapshot: &Snapshot) -> bool {
        match self {
            Self::Healthy => report::is_healthy(None, snapshot),
            Self::SafeToStop(node) => report::is_healthy(Some(node), snapshot),
            Self::CaughtUp(node) => snapshot.state.is_caught_up(node),
        }
    }

    /// The error message for a wait that timed out.
    fn timeout_message(self) -> String {
        match self {
            Self::Healthy => {
                "the cluster is unhealthy; run `ottla cluster health` for details".to_owned()
            }
            Self::SafeToStop(node) => format!(
                "node {node} is not safe to stop; run `ottla cluster health --node {node}` for \
                 details"
            ),
            Self::CaughtUp(node) => {
                format!("node {node} has not caught up yet; run `ottla cluster health` for details")
            }
        }
    }
}

/// Waits until the condition holds. Returns [`Failure::Failed`] on timeout; the caller must then stop.
pub(in crate::commands) async fn wait_for(
    until: Until,
    target: Target,
    timeout: Duration,
) -> Outcome {
    let found = wait(until, target, timeout).await?;
    if until.is_met(&found) { Ok(()) } else { Err(Failure::Failed(until.timeout_message())) }
}

/// Counts the partitions that have no leader, or have a replica that is out of sync or down.
pub(in crate::commands) async fn problems(cluster: &mut Cluster) -> Outcome<usize> {
    let snapshot = snapshot::take(cluster).await?;
    let parts = snapshot.state.partitions.iter();
    Ok(parts.filter(|part| part.leader < 0 || !part.missing.is_empty()).count())
}

/// Whether the failure is expected while nodes restart.
fn is_transient(failure: &Failure) -> bool {
    is_retriable(failure) || failure.code() == Some(ErrorCode::RequestTimedOut)
}
