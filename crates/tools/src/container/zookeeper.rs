//! Keeps the containers of a ZooKeeper-based cluster from silently becoming separate clusters.

use std::path::Path;

use ottla_client::providers::LocalHost;
use ottla_config::{providers, zookeeper};
use ottla_server::Loaded;
use ottla_storage::dirs::META_PROPERTIES;

use super::defaults::{Settings, list};
use super::environment::Environment;
use super::topics;
use crate::failure::Outcome;

/// A comment in the rendered properties that tells `launch` why the node is the only voter.
pub(super) const MARKER: &str = "# A single-node quorum replaces ZooKeeper.\n";

/// The default `CLUSTER_ID` in `docker/Dockerfile`.
const IMAGE_CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

const REMEDY: &str = "give each broker its own KAFKA_BROKER_ID, set \
    KAFKA_CONTROLLER_QUORUM_VOTERS=1@HOST1:29093,2@HOST2:29093,3@HOST3:29093 with those ids, list \
    CONTROLLER://:29093 after the broker's listeners in KAFKA_LISTENERS, and add CONTROLLER to \
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP if it is set; see docs/CONTAINERS.md";

/// Returns whether the user's settings name ZooKeeper but no quorum. Fails if they also need several brokers,
/// unless the directories in `completed`, the settings with their defaults, already belong to a cluster.
pub(super) fn check(
    mut given: Settings,
    completed: &Settings,
    environment: &Environment,
) -> Outcome<bool> {
    given.extend(
        environment.zookeeper.clone().map(|servers| (zookeeper::CONNECT.to_owned(), servers)),
    );
    if !zookeeper::lacks_quorum(&given) {
        return Ok(false);
    }
    let dirs = ["log.dirs", "log.dir", "metadata.log.dir"].map(|key| list(completed, key));
    if dirs.iter().flatten().any(|dir| Path::new(dir).join(META_PROPERTIES).exists()) {
        return Ok(true);
    }
    for key in zookeeper::REPLICA_COUNTS {
        let expanded = providers::expand(&given, key, &LocalHost).map_err(crate::failed)?;
        given.insert(key.to_owned(), expanded.text);
    }
    let mut replicated = zookeeper::replicated_settings(&given);
    for setting in &mut replicated {
        *setting = super::with_variables(setting, environment);
    }
    let topics = environment.topics.iter().filter(|topic| topics::is_replicated(topic));
    replicated.extend(topics.map(|topic| format!("{topic} in KAFKA_CREATE_TOPICS")));
    zookeeper::check_new_cluster(&replicated, REMEDY).map_err(crate::failed)?;
    Ok(true)
}

/// If the properties in `text` have the [`MARKER`], adds a warning and drops the image's cluster id, which
/// would hide separate clusters from clients. A formatted directory keeps its id.
pub(super) fn prepare_launch(text: &str, loaded: &mut Loaded) {
    if text.contains(MARKER) && loaded.config.quorum_voters().len() == 1 {
        loaded.warnings.push(zookeeper::warning(REMEDY));
        loaded.cluster_id.take_if(|id| id == IMAGE_CLUSTER_ID);
    }
}
