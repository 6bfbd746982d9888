//! Resolves the hosts in `max.connections.per.ip.overrides`. As in Kafka, that happens only when the setting changes.

use std::collections::BTreeMap;
use std::net::{IpAddr, ToSocketAddrs};

use ottla_config::{BrokerConfig, keys};

/// The connection limits of single hosts.
#[derive(Debug, Default)]
pub(crate) struct HostLimits {
    setting: String,
    pub(crate) by_address: BTreeMap<IpAddr, u32>,
    /// Names the first host that has no address.
    pub(crate) problem: Option<String>,
}

impl HostLimits {
    /// Reads the setting. Blocks while it looks up host names.
    pub(crate) fn resolve(config: &BrokerConfig) -> Self {
        let setting = config.get(keys::MAX_CONNECTIONS_PER_IP_OVERRIDES);
        let mut limits = Self { setting: setting.to_owned(), ..Self::default() };
        let pairs = setting.split(',').filter_map(|pair| pair.rsplit_once(':'));
        for (host, count) in
            pairs.filter_map(|(host, count)| Some((host, count.trim().parse::<u32>().ok()?)))
        {
            let host = host.trim().trim_start_matches('[').trim_end_matches(']');
            match (host, 0).to_socket_addrs() {
                Ok(addresses) => limits
                    .by_address
                    .extend(addresses.map(|address| (address.ip().to_canonical(), count))),
                Err(error) => {
                    limits.problem.get_or_insert(format!(
                        "the host {host} in max.connections.per.ip.overrides has no limit of its own: {error}; correct the \
                         name, or write an IP address"
                    ));
                }
            }
        }
        limits
    }

    /// Resolves the setting again if it has changed.
    pub(crate) fn update(&mut self, config: &BrokerConfig) {
        if self.setting == config.get(keys::MAX_CONNECTIONS_PER_IP_OVERRIDES) {
            return;
        }
        *self = Self::resolve(config);
        if let Some(problem) = &self.problem {
            tracing::warn!("{problem}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_limits_its_addresses() {
        let setting = [("max.connections.per.ip.overrides", "localhost:3, [fd00::1]:4")];
        let limits = HostLimits::resolve(&BrokerConfig::load(None, &setting).unwrap().0);
        let limit = |address: &str| limits.by_address[&address.parse().unwrap()];
        assert_eq!((limit("127.0.0.1"), limit("fd00::1"), &limits.problem), (3, 4, &None));
    }
}
