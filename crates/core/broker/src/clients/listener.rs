//! The broker's listeners, and the addresses that it advertises to clients.

use std::net::IpAddr;
use std::sync::Arc;

use crate::security::Sasl;

/// The role of a listener, which determines the APIs that it serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerKind {
    /// Serves clients and other brokers.
    Broker,
    /// Serves brokers, other controllers, and tools run with `--bootstrap-controller`.
    Controller,
}

/// The configuration of a bound listener.
#[derive(Debug, Clone)]
pub struct Listener {
    /// The listener's name in `listeners`.
    pub name: String,
    /// Whether this is a broker or a controller listener.
    pub kind: ListenerKind,
    /// The address from `advertised.listeners`; `None` if none is configured for this listener.
    pub advertised: Option<Endpoint>,
    /// The bound port.
    pub port: u16,
    /// In a container, the source address of clients that connect through a published port of the host.
    pub gateway: Option<IpAddr>,
    /// The SASL configuration; `None` if the listener does not use SASL.
    pub sasl: Option<Arc<Sasl>>,
}

/// A host and port that is advertised to clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The host name or IP address.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl Listener {
    /// Returns the address to advertise on a connection from `peer` to `local`. This is the configured
    /// address if there is one. Otherwise it is `local`, so that an unconfigured node is reachable from other
    /// hosts and containers. A client on the container's host gets `localhost` instead, because it connected
    /// to a published port of the host and not to `local`.
    pub(crate) fn endpoint_for(&self, peer: IpAddr, local: IpAddr) -> Endpoint {
        let with_port = |host: String| Endpoint { host, port: self.port };
        match &self.advertised {
            Some(endpoint) => endpoint.clone(),
            None if self.gateway == Some(peer.to_canonical()) => with_port("localhost".to_owned()),
            None => with_port(local.to_canonical().to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advertised_address_is_reachable_by_the_client() {
        let at = |host: &str, port| Endpoint { host: host.to_owned(), port };
        let unset = Listener {
            name: "PLAINTEXT".to_owned(),
            kind: ListenerKind::Broker,
            advertised: None,
            port: 9092,
            gateway: Some(IpAddr::from([172, 17, 0, 1])),
            sasl: None,
        };
        let set = Listener { advertised: Some(at("kafka", 1)), ..unset.clone() };
        for (listener, peer, want) in [
            (&unset, "172.17.0.1", at("localhost", 9092)),
            (&unset, "::ffff:172.17.0.1", at("localhost", 9092)),
            (&unset, "172.17.0.3", at("172.17.0.2", 9092)),
            (&Listener { gateway: None, ..unset.clone() }, "172.17.0.1", at("172.17.0.2", 9092)),
            (&set, "172.17.0.1", at("kafka", 1)),
            (&set, "172.17.0.3", at("kafka", 1)),
        ] {
            let local = IpAddr::from([172, 17, 0, 2]);
            let advertised = listener.endpoint_for(peer.parse().unwrap(), local);
            assert_eq!(advertised, want, "{peer} of {listener:?}");
        }
    }
}
