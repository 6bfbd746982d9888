//! Computes the changes between two metadata images; the counterpart of Kafka's `MetadataDelta`.
//! Comparing images needs no log records, so it also works after a snapshot is loaded. The
//! comparison skips the data that both images share in memory.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use ottla_protocol::Uuid;

use super::{ConfigResource, Image};

/// The metadata changes that a broker must apply.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MetadataDelta {
    /// The topics that were created or deleted, or whose partitions changed.
    pub topics: BTreeSet<Uuid>,
    /// The names of the topics whose dynamic configs changed.
    pub topic_configs: BTreeSet<Arc<str>>,
    /// Whether a per-broker or cluster-wide dynamic config changed.
    pub broker_configs: bool,
    /// Whether a client metrics subscription changed.
    pub client_metrics: bool,
    /// Whether a client quota changed.
    pub quotas: bool,
    /// Whether a finalized feature level changed.
    pub features: bool,
    /// Whether a SCRAM credential changed.
    pub scram: bool,
}

impl Image {
    /// Computes the changes from `before` to this image.
    #[must_use]
    pub fn delta_from(&self, before: &Self) -> MetadataDelta {
        let mut found = MetadataDelta {
            topics: changed(&before.topics, &self.topics).copied().collect(),
            quotas: changed(&before.quotas, &self.quotas).next().is_some(),
            features: changed(&before.features, &self.features).next().is_some(),
            scram: changed(&before.scram, &self.scram).next().is_some(),
            ..MetadataDelta::default()
        };
        for resource in changed(&before.configs, &self.configs) {
            match resource.kind {
                ConfigResource::TOPIC => {
                    found.topic_configs.insert(Arc::clone(&resource.name));
                }
                ConfigResource::BROKER => found.broker_configs = true,
                ConfigResource::CLIENT_METRICS => found.client_metrics = true,
                _ => {}
            }
        }
        found
    }

    /// Whether both images point to the same topic, broker and config maps in memory. The check
    /// takes constant time. It can return false for equal images, for example after a snapshot was
    /// loaded.
    #[must_use]
    pub fn shares_layout_with(&self, other: &Self) -> bool {
        self.topics.ptr_eq(&other.topics)
            && self.brokers.ptr_eq(&other.brokers)
            && self.configs.ptr_eq(&other.configs)
    }
}

/// Returns the keys that were added, removed or changed between `before` and `after`.
pub(super) fn changed<'a, K: Ord, V: PartialEq>(
    before: &'a OrdMap<K, V>,
    after: &'a OrdMap<K, V>,
) -> impl Iterator<Item = &'a K> {
    before.diff(after).map(|item| match item {
        DiffItem::Add(key, _)
        | DiffItem::Remove(key, _)
        | DiffItem::Update { new: (key, _), .. } => key,
    })
}
