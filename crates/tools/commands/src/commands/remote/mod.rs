//! `ottla remote`: lists, restores and verifies the topics in an object store, and finds stray objects.
//!
//! `ottla_tiered::restore` makes the decisions about segments; these modules reach the store and the cluster.

mod broker_store;
mod compare;
mod list;
mod metadata;
mod restore;
mod served;
mod strays;
mod target;
mod verify;

use std::time::{Duration, Instant};

use crate::client::advice::OTTLA;
use crate::client::{Cluster, is_retriable};
use crate::failure::{Outcome, failed};
use crate::io::output::Out;
use crate::runtime::block_on;
use crate::shared::common::{Common, with_cluster};
use crate::shared::store::bucket;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, clap::Args)]
pub(crate) struct RemoteArgs {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the topics in remote storage; needs no cluster
    #[command(after_help = list::EXAMPLES)]
    List(bucket::StoreArgs),
    /// Attach topics in remote storage to a cluster, or rebuild its remote log metadata
    #[command(after_help = restore::EXAMPLES)]
    Restore(restore::Args),
    /// List the remote segments that a cluster does not use, and delete them
    #[command(after_help = strays::EXAMPLES)]
    Strays(strays::Args),
    /// Check that remote storage has every segment that a cluster expects
    #[command(after_help = verify::EXAMPLES)]
    Verify(verify::Args),
}

pub(crate) fn run(args: &RemoteArgs) -> Outcome {
    match &args.command {
        Command::List(store) => {
            let mut out = Out::new(args.common.output);
            block_on(list::run(store, &mut out))?.and(out.flush())
        }
        Command::Restore(own) => {
            let selection = args.common.servers.select()?;
            with_cluster(&args.common, async |cluster, out| {
                restore::run(own, &selection, cluster, out).await
            })
        }
        Command::Verify(own) => {
            with_cluster(&args.common, async |cluster, out| verify::run(own, cluster, out).await)
        }
        Command::Strays(own) => {
            with_cluster(&args.common, async |cluster, out| strays::run(own, cluster, out).await)
        }
    }
}

/// Polls until `remaining` describes nothing. The timeout is extended by `patience`, and restarts whenever the
/// description changes.
async fn wait_for(
    cluster: &mut Cluster,
    patience: Duration,
    mut remaining: impl AsyncFnMut(&mut Cluster) -> Outcome<Option<String>>,
) -> Outcome {
    let mut deadline = cluster.deadline() + patience;
    let mut last = String::new();
    loop {
        match remaining(cluster).await {
            Ok(None) => return Ok(()),
            Ok(Some(what)) if what != last => {
                deadline = cluster.deadline() + patience;
                last = what;
            }
            Ok(Some(_)) if Instant::now() < deadline => {}
            Ok(Some(what)) => {
                return Err(failed(format_args!(
                    "timed out: {what}; run `{OTTLA} cluster health`, or raise --timeout-ms"
                )));
            }
            Err(failure)
                if (failure.is_not_found() || is_retriable(&failure))
                    && Instant::now() < deadline => {}
            Err(failure) => return Err(failure),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
