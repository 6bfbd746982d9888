//! The client's SaslHandshake and SaslAuthenticate requests (KIP-43, KIP-152), as a state machine.
//! Kafka's counterpart is `SaslClientAuthenticator`.

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};

use crate::sasl::Mechanism;
use crate::sasl::client::{Client, Credentials};

/// Authenticates one outgoing connection.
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

/// The caller's next step in the authentication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// Send this request, which lacks the size prefix, and pass the response to
    /// [`LoginRequests::step`].
    Send(Bytes),
    /// The connection is authenticated.
    Done,
}

/// Authentication failed, for the given reason.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct LoginError(pub String);

const HANDSHAKE: i16 = 1;
const AUTHENTICATE: i16 = 2;

impl LoginRequests {
    /// Starts authentication and returns the first request. `nonce_and_time` is a random string
    /// without commas, and the Unix time in milliseconds.
    ///
    /// # Errors
    /// The credentials do not suit the mechanism.
    pub fn new(
        mechanism: Mechanism,
        credentials: &Credentials,
        nonce_and_time: (String, i64),
    ) -> Result<(Self, Bytes), LoginError> {
        let client = Client::new(mechanism, credentials, nonce_and_time).map_err(LoginError)?;
        let request = SaslHandshakeRequest { mechanism: mechanism.name().into() };
        let first = frame(HANDSHAKE, &request)?;
        Ok((Self { mechanism, client, state: State::Handshake, lifetime_ms: None }, first))
    }

    /// The session lifetime within which the client must re-authenticate (KIP-368), if the server
    /// set one.
    #[must_use]
    pub fn lifetime_ms(&self) -> Option<i64> {
        self.lifetime_ms
    }

    /// Handles the response to the last request, given without its size prefix.
    ///
    /// # Errors
    /// The server rejected the client, or failed to prove its own identity.
    pub fn step(&mut self, response: Bytes) -> Result<Next, LoginError> {
        let mechanism = self.mechanism;
        if self.state == State::Handshake {
            let response = read::<SaslHandshakeRequest>(response, HANDSHAKE)?;
            if response.error_code == ErrorCode::IllegalSaslState.code() {
                let text = "the server does not accept SASL authentication on this listener: it is \
                     PLAINTEXT or SSL";
                return Err(LoginError(text.to_owned()));
            }
            if response.error_code != ErrorCode::None.code() {
                let enabled: Vec<&str> = response.mechanisms.iter().map(|name| &**name).collect();
                return Err(LoginError(format!(
                    "the server does not enable {mechanism}; enabled mechanisms: {}",
                    enabled.join(", ")
                )));
            }
            self.state = State::Exchange;
            return authenticate(self.client.first());
        }
        let response = read::<SaslAuthenticateRequest>(response, AUTHENTICATE)?;
        if response.error_code != ErrorCode::None.code() {
            let code = ErrorCode::from_code(response.error_code).map(|code| code.to_string());
            let code = code.unwrap_or_else(|| response.error_code.to_string());
            let message = response.error_message.as_deref().unwrap_or("no reason given");
            return Err(LoginError(format!("authentication failed: {message} ({code})")));
        }
        self.lifetime_ms = Some(response.session_lifetime_ms).filter(|millis| *millis > 0);
        match self.client.step(&response.auth_bytes).map_err(LoginError)? {
            Some(message) => authenticate(message),
            None => Ok(Next::Done),
        }
    }
}

fn authenticate(message: Vec<u8>) -> Result<Next, LoginError> {
    let request = SaslAuthenticateRequest { auth_bytes: message.into(), ..Default::default() };
    frame(AUTHENTICATE, &request).map(Next::Send)
}

fn frame<R: ApiRequest>(version: i16, request: &R) -> Result<Bytes, LoginError> {
    let encoded = encode_request(version, 0, None, request);
    let encoded = encoded.map_err(|error| LoginError(format!("{}: {error}", R::NAME)))?;
    Ok(encoded.bytes.slice(4..))
}

fn read<R: ApiRequest>(response: Bytes, version: i16) -> Result<R::Response, LoginError> {
    let decoded = decode_response::<R>(response, version);
    decoded.map(|(_, body)| body).map_err(|error| LoginError(format!("{}: {error}", R::NAME)))
}
