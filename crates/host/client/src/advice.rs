//! Builds the commands that messages advise, so that a pasted command reaches the cluster and the resource that the
//! message is about.

use std::fmt;
use std::sync::OnceLock;

use ottla_security::{Operation, Resource};

use crate::text::shell_word;

const NAME: &str = "ottla";

/// The commands that connect to a cluster. The others work on local files or one node's admin endpoint, and take no selection.
pub const CLUSTER_COMMANDS: [&str; 13] = [
    "acl", "cluster", "config", "doctor", "group", "migrate", "mirror", "quota", "remote",
    "schema", "topic", "txn", "user",
];

/// The options that select this process's cluster.
static SELECTION: OnceLock<Vec<(&'static str, String)>> = OnceLock::new();
/// The options with which a `kafka-*` tool reaches this process's cluster.
static KAFKA_SELECTION: OnceLock<String> = OnceLock::new();

/// The start of every advised command, as in ``format!("run `{OTTLA} topic list`")``.
pub const OTTLA: Program = Program;

/// Displays as `ottla` and the options that select the cluster. Outside the CLI, it displays only as `ottla`.
#[derive(Debug, Clone, Copy)]
pub struct Program;

/// Returns the start of a command with these options, which select a cluster. Their values must not be secrets.
pub fn command_start(options: &[(&str, String)]) -> String {
    format!("{NAME}{}", option_words(options))
}

/// Returns the start of a `kafka-*` command for this process's cluster.
pub fn kafka_tool(tool: &str) -> String {
    let unknown = " --bootstrap-server HOST:PORT --command-config FILE";
    format!("{NAME} {tool}{}", KAFKA_SELECTION.get().map_or(unknown, String::as_str))
}

/// Returns the positional arguments that end a command. They follow `--` if one looks like an option.
pub fn operands(names: &[&str]) -> String {
    let words = Vec::from_iter(names.iter().map(|name| shell_word(name))).join(" ");
    if names.iter().any(|name| name.starts_with('-')) { format!("-- {words}") } else { words }
}

/// Returns the command that explains why a principal is denied an operation.
pub fn explain_denial(principal: &str, operation: Operation, resource: Resource<'_>) -> String {
    let word = |name: &str| name.to_ascii_lowercase().replace('_', "-");
    let operation = word(operation.name());
    let kind = word(resource.kind().name());
    let mut words = vec![principal, &operation, &kind];
    if resource != Resource::Cluster {
        words.push(resource.name());
    }
    format!("{OTTLA} acl why {}", operands(&words))
}

/// Adds this process's selection to those commands in a message that have none. A node, for example, cannot know how the
/// user reaches it.
pub fn with_selection(text: &str) -> String {
    with_start(text, &OTTLA.to_string())
}

/// Like [`with_selection`], with a given start of the commands.
pub fn with_start(text: &str, start: &str) -> String {
    let mut parts = text.split("`ottla ");
    let mut selected = parts.next().unwrap_or_default().to_owned();
    for rest in parts {
        let command = rest.split('`').next().unwrap_or_default();
        selected += &format!("`{} {rest}", if lacks_selection(command) { start } else { NAME });
    }
    selected
}

fn lacks_selection(command: &str) -> bool {
    // A quoted name may contain a word that looks like an option.
    let mut options = command.split(' ').take_while(|word| *word != "--" && !word.contains('\''));
    let connects = options.next().is_some_and(|name| CLUSTER_COMMANDS.contains(&name));
    let selectors = ["-b", "--brokers", "-C", "--client-config", "--profile", "--local"];
    connects && !options.any(|word| selectors.iter().any(|option| word.starts_with(option)))
}

fn option_words(options: &[(&str, String)]) -> String {
    let option = |(name, value): &(&str, String)| {
        let separator = if value.starts_with('-') { '=' } else { ' ' };
        format!(" {name}{separator}{}", shell_word(value))
    };
    options.iter().map(option).collect()
}

impl Program {
    /// Records the options that select this process's cluster. The first call counts.
    pub fn select(self, options: &[(&'static str, String)]) {
        SELECTION.get_or_init(|| options.to_vec());
    }

    /// Returns the start of a command with the selected credentials and these bootstrap servers.
    pub fn at(self, brokers: &str) -> String {
        let credentials = SELECTION.get().into_iter().flatten().filter(|(name, _)| *name != "-b");
        let mut options = vec![("-b", brokers.to_owned())];
        options.extend(credentials.cloned());
        command_start(&options)
    }

    /// Like [`Self::select`], with the options of the `kafka-*` tools, which know no profiles.
    pub fn select_for_kafka_tools(self, options: &[(&str, String)]) {
        KAFKA_SELECTION.get_or_init(|| option_words(options));
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&command_start(SELECTION.get().map_or(&[], Vec::as_slice)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_for_a_cluster_get_the_selection() {
        let text =
            "run `ottla top`, `ottla storage recover`, `ottla -b x:1 doctor` or `ottla topic list`";
        assert_eq!(
            with_start(text, "ottla --profile p"),
            "run `ottla top`, `ottla storage recover`, `ottla -b x:1 doctor` or \
             `ottla --profile p topic list`"
        );
    }

    #[test]
    fn a_name_never_becomes_an_option() {
        assert_eq!(operands(&["a b", "c"]), "'a b' c");
        assert_eq!(operands(&["a", "--allow-loss"]), "-- a --allow-loss");
        assert_eq!(command_start(&[("-C", "-f".to_owned())]), "ottla -C=-f");
    }
}
