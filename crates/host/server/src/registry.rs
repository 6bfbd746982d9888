//! The listener of the built-in schema registry. `enabled` and `disabled` have the same items, and the feature
//! `schema-registry` selects one of them.

#[cfg(not(feature = "schema-registry"))]
mod disabled;
#[cfg(feature = "schema-registry")]
mod enabled;

use std::net::TcpListener;

use ottla_config::{BrokerConfig, ConfigError, keys};

#[cfg(not(feature = "schema-registry"))]
pub(crate) use self::disabled::{RegistryListener, check_settings};
#[cfg(feature = "schema-registry")]
pub(crate) use self::enabled::{RegistryListener, check_settings};
use crate::error::StartError;

/// How many connections the kernel queues, for when many producers start at once.
const BACKLOG: i32 = 4096;

/// Binds `ottla.schema.registry.listener`, if this node serves the registry.
pub(crate) fn bind(config: &BrokerConfig) -> Result<Option<TcpListener>, StartError> {
    if !config.is_broker() {
        return Ok(None);
    }
    let Some(address) = address(config) else { return Ok(None) };
    let socket = TcpListener::bind(address).and_then(|socket| {
        socket2::SockRef::from(&socket).listen(BACKLOG)?;
        socket.set_nonblocking(true).map(|()| socket)
    });
    socket.map(Some).map_err(|error| StartError::Listen {
        listener: format!("ottla.schema.registry.listener={address}"),
        error,
    })
}

fn address(config: &BrokerConfig) -> Option<&str> {
    Some(config.get(keys::OTTLA_SCHEMA_REGISTRY_LISTENER).trim())
        .filter(|address| !address.is_empty())
}

fn invalid(message: impl Into<String>) -> StartError {
    StartError::config(None, ConfigError::Unsafe(message.into()))
}
