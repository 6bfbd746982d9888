//! A client's TLS and SASL settings. The setting names of both Kafka's Java clients and librdkafka are
//! accepted, so that existing configuration files work.

use std::sync::Arc;

use ottla_security::jaas::{Module, Section};
use ottla_security::sasl::client::Credentials;
use ottla_security::sasl::{Hash, Mechanism};
use rustls::ClientConfig;

use crate::auth::token::Provider;
use crate::auth::{kerberos, tls};
use crate::failure::{Failure, Outcome};
use crate::java;
use crate::properties::Properties;
use crate::transport::Connector;

/// The security settings of a client's connections. The default is plaintext without authentication.
#[derive(Debug, Default)]
pub struct Access {
    pub(crate) login: Option<Login>,
    /// The trusted CAs and the client certificate; `None` for plaintext.
    pub(crate) tls: Option<Arc<ClientConfig>>,
    /// A custom transport that replaces TCP connections.
    pub(crate) dial: Option<Arc<dyn Connector>>,
    /// The `client.id`; `None` for [`CLIENT_ID`](crate::CLIENT_ID).
    pub(crate) client_id: Option<String>,
    /// The `request.timeout.ms`; `None` derives it from the timeout of an operation.
    pub(crate) request_timeout: Option<std::time::Duration>,
    /// The option that takes the client configuration, for advice; `None` for the usual one.
    pub(crate) config_option: Option<&'static str>,
}

/// The SASL mechanism and the source of its credentials.
#[derive(Debug)]
pub(crate) struct Login {
    pub(crate) mechanism: Mechanism,
    source: Source,
}

#[derive(Debug)]
enum Source {
    Static(Credentials),
    /// OAuth tokens from an endpoint or a file.
    Provider(Provider),
    /// Kerberos tickets from a keytab or a credential cache.
    Kerberos(kerberos::User),
}

impl Access {
    /// Uses a custom transport, which is responsible for authentication.
    #[must_use]
    pub fn with_connector(dial: Arc<dyn Connector>) -> Self {
        Self { dial: Some(dial), ..Self::default() }
    }

    /// Reads `security.protocol` and the TLS and SASL settings that it requires.
    ///
    /// # Errors
    /// A message that names the invalid or missing setting.
    pub fn new(settings: &Properties) -> Result<Self, String> {
        let protocol = settings.first(&["security.protocol"]).unwrap_or("PLAINTEXT");
        let (has_tls, has_login) = match protocol.to_ascii_uppercase().as_str() {
            "PLAINTEXT" => (false, false),
            "SSL" => (true, false),
            "SASL_PLAINTEXT" => (false, true),
            "SASL_SSL" => (true, true),
            _ => {
                return Err(format!(
                    "invalid security.protocol={protocol}: expected PLAINTEXT, SSL, \
                     SASL_PLAINTEXT or SASL_SSL"
                ));
            }
        };
        if has_tls {
            java::JvmOptions::from_env().check_revocation()?;
        }
        let login = has_login.then(|| Login::new(settings)).transpose()?;
        let tls = has_tls.then(|| tls::config(settings)).transpose()?;
        Ok(Self { login, tls, ..Self::default() })
    }

    /// Sets the `client.id` of all requests.
    #[must_use]
    pub fn with_client_id(self, id: Option<&str>) -> Self {
        Self { client_id: id.map(str::to_owned), ..self }
    }

    /// Sets the time limit of one attempt.
    #[must_use]
    pub fn with_request_timeout(self, request_timeout: Option<std::time::Duration>) -> Self {
        Self { request_timeout, ..self }
    }

    /// Sets the option that error messages name for the client configuration.
    #[must_use]
    pub fn with_config_option(self, config_option: Option<&'static str>) -> Self {
        Self { config_option, ..self }
    }

    /// Returns the same settings without SASL.
    pub(crate) fn without_sasl(&self) -> Self {
        Self { tls: self.tls.clone(), dial: self.dial.clone(), ..Self::default() }
    }

    /// Whether connections are encrypted.
    pub fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Whether the login uses SCRAM, which never sends the password.
    pub fn uses_scram(&self) -> bool {
        self.scram_hash().is_some()
    }

    /// The hash function of a login with SCRAM.
    pub fn scram_hash(&self) -> Option<Hash> {
        match self.login.as_ref()?.mechanism {
            Mechanism::Scram(hash) => Some(hash),
            _ => None,
        }
    }

    /// The user of a login with SCRAM.
    pub fn scram_user(&self) -> Option<&str> {
        self.scram_hash()?;
        match &self.login.as_ref()?.source {
            Source::Static(Credentials::Password { user, .. }) => Some(user),
            _ => None,
        }
    }

