//! Messages of commands that change the cluster in several steps. A closed output must not end such a
//! command halfway, so these functions ignore write errors.

pub(crate) use crate::client::text::list;
use crate::failure::print_error;
use crate::io::output::{Format, Out};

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
