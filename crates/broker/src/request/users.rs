//! Who is known: the users of the settings and of the metadata.

use ottla_security::Secret;
use ottla_security::kerberos::{Accepted, KerberosError};
use ottla_security::sasl::{Bearer, Directory, Hash, ScramKeys, TokenError, TokenLogin};

use crate::request::context::Context;
use crate::security::Sasl;

/// The users of one listener, as of one request.
pub(crate) struct Users<'a> {
    pub(crate) ctx: &'a Context<'a>,
    pub(crate) sasl: &'a Sasl,
}

impl Directory for Users<'_> {
    fn password(&self, user: &str) -> Option<&Secret> {
        self.sasl.users.get(user)
    }

    fn scram(&self, hash: Hash, user: &str) -> Option<ScramKeys> {
        let found = self.ctx.image.scram_credential(hash.code(), user)?;
        Some(ScramKeys {
            salt: found.salt.to_vec(),
            iterations: u32::try_from(found.iterations).ok()?,
            stored_key: Secret::from(&*found.stored_key),
            server_key: Secret::from(&*found.server_key),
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
        let none =
            || KerberosError::Refused("the listener does not accept Kerberos tickets".to_owned());
        let kerberos = self.sasl.kerberos.as_ref().ok_or_else(none)?;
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
