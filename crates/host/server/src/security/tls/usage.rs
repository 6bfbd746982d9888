//! The roles in which a node uses the keys of a TLS listener.

use ottla_broker::Broker;
use ottla_config::{BrokerConfig, SecurityProtocol};
use ottla_security::tls::{ClientAuth, Files, TlsError};

use super::source::Source;
use crate::host::host_name;

/// The ways in which this node uses a TLS listener.
#[derive(Clone, Copy)]
pub(super) struct Usage<'a> {
    pub(super) listener: &'a str,
    pub(super) serves: bool,
    /// Whether this node connects to this listener on other nodes, if there are any.
    pub(super) connects: bool,
}

/// Which other nodes evidently exist.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Peers {
    brokers: bool,
    controllers: bool,
}

impl Peers {
    /// The nodes that the configuration implies. It lists no brokers, so only a combined node infers some.
    pub(super) fn configured(config: &BrokerConfig) -> Self {
        let has_voters = config.is_controller() && config.bootstrap_servers().len() > 1;
        Self {
            brokers: has_voters && config.is_broker(),
            controllers: has_voters || !config.is_controller(),
        }
    }

    /// Adds the nodes in the metadata.
    pub(super) fn observed(broker: &Broker) -> Self {
        let (configured, image) = (Self::configured(&broker.config()), broker.image());
        Self {
            brokers: configured.brokers || image.brokers().any(|it| it.id != broker.node_id()),
            controllers: configured.controllers || !broker.quorum.is_alone(),
        }
    }
}

impl<'a> Usage<'a> {
    pub(super) fn all(config: &'a BrokerConfig) -> Vec<Self> {
        let bound = config.listeners();
        let own: Vec<&str> = bound.map(|listener| listener.name.as_str()).collect();
        let peers = peer_listeners(config);
        let names = own.iter().chain(peers.iter().filter(|name| !own.contains(name))).copied();
        let has_tls = |name: &&str| {
            matches!(config.protocol(name), Some(SecurityProtocol::Ssl | SecurityProtocol::SaslSsl))
        };
        let usage = |listener| Self {
            listener,
            serves: own.contains(&listener),
            connects: peers.contains(&listener),
        };
        names.filter(has_tls).map(usage).collect()
    }

    /// Whether the node must verify other nodes. A single combined node connects to none.
    pub(super) fn verifies_peers(self, config: &BrokerConfig) -> bool {
        let is_alone =
            config.is_broker() && config.is_controller() && config.quorum_voters().len() < 2;
        self.connects && !is_alone
    }

    pub(super) fn is_controller_listener(self, config: &BrokerConfig) -> bool {
        config.controller_listener_names().iter().any(|name| name == self.listener)
    }

    /// Whether the node needs connections to this listener on other nodes.
    pub(super) fn has_peers(self, config: &BrokerConfig, peers: Peers) -> bool {
        if self.is_controller_listener(config) {
            self.connects && peers.controllers
        } else {
            self.connects && config.is_broker() && peers.brokers
        }
    }

    /// The host by which peers reach this listener; `None` if that is not known, or if there are no peers.
    pub(super) fn host(self, config: &BrokerConfig, peers: Peers) -> Option<String> {
        let is_for_controllers = self.is_controller_listener(config);
        let is_reached = !is_for_controllers || peers.brokers || peers.controllers;
        if !self.serves || !is_reached {
            return None;
        }
        let voter = config.quorum_voters().into_iter().find(|voter| voter.id == config.node_id());
        if is_for_controllers
            && self.connects
            && let Some(voter) = voter
        {
            return Some(voter.server.host);
        }
        let mut all =
            config.advertised_listeners().iter().chain(config.advertised_controller_listeners());
        match all.find(|it| it.name == self.listener)?.server.host.as_str() {
            "0.0.0.0" | "::" => None,
            // Other nodes get the machine's name, but clients may get the address that they connected to.
            "" => self.has_peers(config, peers).then(host_name),
            host => Some(host.to_owned()),
        }
    }

    /// Runs the checks of startup whose outcome depends on no file and no secret.
    pub(super) fn check_settings(self, config: &BrokerConfig) -> Result<(), TlsError> {
        let settings = match Source::new(config, self.listener).settings() {
            // Whether a password may be set depends on whether it is empty.
            Err(error) if error.setting.ends_with(".password") => {
                let is_set = config.listener_text(self.listener, &error.setting).is_some();
                return if is_set { Ok(()) } else { Err(error) };
            }
            read => read?,
        };
        let [keys, trusted] = settings.locations();
        let is_certain = |error: &TlsError| match error.setting.as_str() {
            "ssl.cipher.suites" => true,
            "ssl.keystore.location" => keys.is_none(),
            "ssl.truststore.location" => trusted.is_none(),
            _ => false,
        };
        let verifies_clients = self.serves && settings.client_auth != ClientAuth::None;
        let verifies = verifies_clients || self.verifies_peers(config);
        let server = self.serves.then(|| settings.server(&Files::default()).err());
        let client = verifies.then(|| settings.client(&Files::default()).err());
        let mut errors = [server, client].into_iter().flatten().flatten();
        let Some(mut error) = errors.find(is_certain) else { return Ok(()) };
        if verifies_clients && error.setting == "ssl.truststore.location" {
            "not set, but ssl.client.auth requires a trust store to verify client certificates"
                .clone_into(&mut error.problem);
        }
        Err(error)
    }
}

/// The listeners on other nodes that this node connects to: the controller and inter-broker listeners.
fn peer_listeners(config: &BrokerConfig) -> Vec<&str> {
    let controllers = config.controller_listener_names().first().map(String::as_str);
    controllers.into_iter().chain([config.inter_broker_listener()]).collect()
}
