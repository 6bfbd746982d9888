//! Lets the next process prove that a crash lost no acknowledged record. Kafka has no counterpart.
//!
//! A file in each log directory names the broker epoch, the mount and the topics with `flush.messages=1`. On
//! the same mount, the page cache has kept every write. Otherwise only those topics are intact. The controller
//! treats a proven replica as after a clean shutdown.
//!
//! Invariants: a topic is listed only after all its acknowledged records are synced, and is durably unlisted
//! before it acknowledges an unsynced one. An I/O error removes the files.
//!
//! The metadata publisher takes `state`, so it is never held during I/O or while a partition is locked.
//!
//! A broker with a proof registers with its previous epoch, or lists its synced topics. If a log then turns out
//! too short, the broker registers again before it is unfenced, and names such replicas. A registration carries
//! the sender's metadata offset, so that a dead process's delayed request cannot replace a newer one.

mod file;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use ottla_config::TopicSettings;
use ottla_locks::{Mutex, MutexGuard};
use ottla_metadata::{
    DamagedReplicas, Image, LeaderRecovery, PartitionImage, SyncedTopics, TopicImage,
};
use ottla_protocol::Uuid;
use ottla_protocol::ids::PartitionIndex;
use ottla_replication::partition::{Directory, Partition};
use ottla_storage::{VolumeId, is_temporary};

use self::file::Proof;
use super::LogJob;
use super::context::LogContext;
use super::tasks::Task;

/// The delay before a failed write, or a topic with unsynced records, is tried again.
const RETRY_BACKOFF_MS: i64 = 1000;

/// Reads the previous process's proof, and maintains this one's.
pub(crate) struct RestartProof {
    ctx: Arc<LogContext>,
    /// The directories with replicas. Empty if one of them cannot be identified.
    volumes: Vec<(Arc<Directory>, VolumeId)>,
    state: Mutex<State>,
    /// Whether the previous process's unsynced writes have survived.
    is_same_mount: AtomicBool,
    /// The broker epoch whose registration claimed records that are missing.
    refuted_epoch: AtomicI64,
    /// The replicas that startup found without all their records.
    damaged: Mutex<BTreeSet<(Uuid, PartitionIndex)>>,
}

#[derive(Default)]
struct State {
    /// The topics that the files may list.
    listed: BTreeSet<Uuid>,
    /// The topics with `flush.messages=1` that are not listed yet.
    pending: BTreeSet<Uuid>,
    /// The pending topics whose replicas are being examined.
    examined: BTreeSet<Uuid>,
    /// The listed topics that no longer have `flush.messages=1`. Their replicas keep syncing until the files omit them.
    unlisting: BTreeSet<Uuid>,
    /// The topics that the files now omit, and whose replicas wait for their real configuration.
    unlisted: BTreeSet<Uuid>,
    /// Whether the files hold this process's epoch and all of `listed`, or are being written so.
    is_written: bool,
    is_queued: bool,
}

impl RestartProof {
    pub(super) fn new(ctx: &Arc<LogContext>) -> Self {
        let directories = ctx.directories.iter().filter(|directory| directory.holds_replicas());
        let volumes =
            directories.map(|dir| Some((Arc::clone(dir), ctx.disk().volume_id(&dir.path)?)));
        let volumes: Vec<_> = volumes.collect::<Option<_>>().unwrap_or_default();
        let paths: Vec<_> = volumes.iter().map(|(dir, _)| dir.path.join(file::NAME)).collect();
        for (directory, _) in &volumes {
            let (disk, paths) = (Arc::clone(&ctx.disk), paths.clone());
            // One missing file voids the proof. A file system that rejects the removal needs a new mount.
            directory
                .on_failure(move || paths.iter().for_each(|path| drop(disk.remove_file(path))));
        }
        Self {
            ctx: Arc::clone(ctx),
            volumes,
            state: Mutex::default(),
            is_same_mount: AtomicBool::new(false),
            refuted_epoch: AtomicI64::new(i64::MIN),
            damaged: Mutex::default(),
        }
    }

