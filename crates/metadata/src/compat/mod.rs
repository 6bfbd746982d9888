//! Released items that the workspace no longer uses. They know only the metadata of Kafka 4.4.

pub(crate) mod controller;
pub(crate) mod records;

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_protocol::{ApiKey, Uuid};

use crate::features::{Feature, MetadataVersion, SUPPORTED_FEATURES};
use crate::image::{Image, MetadataDelta, TopicImage};

/// The features that Kafka 4.4 has. [`SUPPORTED_FEATURES`] also has the later ones.
pub const FEATURES: [Feature; 7] = match SUPPORTED_FEATURES.first_chunk() {
    Some(features) => *features,
    None => unreachable!(),
};

impl MetadataVersion {
    /// [`Self::api_version`] for an API of Kafka 4.4.
    #[must_use]
    pub const fn known_version(self, api: ApiKey, latest: i16) -> i16 {
        self.api_version(api.api(), latest)
    }
}

/// The metadata changes that a broker must apply.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Difference {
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
}

impl Image {
    /// Computes the changes from `before` to this image.
    #[must_use]
    pub fn difference(&self, before: &Self) -> Difference {
        let MetadataDelta {
            topics,
            topic_configs,
            broker_configs,
            client_metrics,
            quotas,
            features,
            ..
        } = self.delta_from(before);
        Difference { topics, topic_configs, broker_configs, client_metrics, quotas, features }
    }

    #[doc(hidden)]
    #[deprecated(note = "use `topic_by_id`")]
    #[must_use]
    pub fn topic_arc(&self, id: Uuid) -> Option<&Arc<TopicImage>> {
        self.topics.get(&id)
    }
}
