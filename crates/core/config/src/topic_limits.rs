//! The two limits on topics that replace a `CreateTopicPolicy`, and the places where they cannot be set.
//!
//! Only the active controller reads them, so a value for one broker would have no effect.

use crate::broker::BrokerConfig;
use crate::error::Warning;
use crate::keys::find_broker;

/// The setting with the lowest replication factor of a new topic.
pub const REPLICATION_FACTOR_MIN: &str = "ottla.topic.replication.factor.min";
/// The setting with the highest partition count of a topic.
pub const PARTITIONS_MAX: &str = "ottla.topic.partitions.max";
/// Both settings.
pub const KEYS: [&str; 2] = [REPLICATION_FACTOR_MIN, PARTITIONS_MAX];
/// Kafka's setting that the limits replace.
pub const POLICY_CLASS: &str = "create.topic.policy.class.name";

/// Why `name` cannot be a dynamic setting of one broker, if it is a limit.
pub(crate) fn per_broker_problem(name: &str) -> Option<String> {
    let key = find_broker(name).filter(|row| KEYS.contains(&row.name))?.name;
    Some(format!("{name} cannot be set per broker: set {key} as the default of all brokers"))
}

/// Warns about the limits in the file of a node that is not a controller.
pub(crate) fn warnings(config: &BrokerConfig) -> impl Iterator<Item = Warning> {
    let ignored = KEYS.into_iter().filter(move |key| !config.is_controller() && config.is_set(key));
    ignored.map(|key| {
        Warning::new(format!(
            "{key} has no effect in the file of a node that is not a controller: set it on every \
             controller, or with `ottla config set broker default`"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BrokerLayer, Change, Operation, Settings, apply_broker, refuse_unsafe};

    #[test]
    fn a_limit_is_a_default_of_all_brokers() {
        let (config, _) = BrokerConfig::load(None, &[]).unwrap();
        for name in KEYS {
            let set = |layer, value| {
                let change = Change { name, operation: Operation::Set, value: Some(value) };
                apply_broker(layer, &[change], &config).map_err(|error| error.to_string())
            };
            assert!(set(BrokerLayer::AllBrokers, "3").is_ok(), "{name}");
            assert!(set(BrokerLayer::AllBrokers, "0").is_err(), "{name}");
            let error = set(BrokerLayer::OneBroker, "3").unwrap_err();
            assert!(error.contains("cannot be set per broker"), "{error}");
        }
    }

    /// Kafka and earlier releases store any setting that they do not know.
    #[test]
    fn a_stored_limit_of_one_broker_is_reported_and_can_be_deleted() {
        let stored = Settings::from([(PARTITIONS_MAX.to_owned(), "3".to_owned())]);
        let (config, _) = BrokerConfig::load(None, &[]).unwrap();
        let (config, warnings) = config.with_dynamic(Settings::new(), stored);
        assert!(!config.is_set(PARTITIONS_MAX));
        assert!(warnings[0].message.contains("cannot be set per broker"), "{warnings:?}");
        let delete = Change { name: PARTITIONS_MAX, operation: Operation::Delete, value: None };
        let delta = apply_broker(BrokerLayer::OneBroker, &[delete], &config).unwrap();
        assert_eq!(delta, [(PARTITIONS_MAX.to_owned(), None)]);
    }

    #[test]
    fn a_limit_in_the_file_of_a_broker_is_reported() {
        let is_reported = |file| {
            let (_, warnings) = BrokerConfig::load(file, &[(PARTITIONS_MAX, "3")]).unwrap();
            warnings.iter().any(|warning| warning.message.starts_with(PARTITIONS_MAX))
        };
        let broker = "process.roles=broker\nnode.id=2\ncontroller.listener.names=C\n\
                      controller.quorum.voters=1@h:2\nlisteners=PLAINTEXT://h:1";
        assert!(is_reported(Some(broker)));
        assert!(!is_reported(None), "a combined node");
    }

    #[test]
    fn the_error_for_a_policy_class_names_the_limits() {
        let (config, _) = BrokerConfig::load(None, &[(POLICY_CLASS, "com.example.Mine")]).unwrap();
        let error = refuse_unsafe(&config).unwrap_err().to_string();
        assert!(KEYS.iter().all(|key| error.contains(*key)), "{error}");
    }
}
