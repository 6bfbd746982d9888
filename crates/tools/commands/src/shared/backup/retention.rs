//! Tells the user how to resume the retention that a restore has suspended.

use ottla_metadata::SuspendedRetention;
use serde::Serialize;

use crate::client::units::plain_value;
use crate::shared::servers::Selection;

/// A restored topic whose retention by time is suspended.
#[derive(Debug, Serialize)]
pub(crate) struct Suspension {
    topic: String,
    /// The command that resumes the retention.
    resume: String,
}

impl Suspension {
    pub(crate) fn new(topic: &str, suspended: SuspendedRetention, selection: &Selection) -> Self {
        const KEY: &str = SuspendedRetention::KEY;
        let change = match suspended {
            SuspendedRetention::Inherited => format!("--unset {KEY} --allow-loss"),
            SuspendedRetention::Own(ms) => {
                // The command rejects a short retention without a unit.
                let unit = if plain_value(KEY, &ms.to_string()).is_err() { "ms" } else { "" };
                format!("-c {KEY}={ms}{unit}")
            }
        };
        let resume = selection.command(&format!("topic alter {change} -- {topic}"));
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
