//! `--reset-offsets`: the target, the plan for one group, and its output.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::{Column, Completion, GroupKind, print_error, print_table, width};
use crate::client::admin::reset::{OffsetReset, ResetTarget, TopicScope};
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome, failed, print_tool_error};
use crate::io::offsets_file::{Offsets, OffsetsFile, file_of, offsets_of};
use crate::io::output::Out;
use crate::kafka_tools::options::Options;
use crate::kafka_tools::terminal::shown;
use crate::kafka_tools::{error, join, join_with};
use crate::time::{parse_iso_duration, parse_time};

/// The options that choose the target, sorted. `kafka-share-groups` lacks `by-duration` and `shift-by`.
pub(in crate::kafka_tools) const TARGETS: [&str; 8] = [
    "by-duration",
    "from-file",
    "shift-by",
    "to-current",
    "to-datetime",
    "to-earliest",
    "to-latest",
    "to-offset",
];

/// A reset of one or more groups.
pub(in crate::kafka_tools) struct Reset {
    kind: GroupKind,
    to: ResetTarget,
    file: Option<OffsetsFile>,
    should_execute: bool,
    should_export: bool,
    /// The number of `--group` options. Unless it is 1, the files that are read and exported have a group column.
    named_groups: usize,
    /// The groups handled so far, each with its new offsets.
    plans: Vec<(String, Vec<OffsetReset>)>,
    completion: Completion,
}

impl Reset {
    pub(in crate::kafka_tools) fn new(kind: GroupKind, options: &Options) -> Outcome<Self> {
        let to = target(options)?;
        let file = file_of(&to)?;
        let named_groups = options.values("group").len();
        if named_groups != 1 && file.as_ref().is_some_and(|file| !file.names_groups()) {
            return Err(failed("the file has no group column, so it needs exactly one --group"));
        }
        let (should_execute, should_export) = (options.has("execute"), options.has("export"));
        let (plans, completion) = (Vec::new(), Completion::Complete);
        Ok(Self { kind, to, file, should_execute, should_export, named_groups, plans, completion })
    }

    /// Rejects an export in which a spreadsheet would evaluate one of the group ids. An apostrophe before the id would
    /// break `--from-file`.
    pub(in crate::kafka_tools) fn check_export(&self, groups: &[String]) -> Outcome {
        if self.should_export
            && self.named_groups != 1
            && let Some(group) = groups.iter().find(|group| may_start_formula(group))
        {
            return Err(Failure::Usage(format!(
                "Nothing was reset or exported: a spreadsheet would run the group id {group:?} as a formula. Export \
                 that group alone with one --group, which omits its id, or with `ottla group reset -o json`."
            )));
        }
        Ok(())
    }

    /// Whether the new offsets depend on the current ones.
    pub(in crate::kafka_tools) fn is_relative(&self) -> bool {
        matches!(self.to, ResetTarget::Current | ResetTarget::Shift(_))
    }

    /// Leaves a group unchanged, and prints why.
    pub(in crate::kafka_tools) fn skip(
        &mut self,
        group: &str,
        why: &str,
        out: &mut Out,
    ) -> Outcome {
        // `kafka-share-groups` prints no table for an empty plan.
        if self.kind != GroupKind::Share {
            self.plans.push((group.to_owned(), Vec::new()));
        }
        self.completion = Completion::Incomplete;
        print_error(out, why)
    }

    /// Skips a group that has members. Returns whether it did.
    pub(in crate::kafka_tools) fn skip_if_active(
        &mut self,
        group: &str,
        state: Option<&str>,
        out: &mut Out,
    ) -> Outcome<bool> {
        let Some(state) = state.filter(|state| is_active(state)) else { return Ok(false) };
        let why = format!(
            "Assignments can only be reset if the group '{group}' is inactive, but the current \
             state is {state}."
        );
        self.skip(group, &why, out).map(|()| true)
    }

