//! Finds out whether `OTTLA_REGISTRY` meets `--profile` or `--client-config`, which take precedence over the environment.

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};

/// Where the registry's option came from. It adds no option, and must precede `--registry`, whose parser removes the source.
#[derive(Debug)]
pub(super) struct Sources {
    /// Whether `OTTLA_REGISTRY` names the registry, while one of those flags selects the cluster.
    pub(super) is_variable_beside_flag: bool,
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
        Ok(Self { is_variable_beside_flag: is_variable && has_client_flag(matches) })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// The innermost subcommand has a copy of each global option, even if another parser has already taken the original.
fn has_client_flag(matches: &ArgMatches) -> bool {
    match matches.subcommand() {
        Some((_, inner)) => has_client_flag(inner),
        None => ["profile", "client_config"]
            .iter()
            .any(|id| matches.value_source(id) == Some(ValueSource::CommandLine)),
    }
}
