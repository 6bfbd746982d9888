//! `kafka-consumer-groups`.

mod describe;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::PathBuf;

use ottla_protocol::ErrorCode;

use super::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::{Exit, error, join_with, parse, usage, validate, with_cluster};
use crate::client::Cluster;
use crate::client::admin::reset::{OffsetReset, ResetTarget, TopicScope};
use crate::failed;
use crate::failure::{Failure, Outcome, check};
use crate::io::offsets_file::{file_of, offsets_of};
use crate::io::output::Out;
use crate::time::{parse_iso_duration, parse_time};

pub(super) const SPEC: Spec = Spec {
    about: "Lists, describes and deletes consumer groups, and resets their offsets.",
    flags: &[
        ("all-groups", "All groups in place of --group"),
        ("all-topics", "Every topic that the group has offsets of, in place of --topic"),
        ("delete", "Delete groups with all their offsets; they must have no members"),
        ("delete-offsets", "Delete the offsets that a group has for --topic"),
        ("describe", "Show groups: offsets and lag, or as --members and --state say"),
        ("dry-run", "With --reset-offsets: show the new offsets and change nothing"),
        ("execute", "With --reset-offsets: do it"),
        ("export", "With --reset-offsets: print the new offsets as CSV, for --from-file"),
        ("list", "List groups; --state and --type show and filter"),
        ("members", "With --describe: the members"),
        ("offsets", "With --describe: committed offsets and lag (the default)"),
        (
            "reset-offsets",
            "Move the offsets of groups without members to where one of the --to-..., --by-duration, --shift-by or --from-file says",
        ),
        ("to-current", "Reset to what is committed now"),
        ("to-earliest", "Reset to the first offset"),
        ("to-latest", "Reset to the end"),
        ("verbose", "With --describe: more columns"),
    ],
    values: &[
        BOOTSTRAP_SERVER,
        ("by-duration", "Reset to the first record of the last so much time: PnDTnHnMnS"),
        COMMAND_CONFIG,
        ("from-file", "Reset to the offsets in a CSV file"),
        ("group", "The group; may be repeated"),
        ("shift-by", "Reset by so many records, back if negative"),
        ("timeout", "How long a request may take, in milliseconds"),
        ("to-datetime", "Reset to the first record at or after a time: YYYY-MM-DDTHH:mm:SS.sss"),
        ("to-offset", "Reset to this offset"),
        ("topic", "A topic, with partitions if not all are meant: TOPIC:0,1; may be repeated"),
    ],
    optional: &[
        (
            "state",
            "With --list: the state of each, or only groups in these states; with --describe: the state",
        ),
        ("type", "With --list: the type of each, or only groups of these types"),
    ],
};

const NO_EXECUTE: &str = "WARN: No action will be performed as the --execute option is missing. In \
    version 5.0, this command will require either --dry-run or --execute to be specified. You \
    should add the --dry-run option explicitly if you are scripting this command and want to keep \
    the current default behavior without prompting.";

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    let actions = ["list", "describe", "delete", "reset-offsets", "delete-offsets"];
    let action = options.action(&actions).or_else(|error| usage(&SPEC, &error))?;
    validate(&SPEC, missing(&options, action))?;
    let done = match wrong_value(&options) {
        Some(error) => Err(Failure::Failed(error)),
        None => run(&options, action),
    };
    match done {
        // Like Kafka's tool, print broker errors and exit with 0.
        Err(failure @ (Failure::Refused(_) | Failure::Failed(_) | Failure::NotFound(_))) => {
            let (mut out, why) = (Out::for_kafka_tool(), error::with_class(&failure));
            let line = format!("\nError: Executing consumer group command failed due to {why}");
            super::exit(out.line(&line).and_then(|()| out.flush()))
        }
        done => super::exit(done),
    }
}

/// Returns the error that Kafka's tool gives for a repeated option or an invalid number.
fn wrong_value(options: &Options) -> Option<String> {
    let numbers = ["timeout", "to-offset", "shift-by"];
    let number = numbers.iter().find_map(|name| options.parse_number::<i64>(name).err());
    options.repeated(&["group", "topic"]).or(number)
}

fn run(options: &Options, action: &str) -> Outcome {
    with_cluster(options, async |cluster, out| match action {
        "list" => list(options, cluster, out).await,
        "describe" => describe::run(options, cluster, out).await,
        "delete" => delete(options, cluster, out).await,
        "reset-offsets" => reset(options, cluster, out).await,
        _ => delete_offsets(options, cluster, out).await,
    })
}

