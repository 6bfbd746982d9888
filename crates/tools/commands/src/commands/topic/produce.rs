//! `ottla topic produce`.

mod expiry;
mod settings;

use std::borrow::Cow;
use std::io::IsTerminal;

use clap::ValueEnum;
use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::records::{Compression, Record, RecordHeader};
use serde_json::json;

use self::expiry::ExpiryCheck;
use super::properties::PropertyArgs;
use crate::client::advice::{OTTLA, operands};
use crate::client::produce::Producer;
use crate::client::{Cluster, TopicPartition};
use crate::client_properties::Client;
use crate::failure::{Failure, Outcome, print_error};
use crate::io::input::{Lines, find_bytes, key_value};
use crate::io::line_reader::Reader;
use crate::io::output::{Format, Out};
use crate::io::progress::Progress;
use crate::io::record::{Line, from_json};
use crate::properties::Properties;
use crate::shared::registry::plain::SubjectCheck;
use crate::shared::registry::records::{EncodeArgs, Encoders};
use crate::time::{is_mistyped_time, now_millis, show_millis};

pub(crate) const EXAMPLES: &str = "Examples:
  ottla topic produce orders hello world          # two records
  ottla topic produce orders -k 42 -H kind=new '{\"id\":42}'
  ottla topic produce orders < lines.txt          # one record per line
  ottla topic produce orders -s : < pairs.txt     # one KEY:VALUE per line
  ottla topic produce orders --value-schema orders-value '{\"id\":42}'
  ottla topic produce orders -k 42 --tombstone -p 0 --print-offsets
  ottla topic consume a -o json | ottla topic produce b -i json --partition-by-key

Each JSON line is an object with the optional fields key, value, headers, timestamp and partition.
Write binary data as {\"base64\": \"...\"}. Any other object or array is written as its JSON text.";

/// How much of an invalid line an error message quotes.
const QUOTED_BYTES_MAX: usize = 80;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Topic name
    topic: String,
    /// Record values; read from standard input if omitted
    #[arg(value_name = "VALUE")]
    values: Vec<String>,
    /// Format of the values, or of standard input
    #[arg(short, long, value_enum, default_value_t, value_name = "FORMAT")]
    input: Input,
    /// Key for every record
    #[arg(short, long)]
    key: Option<String>,
    /// Separator between key and value in text input; with it, empty lines are skipped
    #[arg(short = 's', long, value_name = "TEXT", conflicts_with = "key")]
    key_separator: Option<String>,
    /// Header to add to every record; may be repeated
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE", value_parser = key_value)]
    headers: Vec<(String, String)>,
    /// Target partition; by default, chosen by key hash, or per batch for records without a key
    #[arg(short, long, value_name = "NUMBER")]
    partition: Option<i32>,
    /// Let the key select the partition as in Java's client, and ignore the partition field of JSON input
    #[arg(long, conflicts_with = "partition")]
    partition_by_key: bool,
    /// Write one null value for --key; with keys in the input, write each empty value as null
    #[arg(long)]
    tombstone: bool,
    /// Print the partition and offset of each acknowledged record
    #[arg(long)]
    print_offsets: bool,
    /// Reader property of kafka-console-producer, such as parse.key=true, or client property; may be repeated
    #[arg(
        long = "property", aliases = ["reader-property", "producer-property", "command-property"],
        value_name = "NAME=VALUE", value_parser = key_value
    )]
    pub(super) properties: Vec<(String, String)>,
    /// Compression codec [default: none]
    #[arg(short = 'z', long, value_enum, value_name = "CODEC")]
    compression: Option<Codec>,
    /// Required acknowledgements: all in-sync replicas, the leader only, or none [default: all]
    #[arg(long, value_enum, value_name = "ACKS")]
    acks: Option<Acks>,
    #[command(flatten)]
    encoding: EncodeArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
enum Input {
    /// One value per line
    #[default]
    Text,
    /// One JSON object per line
    Json,
}

/// A compression codec.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Codec {
    #[default]
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
enum Acks {
    #[default]
    All = -1,
    #[value(name = "1")]
    Leader = 1,
    #[value(name = "0")]
    None = 0,
}

impl From<Codec> for Compression {
    fn from(codec: Codec) -> Self {
        match codec {
            Codec::None => Self::None,
            Codec::Gzip => Self::Gzip,
            Codec::Snappy => Self::Snappy,
            Codec::Lz4 => Self::Lz4,
            Codec::Zstd => Self::Zstd,
        }
    }
}

