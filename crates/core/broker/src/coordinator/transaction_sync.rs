//! Syncs the coordinators' part of each transaction while the cluster has a topic that syncs. Kafka has no counterpart.
//!
//! A power failure of all nodes would otherwise keep such a topic's records, but lose the decision to commit them, or
//! the offsets that were committed with them. The group coordinator does not know a transaction's topics, so the rule
//! covers all transactions.

use std::sync::{Arc, OnceLock};

use ottla_config::{BrokerConfig, TopicSettings};
use ottla_locks::RwLock;
use ottla_metadata::names::is_system_topic;
use ottla_metadata::{ConfigResource, Image, TopicImage};
use ottla_replication::partition::Partition;
use ottla_runtime::MetadataCache;

use crate::log::topic_config;

pub(super) struct TransactionSync {
    cache: Arc<MetadataCache>,
    topics: RwLock<Arc<Topics>>,
}

/// The topics of one image. Only a broker that coordinates a transaction examines them.
struct Topics {
    image: Arc<Image>,
    has_synced: OnceLock<bool>,
}

impl TransactionSync {
    pub(super) fn new(cache: &Arc<MetadataCache>) -> Self {
        Self { cache: Arc::clone(cache), topics: RwLock::new(Topics::of(cache.image())) }
    }

    /// Replaces the image after a change of topics or settings.
    pub(super) fn publish(&self, image: &Arc<Image>) {
        *self.topics.write() = Topics::of(Arc::clone(image));
    }

    /// Precedes the append of a transaction's state, offsets or marker to a coordinator's partition.
    pub(super) fn before_append(&self, partition: &Partition) {
        let topics = Arc::clone(&self.topics.read());
        let has_synced = topics.has_synced.get_or_init(|| topics.has_synced(&self.cache.config()));
        if *has_synced {
            partition.sync_next_append();
        }
    }
}

impl Topics {
    fn of(image: Arc<Image>) -> Arc<Self> {
        Arc::new(Self { image, has_synced: OnceLock::new() })
    }

    /// Whether a user's topic syncs every record before it is acknowledged.
    fn has_synced(&self, config: &BrokerConfig) -> bool {
        let defaults = TopicSettings::defaults(config);
        self.image.topics().any(|topic| {
            // Most topics need no parsing, which would be slow with many of them.
            let own =
                self.image.config_value(&ConfigResource::topic(&topic.name), "flush.messages");
            let resolve = |_| defaults.with(&topic_config::overrides(&self.image, &topic.name)).0;
            let resolved = own.map(resolve);
            let settings = resolved.as_ref().unwrap_or(&defaults);
            let syncs = settings.flush_messages == 1
                || (has_single_replica(topic) && !settings.is_sync_disabled);
            syncs && !is_system_topic(config, &topic.name)
        })
    }
}

fn has_single_replica(topic: &TopicImage) -> bool {
    topic.partitions().any(|(_, partition)| partition.replicas.len() == 1)
}
