//! Repeats a temporary Produce error for the batches that the producer has sent behind the rejected one.
//!
//! The log would take those batches for a sequence gap. On OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka bumps its epoch
//! and resends the unacknowledged batches of all partitions, which duplicates them. A producer that the log does not
//! know may start at any sequence, so its later batch would even overtake the rejected one.
//!
//! Soon after a leader change, the rejection may also have come from the former leader. So the first batch of an unknown
//! producer then gets such an error once if its sequence is not 0. The producer retries its batches in order.
//!
//! The state belongs to the node, because a batch can be rejected before its log is open, or its topic is known.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use bytestring::ByteString;
use ottla_locks::RwLock;
use ottla_protocol::ids::{Monotonic, PartitionIndex, ProducerEpoch, ProducerId};
use ottla_protocol::records::{BatchHeader, is_sequence_after, sequence_plus};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_replication::partition::{Partition, PartitionError};
use ottla_storage::ProducerState;

use super::append::Failure;

/// At this many pairs of partition and producer, [`evict`] drops some.
const ENTRIES_MAX: usize = 100_000;

/// A producer has at most this many batches in flight behind another (KIP-98).
const BATCHES_BEHIND_MAX: u32 = 4;

/// A producer has given a batch up if it sends more than [`BATCHES_BEHIND_MAX`] later ones, and no retry for this long.
/// Time alone is no evidence, because the rejection may wait behind the response to an earlier request. Nor is the
/// count, because a connection that the producer has replaced may deliver the same batches.
const RETRY_TIMEOUT_MS: i64 = 5000;

/// After this long, no rejection still waits to be sent. Another leader may have accepted the retry, and retention may
/// have removed the evidence; Sarama would then use up its retries on the old error.
const REJECTION_LIFETIME_MS: i64 = 300_000;

/// Clients with an older version of Produce get no error for the former leader. KafkaJS would partition the records again,
/// and lose some. librdkafka needs no error, because it awaits the former leader's responses.
const TAKEOVER_VERSION_MIN: i16 = 8;

const TEMPORARY_ERRORS: [ErrorCode; 6] = [
    ErrorCode::UnknownTopicOrPartition,
    ErrorCode::UnknownTopicId,
    ErrorCode::KafkaStorageError,
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::LeaderNotAvailable,
    ErrorCode::NotEnoughReplicas,
];

/// No topic has a longer name.
const TOPIC_NAME_BYTES_MAX: usize = 249;

/// The topic of a rejected batch.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RejectedTopic {
    /// The topic's name, which also covers a topic that is recreated before the next batch arrives.
    Name(ByteString),
    /// The id of a topic that this broker does not know yet.
    Id(Uuid),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    producer_id: ProducerId,
    index: PartitionIndex,
    topic: RejectedTopic,
}

/// The rejected batches that their producers are expected to retry.
#[derive(Default)]
pub(crate) struct Rejections {
    entries: RwLock<BTreeMap<Key, Rejection>>,
    /// Spares appends the node-wide lock while there is no entry. Written under that lock.
    may_have_entries: AtomicBool,
}

/// One producer's rejected batches for one partition.
#[derive(Clone, Copy)]
struct Rejection {
    epoch: ProducerEpoch,
    /// The lowest base sequence of the batches.
    first: i32,
    /// The highest base sequence of the batches.
    last: i32,
    /// The error of the latest attempt.
    error: ErrorCode,
    at: Monotonic,
    /// How many later batches have got the error since that attempt.
    repeats: u32,
    /// The latest of those batches.
    round: Option<Round>,
}

/// Batches with ascending sequences. A producer that retries begins each round with its oldest batch.
#[derive(Clone, Copy)]
struct Round {
    last: i32,
    batches: u32,
}

impl Rejections {
    /// Records that `batch` was not appended, if it has a producer id and `error` is temporary.
    pub(crate) fn record(
        &self,
        topic: RejectedTopic,
        index: PartitionIndex,
        batch: &BatchHeader,
        error: ErrorCode,
        now: Monotonic,
    ) {
        if !batch.has_producer_id() || !TEMPORARY_ERRORS.contains(&error) {
            return;
        }
        let topic = match topic {
            RejectedTopic::Name(name) if name.len() > TOPIC_NAME_BYTES_MAX => return,
            // Copy the name, because a request's strings keep its whole frame in memory.
            RejectedTopic::Name(name) => RejectedTopic::Name(ByteString::from(&*name)),
            id @ RejectedTopic::Id(_) => id,
        };
        let mut entries = self.entries.write();
        self.may_have_entries.store(true, Ordering::Release);
        if entries.len() >= ENTRIES_MAX {
            evict(&mut entries);
        }
        let (epoch, sequence) = (batch.producer_epoch, batch.base_sequence);
        let new = Rejection {
            epoch,
            first: sequence,
            last: sequence,
            error,
            at: now,
            repeats: 0,
            round: None,
        };
        let entry =
            entries.entry(Key { producer_id: batch.producer_id, index, topic }).or_insert(new);
        if epoch > entry.epoch {
            *entry = new;
        } else if epoch == entry.epoch {
            let first =
                if is_sequence_after(entry.first, sequence) { sequence } else { entry.first };
            let last = if is_sequence_after(sequence, entry.last) { sequence } else { entry.last };
            *entry = Rejection { first, last, ..new };
        }
    }

