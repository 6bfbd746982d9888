//! `ottla cluster uncordon`: lets a drained broker receive new replicas again.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::client::Cluster;
use crate::client::advice::OTTLA;
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::shared::cordon::{KEY, clear};
use crate::shared::messages::list;
use crate::shared::requests::probe;

pub(super) const EXAMPLES: &str = "Examples:
  ottla cluster uncordon 3 && ottla cluster balance --execute    # undo a drain";

/// How long a broker gets to apply a change of its configuration.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn run(node: i32, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let is_running = cluster.nodes.contains_key(&node);
    if !is_running && !cluster.list_fenced_brokers().await?.contains(&node) {
        return Err(cluster.broker_not_found(node));
    }
    if !clear(node, cluster).await? {
        return Err(Failure::Failed(format!(
            "failed to uncordon broker {node}: neither it nor the controller listener accepted the \
             change; start the broker and repeat the command"
        )));
    }
    let started = Instant::now();
    while let Some(response) =
        probe(cluster, async |c| c.describe_log_dirs(node, Some(&[])).await).await?
        && response.results.iter().any(|dir| dir.is_cordoned)
    {
        if started.elapsed() > APPLY_TIMEOUT {
            let dirs = response.results.iter().filter(|dir| dir.is_cordoned);
            return Err(Failure::Failed(format!(
                "broker {node} still cordons {}; remove {KEY} from its configuration file and \
                 restart it",
                list(dirs.map(|dir| &dir.log_dir))
            )));
        }
        tokio::time::sleep(PAUSE).await;
    }
    out.report(&json!({"node": node, "cordoned": false}), || {
        format!("Uncordoned broker {node}. Run `{OTTLA} cluster balance --execute` to fill it.")
    })
}
