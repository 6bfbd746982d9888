//! `ottla cluster`: inspects the cluster, and drains, balances and removes nodes.

pub(super) mod health;
mod info;
mod reassign;
mod remove;

use super::{Common, with_cluster};
use crate::failure::Outcome;

#[derive(Debug, clap::Args)]
pub(crate) struct ClusterArgs {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Show the brokers, controller quorum and feature levels
    Info,
    /// Report offline and under-replicated partitions, and which nodes are safe to stop
    #[command(after_help = health::EXAMPLES)]
    Health(health::Args),
    /// Reassign all replicas away from a broker to decommission it
    #[command(after_help = reassign::EXAMPLES)]
    Drain {
        /// Broker ID
        node: i32,
        #[command(flatten)]
        how: reassign::Args,
    },
    /// Reassign replicas to balance them across brokers
    #[command(after_help = reassign::EXAMPLES)]
    Balance(reassign::Args),
    /// Unregister a decommissioned node and remove it from the controller quorum
    #[command(after_help = remove::EXAMPLES)]
    Remove {
        /// Node ID
        node: i32,
    },
}

pub(crate) fn run(args: ClusterArgs) -> Outcome {
    match args.command {
        Command::Info => with_cluster(&args.common, info::run),
        Command::Health(health) => health::run(&health, &args.common),
        Command::Drain { node, how } => with_cluster(&args.common, async |cluster, out| {
            reassign::run(reassign::Goal::Drained(node), &how, cluster, out).await
        }),
        Command::Balance(how) => with_cluster(&args.common, async |cluster, out| {
            reassign::run(reassign::Goal::Balanced, &how, cluster, out).await
        }),
        Command::Remove { node } => {
            with_cluster(&args.common, async |cluster, out| remove::run(node, cluster, out).await)
        }
    }
}