pub(crate) async fn run(
    args: &Args,
    properties: &Properties,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome {
    let mut given = PropertyArgs::new(Client::Producer, &args.properties)?;
    let reader = settings::reader(args, &mut given)?;
    let (config, settings) = settings::producer(args, &mut given)?;
    let names_partitioner = args.partition.is_some()
        || args.partition_by_key
        || given.values().text("partitioner.class").is_some();
    let properties = given.finish(properties, args.encoding.is_enabled(), cluster).await?;
    let topic =
        cluster.topic_without_waiting(&args.topic).await.map_err(|failure| match failure {
            Failure::NotFound(_) => Failure::NotFound(format!(
                "topic {0} does not exist; create it with `{OTTLA} topic create {1}`, or run `{OTTLA} \
             topic list` to list topics",
                args.topic,
                operands(&[&args.topic])
            )),
            other => other,
        })?;
    if args.tombstone && topic.partitions.len() > 1 && !names_partitioner {
        settings::check_tombstone_target(&args.topic, cluster).await?;
    }
    let encoders = args.encoding.load(&properties, &cluster.target).await?;
    let subject_check = args.encoding.subject_check(&properties, &cluster.target).await;
    let producer = Producer::with_settings(cluster, config, settings).await?;
    let mut writer = Writer {
        args,
        reader,
        encoders,
        subject_check,
        producer,
        cluster,
        out,
        printed: 0,
        has_warned_of_time: false,
        expiry: ExpiryCheck::Unknown,
    };
    let added = writer.write_input().await;
    // Flush even after an invalid line, so that the records before it are sent.
    writer.flush().await.and(added)?;
    let (sent, printed) = (writer.producer.sent, writer.printed);
    let summary = format!("{sent} record(s) written to {}.", args.topic);
    if !args.print_offsets {
        return out.report(&json!({"topic": args.topic, "records": sent}), || summary);
    }
    if printed < sent {
        print_error(format_args!(
            "ottla: warning: the broker reported no offset for {} record(s)",
            sent - printed
        ));
    }
    out.note(&summary)
}

/// Turns the input into records and sends them.
struct Writer<'a> {
    args: &'a Args,
    reader: Option<Reader>,
    encoders: Encoders,
    subject_check: SubjectCheck,
    producer: Producer,
    cluster: &'a mut Cluster,
    out: &'a mut Out,
    /// The number of offsets printed.
    printed: u64,
    has_warned_of_time: bool,
    expiry: ExpiryCheck,
}

impl Writer<'_> {
    async fn write_input(&mut self) -> Outcome {
        let args = self.args;
        if args.tombstone && args.key.is_some() && args.input == Input::Text {
            return self.append(args.text(b""), Failure::Failed).await;
        }
        if args.values.is_empty() {
            return self.write_lines().await;
        }
        let mut parsed = Vec::new();
        for (number, value) in (1..).zip(&args.values) {
            parsed.push(
                match args.input {
                    Input::Text => self.parse_text(number, value.as_bytes()),
                    Input::Json => from_json(value).map(|line| args.apply(line)),
                }
                .map_err(Failure::Failed)?,
            );
        }
        for line in &mut parsed {
            self.check_value(&mut line.record).map_err(Failure::Failed)?;
        }
        for line in parsed {
            self.append(Ok(line), Failure::Failed).await?;
        }
        Ok(())
    }

    /// Sends each line of standard input as a record. The producer flushes while it waits for more input.
    async fn write_lines(&mut self) -> Outcome {
        let (args, stdin) = (self.args, std::io::stdin());
        if stdin.is_terminal() {
            print_error("ottla: enter one record per line; press Ctrl-D to finish");
        }
        let mut input = Lines::new(stdin);
        let mut progress = Progress::of_input();
        while let Some(line) = input.next()? {
            let (number, taken) = (line.number, line.taken);
            let parsed = match args.input {
                Input::Text if args.skips(line.text) => None,
                Input::Text => Some(self.parse_text(number, line.text)),
                Input::Json if line.text.trim_ascii().is_empty() => None,
                Input::Json => {
                    let text = std::str::from_utf8(line.text).map_err(|error| error.to_string());
                    Some(text.and_then(from_json).map(|line| args.apply(line)))
                }
            };
            if let Some(parsed) = parsed {
                self.append(parsed, |why| Failure::Failed(format!("line {number}: {why}"))).await?;
            }
            if input.has_to_wait() {
                // `await_line` takes the input, and returns it once the next line has arrived.
                let mut waiting = std::pin::pin!(input.await_line());
                let flushed = self.producer.flush_until(self.cluster, waiting.as_mut()).await;
                input = match self.report(flushed)? {
                    Some(input) => input?,
                    // The flush has finished before the line arrived.
                    None => waiting.await?,
                };
            }
            progress.add(taken);
        }
        progress.finish();
        Ok(())
    }

    fn parse_text(&self, number: u64, text: &[u8]) -> Result<Line, String> {
        let Some(reader) = &self.reader else { return self.args.text(text) };
        let record = reader.record(number, text).map_err(|failure| failure.to_string())?;
        Ok(self.args.apply(Line { partition: None, record, timed: true }))
    }

    async fn append(
        &mut self,
        parsed: Result<Line, String>,
        invalid: impl Fn(String) -> Failure,
    ) -> Outcome {
        let Line { partition, mut record, .. } = parsed.map_err(&invalid)?;
        self.check_value(&mut record).map_err(&invalid)?;
        self.check_timestamp(record.timestamp);
        // The warning of a mistyped timestamp already mentions the retention.
        if !self.has_warned_of_time {
            self.expiry.check(&self.args.topic, record.timestamp, self.cluster).await;
        }
        let record = self.encoders.encode(record).map_err(invalid)?;
        self.producer.append(self.cluster, &self.args.topic, partition, record).await
    }

    /// Applies `--tombstone`, and rejects a plain value if the topic has a schema.
    fn check_value(&mut self, record: &mut Record<'_>) -> Result<(), String> {
        record.value.take_if(|value| self.args.tombstone && value.is_empty());
        self.subject_check.check(&self.args.topic, record)
    }

    /// Warns once of a timestamp in another unit. It stays valid, because a replay must copy every record.
    fn check_timestamp(&mut self, Timestamp(millis): Timestamp) {
        if !self.has_warned_of_time && is_mistyped_time(millis) {
            self.has_warned_of_time = true;
            print_error(format_args!(
                "ottla: warning: the timestamp {millis} means {}, and retention counts from then; \
                 use Unix milliseconds or a date",
                show_millis(millis)
            ));
        }
    }

    async fn flush(&mut self) -> Outcome {
        let flushed = self.producer.flush(self.cluster).await;
        self.report(flushed)
    }

    /// Prints the new offsets, also after a failed flush.
    fn report<T>(&mut self, flushed: Outcome<T>) -> Outcome<T> {
        match self.print_offsets() {
            // A closed output ends a command with exit code 0, which would hide the unwritten input.
            Err(Failure::OutputClosed) => flushed,
            printed => flushed.and_then(|output| printed.map(|()| output)),
        }
    }

    fn print_offsets(&mut self) -> Outcome {
        let batches = self.producer.take_offsets();
        self.printed +=
            batches.iter().map(|(_, offsets)| offsets.end.abs_diff(offsets.start)).sum::<u64>();
        for (TopicPartition { topic, partition }, offsets) in batches {
            for offset in offsets {
                match self.out.format {
                    Format::Table => self
                        .out
                        .line(&format!("Written to partition {partition} at offset {offset}."))?,
                    _ => self
                        .out
                        .item(&json!({"topic": topic, "partition": partition, "offset": offset}))?,
                }
            }
        }
        self.out.flush()
    }
}

