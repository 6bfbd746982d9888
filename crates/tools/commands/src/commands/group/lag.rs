//! `ottla group lag`: shows the consumer lag, once or continuously.

use std::io::IsTerminal;
use std::time::Duration;

use ottla_protocol::private_tags::QueueStatus;
use ottla_security::Operation;
use serde_json::{Value, json};

use super::group_not_found;
use crate::client::Cluster;
use crate::client::admin::groups::Group;
use crate::client::admin::lag::{GroupLag, PartitionLag};
use crate::client::admin::lag_causes::{LagCause, Observed};
use crate::client::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::client::admin::share_deliveries::DeliveriesByPartition;
use crate::client::advice::OTTLA;
use crate::failure::{Failure, Outcome, print_error};
use crate::io::output::{CLEAR_SCREEN, Format, Out, array, cell, table};
use crate::runtime::until_signal;
use crate::shared::optional;
use crate::shared::problems::first_failure;

pub(crate) const EXAMPLES: &str = "\
Examples:
  ottla group lag                     # all groups
  ottla group lag audit --watch       # refresh every two seconds
  ottla group lag audit --max 1000    # exit code 1 if the lag exceeds 1000 records

In an assigned partition without a committed offset, all records count as lag. With --max, a named
group without offsets and assignments fails the command.

If a coordinator or a partition is unavailable, the total lag is shown as unknown, the missing part
is named on standard error, and the command fails.";

/// The most partitions that an error message names; the output has all of them.
const NAMED_MAX: usize = 5;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Group IDs; all groups by default
    #[arg(value_name = "GROUP")]
    groups: Vec<String>,
    /// Refresh until interrupted with Ctrl-C
    #[arg(short, long)]
    watch: bool,
    /// Refresh interval in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 2.0, requires = "watch")]
    interval: f64,
    /// Fail if the lag of any group exceeds this number of records
    #[arg(long, value_name = "RECORDS", conflicts_with = "watch", value_parser = clap::value_parser!(i64).range(0..))]
    max: Option<i64>,
}

/// The lag of the groups, and what could not be measured.
#[derive(Default)]
struct Report {
    groups: Vec<Value>,
    failures: Vec<Failure>,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    if !args.watch {
        out.outlive_reader();
        let Report { groups, mut failures } = fetch_lag(args, cluster).await?;
        if !groups.is_empty() || failures.is_empty() {
            out.report_each(&groups, text)?;
            out.flush()?;
        }
        failures.extend(check_max_lag(&groups, args.max).err());
        return first_failure(failures);
    }
    let every = Duration::try_from_secs_f64(args.interval).ok().filter(|it| !it.is_zero());
    let every = every.ok_or_else(|| {
        Failure::Usage(format!(
            "--interval {} is not a valid duration; expected seconds above 0",
            args.interval
        ))
    })?;
    let screen = out.format == Format::Table && std::io::stdout().is_terminal();
    until_signal(async {
        loop {
            let Report { groups, failures } = fetch_lag(args, cluster).await?;
            if failures.iter().any(Failure::is_not_found) {
                return first_failure(failures);
            }
            if screen {
                out.raw(CLEAR_SCREEN.as_bytes())?;
            }
            out.report_each(&groups, text)?;
            out.flush()?;
            failures.iter().for_each(|failure| print_error(format_args!("ottla: {failure}")));
            tokio::time::sleep(every).await;
        }
    })
    .await
}

