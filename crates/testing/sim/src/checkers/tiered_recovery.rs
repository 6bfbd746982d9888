//! The liveness of tiered storage. After the last fault, segments are copied, local retention holds, followers
//! catch up, unused objects disappear, and every retained offset is readable.

use std::sync::Arc;

use ottla_broker::Partition;
use ottla_metadata::PartitionImage;
use ottla_protocol::Uuid;
use ottla_protocol::ids::BrokerId;

use super::tiered::{parse_key, view_of};
use crate::clients::remote_consumer::RemoteConsumer;
use crate::driver::Simulation;
use crate::driver::object_store::{Object, is_segment_key};
use crate::model::PartitionId;
use crate::tiering::{self, COPY_DISABLE, STORAGE_ENABLE};
use crate::topology::NodeId;
use crate::violation::{Violation, ViolationKind};

impl Simulation {
    /// Returns whether tiered storage has finished its work, and consumers have then read every partition.
    pub(super) fn check_tiered_recovery(&mut self, is_overdue: bool) -> Result<bool, Violation> {
        if self.profile.tiering().is_none() {
            return Ok(true);
        }
        let wait = |violation: Violation| if is_overdue { Err(violation) } else { Ok(false) };
        if let Some(pending) = self.copying_pending().or_else(|| self.unused_object()) {
            return wait(ViolationKind::TieringStalled.with(pending));
        }
        let image = Arc::clone(&self.invariants.image);
        if !std::mem::replace(&mut self.tiered.has_final_consumers, true) {
            for name in tiering::tiered_topics() {
                let Some(topic) = image.topic(name) else { continue };
                for (index, _) in topic.partitions() {
                    self.model
                        .archive
                        .unread
                        .insert((topic.id, index.0), format!("{name}-{index}"));
                    let consumer = RemoteConsumer::for_final_check(name, (topic.id, index.0));
                    self.add_client(Box::new(consumer), false);
                }
            }
        }
        self.model.archive.unread.retain(|(topic, _), _| image.topic_by_id(*topic).is_some());
        match self.model.archive.unread.values().next() {
            Some(progress) => {
                wait(ViolationKind::RemoteReadWrong.with(format!("failed to read {progress}")))
            }
            None => Ok(true),
        }
    }

    /// Checks that no follower is stuck below its leader's local log start offset.
    pub(super) fn check_rebuilds(&self) -> Result<(), Violation> {
        let stuck = self.find_in_tiered_partitions(|_, partition_id, partition| {
            let leader = self.replica(partition.leader()?, partition_id)?;
            let bounds = view_of(&leader)?.bounds;
            partition.replicas.iter().find_map(|id| {
                let end = self.replica(*id, partition_id)?.log_end_offset().0;
                (end < bounds.local_start && bounds.log_start < bounds.local_start)
                    .then(|| format!("broker {id} ends at {end}, and the leader has {bounds:?}"))
            })
        });
        stuck.map_or(Ok(()), |message| Err(ViolationKind::TieringStalled.with(message)))
    }

    /// The batches of a replica that are only in remote storage, as its leader epochs identify them.
    pub(super) fn remote_batches(&self, replica: &Partition) -> Result<Vec<Vec<u8>>, Violation> {
        let partition_id = (replica.name.topic_id, replica.name.index.0);
        let branches = self.model.archive.partitions.get(&partition_id);
        let Some((branches, view)) = branches.zip(view_of(replica)) else { return Ok(Vec::new()) };
        if let Some(offset) = branches.first_lost(&view) {
            let message = format!("offset {offset} is neither local nor in the bucket: {view:?}");
            return Err(ViolationKind::LastCopyDeleted.with(message));
        }
        let remote = branches.walk(&view.lineage, view.bounds.log_start..view.bounds.local_start);
        Ok(remote.map(|batch| batch.bytes.to_vec()).collect())
    }

    /// Returns the first finding of `find`, which receives the topic's name, prefixed with the partition's name.
    fn find_in_tiered_partitions(
        &self,
        find: impl Fn(&str, PartitionId, &PartitionImage) -> Option<String>,
    ) -> Option<String> {
        tiering::tiered_topics().filter(|name| self.is_set(name, STORAGE_ENABLE)).find_map(|name| {
            let topic = self.invariants.image.topic(name)?;
            topic.partitions().find_map(|(index, partition)| {
                let found = find(name, (topic.id, index.0), partition)?;
                Some(format!("{name}-{index}: {found}"))
            })
        })
    }

