//! Distributes each committed metadata image to the components, in log order.
//!
//! A controller command gets its response only after its image is distributed, so a client can immediately
//! use a topic that it created. Only the replicas on a paused disk apply an image later (`deferred_changes.rs`).

use std::sync::Arc;

use ottla_config::keys;
use ottla_metadata::{Image, MetadataDelta, PartitionImage};
use ottla_protocol::ids::BrokerId;

use crate::Broker;
use crate::broker::dynamic_config;
use crate::observability::health::NodeCause;

impl Broker {
    /// Publishes the metadata that the quorum has committed.
    pub(super) fn publish_committed(&self) {
        self.quorum.run_publish(|image| self.publish(image));
    }

    /// Completes the publishing for the replicas that have waited for a disk.
    pub(super) fn publish_postponed(&self) {
        let has_late_changes = self.publisher.open_postponed();
        if !has_late_changes {
            return;
        }
        self.replicas.on_config_changed();
        if let Some(remote) = self.remote_log() {
            remote.on_metadata_changed();
        }
    }

    fn publish(&self, image: Image) {
        let mut applied = self.publisher.applied.lock();
        let is_serving = self.logs.is_serving();
        let image = Arc::new(image);
        let before = self.image();
        let delta = image.delta_from(&before);
        if adds_replica(self.node_id(), &before, &image, &delta)
            && !self.logs.is_unresponsive(self.config().metadata_log_dir().as_ref())
        {
            // Sync the metadata log before creating the replicas' logs. `KnownTopics` can then identify them
            // after a power failure, so their `partition.metadata` files need no fsync. An unidentified
            // log is only replicated again, which is better than waiting for a hung disk.
            self.quorum.sync_through(image.provenance().offset);
        }
        if delta.broker_configs {
            self.reconfigure(&image);
        }
        self.coordinators.publish(&image, &delta);
        if delta.client_metrics {
            self.telemetry.replace(&image);
        }
        if delta.quotas {
            self.quotas.replace(&image);
            self.limit_connections();
        }
        if is_serving {
            self.cache.begin_image(Arc::clone(&image));
            self.publisher.apply_delta(&before, &image, &delta);
            *applied = Arc::clone(&image);
        }
        self.client_state.fenced.update(&before, &image, self.env().monotonic());
        self.client_state.new_cluster.update(&before, &image, self.env().monotonic());
        let has_new_settings = delta.broker_configs || !delta.topic_configs.is_empty();
        if has_new_settings {
            self.replicas.followers().settings_changed(self.env().monotonic());
        }
        self.cache.set_image(Arc::clone(&image));
        let security = &self.client_state.security;
        security
            .logins
            .on_published(&image, delta.scram, || security.is_current(&self.quorum, &image));
        if delta.broker_configs && self.logs.assignments.unreported_cordoned_dirs(&image).is_some()
        {
            self.lifecycle.heartbeat_soon();
        }
        if has_new_settings {
            self.replicas.on_config_changed();
        }
        if is_serving {
            self.publisher.announce(&image, &delta.topics);
        }
        if !image.brokers().eq(before.brokers()) {
            self.replicas.on_brokers_changed(&image);
        }
        if let Some(remote) = self.remote_log()
            && (has_new_settings || !delta.topics.is_empty())
        {
            remote.on_metadata_changed();
        }
        // Heartbeat at once if another broker has begun a controlled shutdown: it cannot stop until the
        // remaining brokers have reported this metadata offset.
        let is_shutting_down = |image: &Image, id| {
            image.broker(id).is_some_and(|broker| broker.in_controlled_shutdown)
        };
        let mut others = image.brokers().map(|broker| broker.id).filter(|id| *id != self.node_id());
        if others.any(|id| is_shutting_down(&image, id) && !is_shutting_down(&before, id)) {
            self.lifecycle.heartbeat_soon();
        }
    }

    /// Applies the dynamic broker configuration of an image.
    pub(super) fn reconfigure(&self, image: &Image) {
        let config = dynamic_config::with_dynamic(self.cache.static_config(), image);
        let level = config.get(keys::OTTLA_LOG_LEVEL);
        if level != self.config().get(keys::OTTLA_LOG_LEVEL) {
            self.env().set_log_levels(&self.observability.loggers.change(&[], level));
        }
        self.cache.set_config(config);
        self.limit_connections();
        self.report_protection_gaps();
    }

    pub(super) fn report_protection_gaps(&self) {
        let gaps = self.config().protection_gaps();
        self.observability.health.replace_all(NodeCause::UnsafeSetting, gaps, self.env().now());
    }

    /// Passes the current connection limits and per-IP quotas to the environment.
    fn limit_connections(&self) {
        self.env().limit_connections(&self.config(), &self.quotas.ip_rates());
    }
}

/// Whether a metadata delta assigns a new replica to a broker.
fn adds_replica(broker: BrokerId, before: &Image, image: &Image, delta: &MetadataDelta) -> bool {
    delta.topics.iter().filter_map(|id| image.topic_by_id(*id)).any(|topic| {
        let before = before.topic_by_id(topic.id);
        let is_added = |(index, new): (_, &PartitionImage)| {
            let old = || before?.partition(index);
            new.replicas.contains(&broker)
                && old().is_none_or(|old| !old.replicas.contains(&broker))
        };
        match before {
            Some(before) => topic.changed_partitions(before).any(is_added),
            None => topic.partitions().any(is_added),
        }
    })
}