    /// Returns the SASL credentials as `USER:PASSWORD` or `Bearer TOKEN`; `None` if HTTP cannot carry them.
    ///
    /// # Errors
    /// The token cannot be fetched.
    pub async fn http_login(&self) -> Outcome<Option<String>> {
        let Some(login) = self.login.as_ref().filter(|login| login.mechanism != Mechanism::Gssapi)
        else {
            return Ok(None);
        };
        Ok(match login.credentials("").await? {
            Credentials::Password { user, password, .. } => {
                Some(format!("{user}:{}", String::from_utf8_lossy(password.reveal())))
            }
            Credentials::Bearer(token) => {
                Some(format!("Bearer {}", String::from_utf8_lossy(token.reveal())))
            }
            _ => None,
        })
    }

    /// Describes the SASL login as "PRINCIPAL with MECHANISM"; `None` without SASL.
    pub fn describe_login(&self) -> Option<String> {
        self.login.as_ref().map(|login| format!("{} with {}", login.principal(), login.mechanism))
    }
}

impl Login {
    fn new(settings: &Properties) -> Result<Self, String> {
        let names = Mechanism::ALL.map(Mechanism::name).join(", ");
        let name = settings.first(&["sasl.mechanism", "sasl.mechanisms"]).ok_or_else(|| {
            format!("sasl.mechanism is missing; set it to the server's mechanism, one of {names}")
        })?;
        let mechanism = Mechanism::from_name(name)
            .ok_or_else(|| format!("unsupported sasl.mechanism={name}: expected one of {names}"))?;
        let source = match mechanism {
            Mechanism::OauthBearer => bearer(settings)?,
            Mechanism::Gssapi => Source::Kerberos(kerberos_user(settings)?),
            _ => Source::Static(password(mechanism, settings)?),
        };
        Ok(Self { mechanism, source })
    }

    /// Returns current credentials for the server at `host`, fetching a token or ticket if necessary.
    pub(crate) async fn credentials(&self, host: &str) -> Outcome<Credentials> {
        let credentials = match &self.source {
            Source::Static(credentials) => Ok(credentials.clone()),
            Source::Provider(provider) => provider.token().await.map(Credentials::Bearer),
            Source::Kerberos(user) => user.credentials(host).await,
        };
        credentials.map_err(Failure::Access)
    }

    /// Records that a server rejected the credentials, so that the token or ticket is renewed.
    pub(crate) fn rejected(&self) {
        match &self.source {
            Source::Kerberos(user) => user.clear_tickets(),
            Source::Provider(provider) => provider.rejected(),
            Source::Static(_) => {}
        }
    }

    /// The client's identity, for messages.
    pub(crate) fn principal(&self) -> &str {
        match &self.source {
            Source::Static(Credentials::Password { user, .. } | Credentials::Unsecured(user)) => {
                user
            }
            Source::Provider(provider) => provider.client(),
            Source::Kerberos(user) => user.name(),
            _ => "the token's principal",
        }
    }
}

fn password(mechanism: Mechanism, settings: &Properties) -> Result<Credentials, String> {
    if let Some(module) = module(mechanism, settings)? {
        return Credentials::from_module(mechanism, &module).map_err(|error| {
            format!("sasl.jaas.config: {error}: add {}=\"...\" before the semicolon", error.option)
        });
    }
    let password = settings.get("sasl.password").filter(|text| !text.is_empty());
    match (settings.first(&["sasl.username"]), password) {
        (Some(user), Some(password)) => Ok(Credentials::Password {
            user: user.to_owned(),
            // A config provider returns a file with its final newline, which a container's node removes too.
            password: password.trim_end_matches(['\r', '\n']).into(),
            is_token: false,
        }),
        (Some(_), None) => Err("sasl.password is missing; sasl.username requires it".to_owned()),
        (None, Some(_)) => Err("sasl.username is missing; sasl.password requires it".to_owned()),
        (None, None) => Err(format!(
            "{mechanism} authentication requires a username and a password; set sasl.username and \
             sasl.password, or sasl.jaas.config as for Java clients"
        )),
    }
}

fn bearer(settings: &Properties) -> Result<Source, String> {
    let module = module(Mechanism::OauthBearer, settings)?;
    if let Some(url) = settings.first(&["sasl.oauthbearer.token.endpoint.url"]) {
        return Provider::new(url, settings, module.as_ref()).map(Source::Provider);
    }
    if let Some(module) = module {
        let credentials = Credentials::from_module(Mechanism::OauthBearer, &module);
        return credentials.map(Source::Static).map_err(|_| NO_TOKEN.to_owned());
    }
    let unsecured = settings.first(&["sasl.oauthbearer.config"]).and_then(|config| {
        config.split_whitespace().find_map(|word| word.strip_prefix("principal="))
    });
    let user = unsecured.ok_or(NO_TOKEN)?;
    Ok(Source::Static(Credentials::Unsecured(user.to_owned())))
}

