//! SASL authentication and re-authentication of a connection (KIP-43, 152, 368).

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use bytestring::ByteString;
use ottla_metadata::{Image, ScramCredential};
use ottla_protocol::codec::{Decoder, Message};
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use ottla_protocol::{ApiKey, ErrorCode};
use ottla_security::sasl::{Exchange, Login, Mechanism, Refusal, Step};

use crate::observability::audit::{AuditActor, AuditEvent, AuditKind, AuditOutcome};
use crate::request::api;
use crate::request::connection::{Part, Response};
use crate::request::context::{Context, RequestInfo};
use crate::request::users::Users;
use crate::security::{Removal, Sasl};

/// The time a client has to authenticate. Kafka applies only its idle timeout.
const AUTHENTICATION_TIMEOUT_MS: i64 = 30_000;

/// The minimum time between two re-authentications. The first re-authentication is allowed at any time.
const REAUTH_INTERVAL_MS: i64 = 1000;

/// A larger SASL message is not hashed on a network thread.
const CHEAP_BYTES_MAX: usize = 16 << 10;

/// The authentication state of one connection on a SASL listener.
pub(super) struct Authenticator {
    sasl: Arc<Sasl>,
    state: State,
    /// The session of the last successful authentication.
    session: Option<Session>,
    /// When the connection is closed unless the client has authenticated.
    deadline: Monotonic,
}

enum State {
    /// Before SaslHandshake. The client may send one ApiVersions request.
    Initial {
        /// Whether the client has sent ApiVersions v0 to v2.
        has_old_api_versions: bool,
    },
    Exchange {
        mechanism: Mechanism,
        exchange: Box<Exchange>,
        /// The SaslHandshake request, kept only for version 0: SASL tokens then come without Kafka headers.
        raw_handshake: Option<RequestInfo>,
    },
    Authenticated,
}

#[derive(Debug, Clone)]
struct Session {
    mechanism: Mechanism,
    principal: String,
    /// When the session expires unless the client re-authenticates.
    expires_at: Monotonic,
    /// When the client last re-authenticated.
    renewed_at: Option<Monotonic>,
    is_by_token: bool,
    /// The stored credential of a user who authenticated with a SCRAM password.
    credential: Option<Box<ScramCredential>>,
    /// Whether that credential was removed.
    removal: Option<Removal>,
}

impl Session {
    /// Whether the client authenticated with a SCRAM password that has since been changed or deleted.
    fn has_revoked_password(&self, image: &Image) -> bool {
        if self.is_by_token || !matches!(self.mechanism, Mechanism::Scram(_)) {
            return false;
        }
        let current = scram_credential(image, self.mechanism, &self.principal);
        current.is_none() || current != self.credential.as_deref()
    }
}

fn scram_credential<'a>(
    image: &'a Image,
    mechanism: Mechanism,
    principal: &str,
) -> Option<&'a ScramCredential> {
    let Mechanism::Scram(hash) = mechanism else { return None };
    let (_, user) = ottla_security::principal::split(principal)?;
    image.scram_credential(hash.code(), user)
}

/// Returns `None` unless the client has authenticated with a SCRAM password.
fn watch_credential(ctx: &Context<'_>, mechanism: Mechanism, login: &Login) -> Option<Removal> {
    let Mechanism::Scram(hash) = mechanism else { return None };
    let (_, user) = ottla_security::principal::split(&login.principal)?;
    (!login.by_token).then(|| ctx.security.logins.watch(hash, user, || ctx.cache.image()))
}

/// The authenticator's decision about a request.
pub(super) enum Verdict {
    /// Pass the request to its API's handler.
    Pass,
    /// Send this response.
    Respond(Response),
    /// After a delay that slows password guessing, send this response and close with this reason.
    Reject(Response, String),
    /// Close the connection with this reason.
    Close(String),
}

impl Authenticator {
    pub(super) fn new(sasl: Arc<Sasl>) -> Self {
        let state = State::Initial { has_old_api_versions: false };
        Self { sasl, state, session: None, deadline: Monotonic::NEVER }
    }

    /// Returns the deadline of the first authentication; `NEVER` once it has succeeded.
    pub(super) fn deadline(&self) -> Monotonic {
        if self.session.is_some() { Monotonic::NEVER } else { self.deadline }
    }

    /// Starts the authentication timeout, unless it is already running.
    pub(super) fn begin(&mut self, now: Monotonic) {
        if self.deadline == Monotonic::NEVER {
            self.deadline = now.plus_millis(AUTHENTICATION_TIMEOUT_MS);
        }
    }

    /// Returns the frame size limit, which is small until the client has authenticated.
    pub(super) fn frame_bytes_max(&self) -> u32 {
        if self.session.is_some() { u32::MAX } else { self.sasl.message_bytes_max }
    }

