//! Loads the node's TLS keys and certificates at startup, and reloads them when a file or a setting changes.
//!
//! A listener's key, certificate and trust store are replaced together or not at all.

mod config_file;
mod issues;
mod next_start;
mod review;
mod source;
#[cfg(test)]
mod tests;
mod usage;
mod watcher;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ottla_client::java::{Definition, JvmOptions};
use ottla_config::{BrokerConfig, SecurityProtocol};
use ottla_net::ListenerTls;
use ottla_security::tls::{CertificateRequests, Expiry, MappingRules, TlsError};
use parking_lot::Mutex;
use rustls::ClientConfig;

use self::review::{LoadedKeys, Review};
use self::source::{Provided, Source, prefixed};
use self::usage::{Peers, Usage};
pub(crate) use self::watcher::KeyWatcher;
use crate::error::StartError;

/// How long a node warns of new keys that its previous ones would reject. Whether its peers have followed is
/// unknown, because open connections continue.
const CAUTION_TIME: Duration = Duration::from_mins(10);

/// The keys of every TLS listener that this node serves or connects to on other nodes.
#[derive(Default)]
pub(crate) struct TlsKeys {
    listeners: Vec<ListenerKeys>,
    standing: Mutex<Standing>,
}

/// The facts about the node's place in the cluster that the checks need.
#[derive(Clone, Copy, Default)]
struct Standing {
    peers: Peers,
    /// Whether the node has yet to join. Until then, no peer relies on the names in its certificates.
    is_starting: bool,
}

struct ListenerKeys {
    listener: String,
    /// The server configuration; `None` if this node does not serve the listener.
    server: Option<ListenerTls>,
    /// Whether this node connects to this listener on other nodes.
    connects: bool,
    /// Whether those nodes request this node's certificate.
    requests: Arc<CertificateRequests>,
    /// How often a reload has changed the subject that this node presents.
    subject_changes: AtomicU64,
    state: Mutex<State>,
}

struct State {
    keys: Arc<LoadedKeys>,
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
    /// The error that keeps the current settings and files from being used.
    problem: Option<String>,
    /// When the keys in use were loaded, and why some peers may reject them.
    caution: Option<(Instant, String)>,
    /// The further certificates that the next start needs, because a dynamic setting hides them now.
    hidden: Vec<Expiry>,
}

/// Checks the settings of all TLS listeners as far as that needs no file and no secret.
pub(crate) fn check_settings(config: &BrokerConfig) -> Result<(), StartError> {
    for usage in Usage::all(config) {
        usage.check_settings(config).map_err(|error| start_error(config, usage, &error))?;
        if usage.serves {
            mapping_rules(config, usage.listener)?;
        }
    }
    Ok(())
}

impl TlsKeys {
    /// Loads the keys of all TLS listeners. Fails if one is unusable, or if nodes would reject each other.
    pub(crate) fn open(config: &BrokerConfig) -> Result<Self, StartError> {
        let mut listeners = Vec::new();
        for usage in Usage::all(config) {
            let entry = ListenerKeys::open(config, usage);
            listeners.push(entry.map_err(|error| start_error(config, usage, &error))?);
        }
        if !listeners.is_empty() {
            check_system_properties(&JvmOptions::from_env()).map_err(StartError::Tls)?;
        }
        let standing = Standing { peers: Peers::configured(config), is_starting: false };
        Ok(Self { listeners, standing: Mutex::new(standing) })
    }

    /// The server configuration of a listener, if this node serves it with TLS.
    pub(crate) fn listener(&self, name: &str) -> Option<ListenerTls> {
        self.entry(name)?.server.clone()
    }

    /// The client configuration for connecting to the listener `name` on other nodes. Fails if the
    /// listener did not use TLS at startup, or has no usable trust store.
    pub(crate) fn client(
        &self,
        config: &BrokerConfig,
        name: &str,
    ) -> Result<Arc<ClientConfig>, String> {
        let entry = self.entry(name);
        let entry = entry.ok_or_else(|| format!("listener {name} did not use TLS at startup"))?;
        entry.keys().client.clone().map_err(|error| describe_error(config, name, &error))
    }

