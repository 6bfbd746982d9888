//! The client's side of an exchange.

use super::{Mechanism, bearer, gssapi, plain, scram, token};
use crate::Secret;
use crate::jaas::Module;
use crate::kerberos::kdc::Ticket;

/// With what a client logs in.
#[derive(Debug, Clone)]
pub enum Credentials {
    /// A name and a password, for PLAIN and SCRAM.
    Password {
        /// The user, or the id of a delegation token.
        user: String,
        /// The password, or the token's HMAC in base64.
        password: Secret,
        /// It is a delegation token.
        is_token: bool,
    },
    /// A bearer token.
    Bearer(Secret),
    /// The user of a bearer token without a signature, made when it is needed.
    Unsecured(String),
    /// A Kerberos ticket for the service.
    Ticket(Box<Ticket>),
}

/// A login module does not say how to log in.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the login module for {mechanism} has no option {option}")]
pub struct CredentialsError {
    /// For which mechanism.
    pub mechanism: Mechanism,
    /// What is missing.
    pub option: &'static str,
}

impl Credentials {
    /// From the options of Kafka's login modules.
    ///
    /// # Errors
    /// An option is missing.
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

/// The client's side of one exchange.
#[derive(Debug)]
pub struct Client {
    state: State,
}

#[derive(Debug)]
enum State {
    /// One message says it all; the server's answer is empty.
    Told(Vec<u8>),
    Scram(scram::Client),
    Gssapi(gssapi::Client),
}

impl Client {
    /// Begins one. `nonce` is random text without commas, `now_ms` the wall clock.
    ///
    /// # Errors
    /// The credentials are not for this mechanism.
    pub fn new(
        mechanism: Mechanism,
        credentials: &Credentials,
        (nonce, now_ms): (String, i64),
    ) -> Result<Self, String> {
        let state = match (mechanism, credentials) {
            (Mechanism::Plain, Credentials::Password { user, password, .. }) => {
                State::Told(plain::client(user, password.reveal()))
            }
            (Mechanism::Scram(hash), Credentials::Password { user, password, is_token }) => {
                State::Scram(scram::Client::new(hash, user, password.clone(), nonce, *is_token))
            }
            (Mechanism::OauthBearer, Credentials::Bearer(token)) => {
                State::Told(bearer::client(&String::from_utf8_lossy(token.reveal())))
            }
            (Mechanism::OauthBearer, Credentials::Unsecured(user)) => {
                let now_s = now_ms / 1000;
                State::Told(bearer::client(&token::unsecured(user, now_s, now_s + 3600)))
            }
            (Mechanism::Gssapi, Credentials::Ticket(ticket)) => {
                State::Gssapi(gssapi::Client::new(ticket, &nonce, now_ms)?)
            }
            _ => return Err(format!("the credentials are not for {mechanism}")),
        };
        Ok(Self { state })
    }

    /// The first message.
    #[must_use]
    pub fn first(&self) -> Vec<u8> {
        match &self.state {
            State::Told(message) => message.clone(),
            State::Scram(client) => client.first(),
            State::Gssapi(client) => client.first(),
        }
    }

    /// Takes an answer of the server. Returns the next message, or nothing once the client is logged in.
    ///
    /// # Errors
    /// The server does not accept the client, or is not to be trusted.
    pub fn step(&mut self, answer: &[u8]) -> Result<Option<Vec<u8>>, String> {
        match &mut self.state {
            State::Told(_) if answer.is_empty() => Ok(None),
            // The token is not accepted: the server says so once it gets this byte.
            State::Told(_) => Ok(Some(vec![1])),
            State::Scram(client) => client.step(answer),
            State::Gssapi(client) => client.step(answer),
        }
    }
}
