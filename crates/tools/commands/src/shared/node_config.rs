//! The options that name a node's configuration.

use std::path::PathBuf;

use ottla_config::BrokerConfig;
use ottla_server::Options;

use crate::failure::{Outcome, failed};

/// The sources of a node's configuration.
#[derive(Debug, clap::Args)]
pub(crate) struct ConfigArgs {
    /// Configuration file in Kafka's server.properties format
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Override a setting from the configuration file; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = setting)]
    overrides: Vec<(String, String)>,
    /// Log directory; overrides log.dirs
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

impl ConfigArgs {
    /// Whether the command line specifies log directories, directly or through a configuration file.
    pub(crate) fn names_directory(&self) -> bool {
        let keys = ["log.dirs", "log.dir"];
        self.config.is_some()
            || self.data_dir.is_some()
            || self.overrides.iter().any(|(key, _)| keys.contains(&key.as_str()))
    }

    /// Loads the broker configuration.
    pub(crate) fn load(&self) -> Outcome<BrokerConfig> {
        Ok(self.options().load().map_err(failed)?.config)
    }

    pub(crate) fn options(&self) -> Options {
        Options {
            config: self.config.clone(),
            overrides: self.overrides.clone(),
            data_dir: self.data_dir.clone(),
            ..Options::default()
        }
    }
}

pub(crate) fn setting(text: &str) -> Result<(String, String), String> {
    let (key, value) = ottla_config::parse_override(text).map_err(|error| error.to_string())?;
    Ok((key.to_owned(), value.to_owned()))
}
