//! Changes of dynamic configuration: what `IncrementalAlterConfigs` and `AlterConfigs` do to the
//! settings of a resource, and what they refuse.

use std::collections::BTreeSet;

use crate::broker::{BrokerConfig, Settings, parse_dynamic, rejected_dynamic};
use crate::client_metrics::ClientMetricsConfig;
use crate::def::{KeyDef, Type, UpdateMode};
use crate::error::{AlterError, ConfigError, shorten};
use crate::group::validate_group;
use crate::keys::{Kind, find_broker};
use crate::topic::validate_topic;
use crate::value::{Value, split_list};
use crate::{checks, tiering};

/// An operation of `IncrementalAlterConfigs`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Operation {
    /// Replaces the value.
    Set,
    /// Goes back to the default.
    Delete,
    /// Adds items to a list that lack there.
    Append,
    /// Removes items from a list.
    Subtract,
}

impl Operation {
    /// The operation of a byte on the wire.
    pub const fn from_wire(byte: i8) -> Option<Self> {
        match byte {
            0 => Some(Self::Set),
            1 => Some(Self::Delete),
            2 => Some(Self::Append),
            3 => Some(Self::Subtract),
            _ => None,
        }
    }
}

/// One change of one key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Change<'a> {
    /// The key.
    pub name: &'a str,
    /// What to do.
    pub operation: Operation,
    /// With what; needed by all but `Delete`.
    pub value: Option<&'a str>,
}

/// Settings that differ afterwards: the new value, or `None` where the key is removed.
pub type Delta = Vec<(String, Option<String>)>;

