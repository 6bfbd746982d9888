//! The SASL configuration of a listener.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;

use arc_swap::ArcSwap;
use ottla_config::{BrokerConfig, Value};
use ottla_locks::Mutex;
use ottla_security::Secret;
use ottla_security::jaas::{JaasError, Module, Section, SystemProperties};
use ottla_security::kerberos::{RuleError, check_supported};
use ottla_security::sasl::{Bearer, Keys, Mechanism, TokenError, Validator};

use super::kerberos::Kerberos;

const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required \
                            user_NAME=\"PASSWORD\";";

const KERBEROS_MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true \
                               keyTab=\"FILE\" principal=\"kafka/HOST@REALM\";";

/// The callback handler class that accepts unsigned tokens. As in Kafka, a listener also accepts unsigned
/// tokens if it sets neither a handler class nor a JWKS endpoint.
const UNSECURED: &str = "OAuthBearerUnsecuredValidatorCallbackHandler";

/// The settings of a listener with SASL.
pub struct Sasl {
    /// The enabled mechanisms, sorted by name.
    mechanisms: Vec<Mechanism>,
    /// The PLAIN passwords by user name, except blank ones.
    pub(crate) users: BTreeMap<String, Secret>,
    /// The PLAIN or SCRAM principal with which this node authenticates, if this is the inter-broker listener.
    pub(crate) node_principal: Option<String>,
    /// The validator of OAUTHBEARER tokens.
    validator: Option<Validator>,
    /// The JWKS endpoint that serves the token signing keys.
    keys_url: Option<String>,
    keys: ArcSwap<Keys>,
    /// Called when a bearer token's signing key is not in `keys`.
    on_unknown_key: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// The values from [`Self::hold`].
    guards: Mutex<Vec<Box<dyn Send>>>,
    /// The login module of OAUTHBEARER.
    bearer_module: Option<Module>,
    /// The GSSAPI settings, if that mechanism is enabled.
    pub(crate) kerberos: Option<Kerberos>,
    /// `connections.max.reauth.ms` of each mechanism; 0 for no limit.
    sessions_ms: BTreeMap<Mechanism, i64>,
    /// `sasl.server.max.receive.size`.
    pub(crate) message_bytes_max: u32,
    /// `connection.failed.authentication.delay.ms`.
    pub(crate) failure_delay_ms: i64,
}

/// A listener's SASL configuration is incomplete or unsupported.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SaslError {
    /// An enabled mechanism is not supported.
    #[error("{key} contains the unsupported mechanism {mechanism}; supported mechanisms are {}", Mechanism::ALL.map(Mechanism::name).join(", "))]
    Mechanism {
        /// The config key that lists the mechanisms.
        key: String,
        /// The unsupported mechanism.
        mechanism: String,
    },
    /// No mechanism is enabled.
    #[error("{key} is empty, so no client could authenticate on the listener")]
    NoMechanism {
        /// The config key that lists the mechanisms.
        key: String,
    },
    /// An enabled mechanism has no login module.
    #[error(
        "{key} has no login module for the enabled mechanism {mechanism}; set one, for example \
         {example}"
    )]
    NoModule {
        /// The mechanism's `sasl.jaas.config` key.
        key: String,
        /// The mechanism without a module.
        mechanism: Mechanism,
        /// An example of a valid value.
        example: &'static str,
    },
    /// The JAAS configuration is invalid.
    #[error("{key}: {error}")]
    Module {
        /// The config key, or a description of the JAAS file.
        key: String,
        /// The JAAS error.
        error: JaasError,
    },
    /// A Kerberos setting is invalid.
    #[error("{key}: {error}")]
    Kerberos {
        /// The invalid config key.
        key: &'static str,
        /// The parse error.
        error: String,
    },
    /// A required OAUTHBEARER setting is missing.
    #[error("{key} is not set: {why}")]
    Bearer {
        /// The missing config key.
        key: String,
        /// The reason why the key is required.
        why: &'static str,
    },
}

/// The host's authentication settings, which are outside the broker configuration.
#[derive(Debug, Clone, Copy, Default)]
pub struct Machine<'a> {
    /// The contents of the JAAS file, if there is one.
    pub login_file: Option<&'a str>,
    /// The default Kerberos realm, for principals without one.
    pub realm: Option<&'a str>,
}

