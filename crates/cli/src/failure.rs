//! How the process tells that a command failed.

use std::fmt;
use std::io::{self, IsTerminal, Write};

pub(crate) use ottla_client::failure::{Failure, Outcome, Refusal, check, file_error};

use crate::client::text::{escape, escape_lines};

/// Says in one line on standard error why something failed; the exit code counts, also when nobody reads this.
pub(crate) fn tell(why: impl fmt::Display) {
    let _ = writeln!(io::stderr(), "{}", escape(&why.to_string()));
}

/// The same for Kafka's tools: byte for byte, unless it goes to a terminal.
pub(crate) fn tell_as_kafka(why: impl fmt::Display) {
    let (mut stderr, why) = (io::stderr(), why.to_string());
    let why = if stderr.is_terminal() { escape_lines(&why) } else { why.as_str().into() };
    let _ = writeln!(stderr, "{why}");
}

/// The exit code for a defect of the program.
const DEFECT: u8 = 70;

/// From now on a command whose reader has closed the output ends quietly with 0, wherever it prints, and
/// one that fails by a defect ends with 70.
pub(crate) fn end_with_closed_output() {
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let text = panic.payload().downcast_ref::<String>().map(String::as_str).unwrap_or_default();
        // What `println!` and its kin say before they panic.
        if text.starts_with("failed printing to") && text.contains("Broken pipe") {
            std::process::exit(0);
        }
        usual(panic);
        std::process::exit(DEFECT.into());
    }));
}

/// A broker goes on when nobody reads its output, and outlives what panics in one connection.
pub(crate) fn forget_closed_output() {
    drop(std::panic::take_hook());
}

/// An error while writing to standard output.
pub(crate) fn output_error(error: &io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::BrokenPipe => Failure::OutputClosed,
        _ => Failure::Failed(format!("failed to write the output: {error}")),
    }
}
