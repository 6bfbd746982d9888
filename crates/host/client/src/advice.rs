//! Starts the commands that messages advise, so that a pasted command reaches the cluster that the message is about.

use std::fmt;
use std::sync::OnceLock;

use crate::text::shell_word;

/// The options that select this process's cluster, each after a space.
static SELECTION: OnceLock<String> = OnceLock::new();

/// The start of every advised command, as in ``format!("run `{OTTLA} topic list`")``.
pub const OTTLA: Program = Program;

/// Displays as `ottla` and the options that select the cluster. Outside the CLI, it displays only as `ottla`.
#[derive(Debug, Clone, Copy)]
pub struct Program;

impl Program {
    /// Records the options that select the cluster, and their values, which must not be secrets. The first call counts.
    pub fn select(self, options: &[(&str, String)]) {
        let option = |(name, value): &(&str, String)| format!(" {name} {}", shell_word(value));
        SELECTION.get_or_init(|| options.iter().map(option).collect());
    }

    /// Whether a command needs options to reach the cluster.
    pub fn has_selection(self) -> bool {
        SELECTION.get().is_some_and(|options| !options.is_empty())
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ottla{}", SELECTION.get().map_or("", String::as_str))
    }
}
