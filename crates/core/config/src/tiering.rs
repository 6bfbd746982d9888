//! A topic's tiered storage settings (KIP-405, KIP-950), and the rules between them.

use crate::broker::{BrokerConfig, Settings};
use crate::error::ConfigError;
use crate::keys::topic::TopicSettings;
use crate::topic::effective;
use crate::value::{Value, trim};

/// The topic that holds the metadata of all remote segments.
pub const REMOTE_LOG_METADATA_TOPIC: &str = "__remote_log_metadata";

/// The cluster-wide setting with the identity of the object store.
pub const REMOTE_STORAGE_ID: &str = "ottla.remote.storage.id";

const ENABLE: &str = "remote.storage.enable";
const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";

/// The local retention that stands for the total retention.
const AS_RETENTION: i64 = -2;
const UNLIMITED: i64 = -1;

/// The resolved settings of a tiered topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tiering {
    /// `remote.log.copy.disable`.
    pub copy_disabled: bool,
    /// `local.retention.ms`; never -2, and -1 is unlimited.
    pub local_retention_ms: i64,
    /// `local.retention.bytes`; never -2, and -1 is unlimited.
    pub local_retention_bytes: i64,
    /// `remote.copy.lag.ms`. A segment is copied at once if either lag is 0, and otherwise when it reaches either
    /// lag. A lag of -1 is never reached; the two are never both -1.
    pub copy_lag_ms: i64,
    /// `remote.copy.lag.bytes`; see `copy_lag_ms`.
    pub copy_lag_bytes: i64,
}

/// The state of a topic that was created from remote storage. In either state, the topic accepts no records,
/// copies no segments and has no retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreState {
    /// This cluster has taken ownership, but the restore has not finished.
    Pending,
    /// The remote segments belong to another topic.
    ReadOnly,
}

impl RestoreState {
    /// The topic setting that holds the state.
    pub const KEY: &str = "ottla.remote.restore";

    /// Returns the value of the setting.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::ReadOnly => "read-only",
        }
    }

    /// Reads the state from a topic's overrides.
    pub fn read(overrides: &Settings) -> Option<Self> {
        Self::parse(overrides.get(Self::KEY)?)
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        [Self::Pending, Self::ReadOnly].into_iter().find(|state| state.name() == trim(text))
    }
}

impl TopicSettings {
    /// The topic's tiered storage settings; `None` unless it has `remote.storage.enable` and is not compacted.
    pub fn tiering(&self) -> Option<Tiering> {
        if !self.remote_storage_enable || self.cleanup_policy.compact {
            return None;
        }
        let local_retention_ms = local_retention(self.local_retention_ms, self.retention_ms);
        let local_retention_bytes =
            local_retention(self.local_retention_bytes, self.retention_bytes);
        let lag = |own: i64, local: i64| if own < 0 { local } else { own };
        let lags = (
            lag(self.remote_copy_lag_ms, local_retention_ms),
            lag(self.remote_copy_lag_bytes, local_retention_bytes),
        );
        // With two unlimited lags no segment would ever be copied, so copy at once instead.
        let (copy_lag_ms, copy_lag_bytes) =
            if lags == (UNLIMITED, UNLIMITED) { (0, 0) } else { lags };
        Some(Tiering {
            copy_disabled: self.remote_log_copy_disable,
            local_retention_ms,
            local_retention_bytes,
            copy_lag_ms,
            copy_lag_bytes,
        })
    }
}

/// Whether tiered storage can apply to a topic of this name.
pub fn may_be_tiered(topic: &str) -> bool {
    !matches!(
        topic,
        "__consumer_offsets"
            | "__transaction_state"
            | "__share_group_state"
            | "__share_group_dead_letters"
            | "__cluster_metadata"
            | REMOTE_LOG_METADATA_TOPIC
    )
}

