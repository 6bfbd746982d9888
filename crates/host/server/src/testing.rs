//! The settings of a node that serves an application's tests, and its additional checks.

mod initial_topics;
mod topic_spec;

use std::path::{Component, Path, PathBuf};

use ottla_config::BrokerConfig;

pub use self::initial_topics::InitialTopics;
pub use self::topic_spec::TopicSpec;
use crate::config::{Loaded, all_dirs};
use crate::error::StartError;
use crate::format::foreign_content;

/// These settings save time and files, and change nothing that a client may rely on. Timeouts and topic
/// defaults stay as in production, because applications test against them.
const DEFAULTS: [(&str, &str); 8] = [
    ("listeners", "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
    ("ottla.admin.listener", "127.0.0.1:0"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("log.flush.interval.messages", "9223372036854775807"),
];

/// Marks a node as a test fixture; see [`ottla_broker::Broker::set_fixture`].
#[derive(Debug, Clone, Default)]
pub struct Fixture {
    /// A directory that the fixture has created, and deletes after the test.
    pub temporary_dir: Option<PathBuf>,
}

impl Fixture {
    /// Whether all the node's directories are in the temporary one, so that it needs no syncs.
    pub(crate) fn is_temporary(&self, config: &BrokerConfig) -> bool {
        let Some(root) = self.temporary_dir.as_ref().filter(|root| root.is_absolute()) else {
            return false;
        };
        let descends = |rest: &Path| rest.components().all(|part| part != Component::ParentDir);
        all_dirs(config).iter().all(|dir| dir.strip_prefix(root).is_ok_and(descends))
    }
}

/// The settings of `ottla start --for-tests`: free loopback ports, small internal topics and no initial
/// rebalance delay. They name no directory.
///
/// Put them first in [`Options::overrides`](crate::Options::overrides), where later entries win.
#[must_use]
pub(crate) fn test_defaults() -> Vec<(String, String)> {
    DEFAULTS.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// Puts a fixture's defaults before the user's `overrides`: [`test_defaults`], and the shortest permitted
/// assignment interval for share groups. Their first assignment is empty, so it delays their first records.
#[must_use]
pub fn with_test_defaults(overrides: &[(String, String)]) -> Vec<(String, String)> {
    let min = overrides.iter().rfind(|(key, _)| key == "group.share.min.assignment.interval.ms");
    let min = min.map_or("0", |(_, value)| value).to_owned();
    let interval = ("group.share.assignment.interval.ms".to_owned(), min);
    [test_defaults().as_slice(), &[interval], overrides].concat()
}

/// Rejects an unknown key, which a node otherwise only logs, because a test rarely shows its log. Also checks the
/// directories before the node starts.
///
/// # Errors
/// A key is unknown, or an unformatted directory holds something else.
pub fn check_for_tests(loaded: &Loaded) -> Result<(), StartError> {
    let unknown = loaded.warnings.iter().filter(|warning| warning.is_unknown_key);
    let unknown: Vec<_> = unknown.map(|warning| warning.message.replace("; ignored", "")).collect();
    if !unknown.is_empty() {
        return Err(StartError::Format(format!("configuration: {}", unknown.join("; "))));
    }
    foreign_content::check(loaded)
}

#[cfg(test)]
mod tests {
    use ottla_config::keys;

    use super::*;
    use crate::Options;

    #[test]
    fn a_node_is_temporary_only_if_all_its_directories_are() {
        for (root, metadata, want) in [
            (Some("/t"), "/t/metadata", true),
            (Some("/t/data"), "/t/data", true),
            (Some("/t"), "/kept", false),
            (Some("/t"), "/t2", false),
            (Some("/t"), "/t/../kept", false),
            (Some(""), "/t/data", false),
            (None, "/t/data", false),
        ] {
            let overrides = vec![("metadata.log.dir".to_owned(), metadata.to_owned())];
            let options =
                Options { overrides, data_dir: Some("/t/data".into()), ..Options::default() };
            let fixture = Fixture { temporary_dir: root.map(PathBuf::from) };
            assert_eq!(
                fixture.is_temporary(&options.load().unwrap().config),
                want,
                "{root:?} {metadata}"
            );
        }
    }

    #[test]
    fn an_unknown_broker_key_is_rejected() {
        let overrides = vec![("bogus.key".to_owned(), "1".to_owned())];
        let options = Options { overrides, data_dir: Some("/d".into()), ..Options::default() };
        let error = check_for_tests(&options.load().unwrap()).unwrap_err().to_string();
        assert!(error.contains("bogus.key is not"), "{error}");
    }

    #[test]
    fn an_unknown_tiered_storage_key_is_rejected() {
        let settings = [("ottla.remote.storage.url", "file:///r"), ("rsm.config.bogus", "1")];
        let overrides = settings.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec();
        let options = Options { overrides, data_dir: Some("/d".into()), ..Options::default() };
        let error = check_for_tests(&options.load().unwrap()).unwrap_err().to_string();
        assert!(error.contains("rsm.config.bogus is not"), "{error}");
    }

    #[test]
    fn the_defaults_load_without_warnings_and_later_overrides_win() {
        let mut overrides = test_defaults();
        overrides.push(("ottla.admin.listener".to_owned(), String::new()));
        let options = Options { overrides, data_dir: Some("/d".into()), ..Options::default() };
        let loaded = options.load().unwrap();
        assert!(loaded.warnings.is_empty(), "{:?}", loaded.warnings);
        let config = loaded.config;
        assert_eq!(config.get(keys::OTTLA_ADMIN_LISTENER), "");
        for listener in config.listeners() {
            assert_eq!((listener.server.host.as_str(), listener.server.port), ("127.0.0.1", 0));
        }
    }
}
