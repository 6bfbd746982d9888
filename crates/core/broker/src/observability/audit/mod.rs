//! Reports administrative changes to the process log and the audit log, one line for each resource.
//!
//! A controller command is described before it is submitted (`RequestedChanges`) and reported when it
//! completes. The process log is rate-limited: changes beyond the limit are logged only as a count.

mod event;
mod requested;
mod results;

use std::net::IpAddr;
use std::sync::Arc;

use bytestring::ByteString;
pub use event::{AuditActor, AuditEvent, AuditKind, AuditOutcome, Forwarder};
use indexmap::IndexMap;
use ottla_locks::Mutex;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Monotonic;
use ottla_runtime::{LogLimit, LogSubject, Runtime, info_if};
pub(crate) use requested::RequestedChanges;
pub(crate) use results::report;
use sha2::{Digest, Sha256};

use crate::observability::health::quoted;

/// Resource types in the audit log.
pub(crate) const TOPIC: &str = "topic";
pub(crate) const GROUP: &str = "group";
pub(crate) const BROKER: &str = "broker";
pub(crate) const CONTROLLER: &str = "controller";

const CHANGES: LogSubject = LogSubject::per_ten_seconds("administrative changes", 100);

/// The shortest time between two reports of a client that commits offsets without group membership.
const COMMIT_REPORT_MS: i64 = 10 * 60_000;
/// The maximum number of tracked clients that commit offsets without group membership.
const COMMITTERS_MAX: usize = 1000;

/// The destination of audit events.
pub(crate) trait AuditSink: Runtime {
    /// Writes an event, if the node has an audit log.
    fn audit(&self, event: &AuditEvent<'_>, forwarder: Option<&Forwarder>);
}

/// The rate limits for reporting changes in the process log.
#[derive(Debug, Default)]
pub(crate) struct AuditLog {
    limit: LogLimit,
    /// Rate-limits the reports of offset commits by non-members. Maps each group and client to the time of
    /// its last report and the number of commits since then. The key is a digest: separately allocated names
    /// would each keep a page of a past burst resident.
    committers: Mutex<IndexMap<[u8; 32], (Monotonic, u64)>>,
}

impl AuditLog {
    /// Logs the number of suppressed lines, if the rate limit's window has ended.
    pub(crate) fn log_suppressed(&self, now: Monotonic) {
        self.limit.flush(CHANGES, now);
    }

    /// Counts an offset commit. If a report is due, returns how many earlier commits went unreported.
    fn count_commit(&self, committer: &str, now: Monotonic) -> Option<u64> {
        let committer: [u8; 32] = Sha256::digest(committer).into();
        let mut committers = self.committers.lock();
        if committers.len() >= COMMITTERS_MAX {
            committers.retain(|_, (reported, _)| reported.plus_millis(COMMIT_REPORT_MS) > now);
        }
        if committers.len() >= COMMITTERS_MAX {
            committers.clear();
        }
        match committers.get_mut(&committer) {
            Some((reported, commits)) if reported.plus_millis(COMMIT_REPORT_MS) > now => {
                *commits += 1;
                None
            }
            _ => Some(committers.insert(committer, (now, 0)).map_or(0, |(_, commits)| commits)),
        }
    }
}

/// Reports one client's changes. It owns its data, so that it can outlive the request handler.
#[derive(Clone)]
pub(crate) struct AuditContext {
    sink: Arc<dyn AuditSink>,
    log: Arc<AuditLog>,
    /// The suffix of each log line: the principal, address, client id and forwarder.
    suffix: String,
    principal: ByteString,
    address: IpAddr,
    listener: String,
    client_id: String,
    forwarder: Option<Forwarder>,
    api: &'static str,
    /// Whether the client is this node's broker, connected to the controller in the same process.
    is_own_broker: bool,
}

impl AuditContext {
    pub(crate) fn new(
        log: Arc<AuditLog>,
        sink: Arc<dyn AuditSink>,
        actor: &AuditActor<'_>,
        forwarder: Option<Forwarder>,
        api: &'static str,
        is_own_broker: bool,
    ) -> Self {
        let (principal, address) = (actor.principal.unwrap_or_default(), actor.address);
        let via = forwarder.as_ref().map_or_else(String::new, |sender| {
            format!(", forwarded by {} at {}", sender.principal, sender.address)
        });
        let suffix =
            format!("by {principal} at {address}, client {}{via}", quoted(actor.client_id));
        Self {
            log,
            sink,
            suffix,
            principal: principal.into(),
            address,
            listener: actor.listener.to_owned(),
            client_id: actor.client_id.to_owned(),
            forwarder,
            api,
            is_own_broker,
        }
    }

    /// Reports a completed change of a resource (type and name). `what` reads like `topic "t" deleted`.
    pub(crate) fn report(&self, resource: (&str, &str), what: impl std::fmt::Display) {
        let what = what.to_string();
        let source = (&self.principal, self.address);
        let is_allowed = self.log.limit.allows_from(CHANGES, source, self.sink.monotonic());
        info_if!(is_allowed, "{what} {}", self.suffix);
        // `what` may end with a comma that separates it from the suffix, which the audit event does not have.
        self.audit(AuditOutcome::Success, resource, what.trim_end_matches(','));
    }

    /// Reports a change that the controller rejected, to the audit log only.
    fn report_failure(&self, resource: (&str, &str), code: i16) {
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
        let event = AuditEvent { kind, outcome, actor, action, resource, detail };
        self.sink.audit(&event, self.forwarder.as_ref());
    }

    /// Reports an offset commit from outside the group. An admin client is reported every time, and a
    /// consumer with manual assignment once per [`COMMIT_REPORT_MS`].
    pub(crate) fn report_offsets(&self, group: &str) {
        if is_admin_client(&self.client_id) {
            self.report((GROUP, group), format_args!("offsets of group {} altered", quoted(group)));
        } else {
            self.report_periodic_commit(group);
        }
    }

    /// Reports, at a limited rate, the commits of a mirror or of a consumer that is not a group member.
    pub(crate) fn report_periodic_commit(&self, group: &str) {
        let now = self.sink.now().monotonic;
        if let Some(earlier) = self.log.count_commit(&format!("{group} {}", self.suffix), now) {
            let name = quoted(group);
            let more = match earlier {
                0 => String::new(),
                _ => format!(" ({earlier} more commits since the last report)"),
            };
            let line = format!("offsets of group {name} committed without group membership{more}");
            self.report((GROUP, group), line);
        }
    }
}

/// Whether a client id is the default of Kafka's admin client, or that of one of Ottla's tools.
fn is_admin_client(client_id: &str) -> bool {
    client_id.starts_with("adminclient") || client_id.starts_with("ottla")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_admin_client_is_recognized_by_the_start_of_its_id() {
        let client_ids = ["adminclient-1", "ottla", "consumer-ottla-1", ""];
        assert_eq!(client_ids.map(is_admin_client), [true, true, false, false]);
    }

    #[test]
    fn repeated_commits_are_counted_and_reported_every_ten_minutes() {
        let (log, at) = (AuditLog::default(), |minutes: u64| Monotonic(minutes * 60_000_000));
        let commits = [("a", 1), ("b", 1), ("a", 5), ("a", 9), ("a", 11), ("a", 12), ("b", 18)];
        let reports = commits.map(|(client, minutes)| log.count_commit(client, at(minutes)));
        assert_eq!(reports, [Some(0), Some(0), None, None, Some(2), None, Some(0)]);
    }
}
