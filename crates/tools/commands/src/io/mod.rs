//! The input and output that all commands share.

pub(crate) mod consume;
pub(crate) mod fields;
pub(crate) mod input;
pub(crate) mod line_reader;
pub(crate) mod offsets_file;
pub(crate) mod output;
pub(crate) mod progress;
pub(crate) mod record;
pub(crate) mod template;
