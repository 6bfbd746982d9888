//! The web console: a JSON API and a browser page, both on the admin listener.
//!
//! - `handlers` implement the API, and [`api`] defines its responses. `page` serves the browser's files,
//!   which use only that API.
//! - `serve` runs each request within the memory `budget`, on `workers` if it is heavy.
//! - `auth` authenticates requests and logins, `sessions` holds the sessions, and `audit` reports logins and
//!   changes.
//! - `transport` sends Kafka requests as the authenticated user.
//! - `reports` collects the data that only one node has; `cluster` gathers and caches it from all brokers.
//! - `history` records the last hour of throughput and lag.
//! - [`lag`] measures consumer lag, for those reports and for the metrics.
//! - `schemas` decodes records with a schema registry.
//!
//! The console has no permissions of its own. Every read and change is either a Kafka request in the user's
//! name or checked against the brokers' ACLs.

mod admin_api;
pub mod api;
mod audit;
mod auth;
mod budget;
mod cluster;
mod compat;
mod error;
mod handlers;
mod history;
mod json_size;
pub mod lag;
mod page;
mod reports;
mod schemas;
mod serve;
mod sessions;
mod transport;
mod unsupported_peers;
mod workers;

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::http::request::Parts;
use axum::routing::any;
use ottla_broker::{Broker, Listener};
use ottla_config::keys;
use ottla_security::{Operation, Resource};

use crate::auth::{Authenticator, Caller};
use crate::budget::Budget;
use crate::cluster::Cluster;
use crate::schemas::Registry;
use crate::workers::Workers;

#[allow(deprecated, reason = "a released path")]
pub use compat::answer;
pub use history::{History, Sampler};
pub use reports::{Host, Process, handle_query};

/// The console of one node.
pub struct Console {
    cluster: Arc<Cluster>,
    authenticator: Authenticator,
    /// The schema registry, if `ottla.schema.registry.url` is set.
    registry: Option<Registry>,
    budget: Budget,
    workers: Workers,
}

impl Console {
    /// Creates a console. `listeners` are the listeners whose users can log in, `names` the host names of
    /// this node that a Host header may have, and `port` is the port of the admin listener.
    #[must_use]
    pub fn new(
        broker: &Arc<Broker>,
        host: Arc<dyn Host>,
        listeners: Vec<Arc<Listener>>,
        (names, port): (Vec<String>, u16),
    ) -> Arc<Self> {
        let authenticator = Authenticator::new(broker, Arc::clone(&host), listeners, names, port);
        let config = broker.config();
        let url = config.get(keys::OTTLA_SCHEMA_REGISTRY_URL).trim();
        let login = config.get(keys::OTTLA_SCHEMA_REGISTRY_LOGIN);
        let registry = (!url.is_empty()).then(|| Registry::new(url, login));
        Arc::new(Self {
            cluster: Cluster::new(broker, host),
            authenticator,
            registry,
            budget: Budget::new(broker.env().memory().expensive_requests()),
            workers: Workers::default(),
        })
    }

    /// The login token, if no listener of this node supports password authentication.
    #[must_use]
    pub fn token(&self) -> Option<&str> {
        self.authenticator.token()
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

    /// The routes of the API and the page. The peer's address is taken from [`ConnectInfo`].
    pub fn routes(self: &Arc<Self>) -> Router {
        Router::new()
            .route("/api/v1/{*path}", any(serve::serve))
            .with_state(Arc::clone(self))
            .merge(page::routes())
    }
}
