//! `kafka-console-consumer`.

use std::time::Duration;

use ottla_protocol::records::{Record, TimestampType};

use super::client_config::{Client, ClientConfig};
use super::formatter::Formatter;
use super::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::{Exit, exit, invalid, parse, validate};
use crate::client::TopicPartition;
use crate::client::consume::{Next, Sink};
use crate::failure::{Outcome, print_tool_error};
use crate::io::consume::{Start, Stop, read_topics};
use crate::io::output::Out;

/// Options that may be repeated.
const PROPERTIES: [&str; 4] =
    ["command-property", "consumer-property", "formatter-property", "property"];

pub(super) const SPEC: Spec = Spec {
    about: "Consumes records from topics and prints them.",
    flags: &[
        ("enable-systest-events", "Print shutdown_complete after closing"),
        ("from-beginning", "Start at the earliest offset if there is no committed offset"),
        ("skip-message-on-error", "Skip a record that cannot be deserialized instead of exiting"),
    ],
    values: &[
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        ("command-property", "A consumer property, name=value; may be repeated"),
        ("consumer-property", "Deprecated: use --command-property"),
        ("consumer.config", "Deprecated: use --command-config"),
        ("formatter", "One of Kafka's formatter classes; DefaultMessageFormatter by default"),
        ("formatter-config", "A file of formatter properties"),
        (
            "formatter-property",
            "A formatter property, name=value: print.timestamp, print.partition, print.offset, \
             print.epoch, print.headers, print.key, print.value (true or false), key.separator, \
             line.separator, headers.separator, null.literal, key.deserializer, \
             value.deserializer, headers.deserializer",
        ),
        ("group", "The consumer group to join"),
        ("include", "A regular expression for the topics to consume"),
        ("isolation-level", "read_uncommitted (the default) or read_committed"),
        ("key-deserializer", "One of Kafka's deserializer classes, for keys"),
        ("max-messages", "Exit after this many records"),
        ("offset", "The start offset in --partition: a number, earliest or latest (the default)"),
        ("partition", "Consume only this partition"),
        ("property", "Deprecated: use --formatter-property"),
        ("timeout-ms", "Exit when no record arrives for this many milliseconds"),
        ("topic", "The topic to consume"),
        ("value-deserializer", "One of Kafka's deserializer classes, for values"),
        ("whitelist", "Deprecated: use --include"),
    ],
    optional: &[],
};

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    validate(&SPEC, usage_error(&options))?;
    exit(run(&options))
}

fn run(options: &Options) -> Outcome {
    check_group(options)?;
    let overrides = [
        ("auto.offset.reset", offset_reset(options)?),
        ("isolation.level", options.value("isolation-level")),
    ];
    let mut config = ClientConfig::new(options, Client::Consumer, &overrides)?;
    let idle_max = idle_max(options)?;
    config.broker_wait = idle_max.unwrap_or(Duration::MAX);
    config.default_id = Some("console-consumer");
    let mut reading = config.consumer(options, idle_max.map_or(Stop::Never, Stop::Idle))?;
    if let Some(partition) = options.number("partition")? {
        if reading.group.is_some() {
            return Err(invalid("Options group and partition cannot be specified together."));
        }
        reading.partitions = vec![partition];
        let default = if options.has("from-beginning") { "earliest" } else { "latest" };
        reading.start = start(options.value("offset").unwrap_or(default))?;
        reading.settings.requires_commit = false;
    }
    let formatter = Formatter::new(options)?;
    // -1 means no limit; other negative numbers mean zero.
    let left = options.number::<i32>("max-messages")?;
    let left = left.filter(|left| *left != -1).map(|left| u64::try_from(left).unwrap_or(0));
    config.run(options, async |cluster, out| {
        let skips_errors = options.has("skip-message-on-error");
        let mut printer = Printer { out, formatter, skips_errors, left, count: 0 };
        let done = match left {
            Some(0) => Ok(()),
            _ => read_topics(cluster, &reading, &mut printer).await,
        };
        print_tool_error(format_args!("Processed a total of {} messages", printer.count));
        if options.has("enable-systest-events") {
            return done.and(out.line("shutdown_complete"));
        }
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
    options.repeated(&PROPERTIES)
}

/// The value of `--timeout-ms`. A negative one means no timeout.
pub(super) fn idle_max(options: &Options) -> Outcome<Option<Duration>> {
    let millis = options.number::<i64>("timeout-ms")?.and_then(|ms| u64::try_from(ms).ok());
    Ok(millis.map(Duration::from_millis))
}

/// Checks that `--group` and `group.id` agree if both are set.
pub(super) fn check_group(options: &Options) -> Outcome {
    match (options.value("group"), options.client()?.get("group.id")) {
        (Some(one), Some(other)) if one != other => Err(invalid(format!(
            "The group ids provided in different places do not match. Detected group ids: \
             '{one}', '{other}'"
        ))),
        _ => Ok(()),
    }
}

/// The `auto.offset.reset` that `--from-beginning` implies.
fn offset_reset(options: &Options) -> Outcome<Option<&'static str>> {
    let configured = options.client()?.first(&["auto.offset.reset"]);
    if !options.has("from-beginning") {
        return Ok(None);
    }
    match configured {
        None | Some("earliest") => Ok(Some("earliest")),
        Some(other) => Err(invalid(format!(
            "Can't simultaneously specify --from-beginning and 'auto.offset.reset={other}', \
             please remove one option"
        ))),
    }
}

/// Parses `--offset`.
fn start(text: &str) -> Outcome<Start> {
    match (text.to_ascii_lowercase().as_str(), text.parse()) {
        ("earliest", _) => Ok(Start::Earliest),
        ("latest", _) => Ok(Start::Latest),
        (_, Ok(offset @ 0..)) => Ok(Start::Offset(offset)),
        _ => Err(invalid(format!(
            "The provided offset value '{text}' is incorrect. Valid values are 'earliest', \
             'latest', or a non-negative long."
        ))),
    }
}

struct Printer<'a> {
    out: &'a mut Out,
    formatter: Formatter,
    skips_errors: bool,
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
        match self.formatter.line(partition, record, kind, None) {
            Err(failure) if self.skips_errors => {
                let offset = record.offset;
                print_tool_error(format_args!("ERROR Skipping {partition}@{offset}: {failure}"));
            }
            line => self.out.raw(&line?)?,
        }
        self.out.end_line()?;
        self.count += 1;
        self.left = self.left.map(|left| left - 1);
        Ok(if self.left == Some(0) { Next::Enough } else { Next::More })
    }

    fn flush(&mut self) -> Outcome {
        self.out.flush()
    }
}
