//! The time after a leader change in which a producer's first batches may still be on their way to the former leader.
//!
//! The log accepts any sequence from a producer that it does not know. The Java client sends to a new leader while it
//! awaits the former leader's responses, so its second batch could overtake its first.

use std::sync::atomic::Ordering;

use ottla_protocol::ids::{LeaderEpoch, Monotonic};
use ottla_protocol::private_tags::EpochStarts;
use ottla_protocol::records::BatchHeader;

use super::Partition;

/// With default settings, a client has refreshed its metadata after 5 minutes, and has given up a request to the former
/// leader a minute later.
const TAKEOVER_MS_MAX: i64 = 360_000;

impl Partition {
    /// Returns the current leader epoch if this broker has led since `epoch`. Does not wait for a paused disk.
    #[must_use]
    pub fn leader_epoch_if_led_since(&self, epoch: LeaderEpoch) -> Option<LeaderEpoch> {
        let state = self.state.try_lock()?;
        (state.is_leader && state.first_led_epoch <= epoch).then_some(state.leader_epoch)
    }

    /// On the leader, returns the last leader epochs. The log may have lost its end at the start of each.
    #[must_use]
    pub fn epoch_starts(&self) -> EpochStarts {
        let state = self.state.lock();
        let epochs = state.log.epochs().iter();
        let mut starts: Vec<_> = epochs.map(|entry| (entry.epoch, entry.start_offset)).collect();
        if state.log.latest_epoch() < Some(state.leader_epoch) {
            starts.push((state.leader_epoch, state.log.log_end_offset()));
        }
        EpochStarts(starts.split_off(starts.len().saturating_sub(EpochStarts::MAX)))
    }

    /// Records that this broker leads from `now` on, and that another broker may have led before.
    pub(super) fn begin_takeover(&self, now: Monotonic) {
        self.took_over_at.store(now.0, Ordering::Relaxed);
    }

    /// Whether `batch` skips sequences that the log cannot check, soon after a leader change. The former leader may have
    /// received the batches with those sequences.
    ///
    /// The takeover lasts no longer than `producer.id.expiration.ms`, so a producer that has written to this leader is
    /// never affected.
    #[must_use]
    pub fn may_lack_earlier_batches(&self, batch: &BatchHeader, now: Monotonic) -> bool {
        let took_over_at = Monotonic(self.took_over_at.load(Ordering::Relaxed));
        if took_over_at == Monotonic::NEVER || now >= took_over_at.plus_millis(TAKEOVER_MS_MAX) {
            return false;
        }
        if !batch.has_producer_id() || batch.base_sequence <= 0 {
            return false;
        }
        let state = self.state.lock();
        now < took_over_at.plus_millis(state.log.settings().producer_expiry_ms)
            && state.log.accepts_any_later_sequence(batch)
    }
}
