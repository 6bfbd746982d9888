//! `ottla topic consume` and `ottla topic tail`.

use std::collections::BTreeSet;

use ottla_protocol::records::{Record, TimestampType};

use crate::client::admin::offsets::IsolationLevel;
use crate::client::consume::{Next, Sink};
use crate::client::{Cluster, TopicPartition};
use crate::commands::schema::records::{DecodeArgs, Decoder};
use crate::failure::{Failure, Outcome};
use crate::io::consume::{ConsumerSettings, ReadOptions, Start, Stop, Subscription, read_topics};
use crate::io::output::{Format, Out};
use crate::io::progress::Progress;
use crate::io::record::{to_json, to_text};
use crate::io::template::Template;
use crate::pattern::Pattern;
use crate::properties::Properties;
use crate::time::parse_time;

pub(crate) const EXAMPLES: &str = "Examples:
  ottla topic consume orders                      # all current records
  ottla topic consume orders --from -10           # the last ten records of each partition
  ottla topic consume orders --from 2026-01-31T12:00 -n 1
  ottla topic consume orders payments --from -1h
  ottla topic consume --matching 'orders-.*'
  ottla topic consume orders -o json > orders.jsonl
  ottla topic consume orders --format '%k=%v\\n'
  ottla topic consume orders -g audit --follow    # continuously, in a consumer group

With --group, the command joins the consumer group (classic protocol, range assignor) and starts at
its committed offsets. It commits every five seconds and on exit, and then leaves the group.";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    topics: Topics,
    /// Start position: earliest, latest, an offset, -COUNT from the end, or a time such as -1h
    #[arg(
        short, long, value_name = "POSITION", default_value = "earliest", value_parser = start,
        allow_hyphen_values = true
    )]
    from: Start,
    /// Keep waiting for new records
    #[arg(short = 'F', long)]
    follow: bool,
    /// Maximum number of records to print
    #[arg(short = 'n', long, value_name = "COUNT")]
    count: Option<u64>,
    /// Partition to read; may be repeated; all by default
    #[arg(short, long = "partition", value_name = "NUMBER")]
    partitions: Vec<i32>,
    /// Consume as a member of this consumer group
    #[arg(short, long, conflicts_with = "partitions")]
    group: Option<String>,
    /// Skip aborted records, and read each partition only up to its first open transaction
    #[arg(long)]
    read_committed: bool,
    /// Format string: %t topic, %p partition, %o offset, %d timestamp, %k key, %v value, %h headers,
    /// %K and %V sizes, \n, \t
    #[arg(long, value_name = "TEMPLATE")]
    format: Option<Template>,
    #[command(flatten)]
    decoding: DecodeArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct TailArgs {
    #[command(flatten)]
    topics: Topics,
    /// Number of recent records to print per partition
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 10)]
    count: u32,
    /// Partition to read; may be repeated; all by default
    #[arg(short, long = "partition", value_name = "NUMBER")]
    partitions: Vec<i32>,
    /// Skip aborted records, and read each partition only up to its first open transaction
    #[arg(long)]
    read_committed: bool,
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
    if args.format.is_some() && out.format != Format::Table {
        return Err(Failure::Usage("--format cannot be combined with -o json or yaml".to_owned()));
    }
    let Topics { topic: names, matching } = args.topics;
    let is = |key, value| properties.first(&[key]).is_some_and(|it| it.eq_ignore_ascii_case(value));
    let mut settings = ConsumerSettings::default();
    settings.commit_interval.take_if(|_| is("enable.auto.commit", "false"));
    let reading = ReadOptions {
        subscription: match matching {
            Some(pattern) => Subscription::Pattern(Pattern::new(&pattern)?),
            None => Subscription::Topics(BTreeSet::from_iter(names.clone()).into_iter().collect()),
        },
        partitions: args.partitions,
        start: args.from,
        stop: if args.follow { Stop::Never } else { Stop::AtEnds },
        isolation: match args.read_committed || is("isolation.level", "read_committed") {
            true => IsolationLevel::ReadCommitted,
            false => IsolationLevel::ReadUncommitted,
        },
        group: args.group,
        settings,
    };
    if args.count == Some(0) {
        // A sink cannot decline a record, so only check that the topics exist.
        return match &reading.subscription {
            Subscription::Topics(names) => cluster.partitions_of(names).await.map(drop),
            Subscription::Pattern(pattern) => cluster.matching_topics(pattern).await.map(drop),
        };
    }
    let registry = args.decoding.connect(properties, &cluster.target).await?;
    let mut printer = Printer {
        decoder: registry.as_ref().map(Decoder::new),
        out,
        template: args.format,
        names_topics: names.len() != 1,
        left: args.count,
        progress: Progress::of_count(0),
        jumps: 0,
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
    let TailArgs { topics, count, partitions, read_committed, format, decoding } = args;
    let from = Start::Last(count.into());
    let args = Args {
        topics,
        from,
        follow: true,
        count: None,
        partitions,
        group: None,
        read_committed,
        format,
        decoding,
    };
    run(args, properties, cluster, out).await
}

