//! The configuration of a node: the layers, the effective values, and what is derived from several
//! keys.

use std::collections::BTreeMap;
use std::fmt;

use crate::def::{Default, KeyDef, UpdateMode};
use crate::error::{ConfigError, Warning};
use crate::key::{Key, KeyType};
use crate::keys::{self, Kind, find_broker};
use crate::listener::{Listener, SecurityProtocol, Server, Voter, controller, voter};
use crate::network::{Input, Network};
use crate::providers::{self, Host};
use crate::remote_storage::{self, PluginNames};
use crate::secrets::{self, Provided};
use crate::value::{Value, trim};
use crate::{advice, checks, classes, lint, protection, topic_limits};

/// What a node without configuration file runs with: one broker and controller on this machine, as
/// in the `server.properties` Kafka is packaged with. The data directory is the caller's choice, and the sizes of
/// socket buffers are the kernel's.
pub const PACKAGED: &[(&str, &str)] = &[
    ("process.roles", "broker,controller"),
    ("node.id", "1"),
    ("controller.quorum.bootstrap.servers", "localhost:9093"),
    ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
    ("inter.broker.listener.name", "PLAINTEXT"),
    ("advertised.listeners", "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093"),
    ("controller.listener.names", "CONTROLLER"),
    (
        "listener.security.protocol.map",
        "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL",
    ),
    ("num.network.threads", "3"),
    ("num.io.threads", "8"),
    ("socket.request.max.bytes", "104857600"),
    ("num.partitions", "1"),
    ("num.recovery.threads.per.data.dir", "2"),
    ("offsets.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("log.retention.hours", "168"),
    ("log.segment.bytes", "1073741824"),
    ("log.retention.check.interval.ms", "300000"),
];

/// Where a value comes from, as `DescribeConfigs` numbers it.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[repr(i8)]
pub enum Source {
    /// Set on the topic.
    Topic = 1,
    /// Set dynamically for this broker.
    DynamicBroker = 2,
    /// Set dynamically for all brokers.
    DynamicDefaultBroker = 3,
    /// In the file or on the command line.
    StaticBroker = 4,
    /// Nobody set it.
    Default = 5,
    /// Level of a logger.
    DynamicBrokerLogger = 6,
    /// Set on the client metrics subscription.
    ClientMetrics = 7,
    /// Set on the group.
    Group = 8,
}

/// Settings by name, unparsed, as the metadata log has them.
pub type Settings = BTreeMap<String, String>;

/// A node's configuration. Immutable: dynamic changes make a new one with [`Self::with_dynamic`].
#[derive(Clone)]
pub struct BrokerConfig {
    file: Settings,
    cluster: Settings,
    broker: Settings,
    /// Effective values, by [`Key::index`].
    values: Vec<Value>,
    network: Network,
    provided: Provided,
    /// Stored dynamic settings that [`rejected_dynamic`] rejects. They are in no layer.
    rejected: Settings,
    /// The replication quotas of leaders and followers. They have no row, and every replica fetch reads them.
    replication_rates: [Option<f64>; 2],
    unsafe_settings: Settings,
}

/// A configuration file with a set of dynamic settings.
pub(crate) struct Overlay {
    pub(crate) config: BrokerConfig,
    warnings: Vec<Warning>,
    /// Why `config` has kept the previous listeners.
    pub(crate) listener_problem: Option<Warning>,
}

/// Shows names only: the values may be passwords.
impl fmt::Debug for BrokerConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = |settings: &Settings| settings.keys().cloned().collect::<Vec<_>>();
        f.debug_struct("BrokerConfig")
            .field("file", &names(&self.file))
            .field("cluster", &names(&self.cluster))
            .field("broker", &names(&self.broker))
            .finish_non_exhaustive()
    }
}

impl BrokerConfig {
    /// Reads `server.properties` (its text; `None` means the packaged configuration) and settings
    /// that win over it, such as those of the command line. Keys nobody declared are warnings.
    /// Placeholders stay as they are; [`Self::load_with_providers`] resolves them.
    ///
    /// # Errors
    /// The first line, value or combination of keys that cannot be used.
    pub fn load(
        file: Option<&str>,
        overrides: &[(&str, &str)],
    ) -> Result<(Self, Vec<Warning>), ConfigError> {
        Self::read(file, overrides, None)
    }

