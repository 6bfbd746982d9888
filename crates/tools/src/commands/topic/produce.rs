//! `ottla topic produce`.

use std::borrow::Cow;
use std::io::IsTerminal;

use clap::ValueEnum;
use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::records::{Compression, Record, RecordHeader};
use serde_json::json;

use crate::client::Cluster;
use crate::client::produce::{Producer, ProducerConfig};
use crate::commands::schema::records::{EncodeArgs, Encoders};
use crate::failure::{Failure, Outcome};
use crate::io::input::{Lines, find_bytes, key_value};
use crate::io::output::Out;
use crate::io::progress::Progress;
use crate::io::record::{Line, from_json};
use crate::properties::Properties;
use crate::time::now_millis;

pub(crate) const EXAMPLES: &str = "Examples:
  ottla topic produce orders hello world          # two records
  ottla topic produce orders -k 42 -H kind=new '{\"id\":42}'
  ottla topic produce orders < lines.txt          # one record per line
  ottla topic produce orders -s : < pairs.txt     # one KEY:VALUE per line
  ottla topic produce orders --value-schema orders-value '{\"id\":42}'
  ottla topic consume a -o json | ottla topic produce b -i json

Each JSON line is an object with the optional fields key, value, headers, timestamp and partition.
Write binary data as {\"base64\": \"...\"}.";

/// How much of an invalid line an error message quotes.
const QUOTED_BYTES_MAX: usize = 80;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Topic name
    topic: String,
    /// Record values; read from standard input if omitted
    #[arg(value_name = "VALUE")]
    values: Vec<String>,
    /// Format of standard input
    #[arg(short, long, value_enum, default_value_t, value_name = "FORMAT")]
    input: Input,
    /// Key for every record
    #[arg(short, long)]
    key: Option<String>,
    /// Separator between key and value in text input, whose empty lines are then skipped
    #[arg(short = 's', long, value_name = "TEXT", conflicts_with = "key")]
    key_separator: Option<String>,
    /// Header to add to every record; may be repeated
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE", value_parser = key_value)]
    headers: Vec<(String, String)>,
    /// Target partition; by default, chosen by key hash, or per batch for records without a key
    #[arg(short, long, value_name = "NUMBER")]
    partition: Option<i32>,
    /// Compression codec
    #[arg(short = 'z', long, value_enum, default_value_t, value_name = "CODEC")]
    compression: Codec,
    /// Required acknowledgements: all in-sync replicas, the leader only, or none
    #[arg(long, value_enum, default_value_t, value_name = "ACKS")]
    acks: Acks,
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
    cluster.topic(&args.topic).await.map_err(|failure| match failure {
        Failure::NotFound(_) => Failure::NotFound(format!(
            "topic {0} does not exist; create it with `ottla topic create {1}`, or run `ottla \
             topic list` to list topics",
            args.topic,
            crate::client::text::shell_word(&args.topic)
        )),
        other => other,
    })?;
    let encoders = args.encoding.load(properties, &cluster.target).await?;
    let config = ProducerConfig { compression: args.compression.into(), acks: args.acks as i16 };
    let mut producer = Producer::new(cluster, config).await?;
    let added = read(args, &encoders, cluster, &mut producer).await;
    // Flush even after an invalid line, so that the records before it are sent.
    producer.flush(cluster).await.and(added)?;
    let sent = producer.sent;
    let value = json!({"topic": args.topic, "records": sent});
    out.report(&value, || format!("{sent} record(s) written to {}.", args.topic))
}

async fn read(
    args: &Args,
    encoders: &Encoders,
    cluster: &mut Cluster,
    producer: &mut Producer,
) -> Outcome {
    if args.values.is_empty() {
        return lines(args, encoders, cluster, producer).await;
    }
    for value in &args.values {
        let line = args.text(value.as_bytes()).map_err(Failure::Failed)?;
        let record = encoders.encode(line.record).map_err(Failure::Failed)?;
        producer.append(cluster, &args.topic, line.partition, record).await?;
    }
    Ok(())
}

/// Sends each line of standard input as a record. Flushes the producer before waiting for more input.
async fn lines(
    args: &Args,
    encoders: &Encoders,
    cluster: &mut Cluster,
    producer: &mut Producer,
) -> Outcome {
    let stdin = std::io::stdin();
    if stdin.is_terminal() {
        eprintln!("ottla: enter one record per line; press Ctrl-D to finish");
    }
    let mut input = Lines::new(stdin.lock());
    let mut progress = Progress::of_input();
    while let Some(line) = input.next()? {
        let (number, taken) = (line.number, line.taken);
        let wrong = |why| Failure::Failed(format!("line {number}: {why}"));
        let parsed = match args.input {
            Input::Text if line.text.is_empty() && args.key_separator.is_some() => None,
            Input::Text => Some(args.text(line.text).map_err(wrong)?),
            Input::Json if line.text.trim_ascii().is_empty() => None,
            Input::Json => {
                let text = std::str::from_utf8(line.text).map_err(|error| error.to_string());
                Some(args.json(text.and_then(from_json).map_err(wrong)?))
            }
        };
        if let Some(parsed) = parsed {
            let record = encoders.encode(parsed.record).map_err(wrong)?;
            producer.append(cluster, &args.topic, parsed.partition, record).await?;
        }
        if input.has_to_wait() {
            producer.flush(cluster).await?;
        }
        progress.add(taken);
    }
    progress.finish();
    Ok(())
}

impl Args {
    fn text(&self, line: &[u8]) -> Result<Line, String> {
        let (key, value) = match &self.key_separator {
            None => (self.key.as_ref().map(|key| key.as_bytes()), line),
            Some(separator) => {
                let at = find_bytes(line, separator.as_bytes()).ok_or_else(|| {
                    let start =
                        String::from_utf8_lossy(line.get(..QUOTED_BYTES_MAX).unwrap_or(line));
                    let rest = if line.len() > QUOTED_BYTES_MAX { "..." } else { "" };
                    format!("key separator {separator:?} not found in {start:?}{rest}")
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

    /// Applies the command-line options to a record that was parsed from JSON.
    fn json(&self, mut line: Line) -> Line {
        if !line.timed {
            line.record.timestamp = Timestamp(now_millis());
        }
        if let Some(key) = &self.key {
            line.record.key = Some(Cow::Owned(key.clone().into_bytes()));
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
