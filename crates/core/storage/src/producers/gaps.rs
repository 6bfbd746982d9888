//! Tracks the producers whose last batches the log may never have seen.
//!
//! Compaction removes the last batch of an expired producer, but may keep an earlier one. A replica that copies or
//! replays such a log learns an outdated sequence, and the producer's next batch seems to skip sequences. Kafka responds
//! with OUT_OF_ORDER_SEQUENCE_NUMBER, which is fatal for librdkafka. Here, a state that an offset gap follows still
//! detects duplicates and fences older epochs, but accepts any later sequence. The producer's next batch ends that.

use std::collections::BTreeSet;

use ottla_protocol::ids::{Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, is_sequence_after, sequence_plus};

use super::{Producers, Tracked};
use crate::log::Log;
use crate::scan::Entry;

impl Log {
    /// Whether `batch` may skip sequences, because the log does not know where its producer has stopped.
    #[must_use]
    pub fn accepts_any_later_sequence(&self, batch: &BatchHeader) -> bool {
        self.producers.get(batch.producer_id).is_none()
            || self.producers.may_follow_removed_batches(batch)
    }
}

impl Producers {
    /// Records a gap if compaction has removed a batch between the `expected` offset and the end of `entry`.
    pub(crate) fn check_for_gap(&mut self, entry: &Entry, expected: Offset) {
        if entry.base_offset > expected || entry.is_placeholder() {
            self.on_gap();
        }
    }

    /// Records that the log lacks a batch, which may have been any known producer's last one.
    pub(crate) fn on_gap(&mut self) {
        self.gaps += 1;
    }

    /// Records that a gap follows the last batches of exactly the `outdated` producers of a snapshot.
    pub(super) fn restore_outdated(&mut self, outdated: &BTreeSet<ProducerId>) {
        if outdated.is_empty() {
            return;
        }
        self.on_gap();
        for (producer_id, tracked) in &mut self.states {
            if !outdated.contains(producer_id) {
                tracked.gaps_before = self.gaps;
            }
        }
    }

    /// Whether a gap follows the producer's last known batch.
    pub(super) fn may_be_outdated(&self, tracked: &Tracked) -> bool {
        tracked.gaps_before < self.gaps
    }

    /// Whether `batch` skips sequences that compaction may have removed.
    pub(super) fn may_follow_removed_batches(&self, batch: &BatchHeader) -> bool {
        let Some(tracked) = self.states.get(&batch.producer_id) else { return false };
        if !self.may_be_outdated(tracked) {
            return false;
        }
        match tracked.state.last_batch() {
            Some(last) if batch.producer_epoch == tracked.state.epoch => {
                is_sequence_after(batch.base_sequence, sequence_plus(last.last_sequence, 1))
            }
            _ => batch.base_sequence > 0,
        }
    }
}
