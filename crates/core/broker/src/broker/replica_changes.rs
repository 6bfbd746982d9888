//! Changes one local replica: on the publisher's thread if that needs no disk, and otherwise in its directory's job.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_metadata::{Image, PartitionImage, TopicImage};
use ottla_protocol::ids::PartitionIndex;
use ottla_replication::partition::{Directory, PAUSE_PATIENCE, Partition, RemovalReason};

use crate::broker::deferred_changes::{Change, ChangeKind};
use crate::broker::replica_publisher::ReplicaPublisher;
use crate::log::{NewReplica, topic_config};

impl ReplicaPublisher {
    /// Applies a topic's settings to its replicas.
    pub(super) fn configure_topic(&self, image: &Image, topic: &TopicImage) {
        let settings = self.logs.replica_settings(image, topic);
        let kind = || ChangeKind::Settings(Arc::clone(&settings));
        for (index, _) in topic.partitions() {
            if self.deferred.append(topic, index, kind) {
                continue;
            }
            let Some(replica) = self.partitions.get(topic.id, index.0) else { continue };
            if self.may_be_paused(&replica) {
                self.defer(&replica, Change::new(topic, index, kind()));
            } else {
                self.logs.configure_replica(&replica, &settings);
            }
        }
    }

    /// Applies the leader, ISR and replicas of these partitions, and opens or deletes their logs.
    pub(super) fn apply_partitions<'a>(
        &self,
        image: &Arc<Image>,
        topic: &TopicImage,
        partitions: impl Iterator<Item = (PartitionIndex, &'a PartitionImage)>,
    ) {
        let settings = std::cell::LazyCell::new(|| {
            Arc::new(topic_config::resolve(image, &self.cache.config(), &topic.name))
        });
        let kind = || ChangeKind::State(Arc::clone(image), Arc::clone(&settings));
        for (index, state) in partitions {
            if !state.replicas.contains(&self.cache.node_id()) {
                self.remove_replicas([(topic, index)], RemovalReason::MovedAway);
                continue;
            }
            if self.deferred.append(topic, index, kind) {
                continue;
            }
            let Some(replica) = self.partitions.get(topic.id, index.0) else {
                self.add_replica(topic, state, Change::new(topic, index, kind()));
                continue;
            };
            let is_paused = self.may_be_paused(&replica)
                || (replica.has_first_copy() && !self.may_write(&replica.directory()));
            if is_paused {
                self.defer(&replica, Change::new(topic, index, kind()));
            } else {
                self.change_role(&replica, state);
            }
        }
    }

    /// Removes the local replicas of these partitions, and deletes their logs.
    pub(super) fn remove_replicas<'a>(
        &self,
        partitions: impl IntoIterator<Item = (&'a TopicImage, PartitionIndex)>,
        reason: RemovalReason,
    ) {
        let kind = || ChangeKind::Remove(reason);
        let mut removed = Vec::new();
        for (topic, index) in partitions {
            if self.deferred.append(topic, index, kind) {
                continue;
            }
            let Some(replica) = self.partitions.get(topic.id, index.0) else { continue };
            if self.may_write(&replica.directory()) && !self.may_be_paused(&replica) {
                removed.push(replica);
            } else {
                self.defer(&replica, Change::new(topic, index, kind()));
            }
        }
        self.delete(&removed, reason);
    }

    /// Runs [`crate::broker::jobs::NodeJob::ChangeReplicas`]. Blocks on the directory's disk.
    pub(super) fn apply_deferred(&self, directory: &Directory) {
        loop {
            let changes = self.deferred.take(directory);
            let Some(first) = changes.first() else { return };
            let local =
                |change: &Change| self.partitions.get(change.name.topic_id, change.name.index.0);
            let before: Vec<_> = changes.iter().map(local).collect();
            match (&first.kind, local(first)) {
                (ChangeKind::Remove(reason), _) => {
                    self.delete(&before.iter().flatten().cloned().collect::<Vec<_>>(), *reason);
                }
                (ChangeKind::Settings(settings), Some(replica)) => {
                    self.logs.configure_replica(&replica, settings);
                }
                (ChangeKind::Settings(_), None) => {}
                (ChangeKind::State(image, _), Some(replica)) => {
                    if let Some(state) = image.partition(first.name.topic_id, first.name.index) {
                        self.change_role(&replica, state);
                    }
                }
                (ChangeKind::State(..), None) => self.open(first, Some(directory)),
            }
            for (change, before) in changes.iter().zip(before) {
                self.finish_deferred(change, before.or_else(|| local(change)));
            }
        }
    }

