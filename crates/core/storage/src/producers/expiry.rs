//! Forgets idle producers.
//!
//! A producer is idle since the broker last appended for it. Kafka uses the timestamps of its records instead, so it forgets
//! a producer that writes old records, and then appends that producer's retries again. Only a replica that copies old
//! batches has nothing better than their timestamps.

use ottla_protocol::ids::{Offset, ProducerId, Timestamp};

use super::{ProducerState, Producers};
use crate::log::Log;

/// A copied producer stays for at least `producer.id.expiration.ms` divided by this. By default that is 14 minutes, which
/// exceeds every client's default delivery timeout.
const COPY_RETRY_DIVISOR: i64 = 100;

/// When a producer last wrote. The order puts the one that has been idle longest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LastWrite {
    /// The state was loaded from the log's files, which do not store the time.
    Loaded,
    /// The batch was committed before this replica copied it, possibly long ago. The next expiration check keeps the
    /// state, and dates it.
    Copied,
    At(Timestamp),
}

impl Log {
    /// Removes the state of producers that have been idle for `producer.id.expiration.ms`.
    pub fn expire_producers(&mut self, wall: Timestamp) {
        self.estimate_last_writes(wall);
        self.producers.expire(wall, self.settings.producer_expiry_ms);
        self.producers.date_copies(wall, self.settings.producer_expiry_ms);
    }

    /// Gives each loaded producer a time that is not before its last write: the modification time of the segment that
    /// has its last batch. The time of the load would keep producers forever on a broker that restarts every day.
    fn estimate_last_writes(&mut self, wall: Timestamp) {
        let mut states = std::mem::take(&mut self.producers.states);
        let mut modified: Vec<Option<Timestamp>> = Vec::new();
        for tracked in states.values_mut().filter(|it| it.last_write == LastWrite::Loaded) {
            modified.resize(self.segments.len(), None);
            let position = self.segment_of_last_write(&tracked.state);
            let Some(cached) = modified.get_mut(position) else { continue };
            let mut estimate =
                *cached.get_or_insert_with(|| self.segment_modified(position).unwrap_or(wall));
            // A marker may follow in a later segment, and a restore or a power failure may leave a file's time too early.
            if tracked.state.last_timestamp <= wall {
                estimate = estimate.max(tracked.state.last_timestamp);
            }
            // A replica has a gap behind a producer's last batch if it has copied a compacted log. The file's time is
            // then that of the copy.
            let is_recent_copy = self.producers.may_be_outdated(tracked)
                && !has_expired(estimate, wall, self.settings.producer_expiry_ms);
            tracked.last_write =
                if is_recent_copy { LastWrite::Copied } else { LastWrite::At(estimate.min(wall)) };
        }
        self.producers.states = states;
    }

    /// Returns the position of the segment with a producer's last batch, or of a later one if that is deleted or unknown.
    fn segment_of_last_write(&self, state: &ProducerState) -> usize {
        self.segment_at(state.last_batch().map_or(self.next_offset, |batch| batch.last_offset))
    }

    /// Returns `None` if the time is unavailable.
    fn segment_modified(&self, position: usize) -> Option<Timestamp> {
        self.segments.get(position)?.modified(&self.loc).ok()?
    }
}

/// A producer without an open transaction. The order of the fields puts the one that has been idle longest first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Evictable {
    last_write: LastWrite,
    last_offset: Option<Offset>,
    producer_id: ProducerId,
}

impl Producers {
    /// Removes the producers that have no open transaction and have been idle for `expiry_ms`. Also
    /// removes the transaction verifications that have been pending for `expiry_ms`.
    fn expire(&mut self, wall: Timestamp, expiry_ms: i64) {
        self.verifying.retain(|_, pending| !has_expired(pending.since, wall, expiry_ms));
        self.states.retain(|_, tracked| {
            let LastWrite::At(last_write) = tracked.last_write else { return true };
            tracked.state.txn_first_offset.is_some() || !has_expired(last_write, wall, expiry_ms)
        });
    }

    /// Lets the producers whose last batch is a copy count as idle since that batch's timestamp, as Kafka does. A
    /// backfill has old timestamps too, so each producer keeps some time for its retries.
    fn date_copies(&mut self, wall: Timestamp, expiry_ms: i64) {
        let retry_ms = expiry_ms / COPY_RETRY_DIVISOR;
        let earliest = Timestamp(wall.0.saturating_sub(expiry_ms - retry_ms));
        for tracked in self.states.values_mut().filter(|it| it.last_write == LastWrite::Copied) {
            tracked.last_write =
                LastWrite::At(tracked.state.last_timestamp.max(earliest).min(wall));
        }
    }

    /// Evicts producers if there are more than `max`, as `LogSettings::producers_max` describes.
    pub(crate) fn evict_excess(&mut self, max: u32, wall: Timestamp, expiry_ms: i64) {
        let max = max as usize;
        if self.states.len() <= max {
            return;
        }
        self.expire(wall, expiry_ms);
        if self.states.len() <= max {
            return;
        }
        let mut idle: Vec<Evictable> = self
            .states
            .values()
            .filter(|tracked| tracked.state.txn_first_offset.is_none())
            .map(|tracked| Evictable {
                last_write: tracked.last_write,
                last_offset: tracked.state.last_batch().map(|batch| batch.last_offset),
                producer_id: tracked.state.producer_id,
            })
            .collect();
        idle.sort_unstable();
        let surplus = self.states.len() - max + max / 8;
        for evicted in idle.into_iter().take(surplus) {
            self.states.remove(&evicted.producer_id);
        }
    }
}

fn has_expired(since: Timestamp, wall: Timestamp, expiry_ms: i64) -> bool {
    wall.0.saturating_sub(since.0) >= expiry_ms
}
