//! Settings that name Java classes. Ottla cannot load a class, so each such setting is classified here.
//!
//! The key table decides which settings name a class. A setting that [`RULES`] does not list accepts only its
//! default, so a new key fails closed.

use crate::def::{KeyDef, Type};
use crate::keys::Kind;
use crate::topic_limits::{PARTITIONS_MAX, POLICY_CLASS, REPLICATION_FACTOR_MIN};
use crate::value::trim;

/// The handling of the Java class that a setting names.
#[derive(Clone, Copy)]
enum Rule {
    /// The class takes part in authentication, authorization or policy. Only these built-in classes are accepted.
    Only(&'static [BuiltIn]),
    /// Ignoring the class does not change who may connect or what they may do.
    Harmless,
    /// The value lists provider names; `providers` checks their classes.
    ProviderNames,
}

/// A class of Kafka whose behavior Ottla implements: the start of the names of the SASL mechanisms that it serves
/// (empty for all), and its name after [`PACKAGE`].
type BuiltIn = (&'static str, &'static str);

const PACKAGE: &str = "org.apache.kafka.";

pub(crate) const MECHANISMS: [&str; 5] =
    ["plain", "scram-sha-256", "scram-sha-512", "oauthbearer", "gssapi"];

const SERVER_HANDLERS: &[BuiltIn] = &[
    ("plain", "common.security.plain.internals.PlainServerCallbackHandler"),
    ("scram", "common.security.scram.internals.ScramServerCallbackHandler"),
    ("gssapi", "common.security.authenticator.SaslServerCallbackHandler"),
    ("oauthbearer", "common.security.oauthbearer.OAuthBearerValidatorCallbackHandler"),
    ("oauthbearer", "common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler"),
    (
        "oauthbearer",
        "common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler",
    ),
];

const CLIENT_HANDLERS: &[BuiltIn] = &[
    ("", "common.security.authenticator.SaslClientCallbackHandler"),
    ("gssapi", "common.security.kerberos.KerberosClientCallbackHandler"),
    ("oauthbearer", "common.security.oauthbearer.internals.OAuthBearerSaslClientCallbackHandler"),
];

const LOGIN_HANDLERS: &[BuiltIn] = &[
    ("", "common.security.authenticator.AbstractLogin$DefaultLoginCallbackHandler"),
    ("oauthbearer", "common.security.oauthbearer.OAuthBearerLoginCallbackHandler"),
    ("oauthbearer", "common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler"),
    (
        "oauthbearer",
        "common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredLoginCallbackHandler",
    ),
];

const LOGINS: &[BuiltIn] = &[
    ("", "common.security.authenticator.DefaultLogin"),
    ("gssapi", "common.security.kerberos.KerberosLogin"),
    ("oauthbearer", "common.security.oauthbearer.internals.OAuthBearerRefreshingLogin"),
];

const JWT_RETRIEVERS: &[BuiltIn] = &[
    ("", "common.security.oauthbearer.DefaultJwtRetriever"),
    ("", "common.security.oauthbearer.ClientCredentialsJwtRetriever"),
    ("", "common.security.oauthbearer.FileJwtRetriever"),
];

const JWT_VALIDATORS: &[BuiltIn] = &[
    ("", "common.security.oauthbearer.DefaultJwtValidator"),
    ("", "common.security.oauthbearer.BrokerJwtValidator"),
];

const RULES: &[(&str, Rule)] = &[
    ("authorizer.class.name", Rule::Only(&[("", "metadata.authorizer.StandardAuthorizer")])),
    (
        "principal.builder.class",
        Rule::Only(&[("", "common.security.authenticator.DefaultKafkaPrincipalBuilder")]),
    ),
    (
        "ssl.engine.factory.class",
        Rule::Only(&[("", "common.security.ssl.DefaultSslEngineFactory")]),
    ),
    ("sasl.server.callback.handler.class", Rule::Only(SERVER_HANDLERS)),
    ("sasl.client.callback.handler.class", Rule::Only(CLIENT_HANDLERS)),
    ("sasl.login.callback.handler.class", Rule::Only(LOGIN_HANDLERS)),
    ("sasl.login.class", Rule::Only(LOGINS)),
    ("sasl.oauthbearer.jwt.retriever.class", Rule::Only(JWT_RETRIEVERS)),
    ("sasl.oauthbearer.jwt.validator.class", Rule::Only(JWT_VALIDATORS)),
    ("security.providers", Rule::Only(&[])),
    (POLICY_CLASS, Rule::Only(&[])),
    ("alter.config.policy.class.name", Rule::Only(&[])),
    ("client.quota.callback.class", Rule::Only(&[])),
    ("config.providers", Rule::ProviderNames),
    ("metric.reporters", Rule::Harmless),
    ("kafka.metrics.reporters", Rule::Harmless),
    ("replica.selector.class", Rule::Harmless),
    ("group.share.persister.class.name", Rule::Harmless),
    ("group.share.dlq.manager.class.name", Rule::Harmless),
    ("group.streams.topology.description.plugin.class", Rule::Harmless),
    // These two matter only with tiered storage, and `remote_storage` checks them then.
    ("remote.log.storage.manager.class.name", Rule::Harmless),
    ("remote.log.metadata.manager.class.name", Rule::Harmless),
];

/// Why Ottla rejects the class in a setting, or `None`. The name may have any listener and mechanism prefix.
pub(crate) fn problem(name: &str, value: &str) -> Option<String> {
    let class = trim(value);
    let (row, prefix) = Kind::Broker.keys().find_map(|row| {
        let prefix = name.strip_suffix(row.name)?;
        (is_prefix(prefix) && names_class(row)).then_some((row, prefix))
    })?;
    if class.is_empty() || row.default.text() == Some(class) {
        return None;
    }
    let built_in = match rule(row).unwrap_or(Rule::Only(&[])) {
        Rule::Only(built_in) => built_in,
        Rule::Harmless | Rule::ProviderNames => return None,
    };
    let mechanism = mechanism(prefix);
    let accepted: Vec<String> = built_in
        .iter()
        .filter(|(serves, _)| mechanism.is_none_or(|mechanism| mechanism.starts_with(serves)))
        .map(|(_, class)| format!("{PACKAGE}{class}"))
        .collect();
    if accepted.iter().any(|accepted| accepted == class) {
        return None;
    }
    if accepted.iter().any(|accepted| accepted == class.trim_matches(['"', '\''])) {
        return Some(format!("{name}={class}: the quotes are part of the value; remove them"));
    }
    let advice = match accepted.as_slice() {
        [] if row.name == POLICY_CLASS => format!(
            "Remove the setting if the limits {REPLICATION_FACTOR_MIN} and {PARTITIONS_MAX} can \
             replace the class"
        ),
        [] => "Remove the setting only if you do not need the class".to_owned(),
        all => format!("Use {}, or remove the setting if you do not need it", all.join(" or ")),
    };
    Some(format!(
        "{name}={}: Java classes cannot be loaded, and ignoring this one would change \
         authentication, authorization or policy. {advice}",
        crate::error::shorten(class)
    ))
}

/// Kafka declares some class settings as strings or lists, so the name and [`RULES`] count too.
fn names_class(row: &KeyDef) -> bool {
    row.ty == Type::Class
        || row.name.ends_with(".class")
        || row.name.ends_with(".class.name")
        || rule(row).is_some()
}

fn rule(row: &KeyDef) -> Option<Rule> {
    RULES.iter().find(|(name, _)| *name == row.name).map(|(_, rule)| *rule)
}

/// Other prefixes belong to the embedded clients of plugins, which Ottla does not run.
fn is_prefix(prefix: &str) -> bool {
    let Some(prefix) = prefix.strip_suffix('.') else { return prefix.is_empty() };
    prefix.starts_with("listener.name.")
        || MECHANISMS.iter().any(|mechanism| mechanism.eq_ignore_ascii_case(prefix))
}

/// The mechanism in a prefix. A listener may have the name of a mechanism, so the first part does not count.
fn mechanism(prefix: &str) -> Option<&'static str> {
    let (_, last) = prefix.strip_prefix("listener.name.")?.strip_suffix('.')?.rsplit_once('.')?;
    MECHANISMS.into_iter().find(|mechanism| mechanism.eq_ignore_ascii_case(last))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::def::Support;

