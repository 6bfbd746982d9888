//! What differs between two images. After a snapshot of another node there are no records that led
//! from one to the other; and what the maps of both share is passed over without a look.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use ottla_protocol::Uuid;

use super::{ConfigResource, Image};

/// What a broker has to look at again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Difference {
    /// Topics that are new, gone, or have other partitions, replicas or leaders.
    pub topics: BTreeSet<Uuid>,
    /// Names of topics whose configuration differs.
    pub topic_configs: BTreeSet<Arc<str>>,
    /// The configuration of a broker or the default of all brokers.
    pub broker_configs: bool,
    /// Client metrics subscriptions.
    pub client_metrics: bool,
    /// Client quotas.
    pub quotas: bool,
    /// Finalized feature levels.
    pub features: bool,
}

impl Image {
    /// What this image has otherwise than `before`.
    #[must_use]
    pub fn difference(&self, before: &Self) -> Difference {
        let mut found = Difference {
            topics: changed(&before.topics, &self.topics).copied().collect(),
            quotas: changed(&before.quotas, &self.quotas).next().is_some(),
            features: changed(&before.features, &self.features).next().is_some(),
            ..Difference::default()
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

    /// Whether both images share their topics, brokers and configurations in memory, which takes constant time.
    /// Equal images may not share them, for example after a snapshot was loaded.
    #[must_use]
    pub fn shares_layout_with(&self, other: &Self) -> bool {
        self.topics.ptr_eq(&other.topics)
            && self.brokers.ptr_eq(&other.brokers)
            && self.configs.ptr_eq(&other.configs)
    }
}

/// The keys whose values differ, or that only one of the maps has.
fn changed<'a, K: Ord, V: PartialEq>(
    before: &'a OrdMap<K, V>,
    after: &'a OrdMap<K, V>,
) -> impl Iterator<Item = &'a K> {
    before.diff(after).map(|item| match item {
        DiffItem::Add(key, _)
        | DiffItem::Remove(key, _)
        | DiffItem::Update { new: (key, _), .. } => key,
    })
}
