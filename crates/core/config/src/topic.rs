//! Resolves and validates a topic's settings: its overrides on top of the broker's defaults.

use crate::broker::{BrokerConfig, Settings, unreadable};
use crate::def::KeyDef;
use crate::error::{ConfigError, Warning};
use crate::keys::Kind;
use crate::keys::topic::TopicSettings;
use crate::tiering;
use crate::value::Value;

/// The built-in defaults, without a broker's configuration.
impl Default for TopicSettings {
    fn default() -> Self {
        Self::from_rows(KeyDef::default_value)
    }
}

impl TopicSettings {
    /// Returns the settings of a topic without overrides.
    pub fn defaults(broker: &BrokerConfig) -> Self {
        let mut config = Self::from_rows(|row| default_of(row, broker));
        config.is_sync_disabled =
            broker.is_set("log.flush.interval.messages") && config.flush_messages == i64::MAX;
        config
    }

    /// Applies a topic's overrides. An invalid override, which only an older or a Kafka controller can have stored,
    /// is ignored with a warning. If the default could delete records, [`KeyDef::keeps`] applies instead.
    pub fn with(&self, overrides: &Settings) -> (Self, Vec<Warning>) {
        let mut config = self.clone();
        let mut warnings = Vec::new();
        for (name, text) in overrides {
            let Some(row) = Kind::Topic.find(name) else {
                warnings.push(Warning::new(format!("{name} is not a topic configuration key")));
                continue;
            };
            let (value, problem) = row.parse_stored(text);
            if let Some(value) = value {
                config.set(row, &value);
                if row.name == "flush.messages" {
                    config.is_sync_disabled = config.flush_messages == i64::MAX;
                }
            }
            let warning = |problem| Warning::new(unreadable("a topic setting", row, &problem));
            warnings.extend(problem.map(warning));
        }
        // Compaction would end tiering, and with it access to the remote segments.
        if config.remote_storage_enable
            && config.cleanup_policy.compact
            && !overrides.contains_key("cleanup.policy")
        {
            config.cleanup_policy.compact = false;
            warnings.push(Warning::new(
                "compact in the broker's log.cleanup.policy is ignored because the topic has \
                 remote.storage.enable=true; set the topic's cleanup.policy"
                    .to_owned(),
            ));
        }
        // While a restore is pending or read-only, the topic must neither delete nor add remote segments.
        if config.ottla_remote_restore.is_some() {
            (config.retention_ms, config.retention_bytes) = (-1, -1);
            config.remote_log_copy_disable = true;
        }
        if let Some(bytes) = config.internal_segment_bytes {
            config.segment_bytes = u32::try_from(bytes).unwrap_or(1 << 30);
        }
        (config, warnings)
    }
}

/// Validates a topic's complete set of overrides.
///
/// # Errors
/// The first unknown key, invalid value or conflict.
pub fn validate_topic(overrides: &Settings, broker: &BrokerConfig) -> Result<(), ConfigError> {
    for (name, text) in overrides {
        let row = Kind::Topic
            .find(name)
            .ok_or_else(|| ConfigError::Unknown { key: name.clone(), kind: "topic" })?;
        row.parse(text)?;
    }
    let long = |name: &str| match effective(name, overrides, broker) {
        Value::Integer(value) => value,
        _ => 0,
    };
    let (min, max) = (long("min.compaction.lag.ms"), long("max.compaction.lag.ms"));
    if min > max {
        return Err(ConfigError::conflict(format!(
            "min.compaction.lag.ms={min} is greater than max.compaction.lag.ms={max}"
        )));
    }
    tiering::validate(overrides, broker)
}

/// Returns a topic setting's override, or else the broker's default.
pub(crate) fn effective(name: &str, overrides: &Settings, broker: &BrokerConfig) -> Value {
    let Some(row) = Kind::Topic.find(name) else { return Value::Null };
    let own = overrides.get(name).and_then(|text| row.parse_stored(text).0);
    own.unwrap_or_else(|| default_of(row, broker))
}

