//! The backoff of a failing operation, and the problem that it reports.

use std::sync::Arc;

use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::ids::Monotonic;

use crate::{ProblemKind, Problems};

const BACKOFF: ExponentialBackoff = ExponentialBackoff::from_millis(10, 2000);

/// The backoff after a failure that an operator has to fix.
const PERMANENT_BACKOFF_MS: i64 = 30_000;

/// How long an operation fails before that is a problem. Leader elections and restarts take less.
const GRACE_MS: i64 = 15_000;

/// A subject of [`Problems`]. Dropping it resolves its problem.
pub(super) struct Problem {
    problems: Arc<Problems>,
    subject: String,
    is_reported: bool,
}

/// Decides when an operation may be attempted, and reports it once it has failed for long.
pub(super) struct Retry {
    problem: Problem,
    failures: u32,
    failing_since: Option<Monotonic>,
    at: Monotonic,
}

impl Problem {
    pub(super) fn new(problems: &Arc<Problems>, subject: String) -> Self {
        Self { problems: Arc::clone(problems), subject, is_reported: false }
    }

    /// Reports the problem. The first message stays until it is resolved.
    pub(super) fn report(&mut self, message: String) {
        self.is_reported = true;
        self.problems.report(ProblemKind::Metadata, &self.subject, || message);
    }

    pub(super) fn resolve(&mut self) {
        if std::mem::take(&mut self.is_reported) {
            self.problems.resolve(ProblemKind::Metadata, &self.subject);
        }
    }
}

impl Drop for Problem {
    fn drop(&mut self) {
        self.resolve();
    }
}

impl Retry {
    pub(super) fn new(problems: &Arc<Problems>, subject: String) -> Self {
        let problem = Problem::new(problems, subject);
        Self { problem, failures: 0, failing_since: None, at: Monotonic(0) }
    }

    /// Returns the earliest time of the next attempt.
    pub(super) const fn at(&self) -> Monotonic {
        self.at
    }

    pub(super) fn is_due(&self, now: Monotonic) -> bool {
        self.at <= now
    }

    /// Allows the next attempt at the time `at`.
    pub(super) const fn set_at(&mut self, at: Monotonic) {
        self.at = at;
    }

    /// Ends the backoff, because the cause of the failures may be gone. A problem stays until a success.
    pub(super) const fn reset_backoff(&mut self) {
        self.failures = 0;
        self.at = Monotonic(0);
    }

    pub(super) fn fail(&mut self, now: Monotonic, message: String) {
        tracing::debug!("{message}");
        self.at = now.plus(BACKOFF.delay(self.failures));
        self.failures = self.failures.saturating_add(1);
        if now >= self.failing_since.get_or_insert(now).plus_millis(GRACE_MS) {
            self.problem.report(message);
        }
    }

    /// Reports a problem at once, in place of any earlier one.
    pub(super) fn fail_permanently(&mut self, now: Monotonic, message: String) {
        self.at = now.plus_millis(PERMANENT_BACKOFF_MS);
        self.problem.resolve();
        self.problem.report(message);
    }

    pub(super) fn succeed(&mut self) {
        self.reset_backoff();
        self.failing_since = None;
        self.problem.resolve();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_failure_is_a_problem() {
        let problems = Arc::new(Problems::default());
        let count = || problems.of(ProblemKind::Metadata).len();
        let at = |millis| Monotonic(0).plus_millis(millis);
        let mut retry = Retry::new(&problems, "subject".to_owned());
        retry.fail(at(0), "failed".to_owned());
        assert!(!retry.is_due(at(9)) && retry.is_due(at(10)));
        retry.fail(at(14_999), "failed".to_owned());
        assert_eq!(count(), 0);
        retry.fail(at(15_000), "failed".to_owned());
        assert_eq!(count(), 1);
        retry.succeed();
        retry.fail(at(16_000), "failed".to_owned());
        assert_eq!(count(), 0);
        retry.fail_permanently(at(16_000), "failed".to_owned());
        assert_eq!(count(), 1);
        drop(retry);
        assert_eq!(count(), 0);
    }
}
