//! Chooses the format command that suits a node with an unformatted directory.

use std::path::Path;

use ottla_client::text::shell_word;
use ottla_config::BrokerConfig;
use ottla_storage::Disk;
use ottla_storage::dirs::MetaProperties;

use super::{known_cluster_id, own_address};
use crate::format_command::{FormatCommand, Role};

impl FormatCommand {
    pub(crate) fn for_node(disk: &dyn Disk, config: &BrokerConfig, file: Option<&Path>) -> Self {
        let is_partly_formatted = matches!(known_cluster_id(disk, config), Ok(Some(_)));
        let ignore = if is_partly_formatted { " --ignore-formatted" } else { "" };
        let directories = match file {
            Some(file) => format!("{ignore} --config {}", shell_word(&file.to_string_lossy())),
            None => format!("{ignore} --data-dir {}", shell_word(&config.log_dirs().join(","))),
        };
        Self { role: Role::of(disk, config, is_partly_formatted), directories }
    }
}

impl Role {
    fn of(disk: &dyn Disk, config: &BrokerConfig, is_partly_formatted: bool) -> Self {
        let has_dynamic_quorum = config.is_controller() && config.quorum_voters().is_empty();
        if !has_dynamic_quorum {
            let is_in_larger_cluster = !config.is_controller() || config.quorum_voters().len() > 1;
            let needs_id = is_in_larger_cluster && !is_partly_formatted;
            return if needs_id { Self::JoiningNode } else { Self::Configured };
        }
        let metadata = MetaProperties::read(disk, Path::new(config.metadata_log_dir()));
        if matches!(metadata, Ok(Some(_))) {
            Self::KnownController
        } else if own_address::other_controllers(config).is_empty() {
            Self::Standalone
        } else {
            Self::JoiningController
        }
    }
}
