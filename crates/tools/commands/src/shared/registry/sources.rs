//! Finds out whether `OTTLA_REGISTRY` meets `--profile`, which takes precedence over the environment, or `--client-config`.

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};

/// Where the registry's option came from. It adds no option, and must precede `--registry`, whose parser removes the source.
#[derive(Debug)]
pub(super) struct Sources {
    /// Whether `OTTLA_REGISTRY` names the registry, while `--profile` selects the cluster.
    pub(super) is_variable_beside_profile: bool,
    /// The same, while `--client-config` does.
    pub(super) is_variable_beside_file: bool,
}

impl clap::Args for Sources {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

impl clap::FromArgMatches for Sources {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_variable = matches.value_source("registry") == Some(ValueSource::EnvVariable);
        Ok(Self {
            is_variable_beside_profile: is_variable && has_flag(matches, "profile"),
            is_variable_beside_file: is_variable && has_flag(matches, "client_config"),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// The innermost subcommand has a copy of each global option, even if another parser has already taken the original.
fn has_flag(matches: &ArgMatches, id: &str) -> bool {
    match matches.subcommand() {
        Some((_, inner)) => has_flag(inner, id),
        None => matches.value_source(id) == Some(ValueSource::CommandLine),
    }
}
