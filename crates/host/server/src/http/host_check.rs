//! Keeps web pages away from routes that only the loopback address protects.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::{HeaderMap, header};
use ottla_config::BrokerConfig;
use ottla_local::AllowedHosts;

use crate::host::host_name;

/// The check of the Host header for a listener. The default accepts every request.
#[derive(Clone, Default)]
pub(crate) struct HostCheck(Option<Arc<AllowedHosts>>);

impl HostCheck {
    /// Checks nothing unless `local` is a loopback address: other listeners are reached under names that they cannot know.
    pub(crate) fn on_loopback(config: &BrokerConfig, local: SocketAddr) -> Self {
        Self(local.ip().is_loopback().then(|| Arc::new(AllowedHosts::new(config, &host_name()))))
    }

    /// A request without the header passes, because browsers always send it.
    pub(crate) fn check(&self, headers: &HeaderMap) -> Result<(), String> {
        match (&self.0, headers.get(header::HOST)) {
            (Some(hosts), Some(host)) => hosts.check(&String::from_utf8_lossy(host.as_bytes())),
            _ => Ok(()),
        }
    }
}
