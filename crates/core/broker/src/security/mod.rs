//! Authorization against the ACLs in the metadata, delegation token keys, and the SASL settings of listeners.
//!
//! Lock order: the token key cache, the SCRAM logins, a listener's SASL guards and the Kerberos replay cache are all
//! leaves. Token keys are derived outside their lock, and authorization reads an immutable image.

mod kerberos;
mod logins;
mod sasl;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
pub use kerberos::Kerberos;
pub(crate) use logins::Removal;
use ottla_config::BrokerConfig;
use ottla_locks::Mutex;
use ottla_metadata::{Image, token_hmac};
use ottla_protocol::ids::Offset;
use ottla_runtime::Runtime;
use ottla_security::sasl::{Hash, ScramKeys};
use ottla_security::{Ask, Authorizer, Reason, Secret, SuperUsersError};
pub use sasl::{Machine, Sasl, login_modules};

use crate::quorum::MetadataQuorum;

/// The error message of a request that the authorizer denied.
pub(crate) const NOT_AUTHORIZED: &str = "not authorized";

/// The limit on cached delegation token keys.
const TOKENS_MAX: usize = 10_000;

/// The SCRAM iteration count for delegation tokens, as in Kafka.
const TOKEN_ITERATIONS: u32 = 4096;

/// A node's authorizer and authentication secrets.
#[derive(Debug)]
pub struct Security {
    /// The authorizer; `None` allows every operation.
    authorizer: Option<Arc<Authorizer>>,
    /// A copy of [`MetadataQuorum::initial_end`], which requests read without a lock.
    initial_end: OnceLock<Offset>,
    /// A random secret for delegation token salts, and for the fake credentials that hide unknown users.
    decoy: Secret,
    /// `delegation.token.secret.key`.
    token_secret: Option<Secret>,
    /// The SCRAM keys of delegation tokens by hash and token id, cached because deriving them is slow.
    token_keys: Mutex<BTreeMap<(Hash, String), ScramKeys>>,
    /// The listeners that have a PLAIN password for each user; unset until the host has named its listeners.
    plain_users: OnceLock<BTreeMap<String, Vec<String>>>,
    /// The SCRAM users as which this node authenticates to other nodes.
    node_users: OnceLock<BTreeSet<String>>,
    pub(crate) logins: logins::ScramLogins,
}

/// Builds the authorizer that the configuration enables, if any.
///
/// # Errors
/// `super.users` is invalid.
pub fn configured_authorizer(config: &BrokerConfig) -> Result<Option<Authorizer>, SuperUsersError> {
    let super_users = config.text("super.users").unwrap_or_default();
    let allow_all = config
        .text("allow.everyone.if.no.acl.found")
        .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    config.has_authorizer().then(|| Authorizer::new(super_users, allow_all)).transpose()
}

impl Security {
    pub(crate) fn new(config: &BrokerConfig, env: &dyn Runtime) -> Result<Self, SuperUsersError> {
        let authorizer = configured_authorizer(config)?;
        let decoy: Vec<u8> = (0..4).flat_map(|_| env.random().to_be_bytes()).collect();
        Ok(Self {
            authorizer: authorizer.map(Arc::new),
            initial_end: OnceLock::new(),
            decoy: decoy.into(),
            token_secret: config.delegation_token_key().map(Secret::from),
            token_keys: Mutex::default(),
            plain_users: OnceLock::new(),
            node_users: OnceLock::new(),
            logins: logins::ScramLogins::default(),
        })
    }

    /// Records the PLAIN users of the node's SASL listeners. Later calls have no effect.
    pub(crate) fn set_listeners(&self, listeners: &[(&str, &Sasl)]) {
        let mut users: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (listener, sasl) in listeners {
            for user in sasl.users.keys() {
                users.entry(user.clone()).or_default().push((*listener).to_owned());
            }
        }
        let _ = self.plain_users.set(users);
    }

    /// Records the SCRAM users as which this node authenticates to other nodes. Later calls have no effect.
    pub(crate) fn set_node_users(&self, users: BTreeSet<String>) {
        let _ = self.node_users.set(users);
    }

    pub(crate) fn is_node_user(&self, user: &str) -> bool {
        self.node_users.get().is_some_and(|users| users.contains(user))
    }

    /// The listeners that have a PLAIN password for `user`; `None` if the listeners are unknown.
    pub(crate) fn plain_listeners(&self, user: &str) -> Option<&[String]> {
        Some(self.plain_users.get()?.get(user).map(Vec::as_slice).unwrap_or_default())
    }

    /// The secret from which delegation token HMACs are derived; `None` if tokens are disabled.
    pub(crate) fn token_secret(&self) -> Option<&Secret> {
        self.token_secret.as_ref()
    }

    pub(crate) fn has_authorizer(&self) -> bool {
        self.authorizer.is_some()
    }

    /// Whether no ACL can restrict the principal: it is a super user, or there is no authorizer.
    pub(crate) fn is_unrestricted(&self, principal: &str) -> bool {
        self.authorizer.as_ref().is_none_or(|authorizer| authorizer.is_super(principal))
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

    /// Checks an operation against the image's ACLs. `Err(None)` is a denial before the ACLs are loaded.
    pub(crate) fn authorize<'a>(
        &self,
        quorum: &MetadataQuorum,
        image: &'a Image,
        action: &Ask<'_>,
    ) -> Result<(), Option<Reason<'a>>> {
        let Some(authorizer) = &self.authorizer else { return Ok(()) };
        if !self.is_current(quorum, image) {
            return if authorizer.is_super(action.principal) { Ok(()) } else { Err(None) };
        }
        let decision = authorizer.decide(image.rules(), action);
        if decision.allowed { Ok(()) } else { Err(Some(decision.reason)) }
    }

    /// Whether the image has every change of ACLs and credentials from before this node started. With an older image,
    /// only super users are allowed.
    pub(crate) fn is_current(&self, quorum: &MetadataQuorum, image: &Image) -> bool {
        let learn = || quorum.initial_end().map(|end| self.initial_end.get_or_init(|| end));
        let end = self.initial_end.get().or_else(learn);
        end.is_some_and(|end| image.provenance().offset.plus(1) >= *end)
    }
}
