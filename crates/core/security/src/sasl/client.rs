//! The client side of a SASL exchange, for all mechanisms.

use super::{Mechanism, bearer, gssapi, plain, scram, token};
use crate::Secret;
use crate::jaas::Module;
use crate::kerberos::kdc::Ticket;

/// The credentials with which a client authenticates.
#[derive(Debug, Clone)]
pub enum Credentials {
    /// A name and a password, for PLAIN and SCRAM.
    Password {
        /// The user, or the id of a delegation token.
        user: String,
        /// The password, or the token's HMAC in base64.
        password: Secret,
        /// Whether the user and the password belong to a delegation token.
        is_token: bool,
    },
    /// A bearer token.
    Bearer(Secret),
    /// The subject of an unsigned bearer token, which is created for each authentication.
    Unsecured(String),
    /// A Kerberos ticket for the service.
    Ticket(Box<Ticket>),
}

/// A JAAS login module lacks a required option.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the login module for {mechanism} has no option {option}")]
pub struct CredentialsError {
    /// The mechanism that requires the option.
    pub mechanism: Mechanism,
    /// The name of the missing option.
    pub option: &'static str,
}

impl Credentials {
    /// Reads credentials from the options of a JAAS login module.
    ///
    /// # Errors
    /// A required option is missing.
    pub fn from_module(mechanism: Mechanism, module: &Module) -> Result<Self, CredentialsError> {
        let option = |option: &'static str| {
            module.option(option).ok_or(CredentialsError { mechanism, option })
        };
        if mechanism == Mechanism::OauthBearer {
            return Ok(Self::Unsecured(option("unsecuredLoginStringClaim_sub")?.to_owned()));
        }
        let is_token = module.option("tokenauth").is_some_and(|is| is.eq_ignore_ascii_case("true"));
        let (user, password) = (option("username")?.to_owned(), option("password")?.into());
        Ok(Self::Password { user, password, is_token })
    }
}

/// The client state of one SASL exchange.
#[derive(Debug)]
pub struct Client {
    state: State,
}

#[derive(Debug)]
enum State {
    /// PLAIN or OAUTHBEARER: the client sends this one message, and an empty response means
    /// success.
    SingleMessage(Vec<u8>),
    Scram(scram::Client),
    Gssapi(gssapi::Client),
}

impl Client {
    /// Starts an exchange. `nonce` is a random string without commas, and `now_ms` the Unix time.
    ///
    /// # Errors
    /// The credentials do not suit the mechanism.
    pub fn new(
        mechanism: Mechanism,
        credentials: &Credentials,
        (nonce, now_ms): (String, i64),
    ) -> Result<Self, String> {
        let state = match (mechanism, credentials) {
            (Mechanism::Plain, Credentials::Password { user, password, .. }) => {
                State::SingleMessage(plain::client(user, password.reveal()))
            }
            (Mechanism::Scram(hash), Credentials::Password { user, password, is_token }) => {
                State::Scram(scram::Client::new(hash, user, password.clone(), nonce, *is_token))
            }
            (Mechanism::OauthBearer, Credentials::Bearer(token)) => {
                State::SingleMessage(bearer::client(&String::from_utf8_lossy(token.reveal())))
            }
            (Mechanism::OauthBearer, Credentials::Unsecured(user)) => {
                let now_s = now_ms / 1000;
                State::SingleMessage(bearer::client(&token::unsecured(user, now_s, now_s + 3600)))
            }
            (Mechanism::Gssapi, Credentials::Ticket(ticket)) => {
                State::Gssapi(gssapi::Client::new(ticket, &nonce, now_ms)?)
            }
            _ => return Err(format!("the credentials are not for {mechanism}")),
        };
        Ok(Self { state })
    }

    /// The client's first message.
    #[must_use]
    pub fn first(&self) -> Vec<u8> {
        match &self.state {
            State::SingleMessage(message) => message.clone(),
            State::Scram(client) => client.first(),
            State::Gssapi(client) => client.first(),
        }
    }

    /// Handles a server message. Returns the next client message, or `None` once the client is
    /// authenticated.
    ///
    /// # Errors
    /// The server rejected the client, or failed to prove its own identity.
    pub fn step(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, String> {
        match &mut self.state {
            State::SingleMessage(_) if challenge.is_empty() => Ok(None),
            // Acknowledge OAUTHBEARER's error challenge, so that the server reports the failure.
            State::SingleMessage(_) => Ok(Some(vec![1])),
            State::Scram(client) => client.step(challenge),
            State::Gssapi(client) => client.step(challenge),
        }
    }
}
