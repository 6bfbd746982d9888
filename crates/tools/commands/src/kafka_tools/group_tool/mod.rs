//! Shared by `kafka-consumer-groups`, `kafka-share-groups` and `kafka-streams-groups`: option checks, the
//! selection of groups by type, and error reports.

pub(super) mod delete;
pub(super) mod list;
pub(super) mod reset;

use std::collections::BTreeSet;

use ottla_protocol::messages::list_groups_response::ListedGroup;

use super::client_config::{Client, ClientConfig};
use super::options::Options;
use super::terminal::shown;
use super::{Exit, error, join_with};
use crate::client::Cluster;
use crate::client::admin::groups::Group;
use crate::client::admin::reset::TopicScope;
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;

pub(super) const ACTIONS: [&str; 5] =
    ["list", "describe", "delete", "reset-offsets", "delete-offsets"];
/// The placeholder for an empty cell.
pub(super) const MISSING: &str = "-";
/// The minimum width of a column of names.
const WIDTH: usize = 15;

/// The groups that a tool manages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GroupKind {
    /// Groups of consumers, with the classic or the consumer protocol.
    Consumer,
    Share,
    Streams,
}

/// Whether an action did all that the user asked for. It has already printed what it could not do.
#[must_use]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Completion {
    Complete,
    Incomplete,
}

impl Completion {
    pub(super) const fn complete_if(is_complete: bool) -> Self {
        if is_complete { Self::Complete } else { Self::Incomplete }
    }

    /// The completion of two parts together.
    pub(super) fn and(self, other: Self) -> Self {
        if self == Self::Complete { other } else { self }
    }
}

impl GroupKind {
    /// The word for the kind in messages.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }

    pub(super) fn includes(self, group: &ListedGroup) -> bool {
        match (self, group_type(group).as_str()) {
            // Connect workers and other users of the classic protocol are not consumers.
            (Self::Consumer, "classic") => matches!(&*group.protocol_type, "consumer" | ""),
            (kind, found) => found == kind.name(),
        }
    }

    /// Lists the groups of this kind.
    pub(super) async fn list(self, cluster: &mut Cluster) -> Outcome<Vec<ListedGroup>> {
        let mut groups = cluster.list_groups().await?;
        groups.retain(|group| self.includes(group));
        Ok(groups)
    }

    /// The groups that `--group` names or, with `--all-groups`, all of this kind.
    pub(super) async fn select(
        self,
        options: &Options,
        cluster: &mut Cluster,
    ) -> Outcome<Vec<String>> {
        if options.has("all-groups") {
            let all = self.list(cluster).await?;
            return Ok(all.iter().map(|group| group.group_id.to_string()).collect());
        }
        let mut seen = BTreeSet::new();
        let names = options.values("group").into_iter().filter(|name| seen.insert(*name));
        Ok(names.map(str::to_owned).collect())
    }

    /// Connects and runs an action. Like Kafka's tools, it prints a broker's error on standard output.
    /// Unlike them, it exits with 1 after every failure.
    pub(super) fn run(
        self,
        options: &Options,
        action: impl AsyncFnOnce(&mut Cluster, &mut Out) -> Outcome<Completion>,
    ) -> Exit {
        let mut completion = Completion::Complete;
        let work = async |cluster: &mut Cluster, out: &mut Out| {
            out.outlive_reader();
            completion = action(cluster, out).await?;
            Ok(())
        };
        let done = match self.wrong_value(options) {
            Some(error) if self == Self::Streams => Err(Failure::Usage(error)),
            Some(error) => Err(Failure::Failed(error)),
            None => {
                let timeout = [("default.api.timeout.ms", options.value("timeout"))];
                ClientConfig::new(options, Client::Admin, &timeout)
                    .and_then(|config| config.run(options, work))
            }
        };
        let Err(failure @ (Failure::Refused(_) | Failure::Failed(_) | Failure::NotFound(_))) = done
        else {
            super::exit(done)?;
            return if completion == Completion::Complete { Ok(()) } else { Err(1) };
        };
        let (mut out, why) = (Out::for_kafka_tool(), error::with_class(&failure));
        let message = format!("Executing {} group command failed due to {why}", self.name());
        super::exit(print_error(&mut out, &message).and_then(|()| out.flush()))?;
        Err(1)
    }

    /// Returns the error that Kafka's tool gives for a repeated option or an invalid number.
    fn wrong_value(self, options: &Options) -> Option<String> {
        let numbers = ["timeout", "to-offset", "shift-by"];
        let number = numbers.iter().find_map(|name| options.parse_number::<i64>(name).err());
        let mut lists = vec!["topic", "input-topic", "delete-internal-topic"];
        let is_for_one_group =
            options.has("delete-offsets") || (self == Self::Share && options.has("reset-offsets"));
        lists.extend((!is_for_one_group).then_some("group"));
        options.repeated(&lists).or(number)
    }
}

/// The group type in lower case. Older brokers report no type, which means "classic", their only one.
pub(super) fn group_type(group: &ListedGroup) -> String {
    match group.group_type.to_lowercase() {
        kind if kind.is_empty() => "classic".to_owned(),
        kind => kind,
    }
}

