//! The replicas that a broker fails to read a part of, as it reports them in each heartbeat and to the leaders that it follows.
//!
//! The tagged field holds a topic id, a big-endian 32-bit partition index and one byte for the [`Demand`] of each
//! replica. A controller that acts on the field returns it empty. Any change to this format requires a new tag.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, Monotonic, PartitionIndex};
use ottla_protocol::messages::BrokerHeartbeatRequest;
use ottla_protocol::private_tags::{PrivateField, UNREADABLE_REPLICAS};

/// The most replicas in a report. A directory goes offline with far fewer.
const REPLICAS_MAX: usize = 10_000;

/// The shortest time between two moves of a partition's leadership. If its replicas are unreadable at different places,
/// the leadership alternates, so that a reader gets past each place.
const MOVE_INTERVAL: Duration = Duration::from_secs(30);

type Partition = (Uuid, PartitionIndex);

/// Whether requests need the unreadable part of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Demand {
    /// Requests have needed it earlier.
    Past = 0,
    /// Requests are failing, so another replica should lead.
    Current = 1,
    /// The log does not open, or its truncation does not complete, so no request can succeed.
    Unusable = 2,
    /// The follower asks to leave the ISR, and to copy the log anew. It reports this only to its leader.
    NewCopy = 3,
}

/// One broker's report.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UnreadableReplicas(pub BTreeMap<(Uuid, PartitionIndex), Demand>);

impl UnreadableReplicas {
    /// Returns the partitions whose requests are failing.
    pub fn in_demand(&self) -> impl Iterator<Item = (Uuid, PartitionIndex)> {
        self.0.iter().filter(|(_, demand)| **demand != Demand::Past).map(|(id, _)| *id)
    }
}

impl PrivateField for UnreadableReplicas {
    const TAG: u32 = UNREADABLE_REPLICAS;

    fn encode(&self) -> Vec<u8> {
        let entries = self.0.iter().flat_map(|((topic_id, index), demand)| {
            topic_id.0.into_iter().chain(index.0.to_be_bytes()).chain([*demand as u8])
        });
        entries.collect()
    }

    fn decode(data: &[u8]) -> Option<Self> {
        let (entries, []) = data.as_chunks::<21>() else { return None };
        let replicas = entries.iter().take(REPLICAS_MAX).map(|&[id @ .., a, b, c, d, demand]| {
            let index = PartitionIndex(i32::from_be_bytes([a, b, c, d]));
            let demand = match demand {
                0 => Demand::Past,
                2 => Demand::Unusable,
                3 => Demand::NewCopy,
                _ => Demand::Current,
            };
            ((Uuid(id), index), demand)
        });
        Some(Self(replicas.collect()))
    }
}

/// The active controller's record of the reports, and of the leaderships that it has moved because of them.
#[derive(Debug, Default)]
pub(crate) struct ReadFailures {
    reports: BTreeMap<BrokerId, UnreadableReplicas>,
    moved_at: BTreeMap<Partition, Monotonic>,
}

impl ReadFailures {
    /// Replaces a broker's report with that in its heartbeat.
    pub(crate) fn receive(&mut self, request: &BrokerHeartbeatRequest, now: Monotonic) {
        let id = BrokerId(request.broker_id);
        match UnreadableReplicas::read(&request.unknown_tagged_fields) {
            Some(report) if !report.0.is_empty() => self.reports.insert(id, report),
            _ => self.reports.remove(&id),
        };
        self.moved_at.retain(|_, moved_at| now.since(*moved_at) < MOVE_INTERVAL);
    }

    pub(crate) fn is_unreadable(&self, partition: Partition, broker: BrokerId) -> bool {
        self.demand(partition, broker).is_some()
    }

    pub(crate) fn is_unusable(&self, partition: Partition, broker: BrokerId) -> bool {
        self.demand(partition, broker) == Some(Demand::Unusable)
    }

    fn demand(&self, partition: Partition, broker: BrokerId) -> Option<Demand> {
        self.reports.get(&broker)?.0.get(&partition).copied()
    }

    /// Returns the partitions whose requests fail on `broker`, except those whose leadership has just moved.
    pub(crate) fn due_moves(&self, broker: BrokerId) -> Vec<Partition> {
        let in_demand =
            self.reports.get(&broker).into_iter().flat_map(UnreadableReplicas::in_demand);
        in_demand.filter(|partition| !self.moved_at.contains_key(partition)).collect()
    }

    pub(crate) fn on_moved(&mut self, partition: Partition, now: Monotonic) {
        self.moved_at.insert(partition, now);
    }
}