fn missing(options: &Options, action: &str) -> Option<String> {
    let error = options.missing(&["bootstrap-server"]).or_else(|| unavailable(options, action));
    if error.is_some() {
        return error;
    }
    let some_group = options.has("group") || options.has("all-groups");
    let conflicts = [("group", &["all-groups", "list"][..]), ("topic", &["list", "describe"])];
    let views = ["members", "offsets", "state"].iter().filter(|name| options.has(name)).count();
    let text = match action {
        "describe" | "delete" | "reset-offsets" if !some_group => {
            &format!("Option [{action}] takes one of these options: [group], [all-groups]")
        }
        "delete-offsets" if !options.has("group") || !options.has("topic") => {
            "Option [delete-offsets] takes the following options: [topic], [group]"
        }
        "describe" if views > 1 => {
            "Option [describe] takes at most one of these options: [members], [offsets], [state]"
        }
        "describe" if options.value("state").is_some() => {
            "Option [describe] does not take a value for [state]"
        }
        "delete" if options.has("topic") => {
            "The consumer does not support topic-specific offset deletion from a consumer group."
        }
        "reset-offsets" if options.has("execute") && options.has("dry-run") => {
            "Option [reset-offsets] only accepts one of [execute], [dry-run]"
        }
        "reset-offsets" => return reset_conflict(options).or_else(|| options.conflict(&conflicts)),
        _ => return options.conflict(&conflicts),
    };
    Some(text.to_owned())
}

/// Returns an error message if an option does not apply to the action.
fn unavailable(options: &Options, action: &str) -> Option<String> {
    let only: [(&str, &[&str]); 5] = [
        ("members", &["describe"]),
        ("offsets", &["describe"]),
        ("verbose", &["describe"]),
        ("state", &["describe", "list"]),
        ("type", &["list"]),
    ];
    let mut wrong =
        only.iter().filter(|(name, actions)| options.has(name) && !actions.contains(&action));
    let (name, _) = wrong.next()?;
    Some(format!("Option(s) [{name}] are unavailable given other options on the command line"))
}

/// The options that choose the target of `--reset-offsets`.
const RESET_OPTIONS: [&str; 8] = [
    "to-offset",
    "to-datetime",
    "by-duration",
    "to-earliest",
    "to-latest",
    "to-current",
    "shift-by",
    "from-file",
];

/// Returns an error message unless the options give one reset target and select the topics to reset.
fn reset_conflict(options: &Options) -> Option<String> {
    if !RESET_OPTIONS.iter().any(|name| options.has(name)) {
        let all = RESET_OPTIONS.map(|name| format!("[{name}]")).join(", ");
        return Some(format!(
            "Option '[reset-offsets]' requires one of the following scenarios: [{all}]"
        ));
    }
    let scope = ["all-topics", "topic", "from-file"].iter().any(|name| options.has(name));
    let text = "One of the reset scopes should be defined: --all-topics, --topic.";
    options.exclusive(&RESET_OPTIONS).or_else(|| (!scope).then(|| text.to_owned()))
}

async fn groups(options: &Options, cluster: &mut Cluster) -> Outcome<Vec<String>> {
    if options.has("all-groups") {
        let all = cluster.list_groups().await?;
        return Ok(all.iter().map(|group| group.group_id.to_string()).collect());
    }
    let mut seen = BTreeSet::new();
    let names = options.values("group").into_iter().filter(|name| seen.insert(*name));
    Ok(names.map(str::to_owned).collect())
}

async fn list(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let lower = |name| {
        let list = options.value(name).unwrap_or_default().to_ascii_lowercase();
        list.split(',').map(|word| word.trim().to_owned()).collect::<Vec<_>>()
    };
    let (states, types) = (lower("state"), lower("type"));
    check_known(&states, &STATES, "state", options.value("state"))?;
    check_known(&types, &TYPES, "types", options.value("type"))?;
    let wanted = |list: &[String], word: &str| {
        list.iter().all(String::is_empty) || list.contains(&word.to_ascii_lowercase())
    };
    let all = cluster.list_groups().await?;
    // List only consumer groups: share groups and streams groups have their own tools.
    let found: Vec<_> = all
        .iter()
        .filter(|group| matches!(&*group.protocol_type, "consumer" | ""))
        .filter(|group| wanted(&states, &group.group_state) && wanted(&types, &group.group_type))
        .collect();
    let (with_state, with_type) = (options.has("state"), options.has("type"));
    if !with_state && !with_type {
        return found.iter().try_for_each(|group| out.line(&group.group_id));
    }
    let width = found.iter().map(|group| group.group_id.len()).max().unwrap_or(0).max(15) + 10;
    let mut line = |group: &str, kind: &str, state: &str| {
        let columns = [(with_type, kind), (with_state, state)];
        let cells =
            columns.iter().filter(|(shown, _)| *shown).map(|(_, cell)| format!("{cell:<20}"));
        out.line(&format!("{group:<width$} {}", join_with(cells, " ")))
    };
    line("GROUP", "TYPE", "STATE")?;
    found.iter().try_for_each(|group| {
        line(&group.group_id, &capitalize(&group.group_type), &group.group_state)
    })
}