    /// Like [`Self::load`], and resolves placeholders with the providers of `config.providers`.
    ///
    /// # Errors
    /// As for [`Self::load`], or a provider cannot supply a value.
    pub fn load_with_providers(
        file: Option<&str>,
        overrides: &[(&str, &str)],
        host: &dyn Host,
    ) -> Result<(Self, Vec<Warning>), ConfigError> {
        Self::read(file, overrides, Some(host))
    }

    fn read(
        file: Option<&str>,
        overrides: &[(&str, &str)],
        host: Option<&dyn Host>,
    ) -> Result<(Self, Vec<Warning>), ConfigError> {
        let (mut given, stray) = secrets::settings_of_file(file.unwrap_or_default())?;
        given.extend(owned(overrides));
        let provided = host.map(|host| Provided::resolve(&mut given, host)).transpose()?;
        let provided = provided.unwrap_or_default();
        let mut warnings: Vec<_> =
            stray.into_iter().chain(advice::about(&given, &provided)).collect();
        let mut settings = if file.is_some() { Settings::new() } else { owned(PACKAGED) };
        settings.append(&mut given);
        match Self::new(settings) {
            Ok(config) => {
                warnings.extend(lint::warnings(&config));
                let lines = crate::properties::parse(file.unwrap_or_default())?;
                let mut unsafe_settings = protection::lifted_restrictions(&lines);
                unsafe_settings.extend(protection::unsafe_settings(&config));
                Ok((Self { provided, unsafe_settings, ..config }, warnings))
            }
            Err(error) => Err(provided.redact_error(error)),
        }
    }

    fn new(mut settings: Settings) -> Result<Self, ConfigError> {
        for (name, text) in &settings {
            if let Some(row) = find_broker(name) {
                row.parse(text)?;
            }
        }
        spell_node_id(&mut settings);
        // A URL enables tiered storage, and `DescribeConfigs` reports that under Kafka's key.
        if remote_storage::is_enabled(&settings) {
            let key = keys::REMOTE_LOG_STORAGE_SYSTEM_ENABLE.name();
            settings.entry(key.to_owned()).or_insert_with(|| "true".to_owned());
        }
        for row in Kind::Broker.keys().filter(|row| row.default == Default::Required) {
            if !settings.contains_key(row.name) {
                return Err(missing(row, &settings));
            }
        }
        let mut values = Vec::new();
        for row in Kind::Broker.keys() {
            values.push(match settings.get(row.name) {
                Some(text) => row.parse(text)?,
                None => row.default_value(),
            });
        }
        let network = network(&settings, &values)?;
        let config = Self {
            replication_rates: replication_rates(&settings),
            file: settings,
            cluster: Settings::new(),
            broker: Settings::new(),
            values,
            network,
            provided: Provided::default(),
            rejected: Settings::new(),
            unsafe_settings: Settings::new(),
        };
        checks::check(&config)?;
        Ok(config)
    }

    /// The same file with other dynamic settings: those of all brokers, and those of this one. A
    /// setting that cannot be used is left out with a warning, so that a node always comes up. Where
    /// leaving it out could delete records, one that keeps them takes its place.
    pub fn with_dynamic(&self, cluster: Settings, broker: Settings) -> (Self, Vec<Warning>) {
        let Overlay { config, mut warnings, listener_problem } = self.overlay(cluster, broker);
        warnings.extend(listener_problem);
        (config, warnings)
    }

