//! The blocking work of tiered storage.

use std::sync::Arc;

use ottla_replication::PartitionKey;
use ottla_replication::partition::Directory;

/// Work that may block on a local disk or a partition lock. It never waits for the object store.
pub struct RemoteJob {
    name: &'static str,
    partition: Option<PartitionKey>,
    directory: Option<Arc<Directory>>,
    work: Box<dyn FnOnce() + Send>,
}

impl RemoteJob {
    /// Creates a job. A delayed job should hold its component in a `Weak`, so that shutdown frees it.
    pub(crate) fn new(
        name: &'static str,
        partition: Option<PartitionKey>,
        work: impl FnOnce() + Send + 'static,
    ) -> Self {
        Self { name, partition, directory: None, work: Box::new(work) }
    }

    /// Names the log directory that the job works on, so that a hung disk cannot occupy every thread.
    pub(crate) fn in_directory(self, directory: Arc<Directory>) -> Self {
        Self { directory: Some(directory), ..self }
    }

    /// Returns the log directory that the job works on; `None` if it is not confined to one.
    #[must_use]
    pub const fn directory(&self) -> Option<&Arc<Directory>> {
        self.directory.as_ref()
    }

    /// Returns the partition that the job works on. Jobs with the same value run in submission order.
    #[must_use]
    pub const fn partition(&self) -> Option<PartitionKey> {
        self.partition
    }

    /// Runs the job.
    pub fn run(self) {
        (self.work)();
    }
}

impl std::fmt::Debug for RemoteJob {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}
