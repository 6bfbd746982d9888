//! Reads dynamic configs from the metadata image, and converts the validation errors of
//! `ottla-config` to Kafka API errors.

use ottla_config::{BrokerConfig, ConfigError};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::BrokerId;

use crate::command::CommandError;
use crate::image::{ConfigMap, ConfigResource, Image};

/// A node's effective configuration: the static `file`, overridden by the cluster-wide and then the
/// per-broker dynamic configs in `image`.
#[must_use]
pub(crate) fn effective_broker(file: &BrokerConfig, image: &Image, id: BrokerId) -> BrokerConfig {
    let values = |resource| image.config(&resource).cloned().unwrap_or_default();
    let (effective, _) = file
        .with_dynamic(values(ConfigResource::default_broker()), values(ConfigResource::broker(id)));
    effective
}

/// The dynamic configs of a resource; empty if it has none.
pub(crate) fn values(image: &Image, resource: &ConfigResource) -> ConfigMap {
    image.config(resource).cloned().unwrap_or_default()
}

/// Rejects `remote.storage.enable=true` for an internal topic, which cannot use tiered storage.
pub(crate) fn check_may_be_tiered(topic: &str) -> Result<(), CommandError> {
    if ottla_config::may_be_tiered(topic) {
        return Ok(());
    }
    let message =
        format!("remote.storage.enable=true: the internal topic {topic} cannot use tiered storage");
    Err(CommandError::new(ErrorCode::InvalidConfig, message))
}

impl From<ottla_config::AlterError> for CommandError {
    fn from(error: ottla_config::AlterError) -> Self {
        let code = match error {
            ottla_config::AlterError::InvalidConfig(_) => ErrorCode::InvalidConfig,
            ottla_config::AlterError::InvalidRequest(_) => ErrorCode::InvalidRequest,
        };
        Self::new(code, error.to_string())
    }
}

impl From<ConfigError> for CommandError {
    fn from(error: ConfigError) -> Self {
        Self::new(ErrorCode::InvalidConfig, error.to_string())
    }
}