    /// Returns how long the response to a failed authentication is delayed.
    pub(super) fn refusal_delay_ms(&self) -> i64 {
        self.sasl.failure_delay_ms
    }

    /// Returns the SaslHandshake v0 request if the next frame is a raw SASL token without a header.
    pub(super) fn raw_handshake(&self) -> Option<&RequestInfo> {
        match &self.state {
            State::Exchange { raw_handshake, .. } => raw_handshake.as_ref(),
            _ => None,
        }
    }

    /// Whether the client has authenticated before.
    pub(super) const fn has_session(&self) -> bool {
        self.session.is_some()
    }

    /// Whether the next frame may cost as much as a TLS handshake: it has a signed token or a ticket, names a delegation
    /// token, whose key must be derived, or is large.
    pub(super) fn is_costly(&self, frame: &[u8]) -> bool {
        const TOKEN_EXTENSION: &[u8] = b"tokenauth=";
        let State::Exchange { mechanism, .. } = &self.state else { return false };
        frame.len() > CHEAP_BYTES_MAX
            || match mechanism {
                Mechanism::OauthBearer | Mechanism::Gssapi => true,
                Mechanism::Scram(_) => frame
                    .windows(TOKEN_EXTENSION.len())
                    .any(|part| part.eq_ignore_ascii_case(TOKEN_EXTENSION)),
                Mechanism::Plain => false,
            }
    }

    /// Whether a request must go through [`Authenticator::handle`] first.
    pub(super) fn intercepts(&self, key: ApiKey, now: Monotonic) -> bool {
        let is_authenticated = matches!(self.state, State::Authenticated);
        !is_authenticated
            || self.is_expired(now)
            || self.has_removed_credential()
            || matches!(key, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate)
            || key == ApiKey::CreateDelegationToken
    }

    /// Handles an intercepted request. Also returns the client's identity if authentication is now complete.
    pub(super) fn handle(
        &mut self,
        ctx: &Context<'_>,
        body: Option<Decoder>,
    ) -> (Verdict, Option<Login>) {
        let key = ctx.request.row.api;
        if let State::Initial { has_old_api_versions } = &mut self.state
            && key == ApiKey::ApiVersions
        {
            // Allow one valid ApiVersions request. An unsupported version has no `body`. From v3 on, the
            // handler validates the request, and records the client's software only if it is valid.
            let has_software = !ctx.connection.software.get().0.is_empty();
            let is_second = body.is_some() && (*has_old_api_versions || has_software);
            *has_old_api_versions |= body.is_some() && ctx.version() < 3;
            if is_second {
                let reason = "second ApiVersions request before authentication";
                return (Verdict::Close(reason.to_owned()), None);
            }
            return (Verdict::Pass, None);
        }
        let verdict = match (&self.state, key) {
            _ if self.has_removed_credential() => {
                Verdict::Close("the client's SCRAM credential was removed".to_owned())
            }
            (State::Initial { .. } | State::Authenticated, ApiKey::SaslHandshake) => {
                self.handshake(ctx, body)
            }
            (State::Initial { .. }, _) => Verdict::Close(format!(
                "unexpected {} request before authentication",
                ctx.request.row.name()
            )),
            (State::Exchange { .. }, ApiKey::SaslAuthenticate) => {
                return self.authenticate(ctx, body);
            }
            (State::Exchange { .. }, _) => {
                let reason =
                    format!("unexpected {} request during authentication", ctx.request.row.name());
                match (ctx.request.row.error_response)(ctx, ErrorCode::IllegalSaslState) {
                    Some(response) => Verdict::Reject(response, reason),
                    None => Verdict::Close(reason),
                }
            }
            (State::Authenticated, _) if self.is_expired(ctx.now.monotonic) => Verdict::Close(
                "the SASL session expired and the client did not re-authenticate".to_owned(),
            ),
            (State::Authenticated, ApiKey::SaslAuthenticate) => {
                // Use the same error message as Kafka.
                let message = "SaslAuthenticate request received after successful authentication";
                respond(ctx, &error_response(ErrorCode::IllegalSaslState, message))
            }
            // A new token would let the holder of the old password open further connections.
            (State::Authenticated, ApiKey::CreateDelegationToken)
                if self.has_revoked_password(&ctx.image) =>
            {
                let reason =
                    "the client requested a delegation token after its password was changed";
                Verdict::Close(reason.to_owned())
            }
            (State::Authenticated, _) => Verdict::Pass,
        };
        (verdict, None)
    }

    fn has_revoked_password(&self, image: &Image) -> bool {
        self.session.as_ref().is_some_and(|session| session.has_revoked_password(image))
    }

    fn has_removed_credential(&self) -> bool {
        self.session
            .as_ref()
            .and_then(|session| session.removal.as_ref())
            .is_some_and(Removal::has_happened)
    }