    /// A number that changes with the subject that this node presents. An open connection keeps its principal.
    pub(crate) fn subject_version(&self) -> u64 {
        self.listeners.iter().map(|entry| entry.subject_changes.load(Ordering::Relaxed)).sum()
    }

    /// Checks that a listener's keys under a proposed configuration are usable and may replace those in use.
    pub(crate) fn check(&self, config: &BrokerConfig, listener: &str) -> Result<(), String> {
        let Some(entry) = self.entry(listener) else { return Ok(()) };
        let source = entry.source(config);
        if source.fingerprint() == entry.state.lock().fingerprint {
            return Ok(());
        }
        let standing = Standing { is_starting: false, ..self.standing() };
        let loaded = entry.load_replacement(config, &source, standing).map(drop);
        loaded.map_err(|error| describe_error(config, &entry.listener, &error))
    }

    /// Reloads the keys at once after a dynamic configuration change.
    pub(crate) fn apply(&self, config: &BrokerConfig) {
        self.listeners.iter().for_each(|entry| entry.reload(config, self.standing(), true));
    }

    /// The messages of the health issues that a node with these keys would report.
    pub(crate) fn warnings(&self, config: &BrokerConfig) -> Vec<String> {
        let peers = self.standing().peers;
        let all = self.listeners.iter().flat_map(|entry| issues::of_listener(entry, config, peers));
        all.map(|issue| config.redact(&issue.message)).collect()
    }

    /// For each listener, the days until the first certificate expires that a connection or a restart needs.
    pub(crate) fn days_to_expiry(&self) -> Vec<(&str, i64)> {
        let mut all = Vec::new();
        for entry in &self.listeners {
            let state = entry.state.lock();
            let days = issues::days_left(state.keys.expiries.iter().chain(&state.hidden));
            all.extend(days.map(|days| (entry.listener.as_str(), days)));
        }
        all
    }

    fn entry(&self, listener: &str) -> Option<&ListenerKeys> {
        self.listeners.iter().find(|entry| entry.listener.eq_ignore_ascii_case(listener))
    }

    fn standing(&self) -> Standing {
        *self.standing.lock()
    }
}

/// Checks the JVM's restrictions of TLS, which Ottla does not apply. Fails if revocation checking is on, and warns about
/// the choices of algorithms.
fn check_system_properties(options: &JvmOptions) -> Result<(), String> {
    options.check_revocation()?;
    for choice in
        ["namedGroups", "server.protocols", "server.cipherSuites", "server.SignatureSchemes"]
    {
        if let Some(Definition { variable, .. }) = options.definition(&format!("jdk.tls.{choice}"))
        {
            tracing::warn!(
                "-Djdk.tls.{choice} in {variable} has no effect; restrict TLS with ssl.enabled.protocols and \
                 ssl.cipher.suites"
            );
        }
    }
    Ok(())
}

impl ListenerKeys {
    fn open(config: &BrokerConfig, usage: Usage<'_>) -> Result<Self, TlsError> {
        let Usage { listener, connects, .. } = usage;
        let source = Source::new(config, listener);
        let (fingerprint, requests) = (source.fingerprint(), Arc::default());
        let keys = LoadedKeys::load(&source, usage, &requests)?;
        for warning in &keys.settings.warnings {
            tracing::warn!(listener, "{warning}");
        }
        let review = Review { config, usage, peers: Peers::configured(config), is_requested: None };
        review.check_start(&keys)?;
        if let Some(error) = review.warning_for_later_peers(&keys) {
            let error = describe_error(config, listener, &error);
            tracing::warn!(
                "{}. This matters once the cluster has a second node",
                config.redact(&error)
            );
        }
        let server =
            keys.server.as_ref().map(|server| ListenerTls::new(Arc::clone(&server.config)));
        let state = Mutex::new(State {
            keys: Arc::new(keys),
            fingerprint,
            seen: fingerprint,
            tried: fingerprint,
            provided: Provided::new(),
            provider_error: None,
            problem: None,
            caution: None,
            hidden: Vec::new(),
        });
        Ok(Self {
            listener: listener.to_owned(),
            server,
            connects,
            requests,
            subject_changes: AtomicU64::new(0),
            state,
        })
    }

