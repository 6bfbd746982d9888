//! Delays the deletion of a reassigned replica until a remaining one has shown that it is alive. Kafka has no
//! counterpart.
//!
//! The controller fences a dead broker only after its session. A reassignment that ends before then can remove the
//! only replica that is left. A partition that has a leader one session later has a live replica.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_config::keys;
use ottla_locks::Mutex;
use ottla_metadata::{BrokerRegistration, Image, TopicImage};
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Monotonic, Now, Offset, PartitionIndex};
use ottla_replication::partition::Directory;
use ottla_storage::dirs::{self, PartitionMetadata};

use super::context::LogContext;
use super::topic_config;
use crate::observability::health::NodeCause;

/// The `-delete` directories that await removal, with the time at which this process renamed or found each.
pub(super) struct RemovedReplicas {
    ctx: Arc<LogContext>,
    since: Mutex<BTreeMap<PathBuf, Monotonic>>,
    /// For those whose partition had no leader, the log directories of its remaining replicas at that time.
    awaited_disks: Mutex<BTreeMap<PathBuf, Vec<Uuid>>>,
}

impl RemovedReplicas {
    pub(super) fn new(ctx: &Arc<LogContext>) -> Self {
        Self { ctx: Arc::clone(ctx), since: Mutex::default(), awaited_disks: Mutex::default() }
    }

    pub(super) fn on_renamed(&self, path: &Path) {
        self.since.lock().insert(path.to_owned(), self.ctx.runtime.monotonic());
    }

    /// Whether the log at `path` must stay for now. Updates its health issue.
    pub(super) fn must_keep(&self, directory: &Directory, path: &Path) -> bool {
        let now = self.ctx.runtime.now();
        let since = *self.since.lock().entry(path.to_owned()).or_insert(now.monotonic);
        let must_keep = !self.ctx.is_full(directory) && self.may_be_last_copy(path, since, now);
        if !must_keep {
            self.since.lock().remove(path);
            self.awaited_disks.lock().remove(path);
            self.ctx.health.resolve(now, |issue| {
                // The subject that stands for "all others" is no path.
                let is_own = Path::new(&issue.subject) == path || self.since.lock().is_empty();
                issue.cause == NodeCause::RemovedReplica && is_own
            });
        }
        must_keep
    }

    fn may_be_last_copy(&self, path: &Path, since: Monotonic, now: Now) -> bool {
        // Read the time first: the image then has all metadata up to it.
        let as_of = self.ctx.cache.current_as_of(now.monotonic);
        let image = self.ctx.cache.newest_image();
        let Some((topic, index)) = self.identify(&image, path) else { return false };
        let Some(partition) = topic.partition(index) else { return false };
        let is_assigned = partition.replicas.contains(&self.ctx.cache.node_id());
        let was_offline = self.awaited_disks.lock().contains_key(path);
        let own = self.ctx.partitions.get(topic.id, index.0);
        let has_records = own.is_some_and(|own| own.log_end_offset() > Offset::ZERO);
        if is_assigned && !was_offline && (has_records || partition.leader().is_some()) {
            return false; // The log has moved to another directory, or was replaced.
        }
        let settings = topic_config::resolve(&image, &self.ctx.cache.config(), &topic.name);
        let kept_ms = i64::try_from(now.monotonic.since(since).as_millis()).unwrap_or(i64::MAX);
        if settings.cleanup_policy.delete && (0..kept_ms).contains(&settings.retention_ms) {
            return false;
        }
        if partition.leader().is_none() && !was_offline {
            let others = partition.replicas.iter().filter(|id| **id != self.ctx.cache.node_id());
            let disks = others.filter_map(|id| image.broker(*id)).flat_map(|it| it.log_dirs.iter());
            self.awaited_disks.lock().insert(path.to_owned(), disks.copied().collect());
        }
        let leader = partition.leader().and_then(|id| image.broker(id));
        if leader.is_some_and(|leader| self.has_awaited_disk(path, leader)) {
            let session = self.ctx.cache.duration(keys::BROKER_SESSION_TIMEOUT_MS);
            // The margin lets the controller notice that a session has ended.
            return as_of.is_none_or(|as_of| as_of < since.plus(session + session / 2));
        }
        self.ctx.health.raise(NodeCause::RemovedReplica, &path.to_string_lossy(), now, || {
            format!(
                "partition {}-{index} has no leader, or one with a new disk, so this broker keeps the replica \
                 that a reassignment has removed. Start the remaining replicas, or salvage the records \
                 with `ottla log dump --records {}` and delete that directory",
                topic.name,
                path.display()
            )
        });
        true
    }

    /// Whether the leader has a disk from before the outage, if there was one. A new disk has no records.
    fn has_awaited_disk(&self, path: &Path, leader: &BrokerRegistration) -> bool {
        let awaited = self.awaited_disks.lock();
        // Old metadata versions register no directories.
        let disks = awaited.get(path).filter(|disks| !disks.is_empty());
        disks.is_none_or(|disks| leader.log_dirs.iter().any(|disk| disks.contains(disk)))
    }

    /// Returns the partition that a log belongs to; `None` if its topic was deleted, or the log has no topic id.
    fn identify<'a>(
        &self,
        image: &'a Image,
        path: &Path,
    ) -> Option<(&'a TopicImage, PartitionIndex)> {
        let index = dirs::parse_dir_name(path.file_name()?.to_str()?)?.partition;
        let stored = PartitionMetadata::read(self.ctx.disk(), path).ok()??;
        Some((image.topic_by_id(stored.topic_id)?, index))
    }
}