impl Sasl {
    /// Reads a listener's SASL settings.
    ///
    /// # Errors
    /// A setting is missing, invalid or unsupported.
    pub fn new(
        config: &BrokerConfig,
        listener: &str,
        machine: Machine<'_>,
    ) -> Result<Self, SaslError> {
        Self::with_properties(config, listener, machine, &|_| None)
    }

    /// Like [`Self::new`], with the system properties that the JAAS file may refer to.
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn with_properties(
        config: &BrokerConfig,
        listener: &str,
        machine: Machine<'_>,
        properties: SystemProperties<'_>,
    ) -> Result<Self, SaslError> {
        let prefix = format!("listener.name.{}", listener.to_ascii_lowercase());
        let settings = Settings { config, listener, prefix };
        let mechanisms = mechanisms(&settings)?;
        let mut sasl = Self {
            users: BTreeMap::new(),
            node_principal: None,
            validator: None,
            keys_url: None,
            keys: ArcSwap::default(),
            on_unknown_key: OnceLock::new(),
            guards: Mutex::default(),
            bearer_module: None,
            kerberos: None,
            sessions_ms: BTreeMap::new(),
            // Kafka reads -1 as unlimited. Unauthenticated input stays bounded here, by the default.
            message_bytes_max: u32::try_from(settings.number(None, "sasl.server.max.receive.size"))
                .unwrap_or(512 << 10),
            failure_delay_ms: settings.number(None, "connection.failed.authentication.delay.ms"),
            mechanisms,
        };
        for &mechanism in &sasl.mechanisms {
            let missing = || no_module(listener, mechanism);
            let section =
                login_modules(config, (listener, mechanism), machine.login_file, properties)?;
            let section = section.ok_or_else(missing)?;
            sasl.node_principal =
                sasl.node_principal.or(node_principal(&settings, mechanism, &section));
            let mut modules = section.modules(mechanism);
            match mechanism {
                Mechanism::Plain => {
                    for (option, password) in modules.flat_map(Module::options) {
                        if let Some(user) = option.strip_prefix("user_") {
                            // As in Kafka, if several modules define a user, the first password wins.
                            sasl.users.entry(user.to_owned()).or_insert_with(|| password.into());
                        }
                    }
                }
                Mechanism::OauthBearer => {
                    let (validator, keys_url) = validator(&settings)?;
                    sasl.validator = Some(validator);
                    sasl.keys_url = keys_url;
                    sasl.bearer_module = Some(modules.next().ok_or_else(missing)?.clone());
                }
                Mechanism::Gssapi => {
                    let key = "sasl.kerberos.principal.to.local.rules";
                    let rules = settings.of_mechanism(mechanism, key).unwrap_or("DEFAULT");
                    let kerberos =
                        Kerberos::new(modules.next().ok_or_else(missing)?, rules, machine.realm);
                    let failed =
                        |error: RuleError| SaslError::Kerberos { key, error: error.to_string() };
                    sasl.kerberos = Some(kerberos.map_err(failed)?);
                }
                Mechanism::Scram(_) => {}
            }
            let reauth_ms = settings.number(Some(mechanism), "connections.max.reauth.ms");
            sasl.sessions_ms.insert(mechanism, reauth_ms);
        }
        sasl.users.retain(|_, password| !password.reveal().trim_ascii().is_empty());
        Ok(sasl)
    }

    /// The enabled mechanisms, sorted by name.
    #[must_use]
    pub fn mechanisms(&self) -> &[Mechanism] {
        &self.mechanisms
    }

    /// Whether the listener has a PLAIN password for `user`.
    #[must_use]
    pub fn has_plain_user(&self, user: &str) -> bool {
        self.users.contains_key(user)
    }

    /// The maximum session lifetime in milliseconds (KIP-368); `None` if unlimited.
    pub(crate) fn session_ms(&self, mechanism: Mechanism) -> Option<i64> {
        self.sessions_ms.get(&mechanism).copied().filter(|ms| *ms > 0)
    }

    /// The JWKS endpoint. The embedding server fetches it and calls [`Self::set_keys`].
    #[must_use]
    pub fn keys_url(&self) -> Option<&str> {
        self.keys_url.as_deref()
    }

    /// The Kerberos settings. The embedding server reads the keytab and calls [`Kerberos::set_keytab`].
    #[must_use]
    pub fn kerberos(&self) -> Option<&Kerberos> {
        self.kerberos.as_ref()
    }

