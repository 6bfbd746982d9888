//! Aborts timed-out transactions and expires idle transactional ids, like the periodic tasks of
//! Kafka's `TransactionCoordinator` and `TransactionStateManager`.

use bytestring::ByteString;
use ottla_protocol::ids::{Monotonic, Now, ProducerId, Timestamp};

use super::records;
use super::shard::{Out, TransactionCoordinatorShard};
use super::state::TransactionState;
use super::transition::{KIP_890, Transaction};

/// The maximum tombstones of expired transactional ids in one batch.
const TOMBSTONES_MAX: usize = 1_000;
/// The total size of the keys at which a batch of tombstones is full. The value keeps the batch
/// well below the smallest allowed `segment.bytes`.
const TOMBSTONE_BYTES_MAX: usize = 256 << 10;

/// Identifies a timer of a transaction coordinator shard. Setting the same timer again replaces its
/// deadline.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// Aborts this transactional id's ongoing transaction, which has exceeded its timeout.
    Timeout(ByteString),
    /// Resends a prepared transaction's failed markers. If all markers are written, retries the
    /// append of the CompleteCommit or CompleteAbort record.
    Markers(ByteString),
    /// Deletes the transactional ids that have expired.
    Expiry,
}

/// A transaction that the coordinator aborted because it exceeded its timeout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimedOut {
    /// The producer's `transactional.id`.
    pub transactional_id: ByteString,
    /// The producer id of the aborted transaction.
    pub producer_id: ProducerId,
    /// The producer's `transaction.timeout.ms`.
    pub timeout_ms: i32,
}

impl TransactionCoordinatorShard {
    /// Returns the transaction that the latest call of `tick` aborted because it timed out. Returns
    /// `None` if there was no such transaction, or if its PrepareAbort record failed to append.
    #[must_use]
    pub fn timed_out(&self) -> Option<&TimedOut> {
        self.timed_out.as_ref()
    }

    /// Returns the transactional ids that the latest call of `tick` deleted because they expired. Returns none if
    /// their tombstones failed to append.
    #[must_use]
    pub fn expired_ids(&self) -> &[ByteString] {
        &self.expired
    }

    pub(super) fn on_timer(&mut self, timer: Timer, now: Now, out: &mut Out) {
        match timer {
            Timer::Timeout(id) => self.abort_timed_out(&id, now, out),
            Timer::Markers(id) => self.retry_markers(&id, now, out),
            Timer::Expiry => self.expire_ids(now, out),
        }
    }

    /// Schedules the abort of an ongoing transaction. The deadline is rounded up to a multiple of
    /// `abort_interval_ms`, to match Kafka's periodic check.
    pub(super) fn schedule_timeout(&mut self, id: &ByteString, timeout_ms: i64, now: Now) {
        let due = now.monotonic.plus_millis(timeout_ms);
        let interval_ms = u64::try_from(self.config.abort_interval_ms).unwrap_or(1).max(1);
        // `Monotonic` counts microseconds.
        let interval_us = interval_ms.saturating_mul(1000);
        let at = Monotonic(due.0.div_ceil(interval_us).saturating_mul(interval_us));
        self.timers.set(Timer::Timeout(id.clone()), at);
    }

    /// Returns the time until an ongoing transaction times out. This is used for transactions that
    /// were loaded from the log.
    pub(super) fn time_left_ms(expires_at: Timestamp, timeout_ms: i32, now: Now) -> i64 {
        // Cap the result at the transaction's timeout, in case the wall clock moved backwards.
        expires_at.0.saturating_sub(now.wall.0).clamp(0, timeout_ms.max(0).into())
    }

    fn abort_timed_out(&mut self, id: &ByteString, now: Now, out: &mut Out) {
        let Some(entry) = self.ids.get(id) else { return };
        if entry.txn.state == TransactionState::Ongoing {
            // A producer may still follow KIP-890 after a downgrade of `transaction.version`.
            let is_kip_890 =
                self.config.has_flexible_records() && entry.txn.client_version >= KIP_890;
            let aborting = entry.txn.abort(self.config.bumps_epoch() || is_kip_890, now.wall);
            self.timed_out = Some(TimedOut {
                transactional_id: id.clone(),
                producer_id: aborting.producer_id,
                timeout_ms: aborting.timeout_ms,
            });
            self.prepare(id, &aborting, now, out);
        }
    }

    /// Emits one batch of tombstones for expired transactional ids, and schedules the next check.
    fn expire_ids(&mut self, now: Now, out: &mut Out) {
        let latest = now.wall.0.saturating_sub(self.config.expiration_ms);
        let is_expired = |txn: &Transaction| {
            !self.is_expiry_suspended && txn.state.may_expire() && txn.updated.0 <= latest
        };
        let expired = self.ids.iter().filter(|(_, entry)| is_expired(&entry.txn)).map(|(id, _)| id);
        let mut bytes = 0;
        for id in expired.take(TOMBSTONES_MAX) {
            let tombstone = records::tombstone(id);
            self.expired.push(id.clone());
            bytes += tombstone.key.len();
            out.records.push(tombstone);
            if bytes >= TOMBSTONE_BYTES_MAX {
                break;
            }
        }

        let full = out.records.len() == TOMBSTONES_MAX || bytes >= TOMBSTONE_BYTES_MAX;
        let pause = if full { 0 } else { self.config.expiration_interval_ms };
        self.timers.set(Timer::Expiry, now.monotonic.plus_millis(pause));
    }
}