    /// Like [`Self::with_dynamic`], but keeps the problem of the listeners apart from the other warnings.
    pub(crate) fn overlay(&self, cluster: Settings, broker: Settings) -> Overlay {
        let mut warnings = Vec::new();
        let mut rejected = Settings::new();
        // Drops the settings that Ottla never accepts, then drops or replaces those that cannot be applied.
        let mut usable = |mut settings: Settings, per_broker: bool| {
            settings.retain(|name, text| {
                let Some(problem) = rejected_dynamic(name, text, per_broker) else { return true };
                warnings.push(Warning::new(format!("ignoring a dynamic setting: {problem}")));
                rejected.insert(name.clone(), text.clone());
                false
            });
            settings.retain(|name, text| match dynamic_problem(name, text, per_broker) {
                None => true,
                Some((problem, replacement)) => {
                    warnings.push(Warning::new(problem));
                    text.clear();
                    text.push_str(replacement.unwrap_or_default());
                    replacement.is_some()
                }
            });
            settings
        };
        let (use_cluster, use_broker) = (usable(cluster, false), usable(broker, true));
        let stored = use_cluster.keys().chain(use_broker.keys());
        warnings.extend(stored.clone().filter_map(|name| lint::ignored_override(name)));
        warnings.extend(stored.filter(|name| self.is_plugin_setting(name)).map(|name| {
            Warning::new(format!(
                "the dynamic setting {name} is ignored: the key is read only at startup"
            ))
        }));
        let value = |(row, old): (&'static KeyDef, &Value)| {
            let text = use_broker.get(row.name).or_else(|| use_cluster.get(row.name));
            let text = text.or_else(|| self.file.get(row.name));
            match text {
                Some(text) => row.parse(text).unwrap_or_else(|_| old.clone()),
                None => row.default_value(),
            }
        };
        let values: Vec<Value> = Kind::Broker.keys().zip(&self.values).map(value).collect();
        let mut merged = self.file.clone();
        merged.extend(use_cluster.clone());
        merged.extend(use_broker.clone());
        let mut listener_problem = None;
        let network = network(&merged, &values).unwrap_or_else(|problem| {
            listener_problem =
                Some(Warning::new(format!("the listeners are unchanged: {problem}")));
            self.network.clone()
        });
        let config = Self {
            file: self.file.clone(),
            cluster: use_cluster,
            broker: use_broker,
            values,
            network,
            provided: self.provided.clone(),
            rejected,
            replication_rates: replication_rates(&merged),
            unsafe_settings: self.unsafe_settings.clone(),
        };
        Overlay { config, warnings, listener_problem }
    }

    /// `leader.replication.throttled.rate` and `follower.replication.throttled.rate`, in bytes per second.
    pub const fn replication_rates(&self) -> [Option<f64>; 2] {
        self.replication_rates
    }

    /// The static settings that ask for protection but have no effect, each with its problem. A controller that has one
    /// bootstraps no cluster.
    pub const fn unsafe_settings(&self) -> &Settings {
        &self.unsafe_settings
    }

    /// Adds unsafe settings that only the host can find, such as variables and JVM options.
    pub fn add_unsafe_settings(&mut self, problems: impl IntoIterator<Item = (String, String)>) {
        let redact = |(name, problem): (String, String)| (name, self.provided.redact(&problem));
        self.unsafe_settings.extend(problems.into_iter().map(redact));
    }

    /// A message without the values that config providers supplied.
    pub fn redact(&self, message: &str) -> String {
        self.provided.redact(message)
    }

    /// Whether a name has the prefix of the remote storage plug-in or of the remote log metadata manager.
    pub(crate) fn is_plugin_setting(&self, name: &str) -> bool {
        PluginNames::of(&self.file).contains(name)
    }

    pub(crate) fn provided(&self) -> &Provided {
        &self.provided
    }

    pub(crate) fn rejected(&self) -> &Settings {
        &self.rejected
    }

