//! Tells the operator how to format a directory that startup has found unformatted.

const JOIN_QUORUM: &str = " --no-initial-controllers --cluster-id ID";

/// The `ottla storage format` command that suits a node.
#[derive(Debug)]
pub struct FormatCommand {
    pub(crate) role: Role,
    /// The options that select the directories.
    pub(crate) directories: String,
}

/// How the formatted node finds its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// The node becomes the only voter of a new cluster.
    Standalone,
    /// A controller that lost its disk must rejoin the others, not create a new cluster.
    JoiningController,
    /// The controller still has its metadata log.
    KnownController,
    /// Without the cluster's id, the node would get a random one, which the controllers reject.
    JoiningNode,
    /// The configuration or the other directories decide.
    Configured,
}

impl FormatCommand {
    /// Returns the remedy for the unformatted directory.
    pub(crate) fn advice(&self) -> String {
        let command = self.with(self.role.options());
        if self.role == Role::Standalone {
            // The configuration of a cluster's first node often still lists only that node.
            return format!(
                "If the node had data, mount the correct volume there. If it lost its disk and the cluster has other \
                 controllers, add them to controller.quorum.bootstrap.servers and run `{}`. Only to create a new \
                 cluster, run `{command}` once",
                self.with(JOIN_QUORUM)
            );
        }
        let id = if matches!(self.role, Role::JoiningController | Role::JoiningNode) {
            ", with the ID that `ottla cluster info` shows for a running cluster"
        } else {
            ""
        };
        format!(
            "If the node had data, mount the correct volume there. If it lost its disk, run `ottla cluster \
             replace-disk` (docs/OPERATIONS.md#replace-a-disk). For a new node, run `{command}` once{id}"
        )
    }

    fn with(&self, options: &str) -> String {
        format!("ottla storage format{options}{}", self.directories)
    }
}

impl Role {
    const fn options(self) -> &'static str {
        match self {
            Self::Standalone => " --standalone",
            Self::JoiningController => JOIN_QUORUM,
            Self::KnownController => " --no-initial-controllers",
            Self::JoiningNode => " --cluster-id ID",
            Self::Configured => "",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_for_an_unformatted_directory_follows_the_options_of_the_command() {
        for (role, want) in [
            (Role::Standalone, "Only to create a new cluster"),
            (Role::JoiningNode, "with the ID that `ottla cluster info` shows"),
            (Role::Configured, "For a new node"),
        ] {
            // A file name must not pass for an option.
            let directories = " --config a --standalone".to_owned();
            let advice = FormatCommand { role, directories }.advice();
            assert!(advice.contains(want), "{role:?}: {advice}");
            assert_eq!(advice.contains("with the ID"), role == Role::JoiningNode, "{advice}");
        }
    }
}
