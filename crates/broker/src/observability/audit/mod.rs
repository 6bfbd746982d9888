//! Reports administrative changes to the process log and the audit log, one line for each resource.
//!
//! What is asked of the controller is described before it is handed over ([`RequestedChanges`]) and told once the
//! controller has done it. A client that changes thousands of things gets some lines and their number.

mod event;
mod requested;
mod results;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use bytestring::ByteString;
pub use event::{AuditActor, AuditEvent, AuditKind, AuditOutcome};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{Monotonic, Now};
use ottla_runtime::Runtime;
use parking_lot::Mutex;
pub(crate) use requested::RequestedChanges;
pub(crate) use results::report;

use crate::observability::health::quoted;

/// Resource types in the audit log.
pub(crate) const TOPIC: &str = "topic";
pub(crate) const GROUP: &str = "group";
pub(crate) const BROKER: &str = "broker";
pub(crate) const CONTROLLER: &str = "controller";

/// Most lines within [`SPAN_MS`].
const LINES_MAX: u32 = 100;
const SPAN_MS: i64 = 10_000;

/// The shortest time between two reports of a client that commits offsets without group membership.
const COMMITS_MS: i64 = 10 * 60_000;
/// Most such consumers that are remembered.
const COMMITTERS_MAX: usize = 1000;

/// The destination of audit events.
pub(crate) trait AuditSink: Runtime {
    /// Writes an event, if the node has an audit log.
    fn audit(&self, event: &AuditEvent<'_>);
}

/// Writes the lines, within their bound.
#[derive(Debug, Default)]
pub(crate) struct AuditLog {
    span: Mutex<Span>,
    /// When each such client was last reported, and its commits since then.
    committers: Mutex<BTreeMap<String, (Monotonic, u64)>>,
}

#[derive(Debug, Default)]
struct Span {
    ends: Monotonic,
    lines: u32,
    left_out: u64,
}

impl Span {
    /// Whether another line may be written, and how many were left out in the span before.
    fn allow(&mut self, now: Monotonic) -> (bool, u64) {
        let left_out = self.roll(now);
        self.lines += 1;
        let is_allowed = self.lines <= LINES_MAX;
        self.left_out += u64::from(!is_allowed);
        (is_allowed, left_out)
    }

    fn roll(&mut self, now: Monotonic) -> u64 {
        if now < self.ends {
            return 0;
        }
        self.ends = now.plus_millis(SPAN_MS);
        self.lines = 0;
        std::mem::take(&mut self.left_out)
    }
}

impl AuditLog {
    fn tell(&self, now: Now, line: std::fmt::Arguments<'_>) {
        let (is_allowed, left_out) = self.span.lock().allow(now.monotonic);
        tell_number(left_out);
        if is_allowed {
            tracing::info!("{line}");
        }
    }

    /// Says how many changes had no line of their own.
    pub(crate) fn log_suppressed(&self, now: Now) {
        let left_out = self.span.lock().roll(now.monotonic);
        tell_number(left_out);
    }

    /// Counts a commit. If a report is due, returns the client's unreported commits before this one.
    fn count_commit(&self, committer: String, now: Monotonic) -> Option<u64> {
        let mut committers = self.committers.lock();
        if committers.len() >= COMMITTERS_MAX {
            committers.retain(|_, (reported, _)| reported.plus_millis(COMMITS_MS) > now);
        }
        if committers.len() >= COMMITTERS_MAX {
            committers.clear();
        }
        match committers.get_mut(&committer) {
            Some((reported, commits)) if reported.plus_millis(COMMITS_MS) > now => {
                *commits += 1;
                None
            }
            _ => Some(committers.insert(committer, (now, 0)).map_or(0, |(_, commits)| commits)),
        }
    }
}

fn tell_number(left_out: u64) {
    if left_out > 0 {
        tracing::info!("suppressed log lines for {left_out} more changes");
    }
}

/// Tells what one client changes, also after its request was handed on.
#[derive(Clone)]
pub(crate) struct AuditContext {
    sink: Arc<dyn AuditSink>,
    changes: Arc<AuditLog>,

