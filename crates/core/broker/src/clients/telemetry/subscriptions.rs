//! Matches client metrics subscriptions to clients.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use ottla_config::{ClientMetricsConfig, Regex};
use ottla_metadata::{ConfigResource, Image};
use ottla_protocol::Uuid;
use ottla_protocol::records::crc32c;

/// The `metrics` value that subscribes to all metrics.
const ALL: &str = "*";

/// The push interval of a client without a matching subscription. It also caps all other push intervals.
const INTERVAL_MS_DEFAULT: i32 = 300_000;

/// The attributes of a client that select its subscriptions and label its metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientFacts {
    /// The `client.id`.
    pub client_id: String,
    /// The client software name from ApiVersions; empty if none was sent.
    pub software_name: String,
    /// The client software version from ApiVersions.
    pub software_version: String,
    /// The client's source address.
    pub address: SocketAddr,
}

/// The metrics that one client must push, and its push interval.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Subscription {
    /// A checksum of the client instance id, the interval and the metrics, so it changes when they do.
    pub(crate) id: i32,
    pub(crate) interval_ms: i32,
    /// The metric name prefixes, or only `*` for all metrics.
    pub(crate) metrics: Vec<String>,
}

/// The client metrics subscriptions of a metadata image.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    /// Incremented on every change.
    pub(crate) version: u64,
    all: Vec<Rule>,
}

#[derive(Debug)]
struct Rule {
    interval_ms: i32,
    metrics: Vec<String>,
    matches: Vec<(String, Regex)>,
}

impl Subscriptions {
    pub(crate) fn from_image(image: &Image, version: u64) -> Self {
        let resources =
            image.configs().filter(|(resource, _)| resource.kind == ConfigResource::CLIENT_METRICS);
        let rule = |(resource, settings): (&ConfigResource, _)| {
            let config = ClientMetricsConfig::new(settings);
            let config = config.and_then(|config| Ok((config.patterns()?, config)));
            match config {
                Ok((matches, ClientMetricsConfig { interval_ms, metrics, .. })) => {
                    Some(Rule { interval_ms, metrics, matches })
                }
                Err(error) => {
                    let name = &*resource.name;
                    tracing::warn!(name, "ignoring a client metrics subscription: {error}");
                    None
                }
            }
        };
        Self { version, all: resources.filter_map(rule).collect() }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Merges all subscriptions that match the client: the union of their metrics and the shortest interval.
    pub(crate) fn for_client(&self, id: Uuid, facts: &ClientFacts) -> Subscription {
        let (mut metrics, mut interval_ms) = (BTreeSet::new(), INTERVAL_MS_DEFAULT);
        for rule in self.all.iter().filter(|rule| rule.applies_to(id, facts)) {
            metrics.extend(rule.metrics.iter().cloned());
            interval_ms = interval_ms.min(rule.interval_ms);
        }
        if metrics.contains(ALL) {
            metrics = BTreeSet::from([ALL.to_owned()]);
        }
        let metrics: Vec<String> = metrics.into_iter().collect();
        let text = format!("{id} {interval_ms} {}", metrics.join(","));
        Subscription { id: crc32c(text.as_bytes()).cast_signed(), interval_ms, metrics }
    }
}

impl Rule {
    fn applies_to(&self, id: Uuid, facts: &ClientFacts) -> bool {
        self.matches.iter().all(|(selector, pattern)| match selector.as_str() {
            "client_id" => pattern.is_match(&facts.client_id),
            "client_instance_id" => pattern.is_match(&id.to_string()),
            "client_software_name" => pattern.is_match(&facts.software_name),
            "client_software_version" => pattern.is_match(&facts.software_version),
            "client_source_address" => pattern.is_match(&facts.address.ip().to_string()),
            "client_source_port" => pattern.is_match(&facts.address.port().to_string()),
            _ => false,
        })
    }
}
