//! Messages of commands that change the cluster in several steps. A closed output must not end such a
//! command halfway, so these functions ignore write errors.

use std::fmt::Display;

use crate::failure::print_error;
use crate::io::output::{Format, Out};

/// The most items that [`list`] names.
const LISTED_MAX: usize = 50;

/// Reports a step at once: on standard output, or on standard error if the output is JSON or YAML.
pub(crate) fn say(out: &mut Out, text: &str) {
    match out.format {
        Format::Table => drop(out.line(text).and_then(|()| out.flush())),
        Format::Json | Format::Yaml => print_error(text),
    }
}

pub(crate) fn warn(text: &str) {
    print_error(format_args!("ottla: {text}"));
}

/// Joins items with commas, and only counts those beyond [`LISTED_MAX`].
pub(crate) fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    let mut items = items.into_iter();
    let named: Vec<_> = items.by_ref().take(LISTED_MAX).map(|item| item.to_string()).collect();
    match items.count() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}
