//! Error messages on standard error, exit codes, and the panic hook.

use std::fmt;
use std::io::{self, IsTerminal, Write};

pub(crate) use ottla_client::failure::{ApiError, Failure, Outcome, check, failed, file_error};

use crate::client::advice::with_selection;
use crate::client::text::{escape, escape_lines};

/// Prints an error on one line of standard error, with the selected cluster in its commands. Ignores write errors, to preserve the exit code.
pub(crate) fn print_error(why: impl fmt::Display) {
    let _ = writeln!(io::stderr(), "{}", escape(&with_selection(&why.to_string())));
}

/// Prints a Kafka tool's error to standard error. Escapes control characters only if that is a terminal.
pub(crate) fn print_tool_error(why: impl fmt::Display) {
    let (mut stderr, why) = (io::stderr(), with_selection(&why.to_string()));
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

/// The exit code for a panic.
const INTERNAL_ERROR: u8 = 70;

/// Installs a panic hook that exits silently with 0 if printing hit a closed pipe, and otherwise with 70.
pub(crate) fn install_panic_hook() {
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let text = panic.payload().downcast_ref::<String>().map(String::as_str).unwrap_or_default();
        if is_print_to_closed_pipe(text) {
            std::process::exit(0);
        }
        usual(panic);
        std::process::exit(INTERNAL_ERROR.into());
    }));
}

/// Whether a panic comes from `println!` or `eprintln!` on a closed pipe. The standard library gives only its text.
fn is_print_to_closed_pipe(panic_message: &str) -> bool {
    panic_message.starts_with("failed printing to") && panic_message.contains("Broken pipe")
}

/// Restores the default panic hook: a broker must not exit when its output closes or one connection panics.
pub(crate) fn remove_panic_hook() {
    drop(std::panic::take_hook());
}

/// Converts an error from writing to standard output into a failure; a broken pipe becomes `OutputClosed`.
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

    #[test]
    fn only_a_closed_pipe_excuses_a_panic() {
        assert!(is_print_to_closed_pipe("failed printing to stdout: Broken pipe (os error 32)"));
        assert!(!is_print_to_closed_pipe(
            "failed printing to stdout: No space left on device (os error 28)"
        ));
        assert!(!is_print_to_closed_pipe("failed to send: Broken pipe (os error 32)"));
    }
}
