//! Deletes the objects of copies that will never be readable.
//!
//! Another broker may already have removed such a segment from the metadata, and a failed upload may still take
//! effect later. The deletion is therefore repeated until one succeeds after the upload has settled. The list is
//! only in memory.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::ids::Monotonic;

use super::RemoteLogManager;
use crate::RemoteSegment;

/// The most segments that are remembered.
const LEFTOVERS_MAX: usize = 10_000;

/// The most segments that are deleted in one request.
const SEGMENTS_PER_STEP: usize = 100;

/// How long a failed upload may still take effect. It is also the longest delay between two deletions.
const SETTLE_TIME: Duration = Duration::from_secs(60);

/// The shortest delay between two deletions of a segment.
const DELAY_MIN: Duration = Duration::from_secs(1);

/// How long failed deletions are retried.
const RETRY_TIME: Duration = Duration::from_secs(24 * 3600);

/// The abandoned segments whose objects may exist.
#[derive(Default)]
pub(super) struct Leftovers {
    waiting: VecDeque<Leftover>,
    /// The segments of the one request in flight.
    running: Vec<Leftover>,
}

struct Leftover {
    segment: Arc<RemoteSegment>,
    abandoned_at: Monotonic,
    due_at: Monotonic,
}

impl Leftovers {
    fn add(&mut self, segment: Arc<RemoteSegment>, now: Monotonic) {
        if self.waiting.len() + self.running.len() >= LEFTOVERS_MAX {
            return warn_of_objects(&segment, "too many deletions are pending");
        }
        self.waiting.push_back(Leftover { segment, abandoned_at: now, due_at: now });
    }

    /// Returns the segments to delete now. Unless there are none, the caller must call [`Leftovers::finish`].
    fn start(&mut self, now: Monotonic) -> Vec<Arc<RemoteSegment>> {
        if !self.running.is_empty() {
            return Vec::new();
        }
        for leftover in std::mem::take(&mut self.waiting) {
            if leftover.due_at <= now && self.running.len() < SEGMENTS_PER_STEP {
                self.running.push(leftover);
            } else {
                self.waiting.push_back(leftover);
            }
        }
        self.running.iter().map(|leftover| Arc::clone(&leftover.segment)).collect()
    }

    /// Handles the outcome of the request that began at `started`.
    fn finish(&mut self, started: Monotonic, error: Option<&String>) {
        for leftover in std::mem::take(&mut self.running) {
            let age = started.since(leftover.abandoned_at);
            match error {
                None if age >= SETTLE_TIME => {}
                Some(error) if age >= RETRY_TIME => {
                    warn_of_objects(&leftover.segment, error);
                }
                _ => {
                    let due_at = started.plus(age.clamp(DELAY_MIN, SETTLE_TIME));
                    self.waiting.push_back(Leftover { due_at, ..leftover });
                }
            }
        }
    }
}

impl RemoteLogManager {
    /// Deletes the objects of a segment that no broker will ever read.
    pub(super) fn delete_objects(&self, segment: &Arc<RemoteSegment>) {
        self.leftovers.lock().add(Arc::clone(segment), self.deps.runtime.monotonic());
        self.delete_leftovers();
    }

    /// Starts the deletions that are due. After a failure, the rest waits for the next round.
    pub(super) fn delete_leftovers(&self) {
        let started = self.deps.runtime.monotonic();
        let segments = self.leftovers.lock().start(started);
        if segments.is_empty() {
            return;
        }
        self.delete_from_store(segments, "their copy was abandoned", move |this, result| {
            this.leftovers.lock().finish(started, result.as_ref().err());
            match result {
                Ok(()) => this.delete_leftovers(),
                Err(error) => tracing::debug!("failed to delete unfinished copies: {error}"),
            }
        });
    }
}

fn warn_of_objects(segment: &RemoteSegment, cause: &str) {
    tracing::warn!(
        "failed to delete the objects of the unfinished {segment}: {cause}; remove the objects \
         whose keys contain that id from remote storage"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::fixtures::segment;

    fn at(seconds: i64) -> Monotonic {
        Monotonic(0).plus_millis(seconds * 1000)
    }

    fn with_segments(count: usize) -> Leftovers {
        let (mut leftovers, segment) = (Leftovers::default(), Arc::new(segment(0, 9, &[(0, 0)])));
        for _ in 0..count {
            leftovers.add(Arc::clone(&segment), at(0));
        }
        leftovers
    }

    #[test]
    fn a_deletion_is_repeated_until_one_succeeds_after_the_upload_has_settled() {
        let error = "down".to_owned();
        let mut leftovers = with_segments(1);
        for (seconds, outcome, count) in [
            (0, None, 1),
            (0, None, 0),
            (59, None, 1),
            (200, Some(&error), 1),
            (259, None, 0),
            (260, None, 1),
            (1000, None, 0),
        ] {
            assert_eq!(leftovers.start(at(seconds)).len(), count, "at {seconds} s");
            leftovers.finish(at(seconds), outcome);
        }
    }

    #[test]
    fn leftovers_are_bounded_in_number_and_in_time() {
        let error = "denied".to_owned();
        let mut leftovers = with_segments(LEFTOVERS_MAX + 1);
        let late = at(0).plus(RETRY_TIME);
        assert_eq!(leftovers.start(late).len(), SEGMENTS_PER_STEP);
        assert!(leftovers.start(late).is_empty());
        leftovers.finish(late, Some(&error));
        assert_eq!(leftovers.waiting.len(), LEFTOVERS_MAX - SEGMENTS_PER_STEP);
    }
}
