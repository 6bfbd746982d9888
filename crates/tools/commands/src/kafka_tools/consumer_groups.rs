//! `kafka-consumer-groups`.

mod describe;

use super::group_tool::delete::{self, Deletion};
use super::group_tool::reset::{self, Reset};
use super::group_tool::{self, ACTIONS, Completion, GroupKind};
use super::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::{Exit, parse, usage, validate};
use crate::client::Cluster;
use crate::failure::{Outcome, print_tool_error};
use crate::io::offsets_file::Offsets;
use crate::io::output::Out;

const KIND: GroupKind = GroupKind::Consumer;

pub(super) const SPEC: Spec = Spec {
    about: "Lists, describes and deletes consumer groups, and resets their offsets.",
    flags: &[
        ("all-groups", "All consumer groups instead of --group"),
        ("all-topics", "All topics with committed offsets instead of --topic"),
        ("delete", "Delete groups with all their offsets; they must have no members"),
        ("delete-offsets", "Delete a group's committed offsets for --topic"),
        ("describe", "Show offsets and lag, or --members or --state"),
        ("dry-run", "With --reset-offsets: show the new offsets and change nothing"),
        ("execute", "With --reset-offsets: commit the new offsets"),
        ("export", "With --reset-offsets: print the new offsets as CSV, for --from-file"),
        ("list", "List consumer groups"),
        ("members", "With --describe: the members"),
        ("offsets", "With --describe: committed offsets and lag (the default)"),
        (
            "reset-offsets",
            "Reset the offsets of empty groups with a --to-* option, --by-duration, --shift-by \
             or --from-file",
        ),
        ("to-current", "Reset to the committed offset"),
        ("to-earliest", "Reset to the log start offset"),
        ("to-latest", "Reset to the end offset"),
        ("verbose", "With --describe: more columns"),
    ],
    values: &[
        BOOTSTRAP_SERVER,
        ("by-duration", "Reset to the first record of this recent period: PnDTnHnMnS"),
        COMMAND_CONFIG,
        ("from-file", "Reset to the offsets in a CSV file"),
        ("group", "The group; may be repeated"),
        ("shift-by", "Add this number, which may be negative, to the committed offsets"),
        ("timeout", "The timeout of each operation, in milliseconds"),
        ("to-datetime", "Reset to the first record at or after a time: YYYY-MM-DDTHH:mm:SS.sss"),
        ("to-offset", "Reset to this offset"),
        ("topic", "A topic, or TOPIC:0,1 for some partitions; may be repeated"),
    ],
    optional: &[
        (
            "state",
            "With --list: show the states, or only groups in these states; with --describe: the \
             state",
        ),
        ("type", "With --list: show the types, or only groups of these types"),
    ],
};

const NO_EXECUTE: &str = "WARN: No action will be performed as the --execute option is missing. In \
    version 5.0, this command will require either --dry-run or --execute to be specified. You \
    should add the --dry-run option explicitly if you are scripting this command and want to keep \
    the current default behavior without prompting.";

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    let action = options.action(&ACTIONS).or_else(|error| usage(&SPEC, &error))?;
    validate(&SPEC, usage_error(&options, action))?;
    KIND.run(&options, async |cluster, out| match action {
        "list" => group_tool::list::run(KIND, &options, cluster, out).await,
        "describe" => describe::run(&options, cluster, out).await,
        "delete" => {
            let names = KIND.select(&options, cluster).await?;
            Deletion::check(KIND, names, cluster)
                .await?
                .run(cluster, out)
                .await
                .map(|it| it.completion)
        }
        "reset-offsets" => reset_offsets(&options, cluster, out).await,
        _ => {
            let group = options.value("group").unwrap_or_default();
            let scopes = group_tool::scopes(&options, "topic")?;
            delete::committed_offsets(group, Vec::new(), &scopes, cluster, out).await
        }
    })
}

fn usage_error(options: &Options, action: &str) -> Option<String> {
    if let Some(error) = group_tool::usage_error(options, action, &["members", "offsets", "state"])
    {
        return Some(error);
    }
    let text = match action {
        "delete-offsets" if !options.has("group") || !options.has("topic") => {
            "Option [delete-offsets] takes the following options: [topic], [group]"
        }
        "delete" if options.has("topic") => {
            "The consumer does not support topic-specific offset deletion from a consumer group."
        }
        "reset-offsets" => return reset::usage_error(options, ["all-topics", "topic"]),
        _ => return options.conflict(&[("topic", &["list", "describe"])]),
    };
    Some(text.to_owned())
}

async fn reset_offsets(
    options: &Options,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome<Completion> {
    let mut reset = Reset::new(KIND, options)?;
    // `--all-topics` overrides `--topic`.
    let is_for_all = options.has("all-topics");
    let scopes = if is_for_all { Vec::new() } else { group_tool::scopes(options, "topic")? };
    if !options.has("execute") && !options.has("dry-run") {
        print_tool_error(NO_EXECUTE);
    }
    let groups = KIND.select(options, cluster).await?;
    reset.check_export(&groups)?;
    for group in &groups {
        let state = cluster.describe_group_or_none(group).await?.map(|found| found.state);
        if reset.skip_if_active(group, state.as_deref(), out)? {
            continue;
        }
        let current = if is_for_all || reset.is_relative() {
            reset::committed_offsets(cluster, group).await?
        } else {
            Offsets::new()
        };
        let partitions = if scopes.is_empty() {
            current.keys().cloned().collect()
        } else {
            reset::existing_partitions(cluster, &scopes).await?
        };
        reset.run(group, partitions, &current, cluster, out).await?;
    }
    reset.finish(out)
}