    /// Plans the new offsets of `partitions`, or of those in the file, and applies them with `--execute`.
    /// Returns false if it skipped the group.
    pub(in crate::kafka_tools) async fn run(
        &mut self,
        group: &str,
        partitions: Vec<TopicPartition>,
        current: &Offsets,
        cluster: &mut Cluster,
        out: &mut Out,
    ) -> Outcome<bool> {
        if self.file.as_ref().is_some_and(|file| file.of(group).is_none()) {
            let why = format!("No reset plan for group {group} found.");
            let before = self.completion;
            self.skip(group, &why, out)?;
            if self.named_groups == 0 {
                // With `--all-groups`, the file selects the groups.
                self.completion = before;
            }
            return Ok(false);
        }
        let from_file = offsets_of(self.file.as_ref(), group)?;
        let partitions = from_file.map_or(partitions, |file| file.keys().cloned().collect());
        check_leaders(cluster, &partitions).await?;
        let mut current = current.clone();
        if self.kind == GroupKind::Share && self.is_relative() && !current.is_empty() {
            current = cluster.share_reset_starts(group, &partitions, &self.to).await?;
        }
        let plan =
            cluster.plan_partition_resets(group, partitions, &current, &self.to, from_file).await;
        let plan = plan.map_err(|failure| match (&self.to, failure) {
            // Kafka's tools treat a shift without a committed offset as a usage error.
            (ResetTarget::Shift(_), Failure::Failed(text)) => Failure::Usage(text),
            (_, failure) => failure,
        })?;
        warn_about_adjustments(&plan, out)?;
        if self.kind == GroupKind::Share && plan.is_empty() {
            return Ok(true);
        }
        if self.should_execute {
            // The tool's kind chooses the request, so the broker rejects a group of another type.
            let offsets = plan.iter().map(|one| (one.partition.clone(), one.to)).collect();
            let altered = match self.kind {
                GroupKind::Share => cluster.alter_share_group_offsets(group, &offsets).await,
                _ => cluster.alter_consumer_group_offsets(group, &offsets).await,
            };
            altered.map_err(|failure| self.rejection(failure, &offsets))?;
        }
        self.plans.push((group.to_owned(), plan));
        Ok(true)
    }

    /// Words a rejected change as Kafka's tools do. That text may lack the cause, so it goes to standard error.
    fn rejection(&self, failure: Failure, offsets: &Offsets) -> Failure {
        let Failure::Refused(_) = failure else { return failure };
        print_tool_error(error::with_class(&failure));
        let text = format!(
            "Failed altering group offsets for the following partitions: [{}]",
            join_with(offsets.keys(), ", ")
        );
        Failure::Failed(match self.kind {
            GroupKind::Share => format!("{} {text}", error::message_of(&failure)),
            _ => text,
        })
    }

    /// Prints the new offsets as a table or, with `--export`, as CSV. A skipped group makes the reset incomplete.
    pub(in crate::kafka_tools) fn finish(&self, out: &mut Out) -> Outcome<Completion> {
        self.print(out).map(|()| self.completion)
    }

    fn print(&self, out: &mut Out) -> Outcome {
        let rows =
            || self.plans.iter().flat_map(|(group, plan)| plan.iter().map(move |one| (group, one)));
        if self.should_export {
            for (group, OffsetReset { partition, to, .. }) in rows() {
                let row = format!("{},{},{to}", csv(&partition.topic), partition.partition);
                let group = if self.named_groups == 1 { String::new() } else { csv(group) + "," };
                out.line(&shown(&(group + &row)))?;
            }
        }
        out.line("")?;
        if self.should_export || self.plans.is_empty() {
            return Ok(());
        }
        let topics = || rows().map(|(_, one)| &one.partition.topic);
        let [group_width, topic_width, offset_width] = match self.kind {
            GroupKind::Streams => [30, 30, 15],
            _ => [width(self.plans.iter().map(|(group, _)| group)), width(topics()), 0],
        };
        let columns = [
            Column::fixed("GROUP", group_width, rows().map(|(group, _)| group)),
            Column::fixed("TOPIC", topic_width, topics()),
            Column::fixed("PARTITION", 10, rows().map(|(_, one)| one.partition.partition)),
            Column::fixed("NEW-OFFSET", offset_width, rows().map(|(_, one)| one.to)),
        ];
        print_table(out, columns.map(Some))
    }
}

/// Whether a group in this state has members.
pub(in crate::kafka_tools) fn is_active(state: &str) -> bool {
    !matches!(state, "Empty" | "Dead")
}

/// Returns an error message unless the options give one target, and one of `scopes` or a file.
pub(in crate::kafka_tools) fn usage_error(options: &Options, scopes: [&str; 2]) -> Option<String> {
    if !TARGETS.iter().any(|name| options.has(name)) {
        let all = super::bracketed(&TARGETS);
        return Some(format!(
            "Option '[reset-offsets]' requires one of the following scenarios: [{all}]"
        ));
    }
    let [all, named] = scopes;
    let has_scope = options.has(all) || options.has(named) || options.has("from-file");
    let text = format!("One of the reset scopes should be defined: --{all}, --{named}.");
    options.exclusive(&TARGETS).or_else(|| (!has_scope).then_some(text))
}

/// Returns an error message unless `--execute` or `--dry-run` is given, which the newer tools require.
pub(in crate::kafka_tools) fn missing_mode(options: &Options) -> Option<String> {
    (!options.has("execute") && !options.has("dry-run"))
        .then(|| "Option [reset-offsets] takes the option: [execute] or [dry-run]".to_owned())
}

