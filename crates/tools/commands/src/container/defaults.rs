//! Fills in defaults for the settings that a node needs to start. Each setting gets its default separately.

use std::collections::{BTreeMap, BTreeSet};

use ottla_config::{Kind, SecurityProtocol};

pub(super) type Settings = BTreeMap<String, String>;

/// Facts about the container that defaults depend on.
pub(super) struct HostInfo<'a> {
    /// The node ID stored in the data directory, or else the one in Debezium's variables.
    pub(super) node_id: Option<i32>,
    /// Whether a host name or address belongs to this container.
    pub(super) is_local: &'a dyn Fn(&str) -> bool,
}

const CLIENT_PORT: u16 = 9092;
const CONTROLLER_PORT: u16 = 9093;

/// The default `listener.security.protocol.map`. Confluent's local image uses `PLAINTEXT_HOST`.
const PROTOCOLS: &str = "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL,\
    PLAINTEXT_HOST:PLAINTEXT";

/// Address and directory settings. For these, an empty value is treated as unset.
pub(super) const NEVER_EMPTY: [&str; 10] = [
    "advertised.listeners",
    "controller.listener.names",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
    "inter.broker.listener.name",
    "listener.security.protocol.map",
    "listeners",
    "log.dir",
    "log.dirs",
    "process.roles",
];

/// The replication settings of Kafka's internal topics.
const INTERNAL_REPLICAS: [&str; 5] = [
    "offsets.topic.replication.factor",
    "share.coordinator.state.topic.min.isr",
    "share.coordinator.state.topic.replication.factor",
    "transaction.state.log.min.isr",
    "transaction.state.log.replication.factor",
];

/// Fills in defaults. Returns the settings, and a note for each value that was changed or ignored.
pub(super) fn complete(settings: Settings, host_info: &HostInfo<'_>) -> (Settings, Vec<String>) {
    let mut draft = Draft { settings, notes: Vec::new() };
    draft.drop_empty();
    draft.choose_node_id(host_info);
    draft.set_default("process.roles", "broker,controller");
    let old = draft.take_old_address();
    draft.complete_listeners(&old);
    draft.complete_advertised(&old);
    draft.complete_protocols();
    draft.choose_inter_broker();
    let is_single_node = draft.complete_quorum(host_info);
    if is_single_node {
        draft.limit_replicas();
    }
    draft.correct_listener_names();
    (draft.settings, draft.notes)
}

/// Splits a comma-separated setting, ignoring a trailing comma.
pub(super) fn list(settings: &Settings, key: &str) -> Vec<String> {
    let parts = settings.get(key).map_or("", String::as_str).split(',').map(str::trim);
    parts.filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// The names and protocols of the node's listeners, including those used to reach remote controllers.
pub(super) fn protocols(settings: &Settings) -> Vec<(String, SecurityProtocol)> {
    let map = list(settings, "listener.security.protocol.map");
    let listeners = list(settings, "listeners");
    let mut names: Vec<_> =
        listeners.iter().map(|text| Endpoint::parse(text).name.to_owned()).collect();
    names.extend(list(settings, "controller.listener.names"));
    names.sort_unstable();
    names.dedup();
    let with_protocol = |name: String| protocol_of(&map, &name).map(|protocol| (name, protocol));
    names.into_iter().filter_map(with_protocol).collect()
}

/// The protocol to which a listener is mapped.
fn protocol_of(map: &[String], name: &str) -> Option<SecurityProtocol> {
    let mut pairs = map.iter().filter_map(|pair| pair.rsplit_once(':'));
    let (_, protocol) = pairs.find(|(known, _)| known.trim().eq_ignore_ascii_case(name))?;
    SecurityProtocol::of(protocol.trim())
}

struct Draft {
    settings: Settings,
    notes: Vec<String>,
}

/// The values of the legacy host and port settings, which Kafka replaced with `listeners`.
#[derive(Default)]
struct OldAddress {
    host: String,
    port: Option<String>,
    /// The advertised host, which may be empty, and port; `None` if neither is set.
    advertised: Option<(String, Option<String>)>,
}

/// A listener in the form `NAME://host:port`.
struct Endpoint<'a> {
    name: &'a str,
    host: &'a str,
    port: &'a str,
}

impl<'a> Endpoint<'a> {
    fn parse(text: &'a str) -> Self {
        let (name, rest) = text.split_once("://").unwrap_or((text, ""));
        let (host, port) = rest.rsplit_once(':').unwrap_or((rest, ""));
        Self { name, host, port }
    }