    /// Whether bearer tokens without a signature are accepted.
    #[must_use]
    pub fn takes_unsecured_tokens(&self) -> bool {
        self.validator.as_ref().is_some_and(|validator| validator.unsecured)
    }

    /// Replaces the keys that verify bearer tokens.
    pub fn set_keys(&self, keys: Keys) {
        self.keys.store(keys.into());
    }

    /// The login module of OAUTHBEARER. Its options say how to connect to the provider.
    #[must_use]
    pub fn bearer_module(&self) -> Option<&Module> {
        self.bearer_module.as_ref()
    }

    /// Sets the callback for a token that is rejected and whose signing key is unknown. The callback runs on
    /// a network thread and must not block. Later calls of this method have no effect.
    pub fn on_unknown_key(&self, callback: impl Fn() + Send + Sync + 'static) {
        let _ = self.on_unknown_key.set(Box::new(callback));
    }

    /// Keeps `guard` until these settings are dropped, for example to stop a thread that reloads their keys.
    pub fn hold(&self, guard: impl Send + 'static) {
        self.guards.lock().push(Box::new(guard));
    }

    /// Validates a bearer token.
    pub(crate) fn bearer(&self, token: &str, now_ms: i64) -> Result<Bearer, TokenError> {
        let none = || TokenError("the listener does not accept bearer tokens".to_owned());
        let keys = self.keys.load();
        self.validator.as_ref().ok_or_else(none)?.check(&keys, token, now_ms).inspect_err(|_| {
            if let Some(callback) = self.on_unknown_key.get()
                && keys.lacks_key_for(token)
            {
                callback();
            }
        })
    }
}

/// Omits the passwords.
impl fmt::Debug for Sasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sasl").field("mechanisms", &self.mechanisms).finish_non_exhaustive()
    }
}

/// Looks up a setting with the mechanism prefix first, then with the listener prefix, then without a prefix.
struct Settings<'a> {
    config: &'a BrokerConfig,
    listener: &'a str,
    prefix: String,
}

impl<'a> Settings<'a> {
    fn of_mechanism(&self, mechanism: Mechanism, key: &str) -> Option<&'a str> {
        self.config.mechanism_text(self.listener, mechanism.name(), key)
    }

    fn number(&self, mechanism: Option<Mechanism>, key: &str) -> i64 {
        let own = match mechanism {
            Some(mechanism) => self.config.mechanism_number(self.listener, mechanism.name(), key),
            None => self.config.listener_number(self.listener, key),
        };
        own.unwrap_or_else(|| match self.config.value(key) {
            Some(Value::Integer(number)) => *number,
            _ => 0,
        })
    }
}

fn mechanisms(settings: &Settings<'_>) -> Result<Vec<Mechanism>, SaslError> {
    let own = format!("{}.sasl.enabled.mechanisms", settings.prefix);
    let general = "sasl.enabled.mechanisms";
    let (key, names) = match (settings.config.text(&own), settings.config.text(general)) {
        (Some(names), _) => (own, names),
        (None, names) => (general.to_owned(), names.unwrap_or("GSSAPI")),
    };
    let names = names.split(',').map(str::trim).filter(|name| !name.is_empty());
    let known = names.map(|name| {
        let unknown = || SaslError::Mechanism { key: key.clone(), mechanism: name.to_owned() };
        Mechanism::from_name(name).ok_or_else(unknown)
    });
    let mut mechanisms = known.collect::<Result<Vec<_>, _>>()?;
    mechanisms.sort_by_key(|mechanism| mechanism.name());
    mechanisms.dedup();
    if mechanisms.contains(&Mechanism::Gssapi) {
        check_supported()
            .map_err(|error| SaslError::Kerberos { key: general, error: error.to_string() })?;
    }
    if mechanisms.is_empty() { Err(SaslError::NoMechanism { key }) } else { Ok(mechanisms) }
}