async fn fetch_lag(args: &Args, cluster: &mut Cluster) -> Outcome<Report> {
    let is_named = !args.groups.is_empty();
    let mut names = args.groups.clone();
    let mut report = Report::default();
    if !is_named {
        let listing = cluster.list_available_groups().await?;
        names = listing.groups.iter().map(|group| group.group_id.to_string()).collect();
        report.failures = listing.failures;
    }
    for name in names {
        match measure(&name, cluster).await {
            Ok((group, lag)) => {
                if args.max.is_some() && lag.partitions.is_empty() {
                    let message = format!(
                        "--max checks nothing for group {name:?}: it has no committed offset or assignment in a \
                         topic that the user may describe"
                    );
                    if is_named {
                        let advice =
                            "start its consumers, or allow the user to describe its topics";
                        report.failures.push(Failure::Failed(format!("{message}; {advice}")));
                    } else {
                        // A cluster also has groups that consume nothing, such as those of Connect's workers.
                        print_error(format_args!("ottla: warning: {message}"));
                    }
                }
                report.failures.extend(unknown_part(&name, &lag));
                report.groups.push(value(&group, &lag, cluster).await);
            }
            // A listed group may have been deleted since.
            Err(failure) if failure.is_not_found() => {
                if is_named {
                    report.failures.push(failure);
                }
            }
            Err(failure) => {
                report.groups.push(json!({
                    "group": name, "state": null, "lag": null, "partitions": [],
                    "error": failure.to_string(),
                }));
                report.failures.push(unknown(&name, &failure));
            }
        }
    }
    Ok(report)
}

async fn measure(name: &str, cluster: &mut Cluster) -> Outcome<(Group, GroupLag)> {
    let group = cluster.describe_any_group(name).await?;
    let lag = of_group(&group, cluster).await?;
    if lag.partitions.is_empty() && group.state == "Dead" {
        return Err(group_not_found(name));
    }
    Ok((group, lag))
}

/// Measures the lag. Without a committed offset, it counts from the log start offset: the member may be stuck on
/// its first record.
pub(super) async fn of_group(group: &Group, cluster: &mut Cluster) -> Outcome<GroupLag> {
    let mut lag = cluster.measure_group_lag(group).await?;
    if group.kind == "share" && lag.partitions.iter().any(may_trail) {
        optional::fetch(cluster, async |it| correct_starts(&group.id, &mut lag, it).await).await;
    }
    let mut rows: Vec<_> = lag
        .partitions
        .iter_mut()
        .filter(|row| row.committed.is_none() && row.member.is_some())
        .collect();
    rows.retain(|row| row.end > Some(0) && !lag.unknown.contains_key(&row.partition));
    if rows.is_empty() {
        return Ok(lag);
    }
    let wanted: Vec<_> =
        rows.iter().map(|row| (row.partition.clone(), OffsetSpec::Earliest)).collect();
    let (starts, _) =
        cluster.list_offsets_partial(&wanted, IsolationLevel::default()).await.unwrap_or_default();
    for row in rows {
        let start = starts.get(&row.partition).copied().flatten();
        row.told_lag = row.end.zip(start).map(|(end, start)| (end - start).max(0));
        if row.told_lag.is_none() {
            lag.unknown
                .insert(row.partition.clone(), "the leader returned no start offset".to_owned());
        }
    }
    Ok(lag)
}

/// Whether a share group has finished records after the start offset that its coordinator reports.
fn may_trail(row: &PartitionLag) -> bool {
    let offsets = row.end.zip(row.committed.as_ref()).map(|(end, start)| end - start.offset);
    offsets > row.lag()
}

/// Apache Kafka and earlier releases report a start offset that trails the acknowledgements.
async fn correct_starts(group: &str, lag: &mut GroupLag, cluster: &mut Cluster) -> Outcome {
    if cluster.is_denied_on_cluster(Operation::ClusterAction).await? {
        return Ok(());
    }
    let positions = cluster.share_group_positions(group, |_| true).await?;
    for row in &mut lag.partitions {
        if let (Some(start), Some(exact)) = (&mut row.committed, positions.get(&row.partition)) {
            // The members may have passed the end offset since it was read.
            start.offset = start.offset.max(exact.start.min(row.end.unwrap_or(i64::MAX)));
        }
    }
    Ok(())
}