    /// Returns what all directories together prove about the previous process.
    pub(crate) fn read(&self) -> Option<Proof> {
        let mut proofs = self.volumes.iter().map(|(dir, _)| file::read(self.ctx.disk(), &dir.path));
        let mut all = proofs.next()??;
        for proof in proofs {
            let proof = proof.filter(|it| it.synced.broker_epoch == all.synced.broker_epoch)?;
            all.is_same_mount &= proof.is_same_mount;
            all.synced.ids.retain(|id| proof.synced.ids.contains(id));
        }
        self.is_same_mount.store(all.is_same_mount, Ordering::Release);
        if self.has_failed() {
            return None;
        }
        Some(all)
    }

    pub(super) fn is_same_mount(&self) -> bool {
        self.is_same_mount.load(Ordering::Acquire)
    }

    /// Reports that startup found a replica without its log, or with fewer records than it once had.
    pub(super) fn on_missing_records(
        &self,
        topic: &TopicImage,
        index: PartitionIndex,
        partition: &PartitionImage,
    ) {
        if partition.replicas.len() < 2 || self.ctx.is_serving() {
            return;
        }
        self.damaged.lock().insert((topic.id, index));
        let node = self.ctx.cache.node_id();
        let is_trusted = partition.leader_recovery != LeaderRecovery::Recovering;
        let is_eligible =
            partition.elr.contains(&node) || (is_trusted && partition.isr.contains(&node));
        if is_eligible && !self.is_refuted() {
            tracing::warn!(
                "the log of {}-{index} is missing, damaged or restored; registering again so that the controller distrusts such replicas",
                topic.name
            );
            self.refuted_epoch.store(self.ctx.cache.epoch(), Ordering::Release);
        }
    }

    /// Whether the controller trusts a replica that lacks records. The broker must then register again,
    /// with [`Self::damaged_replicas`], before it is unfenced.
    pub(crate) fn is_refuted(&self) -> bool {
        self.refuted_epoch.load(Ordering::Acquire) == self.ctx.cache.epoch()
    }

    /// Returns the replicas that lack records, and those whose logs could not be examined.
    pub(crate) fn damaged_replicas(&self) -> DamagedReplicas {
        let mut partitions = self.damaged.lock().clone();
        for topic in self.ctx.cache.image().topics() {
            for (index, state) in topic.partitions() {
                if state.replicas.contains(&self.ctx.cache.node_id())
                    && self.ctx.partitions.get(topic.id, index.0).is_none()
                {
                    partitions.insert((topic.id, index));
                }
            }
        }
        DamagedReplicas { broker_epoch: self.ctx.cache.epoch(), partitions }
    }

    /// Schedules an update of the files if the changes of these topics require one.
    pub(crate) fn review(&self, image: &Image, topics: impl IntoIterator<Item = Uuid>) {
        if self.volumes.is_empty() || image.broker_count() < 2 {
            return;
        }
        let mut state = self.state.lock();
        for id in topics {
            let Some(topic) = image.topic_by_id(id) else {
                state.listed.remove(&id);
                state.pending.remove(&id);
                continue;
            };
            let replica = self.replicas(topic).flatten().next();
            let syncs_every_record =
                replica.is_some_and(|replica| replica.topic_settings().flush_messages == 1);
            let is_tracked = state.listed.contains(&id)
                || state.unlisting.contains(&id)
                || state.unlisted.contains(&id);
            if syncs_every_record && !is_tracked {
                state.pending.insert(id);
            }
        }
        self.schedule(&mut state, 0);
    }

    /// Returns the configuration for a topic's replicas: `config`, but with `flush.messages=1` for as long as
    /// the files may list the topic.
    pub(super) fn constrain(&self, topic: Uuid, config: &Arc<TopicSettings>) -> Arc<TopicSettings> {
        if config.flush_messages != 1 {
            let mut state = self.state.lock();
            state.pending.remove(&topic);
            state.examined.remove(&topic);
            if state.listed.remove(&topic) || state.unlisting.contains(&topic) {
                state.unlisting.insert(topic);
                self.schedule(&mut state, 0);
                let mut synced = TopicSettings::clone(config);
                synced.flush_messages = 1;
                return Arc::new(synced);
            }
        }
        Arc::clone(config)
    }

    /// Returns the topics that [`Self::constrain`] no longer affects, and that must be configured again.
    pub(crate) fn take_unlisted(&self) -> BTreeSet<Uuid> {
        std::mem::take(&mut self.state.lock().unlisted)
    }