    /// Whether [`Self::check`] may fail for `batch`.
    pub(crate) fn may_reject(
        &self,
        partition: &Partition,
        batch: &BatchHeader,
        now: Monotonic,
    ) -> bool {
        self.has_producer(partition, batch) || partition.may_lack_earlier_batches(batch, now)
    }

    /// Whether the producer of `batch` may still have to retry a batch for this partition.
    fn has_producer(&self, partition: &Partition, batch: &BatchHeader) -> bool {
        if !batch.has_producer_id() || !self.may_have_entries.load(Ordering::Acquire) {
            return false;
        }
        let entries = self.entries.read();
        keys(partition, batch).iter().any(|key| entries.contains_key(key))
    }

    /// Fails if `batch`, from a Produce request of `version`, follows a rejected batch that is not in the log yet.
    pub(super) fn check(
        &self,
        partition: &Partition,
        batch: &BatchHeader,
        version: i16,
        now: Monotonic,
    ) -> Result<(), Failure> {
        let was_rejected =
            self.has_producer(partition, batch) && self.check_entries(partition, batch, now)?;
        if was_rejected || version < TAKEOVER_VERSION_MIN {
            return Ok(());
        }
        if partition.may_lack_earlier_batches(batch, now) {
            // The caller records this rejection, so the retry passes.
            return Err(Failure::Rejected(PartitionError::NotLeader));
        }
        Ok(())
    }

    /// Returns whether `batch` follows a rejection that has made its producer retry in order.
    fn check_entries(
        &self,
        partition: &Partition,
        batch: &BatchHeader,
        now: Monotonic,
    ) -> Result<bool, Failure> {
        let state = partition
            .with_log(None, |log, _| log.producer(batch.producer_id).cloned())
            .map_err(Failure::Rejected)?;
        let mut entries = self.entries.write();
        let mut was_rejected = false;
        for key in keys(partition, batch) {
            let Some(entry) = entries.get_mut(&key) else { continue };
            let Some(sequence) = entry.awaited(state.as_ref()) else {
                entries.remove(&key);
                continue;
            };
            let is_behind_rejected = batch.producer_epoch == entry.epoch
                && is_sequence_after(batch.base_sequence, sequence);
            if !is_behind_rejected {
                // The rejection says nothing about the order of a later epoch's batches.
                was_rejected |= batch.producer_epoch <= entry.epoch;
            } else if entry.is_given_up(batch.base_sequence, now) {
                // With a round, later batches have got the error too, so the producer has had to retry them.
                was_rejected |= entry.round.is_some();
                entries.remove(&key);
            } else {
                entry.repeat(batch.base_sequence);
                return Err(Failure::BehindRejected { sequence, error: entry.error });
            }
        }
        Ok(was_rejected)
    }

    /// Drops the entries whose last attempt was at least `expiry_ms` ago.
    pub(super) fn expire(&self, expiry_ms: i64, now: Monotonic) {
        let mut entries = self.entries.write();
        entries.retain(|_, entry| now < entry.at.plus_millis(expiry_ms));
        self.may_have_entries.store(!entries.is_empty(), Ordering::Release);
    }
}

impl Rejection {
    /// Records that a later batch has got the error.
    fn repeat(&mut self, sequence: i32) {
        let continued = self.round.filter(|round| is_sequence_after(sequence, round.last));
        let batches = continued.map_or(0, |round| round.batches).saturating_add(1);
        self.round = Some(Round { last: sequence, batches });
        self.repeats = self.repeats.saturating_add(1);
    }

