//! The log-in of a connection (KIP-43, 152, 368): nothing else is done before it is over.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use bytestring::ByteString;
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
use crate::security::Sasl;

/// How long a client may take to log in. Kafka waits as long as for any idle connection.
const WITHIN_MS: i64 = 30_000;

/// The second log-in of a session may come at once, each further one this long after the one before.
const AGAIN_AFTER_MS: i64 = 1000;

/// The log-in of one connection to a listener with SASL, and its session afterwards.
pub(crate) struct LogIn {
    sasl: Arc<Sasl>,
    state: State,
    /// Of the last log-in that was completed.
    session: Option<Session>,
    /// When the connection is closed if nobody has logged in.
    until: Monotonic,
}

enum State {
    /// ApiVersions may be asked for once, before the mechanism is chosen.
    Fresh {
        has_versions: bool,
    },
    Exchange {
        mechanism: Mechanism,
        exchange: Box<Exchange>,
        /// The handshake, if messages follow it without headers (version 0).
        bare: Option<RequestInfo>,
    },
    In,
}

#[derive(Debug, Clone)]
struct Session {
    mechanism: Mechanism,
    principal: String,
    /// When the client has to log in again.
    ends: Monotonic,
    /// When it did so last.
    renewed: Option<Monotonic>,
}

/// What becomes of a request.
pub(crate) enum Verdict {
    /// It is handled like any other.
    Handle,
    /// It is answered.
    Answer(Response),
    /// It is answered after a pause, which slows down guessing, and the connection closed.
    Refuse(Response, String),
    /// The connection is closed.
    Close(String),
}

impl LogIn {
    pub(crate) fn new(sasl: Arc<Sasl>) -> Self {
        let state = State::Fresh { has_versions: false };
        Self { sasl, state, session: None, until: Monotonic::NEVER }
    }

    /// When to look again whether the client has logged in.
    pub(crate) fn deadline(&self) -> Monotonic {
        if self.session.is_some() { Monotonic::NEVER } else { self.until }
    }

    /// The time for a log-in begins.
    pub(crate) fn begin(&mut self, now: Monotonic) {
        if self.until == Monotonic::NEVER {
            self.until = now.plus_millis(WITHIN_MS);
        }
    }

    /// Most bytes of a frame: strangers get little.
    pub(crate) fn frame_bytes_max(&self) -> u32 {
        if self.session.is_some() { u32::MAX } else { self.sasl.message_bytes_max }
    }

    /// How long a refusal is held back, in milliseconds.
    pub(crate) fn refusal_delay_ms(&self) -> i64 {
        self.sasl.failure_delay_ms
    }

    /// The handshake, if the next frame is a message without a header.
    pub(crate) fn bare(&self) -> Option<&RequestInfo> {
        match &self.state {
            State::Exchange { bare, .. } => bare.as_ref(),
            _ => None,
        }
    }

    /// Whether a request is for [`LogIn::take`] to judge.
    pub(crate) fn concerns(&self, key: ApiKey, now: Monotonic) -> bool {
        let is_in = matches!(self.state, State::In);
        let is_over = self.session.as_ref().is_some_and(|session| session.ends <= now);
        !is_in || is_over || matches!(key, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate)
    }

