//! The current failures of tiered storage, which the broker reports as health issues.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// The most problems that are kept. Health reports name far fewer.
const PROBLEMS_MAX: usize = 1000;

/// The part of tiered storage that fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemKind {
    /// The object store is unreachable or rejects requests, or a segment cannot be copied.
    Store,
    /// `__remote_log_metadata` cannot be created, read or written.
    Metadata,
    /// An object that the metadata names is missing or corrupt.
    Object,
}

/// The unresolved problems, by kind and subject.
#[derive(Debug, Default)]
pub struct Problems {
    messages: Mutex<BTreeMap<(ProblemKind, String), String>>,
}

impl Problems {
    /// Records a problem. A subject keeps its first message until it is resolved.
    pub(crate) fn report(
        &self,
        kind: ProblemKind,
        subject: &str,
        message: impl FnOnce() -> String,
    ) {
        let mut messages = self.messages.lock();
        if messages.len() < PROBLEMS_MAX {
            messages.entry((kind, subject.to_owned())).or_insert_with(message);
        }
    }

    /// Removes a subject's problem, if it has one.
    pub(crate) fn resolve(&self, kind: ProblemKind, subject: &str) {
        let mut messages = self.messages.lock();
        if !messages.is_empty() {
            messages.remove(&(kind, subject.to_owned()));
        }
    }

    /// Returns the messages of one kind, by subject.
    #[must_use]
    pub fn of(&self, kind: ProblemKind) -> BTreeMap<String, String> {
        let messages = self.messages.lock();
        let found = messages.iter().filter(|((other, _), _)| *other == kind);
        found.map(|((_, subject), message)| (subject.clone(), message.clone())).collect()
    }
}