    /// The effective value of a key.
    #[allow(clippy::expect_used, reason = "a handle's type was checked at compile time")]
    pub fn get<T: KeyType>(&self, key: Key<T>) -> T::Read<'_> {
        let value = self.values.get(key.index()).unwrap_or(&Value::Null);
        T::read(value).expect("the value of a row has the row's type")
    }

    /// The effective value of a row of [`Kind::Broker`], by name.
    pub fn value(&self, name: &str) -> Option<&Value> {
        let index = Kind::Broker.keys().position(|row| row.name == name)?;
        self.values.get(index)
    }

    /// A setting for one listener, else the general one: `ssl.keystore.location` of listener
    /// `EXTERNAL` is looked up as `listener.name.external.ssl.keystore.location` first. The value is trimmed.
    pub fn listener_text(&self, listener: &str, key: &str) -> Option<&str> {
        let prefixed = format!("listener.name.{}.{key}", listener.to_ascii_lowercase());
        self.text(&prefixed).or_else(|| self.text(key)).map(trim)
    }

    /// Like [`Self::listener_text`], with what the config providers return now. `None` unless the value in
    /// effect came from a provider.
    pub fn resolve_again(
        &self,
        listener: &str,
        key: &str,
        host: &dyn Host,
    ) -> Option<Result<String, ConfigError>> {
        let prefixed = format!("listener.name.{}.{key}", listener.to_ascii_lowercase());
        let name = if self.is_set(&prefixed) { &prefixed } else { key };
        let is_dynamic = self.broker.contains_key(name) || self.cluster.contains_key(name);
        if is_dynamic {
            return None;
        }
        let written = self.provided.written(name)?;
        let mut settings = self.file.clone();
        settings.insert(name.to_owned(), written.to_owned());
        Some(providers::expand(&settings, name, host).map(|value| trim(&value.text).to_owned()))
    }

    /// A setting for one SASL mechanism of a listener, else the listener's, else the general one.
    pub fn mechanism_text(&self, listener: &str, mechanism: &str, key: &str) -> Option<&str> {
        let prefix = format!("listener.name.{listener}.{mechanism}").to_ascii_lowercase();
        self.text(&format!("{prefix}.{key}"))
            .map(trim)
            .or_else(|| self.listener_text(listener, key))
    }

    /// Like [`Self::mechanism_text`] for a whole number, with the key's default if nobody set it.
    pub fn mechanism_number(&self, listener: &str, mechanism: &str, key: &str) -> Option<i64> {
        let row = Kind::Broker.find(key)?;
        let text = self.mechanism_text(listener, mechanism, key).or(row.default.text())?;
        match row.parse(text) {
            Ok(Value::Integer(number)) => Some(number),
            _ => None,
        }
    }

    /// A number that is set for one listener alone; `None` if there is none.
    pub fn listener_number(&self, listener: &str, key: &str) -> Option<i64> {
        let name = format!("listener.name.{}.{key}", listener.to_ascii_lowercase());
        match find_broker(&name)?.parse(self.text(&name)?) {
            Ok(Value::Integer(number)) => Some(number),
            _ => None,
        }
    }

    /// A setting as written, dynamic layers first; `None` if nobody set it. Prefer [`Self::get`], which trims and
    /// parses a value as Kafka does.
    pub fn text(&self, name: &str) -> Option<&str> {
        let layers = [&self.broker, &self.cluster, &self.file];
        layers.into_iter().find_map(|layer| layer.get(name)).map(String::as_str)
    }

    /// Whether anybody set the key, at start or dynamically.
    pub fn is_set(&self, name: &str) -> bool {
        self.text(name).is_some()
    }

    /// The layer a source stands for: static, dynamic default or dynamic broker.
    pub fn layer(&self, source: Source) -> Option<&Settings> {
        match source {
            Source::StaticBroker => Some(&self.file),
            Source::DynamicDefaultBroker => Some(&self.cluster),
            Source::DynamicBroker => Some(&self.broker),
            _ => None,
        }
    }

    /// `node.id`, or `broker.id` where only that is set.
    pub fn node_id(&self) -> i32 {
        self.get(keys::NODE_ID).unwrap_or(-1)
    }

    /// Whether `process.roles` has broker.
    pub fn is_broker(&self) -> bool {
        has_role(self.get(keys::PROCESS_ROLES), "broker")
    }

    /// Whether `process.roles` has controller.
    pub fn is_controller(&self) -> bool {
        has_role(self.get(keys::PROCESS_ROLES), "controller")
    }

    /// Whether this node takes part in fast failover: it is enabled, and no session timing is set.
    pub fn uses_fast_failover(&self) -> bool {
        self.get(keys::OTTLA_FAST_FAILOVER_ENABLE)
            && !self.is_set("broker.session.timeout.ms")
            && !self.is_set("broker.heartbeat.interval.ms")
    }

    /// The trimmed `delegation.token.secret.key`; `None` if it is unset or empty, which disables tokens.
    pub fn delegation_token_key(&self) -> Option<&str> {
        self.get(keys::DELEGATION_TOKEN_SECRET_KEY).filter(|key| !key.is_empty())
    }

    /// Data directories: `log.dirs`, else `log.dir`.
    pub fn log_dirs(&self) -> &[String] {
        self.get(keys::LOG_DIRS).unwrap_or_else(|| self.get(keys::LOG_DIR))
    }

    /// Directory of the metadata log: `metadata.log.dir`, else the first data directory.
    pub fn metadata_log_dir(&self) -> &str {
        let first = || self.log_dirs().first().map_or("", String::as_str);
        self.get(keys::METADATA_LOG_DIR).unwrap_or_else(first)
    }

    /// Listeners of the broker role, as bound. An empty host means all interfaces.
    pub fn broker_listeners(&self) -> &[Listener] {
        &self.network.broker
    }

    /// Listeners of the controller role, as bound.
    pub fn controller_listeners(&self) -> &[Listener] {
        &self.network.controller
    }

    /// Listeners of both roles, as bound.
    pub fn listeners(&self) -> impl Iterator<Item = &Listener> {
        self.network.broker.iter().chain(&self.network.controller)
    }

    /// The names in `listener.security.protocol.map`, which may be those of other nodes' listeners.
    pub(crate) fn mapped_listeners(&self) -> Vec<&str> {
        self.network.protocols.iter().map(|(name, _)| name.as_str()).collect()
    }

    /// Whether the node enforces ACLs.
    pub fn has_authorizer(&self) -> bool {
        !self.get(keys::AUTHORIZER_CLASS_NAME).trim().is_empty()
    }

    /// Whether the listener rejects anonymous clients.
    pub fn requires_authentication(&self, listener: &str) -> bool {
        self.protocol(listener).is_some_and(SecurityProtocol::has_sasl)
            || self.requires_certificate(listener)
    }

    /// Whether the listener requires a client certificate. As in Kafka, a SASL_SSL listener uses `ssl.client.auth`
    /// only if it is set with the listener's prefix.
    pub fn requires_certificate(&self, listener: &str) -> bool {
        let value = match self.protocol(listener) {
            Some(SecurityProtocol::Ssl) => self.listener_text(listener, "ssl.client.auth"),
            Some(SecurityProtocol::SaslSsl) => self
                .text(&format!("listener.name.{}.ssl.client.auth", listener.to_ascii_lowercase())),
            _ => None,
        };
        value.is_some_and(|value| value.trim().eq_ignore_ascii_case("required"))
    }

    /// Whether the same sockets are listened on.
    pub(crate) fn has_listeners_of(&self, other: &Self) -> bool {
        let (own, others) = (&self.network, &other.network);
        own.broker == others.broker && own.controller == others.controller
    }

    /// What clients and brokers are told. An empty host stands for this machine's name, port 0 for
    /// the port the listener got.
    pub fn advertised_listeners(&self) -> &[Listener] {
        &self.network.advertised_broker
    }

    /// What the quorum is told about this controller, empty hosts as above.
    pub fn advertised_controller_listeners(&self) -> &[Listener] {
        &self.network.advertised_controller
    }

    /// Name of the listener brokers reach each other by, upper case.
    pub fn inter_broker_listener(&self) -> &str {
        &self.network.inter_broker
    }

    /// Names of the controllers' listeners, upper case, the preferred one first.
    pub fn controller_listener_names(&self) -> &[String] {
        &self.network.controller_names
    }

    /// The protocol a listener name speaks; of controllers' listeners too, which a node that is
    /// only a broker connects to.
    pub fn protocol(&self, listener: &str) -> Option<SecurityProtocol> {
        let find = |(name, _): &&(String, SecurityProtocol)| name.eq_ignore_ascii_case(listener);
        self.network.protocols.iter().find(find).map(|(_, protocol)| *protocol)
    }

    /// The fixed voters; empty for a quorum whose members can change (KIP-853). Of two with one id
    /// the later counts.
    pub fn quorum_voters(&self) -> Vec<Voter> {
        let texts = self.get(keys::CONTROLLER_QUORUM_VOTERS);
        let by_id = texts.iter().filter_map(|text| voter(text)).map(|voter| (voter.id, voter));
        by_id.collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// Controllers to ask at start: the bootstrap servers, else the voters.
    pub fn bootstrap_servers(&self) -> Vec<Server> {
        let texts = self.get(keys::CONTROLLER_QUORUM_BOOTSTRAP_SERVERS);
        if texts.is_empty() {
            return self.quorum_voters().into_iter().map(|voter| voter.server).collect();
        }
        texts.iter().filter_map(|text| controller(text)).collect()
    }

    /// Retention time: milliseconds win over minutes over hours; -1 is for ever.
    pub fn log_retention_ms(&self) -> i64 {
        let minutes = || self.get(keys::LOG_RETENTION_MINUTES).map(|m| i64::from(m) * 60_000);
        let hours = || i64::from(self.get(keys::LOG_RETENTION_HOURS)) * 3_600_000;
        let ms = self.get(keys::LOG_RETENTION_MS).or_else(minutes).unwrap_or_else(hours);
        if ms < 0 { -1 } else { ms }
    }

    /// Age at which segments are rolled: milliseconds win over hours.
    pub fn log_roll_ms(&self) -> i64 {
        let hours = || i64::from(self.get(keys::LOG_ROLL_HOURS)) * 3_600_000;
        self.get(keys::LOG_ROLL_MS).unwrap_or_else(hours)
    }

    /// Random time taken off that: milliseconds win over hours.
    pub fn log_roll_jitter_ms(&self) -> i64 {
        let hours = || i64::from(self.get(keys::LOG_ROLL_JITTER_HOURS)) * 3_600_000;
        self.get(keys::LOG_ROLL_JITTER_MS).unwrap_or_else(hours)
    }

    /// Flush interval: its own key, else that of the scheduler.
    pub fn log_flush_interval_ms(&self) -> i64 {
        let scheduler = || self.get(keys::LOG_FLUSH_SCHEDULER_INTERVAL_MS);
        self.get(keys::LOG_FLUSH_INTERVAL_MS).unwrap_or_else(scheduler)
    }
}

