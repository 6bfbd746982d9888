//! Keeps cluster metadata from a backup from shortening a topic's retention.
//!
//! The catalog names the metadata record that it describes. If the metadata lacks that record, a shorter
//! retention is no decision of an operator, so the broker sets the catalog's value again.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_config::{TopicConfig, enables_tiering};
use ottla_metadata::{ConfigResource, Image, RecoveryHistory, TopicImage};
use ottla_protocol::Uuid;
use ottla_protocol::ids::Offset;
use ottla_protocol::messages::IncrementalAlterConfigsRequest;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};

use crate::layout::cluster::{Topic, Topics};
use crate::retention::Retention;

/// The most topics in one request, far below the controller's limit of records per operation.
const TOPICS_PER_REQUEST: usize = 1000;

/// Reads the local metadata log.
pub trait MetadataLog: Send + Sync {
    /// Returns the checksum of the batch that contains `offset`; `None` if the log does not have it.
    fn checksum_at(&self, offset: Offset) -> Option<u32>;
}

/// The retention settings that a topic has lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LostRetention {
    pub(super) topic: String,
    pub(super) settings: BTreeMap<&'static str, i64>,
}

impl std::fmt::Display for LostRetention {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "topic {}", self.topic)?;
        self.settings.iter().try_for_each(|(name, value)| write!(f, " {name}={value}"))
    }
}

/// Whether the metadata, which has caught up with the controller, lacks the record that `stored` describes.
pub(super) fn is_rolled_back(stored: &Topics, image: &Image, log: &dyn MetadataLog) -> bool {
    let offset = Offset(stored.metadata_offset);
    let recoveries = RecoveryHistory::read(image).recoveries;
    offset > image.provenance().offset
        || recoveries.iter().any(|it| (it.source.1..it.start).contains(&offset))
        || stored
            .metadata_checksum
            .zip(log.checksum_at(offset))
            .is_some_and(|(old, new)| old != new)
}

/// Returns the tiered topics of `stored` whose retention is shorter in any of their `current` configurations.
pub(super) fn lost_retention(
    stored: &Topics,
    image: &Image,
    defaults: &TopicConfig,
    current: impl Fn(&TopicImage) -> Vec<Arc<TopicConfig>>,
) -> BTreeMap<Uuid, LostRetention> {
    let compare = |(id, topic): (&String, &Topic)| {
        let id = id.parse().ok().filter(|_| enables_tiering(&topic.settings))?;
        let live = image.topic_by_id(id)?;
        let (config, _) = defaults.clone().with(&topic.inherited).0.with(&topic.settings);
        let settings: BTreeMap<_, _> =
            current(live).iter().flat_map(|now| extension(now, Retention::of(&config))).collect();
        (!settings.is_empty())
            .then(|| (id, LostRetention { topic: live.name.to_string(), settings }))
    };
    stored.topics.iter().filter_map(compare).collect()
}

/// Returns the settings that make `config` retain at least `wanted`.
fn extension(config: &TopicConfig, wanted: Retention) -> Vec<(&'static str, i64)> {
    let (now, mut settings) = (Retention::of(config), Vec::new());
    for (total, local, wanted, now) in [
        ("retention.ms", "local.retention.ms", wanted.ms, now.ms),
        ("retention.bytes", "local.retention.bytes", wanted.bytes, now.bytes),
    ] {
        if now >= 0 && (wanted < 0 || wanted > now) {
            settings.push((total, wanted));
            if config.tiering().is_some_and(|tiering| tiering.copy_disabled) {
                // The controller then requires both limits to be equal, which -2 means.
                settings.push((local, -2));
            }
        }
    }
    settings
}

/// Builds the request that sets the first of the `lost` settings again, and logs them.
pub(super) fn repair_request(
    lost: &BTreeMap<Uuid, LostRetention>,
) -> IncrementalAlterConfigsRequest {
    let config = |(name, value): (&&str, &i64)| AlterableConfig {
        name: (*name).into(),
        value: Some(value.to_string().into()),
        ..Default::default()
    };
    let resources = lost.values().take(TOPICS_PER_REQUEST).map(|lost| {
        tracing::warn!(
            "restoring {lost} from remote storage, because the cluster metadata is older"
        );
        AlterConfigsResource {
            resource_type: ConfigResource::TOPIC,
            resource_name: lost.topic.as_str().into(),
            configs: lost.settings.iter().map(config).collect(),
            ..Default::default()
        }
    });
    IncrementalAlterConfigsRequest { resources: resources.collect(), ..Default::default() }
}
