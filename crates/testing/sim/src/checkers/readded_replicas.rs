//! Recognizes a replica that keeps an outdated log, because it was removed and added again during one absence.
//!
//! Tombstones and markers expire while it is not assigned. It copies the log again if the metadata shows that a
//! reassignment is adding it, unless its log is left from an earlier reassignment that added it.

use std::collections::BTreeMap;

use ottla_metadata::PartitionImage;
use ottla_protocol::ids::BrokerId;

use crate::driver::Simulation;
use crate::edge_cases::DELETE_RETENTION;
use crate::model::PartitionId;
use crate::topology::NodeId;

/// The removed replicas that have not joined the ISR again.
#[derive(Default)]
pub(crate) struct Removals(BTreeMap<(PartitionId, BrokerId), Removal>);

#[derive(Clone, Copy)]
struct Removal {
    at: u64,
    /// Whether a reassignment was still adding the replica.
    was_adding: bool,
    /// When the replica was last assigned again.
    readded_at: Option<u64>,
}

impl Removal {
    /// Whether the replica, which is assigned again and has its old log, cannot know that it must copy the log again.
    fn goes_unnoticed(self, is_adding: bool) -> bool {
        let is_long = self.readded_at.is_some_and(|at| at >= self.at + DELETE_RETENTION);
        is_long && (self.was_adding || !is_adding)
    }
}

impl Simulation {
    /// Follows a change of the assignment of a partition whose tombstones and markers expire.
    pub(super) fn track_removals(
        &mut self,
        topic: &str,
        partition_id: PartitionId,
        old: &PartitionImage,
        new: &PartitionImage,
    ) {
        for &id in old.replicas.iter().filter(|id| !new.replicas.contains(id)) {
            let first =
                Removal { at: self.now, was_adding: old.adding.contains(&id), readded_at: None };
            self.removals.0.entry((partition_id, id)).or_insert(first).readded_at = None;
        }
        for &id in &new.replicas {
            let Some(mut removal) = self.removals.0.remove(&(partition_id, id)) else { continue };
            if removal.readded_at.is_none() {
                let stored =
                    self.machines[id.0 as NodeId].storage.producer_fields(topic, partition_id.1);
                removal.readded_at = (!stored.is_empty()).then_some(self.now);
            }
            if removal.readded_at.is_none() || new.isr.contains(&id) {
                continue;
            }
            if removal.goes_unnoticed(new.adding.contains(&id)) {
                self.excuse_lost_delete(partition_id);
            } else {
                self.removals.0.insert((partition_id, id), removal);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_removal_that_the_metadata_hides_is_excused() {
        for (case, was_adding, is_adding, duration, is_excused) in [
            ("no longer listed as adding", false, false, DELETE_RETENTION, true),
            ("removed while it was being added", true, true, DELETE_RETENTION, true),
            ("listed as adding", false, true, DELETE_RETENTION, false),
            ("too short for an expiry", true, false, DELETE_RETENTION - 1, false),
        ] {
            let removal = Removal { at: 0, was_adding, readded_at: Some(duration) };
            assert_eq!(removal.goes_unnoticed(is_adding), is_excused, "{case}");
        }
    }
}
