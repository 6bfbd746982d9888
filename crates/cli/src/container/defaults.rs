//! Fills in the settings that a node needs to start, so that overriding one keeps the defaults of the others.

use std::collections::{BTreeMap, BTreeSet};

use ottla_config::{Kind, SecurityProtocol};

/// Settings by key.
pub(super) type Settings = BTreeMap<String, String>;

/// What is known of the container.
pub(super) struct HostInfo<'a> {
    /// Where data goes if no setting says it.
    pub(super) data_dir: &'a str,
    /// The id of the node whose data is there.
    pub(super) node_id: Option<i32>,
    /// Whether a host name or address is this container's.
    pub(super) is_local: &'a dyn Fn(&str) -> bool,
}

const CLIENT_PORT: u16 = 9092;
const CONTROLLER_PORT: u16 = 9093;

/// Names that listeners have without being mapped; the last one is that of Confluent's local image.
const PROTOCOLS: &str = "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL,\
    PLAINTEXT_HOST:PLAINTEXT";

/// Settings without which a node has no address or place; an empty value is none.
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

/// Replicas of Kafka's own topics.
const INTERNAL_REPLICAS: [&str; 5] = [
    "offsets.topic.replication.factor",
    "share.coordinator.state.topic.min.isr",
    "share.coordinator.state.topic.replication.factor",
    "transaction.state.log.min.isr",
    "transaction.state.log.replication.factor",
];

/// Completes settings. Returns them with a sentence for each value that is not used as it was set.
pub(super) fn complete(settings: Settings, place: &HostInfo<'_>) -> (Settings, Vec<String>) {
    let mut draft = Draft { settings, notes: Vec::new() };
    draft.drop_empty();
    draft.identity(place);
    draft.or("process.roles", "broker,controller");
    if !draft.settings.contains_key("log.dir") {
        draft.or("log.dirs", place.data_dir);
    }
    let old = draft.old_address();
    draft.listeners(&old);
    draft.advertised(&old);
    draft.protocols();
    draft.inter_broker();
    if draft.quorum(place) {
        draft.replicas();
    }
    draft.names_of_listeners();
    (draft.settings, draft.notes)
}

