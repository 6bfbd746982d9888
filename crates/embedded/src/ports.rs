//! Reserves the ports of nodes, so that they stay the same across restarts and no parallel test takes them.

use std::net::IpAddr;

use ottla_platform::ReservedPort;

use crate::error::Error;

/// The reserved ports of a broker or a cluster. Dropping the value releases them.
#[derive(Default)]
pub(crate) struct Ports(Vec<ReservedPort>);

impl Ports {
    /// Reserves a free port for a listener on `host`.
    pub(crate) fn reserve(&mut self, host: &str) -> Result<u16, Error> {
        let reserved = ottla_platform::reserve_port().map_err(Error::io("reserve a port"))?;
        let port = reserved.port();
        // On BSD systems the reservation holds the wildcard address, which a listener cannot bind again.
        if cfg!(target_os = "linux") || !is_wildcard(host) {
            self.0.push(reserved);
        }
        Ok(port)
    }
}

/// Whether a listener's host stands for all interfaces.
pub(crate) fn is_wildcard(host: &str) -> bool {
    host.is_empty() || host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
}
