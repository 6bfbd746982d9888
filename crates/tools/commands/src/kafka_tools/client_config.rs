//! A tool's client configuration: merged from its files and options, checked against the table, and applied.

mod consumer;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use super::options::Options;
use crate::client::advice::OTTLA;
use crate::client::produce::{JAVA_BATCH_BYTES, ProducerConfig, ProducerSettings};
use crate::client::{Access, Cluster, Target};
pub(super) use crate::client_properties::Client;
use crate::client_properties::{self, Rule, Values, check_value, is_known_property};
use crate::failure::{Failure, Outcome, print_error};
use crate::io::output::Out;
use crate::properties::Properties;
use crate::runtime::with_connected;

/// Kafka's default for `default.api.timeout.ms` and `max.block.ms`.
const API_TIMEOUT: Duration = Duration::from_secs(60);
/// Kafka's default for `request.timeout.ms`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Kafka's default for `delivery.timeout.ms`.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(120);
/// Options that name a properties file, older names first.
const FILES: [&str; 5] =
    ["admin.config", "consumer.config", "consumer-config", "producer.config", "command-config"];
/// Options that set one `name=value` property.
const PAIRS: [&str; 4] =
    ["producer-props", "consumer-property", "producer-property", "command-property"];

/// Client properties that have passed the table's checks.
#[derive(Debug)]
pub(super) struct ClientConfig {
    client: Client,
    properties: Properties,
    /// The time limit of one operation.
    pub(super) timeout: Duration,
    /// How long to wait for the first broker.
    pub(super) broker_wait: Duration,
    /// The `client.id` if the properties have none.
    pub(super) default_id: Option<&'static str>,
}

impl ClientConfig {
    /// Checks the properties, after replacing some with the `overrides` that have a value.
    pub(super) fn new(
        options: &Options,
        client: Client,
        overrides: &[(&str, Option<&str>)],
    ) -> Outcome<Self> {
        let mut properties = options.client()?.clone();
        let given = overrides.iter().filter_map(|(name, value)| Some((*name, (*value)?)));
        properties.extend(given.map(|(name, value)| (name.to_owned(), value.to_owned())));
        check_properties(&properties, client)?;
        let (timeout, broker_wait) = (REQUEST_TIMEOUT, Duration::MAX);
        let mut config = Self { client, properties, timeout, broker_wait, default_id: None };
        config.timeout = config.millis("request.timeout.ms").unwrap_or(timeout);
        match client {
            Client::Admin => {
                let default = API_TIMEOUT.max(config.timeout);
                config.timeout = config.millis("default.api.timeout.ms").unwrap_or(default);
                config.broker_wait = config.timeout;
            }
            Client::Producer => {
                config.broker_wait = config.millis("max.block.ms").unwrap_or(API_TIMEOUT)
            }
            Client::Consumer | Client::Share => {}
        }
        Ok(config)
    }

    /// Waits for a broker, and runs `work`.
    pub(super) fn run(
        &self,
        options: &Options,
        work: impl AsyncFnOnce(&mut Cluster, &mut Out) -> Outcome,
    ) -> Outcome {
        let warn = |failure: &Failure| print_error(format_args!("WARN Retrying: {failure}"));
        let connect = Cluster::connect_within(self.target(options)?, self.broker_wait, warn);
        with_connected(connect, Out::for_kafka_tool(), work)
    }

    pub(super) fn target(&self, options: &Options) -> Outcome<Target> {
        let controllers = options.value("bootstrap-controller");
        let servers = controllers.or(options.value("bootstrap-server"));
        let servers = servers.or(self.values().text("bootstrap.servers")).unwrap_or_default();
        if controllers.is_none() {
            let file = FILES.iter().rev().find_map(|name| options.value(name));
            let mut selection = vec![("-b", servers.to_owned())];
            selection.extend(file.map(|path| ("-C", path.to_owned())));
            OTTLA.select(&selection);
        }
        let access = Access::new(&self.properties).map_err(Failure::Failed)?;
        let access = access.with_client_id(self.values().text("client.id").or(self.default_id));
        // A consumer's operations have only this time, so its attempts get a part of it.
        let is_consumer = matches!(self.client, Client::Consumer | Client::Share);
        let attempt = self.millis("request.timeout.ms").unwrap_or(REQUEST_TIMEOUT);
        let access = access.with_request_timeout((!is_consumer).then_some(attempt));
        let target = Target::parse(servers, self.timeout).map_err(Failure::Usage)?;
        Ok(Target { are_controllers: controllers.is_some(), ..target.with_access(access) })
    }

    pub(super) fn producer(&self) -> Outcome<(ProducerConfig, ProducerSettings)> {
        let (config, mut settings) = self.values().producer()?;
        settings.sticky_bytes = settings.batch_bytes.or(Some(JAVA_BATCH_BYTES));
        settings.delivery_timeout = settings.delivery_timeout.or(Some(DELIVERY_TIMEOUT));
        settings.topic_wait = Some(self.broker_wait);
        Ok((config, settings))
    }

    pub(super) fn millis(&self, name: &str) -> Option<Duration> {
        self.values().millis(name)
    }

    const fn values(&self) -> Values<'_> {
        Values { client: self.client, properties: &self.properties }
    }
}

