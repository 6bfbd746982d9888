//! Refusing to start where ignoring a key would be less safe than what was asked for.

use crate::broker::{BrokerConfig, Source};
use crate::error::ConfigError;
use crate::listener::SecurityProtocol;
use crate::{classes, keys, providers, remote_storage, secrets};

/// Something Kafka does for safety that a configuration may ask for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Feature {
    /// Access rules, `StandardAuthorizer`.
    Authorizer,
    /// TLS listeners.
    Tls,
    /// SASL listeners.
    Sasl,
    /// Tiered storage.
    TieredStorage,
}

/// What is implemented. A feature that gets done is added here, and its refusal is gone.
pub(crate) const IMPLEMENTED: &[Feature] =
    &[Feature::Authorizer, Feature::Sasl, Feature::Tls, Feature::TieredStorage];

/// Refuses a configuration that asks for protection this build does not have.
///
/// # Errors
/// One sentence with the key and what to do.
pub fn refuse_unsafe(config: &BrokerConfig) -> Result<(), ConfigError> {
    refuse_without(config, IMPLEMENTED).map_err(|error| config.provided().redact_error(error))
}

fn refuse_without(config: &BrokerConfig, implemented: &[Feature]) -> Result<(), ConfigError> {
    let has = |feature: Feature| implemented.contains(&feature);
    let refuse = |sentence: String| Err(ConfigError::Unsafe(sentence));
    let authorizer = config.get(keys::AUTHORIZER_CLASS_NAME).trim();
    refuse_classes_and_placeholders(config)?;
    if !authorizer.is_empty() && !has(Feature::Authorizer) {
        return refuse(format!(
            "authorizer.class.name={authorizer}: ACLs are not enforced yet; remove the key only \
             if every client that can connect may have full access"
        ));
    }
    for (name, protocol) in protocols_in_use(config) {
        let (tls, sasl) = match protocol {
            SecurityProtocol::Plaintext => (false, false),
            SecurityProtocol::Ssl => (true, false),
            SecurityProtocol::SaslPlaintext => (false, true),
            SecurityProtocol::SaslSsl => (true, true),
        };
        if (tls && !has(Feature::Tls)) || (sasl && !has(Feature::Sasl)) {
            return refuse(format!(
                "listener {name} uses {protocol}, which is not supported yet; map it to PLAINTEXT \
                 in listener.security.protocol.map only on a trusted network"
            ));
        }
    }
    if config.get(keys::REMOTE_LOG_STORAGE_SYSTEM_ENABLE) && !has(Feature::TieredStorage) {
        return refuse(
            "remote.log.storage.system.enable=true: tiered storage is not supported; Ottla cannot \
             serve records that exist only in remote storage, so keep this node on Kafka"
                .to_owned(),
        );
    }
    remote_storage::check_supported(config)
}

/// Rejects classes that Ottla does not implement, and credentials that are unresolved placeholders.
fn refuse_classes_and_placeholders(config: &BrokerConfig) -> Result<(), ConfigError> {
    let Some(file) = config.layer(Source::StaticBroker) else { return Ok(()) };
    providers::check_classes(file)?;
    for (name, text) in file {
        if let Some(problem) = classes::problem(name, text) {
            return Err(ConfigError::Unsafe(problem));
        }
        let is_written = !config.provided().contains(name);
        if is_written
            && providers::placeholders(text).next().is_some()
            && secrets::is_credential(name)
        {
            return Err(providers::unresolved_credential(name));
        }
    }
    // Only a running node can delete a dynamic setting, so the file must be able to override it.
    let mut stored = config.rejected().iter().filter(|(name, _)| !file.contains_key(*name));
    match stored.find_map(|(name, text)| Some((name, classes::problem(name, text)?))) {
        Some((name, problem)) => Err(ConfigError::Unsafe(format!(
            "the cluster metadata has the dynamic setting {problem}. To start without the class, \
             add the line `{name}=` to the configuration file, then delete the dynamic setting \
             with kafka-configs"
        ))),
        None => Ok(()),
    }
}

/// Listeners this node opens or connects to.
fn protocols_in_use(config: &BrokerConfig) -> Vec<(String, SecurityProtocol)> {
    let bound = config.broker_listeners().iter().chain(config.controller_listeners());
    let mut all: Vec<_> = bound.map(|l| (l.name.clone(), l.protocol)).collect();
    // Nodes connect to controllers by the first name that is mapped.
    let controllers = config.controller_listener_names().first();
    let peers = controllers.into_iter().map(String::as_str);
    for name in peers.chain([config.inter_broker_listener()]) {
        all.extend(config.protocol(name).map(|protocol| (name.to_owned(), protocol)));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

    fn refused(pairs: &[(&str, &str)], implemented: &[Feature]) -> Option<String> {
        let (config, _) = BrokerConfig::load(None, pairs).unwrap();
        refuse_without(&config, implemented).err().map(|e| e.to_string())
    }

    #[test]
    fn what_would_be_less_safe_if_ignored_does_not_start() {
        let ssl = "CONTROLLER:PLAINTEXT,PLAINTEXT:SSL";
        let sasl = "CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT";
        for (pair, feature) in [
            (("authorizer.class.name", STANDARD_AUTHORIZER), Some(Feature::Authorizer)),
            (("authorizer.class.name", "com.example.Mine"), None),
            (("listener.security.protocol.map", ssl), Some(Feature::Tls)),
            (("listener.security.protocol.map", sasl), Some(Feature::Sasl)),
            (("remote.log.storage.system.enable", "true"), Some(Feature::TieredStorage)),
            (("create.topic.policy.class.name", "com.example.Mine"), None),
            (("alter.config.policy.class.name", "com.example.Mine"), None),
            (("client.quota.callback.class", "com.example.Mine"), None),
            (("principal.builder.class", "com.example.Mine"), None),
            (
                ("listener.name.a.plain.sasl.server.callback.handler.class", "com.example.Mine"),
                None,
            ),
            (("ssl.key.password", "${file:/secrets:password}"), None),
        ] {
            let sentence = refused(&[pair], &[]).unwrap_or_else(|| panic!("{pair:?} starts"));
            assert!(sentence.len() > 60, "{sentence}");
            let with = feature.map(|feature| vec![feature]).unwrap_or_default();
            assert_eq!(refused(&[pair], &with).is_none(), feature.is_some(), "{pair:?}");
        }
    }

    #[test]
    fn the_packaged_configuration_starts() {
        assert_eq!(refused(&[], &[]), None);
        assert_eq!(refused(&[("authorizer.class.name", "")], &[]), None);
    }
}
