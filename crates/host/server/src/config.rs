//! Loads the node's configuration from a file, command-line overrides and built-in defaults.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use ottla_client::providers::LocalHost;
use ottla_config::{
    BrokerConfig, ConfigError, PACKAGED, Source, Warning, properties, refuse_unsafe, zookeeper,
};
use ottla_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use ottla_storage::dirs::META_PROPERTIES;

use crate::directory_names::check_directory_names;
use crate::error::StartError;

/// The configuration sources given on the command line.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The path of `server.properties`. Without it, the node runs as a single-node cluster on port 9092.
    pub config: Option<PathBuf>,
    /// Settings that override the file, as key and value.
    pub overrides: Vec<(String, String)>,
    /// Replaces `log.dirs`, even if `overrides` sets it.
    pub data_dir: Option<PathBuf>,
    /// Replaces `listeners` with one PLAINTEXT listener on this port. It has no effect with a configuration file.
    pub port: Option<u16>,
    /// Formats unformatted directories at startup even if there is a configuration file.
    pub format: bool,
}

/// A validated configuration and the startup options derived from it.
#[derive(Debug, Clone)]
pub struct Loaded {
    /// The node's static configuration.
    pub config: BrokerConfig,
    /// The configuration file, if there is one.
    pub file: Option<PathBuf>,
    /// Configuration warnings, to be logged once logging is initialized.
    pub warnings: Vec<Warning>,
    /// Whether startup formats unformatted directories. True if requested, or if there is no configuration
    /// file; a file could name the wrong disk.
    pub formats: bool,
    /// Whether the node advertises the address that each client connected to, because `advertised.listeners`
    /// is not set.
    pub advertises_reached: bool,
    /// Whether the client listener is on loopback only because the user has chosen no address.
    pub has_default_host: bool,
    /// In a container, the source address of clients that connect through a published port of the host. The
    /// node advertises `localhost` to them instead of the address that they connected to.
    pub gateway: Option<IpAddr>,
    /// The cluster id for automatic formatting; `None` generates a random one.
    pub cluster_id: Option<String>,
    /// The initial SCRAM credentials of a cluster that automatic formatting creates.
    pub credentials: Vec<ScramCredentialUpsertion>,
}

impl Options {
    /// Reads and validates the configuration.
    ///
    /// # Errors
    /// The file cannot be read, or a setting is invalid or would be less safe in Ottla than in Kafka.
    pub fn load(&self) -> Result<Loaded, StartError> {
        let mut overrides = self.overrides.clone();
        if let Some(dir) = &self.data_dir {
            overrides.push(("log.dirs".to_owned(), path_to_string(dir)?));
        }
        let fail = |error| StartError::config(self.config.as_deref(), error);
        let is_named = |name: &str| self.overrides.iter().any(|(key, _)| key == name);
        let has_default_listener =
            self.config.is_none() && (self.port.is_some() || !is_named("listeners"));
        // As in Kafka, a node that advertises an address listens on all interfaces.
        let host = if is_named("advertised.listeners") { "" } else { "localhost" };
        let text = match &self.config {
            Some(path) => {
                let text = properties::decode(&read(path)?).map_err(fail)?;
                let is_overridden = |key: &str| overrides.iter().any(|(name, _)| name == key);
                check_directory_names(&text, is_overridden).map_err(fail)?;
                Some(text)
            }
            None => {
                if has_default_listener {
                    overrides.push(("listeners".to_owned(), default_listeners(host, self.port)));
                }
                packaged_overrides(&mut overrides)?;
                None
            }
        };
        let pairs: Vec<_> = overrides.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
        let (config, mut warnings) =
            BrokerConfig::load_with_providers(text.as_deref(), &pairs, &LocalHost).map_err(fail)?;
        refuse_unsafe(&config).map_err(fail)?;
        if self.config.is_none()
            && zookeeper::lacks_quorum(&self.overrides.iter().cloned().collect())
        {
            warnings.push(check_without_quorum(&config).map_err(fail)?);
        }
        Ok(Loaded {
            has_default_host: has_default_listener && !host.is_empty(),
            advertises_reached: match self.config {
                Some(_) => !config.is_set("advertised.listeners"),
                None => !is_named("advertised.listeners"),
            },
            config,
            file: self.config.clone(),
            warnings,
            formats: self.format || self.config.is_none(),
            gateway: None,
            cluster_id: None,
            credentials: Vec::new(),
        })
    }
}

/// The node's log directories and its metadata log directory, without duplicates.
#[must_use]
pub fn all_dirs(config: &BrokerConfig) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    let texts = config.log_dirs().iter().map(String::as_str).chain([config.metadata_log_dir()]);
    for path in texts.map(PathBuf::from) {
        if !paths.contains(&path) {
            paths.push(path);
        }
    }
    paths
}

/// Checks ZooKeeper-based settings that got the packaged single-node quorum. A file never gets that default.
fn check_without_quorum(config: &BrokerConfig) -> Result<Warning, ConfigError> {
    const REMEDY: &str = "set controller.quorum.voters, a controller listener and the same cluster id \
                          on each broker; see docs/CLUSTER.md";
    if !all_dirs(config).iter().any(|dir| dir.join(META_PROPERTIES).exists()) {
        let replicated = config.layer(Source::StaticBroker).map(zookeeper::replicated_settings);
        zookeeper::check_new_cluster(&replicated.unwrap_or_default(), REMEDY)?;
    }
    Ok(zookeeper::warning(REMEDY))
}

