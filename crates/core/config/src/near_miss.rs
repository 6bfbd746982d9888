//! Recognizes an unknown key as a misspelled security or durability setting.
//!
//! Other unknown keys may belong to a plug-in or to another vendor's broker, and only cause a warning.

use crate::advice::{UNDECLARED, is_known, plain, typo_of};
use crate::keys::Kind;

/// The starts of the names of the settings that restrict access, or that keep records.
const PROTECTIVE: [&str; 22] = [
    "allow.everyone.",
    "authorizer.",
    "connections.max.reauth.",
    "default.replication.factor",
    "delegation.token.",
    "listener.security.",
    "log.cleanup.policy",
    "log.dir",
    "log.flush.interval.",
    "log.retention.hours",
    "log.retention.minutes",
    "log.retention.ms",
    "max.connection",
    "min.insync.",
    "offsets.topic.replication.",
    "ottla.audit.",
    "sasl.",
    "ssl.",
    "super.users",
    "transaction.state.log.min.",
    "transaction.state.log.replication.",
    "unclean.leader.election.enable",
];

/// Other names that people use for these settings.
const ALIASES: [(&str, &str); 4] = [
    ("flush.messages", "log.flush.interval.messages"),
    ("flush.ms", "log.flush.interval.ms"),
    ("min.isr", "min.insync.replicas"),
    ("ssl.client.cert.auth", "ssl.client.auth"),
];

/// Other programs' settings that only resemble these. Bitnami's files name the directory of text logs so.
const UNRELATED: [&str; 1] = ["logs.dir"];

/// Switches that Kafka lacks. While they are `false`, they ask for nothing.
const SWITCHES: [&str; 2] = ["sasl.enabled", "ssl.enabled"];

/// Words that people append to the name of a switch.
const SUFFIXES: [&str; 3] = [".enable", ".enabled", ".required"];

/// Whether a declared key restricts access, or keeps records.
pub(crate) fn is_protective(key: &str) -> bool {
    PROTECTIVE.iter().any(|start| key.starts_with(start))
}

/// Says which security or durability setting an unknown key resembles; `None` if the key is known, or resembles none.
#[must_use]
pub fn near_miss(name: &str, value: &str) -> Option<String> {
    let (spelled, value) = (plain(name), value.trim());
    let is_off =
        value.is_empty() || (SWITCHES.contains(&&*spelled) && value.eq_ignore_ascii_case("false"));
    if is_off || is_known(name) || UNRELATED.contains(&&*spelled) {
        return None;
    }
    let advice = match meant_key(&spelled) {
        Some(key) => key.to_owned(),
        None => format!("listener.name.NAME.{}", meant_listener_key(&spelled)?),
    };
    Some(format!(
        "{name} is not a broker configuration key, and has no effect; write {advice}, or remove it"
    ))
}

fn meant_key(name: &str) -> Option<&'static str> {
    let known = || Kind::Broker.keys().map(|row| row.name).chain(UNDECLARED);
    let alias = ALIASES.iter().find(|(alias, _)| *alias == name).map(|(_, key)| *key);
    let by_words = || known().find(|key| is_protective(key) && differs_in_last_word(name, key));
    alias.or_else(|| typo_of(name, known())).or_else(by_words).filter(|key| is_protective(key))
}

/// Looks behind a listener's prefix, which may itself be misspelled.
fn meant_listener_key(name: &str) -> Option<&'static str> {
    let rest = name.strip_prefix("listener")?;
    rest.match_indices('.').find_map(|(at, _)| meant_key(rest.get(at + 1..)?))
}

/// Whether `name` lacks the last word of `key`, or prolongs it.
fn differs_in_last_word(name: &str, key: &str) -> bool {
    if let Some(added) = name.strip_prefix(key) {
        return !added.contains('.') || SUFFIXES.contains(&added);
    }
    name.contains('.') && key.rsplit_once('.').is_some_and(|(start, _)| start == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelled_protection_names_its_key() {
        for (name, meant) in [
            ("ssl.client.authentication", "ssl.client.auth"),
            ("ssl.client.auth.required", "ssl.client.auth"),
            ("SSL_CLIENT_AUTH", "ssl.client.auth"),
            ("authorizer.class", "authorizer.class.name"),
            ("authoriser.class.name", "authorizer.class.name"),
            ("ssl.enabled", "ssl.enabled.protocols"),
            ("super.user", "super.users"),
            ("min.in.sync.replicas", "min.insync.replicas"),
            ("flush.messages", "log.flush.interval.messages"),
            ("log.retention.hour", "log.retention.hours"),
            ("listener.name.client.ssl.clientauth", "listener.name.NAME.ssl.client.auth"),
            ("listeners.name.client.ssl.client.auth", "listener.name.NAME.ssl.client.auth"),
        ] {
            let message = near_miss(name, "true").unwrap_or_else(|| panic!("{name} passes"));
            assert!(message.contains(&format!("write {meant},")), "{message}");
        }
    }

    #[test]
    fn the_keys_of_clients_vendors_and_other_features_pass() {
        for name in [
            "ssl.client.auth",
            "num.partition",
            "security.protocol",
            "sasl.mechanism",
            "ssl.ca.location",
            "ssl.keystore.filename",
            "ssl.key.credentials",
            "zookeeper.ssl.client.enable",
            "confluent.authorizer.access.rule.providers",
            "confluent.license.topic.replication.factor",
            "confluent.metrics.reporter.ssl.truststore.location",
            "listener.name.internal.oauthbearer.principal.claim",
            "log4j.dir",
            "logs.dir",
            "ssl.enabled",
            "rsm.config.storage.s3.bucket.name",
        ] {
            assert_eq!(near_miss(name, "false"), None);
        }
    }
}
