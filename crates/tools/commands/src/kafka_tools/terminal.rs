//! Output of Kafka's tools that depends on its reader: a terminal, or a pipe that may close.

use std::borrow::Cow;
use std::io::IsTerminal;
use std::sync::LazyLock;

use crate::client::text::escape;
use crate::failure::{Outcome, print_tool_error};
use crate::io::output::Out;

static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| std::io::stdout().is_terminal());

/// Whether standard output is a terminal.
pub(super) fn is_terminal() -> bool {
    *IS_TERMINAL
}

/// Keeps a client's text on one line of a terminal, so that it cannot forge another. A pipe gets Kafka's exact bytes.
pub(super) fn shown(text: &str) -> Cow<'_, str> {
    if is_terminal() { escape(text) } else { text.into() }
}

/// Prints a notice with a client's text on standard error, after a blank line.
pub(super) fn print_notice(text: &str) {
    let text = if std::io::stderr().is_terminal() { escape(text) } else { text.into() };
    print_tool_error(format_args!("\n{text}"));
}

/// Prints a line at once. Unlike `println!`, it does not end the tool with 0 if the reader has closed the pipe.
pub(super) fn print_line(text: &str) -> Outcome {
    let mut out = Out::for_kafka_tool();
    out.outlive_reader();
    out.line(text)?;
    out.flush()
}