/// The listeners of a node whose user has named none. The controller always binds loopback: any client that reaches it
/// controls the cluster.
fn default_listeners(host: &str, port: Option<u16>) -> String {
    match port {
        Some(port) => format!("PLAINTEXT://{host}:{port}"),
        None => format!("PLAINTEXT://{host}:9092,CONTROLLER://localhost:9093"),
    }
}

/// Turns off Kafka's initial rebalance delay for a node without a configuration file. Such a node is for
/// development, where a group often has only one member.
const REBALANCE_DELAY: (&str, &str) = ("group.initial.rebalance.delay.ms", "0");

/// Adds the defaults of a node without a configuration file: a data directory, the rebalance delay, and any missing
/// advertised addresses and controller listener. That listener's port is ephemeral, because other nodes may be running on this machine.
fn packaged_overrides(overrides: &mut Vec<(String, String)>) -> Result<(), StartError> {
    let find = |name: &str| overrides.iter().rev().find(|(key, _)| key == name);
    let has_dirs = find("log.dirs").is_some() || find("log.dir").is_some();
    let names_delay = find(REBALANCE_DELAY.0).is_some();
    let listeners = find("listeners").map(|(_, listeners)| listeners.clone());
    let names_controller = find("controller.listener.names").is_some();
    let has_advertised = find("advertised.listeners").is_some();
    if let Some(mut listeners) = listeners {
        if !names_controller && !listeners.to_ascii_uppercase().contains("CONTROLLER://") {
            listeners.push_str(",CONTROLLER://localhost:0");
            overrides.push(("listeners".to_owned(), listeners.clone()));
        }
        if !has_advertised {
            overrides.push(("advertised.listeners".to_owned(), advertise_localhost(&listeners)));
        }
    }
    if !names_delay {
        overrides.push((REBALANCE_DELAY.0.to_owned(), REBALANCE_DELAY.1.to_owned()));
    }
    if !has_dirs {
        overrides.push(("log.dirs".to_owned(), path_to_string(&default_data_dir()?)?));
    }
    debug_assert!(PACKAGED.iter().all(|(name, _)| *name != "log.dirs"));
    Ok(())
}

/// Derives `advertised.listeners` from `listeners` by replacing wildcard hosts with `localhost`.
fn advertise_localhost(listeners: &str) -> String {
    let one = |listener: &str| {
        let listener = listener.trim();
        for wildcard in ["://:", "://0.0.0.0:", "://[::]:"] {
            if let Some((name, port)) = listener.split_once(wildcard) {
                return format!("{name}://localhost:{port}");
            }
        }
        listener.to_owned()
    };
    listeners.split(',').map(one).collect::<Vec<_>>().join(",")
}

/// `$XDG_DATA_HOME/ottla`, or else `~/.local/share/ottla`.
fn default_data_dir() -> Result<PathBuf, StartError> {
    let dir_of = |name: &str| {
        let path = PathBuf::from(std::env::var_os(name)?);
        path.is_absolute().then_some(path)
    };
    let data = dir_of("XDG_DATA_HOME").or_else(|| Some(dir_of("HOME")?.join(".local/share")));
    data.map(|data| data.join("ottla")).ok_or(StartError::NoDataDir)
}

fn read(path: &Path) -> Result<Vec<u8>, StartError> {
    std::fs::read(path).map_err(|error| StartError::ConfigFile { path: path.to_path_buf(), error })
}

fn path_to_string(path: &Path) -> Result<String, StartError> {
    let text = path.to_str().map(str::to_owned);
    text.ok_or_else(|| StartError::PathNotText(path.to_path_buf()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_of_the_command_line_are_advertised_on_their_port() {
        for (listeners, want) in [
            ("PLAINTEXT://:1", "PLAINTEXT://localhost:1"),
            ("A://0.0.0.0:1, B://h:2", "A://localhost:1,B://h:2"),
            ("A://[::]:1,B://[::1]:2", "A://localhost:1,B://[::1]:2"),
        ] {
            assert_eq!(advertise_localhost(listeners), want);
        }
    }

    #[test]
    fn the_command_line_need_not_name_a_controller_listener() {
        let pair = ("listeners".to_owned(), "PLAINTEXT://:1".to_owned());
        let data_dir = Some(PathBuf::from("/d"));
        let options = Options { overrides: vec![pair], data_dir, ..Options::default() };
        let config = options.load().unwrap().config;
        let texts = |all: &[ottla_config::Listener]| {
            all.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
        };
        assert_eq!(texts(config.broker_listeners()), "PLAINTEXT://:1");
        assert_eq!(texts(config.advertised_listeners()), "PLAINTEXT://localhost:1");
        assert_eq!(texts(config.controller_listeners()), "CONTROLLER://localhost:0");
        let config = Options { data_dir: Some(PathBuf::from("/d")), ..Options::default() };
        let config = config.load().unwrap().config;
        assert_eq!(texts(config.controller_listeners()), "CONTROLLER://localhost:9093");
    }

    #[test]
    fn without_a_file_a_node_formats_and_with_one_only_on_demand() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path();
        let file = dir.join("server.properties");
        let text: String = PACKAGED.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
        std::fs::write(&file, text).unwrap();
        let options = Options { data_dir: Some(dir.join("data")), ..Options::default() };
        let loaded = options.load().unwrap();
        assert!(loaded.formats && loaded.advertises_reached);
        assert_eq!(loaded.config.log_dirs(), [dir.join("data").to_str().unwrap()]);
        let options = Options { config: Some(file), ..options };
        let loaded = options.load().unwrap();
        assert!(!loaded.formats && !loaded.advertises_reached);
        assert!(Options { format: true, ..options }.load().unwrap().formats);
    }
}
