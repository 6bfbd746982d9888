//! `kafka-share-groups`.

use std::iter::repeat_n;

use super::group_tool::delete::Deletion;
use super::group_tool::reset::{self, Reset};
use super::group_tool::{
    self, ACTIONS, Column, Completion, GroupKind, coordinator_address, or_missing, print_error,
    print_table, takes_one_of, without_class,
};
use super::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::terminal::{print_notice, shown};
use super::{Exit, error, parse, usage, validate};
use crate::client::Cluster;
use crate::client::admin::groups::Group;
use crate::failure::{Failure, Outcome, print_tool_error};
use crate::io::offsets_file::Offsets;
use crate::io::output::{Out, partition_lists};

const KIND: GroupKind = GroupKind::Share;

pub(super) const SPEC: Spec = Spec {
    about: "Lists, describes and deletes share groups, and resets their start offsets.",
    flags: &[
        ("all-groups", "With --describe or --delete: all share groups instead of --group"),
        ("all-topics", "With --reset-offsets: all topics of the group instead of --topic"),
        ("delete", "Delete share groups, which must have no members"),
        ("delete-offsets", "Delete the state of an empty group in each --topic"),
        ("describe", "Show start offsets and lag, or --members or --state"),
        ("dry-run", "With --reset-offsets: only show the new start offsets"),
        ("execute", "With --reset-offsets: apply the new start offsets"),
        ("export", "With --reset-offsets: print CSV for --from-file"),
        ("list", "List share groups"),
        ("members", "With --describe: the members and their assignments"),
        ("offsets", "With --describe: start offsets and lag (the default)"),
        (
            "reset-offsets",
            "Reset the start offsets of an empty group; needs --dry-run or --execute",
        ),
        ("to-current", "Reset to the current start offset"),
        ("to-earliest", "Reset to the log start offset"),
        ("to-latest", "Reset to the end offset"),
        ("verbose", "With --describe: also show epochs"),
    ],
    values: &[
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        ("from-file", "Reset to the offsets in a CSV file"),
        ("group", "The share group; may be repeated with --describe and --delete"),
        ("timeout", "The timeout of each operation, in milliseconds"),
        ("to-datetime", "Reset to the first record at or after a time: YYYY-MM-DDTHH:mm:SS.sss"),
        ("to-offset", "Reset to this offset"),
        ("topic", "A topic or, with --reset-offsets, TOPIC:0,1; may be repeated"),
    ],
    optional: &[(
        "state",
        "With --list: show the states, or only groups in these states; with --describe: the state",
    )],
};

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    let action = options.action(&ACTIONS).or_else(|error| usage(&SPEC, &error))?;
    validate(&SPEC, usage_error(&options, action))?;
    KIND.run(&options, async |cluster, out| match action {
        "list" => group_tool::list::run(KIND, &options, cluster, out).await,
        "describe" => describe(&options, cluster, out).await,
        "delete" => {
            let names = KIND.select(&options, cluster).await?;
            Deletion::check(KIND, names, cluster)
                .await?
                .run(cluster, out)
                .await
                .map(|it| it.completion)
        }
        "reset-offsets" => reset_offsets(&options, cluster, out).await,
        _ => delete_offsets(&options, cluster, out).await,
    })
}

fn usage_error(options: &Options, action: &str) -> Option<String> {
    const SCOPES: [&str; 3] = ["all-topics", "from-file", "topic"];
    const TARGETS: [&str; 6] =
        ["from-file", "to-current", "to-datetime", "to-earliest", "to-latest", "to-offset"];
    let lacks = |names: &[&str]| !names.iter().any(|name| options.has(name));
    let own = match action {
        "delete" if !lacks(&["topic", "all-topics"]) => {
            Some("Option [delete] does not take the options [topic] or [all-topics].".to_owned())
        }
        "delete-offsets" if lacks(&["group"]) || lacks(&["topic"]) => {
            Some("Option [delete-offsets] takes the following options: [group], [topic]".to_owned())
        }
        "reset-offsets" if lacks(&["group"]) => {
            Some("Option [reset-offsets] takes the option: [group]".to_owned())
        }
        "reset-offsets" if lacks(&SCOPES) => Some(takes_one_of(action, &SCOPES)),
        "reset-offsets" if lacks(&TARGETS) => Some(takes_one_of(action, &TARGETS)),
        "reset-offsets" => reset::missing_mode(options)
            .or_else(|| options.exclusive(&SCOPES))
            .or_else(|| options.exclusive(&TARGETS)),
        _ => options.conflict(&[("topic", &["list", "describe"])]),
    };
    own.or_else(|| group_tool::usage_error(options, action, &["members", "offsets", "state"]))
}

