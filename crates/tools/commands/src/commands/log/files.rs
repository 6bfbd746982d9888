//! Prints indexes, producer snapshots and checkpoint files.

use std::path::Path;

use ottla_protocol::ids::Offset;
use ottla_storage::inspect::{offset_index, producer_snapshot, time_index, txn_index};
use serde_json::{Value, json};

use crate::failure::{Outcome, print_error};
use crate::io::output::{Format, Out};
use crate::time::show_millis;

/// The file extension, ignoring `.deleted`, `.cleaned` and `.swap`.
pub(super) fn suffix(name: &str) -> &str {
    let name = [".deleted", ".cleaned", ".swap"]
        .iter()
        .fold(name, |name, mark| name.strip_suffix(mark).unwrap_or(name));
    name.rsplit_once('.').map_or("", |(_, suffix)| suffix)
}

/// Whether `log dump` supports this file type.
pub(super) fn is_known(name: &str) -> bool {
    let known = ["log", "index", "timeindex", "txnindex", "snapshot", "checkpoint", "metadata"];
    let is_text = name.ends_with("-checkpoint") || name == "quorum-state";
    is_text || (known.contains(&suffix(name)) && !is_remote_metadata(name))
}

/// Whether the file is a snapshot of `__remote_log_metadata`, which has the suffix of a producer snapshot.
fn is_remote_metadata(name: &str) -> bool {
    name.starts_with("remote-log-metadata-")
}

/// Prints a file. Returns false if it is corrupt.
pub(super) fn dump(path: &Path, name: &str, bytes: Vec<u8>, out: &mut Out) -> Outcome<bool> {
    let base = name.split('.').next().and_then(|base| base.parse().ok()).map(Offset);
    let rows = match (suffix(name), base) {
        ("index", Some(base)) => {
            let entries = offset_index(&bytes, base).into_iter();
            let rows = entries.map(|(offset, at)| json!({"offset": offset.0, "position": at}));
            Ok((&["offset", "position"][..], rows.collect()))
        }
        ("timeindex", Some(base)) => {
            let entries = time_index(&bytes, base).into_iter().map(|(time, at)| (time.0, at.0));
            let rows = entries
                .map(|(ms, at)| json!({"timestamp": ms, "time": show_millis(ms), "offset": at}));
            Ok((&["timestamp", "time", "offset"][..], rows.collect()))
        }
        ("txnindex", _) => {
            txn_index(&bytes, path).map_err(|error| error.to_string()).map(|entries| {
                let row = |txn: &ottla_storage::AbortedTxn| {
                    json!({
                        "producer_id": txn.producer_id.0,
                        "first_offset": txn.first_offset.0,
                        "last_offset": txn.last_offset.0,
                        "last_stable_offset": txn.last_stable_offset.0,
                    })
                };
                let columns =
                    &["producer_id", "first_offset", "last_offset", "last_stable_offset"][..];
                (columns, entries.iter().map(row).collect())
            })
        }
        ("snapshot", _) if !is_remote_metadata(name) => producer_snapshot(&bytes).map(|states| {
            let columns = &[
                "producer_id",
                "epoch",
                "last_sequence",
                "last_offset",
                "last_write",
                "coordinator_epoch",
                "txn_start_offset",
            ][..];
            (columns, states.iter().map(producer).collect())
        }),
        _ => return text(path, &bytes, out),
    };
    match rows {
        Ok((columns, rows)) => print(path, columns, rows, out).map(|()| true),
        Err(why) => {
            print_error(format_args!("ottla: {}: {why}", path.display()));
            Ok(false)
        }
    }
}

fn producer(state: &ottla_storage::ProducerState) -> Value {
    json!({
        "producer_id": state.producer_id.0,
        "epoch": state.epoch.0,
        "last_sequence": state.last_sequence(),
        "last_offset": state.last_batch().map(|batch| batch.last_offset.0),
        "last_write": show_millis(state.last_timestamp.0),
        "coordinator_epoch": state.coordinator_epoch,
        "txn_start_offset": state.txn_first_offset.map(|offset| offset.0),
    })
}

fn print(path: &Path, columns: &[&str], rows: Vec<Value>, out: &mut Out) -> Outcome {
    if out.format == Format::Table {
        return out.rows(columns, rows);
    }
    for mut row in rows {
        if let Some(members) = row.as_object_mut() {
            members.insert("file".into(), path.display().to_string().into());
        }
        out.item(&row)?;
    }
    Ok(())
}

/// Prints a plain-text file, such as a checkpoint.
fn text(path: &Path, bytes: &[u8], out: &mut Out) -> Outcome<bool> {
    let Ok(text) = std::str::from_utf8(bytes) else {
        print_error(format_args!("ottla: {} is not a recognized log file type", path.display()));
        return Ok(false);
    };
    if out.format == Format::Table {
        out.text(text)?;
    } else {
        out.item(&json!({"file": path.display().to_string(), "text": text}))?;
    }
    Ok(true)
}
