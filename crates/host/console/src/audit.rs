//! Audit and log output of the console. Every login result goes through [`session`], and every change through
//! [`action`].

use std::net::SocketAddr;

use axum::http::request::Parts;
use ottla_broker::observability::audit::{AuditActor, AuditEvent, AuditKind, AuditOutcome};
use ottla_broker::{Broker, ForwardedClient};
use ottla_client::text::escape;

use crate::error::ApiError;

/// Names and reasons from a request are truncated to this many characters in logs.
const TEXT_CHARS_MAX: usize = 1024;

/// An authentication result, or the end of a session.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SessionEvent {
    LoggedIn,
    /// A failed login. Its principal is only what the client claimed.
    Rejected(&'static str),
    Ended(&'static str),
}

/// A change requested through the console.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Action<'a> {
    Produce { topic: &'a str },
    ResetOffsets { group: &'a str, to: &'a str },
    Administer(&'a Change<'a>),
}

/// An administrative change, described without secrets.
#[derive(Debug)]
pub(crate) struct Change<'a> {
    /// The Kafka API that makes the change.
    pub(crate) api: &'static str,
    /// The type and name of the resource.
    pub(crate) resource: (&'static str, &'a str),
    /// The infinitive and the past tense, for the log.
    pub(crate) verb: (&'static str, &'static str),
    /// The object of the verb.
    pub(crate) object: String,
    /// Whether the request has a value that may be secret. A broker's error message could quote it, so the
    /// message is not logged.
    pub(crate) has_secret: bool,
}

/// The result of an [`Action`].
#[derive(Debug, Clone, Copy)]
pub(crate) enum Outcome<'a> {
    Succeeded,
    /// The caller has not logged in, or the ACLs deny the action.
    Denied(&'a str),
    Failed(&'a str),
}

/// Reports a login, a rejected login or the end of a session.
pub(crate) fn session(broker: &Broker, identity: &ForwardedClient, event: SessionEvent) {
    let authenticated = |outcome, principal, detail| {
        broker.env().audit(
            &AuditEvent {
                kind: AuditKind::Authentication,
                outcome,
                actor: actor(identity, principal),
                action: "CONSOLE",
                resource: None,
                detail,
            },
            None,
        );
    };
    let user = describe(identity);
    match event {
        SessionEvent::LoggedIn => {
            authenticated(AuditOutcome::Success, Some(&*identity.principal), "");
            tracing::info!("{user} logged in to the console");
        }
        SessionEvent::Rejected(reason) => {
            authenticated(AuditOutcome::Failure, None, reason);
            // Log at debug level, because unauthenticated clients could flood the log. A wrong password also
            // raises a health issue, which is logged once.
            tracing::debug!("console authentication failed for {user}: {reason}");
        }
        SessionEvent::Ended(reason) => {
            tracing::info!("the console session of {user} ended: {reason}")
        }
    }
}

/// Reports an action once its outcome is known.
pub(crate) fn action(
    broker: &Broker,
    identity: &ForwardedClient,
    action: Action<'_>,
    outcome: Outcome<'_>,
) {
    let outcome = match (action, outcome) {
        (Action::Administer(Change { has_secret: true, .. }), Outcome::Failed(_)) => {
            Outcome::Failed("the reason is not logged, because it may quote a secret")
        }
        _ => outcome,
    };
    broker.env().audit(&audit_event(identity, action, outcome), None);
    let user = describe(identity);
    let (verb, done, object) = match action {
        Action::Produce { topic } => ("write", "wrote", format!("a record to topic {topic:?}")),
        Action::ResetOffsets { group, to } => {
            ("reset", "reset", format!("the offsets of group {group:?} to {}", escape(to)))
        }
        Action::Administer(Change { verb, object, .. }) => {
            (verb.0, verb.1, escape(truncate(object)).into_owned())
        }
    };
    let (failure, reason) = match outcome {
        Outcome::Succeeded => return tracing::info!("{user} {done} {object} from the console"),
        Outcome::Denied(reason) => ("is not allowed", reason),
        Outcome::Failed(reason) => ("failed", reason),
    };
    let reason = escape(truncate(reason));
    tracing::info!("{user} {failure} to {verb} {object} from the console: {reason}");
}

/// Reports a change that was rejected before its sender was identified: it had no session, or failed the Host or
/// origin check.
pub(crate) fn rejected_change(broker: &Broker, peer: SocketAddr, head: &Parts, error: &ApiError) {
    let address = peer.ip().to_canonical();
    let detail = format!("{} {}: {}", head.method, truncate(head.uri.path()), error.message);
    broker.env().audit(
        &AuditEvent {
            kind: AuditKind::Authorization,
            outcome: AuditOutcome::Denied,
            actor: AuditActor { principal: None, address, listener: "console", client_id: "" },
            action: "CONSOLE",
            resource: None,
            detail: &detail,
        },
        None,
    );
    // Log at debug level, because unauthenticated clients could flood the log.
    tracing::debug!("rejected a console request from {address}: {}", escape(&detail));
}

fn audit_event<'a>(
    identity: &'a ForwardedClient,
    action: Action<'a>,
    outcome: Outcome<'a>,
) -> AuditEvent<'a> {
    let (action, resource, change) = match action {
        Action::Produce { topic } => ("Produce", ("TOPIC", topic), ""),
        Action::ResetOffsets { group, to } => ("OffsetCommit", ("GROUP", group), to),
        Action::Administer(Change { api, resource: (kind, name), object, .. }) => {
            (*api, (*kind, truncate(name)), truncate(object))
        }
    };
    let (kind, outcome, detail) = match outcome {
        Outcome::Succeeded => (AuditKind::Change, AuditOutcome::Success, change),
        Outcome::Denied(reason) => (AuditKind::Authorization, AuditOutcome::Denied, reason),
        Outcome::Failed(reason) => (AuditKind::Change, AuditOutcome::Failure, reason),
    };
    let actor = actor(identity, Some(&identity.principal));
    AuditEvent { kind, outcome, actor, action, resource: Some(resource), detail }
}

fn actor<'a>(identity: &ForwardedClient, principal: Option<&'a str>) -> AuditActor<'a> {
    AuditActor { principal, address: identity.address, listener: "console", client_id: "" }
}

fn truncate(text: &str) -> &str {
    text.char_indices().nth(TEXT_CHARS_MAX).and_then(|(end, _)| text.get(..end)).unwrap_or(text)
}

fn describe(identity: &ForwardedClient) -> String {
    format!("{} at {}", escape(&identity.principal), identity.address)
}
