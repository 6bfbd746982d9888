//! Starts the commands that messages advise, so that a pasted command reaches the cluster that the message is about.

use std::fmt;
use std::sync::OnceLock;

use crate::text::shell_word;

const NAME: &str = "ottla";

/// The start of a command for this process's cluster.
static SELECTION: OnceLock<String> = OnceLock::new();

/// The start of every advised command, as in ``format!("run `{OTTLA} topic list`")``.
pub const OTTLA: Program = Program;

/// Displays as `ottla` and the options that select the cluster. Outside the CLI, it displays only as `ottla`.
#[derive(Debug, Clone, Copy)]
pub struct Program;

/// Returns the start of a command with these options, which select a cluster. Their values must not be secrets.
pub fn command_start(options: &[(&str, String)]) -> String {
    let option = |(name, value): &(&str, String)| format!(" {name} {}", shell_word(value));
    format!("{NAME}{}", options.iter().map(option).collect::<String>())
}

impl Program {
    /// Records the options that select this process's cluster. The first call counts.
    pub fn select(self, options: &[(&str, String)]) {
        SELECTION.get_or_init(|| command_start(options));
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(SELECTION.get().map_or(NAME, String::as_str))
    }
}
