//! Reads a listener's TLS settings and files, with the values that config providers return now.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use ottla_client::providers::LocalHost;
use ottla_config::providers::Host;
use ottla_config::{BrokerConfig, SecurityProtocol};
use ottla_security::tls::{Files, Settings, TlsError};

/// The settings that a renewal may change together.
const CREDENTIAL: [&str; 8] = [
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
];

/// The values of [`CREDENTIAL`] that providers have returned since startup. They are secret.
pub(super) type Provided = BTreeMap<&'static str, String>;

/// One reading of a listener's TLS settings.
pub(super) struct Source<'a> {
    config: &'a BrokerConfig,
    listener: &'a str,
    pub(super) provided: Provided,
    /// Why a provider returned no value.
    pub(super) provider_error: Option<String>,
}

impl<'a> Source<'a> {
    /// The settings as the node resolved them at startup.
    pub(super) fn new(config: &'a BrokerConfig, listener: &'a str) -> Self {
        Self { config, listener, provided: Provided::new(), provider_error: None }
    }

    /// Queries the providers again. If one fails, its value in `in_use` still applies, so that a password file
    /// that was deleted after startup does not prevent a renewal.
    pub(super) fn refreshed(mut self, in_use: &Provided) -> Self {
        for key in CREDENTIAL {
            let value = match self.config.resolve_again(self.listener, key, &RegularFiles) {
                None => None,
                Some(Ok(value)) => Some(value),
                Some(Err(error)) => {
                    self.provider_error = Some(error.to_string());
                    in_use.get(key).cloned()
                }
            };
            self.provided.extend(value.map(|value| (key, value)));
        }
        self
    }

    pub(super) fn settings(&self) -> Result<Settings, TlsError> {
        read_settings(|key| self.get(key))
    }

    /// Hashes the settings, and the identity, modification time and size of the files that they name.
    pub(super) fn fingerprint(&self) -> u64 {
        let hasher = RefCell::new(DefaultHasher::new());
        let settings = read_settings(|key| {
            let value = self.get(key);
            (key, value).hash(&mut *hasher.borrow_mut());
            value
        });
        let mut hasher = hasher.into_inner();
        for location in settings.iter().flat_map(Settings::locations).flatten() {
            let file = std::fs::metadata(location).ok();
            file.map(|it| (it.ino(), it.mtime(), it.mtime_nsec(), it.size())).hash(&mut hasher);
        }
        hasher.finish()
    }

    /// Whether both name the same key store and the same trust store.
    pub(super) fn has_stores_of(&self, other: &Source<'_>) -> bool {
        [
            "ssl.keystore.location",
            "ssl.keystore.key",
            "ssl.truststore.location",
            "ssl.truststore.certificates",
        ]
        .iter()
        .all(|key| self.get(key) == other.get(key))
    }

    fn get(&self, key: &str) -> Option<&str> {
        let Self { config, listener, provided, .. } = self;
        // Without a listener prefix, `ssl.client.auth` applies only to SSL listeners, not to SASL_SSL.
        if key == "ssl.client.auth" && config.protocol(listener) != Some(SecurityProtocol::Ssl) {
            return config.text(&prefixed(listener, key));
        }
        provided.get(key).map(String::as_str).or_else(|| config.listener_text(listener, key))
    }
}

pub(super) fn prefixed(listener: &str, key: &str) -> String {
    format!("listener.name.{}.{key}", listener.to_ascii_lowercase())
}

pub(super) fn read_files(settings: &Settings) -> Result<Files, TlsError> {
    let [keys, trusted] = settings.locations();
    let read = |key: &str, location: Option<&str>| {
        let read =
            location.map(|path| std::fs::read(path).map(ottla_config::text::normalize)).transpose();
        read.map_err(|error| TlsError {
            setting: format!("{key}={}", location.unwrap_or_default()),
            problem: format!("failed to read the file: {error}"),
        })
    };
    Ok(Files {
        keys: read("ssl.keystore.location", keys)?,
        trusted: read("ssl.truststore.location", trusted)?,
    })
}

fn read_settings<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Result<Settings, TlsError> {
    let algorithm = get("ssl.endpoint.identification.algorithm");
    Settings::read(get).map(|settings| settings.checking_names(algorithm))
}

/// [`LocalHost`] without pipes and devices, on which a second read may block.
pub(super) struct RegularFiles;

impl Host for RegularFiles {
    fn read(&self, path: &Path) -> Result<Vec<u8>, String> {
        if path.metadata().is_ok_and(|found| !found.is_file()) {
            return Err(format!("{} is not a regular file", path.display()));
        }
        LocalHost.read(path)
    }

    fn real_path(&self, path: &Path) -> Result<PathBuf, String> {
        LocalHost.real_path(path)
    }

    fn variable(&self, name: &str) -> Option<String> {
        LocalHost.variable(name)
    }
}
