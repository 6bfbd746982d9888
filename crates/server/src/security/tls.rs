//! Loads the node's TLS keys and certificates at startup, and reloads them when a file or a setting changes.
//!
//! A listener's key, certificate and trust store are replaced together or not at all.

mod source;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use ottla_broker::Broker;
use ottla_broker::observability::health::EXPIRED_SUFFIX;
use ottla_client::java;
use ottla_config::{BrokerConfig, SecurityProtocol};
use ottla_net::ListenerTls;
use ottla_security::tls::{
    ClientAuth, Files, Lifetime, MappingRules, Names, Server, Settings, TlsError,
};
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::UnixTime;

use self::source::{Provided, Source, prefixed, read_files};
use crate::error::StartError;

/// How often the key files are checked. A change takes effect once two checks agree, so that a file is not
/// read while it is being written.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A certificate becomes a health issue when it expires within this many days and is also in the last quarter
/// of its lifetime.
const EXPIRY_WARNING_DAYS: i64 = 30;

/// The keys of every TLS listener that this node serves or connects to on other nodes.
#[derive(Default)]
pub(crate) struct TlsKeys(Vec<ListenerKeys>);

struct ListenerKeys {
    listener: String,
    /// The server configuration; `None` if this node does not serve the listener.
    server: Option<ListenerTls>,
    /// Whether this node connects to this listener on other nodes.
    connects: bool,
    state: Mutex<State>,
}

struct State {
    /// The fingerprint of the settings and files that the keys in use came from.
    fingerprint: u64,
    /// The fingerprint at the last check.
    seen: u64,
    /// The fingerprint at the last attempt to load the keys.
    tried: u64,
    /// The providers' values that the keys in use came from.
    provided: Provided,
    /// The last error of a provider, so that it is logged once.
    provider_error: Option<String>,
    names: Option<Names>,
    lifetime: Option<Lifetime>,
    client: Result<Arc<ClientConfig>, String>,
    /// The error that keeps the current settings and files from being used.
    problem: Option<String>,
}

/// The TLS configurations built from one listener's settings and files.
struct LoadedKeys {
    server: Option<Server>,
    lifetime: Option<Lifetime>,
    client: Result<Arc<ClientConfig>, TlsError>,
    settings: Settings,
    files: Files,
}

/// The ways in which this node uses a TLS listener.
#[derive(Clone, Copy)]
struct Usage<'a> {
    listener: &'a str,
    serves: bool,
    connects: bool,
}

impl<'a> Usage<'a> {
    fn all(config: &'a BrokerConfig) -> Vec<Self> {
        let bound = config.broker_listeners().iter().chain(config.controller_listeners());
        let own: Vec<&str> = bound.map(|listener| listener.name.as_str()).collect();
        let peers = peer_listeners(config);
        let names = own.iter().chain(peers.iter().filter(|name| !own.contains(name))).copied();
        let has_tls = |name: &&str| {
            matches!(config.protocol(name), Some(SecurityProtocol::Ssl | SecurityProtocol::SaslSsl))
        };
        let usage = |listener| Self {
            listener,
            serves: own.contains(&listener),
            connects: peers.contains(&listener),
        };
        names.filter(has_tls).map(usage).collect()
    }

    /// Whether the node must verify other nodes. A single combined node connects to none.
    fn verifies_peers(self, config: &BrokerConfig) -> bool {
        let is_alone =
            config.is_broker() && config.is_controller() && config.quorum_voters().len() < 2;
        self.connects && !is_alone
    }