impl Args {
    /// Whether a line of text holds no record. White space is not JSON, but it may separate a tombstone's empty key and value.
    fn skips(&self, line: &[u8]) -> bool {
        let is_blank = line.is_empty() || (!self.tombstone && line.trim_ascii().is_empty());
        (line.is_empty() && self.key_separator.is_some())
            || (is_blank && self.encoding.encodes_values())
    }

    fn text(&self, line: &[u8]) -> Result<Line, String> {
        let (key, value) = match &self.key_separator {
            None => (self.key.as_ref().map(|key| key.as_bytes()), line),
            Some(separator) => {
                let at = find_bytes(line, separator.as_bytes()).ok_or_else(|| {
                    let start =
                        String::from_utf8_lossy(line.get(..QUOTED_BYTES_MAX).unwrap_or(line));
                    let rest = if line.len() > QUOTED_BYTES_MAX { "..." } else { "" };
                    let hint = match separator.as_str() {
                        r"\t" => r"; --key-separator is taken literally, so write $'\t' for a tab",
                        _ => "",
                    };
                    format!("key separator {separator:?} not found in {start:?}{rest}{hint}")
                })?;
                let (key, rest) = line.split_at(at);
                (Some(key), rest.get(separator.len()..).unwrap_or_default())
            }
        };
        let owned = |bytes: &[u8]| Cow::Owned(bytes.to_vec());
        let record = Record {
            offset: Offset::ZERO,
            timestamp: Timestamp(now_millis()),
            key: key.map(owned),
            value: Some(owned(value)),
            headers: self.headers(),
        };
        Ok(Line { partition: self.partition, record, timed: true })
    }

    /// Applies the command-line options to a record that was parsed from JSON or by the reader.
    fn apply(&self, mut line: Line) -> Line {
        if !line.timed {
            line.record.timestamp = Timestamp(now_millis());
        }
        if let Some(key) = &self.key {
            line.record.key = Some(Cow::Owned(key.clone().into_bytes()));
        }
        if self.partition_by_key {
            line.partition = None;
        }
        line.partition = self.partition.or(line.partition);
        line.record.headers.extend(self.headers());
        line
    }

    fn headers(&self) -> Vec<RecordHeader<'static>> {
        let header = |(name, value): &(String, String)| RecordHeader {
            key: Cow::Owned(name.clone().into_bytes()),
            value: Some(Cow::Owned(value.clone().into_bytes())),
        };
        self.headers.iter().map(header).collect()
    }
}