/// Capitalizes a group type, which brokers report in lower case.
pub(super) fn capitalize(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

/// Returns the usage errors that all three tools have. `views` are the alternatives of `--describe`, sorted.
pub(super) fn usage_error(options: &Options, action: &str, views: &[&str]) -> Option<String> {
    let error = options.missing(&["bootstrap-server"]).or_else(|| unavailable(options, action));
    if error.is_some() {
        return error;
    }
    let some_group = options.has("group") || options.has("all-groups");
    let view_count = views.iter().filter(|name| options.has(name)).count();
    match action {
        "describe" | "delete" | "reset-offsets" if !some_group => {
            Some(takes_one_of(action, &["all-groups", "group"]))
        }
        "describe" if view_count > 1 => Some(format!(
            "Option [describe] takes at most one of these options: {}",
            bracketed(views)
        )),
        "describe" if options.value("state").is_some() => {
            Some("Option [describe] does not take a value for [state]".to_owned())
        }
        "reset-offsets" if options.has("execute") && options.has("dry-run") => {
            Some("Option [reset-offsets] only accepts one of [execute] and [dry-run]".to_owned())
        }
        _ => options.conflict(&[("group", &["all-groups", "list"])]),
    }
}

/// Returns an error message if an option does not apply to the action.
fn unavailable(options: &Options, action: &str) -> Option<String> {
    let only: [(&str, &[&str]); 6] = [
        ("members", &["describe"]),
        ("offsets", &["describe"]),
        ("topology", &["describe"]),
        ("verbose", &["describe"]),
        ("state", &["describe", "list"]),
        ("type", &["list"]),
    ];
    let mut wrong =
        only.iter().filter(|(name, actions)| options.has(name) && !actions.contains(&action));
    let (name, _) = wrong.next()?;
    Some(format!("Option(s) [{name}] are unavailable given other options on the command line"))
}

pub(super) fn takes_one_of(option: &str, others: &[&str]) -> String {
    format!("Option [{option}] takes one of these options: {}", bracketed(others))
}

/// Formats option names as `[a], [b]`.
pub(super) fn bracketed(names: &[&str]) -> String {
    join_with(names.iter().map(|name| format!("[{name}]")), ", ")
}

/// Parses the `TOPIC[:0,1]` values of an option.
pub(super) fn scopes(options: &Options, name: &str) -> Outcome<Vec<TopicScope>> {
    let scope = |text: &str| text.parse().map_err(Failure::Usage);
    options.values(name).into_iter().map(scope).collect()
}

/// Prints an error that does not end the tool. Kafka's tools print these on standard output.
pub(super) fn print_error(out: &mut Out, message: &str) -> Outcome {
    out.line(&format!("\nError: {}", shown(message)))
}

/// Drops the exception class from a broker's error, where Kafka's tool prints only the message.
pub(super) fn without_class(failure: Failure) -> Failure {
    match failure {
        Failure::Refused(_) => Failure::Failed(error::message_of(&failure)),
        other => other,
    }
}

/// The width of a column of names.
pub(super) fn width(texts: impl IntoIterator<Item: AsRef<str>>) -> usize {
    texts.into_iter().map(|text| shown(text.as_ref()).chars().count()).max().unwrap_or(0).max(WIDTH)
}

pub(super) fn or_missing(value: Option<impl ToString>) -> String {
    value.map_or_else(|| MISSING.to_owned(), |value| value.to_string())
}

/// The address of a group's coordinator.
pub(super) fn coordinator_address(cluster: &Cluster, group: &Group) -> String {
    cluster.nodes.get(&group.coordinator).map_or_else(String::new, ToString::to_string)
}

/// A column of a table whose cells are padded and separated by one space.
pub(super) struct Column {
    heading: &'static str,
    width: usize,
    cells: Vec<String>,
}

impl Column {
    /// A column with a fixed width. A longer cell shifts the rest of its row.
    pub(super) fn fixed(
        heading: &'static str,
        width: usize,
        cells: impl IntoIterator<Item: ToString>,
    ) -> Self {
        Self { heading, width, cells: cells.into_iter().map(|cell| cell.to_string()).collect() }
    }

    /// A column that is as wide as its longest cell.
    pub(super) fn names(heading: &'static str, cells: impl IntoIterator<Item: ToString>) -> Self {
        let column = Self::fixed(heading, 0, cells);
        Self { width: width(&column.cells), ..column }
    }
}

/// Prints the headings and the rows. `None` stands for a column that the options leave out.
pub(super) fn print_table(
    out: &mut Out,
    columns: impl IntoIterator<Item = Option<Column>>,
) -> Outcome {
    let columns: Vec<_> = columns.into_iter().flatten().collect();
    let mut line = |cell: &dyn Fn(&Column) -> &str| {
        let cells =
            columns.iter().map(|column| format!("{:<1$}", shown(cell(column)), column.width));
        out.line(&join_with(cells, " "))
    };
    line(&|column| column.heading)?;
    let rows = columns.first().map_or(0, |column| column.cells.len());
    (0..rows).try_for_each(|row| line(&|column| column.cells.get(row).map_or("", String::as_str)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_group_belongs_to_at_most_one_tool() {
        use GroupKind::{Consumer, Share, Streams};
        for (kind, protocol, want) in [
            ("", "consumer", Some(Consumer)),
            ("classic", "", Some(Consumer)),
            ("Consumer", "consumer", Some(Consumer)),
            ("classic", "connect", None),
            ("classic", "share", None),
            ("share", "share", Some(Share)),
            ("streams", "streams", Some(Streams)),
        ] {
            let (group_type, protocol_type) = (kind.into(), protocol.into());
            let group = ListedGroup { group_type, protocol_type, ..Default::default() };
            let tools: Vec<_> =
                [Consumer, Share, Streams].into_iter().filter(|t| t.includes(&group)).collect();
            assert_eq!(tools, Vec::from_iter(want), "{kind} {protocol}");
        }
    }
}