/// Returns a mechanism's login modules from its `sasl.jaas.config`, or else from the JAAS file.
///
/// # Errors
/// The modules cannot be read, or Ottla does not implement one of them.
pub fn login_modules(
    config: &BrokerConfig,
    (listener, mechanism): (&str, Mechanism),
    jaas_file: Option<&str>,
    properties: SystemProperties<'_>,
) -> Result<Option<Section>, SaslError> {
    let key = jaas_key(listener, mechanism);
    if let Some(text) = config.text(&key) {
        return Section::parse(text).map(Some).map_err(|error| SaslError::Module { key, error });
    }
    let Some(file) = jaas_file else { return Ok(None) };
    let own = format!("{}.KafkaServer", listener.to_ascii_lowercase());
    Section::find_in_file(file, &[&own, "KafkaServer"], properties).map_err(|error| {
        let key = "the JAAS file (java.security.auth.login.config)".to_owned();
        SaslError::Module { key, error }
    })
}

/// This node's principal, if it authenticates to other brokers with a password, this listener and `mechanism`.
fn node_principal(
    settings: &Settings<'_>,
    mechanism: Mechanism,
    section: &Section,
) -> Option<String> {
    let Settings { config, listener, .. } = settings;
    let is_used = listener.eq_ignore_ascii_case(config.inter_broker_listener())
        && matches!(mechanism, Mechanism::Plain | Mechanism::Scram(_))
        && config.text("sasl.mechanism.inter.broker.protocol")?.trim() == mechanism.name();
    if !is_used {
        return None;
    }
    let user = section.for_client(mechanism)?.option("username")?;
    Some(ottla_security::principal::user(user))
}

fn jaas_key(listener: &str, mechanism: Mechanism) -> String {
    format!("listener.name.{listener}.{mechanism}.sasl.jaas.config").to_ascii_lowercase()
}

fn no_module(listener: &str, mechanism: Mechanism) -> SaslError {
    let example = match mechanism {
        Mechanism::Plain => PLAIN_MODULE,
        Mechanism::Scram(_) => "org.apache.kafka.common.security.scram.ScramLoginModule required;",
        Mechanism::OauthBearer => {
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;"
        }
        Mechanism::Gssapi => KERBEROS_MODULE,
    };
    SaslError::NoModule { key: jaas_key(listener, mechanism), mechanism, example }
}

