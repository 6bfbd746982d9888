//! The accepted moves between log directories whose replica has not arrived.

use std::path::Path;
use std::sync::Arc;

use ottla_broker::Partition;
use ottla_protocol::ids::BrokerId;

use super::{Operation, Unfinished};
use crate::driver::Simulation;
use crate::load::Load;
use crate::model::PartitionId;
use crate::topology::NodeId;

impl Simulation {
    pub(super) fn move_operations(&self, load: &Load) -> Vec<Unfinished> {
        let mut found = Vec::new();
        for (&(id, partition_id), requested) in &self.model.directory_moves {
            if requested.is_accepted
                && let Some(replica) = self.movable(id, partition_id)
                && replica.directory().path != Path::new(requested.target)
            {
                let subject = format!("{} on {id} to {}", replica.name, requested.target);
                let time = self.backlog_of(&self.machines[id]).rewrite_time(load);
                found.push(Operation::DirectoryMove.of(subject, &[BrokerId(id as i32)], time));
            }
        }
        found
    }

    /// A restart, a disk fault or the replica's removal may end a move.
    pub(crate) fn forget_interrupted_moves(&mut self, id: NodeId) {
        let mut moves = std::mem::take(&mut self.model.directory_moves);
        moves.retain(|&(node, partition_id), _| {
            node != id || self.movable(id, partition_id).is_some()
        });
        self.model.directory_moves = moves;
    }

    fn movable(&self, id: NodeId, (topic, index): PartitionId) -> Option<Arc<Partition>> {
        let machine = &self.machines[id];
        machine
            .broker()
            .filter(|_| machine.serves() && machine.storage.fault().is_none())?
            .partitions
            .get(topic, index)
    }
}
