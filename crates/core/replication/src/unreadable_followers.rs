//! Lets a leader know which followers fail to read a part of a replica, so that it sends no consumer to them. Such a
//! follower stays in the ISR, and lists these replicas in each Fetch request.

use std::collections::BTreeMap;

use ottla_locks::Mutex;
use ottla_metadata::UnreadableReplicas;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages::FetchRequest;
use ottla_protocol::private_tags::PrivateField;

use crate::partition::PartitionId;

/// This broker's report as a follower, and the reports of its followers. Both locks are leaves.
#[derive(Default)]
pub struct UnreadableFollowers {
    own: Mutex<UnreadableReplicas>,
    received: Mutex<BTreeMap<BrokerId, UnreadableReplicas>>,
}

impl UnreadableFollowers {
    /// Replaces the report that this broker sends to its leaders.
    pub fn set_own(&self, report: UnreadableReplicas) {
        *self.own.lock() = report;
    }

    pub(crate) fn attach(&self, request: &mut FetchRequest) {
        let own = self.own.lock();
        if !own.0.is_empty() {
            own.attach(&mut request.unknown_tagged_fields);
        }
    }

    /// Replaces the report of the follower `id` with that in its request. `id` must be a registered broker.
    pub fn receive(&self, id: BrokerId, request: &FetchRequest) {
        match UnreadableReplicas::read(&request.unknown_tagged_fields) {
            Some(report) => self.received.lock().insert(id, report),
            None => self.received.lock().remove(&id),
        };
    }

    /// Whether the follower `id` has reported its replica of `partition`.
    pub fn contains(&self, id: BrokerId, partition: PartitionId) -> bool {
        self.received.lock().get(&id).is_some_and(|report| report.0.contains_key(&partition))
    }
}
