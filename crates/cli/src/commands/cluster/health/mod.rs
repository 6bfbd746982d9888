//! `ottla cluster health`.

mod diagnose;
mod report;
mod snapshot;
mod stop_impact;

use std::time::{Duration, Instant};

use ottla_protocol::ErrorCode;

use self::snapshot::Look;
use crate::client::{Cluster, Target, is_passing};
use crate::commands::{Common, block_on};
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::runtime::until_signal;
use crate::time::{patience, show_duration};

pub(super) const EXAMPLES: &str = "\
Examples:
  ottla cluster health
  ottla cluster health --wait=5m    # wait until the cluster is healthy
  ottla cluster health --node 1 --wait && systemctl restart ottla

Exit codes: 0 healthy (with --node: safe to stop), 1 unhealthy (with --node: not safe to stop),
3 no broker reachable, 4 node not found.";

/// The pause between two looks.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Check only whether this node is safe to stop
    ///
    /// A node is safe to stop if no partition would lose its leader or fall below
    /// min.insync.replicas, and the controller quorum would keep its majority.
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
        value_parser = patience
    )]
    wait: Option<Duration>,
}

pub(super) fn run(args: &Args, common: &Common) -> Outcome {
    let mut target = common.target()?;
    let mut out = Out::new(common.output);
    block_on(async {
        let done = match args.wait {
            None => {
                let found = look(&mut target).await?;
                report::show(args.node, &found, &mut out)
            }
            Some(patience) => {
                let begun = Instant::now();
                let until = args.node.map_or(Until::Well, Until::SafeToStop);
                let found = until_signal(wait(until, target, patience)).await?;
                let done = report::show(args.node, &found, &mut out);
                done.map_err(|failure| after(begun, failure))
            }
        };
        out.flush()?;
        done
    })?
}

/// A finding with how long it was waited for something better.
fn after(begun: Instant, failure: Failure) -> Failure {
    match failure {
        Failure::Failed(why) => {
            let waited = i64::try_from(begun.elapsed().as_millis()).unwrap_or(i64::MAX);
            Failure::Failed(format!("{why}, after {}", show_duration(waited)))
        }
        other => other,
    }
}

/// Looks once, through any broker that answers; `target` learns the others.
async fn look(target: &mut Target) -> Outcome<Look> {
    let mut cluster = Cluster::connect(target.clone()).await?;
    let found = snapshot::look(&mut cluster).await;
    target.brokers = cluster.addresses();
    found
}

/// Looks until all is as it should be, or `patience` is at its end. Returns the last look.
///
/// Each look begins anew: the broker that answered before may be the one that restarts.
async fn wait(until: Until, mut target: Target, patience: Duration) -> Outcome<Look> {
    let (begun, one) = (Instant::now(), target.timeout);
    loop {
        target.timeout = one.min(patience.saturating_sub(begun.elapsed()).max(PAUSE));
        let found = look(&mut target).await;
        let is_over = begun.elapsed() + PAUSE > patience;
        match found {
            Ok(found) if is_over || until.is_there(&found) => return Ok(found),
            Err(failure) if is_over || !may_pass(&failure) => return Err(failure),
            _ => tokio::time::sleep(PAUSE).await,
        }
    }
}

/// What is waited for.
#[derive(Debug, Clone, Copy)]
pub(in crate::commands) enum Until {
    /// All is as it should be.
    Well,
    /// The others can do without this node.
    SafeToStop(i32),
    /// This node runs and has everything.
    Back(i32),
}

impl Until {
    fn is_there(self, look: &Look) -> bool {
        match self {
            Self::Well => report::is_well(None, look),
            Self::SafeToStop(node) => report::is_well(Some(node), look),
            Self::Back(node) => look.has_all(node),
        }
    }

    /// Why nothing more is done once the patience is at its end.
    fn missed(self) -> String {
        match self {
            Self::Well => {
                "the cluster is unhealthy; run `ottla cluster health` for details".to_owned()
            }
            Self::SafeToStop(node) => format!(
                "node {node} is not safe to stop; run `ottla cluster health --node {node}` for \
                 details"
            ),
            Self::Back(node) => {
                format!("node {node} has not caught up yet; run `ottla cluster health` for details")
            }
        }
    }
}

/// Waits for something before the next step is taken.
///
/// # Errors
/// [`Failure::Failed`] if it does not come within `patience`: the next step must not be taken.
pub(in crate::commands) async fn wait_for(
    until: Until,
    target: Target,
    patience: Duration,
) -> Outcome {
    let found = wait(until, target, patience).await?;
    if until.is_there(&found) { Ok(()) } else { Err(Failure::Failed(until.missed())) }
}

/// How many partitions lack a leader or replicas.
pub(in crate::commands) async fn problems(cluster: &mut Cluster) -> Outcome<usize> {
    let look = snapshot::look(cluster).await?;
    Ok(look.partitions.iter().filter(|part| part.leader < 0 || !part.missing.is_empty()).count())
}

/// Whether a cluster whose nodes restart may answer so.
fn may_pass(failure: &Failure) -> bool {
    is_passing(failure) || failure.code() == Some(ErrorCode::RequestTimedOut)
}
