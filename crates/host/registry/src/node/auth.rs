//! Authenticates requests as one of the broker's listeners authenticates its clients.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_broker::{ANONYMOUS, Broker, ForwardedClient, Listener};
use ottla_local::{Password, log_in};
use ottla_protocol::ids::Monotonic;
use ottla_security::sasl::Mechanism;
use ottla_security::sasl::client::Credentials;
use ottla_security::tls::{MappingRules, Names};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use crate::error::{Result, error, fail};

const LOGINS_MAX: usize = 10_000;
/// How long a checked password is trusted, unless it changes.
const PASSWORD_LIFETIME_MS: i64 = 600_000;
/// The same for a token, which may expire or be revoked at any time.
const TOKEN_LIFETIME_MS: i64 = 1000;

/// The Kafka listener whose users the registry accepts.
pub struct Security {
    /// The listener, with its SASL mechanisms.
    pub listener: Arc<Listener>,
    /// Maps client certificates to users, if the listener's protocol is SSL.
    pub mapping_rules: Option<MappingRules>,
}

pub(super) struct Authenticator {
    broker: Arc<Broker>,
    security: Security,
    salt: u64,
    /// By the salted hash of the Authorization header.
    logins: Mutex<BTreeMap<[u8; 32], Login>>,
}

#[derive(Clone)]
struct Login {
    client: ForwardedClient,
    /// `None` for a token.
    password: Option<Password>,
    expires: Monotonic,
}

impl Authenticator {
    pub(super) fn new(broker: &Arc<Broker>, security: Security) -> Self {
        Self {
            broker: Arc::clone(broker),
            security,
            salt: broker.env().random(),
            logins: Mutex::default(),
        }
    }

    pub(super) async fn authenticate(
        &self,
        address: IpAddr,
        certificate: Option<&[u8]>,
        authorization: Option<&str>,
    ) -> Result<ForwardedClient> {
        if self.security.listener.sasl.is_some() {
            let Some(header) = authorization else {
                fail!(
                    Unauthenticated,
                    "authentication is required; send a Kafka user's password (Basic) or token (Bearer)"
                )
            };
            return Ok(ForwardedClient { address, ..self.check_header(address, header).await? });
        }
        let principal = match (&self.security.mapping_rules, certificate) {
            (Some(rules), Some(certificate)) => {
                match Names::of(certificate).and_then(|names| rules.user(&names.subject)) {
                    Some(user) => ottla_security::principal::user(&user).into(),
                    None => fail!(
                        Unauthenticated,
                        "no rule in ssl.principal.mapping.rules matches the certificate"
                    ),
                }
            }
            _ => ANONYMOUS.into(),
        };
        Ok(ForwardedClient { principal, is_by_token: false, address })
    }

    async fn check_header(&self, address: IpAddr, header: &str) -> Result<ForwardedClient> {
        let key =
            Sha256::new_with_prefix(self.salt.to_be_bytes()).chain_update(header).finalize().into();
        if let Some(login) =
            self.logins.lock().get(&key).filter(|login| login.is_valid(&self.broker))
        {
            return Ok(login.client.clone());
        }
        let login =
            Box::pin(Login::new(&self.broker, &self.security.listener, address, header)).await;
        let login =
            login.ok_or_else(|| error!(Unauthenticated, "invalid username, password or token"))?;
        let mut logins = self.logins.lock();
        if logins.len() >= LOGINS_MAX {
            logins.clear();
        }
        logins.insert(key, login.clone());
        Ok(login.client)
    }
}

impl Login {
    async fn new(
        broker: &Arc<Broker>,
        listener: &Listener,
        address: IpAddr,
        header: &str,
    ) -> Option<Self> {
        let image = broker.image();
        let (scheme, value) = header.split_once(' ')?;
        let (credentials, password) = match &*scheme.to_ascii_lowercase() {
            "bearer" => (Credentials::Bearer(value.trim().into()), None),
            "basic" => {
                let text = String::from_utf8(STANDARD.decode(value.trim()).ok()?).ok()?;
                let (user, password) = text.split_once(':')?;
                let is_token = image.delegation_token(user).is_some();
                (
                    Credentials::Password {
                        user: user.to_owned(),
                        password: password.into(),
                        is_token,
                    },
                    (!is_token).then(|| Password::of(&image, user)),
                )
            }
            _ => return None,
        };
        let mut mechanisms = listener.sasl.as_ref()?.mechanisms().to_vec();
        mechanisms.retain(|mechanism| match credentials {
            Credentials::Bearer(_) => *mechanism == Mechanism::OauthBearer,
            _ => matches!(mechanism, Mechanism::Plain | Mechanism::Scram(_)),
        });
        // Each failed attempt raises a health issue, so the likeliest mechanism comes first.
        mechanisms.sort_by_key(|mechanism| match mechanism {
            Mechanism::Scram(hash)
                if password.as_ref().is_none_or(|password| password.has_scram(*hash)) =>
            {
                0
            }
            Mechanism::Plain => 1,
            _ => 2,
        });
        for mechanism in mechanisms {
            if let Some((client, session_ms)) =
                log_in(broker, listener, mechanism, address, &credentials).await
            {
                let lifetime_ms =
                    if password.is_some() { PASSWORD_LIFETIME_MS } else { TOKEN_LIFETIME_MS };
                let expires = broker
                    .env()
                    .monotonic()
                    .plus_millis(session_ms.unwrap_or(lifetime_ms).min(lifetime_ms));
                return Some(Self { client, password, expires });
            }
        }
        None
    }

    fn is_valid(&self, broker: &Broker) -> bool {
        broker.env().monotonic() < self.expires
            && self.password.as_ref().is_none_or(|password| password.is_current(&broker.image()))
    }
}
