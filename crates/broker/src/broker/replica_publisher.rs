//! Applies metadata to the local replicas: opens and deletes their logs, and changes their roles.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_locks::Mutex;
use ottla_metadata::{Image, MetadataDelta, PartitionImage, TopicImage};
use ottla_protocol::Uuid;
use ottla_protocol::ids::PartitionIndex;
use ottla_replication::partition::{Partition, RemovalReason};
use ottla_replication::{LocalLogs, Partitions, ReplicaManager};
use ottla_runtime::{MetadataCache, Runtime};

use crate::broker::mirror_health::MirrorHealth;
use crate::coordinator::Coordinators;
use crate::lifecycle::NodeLifecycle;
use crate::log::{LogManager, topic_config};
use crate::observability::health::{HealthIssues, NodeCause};
use crate::observability::metrics::Metrics;

/// Keeps the log manager, the replica manager and the coordinators consistent with the metadata.
pub(super) struct ReplicaPublisher {
    /// The image that the local replicas reflect. This lock is held while they change, and is taken before
    /// any lock of another component. The image does not advance while startup opens the logs;
    /// [`ReplicaPublisher::activate`] then catches up.
    pub(super) applied: Mutex<Arc<Image>>,
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) cache: Arc<MetadataCache>,
    pub(super) partitions: Arc<Partitions>,
    pub(super) logs: Arc<LogManager>,
    pub(super) replicas: Arc<ReplicaManager>,
    pub(super) coordinators: Arc<Coordinators>,
    pub(super) lifecycle: Arc<NodeLifecycle>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) mirrors: MirrorHealth,
}

impl ReplicaPublisher {
    /// Completes startup by applying the metadata that was committed while the logs were being opened.
    pub(super) fn activate(&self) {
        let mut applied = self.applied.lock();
        self.logs.set_serving();
        let image = self.cache.image();
        self.coordinators.load_led_shards();
        self.apply_delta(&applied, &image, &image.delta_from(&applied));
        self.logs.retry_postponed(&image, |topic| self.apply_topic(&image, topic));
        self.logs.moves.resume();
        self.announce(&image, &image.topics().map(|topic| topic.id).collect());
        self.mirrors.update(&image, image.topics().map(|topic| &topic.name));
        *applied = image;
    }

    /// Retries the logs that could not be opened, usually because of a full disk, and applies the settings
    /// that waited for the restart proof.
    pub(super) fn open_postponed(&self) {
        let applied = self.applied.lock();
        self.logs.begin_retry();
        for topic in
            self.logs.proof.take_unlisted().into_iter().filter_map(|id| applied.topic_by_id(id))
        {
            self.logs.configure_topic(&applied, topic);
        }
        if self.logs.is_serving() {
            let topics =
                self.logs.retry_postponed(&applied, |topic| self.apply_topic(&applied, topic));
            self.announce(&applied, &topics);
        }
    }

    pub(super) fn apply_delta(&self, before: &Image, image: &Image, delta: &MetadataDelta) {
        if !delta.topic_configs.is_empty() {
            // A topic may no longer be tiered. Its skipped replicas are unchanged, so the delta omits them.
            self.logs.schedule_retry();
            self.mirrors.update(image, delta.topic_configs.iter());
        }
        if delta.broker_configs || !delta.topic_configs.is_empty() {
            self.resign_leaderships(before, image, delta);
        }
        // Apply configurations next, so a shrunken ISR never commits under an old `min.insync.replicas`.
        let configure = |topic| self.logs.configure_topic(image, topic);
        if delta.broker_configs {
            image.topics().for_each(configure);
        } else {
            delta.topic_configs.iter().filter_map(|name| image.topic(name)).for_each(configure);
        }
        // Handle deleted topics first: a recreated topic uses the same directory names.
        let deleted = delta.topics.iter().filter(|id| image.topic_by_id(**id).is_none());
        let replicas: Vec<_> = deleted.flat_map(|id| self.partitions.remove_topic(*id)).collect();
        self.delete(&replicas, RemovalReason::TopicDeleted);
        for &id in &delta.topics {
            let Some(topic) = image.topic_by_id(id) else {
                continue;
            };
            let Some(before) = before.topic_by_id(id) else {
                self.apply_topic(image, topic);
                continue;
            };
            self.metrics.count_changes(self.cache.node_id(), before, topic);
            self.apply_partitions(image, topic, topic.changed_partitions(before));
        }
    }

