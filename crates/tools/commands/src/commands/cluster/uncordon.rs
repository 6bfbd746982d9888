//! `ottla cluster uncordon`: lets a drained broker receive new replicas again.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::client::Cluster;
use crate::client::advice::OTTLA;
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::shared::cordon::{KEY, clear, validate_clear};
use crate::shared::messages::list;
use crate::shared::requests::probe;

pub(super) const EXAMPLES: &str = "Examples:
  ottla cluster uncordon 3 && ottla cluster balance --execute    # undo a drain";

/// How long a broker gets to apply a change of its configuration.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Broker ID
    node: i32,
    /// Validate the change and show it, without applying it
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let node = args.node;
    let is_running = cluster.nodes.contains_key(&node);
    if !is_running && !cluster.list_fenced_brokers().await?.contains(&node) {
        return Err(cluster.broker_not_found(node));
    }
    let is_accepted = if args.dry_run {
        validate_clear(node, cluster).await?
    } else {
        clear(node, cluster).await?
    };
    if !is_accepted {
        return Err(Failure::Failed(format!(
            "failed to uncordon broker {node}: neither it nor the controller listener accepted the \
             change; start the broker and repeat the command"
        )));
    }
    if args.dry_run {
        return out.report(&json!({"node": node, "dry_run": true}), || {
            format!("Would uncordon broker {node}, by unsetting its {KEY}. Nothing was changed.")
        });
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
