//! Why a node does not start: one sentence, and what to do.

use std::io;
use std::path::{Path, PathBuf};

use ottla_config::{BrokerConfig, ConfigError};
use ottla_storage::dirs::DirsError;

/// Why a node does not start, or a directory is not formatted.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration file cannot be read.
    #[error("failed to read {path}: {error}; specify the configuration file with --config", path = path.display())]
    ConfigFile {
        /// The file.
        path: PathBuf,
        /// What the system says.
        error: io::Error,
    },
    /// The configuration cannot be used.
    #[error("{place}: {error}")]
    Config {
        /// The file, or `configuration`.
        place: String,
        /// What is wrong.
        error: ConfigError,
    },
    /// There is no place for data by default.
    #[error("HOME is not set, so there is no default data directory; specify one with --data-dir")]
    NoDataDir,
    /// A path that configuration cannot carry.
    #[error("{0:?} is not valid UTF-8; choose another path")]
    PathNotText(PathBuf),
    /// A data directory.
    #[error(transparent)]
    Dirs(#[from] DirsError),
    /// A directory that is not formatted, with a configuration file.
    #[error(
        "{path} is not formatted: it has no meta.properties. For a new node, run `{command}` once; \
         otherwise mount the correct volume there",
        path = path.display()
    )]
    Unformatted {
        /// The directory.
        path: PathBuf,
        /// The command that formats it.
        command: String,
    },
    /// What to format is not clear.
    #[error("{0}")]
    Format(String),
    /// The broker itself.
    #[error(transparent)]
    Broker(#[from] ottla_broker::StartError),
    /// A socket.
    #[error("{listener}: {error}{}", listen_hint(error))]
    Listen {
        /// The listener or the key.
        listener: String,
        /// What the system says.
        error: io::Error,
    },
    /// How clients log in.
    #[error("listener {listener}: {error}")]
    LogIn {
        /// The listener.
        listener: String,
        /// What is wrong, and what to do.
        error: String,
    },
    /// The keys of a listener with TLS.
    #[error("{0}")]
    Tls(String),
    /// Threads, signals.
    #[error("failed to {what}: {error}")]
    System {
        /// What was tried.
        what: &'static str,
        /// What the system says.
        error: io::Error,
    },
}

impl StartError {
    pub(crate) fn config(file: Option<&Path>, error: ConfigError) -> Self {
        let place = file.map_or_else(|| "configuration".to_owned(), |p| p.display().to_string());
        Self::Config { place, error }
    }

    /// The error without the values that config providers supplied.
    pub(crate) fn redacted(self, config: &BrokerConfig) -> Self {
        match self {
            Self::LogIn { listener, error } => {
                Self::LogIn { listener, error: config.redact(&error) }
            }
            Self::Tls(message) => Self::Tls(config.redact(&message)),
            other => other,
        }
    }

    pub(crate) fn system(what: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::System { what, error }
    }
}

/// What to do about an address that cannot be listened on.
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
