//! Bounds the time for which an empty tiered partition rejects records while its remote log metadata is not loaded.

use std::collections::BTreeMap;

use ottla_config::REMOTE_LOG_METADATA_TOPIC;
use ottla_metadata::{Image, PartitionImage};
use ottla_protocol::ids::Monotonic;
use ottla_replication::PartitionKey;
use ottla_replication::partition::Partition;

use super::RemoteLogManager;
use crate::evidence::is_tiered;

const HOLD_MS: i64 = 30_000;

/// The tiered partitions that have a leader while their metadata partition has none, and since when.
///
/// Every broker tracks all of them, so that neither a clean election nor a reassignment restarts the producers'
/// wait. An election from outside the ISR does restart it: the log may be empty only since then.
#[derive(Default)]
pub(super) struct Outages(BTreeMap<PartitionKey, (Monotonic, PartitionImage)>);

impl Outages {
    fn replace(&mut self, affected: Vec<(PartitionKey, &PartitionImage)>, now: Monotonic) {
        let led = affected.into_iter().filter(|(_, state)| state.leader().is_some());
        self.0 = led
            .map(|(key, state)| (key, (self.since(key, state).unwrap_or(now), state.clone())))
            .collect();
    }

    fn since(&self, key: PartitionKey, current: &PartitionImage) -> Option<Monotonic> {
        let (since, previous) = self.0.get(&key)?;
        // A skipped epoch may hide a time without a leader.
        let is_next = current.leader_epoch.0.saturating_sub(previous.leader_epoch.0) <= 1;
        let is_elected_from_isr = previous.isr.contains(&current.leader);
        (is_next && is_elected_from_isr).then_some(*since)
    }
}

impl RemoteLogManager {
    pub(super) fn track_outages(&self, image: &Image) {
        let metadata = image.topic(REMOTE_LOG_METADATA_TOPIC);
        let mut affected = Vec::new();
        if metadata.is_some_and(|topic| topic.partitions().any(|(_, it)| it.leader().is_none())) {
            for topic in image.topics().filter(|topic| is_tiered(image, topic)) {
                let all = topic
                    .partitions()
                    .map(|(index, state)| (PartitionKey { topic_id: topic.id, index }, state));
                affected.extend(all.filter(|(key, _)| self.deps.metadata.leader(*key).is_none()));
            }
        }
        self.outages.lock().replace(affected, self.deps.runtime.monotonic());
    }

    /// Lets an empty leader accept records if the remote log metadata stays unavailable.
    pub(super) fn expire_append_hold(&self, key: PartitionKey, partition: &Partition) {
        let (image, now) = (self.deps.cache.image(), self.deps.runtime.monotonic());
        let state = image.partition(key.topic_id, key.index);
        let Some(state) = state.filter(|state| state.leader == self.deps.cache.node_id()) else {
            self.with_repairs(key, |it| it.unloaded_since = None);
            return;
        };
        let own_since = self.with_repairs(key, |it| *it.unloaded_since.get_or_insert(now));
        let since = own_since.into_iter().chain(self.outages.lock().since(key, state)).min();
        let has_metadata = image.topic(REMOTE_LOG_METADATA_TOPIC).is_some();
        let has_expired = |since: Monotonic| now >= since.plus_millis(HOLD_MS);
        if since.is_some_and(has_expired) && !own_since.is_some_and(has_expired) {
            tracing::debug!(partition = %partition.name, "the wait for the remote log metadata began under an earlier leader, and has expired");
        }
        if !has_metadata || since.is_some_and(has_expired) {
            partition.hold_first_append(false);
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::Uuid;
    use ottla_protocol::ids::PartitionIndex;
    use ottla_protocol::messages::{PartitionRecord, TopicRecord};

    use super::*;

    #[test]
    fn only_a_leader_that_may_have_lost_records_restarts_the_wait() {
        let topic_id = Uuid([7; 16]);
        let key = PartitionKey { topic_id, index: PartitionIndex(0) };
        let mut outages = Outages::default();
        let steps: [(_, &[_], _, _); 7] = [
            (1, &[1, 2], 0, Some(0)),
            (2, &[2, 3], 1, Some(0)),
            (3, &[3], 2, Some(0)),
            (1, &[1], 3, Some(3)),
            (-1, &[1], 4, None),
            (1, &[1], 5, Some(5)),
            (1, &[1], 7, Some(6)),
        ];
        for (now, (leader, isr, leader_epoch, since)) in (0..).zip(steps) {
            let mut image = Image::default();
            image
                .replay(&TopicRecord { name: "t".into(), topic_id, ..Default::default() }.into())
                .unwrap();
            let (replicas, isr) = (vec![1, 2, 3], isr.to_vec());
            let record = PartitionRecord {
                topic_id,
                partition_id: 0,
                replicas,
                isr,
                leader,
                leader_epoch,
                ..Default::default()
            };
            image.replay(&record.into()).unwrap();
            let state = image.partition(topic_id, key.index).unwrap();
            outages.replace(vec![(key, state)], Monotonic(now));
            assert_eq!(outages.since(key, state), since.map(Monotonic), "step {now}");
        }
    }
}