    /// Runs the checks of [`ListenerKeys::open`] whose outcome depends on no file and no secret.
    fn check_settings(self, config: &BrokerConfig) -> Result<(), TlsError> {
        let settings = match Source::new(config, self.listener).settings() {
            // Whether a password may be set depends on whether it is empty.
            Err(error) if error.setting.ends_with(".password") => {
                let is_set = config.listener_text(self.listener, &error.setting).is_some();
                return if is_set { Ok(()) } else { Err(error) };
            }
            read => read?,
        };
        let [keys, trusted] = settings.locations();
        let is_certain = |error: &TlsError| match error.setting.as_str() {
            "ssl.cipher.suites" => true,
            "ssl.keystore.location" => keys.is_none(),
            "ssl.truststore.location" => trusted.is_none(),
            _ => false,
        };
        let verifies_clients = self.serves && settings.client_auth != ClientAuth::None;
        let verifies = verifies_clients || self.verifies_peers(config);
        let server = self.serves.then(|| settings.server(&Files::default()).err());
        let client = verifies.then(|| settings.client(&Files::default()).err());
        let mut errors = [server, client].into_iter().flatten().flatten();
        let Some(mut error) = errors.find(is_certain) else { return Ok(()) };
        if verifies_clients && error.setting == "ssl.truststore.location" {
            "not set, but ssl.client.auth requires a trust store to verify client certificates"
                .clone_into(&mut error.problem);
        }
        Err(error)
    }

    fn error(self, config: &BrokerConfig, error: &TlsError) -> StartError {
        StartError::Tls(describe_error(config, self.listener, error))
    }
}

/// Checks the settings of all TLS listeners as far as that needs no file and no secret.
pub(crate) fn check_settings(config: &BrokerConfig) -> Result<(), StartError> {
    for usage in Usage::all(config) {
        usage.check_settings(config).map_err(|error| usage.error(config, &error))?;
        if usage.serves {
            mapping_rules(config, usage.listener)?;
        }
    }
    Ok(())
}

impl TlsKeys {
    /// Loads the keys of all TLS listeners. Fails if one is unusable, or if nodes would reject each other.
    pub(crate) fn open(config: &BrokerConfig) -> Result<Self, StartError> {
        let mut all = Vec::new();
        for usage in Usage::all(config) {
            let entry = ListenerKeys::open(config, usage);
            all.push(entry.map_err(|error| usage.error(config, &error))?);
        }
        if !all.is_empty() {
            check_system_properties(&java::property).map_err(StartError::Tls)?;
        }
        Ok(Self(all))
    }

    /// The server configuration of a listener, if this node serves it with TLS.
    pub(crate) fn listener(&self, name: &str) -> Option<ListenerTls> {
        self.0.iter().find(|entry| entry.listener == name)?.server.clone()
    }

    /// The client configuration for connecting to the listener `name` on other nodes. Fails if the
    /// listener did not use TLS at startup, or has no usable trust store.
    pub(crate) fn client(&self, name: &str) -> Result<Arc<ClientConfig>, String> {
        let entry = self.0.iter().find(|entry| entry.listener == name);
        let entry = entry.ok_or_else(|| format!("listener {name} did not use TLS at startup"))?;
        entry.state.lock().client.clone()
    }

    /// Checks that a listener's keys under a proposed configuration are usable and may replace those in use.
    pub(crate) fn check(&self, config: &BrokerConfig, listener: &str) -> Result<(), String> {
        let is_match = |entry: &&ListenerKeys| entry.listener.eq_ignore_ascii_case(listener);
        let Some(entry) = self.0.iter().find(is_match) else { return Ok(()) };
        let source = entry.source(config);
        if source.fingerprint() == entry.state.lock().fingerprint {
            return Ok(());
        }
        let loaded = entry.load_replacement(&source).map(drop);
        loaded.map_err(|error| describe_error(config, &entry.listener, &error))
    }

    /// Reloads the keys at once after a dynamic configuration change.
    pub(crate) fn apply(&self, config: &BrokerConfig) {
        self.0.iter().for_each(|entry| entry.reload(config, true));
    }

    /// Reloads changed key files, and reports reload failures and expiring certificates as health issues.
    pub(crate) fn poll(&self, broker: &Broker) {
        let config = broker.config();
        for entry in &self.0 {
            entry.reload(&config, false);
            let listener = &entry.listener;
            let problem = entry.state.lock().problem.clone();
            let message = problem.map(|problem| {
                format!(
                    "failed to reload the TLS keys of listener {listener}: {problem}; the previous \
                     keys remain in use"
                )
            });
            broker.report_certificate(listener, message);
            let has_expired = entry.days_to_expiry().is_some_and(|days| days < 0);
            let warning = entry.expiry_warning();
            let (expiring, expired) = if has_expired { (None, warning) } else { (warning, None) };
            broker.report_certificate(&format!("{listener}{EXPIRED_SUFFIX}"), expired);
            broker.report_certificate(&format!("{listener} (expiry)"), expiring);
        }
    }

