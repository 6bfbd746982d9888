//! The accepted moves between log directories whose replica has not arrived.

use std::path::Path;
use std::sync::Arc;

use ottla_broker::Partition;
use ottla_protocol::ids::BrokerId;
use ottla_storage::dirs::MetaProperties;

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
                let node = BrokerId(id as i32);
                let assigned = self.machines[id].broker().and_then(|broker| {
                    broker
                        .image()
                        .partition(replica.name.topic_id, replica.name.index)?
                        .directory_of(node)
                });
                let target = MetaProperties::read(
                    &self.machines[id].storage.disk,
                    Path::new(requested.target),
                );
                if assigned.is_some()
                    && assigned == target.ok().flatten().and_then(|it| it.directory_id)
                {
                    found.push(Operation::DirectorySwitch.of(subject.clone(), &[node], 0));
                }
                found.push(Operation::DirectoryMove.of(subject, &[node], time));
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