impl Options {
    /// The client properties. They are cached, because a file may be a pipe that can be read only once.
    pub(super) fn client(&self) -> Outcome<&Properties> {
        if let Some(known) = self.client.get() {
            return Ok(known);
        }
        let mut all = Properties::default();
        for path in FILES.iter().filter_map(|name| self.value(name)) {
            all.extend(Properties::read(Path::new(path))?);
        }
        all.extend(self.pairs(&PAIRS));
        let all = all.resolved()?;
        Ok(self.client.get_or_init(|| all))
    }

    /// Reads the properties file named by option `file`, then applies the `name=value` options in `pairs`.
    pub(super) fn properties(&self, file: &str, pairs: &[&str]) -> Outcome<Properties> {
        let file = self.value(file).map(|path| Properties::read(Path::new(path)));
        let mut all = file.transpose()?.unwrap_or_default();
        all.extend(self.pairs(pairs));
        Ok(all)
    }
}

/// Rejects invalid and unsupported values. Only warns of unknown names, and of values that have no effect.
fn check_properties(properties: &Properties, client: Client) -> Outcome {
    let protocol = properties.first(&["security.protocol"]).unwrap_or_default().to_lowercase();
    for (name, value) in BTreeMap::from_iter(properties.clone()) {
        if !is_known_property(&name) {
            // The lines of a secret become names if their continuation is broken.
            let is_name = name.contains('.') && !name.contains(|c: char| c.is_ascii_uppercase());
            let name = if is_name { &name } else { "[hidden]" };
            print_error(format_args!("WARN Ignoring the unknown client property {name}"));
        }
        let is_unused = |layer: &str| name.starts_with(layer) && !protocol.contains(layer);
        let row = client_properties::rows(&name).find(|row| row.clients.contains(&client));
        let is_for_other_protocol = is_unused("ssl") || is_unused("sasl");
        if let Some(row) = row
            && !is_for_other_protocol
        {
            match check_value(row, &name, value.trim()) {
                Err(failure) if row.rule == Rule::Harmless || value.trim().is_empty() => {
                    print_error(format_args!("WARN {failure}; ignoring it"));
                }
                checked => checked?,
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client_properties::Kind;
    use crate::io::consume::Stop;

    /// Describes everything that the tools derive from these properties.
    fn effect(client: Client, pairs: &[(&str, Option<&str>)]) -> Outcome<String> {
        let options = Options::default();
        let config = ClientConfig::new(&options, client, pairs)?;
        let settings = match client {
            Client::Admin => String::new(),
            Client::Producer => format!("{:?}", config.producer()?),
            Client::Consumer => format!("{:?}", config.consumer(&options, Stop::Never)?),
            Client::Share => format!("{:?}", config.share_consumer(&options)),
        };
        Ok(format!("{settings} {:?}", config.target(&options)?))
    }

    #[test]
    fn every_applied_property_changes_a_setting() {
        let is_security =
            |name: &str| ["ssl.", "sasl.", "https.", "config."].iter().any(|s| name.contains(s));
        for row in client_properties::TABLE.iter().filter(|row| row.rule == Rule::Applied) {
            let values = match row.kind {
                Kind::Choice(all) => all,
                Kind::Number(..) | Kind::Text => &["7", "77777"],
            };
            for name in row.names.split(' ').filter(|name| !is_security(name)) {
                let codec = ["gzip", "zstd"].into_iter().find(|codec| name.contains(codec));
                for client in row.clients {
                    let with = |value| {
                        let servers = ("bootstrap.servers", Some("localhost"));
                        effect(*client, &[servers, ("compression.type", codec), (name, value)])
                    };
                    let default = with(None).unwrap();
                    // The table accepts any text, so an error also shows that a tool has read the value.
                    let differs = |value| {
                        with(Some(value))
                            .map_or(matches!(row.kind, Kind::Text), |got| got != default)
                    };
                    assert!(values.iter().copied().any(differs), "{client:?} ignores {name}");
                }
            }
        }
    }

    #[test]
    fn a_property_is_checked_only_where_it_takes_effect() {
        for (client, line, is_valid) in [
            (Client::Producer, "transactional.id=t", false),
            (Client::Producer, "interceptor.classes=com.example.Encrypt", false),
            (Client::Producer, "interceptor.classes= partitioner.rack.aware=FALSE", true),
            (Client::Producer, "batch.size=large", false),
            (Client::Producer, "linger.ms=0.5 client.dns.lookup=default request.timeout.ms=", true),
            (Client::Consumer, "auto.offset.reset=smallest", true),
            (Client::Producer, "acks=1 enable.idempotence=true", false),
            (Client::Consumer, "enable.auto.commit=no", false),
            (Client::Consumer, "transactional.id=t acks=7 no.such=1", true),
            (Client::Share, "enable.auto.commit=true", false),
            (Client::Admin, "ssl.engine.factory.class=x", true),
            (Client::Admin, "ssl.engine.factory.class=x security.protocol=SSL", false),
        ] {
            let pairs = line.split(' ').filter_map(|pair| pair.split_once('='));
            let pairs = pairs.chain([("bootstrap.servers", "localhost")]);
            let pairs: Vec<_> = pairs.map(|(name, value)| (name, Some(value))).collect();
            assert_eq!(effect(client, &pairs).is_ok(), is_valid, "{line}");
        }
    }
}
