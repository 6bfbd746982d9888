//! `ottla cluster`: inspects the cluster, and drains, balances, repairs and removes nodes.

mod health;
mod info;
mod reassign;
mod remove;
mod replace_disk;
mod uncordon;
mod voters;

use ottla_metadata::planner::Goal;

use crate::failure::Outcome;
use crate::shared::common::{Common, with_cluster};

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
    /// Cordon a broker and reassign all its replicas, even if it is down
    #[command(after_help = reassign::EXAMPLES)]
    Drain {
        /// Broker IDs
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<i32>,
        #[command(flatten)]
        how: reassign::Args,
    },
    /// Let a drained broker receive new replicas again
    #[command(after_help = uncordon::EXAMPLES)]
    Uncordon(uncordon::Args),
    /// Balance replicas and preferred leaders across brokers and racks
    #[command(after_help = reassign::EXAMPLES)]
    Balance(reassign::Args),
    /// Unregister a decommissioned node and remove it from the controller quorum
    #[command(after_help = remove::EXAMPLES)]
    Remove(remove::Args),
    /// Format a node's new disk, and restore its quorum membership and its replicas
    #[command(after_help = replace_disk::EXAMPLES)]
    ReplaceDisk(replace_disk::Args),
}

pub(crate) fn run(args: ClusterArgs) -> Outcome {
    match args.command {
        Command::Info => with_cluster(&args.common, info::run),
        Command::Health(health) => health::run(&health, &args.common),
        Command::Drain { nodes, how } => with_cluster(&args.common, async |cluster, out| {
            reassign::run(Goal::Drain(nodes.into_iter().collect()), &how, cluster, out).await
        }),
        Command::Uncordon(uncordon) => with_cluster(&args.common, async |cluster, out| {
            uncordon::run(&uncordon, cluster, out).await
        }),
        Command::Balance(how) => with_cluster(&args.common, async |cluster, out| {
            reassign::run(Goal::Balance, &how, cluster, out).await
        }),
        Command::Remove(remove) => with_cluster(&args.common, async |cluster, out| {
            remove::run(&remove, cluster, out).await
        }),
        Command::ReplaceDisk(replace) => with_cluster(&args.common, async |cluster, out| {
            replace_disk::run(&replace, cluster, out).await
        }),
    }
}
