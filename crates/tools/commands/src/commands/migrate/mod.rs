//! `ottla migrate`: moves a running cluster from Apache Kafka to Ottla, or back, with a rolling restart.

mod check;
mod evidence;
mod members;
mod mirror_topics;
mod node;
mod settings;

use crate::failure::Outcome;
use crate::shared::common::Common;

#[derive(Debug, clap::Args)]
pub(crate) struct MigrateArgs {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Check that the cluster can be migrated, and print the command for each node
    #[command(after_help = check::EXAMPLES)]
    Check(check::Args),
    /// Switch one node between Kafka and Ottla while the cluster stays available
    #[command(after_help = node::EXAMPLES)]
    Node(node::Args),
}

pub(crate) fn run(args: &MigrateArgs) -> Outcome {
    match &args.command {
        Command::Check(check) => check::run(check, &args.common),
        Command::Node(node) => node::run(node, &args.common),
    }
}
