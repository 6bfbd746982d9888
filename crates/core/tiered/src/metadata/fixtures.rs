//! Values that the unit tests share.

use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, Timestamp};
use ottla_replication::PartitionKey;
use ottla_storage::EpochEntry;
use ottla_testkit::Rng;

use super::topic::Topic;
use crate::{RemoteSegment, SegmentState};

pub(super) const TOPIC: Topic = Topic { id: Uuid::from_u128(7), partitions: 1 };

pub(super) const PARTITION: PartitionKey =
    PartitionKey { topic_id: Uuid::from_u128(8), index: PartitionIndex(0) };

/// Returns a started copy of the ten offsets from `10 * number`.
pub(super) fn segment(number: u8) -> RemoteSegment {
    let start = Offset(i64::from(number) * 10);
    RemoteSegment {
        topic: "t".into(),
        partition: PARTITION,
        id: Uuid([number; 16]),
        start,
        end: start.plus(9),
        max_timestamp: Timestamp(1),
        broker: BrokerId(1),
        event_time: Timestamp(2),
        epochs: vec![EpochEntry { epoch: LeaderEpoch(0), start_offset: start }],
        size_bytes: 100,
        custom_metadata: None,
        is_txn_index_empty: true,
        state: SegmentState::CopyStarted,
    }
}

/// Overwrites a few bytes, and sometimes truncates the result.
pub(super) fn mutate(original: &[u8], rng: &mut Rng) -> Vec<u8> {
    let mut bytes = original.to_vec();
    let len = bytes.len() as u64;
    for _ in 0..=rng.below(3) {
        if let Some(byte) = bytes.get_mut(rng.below(len) as usize) {
            *byte = rng.next_u64() as u8;
        }
    }
    if rng.chance(1, 8) {
        bytes.truncate(rng.below(len) as usize);
    }
    bytes
}
