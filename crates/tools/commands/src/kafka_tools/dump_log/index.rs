//! Prints and verifies indexes and producer snapshots for `kafka-dump-log`.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_protocol::ids::Offset;
use ottla_protocol::records::BatchView;
use ottla_storage::inspect::{offset_index, producer_snapshot, time_index, txn_index};

use super::super::options::Options;
use crate::failure::{Failure, Outcome, file_error, print_tool_error};
use crate::io::output::Out;
use crate::logdump::segment::Entries;

fn read(path: &Path) -> Outcome<Vec<u8>> {
    std::fs::read(path).map_err(|error| file_error(path, &error))
}

fn broken(path: &Path, why: impl std::fmt::Display) -> Failure {
    Failure::Failed(format!("{}: {why}", path.display()))
}

/// Reads the index's segment, and maps each batch's file position to (last offset, maximum timestamp).
fn batches(index: &Path) -> Outcome<BTreeMap<u64, (i64, i64)>> {
    let entries = Entries::open(&index.with_extension("log"))?;
    let found = entries.map_while(Result::ok).filter_map(|(position, entry)| {
        let batch = BatchView::parse(&entry).ok()?;
        let header = batch.header();
        Some((position, (header.last_offset().0, header.max_timestamp.0)))
    });
    Ok(found.collect())
}

/// Reports index mismatches on standard error without failing, as Kafka's tool does.
fn differences(head: &str, path: &Path, lines: &[String], out: &mut Out) -> Outcome {
    if lines.is_empty() {
        return Ok(());
    }
    out.flush()?;
    print_tool_error(format_args!("{head} :{}\n  {}", path.display(), lines.join("\n  ")));
    Ok(())
}

pub(super) fn offsets(path: &Path, base: i64, options: &Options, out: &mut Out) -> Outcome {
    let entries = offset_index(&read(path)?, Offset(base));
    if options.has("index-sanity-check") {
        let sound =
            entries.is_sorted() && entries.first().is_none_or(|(offset, _)| offset.0 >= base);
        return sanity(path, sound, out);
    }
    let batches = batches(path)?;
    let mut wrong = Vec::new();
    for (offset, position) in entries {
        match batches.get(&u64::from(position)) {
            Some((last, _)) if *last == offset.0 => {}
            Some((last, _)) => wrong.push(format!("Index offset: {offset}, log offset: {last}")),
            None => wrong.push(format!("Index offset: {offset}, no batch at position {position}")),
        }
        if !options.has("verify-index-only") {
            out.line(&format!("offset: {offset} position: {position}"))?;
        }
    }
    differences("Mismatches in", path, &wrong, out)
}

pub(super) fn times(path: &Path, base: i64, options: &Options, out: &mut Out) -> Outcome {
    let entries = time_index(&read(path)?, Offset(base));
    if options.has("index-sanity-check") {
        return sanity(path, entries.is_sorted(), out);
    }
    let batches = batches(path)?;
    let times: BTreeMap<i64, i64> = batches.into_values().collect();
    let mut wrong = Vec::new();
    for (time, offset) in entries {
        // An index entry holds the largest timestamp up to its offset.
        let latest = times.range(..=offset.0).map(|(_, time)| *time).max();
        if latest != Some(time.0) {
            wrong.push(format!("Index timestamp: {time}, log timestamp: {}", latest.unwrap_or(-1)));
        }
        if !options.has("verify-index-only") {
            out.line(&format!("timestamp: {time} offset: {offset}"))?;
        }
    }
    differences("Found timestamp mismatch in", path, &wrong, out)
}

fn sanity(path: &Path, sound: bool, out: &mut Out) -> Outcome {
    if sound {
        out.line(&format!("{} passed sanity check.", path.display()))
    } else {
        Err(broken(path, "the entries are out of order; the broker rebuilds this index at startup"))
    }
}

pub(super) fn transactions(path: &Path, out: &mut Out) -> Outcome {
    let entries = txn_index(&read(path)?, path).map_err(|error| broken(path, error))?;
    entries.iter().try_for_each(|aborted| {
        out.line(&format!(
            "version: 0 producerId: {} firstOffset: {} lastOffset: {} lastStableOffset: {}",
            aborted.producer_id,
            aborted.first_offset,
            aborted.last_offset,
            aborted.last_stable_offset
        ))
    })
}

pub(super) fn producers(path: &Path, out: &mut Out) -> Outcome {
    let states = producer_snapshot(&read(path)?).map_err(|error| broken(path, error))?;
    states.iter().try_for_each(|state| {
        let open = super::optional_long(state.txn_first_offset);
        let mut line = format!(
            "producerId: {} producerEpoch: {} coordinatorEpoch: {} currentTxnFirstOffset: {open} \
             lastTimestamp: {} ",
            state.producer_id, state.epoch, state.coordinator_epoch, state.last_timestamp
        );
        if let Some(batch) = state.last_batch() {
            line.push_str(&format!(
                "firstSequence: {} lastSequence: {} lastOffset: {} offsetDelta: {} timestamp: {}",
                // Mask the sign bit, because sequence numbers wrap around to 0.
                batch.last_sequence.wrapping_sub(batch.offset_delta) & i32::MAX,
                batch.last_sequence,
                batch.last_offset,
                batch.offset_delta,
                batch.timestamp
            ));
        }
        out.line(&line)
    })
}
