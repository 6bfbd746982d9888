//! A build without the schema registry.

use std::net::TcpListener;

use ottla_config::BrokerConfig;

use super::{address, invalid};
use crate::descriptors::Descriptors;
use crate::error::StartError;
use crate::network::listeners::Binding;
use crate::status::NodeStatus;

const MISSING: &str = "ottla.schema.registry.listener requires the feature schema-registry, which this build lacks; \
                       enable the feature, or remove the setting";

/// Cannot be started.
pub(crate) enum RegistryListener {}

impl RegistryListener {
    pub(crate) fn start(
        _: TcpListener,
        _: &NodeStatus,
        _: &[Binding],
        _: Descriptors,
    ) -> Result<Self, StartError> {
        Err(invalid(MISSING))
    }

    pub(crate) fn url(&self) -> String {
        match *self {}
    }
}

pub(crate) fn check_settings(config: &BrokerConfig) -> Result<(), StartError> {
    address(config).map_or(Ok(()), |_| Err(invalid(MISSING)))
}