    /// The days until the certificate of each served listener expires.
    pub(crate) fn days_to_expiry(&self) -> Vec<(&str, i64)> {
        let served = self.0.iter().filter(|entry| entry.server.is_some());
        served
            .filter_map(|entry| Some((entry.listener.as_str(), entry.days_to_expiry()?)))
            .collect()
    }
}

/// Checks the Java TLS restrictions in `KAFKA_OPTS`, which Ottla does not apply. Fails if revocation checking
/// is on, and warns about the other restrictions.
fn check_system_properties(property: &dyn Fn(&str) -> Option<String>) -> Result<(), String> {
    const REVOCATION: &str = "com.sun.net.ssl.checkRevocation";
    if property(REVOCATION).is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Err(format!(
            "KAFKA_OPTS has -D{REVOCATION}=true, but Ottla does not check revocation and would \
             accept revoked certificates. Deny their principals with ACLs, then remove the property"
        ));
    }
    let ignored = ["java.security.properties", "jdk.tls.namedGroups", "jdk.tls.server.protocols"];
    for name in ignored.into_iter().filter(|name| property(name).is_some()) {
        tracing::warn!(
            "-D{name} in KAFKA_OPTS has no effect; restrict TLS with ssl.enabled.protocols and \
             ssl.cipher.suites"
        );
    }
    Ok(())
}

impl ListenerKeys {
    fn open(config: &BrokerConfig, usage: Usage<'_>) -> Result<Self, TlsError> {
        let Usage { listener, serves, connects } = usage;
        let source = Source::new(config, listener);
        let fingerprint = source.fingerprint();
        let loaded = load(&source, serves)?;
        for warning in &loaded.settings.warnings {
            tracing::warn!(listener, "{warning}");
        }
        if connects {
            loaded.settings.trust_each_other(&loaded.files, UnixTime::now())?;
            if usage.verifies_peers(config)
                && let Err(error) = &loaded.client
            {
                return Err(error.clone());
            }
        }
        let state = State {
            fingerprint,
            seen: fingerprint,
            tried: fingerprint,
            provided: Provided::new(),
            provider_error: None,
            names: loaded.server.as_ref().map(|server| server.names.clone()),
            lifetime: loaded.lifetime,
            client: loaded.client.map_err(|error| describe_error(config, listener, &error)),
            problem: None,
        };
        let server = loaded.server.map(|server| ListenerTls::new(server.config));
        Ok(Self { listener: listener.to_owned(), server, connects, state: Mutex::new(state) })
    }

    fn source<'a>(&'a self, config: &'a BrokerConfig) -> Source<'a> {
        let in_use = self.state.lock().provided.clone();
        Source::new(config, &self.listener).refreshed(&in_use)
    }

    /// Loads the keys from the current settings and files, and checks that they may replace those in use.
    fn load_replacement(&self, source: &Source<'_>) -> Result<LoadedKeys, TlsError> {
        let loaded = load(source, self.server.is_some())?;
        if let (Some(old), Some(new)) = (&self.state.lock().names, &loaded.server) {
            let allowed = old.may_become(&new.names, loaded.settings.changes);
            let setting = "the new certificate".to_owned();
            allowed.map_err(|problem| TlsError { setting, problem })?;
        }
        if self.connects {
            loaded.settings.trust_each_other(&loaded.files, UnixTime::now())?;
        }
        Ok(loaded)
    }

