//! `kafka-dump-log`.

mod decode;
mod index;
mod remote;

use std::path::Path;

use ottla_protocol::records::{
    BatchHeader, BatchView, LegacyMessage, Record, records, sequence_plus,
};

use self::decode::Decoder;
use super::options::{Options, Spec};
use super::terminal::shown;
use super::{Exit, exit, parse, usage};
use crate::client::consume::LIMITS;
use crate::failed;
use crate::failure::{Outcome, print_tool_error};
use crate::io::output::Out;
use crate::logdump::segment::Entries;

pub(super) const SPEC: Spec = Spec {
    about: "Prints segments, indexes and producer snapshots. `ottla log dump` reads whole directories.",
    flags: &[
        ("cluster-metadata-decoder", "Decode records of __cluster_metadata"),
        ("deep-iteration", "Print the records in each batch"),
        ("index-sanity-check", "Run the startup checks on indexes without printing entries"),
        ("offsets-decoder", "Decode records of __consumer_offsets"),
        ("print-data-log", "Print records with their keys and values"),
        ("remote-log-metadata-decoder", "Decode records of __remote_log_metadata"),
        ("share-group-state-decoder", "Decode records of __share_group_state"),
        ("skip-record-metadata", "Print only the keys and values of records"),
        ("transaction-log-decoder", "Decode records of __transaction_state"),
        ("verify-index-only", "Verify indexes against their segment without printing entries"),
    ],
    values: &[
        ("files", "A comma-separated list of files; required"),
        ("max-bytes", "The maximum number of bytes to read from each segment"),
        ("max-message-size", "Ignored: batches of any size are read"),
    ],
    optional: &[
        ("key-decoder-class", "The key decoder class; only StringDecoder is supported"),
        ("value-decoder-class", "The value decoder class; only StringDecoder is supported"),
    ],
};

/// Selects which parts of a segment are printed.
struct DumpConfig {
    decoder: Decoder,
    /// Print records as well as batches.
    records: bool,
    /// Print keys and values.
    contents: bool,
    /// Print the offsets and sizes of records.
    metadata: bool,
    max_bytes: u64,
}

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    let Some(files) = options.value("files") else {
        return usage(&SPEC, "Missing required argument \"[files]\"");
    };
    let config = dump_config(&options).or_else(|error| usage(&SPEC, &error))?;
    let mut out = Out::for_kafka_tool();
    if options.has("index-sanity-check") {
        out.outlive_reader();
    }
    let mut paths = files.split(',').map(str::trim).filter(|path| !path.is_empty());
    let done = paths.try_for_each(|path| {
        out.line(&format!("Dumping {path}"))?;
        dump(Path::new(path), &options, &config, &mut out)
    });
    exit(done.and(out.flush()))
}

fn dump_config(options: &Options) -> Result<DumpConfig, String> {
    for name in ["key-decoder-class", "value-decoder-class"] {
        let class = options.value(name).unwrap_or("StringDecoder");
        if !class.ends_with("StringDecoder") {
            return Err(format!("--{name} {class}: only StringDecoder is supported"));
        }
    }
    let decoder = Decoder::of(options)?;
    let classes = options.has("key-decoder-class") || options.has("value-decoder-class");
    let contents = options.has("print-data-log") || decoder != Decoder::Text || classes;
    Ok(DumpConfig {
        decoder,
        records: contents || options.has("deep-iteration"),
        contents,
        metadata: !options.has("skip-record-metadata"),
        max_bytes: options.parse_number("max-bytes")?.unwrap_or(i32::MAX as u64),
    })
}

fn dump(path: &Path, options: &Options, config: &DumpConfig, out: &mut Out) -> Outcome {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let (base, suffix) = name.split_once('.').unwrap_or((name, ""));
    let first = || {
        base.parse::<i64>()
            .map_err(|_| failed(format!("{}: the file name is not a base offset", path.display())))
    };
    match suffix {
        "log" => {
            out.line(&format!("Log starting offset: {}", first()?))?;
            segment(path, config, out)
        }
        "checkpoint" if base.contains('-') => {
            let numbers = base.split_once('-').map(|(end, epoch)| (end.parse(), epoch.parse()));
            let Some((Ok::<i64, _>(end), Ok::<i32, _>(epoch))) = numbers else {
                return unknown(path, out);
            };
            out.line(&format!("Snapshot end offset: {end}, epoch: {epoch}"))?;
            segment(path, config, out)
        }
        "index" => index::offsets(path, first()?, options, out),
        "timeindex" => index::times(path, first()?, options, out),
        "txnindex" => index::transactions(path, out),
        "snapshot" => index::producers(path, out),
        _ => unknown(path, out),
    }
}

fn unknown(path: &Path, out: &mut Out) -> Outcome {
    out.flush()?;
    print_tool_error(format_args!("Ignoring unknown file {}", path.display()));
    Ok(())
}

