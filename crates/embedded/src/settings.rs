//! Turns the user's settings into a node's validated configuration.

use std::path::Path;

use ottla_config::BrokerConfig;
use ottla_server::{Loaded, Options, check_for_tests, with_test_defaults};

use crate::error::Error;
use crate::ports::Ports;

/// Settings in order; the last value of a key wins. It has no `Debug`, because values may be passwords.
#[derive(Clone, Default)]
pub(crate) struct Settings(Vec<(String, String)>);

impl Settings {
    pub(crate) fn set(&mut self, key: impl Into<String>, value: impl ToString) {
        self.0.push((key.into(), value.to_string()));
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().rev().find(|(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    /// Overrides these settings with `other`.
    pub(crate) fn extend(&mut self, other: &Self) {
        self.0.extend_from_slice(&other.0);
    }

    /// Fails if one of `managed` is set. `advice` completes the message.
    pub(crate) fn reject(&self, managed: &[&str], advice: &str) -> Result<(), Error> {
        match managed.iter().find(|key| self.get(key).is_some()) {
            Some(key) => Err(Error::Config(format!("{key} cannot be set: {advice}"))),
            None => Ok(()),
        }
    }

    /// Validates the settings of a node whose data is in `dir`, and replaces port 0 with reserved ports.
    pub(crate) fn load(mut self, dir: &Path, ports: &mut Ports) -> Result<Loaded, Error> {
        let config = self.validate(dir)?.config;
        self.set("listeners", listeners_with_ports(&config, ports)?);
        for key in ["ottla.admin.listener", "ottla.schema.registry.listener"] {
            if let Some(host) =
                config.text(key).and_then(|address| address.trim().strip_suffix(":0"))
            {
                let port = ports.reserve(host.trim_matches(['[', ']']))?;
                self.set(key, format!("{host}:{port}"));
            }
        }
        let loaded = self.validate(dir)?;
        for warning in &loaded.warnings {
            tracing::warn!("{warning}");
        }
        Ok(loaded)
    }

    fn validate(&self, dir: &Path) -> Result<Loaded, Error> {
        let options = Options {
            overrides: with_test_defaults(&self.0),
            data_dir: Some(dir.to_path_buf()),
            ..Options::default()
        };
        let loaded = options.load().map_err(|error| Error::Config(error.to_string()))?;
        check_for_tests(&loaded).map_err(|error| Error::Config(error.to_string()))?;
        if !matches!(loaded.config.log_dirs(), [only] if Path::new(only) == dir) {
            return Err(Error::Config(format!(
                "{dir:?} cannot be a value of log.dirs; choose a data directory without commas \
                 or trailing spaces"
            )));
        }
        Ok(loaded)
    }
}

/// The value of `listeners` with a reserved port for each client listener that has port 0.
fn listeners_with_ports(config: &BrokerConfig, ports: &mut Ports) -> Result<String, Error> {
    let mut listeners = config.broker_listeners().to_vec();
    for listener in listeners.iter_mut().filter(|listener| listener.server.port == 0) {
        listener.server.port = ports.reserve(&listener.server.host)?;
    }
    let all = listeners.iter().chain(config.controller_listeners());
    Ok(all.map(ToString::to_string).collect::<Vec<_>>().join(","))
}
