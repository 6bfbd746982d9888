//! Tells the model which records of a busy run's competing topics may have expired.

use std::collections::VecDeque;

use ottla_protocol::ids::PartitionIndex;

use crate::driver::Simulation;
use crate::faults::schedule::FaultKind;
use crate::load::TOMBSTONE_RETENTION;
use crate::records::RecordId;
use crate::time::SECOND;
use crate::topology::NodeId;

/// The next record id at each of the recent checks.
#[derive(Default)]
pub(crate) struct RecordAges(VecDeque<(u64, RecordId)>);

impl Simulation {
    /// Accepts the log start offsets of a node's replicas that have a retention limit.
    pub(crate) fn follow_retention(&mut self, id: NodeId) {
        let Some(broker) = self.machines[id].broker() else { return };
        for (topic_id, topic) in self.model.topics.iter().filter(|(_, topic)| topic.retention) {
            for replica in
                (0..topic.count).filter_map(|index| broker.partitions.get(*topic_id, index))
            {
                let history = self.model.ledger.of((*topic_id, replica.name.index.0));
                history.expired =
                    history.expired.max(replica.with_replica(|_, at| at.log_start.0).unwrap_or(0));
            }
        }
    }

    /// Allows the removal of the tombstones that reach `delete.retention.ms` before the next check.
    pub(crate) fn age_tombstones(&mut self) {
        let ages = &mut self.record_ages.0;
        ages.push_back((self.now, self.model.sent.len() as u64));
        let is_old =
            |(at, _): &mut (u64, RecordId)| *at + TOMBSTONE_RETENTION <= self.now + SECOND / 2;
        let Some((_, next)) = ages.pop_front_if(is_old) else { return };
        let has_jumped = self.faults.injected.contains_key(&FaultKind::ClockJump);
        for ((topic_id, index), history) in &mut self.model.ledger.partitions {
            let Some(tombstones) = &mut history.tombstones else { continue };
            tombstones.expired_below = if has_jumped { RecordId::MAX } else { next };
            let state = self.invariants.image.partition(*topic_id, PartitionIndex(*index));
            tombstones.may_be_missed |=
                state.is_some_and(|state| state.isr.len() < state.replicas.len());
        }
    }
}