const STATES: [&str; 7] = [
    "PreparingRebalance",
    "CompletingRebalance",
    "Stable",
    "Dead",
    "Empty",
    "Assigning",
    "Reconciling",
];
const TYPES: [&str; 2] = ["Consumer", "Classic"];

/// Rejects unknown states or types, so that a typo does not look like an empty result.
fn check_known(words: &[String], all: &[&str], what: &str, given: Option<&str>) -> Outcome {
    let fits = |word: &String| all.iter().any(|one| one.eq_ignore_ascii_case(word));
    if words.iter().all(String::is_empty) || words.iter().all(fits) {
        return Ok(());
    }
    let (given, valid) = (given.unwrap_or_default(), all.join(", "));
    let plural = what.trim_end_matches('s');
    Err(Failure::Usage(format!("Invalid {what} list '{given}'. Valid {plural}s are: {valid}")))
}

/// Capitalizes a group type, which brokers report in lower case.
fn capitalize(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

async fn delete(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let mut deleted = Vec::new();
    let mut errors = Vec::new();
    for group in groups(options, cluster).await? {
        match cluster.delete_group(&group).await {
            Ok(()) => deleted.push(format!("'{group}'")),
            Err(failure @ Failure::Refused(_)) => errors.push(format!(
                "* Group '{group}' could not be deleted due to: {}",
                error::with_class(&failure)
            )),
            Err(failure) => return Err(failure),
        }
    }
    let deleted = deleted.join(", ");
    if errors.is_empty() {
        return out
            .line(&format!("Deletion of requested consumer groups ({deleted}) was successful."));
    }
    out.line("\nError: Deletion of some consumer groups failed:")?;
    errors.iter().try_for_each(|line| out.line(line))?;
    if deleted.is_empty() {
        return Ok(());
    }
    out.line(&format!("\nThese consumer groups were deleted successfully: {deleted}"))
}

fn scopes(options: &Options) -> Outcome<Vec<TopicScope>> {
    let scope = |text: &str| text.parse().map_err(Failure::Usage);
    options.values("topic").into_iter().map(scope).collect()
}

async fn delete_offsets(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let group = options.value("group").unwrap_or_default();
    let (mut found, mut rows) = (Vec::new(), Vec::new());
    let status = |failure: &Failure| format!("Error: {}", error::with_class(failure));
    for scope in scopes(options)? {
        match cluster.resolve_scopes(group, std::slice::from_ref(&scope)).await {
            Ok(of_topic) => found.extend(of_topic),
            Err(Failure::NotFound(_)) => {
                let unknown = ErrorCode::UnknownTopicOrPartition as i16;
                let failure = check("", unknown, None).err();
                let status = failure.as_ref().map(status).unwrap_or_default();
                rows.push((scope.topic, "-".to_owned(), status));
            }
            Err(failure) => return Err(failure),
        }
    }
    let mut response = format!("Request succeeded for deleting offsets from group {group}.");
    let done = match cluster.delete_consumer_group_offsets(group, &found).await {
        Err(failure @ Failure::Refused(_)) => {
            response = format!("\nError: {}", error::message_of(&failure));
            found.iter().map(|partition| (partition.clone(), status(&failure))).collect()
        }
        other => {
            let status = |code| match check("", code, None) {
                Ok(()) => "Successful".to_owned(),
                Err(failure) => status(&failure),
            };
            let done: Vec<_> =
                other?.into_iter().map(|(part, code)| (part, status(code))).collect();
            if done.iter().any(|(_, status)| status != "Successful") {
                let text = "Encountered some partition level error, see the follow-up details.";
                response = format!("\nError: {text}");
            }
            done
        }
    };
    let done =
        done.into_iter().map(|(part, status)| (part.topic, part.partition.to_string(), status));
    rows.extend(done);
    rows.sort();
    out.line(&response)?;
    out.line("")?;
    let width = rows.iter().map(|(topic, ..)| topic.len()).max().unwrap_or(0).max(15);
    let mut line = |topic: &str, partition: &str, status: &str| {
        out.line(&format!("{topic:<width$} {partition:<10} {status:<15}"))
    };
    line("TOPIC", "PARTITION", "STATUS")?;
    rows.iter().try_for_each(|(topic, partition, status)| line(topic, partition, status))
}

async fn reset(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let to = reset_target(options)?;
    // `--all-topics` overrides `--topic`.
    let scopes = if options.has("all-topics") { Vec::new() } else { scopes(options)? };
    if !options.has("execute") && !options.has("dry-run") {
        eprintln!("{NO_EXECUTE}");
    }
    let names = groups(options, cluster).await?;
    let several = names.len() > 1 || options.has("all-groups");
    let file = file_of(&to)?;
    if several && file.as_ref().is_some_and(|file| !file.names_groups()) {
        return Err(failed("the file names no groups: it fits one --group, not several"));
    }
    let mut all = Vec::new();
    for name in &names {
        let group = cluster.describe_group_or_none(name).await?;
        if let Some(group) = group.filter(|group| !["Empty", "Dead"].contains(&&*group.state)) {
            out.line(&format!(
                "\nError: Assignments can only be reset if the group '{name}' is inactive, but the \
                 current state is {}.",
                group.state
            ))?;
            continue;
        }
        if file.as_ref().is_some_and(|file| file.of(name).is_none()) {
            out.line(&format!("\nError: No reset plan for group {name} found."))?;
            continue;
        }
        let offsets = offsets_of(file.as_ref(), name)?;
        let moves = cluster.plan_offset_reset(name, &scopes, &to, offsets).await;
        let moves = moves.map_err(|failure| match (&to, failure) {
            // Kafka's tool treats a shift without a committed offset as a usage error.
            (ResetTarget::Shift(_), Failure::Failed(text)) => Failure::Usage(text),
            (_, failure) => failure,
        })?;
        warn_about_adjustments(&moves, out)?;
        if options.has("execute") {
            cluster.apply_offset_reset(name, &moves).await?;
        }
        all.extend(moves.into_iter().map(|one| (name.clone(), one)));
    }
    if options.has("export") {
        for (group, one) in &all {
            let topic = csv(&one.partition.topic);
            let row = format!("{topic},{},{}", one.partition.partition, one.to);
            out.line(&if several { format!("{},{row}", csv(group)) } else { row })?;
        }
        return out.line("");
    }
    table(&all, &names, out)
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
            eprintln!(
                "WARN New offset ({requested}) is {what} than {end} offset for topic partition {}. Value \
                 will be set to {}",
                one.partition, one.to
            );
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

fn table(all: &[(String, OffsetReset)], names: &[String], out: &mut Out) -> Outcome {
    let groups = names.iter().map(String::len).max().unwrap_or(0).max(15);
    let topics = all.iter().map(|(_, one)| one.partition.topic.len()).max().unwrap_or(0).max(15);
    let line = |group: &str, topic: &str, partition: &dyn Display, offset: &dyn Display| {
        format!("{group:<groups$} {topic:<topics$} {partition:<10} {offset}")
    };
    out.line(&format!("\n{}", line("GROUP", "TOPIC", &"PARTITION", &"NEW-OFFSET")))?;
    all.iter().try_for_each(|(group, one)| {
        out.line(&line(group, &one.partition.topic, &one.partition.partition, &one.to))
    })
}

fn reset_target(options: &Options) -> Outcome<ResetTarget> {
    let number = |name| {
        let number = options.parse_number::<i64>(name).map_err(Failure::Failed)?;
        number.ok_or_else(|| Failure::Usage(format!("Option {name} requires an argument")))
    };
    let text = |name| options.value(name).unwrap_or_default();
    let option = RESET_OPTIONS.into_iter().find(|name| options.has(name)).unwrap_or_default();
    match option {
        "to-earliest" => Ok(ResetTarget::Earliest),
        "to-latest" => Ok(ResetTarget::Latest),
        "to-current" => Ok(ResetTarget::Current),
        "to-offset" => number(option).map(ResetTarget::Offset),
        "shift-by" => number(option).map(ResetTarget::Shift),
        "to-datetime" => parse_time(text(option)).map(ResetTarget::Time).map_err(failed),
        "by-duration" => {
            parse_iso_duration(text(option)).map(ResetTarget::Duration).map_err(failed)
        }
        _ => Ok(ResetTarget::File(PathBuf::from(text("from-file")))),
    }
}
