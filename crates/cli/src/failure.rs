//! Error messages on standard error, exit codes, and the panic hook.

use std::fmt;
use std::io::{self, IsTerminal, Write};

pub(crate) use ottla_client::failure::{ApiError, Failure, Outcome, check, file_error};

use crate::client::text::{escape, escape_lines};

/// Says in one line on standard error why something failed; the exit code counts, also when nobody reads this.
pub(crate) fn print_error(why: impl fmt::Display) {
    let _ = writeln!(io::stderr(), "{}", escape(&why.to_string()));
}

/// The same for Kafka's tools: byte for byte, unless it goes to a terminal.
pub(crate) fn print_tool_error(why: impl fmt::Display) {
    let (mut stderr, why) = (io::stderr(), why.to_string());
    let why = if stderr.is_terminal() { escape_lines(&why) } else { why.as_str().into() };
    let _ = writeln!(stderr, "{why}");
}

/// The exit code for a failure. The codes are documented in docs/CLI.md and must not change.
pub(crate) fn exit_code(failure: &Failure) -> u8 {
    match failure {
        Failure::OutputClosed => 0,
        Failure::Usage(_) => 2,
        Failure::Unreachable(_) => 3,
        Failure::Signal(number) => 128 + number,
        _ if failure.is_not_found() => 4,
        _ => 1,
    }
}

/// The exit code for a defect of the program.
const INTERNAL_ERROR: u8 = 70;

/// From now on a command whose reader has closed the output ends quietly with 0, wherever it prints, and
/// one that fails by a defect ends with 70.
pub(crate) fn install_panic_hook() {
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let text = panic.payload().downcast_ref::<String>().map(String::as_str).unwrap_or_default();
        // What `println!` and its kin say before they panic.
        if text.starts_with("failed printing to") && text.contains("Broken pipe") {
            std::process::exit(0);
        }
        usual(panic);
        std::process::exit(INTERNAL_ERROR.into());
    }));
}

/// A broker goes on when nobody reads its output, and outlives what panics in one connection.
pub(crate) fn remove_panic_hook() {
    drop(std::panic::take_hook());
}

/// An error while writing to standard output.
pub(crate) fn output_error(error: &io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::BrokenPipe => Failure::OutputClosed,
        _ => Failure::Failed(format!("failed to write the output: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ErrorCode;

    use super::*;

    #[test]
    fn exit_codes_are_what_the_documentation_says() {
        let rejected = |code: ErrorCode| exit_code(&check("x", code as i16, None).unwrap_err());
        assert_eq!(rejected(ErrorCode::UnknownTopicOrPartition), 4);
        assert_eq!(rejected(ErrorCode::GroupIdNotFound), 4);
        assert_eq!(rejected(ErrorCode::InvalidConfig), 1);
        assert_eq!(exit_code(&Failure::Usage(String::new())), 2);
        assert_eq!(exit_code(&Failure::Unreachable(String::new())), 3);
        assert_eq!(exit_code(&Failure::NotFound(String::new())), 4);
        assert_eq!(exit_code(&Failure::Signal(2)), 130);
        assert!(check("x", 0, Some("fine")).is_ok());
        assert_eq!(exit_code(&Failure::Access(String::new())), 1);
    }
}
