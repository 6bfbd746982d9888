//! Sets up SASL on the listeners: reads the JAAS file, and loads and reloads JWKS files and Kerberos keytabs.

use std::collections::BTreeSet;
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

use crate::background::{BackgroundThread, StopSignal};
use crate::error::StartError;
use crate::security::jwks::Jwks;

/// How often a key file is checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Stands in for the JAAS file where only the other settings are checked.
const EVERY_MODULE: &str = "KafkaServer { PlainLoginModule required; ScramLoginModule required; \
                            OAuthBearerLoginModule required; Krb5LoginModule required; };";

/// The contents of the JAAS file that `KAFKA_OPTS` names, if any.
pub(crate) fn login_file() -> Result<Option<String>, StartError> {
    let Some(path) = java::file("java.security.auth.login.config") else { return Ok(None) };
    ottla_client::text_file::read_jaas(&path).map(Some).map_err(|error| {
        let advice = "correct or remove java.security.auth.login.config in KAFKA_OPTS";
        let message = format!("{}: {error}; {advice}", path.display());
        StartError::system("read the JAAS file")(std::io::Error::new(error.kind(), message))
    })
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
    let listener =
        listener.filter(|name| config.protocol(name).is_some_and(SecurityProtocol::has_sasl));
    if let (Some(listener), Some(mechanism)) = (listener, mechanism) {
        login_modules(config, (listener, mechanism), login_file()?.as_deref(), &java::property)
            .map_err(|error| failed(error.to_string()))?;
    }
    Ok(())
}

/// The SCRAM users as which this node authenticates to other nodes.
pub(crate) fn node_users(config: &BrokerConfig) -> BTreeSet<String> {
    let file = login_file().unwrap_or_default();
    let controller = config.controller_listener_names().first().map_or("", String::as_str);
    let user = |(listener, mechanism): (&str, &str)| {
        config.protocol(listener).filter(|protocol| protocol.has_sasl())?;
        let mechanism =
            Mechanism::from_name(mechanism).filter(|it| matches!(it, Mechanism::Scram(_)))?;
        let section =
            login_modules(config, (listener, mechanism), file.as_deref(), &java::property)
                .ok()??;
        Some(section.for_client(mechanism)?.option("username")?.to_owned())
    };
    let logins = [
        (config.inter_broker_listener(), config.get(keys::SASL_MECHANISM_INTER_BROKER_PROTOCOL)),
        (controller, config.get(keys::SASL_MECHANISM_CONTROLLER_PROTOCOL)),
    ];
    logins.into_iter().filter_map(user).collect()
}

/// The settings of each SASL listener, without its keys and passwords. Omits a listener whose settings prevent startup.
pub(crate) fn settings_of_listeners(config: &BrokerConfig) -> Vec<(&str, Sasl)> {
    let machine = Machine { login_file: Some(EVERY_MODULE), realm: None };
    let names = config
        .listeners()
        .filter(|listener| listener.protocol.has_sasl())
        .map(|listener| listener.name.as_str());
    names.filter_map(|name| Some((name, Sasl::new(config, name, machine).ok()?))).collect()
}

/// Checks the settings of all SASL listeners as far as that needs no file.
pub(crate) fn check_settings(config: &BrokerConfig) -> Result<(), StartError> {
    let listeners = config.listeners();
    for name in
        listeners.filter(|listener| listener.protocol.has_sasl()).map(|listener| &listener.name)
    {
        let failed = |error: String| StartError::LogIn { listener: name.clone(), error };
        let machine = Machine { login_file: Some(EVERY_MODULE), realm: None };
        let sasl = Sasl::new(config, name, machine).map_err(|error| failed(error.to_string()))?;
        sasl.keys_url().map(jwks_file).transpose().map_err(failed)?;
        if sasl.takes_unsecured_tokens() {
            tracing::warn!(
                "listener {name} accepts unsigned bearer tokens, which any client can forge; set \
                 sasl.oauthbearer.jwks.endpoint.url unless this is a test"
            );
        }
    }
    Ok(())
}

/// The path in a `file:` JWKS URL; `None` for an HTTP endpoint.
fn jwks_file(url: &str) -> Result<Option<PathBuf>, String> {
    match url.strip_prefix("file:") {
        Some(path) => Ok(Some(path.strip_prefix("//").unwrap_or(path).into())),
        None if url.starts_with("https://") || url.starts_with("http://") => Ok(None),
        None => Err(format!(
            "invalid sasl.oauthbearer.jwks.endpoint.url={}: expected an https:, http: or file: URL",
            http::without_credentials(url)
        )),
    }
}

/// A listener's SASL state with its keys loaded, and the sources from which to reload them.
pub(crate) struct LoadedSasl {
    sasl: Arc<Sasl>,
    jwks: Option<Jwks>,
    /// Each key file with its modification time before it was read.
    files: Vec<(KeyFile, Option<SystemTime>)>,
}

impl LoadedSasl {
    /// Builds a listener's SASL state and loads its keys; `None` if the listener does not use SASL.
    pub(crate) fn load(
        config: &BrokerConfig,
        listener: &ottla_config::Listener,
        login_file: Option<&str>,
    ) -> Result<Option<Self>, StartError> {
        if !listener.protocol.has_sasl() {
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
        let (mut jwks, mut key_files) = (None, Vec::new());
        if let Some(url) = sasl.keys_url() {
            match jwks_file(url).map_err(failed)? {
                Some(path) => key_files.push(KeyFile::Jwks(path)),
                None => {
                    let endpoint = Jwks::new(config, name, &sasl, url).map_err(failed)?;
                    jwks.insert(endpoint).load_first(&sasl).map_err(failed)?;
                }
            }
        }
        let keytab =
            sasl.kerberos().map(|kerberos| kerberos::keytab_path(kerberos.keytab_option()));
        let mut files = Vec::new();
        for file in key_files.into_iter().chain(keytab.map(KeyFile::Keytab)) {
            let modified = file.modified();
            file.load(&sasl).map_err(failed)?;
            files.push((file, modified));
        }
        Ok(Some(Self { sasl: Arc::new(sasl), jwks, files }))
    }

    /// Starts the threads that reload the keys for as long as the returned state exists.
    pub(crate) fn start(self) -> Result<Arc<Sasl>, StartError> {
        if let Some(jwks) = self.jwks {
            jwks.spawn(&self.sasl).map_err(StartError::system("start a thread"))?;
        }
        for (file, modified) in self.files {
            let weak = Arc::downgrade(&self.sasl);
            let builder = std::thread::Builder::new().name("ottla-keys".to_owned());
            let run = move |signal: StopSignal| watch(&weak, &file, modified, &signal);
            let thread = BackgroundThread::spawn(builder, run);
            self.sasl.hold(thread.map_err(StartError::system("start a thread"))?);
        }
        Ok(self.sasl)
    }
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
        let keys = Keys::parse_set(&ottla_config::text::normalize(file))
            .map_err(|error| failed(&error))?;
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
fn watch(sasl: &Weak<Sasl>, file: &KeyFile, mut modified: Option<SystemTime>, signal: &StopSignal) {
    while signal.sleep(POLL_INTERVAL) {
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
