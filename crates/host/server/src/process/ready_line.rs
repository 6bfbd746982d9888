//! The readiness line of `ottla start --ready-json`. Its fields are a released interface; see docs/reference/fixtures.md.

use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};

use ottla_config::{BrokerConfig, keys};
use serde_json::{Map, Value, json};

use crate::error::StartError;
use crate::server::Node;

/// Rejects a configuration that would write anything else to standard output.
pub(super) fn check(config: &BrokerConfig) -> Result<(), StartError> {
    if config.get(keys::OTTLA_AUDIT_LOG_FILE) != "-" {
        return Ok(());
    }
    let error = io::Error::other(
        "ottla.audit.log.file=- selects standard output, which --ready-json reserves; specify a file",
    );
    Err(StartError::System { what: "open the audit log", error })
}

/// Prints the line. The node keeps running if nobody reads it.
pub(super) fn print(node: &Node, config: &BrokerConfig) {
    let text = format!("{}\n", describe(node, config));
    let mut stdout = io::stdout().lock();
    if let Err(error) = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        tracing::warn!("failed to write the readiness line: {error}");
    }
}

fn describe(node: &Node, config: &BrokerConfig) -> Value {
    let addresses = node.addresses().iter();
    let listeners: Map<String, Value> =
        addresses.map(|(name, at)| (name.clone(), Value::from(connectable(*at)))).collect();
    let first = config.broker_listeners().first();
    let bootstrap_servers = first.and_then(|listener| listeners.get(&listener.name));
    json!({
        "event": "ready",
        "bootstrap_servers": bootstrap_servers,
        "listeners": listeners,
        "admin": node.admin_address().map(connectable),
        "schema_registry": node.schema_registry_url(),
        "node_id": config.node_id(),
        "cluster_id": node.broker().cluster_id(),
        "pid": std::process::id(),
        "log_dirs": config.log_dirs(),
    })
}

/// The address at which a local client reaches a socket. A wildcard socket of either family accepts IPv4.
fn connectable(mut address: SocketAddr) -> String {
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    address.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wildcard_addresses_become_loopback() {
        for (bound, want) in [
            ("0.0.0.0:1", "127.0.0.1:1"),
            ("[::]:1", "127.0.0.1:1"),
            ("[::1]:1", "[::1]:1"),
            ("127.0.0.2:1", "127.0.0.2:1"),
        ] {
            assert_eq!(connectable(bound.parse().unwrap()), want, "{bound}");
        }
    }
}