/// Returns the broker's default for a topic setting.
fn default_of(row: &KeyDef, broker: &BrokerConfig) -> Value {
    let converted = TopicSettings::converted_default(row, broker).map(Value::Integer);
    let synonym = || broker.value(row.synonyms.first()?).cloned();
    converted.or_else(synonym).unwrap_or_else(|| row.default_value())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> Settings {
        pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
    }

    fn broker(pairs: &[(&str, &str)]) -> BrokerConfig {
        BrokerConfig::load(None, pairs).unwrap().0
    }

    #[test]
    fn each_broker_default_matches_its_topic_setting() {
        assert_eq!(TopicSettings::defaults(&broker(&[])), TopicSettings::default());
        for row in Kind::Topic.keys() {
            let Some(name) = row.synonyms.first() else { continue };
            assert_eq!(Kind::Broker.find(name).unwrap().ty, row.ty, "{name}");
            let is_converted = TopicSettings::converted_default(row, &broker(&[])).is_some();
            assert_eq!(is_converted, row.synonyms.len() > 1, "`default =` of {}", row.name);
        }
    }

    #[test]
    fn only_an_explicit_highest_flush_messages_disables_syncs() {
        const MAX: &str = "9223372036854775807";
        let on_broker = |value| [("log.flush.interval.messages", value)];
        for (at_broker, at_topic, is_disabled) in [
            (&[][..], &[][..], false),
            (&on_broker(MAX), &[], true),
            (&on_broker("1000"), &[], false),
            (&[("log.flush.interval.ms", MAX)], &[("flush.ms", MAX)], false),
            (&[], &[("flush.messages", MAX)], true),
            (&on_broker(MAX), &[("flush.messages", "1000")], false),
            (&[], &[("flush.messages", "never")], false),
        ] {
            let (topic, _) = TopicSettings::defaults(&broker(at_broker)).with(&settings(at_topic));
            assert_eq!(topic.is_sync_disabled, is_disabled, "{at_broker:?} {at_topic:?}");
        }
    }

    #[test]
    fn the_finer_unit_of_the_broker_wins_and_the_topic_over_both() {
        for (at_broker, at_topic, want) in [
            (&[("log.retention.hours", "2")][..], &[][..], 7_200_000),
            (&[("log.retention.hours", "2"), ("log.retention.minutes", "3")], &[], 180_000),
            (&[("log.retention.minutes", "3"), ("log.retention.ms", "4")], &[], 4),
            (&[("log.retention.ms", "-1")], &[], -1),
            (&[("log.retention.hours", "-1")], &[], -1),
            (&[("log.retention.ms", "4")], &[("retention.ms", "5")], 5),
        ] {
            let defaults = TopicSettings::defaults(&broker(at_broker));
            let (got, warnings) = defaults.with(&settings(at_topic));
            assert_eq!((got.retention_ms, warnings.len()), (want, 0), "{at_broker:?} {at_topic:?}");
        }
    }

    #[test]
    fn what_kafka_refuses_of_a_topic_is_refused_in_one_sentence() {
        let broker = broker(&[]);
        for (key, value, want) in [
            ("nonsense", "1", "nonsense is not a topic configuration key"),
            (
                "retention_ms",
                "1",
                "retention_ms is not a topic configuration key. Did you mean retention.ms?",
            ),
            ("retention.ms", "abc", "retention.ms=abc: expected an integer of 64 bits"),
            ("retention.ms", "-5", "retention.ms=-5: must be at least -1"),
            ("segment.bytes", "1", "segment.bytes=1: must be at least 1048576"),
            ("min.insync.replicas", "0", "min.insync.replicas=0: must be at least 1"),
            ("cleanup.policy", "foo", "cleanup.policy=foo: expected a list of compact, delete"),
            ("preallocate", "maybe", "preallocate=maybe: expected true or false"),
            (
                "compression.gzip.level",
                "0",
                "compression.gzip.level=0: expected a level from 1 to 9, or -1 for the default",
            ),
            (
                "leader.replication.throttled.replicas",
                "x",
                "leader.replication.throttled.replicas=x: expected * or comma-separated \
                 partition:broker pairs",
            ),
        ] {
            let error = validate_topic(&settings(&[(key, value)]), &broker).unwrap_err();
            assert_eq!(error.to_string(), want);
        }
        let lags = [("min.compaction.lag.ms", "9"), ("max.compaction.lag.ms", "8")];
        let error = validate_topic(&settings(&lags), &broker).unwrap_err();
        assert_eq!(
            error.to_string(),
            "min.compaction.lag.ms=9 is greater than max.compaction.lag.ms=8"
        );
    }

    #[test]
    fn what_kafka_accepts_of_a_topic_is_accepted() {
        let broker = broker(&[]);
        for (key, value) in [
            ("cleanup.policy", ""),
            ("cleanup.policy", "compact, delete"),
            ("cleanup.policy", "compact,compact"),
            ("local.retention.ms", "999999999999"),
            ("remote.log.copy.disable", "true"),
            ("leader.replication.throttled.replicas", "0:1,2:3"),
            ("follower.replication.throttled.replicas", "*"),
            ("internal.segment.bytes", "100"),
        ] {
            assert_eq!(
                validate_topic(&settings(&[(key, value)]), &broker),
                Ok(()),
                "{key}={value}"
            );
        }
    }

    #[test]
    fn an_unusable_override_is_left_out_with_a_warning() {
        let defaults = TopicSettings::defaults(&broker(&[]));
        let (got, warnings) =
            defaults.with(&settings(&[("segment.bytes", "x"), ("segment.ms", "5")]));
        assert_eq!((got.segment_bytes, got.segment_ms, warnings.len()), (1 << 30, 5, 1));
    }

    /// An invalid value retains every record that any valid value would retain.
    #[test]
    fn an_unreadable_setting_never_deletes() {
        let broker = broker(&[("log.retention.ms", "1"), ("log.retention.bytes", "1")]);
        let defaults = TopicSettings::defaults(&broker);
        let with = |name: &str| {
            let overrides = settings(&[(name, "\u{fffd}")]);
            let (config, warnings) = defaults.with(&overrides);
            let [Warning { message: said, .. }] = &warnings[..] else {
                panic!("{name}: {warnings:?}")
            };
            assert!(said.contains("causes no deletion"), "{said}");
            // DescribeConfigs reports the value that applies.
            let row = Kind::Topic.find(name).unwrap();
            assert_eq!(
                effective(name, &overrides, &broker),
                row.parse(row.keeps.unwrap()).unwrap()
            );
            config
        };
        let config = with("cleanup.policy");
        assert!(!config.cleanup_policy.delete && !config.cleanup_policy.compact);
        assert_eq!(with("retention.ms").retention_ms, -1);
        assert_eq!(with("retention.bytes").retention_bytes, -1);
        assert_eq!(with("delete.retention.ms").delete_retention_ms, i64::MAX);
        assert_eq!(with("min.compaction.lag.ms").min_compaction_lag_ms, i64::MAX);
        assert_eq!(with("max.compaction.lag.ms").max_compaction_lag_ms, i64::MAX);
        assert_eq!(with("min.cleanable.dirty.ratio").min_cleanable_dirty_ratio, 1.0);
        assert_eq!(with("segment.ms").segment_ms, i64::MAX);
        assert!(!with("unclean.leader.election.enable").unclean_leader_election_enable);
    }
}
