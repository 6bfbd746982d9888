//! Startup errors. Each message states the cause and, where possible, the remedy.

use std::io;
use std::path::{Path, PathBuf};

use ottla_config::{BrokerConfig, ConfigError};
use ottla_storage::dirs::DirsError;

use crate::format_command::FormatCommand;

/// An error that prevents a node from starting or its storage from being formatted.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration file cannot be read.
    #[error("failed to read {path}: {error}; specify the configuration file with --config", path = path.display())]
    ConfigFile {
        /// The file's path.
        path: PathBuf,
        /// The I/O error.
        error: io::Error,
    },
    /// The configuration is invalid or unsafe.
    #[error("{place}: {error}")]
    Config {
        /// The path of the configuration file, or the word `configuration` if there is none.
        place: String,
        /// The validation error.
        error: ConfigError,
    },
    /// No data directory was specified, and the environment yields no default.
    #[error("HOME is not set, so there is no default data directory; specify one with --data-dir")]
    NoDataDir,
    /// A path is not valid UTF-8, so it cannot be a configuration value.
    #[error("{0:?} is not valid UTF-8; choose another path")]
    PathNotText(PathBuf),
    /// A data directory cannot be opened or formatted.
    #[error(transparent)]
    Dirs(#[from] DirsError),
    /// A directory is not formatted, and automatic formatting is off because there is a configuration file.
    #[error(
        "{path} is not formatted: it has no meta.properties. {advice}",
        path = path.display(),
        advice = command.advice()
    )]
    Unformatted {
        /// The unformatted directory.
        path: PathBuf,
        /// The command that formats it.
        command: FormatCommand,
    },
    /// Formatting, quorum recovery or a test's configuration was rejected, for the given reason.
    #[error("{0}")]
    Format(String),
    /// The broker failed to start.
    #[error(transparent)]
    Broker(#[from] ottla_broker::StartError),
    /// A listener cannot be bound or served.
    #[error("{listener}: {error}{}", listen_hint(error))]
    Listen {
        /// The listener's name, or the setting that defines its address.
        listener: String,
        /// The socket error.
        error: io::Error,
    },
    /// A listener's SASL authentication cannot be set up.
    #[error("listener {listener}: {error}")]
    LogIn {
        /// The listener's name.
        listener: String,
        /// The cause and the remedy.
        error: String,
    },
    /// A listener's TLS keys or settings cannot be used.
    #[error("{0}")]
    Tls(String),
    /// The object store of tiered storage cannot be opened.
    #[error("{0}")]
    RemoteStorage(String),
    /// An operating system call failed, such as starting a thread or installing a signal handler.
    #[error("failed to {what}: {error}")]
    System {
        /// The failed action, worded to follow "failed to".
        what: &'static str,
        /// The operating system's error.
        error: io::Error,
    },
}

impl StartError {
    pub(crate) fn config(file: Option<&Path>, error: ConfigError) -> Self {
        let place = file.map_or_else(|| "configuration".to_owned(), |p| p.display().to_string());
        Self::Config { place, error }
    }

    /// Removes the values that config providers supplied, which may be secrets, from the message.
    pub(crate) fn redacted(self, config: &BrokerConfig) -> Self {
        match self {
            Self::LogIn { listener, error } => {
                Self::LogIn { listener, error: config.redact(&error) }
            }
            Self::Tls(message) => Self::Tls(config.redact(&message)),
            Self::RemoteStorage(message) => Self::RemoteStorage(config.redact(&message)),
            other => other,
        }
    }

    pub(crate) fn system(what: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::System { what, error }
    }
}

/// The remedy to append to a bind error; empty if there is none.
fn listen_hint(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => "; stop the process that uses the port, or choose another port",
        io::ErrorKind::AddrNotAvailable => {
            "; use an address of this host, or omit the host to listen on all interfaces"
        }
        io::ErrorKind::PermissionDenied => {
            "; ports below 1024 require root or CAP_NET_BIND_SERVICE"
        }
        _ => "",
    }
}
