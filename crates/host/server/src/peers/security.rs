//! TLS and SASL authentication for connections to other nodes.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker::TrafficClass;
use ottla_broker::security::login_modules;
use ottla_client::auth::kerberos::{self, Tickets};
use ottla_client::auth::token::Provider;
use ottla_client::java;
use ottla_config::{BrokerConfig, SecurityProtocol};
use ottla_net::client::{Client, ClientError};
use ottla_security::login::{LoginRequests, Next};
use ottla_security::sasl::Mechanism;
use ottla_security::sasl::client::Credentials;
use rustls::ClientConfig;

use crate::clock::wall_time;
use crate::peers::oauth::TokenProviders;
use crate::random::random_bytes;
use crate::security::sasl;
use crate::security::tls::TlsKeys;

/// The Kerberos tickets and OAuth tokens that all connections to other nodes share.
#[derive(Default)]
pub(crate) struct CredentialCache {
    tickets: Arc<Tickets>,
    tokens: TokenProviders,
}

/// The security settings of a connection to another node. The default is PLAINTEXT.
#[derive(Default)]
pub(crate) struct PeerSecurity {
    /// The TLS client configuration; `None` if the listener does not use TLS.
    pub(crate) tls: Option<Arc<ClientConfig>>,
    login: Option<(Mechanism, CredentialSource)>,
}

/// The source of the SASL credentials with which this node authenticates.
enum CredentialSource {
    Static(Credentials),
    Kerberos(kerberos::User),
    Provider(Arc<Provider>),
}

/// A failure to authenticate to another node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AuthenticationError {
    /// The connection failed.
    #[error(transparent)]
    Connection(#[from] ClientError),
    /// Credentials could not be obtained, or one side rejected the other.
    #[error("{0}")]
    Rejected(String),
}

impl PeerSecurity {
    /// The security settings for traffic of class `line`: those of the controller or inter-broker listener.
    pub(crate) fn of(
        config: &BrokerConfig,
        keys: &TlsKeys,
        cache: &CredentialCache,
        line: TrafficClass,
    ) -> Result<Self, String> {
        use SecurityProtocol::{SaslPlaintext, SaslSsl, Ssl};
        let (listener, key) = match line {
            TrafficClass::Metadata
            | TrafficClass::Quorum
            | TrafficClass::Controller
            | TrafficClass::ControllerQuery => {
                let name = config.controller_listener_names().first();
                (name.map_or("", String::as_str), "sasl.mechanism.controller.protocol")
            }
            TrafficClass::Replicas
            | TrafficClass::Transactions
            | TrafficClass::Probe
            | TrafficClass::NodeQuery
            | TrafficClass::ShareLag
            | TrafficClass::RegistryRead
            | TrafficClass::RegistryAppend
            | TrafficClass::RegistrySurvey
            | TrafficClass::DeadLetters
            | TrafficClass::Repair
            | TrafficClass::RemoteMetadata => {
                (config.inter_broker_listener(), "sasl.mechanism.inter.broker.protocol")
            }
        };
        let protocol = config.protocol(listener);
        let has_tls = matches!(protocol, Some(Ssl | SaslSsl));
        let has_sasl = matches!(protocol, Some(SaslPlaintext | SaslSsl));
        Ok(Self {
            tls: has_tls.then(|| keys.client(config, listener)).transpose()?,
            login: has_sasl.then(|| credentials(config, listener, key, cache)).transpose()?,
        })
    }

    /// Authenticates a new connection to `host`. Returns the session lifetime if it is limited (KIP-368).
    pub(crate) async fn authenticate(
        &self,
        client: &mut Client,
        host: &str,
    ) -> Result<Option<Duration>, AuthenticationError> {
        let Some((mechanism, source)) = &self.login else { return Ok(None) };
        let credentials = match source {
            CredentialSource::Static(credentials) => credentials.clone(),
            CredentialSource::Kerberos(user) => {
                user.credentials(host).await.map_err(AuthenticationError::Rejected)?
            }
            CredentialSource::Provider(provider) => {
                Credentials::Bearer(provider.token().await.map_err(AuthenticationError::Rejected)?)
            }
        };
        let rejected = |error: ottla_security::login::LoginError| {
            match source {
                CredentialSource::Kerberos(user) => user.clear_tickets(),
                CredentialSource::Provider(provider) => provider.rejected(),
                CredentialSource::Static(_) => {}
            }
            AuthenticationError::Rejected(error.0)
        };
        let nonce = format!("{:032x}", u128::from_ne_bytes(random_bytes()));
        let (mut login, mut request) =
            LoginRequests::new(*mechanism, &credentials, (nonce, wall_time().0))
                .map_err(rejected)?;
        loop {
            let response = client.request(&request).await?;
            match login.step(response).map_err(rejected)? {
                Next::Send(next) => request = next,
                Next::Done => {
                    let millis = login.lifetime_ms().and_then(|millis| u64::try_from(millis).ok());
                    return Ok(millis.map(Duration::from_millis));
                }
            }
        }
    }
}

/// Returns the SASL mechanism named by the setting `key`, and the credentials with which this node
/// authenticates to `listener` on other nodes.
fn credentials(
    config: &BrokerConfig,
    listener: &str,
    key: &str,
    cache: &CredentialCache,
) -> Result<(Mechanism, CredentialSource), String> {
    let name = config.text(key).unwrap_or("GSSAPI").trim();
    let mechanism = Mechanism::from_name(name).ok_or_else(|| {
        let supported = Mechanism::ALL.map(Mechanism::name).join(", ");
        format!(
            "{key}={name}: this node cannot authenticate with that mechanism; supported mechanisms \
             are {supported}"
        )
    })?;
    let setting = format!("listener.name.{listener}.{name}.sasl.jaas.config").to_ascii_lowercase();
    // As in Java, the JAAS section that authenticates clients also holds this node's own credentials.
    let file = if config.is_set(&setting) { Ok(None) } else { sasl::login_file() };
    let file = file.map_err(|error| error.to_string())?;
    let section = login_modules(config, (listener, mechanism), file.as_deref(), &java::property);
    let section = section.map_err(|error| error.to_string())?;
    let module = section.as_ref().and_then(|section| section.for_client(mechanism));
    let module = module.ok_or_else(|| {
        format!(
            "{setting} has no login module for {name}, which this node uses to authenticate to \
             other nodes"
        )
    })?;
    let from_module = || {
        let parsed = Credentials::from_module(mechanism, module);
        parsed.map(CredentialSource::Static).map_err(|error| error.to_string())
    };
    let source = match mechanism {
        Mechanism::Gssapi => {
            let service = config.mechanism_text(listener, name, "sasl.kerberos.service.name");
            let user = kerberos::User::from_module(module, service, Arc::clone(&cache.tickets));
            user.map(CredentialSource::Kerberos)
        }
        Mechanism::OauthBearer => match cache.tokens.provider(config, listener, module)? {
            Some(provider) => Ok(CredentialSource::Provider(provider)),
            None => from_module(),
        },
        Mechanism::Plain | Mechanism::Scram(_) => from_module(),
    };
    source.map(|source| (mechanism, source)).map_err(|error| format!("{setting}: {error}"))
}