async fn describe(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome<Completion> {
    let mut names = KIND.select(options, cluster).await?;
    names.sort();
    let mut groups = Vec::new();
    for name in &names {
        groups.push(cluster.require_share_group(name).await?);
    }
    let verbose = options.has("verbose");
    for group in &groups {
        if !options.has("members") && !options.has("state") {
            print_offsets(&group.id, verbose, cluster, out).await?;
            continue;
        }
        match group.state.as_str() {
            "Dead" => print_error(out, &format!("Share group '{}' does not exist.", group.id))?,
            "Empty" => {
                print_notice(&format!("Share group '{}' has no active members.", group.id));
            }
            _ => {}
        }
        if options.has("state") {
            print_state(group, &coordinator_address(cluster, group), verbose, out)?;
        } else if !group.members.is_empty() {
            print_members(group, verbose, out)?;
        }
    }
    Ok(Completion::complete_if(groups.iter().all(|group| group.state != "Dead")))
}

async fn print_offsets(
    group: &str,
    verbose: bool,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome {
    let mut rows = Vec::new();
    for (partition, state) in cluster.describe_share_partitions(group).await? {
        if let Err(failure) = &state {
            print_tool_error(format_args!("WARN {failure}"));
        }
        rows.push((partition, state.ok().filter(|state| state.start.is_some())));
    }
    if rows.is_empty() {
        return out.line(&format!("\nShare group '{}' has no offset information.", shown(group)));
    }
    let states = || rows.iter().map(|(_, state)| *state);
    let epochs = states().map(|state| or_missing(state.and_then(|state| state.leader_epoch)));
    let starts = states().map(|state| or_missing(state.and_then(|state| state.start)));
    let lags = states().map(|state| or_missing(state.and_then(|state| state.lag)));
    let columns = [
        Some(Column::names("GROUP", repeat_n(group, rows.len()))),
        Some(Column::names("TOPIC", rows.iter().map(|(partition, _)| &partition.topic))),
        Some(Column::fixed("PARTITION", 10, rows.iter().map(|(partition, _)| partition.partition))),
        verbose.then(|| Column::fixed("LEADER-EPOCH", 13, epochs)),
        Some(Column::fixed("START-OFFSET", 13, starts)),
        Some(Column::fixed("LAG", 0, lags)),
    ];
    out.line("")?;
    print_table(out, columns)
}

fn print_state(group: &Group, address: &str, verbose: bool, out: &mut Out) -> Outcome {
    let coordinator = format!("{address}  ({})", group.coordinator);
    let (epoch, assignment_epoch) = group.epochs.unzip();
    let columns = [
        Some(Column::names("GROUP", [&group.id])),
        Some(Column::fixed("COORDINATOR (ID)", coordinator.len().max(25), [&coordinator])),
        Some(Column::fixed("STATE", 15, [&group.state])),
        verbose.then(|| Column::fixed("GROUP-EPOCH", 12, [or_missing(epoch)])),
        verbose.then(|| Column::fixed("ASSIGNMENT-EPOCH", 17, [or_missing(assignment_epoch)])),
        Some(Column::fixed("#MEMBERS", 0, [group.members.len()])),
    ];
    out.line("")?;
    print_table(out, columns)
}

fn print_members(group: &Group, verbose: bool, out: &mut Out) -> Outcome {
    let mut sorted: Vec<_> = group.members.iter().collect();
    sorted.sort_by(|a, b| a.id.cmp(&b.id));
    let members = || sorted.iter();
    let assignments = members().map(|member| partition_lists(&member.partitions, ",").join(";"));
    let columns = [
        Some(Column::names("GROUP", repeat_n(&group.id, sorted.len()))),
        Some(Column::names("CONSUMER-ID", members().map(|member| &member.id))),
        Some(Column::names("HOST", members().map(|member| &member.host))),
        Some(Column::names("CLIENT-ID", members().map(|member| &member.client_id))),
        Some(Column::fixed("#PARTITIONS", 12, members().map(|member| member.partitions.len()))),
        verbose.then(|| Column::fixed("MEMBER-EPOCH", 13, members().map(|m| or_missing(m.epoch)))),
        Some(Column::fixed("ASSIGNMENT", 0, assignments)),
    ];
    out.line("")?;
    print_table(out, columns)
}

async fn reset_offsets(
    options: &Options,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome<Completion> {
    let group = options.value("group").unwrap_or_default();
    let mut reset = Reset::new(KIND, options)?;
    match cluster.require_share_group(group).await {
        Ok(found) if reset::is_active(&found.state) => {
            return Err(Failure::Usage(format!("Share group '{group}' is not empty.")));
        }
        Err(failure @ Failure::Refused(_)) if !failure.is_not_found() => {
            return Err(Failure::Usage(error::message_of(&failure)));
        }
        Err(failure) if !failure.is_not_found() => return Err(failure),
        // Resetting an unknown group creates it.
        _ => {}
    }
    let (mut partitions, mut current) = (Vec::new(), Offsets::new());
    if options.has("all-topics") || reset.is_relative() {
        let states = cluster.describe_share_partitions(group).await.map_err(without_class)?;
        for (partition, state) in states {
            current.extend(state?.start.map(|start| (partition.clone(), start)));
            partitions.push(partition);
        }
    }
    if options.has("topic") {
        partitions =
            reset::existing_partitions(cluster, &group_tool::scopes(options, "topic")?).await?;
    }
    reset.run(group, partitions, &current, cluster, out).await?;
    reset.finish(out)
}

async fn delete_offsets(
    options: &Options,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome<Completion> {
    let group = options.value("group").unwrap_or_default();
    let mut topics = options.values("topic");
    topics.sort_unstable();
    topics.dedup();
    let status = |failure: &Failure| format!("Error: {}", error::message_of(failure));
    let mut is_complete = false;
    let statuses: Vec<_> = match cluster.delete_share_group_offsets(group, &topics).await {
        Ok(results) => {
            is_complete = topics.iter().all(|topic| matches!(results.get(*topic), Some(Ok(()))));
            let of_topic = |topic: &&str| match results.get(*topic) {
                Some(Ok(())) => "Successful".to_owned(),
                Some(Err(failure)) => status(failure),
                None => "Error: The broker returned no result for this topic.".to_owned(),
            };
            topics.iter().map(of_topic).collect()
        }
        Err(failure @ Failure::Refused(_)) => {
            print_error(out, &error::message_of(&failure))?;
            vec![status(&failure); topics.len()]
        }
        Err(failure) => return Err(failure),
    };
    out.line("")?;
    let columns = [Column::names("TOPIC", topics), Column::fixed("STATUS", 0, statuses)];
    print_table(out, columns.map(Some))?;
    Ok(Completion::complete_if(is_complete))
}
