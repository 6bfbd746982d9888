//! Prints the batches and records of segments and metadata snapshots.

use std::path::Path;

use bytes::Bytes;
use ottla_protocol::records::{BatchHeader, BatchView, LegacyMessage, Record, records};
use serde_json::{Value, json};

use super::DumpArgs;
use crate::client::consume::LIMITS;
use crate::failure::{Outcome, print_error};
use crate::io::output::{Format, Out};
use crate::io::progress::Progress;
use crate::io::record::{bytes_value, header_value};
use crate::logdump::segment::Entries;
use crate::logdump::{Decode, decode};
use crate::time::show_millis;

struct Location<'a> {
    path: &'a Path,
    position: u64,
}

/// The outcome of [`show`] for one entry.
enum Shown {
    Printed,
    Skipped,
    /// The entry is corrupt, for this reason.
    Corrupt(String),
}

/// Prints a segment. Returns false if any part is corrupt.
pub(super) fn dump(
    path: &Path,
    decode: Decode,
    args: &DumpArgs,
    progress: &mut Progress,
    out: &mut Out,
) -> Outcome<bool> {
    let mut entries = Entries::open(path)?;
    let mut shown = 0;
    while args.count.is_none_or(|count| shown < count) {
        let location = Location { path, position: entries.position };
        let entry = match entries.next() {
            None => break,
            Some(Ok((_, entry))) => entry,
            Some(Err(why)) => return report_corrupt(&location, &why, out),
        };
        let size = entry.len() as u64;
        match show(&location, entry, decode, args, out)? {
            Shown::Printed => shown += 1,
            Shown::Skipped => {}
            Shown::Corrupt(why) => return report_corrupt(&location, &why, out),
        }
        progress.add(size);
    }
    Ok(true)
}

fn report_corrupt(location: &Location<'_>, why: &str, out: &mut Out) -> Outcome<bool> {
    out.outlive_reader();
    out.flush()?;
    print_error(format_args!(
        "ottla: {}: at position {}: {why}",
        location.path.display(),
        location.position
    ));
    Ok(false)
}

/// Prints an entry, unless it precedes `--from`.
fn show(
    location: &Location<'_>,
    entry: Bytes,
    decode: Decode,
    args: &DumpArgs,
    out: &mut Out,
) -> Outcome<Shown> {
    let Ok(batch) = BatchView::parse(&entry) else {
        return match LegacyMessage::parse(&entry) {
            Ok(message) if message.offset.0 < args.from => Ok(Shown::Skipped),
            Ok(message) => {
                legacy(location, &message, out)?;
                let crc = message.verify_crc();
                Ok(crc.map_or_else(|error| Shown::Corrupt(error.to_string()), |()| Shown::Printed))
            }
            Err(error) => Ok(Shown::Corrupt(error.to_string())),
        };
    };
    let header = batch.header();
    if header.last_offset().0 < args.from {
        return Ok(Shown::Skipped);
    }
    let crc = batch.verify_crc();
    if out.format == Format::Table {
        out.line(&batch_line(location, header))?;
    } else if !args.records {
        out.item(&batch_value(location, header))?;
    }
    if let Err(error) = crc {
        return Ok(Shown::Corrupt(error.to_string()));
    }
    if !args.records {
        return Ok(Shown::Printed);
    }
    let iter = match records(&batch, &LIMITS) {
        Ok(iter) => iter,
        Err(error) => return Ok(Shown::Corrupt(error.to_string())),
    };
    for record in iter {
        let record = match record {
            Ok(record) => record,
            Err(error) => return Ok(Shown::Corrupt(error.to_string())),
        };
        if record.offset.0 >= args.from {
            show_record(location, header, &record, decode, out)?;
        }
    }
    Ok(Shown::Printed)
}

fn show_record(
    location: &Location<'_>,
    header: &BatchHeader,
    record: &Record<'_>,
    decode: Decode,
    out: &mut Out,
) -> Outcome {
    let own = |bytes: Option<&[u8]>| bytes.map(Bytes::copy_from_slice);
    let (key, value) = (own(record.key.as_deref()), own(record.value.as_deref()));
    let (key, value) = if header.is_control() {
        decode::control(key, value)
    } else {
        decode::record(decode, key, value)
    };
    if out.format == Format::Table {
        let mut line =
            format!("  {}  {}  {key}  {value}", record.offset, show_millis(record.timestamp.0));
        for header in &record.headers {
            let (name, value) =
                (bytes_value(Some(&header.key)), bytes_value(header.value.as_deref()));
            line.push_str(&format!("  {name}={value}"));
        }
        return out.line(&line);
    }
    out.item(&json!({
        "offset": record.offset.0,
        "timestamp": record.timestamp.0,
        "key": key,
        "value": value,
        "headers": record.headers.iter().map(header_value).collect::<Value>(),
        "control": header.is_control(),
        "file": location.path.display().to_string(),
    }))
}

fn batch_value(location: &Location<'_>, header: &BatchHeader) -> Value {
    json!({
        "base_offset": header.base_offset.0,
        "last_offset": header.last_offset().0,
        "count": header.records_count,
        "position": location.position,
        "size": header.size_in_bytes(),
        "compression": codec(header),
        "timestamp_type": format!("{:?}", header.timestamp_type()),
        "base_timestamp": header.base_timestamp.0,
        "max_timestamp": header.max_timestamp.0,
        "leader_epoch": header.partition_leader_epoch.0,
        "producer_id": header.producer_id.0,
        "producer_epoch": header.producer_epoch.0,
        "base_sequence": header.base_sequence,
        "transactional": header.is_transactional(),
        "control": header.is_control(),
        "delete_horizon": header.delete_horizon().map(|time| time.0),
        "crc": header.crc,
        "magic": header.magic,
        "file": location.path.display().to_string(),
    })
}

fn batch_line(location: &Location<'_>, header: &BatchHeader) -> String {
    let mut line = format!(
        "{}-{}  {} record(s)  at {}  {} B  {}  {}  epoch {}",
        header.base_offset,
        header.last_offset(),
        header.records_count,
        location.position,
        header.size_in_bytes(),
        show_millis(header.max_timestamp.0),
        codec(header),
        header.partition_leader_epoch,
    );
    if header.has_producer_id() {
        line.push_str(&format!(
            "  producer {} epoch {} sequence {}",
            header.producer_id, header.producer_epoch, header.base_sequence
        ));
    }
    for (set, word) in [
        (header.is_transactional(), "transactional"),
        (header.is_control(), "control"),
        (header.has_delete_horizon(), "delete-horizon"),
    ] {
        if set {
            line.extend(["  ", word]);
        }
    }
    line
}

fn codec(header: &BatchHeader) -> String {
    header.compression().map_or_else(|error| error.to_string(), |codec| codec.name().to_owned())
}

fn legacy(location: &Location<'_>, message: &LegacyMessage<'_>, out: &mut Out) -> Outcome {
    let time = message.timestamp.map_or(-1, |time| time.0);
    if out.format == Format::Table {
        return out.line(&format!(
            "{}  message format v{}  at {}  {} B  {}  {}",
            message.offset,
            message.magic,
            location.position,
            message.bytes.len(),
            show_millis(time),
            message.compression.name()
        ));
    }
    out.item(&json!({
        "offset": message.offset.0,
        "position": location.position,
        "size": message.bytes.len(),
        "compression": message.compression.name(),
        "timestamp": time,
        "magic": message.magic,
        "file": location.path.display().to_string(),
    }))
}
