//! Finds the unsafe settings that depend on more than the configuration: JVM options, login modules and name lookups.
//!
//! See [`BrokerConfig::unsafe_settings`] for their consequences.

use ottla_broker::security::Sasl;
use ottla_client::java::{self, Definition, JvmOptions, KAFKA_OPTS};
use ottla_config::{BrokerConfig, Source};
use ottla_security::sasl::Mechanism;

use crate::network::host_limits::HostLimits;
use crate::security::sasl;

const HANDLER: &str = "sasl.server.callback.handler.class";
const UNSECURED_HANDLER: &str = "org.apache.kafka.common.security.oauthbearer.internals.unsecured.\
                                 OAuthBearerUnsecuredValidatorCallbackHandler";

/// The starts of the lines in a file of security properties that affect TLS.
const RESTRICTIONS: [&str; 6] =
    ["fips.", "include", "jdk.certpath.", "jdk.tls.", "ocsp.", "security.provider."];

/// A setting's name and its problem.
type Problem = (String, String);

/// Returns the configuration of a node on this machine, with all its unsafe settings.
pub(crate) fn review(config: &BrokerConfig) -> BrokerConfig {
    let mut config = review_settings(config);
    let hosts = HostLimits::resolve(&config).problem;
    let hosts = hosts.map(|problem| ("max.connections.per.ip.overrides".to_owned(), problem));
    let options = jvm_problems(&config, &JvmOptions::from_env());
    config.add_unsafe_settings(hosts.into_iter().chain(options));
    config
}

/// Like [`review`], for a node on another machine.
pub(super) fn review_settings(config: &BrokerConfig) -> BrokerConfig {
    let listeners = sasl::settings_of_listeners(config);
    let mut reviewed = config.clone();
    reviewed.add_unsafe_settings(
        listeners.iter().filter_map(|(name, sasl)| unsigned_tokens(config, name, sasl)),
    );
    reviewed
}

/// Unsigned tokens are safe only as the explicit choice of a test.
fn unsigned_tokens(config: &BrokerConfig, listener: &str, sasl: &Sasl) -> Option<Problem> {
    let handler = config.mechanism_text(listener, Mechanism::OauthBearer.name(), HANDLER);
    if !sasl.takes_unsecured_tokens() || handler.is_some_and(|class| !class.is_empty()) {
        return None;
    }
    let prefix = format!("listener.name.{}.oauthbearer", listener.to_ascii_lowercase());
    let key = format!("{prefix}.sasl.oauthbearer.jwks.endpoint.url");
    let problem = format!(
        "listener {listener} accepts unsigned bearer tokens, with which any client can be any user; set {key} or, for a \
         test, {prefix}.{HANDLER}={UNSECURED_HANDLER}"
    );
    Some((key, problem))
}

/// Whether the node reads the file that the option names, through the option or through Kerberos's own variable.
fn is_krb5_conf_read(option: &Definition) -> bool {
    option.variable == KAFKA_OPTS || std::env::var("KRB5_CONFIG").is_ok_and(|it| it == option.value)
}

/// Finds the system properties with which Kafka would reject something that this node accepts.
fn jvm_problems(config: &BrokerConfig, options: &JvmOptions) -> Vec<Problem> {
    let listeners = sasl::settings_of_listeners(config);
    let mechanisms: Vec<Mechanism> =
        listeners.iter().flat_map(|(_, sasl)| sasl.mechanisms()).copied().collect();
    let modules: Vec<&str> = mechanisms.iter().map(|mechanism| login_module(*mechanism)).collect();
    let urls =
        values(config, |key| key.contains("sasl.oauthbearer.") && key.ends_with(".endpoint.url"));
    let providers =
        values(config, |key| key.starts_with("config.providers.") && key.ends_with(".class"));
    let has_tls = config.listeners().any(|listener| listener.protocol.has_tls());
    let has_own_trust = values(config, |key| key.ends_with("sasl.jaas.config"))
        .iter()
        .any(|it| it.contains("ssl.truststore."));
    let has_https = !has_own_trust && urls.iter().any(|url| url.starts_with("https:"));
    let has_kerberos = mechanisms.contains(&Mechanism::Gssapi);

    let mut problems = Vec::new();
    let mut check = |name: &str, is_violated: &dyn Fn(&Definition) -> bool, advice: &str| {
        if let Some(Definition { variable, .. }) = options.definition(name).filter(is_violated) {
            problems
                .push((name.to_owned(), format!("-D{name} in {variable} has no effect; {advice}")));
        }
    };
    let own_settings =
        "restrict TLS with the ssl.* settings, and remove the property from Ottla's environment";
    check("java.security.properties", &|it| has_tls && restricts_tls(it), own_settings);
    let moved = "move it to KAFKA_OPTS";
    check("javax.net.ssl.trustStore", &|it| has_https && it.variable != KAFKA_OPTS, moved);
    check("java.security.krb5.conf", &|it| has_kerberos && !is_krb5_conf_read(it), moved);
    let conflict = "it forbids what this node's configuration uses, so change one of the two";
    let lacks_any =
        |it: &Definition, used: &[&str]| !lists(it, "*") && used.iter().any(|one| !lists(it, one));
    check(
        "org.apache.kafka.disallowed.login.modules",
        &|it| modules.iter().any(|one| lists(it, one)),
        conflict,
    );
    check("org.apache.kafka.allowed.login.modules", &|it| lacks_any(it, &modules), conflict);
    check("org.apache.kafka.sasl.oauthbearer.allowed.urls", &|it| lacks_any(it, &urls), conflict);
    check("org.apache.kafka.automatic.config.providers", &|it| lacks_any(it, &providers), conflict);
    problems
}