    /// Principal, address and client id.
    by: String,
    principal: ByteString,
    address: IpAddr,
    listener: String,
    client_id: String,
    api: &'static str,
    /// The client is this node's broker, connected to its own controller.
    is_own_broker: bool,
}

impl AuditContext {
    pub(crate) fn new(
        changes: Arc<AuditLog>,
        sink: Arc<dyn AuditSink>,
        actor: &AuditActor<'_>,
        api: &'static str,
        is_own_broker: bool,
    ) -> Self {
        let (principal, address) = (actor.principal.unwrap_or_default(), actor.address);
        let by = format!("by {principal} at {address}, client {}", quoted(actor.client_id));
        Self {
            changes,
            sink,
            by,
            principal: principal.into(),
            address,
            listener: actor.listener.to_owned(),
            client_id: actor.client_id.to_owned(),
            api,
            is_own_broker,
        }
    }

    /// Reports a completed change of a resource, given by type and name. `what` reads like `topic "t" deleted`.
    pub(crate) fn tell(&self, resource: (&str, &str), what: impl std::fmt::Display) {
        let what = what.to_string();
        self.changes.tell(self.sink.now(), format_args!("{what} {}", self.by));
        self.audit(AuditOutcome::Success, resource, what.trim_end_matches(','));
    }

    /// Reports a change that the controller rejected, to the audit log only.
    fn tell_failure(&self, resource: (&str, &str), code: i16) {
        let error = ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
        let outcome = match error {
            ErrorCode::NotController | ErrorCode::RequestTimedOut => AuditOutcome::Unknown,
            _ => AuditOutcome::Failure,
        };
        self.audit(outcome, resource, &error.to_string());
    }

    fn audit(&self, outcome: AuditOutcome, resource: (&str, &str), detail: &str) {
        let actor = AuditActor {
            principal: Some(&self.principal),
            address: self.address,
            listener: &self.listener,
            client_id: &self.client_id,
        };
        let (kind, action, resource) = (AuditKind::Change, self.api, Some(resource));
        self.sink.audit(&AuditEvent { kind, outcome, actor, action, resource, detail });
    }

    /// Offsets of a group were set by a client that is no member of it: an administrator, or a consumer
    /// that assigns partitions to itself. The latter is reported once in [`COMMITS_MS`].
    pub(crate) fn report_offsets(&self, group: &str) {
        let now = self.sink.now().monotonic;
        let is_admin =
            ["client \"adminclient", "client \"ottla"].iter().any(|of| self.by.contains(of));
        if is_admin {
            self.tell((GROUP, group), format_args!("offsets of group {} altered", quoted(group)));
        } else if let Some(earlier) = self.changes.count_commit(format!("{group} {}", self.by), now)
        {
            let name = quoted(group);
            let more = match earlier {
                0 => String::new(),
                _ => format!(" ({earlier} more commits since the last report)"),
            };
            self.tell(
                (GROUP, group),
                format_args!("offsets of group {name} committed without group membership{more}"),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hundred_changes_have_lines_and_the_others_are_counted() {
        let (mut span, at) = (Span::default(), |seconds: u64| Monotonic(seconds * 1_000_000));
        let told = (0..250).filter(|_| span.allow(at(1)).0).count();
        assert_eq!(told, 100);
        assert_eq!(span.roll(at(5)), 0, "the span is not over");
        assert_eq!(span.allow(at(11)), (true, 150));
        assert_eq!(span.roll(at(30)), 0, "they are told of once");
    }

    #[test]
    fn repeated_commits_are_counted_and_reported_every_ten_minutes() {
        let (changes, at) = (AuditLog::default(), |minutes: u64| Monotonic(minutes * 60_000_000));
        let commits = [("a", 1), ("b", 1), ("a", 5), ("a", 9), ("a", 11), ("a", 12), ("b", 18)];
        let reports =
            commits.map(|(who, minutes)| changes.count_commit(who.to_owned(), at(minutes)));
        assert_eq!(reports, [Some(0), Some(0), None, None, Some(2), None, Some(0)]);
    }
}
