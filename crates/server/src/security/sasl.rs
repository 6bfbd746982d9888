//! Sets up SASL on the listeners: reads the JAAS file, and loads and reloads JWKS files and Kerberos keytabs.

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use ottla_broker::security::{Machine, Sasl, login_modules};
use ottla_client::auth::kerberos;
use ottla_client::{http, java};
use ottla_config::{BrokerConfig, ConfigError, SecurityProtocol, Source, keys};
use ottla_security::jaas::{Module, Section};
use ottla_security::kerberos::Keytab;
use ottla_security::sasl::{Keys, Mechanism};

use crate::error::StartError;
use crate::security::jwks::Jwks;

/// How often a key file is checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The contents of the JAAS file that `KAFKA_OPTS` names, if any.
pub(crate) fn login_file() -> Result<Option<String>, StartError> {
    let Some(path) = java::file("java.security.auth.login.config") else { return Ok(None) };
    let text = std::fs::read_to_string(&path);
    text.map(Some).map_err(|error| StartError::ConfigFile { path, error })
}

/// Validates the login modules that no listener of this node reads at startup: those of other listeners, and
/// those for connections to the controllers.
pub(crate) fn check_login_modules(config: &BrokerConfig) -> Result<(), StartError> {
    let failed = |message: String| StartError::config(None, ConfigError::Unsafe(message));
    for (key, text) in config.layer(Source::StaticBroker).into_iter().flatten() {
        let is_own = key.starts_with("listener.name.") || key == "sasl.jaas.config";
        if is_own && key.ends_with("sasl.jaas.config") && Module::parse(text).is_ok() {
            Section::parse(text).map_err(|error| failed(format!("{key}: {error}")))?;
        }
    }
    let mechanism = Mechanism::from_name(config.get(keys::SASL_MECHANISM_CONTROLLER_PROTOCOL));
    let listener = config.controller_listener_names().first();
    let listener = listener.filter(|name| config.protocol(name).is_some_and(has_sasl));
    if let (Some(listener), Some(mechanism)) = (listener, mechanism) {
        login_modules(config, (listener, mechanism), login_file()?.as_deref(), &java::property)
            .map_err(|error| failed(error.to_string()))?;
    }
    Ok(())
}

fn has_sasl(protocol: SecurityProtocol) -> bool {
    matches!(protocol, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl)
}

/// Builds a listener's SASL state and starts its key refresh threads; `None` if the listener does not use
/// SASL.
pub(crate) fn of_listener(
    config: &BrokerConfig,
    listener: &ottla_config::Listener,
    login_file: Option<&str>,
) -> Result<Option<Arc<Sasl>>, StartError> {
    if !has_sasl(listener.protocol) {
        return Ok(None);
    }
    let name = &listener.name;
    let failed = |error: String| StartError::LogIn { listener: name.clone(), error };
    let realms = kerberos::realms();
    let realm = realms.as_ref().ok().and_then(|realms| realms.default.as_deref());
    let machine = Machine { login_file, realm };
    let sasl = Sasl::with_properties(config, name, machine, &java::property)
        .map_err(|error| failed(error.to_string()))?;
    if sasl.kerberos().is_some() {
        realms.map_err(failed)?;
    }
    if sasl.takes_unsecured_tokens() {
        tracing::warn!(
            "listener {name} accepts unsigned bearer tokens, which any client can forge; set \
             sasl.oauthbearer.jwks.endpoint.url unless this is a test"
        );
    }
    let sasl = Arc::new(sasl);
    let mut files = Vec::new();
    if let Some(url) = sasl.keys_url() {
        if let Some(path) = url.strip_prefix("file:") {
            files.push(KeyFile::Jwks(path.strip_prefix("//").unwrap_or(path).into()));
        } else if url.starts_with("https://") || url.starts_with("http://") {
            let jwks = Jwks::new(config, name, &sasl, url).map_err(failed)?;
            jwks.load_first(&sasl).map_err(failed)?;
            jwks.spawn(&sasl).map_err(StartError::system("start a thread"))?;
        } else {
            return Err(failed(format!(
                "invalid sasl.oauthbearer.jwks.endpoint.url={}: expected an https:, http: or file: \
                 URL",
                http::without_credentials(url)
            )));
        }
    }
    let keytab = sasl.kerberos().map(|kerberos| kerberos::keytab_path(kerberos.keytab_option()));
    for file in files.into_iter().chain(keytab.map(KeyFile::Keytab)) {
        let modified = file.modified();
        file.load(&sasl).map_err(failed)?;
        let weak = Arc::downgrade(&sasl);
        std::thread::Builder::new()
            .name("ottla-keys".to_owned())
            .spawn(move || watch(&weak, &file, modified))
            .map_err(StartError::system("start a thread"))?;
    }
    Ok(Some(sasl))
}

/// A key file that is reloaded when it changes.
enum KeyFile {
    /// The public keys that verify OAuth bearer tokens.
    Jwks(PathBuf),
    /// The service keys that decrypt Kerberos tickets.
    Keytab(PathBuf),
}

impl KeyFile {
    /// Reads the keys and installs them in `sasl`. Returns the message to log.
    fn load(&self, sasl: &Sasl) -> Result<String, String> {
        let (Self::Jwks(path) | Self::Keytab(path)) = self;
        let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
        let file = std::fs::read(path).map_err(|error| failed(&error))?;
        if let (Self::Keytab(_), Some(kerberos)) = (self, sasl.kerberos()) {
            let keytab = Keytab::parse(&file).map_err(|error| failed(&error))?;
            kerberos.set_keytab(keytab).map_err(|error| failed(&error))?;
            return Ok(format!("loaded the Kerberos keytab {}", path.display()));
        }
        let keys = Keys::parse_set(&file).map_err(|error| failed(&error))?;
        let count = keys.len();
        // An empty set revokes the old keys.
        sasl.set_keys(keys);
        match count {
            0 => Err(failed(&"the JWKS has no public key for signatures")),
            _ => Ok(format!("read {count} keys for bearer tokens from {}", path.display())),
        }
    }

    fn modified(&self) -> Option<SystemTime> {
        let (Self::Jwks(path) | Self::Keytab(path)) = self;
        std::fs::metadata(path).and_then(|metadata| metadata.modified()).ok()
    }
}

/// Reloads the file whenever its modification time changes, for as long as the listener exists.
fn watch(sasl: &Weak<Sasl>, file: &KeyFile, mut modified: Option<SystemTime>) {
    loop {
        std::thread::sleep(POLL_INTERVAL);
        let Some(sasl) = sasl.upgrade() else { return };
        let now = file.modified();
        if std::mem::replace(&mut modified, now) == now {
            continue;
        }
        match file.load(&sasl) {
            Ok(message) => tracing::info!("{message}"),
            Err(error) => tracing::warn!("failed to reload the JWKS or keytab: {error}"),
        }
    }
}