    /// Applies the partitions that this broker no longer leads. A deposed leader must not commit under a lower
    /// `min.insync.replicas`: its successor or the ELR would lack those records.
    fn resign_leaderships(&self, before: &Image, image: &Image, delta: &MetadataDelta) {
        let node_id = self.cache.node_id();
        for topic in delta.topics.iter().filter_map(|id| image.topic_by_id(*id)) {
            let Some(before) = before.topic_by_id(topic.id) else { continue };
            let lost = topic.changed_partitions(before).filter(|(index, state)| {
                state.leader != node_id
                    && self.partitions.get(topic.id, index.0).is_some_and(|it| it.is_leader())
            });
            self.apply_partitions(image, topic, lost);
        }
    }

    /// Reports the directories of these topics' replicas to the controller, and updates the fetchers.
    pub(super) fn announce(&self, image: &Image, topics: &BTreeSet<Uuid>) {
        self.logs
            .assignments
            .assign_directories(image, topics.iter().filter_map(|id| image.topic_by_id(*id)));
        self.logs.proof.review(image, topics.iter().copied());
        if self.replicas.on_topics_changed(image, topics) {
            self.lifecycle.heartbeat_soon();
        }
    }

    /// Raises a health issue for each log that is newer than the metadata.
    pub(super) fn report_stale_metadata(&self, health: &HealthIssues) {
        // Every health report runs this check, so a healthy node must not visit its replicas.
        if !self.logs.directories().iter().any(|directory| directory.had_log_ahead()) {
            return;
        }
        let ahead = self.partitions.matching(Partition::is_ahead_of_metadata);
        let messages = ahead.iter().map(|partition| {
            let name = partition.name.to_string();
            let message = format!(
                "{name} accepts no records: its log has a higher leader epoch than the metadata; \
                 stop all nodes and run `ottla storage recover`"
            );
            (name, message)
        });
        health.replace_all(NodeCause::LogAheadOfMetadata, messages.collect(), self.runtime.now());
    }

    fn apply_topic(&self, image: &Image, topic: &TopicImage) {
        self.apply_partitions(image, topic, topic.partitions());
    }

    fn apply_partitions<'a>(
        &self,
        image: &Image,
        topic: &TopicImage,
        partitions: impl Iterator<Item = (PartitionIndex, &'a PartitionImage)>,
    ) {
        let config = std::cell::LazyCell::new(|| {
            Arc::new(topic_config::resolve(image, &self.cache.config(), &topic.name))
        });
        for (index, partition) in partitions {
            let local = || self.partitions.get(topic.id, index.0);
            let was_leader = local().is_some_and(|replica| replica.is_leader());
            if !partition.replicas.contains(&self.cache.node_id()) {
                if let Some(moved_away) = self.partitions.remove(topic.id, index) {
                    self.delete(&[moved_away], RemovalReason::MovedAway);
                }
            } else if let Some(replica) = local() {
                let previous_epoch = was_leader.then(|| replica.leader_epoch());
                replica.apply_metadata(partition, &self.cache, self.runtime.now());
                self.coordinators.on_leader_change(&replica, previous_epoch);
            } else if topic_config::is_unsupported_tiered(image, &self.cache.config(), &topic.name)
            {
                self.logs.skip_tiered(topic, index);
            } else {
                self.logs.open_partition(topic, &config, index, partition);
                if let Some(opened) = local() {
                    self.coordinators.on_opened(&opened);
                }
            }
            if !was_leader && local().is_some_and(|replica| replica.is_leader()) {
                self.replicas.followers().became_leader(self.runtime.monotonic());
            }
        }
    }

    fn delete(&self, partitions: &[Arc<Partition>], reason: RemovalReason) {
        self.logs
            .deleter
            .delete_replicas(partitions, reason, |partition| self.coordinators.unload(partition));
    }
}
