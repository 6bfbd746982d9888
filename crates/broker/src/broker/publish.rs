//! Distributes each committed metadata image to the components, in the order of the log.
//!
//! The commands that produced an image get their responses afterwards, so a client can use the topic that it created.

use std::sync::Arc;

use ottla_config::keys;
use ottla_metadata::{Difference, Image};
use ottla_protocol::ids::BrokerId;

use crate::Broker;
use crate::broker::dynamic_config;

impl Broker {
    /// Publishes what the quorum has committed.
    pub(super) fn publish_committed(&self) {
        self.quorum.run_publish(|image| self.publish(image));
    }

    fn publish(&self, image: Image) {
        let mut applied = self.publisher.applied.lock();
        let is_serving = self.logs.is_serving();
        let image = Arc::new(image);
        let before = self.image();
        let touched = image.difference(&before);
        if adds_replica(self.node_id(), &before, &image, &touched) {
            // One fsync instead of one for each `partition.metadata`: see `KnownTopics`.
            self.quorum.sync_through(image.provenance().offset);
        }
        if touched.broker_configs {
            self.reconfigure(&image);
        }
        self.coordinators.publish(&image, &touched);
        if touched.client_metrics {
            self.telemetry.replace(&image);
        }
        if touched.quotas {
            self.quotas.replace(&image);
            self.limit_connections();
        }
        if is_serving {
            self.publisher.apply_delta(&before, &image, &touched);
            *applied = Arc::clone(&image);
        }
        self.client_state.fenced.update(&before, &image, self.env().monotonic());
        self.cache.set_image(Arc::clone(&image));
        if touched.broker_configs && self.logs.unreported_cordoned_dirs(&image).is_some() {
            self.lifecycle.heartbeat_soon();
        }
        if touched.broker_configs || !touched.topic_configs.is_empty() {
            self.replicas.on_config_changed();
        }
        if is_serving {
            self.publisher.announce(&image, &touched.topics);
        }
        // A broker in controlled shutdown waits until the others have reported this metadata offset.
        let leaves = |image: &Image, id| {
            image.broker(id).is_some_and(|broker| broker.in_controlled_shutdown)
        };
        let mut others = image.brokers().map(|broker| broker.id).filter(|id| *id != self.node_id());
        if others.any(|id| leaves(&image, id) && !leaves(&before, id)) {
            self.lifecycle.heartbeat_soon();
        }
    }

    /// Puts the dynamic configuration of an image in force.
    pub(super) fn reconfigure(&self, image: &Image) {
        let config = dynamic_config::with_dynamic(self.cache.static_config(), image);
        let level = config.get(keys::OTTLA_LOG_LEVEL);
        if level != self.config().get(keys::OTTLA_LOG_LEVEL) {
            self.env().set_log_levels(&self.observability.loggers.change(&[], level));
        }
        self.cache.set_config(config);
        self.limit_connections();
    }

    /// Tells the environment what limits connections now.
    fn limit_connections(&self) {
        self.env().limit_connections(&self.config(), &self.quotas.ip_rates());
    }
}

/// Whether a metadata delta assigns a new replica to a broker.
fn adds_replica(broker: BrokerId, before: &Image, image: &Image, touched: &Difference) -> bool {
    touched.topics.iter().filter_map(|id| image.topic_by_id(*id)).any(|topic| {
        topic.partitions().any(|(index, new)| {
            new.replicas.contains(&broker)
                && before
                    .partition(topic.id, index)
                    .is_none_or(|old| !old.replicas.contains(&broker))
        })
    })
}
