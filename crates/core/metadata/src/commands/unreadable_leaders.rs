//! Moves the leadership of partitions whose leader fails to read records that requests need. The leader stays in the ISR,
//! because it still has all other records, unless it can serve none of them.

use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, PartitionIndex};

use super::Env;
use crate::election::{self, Election, PartitionChange};
use crate::image::BrokerRegistration;
use crate::record::VersionedRecord;

/// Returns the elections for the partitions that `leader` has reported.
pub(super) fn replace(env: &mut Env<'_, '_>, leader: BrokerId) -> Vec<VersionedRecord> {
    let mut records = Vec::new();
    for partition in env.read_failures.due_moves(leader) {
        if let Some(record) = elect_successor(env, partition, leader) {
            env.read_failures.on_moved(partition, env.ctx.now.monotonic);
            records.push(record);
        }
    }
    records
}

fn elect_successor(
    env: &Env<'_, '_>,
    (topic_id, index): (Uuid, PartitionIndex),
    leader: BrokerId,
) -> Option<VersionedRecord> {
    let topic = env.image.topic_by_id(topic_id)?;
    let partition = topic.partition(index).filter(|partition| partition.leader == leader)?;
    let is_unusable = |id: BrokerId| env.read_failures.is_unusable((topic_id, index), id);
    // No follower can join the ISR of a leader that serves nothing, so that leader departs as if it were fenced.
    let is_departing = is_unusable(leader);
    let eligible =
        if is_departing && partition.isr == [leader] { &partition.elr } else { &partition.isr };
    let can_take_over = |id: &BrokerId| {
        *id != leader
            && eligible.contains(id)
            && !is_unusable(*id)
            && env.image.broker(*id).is_some_and(BrokerRegistration::is_active)
            && !env.image.has_lost(partition, *id)
            && env.disks.can_lead(partition, *id)
    };
    let candidates = partition.replicas.iter().copied().filter(can_take_over);
    // Another unreadable replica is the last choice, but may have the records that this one lacks.
    let successor =
        candidates.min_by_key(|id| env.read_failures.is_unreadable((topic_id, index), *id))?;
    let min_isr = election::min_isr(env.image, &topic.name, env.config.min_insync_replicas);
    let mut change = PartitionChange::new(env.image, topic, index, partition, min_isr);
    change.election = Election::To(successor);
    if is_departing {
        change.isr.retain(|id| *id != leader);
    }
    change.build()
}