    fn is(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }

    /// Whether the host is a wildcard address, which cannot be advertised.
    fn is_wildcard(&self) -> bool {
        ["", "0.0.0.0", "[::]", "::"].contains(&self.host)
    }
}

impl Draft {
    fn get(&self, key: &str) -> &str {
        self.settings.get(key).map_or("", String::as_str)
    }

    fn set(&mut self, key: &str, value: impl Into<String>) {
        self.settings.insert(key.to_owned(), value.into());
    }

    /// Sets a key unless it is already set.
    fn set_default(&mut self, key: &str, value: &str) {
        self.settings.entry(key.to_owned()).or_insert_with(|| value.to_owned());
    }

    fn list(&self, key: &str) -> Vec<String> {
        list(&self.settings, key)
    }

    /// Drops empty values unless the setting accepts one: Docker Compose passes unset variables as empty.
    fn drop_empty(&mut self) {
        let takes_empty = |key: &str| {
            !NEVER_EMPTY.contains(&key)
                && Kind::Broker.find(key).is_none_or(|row| row.parse("").is_ok())
        };
        self.settings.retain(|key, value| !value.trim().is_empty() || takes_empty(key));
    }

    /// Chooses the node ID: the configured one, else the one in `meta.properties`, the only voter's, or 1.
    fn choose_node_id(&mut self, host_info: &HostInfo<'_>) {
        for key in ["node.id", "broker.id"] {
            if let Some(id) = self.settings.get_mut(key)
                && let Some(ordinal) = ordinal(id)
            {
                *id = ordinal.to_owned();
            }
        }
        let set = ["node.id", "broker.id"].map(|key| self.settings.get(key).cloned());
        let set = set.into_iter().flatten().find(|id| !id.trim().starts_with('-'));
        let voters = self.list("controller.quorum.voters");
        let voter = || match &voters[..] {
            [voter] => voter.split_once('@').map(|(id, _)| id.to_owned()),
            _ => None,
        };
        let known = || host_info.node_id.map(|id| id.to_string());
        let id = set.or_else(known).or_else(voter).unwrap_or_else(|| "1".to_owned());
        if self.get("broker.id").trim().starts_with('-') {
            self.settings.remove("broker.id");
        }
        self.set("node.id", id);
    }

    fn take_old_address(&mut self) -> OldAddress {
        let mut take = |keys: &[&str]| {
            let taken: Vec<_> = keys.iter().filter_map(|key| self.settings.remove(*key)).collect();
            taken.into_iter().find(|value| !value.is_empty())
        };
        let (host, port) = (take(&["host.name", "host"]), take(&["port"]));
        let advertised_host = take(&["advertised.host.name", "advertised.host"]);
        let advertised = match (advertised_host, take(&["advertised.port"])) {
            (None, None) => None,
            (host, port) => Some((host.unwrap_or_default(), port)),
        };
        OldAddress { host: host.unwrap_or_default(), port, advertised }
    }

    /// Defaults `listeners` to one per advertised listener, or else to one PLAINTEXT listener. A missing
    /// controller listener is added on localhost, because anyone who can reach it controls the cluster,
    /// unless other nodes need it.
    fn complete_listeners(&mut self, old: &OldAddress) {
        let mut listeners = self.list("listeners");
        if listeners.is_empty() {
            let advertised = self.list("advertised.listeners");
            let endpoints = advertised.iter().map(|text| Endpoint::parse(text));
            listeners =
                endpoints.map(|one| format!("{}://0.0.0.0:{}", one.name, one.port)).collect();
            if let [only] = &listeners[..]
                && !only.ends_with(&format!(":{CLIENT_PORT}"))
            {
                self.notes.push(format!("listening on {only}, the advertised port; if you publish container port {CLIENT_PORT}, name that port in KAFKA_LISTENERS"));
            }
        }
        if listeners.is_empty() && self.has_role("broker") {
            let port = old.port.clone().unwrap_or_else(|| CLIENT_PORT.to_string());
            listeners.push(format!("PLAINTEXT://{}:{port}", old.host));
        }
        self.set_default("controller.listener.names", "CONTROLLER");
        let names = self.list("controller.listener.names");
        let has_controller = listeners.iter().any(|text| is_of(&names, text));
        if let Some(name) = names.first()
            && !has_controller
            && self.has_role("controller")
        {
            let local = || format!("localhost:{}", self.controller_port(&listeners));
            let address = self.shared_voter_address().unwrap_or_else(local);
            listeners.push(format!("{name}://{address}"));
        }
        self.set("listeners", listeners.join(","));
    }

