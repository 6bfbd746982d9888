//! Keeps the containers of a ZooKeeper-based cluster from silently becoming separate clusters.

use ottla_client::providers::LocalHost;
use ottla_config::{providers, zookeeper};
use ottla_server::{Loaded, StartError};

use super::defaults::Settings;
use super::environment::{Environment, IMAGE_CLUSTER_ID};
use super::{data_dir, topics};
use crate::failure::Outcome;

/// A comment in the rendered properties that tells `launch` why the node is the only voter.
pub(super) const MARKER: &str = "# A single-node quorum replaces ZooKeeper.\n";

/// The authorizers that store their ACLs in ZooKeeper.
const AUTHORIZERS: [&str; 2] =
    ["kafka.security.authorizer.AclAuthorizer", "kafka.security.auth.SimpleAclAuthorizer"];

const REMEDY: &str = "give each broker its own KAFKA_BROKER_ID, set \
    KAFKA_CONTROLLER_QUORUM_VOTERS=1@HOST1:29093,2@HOST2:29093,3@HOST3:29093 with those ids, list \
    CONTROLLER://:29093 after the broker's listeners in KAFKA_LISTENERS, and add CONTROLLER to \
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP if it is set; see docs/CONTAINERS.md";

/// Returns whether the user's settings name ZooKeeper but no quorum. Fails if they also need several brokers,
/// unless the node's directories already belong to a cluster.
pub(super) fn check(mut given: Settings, environment: &Environment) -> Outcome<bool> {
    given.extend(
        environment.zookeeper.clone().map(|servers| (zookeeper::CONNECT.to_owned(), servers)),
    );
    if !zookeeper::lacks_quorum(&given) {
        return Ok(false);
    }
    if data_dir::is_formatted(&given) {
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

/// Replaces the authorizer of a ZooKeeper-based configuration with KRaft's, and returns a note if it does.
pub(super) fn replace_authorizer(
    settings: &mut Settings,
    environment: &Environment,
) -> Option<String> {
    let has_zookeeper =
        environment.zookeeper.is_some() || settings.contains_key(zookeeper::CONNECT);
    let class = settings.get_mut("authorizer.class.name")?;
    if !has_zookeeper || !AUTHORIZERS.contains(&class.trim()) {
        return None;
    }
    let standard = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let given = std::mem::replace(class, standard.to_owned());
    Some(format!(
        "authorizer.class.name={given}: using StandardAuthorizer. ACLs in ZooKeeper do not apply; \
         create them with `kafka-acls --bootstrap-server`"
    ))
}

/// Explains a conflict on the default controller port, which brokers on the host's network share.
pub(super) fn port_advice(text: &str, error: &StartError) -> Option<String> {
    let StartError::Listen { listener, .. } = error else { return None };
    if listener != "CONTROLLER" || !text.contains(MARKER) {
        return None;
    }
    Some(format!("If several brokers share this network, use a controller port for each, {REMEDY}"))
}

/// If the properties in `text` have the [`MARKER`], adds a warning and drops the image's cluster id, which
/// would hide separate clusters from clients. A formatted directory keeps its id.
pub(super) fn prepare_launch(text: &str, loaded: &mut Loaded) {
    if text.contains(MARKER) && loaded.config.quorum_voters().len() == 1 {
        loaded.warnings.push(zookeeper::warning(REMEDY));
        loaded.cluster_id.take_if(|id| id == IMAGE_CLUSTER_ID);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_conflict_on_the_added_controller_port_gets_the_advice() {
        let advice = |text: &str, listener: &str| {
            let error = std::io::ErrorKind::AddrInUse.into();
            port_advice(text, &StartError::Listen { listener: listener.to_owned(), error })
        };
        assert!(advice(MARKER, "CONTROLLER").unwrap().contains("a controller port for each"));
        assert_eq!(advice(MARKER, "PLAINTEXT"), None);
        assert_eq!(advice("", "CONTROLLER"), None);
    }
}
