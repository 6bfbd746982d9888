//! The listeners a broker is reached at, and the address it tells clients.

use std::net::IpAddr;
use std::sync::Arc;

use crate::security::Sasl;

/// Whom a listener is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerKind {
    /// Clients and other brokers.
    Broker,
    /// Brokers and other controllers, and tools that are given `--bootstrap-controller`.
    Controller,
}

/// A listener as the broker sees it.
#[derive(Debug, Clone)]
pub struct Listener {
    /// Its name in `listeners`.
    pub name: String,
    /// Decides which APIs are served.
    pub kind: ListenerKind,
    /// The explicit `advertised.listeners` address.
    pub advertised: Option<Endpoint>,
    /// The port it is bound to.
    pub port: u16,
    /// In a container, the address from which clients come that connected to a port of the host.
    pub gateway: Option<IpAddr>,
    /// How clients log in; `None` where they need not.
    pub sasl: Option<Arc<Sasl>>,
}

/// A host and port that clients are told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// Host name or address.
    pub host: String,
    /// Port.
    pub port: u16,
}

impl Listener {
    /// The address that the client of a connection from `peer` to `local` is told: the advertised one,
    /// or the address it reached us at (so that a node without configuration works from other hosts and
    /// containers). A client on the container's host reached a port of the host, which is no address
    /// of ours.
    pub(crate) fn endpoint_for(&self, peer: IpAddr, local: IpAddr) -> Endpoint {
        let here = |host: String| Endpoint { host, port: self.port };
        match &self.advertised {
            Some(endpoint) => endpoint.clone(),
            None if self.gateway == Some(peer.to_canonical()) => here("localhost".to_owned()),
            None => here(local.to_canonical().to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_told_an_address_that_it_can_reach() {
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
            let told = listener.endpoint_for(peer.parse().unwrap(), local);
            assert_eq!(told, want, "{peer} of {listener:?}");
        }
    }
}