    /// Describes a segment that the leader must still copy, or that a replica must still delete.
    fn copying_pending(&self) -> Option<String> {
        self.find_in_tiered_partitions(|topic, partition_id, partition| {
            if self.is_set(topic, COPY_DISABLE) {
                return None;
            }
            let leader = self.replica(partition.leader()?, partition_id)?;
            let (view, branches) =
                (view_of(&leader)?, self.model.archive.partitions.get(&partition_id)?);
            let copyable_end = leader.with_replica(|log, offsets| {
                let bases = log.segment_summaries().map(|segment| segment.base);
                bases.filter(|base| *base <= offsets.last_stable).max()
            });
            let end = copyable_end.ok()??.0;
            let uncopied = branches.first_without_copy(&view.lineage, view.bounds.local_start..end);
            if let Some(offset) = uncopied {
                return Some(format!("the leader has not copied offsets {offset} to {}", end - 1));
            }
            partition.replicas.iter().find_map(|id| self.expired_segment(*id, partition_id, end))
        })
    }

    /// Describes a replica's oldest segment, if it is below `copied_end` and past its local retention.
    pub(super) fn expired_segment(
        &self,
        id: BrokerId,
        partition_id: PartitionId,
        copied_end: i64,
    ) -> Option<String> {
        let retention = self.profile.tiering()?.local_retention;
        let replica = self.replica(id, partition_id)?;
        let (view, branches) =
            (view_of(&replica)?, self.model.archive.partitions.get(&partition_id)?);
        let segments =
            replica.with_replica(|log, _| log.segment_summaries().collect::<Vec<_>>()).ok()?;
        let (oldest, others) = segments.split_first()?;
        let other_bytes: i64 = others.iter().map(|segment| i64::from(segment.size_bytes)).sum();
        let batches = branches.walk(&view.lineage, view.bounds.local_start..oldest.next.0);
        let newest = batches.map(|batch| batch.max_timestamp).max()?;
        let age_ms = self.machines[id.0 as NodeId].clock(self.now).wall.0 - newest;
        let is_expired = retention.bytes.is_some_and(|bytes| other_bytes >= bytes)
            || retention.ms.is_some_and(|ms| age_ms > ms);
        (is_expired && oldest.is_sealed && oldest.next.0 <= copied_end)
            .then(|| format!("broker {id} keeps {oldest:?} despite local {retention:?}"))
    }

    /// Describes an object of a topic that was deleted, or that has tiered storage disabled and is not reported.
    fn unused_object(&self) -> Option<String> {
        let mut objects = self.bucket.objects.iter().filter(|(key, _)| is_segment_key(key));
        let (key, _) = objects.find(|(key, object)| {
            let ((topic_id, _), _) = parse_key(key);
            let is_known = self.invariants.image.topic_by_id(topic_id).is_some_and(|topic| {
                self.is_set(&topic.name, STORAGE_ENABLE) || self.is_reported_as_stray(topic.id)
            });
            !is_known && !self.may_leak(key, object)
        })?;
        Some(format!("{key} remains although its topic is deleted or no longer tiered"))
    }

    /// Whether no broker can know that an object exists: a stale store received its deletion, or it arrived after
    /// its deletion and its writer crashed or was told that the write had failed.
    fn may_leak(&self, key: &str, object: &Object) -> bool {
        self.bucket.leaked.contains(key)
            || object.late_writer.is_some_and(|writer| {
                writer.has_failed || self.machines[writer.node].incarnation != writer.incarnation
            })
    }

    fn is_reported_as_stray(&self, topic: Uuid) -> bool {
        let brokers = self.machines.all().iter().filter_map(|machine| machine.broker());
        let mut issues = brokers.flat_map(|broker| broker.health_issues());
        issues
            .any(|issue| issue.cause.name() == "remote-stray" && issue.subject == topic.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::fixtures::cluster;
    use crate::driver::object_store::Caller;

    #[test]
    fn only_an_object_that_no_broker_can_know_may_stay() {
        let mut simulation = cluster();
        let object = |late_writer| Object { bytes: bytes::Bytes::new(), late_writer };
        let mut writer = Caller::default();
        writer.node = 1;
        assert!(!simulation.may_leak("key", &object(None)));
        assert!(!simulation.may_leak("key", &object(Some(writer))));
        let mut failed = writer;
        failed.has_failed = true;
        assert!(simulation.may_leak("key", &object(Some(failed))));
        simulation.machines[1].incarnation += 1;
        assert!(simulation.may_leak("key", &object(Some(writer))));
    }
}
