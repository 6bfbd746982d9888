//! The metrics that clients push (KIP-714). Any client chooses their names, attributes and values, and Prometheus rejects a
//! whole scrape for one invalid line.

use std::collections::{BTreeMap, BTreeSet};

use ottla_broker::Broker;
use ottla_broker::clients::telemetry::{Sample, SampleKind};
use ottla_protocol::Uuid;

use super::declared::{self, Kind};
use super::page::{Page, PushedFamily};

/// The labels that identify the client. An attribute cannot replace them.
const CLIENT_LABELS: [&str; 5] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
];

/// The pushed metrics of one scrape.
#[derive(Default)]
struct PushedMetrics {
    /// By name. A family has the type of its first sample.
    families: BTreeMap<String, PushedFamily>,
    written: BTreeSet<Series>,
}

/// The identity of a series in Prometheus. The client instance id determines the other [`CLIENT_LABELS`].
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Series {
    client: Uuid,
    name: String,
    attributes: BTreeMap<String, String>,
}

pub(super) fn render(page: &mut Page, broker: &Broker) {
    let mut pushed = PushedMetrics::default();
    broker.telemetry.samples(broker.env().monotonic(), &mut |sample| pushed.add(&sample));
    pushed.write(page);
    let (known, series, dropped) = broker.telemetry.counts();
    page.single(declared::TELEMETRY_CLIENTS, known);
    page.single(declared::TELEMETRY_SERIES, series);
    page.single(declared::TELEMETRY_DROPPED, dropped);
}

impl PushedMetrics {
    /// Adds a sample, unless an earlier one has become the same series.
    fn add(&mut self, sample: &Sample<'_>) {
        let name = sample.name.strip_prefix("org.apache.kafka.").unwrap_or(sample.name);
        let name = sanitize_name(name);
        let (id, facts) = (sample.client.to_string(), sample.facts);
        let address = facts.address.ip().to_string();
        let values =
            [&id, &facts.client_id, &facts.software_name, &facts.software_version, &address];
        let mut labels: Vec<_> =
            CLIENT_LABELS.map(str::to_owned).into_iter().zip(values.map(String::as_str)).collect();
        let mut attributes = BTreeMap::new();
        for (attribute, value) in sample.attributes {
            let label = label_name(attribute);
            if labels.iter().any(|(known, _)| *known == label) {
                continue;
            }
            // Prometheus treats an empty label as absent.
            if !value.is_empty() {
                attributes.insert(label.clone(), value.clone());
            }
            labels.push((label, value));
        }
        if !self.written.insert(Series { client: sample.client, name: name.clone(), attributes }) {
            return;
        }
        let kind = if sample.kind == SampleKind::Counter { Kind::Counter } else { Kind::Gauge };
        let family = self.families.entry(name);
        family
            .or_insert_with_key(|name| PushedFamily::new(name, kind))
            .sample(&labels, number(sample.value));
    }

    fn write(&self, page: &mut Page) {
        self.families.values().for_each(|family| page.pushed(family));
    }
}

/// Converts `text` to a valid Prometheus metric or label name.
pub(super) fn sanitize_name(text: &str) -> String {
    let letter = |letter: char| if letter.is_ascii_alphanumeric() { letter } else { '_' };
    let name: String = text.chars().map(letter).collect();
    if name.starts_with(|first: char| first.is_ascii_digit()) || name.is_empty() {
        return format!("_{name}");
    }
    name
}

/// Converts an attribute's name to a label that Prometheus does not reserve.
fn label_name(attribute: &str) -> String {
    let name = sanitize_name(attribute);
    if name.starts_with("__") || name == "le" || name == "quantile" {
        return format!("attribute_{name}");
    }
    name
}

/// Formats a value as the exposition format spells it.
fn number(value: f64) -> String {
    if value.is_infinite() {
        return if value.is_sign_positive() { "+Inf" } else { "-Inf" }.to_owned();
    }
    value.to_string()
}

#[cfg(test)]
mod tests {
    use ottla_broker::clients::telemetry::ClientFacts;

    use super::*;

    type Point<'a> = (&'a str, &'a [(&'a str, &'a str)], SampleKind, f64);

    /// Returns the types and samples of one client's points, without the prefix and the client's labels.
    fn lines(points: &[Point<'_>]) -> Vec<String> {
        let facts = ClientFacts {
            client_id: "app".to_owned(),
            software_name: String::new(),
            software_version: String::new(),
            address: ([127, 0, 0, 1], 1).into(),
        };
        let (mut pushed, mut page) = (PushedMetrics::default(), Page::default());
        for &(name, attributes, kind, value) in points {
            let attributes: Vec<_> =
                attributes.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
            let (client, facts, attributes) = (Uuid::ONE, &facts, &attributes[..]);
            pushed.add(&Sample { client, facts, name, attributes, kind, value });
        }
        pushed.write(&mut page);
        let own = format!(
            r#"client_instance_id="{}",client_id="app",client_software_name="",client_software_version="",client_source_address="127.0.0.1""#,
            Uuid::ONE
        );
        let text = page.into_text().replace(&own, "").replace("kafka_client_", "");
        text.lines().filter(|line| !line.starts_with("# HELP")).map(str::to_owned).collect()
    }

    #[test]
    fn attributes_become_distinct_labels_that_are_not_reserved() {
        for (attributes, labels) in [
            (&[("__name__", "x")][..], r#",attribute___name__="x""#),
            (&[("..a", "x")], r#",attribute___a="x""#),
            (&[("le", "x"), ("quantile", "y")], r#",attribute_le="x",attribute_quantile="y""#),
            (&[("attribute_le", "x"), ("le", "y")], r#",attribute_le="x""#),
            (&[("a.b", "x"), ("a_b", "y")], r#",a_b="x""#),
            (&[("", "x"), ("1", "y")], r#",_="x",_1="y""#),
            (&[("client.id", "other")], ""),
            (&[("a", "\"} 1\n")], r#",a="\"} 1\n""#),
        ] {
            let found = lines(&[("m", attributes, SampleKind::Gauge, 1.0)]);
            assert_eq!(found[1..], [format!("m{{{labels}}} 1")], "{attributes:?}");
        }
    }

    #[test]
    fn each_series_and_each_type_is_written_once() {
        let found = lines(&[
            ("a.b", &[], SampleKind::Gauge, f64::INFINITY),
            ("org.apache.kafka.a_b", &[], SampleKind::Counter, 2.0),
            ("a.b", &[("empty", "")], SampleKind::Gauge, 3.0),
            ("a.b", &[("client_id", "other")], SampleKind::Gauge, 4.0),
            ("a.b", &[("x.z", "1"), ("x_y", "2")], SampleKind::Counter, f64::NAN),
            ("a.b", &[("x.y", "2"), ("x_z", "1")], SampleKind::Gauge, 6.0),
        ]);
        assert_eq!(found, ["# TYPE a_b gauge", "a_b{} +Inf", r#"a_b{,x_z="1",x_y="2"} NaN"#]);
    }
}