    fn finish_deferred(&self, change: &Change, replica: Option<Arc<Partition>>) {
        let must_announce = self.deferred.finish(change, replica.as_deref());
        if let Some(replica) = replica.filter(|replica| !replica.has_deferred_changes()) {
            replica.resume_after_changes();
            if change.removal_reason().is_none() {
                self.coordinators.on_committed(&replica);
            }
        }
        if must_announce {
            self.logs.retry_now();
        }
    }

    fn add_replica(&self, topic: &TopicImage, state: &PartitionImage, change: Change) {
        let queued = |directory: &Directory| self.deferred.logs_in(directory);
        match self.logs.likely_directory(topic, change.name.index, state, queued) {
            Some(directory) if !self.may_write(directory) => {
                self.deferred.begin(directory, None, change);
                // The next log goes to another directory if this one turns out to be paused.
                self.deferred.wait();
            }
            _ => self.open(&change, None),
        }
    }

    /// Opens the log for a [`ChangeKind::State`]. `job_directory` is set if the change is deferred.
    fn open(&self, change: &Change, job_directory: Option<&Directory>) {
        let ChangeKind::State(image, settings) = &change.kind else { return };
        let index = change.name.index;
        let Some(topic) = image.topic_by_id(change.name.topic_id) else { return };
        let Some(state) = topic.partition(index) else { return };
        if topic_config::is_unsupported_tiered(image, &self.cache.config(), &topic.name) {
            return self.logs.skip_tiered(topic, index);
        }
        let job_directory = job_directory.map(|directory| directory.id);
        self.logs.open_partition(NewReplica { topic, index, state, job_directory }, settings);
        if let Some(opened) = self.partitions.get(topic.id, index.0) {
            self.coordinators.on_opened(&opened);
            if state.leader == self.cache.node_id() {
                self.replicas.followers().became_leader(self.runtime.monotonic());
            }
        }
    }

    fn change_role(&self, replica: &Arc<Partition>, state: &PartitionImage) {
        let previous_epoch = replica.is_leader().then(|| replica.leader_epoch());
        replica.apply_metadata(state, &self.cache, self.runtime.now());
        self.logs.flusher.flush_if_awaited(replica);
        self.coordinators.on_leader_change(replica, previous_epoch);
        if previous_epoch.is_none() && state.leader == self.cache.node_id() {
            self.replicas.followers().became_leader(self.runtime.monotonic());
        }
    }

    fn delete(&self, replicas: &[Arc<Partition>], reason: RemovalReason) {
        // Each change of a partition that has moved away queues a removal, and only the first finds the replica.
        let remove = |it: &Arc<Partition>| self.partitions.remove(it.name.topic_id, it.name.index);
        let replicas: Vec<_> = replicas.iter().filter_map(remove).collect();
        if reason == RemovalReason::TopicDeleted {
            let topics: BTreeSet<_> = replicas.iter().map(|it| it.name.topic_id).collect();
            topics.into_iter().for_each(|id| self.partitions.forget_deleted_topic(id));
        }
        let unload = |partition: &Partition| self.coordinators.unload(partition);
        self.logs.deleter.delete_replicas(&replicas, reason, unload);
    }

    fn defer(&self, replica: &Partition, change: Change) {
        self.deferred.begin(&replica.directory(), Some(replica), change);
    }

    fn may_be_paused(&self, replica: &Partition) -> bool {
        replica.may_be_paused(|path| self.runtime.disk_stall(path))
    }

    /// Whether the publisher may write to a directory itself. In a server it may not, because any write can pause.
    fn may_write(&self, directory: &Directory) -> bool {
        self.runtime.may_write_inline(&directory.path)
            && self.runtime.disk_stall(&directory.path) < PAUSE_PATIENCE
    }
}
