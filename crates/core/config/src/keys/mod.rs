//! The setting tables, with one row per key and one file per area. `declare.rs` explains the row syntax.

mod client_metrics;
mod declare;
mod group;
mod group_resource;
mod log;
mod network;
mod node;
mod observe;
mod quorum;
mod replication;
mod security;
mod self_healing;
mod share;
mod tiered;
pub(crate) mod topic;
mod topic_defaults;
mod transaction;

use crate::def::KeyDef;

pub(crate) use self::topic_defaults::UNLISTED_DEFAULTS;
pub use self::{
    group::*, log::*, network::*, node::*, observe::*, quorum::*, replication::*, security::*,
    self_healing::*, share::*, tiered::*, transaction::*,
};

/// The type of resource that a key configures.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// The node: `server.properties` and dynamic broker configuration.
    Broker,
    /// A topic's overrides.
    Topic,
    /// A group's overrides (KIP-848).
    Group,
    /// A client metrics subscription (KIP-714).
    ClientMetrics,
}

/// Broker keys by area. Order is that of the reference page and of [`crate::Key::index`].
pub(crate) static BROKER: &[&[KeyDef]] = &[
    node::KEYS,
    quorum::KEYS,
    network::KEYS,
    log::KEYS,
    replication::KEYS,
    self_healing::KEYS,
    group::KEYS,
    share::KEYS,
    transaction::KEYS,
    security::KEYS,
    observe::KEYS,
    tiered::KEYS,
];
/// The areas with their titles on the reference page.
pub(crate) const AREAS: [(&str, &[KeyDef]); 12] = [
    ("Node", node::KEYS),
    ("Metadata quorum", quorum::KEYS),
    ("Listeners, connections, requests and quotas", network::KEYS),
    ("Log", log::KEYS),
    ("Replication", replication::KEYS),
    ("Self-healing", self_healing::KEYS),
    ("Groups and offsets", group::KEYS),
    ("Share groups", share::KEYS),
    ("Transactions and producers", transaction::KEYS),
    ("Security", security::KEYS),
    ("Monitoring and Ottla-specific keys", observe::KEYS),
    ("Tiered storage", tiered::KEYS),
];
static TOPIC: &[&[KeyDef]] = &[topic::KEYS];
static GROUP: &[&[KeyDef]] = &[group_resource::KEYS];
static CLIENT_METRICS: &[&[KeyDef]] = &[client_metrics::KEYS];

impl Kind {
    /// All kinds, in the order of the reference page.
    pub const ALL: [Self; 4] = [Self::Broker, Self::Topic, Self::Group, Self::ClientMetrics];

    /// The name in error messages.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Broker => "broker",
            Self::Topic => "topic",
            Self::Group => "group",
            Self::ClientMetrics => "client metrics",
        }
    }

    /// The `ConfigResource` type on the wire.
    pub const fn resource_type(self) -> i8 {
        match self {
            Self::Topic => 2,
            Self::Broker => 4,
            Self::ClientMetrics => 16,
            Self::Group => 32,
        }
    }

    /// Every row, internal ones included.
    pub fn keys(self) -> impl Iterator<Item = &'static KeyDef> {
        let areas = match self {
            Self::Broker => BROKER,
            Self::Topic => TOPIC,
            Self::Group => GROUP,
            Self::ClientMetrics => CLIENT_METRICS,
        };
        let unlisted = if self == Self::Broker { UNLISTED_DEFAULTS.as_slice() } else { &[] };
        areas.iter().copied().flatten().chain(unlisted)
    }

    /// Finds a row by a linear scan, which takes about a microsecond.
    pub fn find(self, name: &str) -> Option<&'static KeyDef> {
        self.keys().find(|row| row.name == name)
    }
}

