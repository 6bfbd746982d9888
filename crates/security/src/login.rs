//! How a client logs in on a connection: requests out, answers in (KIP-43, 152).

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::codec::Request;
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};

use crate::sasl::Mechanism;
use crate::sasl::client::{Client, Credentials};

/// The log-in of one connection.
#[derive(Debug)]
pub struct LoginRequests {
    mechanism: Mechanism,
    client: Client,
    state: State,
    lifetime_ms: Option<i64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Handshake,
    Exchange,
}

/// What to do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// Send this request, given without its size, and come back with the answer.
    Send(Bytes),
    /// The connection is logged in.
    Done,
}

/// Nobody is logged in.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct LoginError(pub String);

const HANDSHAKE: i16 = 1;
const AUTHENTICATE: i16 = 2;

impl LoginRequests {
    /// Begins a log-in. `chance` is random text without commas and the wall clock in milliseconds.
    ///
    /// # Errors
    /// The credentials are not for the mechanism.
    pub fn new(
        mechanism: Mechanism,
        credentials: &Credentials,
        chance: (String, i64),
    ) -> Result<(Self, Bytes), LoginError> {
        let client = Client::new(mechanism, credentials, chance).map_err(LoginError)?;
        let request = SaslHandshakeRequest { mechanism: mechanism.name().into() };
        let first = frame(HANDSHAKE, &request)?;
        Ok((Self { mechanism, client, state: State::Handshake, lifetime_ms: None }, first))
    }

    /// After how long the server wants another log-in on this connection, in milliseconds.
    #[must_use]
    pub fn lifetime_ms(&self) -> Option<i64> {
        self.lifetime_ms
    }

    /// Takes the answer to the last request, without its size.
    ///
    /// # Errors
    /// The server does not let the client in, or is not to be trusted.
    pub fn step(&mut self, answer: Bytes) -> Result<Next, LoginError> {
        let mechanism = self.mechanism;
        if self.state == State::Handshake {
            let answer = read::<SaslHandshakeRequest>(answer, HANDSHAKE)?;
            if answer.error_code == ErrorCode::IllegalSaslState.code() {
                let text = "the server does not accept SASL authentication on this listener: it is \
                     PLAINTEXT or SSL";
                return Err(LoginError(text.to_owned()));
            }
            if answer.error_code != ErrorCode::None.code() {
                let enabled: Vec<&str> = answer.mechanisms.iter().map(|name| &**name).collect();
                return Err(LoginError(format!(
                    "the server does not enable {mechanism}; enabled mechanisms: {}",
                    enabled.join(", ")
                )));
            }
            self.state = State::Exchange;
            return authenticate(self.client.first());
        }
        let answer = read::<SaslAuthenticateRequest>(answer, AUTHENTICATE)?;
        if answer.error_code != ErrorCode::None.code() {
            let code = ErrorCode::from_code(answer.error_code).map(|code| code.to_string());
            let code = code.unwrap_or_else(|| answer.error_code.to_string());
            let message = answer.error_message.as_deref().unwrap_or("no reason given");
            return Err(LoginError(format!("authentication failed: {message} ({code})")));
        }
        self.lifetime_ms = Some(answer.session_lifetime_ms).filter(|millis| *millis > 0);
        match self.client.step(&answer.auth_bytes).map_err(LoginError)? {
            Some(message) => authenticate(message),
            None => Ok(Next::Done),
        }
    }
}

fn authenticate(message: Vec<u8>) -> Result<Next, LoginError> {
    let request = SaslAuthenticateRequest { auth_bytes: message.into(), ..Default::default() };
    frame(AUTHENTICATE, &request).map(Next::Send)
}

fn frame<R: Request>(version: i16, request: &R) -> Result<Bytes, LoginError> {
    let encoded = encode_request(version, 0, None, request);
    let encoded = encoded.map_err(|error| LoginError(format!("{}: {error}", R::NAME)))?;
    Ok(encoded.bytes.slice(4..))
}

fn read<R: Request>(answer: Bytes, version: i16) -> Result<R::Response, LoginError> {
    let decoded = decode_response::<R>(answer, version);
    decoded.map(|(_, body)| body).map_err(|error| LoginError(format!("{}: {error}", R::NAME)))
}
