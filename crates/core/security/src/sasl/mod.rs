//! The SASL mechanisms, as client and server state machines. They correspond to the `SaslClient`
//! and `SaslServer` implementations that Kafka uses.

mod bearer;
pub mod client;
mod es512;
mod gssapi;
mod plain;
mod scram;
mod token;

use std::fmt;

#[cfg(feature = "kerberos")]
pub(crate) use scram::mac;
pub use scram::{Hash, ScramKeys};
pub use token::{Bearer, Claims, Keys, TokenError, Validator};

use crate::Secret;
use crate::kerberos::{Accepted, KerberosError};

/// A supported SASL mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mechanism {
    /// PLAIN (RFC 4616).
    Plain,
    /// SCRAM (RFC 5802, RFC 7677).
    Scram(Hash),
    /// OAUTHBEARER (RFC 7628).
    OauthBearer,
    /// GSSAPI with Kerberos (RFC 4752).
    Gssapi,
}

impl Mechanism {
    /// All supported mechanisms.
    pub const ALL: [Self; 5] = [
        Self::Plain,
        Self::Scram(Hash::Sha256),
        Self::Scram(Hash::Sha512),
        Self::OauthBearer,
        Self::Gssapi,
    ];

    /// The name used in SaslHandshake and in settings.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(Hash::Sha256) => "SCRAM-SHA-256",
            Self::Scram(Hash::Sha512) => "SCRAM-SHA-512",
            Self::OauthBearer => "OAUTHBEARER",
            Self::Gssapi => "GSSAPI",
        }
    }

    /// Looks up a mechanism by its case-sensitive name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Looks up and validates credentials for the server, like Kafka's server callback handlers.
pub trait Directory {
    /// The password of a PLAIN user.
    fn password(&self, user: &str) -> Option<&Secret>;

    /// The stored SCRAM credential of a user.
    fn scram(&self, hash: Hash, user: &str) -> Option<ScramKeys>;

    /// The SCRAM credential and the owner of a delegation token.
    fn token(&self, hash: Hash, id: &str) -> Option<TokenLogin>;

    /// Validates a bearer token and returns its user and expiry time.
    ///
    /// # Errors
    /// The token is invalid.
    fn bearer(&self, token: &str) -> Result<Bearer, TokenError>;

    /// Verifies the Kerberos ticket in a client's initial context token.
    ///
    /// # Errors
    /// The ticket or its authenticator is invalid.
    fn ticket(&self, token: &[u8]) -> Result<Accepted, KerberosError>;

    /// A new random nonce without commas.
    fn nonce(&self) -> String;

    /// A per-process secret for the fake credentials that hide whether a user exists.
    fn decoy(&self) -> &Secret;
}

/// A delegation token as a SCRAM credential.
#[derive(Debug, Clone)]
pub struct TokenLogin {
    /// The SCRAM keys derived from the token's HMAC.
    pub keys: ScramKeys,
    /// The principal that the token authenticates, such as `User:alice`.
    pub owner: String,
    /// The token's expiry time, in milliseconds since the Unix epoch.
    pub expires_ms: i64,
}

/// The result of a successful authentication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// The authenticated principal, such as `User:alice`.
    pub principal: String,
    /// The credential's expiry time, if any, in milliseconds since the Unix epoch.
    pub expires_ms: Option<i64>,
    /// Whether the client used a delegation token. Such a client cannot request further tokens.
    pub by_token: bool,
}

impl Login {
    fn of(user: &str) -> Self {
        Self { principal: crate::principal::user(user), expires_ms: None, by_token: false }
    }
}

/// The server's result for one client message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Send this challenge and wait for the client's next message.
    Continue(Vec<u8>),
    /// Send this final message; the client is authenticated.
    Done(Vec<u8>, Login),
}

/// An authentication failure.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Refusal {
    /// The message for the client, in Kafka's wording because applications match it. `None` selects
    /// the generic message of [`Refusal::told`].
    pub message: Option<String>,
    /// The detailed reason, for the server's log.
    pub reason: String,
}

impl Refusal {
    fn malformed(mechanism: Mechanism, what: &str) -> Self {
        Self { message: None, reason: format!("the {mechanism} message is malformed: {what}") }
    }

    /// A failure with the generic message, which does not reveal whether the user exists.
    fn credentials(reason: impl Into<String>) -> Self {
        Self { message: None, reason: reason.into() }
    }

    fn other_id(user: &str, wanted: &str) -> Self {
        let message = "Authentication failed: Client requested an authorization id that is different \
                       from username";
        Self {
            message: Some(message.to_owned()),
            reason: format!("{user} requested the authorization ID {wanted}"),
        }
    }

    /// The error message to send to the client.
    #[must_use]
    pub fn told(&self, mechanism: Mechanism, is_reauthentication: bool) -> String {
        let when = if is_reauthentication { "re-authentication" } else { "authentication" };
        self.message.clone().unwrap_or_else(|| {
            format!(
                "Authentication failed during {when} due to invalid credentials with SASL mechanism \
                 {mechanism}"
            )
        })
    }
}

/// The server state of one SASL exchange.
#[derive(Debug)]
pub struct Exchange {
    state: State,
}

#[derive(Debug)]
enum State {
    Plain,
    Scram(scram::Server),
    Bearer(bearer::Server),
    Gssapi(gssapi::Server),
    Finished,
}

impl Exchange {
    /// Starts an exchange with the given mechanism.
    #[must_use]
    pub fn new(mechanism: Mechanism) -> Self {
        let state = match mechanism {
            Mechanism::Plain => State::Plain,
            Mechanism::Scram(hash) => State::Scram(scram::Server::new(hash)),
            Mechanism::OauthBearer => State::Bearer(bearer::Server::default()),
            Mechanism::Gssapi => State::Gssapi(gssapi::Server::default()),
        };
        Self { state }
    }

    /// Why the exchange has failed, if the last challenge reported that. The client need not acknowledge it.
    #[must_use]
    pub fn pending_rejection(&self) -> Option<&str> {
        match &self.state {
            State::Bearer(server) => server.rejection(),
            _ => None,
        }
    }

    /// Handles the client's next message. An error or [`Step::Done`] ends the exchange.
    ///
    /// # Errors
    /// The message is malformed, or the credentials are invalid.
    pub fn step(&mut self, message: &[u8], directory: &dyn Directory) -> Result<Step, Refusal> {
        let result = match &mut self.state {
            State::Plain => plain::server(message, directory),
            State::Scram(server) => server.step(message, directory),
            State::Bearer(server) => server.step(message, directory),
            State::Gssapi(server) => server.step(message, directory),
            State::Finished => Err(Refusal {
                message: None,
                reason: "the SASL exchange is already complete".to_owned(),
            }),
        };
        if !matches!(result, Ok(Step::Continue(_))) {
            self.state = State::Finished;
        }
        result
    }
}

#[cfg(test)]
mod tests;