fn start(text: &str) -> Result<Start, String> {
    match text {
        "earliest" | "beginning" => return Ok(Start::Earliest),
        "latest" | "end" => return Ok(Start::Latest),
        _ => {}
    }
    if let Some(count) = text.strip_prefix('-').and_then(|count| count.parse().ok()) {
        return Ok(Start::Last(count));
    }
    if let Ok(offset) = text.parse() {
        return Ok(if parse_time(text) == Ok(offset) {
            Start::OffsetOrTime(offset)
        } else {
            Start::Offset(offset)
        });
    }
    if text.contains('%') {
        return Err("-f is short for --from; pass a format string with --format".to_owned());
    }
    parse_time(text).map(Start::Time).map_err(|_| {
        format!(
            "invalid position {text}; expected earliest, latest, an offset, -COUNT or a \
             time such as 2026-01-31T12:00 or -1h"
        )
    })
}

struct Printer<'a> {
    out: &'a mut Out,
    decoder: Option<Decoder<'a>>,
    template: Option<Template>,
    names_topics: bool,
    left: Option<u64>,
    progress: Progress,
    /// How often a position was out of range.
    jumps: u64,
}

impl Sink for Printer<'_> {
    fn record(
        &mut self,
        partition: &TopicPartition,
        record: &Record<'_>,
        kind: TimestampType,
    ) -> Outcome<Next> {
        let decoded =
            self.decoder.as_mut().map(|decoder| decoder.decode(partition, record.clone()));
        let record = decoded.as_ref().unwrap_or(record);
        match (&self.template, self.out.format) {
            (Some(template), _) => {
                self.out.raw(&template.render(partition, record, self.out.is_terminal()))?;
            }
            (None, Format::Table) if self.names_topics => {
                self.out.line(&format!(
                    "{}:{}",
                    partition.topic,
                    to_text(partition, record, kind)
                ))?;
            }
            (None, Format::Table) => self.out.line(&to_text(partition, record, kind))?,
            (None, Format::Json | Format::Yaml) => {
                let mut item = to_json(partition, record);
                if let Some(fields) = item.as_object_mut().filter(|_| self.names_topics) {
                    fields.shift_insert(0, "topic".to_owned(), partition.topic.as_str().into());
                }
                self.out.item(&item)?;
            }
        }
        self.progress.add(1);
        self.left = self.left.map(|left| left - 1);
        Ok(if self.left == Some(0) { Next::Enough } else { Next::More })
    }

    fn flush(&mut self) -> Outcome {
        self.out.flush()
    }

    fn on_out_of_range(
        &mut self,
        partition: &TopicPartition,
        jump: std::ops::Range<i64>,
    ) -> Outcome {
        self.jumps += 1;
        crate::failure::print_error(format_args!(
            "ottla: {partition}: offset {} is out of range; resetting to offset {}",
            jump.start, jump.end
        ));
        Ok(())
    }

    fn expect(&mut self, records: u64) {
        self.progress = Progress::of_count(self.left.unwrap_or(records).min(records));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_position_is_a_keyword_an_offset_a_count_or_a_time() {
        for (text, want) in [
            ("earliest", Some(Start::Earliest)),
            ("latest", Some(Start::Latest)),
            ("-10", Some(Start::Last(10))),
            ("10", Some(Start::Offset(10))),
            ("1700000000000", Some(Start::OffsetOrTime(1_700_000_000_000))),
            ("2020-01-01", Some(Start::Time(1_577_836_800_000))),
            ("last", None),
        ] {
            assert_eq!(start(text).ok(), want, "{text}");
        }
    }
}
