//! Collects the results of the startup checks.

use ottla_config::BrokerConfig;

use super::Scope;
use crate::error::StartError;

/// The result of one startup check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Check {
    /// The area that was checked, such as `TLS`.
    pub name: &'static str,
    /// Whether the node can start.
    pub verdict: Verdict,
    /// The error or the warning; otherwise what the check covers. It holds no secret.
    pub message: String,
}

/// The verdict of a [`Check`] on a start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing that the check covers prevents the start.
    Passed,
    /// The node starts and logs this warning.
    Warning,
    /// The node starts in an existing cluster, but is less protected than its settings suggest.
    Unsafe,
    /// The node does not start, or cannot use its remote storage.
    Failed,
    /// The check needs the node's files, secrets or addresses.
    NotChecked,
}

impl Check {
    pub(super) const fn new(name: &'static str, verdict: Verdict, message: String) -> Self {
        Self { name, verdict, message }
    }
}

/// The results so far.
pub(super) struct Report<'a> {
    config: &'a BrokerConfig,
    scope: Scope<'a>,
    checks: Vec<Check>,
    first_error: Option<StartError>,
}

impl<'a> Report<'a> {
    pub(super) const fn new(config: &'a BrokerConfig, scope: Scope<'a>) -> Self {
        Self { config, scope, checks: Vec::new(), first_error: None }
    }

    pub(super) const fn scope(&self) -> Scope<'a> {
        self.scope
    }

    pub(super) const fn has_failed(&self) -> bool {
        self.first_error.is_some()
    }

    /// Runs a check, unless an earlier one has failed in the same area or, during a start, in any. A success is
    /// listed only if `covers` says what was checked.
    pub(super) fn check<T>(
        &mut self,
        name: &'static str,
        covers: Option<&str>,
        check: impl FnOnce() -> Result<T, StartError>,
    ) -> Option<T> {
        let is_start = matches!(self.scope, Scope::Start);
        let blocks =
            |done: &Check| done.verdict == Verdict::Failed && (is_start || done.name == name);
        if self.checks.iter().any(blocks) {
            return None;
        }
        match check().map_err(|error| error.redacted(self.config)) {
            Ok(value) => {
                self.add(name, Verdict::Passed, covers);
                Some(value)
            }
            Err(error) => {
                self.add(name, Verdict::Failed, Some(&error.to_string()));
                self.first_error.get_or_insert(error);
                None
            }
        }
    }

    /// Like [`Self::check`], for a check that only the node's own machine can run.
    pub(super) fn check_machine<T>(
        &mut self,
        name: &'static str,
        covers: Option<&str>,
        check: impl FnOnce() -> Result<T, StartError>,
    ) -> Option<T> {
        if matches!(self.scope, Scope::Described { .. }) {
            self.add(name, Verdict::NotChecked, covers);
            return None;
        }
        self.check(name, covers, check)
    }

    pub(super) fn add(&mut self, name: &'static str, verdict: Verdict, message: Option<&str>) {
        self.checks.extend(message.map(|message| Check::new(name, verdict, message.to_owned())));
    }

    pub(super) fn into_checks(self) -> Vec<Check> {
        self.checks
    }

    /// The first error, or else `value`, which is `None` only after an error.
    pub(super) fn into_result<T>(self, value: Option<T>) -> Result<T, StartError> {
        let incomplete =
            || StartError::Format("internal error: a startup check did not run".into());
        match self.first_error {
            Some(error) => Err(error),
            None => value.ok_or_else(incomplete),
        }
    }
}
