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
use ottla_metadata::{BrokerRegistration, Image, PartitionImage, TopicImage};
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Monotonic, Now, Offset, PartitionIndex};
use ottla_replication::partition::Directory;
use ottla_storage::dirs::{self, PartitionMetadata, files};

use super::context::LogContext;
use super::topic_config;
use crate::observability::health::NodeCause;

/// The file that records an outage in a `-delete` directory. It has the id of each log directory that the partition's
/// remaining replicas had at that time, one per line.
const AWAITED_DISKS_FILE: &str = ".ottla_awaited_disks";

/// The `-delete` directories that await removal, with the time at which this process renamed or found each.
pub(super) struct RemovedReplicas {
    ctx: Arc<LogContext>,
    since: Mutex<BTreeMap<PathBuf, Monotonic>>,
}

impl RemovedReplicas {
    pub(super) fn new(ctx: &Arc<LogContext>) -> Self {
        Self { ctx: Arc::clone(ctx), since: Mutex::default() }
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
        let awaited = files::read(self.ctx.disk(), &path.join(AWAITED_DISKS_FILE));
        let was_offline = !matches!(awaited, Ok(None));
        let own = self.ctx.partitions.get(topic.id, index.0);
        let disk_stall = |path: &Path| self.ctx.runtime.disk_stall(path);
        if own.as_ref().is_some_and(|own| own.may_be_paused(disk_stall))
            && partition.leader().is_none()
        {
            return true; // The next check decides. The current replica may be on another disk.
        }
        let has_records = || own.is_some_and(|own| own.log_end_offset() > Offset::ZERO);
        if is_assigned && !was_offline && (partition.leader().is_some() || has_records()) {
            return false; // The log has moved to another directory, or was replaced.
        }
        let settings = topic_config::resolve(&image, &self.ctx.cache.config(), &topic.name);
        let kept_ms = i64::try_from(now.monotonic.since(since).as_millis()).unwrap_or(i64::MAX);
        if settings.cleanup_policy.delete && (0..kept_ms).contains(&settings.retention_ms) {
            return false;
        }
        if partition.leader().is_none() && !was_offline {
            self.record_outage(&image, partition, path);
        }
        let leader = partition.leader().and_then(|id| image.broker(id));
        // An unreadable list shows nothing, so the log stays.
        if let (Some(leader), Ok(awaited)) = (leader, awaited)
            && has_awaited_disk(leader, &awaited.unwrap_or_default())
        {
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

    fn record_outage(&self, image: &Image, partition: &PartitionImage, path: &Path) {
        let others = partition.replicas.iter().filter(|id| **id != self.ctx.cache.node_id());
        let disks = others.filter_map(|id| image.broker(*id)).flat_map(|it| it.log_dirs.iter());
        let lines: Vec<String> = disks.map(Uuid::to_string).collect();
        let file = path.join(AWAITED_DISKS_FILE);
        if let Err(error) = files::replace(self.ctx.disk(), &file, lines.join("\n").as_bytes()) {
            tracing::warn!("{error}; retrying");
        }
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

/// Whether the leader has a disk from before the outage. A new disk has no records. The list is empty if there was no
/// outage, and in old metadata versions, which register no directories.
fn has_awaited_disk(leader: &BrokerRegistration, awaited: &[u8]) -> bool {
    let awaited = String::from_utf8_lossy(awaited);
    let is_awaited = |disk: &Uuid| awaited.lines().any(|line| line.parse().ok() == Some(*disk));
    awaited.is_empty() || leader.log_dirs.iter().any(is_awaited)
}
