//! A bounded list of current health issues, for the log, `/readyz`, `/metrics` and `ottla doctor`.
//!
//! An issue has a cause and a subject, such as a topic, a directory or a client's address. It is
//! logged when it begins and when it resolves, however often it occurs in between.

mod cause;
mod reports;
mod space;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

pub use cause::NodeCause;
use ottla_locks::Mutex;
use ottla_protocol::ids::{Monotonic, Now, Timestamp};
use space::SpaceMessage;

use crate::observability::names::shortened;

/// The tagged field of DescribeLogDirs and DescribeQuorum that asks for a health report, and carries it.
pub const REPORT_TAG: u32 = ottla_protocol::private_tags::HEALTH_REPORT;

/// The interval of the periodic health checks.
pub(crate) const HEALTH_CHECK_INTERVAL_MS: i64 = 10_000;

/// How many subjects (topics, directories, clients) get their own issue for one cause. Any more share one
/// issue, [`OTHERS`].
const SUBJECTS_MAX: usize = 10;

/// The subject that aggregates the issues beyond [`SUBJECTS_MAX`].
const OTHERS: &str = "others";

/// The length at which client-supplied text is truncated in a message.
const TEXT_CHARS_MAX: usize = 80;

/// The length at which the message of an issue that clients cause is truncated. It may relay their text.
const MESSAGE_BYTES_MAX: usize = 1500;

/// An unresolved problem that affects clients, or soon will.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthIssue {
    /// The category of the problem.
    pub cause: NodeCause,
    /// The affected topic, directory, client or other resource.
    pub subject: String,
    /// The message for the operator: the symptom, its cause and the remedy.
    pub message: String,
    /// The time of the first occurrence.
    pub since: Timestamp,
    /// The number of times that clients were affected.
    pub count: u64,
    pub(crate) last_seen: Monotonic,
    /// The parts of `message`, if the issue is about disk space.
    pub(crate) space: Option<SpaceMessage>,
}

impl HealthIssue {
    /// Whether the issue blocks clients, which makes `ottla doctor` fail.
    #[must_use]
    pub const fn is_critical(&self) -> bool {
        self.cause.is_critical(self.count)
    }

    /// Whether the issue has not occurred for `millis` milliseconds.
    pub(crate) fn is_quiet(&self, millis: i64, now: Now) -> bool {
        now.monotonic >= self.last_seen.plus_millis(millis)
    }
}

/// A node's current health issues.
#[derive(Debug, Default)]
pub(crate) struct HealthIssues {
    /// A bit mask of the causes that have a current issue. It can be read without the lock.
    causes: AtomicU64,
    current: Mutex<Registry>,
}

impl HealthIssues {
    /// Raises an issue and counts one affected client. `message` is called and logged only if the issue is
    /// new.
    pub(crate) fn record(
        &self,
        cause: NodeCause,
        subject: &str,
        now: Now,
        message: impl FnOnce() -> String,
    ) {
        self.upsert(cause, subject, 1, now, message);
    }

    /// Raises an issue found by a health check, without counting an affected client.
    pub(crate) fn raise(
        &self,
        cause: NodeCause,
        subject: &str,
        now: Now,
        message: impl FnOnce() -> String,
    ) {
        self.upsert(cause, subject, 0, now, message);
    }

    /// Like [`Self::raise`], but replaces and logs the issue again if its message has changed.
    pub(crate) fn raise_or_replace(
        &self,
        cause: NodeCause,
        subject: &str,
        now: Now,
        message: String,
    ) {
        if self.message(cause, subject).is_some_and(|known| known != message) {
            self.current.lock().0.remove(&(cause, subject.to_owned()));
        }
        self.upsert(cause, subject, 0, now, || message);
    }

    /// Makes `messages`, by subject, the only issues with this cause.
    pub(crate) fn replace_all(
        &self,
        cause: NodeCause,
        messages: BTreeMap<String, String>,
        now: Now,
    ) {
        let remains = |subject: &str| {
            messages.contains_key(subject) || (subject == OTHERS && messages.len() > SUBJECTS_MAX)
        };
        self.resolve(now, |issue| issue.cause == cause && !remains(&issue.subject));
        for (subject, message) in messages {
            self.raise_or_replace(cause, &subject, now, message);
        }
    }