    fn keys(&self) -> Arc<LoadedKeys> {
        Arc::clone(&self.state.lock().keys)
    }

    fn source<'a>(&'a self, config: &'a BrokerConfig) -> Source<'a> {
        let in_use = self.state.lock().provided.clone();
        Source::new(config, &self.listener).refreshed(&in_use)
    }

    fn review<'a>(&'a self, config: &'a BrokerConfig, peers: Peers) -> Review<'a> {
        let Self { listener, server, connects, requests, .. } = self;
        let usage = Usage { listener, serves: server.is_some(), connects: *connects };
        Review { config, usage, peers, is_requested: requests.latest() }
    }

    /// Loads the keys from the current settings and files, and checks that they may replace those in use.
    fn load_replacement(
        &self,
        config: &BrokerConfig,
        source: &Source<'_>,
        standing: Standing,
    ) -> Result<LoadedKeys, TlsError> {
        let (review, old) = (self.review(config, standing.peers), self.keys());
        let new = LoadedKeys::load(source, review.usage, &self.requests)?;
        if !standing.is_starting {
            review.check_names_kept(&old, &new)?;
        }
        review.check_replacement(&old, &new)?;
        Ok(new)
    }

    /// Reloads the keys if their fingerprint has changed. Unless `immediately` is set, waits until two
    /// consecutive checks see the same fingerprint. Retries after a failure: a certificate may not be valid yet.
    fn reload(&self, config: &BrokerConfig, standing: Standing, immediately: bool) {
        let (listener, source) = (&*self.listener, self.source(config));
        let current = source.fingerprint();
        {
            let mut state = self.state.lock();
            if state.provider_error != source.provider_error {
                state.provider_error.clone_from(&source.provider_error);
                if let Some(error) = &source.provider_error {
                    tracing::warn!(listener, "{error}; the previous value remains in use");
                }
            }
            if current == state.fingerprint {
                // The settings and files match the keys in use, so clear the error of any reverted change.
                state.tried = current;
                state.problem = None;
            }
            let was_seen = std::mem::replace(&mut state.seen, current) == current;
            if current == state.fingerprint || !(was_seen || immediately) {
                return;
            }
        }
        let loaded = self.load_replacement(config, &source, standing);
        let review = self.review(config, standing.peers);
        let caution = match &loaded {
            Ok(new) if !standing.is_starting => review.caution(&self.keys(), new),
            _ => None,
        };
        let mut state = self.state.lock();
        if current == state.fingerprint {
            // A dynamic change and the watcher have loaded the same keys. The second must not erase the caution.
            return;
        }
        let is_retry = std::mem::replace(&mut state.tried, current) == current;
        match loaded {
            Ok(new) => {
                if let (Some(tls), Some(server)) = (&self.server, &new.server) {
                    tls.replace(Arc::clone(&server.config));
                }
                let days = issues::days_left(&new.expiries);
                tracing::info!(listener, days, "reloaded the certificate; new connections use it");
                let subject =
                    |keys: &LoadedKeys| keys.credential.names().map(|names| names.subject);
                if self.connects && subject(&state.keys) != subject(&new) {
                    self.subject_changes.fetch_add(1, Ordering::Relaxed);
                }
                state.keys = Arc::new(new);
                state.caution = caution.map(|message| (Instant::now(), message));
                state.fingerprint = current;
                state.provided = source.provided;
                state.problem = None;
            }
            // Keep the first message: `KeyWatcher` reports `problem` as a health issue, which is logged again
            // whenever its message changes.
            Err(_) if is_retry => {}
            Err(error) => state.problem = Some(describe_error(config, listener, &error)),
        }
    }
}

fn start_error(config: &BrokerConfig, usage: Usage<'_>, error: &TlsError) -> StartError {
    StartError::Tls(describe_error(config, usage.listener, error))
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
