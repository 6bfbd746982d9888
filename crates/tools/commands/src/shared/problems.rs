//! Reports several failures or warnings of one command.

use crate::failure::{Failure, Outcome, print_error};

/// Returns the first failure, and prints the others to standard error.
pub(crate) fn first_failure(failures: Vec<Failure>) -> Outcome {
    let mut failures = failures.into_iter();
    let Some(first) = failures.next() else { return Ok(()) };
    failures.for_each(|failure| print_error(format_args!("ottla: {failure}")));
    Err(first)
}

/// Fails if the checks that precede a change of several resources had any `failures`.
pub(crate) fn all_checked(failures: Vec<Failure>) -> Outcome {
    if !failures.is_empty() {
        print_error("ottla: nothing was changed, because a check failed");
    }
    first_failure(failures)
}

/// Fails if there are problems, and names each. The error reads "`what`: first problem; `advice`".
pub(crate) fn require_none(problems: &[String], what: &str, advice: &str) -> Outcome {
    let Some((first, others)) = problems.split_first() else { return Ok(()) };
    others.iter().for_each(|problem| print_error(format_args!("ottla: {problem}")));
    let more = match others.len() {
        0 => String::new(),
        count => format!(" (and {count} more problem(s) above)"),
    };
    Err(Failure::Failed(format!("{what}: {first}{more}; {advice}")))
}

/// Prints each warning on standard error.
pub(crate) fn warn(warnings: &[String]) {
    warnings.iter().for_each(|warning| print_error(format_args!("ottla: warning: {warning}")));
}
