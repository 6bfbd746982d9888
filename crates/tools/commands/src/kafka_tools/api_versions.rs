//! `kafka-broker-api-versions`.

use std::time::Duration;

use ottla_protocol::ApiKey;

use super::client_config::{Client, ClientConfig};
use super::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::{Exit, exit, parse};
use crate::client::Connection;
use crate::failure::Outcome;

/// The default `request.timeout.ms` of Kafka's tool.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) const SPEC: Spec = Spec {
    about: "Lists the API versions that each broker supports.",
    flags: &[],
    values: &[BOOTSTRAP_SERVER, COMMAND_CONFIG],
    optional: &[],
};

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    if !options.has("bootstrap-server") {
        return super::usage(&SPEC, SPEC.about);
    }
    exit(run(&options))
}

fn run(options: &Options) -> Outcome {
    let mut config = ClientConfig::new(options, Client::Admin, &[])?;
    // Kafka's tool does not wait either, and health checks rely on that.
    config.broker_wait = Duration::ZERO;
    config.timeout =
        config.millis("request.timeout.ms").unwrap_or(REQUEST_TIMEOUT).min(config.timeout);
    config.run(options, async |cluster, out| {
        let metadata = cluster.metadata(Some(&[])).await?;
        for broker in &metadata.brokers {
            let (id, rack) = (broker.node_id, broker.rack.as_deref().unwrap_or("null"));
            let address = cluster.nodes.get(&id).map(ToString::to_string).unwrap_or_default();
            // Inside a container, a healthy broker's advertised address may be unreachable.
            let versions = match cluster.node(id).await {
                Ok(connection) => format!("(\n{}\n)", lines(connection).join(",\n")),
                Err(failure) => format!("ERROR: {failure}"),
            };
            out.line(&format!("{address} (id: {id} rack: {rack} isFenced: false) -> {versions}"))?;
        }
        Ok(())
    })
}

/// Formats one line for each API that this client knows, and one for each unknown API that the broker lists.
fn lines(connection: &Connection) -> Vec<String> {
    let known = ApiKey::all().filter(|key| key.on_broker() && !key.versions().is_empty());
    let known = known.map(|key| {
        let name = format!("\t{key}({}): ", key.key());
        match connection.versions.get(&key.key()) {
            None => name + "UNSUPPORTED",
            Some(&(low, high)) => {
                let usable = high.min(*key.stable_versions().end());
                name + &range(low, high) + &format!(" [usable: {usable}]")
            }
        }
    });
    let is_unknown = |key| ApiKey::from_key(key).is_none_or(|key| !key.on_broker());
    let unknown = connection.versions.iter().filter(|(key, _)| is_unknown(**key));
    let unknown = unknown.map(|(key, (low, high))| {
        let name = ApiKey::from_key(*key).map_or("UNKNOWN", ApiKey::name);
        format!("\t{name}({key}): {}", range(*low, *high))
    });
    known.chain(unknown).collect()
}

fn range(low: i16, high: i16) -> String {
    if low == high { low.to_string() } else { format!("{low} to {high}") }
}