    #[test]
    fn every_key_that_names_a_class_is_classified() {
        for row in Kind::Broker.keys() {
            let needs_rule = names_class(row) || row.doc.contains("Java class");
            assert_eq!(needs_rule, rule(row).is_some(), "{}", row.name);
            if let Some(Rule::Only(_)) = rule(row) {
                assert!(matches!(row.support, Support::Read | Support::Refused), "{}", row.name);
            }
        }
        assert!(RULES.iter().all(|(name, _)| Kind::Broker.find(name).is_some()));
    }

    #[test]
    fn a_custom_class_is_rejected_with_any_prefix() {
        for (key, rule) in RULES {
            for prefix in [
                "",
                "plain.",
                "listener.name.client.",
                "listener.name.CLIENT.SCRAM-SHA-512.",
                "listener.name.a.b.oauthbearer.",
                "listener.name.client.custom-mechanism.",
            ] {
                let name = format!("{prefix}{key}");
                let rejected = problem(&name, " com.example.Custom");
                assert_eq!(rejected.is_some(), matches!(rule, Rule::Only(_)), "{name}");
                assert_eq!(problem(&name, " "), None, "{name}");
            }
        }
        assert_eq!(problem("my.reporter.sasl.login.class", "com.example.Custom"), None);
    }

    #[test]
    fn a_built_in_class_is_accepted_for_its_own_mechanism_and_by_its_full_name() {
        let plain = "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler";
        for (prefix, class, is_accepted) in [
            ("client.plain", plain, true),
            ("gssapi", plain, true),
            ("client.oauthbearer", plain, false),
            ("client.plain", "com.example.PlainServerCallbackHandler", false),
        ] {
            let name = format!("listener.name.{prefix}.sasl.server.callback.handler.class");
            assert_eq!(problem(&name, class).is_none(), is_accepted, "{name}={class}");
        }
    }
}