    fn has_role(&self, role: &str) -> bool {
        self.list("process.roles").iter().any(|own| own == role)
    }

    /// This node's address in `controller.quorum.voters`, if it is one of several or a dedicated controller.
    fn shared_voter_address(&self) -> Option<String> {
        let voters = self.list("controller.quorum.voters");
        let prefix = format!("{}@", self.get("node.id"));
        let own = voters.iter().find_map(|voter| voter.strip_prefix(&prefix))?;
        (voters.len() > 1 || !self.has_role("broker")).then(|| own.to_owned())
    }

    /// Picks the controller listener's port: the first voter's port, or if there is none or a listener uses
    /// it, the first unused port from 9093.
    fn controller_port(&self, listeners: &[String]) -> u16 {
        let is_free = |port: &u16| {
            let port = port.to_string();
            !listeners.iter().any(|text| Endpoint::parse(text).port == port)
        };
        let voters = self.list("controller.quorum.voters");
        let voter = voters.first().and_then(|voter| voter.rsplit_once(':')?.1.parse().ok());
        let free = (CONTROLLER_PORT..=u16::MAX).find(is_free);
        voter.filter(is_free).or(free).unwrap_or(CONTROLLER_PORT)
    }

    /// Completes `advertised.listeners`. A listener on a wildcard address is advertised with an empty host by
    /// default, so that the broker gives each client the address that the client connected to.
    fn complete_advertised(&mut self, old: &OldAddress) {
        let advertised = self.list("advertised.listeners");
        if !advertised.is_empty() {
            // Keep the first host: `hostname -i` prints one address per network of the container.
            let one = |text: &String| {
                let Endpoint { name, host, port } = Endpoint::parse(text);
                let host = host.split_whitespace().next().unwrap_or_default();
                format!("{name}://{host}:{port}")
            };
            let advertised: Vec<_> = advertised.iter().map(one).collect();
            return self.set("advertised.listeners", advertised.join(","));
        }
        let controllers = self.list("controller.listener.names");
        let mut old = old.advertised.as_ref();
        let mut advertised = Vec::new();
        for text in self.list("listeners").iter().filter(|text| !is_of(&controllers, text)) {
            let Endpoint { name, host, port } = Endpoint::parse(text);
            let host = if Endpoint::parse(text).is_wildcard() { "" } else { host };
            // Apply the legacy advertised host and port to the first listener only.
            let (host, port) = match old.take() {
                Some((host, old_port)) => (host.as_str(), old_port.as_deref().unwrap_or(port)),
                None => (host, port),
            };
            advertised.push(format!("{name}://{host}:{port}"));
        }
        self.set("advertised.listeners", advertised.join(","));
    }

    /// Maps a controller listener that has no security protocol to PLAINTEXT. If another listener uses TLS or
    /// SASL, only a controller listener on localhost is mapped; for any other, the user must choose.
    fn complete_protocols(&mut self) {
        self.set_default("listener.security.protocol.map", PROTOCOLS);
        let mut map = self.list("listener.security.protocol.map");
        let is_mapped = |name: &str| {
            let mut known = map.iter().filter_map(|pair| pair.rsplit_once(':'));
            known.any(|(known, _)| known.trim().eq_ignore_ascii_case(name))
        };
        let listeners = self.list("listeners");
        let listeners: Vec<_> = listeners.iter().map(|text| Endpoint::parse(text)).collect();
        let is_plain = |name| protocol_of(&map, name) == Some(SecurityProtocol::Plaintext);
        let are_plain = listeners.iter().all(|one| !is_mapped(one.name) || is_plain(one.name));
        let mut missing = self.list("controller.listener.names");
        missing.retain(|name| {
            let mut own = listeners.iter().filter(|one| one.is(name));
            !is_mapped(name) && (are_plain || own.all(|one| one.host == "localhost"))
        });
        map.extend(missing.iter().map(|name| format!("{name}:PLAINTEXT")));
        self.set("listener.security.protocol.map", map.join(","));
    }

