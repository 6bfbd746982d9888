//! The command-line definition of `ottla storage`.

use clap::Subcommand;

use super::{backup, recover, restore};
use crate::io::output::Format;
use crate::shared::node_config::{ConfigArgs, setting};

const FORMAT_EXAMPLES: &str = "Examples:
  ottla storage format --standalone --config server.properties
  ottla storage format --cluster-id \"$(ottla storage random-uuid)\" --config server.properties
  ottla storage format --standalone --config server.properties --release-version 4.3

To bootstrap a quorum of three controllers, format each one with the same IDs:
  ottla storage format --config server.properties --cluster-id \"$CLUSTER\" --initial-controllers \\
    \"1@a:9093:$DIRECTORY_1,2@b:9093:$DIRECTORY_2,3@c:9093:$DIRECTORY_3\"";

const STANDALONE_EXAMPLES: &str = "\
Metadata that only the lost controllers had is lost. Never restart them with their old disks: that
would create a second cluster. If several controllers survive, choose the one with the most recent
metadata log. Prefer `ottla storage recover` if you can stop all nodes. See \"Quorum loss\" in
docs/DISASTER-RECOVERY.md for the full procedure.

Examples:
  ottla storage standalone --config server.properties
  ottla storage standalone --config server.properties --execute";

#[derive(Debug, clap::Args)]
pub(crate) struct StorageArgs {
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value_t, value_name = "FORMAT")]
    pub(super) output: Format,
    #[command(subcommand)]
    pub(super) command: StorageCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum StorageCommand {
    /// Format the log directories of a node before its first start
    #[command(after_help = FORMAT_EXAMPLES)]
    Format(FormatArgs),
    /// Show the cluster, node and directory IDs of the log directories
    Info(ConfigArgs),
    /// Recover a stopped cluster after quorum loss, diverged metadata or a restore from snapshots
    #[command(after_help = recover::EXAMPLES)]
    Recover(recover::RecoverArgs),
    /// Make a stopped controller the only voter after permanent quorum loss
    #[command(after_help = STANDALONE_EXAMPLES)]
    Standalone(StandaloneArgs),
    /// Back up the log directories of a running or stopped node
    #[command(after_help = backup::EXAMPLES)]
    Backup(backup::BackupArgs),
    /// Restore log directories from a backup
    #[command(after_help = restore::EXAMPLES)]
    Restore(restore::RestoreArgs),
    /// Print a random ID for use with --cluster-id
    RandomUuid,
}

#[derive(Debug, clap::Args)]
pub(super) struct StandaloneArgs {
    #[command(flatten)]
    pub(super) config: ConfigArgs,
    /// Apply the change; without this flag, only show the current state
    #[arg(long)]
    pub(super) execute: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct FormatArgs {
    #[command(flatten)]
    pub(super) config: ConfigArgs,
    /// Cluster ID, identical on all nodes; random by default
    #[arg(short = 't', long, value_name = "ID")]
    pub(super) cluster_id: Option<String>,
    /// Bootstrap a new cluster with this controller as the only voter
    #[arg(short, long, conflicts_with_all = ["initial_controllers", "no_initial_controllers"])]
    pub(super) standalone: bool,
    /// Initial controllers of the cluster, including this node; use the same list on each
    #[arg(
        short = 'I',
        long,
        value_name = "ID@HOST:PORT:DIRECTORY_ID,...",
        conflicts_with = "no_initial_controllers"
    )]
    pub(super) initial_controllers: Option<String>,
    /// Join an existing cluster through controller.quorum.bootstrap.servers
    #[arg(short = 'N', long)]
    pub(super) no_initial_controllers: bool,
    /// Create an initial SCRAM user; may be repeated
    #[arg(short = 'S', long, value_name = "SCRAM-SHA-256=[name=USER,password=TEXT]")]
    pub(super) add_scram: Vec<String>,
    /// Skip directories that are already formatted
    #[arg(short = 'g', long)]
    pub(super) ignore_formatted: bool,
    /// Initial metadata version, such as 4.3; the latest by default
    #[arg(short, long, value_name = "VERSION")]
    pub(super) release_version: Option<String>,
    /// Initial level of a feature; may be repeated
    #[arg(short, long = "feature", value_name = "NAME=LEVEL", value_parser = setting)]
    pub(super) features: Vec<(String, String)>,
    /// Check the options and the log directories, without formatting anything
    #[arg(long)]
    pub(super) dry_run: bool,
}
