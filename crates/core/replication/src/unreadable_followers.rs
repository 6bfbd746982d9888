//! Lets a leader know which followers fail to read a part of a replica, so that it sends no consumer to them. Such a
//! follower stays in the ISR, and lists these replicas in each Fetch request.

use std::collections::BTreeMap;

use ottla_locks::Mutex;
use ottla_metadata::{Demand, Image, UnreadableReplicas};
use ottla_protocol::ids::{BrokerId, LeaderEpoch};
use ottla_protocol::messages::FetchRequest;
use ottla_protocol::private_tags::PrivateField;

use crate::partition::PartitionId;

/// This broker's report as a follower, and the reports of its followers. The locks are leaves.
#[derive(Default)]
pub struct UnreadableFollowers {
    own: Mutex<UnreadableReplicas>,
    /// The replicas that ask for a new copy, each with the leader epoch in which it does so.
    new_copies: Mutex<BTreeMap<PartitionId, LeaderEpoch>>,
    received: Mutex<BTreeMap<BrokerId, UnreadableReplicas>>,
}

impl UnreadableFollowers {
    /// Replaces the report that this broker sends to its leaders.
    pub fn set_own(&self, report: UnreadableReplicas) {
        *self.own.lock() = report;
    }

    pub(crate) fn request_new_copy(&self, partition: PartitionId, leader_epoch: LeaderEpoch) {
        self.new_copies.lock().insert(partition, leader_epoch);
    }

    pub(crate) fn withdraw_new_copy(&self, partition: PartitionId) {
        self.new_copies.lock().remove(&partition);
    }

    pub(crate) fn awaits_new_copy(
        &self,
        partition: PartitionId,
        leader_epoch: LeaderEpoch,
    ) -> bool {
        self.new_copies.lock().get(&partition) == Some(&leader_epoch)
    }

    pub(crate) fn attach(&self, request: &mut FetchRequest, image: &Image) {
        let mut report = self.own.lock().clone();
        let mut new_copies = self.new_copies.lock();
        new_copies.retain(|(topic_id, index), epoch| {
            image.partition(*topic_id, *index).is_some_and(|state| state.leader_epoch == *epoch)
        });
        report.0.extend(new_copies.keys().map(|id| (*id, Demand::NewCopy)));
        if !report.0.is_empty() {
            report.attach(&mut request.unknown_tagged_fields);
        }
    }

    /// Replaces the report of the follower `id` with that in its request. `id` must be a registered broker.
    /// Returns the partitions of which it asks for a new copy.
    pub fn receive(&self, id: BrokerId, request: &FetchRequest) -> Vec<PartitionId> {
        let Some(report) = UnreadableReplicas::read(&request.unknown_tagged_fields) else {
            self.received.lock().remove(&id);
            return Vec::new();
        };
        let new_copies = report.0.iter().filter(|(_, demand)| **demand == Demand::NewCopy);
        let new_copies = new_copies.map(|(partition, _)| *partition).collect();
        self.received.lock().insert(id, report);
        new_copies
    }

    /// Whether the follower `id` has reported its replica of `partition`.
    pub fn contains(&self, id: BrokerId, partition: PartitionId) -> bool {
        self.received.lock().get(&id).is_some_and(|report| report.0.contains_key(&partition))
    }
}
