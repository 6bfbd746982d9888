//! Gives the logs the clock and the setting with which they verify reads.

use std::sync::Arc;

use ottla_config::keys;
use ottla_protocol::ids::Monotonic;
use ottla_runtime::{MetadataCache, Scheduler};
use ottla_storage::ReadPolicy;

use super::LogJob;

pub(super) struct NodeReadPolicy {
    pub(super) runtime: Arc<dyn Scheduler<LogJob>>,
    pub(super) cache: Arc<MetadataCache>,
}

impl ReadPolicy for NodeReadPolicy {
    fn now(&self) -> Monotonic {
        self.runtime.monotonic()
    }

    fn verifies(&self) -> bool {
        self.cache.config().get(keys::OTTLA_LOG_VERIFY_READS)
    }
}
