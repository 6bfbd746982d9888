//! Tracks the times at which brokers were fenced and partitions went offline.
//!
//! The times are batch timestamps from the metadata log, which every controller replays. They
//! therefore survive a controller failover, whereas heartbeat times do not.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::ids::{BrokerId, PartitionIndex, Timestamp};
use ottla_protocol::{MetadataRecord, Uuid};

use crate::image::replay::NO_LEADER_CHANGE;
use crate::image::{Image, PartitionId};

/// The start times of ongoing broker, log directory and partition outages. The maps hold at most
/// one entry per registered broker or leaderless partition.
#[derive(Debug, Default)]
pub(crate) struct Outages {
    /// The time at which each fenced broker was fenced. For a broker that was already fenced in the
    /// loaded snapshot, this is the snapshot's timestamp.
    fenced: BTreeMap<BrokerId, Timestamp>,
    offline: BTreeMap<PartitionId, Timestamp>,
    /// Each broker's online log directories, and the time at which that list last changed.
    directories: BTreeMap<BrokerId, (Vec<Uuid>, Timestamp)>,
}

impl Outages {
    /// Updates the outage start times from a metadata batch with the timestamp `at`. `before` is
    /// the image before the batch is applied.
    pub(crate) fn replay(&mut self, before: &Image, records: &[&MetadataRecord], at: Timestamp) {
        self.fenced.retain(|id, _| before.broker(*id).is_some_and(|broker| broker.fenced));
        let written = Some(before.provenance().timestamp).filter(|time| time.0 > 0).unwrap_or(at);
        for broker in before.brokers().filter(|broker| broker.fenced) {
            self.fenced.entry(broker.id).or_insert(written);
        }
        self.directories.retain(|id, (online, _)| {
            before.broker(*id).is_some_and(|broker| broker.log_dirs == *online)
        });
        for broker in before.brokers() {
            self.directories.entry(broker.id).or_insert_with(|| (broker.log_dirs.clone(), written));
        }
        for record in records {
            match record {
                MetadataRecord::PartitionChange(change) if change.leader != NO_LEADER_CHANGE => {
                    let id = PartitionId {
                        topic: change.topic_id,
                        index: PartitionIndex(change.partition_id),
                    };
                    match BrokerId(change.leader) {
                        BrokerId::NONE => self.offline.insert(id, at),
                        _ => self.offline.remove(&id),
                    };
                }
                MetadataRecord::RemoveTopic(removed) => {
                    let id = |index| PartitionId {
                        topic: removed.topic_id,
                        index: PartitionIndex(index),
                    };
                    self.offline
                        .extract_if(id(i32::MIN)..=id(i32::MAX), |_, _| true)
                        .for_each(drop);
                }
                _ => {}
            }
        }
    }

    /// How long a replica had been absent when the partition went offline; zero if unknown. A replica is absent while
    /// its broker is fenced or its log directory is offline.
    pub(crate) fn absence(
        &self,
        image: &Image,
        broker: BrokerId,
        partition: PartitionId,
    ) -> Duration {
        let state = image.partition(partition.topic, partition.index);
        let has_lost = state.is_some_and(|state| image.has_lost(state, broker));
        let online = image.broker(broker).map(|broker| &broker.log_dirs);
        let lost =
            self.directories.get(&broker).filter(|(known, _)| has_lost && Some(known) == online);
        let since = self.fenced.get(&broker).into_iter().chain(lost.map(|(_, since)| since)).min();
        let times = since.zip(self.offline.get(&partition));
        let millis = times.map_or(0, |(fenced, offline)| offline.0.saturating_sub(fenced.0));
        Duration::from_millis(u64::try_from(millis).unwrap_or(0))
    }
}
