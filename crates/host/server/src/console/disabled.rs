//! A build without the web console: the admin listener serves only the health routes and the metrics.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::http::StatusCode;
use axum::http::request::Parts;
use bytes::Bytes;
use ottla_broker::{Broker, Listener};
use ottla_config::{BrokerConfig, ConfigError, SecurityProtocol};

use crate::error::StartError;
use crate::status::NodeStatus;

/// The settings that only the console reads.
const SETTINGS: [&str; 3] =
    ["ottla.admin.token.principal", "ottla.schema.registry.login", "ottla.schema.registry.url"];

const NOT_FOUND: &str = "page not found; this build lacks the feature console, and serves only health routes and /metrics\n";

/// Stands in for the console of an admin listener.
#[derive(Clone)]
pub(crate) struct Console {
    /// Whether the node has an authorizer, or a listener with TLS or SASL.
    is_protected: bool,
}

impl Console {
    /// How to see the details of a redacted health issue.
    pub(crate) const DETAILS_HINT: &str = "see its log";

    /// Reads the node's security settings.
    pub(crate) fn new(
        config: &BrokerConfig,
        status: &Arc<NodeStatus>,
        _listeners: Vec<Arc<Listener>>,
        _port: u16,
    ) -> Self {
        let mut all = config.listeners();
        let is_secured = all.any(|listener| listener.protocol != SecurityProtocol::Plaintext);
        Self { is_protected: is_secured || status.broker.has_authorizer() }
    }

    /// Returns `None`: there is no console.
    pub(crate) fn url(&self, _address: SocketAddr) -> Option<String> {
        None
    }

    /// Returns `None`: there is no console.
    pub(crate) fn notice(&self, _address: SocketAddr) -> Option<super::ConsoleNotice> {
        None
    }

    /// Adds the response for unknown paths to `router`.
    pub(crate) fn add_routes(&self, router: Router) -> Router {
        router.fallback(async || (StatusCode::NOT_FOUND, NOT_FOUND))
    }

    /// Whether a request may see the users, addresses and topics that health issues name. No request can
    /// authenticate without the console, so a protected node shows them only in its log.
    pub(crate) fn may_see_health_issues(&self, _peer: SocketAddr, _head: &Parts) -> bool {
        !self.is_protected
    }
}

/// Rejects the queries of other nodes' consoles.
#[derive(Default)]
pub(crate) struct ConsoleHost {}

impl ConsoleHost {
    /// Does nothing.
    pub(crate) fn set(&self, _status: &Arc<NodeStatus>) {}

    /// Returns `None`, as for an unknown query.
    pub(crate) fn report(&self, _broker: &Broker, _request: &[u8]) -> Option<Bytes> {
        None
    }
}

/// Stands in for the thread that records the samples.
pub(crate) struct History;

impl History {
    /// Starts no thread.
    pub(crate) fn start(_status: &Arc<NodeStatus>) -> Result<Self, StartError> {
        Ok(Self)
    }
}

/// Rejects the console's settings, which would have no effect.
pub(crate) fn check_settings(config: &BrokerConfig) -> Result<(), StartError> {
    let has_value = |key: &&str| config.text(key).is_some_and(|value| !value.trim().is_empty());
    let Some(key) = SETTINGS.into_iter().find(has_value) else { return Ok(()) };
    let message = format!(
        "{key} requires the feature console, which this build lacks; enable the feature, or remove \
         the setting"
    );
    Err(StartError::config(None, ConfigError::Unsafe(message)))
}