fn validator(settings: &Settings<'_>) -> Result<(Validator, Option<String>), SaslError> {
    let get = |key: &str| {
        let value = settings.of_mechanism(Mechanism::OauthBearer, key).map(str::trim);
        value.filter(|value| !value.is_empty())
    };
    let class = get("sasl.server.callback.handler.class");
    let url = get("sasl.oauthbearer.jwks.endpoint.url");
    let unsecured = class.map_or(url.is_none(), |class| class.ends_with(UNSECURED));
    let user_claim = get("sasl.oauthbearer.sub.claim.name").unwrap_or("sub").to_owned();
    let missing = |key: &str, why| SaslError::Bearer { key: key.to_owned(), why };
    let expects_validation = get("sasl.oauthbearer.expected.audience").is_some()
        || get("sasl.oauthbearer.expected.issuer").is_some()
        || get("sasl.oauthbearer.jwt.validator.class")
            .is_some_and(|c| c.ends_with("BrokerJwtValidator"));
    if unsecured && class.is_none() && expects_validation {
        let why = "the listener would accept unsigned tokens, although it has an audience, an \
                   issuer or a validator";
        return Err(missing("sasl.oauthbearer.jwks.endpoint.url", why));
    }
    if unsecured {
        let validator =
            Validator { unsecured, audience: None, issuer: None, user_claim, skew_ms: 0 };
        return Ok((validator, None));
    }
    let why = "tokens cannot be validated without signing keys";
    let url = url.ok_or_else(|| missing("sasl.oauthbearer.jwks.endpoint.url", why))?;
    let is_true = |key: &str| get(key).is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let audience = get("sasl.oauthbearer.expected.audience");
    if audience.is_none() && !is_true("sasl.oauthbearer.allow.unverified.audience") {
        let why = "a token for another service would be accepted";
        return Err(missing("sasl.oauthbearer.expected.audience", why));
    }
    let issuer = get("sasl.oauthbearer.expected.issuer");
    if issuer.is_none() && !is_true("sasl.oauthbearer.allow.unverified.issuer") {
        let why = "a token from another issuer would be accepted";
        return Err(missing("sasl.oauthbearer.expected.issuer", why));
    }
    let list = |names: &str| names.split(',').map(|name| name.trim().to_owned()).collect();
    let skew_s =
        settings.number(Some(Mechanism::OauthBearer), "sasl.oauthbearer.clock.skew.seconds");
    let validator = Validator {
        unsecured,
        audience: audience.map(list),
        issuer: issuer.map(str::to_owned),
        user_claim,
        skew_ms: skew_s.saturating_mul(1000),
    };
    Ok((validator, Some(url.to_owned())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sasl(pairs: &[(&str, &str)]) -> Result<Sasl, SaslError> {
        let (config, _) = BrokerConfig::load(None, pairs).unwrap();
        Sasl::new(&config, "CLIENT", Machine::default())
    }

    const PLAIN: (&str, &str) = (
        "listener.name.client.plain.sasl.jaas.config",
        "PlainLoginModule required username=x password=y user_alice=\"pw\";",
    );
    const BEARER: (&str, &str) =
        ("listener.name.client.oauthbearer.sasl.jaas.config", "OAuthBearerLoginModule required;");

    #[test]
    fn an_incomplete_sasl_configuration_is_rejected() {
        let enabled = |names| ("sasl.enabled.mechanisms", names);
        for (pairs, want) in [
            (vec![], "GSSAPI"),
            (vec![enabled("plain"), PLAIN], "plain"),
            (vec![enabled("PLAIN")], "sasl.jaas.config"),
            (vec![enabled("PLAIN,SCRAM-SHA-256"), PLAIN], "scram-sha-256.sasl.jaas.config"),
            (vec![enabled("PLAIN"), (PLAIN.0, "PlainLoginModule required")], "plain.sasl.jaas"),
            (
                vec![
                    enabled("OAUTHBEARER"),
                    BEARER,
                    ("sasl.oauthbearer.jwks.endpoint.url", "file:/keys"),
                ],
                "expected.audience",
            ),
        ] {
            let error = sasl(&pairs).unwrap_err().to_string();
            assert!(error.contains(want), "{pairs:?}: {error}");
        }
    }

    #[test]
    fn a_jaas_file_has_a_module_for_each_mechanism_and_system_properties() {
        let file = "KafkaServer { ScramLoginModule required user_eve=x;
            PlainLoginModule required user_admin=\"${password}\"; PlainLoginModule required user_admin=y; };";
        let machine = Machine { login_file: Some(file), realm: None };
        let enabled =
            |names| BrokerConfig::load(None, &[("sasl.enabled.mechanisms", names)]).unwrap().0;
        let defined = |_: &str| Some("secret".to_owned());
        let config = enabled("PLAIN,SCRAM-SHA-512");
        let found = Sasl::with_properties(&config, "CLIENT", machine, &defined).unwrap();
        assert!(found.users["admin"].is(b"secret") && found.users.len() == 1);
        assert!(Sasl::new(&config, "CLIENT", machine).is_err(), "the property is undefined");
        let unsecured = Sasl::with_properties(&enabled("OAUTHBEARER"), "CLIENT", machine, &defined);
        assert!(matches!(unsecured, Err(SaslError::NoModule { .. })));
    }

    #[test]
    fn users_and_tokens_are_those_of_the_settings() {
        let own = ("listener.name.client.sasl.enabled.mechanisms", "PLAIN, OAUTHBEARER");
        let found = sasl(&[PLAIN, BEARER, own, ("connections.max.reauth.ms", "7")]).unwrap();
        assert_eq!(found.mechanisms(), [Mechanism::OauthBearer, Mechanism::Plain]);
        assert!(found.users["alice"].is(b"pw") && found.users.len() == 1);
        assert_eq!(found.session_ms(Mechanism::Plain), Some(7));
        assert!(found.takes_unsecured_tokens() && found.keys_url().is_none());
        let signed = [
            BEARER,
            ("sasl.enabled.mechanisms", "OAUTHBEARER"),
            ("listener.name.client.oauthbearer.sasl.oauthbearer.jwks.endpoint.url", "file:/keys"),
            ("sasl.oauthbearer.expected.audience", "a, b"),
            ("sasl.oauthbearer.expected.issuer", "me"),
        ];
        let found = sasl(&signed).unwrap();
        assert_eq!(found.keys_url(), Some("file:/keys"));
        let validator = found.validator.unwrap();
        assert_eq!(validator.audience, Some(vec!["a".to_owned(), "b".to_owned()]));
        assert_eq!((validator.unsecured, validator.skew_ms), (false, 30_000));
    }
}
