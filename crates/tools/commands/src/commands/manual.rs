//! Generates the man pages from the command definitions.

use std::path::Path;

use crate::failure::{Failure, Outcome};

/// Writes a man page per command: `ottla.1`, `ottla-topic.1`, `ottla-topic-create.1` and so on.
pub(crate) fn write(command: clap::Command, folder: &Path) -> Outcome {
    clap_mangen::generate_to(command, folder).map_err(|error| {
        Failure::Failed(format!("failed to write man pages to {}: {error}", folder.display()))
    })
}
