//! `ottla topic`: manages topics, and produces and consumes records.

mod alter;
mod backup;
mod consume;
mod create;
mod delete;
mod describe;
mod differences;
mod list;
mod moves;
mod produce;
mod properties;
mod redrive;
mod replicas;
mod restore;
mod tiering;
mod trim_prefix;

use ottla_config::REMOTE_LOG_METADATA_TOPIC;
use ottla_protocol::messages::metadata_response::MetadataResponseTopic;

use crate::client::Cluster;
use crate::client::TopicPartition;
use crate::client::admin::configs::ConfigResource;
use crate::client::admin::extents::{Extent, Extents};
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::runtime::{block_on, with_connection};
use crate::shared::common::Common;
use crate::shared::settings::{self, Listing};
use crate::shared::units::plain_value;

#[derive(Debug, clap::Args)]
pub(crate) struct TopicArgs {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List topics
    List(list::Args),
    /// Create topics
    #[command(after_help = create::EXAMPLES)]
    Create(create::Args),
    /// Show topics with their partitions and settings
    Describe(describe::Args),
    /// Add partitions or change topic settings
    #[command(after_help = alter::EXAMPLES, visible_alias = "update")]
    Alter(alter::Args),
    /// Show topic settings
    #[command(subcommand)]
    Configuration(Configuration),
    /// Raise or lower the replication factor
    #[command(after_help = replicas::EXAMPLES)]
    Replicas(replicas::Args),
    /// Delete topics and their records
    #[command(after_help = delete::EXAMPLES)]
    Delete(delete::Args),
    /// Delete the records before an offset
    #[command(after_help = trim_prefix::EXAMPLES)]
    TrimPrefix(trim_prefix::Args),
    /// Produce records from arguments or standard input
    #[command(after_help = produce::EXAMPLES)]
    Produce(produce::Args),
    /// Consume records up to the current end offsets
    #[command(after_help = consume::EXAMPLES)]
    Consume(consume::Args),
    /// Print the latest records and wait for new ones
    Tail(consume::TailArgs),
    /// Write dead letters back to their origin, or to another topic
    #[command(after_help = redrive::EXAMPLES)]
    Redrive(redrive::Args),
    /// Back up topics, their settings and committed group offsets to a directory
    #[command(after_help = backup::EXAMPLES)]
    Backup(backup::Args),
    /// Restore topics from a backup
    #[command(after_help = restore::EXAMPLES)]
    Restore(restore::Args),
}

#[derive(Debug, clap::Subcommand)]
enum Configuration {
    /// Same as `ottla config list topic TOPIC --all`
    List {
        /// Topic name
        topic: String,
    },
}

impl TopicArgs {
    /// Describes the losses that keep provisioning from running this command.
    pub(crate) fn unattended_losses(&self) -> Outcome<Vec<String>> {
        let target = self.common.target()?;
        block_on(async {
            let mut cluster = Cluster::connect(target).await?;
            match &self.command {
                Command::Create(create) => split_configs(&create.configs).map(|_| Vec::new()),
                Command::Alter(alter) => alter.unattended_losses(&mut cluster).await,
                Command::Delete(delete) => delete.unattended_losses(&mut cluster).await,
                Command::TrimPrefix(_) => {
                    Ok(vec!["it can delete other records in each run; run it by hand".to_owned()])
                }
                _ => Ok(Vec::new()),
            }
        })?
    }
}

pub(crate) fn run(args: TopicArgs) -> Outcome {
    if let Command::Restore(restore) = &args.command
        && restore.verify_only
    {
        return restore::verify(restore, &mut Out::new(args.common.output));
    }
    let selection = args.common.servers.select()?;
    // The file may be a pipe, so it is read only once.
    let properties = selection.settings()?;
    let overrides = match &args.command {
        Command::Produce(args) => args.properties.clone(),
        Command::Consume(args) => args.output.properties.clone(),
        Command::Tail(args) => args.output.properties.clone(),
        _ => Vec::new(),
    };
    let connection = properties::overridden(&properties, overrides)?;
    let target = selection.target_with(&connection, args.common.timeout())?;
    with_connection(target, Out::new(args.common.output), async |cluster, out| match args.command {
        Command::List(args) => list::run(&args, cluster, out).await,
        Command::Create(args) => create::run(&args, cluster, out).await,
        Command::Describe(args) => describe::run(&args, cluster, out).await,
        Command::Alter(args) => alter::run(&args, cluster, out).await,
        Command::Configuration(Configuration::List { topic }) => {
            let listing = Listing { includes_defaults: true, includes_doc: false };
            settings::list(&ConfigResource::topic(&topic), listing, cluster, out).await
        }
        Command::Replicas(args) => replicas::run(&args, cluster, out).await,
        Command::Delete(args) => delete::run(&args, cluster, out).await,
        Command::TrimPrefix(args) => trim_prefix::run(&args, cluster, out).await,
        Command::Produce(args) => produce::run(&args, &properties, cluster, out).await,
        Command::Consume(args) => consume::run(args, &properties, cluster, out).await,
        Command::Tail(args) => consume::tail(args, &properties, cluster, out).await,
        Command::Redrive(args) => redrive::run(&args, &properties, cluster, out).await,
        Command::Backup(args) => backup::run(&args, cluster, out).await,
        Command::Restore(args) => restore::run(&args, &selection, cluster, out).await,
    })
}

/// Splits `--config a=1,b=2`, as Confluent's CLI does, and converts units. A comma that no `KEY=` follows belongs to a list.
fn split_configs(configs: &[(String, String)]) -> Outcome<Vec<(String, String)>> {
    let mut all = Vec::new();
    for (key, text) in configs {
        let (mut key, mut rest) = (key.as_str(), text.as_str());
        while let Some((before, after)) = rest.split_once('=')
            && let Some((value, next)) = before.rsplit_once(',')
        {
            all.push((key, value));
            (key, rest) = (next.trim(), after);
        }
        all.push((key, rest));
    }
    let convert = |(key, value): (&str, &str)| {
        Ok((key.to_owned(), plain_value(key, value).map_err(Failure::Usage)?))
    };
    all.into_iter().map(convert).collect()
}

/// Sums a value over a topic's partitions; `None` unless it is known for all.
fn total(
    topic: &MetadataResponseTopic,
    extents: &Extents,
    of: fn(&Extent) -> Option<i64>,
) -> Option<i64> {
    let name = topic.name.as_deref()?;
    topic.partitions.iter().try_fold(0_i64, |sum, part| {
        sum.checked_add(of(extents.get(&TopicPartition::new(name, part.partition_index))?)?)
    })
}

/// Whether the brokers own a topic. Metadata responses do not mark `__remote_log_metadata` as internal.
fn is_internal(topic: &MetadataResponseTopic) -> bool {
    topic.is_internal || topic.name.as_deref() == Some(REMOTE_LOG_METADATA_TOPIC)
}
