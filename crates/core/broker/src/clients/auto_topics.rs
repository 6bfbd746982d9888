//! Deduplicates and bounds the automatic topic creations in flight.

use std::collections::BTreeSet;

use ottla_locks::Mutex;
use ottla_metadata::names::is_internal_topic;

/// The maximum creations in flight. Beyond it, a non-internal topic is created only when the client retries.
const IN_FLIGHT_MAX: usize = 1000;

/// The names of the topics whose automatic CreateTopics request is in flight.
#[derive(Default)]
pub(crate) struct AutoTopics {
    in_flight: Mutex<BTreeSet<String>>,
}

impl AutoTopics {
    /// Marks the creation of `name` as in flight. Returns false if it already is, or if the limit is reached.
    pub(crate) fn begin(&self, name: &str) -> bool {
        let mut in_flight = self.in_flight.lock();
        (in_flight.len() < IN_FLIGHT_MAX || is_internal_topic(name))
            && in_flight.insert(name.to_owned())
    }

    pub(crate) fn end(&self, name: &str) {
        self.in_flight.lock().remove(name);
    }
}
