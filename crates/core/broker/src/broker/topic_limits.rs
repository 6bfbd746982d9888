//! Reports topic limits that the active controller does not enforce. Kafka and earlier releases of Ottla store the
//! settings without an error, and ignore them.

use ottla_config::topic_limits::KEYS;
use ottla_metadata::features::TOPIC_LIMITS;
use ottla_protocol::ids::{BrokerId, Now};
use ottla_runtime::MetadataCache;

use crate::observability::health::{HealthIssues, NodeCause};

/// Raises or resolves the issue. `active` is the active controller.
pub(super) fn report(
    cache: &MetadataCache,
    active: Option<BrokerId>,
    health: &HealthIssues,
    now: Now,
) {
    let message = active.and_then(|active| problem(cache, active));
    let issue = message.map(|message| ("topic limits".to_owned(), message));
    health.replace_all(NodeCause::TopicLimits, issue.into_iter().collect(), now);
}

fn problem(cache: &MetadataCache, active: BrokerId) -> Option<String> {
    let (config, image) = (cache.config(), cache.image());
    let set: Vec<_> = KEYS.into_iter().filter(|key| config.is_set(key)).collect();
    if set.is_empty() || !image.is_loaded() {
        return None;
    }
    let limits = set.join(" and ");
    match image.controller(active) {
        Some(controller) if controller.features.contains_key(TOPIC_LIMITS.name) => None,
        Some(_) => Some(format!(
            "the active controller {active} ignores {limits}: it runs Kafka or an earlier release; \
             run this release of Ottla on every controller"
        )),
        // Another controller is about to register.
        None if active == cache.node_id()
            || image.metadata_version().has_controller_registration() =>
        {
            None
        }
        None => Some(format!(
            "the active controller {active} may ignore {limits}: controllers do not register their \
             features at this metadata.version; upgrade it to 3.7-IV0 or later"
        )),
    }
}
