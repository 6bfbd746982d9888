//! The checks of a storage backup and restore on a node with tiered topics.
//!
//! A backup holds the local segments and `__remote_log_metadata`, but no remote segment. A restored node takes
//! the remote segments that this topic names for its own, and may delete them after a delay.

use std::path::Path;

use ottla_config::{
    BrokerConfig, DEFAULT_REMOTE_DIRECTORY, REMOTE_LOG_METADATA_TOPIC, RemoteStorageConfig,
    enables_tiering,
};
use ottla_metadata::{ConfigResource, Image};
use ottla_protocol::ids::BrokerId;
use ottla_server::RealDisk;
use ottla_server::recovery::Plan;
use ottla_storage::dirs::{META_PROPERTIES, MetaProperties, PARTITION_METADATA, PartitionMetadata};

use super::backup::Manifest;
use super::newer;
use crate::failure::{Failure, Outcome};
use crate::runtime::block_on;
use crate::shared::backup::files::Listing;
use crate::shared::messages::list;
use crate::shared::store::unknown::{Accepted, Unknown};
use crate::shared::store::watch;
use crate::time::{now_millis, show_millis};

/// The names of the tiered topics.
pub(super) fn topics(image: &Image) -> Vec<String> {
    let mut names: Vec<_> = image.topics().map(|topic| topic.name.to_string()).collect();
    names.retain(|name| image.config(&ConfigResource::topic(name)).is_some_and(enables_tiering));
    names
}

/// Describes the default object store if a log directory holds it, because a user expects a backup to include it.
pub(super) fn skipped_store(dir: &Path) -> Option<String> {
    let store = dir.join(DEFAULT_REMOTE_DIRECTORY);
    store.read_dir().ok()?.next().is_some().then(|| {
        format!(
            "{} holds the remote segments of tiered topics, which a storage backup does not copy \
             (copy it separately, or use `ottla topic backup`)",
            store.display()
        )
    })
}

/// The warning that a backup lacks the remote segments of `topics`; none without topics.
pub(super) fn warning(topics: &[String]) -> Option<String> {
    (!topics.is_empty()).then(|| {
        format!(
            "the backup has only the local segments of the tiered topics {}; their older records \
             are in remote storage, which needs its own backup",
            list(topics)
        )
    })
}

fn is_tiered(manifest: &Manifest, listing: &Listing) -> bool {
    match &manifest.tiered_topics {
        Some(topics) => !topics.is_empty(),
        None => listing.files.keys().any(|path| path.contains(REMOTE_LOG_METADATA_TOPIC)),
    }
}

/// Fails if the restored node could delete remote segments.
pub(super) fn check_independent(manifest: &Manifest, listing: &Listing) -> Outcome {
    if !is_tiered(manifest, listing) {
        return Ok(());
    }
    Err(Failure::Failed(
        "nothing was restored, because the backup has tiered topics: the restored node would delete \
         remote segments that the original node may still use. Shut down the original node \
         permanently, or configure a copy of its remote storage; then \
         add --take-over-remote-storage"
            .to_owned(),
    ))
}

/// Fails if the original node still uses the store of `config`, or if the store cannot show that, unless its cluster is
/// `ignored`.
pub(super) fn check_retired(
    manifest: &Manifest,
    listing: &Listing,
    config: &BrokerConfig,
    ignored: Option<&str>,
    accepted: &Accepted,
) -> Outcome {
    // The default store is in a log directory, which is empty.
    let has_own_store =
        matches!(RemoteStorageConfig::from_broker(config), Ok(Some(it)) if it.is_default_directory);
    if has_own_store || !config.is_broker() || !is_tiered(manifest, listing) {
        return Ok(());
    }
    let disk = RealDisk::default();
    let holding = |name: &'static str| {
        listing.files.keys().filter_map(move |it| Some(listing.root.join(it.strip_suffix(name)?)))
    };
    let identity =
        holding(META_PROPERTIES).find_map(|dir| MetaProperties::read(&disk, &dir).ok()?);
    let (node, cluster) = (manifest.node, identity.as_ref().map_or("unknown", |it| &it.cluster_id));
    if ignored == Some(cluster) {
        return Ok(());
    }
    let topics = holding(PARTITION_METADATA)
        .filter_map(|dir| PartitionMetadata::read(&disk, &dir).ok()?)
        .map(|it| it.topic_id)
        .collect();
    match block_on(watch::is_broker_running(config, cluster, BrokerId(node), &topics))? {
        Ok(false) => Ok(()),
        Ok(true) => Err(Failure::Failed(format!(
            "nothing was restored, because node {node} of the cluster that owns the topics is \
             running and has just changed \
             its objects in remote storage. For a drill, configure a copy of the store. Otherwise stop that \
             node, or add --ignore-running-cluster {cluster}"
        ))),
        Err(failure) => accepted.require(
            Unknown::Store,
            format_args!("failed to check whether the original node is running: {failure}"),
            "configure, mount or copy back its store",
        ),
    }
}

/// Describes what the store of `config` holds beyond the logs of `plan`.
pub(super) fn describe_store(config: &BrokerConfig, plan: &Plan) -> Vec<String> {
    if !config.has_tiered_storage() || !config.is_broker() {
        return Vec::new();
    }
    let Some(source) = plan.reports.iter().find(|it| it.node_id() == plan.source) else {
        return Vec::new();
    };
    block_on(newer::describe(config, plan, source.image())).flatten().unwrap_or_else(|failure| {
        vec![format!(
            "The store may have later records, but was not read: {failure}. After the start, \
             `ottla remote restore --all --dry-run --config FILE` names them."
        )]
    })
}

pub(super) fn describe_delay(end_ms: Option<i64>) -> Option<String> {
    let end = show_millis(end_ms?);
    if end_ms? <= now_millis() {
        return Some(format!(
            "The deletion delay ended at {end}, so remote segments may be deleted at once."
        ));
    }
    Some(format!(
        "Brokers of this release keep the existing remote segments until {end}, unless you run \
         `ottla config unset broker default ottla.remote.storage.kept.until`."
    ))
}
