//! Checks what retention removes from a busy run's competing topics, and tells the model which records may be gone.

use ottla_broker::Partition;

use crate::driver::Simulation;
use crate::edge_cases::DELETE_RETENTION;
use crate::records::{self, RecordId};
use crate::tiering::Retention;
use crate::time::{MILLISECOND, SECOND};
use crate::topology::NodeId;
use crate::violation::{Violation, ViolationKind};

/// The next record id at each check.
#[derive(Default)]
pub(crate) struct RecordAges(Vec<(u64, RecordId)>);

impl Simulation {
    /// Checks and records the offsets of a node's replicas.
    pub(crate) fn check_expiry(&mut self, id: NodeId) -> Result<(), Violation> {
        let (Some(load), Some(broker)) = (self.topology.load, self.machines[id].broker()) else {
            return Ok(());
        };
        for replica in broker.partitions.all() {
            let name = &replica.name;
            let Some(topic) =
                load.competitor(&name.topic).filter(|topic| name.index.0 < topic.partitions)
            else {
                continue;
            };
            let Ok((offsets, bytes)) =
                replica.with_replica(|log, offsets| (offsets, log.size_bytes()))
            else {
                continue;
            };
            let (partition_id, start) = ((name.topic_id, name.index.0), offsets.log_start.0);
            let Some(history) = self.model.ledger.partitions.get(&partition_id) else {
                continue;
            };
            if topic.cleanup.deletes() && start > history.expired {
                if let Some(reason) =
                    self.premature(&replica, start, bytes, load.retention_min(topic))
                {
                    let message = format!("{name} on {id} starts at {start}, but {reason}");
                    return Err(ViolationKind::RetentionExceeded.with(message));
                }
                self.model.ledger.of(partition_id).expired = start;
            }
        }
        Ok(())
    }

    /// Explains why a replica that now has `bytes` must not have advanced its log start offset to `start`.
    fn premature(
        &self,
        replica: &Partition,
        start: i64,
        bytes: u64,
        retention: Retention,
    ) -> Option<String> {
        let history = &self.model.ledger.partitions[&(replica.name.topic_id, replica.name.index.0)];
        let compacts = history.cleanup.compacts();
        if let Some(limit) = retention.bytes {
            // Compaction or a power loss may have shrunk the log after the deletion.
            let is_too_small = (bytes as i64) < limit && !compacts && !history.has_damaged_replica;
            return is_too_small.then(|| format!("keeps only {bytes} of {limit} bytes"));
        }
        let ms = retention.ms.filter(|_| !history.may_end_before(start))?;
        let young = self.first_younger_than(ms as u64 * MILLISECOND);
        let mut deleted =
            (history.expired..start).filter_map(|offset| history.entry(offset)?.record());
        let survives_compaction = |id| records::has_unique_key(id) && !records::is_tombstone(id);
        let id = deleted.find(|&id| id >= young && (!compacts || survives_compaction(id)))?;
        Some(format!("record {id} is younger than {ms} ms"))
    }

    /// The id from which all records are younger than `age` on every clock, until the next check.
    fn first_younger_than(&self, age: u64) -> RecordId {
        if self.faults.has_unnoticed_clock_jump {
            return RecordId::MAX;
        }
        let old = self.record_ages.0.iter().rfind(|(at, _)| at + age <= self.now + SECOND / 2);
        old.map_or(0, |(_, next)| *next)
    }

    /// Allows the removal of the tombstones that reach `delete.retention.ms` before the next check.
    pub(crate) fn age_tombstones(&mut self) {
        self.record_ages.0.push((self.now, self.model.sent.len() as u64));
        let young = self.first_younger_than(DELETE_RETENTION);
        for tombstones in
            self.model.ledger.partitions.values_mut().filter_map(|it| it.tombstones.as_mut())
        {
            tombstones.expired_below = young;
            if self.topology.edge_cases.expires_deletes && self.rng.chance(1, 20) {
                tombstones.retire_another_key();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::fixtures::cluster;

    #[test]
    fn a_young_record_may_expire_only_after_an_unnoticed_clock_jump() {
        let mut simulation = cluster();
        simulation.record_ages = RecordAges(vec![(SECOND, 10), (9 * SECOND, 90)]);
        simulation.now = 10 * SECOND;
        assert_eq!(simulation.first_younger_than(3 * SECOND), 10);
        simulation.faults.has_unnoticed_clock_jump = true;
        assert_eq!(simulation.first_younger_than(3 * SECOND), RecordId::MAX);
    }
}
