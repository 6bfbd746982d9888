//! Deduplicates and bounds the automatic topic creations in flight.

use std::collections::BTreeSet;

use ottla_metadata::names::is_internal_topic;
use parking_lot::Mutex;

/// The most creations in flight. Clients repeat the request for a topic that was left out.
const IN_FLIGHT_MAX: usize = 1000;

/// The names in CreateTopics requests that the controller has not responded to.
#[derive(Default)]
pub(crate) struct AutoTopics {
    in_flight: Mutex<BTreeSet<String>>,
}

impl AutoTopics {
    /// Marks a creation as in flight. Returns false if it already is, or if too many others are.
    pub(crate) fn begin(&self, name: &str) -> bool {
        let mut in_flight = self.in_flight.lock();
        (in_flight.len() < IN_FLIGHT_MAX || is_internal_topic(name))
            && in_flight.insert(name.to_owned())
    }

    pub(crate) fn end(&self, name: &str) {
        self.in_flight.lock().remove(name);
    }
}