/// Whether a topic's overrides have `remote.storage.enable`. An unreadable value counts as true, because the topic
/// may have remote segments.
pub fn enables_tiering(overrides: &Settings) -> bool {
    overrides.get(ENABLE).is_some_and(|text| !trim(text).eq_ignore_ascii_case("false"))
}

/// Checks the overrides of a topic against the rules for tiered topics.
pub(crate) fn validate(overrides: &Settings, broker: &BrokerConfig) -> Result<(), ConfigError> {
    if !enables_tiering(overrides) {
        return Ok(());
    }
    if !broker.has_tiered_storage() {
        return Err(ConfigError::conflict(format!(
            "{ENABLE}=true: tiered storage is disabled in this cluster; set \
             ottla.remote.storage.url, or remote.log.storage.system.enable=true, on all brokers and \
             on the controllers too, and restart them"
        )));
    }
    let value = |name: &str| effective(name, overrides, broker);
    if matches!(value("cleanup.policy"), Value::List(all) if all.iter().any(|one| one == "compact"))
    {
        return Err(ConfigError::conflict(format!(
            "{ENABLE}=true: a compacted topic cannot use tiered storage; set cleanup.policy=delete"
        )));
    }
    let is_copy_disabled = value("remote.log.copy.disable") == Value::Bool(true);
    for unit in ["bytes", "ms"] {
        let long = |stem: &str| match value(&format!("{stem}.{unit}")) {
            Value::Integer(number) => number,
            _ => UNLIMITED,
        };
        let (local, total) = (long("local.retention"), long("retention").max(UNLIMITED));
        check_local_retention("", unit, local, total)?;
        let resolved = local_retention(local, total);
        if is_copy_disabled && resolved != total {
            return Err(ConfigError::conflict(format!(
                "remote.log.copy.disable=true: local.retention.{unit}={local} must be -2 or equal to \
                 retention.{unit}={total}, because new segments stay on the local disk"
            )));
        }
        let lag = long("remote.copy.lag");
        if resolved != UNLIMITED && lag > resolved {
            return Err(ConfigError::conflict(format!(
                "remote.copy.lag.{unit}={lag} is greater than the local retention of {resolved} \
                 {unit}; lower it, or raise local.retention.{unit}"
            )));
        }
    }
    Ok(())
}

/// Rejects a change that disables tiered storage without consent to delete the remote segments.
pub(crate) fn validate_change(before: &Settings, after: &Settings) -> Result<(), ConfigError> {
    validate_restore_change(before, after)?;
    let deletes =
        after.get(DELETE_ON_DISABLE).is_some_and(|t| trim(t).eq_ignore_ascii_case("true"));
    if enables_tiering(before) && !enables_tiering(after) && !deletes {
        return Err(ConfigError::conflict(format!(
            "disabling {ENABLE} deletes the records that are only in remote storage; set \
             {DELETE_ON_DISABLE}=true to confirm, or keep {ENABLE}=true and set \
             remote.log.copy.disable=true to stop copying"
        )));
    }
    Ok(())
}

/// Allows a restored topic only one change of state: the end of a pending restore.
fn validate_restore_change(before: &Settings, after: &Settings) -> Result<(), ConfigError> {
    match (RestoreState::read(before), RestoreState::read(after)) {
        (None, None) => Ok(()),
        (Some(RestoreState::Pending), None) if enables_tiering(after) => Ok(()),
        (old, new) if old == new && enables_tiering(after) => Ok(()),
        _ => Err(ConfigError::conflict(format!(
            "only `ottla remote restore` changes {}, and such a topic must stay tiered; to append \
             to a restored topic, run that command with --take-ownership",
            RestoreState::KEY
        ))),
    }
}

/// Checks the defaults of a node with tiered storage.
pub(crate) fn check_defaults(broker: &BrokerConfig) -> Result<(), ConfigError> {
    if !broker.has_tiered_storage() {
        return Ok(());
    }
    let defaults = TopicSettings::defaults(broker);
    check_local_retention(
        "log.",
        "bytes",
        defaults.local_retention_bytes,
        defaults.retention_bytes,
    )?;
    check_local_retention("log.", "ms", defaults.local_retention_ms, defaults.retention_ms)
}