/// The partitions that `scopes`, which is not empty, selects. Fails with Kafka's message if one does not exist.
pub(in crate::kafka_tools) async fn existing_partitions(
    cluster: &mut Cluster,
    scopes: &[TopicScope],
) -> Outcome<Vec<TopicPartition>> {
    let topics: BTreeSet<_> = scopes.iter().map(|scope| scope.topic.clone()).collect();
    let existing = match cluster.partitions_of(&Vec::from_iter(topics)).await {
        Err(failure @ Failure::NotFound(_)) => {
            print_tool_error(failure);
            return Err(failed("This server does not host this topic-partition."));
        }
        existing => BTreeSet::from_iter(existing?),
    };
    let selected = BTreeSet::from_iter(cluster.resolve_scopes("", scopes).await?);
    match join(selected.difference(&existing)) {
        missing if missing.is_empty() => Ok(selected.into_iter().collect()),
        missing => Err(failed(format_args!("The partitions \"{missing}\" do not exist"))),
    }
}

/// Fails at once if a partition is offline, as Kafka's tools do.
async fn check_leaders(cluster: &mut Cluster, partitions: &[TopicPartition]) -> Outcome {
    let wanted = BTreeSet::from_iter(partitions);
    let topics: BTreeSet<_> = partitions.iter().map(|partition| partition.topic.clone()).collect();
    let topics = cluster.topics_without_waiting(&Vec::from_iter(topics)).await?;
    let offline = topics.iter().flat_map(|topic| {
        let parts = topic.partitions.iter().filter(|part| part.leader_id < 0);
        parts.map(|part| {
            TopicPartition::new(topic.name.as_deref().unwrap_or_default(), part.partition_index)
        })
    });
    match join(offline.filter(|partition| wanted.contains(partition))) {
        names if names.is_empty() => Ok(()),
        names => Err(failed(format_args!("The partitions \"{names}\" have no leader"))),
    }
}

/// A group's committed offsets.
pub(in crate::kafka_tools) async fn committed_offsets(
    cluster: &mut Cluster,
    group: &str,
) -> Outcome<Offsets> {
    let committed = cluster.list_consumer_group_offsets(group).await?;
    Ok(committed.into_iter().map(|(partition, one)| (partition, one.offset)).collect())
}

fn target(options: &Options) -> Outcome<ResetTarget> {
    let number = |name| {
        let number = options.parse_number::<i64>(name).map_err(Failure::Failed)?;
        number.ok_or_else(|| Failure::Usage(format!("Option {name} requires an argument")))
    };
    let text = |name| options.value(name).unwrap_or_default();
    let option = TARGETS.into_iter().find(|name| options.has(name)).unwrap_or_default();
    match option {
        "to-earliest" => Ok(ResetTarget::Earliest),
        "to-latest" => Ok(ResetTarget::Latest),
        "to-current" => Ok(ResetTarget::Current),
        "to-offset" => number(option).map(ResetTarget::Offset),
        "shift-by" => number(option).map(ResetTarget::Shift),
        "to-datetime" => datetime(text(option)).map(ResetTarget::Time),
        "by-duration" => {
            parse_iso_duration(text(option)).map(ResetTarget::Duration).map_err(failed)
        }
        _ => Ok(ResetTarget::File(PathBuf::from(text("from-file")))),
    }
}

/// Parses `--to-datetime`. Kafka rejects every number; only those that are clearly epoch milliseconds pass here.
fn datetime(text: &str) -> Outcome<i64> {
    const MILLIS_DIGITS: usize = 13;
    if text.parse::<u64>().is_ok_and(|number| number != 0) && text.len() != MILLIS_DIGITS {
        return Err(failed(format_args!("invalid time {text}: expected YYYY-MM-DDTHH:mm:SS.sss")));
    }
    parse_time(text).map_err(failed)
}

/// Whether a cell could begin a formula in this id. The message about a skipped group has the id without CSV's quotes.
fn may_start_formula(group: &str) -> bool {
    let mut cells = group.split([',', ';', '\t', '\r', '\n']);
    cells.any(|cell| cell.trim_start_matches([' ', '"']).starts_with(['=', '+', '-', '@']))
}

/// Quotes a CSV field as Kafka's tool does: if it is long or may contain special characters.
fn csv(text: &str) -> String {
    const LONG: usize = 24;
    if text.len() > LONG || text.contains(|c: char| c <= ',') {
        return format!("\"{}\"", text.replace('"', "\"\""));
    }
    text.to_owned()
}

/// Prints Kafka's warning for each requested offset that is out of range.
fn warn_about_adjustments(moves: &[OffsetReset], out: &mut Out) -> Outcome {
    for one in moves {
        if let Some(requested) = one.outside {
            let (what, end) =
                if requested > one.to { ("higher", "latest") } else { ("lower", "earliest") };
            print_tool_error(format_args!(
                "WARN New offset ({requested}) is {what} than {end} offset for topic partition {}. Value \
                 will be set to {}",
                one.partition, one.to
            ));
        }
        if one.nothing_since {
            out.line(&format!(
                "\nWarn: Partition {} from topic {} is empty. Falling back to latest known offset.",
                one.partition.partition, one.partition.topic
            ))?;
        }
    }
    Ok(())
}
