//! SASL: the exchanges by which a client proves who it is, both sides of each, as state machines.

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
pub use token::{Bearer, Claims, Keys, KeysError, TokenError, Validator};

use crate::Secret;
use crate::kerberos::{Accepted, KerberosError};

/// A mechanism that is implemented.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mechanism {
    /// RFC 4616.
    Plain,
    /// RFC 5802, 7677.
    Scram(Hash),
    /// RFC 7628.
    OauthBearer,
    /// RFC 4752, with Kerberos.
    Gssapi,
}

impl Mechanism {
    /// All of them.
    pub const ALL: [Self; 5] = [
        Self::Plain,
        Self::Scram(Hash::Sha256),
        Self::Scram(Hash::Sha512),
        Self::OauthBearer,
        Self::Gssapi,
    ];

    /// Its name as requests and settings have it.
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

    /// The one with this name, in this case.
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

/// Who is known, asked by the server's side of an exchange.
pub trait Directory {
    /// The password of a user of PLAIN.
    fn password(&self, user: &str) -> Option<&Secret>;

    /// What is kept of a user's SCRAM password.
    fn scram(&self, hash: Hash, user: &str) -> Option<ScramKeys>;

    /// The same of a delegation token, with its owner.
    fn token(&self, hash: Hash, id: &str) -> Option<TokenLogin>;

    /// Who a bearer token is for.
    ///
    /// # Errors
    /// It is not accepted.
    fn bearer(&self, token: &str) -> Result<Bearer, TokenError>;

    /// Whose a Kerberos ticket is, from a client's first token.
    ///
    /// # Errors
    /// It is not accepted.
    fn ticket(&self, token: &[u8]) -> Result<Accepted, KerberosError>;

    /// Random text without commas, for a nonce.
    fn nonce(&self) -> String;

    /// A secret of this process, from which answers to unknown users are made.
    fn decoy(&self) -> &Secret;
}

/// A delegation token as a user of SCRAM.
#[derive(Debug, Clone)]
pub struct TokenLogin {
    /// Made of its HMAC.
    pub keys: ScramKeys,
    /// For whom it stands, such as `User:alice`.
    pub owner: String,
    /// Until when, in milliseconds of the wall clock.
    pub expires_ms: i64,
}

/// Who logged in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// Such as `User:alice`.
    pub principal: String,
    /// When what proved it is over, in milliseconds of the wall clock.
    pub expires_ms: Option<i64>,
    /// It was a delegation token, with which no others are given.
    pub by_token: bool,
}

impl Login {
    fn of(user: &str) -> Self {
        Self { principal: crate::principal::user(user), expires_ms: None, by_token: false }
    }
}

/// What a message leads to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// The exchange goes on with this answer.
    Continue(Vec<u8>),
    /// It is over.
    Done(Vec<u8>, Login),
}

/// Why nobody logged in.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Refusal {
    /// For the client, in Kafka's words, which programs look for. `None`: the same words for everybody,
    /// see [`Refusal::told`].
    pub message: Option<String>,
    /// For the operator.
    pub reason: String,
}

impl Refusal {
    fn malformed(mechanism: Mechanism, what: &str) -> Self {
        Self { message: None, reason: format!("the {mechanism} message is malformed: {what}") }
    }

    /// Wrong credentials, or a user that does not exist: the client is not told which.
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

    /// What the client is told.
    #[must_use]
    pub fn told(&self, mechanism: Mechanism, is_again: bool) -> String {
        let when = if is_again { "re-authentication" } else { "authentication" };
        self.message.clone().unwrap_or_else(|| {
            format!(
                "Authentication failed during {when} due to invalid credentials with SASL mechanism \
                 {mechanism}"
            )
        })
    }
}

/// The server's side of one exchange.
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
    Over,
}

impl Exchange {
    /// Begins one.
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

    /// Takes the client's next message. After an error and after [`Step::Done`] there is no next one.
    ///
    /// # Errors
    /// The client is not let in.
    pub fn step(&mut self, message: &[u8], directory: &dyn Directory) -> Result<Step, Refusal> {
        let stepped = match &mut self.state {
            State::Plain => plain::server(message, directory),
            State::Scram(server) => server.step(message, directory),
            State::Bearer(server) => server.step(message, directory),
            State::Gssapi(server) => server.step(message, directory),
            State::Over => Err(Refusal {
                message: None,
                reason: "the SASL exchange is already complete".to_owned(),
            }),
        };
        if !matches!(stepped, Ok(Step::Continue(_))) {
            self.state = State::Over;
        }
        stepped
    }
}

#[cfg(test)]
mod tests;