fn check_local_retention(
    prefix: &str,
    unit: &str,
    local: i64,
    total: i64,
) -> Result<(), ConfigError> {
    if total >= 0 && (local == UNLIMITED || local > total) {
        return Err(ConfigError::conflict(format!(
            "{prefix}local.retention.{unit}={local} exceeds {prefix}retention.{unit}={total}, which \
             covers both local and remote segments; lower it, or set it to -2"
        )));
    }
    Ok(())
}

fn local_retention(local: i64, total: i64) -> i64 {
    if local == AS_RETENTION { total.max(UNLIMITED) } else { local }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Change, Kind, Operation, apply, replace, validate_topic};

    const ON: &str = "remote.storage.enable=true";

    fn settings(text: &str) -> Settings {
        let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    fn load(text: &str) -> Result<BrokerConfig, ConfigError> {
        let given = settings(&format!("remote.log.storage.system.enable=true {text}"));
        let pairs: Vec<_> = given.iter().map(|(key, value)| (&**key, &**value)).collect();
        BrokerConfig::load(None, &pairs).map(|(config, _)| config)
    }

    fn topic(broker: &str, overrides: &str) -> TopicSettings {
        TopicSettings::defaults(&load(broker).unwrap()).with(&settings(overrides)).0
    }

    #[test]
    fn local_retention_and_copy_lags_are_resolved() {
        const WEEK: i64 = 604_800_000;
        for (broker, own, want) in [
            ("", "", [WEEK, -1, 0, -1]),
            ("log.retention.bytes=-2", "retention.ms=5", [5, -1, 0, -1]),
            ("log.local.retention.ms=7 log.local.retention.bytes=8", "", [7, 8, 0, 8]),
            (
                "log.local.retention.ms=7",
                "local.retention.ms=-2 retention.bytes=9",
                [WEEK, 9, 0, 9],
            ),
            ("log.remote.copy.lag.ms=-1 log.remote.copy.lag.bytes=3", "", [WEEK, -1, WEEK, 3]),
            ("", "remote.copy.lag.ms=4 remote.copy.lag.bytes=6", [WEEK, -1, 4, 6]),
            ("", "retention.ms=-1 remote.copy.lag.ms=-1", [-1, -1, 0, 0]),
        ] {
            let got = topic(broker, &format!("{ON} {own}")).tiering().unwrap();
            let got = [
                got.local_retention_ms,
                got.local_retention_bytes,
                got.copy_lag_ms,
                got.copy_lag_bytes,
            ];
            assert_eq!(got, want, "{broker} / {own}");
        }
        assert_eq!(topic("", "local.retention.ms=1").tiering(), None);
        let flags = "remote.log.copy.disable=true remote.log.delete.on.disable=true";
        let mut config = topic("", &format!("{ON} {flags}"));
        assert!(config.tiering().unwrap().copy_disabled && config.remote_log_delete_on_disable);
        config.remote_storage_enable = false;
        assert_eq!(config.tiering(), None);
    }

    #[test]
    fn a_tiered_topic_stays_tiered_under_a_compacting_default_or_an_unreadable_flag() {
        for overrides in [ON, "remote.storage.enable=yes"] {
            let config = topic("log.cleanup.policy=compact", overrides);
            assert!(
                config.tiering().is_some()
                    && !config.cleanup_policy.compact
                    && !config.cleanup_policy.delete,
                "{overrides}"
            );
            assert!(enables_tiering(&settings(overrides)), "{overrides}");
        }
        assert!(topic("log.cleanup.policy=compact", "").cleanup_policy.compact);
        assert_eq!(topic("", &format!("{ON} cleanup.policy=compact")).tiering(), None);
    }

    #[test]
    fn a_tiered_topic_is_validated_as_in_kafka() {
        for (broker, own, problem) in [
            ("", "", None),
            ("", "cleanup.policy=", None),
            ("", "cleanup.policy=delete,compact", Some("compacted")),
            ("log.cleanup.policy=compact", "", Some("compacted")),
            ("", "retention.ms=5 local.retention.ms=5", None),
            ("", "retention.ms=5 local.retention.ms=6", Some("local.retention.ms=6 exceeds")),
            ("log.local.retention.ms=6", "retention.ms=5", Some("local.retention.ms=6 exceeds")),
            ("", "local.retention.ms=-1", Some("local.retention.ms=-1 exceeds")),
            ("", "local.retention.bytes=-1", None),
            ("", "retention.bytes=0 local.retention.bytes=1", Some("local.retention.bytes=1")),
            ("", "remote.log.copy.disable=true", None),
            ("", "remote.log.copy.disable=true retention.ms=5 local.retention.ms=5", None),
            ("", "remote.log.copy.disable=true local.retention.bytes=5", Some("must be -2")),
            ("", "local.retention.ms=5 remote.copy.lag.ms=5 remote.copy.lag.bytes=99", None),
            ("", "local.retention.ms=5 remote.copy.lag.ms=6", Some("remote.copy.lag.ms=6")),
            ("", "retention.bytes=5 remote.copy.lag.bytes=6", Some("remote.copy.lag.bytes=6")),
            ("remote.log.storage.system.enable=false", "", Some("on the controllers too")),
        ] {
            let result = validate_topic(&settings(&format!("{ON} {own}")), &load(broker).unwrap());
            let error = result.err().map(|error| error.to_string());
            assert_eq!(error.is_some(), problem.is_some(), "{broker} / {own}: {error:?}");
            assert!(error.unwrap_or_default().contains(problem.unwrap_or_default()), "{own}");
        }
    }

    #[test]
    fn disabling_needs_consent_to_delete_however_it_is_requested() {
        let (broker, before) = (load("").unwrap(), settings(ON));
        let consent =
            Change { name: DELETE_ON_DISABLE, operation: Operation::Set, value: Some("true") };
        for operation in [Operation::Set, Operation::Delete] {
            let off = Change { name: ENABLE, operation, value: Some("false") };
            assert_eq!(apply(Kind::Topic, &before, &[off], &broker).unwrap_err().code(), 40);
            assert!(apply(Kind::Topic, &before, &[off, consent], &broker).is_ok());
            assert!(apply(Kind::Topic, &Settings::new(), &[off], &broker).is_ok());
        }
        assert_eq!(replace(Kind::Topic, &before, &[], &broker).unwrap_err().code(), 40);
        assert!(
            replace(Kind::Topic, &before, &[(DELETE_ON_DISABLE, Some("true"))], &broker).is_ok()
        );
    }

    #[test]
    fn the_default_local_retention_must_fit_only_with_tiered_storage() {
        for text in
            ["log.local.retention.ms=-1", "log.retention.bytes=1 log.local.retention.bytes=2"]
        {
            assert!(
                load(text).unwrap_err().to_string().contains("exceeds log.retention."),
                "{text}"
            );
            assert!(load(&format!("{text} remote.log.storage.system.enable=false")).is_ok());
        }
    }

    #[test]
    fn a_restored_topic_has_no_retention_and_only_a_pending_restore_can_end() {
        let config = topic("", &format!("{ON} ottla.remote.restore=read-only retention.ms=1"));
        assert!(config.retention_ms == -1 && config.tiering().unwrap().copy_disabled);
        let state = |name| settings(&format!("{ON} ottla.remote.restore={name}"));
        for (before, after, is_valid) in [
            ("pending", "none", true),
            ("read-only", "read-only", true),
            ("read-only", "none", false),
            ("read-only", "pending", false),
            ("none", "pending", false),
        ] {
            assert_eq!(
                validate_change(&state(before), &state(after)).is_ok(),
                is_valid,
                "{before} {after}"
            );
        }
    }
}
