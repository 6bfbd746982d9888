//! `kafka-streams-groups`.

mod describe;
mod internal_topics;
mod topology;

use std::collections::BTreeSet;

use ottla_protocol::messages::streams_group_describe_response::{DescribedGroup, Subtopology};

use super::group_tool::delete::{self, Deletion};
use super::group_tool::reset::{self, Reset};
use super::group_tool::{self, ACTIONS, Completion, GroupKind, takes_one_of};
use super::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::{Exit, error, parse, usage, validate};
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome};
use crate::io::offsets_file::Offsets;
use crate::io::output::Out;

const KIND: GroupKind = GroupKind::Streams;

pub(super) const SPEC: Spec = Spec {
    about: "Lists, describes and deletes streams groups, and resets their offsets.",
    flags: &[
        ("all-groups", "All streams groups instead of --group"),
        ("all-input-topics", "All source topics of the topology instead of --input-topic"),
        ("delete", "Delete streams groups, which must have no members"),
        (
            "delete-all-internal-topics",
            "With --delete or --reset-offsets --execute: also delete the repartition and changelog topics",
        ),
        ("delete-offsets", "Delete the committed offsets of one group in input topics"),
        ("describe", "Show the lag of the active tasks, or --members, --state or --topology"),
        ("dry-run", "With --reset-offsets: only show the new offsets"),
        ("execute", "With --reset-offsets: commit the new offsets"),
        ("export", "With --reset-offsets: print CSV for --from-file"),
        ("list", "List streams groups"),
        ("members", "With --describe: the members and their tasks"),
        ("offsets", "With --describe: the lag (the default)"),
        ("reset-offsets", "Reset the offsets of empty groups; needs --dry-run or --execute"),
        ("to-current", "Reset to the committed offset"),
        ("to-earliest", "Reset to the log start offset"),
        ("to-latest", "Reset to the end offset"),
        ("topology", "With --describe: the topology description, if the broker stores one"),
        ("verbose", "With --describe: also show epochs, offsets and target assignments"),
    ],
    values: &[
        BOOTSTRAP_SERVER,
        ("by-duration", "Reset to the first record of this recent period: PnDTnHnMnS"),
        COMMAND_CONFIG,
        (
            "delete-internal-topic",
            "With --reset-offsets --execute: also delete this topic; may be repeated",
        ),
        ("from-file", "Reset to the offsets in a CSV file"),
        ("group", "The streams group; may be repeated"),
        ("input-topic", "An input topic, or TOPIC:0,1 for some partitions; may be repeated"),
        ("shift-by", "Add this number, which may be negative, to the committed offsets"),
        ("timeout", "The timeout of each operation, in milliseconds"),
        ("to-datetime", "Reset to the first record at or after a time: YYYY-MM-DDTHH:mm:SS.sss"),
        ("to-offset", "Reset to this offset"),
    ],
    optional: &[(
        "state",
        "With --list: show the states, or only groups in these states; with --describe: the state",
    )],
};

const SCOPES: [&str; 2] = ["all-input-topics", "input-topic"];

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    let action = options.action(&ACTIONS).or_else(|error| usage(&SPEC, &error))?;
    validate(&SPEC, usage_error(&options, action))?;
    KIND.run(&options, async |cluster, out| match action {
        "list" => group_tool::list::run(KIND, &options, cluster, out).await,
        "describe" => describe::run(&options, cluster, out).await.map(Completion::complete_if),
        "delete" => delete_groups(&options, cluster, out).await,
        "reset-offsets" => reset_offsets(&options, cluster, out).await,
        _ => delete_offsets(&options, cluster, out).await,
    })
}

fn usage_error(options: &Options, action: &str) -> Option<String> {
    let views = ["members", "offsets", "state", "topology"];
    if let Some(error) = group_tool::usage_error(options, action, &views) {
        return Some(error);
    }
    let has_scope = SCOPES.iter().any(|name| options.has(name));
    let is_executed_reset = action == "reset-offsets" && options.has("execute");
    let all_internal = "delete-all-internal-topics";
    if action == "delete" && has_scope {
        let text =
            "Kafka Streams does not support topic-specific offset deletion from a streams group.";
        return Some(text.to_owned());
    }
    if action == "delete-offsets" && (!has_scope || !options.has("group")) {
        let text = "Option [delete-offsets] takes the [group] and one of these options: \
                    [all-input-topics], [input-topic]";
        return Some(text.to_owned());
    }
    if options.has(all_internal) && action == "reset-offsets" && !is_executed_reset {
        let text =
            "Option [delete-all-internal-topics] takes [execute] when [reset-offsets] is used.";
        return Some(text.to_owned());
    }
    if options.has(all_internal) && matches!(action, "list" | "describe" | "delete-offsets") {
        return Some(takes_one_of(all_internal, &["delete", "reset-offsets"]));
    }
    if options.has("delete-internal-topic") && !is_executed_reset {
        let text = "Option [delete-internal-topic] takes [reset-offsets] when [execute] is used.";
        return Some(text.to_owned());
    }
    if action == "reset-offsets" {
        return reset::missing_mode(options).or_else(|| reset::usage_error(options, SCOPES));
    }
    if options.has("execute") || options.has("dry-run") {
        return Some("Only Option [reset-offsets] accepts [execute] or [dry-run]".to_owned());
    }
    options.conflict(&[("input-topic", &["list", "describe"])])
}