    /// Judges a request. The second value is who has logged in with it.
    pub(crate) fn take(
        &mut self,
        ctx: &Context<'_>,
        body: Option<Decoder>,
    ) -> (Verdict, Option<Login>) {
        let key = ctx.request.row.key;
        if let State::Fresh { has_versions } = &mut self.state
            && key == ApiKey::ApiVersions
        {
            // One of a version that is not known does not count.
            let is_second = body.is_some() && std::mem::replace(has_versions, true);
            let closed =
                || Verdict::Close("second ApiVersions request before authentication".to_owned());
            return (if is_second { closed() } else { Verdict::Handle }, None);
        }
        let is_over = self.is_over(ctx.now.monotonic);
        let verdict = match (&self.state, key) {
            (State::Fresh { .. } | State::In, ApiKey::SaslHandshake) => self.handshake(ctx, body),
            (State::Fresh { .. }, _) => Verdict::Close(format!(
                "unexpected {} request before authentication",
                ctx.request.row.name()
            )),
            (State::Exchange { .. }, ApiKey::SaslAuthenticate) => {
                return self.authenticate(ctx, body);
            }
            (State::Exchange { .. }, _) => {
                let reason =
                    format!("unexpected {} request during authentication", ctx.request.row.name());
                match (ctx.request.row.refuse)(ctx, ErrorCode::IllegalSaslState) {
                    Some(response) => Verdict::Refuse(response, reason),
                    None => Verdict::Close(reason),
                }
            }
            (State::In, _) if is_over => Verdict::Close(
                "the SASL session expired and the client did not re-authenticate".to_owned(),
            ),
            (State::In, ApiKey::SaslAuthenticate) => {
                // The words are Kafka's.
                let message = "SaslAuthenticate request received after successful authentication";
                answer(ctx, &refusal(ErrorCode::IllegalSaslState, message))
            }
            (State::In, _) => Verdict::Handle,
        };
        (verdict, None)
    }

    fn is_over(&self, now: Monotonic) -> bool {
        self.session.as_ref().is_some_and(|session| session.ends <= now)
    }

    fn handshake(&mut self, ctx: &Context<'_>, body: Option<Decoder>) -> Verdict {
        let request = match decode::<SaslHandshakeRequest>(ctx, body) {
            Ok(request) => request,
            Err(reason) => return Verdict::Close(reason),
        };
        let names = |error: ErrorCode, all: &[Mechanism]| SaslHandshakeResponse {
            error_code: error.code(),
            mechanisms: all.iter().map(|one| ByteString::from_static(one.name())).collect(),
        };
        let now = ctx.now.monotonic;
        if let Some(session) = &self.session {
            let is_early = |renewed: Monotonic| renewed.plus_millis(AGAIN_AFTER_MS) > now;
            if session.ends == Monotonic::NEVER || session.renewed.is_some_and(is_early) {
                return answer(ctx, &names(ErrorCode::IllegalSaslState, &[]));
            }
            if session.mechanism.name() != &*request.mechanism {
                return Verdict::Close(format!(
                    "cannot change the SASL mechanism from {} to {:?} during re-authentication",
                    session.mechanism, request.mechanism
                ));
            }
        }
        let enabled = self.sasl.mechanisms();
        let chosen = enabled.iter().find(|one| one.name() == &*request.mechanism).copied();
        let Some(mechanism) = chosen else {
            let reason =
                format!("SASL mechanism {:?} is not enabled on the listener", request.mechanism);
            audit(ctx, &request.mechanism, Err(&reason));
            return refuse(ctx, &names(ErrorCode::UnsupportedSaslMechanism, enabled), reason);
        };
        let told = answer(ctx, &names(ErrorCode::None, enabled));
        self.state = State::Exchange {
            mechanism,
            exchange: Box::new(Exchange::new(mechanism)),
            bare: (ctx.version() == 0).then(|| ctx.request.clone()),
        };
        told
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
        let message = match self.step(ctx, &request.auth_bytes) {
            Ok((auth_bytes, login)) => {
                let session_lifetime_ms = login.as_ref().map_or(0, |_| self.lifetime_ms(ctx));
                let response = SaslAuthenticateResponse {
                    error_message: None,
                    auth_bytes: auth_bytes.into(),
                    session_lifetime_ms,
                    ..SaslAuthenticateResponse::default()
                };
                return (answer(ctx, &response), login);
            }
            Err(refusal) => refusal,
        };
        let told = match &self.state {
            State::Exchange { mechanism, .. } => message.told(*mechanism, self.session.is_some()),
            _ => String::new(),
        };
        let response = refusal(ErrorCode::SaslAuthenticationFailed, &told);
        (refuse(ctx, &response, message.reason), None)
    }

