//! Separates the responses to a librdkafka consumer's FindCoordinator requests, so that its commit does not hang.
//!
//! After a disconnect, a FindCoordinator response fails the consumer's queued commit. The consumer then marks the
//! coordinator dead, and sends two more lookups, which wait behind a Fetch. This repeats until a response arrives
//! during the commit's retry backoff. With Kafka, which handles one request at a time, the second response soon does.

use std::time::Duration;

use ottla_protocol::ApiKey;

use crate::clients::Software;
use crate::clients::librdkafka::is_librdkafka;

/// Enough for the client to handle the first response, and well below its default `retry.backoff.ms` of 100.
const DELAY: Duration = Duration::from_millis(20);

/// Counts the FindCoordinator requests of one connection.
#[derive(Default)]
pub(super) struct CoordinatorLookups {
    /// `None` until the first Fetch.
    since_fetch: Option<u8>,
}

impl CoordinatorLookups {
    /// Returns how long the request must wait before it starts. At most one request waits per Fetch.
    pub(super) fn on_request(&mut self, api: ApiKey, software: &Software) -> Option<Duration> {
        self.since_fetch = match api {
            ApiKey::Fetch => Some(0),
            ApiKey::FindCoordinator => self.since_fetch.map(|count| count.saturating_add(1)),
            _ => return None,
        };
        (self.since_fetch == Some(2) && is_librdkafka(software)).then_some(DELAY)
    }
}