/// Reads the Kerberos settings of Java's clients or of librdkafka: a keytab or a credential cache.
fn kerberos_user(settings: &Properties) -> Result<kerberos::User, String> {
    ottla_security::kerberos::check_supported()
        .map_err(|error| format!("sasl.mechanism: {error}"))?;
    let service = settings.first(&["sasl.kerberos.service.name"]);
    let tickets = Arc::default();
    if let Some(module) = module(Mechanism::Gssapi, settings)? {
        let user = kerberos::User::from_module(&module, service, tickets);
        return user.map_err(|error| format!("sasl.jaas.config: {error}"));
    }
    match (settings.first(&["sasl.kerberos.keytab"]), settings.first(&["sasl.kerberos.principal"]))
    {
        (Some(keytab), Some(principal)) => {
            Ok(kerberos::User::from_keytab(Some(keytab), principal, service, tickets))
        }
        (Some(_), None) => {
            Err("sasl.kerberos.principal is missing; a keytab requires it".to_owned())
        }
        _ => kerberos::User::from_cache(None, service, tickets),
    }
}

const NO_TOKEN: &str = "OAUTHBEARER authentication requires a token; write it to a file and set \
     sasl.oauthbearer.token.endpoint.url=file:///PATH";

/// Returns the login module from `sasl.jaas.config`, or from the JAAS file that `KAFKA_OPTS` names.
fn module(mechanism: Mechanism, settings: &Properties) -> Result<Option<Module>, String> {
    if let Some(text) = settings.first(&["sasl.jaas.config"]) {
        return Module::parse(text).map(Some).map_err(|error| format!("sasl.jaas.config: {error}"));
    }
    if settings.first(&["sasl.username", "sasl.oauthbearer.config"]).is_some() {
        return Ok(None);
    }
    let Some(path) = java::file("java.security.auth.login.config") else { return Ok(None) };
    let wrong = |why: &dyn std::fmt::Display| format!("{}: {why}", path.display());
    let text = crate::text_file::read_jaas(&path).map_err(|error| wrong(&error))?;
    let section = Section::find_in_file(&text, &["KafkaClient"], &java::property);
    let section = section.map_err(|error| wrong(&error))?;
    Ok(section.and_then(|section| section.for_client(mechanism).cloned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n";

    fn access(text: &str) -> Result<Access, String> {
        Access::new(&Properties::from(text))
    }

    #[tokio::test]
    async fn java_and_librdkafka_settings_authenticate() {
        let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
        for text in [
            format!("{PLAIN}sasl.jaas.config={module} required username=\"alice\" password=\"p\";\n"),
            format!("{PLAIN}sasl.username=alice \nsasl.password=p\n"),
            "security.protocol=sasl_plaintext\nsasl.mechanisms=SCRAM-SHA-512\nsasl.username=alice\n\
             sasl.password=p\n"
                .to_owned(),
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
             sasl.oauthbearer.config=scope=x principal=alice\n"
                .to_owned(),
        ] {
            let login = access(&text).unwrap().login.unwrap();
            assert_eq!(login.principal(), "alice", "{text}");
            assert!(login.credentials("host").await.is_ok(), "{text}");
        }
        for text in ["", "security.protocol=PLAINTEXT\nsasl.mechanism=X\n"] {
            assert!(access(text).unwrap().login.is_none(), "{text}");
        }
    }

    #[test]
    fn invalid_settings_are_named_with_a_remedy() {
        let oauth = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n";
        for (text, want) in [
            ("security.protocol=TLS\n".to_owned(), "PLAINTEXT, SSL"),
            ("security.protocol=SASL_PLAINTEXT\n".to_owned(), "sasl.mechanism is missing"),
            (PLAIN.replace("=PLAIN\n", "=DIGEST\n"), "SCRAM-SHA-512, OAUTHBEARER, GSSAPI"),
            (
                PLAIN.replace("=PLAIN\n", "=GSSAPI\nsasl.kerberos.keytab=/k\n"),
                "sasl.kerberos.principal",
            ),
            (PLAIN.to_owned(), "requires a username and a password"),
            (format!("{PLAIN}sasl.username=a\n"), "sasl.password is missing"),
            (format!("{PLAIN}sasl.jaas.config=X required username=hidden;\n"), "add password="),
            (format!("{PLAIN}sasl.jaas.config=X required password=hidden\n"), "expected ;"),
            (oauth.to_owned(), "file:///PATH"),
            (format!("{oauth}sasl.oauthbearer.token.endpoint.url=https://h/t\n"), "client.secret"),
        ] {
            let error = access(&text).unwrap_err();
            assert!(error.contains(want) && !error.contains("hidden"), "{text}: {error}");
        }
    }
}
