//! Chooses the partition of each record.

use std::time::Instant;

use ottla_protocol::messages::metadata_response::MetadataResponseTopic;

use super::ProducerSettings;
use crate::murmur2::partition_of;

/// How the producer partitions records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Partitioner {
    /// By the key's hash; records without a key go to the sticky partition.
    KeyHash,
    /// All records go to the sticky partition.
    Sticky,
    /// Each record goes to the next partition.
    RoundRobin,
}

/// One topic's partitions, and the partitioner's position in them.
#[derive(Debug)]
pub(super) struct Partitions {
    pub(super) count: usize,
    pub(super) updated: Instant,
    /// The partitions that have a leader.
    available: Vec<i32>,
    turn: usize,
    /// The bytes that the sticky partition has received in this turn.
    turn_bytes: usize,
}

impl Partitions {
    pub(super) fn new(partitioner: Partitioner) -> Self {
        // Pick the first sticky partition by process id, so that short runs use different ones.
        let turn = if partitioner == Partitioner::RoundRobin { 0 } else { std::process::id() };
        let (turn, updated) = (turn as usize, Instant::now());
        Self { count: 0, updated, available: Vec::new(), turn, turn_bytes: 0 }
    }

    pub(super) fn update(&mut self, topic: &MetadataResponseTopic) {
        let available = topic.partitions.iter().filter(|part| part.leader_id >= 0);
        self.available = available.map(|part| part.partition_index).collect();
        self.available.sort_unstable();
        (self.count, self.updated) = (topic.partitions.len(), Instant::now());
    }

    /// The partition of a record with this key and size.
    pub(super) fn choose(
        &mut self,
        settings: &ProducerSettings,
        key: Option<&[u8]>,
        bytes: usize,
    ) -> i32 {
        if let (Partitioner::KeyHash, Some(key)) = (settings.partitioner, key) {
            return i32::try_from(partition_of(key, self.count)).unwrap_or(0);
        }
        let chosen = self.available.get(self.turn % self.available.len().max(1)).copied();
        self.turn_bytes += bytes;
        if settings.partitioner == Partitioner::RoundRobin
            || settings.sticky_bytes.is_some_and(|max| self.turn_bytes >= max)
        {
            self.advance();
        }
        chosen.unwrap_or(0)
    }

    pub(super) fn advance(&mut self) {
        (self.turn, self.turn_bytes) = (self.turn.wrapping_add(1), 0);
    }
}