    /// Whether the later batch at `sequence` may pass, because the producer will not retry the rejected one. It must not
    /// overtake the batches of its round either, unless that is longer than any producer's batches in flight.
    fn is_given_up(&self, sequence: i32, now: Monotonic) -> bool {
        let timeout_ms = if self.repeats >= BATCHES_BEHIND_MAX {
            RETRY_TIMEOUT_MS
        } else {
            REJECTION_LIFETIME_MS
        };
        let is_within_round = self.round.is_some_and(|round| {
            is_sequence_after(sequence, round.last) && round.batches <= BATCHES_BEHIND_MAX
        });
        now >= self.at.plus_millis(timeout_ms) && !is_within_round
    }

    /// Returns the first rejected sequence that the log lacks. The log's `state` decides, because another leader may
    /// have accepted the retry.
    fn awaited(&self, state: Option<&ProducerState>) -> Option<i32> {
        if state.is_some_and(|state| state.epoch > self.epoch) {
            return None;
        }
        let next = state
            .filter(|state| state.epoch == self.epoch)
            .map(|state| sequence_plus(state.last_sequence(), 1))
            .filter(|next| is_sequence_after(*next, self.first))
            .unwrap_or(self.first);
        (!is_sequence_after(next, self.last)).then_some(next)
    }
}

/// Drops the older half of the entries with topic ids, or of those with names, whichever are more. An unknown topic id
/// passes no authorization, so such entries must not displace those of authorized producers.
fn evict(entries: &mut BTreeMap<Key, Rejection>) {
    let has_id = |key: &Key| matches!(key.topic, RejectedTopic::Id(_));
    let evicts_ids = entries.keys().filter(|key| has_id(key)).count() >= entries.len() / 2;
    let candidates = entries.iter().filter(|(key, _)| has_id(key) == evicts_ids);
    let mut by_age: Vec<_> = candidates.map(|(key, entry)| (entry.at, key.clone())).collect();
    let half = by_age.len() / 2;
    let (older, _, _) = by_age.select_nth_unstable(half);
    for (_, key) in older {
        entries.remove(key);
    }
}

/// Returns the keys under which the earlier batches of a batch's producer may have been rejected.
fn keys(partition: &Partition, batch: &BatchHeader) -> [Key; 2] {
    let name = &partition.name;
    [RejectedTopic::Name(name.topic.clone()), RejectedTopic::Id(name.topic_id)].map(|topic| Key {
        producer_id: batch.producer_id,
        index: name.index,
        topic,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_rejection_awaits_no_retry() {
        let (epoch, error, at) = (ProducerEpoch(0), ErrorCode::NotLeaderOrFollower, Monotonic(0));
        let rejection = Rejection { epoch, first: 7, last: 7, error, at, repeats: 0, round: None };
        let is_given_up = [299_000, 300_000].map(|ms| rejection.is_given_up(8, at.plus_millis(ms)));
        assert_eq!(is_given_up, [false, true]);
    }

    #[test]
    fn unknown_topic_ids_do_not_displace_a_topic_name() {
        let rejections = Rejections::default();
        let mut batch = BatchHeader::parse(&ottla_testkit::raw::empty_batch(0, 0)).unwrap();
        for producer in 0..=i64::try_from(ENTRIES_MAX).unwrap() {
            batch.producer_id = ProducerId(producer);
            let topic = match producer {
                0 => RejectedTopic::Name("t".into()),
                _ => RejectedTopic::Id(Uuid::ZERO),
            };
            let now = Monotonic(0).plus_millis(producer);
            rejections.record(topic, PartitionIndex(0), &batch, ErrorCode::UnknownTopicId, now);
        }
        let entries = rejections.entries.read();
        assert!(entries.len() < ENTRIES_MAX);
        assert_eq!(entries.keys().next().unwrap().producer_id, ProducerId(0));
    }

    #[test]
    fn the_oldest_entries_are_evicted_and_expire() {
        let rejections = Rejections::default();
        let mut batch = BatchHeader::parse(&ottla_testkit::raw::empty_batch(0, 0)).unwrap();
        let mut now = Monotonic(0);
        for producer in (0..=i64::try_from(ENTRIES_MAX).unwrap()).rev() {
            (batch.producer_id, now) = (ProducerId(producer), now.plus_millis(1));
            let topic = RejectedTopic::Id(Uuid::ZERO);
            rejections.record(topic, PartitionIndex(0), &batch, ErrorCode::KafkaStorageError, now);
        }
        assert_eq!(rejections.entries.read().len(), ENTRIES_MAX / 2 + 1);
        rejections.expire(3, now);
        let left: Vec<_> = rejections.entries.read().keys().map(|key| key.producer_id.0).collect();
        assert_eq!(left, [0, 1, 2]);
    }
}
