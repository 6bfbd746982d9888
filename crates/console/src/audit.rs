//! The two places through which every login result and every action of the console is reported.

use std::fmt;

use ottla_broker::observability::audit::{AuditActor, AuditEvent, AuditKind, AuditOutcome};
use ottla_broker::{Broker, ForwardedClient};
use ottla_client::text::escape;

/// An authentication result, or the end of a session.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SessionEvent {
    LoggedIn,
    /// The principal is unverified.
    Rejected(&'static str),
    Ended(&'static str),
}

/// A change requested through the console.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Action<'a> {
    Produce { topic: &'a str },
    ResetOffsets { group: &'a str, to: &'a str },
}

/// The result of an [`Action`].
#[derive(Debug, Clone, Copy)]
pub(crate) enum Outcome<'a> {
    Succeeded,
    /// There was no login, or the ACLs deny it.
    Denied(&'a str),
    Failed(&'a str),
}

/// Reports a login, a rejected login or the end of a session.
pub(crate) fn session(broker: &Broker, person: &ForwardedClient, event: SessionEvent) {
    let authenticated = |outcome, principal, detail| {
        broker.env().audit(&AuditEvent {
            kind: AuditKind::Authentication,
            outcome,
            actor: actor(person, principal),
            action: "CONSOLE",
            resource: None,
            detail,
        });
    };
    match event {
        SessionEvent::LoggedIn => {
            authenticated(AuditOutcome::Success, Some(&*person.principal), "")
        }
        SessionEvent::Rejected(why) => authenticated(AuditOutcome::Failure, None, why),
        SessionEvent::Ended(_) => {}
    }
    let who = Who(person);
    match event {
        SessionEvent::LoggedIn => tracing::info!("{who} logged in to the console"),
        // Anybody can cause these. A wrong password is also a trouble, which is logged once.
        SessionEvent::Rejected(why) => {
            tracing::debug!("console authentication failed for {who}: {why}");
        }
        SessionEvent::Ended(why) => tracing::info!("the console session of {who} ended: {why}"),
    }
}

/// Reports an action once its outcome is known.
pub(crate) fn action(
    broker: &Broker,
    person: &ForwardedClient,
    action: Action<'_>,
    outcome: Outcome<'_>,
) {
    broker.env().audit(&audit_event(person, action, outcome));
    let who = Who(person);
    let (verb, done, object) = match action {
        Action::Produce { topic } => ("write", "wrote", format!("a record to topic {topic:?}")),
        Action::ResetOffsets { group, to } => {
            ("reset", "reset", format!("the offsets of group {group:?} to {}", escape(to)))
        }
    };
    match outcome {
        Outcome::Succeeded => tracing::info!("{who} {done} {object} from the console"),
        Outcome::Denied(why) => {
            tracing::info!(
                "{who} is not allowed to {verb} {object} from the console: {}",
                escape(why)
            );
        }
        Outcome::Failed(why) => {
            tracing::info!("{who} failed to {verb} {object} from the console: {}", escape(why));
        }
    }
}

fn audit_event<'a>(person: &'a Person, action: Action<'a>, outcome: Outcome<'a>) -> AuditEvent<'a> {
    let (action, resource, change) = match action {
        Action::Produce { topic } => ("Produce", ("TOPIC", topic), ""),
        Action::ResetOffsets { group, to } => ("OffsetCommit", ("GROUP", group), to),
    };
    let (kind, outcome, detail) = match outcome {
        Outcome::Succeeded => (AuditKind::Change, AuditOutcome::Success, change),
        Outcome::Denied(why) => (AuditKind::Authorization, AuditOutcome::Denied, why),
        Outcome::Failed(why) => (AuditKind::Change, AuditOutcome::Failure, why),
    };
    let actor = actor(person, Some(&person.principal));
    AuditEvent { kind, outcome, actor, action, resource: Some(resource), detail }
}

fn actor<'a>(person: &ForwardedClient, principal: Option<&'a str>) -> AuditActor<'a> {
    AuditActor { principal, address: person.address, listener: "console", client_id: "" }
}

struct Who<'a>(&'a Person);

impl fmt::Display for Who<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", escape(&self.0.principal), self.0.address)
    }
}