/// The parts of a list, without the empty one that a comma at the end leaves.
pub(super) fn list(settings: &Settings, key: &str) -> Vec<String> {
    let parts = settings.get(key).map_or("", String::as_str).split(',').map(str::trim);
    parts.filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// The listeners of completed settings with their protocols, and those by which controllers elsewhere are reached.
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

/// Where a broker listened and was reached before there were `listeners`.
#[derive(Default)]
struct OldAddress {
    host: String,
    port: Option<String>,
    advertised: Option<(String, Option<String>)>,
}

/// `NAME://host:port`.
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

    /// Bound to all interfaces, which is no address to tell anybody.
    fn is_everywhere(&self) -> bool {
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

    /// Sets a key that nobody set.
    fn or(&mut self, key: &str, value: &str) {
        self.settings.entry(key.to_owned()).or_insert_with(|| value.to_owned());
    }

    fn list(&self, key: &str) -> Vec<String> {
        list(&self.settings, key)
    }

    /// Compose files hand on variables that nobody set as empty ones.
    fn drop_empty(&mut self) {
        let takes_empty = |key: &str| {
            !NEVER_EMPTY.contains(&key)
                && Kind::Broker.find(key).is_none_or(|row| row.parse("").is_ok())
        };
        self.settings.retain(|key, value| !value.trim().is_empty() || takes_empty(key));
    }

    /// One id under both its names: the one set, that of the data, that of the only voter, or 1.
    fn identity(&mut self, place: &HostInfo<'_>) {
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
        let known = || place.node_id.map(|id| id.to_string());
        let id = set.or_else(known).or_else(voter).unwrap_or_else(|| "1".to_owned());
        if self.get("broker.id").trim().starts_with('-') {
            self.settings.remove("broker.id");
        }
        self.set("node.id", id);
    }

    fn old_address(&mut self) -> OldAddress {
        let mut take = |keys: &[&str]| {
            let taken: Vec<_> = keys.iter().filter_map(|key| self.settings.remove(*key)).collect();
            taken.into_iter().find(|value| !value.is_empty())
        };
        let (host, port) = (take(&["host.name", "host"]), take(&["port"]));
        let told = take(&["advertised.host.name", "advertised.host"]);
        let told_port = take(&["advertised.port"]);
        let advertised = match (told, told_port) {
            (None, None) => None,
            (host, port) => Some((host.unwrap_or_default(), port)),
        };
        OldAddress { host: host.unwrap_or_default(), port, advertised }
    }

    /// The listeners that are set, else one for each advertised address, else one for clients; and one
    /// for the controller, which only this container reaches: who reaches it decides about the cluster.
    fn listeners(&mut self, old: &OldAddress) {
        let mut listeners = self.list("listeners");
        if listeners.is_empty() {
            let told = self.list("advertised.listeners");
            let bound = told.iter().map(|told| Endpoint::parse(told));
            listeners =
                bound.map(|told| format!("{}://0.0.0.0:{}", told.name, told.port)).collect();
        }
        if listeners.is_empty() {
            let port = old.port.clone().unwrap_or_else(|| CLIENT_PORT.to_string());
            listeners.push(format!("PLAINTEXT://{}:{port}", old.host));
        }
        self.or("controller.listener.names", "CONTROLLER");
        let names = self.list("controller.listener.names");
        let has_controller = listeners.iter().any(|text| is_of(&names, text));
        if let (Some(name), false) = (names.first(), has_controller)
            && self.list("process.roles").iter().any(|role| role == "controller")
        {
            let port = self.controller_port(&listeners);
            listeners.push(format!("{name}://localhost:{port}"));
        }
        self.set("listeners", listeners.join(","));
    }

    /// The port that the only voter names, if no listener has it, else the next free one.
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

    /// What clients are told. A listener on all interfaces that nobody advertises tells each client the
    /// address that the client reached: an empty host stands for this.
    fn advertised(&mut self, old: &OldAddress) {
        let told = self.list("advertised.listeners");
        if !told.is_empty() {
            // `hostname -i` prints all addresses of a container in several networks.
            let one = |told: &String| {
                let Endpoint { name, host, port } = Endpoint::parse(told);
                let host = host.split_whitespace().next().unwrap_or_default();
                format!("{name}://{host}:{port}")
            };
            return self
                .set("advertised.listeners", told.iter().map(one).collect::<Vec<_>>().join(","));
        }
        let controllers = self.list("controller.listener.names");
        let mut old = old.advertised.as_ref();
        let mut told = Vec::new();
        for text in self.list("listeners").iter().filter(|text| !is_of(&controllers, text)) {
            let Endpoint { name, host, port } = Endpoint::parse(text);
            let host = if Endpoint::parse(text).is_everywhere() { "" } else { host };
            // The old settings are of a broker with one listener.
            let (host, port) = match old.take() {
                Some((old_host, old_port)) => {
                    (old_host.as_str(), old_port.as_deref().unwrap_or(port))
                }
                None => (host, port),
            };
            told.push(format!("{name}://{host}:{port}"));
        }
        self.set("advertised.listeners", told.join(","));
    }

    /// Maps the controller's listener to PLAINTEXT where the map lacks it. Beside a listener with TLS or
    /// SASL only if nobody else reaches it: otherwise somebody has to decide.
    fn protocols(&mut self) {
        self.or("listener.security.protocol.map", PROTOCOLS);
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

    /// Brokers reach each other by `PLAINTEXT`, as Kafka has it; without such a listener by the first.
    fn inter_broker(&mut self) {
        if ["inter.broker.listener.name", "security.inter.broker.protocol"]
            .iter()
            .any(|key| self.settings.contains_key(*key))
        {
            return;
        }
        let controllers = self.list("controller.listener.names");
        let told = self.list("advertised.listeners");
        let told: Vec<_> = told.iter().filter(|text| !is_of(&controllers, text)).collect();
        let is_plaintext = |text: &&&String| Endpoint::parse(text).is("PLAINTEXT");
        let name = told
            .iter()
            .find(is_plaintext)
            .or(told.first())
            .map(|text| Endpoint::parse(text).name.to_owned());
        if let Some(name) = name {
            self.set("inter.broker.listener.name", name);
        }
    }

    /// Returns whether the configuration names no other node. Without a quorum this node is the only
    /// voter of a fixed one, which is how Kafka's images begin.
    fn quorum(&mut self, place: &HostInfo<'_>) -> bool {
        let id = self.get("node.id").to_owned();
        let voters = self.list("controller.quorum.voters");
        let servers = self.list("controller.quorum.bootstrap.servers");
        let is_local = |address: &String| {
            let (host, _) = address.rsplit_once(':').unwrap_or((address, ""));
            (place.is_local)(host.trim_start_matches('[').trim_end_matches(']'))
        };
        if !voters.is_empty() {
            self.set("controller.quorum.voters", voters.join(","));
            return matches!(&voters[..], [voter] if voter.split_once('@').is_some_and(|(it, _)| it == id));
        }
        if !servers.is_empty() {
            // Several ports on this host are several nodes.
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

    /// One node holds one replica of each of Kafka's own topics, or clients could neither commit offsets
    /// nor begin transactions.
    fn replicas(&mut self) {
        for key in INTERNAL_REPLICAS {
            let set = self.get(key).to_owned();
            if set.parse::<i16>().is_ok_and(|count| count > 1) {
                self.notes
                    .push(format!("{key}={set}: using 1 because no other node is configured"));
                self.set(key, "1");
            }
            self.or(key, "1");
        }
    }

    /// Variables cannot say whether a name has a dot, a hyphen or an underscore: the listeners do.
    fn names_of_listeners(&mut self) {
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

/// The number at the end of a name such as `ottla-2`, which a pod of a StatefulSet has. A hyphen has to be
/// before it: other pods' names end at random, some in a digit.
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
        let place = HostInfo { data_dir: "/data", node_id: None, is_local: &is_local };
        complete(settings.collect(), &place)
    }

    /// What the modules of Testcontainers set, in all of them.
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
                ("log.dirs", "/data"),
                ("node.id", "1"),
            ],
        );
        starts(
            &[("num.partitions", "3")],
            &[("num.partitions", "3"), ("process.roles", "broker,controller")],
        );
        starts(&[("log.dirs", ""), ("listeners", "")], &[("log.dirs", "/data")]);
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
            // Not those of a StatefulSet, and numbers.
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
        // Java, deprecated class, ZooKeeper: the controller's usual port is taken.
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
        // .NET with Confluent's image: voters and the controller's listener, but no roles.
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
        // Python in two networks; the map without the controller.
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
