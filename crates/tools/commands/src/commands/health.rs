//! `ottla health`: a health check that connects and requests metadata, as a client's bootstrap does.

use std::time::Duration;

use serde_json::json;

use crate::client::Cluster;
use crate::failure::{Failure, Outcome, failed};
use crate::io::output::{Format, Out};
use crate::runtime::block_on;
use crate::shared::servers::Servers;

pub(crate) const EXAMPLES: &str = "Examples:
  ottla health
  ottla health -b broker-1:9092

Exit codes: 0 healthy, 1 unhealthy, 2 usage error.";

#[derive(Debug, clap::Args)]
pub(crate) struct HealthArgs {
    #[command(flatten)]
    servers: Servers,
    /// Output format
    #[arg(short, long, value_enum, default_value_t, value_name = "FORMAT")]
    output: Format,
    /// Timeout in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 5000)]
    timeout_ms: u64,
}

pub(crate) fn run(args: &HealthArgs) -> Outcome {
    let within = Duration::from_millis(args.timeout_ms);
    let selection = args.servers.select().map_err(failed)?;
    let target = selection.target(within)?;
    let connect = async {
        let late = |_| Failure::Unreachable(format!("no response within {within:?}"));
        tokio::time::timeout(within, Cluster::connect(target)).await.map_err(late)?
    };
    let mut out = Out::new(args.output);
    let cluster = match block_on(connect)? {
        // A broker that rejects unauthenticated clients is serving; a health check needs no credentials.
        Err(Failure::Access(why)) if selection.file.is_none() => {
            let value = json!({"serving": true, "brokers": null, "controller": null});
            out.report(&value, || format!("serving authenticated clients: {why}"))?;
            return out.flush();
        }
        // Every connection failure gets the same exit code, which means "not serving".
        cluster => cluster.map_err(failed)?,
    };
    let (count, controller) = (cluster.nodes.len(), cluster.controller);
    if count == 0 {
        let text = "the node responds, but the cluster has no active broker";
        return Err(Failure::Failed(text.to_owned()));
    }
    let value = json!({"serving": true, "brokers": count, "controller": controller});
    out.report(&value, || format!("serving: {count} broker(s), controller {controller}"))?;
    out.flush()
}