/// The failure for a group whose lag could not be measured at all.
pub(super) fn unknown(group: &str, cause: &Failure) -> Failure {
    let message = format!("the lag of group {group} is unknown: {cause}");
    match cause {
        Failure::Unreachable(_) => Failure::Unreachable(message),
        _ => Failure::Failed(message),
    }
}

/// The failure that names the partitions whose lag is unknown, if there are any.
pub(super) fn unknown_part(group: &str, lag: &GroupLag) -> Option<Failure> {
    let named = lag.unknown.iter().take(NAMED_MAX);
    let mut named: Vec<_> = named.map(|(partition, why)| format!("{partition} ({why})")).collect();
    let count = lag.unknown.len();
    named.extend((count > NAMED_MAX).then(|| format!("and {} more", count - NAMED_MAX)));
    (count > 0).then(|| {
        Failure::Failed(format!(
            "the lag of group {group} is unknown in {count} partition(s): {}; run `{OTTLA} cluster \
             health`",
            named.join(", ")
        ))
    })
}

/// If a part of the lag is unknown, `lag` is null, and `known_lag` is the sum of the rest.
pub(super) async fn value(group: &Group, lag: &GroupLag, cluster: &mut Cluster) -> Value {
    let rows = Vec::from_iter(&lag.partitions);
    let mut observed = Observed::default();
    let mut deliveries = DeliveriesByPartition::new();
    optional::fetch(cluster, async |c| {
        c.find_deliveries(group, &rows, &mut observed.waiting, &mut deliveries).await
    })
    .await;
    let limit = optional::limit(cluster);
    let causes =
        cluster.find_lag_causes(group, &lag.partitions, &observed, &deliveries, limit).await;
    let partitions = lag.partitions.iter().map(|row| {
        let mut value = json!({
            "topic": row.partition.topic,
            "partition": row.partition.partition,
            "committed": row.committed.as_ref().map(|committed| committed.offset),
            "end": row.end,
            "lag": row.lag(),
            "client_id": row.member.as_ref().map(|member| member.client_id.as_str()),
            "host": row.member.as_ref().map(|member| member.host.as_str()),
        });
        if let (Some(why), Some(fields)) = (lag.unknown.get(&row.partition), value.as_object_mut())
        {
            fields.insert("error".to_owned(), why.as_str().into());
        }
        if group.kind == "share"
            && let Some(fields) = value.as_object_mut()
        {
            fields.insert(
                "waiting".to_owned(),
                observed.waiting.get(&row.partition).map(|it| it.count).into(),
            );
            fields.extend(delivery_fields(deliveries.get(&row.partition)));
        }
        value
    });
    let known = total(&lag.partitions);
    let mut value = json!({
        "group": group.id,
        "state": group.state,
        "lag": lag.unknown.is_empty().then_some(known),
        "partitions": partitions.collect::<Vec<_>>(),
        "causes": causes.into_iter().map(|cause| cause_value(cause, &group.id)).collect::<Vec<_>>(),
    });
    if !lag.unknown.is_empty()
        && let Some(fields) = value.as_object_mut()
    {
        fields.insert("known_lag".to_owned(), known.into());
    }
    value
}

fn delivery_fields(report: Option<&QueueStatus>) -> impl Iterator<Item = (String, Value)> {
    let fields = [
        ("in_flight", report.map(|it| it.in_flight)),
        ("expired_locks", report.map(|it| it.expired_locks)),
        ("dead_letters", report.map(|it| it.dead_letters)),
        ("discarded", report.map(|it| it.discarded)),
    ];
    fields.into_iter().map(|(name, count)| (name.to_owned(), count.into()))
}

fn cause_value(cause: LagCause, group: &str) -> Value {
    let mut value = json!({"cause": cause.name, "message": cause.message});
    if let (Some(record), Some(fields)) = (cause.record, value.as_object_mut()) {
        let record = json!({
            "topic": record.partition.topic, "partition": record.partition.partition,
            "offset": record.offset, "command": record.command(),
            "skip_command": (cause.name == "member").then(|| record.skip_command(group)),
        });
        fields.insert("record".to_owned(), record);
    }
    value
}

