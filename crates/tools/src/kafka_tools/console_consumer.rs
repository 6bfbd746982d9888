//! `kafka-console-consumer`.

use std::time::Duration;

use ottla_protocol::records::{Record, TimestampType};

use super::formatter::Formatter;
use super::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::{Exit, client_config, exit, parse, validate, with_cluster};
use crate::client::consume::{Next, Sink};
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome};
use crate::io::consume::{ReadOptions, Start, Stop, read_topics};
use crate::io::output::Out;
use crate::pattern::Pattern;
use crate::properties::Properties;
use crate::time::{now_millis, parse_iso_duration};

/// Options that may be repeated.
const PROPERTIES: [&str; 4] =
    ["command-property", "consumer-property", "formatter-property", "property"];

pub(super) const SPEC: Spec = Spec {
    about: "Prints records of topics.",
    flags: &[
        ("enable-systest-events", "Taken, without effect: of Kafka's own tests"),
        ("from-beginning", "Begin at the earliest record where the group has committed nothing"),
        ("skip-message-on-error", "Taken, without effect: every record can be printed"),
    ],
    values: &[
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        ("command-property", "A setting of the consumer, name=value"),
        ("consumer-property", "The older name of --command-property"),
        ("consumer.config", "The older name of --command-config"),
        ("formatter", "The Java class that prints records: only DefaultMessageFormatter is there"),
        ("formatter-config", "A properties file with what --formatter-property takes"),
        (
            "formatter-property",
            "What is printed, name=value: print.timestamp, print.partition, print.offset, print.epoch, print.headers, print.key, print.value (true or false), key.separator, line.separator, headers.separator, null.literal, key.deserializer, value.deserializer, headers.deserializer",
        ),
        ("group", "Read as a member of this group, and commit"),
        ("include", "A pattern of topics to read"),
        (
            "isolation-level",
            "read_committed leaves out open and aborted transactions; read_uncommitted (the default)",
        ),
        (
            "key-deserializer",
            "How keys are read: String, ByteArray, Short, Integer or LongDeserializer",
        ),
        ("max-messages", "End after so many records"),
        ("offset", "Where to begin in --partition: a number, earliest or latest (the default)"),
        ("partition", "Read this partition only"),
        ("property", "The older name of --formatter-property"),
        ("timeout-ms", "End when no record came for so many milliseconds"),
        ("topic", "The topic to read"),
        (
            "value-deserializer",
            "How values are read: String, ByteArray, Short, Integer or LongDeserializer",
        ),
        ("whitelist", "The older name of --include"),
    ],
    optional: &[],
};

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    validate(&SPEC, usage_error(&options))?;
    exit(run(&options))
}

fn run(options: &Options) -> Outcome {
    let reading = reading(options, options.client()?).map_err(Failure::Usage)?;
    let formatter = Formatter::new(options)?;
    // -1 means no limit; other negative numbers mean zero.
    let left = options.number::<i32>("max-messages")?;
    let left = left.filter(|left| *left != -1).map(|left| u64::try_from(left).unwrap_or(0));
    with_cluster(options, async |cluster, out| {
        let reading = ReadOptions { topics: topics(options, cluster).await?, ..reading };
        let mut printer = Printer { out, formatter, left, count: 0 };
        let done = match left {
            Some(0) => Ok(()),
            _ => read_topics(cluster, &reading, &mut printer).await,
        };
        eprintln!("Processed a total of {} messages", printer.count);
        done
    })
}

fn usage_error(options: &Options) -> Option<String> {
    let topics = ["topic", "include", "whitelist"].iter().filter(|name| options.has(name)).count();
    if topics != 1 {
        let text = "Exactly one of the following arguments is required: [topic], [include]";
        return Some(text.to_owned());
    }
    if let Some(error) = options.missing(&["bootstrap-server"]) {
        return Some(error);
    }
    if options.has("partition") && !options.has("topic") {
        return Some("The topic is required when partition is specified.".to_owned());
    }
    if options.has("offset") && !options.has("partition") {
        return Some("The partition is required when offset is specified.".to_owned());
    }
    if options.has("offset") && options.has("from-beginning") {
        return Some("Options from-beginning and offset cannot be specified together.".to_owned());
    }
    options.repeated(&PROPERTIES).or_else(|| unknown_formatter(options))
}

