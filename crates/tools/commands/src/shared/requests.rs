//! Requests that must outlive the failure of any one node, or a broker that lags behind the metadata.

use std::time::Duration;

use ottla_protocol::ErrorCode;

use crate::client::admin::configs::{AlterConfigOp, ConfigResource};
use crate::client::advice::OTTLA;
use crate::client::{Address, Cluster, Target, is_retriable, retry_if};
use crate::failure::{Failure, Outcome};

/// One attempt gets this fraction of `--timeout-ms`, which leaves time to try other brokers.
const ATTEMPT_DIVISOR: u32 = 3;
/// A node that may be frozen gets this fraction of `--timeout-ms` to respond.
const PROBE_DIVISOR: u32 = 6;

/// Runs an idempotent `call`, and repeats it through other brokers until `--timeout-ms` has passed.
pub(crate) async fn retry<T>(
    cluster: &mut Cluster,
    mut call: impl AsyncFnMut(&mut Cluster) -> Outcome<T>,
) -> Outcome<T> {
    let limit = cluster.target.timeout / ATTEMPT_DIVISOR;
    let mut failures = 0;
    retry_if(is_transient, cluster.deadline(), async || {
        if failures > 0 {
            reconnect(cluster, failures).await;
        }
        failures += 1;
        within(cluster, limit, &mut call).await
    })
    .await
}

/// Runs a `call` to one broker. Returns `None` if that broker is fenced, dead or frozen.
pub(crate) async fn probe<T>(
    cluster: &mut Cluster,
    mut call: impl AsyncFnMut(&mut Cluster) -> Outcome<T>,
) -> Outcome<Option<T>> {
    let limit = cluster.target.timeout / PROBE_DIVISOR;
    match within(cluster, limit, &mut call).await {
        Err(failure) if is_transient(&failure) || matches!(failure, Failure::NotFound(_)) => {
            Ok(None)
        }
        done => done.map(Some),
    }
}

/// Changes the configuration of a broker, running or not. Returns whether that was possible: brokers reject
/// changes to another broker's configuration, and the controller listener may not accept this client.
pub(crate) async fn alter_broker(
    cluster: &mut Cluster,
    broker: i32,
    ops: &[AlterConfigOp],
) -> Outcome<bool> {
    let resource = ConfigResource::broker(broker);
    at_broker_or_controller(cluster, async |c| c.incremental_alter_configs(&resource, ops).await)
        .await
}

/// The dry run of [`alter_broker`].
pub(crate) async fn validate_broker_changes(
    cluster: &mut Cluster,
    broker: i32,
    ops: &[AlterConfigOp],
) -> Outcome<bool> {
    let resource = ConfigResource::broker(broker);
    at_broker_or_controller(cluster, async |c| c.validate_config_changes(&resource, ops).await)
        .await
}

async fn at_broker_or_controller(
    cluster: &mut Cluster,
    mut call: impl AsyncFnMut(&mut Cluster) -> Outcome,
) -> Outcome<bool> {
    if probe(cluster, &mut call).await?.is_some() {
        return Ok(true);
    }
    let indirect = probe(cluster, async |c| call(&mut active_controller(c).await?).await);
    Ok(matches!(indirect.await, Ok(Some(()))))
}

/// Whether the failure is expected while a node fails or the controllers elect a leader.
pub(crate) fn is_transient(failure: &Failure) -> bool {
    is_retriable(failure) || failure.code() == Some(ErrorCode::RequestTimedOut)
}

/// Whether ACLs denied an operation on a topic.
pub(crate) fn is_topic_denied(failure: &Failure) -> bool {
    failure.code() == Some(ErrorCode::TopicAuthorizationFailed)
}

/// Connects to the active controller's listener with this client's settings.
async fn active_controller(cluster: &mut Cluster) -> Outcome<Cluster> {
    let (quorum, nodes) = cluster.describe_metadata_quorum().await?.unwrap_or_default();
    let leader = nodes.iter().filter(|node| node.node_id == quorum.leader_id);
    let listeners = leader.flat_map(|node| &node.listeners);
    let brokers = listeners.map(|one| Address { host: one.host.to_string(), port: one.port });
    let target = cluster.target.clone();
    Cluster::connect(Target { brokers: brokers.collect(), are_controllers: true, ..target }).await
}

async fn within<T>(
    cluster: &mut Cluster,
    limit: Duration,
    call: &mut impl AsyncFnMut(&mut Cluster) -> Outcome<T>,
) -> Outcome<T> {
    let done = tokio::time::timeout(limit, call(cluster)).await;
    done.unwrap_or_else(|_| {
        cluster.disconnect();
        Err(Failure::Unreachable(format!(
            "no response within {} ms; run `{OTTLA} cluster health` to check the brokers and the \
             controller quorum",
            limit.as_millis()
        )))
    })
}

/// Switches to another broker of the same cluster, if one responds. Each attempt starts at another one.
async fn reconnect(cluster: &mut Cluster, attempts: usize) {
    let mut addresses = cluster.addresses();
    let first = attempts.checked_rem(addresses.len()).unwrap_or(0);
    addresses.rotate_left(first);
    for address in addresses {
        let target = Target { brokers: vec![address], ..cluster.target.clone() };
        let limit = target.timeout / PROBE_DIVISOR;
        if let Ok(Ok(other)) = tokio::time::timeout(limit, Cluster::connect(target)).await
            && other.id == cluster.id
        {
            let target = cluster.target.clone();
            *cluster = other;
            cluster.target = target;
            return;
        }
    }
}

/// Repeats a request about a new topic until the broker knows the topic, or the timeout passes.
pub(crate) async fn until_known<T>(
    cluster: &mut Cluster,
    mut request: impl AsyncFnMut(&mut Cluster) -> Outcome<T>,
) -> Outcome<T> {
    retry_if(Failure::is_not_found, cluster.deadline(), async || request(cluster).await).await
}

/// Checks, before a listing, that it will include every group or transaction. Only warns if the user may not
/// find that out.
pub(crate) async fn check_listing(
    cluster: &mut Cluster,
    kind: crate::client::Coordinator,
) -> Outcome {
    match cluster.check_coordinators(kind).await {
        Err(failure)
            if failure.code() == Some(ottla_protocol::ErrorCode::TopicAuthorizationFailed) =>
        {
            crate::failure::print_error(format_args!("ottla: warning: {failure}"));
            Ok(())
        }
        checked => checked,
    }
}
