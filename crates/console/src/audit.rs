//! The two places through which every login result and every action of the console is reported.

use std::fmt;

use ottla_broker::Broker;
use ottla_broker::peers::Person;
use ottla_client::text::escape;

/// What happened to a login or its session.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SessionEvent {
    LoggedIn,
    /// The principal is only the claim of whoever tried.
    Rejected(&'static str),
    Ended(&'static str),
}

/// A change requested through the console.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Action<'a> {
    Produce { topic: &'a str },
    ResetOffsets { group: &'a str, to: &'a str },
}

/// What came of an [`Action`].
#[derive(Debug, Clone, Copy)]
pub(crate) enum Outcome<'a> {
    Succeeded,
    /// There was no login, or the ACLs deny it.
    Denied(&'a str),
    Failed(&'a str),
}

/// Reports a login, a rejected login or the end of a session.
pub(crate) fn session(_broker: &Broker, person: &Person, event: SessionEvent) {
    let who = Who(person);
    match event {
        SessionEvent::LoggedIn => tracing::info!("{who} logs in at the console"),
        // Anybody can cause these. A wrong password is also a trouble, which is logged once.
        SessionEvent::Rejected(why) => tracing::debug!("the console rejects {who}: {why}"),
        SessionEvent::Ended(why) => tracing::info!("the console session of {who} ended: {why}"),
    }
}

/// Reports an action once its outcome is known.
pub(crate) fn action(_broker: &Broker, person: &Person, action: Action<'_>, outcome: Outcome<'_>) {
    let who = Who(person);
    let (verb, object) = match action {
        Action::Produce { topic } => ("write", format!("a record to topic {topic:?}")),
        Action::ResetOffsets { group, to } => {
            ("move", format!("group {group:?} to {}", escape(to)))
        }
    };
    match outcome {
        Outcome::Succeeded => tracing::info!("{who} {verb}s {object}, at the console"),
        Outcome::Denied(why) => {
            tracing::info!(
                "{who} is not allowed to {verb} {object}, at the console: {}",
                escape(why)
            );
        }
        Outcome::Failed(why) => {
            tracing::info!("{who} failed to {verb} {object}, at the console: {}", escape(why));
        }
    }
}

struct Who<'a>(&'a Person);

impl fmt::Display for Who<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", escape(&self.0.principal), self.0.address)
    }
}
