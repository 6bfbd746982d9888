//! When brokers were fenced and partitions went offline, by the timestamps of the metadata log. Every controller
//! derives this from the log, so it survives a failover, unlike the times of heartbeats.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::ids::{BrokerId, PartitionIndex, Timestamp};
use ottla_protocol::{MetadataRecord, Uuid};

use crate::image::replay::NO_LEADER_CHANGE;
use crate::image::{Image, PartitionId};

/// The start times of ongoing outages; bounded by the registered brokers and leaderless partitions.
#[derive(Debug, Default)]
pub(crate) struct Outages {
    /// When each fenced broker was fenced, or the snapshot's time if it was already fenced then.
    fenced: BTreeMap<BrokerId, Timestamp>,
    offline: BTreeMap<PartitionId, Timestamp>,
    /// Each broker's online log directories, and since when they are unchanged.
    directories: BTreeMap<BrokerId, (Vec<Uuid>, Timestamp)>,
}

impl Outages {
    /// Observes a batch that was written at `at` on top of the image `before`.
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
