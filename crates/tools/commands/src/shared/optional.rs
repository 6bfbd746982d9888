//! Time limits for requests that only add detail to a command's output.

use std::time::Duration;

use crate::client::Cluster;
use crate::failure::Outcome;

/// A detail gets this fraction of `--timeout-ms`.
const TIMEOUT_DIVISOR: u32 = 10;
const LIMIT_MIN: Duration = Duration::from_secs(1);

pub(crate) fn limit(cluster: &Cluster) -> Duration {
    (cluster.target.timeout / TIMEOUT_DIVISOR).max(LIMIT_MIN).min(cluster.target.timeout)
}

/// Returns `None` if `call` fails or exceeds the [`limit`].
pub(crate) async fn fetch<T>(
    cluster: &mut Cluster,
    call: impl AsyncFnOnce(&mut Cluster) -> Outcome<T>,
) -> Option<T> {
    tokio::time::timeout(limit(cluster), call(cluster)).await.ok()?.ok()
}
