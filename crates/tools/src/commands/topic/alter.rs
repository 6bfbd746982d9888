//! `ottla topic alter`.

use serde_json::json;

use super::properties::agreed;
use crate::client::Cluster;
use crate::client::admin::configs::{AlterConfigOp, ConfigResource};
use crate::client_properties::invalid_value;
use crate::commands::min_isr;
use crate::failure::{Failure, Outcome};
use crate::io::input::key_value;
use crate::io::output::Out;

pub(crate) const EXAMPLES: &str = "Examples:
  ottla topic alter orders -p 24
  ottla topic alter orders -c retention.ms=86400000 --unset cleanup.policy";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Topic name
    topic: String,
    /// New partition count; must be greater than the current count
    ///
    /// Adding partitions can change the partition that a key maps to.
    #[arg(short, long, value_name = "COUNT")]
    partitions: Option<i32>,
    /// Topic setting to apply; may be repeated
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = key_value)]
    configs: Vec<(String, String)>,
    /// Topic setting to reset to its default; may be repeated
    #[arg(short, long, value_name = "KEY")]
    unset: Vec<String>,
    /// Raise min.insync.replicas even if partitions have fewer replicas in sync
    #[arg(long)]
    allow_below_min_isr: bool,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let (mut configs, mut partitions) = (super::split_configs(&args.configs), args.partitions);
    // Confluent's CLI takes the partition count as a setting.
    for (key, value) in configs.extract_if(.., |(key, _)| key == "num.partitions") {
        let count = value.parse().map_err(|_| invalid_value(&key, &value, "an integer"))?;
        partitions = agreed("--partitions and num.partitions", partitions, Some(count))?;
    }
    let set = configs.into_iter().map(|(key, value)| AlterConfigOp::Set(key, value));
    let unset = args.unset.iter().map(|key| AlterConfigOp::Delete(key.clone()));
    let changes: Vec<AlterConfigOp> = set.chain(unset).collect();
    if partitions.is_none() && changes.is_empty() {
        return Err(Failure::Usage(
            "nothing to change; specify --partitions, --config or --unset".into(),
        ));
    }
    cluster.topic_without_waiting(&args.topic).await?;
    if !args.allow_below_min_isr {
        min_isr::check(cluster, &ConfigResource::topic(&args.topic), &changes).await?;
    }
    if !changes.is_empty() {
        cluster.incremental_alter_configs(&ConfigResource::topic(&args.topic), &changes).await?;
    }
    if let Some(count) = partitions {
        cluster.create_partitions(&args.topic, count, None).await?;
    }
    let value = json!({
        "topic": args.topic,
        "partitions": partitions,
        "settings": changes.len(),
    });
    out.report(&value, || format!("Topic {} altered.", args.topic))
}
