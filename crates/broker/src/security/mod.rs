//! Who may do what at this broker: handlers ask, the access rules of the metadata decide.

mod kerberos;
mod sasl;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
pub use kerberos::Kerberos;
use ottla_config::{BrokerConfig, keys};
use ottla_metadata::{Image, token_hmac};
use ottla_runtime::Runtime;
use ottla_security::sasl::{Hash, ScramKeys};
use ottla_security::{Ask, Authorizer, Reason, Secret, SuperUsersError};
use parking_lot::Mutex;
pub use sasl::{Machine, Sasl, SaslError, login_modules};

use crate::quorum::MetadataQuorum;

/// What a refused request says beside the code.
pub(crate) const NOT_AUTHORIZED: &str = "not authorized";

/// Most delegation tokens whose keys are remembered.
const TOKENS_MAX: usize = 10_000;

/// Rounds of the key derivation for delegation tokens, as Kafka's.
const TOKEN_ITERATIONS: u32 = 4096;

/// The security of a node.
#[derive(Debug)]
pub struct Security {
    /// `None`: everybody may do everything.
    authorizer: Option<Arc<Authorizer>>,
    /// Whether the metadata was caught up with: before, rules may be missing.
    has_acls: AtomicBool,
    /// From which answers to unknown users are made.
    decoy: Secret,
    /// `delegation.token.secret.key`.
    token_secret: Option<Secret>,
    /// What was made of tokens' passwords, which takes a while.
    token_keys: Mutex<BTreeMap<(Hash, String), ScramKeys>>,
}

impl Security {
    pub(crate) fn new(config: &BrokerConfig, env: &dyn Runtime) -> Result<Self, SuperUsersError> {
        let has_authorizer = !config.get(keys::AUTHORIZER_CLASS_NAME).trim().is_empty();
        let super_users = config.text("super.users").unwrap_or_default();
        let is_open = config.text("allow.everyone.if.no.acl.found").map(str::trim) == Some("true");
        let authorizer =
            has_authorizer.then(|| Authorizer::new(super_users, is_open)).transpose()?;
        let authorizer = authorizer.map(Arc::new);
        let decoy: Vec<u8> = (0..4).flat_map(|_| env.random().to_be_bytes()).collect();
        Ok(Self {
            authorizer,
            has_acls: AtomicBool::new(false),
            decoy: decoy.into(),
            token_secret: config.text("delegation.token.secret.key").map(Secret::from),
            token_keys: Mutex::default(),
        })
    }

    /// From which the passwords of delegation tokens are made; `None`: there are no tokens.
    pub(crate) fn token_secret(&self) -> Option<&Secret> {
        self.token_secret.as_ref()
    }

    /// Whether somebody decides who may do what.
    pub(crate) fn has_authorizer(&self) -> bool {
        self.authorizer.is_some()
    }

    /// Returns the authorizer; `None` allows every operation.
    pub(crate) fn authorizer(&self) -> Option<&Arc<Authorizer>> {
        self.authorizer.as_ref()
    }

    pub(crate) fn decoy(&self) -> &Secret {
        &self.decoy
    }

    /// Returns the SCRAM keys of a delegation token, from a cache because deriving them is slow.
    pub(crate) fn token_keys(&self, secret: &Secret, hash: Hash, id: &str) -> ScramKeys {
        let key = (hash, id.to_owned());
        let known = self.token_keys.lock().get(&key).cloned();
        known.unwrap_or_else(|| {
            let password = STANDARD.encode(token_hmac(secret, id));
            let mut salt = hash.mac(self.decoy.reveal(), &[b"token", id.as_bytes()]);
            salt.truncate(16);
            let keys = ScramKeys::of_password(hash, password.as_bytes(), (salt, TOKEN_ITERATIONS));
            let mut known = self.token_keys.lock();
            if known.len() >= TOKENS_MAX {
                known.clear();
            }
            known.insert(key, keys.clone());
            keys
        })
    }

    /// Decides by the rules of an image. The reason is missing where the rules are not known yet.
    pub(crate) fn decide<'a>(
        &self,
        quorum: &MetadataQuorum,
        image: &'a Image,
        ask: &Ask<'_>,
    ) -> Result<(), Option<Reason<'a>>> {
        let Some(authorizer) = &self.authorizer else { return Ok(()) };
        if !self.has_acls(quorum) {
            return if authorizer.is_super(ask.principal) { Ok(()) } else { Err(None) };
        }
        let decision = authorizer.decide(image.rules(), ask);
        if decision.allowed { Ok(()) } else { Err(Some(decision.reason)) }
    }

    /// Whether the access rules are known here. A node that has not caught up with the metadata lets in
    /// nobody but super users.
    pub(crate) fn has_acls(&self, quorum: &MetadataQuorum) -> bool {
        let known = &self.has_acls;
        known.load(Ordering::Relaxed) || {
            let has = quorum.has_caught_up();
            known.store(has, Ordering::Relaxed);
            has
        }
    }
}