    /// Defaults the inter-broker listener to `PLAINTEXT`, as Kafka does, or else to the first listener.
    fn choose_inter_broker(&mut self) {
        let keys = ["inter.broker.listener.name", "security.inter.broker.protocol"];
        if keys.iter().any(|key| self.settings.contains_key(*key)) {
            return;
        }
        let controllers = self.list("controller.listener.names");
        let advertised = self.list("advertised.listeners");
        let brokers = advertised.iter().filter(|text| !is_of(&controllers, text));
        let brokers: Vec<_> = brokers.map(|text| Endpoint::parse(text)).collect();
        if let Some(listener) = brokers.iter().find(|one| one.is("PLAINTEXT")).or(brokers.first()) {
            self.set("inter.broker.listener.name", listener.name);
        }
    }

    /// Defaults to a static quorum with this node as the only voter, as Kafka's images do. Returns whether
    /// the configuration names no other node.
    fn complete_quorum(&mut self, host_info: &HostInfo<'_>) -> bool {
        let id = self.get("node.id").to_owned();
        let voters = self.list("controller.quorum.voters");
        let servers = self.list("controller.quorum.bootstrap.servers");
        let is_local = |address: &String| {
            let (host, _) = address.rsplit_once(':').unwrap_or((address, ""));
            (host_info.is_local)(host.trim_start_matches('[').trim_end_matches(']'))
        };
        if !voters.is_empty() {
            self.set("controller.quorum.voters", voters.join(","));
            return matches!(&voters[..], [voter] if voter.split_once('@').is_some_and(|(it, _)| it == id));
        }
        if !servers.is_empty() {
            // The node is alone if all servers are local and share one port: another port is another node.
            let ports: BTreeSet<_> =
                servers.iter().map(|server| server.rsplit(':').next()).collect();
            return ports.len() == 1 && servers.iter().all(is_local);
        }
        let controllers = self.list("controller.listener.names");
        let listeners = self.list("listeners");
        let own = listeners.iter().find(|text| is_of(&controllers, text));
        if let Some(own) = own {
            let port = Endpoint::parse(own).port;
            self.set("controller.quorum.voters", format!("{id}@localhost:{port}"));
        }
        own.is_some()
    }

    /// Limits internal topics to one replica, or a single node would fail offset commits and transactions.
    fn limit_replicas(&mut self) {
        for key in INTERNAL_REPLICAS {
            let set = self.get(key).to_owned();
            if set.parse::<i16>().is_ok_and(|count| count > 1) {
                self.notes
                    .push(format!("{key}={set}: using 1 because no other node is configured"));
                self.set(key, "1");
            }
            self.set_default(key, "1");
        }
    }

    /// Corrects the listener name in `listener.name.*` keys to its spelling in `listeners`. Converting a
    /// variable name to a key can turn the name's hyphens and underscores into dots.
    fn correct_listener_names(&mut self) {
        const PREFIX: &str = "listener.name.";
        let listeners = self.list("listeners");
        let names = listeners.iter().map(|text| Endpoint::parse(text).name.to_lowercase());
        let names: Vec<_> = names.collect();
        let alike = |text: &str| text.replace(['-', '_'], ".");
        let rename = |key: &str| {
            let rest = key.strip_prefix(PREFIX)?;
            let fits = |name: &&String| alike(rest).starts_with(&format!("{}.", alike(name)));
            let name = names.iter().filter(fits).max_by_key(|name| name.len())?;
            Some(format!("{PREFIX}{name}{}", rest.get(name.len()..)?))
        };
        let settings = std::mem::take(&mut self.settings);
        let renamed = settings.into_iter().map(|(key, value)| (rename(&key).unwrap_or(key), value));
        self.settings = renamed.collect();
    }
}

/// The ordinal of a StatefulSet pod name such as `ottla-2`. The hyphen is required, because other pods have
/// random suffixes that may end in a digit.
fn ordinal(name: &str) -> Option<&str> {
    let (name, number) = name.trim().rsplit_once('-')?;
    let is_number = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
    (is_number && name.bytes().any(|byte| byte.is_ascii_alphabetic())).then_some(number)
}