/// Whether a file of security properties may restrict TLS. Many only set the lifetime of cached host names.
fn restricts_tls(definition: &Definition) -> bool {
    let Ok(text) = std::fs::read_to_string(java::path(&definition.value)) else { return true };
    let is_restriction =
        |line: &str| RESTRICTIONS.iter().any(|start| line.trim_start().starts_with(start));
    text.lines().any(is_restriction)
}

/// The static values of the selected keys.
fn values(config: &BrokerConfig, is_selected: impl Fn(&str) -> bool) -> Vec<&str> {
    let file = config.layer(Source::StaticBroker).into_iter().flatten();
    file.filter(|(key, _)| is_selected(key))
        .map(|(_, value)| value.trim())
        .filter(|value| !value.is_empty())
        .collect()
}

fn lists(definition: &Definition, item: &str) -> bool {
    definition.value.split(',').any(|listed| listed.trim() == item)
}

const fn login_module(mechanism: Mechanism) -> &'static str {
    match mechanism {
        Mechanism::Plain => "org.apache.kafka.common.security.plain.PlainLoginModule",
        Mechanism::Scram(_) => "org.apache.kafka.common.security.scram.ScramLoginModule",
        Mechanism::OauthBearer => {
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"
        }
        Mechanism::Gssapi => "com.sun.security.auth.module.Krb5LoginModule",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const URL: (&str, &str) = ("sasl.oauthbearer.jwks.endpoint.url", "https://localhost/keys");

    fn oauth(more: &[(&str, &str)]) -> BrokerConfig {
        let base = [
            ("listener.security.protocol.map", "PLAINTEXT:SASL_SSL,CONTROLLER:PLAINTEXT"),
            ("sasl.enabled.mechanisms", "OAUTHBEARER"),
            ("sasl.mechanism.inter.broker.protocol", "OAUTHBEARER"),
            ("sasl.oauthbearer.allow.unverified.audience", "true"),
            ("sasl.oauthbearer.allow.unverified.issuer", "true"),
        ];
        BrokerConfig::load(None, &[&base, more].concat()).unwrap().0
    }

    #[test]
    fn unsigned_tokens_must_be_chosen_by_name() {
        let count = |more| review_settings(&oauth(more)).unsafe_settings().len();
        assert_eq!([count(&[]), count(&[URL]), count(&[(HANDLER, UNSECURED_HANDLER)])], [1, 0, 0]);
    }

    #[test]
    fn a_restriction_of_the_jvm_is_unsafe_unless_the_node_observes_it() {
        let module = login_module(Mechanism::OauthBearer);
        for (variable, option, is_unsafe) in [
            ("JAVA_TOOL_OPTIONS", "java.security.properties=/a", true),
            ("EXTRA_ARGS", "javax.net.ssl.trustStore=/a", true),
            (KAFKA_OPTS, "javax.net.ssl.trustStore=/a", false),
            ("EXTRA_ARGS", "java.security.krb5.conf=/a", false),
            (KAFKA_OPTS, &format!("org.apache.kafka.disallowed.login.modules=a,{module}"), true),
            (KAFKA_OPTS, &format!("org.apache.kafka.allowed.login.modules={module}"), false),
            (KAFKA_OPTS, "org.apache.kafka.sasl.oauthbearer.allowed.urls=https://other/keys", true),
            (
                KAFKA_OPTS,
                "org.apache.kafka.sasl.oauthbearer.allowed.urls=https://localhost/keys",
                false,
            ),
        ] {
            let options = JvmOptions::new(|name| (name == variable).then(|| format!("-D{option}")));
            assert_eq!(
                jvm_problems(&oauth(&[URL]), &options).len(),
                usize::from(is_unsafe),
                "{option}"
            );
        }
    }
}
