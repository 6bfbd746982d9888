//! The format of a `.snapshot` file, which stores the producer state.
//!
//! Kafka writes one entry per producer, and keeps the last unexpired one that it reads. Ottla puts further entries before
//! that one, none with a later timestamp:
//!
//! - One per retained batch, oldest first, so that a retry of any of them still counts as a duplicate.
//! - Before those, one without a batch if the state [may be outdated](super::gaps).

use std::collections::BTreeSet;

use ottla_protocol::ids::{Offset, ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::crc32c;

use super::{ProducerBatch, ProducerState, Producers, Tracked};

const SNAPSHOT_VERSION: i16 = 1;
pub(crate) const SNAPSHOT_ENTRY_LEN: usize = 46;
const SNAPSHOT_HEADER_LEN: usize = 10;

impl Producers {
    /// Counts the entries of [`Producers::to_snapshot`].
    pub(crate) fn snapshot_entries(&self) -> usize {
        let entries = |tracked: &Tracked| {
            tracked.state.batches().count().max(1) + usize::from(self.may_be_outdated(tracked))
        };
        self.states.values().map(|tracked| entries(tracked)).sum()
    }

    /// Encodes the producer state as a `.snapshot` file.
    pub(crate) fn to_snapshot(&self) -> Vec<u8> {
        let count = self.snapshot_entries();
        let mut body = Vec::with_capacity(4 + count * SNAPSHOT_ENTRY_LEN);
        body.extend_from_slice(&i32::try_from(count).unwrap_or(i32::MAX).to_be_bytes());
        for tracked in self.states.values() {
            let state = &tracked.state;
            if self.may_be_outdated(tracked) {
                write_entry(&mut body, state, None, state.last_timestamp);
            }
            for batch in state.batches().take(state.batches().count().saturating_sub(1)) {
                write_entry(
                    &mut body,
                    state,
                    Some(batch),
                    batch.timestamp.min(state.last_timestamp),
                );
            }
            write_entry(&mut body, state, state.last_batch(), state.last_timestamp);
        }
        let mut bytes = Vec::with_capacity(6 + body.len());
        bytes.extend_from_slice(&SNAPSHOT_VERSION.to_be_bytes());
        bytes.extend_from_slice(&crc32c(&body).to_be_bytes());
        bytes.extend_from_slice(&body);
        bytes
    }

    /// Parses a `.snapshot` file.
    pub(crate) fn from_snapshot(bytes: &[u8]) -> Result<Self, String> {
        let short = || {
            format!(
                "expected a snapshot of at least {SNAPSHOT_HEADER_LEN} bytes, got {}",
                bytes.len()
            )
        };
        let (version, rest) = bytes.split_first_chunk().ok_or_else(short)?;
        let (crc, body) = rest.split_first_chunk().ok_or_else(short)?;
        let (count, mut entries) = body.split_first_chunk().ok_or_else(short)?;
        if i16::from_be_bytes(*version) != SNAPSHOT_VERSION {
            return Err(format!(
                "unsupported version {}, expected 1",
                i16::from_be_bytes(*version)
            ));
        }
        if u32::from_be_bytes(*crc) != crc32c(body) {
            return Err("the CRC does not match".to_owned());
        }
        let count = usize::try_from(i32::from_be_bytes(*count)).unwrap_or(0);
        if entries.len() != count.saturating_mul(SNAPSHOT_ENTRY_LEN) {
            return Err(format!("{count} entries do not fit in {} bytes", entries.len()));
        }
        let mut producers = Self::default();
        let mut outdated = BTreeSet::new();
        while let Some((mut state, rest)) = read_state(entries) {
            if let Some(first) = state.txn_first_offset {
                producers.open.insert((first, state.producer_id));
            }
            if let Some(tracked) = producers.states.get_mut(&state.producer_id) {
                let earlier = &mut tracked.state;
                if earlier.last_batch().is_none() {
                    outdated.insert(state.producer_id);
                }
                if earlier.epoch == state.epoch
                    && let Some(&batch) = state.last_batch()
                {
                    state.batches = earlier.batches;
                    state.add_batch(batch);
                }
                *earlier = state;
            } else {
                producers.states.insert(state.producer_id, Tracked::new(state));
            }
            entries = rest;
        }
        producers.restore_outdated(&outdated);
        Ok(producers)
    }
}

fn write_entry(
    body: &mut Vec<u8>,
    state: &ProducerState,
    batch: Option<&ProducerBatch>,
    timestamp: Timestamp,
) {
    body.extend_from_slice(&state.producer_id.0.to_be_bytes());
    body.extend_from_slice(&state.epoch.0.to_be_bytes());
    body.extend_from_slice(&batch.map_or(-1, |b| b.last_sequence).to_be_bytes());
    body.extend_from_slice(&batch.map_or(-1, |b| b.last_offset.0).to_be_bytes());
    body.extend_from_slice(&batch.map_or(0, |b| b.offset_delta).to_be_bytes());
    body.extend_from_slice(&timestamp.0.to_be_bytes());
    body.extend_from_slice(&state.coordinator_epoch.to_be_bytes());
    body.extend_from_slice(&state.txn_first_offset.unwrap_or(Offset::NONE).0.to_be_bytes());
}

fn read_state(bytes: &[u8]) -> Option<(ProducerState, &[u8])> {
    let (producer_id, rest) = bytes.split_first_chunk()?;
    let (epoch, rest) = rest.split_first_chunk()?;
    let (last_sequence, rest) = rest.split_first_chunk()?;
    let (last_offset, rest) = rest.split_first_chunk()?;
    let (offset_delta, rest) = rest.split_first_chunk()?;
    let (timestamp, rest) = rest.split_first_chunk()?;
    let (coordinator_epoch, rest) = rest.split_first_chunk()?;
    let (txn, rest) = rest.split_first_chunk()?;
    let mut state = ProducerState::new(
        ProducerId(i64::from_be_bytes(*producer_id)),
        ProducerEpoch(i16::from_be_bytes(*epoch)),
    );
    state.coordinator_epoch = i32::from_be_bytes(*coordinator_epoch);
    state.last_timestamp = Timestamp(i64::from_be_bytes(*timestamp));
    let txn = i64::from_be_bytes(*txn);
    state.txn_first_offset = (txn >= 0).then_some(Offset(txn));
    let last_offset = i64::from_be_bytes(*last_offset);
    if last_offset >= 0 {
        state.add_batch(ProducerBatch {
            last_sequence: i32::from_be_bytes(*last_sequence),
            last_offset: Offset(last_offset),
            offset_delta: i32::from_be_bytes(*offset_delta),
            timestamp: state.last_timestamp,
        });
    }
    Some((state, rest))
}
