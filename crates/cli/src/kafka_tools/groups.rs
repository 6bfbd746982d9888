//! `kafka-groups`.

use ottla_protocol::messages::list_groups_response::ListedGroup;

use super::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::{Exit, exit, invalid, parse, validate, with_cluster};
use crate::failure::Outcome;

pub(super) const SPEC: Spec = Spec {
    about: "Lists groups of all types.",
    flags: &[
        ("consumer", "Only groups of consumers, of the classic protocol too"),
        ("list", "List the groups; required"),
        ("share", "Only share groups"),
        ("streams", "Only groups of Kafka Streams by their own protocol"),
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
    exit(list(&options))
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
        let longest = groups.iter().map(|group| group.group_id.len()).max().unwrap_or(0).max(WIDTH);
        out.line(&format!("{:<longest$} {:<WIDTH$} {:<WIDTH$}", "GROUP", "TYPE", "PROTOCOL"))?;
        for group in &groups {
            let (kind, protocol) = (type_of(group), &*group.protocol_type);
            let kind = kind.get(..1).unwrap_or_default().to_uppercase()
                + kind.get(1..).unwrap_or_default();
            let id = &*group.group_id;
            out.line(&format!("{id:<longest$} {kind:<WIDTH$} {protocol:<WIDTH$} "))?;
        }
        Ok(())
    })
}

/// The group type in lower case. Older brokers report no type, which means "classic", their only one.
fn type_of(group: &ListedGroup) -> String {
    match group.group_type.to_lowercase() {
        kind if kind.is_empty() => "classic".to_owned(),
        kind => kind,
    }
}

fn is_wanted(group: &ListedGroup, options: &Options, wanted: Option<&str>) -> bool {
    let kind = type_of(group);
    let of_type = match wanted {
        Some(wanted) => kind == wanted,
        None if options.has("share") => kind == "share",
        None if options.has("streams") => kind == "streams",
        None if options.has("consumer") => {
            let plain = ["", "consumer"].contains(&&*group.protocol_type);
            kind == "consumer" || (kind == "classic" && plain)
        }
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
