//! Applies metadata to the local replicas: opens and deletes their logs, and changes their roles.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_locks::Mutex;
use ottla_metadata::{Image, MetadataDelta};
use ottla_protocol::Uuid;
use ottla_protocol::ids::PartitionIndex;
use ottla_replication::partition::{Partition, RemovalReason};
use ottla_replication::{LocalLogs, Partitions, ReplicaManager};
use ottla_runtime::{MetadataCache, Runtime};

use crate::broker::deferred_changes::DeferredChanges;
use crate::broker::mirror_health::MirrorHealth;
use crate::broker::suspended_topics::SuspendedTopics;
use crate::coordinator::Coordinators;
use crate::lifecycle::NodeLifecycle;
use crate::log::LogManager;
use crate::observability::health::{HealthIssues, NodeCause};
use crate::observability::metrics::Metrics;

/// Keeps the log manager, the replica manager and the coordinators consistent with the metadata.
pub(super) struct ReplicaPublisher {
    /// The image that the local replicas reflect, apart from their deferred changes. This lock is taken before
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
    pub(super) suspended: SuspendedTopics,
    pub(super) deferred: DeferredChanges,
}

impl ReplicaPublisher {
    /// Completes startup by applying the metadata that was committed while the logs were being opened.
    pub(super) fn activate(&self) {
        let mut applied = self.applied.lock();
        self.logs.set_serving();
        let image = self.cache.image();
        self.coordinators.load_led_shards();
        self.apply_delta(&applied, &image, &image.delta_from(&applied));
        self.retry_postponed(&image);
        self.logs.moves.resume();
        self.announce(&image, &image.topics().map(|topic| topic.id).collect());
        self.mirrors.update(&image, image.topics().map(|topic| &topic.name));
        self.suspended.update(&image, image.topics().map(|topic| &topic.name));
        *applied = image;
    }

    /// Retries the logs that could not be opened, usually because of a full disk, applies the settings that waited for
    /// the restart proof, and announces the deferred changes. Returns whether there were any of those.
    pub(super) fn open_postponed(&self) -> bool {
        let applied = self.applied.lock();
        self.logs.begin_retry();
        let unlisted = self.logs.proof.take_unlisted();
        for topic in unlisted.iter().filter_map(|id| applied.topic_by_id(*id)) {
            self.configure_topic(&applied, topic);
        }
        self.deferred.wait();
        self.logs.proof.review(&applied, unlisted);
        if !self.logs.is_serving() {
            return false;
        }
        let mut topics = self.retry_postponed(&applied);
        let late = self.deferred.take_late_topics();
        topics.extend(&late);
        self.announce(&applied, &topics);
        !late.is_empty()
    }

    /// Returns once the replicas reflect `image`, except for those on a paused disk.
    pub(super) fn apply_delta(&self, before: &Image, image: &Arc<Image>, delta: &MetadataDelta) {
        if !delta.topic_configs.is_empty() {
            // A topic may no longer be tiered. Its skipped replicas are unchanged, so the delta omits them.
            self.logs.schedule_retry();
            self.mirrors.update(image, delta.topic_configs.iter());
            self.suspended.update(image, delta.topic_configs.iter());
        }
        if delta.broker_configs || !delta.topic_configs.is_empty() {
            self.resign_leaderships(before, image, delta);
        }
        // Apply configurations next, so a shrunken ISR never commits under an old `min.insync.replicas`.
        let configured: Vec<_> = if delta.broker_configs {
            image.topics().collect()
        } else {
            delta.topic_configs.iter().filter_map(|name| image.topic(name)).collect()
        };
        configured.iter().for_each(|topic| self.configure_topic(image, topic));
        // Handle deleted topics first: a recreated topic uses the same directory names.
        self.delete_topics(before, image, delta);
        for topic in delta.topics.iter().filter_map(|id| image.topic_by_id(*id)) {
            let Some(before) = before.topic_by_id(topic.id) else {
                self.apply_partitions(image, topic, topic.partitions());
                continue;
            };
            self.metrics.count_changes(self.cache.node_id(), before, topic);
            self.apply_partitions(image, topic, topic.changed_partitions(before));
        }
        self.deferred.wait();
        if !configured.is_empty() {
            self.logs.proof.review(image, configured.iter().map(|topic| topic.id));
        }
    }

    /// Applies the partitions that this broker no longer leads. A deposed leader must not commit under a lower
    /// `min.insync.replicas`: its successor or the ELR would lack those records.
    fn resign_leaderships(&self, before: &Image, image: &Arc<Image>, delta: &MetadataDelta) {
        let node_id = self.cache.node_id();
        for topic in delta.topics.iter().filter_map(|id| image.topic_by_id(*id)) {
            let Some(before) = before.topic_by_id(topic.id) else { continue };
            let lost = topic.changed_partitions(before).filter(|(index, state)| {
                let has_led = before.partition(*index).is_some_and(|old| old.leader == node_id);
                let has_log = || {
                    self.deferred.is_pending(&topic.name, *index)
                        || self.partitions.get(topic.id, index.0).is_some()
                };
                has_led && state.leader != node_id && has_log()
            });
            self.apply_partitions(image, topic, lost);
        }
    }

    fn delete_topics(&self, before: &Image, image: &Image, delta: &MetadataDelta) {
        let deleted = delta.topics.iter().copied().filter(|id| image.topic_by_id(*id).is_none());
        let mut partitions = Vec::new();
        for topic in deleted.clone().filter_map(|id| before.topic_by_id(id)) {
            partitions.extend(topic.partitions().map(|(index, _)| (topic, index)));
        }
        self.remove_replicas(partitions, RemovalReason::TopicDeleted);
        deleted.for_each(|id| self.partitions.forget_deleted_topic(id));
        // A recreated topic waits for its predecessor only if that is on a paused disk.
        self.deferred.wait();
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

    /// Tries again to open the logs of the postponed replicas. Returns their topics.
    fn retry_postponed(&self, image: &Arc<Image>) -> BTreeSet<Uuid> {
        self.logs.retry_postponed(image, |topic| {
            let lacks_log = |index: PartitionIndex| {
                !self.deferred.is_pending(&topic.name, index)
                    && self.partitions.get(topic.id, index.0).is_none()
            };
            self.apply_partitions(image, topic, topic.partitions().filter(|it| lacks_log(it.0)));
        })
    }
}