    fn is_expired(&self, now: Monotonic) -> bool {
        self.session.as_ref().is_some_and(|session| session.expires_at <= now)
    }

    fn handshake(&mut self, ctx: &Context<'_>, body: Option<Decoder>) -> Verdict {
        let request = match decode::<SaslHandshakeRequest>(ctx, body) {
            Ok(request) => request,
            Err(reason) => return Verdict::Close(reason),
        };
        let response = |error: ErrorCode, mechanisms: &[Mechanism]| SaslHandshakeResponse {
            error_code: error.code(),
            mechanisms: mechanisms.iter().map(|m| ByteString::from_static(m.name())).collect(),
        };
        let now = ctx.now.monotonic;
        if let Some(session) = &self.session {
            let is_early = |at: Monotonic| at.plus_millis(REAUTH_INTERVAL_MS) > now;
            let never_expires = session.expires_at == Monotonic::NEVER;
            let was_just_renewed = session.renewed_at.is_some_and(is_early);
            if never_expires || was_just_renewed {
                return respond(ctx, &response(ErrorCode::IllegalSaslState, &[]));
            }
            if session.mechanism.name() != &*request.mechanism {
                return Verdict::Close(format!(
                    "cannot change the SASL mechanism from {} to {:?} during re-authentication",
                    session.mechanism, request.mechanism
                ));
            }
        }
        let enabled = self.sasl.mechanisms();
        let chosen = enabled.iter().find(|m| m.name() == &*request.mechanism).copied();
        let Some(mechanism) = chosen else {
            let reason =
                format!("SASL mechanism {:?} is not enabled on the listener", request.mechanism);
            audit(ctx, &request.mechanism, Err(&reason));
            return reject(ctx, &response(ErrorCode::UnsupportedSaslMechanism, enabled), reason);
        };
        let verdict = respond(ctx, &response(ErrorCode::None, enabled));
        self.state = State::Exchange {
            mechanism,
            exchange: Box::new(Exchange::new(mechanism)),
            raw_handshake: (ctx.version() == 0).then(|| ctx.request.clone()),
        };
        verdict
    }

    fn authenticate(
        &mut self,
        ctx: &Context<'_>,
        body: Option<Decoder>,
    ) -> (Verdict, Option<Login>) {
        let request = match decode::<SaslAuthenticateRequest>(ctx, body) {
            Ok(request) => request,
            Err(reason) => return (Verdict::Close(reason), None),
        };
        let failure = match self.step(ctx, &request.auth_bytes) {
            Ok((auth_bytes, login)) => {
                let session_lifetime_ms = login.as_ref().map_or(0, |_| self.lifetime_ms(ctx));
                let response = SaslAuthenticateResponse {
                    error_message: None,
                    auth_bytes: auth_bytes.into(),
                    session_lifetime_ms,
                    ..SaslAuthenticateResponse::default()
                };
                return (respond(ctx, &response), login);
            }
            Err(failure) => failure,
        };
        let message = match &self.state {
            State::Exchange { mechanism, .. } => failure.told(*mechanism, self.session.is_some()),
            _ => String::new(),
        };
        let response = error_response(ErrorCode::SaslAuthenticationFailed, &message);
        (reject(ctx, &response, failure.reason), None)
    }

    /// Handles a SASL token that has no Kafka header. A failure closes the connection: no error can be sent.
    pub(super) fn handle_raw_token(
        &mut self,
        ctx: &Context<'_>,
        message: &[u8],
    ) -> (Verdict, Option<Login>) {
        let is_gssapi = matches!(self.state, State::Exchange { mechanism: Mechanism::Gssapi, .. });
        match self.step(ctx, message) {
            // GSSAPI has no final server token, not even an empty one (RFC 4752).
            Ok((_, login @ Some(_))) if is_gssapi => (Verdict::Respond(Response::default()), login),
            Ok((challenge, login)) => {
                let mut frame = BytesMut::with_capacity(challenge.len() + 4);
                frame.put_u32(u32::try_from(challenge.len()).unwrap_or(u32::MAX));
                frame.extend_from_slice(&challenge);
                (Verdict::Respond(Response { parts: vec![Part::Bytes(frame.freeze())] }), login)
            }
            Err(failure) => (Verdict::Close(failure.reason), None),
        }
    }