    fn upsert(
        &self,
        cause: NodeCause,
        subject: &str,
        count: u64,
        now: Now,
        message: impl FnOnce() -> String,
    ) {
        let mut current = self.current.lock();
        let new_message = current.upsert(cause, subject, count, now, message);
        self.update_causes(&current);
        drop(current);
        // Do not log an offline directory here: `Directory::take_offline` has already logged it.
        if let Some(message) = new_message
            && cause != NodeCause::DirectoryOffline
        {
            tracing::warn!(trouble = cause.name(), "{message}");
        }
    }

    /// Whether an issue with this cause exists; costs one atomic load.
    pub(crate) fn has(&self, cause: NodeCause) -> bool {
        self.causes.load(Ordering::Relaxed) & cause.bit() != 0
    }

    /// Returns the message of a current issue.
    pub(crate) fn message(&self, cause: NodeCause, subject: &str) -> Option<String> {
        if !self.has(cause) {
            return None;
        }
        let current = self.current.lock();
        current.0.get(&(cause, subject.to_owned())).map(|issue| issue.message.clone())
    }

    /// Resolves the issues that match `is_over`, and those not seen within their cause's timeout.
    pub(crate) fn resolve(&self, now: Now, is_over: impl Fn(&HealthIssue) -> bool) {
        if self.causes.load(Ordering::Relaxed) == 0 {
            return;
        }
        let mut current = self.current.lock();
        let resolved = current.resolve(now, is_over);
        self.update_causes(&current);
        drop(current);
        for issue in resolved {
            let minutes = now.wall.0.saturating_sub(issue.since.0) / 60_000;
            let (cause, count) = (issue.cause.name(), issue.count);
            let subject = printable(&issue.subject);
            tracing::info!(trouble = cause, count, minutes, "health issue resolved: {subject}");
        }
    }

    /// Returns the current issues, most severe first.
    #[must_use]
    pub(crate) fn all(&self) -> Vec<HealthIssue> {
        self.current.lock().0.values().cloned().collect()
    }

    fn update_causes(&self, current: &Registry) {
        let bits = current.0.keys().fold(0, |bits, (cause, _)| bits | cause.bit());
        self.causes.store(bits, Ordering::Relaxed);
    }
}

/// The current issues by cause and subject, without locking or logging.
#[derive(Debug, Default)]
struct Registry(BTreeMap<(NodeCause, String), HealthIssue>);

impl Registry {
    /// Adds `count` occurrences to an issue. Returns its message if it is new.
    fn upsert(
        &mut self,
        cause: NodeCause,
        subject: &str,
        count: u64,
        now: Now,
        message: impl FnOnce() -> String,
    ) -> Option<String> {
        // Clients cause the issues that resolve by themselves. A health check finds the others by their subject.
        let is_from_client = cause.quiet_ms().is_some();
        let subject =
            if is_from_client { shortened(subject).into_owned() } else { subject.to_owned() };
        let mut key = (cause, subject);
        let is_known = self.0.contains_key(&key);
        let subjects = self.0.keys().filter(|(other, _)| *other == cause).count();
        let is_full = !is_known && subjects >= SUBJECTS_MAX;
        if is_full {
            key.1 = OTHERS.to_owned();
        }
        if let Some(known) = self.0.get_mut(&key) {
            known.count += count;
            known.last_seen = now.monotonic;
            return None;
        }
        let mut message = if is_full {
            format!(
                "more than {SUBJECTS_MAX} health issues have this cause; further ones are only \
                 counted"
            )
        } else {
            message()
        };
        if is_from_client && message.len() > MESSAGE_BYTES_MAX {
            message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
            message.push('…');
        }
        let issue = HealthIssue {
            cause,
            subject: key.1.clone(),
            message: message.clone(),
            since: now.wall,
            count,
            last_seen: now.monotonic,
            space: None,
        };
        self.0.insert(key, issue);
        Some(message)
    }

    fn resolve(&mut self, now: Now, is_over: impl Fn(&HealthIssue) -> bool) -> Vec<HealthIssue> {
        let ends = |issue: &HealthIssue| {
            let quiet = issue.cause.quiet_ms().is_some_and(|ms| issue.is_quiet(ms, now));
            quiet || is_over(issue)
        };
        self.0.extract_if(.., |_, issue| ends(issue)).map(|(_, issue)| issue).collect()
    }
}

