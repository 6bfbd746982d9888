//! `ottla topic consume` and `ottla topic tail`.

mod marks;
mod position;
mod printer;
mod settings;

use self::marks::Marks;
use self::printer::{Layout, Printer};
use super::properties::PropertyArgs;
use crate::client::Cluster;
use crate::client::filter::RecordFilter;
use crate::client_properties::Client;
use crate::failure::Outcome;
use crate::io::consume::{End, Start, Stop, Subscription, read_topics};
use crate::io::input::key_value;
use crate::io::output::Out;
use crate::io::progress::Progress;
use crate::io::template::Template;
use crate::properties::Properties;
use crate::shared::registry::records::{DecodeArgs, Decoder};

pub(crate) const EXAMPLES: &str = "Examples:
  ottla topic consume orders                      # all current records
  ottla topic consume orders --from -10           # the last ten records of each partition
  ottla topic consume orders --from 2026-01-31T12:00 -n 1
  ottla topic consume orders payments --from -2h --until -1h
  ottla topic consume orders --where 'key = alice and value.amount >= 10'
  ottla topic consume orders --value-schema-file shop.proto#Order
  ottla topic consume orders --property print.key=true
  ottla topic consume --matching 'orders-.*'
  ottla topic consume orders -o json > orders.jsonl
  ottla topic consume orders --format '%k=%v\\n'
  ottla topic consume orders -g audit --follow    # continuously, in a consumer group

The command skips aborted records, reads each partition up to its first open transaction, and warns
if that hides records. --read-uncommitted shows all records.

With --group, the command joins the consumer group (classic protocol, range assignor) and starts at
its committed offsets. It commits every five seconds and on exit, and then leaves the group.";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    topics: Topics,
    /// Start position: earliest, latest, an offset, -COUNT from the end, or a time such as -1h [default: earliest]
    #[arg(
        short, long, value_name = "POSITION", value_parser = position::start,
        allow_hyphen_values = true, visible_alias = "offset"
    )]
    from: Option<Start>,
    /// Same as --from earliest
    #[arg(long, conflicts_with = "from")]
    from_beginning: bool,
    /// Stop before this offset or time in each partition, or at its current end
    #[arg(
        long, visible_alias = "to", value_name = "POSITION", value_parser = position::end,
        allow_hyphen_values = true, conflicts_with = "follow"
    )]
    until: Option<End>,
    /// Keep waiting for new records
    #[arg(short = 'F', long)]
    follow: bool,
    /// Maximum number of records to print
    #[arg(short = 'n', long, visible_alias = "max-messages", value_name = "COUNT")]
    count: Option<u64>,
    /// Partitions to read, such as 0,1; may be repeated; all by default
    #[arg(short, long = "partition", value_name = "NUMBER", value_delimiter = ',')]
    partitions: Vec<i32>,
    /// Consume as a member of this consumer group
    #[arg(short, long, conflicts_with = "partitions")]
    group: Option<String>,
    #[command(flatten)]
    isolation: Isolation,
    #[command(flatten)]
    pub(super) output: OutputArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct TailArgs {
    #[command(flatten)]
    topics: Topics,
    /// Number of recent records to print per partition
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 10)]
    count: u32,
    /// Partitions to read, such as 0,1; may be repeated; all by default
    #[arg(short, long = "partition", value_name = "NUMBER", value_delimiter = ',')]
    partitions: Vec<i32>,
    #[command(flatten)]
    isolation: Isolation,
    #[command(flatten)]
    pub(super) output: OutputArgs,
}

#[derive(Debug, clap::Args)]
#[group(multiple = false)]
struct Isolation {
    /// Skip aborted records, and read each partition only up to its first open transaction; the default
    #[arg(long)]
    read_committed: bool,
    /// Also print the records of aborted and open transactions, marked as aborted or unstable
    #[arg(long)]
    read_uncommitted: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct OutputArgs {
    /// Print only matching records: conditions on key, value, value.FIELD or header.NAME with =, !=,
    /// ~ (contains), !~, <, <=, > or >=, joined by `and`
    #[arg(long = "where", visible_alias = "filter", value_name = "CONDITIONS")]
    filter: Option<RecordFilter>,
    /// With -o json, print keys and values that are JSON objects or arrays as such, not as strings
    #[arg(long)]
    json_values: bool,
    /// Formatter property of kafka-console-consumer, such as print.key=true, or client property; may be repeated
    #[arg(
        long = "property", aliases = ["formatter-property", "consumer-property", "command-property"],
        value_name = "NAME=VALUE", value_parser = key_value
    )]
    pub(super) properties: Vec<(String, String)>,
    /// Format string: %t topic, %p partition, %o offset, %d timestamp, %k key, %v value, %h headers,
    /// %K and %V sizes, \n, \t
    #[arg(long, value_name = "TEMPLATE")]
    format: Option<Template>,
    #[command(flatten)]
    decoding: DecodeArgs,
}

#[derive(Debug, clap::Args)]
struct Topics {
    /// Topic names; with several, the output names each record's topic
    #[arg(required_unless_present = "matching", value_name = "TOPIC")]
    topic: Vec<String>,
    /// Read all non-internal topics whose whole name matches this regular expression
    #[arg(short, long, visible_alias = "regex", value_name = "PATTERN", conflicts_with = "topic")]
    matching: Option<String>,
}

pub(crate) async fn run(
    args: Args,
    properties: &Properties,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome {
    let mut given = PropertyArgs::new(Client::Consumer, &args.output.properties)?;
    let layout = Layout::new(&args.output, &mut given, out.format)?;
    let reading = settings::read_options(&args, &mut given, properties)?;
    let properties =
        given.finish(properties, args.output.decoding.needs_registry(), cluster).await?;
    if args.count == Some(0) {
        // A sink cannot decline a record, so only check that the topics exist.
        return match &reading.subscription {
            Subscription::Topics(names) => cluster.partitions_of(names).await.map(drop),
            Subscription::Pattern(pattern) => cluster.matching_topics(pattern).await.map(drop),
        };
    }
    settings::check_start(&args, &reading, cluster).await?;
    let schemas = args.output.decoding.load(&properties, &cluster.target).await?;
    let mut printer = Printer {
        decoder: schemas.decoder(),
        out,
        layout,
        filter: args.output.filter,
        names_topics: args.topics.topic.len() != 1,
        left: args.count,
        progress: Progress::of_count(0),
        jumps: 0,
        has_suggested_decoding: false,
        marks: Marks::new(&reading),
    };
    read_topics(cluster, &reading, &mut printer).await?;
    // A group's committed offset may have been out of range from the start, which is not a failure.
    if printer.jumps > 0 && reading.stop == Stop::AtEnds && reading.group.is_none() {
        let why =
            "records were deleted or truncated before they were read; the output is incomplete";
        return Err(crate::failed(why));
    }
    printer.decoder.map_or(Ok(()), Decoder::finish)
}

pub(crate) async fn tail(
    args: TailArgs,
    properties: &Properties,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome {
    let TailArgs { topics, count, partitions, isolation, output } = args;
    let from = Some(Start::Last(count.into()));
    let args = Args {
        topics,
        from,
        from_beginning: false,
        until: None,
        follow: true,
        count: None,
        partitions,
        group: None,
        isolation,
        output,
    };
    run(args, properties, cluster, out).await
}
