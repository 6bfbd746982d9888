//! The components that all requests to a console share.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::request::Parts;
use ottla_broker::{Broker, Listener};
use ottla_config::keys;
use ottla_schema::records::{Client, Registry};
use ottla_security::{Operation, Resource};

use crate::auth::{Authenticator, Caller};
use crate::budget::Budget;
use crate::cluster::Cluster;
use crate::reports::Host;
use crate::throttles::Throttles;
use crate::workers::Workers;

/// The console of one node.
pub struct Console {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) authenticator: Authenticator,
    /// The registry at `ottla.schema.registry.url`, or else this node's own.
    pub(crate) registry: Option<Registry>,
    /// Whether `registry` is this node's own.
    pub(crate) has_builtin_registry: bool,
    pub(crate) budget: Budget,
    pub(crate) throttles: Throttles,
    pub(crate) workers: Workers,
}

impl Console {
    /// Creates a console. `listeners` are the listeners whose users can log in, `names` the host names of
    /// this node that a Host header may have, and `port` is the port of the admin listener.
    #[must_use]
    pub fn new(
        broker: &Arc<Broker>,
        host: Arc<dyn Host>,
        listeners: Vec<Arc<Listener>>,
        (hosts, port): (ottla_local::AllowedHosts, u16),
    ) -> Arc<Self> {
        let authenticator = Authenticator::new(broker, Arc::clone(&host), listeners, hosts, port);
        let config = broker.config();
        let url = config.get(keys::OTTLA_SCHEMA_REGISTRY_URL).trim();
        let login = config.get(keys::OTTLA_SCHEMA_REGISTRY_LOGIN);
        let source = if url.is_empty() {
            host.schema_registry()
        } else {
            Some(Box::new(Client::new(url, login)) as _)
        };
        let registry = source.map(Registry::new);
        let memory = broker.env().memory();
        Arc::new(Self {
            cluster: Cluster::new(broker, host),
            authenticator,
            has_builtin_registry: url.is_empty() && registry.is_some(),
            registry,
            budget: Budget::new(memory.expensive_requests(), memory.spare_requests()),
            throttles: Throttles::default(),
            workers: Workers::default(),
        })
    }

    /// The login token, if no listener of this node supports password authentication.
    #[must_use]
    pub fn token(&self) -> Option<&str> {
        self.authenticator.token()
    }

    /// Whether the node authenticates clients or has an authorizer. Its log must then not have the token.
    #[must_use]
    pub fn is_protected(&self) -> bool {
        self.authenticator.is_protected()
    }

    /// Whether the sender of a request may see the users, addresses and topics named in health issues. If the
    /// node authenticates clients or has an authorizer, that takes a session with Describe on the cluster.
    #[must_use]
    pub fn may_see_health_issues(&self, peer: SocketAddr, head: &Parts) -> bool {
        let may_describe = |caller: Caller| {
            self.cluster.broker.may(&caller.identity, Operation::Describe, Resource::Cluster)
        };
        !self.authenticator.is_protected()
            || self.authenticator.authenticate(peer, head).is_ok_and(may_describe)
    }
}
