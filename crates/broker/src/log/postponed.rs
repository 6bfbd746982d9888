//! The local replicas whose logs are not open yet, and the reason for each.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use ottla_locks::Mutex;
use ottla_metadata::Image;
use ottla_protocol::ids::{Monotonic, PartitionIndex};
use ottla_replication::partition::PartitionId;

#[derive(Default)]
pub(super) struct Postponed {
    /// Whether a job to open the logs is scheduled.
    pub(super) scheduled: AtomicBool,
    pub(super) partitions: Mutex<BTreeMap<PartitionId, OpenFailure>>,
}

#[derive(Clone)]
pub(super) struct OpenFailure {
    /// The time of the first attempt.
    pub(super) since: Monotonic,
    /// The error of the latest attempt.
    pub(super) reason: String,
}

impl Postponed {
    /// Records a failed attempt to open a log. Returns whether it was the first.
    pub(super) fn record(&self, id: PartitionId, reason: String, now: Monotonic) -> bool {
        let mut partitions = self.partitions.lock();
        let since = partitions.get(&id).map_or(now, |failure| failure.since);
        partitions.insert(id, OpenFailure { since, reason }).is_none()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.partitions.lock().is_empty()
    }

    pub(super) fn names(&self, image: &Image) -> Vec<(Arc<str>, PartitionIndex)> {
        let name =
            |&(id, index): &PartitionId| Some((Arc::clone(&image.topic_by_id(id)?.name), index));
        self.partitions.lock().keys().filter_map(name).collect()
    }
}