/// Returns an error message if `--formatter` names a class other than the default.
pub(super) fn unknown_formatter(options: &Options) -> Option<String> {
    let formatter = options.value("formatter").unwrap_or("DefaultMessageFormatter");
    let known = formatter.ends_with("DefaultMessageFormatter");
    (!known).then(|| {
        format!(
            "--formatter {formatter}: only the default is there; of internal topics \
             `ottla log dump` shows the records"
        )
    })
}

async fn topics(options: &Options, cluster: &mut Cluster) -> Outcome<Vec<String>> {
    if let Some(topic) = options.value("topic") {
        cluster.topic_or_create(topic).await?;
        return Ok(vec![topic.to_owned()]);
    }
    let pattern = options.value("include").or(options.value("whitelist")).unwrap_or_default();
    cluster.matching_topics(&Pattern::topics(pattern)?).await
}

/// Builds the read options. The caller fills in the topics.
fn reading(options: &Options, client: &Properties) -> Result<ReadOptions, String> {
    let isolation = options.value("isolation-level").or_else(|| client.get("isolation.level"));
    let isolation = client_config::isolation_level(isolation)?;
    let group = group(options, client)?;
    let partition = options.parse_number("partition")?;
    if group.is_some() && partition.is_some() {
        return Err("Options group and partition cannot be specified together.".to_owned());
    }
    // A negative timeout means no timeout.
    let idle = options.parse_number::<i64>("timeout-ms")?.and_then(|ms| u64::try_from(ms).ok());
    Ok(ReadOptions {
        topics: Vec::new(),
        partitions: partition.into_iter().collect(),
        start: start(options, client)?,
        stop: idle.map_or(Stop::Never, |millis| Stop::Idle(Duration::from_millis(millis))),
        isolation,
        group,
    })
}

/// The group ID from `--group` or `group.id`, which must agree if both are set.
pub(super) fn group(options: &Options, client: &Properties) -> Result<Option<String>, String> {
    match (options.value("group"), client.get("group.id")) {
        (Some(one), Some(other)) if one != other => Err(format!(
            "The group ids provided in different places do not match. Detected group ids: '{one}', \
             '{other}'"
        )),
        (one, other) => Ok(one.or(other).map(str::to_owned)),
    }
}

/// The start position from `--offset`, `--from-beginning` or `auto.offset.reset`.
fn start(options: &Options, client: &Properties) -> Result<Start, String> {
    if let Some(text) = options.value("offset") {
        return match text.to_ascii_lowercase().as_str() {
            "earliest" => Ok(Start::Earliest),
            "latest" => Ok(Start::Latest),
            number => number.parse().ok().filter(|offset| *offset >= 0).map(Start::Offset).ok_or_else(|| {
                format!(
                    "The provided offset value '{text}' is incorrect. Valid values are 'earliest', \
                     'latest', or a non-negative long."
                )
            }),
        };
    }
    let from_beginning = options.has("from-beginning");
    match client.get("auto.offset.reset") {
        None | Some("earliest") if from_beginning => Ok(Start::Earliest),
        Some(other) if from_beginning => Err(format!(
            "Can't simultaneously specify --from-beginning and 'auto.offset.reset={other}', please remove \
             one option"
        )),
        Some("earliest") => Ok(Start::Earliest),
        None | Some("latest") => Ok(Start::Latest),
        Some(other) => {
            let duration = other.strip_prefix("by_duration:").map(parse_iso_duration);
            let length = duration.and_then(Result::ok).ok_or_else(|| {
                format!(
                    "auto.offset.reset={other}: earliest, latest or by_duration:PT1H is expected"
                )
            })?;
            Ok(Start::Time(now_millis() - length))
        }
    }
}

struct Printer<'a> {
    out: &'a mut Out,
    formatter: Formatter,
    left: Option<u64>,
    count: u64,
}

impl Sink for Printer<'_> {
    fn record(
        &mut self,
        partition: &TopicPartition,
        record: &Record<'_>,
        kind: TimestampType,
    ) -> Outcome<Next> {
        self.out.raw(&self.formatter.line(partition, record, kind, None)?)?;
        self.out.end_line()?;
        self.count += 1;
        self.left = self.left.map(|left| left - 1);
        Ok(if self.left == Some(0) { Next::Enough } else { Next::More })
    }

    fn flush(&mut self) -> Outcome {
        self.out.flush()
    }
}