async fn delete_groups(
    options: &Options,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome<Completion> {
    let names = KIND.select(options, cluster).await?;
    let deletion = Deletion::check(KIND, names, cluster).await?;
    // Read the topologies first: they are deleted with their groups.
    let mut internal = Vec::new();
    if options.has("delete-all-internal-topics") {
        for group in &deletion.groups {
            let (_, description) = cluster.require_streams_group(group, false).await?;
            internal.push((group.clone(), internal_topics::of(&description, out)?));
        }
    }
    let deleted = deletion.run(cluster, out).await?;
    internal.retain(|(group, topics)| deleted.groups.contains(group) && !topics.is_empty());
    Ok(deleted.completion.and(internal_topics::delete_with_groups(&internal, cluster, out).await?))
}

async fn reset_offsets(
    options: &Options,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome<Completion> {
    let mut reset = Reset::new(KIND, options)?;
    let scopes = group_tool::scopes(options, "input-topic")?;
    // Without a topology, only explicit partitions can be reset, and only to a fixed position.
    let needs_topology = options.has("all-input-topics") || reset.is_relative();
    let groups = KIND.select(options, cluster).await?;
    reset.check_export(&groups)?;
    let mut completion = Completion::Complete;
    for group in &groups {
        let description = match cluster.require_streams_group(group, false).await {
            Ok((_, description)) => Some(description),
            Err(failure) if failure.is_not_found() && !needs_topology => None,
            Err(failure) => return Err(nested(failure)),
        };
        let state = description.as_ref().map(|found| &*found.group_state);
        if reset.skip_if_active(group, state, out)? {
            continue;
        }
        let current = reset::committed_offsets(cluster, group).await.map_err(nested)?;
        let partitions = if options.has("all-input-topics")
            && let Some(found) = &description
        {
            input_partitions(found, &current)
        } else if scopes.is_empty() {
            Vec::new()
        } else {
            reset::existing_partitions(cluster, &scopes).await?
        };
        if !partitions.iter().all(|partition| current.contains_key(partition)) {
            let why = format!("One or more topics are not part of the group '{group}'.");
            reset.skip(group, &why, out)?;
            continue;
        }
        let was_reset = reset.run(group, partitions, &current, cluster, out).await?;
        let has_committed = was_reset && options.has("execute");
        if has_committed && let Some(description) = description {
            let deletion =
                internal_topics::delete_after_reset(options, &description, cluster, out).await?;
            completion = completion.and(deletion);
        }
    }
    Ok(reset.finish(out)?.and(completion))
}

async fn delete_offsets(
    options: &Options,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome<Completion> {
    let group = options.value("group").unwrap_or_default();
    if !options.has("all-input-topics") {
        let scopes = group_tool::scopes(options, "input-topic")?;
        return delete::committed_offsets(group, Vec::new(), &scopes, cluster, out).await;
    }
    let (_, description) = cluster.require_streams_group(group, false).await.map_err(nested)?;
    let current = reset::committed_offsets(cluster, group).await.map_err(nested)?;
    let partitions = input_partitions(&description, &current);
    delete::committed_offsets(group, partitions, &[], cluster, out).await
}

fn subtopologies(group: &DescribedGroup) -> impl Iterator<Item = &Subtopology> {
    group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten())
}

/// The topics that the application reads, without its repartition topics.
fn source_topics(group: &DescribedGroup) -> BTreeSet<&str> {
    subtopologies(group).flat_map(|sub| &sub.source_topics).map(|topic| &**topic).collect()
}

/// The partitions of the source topics in which the group has committed offsets.
fn input_partitions(group: &DescribedGroup, committed: &Offsets) -> Vec<TopicPartition> {
    let topics = source_topics(group);
    committed.keys().filter(|partition| topics.contains(&*partition.topic)).cloned().collect()
}

/// Formats a broker's error as Kafka's tool does where it wraps the exception twice.
fn nested(failure: Failure) -> Failure {
    match failure {
        Failure::Refused(_) => Failure::Failed(format!(
            "java.util.concurrent.ExecutionException: {}",
            error::with_class(&failure)
        )),
        other => other,
    }
}