/// Applies changes to the settings of a topic, group or subscription and checks the result.
/// For brokers, check the result of [`apply_broker`] instead.
///
/// # Errors
/// What Kafka refuses, with its error code.
pub fn apply(
    kind: Kind,
    existing: &Settings,
    changes: &[Change<'_>],
    broker: &BrokerConfig,
) -> Result<Delta, AlterError> {
    let after = changed(kind, existing, changes)?;
    // Another release may have stored a key that this one lacks, such as `message.format.version`.
    let changed_names: BTreeSet<&str> = changes.iter().map(|change| change.name).collect();
    let mut checked = after.clone();
    checked.retain(|name, _| kind.find(name).is_some() || changed_names.contains(name.as_str()));
    validate_change(kind, existing, &checked, broker)?;
    Ok(delta(existing, &after))
}

/// Replaces all settings of a topic, group or subscription, as `AlterConfigs` does.
///
/// # Errors
/// A value is null, a key is there twice, or the result is refused.
pub fn replace(
    kind: Kind,
    existing: &Settings,
    settings: &[(&str, Option<&str>)],
    broker: &BrokerConfig,
) -> Result<Delta, AlterError> {
    let changes: Vec<Change<'_>> = settings
        .iter()
        .map(|(name, value)| Change { name, operation: Operation::Set, value: *value })
        .collect();
    let after = changed(kind, &Settings::new(), &changes)?;
    validate_change(kind, existing, &after, broker)?;
    Ok(delta(existing, &after))
}

/// The settings a new topic is created with.
///
/// # Errors
/// `InvalidConfig` for a null value or anything [`validate_topic`] refuses.
pub fn for_new_topic(
    settings: &[(&str, Option<&str>)],
    broker: &BrokerConfig,
) -> Result<Settings, AlterError> {
    let mut after = Settings::new();
    for (name, value) in settings {
        let value = value.ok_or_else(|| {
            AlterError::InvalidConfig(format!("{name} has no value: set a value or omit the key"))
        })?;
        after.insert((*name).to_owned(), value.to_owned());
    }
    validate_topic(&after, broker)?;
    Ok(after)
}

/// Checks the settings of a topic, group or subscription.
///
/// # Errors
/// What Kafka refuses, with its error code.
pub fn validate(kind: Kind, settings: &Settings, broker: &BrokerConfig) -> Result<(), AlterError> {
    match kind {
        Kind::Topic => Ok(validate_topic(settings, broker)?),
        Kind::Group => Ok(validate_group(settings, broker)?),
        Kind::ClientMetrics => ClientMetricsConfig::new(settings).map(drop),
        Kind::Broker => Ok(()),
    }
}

fn validate_change(
    kind: Kind,
    before: &Settings,
    after: &Settings,
    broker: &BrokerConfig,
) -> Result<(), AlterError> {
    validate(kind, after, broker)?;
    if kind == Kind::Topic {
        tiering::validate_change(before, after)?;
    }
    Ok(())
}

/// Applies changes to a layer of dynamic broker settings: that of one broker, or of all.
/// `current` is the configuration of the broker that checks them, with both layers as they are.
///
/// # Errors
/// `InvalidRequest` for keys that cannot change, or not in this layer, and for bad values.
pub fn apply_broker(
    layer: BrokerLayer,
    changes: &[Change<'_>],
    current: &BrokerConfig,
) -> Result<Delta, AlterError> {
    // The file of a dedicated controller says nothing about the brokers.
    let has_own_file = layer == BrokerLayer::OneBroker || current.is_broker();
    apply_to_layer(layer, changes, current, has_own_file)
}

/// Like [`apply_broker`], for the settings of a broker whose file `current` does not hold. That broker checks
/// `cordoned.log.dirs` and the steps of thread counts against its own file.
///
/// # Errors
/// As [`apply_broker`].
pub fn apply_other_broker(
    changes: &[Change<'_>],
    current: &BrokerConfig,
) -> Result<Delta, AlterError> {
    apply_to_layer(BrokerLayer::OneBroker, changes, current, false)
}

/// `has_own_file` says whether `current` holds the configuration file of a broker that the changes apply to.
fn apply_to_layer(
    layer: BrokerLayer,
    changes: &[Change<'_>],
    current: &BrokerConfig,
    has_own_file: bool,
) -> Result<Delta, AlterError> {
    let source = match layer {
        BrokerLayer::OneBroker => crate::Source::DynamicBroker,
        BrokerLayer::AllBrokers => crate::Source::DynamicDefaultBroker,
    };
    let empty = Settings::new();
    let existing = current.layer(source).unwrap_or(&empty);
    let after = changed(Kind::Broker, existing, changes)?;
    let per_broker = layer == BrokerLayer::OneBroker;
    let rejected = after.iter().find_map(|(name, text)| rejected_dynamic(name, text, per_broker));
    if let Some(problem) = rejected {
        return Err(AlterError::InvalidRequest(problem));
    }
    check_update_modes(layer, &after)?;
    check_plugin_settings(changes, current)?;
    let other = match layer {
        BrokerLayer::OneBroker => current.layer(crate::Source::DynamicDefaultBroker),
        BrokerLayer::AllBrokers => current.layer(crate::Source::DynamicBroker),
    };
    let other = other.cloned().unwrap_or_default();
    let mut checked = after.clone();
    // Only that broker's file has the `log.dirs` against which named cordoned directories are checked.
    checked.retain(|name, text| has_own_file || name != "cordoned.log.dirs" || text.contains('*'));
    let overlay = match layer {
        BrokerLayer::OneBroker => current.overlay(other, checked),
        BrokerLayer::AllBrokers => current.overlay(checked, other),
    };
    let candidate = overlay.config;
    let provided = current.provided().without_credentials();
    if let Some(problem) = overlay.listener_problem {
        return Err(AlterError::InvalidRequest(provided.redact(&problem.message)));
    }
    if !candidate.has_listeners_of(current) {
        return Err(AlterError::InvalidRequest(
            "listeners cannot be changed dynamically: edit the configuration file and restart the \
             broker"
                .to_owned(),
        ));
    }
    checks::check(&candidate)
        .map_err(|e| AlterError::InvalidRequest(provided.redact_error(e).to_string()))?;
    check_threads(current, &candidate, has_own_file)?;
    check_connections(layer, existing, &after)?;
    check_throttles(existing, &after)?;
    let mut delta = delta(existing, &after);
    // A rejected setting is stored but in no layer, and it must be possible to delete it.
    let is_rejected =
        |name: &str| current.rejected().contains_key(name) && !existing.contains_key(name);
    let deleted = changes.iter().filter(|change| change.operation == Operation::Delete);
    delta.extend(
        deleted
            .filter(|change| is_rejected(change.name))
            .map(|change| (change.name.to_owned(), None)),
    );
    // Setting a value again makes brokers read files anew, for example a renewed certificate.
    for change in changes {
        if let Some(value) = existing.get(change.name)
            && after.get(change.name) == Some(value)
        {
            delta.push((change.name.to_owned(), Some(value.clone())));
        }
    }
    Ok(delta)
}

/// Whose dynamic broker settings.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum BrokerLayer {
    /// Those of one broker id.
    OneBroker,
    /// The default of all brokers: the resource with an empty name.
    AllBrokers,
}

fn changed(
    kind: Kind,
    existing: &Settings,
    changes: &[Change<'_>],
) -> Result<Settings, AlterError> {
    let mut names = BTreeSet::new();
    if let Some(twice) = changes.iter().find(|change| !names.insert(change.name)) {
        return Err(AlterError::InvalidRequest(format!(
            "{} is specified more than once",
            twice.name
        )));
    }
    let mut after = existing.clone();
    for change in changes {
        let value = match (change.operation, change.value) {
            (Operation::Delete, _) => {
                after.remove(change.name);
                continue;
            }
            (_, None) => {
                return Err(AlterError::InvalidRequest(format!(
                    "{} has no value: set a value or use the delete operation",
                    change.name
                )));
            }
            (Operation::Set, Some(value)) => value.to_owned(),
            (Operation::Append | Operation::Subtract, Some(value)) => {
                list_operation(kind, existing, change, value)?
            }
        };
        after.insert(change.name.to_owned(), value);
    }
    Ok(after)
}

/// Appending and subtracting start from the default where nothing is set.
fn list_operation(
    kind: Kind,
    existing: &Settings,
    change: &Change<'_>,
    value: &str,
) -> Result<String, AlterError> {
    let row = match kind {
        Kind::Broker => find_broker(change.name),
        _ => kind.find(change.name),
    };
    let row = row.ok_or_else(|| {
        AlterError::from(ConfigError::Unknown { key: change.name.to_owned(), kind: kind.name() })
    })?;
    if row.ty != Type::List {
        let sentence =
            format!("{} is not a list, so it does not support append or subtract", change.name);
        return Err(AlterError::InvalidConfig(sentence));
    }
    let current = existing.get(change.name).map(String::as_str).or(row.default.text());
    let mut list: Vec<&str> = list_items(current.unwrap_or_default()).collect();
    if change.operation == Operation::Append {
        let mut present: BTreeSet<&str> = list.iter().copied().collect();
        list.extend(list_items(value).filter(|item| present.insert(item)));
    } else {
        let subtracted: BTreeSet<&str> = list_items(value).collect();
        list.retain(|item| !subtracted.contains(item));
    }
    Ok(list.join(","))
}

fn list_items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn delta(existing: &Settings, after: &Settings) -> Delta {
    let removed = existing.keys().filter(|name| !after.contains_key(*name));
    let removed = removed.map(|name| (name.clone(), None));
    let set = after.iter().filter(|(name, value)| existing.get(*name) != Some(value));
    removed.chain(set.map(|(name, value)| (name.clone(), Some(value.clone())))).collect()
}

fn check_update_modes(layer: BrokerLayer, settings: &Settings) -> Result<(), AlterError> {
    let refuse = |sentence: String| Err(AlterError::InvalidRequest(sentence));
    for (name, text) in settings {
        // As Kafka, keep names of plug-ins this broker does not know.
        let Some(row) = find_broker(name) else { continue };
        let for_listener = row.name != name;
        if row.update == UpdateMode::ReadOnly {
            return refuse(format!(
                "{name} cannot be changed dynamically: edit the configuration file"
            ));
        }
        if !for_listener && only_per_listener(row) {
            return refuse(format!(
                "{name} can be changed only per listener: set listener.name.NAME.{name}"
            ));
        }
        let is_listener_limit = matches!(
            row.name,
            "max.connections" | "max.connection.creation.rate" | "num.network.threads"
        );
        let one_broker_only =
            row.update == UpdateMode::PerBroker || (for_listener && !is_listener_limit);
        if one_broker_only && layer == BrokerLayer::AllBrokers {
            return refuse(format!("{name} can be set only per broker"));
        }
        let value =
            parse_dynamic(row, text).map_err(|e| AlterError::InvalidRequest(e.to_string()))?;
        // A file and a topic may repeat items.
        if matches!(&value, Value::List(items) if items.len() < split_list(text).len()) {
            return refuse(format!("{name}={text}: the list contains a duplicate"));
        }
    }
    Ok(())
}

/// Rejects writes to the settings of tiered storage plug-ins. Deleting a stored one is allowed.
fn check_plugin_settings(changes: &[Change<'_>], current: &BrokerConfig) -> Result<(), AlterError> {
    let mut written = changes.iter().filter(|change| change.operation != Operation::Delete);
    match written.find(|change| current.is_plugin_setting(change.name)) {
        Some(change) => Err(AlterError::InvalidRequest(format!(
            "{} cannot be changed dynamically: edit the configuration file",
            change.name
        ))),
        None => Ok(()),
    }
}

/// Keys and certificates are reloaded listener by listener.
fn only_per_listener(row: &KeyDef) -> bool {
    row.update == UpdateMode::PerBroker
        && row.name.starts_with("ssl.")
        && row.name != "ssl.client.auth"
}

/// A pool may at most double or halve in one step, so that a slip does not stop a broker.
/// Without that broker's file, the current size is unknown.
fn check_threads(
    current: &BrokerConfig,
    candidate: &BrokerConfig,
    has_own_file: bool,
) -> Result<(), AlterError> {
    for name in [
        "num.io.threads",
        "num.network.threads",
        "num.replica.fetchers",
        "num.recovery.threads.per.data.dir",
        "background.threads",
        "log.cleaner.threads",
    ] {
        let (Some(Value::Integer(old)), Some(Value::Integer(new))) =
            (current.value(name), candidate.value(name))
        else {
            continue;
        };
        if old == new {
            continue;
        }
        let is_step_too_large = has_own_file && !(old / 2..=old * 2).contains(new);
        if *new < 1 || is_step_too_large {
            return Err(AlterError::InvalidRequest(format!(
                "{name}={new}: the current value is {old}, so the new value must be between {} \
                 and {}",
                (old / 2).max(1),
                old * 2
            )));
        }
    }
    Ok(())
}

/// A broker that admits no connection could not receive the request that lifts the limit, even after a restart.
/// Only one listener of one broker may be closed this way.
fn check_connections(
    layer: BrokerLayer,
    before: &Settings,
    after: &Settings,
) -> Result<(), AlterError> {
    let is_zero = |text: &String| text.trim().parse() == Ok(0);
    for (name, _) in after.iter().filter(|(_, text)| is_zero(text)) {
        let is_limit = find_broker(name).is_some_and(|row| {
            let is_for_listener = row.name != name;
            let closes_one_listener = is_for_listener && layer == BrokerLayer::OneBroker;
            matches!(row.name, "max.connections" | "max.connection.creation.rate")
                && !closes_one_listener
        });
        if is_limit && !before.get(name).is_some_and(is_zero) {
            return Err(AlterError::InvalidRequest(format!(
                "{name}=0 would reject every new client: set at least 1"
            )));
        }
    }
    Ok(())
}

/// Rejects a new throttle rate that is negative or no number. These keys have no row, because they
/// are only dynamic.
fn check_throttles(before: &Settings, after: &Settings) -> Result<(), AlterError> {
    for name in crate::THROTTLES {
        if let Some(text) = after.get(name)
            && before.get(name) != Some(text)
            && !text.trim().parse().is_ok_and(|rate: f64| rate.is_finite() && rate >= 0.0)
        {
            return Err(AlterError::InvalidRequest(format!(
                "{name}={}: expected a number of bytes per second; delete the setting for no limit",
                shorten(text)
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> Settings {
        pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
    }

    fn broker() -> BrokerConfig {
        BrokerConfig::load(None, &[]).unwrap().0
    }

    fn change<'a>(name: &'a str, operation: Operation, value: Option<&'a str>) -> Change<'a> {
        Change { name, operation, value }
    }

    #[test]
    fn operations_do_to_a_topic_what_kafka_does() {
        use Operation::{Append, Delete, Set, Subtract};
        let set = settings(&[("cleanup.policy", "compact"), ("retention.ms", "5")]);
        for (change, want) in [
            (change("retention.ms", Set, Some("6")), Ok(vec![("retention.ms", Some("6"))])),
            (change("retention.ms", Set, Some("5")), Ok(vec![])),
            (change("retention.ms", Delete, None), Ok(vec![("retention.ms", None)])),
            (change("segment.ms", Delete, None), Ok(vec![])),
            (
                change("cleanup.policy", Append, Some("delete")),
                Ok(vec![("cleanup.policy", Some("compact,delete"))]),
            ),
            (change("cleanup.policy", Append, Some("compact")), Ok(vec![])),
            (
                change("cleanup.policy", Subtract, Some("compact")),
                Ok(vec![("cleanup.policy", Some(""))]),
            ),
            (change("retention.ms", Append, Some("6")), Err(40)),
            (change("retention.ms", Set, None), Err(42)),
            (change("retention.ms", Set, Some("x")), Err(40)),
            (change("nonsense", Set, Some("x")), Err(40)),
            (change("min.insync.replicas", Set, Some("0")), Err(40)),
        ] {
            let got = apply(Kind::Topic, &set, &[change], &broker());
            let want: Result<Delta, i16> = want.map(|all: Vec<(&str, Option<&str>)>| {
                all.into_iter().map(|(k, v)| (k.to_owned(), v.map(str::to_owned))).collect()
            });
            assert_eq!(got.map_err(|e| e.code()), want, "{change:?}");
        }
        let twice = [change("retention.ms", Set, Some("6")), change("retention.ms", Delete, None)];
        assert_eq!(apply(Kind::Topic, &set, &twice, &broker()).unwrap_err().code(), 42);
    }

    #[test]
    fn appending_to_an_unset_list_starts_from_the_default() {
        let append = change("cleanup.policy", Operation::Append, Some("compact"));
        let got = apply(Kind::Topic, &Settings::new(), &[append], &broker()).unwrap();
        assert_eq!(got, [("cleanup.policy".to_owned(), Some("delete,compact".to_owned()))]);
    }

    #[test]
    fn replacing_removes_what_is_not_named() {
        let set = settings(&[("retention.ms", "5"), ("segment.ms", "7")]);
        let got = replace(Kind::Topic, &set, &[("segment.ms", Some("8"))], &broker()).unwrap();
        let want =
            [("retention.ms".to_owned(), None), ("segment.ms".to_owned(), Some("8".to_owned()))];
        assert_eq!(got, want);
    }

    #[test]
    fn appending_to_a_number_of_a_broker_is_an_invalid_config() {
        let append = [change("log.retention.ms", Operation::Append, Some("5"))];
        assert_eq!(
            apply_broker(BrokerLayer::OneBroker, &append, &broker()).unwrap_err().code(),
            40
        );
    }

    #[test]
    fn a_new_topic_takes_no_null() {
        let error = for_new_topic(&[("retention.ms", None)], &broker()).unwrap_err();
        assert_eq!(error.code(), 40);
    }

    #[test]
    fn a_broker_refuses_what_kafka_refuses() {
        use BrokerLayer::{AllBrokers, OneBroker};
        for (layer, name, value, accepted) in [
            (OneBroker, "node.id", "3", false),
            (AllBrokers, "log.dirs", "/x", false),
            (AllBrokers, "ssl.keystore.location", "x", false),
            (OneBroker, "ssl.keystore.location", "x", false),
            (OneBroker, "listener.name.external.ssl.keystore.location", "x", true),
            (AllBrokers, "listener.name.external.ssl.keystore.location", "x", false),
            (AllBrokers, "listeners", "PLAINTEXT://:1", false),
            (OneBroker, "listeners", "PLAINTEXT://:1,PLAINTEXT://:2", false),
            (OneBroker, "listeners", "PLAINTEXT://:7,CONTROLLER://:9093", false),
            (OneBroker, "log.cleaner.threads", "-5", false),
            (OneBroker, "log.cleaner.threads", "2", true),
            (OneBroker, "num.io.threads", "100", false),
            (OneBroker, "num.io.threads", "16", true),
            (OneBroker, "num.io.threads", "3", false),
            (OneBroker, "unknown.to.us", "3", true),
            (OneBroker, "listener.name.external.max.connections", "5", true),
            (OneBroker, "listener.name.external.max.connections", "0", true),
            (AllBrokers, "listener.name.external.max.connections", "5", true),
            (AllBrokers, "listener.name.external.max.connections", "0", false),
            (AllBrokers, "listener.name.external.max.connections.per.ip", "5", false),
            (OneBroker, "leader.replication.throttled.rate", "0", true),
            (OneBroker, "leader.replication.throttled.rate", "10MB", false),
            (OneBroker, "follower.replication.throttled.rate", "-1", false),
            (AllBrokers, "replica.alter.log.dirs.io.max.bytes.per.second", "", false),
            (AllBrokers, "log.retention.ms", "5", true),
            (AllBrokers, "log.retention.ms", "0", false),
            (AllBrokers, "log.cleanup.policy", "compact,delete", true),
            (AllBrokers, "log.cleanup.policy", "compact,compact", false),
        ] {
            let set = [change(name, Operation::Set, Some(value))];
            let got = apply_broker(layer, &set, &broker()).map_err(|e| e.code());
            let want = vec![(name.to_owned(), Some(value.to_owned()))];
            assert_eq!(got, if accepted { Ok(want) } else { Err(42) }, "{layer:?} {name}={value}");
        }
    }

    #[test]
    fn an_override_does_not_hide_a_cluster_wide_connection_limit_of_zero() {
        let (current, _) =
            broker().with_dynamic(Settings::new(), settings(&[("max.connections", "9")]));
        for (value, is_accepted) in [("1", true), ("0", false), (" +00", false)] {
            let set = [change("max.connections", Operation::Set, Some(value))];
            assert_eq!(
                apply_broker(BrokerLayer::AllBrokers, &set, &current).is_ok(),
                is_accepted,
                "{value}"
            );
        }
    }

    #[test]
    fn setting_the_same_broker_value_again_is_written_again() {
        let layer = settings(&[("log.cleaner.threads", "2")]);
        let (current, _) = broker().with_dynamic(Settings::new(), layer);
        let set = [change("log.cleaner.threads", Operation::Set, Some("2"))];
        let got = apply_broker(BrokerLayer::OneBroker, &set, &current).unwrap();
        assert_eq!(got, [("log.cleaner.threads".to_owned(), Some("2".to_owned()))]);
    }
}
