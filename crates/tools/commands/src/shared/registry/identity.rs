//! Checks that a registry which the user has not named for a cluster belongs to that cluster.

use ottla_schema::records::Client;
use serde_json::Value;

use super::connection::call;
use crate::client::http::without_credentials;
use crate::client::{Cluster, Target};
use crate::failure::{Failure, Outcome, failed};

const ADVICE: &str = "name the registry with --registry, or with schema.registry.url in the profile or client configuration";

/// Fails if the registry at `urls` reports a cluster id that the brokers do not confirm. Some registries and brokers
/// report none, and pass.
pub(super) async fn check_cluster(registry: &Client, urls: &str, target: &Target) -> Outcome {
    let Some(theirs) = cluster_id(registry) else { return Ok(()) };
    // A password may contain a comma, so a list is not split.
    let urls = without_credentials(urls);
    let cluster = Cluster::connect(target.clone()).await.map_err(|failure| {
        let message = format!(
            "failed to check that the schema registry at {urls} belongs to the selected cluster: {failure}; to \
             skip this check, {ADVICE}"
        );
        match failure {
            Failure::Unreachable(_) => Failure::Unreachable(message),
            _ => Failure::Failed(message),
        }
    })?;
    match cluster.id {
        Some(ours) if ours != theirs => Err(failed(format_args!(
            "the schema registry at {urls} belongs to cluster {theirs}, but the selected cluster is {ours}; {ADVICE}"
        ))),
        _ => Ok(()),
    }
}

/// The id of the Kafka cluster that stores the registry's schemas.
fn cluster_id(registry: &Client) -> Option<String> {
    let ids = call(registry, "GET", "v1/metadata/id", &Value::Null).ok()?;
    let id = ids.pointer("/scope/clusters/kafka-cluster")?.as_str()?;
    (!id.is_empty()).then(|| id.to_owned())
}
