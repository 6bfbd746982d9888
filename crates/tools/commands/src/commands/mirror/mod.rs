//! `ottla mirror`: the options of the commands in `ottla_mirror`.

mod output;
mod schema_ids;

use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

use clap::ArgGroup;
use ottla_mirror::{Selection, Source, TopicSelection, promote, run, status, verify, wait};

use crate::client::{Cluster, Target};
use crate::failure::{Failure, Outcome, print_error};
use crate::pattern::Pattern;
use crate::profiles::bootstrap_servers;
use crate::runtime::{block_on, until_signal};
use crate::shared::common::{Common, with_cluster};
use crate::shared::servers;
use crate::time::{now_millis, show_millis};

const EXAMPLES: &str =
    "The options -b, -C and --profile select the destination, which must be Ottla. The source is
only read. A mirror topic has the source's committed records at the same offsets, and rejects
producers until it is promoted.

Examples:
  ottla mirror run --all --from kafka:9092 -b ottla:9092
  ottla mirror status -b ottla:9092
  ottla mirror verify --from kafka:9092 -b ottla:9092
  ottla mirror wait --group billing --from kafka:9092 -b ottla:9092
  ottla mirror promote orders --from kafka:9092 -b ottla:9092
  ottla mirror promote --all --force -b ottla:9092     # the source is lost";

const TOPICS: [&str; 3] = ["topics", "matching", "all"];
const SOURCE: [&str; 2] = ["from", "from_config"];

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct MirrorArgs {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Copy topics and group offsets from the source until SIGTERM or SIGINT
    ///
    /// A second instance with the same options stands by, and takes over when the first one ends.
    #[command(groups = [one_of("selection", &TOPICS), one_of("source", &SOURCE)])]
    Run(RunArgs),
    /// Show the state and lag of mirror topics; all by default
    ///
    /// Without --from, the lag is what the mirror last reported. Exits with 1 if a partition is stopped,
    /// stalled, failing or promoting, if a selected topic has no copy, or if the group offsets are stalled.
    Status {
        #[command(flatten)]
        topics: TopicArgs,
        #[command(flatten)]
        source: SourceArgs,
        /// Show each partition in the table
        #[arg(long)]
        partitions: bool,
    },
    /// Compare both clusters record by record; all mirror topics by default
    ///
    /// Exits with 1 if the mirrored records differ, if a selected topic has no copy, or if the source has writes
    /// after a promotion.
    #[command(group = one_of("source", &SOURCE))]
    Verify {
        #[command(flatten)]
        topics: TopicArgs,
        #[command(flatten)]
        source: SourceArgs,
    },
    /// Wait until the final offsets of stopped groups are on the destination
    ///
    /// You can then switch their consumers to the destination before the producers, provided that those consumers write
    /// to no mirror topic. By default, each topic on which a group has offsets must be mirrored.
    #[command(group = one_of("source", &SOURCE))]
    Wait(WaitArgs),
    /// Make mirror topics writable, and end their mirroring
    ///
    /// Stop the topics' producers and consumers on the source first, and restart them on the destination
    /// afterwards. Repeat the command after an interruption. Without --force, it promotes nothing if groups or
    /// topics may be left behind.
    #[command(groups = [one_of("selection", &TOPICS), one_of("source", &SOURCE).arg("force")])]
    Promote(PromoteArgs),
}

