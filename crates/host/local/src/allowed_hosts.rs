//! Checks the Host header of HTTP requests. A web page can reach a loopback listener through a name of its own (DNS
//! rebinding), but cannot hide that name.

use std::net::IpAddr;

use ottla_config::{BrokerConfig, keys};

/// The names that a Host header may have, besides IP addresses and `localhost`.
#[derive(Debug, Clone)]
pub struct AllowedHosts(Vec<String>);

impl AllowedHosts {
    /// Allows the names of this node and of its proxies. `machine` is the machine's host name.
    #[must_use]
    pub fn new(config: &BrokerConfig, machine: &str) -> Self {
        let advertised =
            config.advertised_listeners().iter().map(|listener| listener.server.host.as_str());
        let own = [keys::OTTLA_ADMIN_LISTENER, keys::OTTLA_SCHEMA_REGISTRY_LISTENER]
            .map(|key| config.get(key).trim());
        let proxies = config.get(keys::OTTLA_ADMIN_HOST_NAMES).iter().map(String::as_str);
        let names = advertised
            .chain([machine, "localhost"])
            .chain(own.into_iter().chain(proxies).map(strip_port));
        Self(names.filter(|name| !name.is_empty()).map(str::to_owned).collect())
    }

    /// Checks the value of a Host header.
    ///
    /// # Errors
    /// The message for a response with the status 403.
    pub fn check(&self, host: &str) -> Result<(), String> {
        let name = strip_port(host);
        let is_address =
            name.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>().is_ok();
        if is_address || self.0.iter().any(|own| own.eq_ignore_ascii_case(name)) {
            return Ok(());
        }
        Err(format!(
            "Host header {host} is not allowed; use an IP address, localhost or a host name in advertised.listeners, or \
             add the name to ottla.admin.host.names"
        ))
    }
}

/// The host name or address in a Host header.
fn strip_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_and_the_nodes_own_names_pass() {
        let (config, _) =
            BrokerConfig::load(None, &[("ottla.admin.host.names", "proxy.example:443")]).unwrap();
        let hosts = AllowedHosts::new(&config, "machine");
        for host in ["127.0.0.1:1", "[::1]:1", "[::1]", "LOCALHOST", "machine:1", "proxy.example"] {
            assert_eq!(hosts.check(host), Ok(()));
        }
        for host in ["", "other.example:1", "localhost.example", "127.0.0.1.example"] {
            assert!(hosts.check(host).is_err(), "{host}");
        }
    }
}
