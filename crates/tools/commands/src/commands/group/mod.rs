//! `ottla group`: inspects, resets and deletes groups.

mod delete;
mod describe;
mod lag;
mod list;
mod position;
mod queue;
mod reset;

use crate::client::advice::OTTLA;
use crate::failure::{Failure, Outcome};
use crate::shared::common::{Common, with_cluster};

#[derive(Debug, clap::Args)]
pub(crate) struct GroupArgs {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List groups with their member counts and consumer lag
    List(list::Args),
    /// Show a group's state, members and consumer lag
    Describe(describe::Args),
    /// Show consumer lag per partition, and its causes
    #[command(after_help = lag::EXAMPLES)]
    Lag(lag::Args),
    /// Reset the committed offsets of a group
    #[command(after_help = reset::EXAMPLES, visible_alias = "seek")]
    Reset(reset::Args),
    /// Delete groups, or some of their offsets
    Delete(delete::Args),
}

pub(crate) fn run(args: GroupArgs) -> Outcome {
    with_cluster(&args.common, async |cluster, out| match args.command {
        Command::List(args) => list::run(&args, cluster, out).await,
        Command::Describe(args) => describe::run(&args, cluster, out).await,
        Command::Lag(args) => lag::run(&args, cluster, out).await,
        Command::Reset(args) => reset::run(&args, cluster, out).await,
        Command::Delete(args) => delete::run(&args, cluster, out).await,
    })
}

pub(crate) fn group_not_found(name: &str) -> Failure {
    Failure::NotFound(format!(
        "group {name} does not exist; run `{OTTLA} group list` to list groups"
    ))
}