#[derive(Debug, clap::Args)]
struct RunArgs {
    #[command(flatten)]
    topics: TopicArgs,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    groups: GroupArgs,
    /// Replication factor of new topics; the destination's default.replication.factor by default
    #[arg(short, long, value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    /// Limit on the bytes per second that are fetched from the source
    #[arg(long, value_name = "BYTES")]
    rate_limit: Option<NonZeroU64>,
    /// Serve Prometheus metrics at this address, without authentication
    #[arg(long, value_name = "HOST:PORT")]
    metrics: Option<String>,
    /// Copy all of the source's ACLs for topics, groups and transactional IDs; the mirror never
    /// deletes an ACL
    #[arg(long)]
    acls: bool,
    /// Continue although the source has deleted records or tombstones that were not copied; REGEX limits this to the
    /// matching topics, and has the syntax of --exclude
    #[arg(long, value_name = "REGEX", num_args = 0..=1, require_equals = true, default_missing_value = ".*")]
    skip_gaps: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct WaitArgs {
    #[command(flatten)]
    topics: TopicArgs,
    #[command(flatten)]
    source: SourceArgs,
    /// ID of a group whose consumers have stopped; may be repeated
    #[arg(short, long = "group", value_name = "GROUP", required = true)]
    groups: Vec<String>,
    /// How long the offsets on the source must stay unchanged, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 5000)]
    quiet_ms: u64,
    /// How long to wait for the members to leave and the offsets to arrive, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 120_000)]
    wait_ms: u64,
}

#[derive(Debug, clap::Args)]
struct PromoteArgs {
    #[command(flatten)]
    topics: TopicArgs,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    groups: GroupArgs,
    /// Do not contact the source: records that are not mirrored are left behind, which can split a transaction
    #[arg(long)]
    force: bool,
    /// Promote even if groups or topics may be left behind, such as share groups or those that ACLs hide
    #[arg(long, conflicts_with = "force")]
    allow_loss: bool,
    /// How long the source's end offsets must stay unchanged, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 5000, conflicts_with = "force")]
    quiet_ms: u64,
    /// How long to wait for the mirror to copy the last records, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 60_000, conflicts_with = "force")]
    wait_ms: u64,
    /// Run the checks and show the result, without promoting anything
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, clap::Args)]
struct TopicArgs {
    /// Topic names; with --all or --matching, only names that start with two underscores are valid
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// Select the topics whose whole name matches this regular expression
    #[arg(long, value_name = "REGEX", conflicts_with = "all")]
    matching: Option<String>,
    /// Select all topics; a topic that starts with two underscores is mirrored only if you also
    /// name it
    #[arg(long)]
    all: bool,
    /// Exclude the topics whose whole name matches one of these comma-separated regular
    /// expressions; may be repeated
    #[arg(long, value_name = "REGEX")]
    exclude: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct SourceArgs {
    /// Bootstrap servers of the source [default: bootstrap.servers from --from-config]
    #[arg(long, value_name = "HOST:PORT,...")]
    from: Option<String>,
    /// Client configuration file with the authentication and TLS settings for the source
    #[arg(long, value_name = "FILE")]
    from_config: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
#[group(multiple = false)]
struct GroupArgs {
    /// Only the groups whose whole ID matches; all by default
    #[arg(long, value_name = "REGEX")]
    groups: Option<String>,
    /// Ignore all groups and their offsets
    #[arg(long)]
    no_groups: bool,
}

fn one_of(name: &'static str, args: &[&'static str]) -> ArgGroup {
    ArgGroup::new(name).args(args).required(true).multiple(true)
}

pub(crate) fn run(MirrorArgs { common, command }: &MirrorArgs) -> Outcome {
    match command {
        Command::Run(args) => mirror(args, common),
        Command::Status { topics, source, partitions } => {
            with_cluster(common, async |destination, out| {
                let is_named = source.from.is_some() || source.from_config.is_some();
                let mut source = if is_named { Some(source.connect(common).await) } else { None };
                // The last report matters most when the source is lost.
                let reached = source.as_mut().and_then(|it| it.as_mut().ok());
                let status = status::status(destination, reached, &topics.selection()?).await?;
                source.transpose().and(output::status(&status, *partitions, out))
            })
        }
        Command::Verify { topics, source } => with_cluster(common, async |destination, out| {
            let source = &mut source.connect(common).await?;
            output::verification(
                &verify::verify(destination, source, &topics.selection()?).await?,
                out,
            )
        }),
        Command::Wait(args) => with_cluster(common, async |destination, out| {
            let options = wait::Options {
                groups: args.groups.iter().cloned().collect(),
                topics: args.topics.selection()?,
                quiet: Duration::from_millis(args.quiet_ms),
                wait: Duration::from_millis(args.wait_ms),
                log: |line| print_error(line),
            };
            let source = &mut args.source.connect(common).await?;
            output::arrival(&wait::wait(destination, source, &options).await?, out)
        }),
        Command::Promote(args) => with_cluster(common, async |destination, out| {
            let (topics, groups) = (args.topics.selection()?, args.groups.selection()?);
            let mut report = if args.force {
                promote::forced(destination, &topics, &groups, args.dry_run).await?
            } else {
                let (quiet, wait) =
                    (Duration::from_millis(args.quiet_ms), Duration::from_millis(args.wait_ms));
                let plan = promote::Plan {
                    topics,
                    groups,
                    quiet,
                    wait,
                    allows_loss: args.allow_loss,
                    dry_run: args.dry_run,
                    log: |line| print_error(line),
                };
                promote::planned(destination, &mut args.source.connect(common).await?, &plan)
                    .await?
            };
            let skipped = schema_ids::skip(destination, &mut report).await;
            skipped.and(output::promotion(&report, out))
        }),
    }
}

fn mirror(args: &RunArgs, common: &Common) -> Outcome {
    let options = run::Options {
        topics: args.topics.selection()?,
        groups: args.groups.selection()?,
        replicas: args.replicas,
        rate_limit: args.rate_limit,
        metrics: args.metrics.clone(),
        acls: args.acls,
        skip_gaps: matching_any(&args.skip_gaps)?,
        log: |line| print_error(format_args!("{} {line}", show_millis(now_millis()))),
    };
    let shutdown = async {
        match until_signal(std::future::pending()).await {
            Err(Failure::Signal(_)) => Ok(()),
            other => other,
        }
    };
    // This also raises the allocator's thresholds. Otherwise each fetch would fault its buffers in again.
    ottla_platform::release_free_memory();
    block_on(run::run(args.source.target(common)?, common.target()?, options, shutdown))?
}

fn matching_any(patterns: &[String]) -> Outcome<Selection> {
    patterns.iter().map(|it| Pattern::topics(it)).collect::<Outcome<_>>().map(Selection::Matching)
}

impl TopicArgs {
    fn selection(&self) -> Outcome<TopicSelection> {
        let has_rule = self.all || self.matching.is_some();
        if let Some(name) =
            self.topics.iter().find(|it| has_rule && !TopicSelection::needs_name(it))
        {
            return Err(Failure::Usage(format!(
                "the topic name {name} cannot be combined with --all or --matching; only a name that starts with two \
                 underscores can. If it is the value of --skip-gaps, write --skip-gaps=REGEX"
            )));
        }
        let others = match &self.matching {
            Some(pattern) => Selection::Matching(vec![Pattern::new(pattern)?]),
            None if self.all || self.topics.is_empty() => Selection::All,
            None => Selection::NONE,
        };
        let names = self.topics.iter().cloned().collect();
        Ok(TopicSelection { names, others, excluded: matching_any(&self.exclude)? })
    }
}

impl GroupArgs {
    fn selection(&self) -> Outcome<Selection> {
        Ok(match &self.groups {
            Some(pattern) => Selection::Matching(vec![Pattern::new(pattern)?]),
            None if self.no_groups => Selection::NONE,
            None => Selection::All,
        })
    }
}

impl SourceArgs {
    /// The source never gets the destination's credentials, a profile or a default address.
    fn target(&self, common: &Common) -> Outcome<Target> {
        let mut source = servers::Selection::default();
        source.address.clone_from(&self.from);
        source.file.clone_from(&self.from_config);
        source.file_option = Some("--from-config");
        let settings = source.settings()?;
        let target = source.target_with(&settings, common.timeout())?;
        let Some(address) = self.from.as_deref().or(bootstrap_servers(&settings)) else {
            return Err(Failure::Usage(
                "--from-config has no bootstrap.servers; add --from HOST:PORT".to_owned(),
            ));
        };
        let file = self.from_config.as_ref().map(|path| path.display().to_string());
        Source { address: address.to_owned(), file }.select();
        Ok(target)
    }

    async fn connect(&self, common: &Common) -> Outcome<Cluster> {
        Cluster::connect(self.target(common)?).await
    }
}
