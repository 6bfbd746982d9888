//! `kafka-groups`.

use ottla_protocol::messages::list_groups_response::ListedGroup;

use super::group_tool::{GroupKind, capitalize, group_type};
use super::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::terminal::shown;
use super::{Exit, exit_command, invalid, parse, validate, with_cluster};
use crate::failure::Outcome;

pub(super) const SPEC: Spec = Spec {
    about: "Lists groups of all types.",
    flags: &[
        ("consumer", "Only consumer groups, including classic ones"),
        ("list", "List the groups; required"),
        ("share", "Only share groups"),
        ("streams", "Only streams groups"),
    ],
    values: &[
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        ("group-type", "Only groups of this type: classic, consumer, share, streams"),
        ("protocol", "Only groups of this protocol, such as consumer or connect"),
    ],
    optional: &[],
};

const TYPES: [&str; 4] = ["classic", "consumer", "share", "streams"];
/// The minimum column width.
const WIDTH: usize = 20;

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    validate(&SPEC, usage_error(&options))?;
    exit_command("groups", list(&options))
}

fn usage_error(options: &Options) -> Option<String> {
    if let Some(error) = options.missing(&["bootstrap-server"]) {
        return Some(error);
    }
    if !options.has("list") {
        return Some("Command must include exactly one action: --list.".to_owned());
    }
    options.exclusive(&["consumer", "share", "streams", "group-type"])
}

fn list(options: &Options) -> Outcome {
    let kind = options.value("group-type").map(str::to_lowercase);
    if kind.as_ref().is_some_and(|kind| !TYPES.contains(&kind.as_str())) {
        return Err(invalid("--group-type must be a valid group type."));
    }
    with_cluster(options, async |cluster, out| {
        let mut groups = cluster.list_groups().await?;
        groups.retain(|group| is_wanted(group, options, kind.as_deref()));
        // All columns have the width of the longest cell.
        let cells = groups.iter().flat_map(|group| [&group.group_id, &group.protocol_type]);
        let width = cells.map(|cell| shown(cell).chars().count()).max().unwrap_or(0).max(WIDTH);
        out.line(&format!("{:<width$} {:<width$} {:<width$}", "GROUP", "TYPE", "PROTOCOL"))?;
        for group in &groups {
            let kind = capitalize(&group_type(group));
            let (id, protocol) = (shown(&group.group_id), shown(&group.protocol_type));
            out.line(&format!("{id:<width$} {kind:<width$} {protocol:<width$} "))?;
        }
        Ok(())
    })
}

fn is_wanted(group: &ListedGroup, options: &Options, wanted: Option<&str>) -> bool {
    let of_type = match wanted {
        Some(wanted) => group_type(group) == wanted,
        None if options.has("share") => GroupKind::Share.includes(group),
        None if options.has("streams") => GroupKind::Streams.includes(group),
        None if options.has("consumer") => GroupKind::Consumer.includes(group),
        None => true,
    };
    of_type && options.value("protocol").is_none_or(|protocol| protocol == &*group.protocol_type)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classic_groups_of_consumers_are_consumer_groups_too() {
        let group = |kind: &str, protocol: &str| ListedGroup {
            group_type: kind.into(),
            protocol_type: protocol.into(),
            ..Default::default()
        };
        let wanted = |group: &ListedGroup, line: &str| {
            let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
            is_wanted(group, &Options::parse(&SPEC, &words).unwrap(), None)
        };
        assert!(wanted(&group("classic", "consumer"), "--consumer"));
        assert!(wanted(&group("", ""), "--consumer"));
        assert!(!wanted(&group("classic", "connect"), "--consumer"));
        assert!(wanted(&group("classic", "connect"), "--protocol connect"));
        assert!(!wanted(&group("classic", "consumer"), "--share"));
        assert!(wanted(&group("share", "share"), "--share"));
    }
}
