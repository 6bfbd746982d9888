//! Prints the results of `ottla mirror`, and decides its exit code.

use ottla_mirror::Coverage;
use ottla_mirror::promote::Report;
use ottla_mirror::status::{PartitionStatus, State, Status};
use ottla_mirror::verify::{Verification, Verified};
use ottla_mirror::wait::Arrival;
use serde_json::{Value, json};

use crate::client::advice::with_selection;
use crate::failure::{Outcome, failed};
use crate::io::output::{Out, table};
use crate::shared::problems::warn;
use crate::time::show_duration;

pub(super) fn status(status: &Status, by_partition: bool, out: &mut Out) -> Outcome {
    warn(&status.coverage.warnings);
    let printed = out.report(&json!(status), || {
        // Each row stands for one topic, or with `by_partition` for one partition.
        let chunks = status.partitions.chunk_by(|a, b| !by_partition && a.topic == b.topic);
        let rows: Vec<_> = chunks.clone().map(status_row).collect();
        let mut columns =
            vec!["topic", "partitions", "state", "lag_records", "lag_time", "group_offsets_age"];
        if by_partition {
            columns.splice(1..2, ["partition", "position", "source_end"]);
        }
        if status.partitions.iter().any(|it| it.skipped_offsets > 0) {
            columns.push("skipped_offsets");
        }
        if status.partitions.iter().any(|it| it.unstable_offsets > 0) {
            columns.push("unstable_offsets");
        }
        // A row's note is the message of the first of its worst partitions that have one.
        let notes = chunks.filter_map(|chunk| {
            let it =
                chunk.iter().filter(|it| it.message.is_some()).rev().max_by_key(|it| it.state)?;
            let cause = it.cause.as_ref().map(|cause| format!(" ({cause})")).unwrap_or_default();
            Some(format!(
                "{}-{} {}{cause}: {}",
                it.topic,
                it.partition,
                it.state,
                it.message.as_ref()?
            ))
        });
        let notes = notes.chain(status.group_offsets_problems.iter().cloned());
        with_notes(
            &table(&columns, &rows),
            notes.chain(left_out(&status.coverage, &status.excluded_topics)),
        )
    });
    // States are ordered from best to worst, and each one after `Starting` fails the command.
    match status.partitions.iter().filter(|it| it.state > State::Starting).count() {
        0 => {
            status.coverage.require_all()?;
            if status.group_offsets_stalled {
                return Err(failed("the group offsets are not being mirrored"));
            }
            printed
        }
        count => Err(failed(format_args!(
            "{count} of {} partitions are not being mirrored",
            status.partitions.len()
        ))),
    }
}

/// Sums up the partitions of one topic. A value is unknown if that of one partition is.
fn status_row(partitions: &[PartitionStatus]) -> Value {
    let Some(worst) = partitions.iter().max_by_key(|it| it.state) else { return Value::Null };
    let longest = |ms: fn(&PartitionStatus) -> Option<i64>| {
        partitions.iter().try_fold(0, |most, it| Some(ms(it)?.max(most))).map(show_duration)
    };
    json!({
        "topic": worst.topic,
        "partitions": partitions.len(),
        "partition": worst.partition,
        "position": worst.position,
        "source_end": worst.source_end,
        "state": worst.state,
        "lag_records": partitions.iter().map(|it| it.lag_records).sum::<Option<i64>>(),
        "lag_time": longest(|it| it.lag_ms),
        "group_offsets_age": longest(|it| it.group_offsets_age_ms),
        "unstable_offsets": partitions.iter().map(|it| it.unstable_offsets).sum::<i64>(),
        "skipped_offsets": partitions.iter().map(|it| it.skipped_offsets).sum::<i64>(),
    })
}