fn segment(path: &Path, config: &DumpConfig, out: &mut Out) -> Outcome {
    let mut entries = Entries::open(path)?;
    let mut last = None;
    let mut gaps = Vec::new();
    while let Some(Ok((position, entry))) = entries.next() {
        if position + entry.len() as u64 > config.max_bytes {
            return print_gaps(path, &gaps, out);
        }
        let Ok(batch) = BatchView::parse(&entry) else {
            let Ok(message) = LegacyMessage::parse(&entry) else {
                entries.position = position;
                break;
            };
            out.line(&legacy(position, &message))?;
            continue;
        };
        let header = batch.header();
        let valid = batch.verify_crc().is_ok();
        out.line(&batch_line(position, header, valid))?;
        if !config.records || !valid {
            continue;
        }
        let broken = |why: &dyn std::fmt::Display| {
            failed(format!("{}: at position {position}: {why}", path.display()))
        };
        for record in records(&batch, &LIMITS).map_err(|error| broken(&error))? {
            let record = record.map_err(|error| broken(&error))?;
            if let Some(last) = last.filter(|last| record.offset.0 != *last + 1) {
                gaps.push((last, record.offset.0));
            }
            last = Some(record.offset.0);
            print_record(header, &record, config, out)?;
        }
    }
    // Like Kafka's tool, stop without failing at preallocated space or a torn write.
    if entries.position < entries.len.min(config.max_bytes) {
        let left = entries.len - entries.position;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        out.line(&format!("Found {left} invalid bytes at the end of {name}"))?;
    }
    print_gaps(path, &gaps, out)
}

/// Reports offset gaps, such as those left by compaction, in the format of Kafka's tool.
fn print_gaps(path: &Path, gaps: &[(i64, i64)], out: &mut Out) -> Outcome {
    if gaps.is_empty() {
        return Ok(());
    }
    out.flush()?;
    print_tool_error(format_args!("Non-consecutive offsets in {}", path.display()));
    gaps.iter()
        .for_each(|(last, next)| print_tool_error(format_args!("  {last} is followed by {next}")));
    Ok(())
}

/// Formats a number like Java's `OptionalLong`.
fn optional_long(number: Option<impl std::fmt::Display>) -> String {
    number.map_or("OptionalLong.empty".to_owned(), |number| format!("OptionalLong[{number}]"))
}

fn batch_line(position: u64, header: &BatchHeader, valid: bool) -> String {
    let horizon = optional_long(header.delete_horizon());
    let codec =
        header.compression().map_or_else(|error| error.to_string(), |c| c.name().to_owned());
    format!(
        "baseOffset: {} lastOffset: {} count: {} baseSequence: {} lastSequence: {} producerId: {} \
         producerEpoch: {} partitionLeaderEpoch: {} isTransactional: {} isControl: {} \
         deleteHorizonMs: {horizon} position: {position} {:?}: {} size: {} magic: {} compresscodec: \
         {codec} crc: {} isvalid: {valid}",
        header.base_offset,
        header.last_offset(),
        header.records_count,
        header.base_sequence,
        header.last_sequence(),
        header.producer_id,
        header.producer_epoch,
        header.partition_leader_epoch,
        header.is_transactional(),
        header.is_control(),
        header.timestamp_type(),
        header.max_timestamp,
        header.size_in_bytes(),
        header.magic,
        header.crc,
    )
}

fn legacy(position: u64, message: &LegacyMessage<'_>) -> String {
    format!(
        "offset: {} position: {position} CreateTime: {} size: {} magic: {} compresscodec: {}",
        message.offset,
        message.timestamp.map_or(-1, |time| time.0),
        message.bytes.len(),
        message.magic,
        message.compression.name()
    )
}

fn print_record(
    header: &BatchHeader,
    record: &Record<'_>,
    config: &DumpConfig,
    out: &mut Out,
) -> Outcome {
    let mut line = String::new();
    if config.metadata {
        let size = |bytes: Option<&[u8]>| bytes.map_or(-1, |bytes| bytes.len() as i64);
        let delta = i32::try_from(record.offset.0 - header.base_offset.0).unwrap_or(0);
        let sequence = match header.base_sequence {
            base if base < 0 => -1,
            base => sequence_plus(base, delta),
        };
        let keys = record.headers.iter().map(|header| String::from_utf8_lossy(&header.key));
        line.push_str(&format!(
            "| offset: {} {:?}: {} keySize: {} valueSize: {} sequence: {sequence} headerKeys: [{}]",
            record.offset,
            header.timestamp_type(),
            record.timestamp,
            size(record.key.as_deref()),
            size(record.value.as_deref()),
            keys.collect::<Vec<_>>().join(",")
        ));
    }
    // If neither metadata nor contents are printed for the record, its line is empty.
    if header.is_control() && config.metadata {
        line.push_str(&decode::control(record));
    } else if !header.is_control() && config.contents {
        let contents = config.decoder.contents(record)?;
        line.push_str(if line.is_empty() && !contents.is_empty() { "|" } else { "" });
        line.push_str(&contents);
    }
    out.line(&shown(&line))
}
