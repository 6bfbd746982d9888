//! The settings of a node that serves an application's tests.

/// These settings save time and files, and change nothing that a client may rely on. Timeouts, topic defaults
/// and durability stay as in production, because applications test against them.
const DEFAULTS: [(&str, &str); 7] = [
    ("listeners", "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
    ("ottla.admin.listener", "127.0.0.1:0"),
    // Clients back off for up to a second if a coordinator's topic is still being created.
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
];

/// The settings of `ottla start --for-tests`: free loopback ports, small internal topics and no initial
/// rebalance delay. They name no directory.
///
/// Put them first in [`Options::overrides`](crate::Options::overrides), where later entries win.
#[must_use]
pub fn test_defaults() -> Vec<(String, String)> {
    DEFAULTS.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use ottla_config::keys;

    use super::*;
    use crate::Options;

    #[test]
    fn the_defaults_load_without_warnings_and_later_overrides_win() {
        let mut overrides = test_defaults();
        overrides.push(("ottla.admin.listener".to_owned(), String::new()));
        let options = Options { overrides, data_dir: Some("/d".into()), ..Options::default() };
        let loaded = options.load().unwrap();
        assert!(loaded.warnings.is_empty(), "{:?}", loaded.warnings);
        let config = loaded.config;
        assert_eq!(config.get(keys::OTTLA_ADMIN_LISTENER), "");
        for listener in config.broker_listeners().iter().chain(config.controller_listeners()) {
            assert_eq!((listener.server.host.as_str(), listener.server.port), ("127.0.0.1", 0));
        }
    }
}
