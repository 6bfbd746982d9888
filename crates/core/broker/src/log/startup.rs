//! Opens the logs that exist when the node starts.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_config::TopicSettings;
use ottla_metadata::Image;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, PartitionIndex};
use ottla_replication::partition::Directory;
use ottla_storage::Disk;
use ottla_storage::dirs::{self, CleanShutdown, DirsError, PartitionMetadata};

use super::open::NewReplica;
use super::tasks::Task;
use super::{DirectoryWork, LogManager, topic_config};

/// A log to open at startup, with [`crate::Broker::open_log`].
#[derive(Clone)]
pub struct OpenTask {
    topic_id: Uuid,
    index: PartitionIndex,
    config: Arc<TopicSettings>,
}

impl std::fmt::Debug for OpenTask {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "partition {} of topic {}", self.index, self.topic_id)
    }
}

/// Checks that a node without tiered storage has no replica of a tiered topic in its log directories. Opening
/// that log would advance its start offset and truncate its leader epoch checkpoint to the local segments. A
/// broker with tiered storage would later delete the remote segments as a result.
///
/// # Errors
/// A directory holds such a replica.
pub fn check_not_tiered(
    disk: &dyn Disk,
    directories: &[PathBuf],
    image: &Image,
    node_id: BrokerId,
) -> Result<(), DirsError> {
    for topic in image.topics().filter(|topic| topic_config::is_tiered(image, &topic.name)) {
        let local = topic.partitions().filter(|(_, p)| p.replicas.contains(&node_id));
        let mut paths = local.flat_map(|(index, _)| {
            let name = dirs::log_dir_name(&topic.name, index);
            directories.iter().map(move |directory| directory.join(&name))
        });
        if let Some(path) = paths.find(|path| disk.exists(path).unwrap_or(false)) {
            let what = format!(
                "topic {} has remote.storage.enable=true and tiered storage is not enabled on this broker. No \
                 partition was changed: set ottla.remote.storage.url, or restore the remote.log.* and rsm.config.* \
                 settings that this node had",
                topic.name
            );
            return Err(DirsError::Malformed { path, what });
        }
    }
    Ok(())
}

impl LogManager {
    /// Cleans up the log directories and returns the logs to open. `finish_opening` reports a failure.
    pub(crate) fn prepare(&self, image: &Image) -> Vec<OpenTask> {
        if self.check_not_tiered(image).is_err() {
            return Vec::new();
        }
        let prepared =
            self.remove_clean_shutdown_markers().and_then(|()| self.remove_leftover_directories());
        if let Err(error) = prepared {
            *self.start_error.lock() = Some(error);
            return Vec::new();
        }
        self.tasks()
    }

    /// Opens one log. An error takes its directory offline.
    pub(crate) fn open_log(&self, image: &Image, task: &OpenTask) {
        let Some(topic) = image.topic_by_id(task.topic_id) else { return };
        let Some(partition) = topic.partition(task.index) else { return };
        if topic_config::is_unsupported_tiered(image, &self.ctx.cache.config(), &topic.name) {
            return self.skip_tiered(topic, task.index);
        }
        let new = NewReplica { topic, index: task.index, state: partition, job_directory: None };
        self.open_partition(new, &task.config);
    }

    /// Syncs the recovered logs once every [`OpenTask`] has run.
    pub(crate) fn finish_opening(&self, image: &Image) -> Result<(), DirsError> {
        self.check_not_tiered(image)?;
        self.start_error.lock().take().map_or(Ok(()), Err)?;
        let are_all_flushed = self.flusher.sync_recovered();
        self.ctx.has_own_rolls.store(are_all_flushed, Ordering::Release);
        // Recovery may have truncated a log below its cleaner offset, which appends would hide.
        for state in self.ctx.states.iter().filter(|state| state.directory.offline().is_none()) {
            let _writing = state.directory.lock_checkpoints();
            self.checkpoints.write_cleaner_offsets(state);
        }
        Ok(())
    }

    /// Checkpoints the recovered directories, so that a start after the next crash need not scan them again.
    pub(crate) fn checkpoint_recovered(&self) {
        for (state, recovery) in self.ctx.states.iter().zip(&self.ctx.recovery) {
            if !recovery.is_clean() {
                state.directory.changed.everything();
                self.ctx.submit_work(state, DirectoryWork::RecoveryPoints);
            }
        }
    }

    /// Removes the clean shutdown markers. Call it as late as possible before any log changes: if startup is
    /// interrupted before this call, the last shutdown still counts as clean, so the broker stays an eligible
    /// leader replica (KIP-966).
    ///
    /// Fails if no file descriptor is left, because no log may change while its directory has a marker.
    pub(crate) fn remove_clean_shutdown_markers(&self) -> Result<(), DirsError> {
        for directory in
            self.ctx.directories.iter().filter(|directory| directory.offline().is_none())
        {
            match CleanShutdown::delete(self.ctx.disk(), &directory.path) {
                Ok(()) => {}
                Err(error) if error.is_out_of_files() => return Err(error),
                Err(error) => directory.take_offline(&error.to_string()),
            }
        }
        Ok(())
    }

    fn tasks(&self) -> Vec<OpenTask> {
        let image = self.ctx.cache.image();
        let tasks = image.topics().flat_map(|topic| {
            let local =
                topic.partitions().filter(|(_, p)| p.replicas.contains(&self.ctx.cache.node_id()));
            let config =
                Arc::new(topic_config::resolve(&image, &self.ctx.cache.config(), &topic.name));
            local.map(move |(index, _)| {
                let config = Arc::clone(&config);
                OpenTask { topic_id: topic.id, index, config }
            })
        });
        tasks.collect()
    }