/// Splits `key=value` of a command line.
///
/// # Errors
/// There is no `=`, or no key before it.
pub fn parse_override(text: &str) -> Result<(&str, &str), ConfigError> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => Ok((key.trim(), value.trim())),
        _ => Err(ConfigError::conflict(format!("{text}: expected KEY=VALUE"))),
    }
}

/// Why Ottla never accepts a dynamic setting in a layer. Clients write these settings, so a placeholder would let
/// a client read the node's files and environment.
pub(crate) fn rejected_dynamic(name: &str, text: &str, per_broker: bool) -> Option<String> {
    let is_placeholder = |inner: &str| inner.contains(':') || secrets::is_credential(name);
    if providers::is_setting(name) {
        Some(format!("{name} can be set only in the node's configuration file"))
    } else if providers::placeholders(text).any(is_placeholder) && advice::is_known(name) {
        Some(format!(
            "{name} has a ${{...}} placeholder, and config providers do not apply to dynamic \
             settings. Send the value itself, or move the setting to the configuration file"
        ))
    } else if per_broker && let Some(problem) = topic_limits::per_broker_problem(name) {
        Some(problem)
    } else {
        classes::problem(name, text)
    }
}

/// Why a dynamic setting in the metadata log is not used, and the value that takes its place, if any.
fn dynamic_problem(
    name: &str,
    text: &str,
    per_broker: bool,
) -> Option<(String, Option<&'static str>)> {
    // Kafka stores and reports names it does not know.
    let row = find_broker(name)?;
    let prefixed = row.name != name;
    match row.update {
        UpdateMode::ReadOnly | UpdateMode::PerResource => {
            let problem = "is ignored: the key is read only at startup";
            return Some((format!("the dynamic setting {name} {problem}"), None));
        }
        UpdateMode::PerBroker if !per_broker && !prefixed => {
            let problem = "is ignored as a cluster-wide default: it can be set only per broker";
            return Some((format!("the dynamic setting {name} {problem}"), None));
        }
        _ => {}
    }
    let problem = parse_dynamic(row, text).err()?;
    Some((unreadable("a dynamic setting", row, &problem), row.keeps))
}