    /// Durably unlists topics by removing the files, which works on a full disk too.
    fn unlist(&self) {
        let topics = self.state.lock().unlisting.clone();
        if topics.is_empty() || !self.remove() {
            return;
        }
        let mut state = self.state.lock();
        state.unlisting.retain(|id| !topics.contains(id));
        state.unlisted.extend(topics);
        state.is_written = false;
        self.ctx.runtime.submit(LogJob::OpenPartitions);
    }

    /// Runs [`Task::RestartProof`]: lists and unlists topics, and writes the files.
    pub(super) fn update(&self) {
        self.unlist();
        let is_written = self.next_content().is_none_or(|synced| {
            let mut volumes = self.volumes.iter();
            let written = volumes.try_for_each(|(dir, volume)| {
                file::write(self.ctx.disk(), &dir.path, volume, &synced)
            });
            written.inspect_err(|error| tracing::debug!("{error}; retrying")).is_ok()
        });
        // A directory may have failed during the write.
        if self.has_failed() {
            self.remove();
        }
        let mut state = self.state.lock();
        state.is_written &= is_written;
        state.is_queued = false;
        self.schedule(&mut state, RETRY_BACKOFF_MS);
    }

    /// Removes a directory's file, which its clean shutdown marker is about to supersede.
    pub(super) fn close(&self, directory: &Directory) {
        if !self.volumes.is_empty() {
            // A file that remains is still true.
            let _ = self.ctx.disk().remove_file(&directory.path.join(file::NAME));
        }
    }

    /// Lists the pending topics that are synced. Returns the content to write, if it has changed.
    fn next_content(&self) -> Option<SyncedTopics> {
        let image = self.ctx.cache.image();
        let broker_epoch = self.ctx.cache.epoch();
        if self.refuted_epoch.load(Ordering::Acquire) == broker_epoch || self.has_failed() {
            return None;
        }
        let is_synced = |replica: Option<Arc<Partition>>| {
            replica.is_some_and(|replica| {
                let is_synced = replica.has_synced_all_acks();
                if !is_synced {
                    self.ctx.request_flush(&replica);
                }
                is_synced
            })
        };
        let is_provable = |id: &Uuid| {
            image.topic_by_id(*id).is_some_and(|topic| self.replicas(topic).all(is_synced))
        };
        let mut state = self.state.lock();
        state.examined = state.pending.clone();
        let mut added = state.pending.clone();
        MutexGuard::unlocked(&mut state, || added.retain(is_provable));
        // `constrain` has removed from `examined` the topics that lost `flush.messages=1` while the lock was released.
        added.retain(|id| state.examined.contains(id) && state.pending.remove(id));
        let has_changed = !std::mem::replace(&mut state.is_written, true) || !added.is_empty();
        state.listed.extend(added);
        has_changed.then(|| SyncedTopics { broker_epoch, ids: state.listed.clone() })
    }

    fn schedule(&self, state: &mut State, wait_ms: i64) {
        let is_current = self.has_failed() || (state.is_written && state.pending.is_empty());
        let needs_update = !is_current || !state.unlisting.is_empty();
        if needs_update && !state.is_queued {
            state.is_queued = true;
            self.ctx.submit_step(wait_ms, Task::RestartProof);
        }
    }

    /// Durably removes the files. Returns false after a temporary error; any other takes its directory offline.
    fn remove(&self) -> bool {
        let mut is_done = true;
        let disk = self.ctx.disk();
        for (directory, _) in &self.volumes {
            let removed = match disk.remove_file(&directory.path.join(file::NAME)) {
                Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
                _ => disk.sync_dir(&directory.path),
            };
            match removed {
                Ok(()) => {}
                Err(error) if is_temporary(&error) => is_done = false,
                Err(error) => {
                    directory.take_offline(&format!("failed to remove {}: {error}", file::NAME))
                }
            }
        }
        is_done
    }

    fn has_failed(&self) -> bool {
        self.volumes.iter().any(|(directory, _)| directory.offline().is_some())
    }

    /// The topic's replicas on this broker; `None` for one whose log is not open.
    fn replicas(&self, topic: &TopicImage) -> impl Iterator<Item = Option<Arc<Partition>>> {
        let local = topic
            .partitions()
            .filter(|(_, state)| state.replicas.contains(&self.ctx.cache.node_id()));
        local.map(|(index, _)| self.ctx.partitions.get(topic.id, index.0))
    }
}