pub(super) fn verification(verification: &Verification, out: &mut Out) -> Outcome {
    warn(&verification.coverage.warnings);
    let all = &verification.partitions;
    let problems = all
        .iter()
        .filter_map(|it| Some(format!("{}-{}: {}", it.topic, it.partition, it.problem.as_ref()?)));
    let row = |partitions: &[Verified]| {
        json!({
            "topic": partitions.first().map(|it| &it.topic),
            "compared": partitions.iter().map(|it| it.compared).sum::<u64>(),
            "unmirrored_offsets": partitions.iter().map(|it| it.unmirrored_offsets).sum::<i64>(),
            "expired_offsets": partitions.iter().map(|it| it.expired_offsets).sum::<i64>(),
            "problems": partitions.iter().filter(|it| it.problem.is_some()).count(),
        })
    };
    let printed = out.report(&json!(verification), || {
        let rows: Vec<_> = all.chunk_by(|a, b| a.topic == b.topic).map(row).collect();
        let columns = ["topic", "compared", "unmirrored_offsets", "expired_offsets", "problems"];
        with_notes(
            &table(&columns, &rows),
            problems.clone().chain(left_out(&verification.coverage, &verification.excluded_topics)),
        )
    });
    match problems.count() {
        0 => verification.coverage.require_certainty().and(printed),
        count => {
            Err(failed(format_args!("{count} of {} partitions failed the verification", all.len())))
        }
    }
}

pub(super) fn promotion(report: &Report, out: &mut Out) -> Outcome {
    warn(&report.warnings);
    let new_state = if report.dry_run { "would be promoted" } else { "promoted" };
    let (skips, last_note) = if report.dry_run {
        ("would skip", "Nothing was changed.")
    } else {
        ("skips", "Restart the clients with the destination's address.")
    };
    out.report(&json!(report), || {
        let rows = report.topics.iter().map(|it| {
            json!({
                "topic": it.topic,
                "state": if it.already_promoted { "already promoted" } else { new_state },
                "forced": it.forced,
                "lag_records": it.lag_records,
                "lag_time": it.lag_ms.map(show_duration),
            })
        });
        let forced = "The lag shown is the last that the mirror reported. Records produced to the source during that \
            lag time may be missing. \
                      Delete the local state of Streams applications.";
        let notes = [
            report.topics.iter().any(|it| it.forced).then(|| forced.to_owned()),
            (!report.groups.is_empty()).then(|| format!("Groups with offsets: {}", report.groups.join(", "))),
            report.skipped_schema_id.map(|id| {
                format!("Ottla's schema registry {skips} the ids up to {id}, so that it reuses none of the source's.")
            }),
            Some(last_note.to_owned()),
        ];
        let columns = ["topic", "state", "forced", "lag_records", "lag_time"];
        with_notes(&table(&columns, &rows.collect::<Vec<_>>()), notes.into_iter().flatten())
    })
}

pub(super) fn arrival(arrival: &Arrival, out: &mut Out) -> Outcome {
    out.report(&json!(arrival), || {
        let rows: Vec<_> = arrival.offsets.iter().map(|it| json!(it)).collect();
        let note = "Start the consumers with the destination's address.".to_owned();
        with_notes(&table(&["group", "topic", "partition", "offset"], &rows), [note].into_iter())
    })
}

fn left_out(coverage: &Coverage, excluded: &[String]) -> Vec<String> {
    let mut notes: Vec<_> =
        coverage.missing_topics.iter().map(|missing| missing.message.clone()).collect();
    for (title, topics) in [
        ("Source topics without a mirror topic", coverage.unmirrored_topics.as_slice()),
        ("Excluded topics, whose copy may be stale", excluded),
    ] {
        if !topics.is_empty() {
            notes.push(format!("{title}: {}", topics.join(", ")));
        }
    }
    notes
}

fn with_notes(table: &str, notes: impl Iterator<Item = String>) -> String {
    let notes: Vec<_> =
        notes.map(|note| with_selection(&crate::client::text::escape(&note))).collect();
    format!("{}\n\n{}", table.trim_end(), notes.join("\n")).trim_end().to_owned()
}