    /// Reloads the keys if their fingerprint has changed. Unless `immediately` is set, waits until two
    /// consecutive checks see the same fingerprint. Retries after a failure: a certificate may not be valid yet.
    fn reload(&self, config: &BrokerConfig, immediately: bool) {
        let (listener, source) = (&*self.listener, self.source(config));
        let now = source.fingerprint();
        {
            let mut state = self.state.lock();
            if state.provider_error != source.provider_error {
                state.provider_error.clone_from(&source.provider_error);
                if let Some(error) = &source.provider_error {
                    tracing::warn!(listener, "{error}; the previous value remains in use");
                }
            }
            if now == state.fingerprint {
                // The settings and files match the keys in use, so clear the error of any reverted change.
                (state.tried, state.problem) = (now, None);
            }
            let was_seen = std::mem::replace(&mut state.seen, now) == now;
            if now == state.fingerprint || !(was_seen || immediately) {
                return;
            }
        }
        let loaded = self.load_replacement(&source);
        let mut state = self.state.lock();
        let is_retry = std::mem::replace(&mut state.tried, now) == now;
        match loaded {
            Ok(loaded) => {
                if let (Some(tls), Some(new)) = (&self.server, loaded.server) {
                    let days = days_until(new.names.not_after);
                    tracing::info!(
                        listener,
                        days,
                        "reloaded the certificate; new connections use it"
                    );
                    tls.replace(new.config);
                    (state.names, state.lifetime) = (Some(new.names), loaded.lifetime);
                }
                state.client =
                    loaded.client.map_err(|error| describe_error(config, listener, &error));
                (state.fingerprint, state.provided, state.problem) = (now, source.provided, None);
            }
            // Keep the first message: it may contain the time, and each new one is logged.
            Err(_) if is_retry => {}
            Err(error) => state.problem = Some(describe_error(config, listener, &error)),
        }
    }

    fn days_to_expiry(&self) -> Option<i64> {
        self.state.lock().names.as_ref().map(|names| days_until(names.not_after))
    }

    fn expiry_warning(&self) -> Option<String> {
        let is_overdue = self.state.lock().lifetime?.is_renewal_overdue(now_seconds());
        let days =
            self.days_to_expiry().filter(|days| is_overdue && *days < EXPIRY_WARNING_DAYS)?;
        let listener = &self.listener;
        let when = match days {
            ..0 => "has expired, and clients reject it".to_owned(),
            0 => "expires within a day".to_owned(),
            1 => "expires in a day".to_owned(),
            _ => format!("expires in {days} days"),
        };
        Some(format!(
            "the certificate of listener {listener} {when}; replace it. Ottla reloads key files \
             without a restart, but not its configuration file or environment"
        ))
    }
}

fn now_seconds() -> i64 {
    i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX)
}

fn days_until(seconds: i64) -> i64 {
    (seconds - now_seconds()).div_euclid(24 * 60 * 60)
}

/// The listeners on other nodes that this node connects to: the controller and inter-broker listeners.
fn peer_listeners(config: &BrokerConfig) -> Vec<&str> {
    let controllers = config.controller_listener_names().first().map(String::as_str);
    controllers.into_iter().chain([config.inter_broker_listener()]).collect()
}

fn load(source: &Source<'_>, serves: bool) -> Result<LoadedKeys, TlsError> {
    let settings = source.settings()?;
    let files = read_files(&settings)?;
    let served = serves.then(|| settings.server_with_lifetime(&files)).transpose()?;
    let (server, lifetime) = served.unzip();
    Ok(LoadedKeys { server, lifetime, client: settings.client(&files), settings, files })
}

/// Formats an error with the listener's name. A setting that was set with a listener prefix is shown with it.
fn describe_error(config: &BrokerConfig, listener: &str, error: &TlsError) -> String {
    let key = error.setting.split('=').next().unwrap_or_default();
    let own = prefixed(listener, key);
    let is_own = config.is_set(&own);
    let error = if is_own { error.to_string().replacen(key, &own, 1) } else { error.to_string() };
    format!("listener {listener}: {error}")
}

/// The rules that map client certificates to principals. `None` unless the listener's protocol is SSL,
/// because SASL determines the principal on SASL_SSL.
pub(crate) fn mapping_rules(
    config: &BrokerConfig,
    listener: &str,
) -> Result<Option<MappingRules>, StartError> {
    const KEY: &str = "ssl.principal.mapping.rules";
    if config.protocol(listener) != Some(SecurityProtocol::Ssl) {
        return Ok(None);
    }
    let rules = config
        .listener_text(listener, KEY)
        .map_or(Ok(MappingRules::default()), MappingRules::parse);
    rules.map(Some).map_err(|error| {
        let error = TlsError { setting: KEY.to_owned(), problem: error.to_string() };
        StartError::Tls(describe_error(config, listener, &error))
    })
}