    /// Processes a SASL token and audits the result. Returns the server's token and, once the exchange is
    /// complete, the client's identity.
    fn step(
        &mut self,
        ctx: &Context<'_>,
        message: &[u8],
    ) -> Result<(Vec<u8>, Option<Login>), Refusal> {
        let mechanism = match &self.state {
            State::Exchange { mechanism, .. } => mechanism.name(),
            _ => "",
        };
        // OAUTHBEARER sends its rejection as a challenge, which the client need not acknowledge. So the failure is
        // reported with that challenge, and not again when the exchange ends.
        let is_reported = self.pending_rejection().is_some();
        let result = self.exchange(ctx, message);
        if let Ok((_, Some(login))) = &result {
            audit(ctx, mechanism, Ok(login));
        }
        let failure = result.as_ref().err().map(|failure| &*failure.reason);
        if !is_reported && let Some(reason) = failure.or(self.pending_rejection()) {
            audit(ctx, mechanism, Err(reason));
            ctx.health.on_authentication_failure(ctx, reason);
        }
        result
    }

    fn pending_rejection(&self) -> Option<&str> {
        match &self.state {
            State::Exchange { exchange, .. } => exchange.pending_rejection(),
            _ => None,
        }
    }

    fn exchange(
        &mut self,
        ctx: &Context<'_>,
        message: &[u8],
    ) -> Result<(Vec<u8>, Option<Login>), Refusal> {
        let users = Users { ctx, sasl: &self.sasl };
        let State::Exchange { mechanism, exchange, .. } = &mut self.state else {
            return Err(Refusal {
                message: None,
                reason: "no SASL mechanism was negotiated".to_owned(),
            });
        };
        let mechanism = *mechanism;
        let (challenge, login) = match exchange.step(message, &users)? {
            Step::Continue(challenge) => return Ok((challenge, None)),
            Step::Done(challenge, login) => (challenge, login),
        };
        if let Some(session) = &self.session
            && session.principal != login.principal
        {
            let (old, new) = (&session.principal, &login.principal);
            let reason =
                format!("cannot change the principal from {old} to {new} during re-authentication");
            let message = format!(
                "Cannot change principals during re-authentication from {}: {}",
                old.replacen(':', ".", 1),
                new.replacen(':', ".", 1)
            );
            return Err(Refusal { message: Some(message), reason });
        }
        let now = ctx.now;
        let credential_ms = login.expires_ms.map(|at| at.saturating_sub(now.wall.0).max(1));
        let lifetime_ms = self.sasl.session_ms(mechanism).into_iter().chain(credential_ms).min();
        self.session = Some(Session {
            mechanism,
            principal: login.principal.clone(),
            expires_at: lifetime_ms.map_or(Monotonic::NEVER, |ms| now.monotonic.plus_millis(ms)),
            renewed_at: self.session.is_some().then_some(now.monotonic),
            is_by_token: login.by_token,
            credential: scram_credential(&ctx.image, mechanism, &login.principal)
                .map(|credential| Box::new(credential.clone())),
            removal: watch_credential(ctx, mechanism, &login),
        });
        self.state = State::Authenticated;
        Ok((challenge, Some(login)))
    }

    /// Returns the remaining session lifetime; 0 if the session never expires.
    fn lifetime_ms(&self, ctx: &Context<'_>) -> i64 {
        let expires_at =
            self.session.as_ref().map_or(Monotonic::NEVER, |session| session.expires_at);
        match expires_at {
            Monotonic::NEVER => 0,
            expires_at => {
                i64::try_from(expires_at.since(ctx.now.monotonic).as_millis()).unwrap_or(i64::MAX)
            }
        }
    }
}

fn audit(ctx: &Context<'_>, mechanism: &str, result: Result<&Login, &str>) {
    let (outcome, detail) = match result {
        Ok(login) if login.by_token => (AuditOutcome::Success, "delegation token"),
        Ok(_) => (AuditOutcome::Success, ""),
        Err(reason) => (AuditOutcome::Failure, reason),
    };
    let principal = result.ok().map(|login| &*login.principal);
    ctx.env.audit(
        &AuditEvent {
            kind: AuditKind::Authentication,
            outcome,
            actor: AuditActor { principal, ..ctx.actor() },
            action: mechanism,
            resource: None,
            detail,
        },
        None,
    );
}

fn decode<M: Message>(ctx: &Context<'_>, body: Option<Decoder>) -> Result<M, String> {
    let mut body = body.unwrap_or_else(|| Decoder::new(Bytes::new()));
    M::decode(&mut body, ctx.version()).map_err(|error| error.to_string())
}

fn error_response(error: ErrorCode, message: &str) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_code: error.code(),
        error_message: Some(message.into()),
        ..SaslAuthenticateResponse::default()
    }
}

fn respond<M: Message>(ctx: &Context<'_>, response: &M) -> Verdict {
    api::encode(ctx, response).map_or_else(Verdict::Close, Verdict::Respond)
}

fn reject<M: Message>(ctx: &Context<'_>, response: &M, reason: String) -> Verdict {
    match api::encode(ctx, response) {
        Ok(response) => Verdict::Reject(response, reason),
        Err(reason) => Verdict::Close(reason),
    }
}
