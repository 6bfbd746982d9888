//! The SASL settings that a listener reads only from the configuration file.

use crate::broker::BrokerConfig;
use crate::def::Support;
use crate::keys::find_broker;
use crate::listener::SecurityProtocol::{SaslPlaintext, SaslSsl};

impl BrokerConfig {
    /// Why the dynamic setting `name` would have no effect on one of this node's SASL listeners, if that is so.
    ///
    /// An operator who removes a PLAIN user this way must not believe that the user is gone.
    #[must_use]
    pub fn static_sasl_problem(&self, name: &str) -> Option<String> {
        let row = find_broker(name)?;
        if !row.name.starts_with("sasl.") || row.support != Support::Read {
            return None;
        }
        let named = name.strip_prefix("listener.name.").and_then(|rest| rest.split('.').next());
        let listener = self
            .listeners()
            .filter(|listener| matches!(listener.protocol, SaslPlaintext | SaslSsl))
            .find(|listener| named.is_none_or(|named| listener.name.eq_ignore_ascii_case(named)))?;
        Some(format!(
            "listener {} reads {name} only from the configuration file: set it there and restart \
             the node",
            listener.name
        ))
    }
}