/// Parses a dynamic setting of a broker. It rejects `log.retention.ms=0`, as `checks` does for the file at startup.
pub(crate) fn parse_dynamic(row: &KeyDef, text: &str) -> Result<Value, ConfigError> {
    match row.parse(text)? {
        Value::Integer(0) if row.name == "log.retention.ms" => {
            Err(ConfigError::value(row, text, "must be at least 1, or -1 for no limit"))
        }
        value => Ok(value),
    }
}

/// Says that a stored setting cannot be read, and what holds instead.
pub(crate) fn unreadable(whose: &str, row: &KeyDef, problem: &ConfigError) -> String {
    match row.keeps {
        None => format!("{whose} is ignored: {problem}"),
        Some(keeps) => format!(
            "{whose} is invalid, so it causes no deletion ({}={keeps} applies until it is set \
             again): {problem}",
            row.name
        ),
    }
}

fn has_role(roles: Option<&[String]>, role: &str) -> bool {
    roles.is_some_and(|roles| roles.iter().any(|one| one == role))
}

fn owned(pairs: &[(&str, &str)]) -> Settings {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// Copies `broker.id` to `node.id` or the reverse if only one is set, because Kafka reports both.
fn spell_node_id(settings: &mut Settings) {
    for (from, to) in [("broker.id", "node.id"), ("node.id", "broker.id")] {
        if !settings.contains_key(to)
            && let Some(id) = settings.get(from).cloned()
        {
            settings.insert(to.to_owned(), id);
        }
    }
}

fn missing(row: &KeyDef, settings: &Settings) -> ConfigError {
    let allowed = match row.name {
        "process.roles" if settings.contains_key("zookeeper.connect") => {
            "set broker, controller or both; a ZooKeeper-based cluster must be migrated to KRaft \
             first"
        }
        "process.roles" => "set broker, controller or both",
        "node.id" => "give each node in the cluster a unique ID",
        _ => "set at least one controller listener name, such as CONTROLLER",
    };
    ConfigError::Missing { key: row.name.to_owned(), allowed: allowed.to_owned() }
}

fn replication_rates(settings: &Settings) -> [Option<f64>; 2] {
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"]
        .map(|name| settings.get(name)?.trim().parse().ok())
}

/// Feeds the listener rules with effective values.
fn network(settings: &Settings, values: &[Value]) -> Result<Network, ConfigError> {
    fn read<'a, T: KeyType>(values: &'a [Value], key: Key<T>) -> Option<T::Read<'a>> {
        values.get(key.index()).and_then(T::read)
    }
    let roles = read(values, keys::PROCESS_ROLES).flatten();
    let id = read(values, keys::NODE_ID).flatten();
    let voters = read(values, keys::CONTROLLER_QUORUM_VOTERS).unwrap_or_default();
    let own = voters.iter().filter_map(|text| voter(text)).rfind(|voter| Some(voter.id) == id);
    Network::new(&Input {
        broker: has_role(roles, "broker"),
        controller: has_role(roles, "controller"),
        listeners: read(values, keys::LISTENERS).unwrap_or_default(),
        advertised: read(values, keys::ADVERTISED_LISTENERS).flatten(),
        map: read(values, keys::LISTENER_SECURITY_PROTOCOL_MAP).unwrap_or_default(),
        map_is_set: settings.contains_key("listener.security.protocol.map"),
        controller_names: read(values, keys::CONTROLLER_LISTENER_NAMES)
            .flatten()
            .unwrap_or_default(),
        voter: own.as_ref().map(|own| &own.server),
        inter_broker_name: read(values, keys::INTER_BROKER_LISTENER_NAME).flatten(),
        inter_broker_protocol: settings
            .get("security.inter.broker.protocol")
            .map(|text| trim(text)),
    })
}
