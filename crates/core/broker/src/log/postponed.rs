//! The local replicas whose logs are not open yet, and the reason for each.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use ottla_locks::Mutex;
use ottla_metadata::Image;
use ottla_protocol::ids::{Monotonic, PartitionIndex};
use ottla_replication::partition::PartitionId;
use ottla_storage::UnreadablePage;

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
    /// The page that the latest attempt failed to read.
    pub(super) unreadable: Option<UnreadablePage>,
}

impl Postponed {
    /// Records a failed attempt to open a log. Returns whether it was the first.
    pub(super) fn record(&self, id: PartitionId, failure: OpenFailure) -> bool {
        let mut partitions = self.partitions.lock();
        let since = partitions.get(&id).unwrap_or(&failure).since;
        partitions.insert(id, OpenFailure { since, ..failure }).is_none()
    }

    /// Returns the replicas that a bad sector keeps from opening.
    pub(super) fn unreadable(&self) -> BTreeMap<PartitionId, UnreadablePage> {
        let partitions = self.partitions.lock();
        partitions.iter().filter_map(|(id, it)| Some((*id, it.unreadable.clone()?))).collect()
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
