//! Recognizes a replica that misses a tombstone or a marker, because a fault has taken it from its disk.
//!
//! Those expire only while every replica is in the ISR. A power loss or a restore can take one from a replica that the
//! ISR still lists, and the others may then have removed it before that replica fetches it again.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use ottla_protocol::ids::{BrokerId, PartitionIndex};
use ottla_protocol::records::BatchHeader;

use super::recovery::read_log;
use crate::driver::Simulation;
use crate::driver::storage::batches::BatchKey;
use crate::model::PartitionId;
use crate::topology::NodeId;

/// A horizon counts as passed this early, which is the time between two checks.
const MARGIN_MS: i64 = 200;

#[derive(Default)]
pub(crate) struct LostDeletes {
    /// The earliest delete horizon that any replica has given each batch, by its base offset.
    horizons: BTreeMap<(PartitionId, i64), i64>,
    /// The size of each replica's sealed segments when their horizons were read.
    sizes: BTreeMap<(NodeId, PartitionId), u64>,
    /// The rollbacks of replicas that are still in the ISR.
    rollbacks: Vec<Rollback>,
    /// The latest time that any wall clock has shown, in milliseconds.
    wall_max: i64,
}

/// A fault has taken these offsets from the end of a replica, and left it earlier records.
struct Rollback {
    node: NodeId,
    partition_id: PartitionId,
    offsets: RangeInclusive<i64>,
}

impl LostDeletes {
    /// Whether a tombstone or marker that the replica has lost may have expired.
    fn has_expired(&self, Rollback { partition_id, offsets, .. }: &Rollback) -> bool {
        let range = (*partition_id, *offsets.start())..=(*partition_id, *offsets.end());
        self.horizons.range(range).any(|(_, horizon)| *horizon <= self.wall_max + MARGIN_MS)
    }
}

impl Simulation {
    /// Records the logs of a node that a fault has shortened, given its batches before and after.
    pub(super) fn note_rollbacks(
        &mut self,
        node: NodeId,
        before: &BTreeMap<BatchKey, Vec<u8>>,
        after: &BTreeMap<BatchKey, Vec<u8>>,
    ) {
        let ends = last_offsets(before);
        for ((name, index), kept) in last_offsets(after) {
            if self.topology.expires_deletes(name)
                && let Some(&end) = ends.get(&(name, index)).filter(|end| **end > kept)
                && let Some(topic) = self.invariants.image.topic(name)
            {
                let rollback =
                    Rollback { node, partition_id: (topic.id, index), offsets: kept + 1..=end };
                self.lost_deletes.rollbacks.push(rollback);
            }
        }
    }

    /// Excuses the partitions in which a lost tombstone or marker has expired before its replica left the ISR.
    pub(crate) fn check_lost_deletes(&mut self) {
        self.read_horizons();
        for rollback in std::mem::take(&mut self.lost_deletes.rollbacks) {
            if self.lost_deletes.has_expired(&rollback) {
                self.excuse_lost_delete(rollback.partition_id);
            } else if self.is_unrepaired_in_isr(&rollback) {
                self.lost_deletes.rollbacks.push(rollback);
            }
        }
    }

    fn is_unrepaired_in_isr(&self, Rollback { node, partition_id, offsets }: &Rollback) -> bool {
        let id = BrokerId(*node as i32);
        let state = self.invariants.image.partition(partition_id.0, PartitionIndex(partition_id.1));
        state.is_some_and(|state| state.isr.contains(&id))
            && self
                .replica(id, *partition_id)
                .is_none_or(|it| it.log_end_offset().0 <= *offsets.end())
    }

    pub(super) fn excuse_lost_delete(&mut self, partition_id: PartitionId) {
        self.trace.note(
            self.now,
            format_args!("a replica of {partition_id:?} may miss an expired delete"),
        );
        self.model.coverage.lost_deletes += 1;
        self.invariants.has_lost_delete.insert(partition_id);
        match self.model.ledger.partitions.get_mut(&partition_id) {
            Some(history) if !history.is_transactional => history.has_lost_delete = true,
            _ => self.clients.has_lost_history = true,
        }
    }

    fn read_horizons(&mut self) {
        let checker = &mut self.lost_deletes;
        for machine in self.machines.all() {
            checker.wall_max = checker.wall_max.max(machine.clock(self.now).wall.0);
            if !self.topology.edge_cases.expires_deletes && self.topology.load.is_none() {
                continue;
            }
            let replicas = machine.broker().into_iter().flat_map(|broker| broker.partitions.all());
            for replica in replicas.filter(|it| self.topology.expires_deletes(&it.name.topic)) {
                let partition_id = (replica.name.topic_id, replica.name.index.0);
                let Ok(size) = replica.with_replica(|log, _| {
                    let sealed = log.segment_summaries().filter(|segment| segment.is_sealed);
                    sealed.map(|segment| u64::from(segment.size_bytes)).sum()
                }) else {
                    continue;
                };
                if checker.sizes.insert((machine.id, partition_id), size) == Some(size) {
                    continue;
                }
                let Ok((log, _)) = read_log(&replica) else { continue };
                for header in log.iter().flat_map(|batch| BatchHeader::parse(batch)) {
                    let Some(horizon) = header.delete_horizon() else { continue };
                    let known = checker
                        .horizons
                        .entry((partition_id, header.base_offset.0))
                        .or_insert(horizon.0);
                    *known = horizon.0.min(*known);
                }
            }
        }
    }
}

/// The base offset of each log's last batch, by topic and partition.
fn last_offsets(batches: &BTreeMap<BatchKey, Vec<u8>>) -> BTreeMap<(&str, i32), i64> {
    batches.keys().map(|key| ((key.topic.as_str(), key.index), key.offset)).collect()
}

#[cfg(test)]
mod tests {
    use ottla_protocol::Uuid;

    use super::*;

    #[test]
    fn only_a_lost_batch_whose_horizon_has_passed_is_excused() {
        let partition_id = (Uuid::ZERO, 0);
        let rollback = Rollback { node: 1, partition_id, offsets: 5..=7 };
        for (case, batch, horizon, is_excused) in [
            ("lost and expired", (partition_id, 5), 1000, true),
            ("lost, but not expired", (partition_id, 5), 2000, false),
            ("expired, but still on the replica", (partition_id, 4), 1000, false),
            ("expired, but written after the fault", (partition_id, 8), 1000, false),
            ("in another partition", ((Uuid::ZERO, 1), 5), 1000, false),
        ] {
            let checker = LostDeletes {
                horizons: [(batch, horizon)].into(),
                wall_max: 1000,
                ..Default::default()
            };
            assert_eq!(checker.has_expired(&rollback), is_excused, "{case}");
        }
    }
}
