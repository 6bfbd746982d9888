//! Refusing to start where ignoring a key would be less safe than what was asked for.

use crate::broker::{BrokerConfig, Source};
use crate::error::ConfigError;
use crate::{classes, providers, remote_storage, secrets};

/// Refuses a configuration that asks for protection this build does not have.
///
/// # Errors
/// One sentence with the key and what to do.
pub fn refuse_unsafe(config: &BrokerConfig) -> Result<(), ConfigError> {
    refuse_classes_and_placeholders(config)
        .and_then(|()| remote_storage::check_supported(config))
        .map_err(|error| config.provided().redact_error(error))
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

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(pairs: &[(&str, &str)]) -> Option<String> {
        let (config, _) = BrokerConfig::load(None, pairs).unwrap();
        refuse_unsafe(&config).err().map(|error| error.to_string())
    }

    #[test]
    fn what_would_be_less_safe_if_ignored_does_not_start() {
        for pair in [
            ("authorizer.class.name", "com.example.Mine"),
            ("create.topic.policy.class.name", "com.example.Mine"),
            ("alter.config.policy.class.name", "com.example.Mine"),
            ("client.quota.callback.class", "com.example.Mine"),
            ("principal.builder.class", "com.example.Mine"),
            ("listener.name.a.plain.sasl.server.callback.handler.class", "com.example.Mine"),
            ("ssl.key.password", "${file:/secrets:password}"),
        ] {
            let message = refusal(&[pair]).unwrap_or_else(|| panic!("{pair:?} starts"));
            assert!(message.contains(pair.0), "{message}");
        }
    }

    #[test]
    fn the_packaged_configuration_starts() {
        assert_eq!(refusal(&[]), None);
        assert_eq!(refusal(&[("authorizer.class.name", "")]), None);
    }
}