/// Sums the known lags. An offset beyond the end does not cancel out the lag of other partitions.
pub(super) fn total<'a>(partitions: impl IntoIterator<Item = &'a PartitionLag>) -> i64 {
    let lags = partitions.into_iter().filter_map(PartitionLag::lag);
    lags.map(|records| records.max(0)).fold(0, i64::saturating_add)
}

fn text(group: &Value) -> String {
    let member = |name| cell(group.get(name));
    if group.get("error").is_some() {
        return format!("Group {}: state and lag unknown\n", member("group"));
    }
    let (total, partitions) = (total_text(group), details(group));
    format!("Group {}: {}, total lag {total}\n{partitions}", member("group"), member("state"))
}

pub(super) fn total_text(group: &Value) -> String {
    match (group.get("lag").and_then(Value::as_i64), group.get("known_lag")) {
        (Some(lag), _) => lag.to_string(),
        (None, Some(known)) => format!("unknown (at least {known})"),
        (None, None) => "unknown".to_owned(),
    }
}

/// The lag of each partition, followed by its causes.
pub(super) fn details(group: &Value) -> String {
    let mut text = partition_table(group);
    for cause in array(group, "causes") {
        text += &format!("\nCause: {}\n", cell(cause.get("message")));
        if let Some(record) = cause.get("record") {
            let [topic, partition, offset, command] =
                ["topic", "partition", "offset", "command"].map(|name| cell(record.get(name)));
            text += &format!(
                "  Show the record at offset {offset} of {topic}-{partition}: {command}\n"
            );
            if let Some(skip) = record.get("skip_command").filter(|it| !it.is_null()) {
                let advice = "If it cannot be processed, stop the members and skip it";
                text += &format!("  {advice}: {}\n", cell(Some(skip)));
            }
        }
    }
    text
}

/// A blank line and the lag of each partition; empty if the group has none.
fn partition_table(group: &Value) -> String {
    let mut columns = vec!["topic", "partition", "committed", "end", "lag", "client_id", "host"];
    for name in ["in_flight", "waiting", "expired_locks", "dead_letters", "discarded"] {
        let is_counted = |row: &Value| row.get(name).and_then(Value::as_i64) > Some(0);
        columns.extend(array(group, "partitions").iter().any(is_counted).then_some(name));
    }
    columns.extend(group.get("known_lag").map(|_| "error"));
    match array(group, "partitions") {
        [] => String::new(),
        partitions => format!("\n{}", table(&columns, partitions)),
    }
}

fn check_max_lag(groups: &[Value], max: Option<i64>) -> Outcome {
    let Some(max) = max else { return Ok(()) };
    let lag = |group: &Value| group.get("lag").and_then(Value::as_i64).unwrap_or(0);
    let Some(group) = groups.iter().find(|group| lag(group) > max) else { return Ok(()) };
    let (name, lag) = (group["group"].as_str().unwrap_or_default(), lag(group));
    Err(Failure::Failed(format!(
        "group {name} has a lag of {lag} records, above the maximum of {max}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::TopicPartition;
    use crate::client::admin::groups::CommittedOffset;

    #[test]
    fn an_offset_beyond_the_end_does_not_hide_the_lag_of_other_partitions() {
        let row = |(index, offset)| PartitionLag {
            partition: TopicPartition::new("t", index),
            committed: Some(CommittedOffset {
                offset,
                leader_epoch: None,
                metadata: String::new(),
            }),
            end: Some(18),
            member: None,
            told_lag: None,
        };
        assert_eq!(total(&[(0, 2), (1, i64::MAX), (2, i64::MAX), (3, 17)].map(row)), 17);
    }
}
