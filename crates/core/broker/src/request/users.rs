//! Looks up SASL credentials in the listener's configuration and in the metadata image.

use ottla_security::Secret;
use ottla_security::kerberos::{Accepted, KerberosError};
use ottla_security::sasl::{Bearer, Directory, Hash, ScramKeys, TokenError, TokenLogin};

use crate::request::context::Context;
use crate::security::Sasl;

/// The credentials that one listener accepts, as of one request's metadata image.
pub(super) struct Users<'a> {
    pub(super) ctx: &'a Context<'a>,
    pub(super) sasl: &'a Sasl,
}

impl Directory for Users<'_> {
    fn password(&self, user: &str) -> Option<&Secret> {
        self.sasl.users.get(user)
    }

    fn scram(&self, hash: Hash, user: &str) -> Option<ScramKeys> {
        let credential = self.ctx.image.scram_credential(hash.code(), user)?;
        Some(ScramKeys {
            salt: credential.salt.to_vec(),
            iterations: u32::try_from(credential.iterations).ok()?,
            stored_key: Secret::from(&*credential.stored_key),
            server_key: Secret::from(&*credential.server_key),
        })
    }

    fn token(&self, hash: Hash, id: &str) -> Option<TokenLogin> {
        let security = self.ctx.security;
        let secret = security.token_secret()?;
        let token = self.ctx.image.delegation_token(id)?;
        if token.expires <= self.ctx.now.wall.0 {
            return None;
        }
        let keys = security.token_keys(secret, hash, id);
        Some(TokenLogin { keys, owner: token.owner.clone(), expires_ms: token.expires })
    }

    fn bearer(&self, token: &str) -> Result<Bearer, TokenError> {
        self.sasl.bearer(token, self.ctx.now.wall.0)
    }

    fn ticket(&self, token: &[u8]) -> Result<Accepted, KerberosError> {
        let disabled =
            || KerberosError::Refused("the listener does not accept Kerberos tickets".to_owned());
        let kerberos = self.sasl.kerberos.as_ref().ok_or_else(disabled)?;
        kerberos.accept(token, self.ctx.now.wall.0 / 1000, &self.nonce())
    }

    fn nonce(&self) -> String {
        let env = self.ctx.env;
        format!("{:016x}{:016x}", env.random(), env.random())
    }

    fn decoy(&self) -> &Secret {
        self.ctx.security.decoy()
    }
}