/// Finds the row of a broker key, which may have the prefix `listener.name.{listener}.` and then a SASL mechanism.
pub fn find_broker(name: &str) -> Option<&'static KeyDef> {
    Kind::Broker.find(name).or_else(|| {
        /// A listener's name may have dots. Clients choose setting names, so the search is bounded.
        const PREFIX_PARTS_MAX: usize = 8;
        let rest = name.strip_prefix("listener.name.")?;
        let mut dots = rest.match_indices('.').take(PREFIX_PARTS_MAX);
        dots.find_map(|(at, _)| Kind::Broker.find(rest.get(at + 1..)?))
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::def::{Default, Support};
    use std::collections::BTreeSet;

    /// The recorded setting definitions of Kafka 4.4.0.
    pub(crate) fn facts(kind: Kind) -> serde_json::Map<String, serde_json::Value> {
        let text = match kind {
            Kind::Broker => include_str!("../../testdata/broker-configs.json"),
            Kind::Topic => include_str!("../../testdata/topic-configs.json"),
            Kind::Group => include_str!("../../testdata/group-configs.json"),
            Kind::ClientMetrics => include_str!("../../testdata/client-metrics-configs.json"),
        };
        let json: serde_json::Value = serde_json::from_str(text).unwrap();
        json["configs"].as_object().unwrap().clone()
    }

    /// Whether the row declares that Kafka 4.4 lacks it, by its name or with "Since Kafka 4.5." in its text.
    pub(crate) fn is_addition(row: &KeyDef) -> bool {
        row.name.starts_with("ottla.") || row.doc.contains(". Since Kafka ")
    }

    #[test]
    fn the_tables_hold_exactly_kafkas_keys_and_ours() {
        for kind in Kind::ALL {
            let names: BTreeSet<&str> = kind.keys().map(|row| row.name).collect();
            assert_eq!(names.len(), kind.keys().count(), "{kind:?} has a key twice");
            let facts = facts(kind);
            for row in kind.keys() {
                assert!(
                    facts.contains_key(row.name) || is_addition(row),
                    "Kafka 4.4 lacks {}: start its name with `ottla.`, or end its text with `Since Kafka X.Y.`",
                    row.name
                );
            }
            for name in facts.keys() {
                assert!(names.contains(name.as_str()), "{kind:?} lacks {name}");
            }
        }
    }

    #[test]
    fn every_row_says_what_kafka_says() {
        for kind in Kind::ALL {
            for (name, fact) in facts(kind) {
                let row = kind.find(&name).unwrap();
                let text = |field: &str| fact[field].as_str().unwrap_or("").to_owned();
                assert_eq!(row.ty.name(), text("type"), "{name}");
                assert_eq!(row.default.text(), fact["default"].as_str(), "{name}");
                assert_eq!(row.valid.to_string(), text("valid"), "{name}");
                assert_eq!(row.importance.name(), text("importance"), "{name}");
                assert_eq!(row.internal, fact["described"] == false, "{name}");
                assert_eq!(row.sensitive(), fact["sensitive"] == true, "{name}");
                assert_eq!(row.default == Default::Required, fact["required"] == true, "{name}");
                if kind == Kind::Broker {
                    assert_eq!(row.update.name(), text("update"), "{name}");
                    continue;
                }
                let synonyms: Vec<&str> = match &fact["broker_synonym"] {
                    serde_json::Value::Array(all) => {
                        all.iter().map(|one| one.as_str().unwrap()).collect()
                    }
                    one => one.as_str().into_iter().collect(),
                };
                assert_eq!(row.synonyms, synonyms, "{name}");
            }
        }
    }

    #[test]
    fn every_default_is_a_value_the_row_accepts() {
        for row in Kind::ALL.into_iter().flat_map(Kind::keys) {
            if let Default::Is(text) = row.default {
                assert!(row.parse(text).is_ok(), "{}={text}", row.name);
                assert_eq!(row.default_value().text().as_deref(), Some(text), "{}", row.name);
            }
        }
    }

    #[test]
    fn every_row_is_documented_in_sentences() {
        for row in Kind::ALL.into_iter().flat_map(Kind::keys) {
            assert!(row.doc.len() > 20 && row.doc.ends_with('.'), "{}: {}", row.name, row.doc);
            assert!(!row.doc.contains("  "), "{}: {}", row.name, row.doc);
        }
    }

    pub(super) fn assert_handles(rows: &[KeyDef], handles: &[&str]) {
        let read: Vec<&str> = rows
            .iter()
            .filter(|row| matches!(row.support, Support::Read | Support::Refused))
            // TLS settings are read by name, for each listener.
            .filter(|row| !row.name.starts_with("ssl."))
            .map(|row| row.name)
            .collect();
        assert_eq!(read, handles);
    }

    #[test]
    fn the_reference_page_has_every_area() {
        assert!(AREAS.iter().map(|(_, rows)| *rows).eq(BROKER.iter().copied()));
    }

    #[test]
    fn a_key_for_one_listener_has_the_row_of_the_key() {
        for (name, want) in [
            ("listener.name.ext.ssl.keystore.location", Some("ssl.keystore.location")),
            ("listener.name.ext.scram-sha-256.sasl.jaas.config", Some("sasl.jaas.config")),
            ("listener.name.ext.max.connections", Some("max.connections")),
            ("listener.name.ext.nonsense", None),
            ("listener.name.ext", None),
        ] {
            assert_eq!(find_broker(name).map(|row| row.name), want, "{name}");
        }
    }
}