    fn check_not_tiered(&self, image: &Image) -> Result<(), DirsError> {
        if self.ctx.cache.config().has_tiered_storage() {
            return Ok(());
        }
        let paths: Vec<_> = self.ctx.directories.iter().map(|dir| dir.path.clone()).collect();
        check_not_tiered(self.ctx.disk(), &paths, image, self.ctx.cache.node_id())
    }

    /// Removes `-delete` directories, marks stray logs, and warns about unknown entries. A future log whose
    /// source log is gone becomes the replica's log.
    ///
    /// Fails if no file descriptor is left: continuing could create an empty log in place of a future log.
    fn remove_leftover_directories(&self) -> Result<(), DirsError> {
        for (state, recovery) in self.ctx.states.iter().zip(&self.ctx.recovery) {
            let directory = &state.directory;
            if directory.offline().is_some() {
                continue;
            }
            let listing = match dirs::list_logs(self.ctx.disk(), &directory.path) {
                Ok(listing) => listing,
                Err(error) if error.is_out_of_files() => return Err(error),
                Err(error) => {
                    directory.take_offline(&error.to_string());
                    continue;
                }
            };
            for name in listing.odd {
                tracing::warn!(directory = %directory.path.display(), name, "ignoring an entry that is not a partition directory");
            }
            for log in &listing.logs {
                match log.kind {
                    dirs::LogKind::Delete => {
                        let path = directory.path.join(&log.dir_name);
                        self.ctx
                            .runtime
                            .submit(Task::RemoveDirectory(Arc::clone(state), path).into());
                    }
                    dirs::LogKind::Normal if !self.is_replica(&log.topic, log.partition) => {
                        let reason = "is not assigned to this broker, probably after a deletion or reassignment";
                        self.deleter.mark_stray(directory, &log.topic, log.partition, reason);
                    }
                    dirs::LogKind::Future if self.is_abandoned(directory, log) => {
                        recovery.require_recovery();
                        self.promote(directory, log)?;
                    }
                    dirs::LogKind::Stray => self.truncated.add_stray(directory, log),
                    dirs::LogKind::Normal | dirs::LogKind::Future => {}
                }
            }
        }
        Ok(())
    }

    /// During startup, promotes a replica's future log if its source directory has failed since
    /// [`Self::prepare`]. Returns whether it found one. An error takes the destination offline, so that
    /// no empty log is created there.
    pub(super) fn promote_abandoned(&self, topic: &str, index: PartitionIndex) -> bool {
        let is_online = |directory: &Arc<Directory>| directory.offline().is_none();
        if self.ctx.is_serving() || self.ctx.directories.iter().all(is_online) {
            return false;
        }
        let all = self.ctx.directories.iter().zip(&self.ctx.recovery);
        for (directory, recovery) in all.filter(|(directory, _)| is_online(directory)) {
            let promoted = dirs::list_logs(self.ctx.disk(), &directory.path).and_then(|listing| {
                let mut futures = listing.logs.iter().filter(|log| {
                    log.kind == dirs::LogKind::Future
                        && log.topic == topic
                        && log.partition == index
                });
                let Some(future) = futures.find(|log| self.is_abandoned(directory, log)) else {
                    return Ok(false);
                };
                recovery.require_recovery();
                self.promote(directory, future).map(|()| true)
            });
            match promoted {
                Ok(false) => {}
                Ok(true) => return true,
                Err(error) => directory.take_offline(&error.to_string()),
            }
        }
        false
    }

    /// Whether a future log is all that is left of a replica: the controller recorded the move, and the
    /// source directory failed before the switch.
    fn is_abandoned(&self, directory: &Directory, future: &dirs::FoundLog) -> bool {
        let image = self.ctx.cache.image();
        let Some(topic) = image.topic(&future.topic) else { return false };
        let assigned = topic
            .partition(future.partition)
            .and_then(|p| p.directory_of(self.ctx.cache.node_id()));
        let stored =
            PartitionMetadata::read(self.ctx.disk(), &directory.path.join(&future.dir_name));
        let name = dirs::log_dir_name(&future.topic, future.partition);
        let mut online = self.ctx.directories.iter().filter(|other| other.offline().is_none());
        assigned == Some(directory.id)
            && stored.is_ok_and(|stored| stored.is_some_and(|stored| stored.topic_id == topic.id))
            && !online.any(|other| self.ctx.disk().exists(&other.path.join(&name)).unwrap_or(true))
    }

    /// Makes a future log the replica's log.
    fn promote(&self, directory: &Directory, future: &dirs::FoundLog) -> Result<(), DirsError> {
        let name = dirs::log_dir_name(&future.topic, future.partition);
        match dirs::rename_log(self.ctx.disk(), &directory.path, &future.dir_name, &name) {
            Ok(()) => tracing::warn!(
                "the source directory of the move of {name} is gone; using the future log in {}",
                directory.path.display()
            ),
            Err(error) if error.is_out_of_files() => return Err(error),
            Err(error) => directory.take_offline(&error.to_string()),
        }
        Ok(())
    }

    fn is_replica(&self, topic: &str, index: PartitionIndex) -> bool {
        let image = self.ctx.cache.image();
        let partition = image.topic(topic).and_then(|topic| topic.partition(index));
        partition.is_some_and(|partition| partition.replicas.contains(&self.ctx.cache.node_id()))
    }
}