    /// Takes a message without a header. A refusal has no form there.
    pub(crate) fn take_bare(
        &mut self,
        ctx: &Context<'_>,
        message: &[u8],
    ) -> (Verdict, Option<Login>) {
        match self.step(ctx, message) {
            Ok((answer, login)) => {
                let mut frame = BytesMut::with_capacity(answer.len() + 4);
                frame.put_u32(u32::try_from(answer.len()).unwrap_or(u32::MAX));
                frame.extend_from_slice(&answer);
                (Verdict::Answer(Response { parts: vec![Part::Bytes(frame.freeze())] }), login)
            }
            Err(refusal) => (Verdict::Close(refusal.reason), None),
        }
    }

    /// Takes a message of the exchange, and audits its result. Returns the response, and the login if it is complete.
    fn step(
        &mut self,
        ctx: &Context<'_>,
        message: &[u8],
    ) -> Result<(Vec<u8>, Option<Login>), Refusal> {
        let mechanism = match &self.state {
            State::Exchange { mechanism, .. } => mechanism.name(),
            _ => "",
        };
        let is_reported = self.pending_rejection().is_some();
        let result = self.exchange(ctx, message);
        if let Ok((_, Some(login))) = &result {
            audit(ctx, mechanism, Ok(login));
        }
        let failure = result.as_ref().err().map(|refusal| &*refusal.reason);
        if let Some(reason) = failure.or(self.pending_rejection()).filter(|_| !is_reported) {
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
        let (answer, login) = match exchange.step(message, &users)? {
            Step::Continue(answer) => return Ok((answer, None)),
            Step::Done(answer, login) => (answer, login),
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
        let left = login.expires_ms.map(|at| at.saturating_sub(now.wall.0).max(1));
        let lives = self.sasl.session_ms(mechanism).into_iter().chain(left).min();
        self.session = Some(Session {
            mechanism,
            principal: login.principal.clone(),
            ends: lives.map_or(Monotonic::NEVER, |ms| now.monotonic.plus_millis(ms)),
            renewed: self.session.is_some().then_some(now.monotonic),
        });
        self.state = State::In;
        Ok((answer, Some(login)))
    }

    /// What is left of the session; 0 if it has no end.
    fn lifetime_ms(&self, ctx: &Context<'_>) -> i64 {
        let ends = self.session.as_ref().map_or(Monotonic::NEVER, |session| session.ends);
        match ends {
            Monotonic::NEVER => 0,
            ends => i64::try_from(ends.since(ctx.now.monotonic).as_millis()).unwrap_or(i64::MAX),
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
    ctx.env.audit(&AuditEvent {
        kind: AuditKind::Authentication,
        outcome,
        actor: AuditActor { principal, ..ctx.actor() },
        action: mechanism,
        resource: None,
        detail,
    });
}

fn decode<M: Message>(ctx: &Context<'_>, body: Option<Decoder>) -> Result<M, String> {
    let mut body = body.unwrap_or_else(|| Decoder::new(Bytes::new()));
    M::decode(&mut body, ctx.version()).map_err(|error| error.to_string())
}

fn refusal(error: ErrorCode, message: &str) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_code: error.code(),
        error_message: Some(message.into()),
        ..SaslAuthenticateResponse::default()
    }
}

fn answer<M: Message>(ctx: &Context<'_>, response: &M) -> Verdict {
    api::encode(ctx, response).map_or_else(Verdict::Close, Verdict::Answer)
}

fn refuse<M: Message>(ctx: &Context<'_>, response: &M, reason: String) -> Verdict {
    match api::encode(ctx, response) {
        Ok(response) => Verdict::Refuse(response, reason),
        Err(reason) => Verdict::Close(reason),
    }
}
