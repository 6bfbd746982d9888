//! Tells the user how to resume the retention that a restore has suspended.

use serde::Serialize;

use crate::shared::servers::Selection;

/// A restored topic whose retention by time is suspended.
#[derive(Debug, Serialize)]
pub(crate) struct Suspension {
    topic: String,
    /// The command that resumes the retention.
    resume: String,
}

impl Suspension {
    pub(crate) fn new(topic: &str, selection: &Selection) -> Self {
        let resume = selection.command(&format!("topic alter --resume-retention -- {topic}"));
        Self { topic: topic.to_owned(), resume }
    }
}

/// The lines of a report about the suspended topics; none without any.
pub(crate) fn describe(suspensions: &[Suspension]) -> Vec<String> {
    if suspensions.is_empty() {
        return Vec::new();
    }
    let first = format!(
        "Retention by time is suspended for {} topic(s), so that it deletes no restored records. Once a topic's \
         expired records may be deleted, resume it:",
        suspensions.len()
    );
    [first].into_iter().chain(suspensions.iter().map(|it| format!("  {}", it.resume))).collect()
}
