//! `ottla topic redrive`: writes dead letters back, at least once.
//!
//! A first pass ([`survey`]) finds the topics that the headers name, so that the user can confirm them ([`topics`]). The
//! second pass ([`transfer`]) writes the records, and commits its [`progress`] after each acknowledged part.

mod letter;
mod originals;
mod progress;
mod readers;
mod repeats;
mod report;
mod restore;
mod selection;
mod share_groups;
mod survey;
mod topics;
mod transfer;
mod writer;
mod written;

use crate::client::admin::dead_letter_topic::FALLBACK_TOPIC;
use ottla_security::Operation;

use self::progress::Progress;
use self::repeats::Repeats;
use self::report::Report;
use self::selection::{Condition, Selection, Skip};
use self::share_groups::ShareGroups;
use self::topics::Topics;
use self::transfer::Transfer;
use self::writer::Writer;
use crate::client::Cluster;
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::properties::Properties;
use crate::runtime::until_signal;
use crate::shared::registry::records::DecodeArgs;

pub(super) const EXAMPLES: &str = "Examples:
  ottla topic redrive dlq.jobs --dry-run            # show what would be written, and where
  ottla topic redrive dlq.jobs                      # asks you to confirm the origin
  ottla topic redrive dlq.jobs --confirm jobs --rate 100
  ottla topic redrive dlq.jobs --confirm jobs --where 'key = alice' -n 1
  ottla topic redrive dlq.jobs --confirm jobs --skip 0:17
  ottla topic redrive payments.dead --to payments   # for dead letters that name no origin
  ottla topic redrive __share_group_dead_letters --group workers --confirm jobs

The origin comes from the headers that share groups, Kafka Connect, Kafka Streams and Spring write.
Anyone who may write to the dead-letter topic can forge them, so you confirm each origin by name.

A run ends at the end offsets that it finds at its start, and the next run continues there. Each
combination of --to, --group, --where and decoding options has its own progress, and needs
--allow-repeats for records that a run with another combination may have written. A record that
fails stops its partition. So does a dead letter without its original, if its own copy may be
altered or aborted. After a crash, the next run can write up to 100 records a second time.";

#[derive(Debug, clap::Args)]
#[command(mut_arg("decode", |decode| {
    decode.help("Decode the keys and values that carry a schema ID, so that --where can compare their fields")
}))]
pub(crate) struct Args {
    /// The topic with the dead letters
    #[arg(value_name = "DEAD_LETTER_TOPIC")]
    topic: String,
    /// Write all records to this topic [default: each record's origin]
    #[arg(long, value_name = "TOPIC")]
    to: Option<String>,
    /// Write only the dead letters of this share group; required for __share_group_dead_letters
    #[arg(long, value_name = "GROUP", required_if_eq("topic", FALLBACK_TOPIC))]
    group: Option<String>,
    /// Origin topics that the headers may name; may be repeated [default: ask on a terminal]
    #[arg(long, value_name = "TOPIC", value_delimiter = ',')]
    confirm: Vec<String>,
    /// Only show what would be written
    #[arg(long)]
    dry_run: bool,
    /// Maximum number of records to write
    #[arg(short = 'n', long, visible_alias = "count", value_name = "COUNT")]
    limit: Option<u64>,
    /// Maximum records per second
    #[arg(long, value_name = "RECORDS", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Write only matching records, as `topic consume --where` selects them
    #[arg(long = "where", visible_alias = "filter", value_name = "CONDITIONS")]
    filter: Option<Condition>,
    /// Offsets in the dead-letter topic to skip; may be repeated
    #[arg(long, value_name = "PARTITION:OFFSET[-LAST]", value_delimiter = ',')]
    skip: Vec<Skip>,
    /// Write to a compacted topic, where an old record replaces the newer value of its key
    #[arg(long)]
    allow_compacted: bool,
    /// Accept deleted dead letters, and without the original write a dead letter's own copy even if it may be altered or aborted
    #[arg(long)]
    allow_loss: bool,
    /// Write dead letters that a run with another --to, --where or decoding may have written already
    #[arg(long)]
    allow_repeats: bool,
    /// Use an original record even if there are signs that its topic was recreated
    #[arg(long)]
    trust_offsets: bool,
    /// Prefix of the consumer group that stores the progress
    #[arg(long, value_name = "PREFIX", default_value = "ottla-redrive-")]
    group_prefix: String,
    #[command(flatten, next_help_heading = "Decoding for --where")]
    decoding: DecodeArgs,
}

impl Args {
    /// Whether the topic is shared by all groups. The broker hides its dead letters from users who may not read them.
    fn is_fallback(&self) -> bool {
        self.topic == FALLBACK_TOPIC
    }
}

/// Fails unless the user sees every dead letter that the run selects. The progress would pass the hidden ones.
async fn check_visibility(args: &Args, cluster: &mut Cluster) -> Outcome {
    if args.confirm.is_empty() && !args.dry_run {
        return Err(Failure::Usage(format!(
            "{FALLBACK_TOPIC} needs --confirm with the topics to redrive; --dry-run lists them"
        )));
    }
    cluster.require_on_group(args.group.as_deref().unwrap_or_default(), Operation::Read).await?;
    if args.confirm.is_empty() {
        return Ok(());
    }
    cluster.require_on_topics(&args.confirm, Operation::Read).await
}

pub(crate) async fn run(
    args: &Args,
    properties: &Properties,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome {
    if args.is_fallback() {
        check_visibility(args, cluster).await?;
    }
    let schemas = args.decoding.load(properties, &cluster.target).await?;
    let mut selection = Selection::new(args, schemas.decoder())?;
    let mut progress = Progress::load(args, cluster).await?;
    let mut topics = Topics::new(args, cluster).await?;
    let mut repeats = Repeats::default();
    if !args.allow_repeats {
        repeats = Repeats::load(args, &progress, cluster).await;
    }
    let routes = survey::routes(args, &progress, &mut selection, &mut repeats, cluster).await?;
    let check_repeats = || if routes.is_empty() { Ok(()) } else { repeats.check() };
    let mut report = Report::new(args, &progress.group);
    report.plan(&routes, &topics, cluster, out).await;
    let writer = if args.dry_run {
        cluster.require_on_group(&progress.group, Operation::Read).await?;
        None
    } else {
        check_repeats()?;
        topics.prompt(&routes)?;
        // A user who may not commit would write the same records in every run.
        progress.commit_all(cluster).await?;
        Some(Writer::new(args.rate))
    };
    let transfer = Transfer {
        args,
        selection,
        topics,
        writer,
        repeats: &repeats,
        share_groups: ShareGroups::default(),
        progress: &mut progress,
        report: &mut report,
        cluster,
        signal: Box::pin(until_signal(std::future::pending())),
    };
    let transferred = transfer.run().await;
    report.finish(
        progress.remaining(),
        transferred.and(check_repeats()).and(progress.check_deleted(args)),
        out,
    )
}
