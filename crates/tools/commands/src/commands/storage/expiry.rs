//! Says when retention deletes the records of a restored node.

use ottla_config::{BrokerConfig, TopicSettings};
use ottla_metadata::{ConfigResource, Image};

use super::backup::Manifest;
use crate::shared::messages::list;
use crate::time::{now_millis, parse_time, show_millis};

/// Lists the topics with a time limit, the shortest first.
pub(super) fn describe(
    config: &BrokerConfig,
    image: &Image,
    manifest: &Manifest,
) -> Option<String> {
    let made_ms = parse_time(&manifest.made).ok()?;
    let layer = |resource| image.config(&resource).cloned().unwrap_or_default();
    let own = ConfigResource::new(ConfigResource::BROKER, &manifest.node.to_string());
    let (config, _) = config.with_dynamic(layer(ConfigResource::default_broker()), layer(own));
    let defaults = TopicSettings::defaults(&config);
    let mut ends = Vec::new();
    for topic in image.topics() {
        let (settings, _) = defaults.clone().with(&layer(ConfigResource::topic(&topic.name)));
        if settings.cleanup_policy.delete && settings.retention_ms >= 0 {
            ends.push((made_ms.saturating_add(settings.retention_ms), &topic.name));
        }
    }
    ends.sort();
    let topics = list(ends.iter().map(|(end_ms, name)| {
        if *end_ms <= now_millis() {
            format!("{name} at the start")
        } else {
            format!("{name} by {}", show_millis(*end_ms))
        }
    }));
    (!ends.is_empty()).then(|| {
        format!(
            "Retention counts from the records' timestamps, so the oldest records may expire when the node starts. \
             All restored records expire by these times: {topics}. To keep them, see docs/reference/backups.md#retention before the start."
        )
    })
}