fn is_of(names: &[String], listener: &str) -> bool {
    names.iter().any(|name| Endpoint::parse(listener).is(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_config::{BrokerConfig, properties, refuse_unsafe};

    fn completed(pairs: &[(&str, &str)]) -> (Settings, Vec<String>) {
        let settings = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let is_local = |host: &str| ["localhost", "kafka"].contains(&host);
        let host_info = HostInfo { node_id: None, is_local: &is_local };
        complete(settings.collect(), &host_info)
    }

    /// The settings that all Testcontainers modules share.
    const STD: [(&str, &str); 3] = [
        (
            "listener.security.protocol.map",
            "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
        ),
        ("inter.broker.listener.name", "BROKER"),
        ("offsets.topic.replication.factor", "1"),
    ];

    fn starts(pairs: &[(&str, &str)], want: &[(&str, &str)]) {
        let (settings, _) = completed(pairs);
        let text = properties::render(settings.iter().map(|(k, v)| (k.as_str(), v.as_str())));
        let (config, warnings) = BrokerConfig::load(Some(&text), &[])
            .unwrap_or_else(|error| panic!("{pairs:?}: {error}"));
        refuse_unsafe(&config).unwrap();
        assert!(warnings.is_empty(), "{pairs:?}: {warnings:?}");
        for (key, value) in want {
            assert_eq!(settings.get(*key).map(String::as_str), Some(*value), "{key} of {pairs:?}");
        }
    }

    #[test]
    fn one_setting_is_enough_and_none_is_too() {
        starts(
            &[],
            &[
                ("listeners", "PLAINTEXT://:9092,CONTROLLER://localhost:9093"),
                ("advertised.listeners", "PLAINTEXT://:9092"),
                ("controller.quorum.voters", "1@localhost:9093"),
                ("node.id", "1"),
            ],
        );
        starts(
            &[("num.partitions", "3")],
            &[("num.partitions", "3"), ("process.roles", "broker,controller")],
        );
        starts(
            &[("log.dirs", ""), ("listeners", "")],
            &[("advertised.listeners", "PLAINTEXT://:9092")],
        );
        starts(&[("broker.id", "7")], &[("controller.quorum.voters", "7@localhost:9093")]);
        starts(&[("broker.id", "-1")], &[("node.id", "1")]);
        starts(&[("controller.quorum.voters", "0@kafka:9093")], &[("node.id", "0")]);
        starts(
            &[
                ("listeners", "INTERNAL://0.0.0.0:9092"),
                ("listener.security.protocol.map", "INTERNAL:PLAINTEXT"),
            ],
            &[
                ("inter.broker.listener.name", "INTERNAL"),
                ("advertised.listeners", "INTERNAL://:9092"),
                ("listener.security.protocol.map", "INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT"),
            ],
        );
    }

    #[test]
    fn the_number_at_the_end_of_a_pods_name_is_the_nodes_id() {
        let voters = ("controller.quorum.voters", "0@ottla-0.nodes:9093,1@ottla-1.nodes:9093");
        for (set, want) in [
            ("ottla-0", "0"),
            ("3-kafka-12", "12"),
            // Numbers, and names that are not StatefulSet pod names, stay unchanged.
            ("ottla", "ottla"),
            ("ottla-", "ottla-"),
            ("ottla-5c9f-x7k22", "ottla-5c9f-x7k22"),
            ("1-2", "1-2"),
            ("7", "7"),
        ] {
            let (settings, _) = completed(&[("node.id", set), voters]);
            assert_eq!(settings["node.id"], want, "{set}");
        }
        starts(&[("broker.id", "kafka-3")], &[("node.id", "3"), ("broker.id", "3")]);
    }

    #[test]
    fn a_controller_that_other_nodes_need_listens_on_its_voter_address() {
        let voters = "controller.quorum.voters";
        starts(
            &[("node.id", "2"), (voters, "1@a:9093,2@b:9094")],
            &[("listeners", "PLAINTEXT://:9092,CONTROLLER://b:9094")],
        );
        starts(
            &[("process.roles", "controller"), (voters, "1@a:9093")],
            &[("listeners", "CONTROLLER://a:9093")],
        );
        starts(
            &[(voters, "1@a:9093")],
            &[("listeners", "PLAINTEXT://:9092,CONTROLLER://localhost:9093")],
        );
    }

    #[test]
    fn listeners_follow_from_what_is_advertised() {
        starts(
            &[("advertised.listeners", "PLAINTEXT://kafka:29092,PLAINTEXT_HOST://localhost:9092")],
            &[
                (
                    "listeners",
                    "PLAINTEXT://0.0.0.0:29092,PLAINTEXT_HOST://0.0.0.0:9092,CONTROLLER://localhost:9093",
                ),
                ("inter.broker.listener.name", "PLAINTEXT"),
            ],
        );
        let old = [("advertised.host.name", "10.1.1.1"), ("advertised.port", "19092")];
        starts(&old, &[("advertised.listeners", "PLAINTEXT://10.1.1.1:19092")]);
        starts(&[("port", "9095")], &[("advertised.listeners", "PLAINTEXT://:9095")]);
    }

    #[test]
    fn what_the_modules_of_testcontainers_set_starts() {
        let with = |pairs: &[(&'static str, &'static str)]| [&STD[..], pairs].concat();
        // The deprecated ZooKeeper-based Java module, which puts a broker listener on the controller's port.
        starts(
            &with(&[
                ("broker.id", "1"),
                ("listeners", "BROKER://0.0.0.0:9092,PLAINTEXT://0.0.0.0:9093"),
                ("advertised.listeners", "PLAINTEXT://localhost:32801,BROKER://0a1b2c3d4e5f:9092"),
            ]),
            &[(
                "listeners",
                "BROKER://0.0.0.0:9092,PLAINTEXT://0.0.0.0:9093,CONTROLLER://localhost:9094",
            )],
        );
        // .NET with Confluent's image: sets voters and a controller listener, but no roles.
        starts(
            &with(&[
                ("broker.id", "1"),
                ("node.id", "1"),
                ("controller.quorum.voters", "1@localhost:9094"),
                ("listeners", "PLAINTEXT://:9092,BROKER://:9093,CONTROLLER://:9094"),
                ("advertised.listeners", "PLAINTEXT://localhost:32801,BROKER://172.17.0.2:9093,"),
            ]),
            &[("advertised.listeners", "PLAINTEXT://localhost:32801,BROKER://172.17.0.2:9093")],
        );
        // Python in two networks, with a protocol map that omits the controller listener.
        starts(
            &[
                ("listener.security.protocol.map", "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT"),
                ("inter.broker.listener.name", "BROKER"),
                ("listeners", "PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092"),
                (
                    "advertised.listeners",
                    "PLAINTEXT://localhost:32801,BROKER://172.17.0.2 172.18.0.2:9092",
                ),
            ],
            &[("advertised.listeners", "PLAINTEXT://localhost:32801,BROKER://172.17.0.2:9092")],
        );
    }

    #[test]
    fn internal_topics_have_fewer_replicas_only_if_no_other_node_is_configured() {
        let three = ("offsets.topic.replication.factor", "3");
        for (pairs, want) in [
            (vec![three], "1"),
            (vec![three, ("controller.quorum.voters", "1@kafka:9093")], "1"),
            (vec![three, ("controller.quorum.bootstrap.servers", "kafka:9093")], "1"),
            (vec![three, ("controller.quorum.voters", "1@kafka:9093,2@kafka-2:9093")], "3"),
            (vec![three, ("controller.quorum.bootstrap.servers", "kafka:9093,kafka-2:9093")], "3"),
            (vec![three, ("controller.quorum.bootstrap.servers", "kafka:9093,kafka:9094")], "3"),
        ] {
            let (settings, notes) = completed(&pairs);
            assert_eq!(settings[three.0], want, "{pairs:?}");
            assert_eq!(notes.len(), usize::from(want == "1"), "{notes:?}");
        }
        let others = completed(&[("controller.quorum.voters", "1@a:1,2@b:1")]).0;
        assert_eq!(others.get(three.0), None, "Kafka's default counts among several nodes");
    }

    #[test]
    fn beside_a_listener_with_tls_only_a_local_controller_is_mapped_to_plaintext() {
        for (listeners, want) in [
            ("SSL://:9092", "SSL:SSL,CONTROLLER:PLAINTEXT"),
            ("SSL://:9092,CONTROLLER://:9093", "SSL:SSL"),
        ] {
            let map = ("listener.security.protocol.map", "SSL:SSL");
            let (settings, _) = completed(&[("listeners", listeners), map]);
            assert_eq!(settings[map.0], want, "{listeners}");
        }
    }

    #[test]
    fn settings_of_a_listener_find_its_name() {
        let map = "PLAINTEXT_HOST:PLAINTEXT,TC-0:PLAINTEXT";
        let (settings, _) = completed(&[
            ("listeners", "PLAINTEXT_HOST://:1,TC-0://:2"),
            ("listener.security.protocol.map", map),
            ("listener.name.plaintext.host.max.connections", "5"),
            ("listener.name.tc.0.max.connections", "6"),
        ]);
        assert_eq!(settings["listener.name.plaintext_host.max.connections"], "5");
        assert_eq!(settings["listener.name.tc-0.max.connections"], "6");
    }
}
