//! The current failures of tiered storage, which the broker reports as health issues.

use std::collections::BTreeMap;

use ottla_locks::Mutex;

/// The most problems of one kind that are kept. Health reports name far fewer.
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
    messages: Mutex<BTreeMap<ProblemKind, BTreeMap<String, String>>>,
}

impl Problems {
    /// Records a problem. A subject keeps its first message until it is resolved.
    pub(crate) fn report(
        &self,
        kind: ProblemKind,
        subject: &str,
        message: impl FnOnce() -> String,
    ) {
        let mut kinds = self.messages.lock();
        let messages = kinds.entry(kind).or_default();
        if messages.len() < PROBLEMS_MAX {
            messages.entry(subject.to_owned()).or_insert_with(message);
        }
    }

    /// Removes a subject's problem, if it has one.
    pub(crate) fn resolve(&self, kind: ProblemKind, subject: &str) {
        if let Some(messages) = self.messages.lock().get_mut(&kind) {
            messages.remove(subject);
        }
    }

    /// Returns the messages of one kind, by subject.
    #[must_use]
    pub fn of(&self, kind: ProblemKind) -> BTreeMap<String, String> {
        self.messages.lock().get(&kind).cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_problems_of_one_kind_do_not_hide_another_kind() {
        let problems = Problems::default();
        for partition in 0..=PROBLEMS_MAX {
            problems.report(ProblemKind::Store, &partition.to_string(), String::new);
        }
        problems.report(ProblemKind::Metadata, "0", String::new);
        assert_eq!(problems.of(ProblemKind::Store).len(), PROBLEMS_MAX);
        assert_eq!(problems.of(ProblemKind::Metadata).len(), 1);
    }
}
