//! Checks that ISR members with the same log agree on its open transactions, which determine the last stable offset.

use std::collections::BTreeMap;

use ottla_broker::Partition;
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};

use crate::driver::Simulation;
use crate::model::{GROUPS, TRANSACTIONAL};
use crate::violation::{Violation, ViolationKind};

/// The state of a replica's producers.
struct Producers {
    /// The leader epoch of the last batch, and the log end offset. They identify the log's contents.
    position: (Option<LeaderEpoch>, Offset),
    log_start: Offset,
    /// The first offset of each known producer's open transaction.
    open: BTreeMap<ProducerId, Option<Offset>>,
}

impl Producers {
    /// Returns the state that the replica would serve.
    fn of(replica: &Partition) -> Option<Self> {
        let state = replica.with_log_of((None, false), |log, offsets| Self {
            position: (log.epoch_at(offsets.log_end.plus(-1)), offsets.log_end),
            log_start: offsets.log_start,
            open: log.producers().map(|it| (it.producer_id, it.txn_first_offset)).collect(),
        });
        // Such a replica serves nothing behind its damage, and rebuilds this state after the repair.
        let awaits_repair = replica.with_replica(|log, _| log.has_unreplayed_batches()).ok()?;
        state.ok().filter(|_| !awaits_repair)
    }

    /// A transaction that is open here although `other` has ended it. A replica that began its log at the log start
    /// offset does not know the producers whose batches were all deleted, so an unknown producer is no evidence.
    fn ended_on(&self, other: &Self) -> Option<(ProducerId, Offset)> {
        if self.position != other.position {
            return None;
        }
        let mut open = self.open.iter().filter_map(|(id, first)| Some((*id, (*first)?)));
        open.find(|(id, _)| other.open.get(id) == Some(&None))
    }
}

impl Simulation {
    pub(crate) fn check_open_transactions(&self) -> Result<(), Violation> {
        if self.workload.transactions.is_none() || self.clients.has_lost_history {
            return Ok(());
        }
        let image = &self.invariants.image;
        for topic in TRANSACTIONAL.iter().chain(&[GROUPS]).filter_map(|name| image.topic(name)) {
            for (index, partition) in topic.partitions() {
                let state_of = |id| {
                    let replica = self.replica(id, (topic.id, index.0))?;
                    let is_current = replica.leader_epoch() == partition.leader_epoch;
                    Some((id, Producers::of(&replica).filter(|_| is_current)?))
                };
                let members: Vec<_> = partition.isr.iter().copied().filter_map(state_of).collect();
                for (id, producers) in &members {
                    for (other_id, other) in &members {
                        let Some((producer, first)) = producers.ended_on(other) else { continue };
                        // A replay forgets the transactions that are open at a padding, which precedes the log start.
                        let mut damaged =
                            self.faults.damaged_offsets(*other_id, (topic.id, index.0));
                        if damaged.any(|it| it.start.max(first.0) < it.end.min(other.log_start.0)) {
                            continue;
                        }
                        return Err(ViolationKind::ReplicasDiverged.with(format!(
                            "{}-{index} ends at {} on brokers {id} and {other_id}, but only {id} has an open \
                             transaction of producer {producer}, from offset {first}",
                            topic.name, producers.position.1
                        )));
                    }
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_replica_without_the_producer_may_lack_its_open_transaction() {
        let replica = |end, open: &[Option<i64>]| Producers {
            position: (Some(LeaderEpoch(1)), Offset(end)),
            log_start: Offset::ZERO,
            open: open.iter().map(|first| (ProducerId(7), first.map(Offset))).collect(),
        };
        for (case, other, has_ended) in [
            ("ended", replica(9, &[None]), true),
            ("unknown producer", replica(9, &[]), false),
            ("open from the log start offset", replica(9, &[Some(5)]), false),
            ("ended by a later marker", replica(10, &[None]), false),
        ] {
            assert_eq!(replica(9, &[Some(3)]).ended_on(&other).is_some(), has_ended, "{case}");
        }
    }
}