/// Makes untrusted text safe for a log line: truncated, escaped and quoted.
pub(crate) fn quoted(text: &str) -> String {
    format!("\"{}\"", printable(text))
}

pub(crate) fn printable(text: &str) -> String {
    let mut shown: String =
        text.chars().take(TEXT_CHARS_MAX).flat_map(char::escape_debug).collect();
    if text.chars().nth(TEXT_CHARS_MAX).is_some() {
        shown.push('…');
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Now {
        let wall = Timestamp(1_000_000 + i64::try_from(seconds).unwrap() * 1000);
        Now { monotonic: Monotonic(seconds * 1_000_000), wall }
    }

    #[test]
    fn an_issue_is_logged_once_and_then_counted() {
        let mut registry = Registry::default();
        let disk = (NodeCause::DiskFull, "/data");
        assert_eq!(
            registry.upsert(disk.0, disk.1, 1, at(0), || "full".into()),
            Some("full".into())
        );
        assert_eq!(registry.upsert(disk.0, disk.1, 1, at(1), || unreachable!()), None);
        assert_eq!(registry.upsert(disk.0, "/more", 1, at(1), || "too".into()), Some("too".into()));
        assert!(registry.resolve(at(100_000), |_| false).is_empty(), "a full disk ends by itself");
        let resolved = registry.resolve(at(2), |issue| issue.subject == "/data");
        assert_eq!((resolved.len(), resolved[0].count, resolved[0].since), (1, 2, at(0).wall));
        assert_eq!(
            registry.upsert(disk.0, disk.1, 1, at(3), || "again".into()),
            Some("again".into())
        );
    }

    #[test]
    fn a_client_issue_resolves_when_it_stops_recurring() {
        let mut registry = Registry::default();
        let client = (NodeCause::UnsupportedVersion, "Produce v0 from 10.0.0.1");
        let quiet =
            u64::try_from(NodeCause::UnsupportedVersion.quiet_ms().unwrap() / 1000).unwrap();
        registry.upsert(client.0, client.1, 1, at(0), String::new);
        registry.upsert(client.0, client.1, 1, at(5), String::new);
        assert!(registry.resolve(at(quiet + 4), |_| false).is_empty());
        assert_eq!(registry.resolve(at(quiet + 5), |_| false).len(), 1);
    }

    #[test]
    fn a_thousand_subjects_are_a_bounded_list() {
        let mut registry = Registry::default();
        let logged = (0..1000).filter(|number| {
            let subject = (NodeCause::OtherProtocol, &*number.to_string());
            registry.upsert(subject.0, subject.1, 1, at(0), || "TLS".into()).is_some()
        });
        assert_eq!(logged.count(), SUBJECTS_MAX + 1);
        let others = &registry.0[&(NodeCause::OtherProtocol, OTHERS.to_owned())];
        assert_eq!((registry.0.len(), others.count), (SUBJECTS_MAX + 1, 990));
        assert!(
            registry.upsert(NodeCause::UnsupportedVersion, "x", 1, at(0), String::new).is_some(),
            "another cause"
        );
    }

    #[test]
    fn an_issue_keeps_little_of_a_clients_long_name() {
        let (mut registry, group) = (Registry::default(), "é".repeat(16_000));
        for _ in 0..2 {
            registry.upsert(NodeCause::DeadLetters, &group, 1, at(0), || group.clone());
        }
        let issue = registry.0.values().next().unwrap();
        assert_eq!(issue.count, 2);
        assert!(issue.subject.len() + issue.message.len() < 2000, "{issue:?}");
    }

    #[test]
    fn a_certificate_is_critical_once_it_has_expired() {
        let issues = HealthIssues::default();
        issues.raise_certificate("A", String::new(), false, at(0));
        issues.raise_certificate("B", String::new(), true, at(0));
        let critical: Vec<_> = issues.all().iter().map(HealthIssue::is_critical).collect();
        assert_eq!(critical, [true, false]);
    }

    #[test]
    fn client_text_is_escaped_and_truncated() {
        assert_eq!(quoted("a\n\u{1b}[31m\"b\u{202e}"), "\"a\\n\\u{1b}[31m\\\"b\\u{202e}\"");
        assert_eq!(quoted(&"é".repeat(81)).chars().count(), 83);
    }
}
