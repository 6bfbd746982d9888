//! Warns of the settings of a profile that have no effect.

use crate::client_properties::is_known_property;
use crate::failure::print_error;
use crate::properties::Properties;
use crate::shared::registry::connection::is_registry_property;

/// The settings that commands read from a profile, apart from those of TLS, SASL, providers and the registry.
const APPLIED: [&str; 7] = [
    "bootstrap.servers",
    "metadata.broker.list",
    "security.protocol",
    "enable.ssl.certificate.verification",
    "ottla.admin.listener",
    "enable.auto.commit",
    "isolation.level",
];

/// Settings, each with those that it overrides.
const PRECEDENCE: &[(&str, &[&str])] = &[
    ("bootstrap.servers", &["metadata.broker.list"]),
    ("sasl.mechanism", &["sasl.mechanisms"]),
    (
        "sasl.jaas.config",
        &[
            "sasl.username",
            "sasl.password",
            "sasl.kerberos.keytab",
            "sasl.kerberos.principal",
            "sasl.oauthbearer.config",
        ],
    ),
    ("sasl.oauthbearer.client.credentials.client.id", &["sasl.oauthbearer.client.id"]),
    ("sasl.oauthbearer.client.credentials.client.secret", &["sasl.oauthbearer.client.secret"]),
    ("ssl.ca.pem", &["ssl.ca.location"]),
    ("ssl.certificate.pem", &["ssl.certificate.location"]),
    ("ssl.key.pem", &["ssl.key.location"]),
    ("schema.registry.basic.auth.user.info", &["basic.auth.user.info"]),
];

/// Checks all settings for precedence, but only the `typed` ones otherwise: a copied file also serves other clients.
pub(super) fn warn_of_ineffective(profile: &str, all: &Properties, typed: &[(String, String)]) {
    let warn = |text: String| print_error(format_args!("ottla: warning: {text}"));
    for (winner, others) in PRECEDENCE {
        let Some(value) = all.first(&[winner]) else { continue };
        for key in others.iter().filter(|key| all.first(&[key]).is_some_and(|own| own != value)) {
            warn(format!(
                "{key} has no effect, because {winner} overrides it; to use it, run `ottla profile set {profile} --unset {winner}`"
            ));
        }
    }
    let protocol = all.first(&["security.protocol"]).unwrap_or("PLAINTEXT");
    // A config provider's placeholder may stand for any protocol.
    let is_placeholder = protocol.contains("${");
    for (key, _) in typed
        .iter()
        .filter(|(key, _)| !APPLIED.contains(&key.as_str()) && !is_registry_property(key))
    {
        if !is_known_property(key) {
            warn(format!(
                "the unknown client property {key} has no effect; use Kafka's names, such as bootstrap.servers"
            ));
            continue;
        }
        match key.split('.').next().unwrap_or_default() {
            "sasl" if !protocol.to_uppercase().contains("SASL") && !is_placeholder => {
                warn(format!(
                    "{key} has no effect with security.protocol={protocol}; use SASL_SSL or SASL_PLAINTEXT"
                ));
            }
            "ssl" if !protocol.to_uppercase().contains("SSL") && !is_placeholder => {
                warn(format!(
                    "{key} has no effect on brokers with security.protocol={protocol}; use SSL or SASL_SSL"
                ));
            }
            "sasl" | "ssl" | "config" => {}
            _ => warn(format!(
                "{key} has no effect in a profile; `topic produce` and `topic consume` take client properties with --property"
            )),
        }
    }
}
