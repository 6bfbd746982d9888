//! The commands that the mirror's messages advise. `OTTLA` starts those for the destination.

use std::sync::OnceLock;

use ottla_client::advice::{OTTLA, command_start, operands};
use ottla_client::text::shell_word;

/// Stands for the source's address in a process that was not given one.
const UNKNOWN_ADDRESS: &str = "SOURCE";

static SOURCE: OnceLock<Source> = OnceLock::new();

/// The options that select the source.
#[derive(Debug)]
pub struct Source {
    /// The bootstrap servers, even if `file` has them: `OTTLA_BROKERS` would override the file.
    pub address: String,
    /// The path of the client configuration.
    pub file: Option<String>,
}

impl Source {
    /// Makes this the source in the commands that this process advises. The first call counts.
    pub fn select(self) {
        SOURCE.get_or_init(|| self);
    }
}

/// The start of a command for the source.
pub(crate) fn at_source() -> String {
    command_start(&source_options("-b", "-C"))
}

/// The command that compares a topic on both clusters.
pub(crate) fn verify(topic: &str) -> String {
    let options = source_options("--from", "--from-config");
    let options = options.iter().map(|(name, value)| format!(" {name} {}", shell_word(value)));
    format!("{OTTLA} mirror verify{} {}", options.collect::<String>(), operands(&[topic]))
}

/// Describes a failure of the source. The client's advice in it selects the destination.
pub(crate) fn of_source(failure: impl std::fmt::Display) -> String {
    format!("source: {failure}").replace(&format!("`{OTTLA} "), &format!("`{} ", at_source()))
}

/// Removes this process's options from the commands in a text that another process will print.
pub(crate) fn remove_selection(text: &mut String) {
    *text = text.replace(&format!("`{} ", at_source()), &format!("`ottla -b {UNKNOWN_ADDRESS} "));
    *text = text.replace(&format!("`{OTTLA} "), "`ottla ");
}

fn source_options<'a>(address_option: &'a str, file_option: &'a str) -> Vec<(&'a str, String)> {
    let Some(Source { address, file }) = SOURCE.get() else {
        return vec![(address_option, UNKNOWN_ADDRESS.to_owned())];
    };
    let mut options = vec![(address_option, address.clone())];
    options.extend(file.clone().map(|file| (file_option, file)));
    options
}
