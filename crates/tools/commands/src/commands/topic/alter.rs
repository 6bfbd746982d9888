//! `ottla topic alter`.

use serde_json::json;

use super::properties::agreed;
use crate::client::Cluster;
use crate::client::admin::configs::{AlterConfigOp, ConfigResource};
use crate::client::admin::plan::Change;
use crate::client_properties::invalid_value;
use crate::failure::{Failure, Outcome, print_error};
use crate::io::input::key_value;
use crate::io::output::Out;
use crate::shared::consent::{Consent, check_min_isr};
use crate::shared::settings::check_known;

pub(crate) const EXAMPLES: &str = "Examples:
  ottla topic alter orders -p 24
  ottla topic alter orders -c retention.ms=7d --unset compression.type --dry-run

The command validates all changes before it applies one, and can be repeated.";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Topic name
    topic: String,
    /// New partition count; cannot be lower than the current count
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
    #[command(flatten)]
    consent: Consent,
    /// Validate the changes without applying them
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let (mut configs, mut partitions) = (super::split_configs(&args.configs)?, args.partitions);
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
    let current = cluster.topic_without_waiting(&args.topic).await?.partitions.len();
    let growth = partitions.filter(|count| usize::try_from(*count) != Ok(current));
    let resource = ConfigResource::topic(&args.topic);
    check_known(&resource, &args.unset, cluster).await?;
    if !args.allow_below_min_isr {
        check_min_isr(cluster, &resource, &changes).await?;
    }
    let mut planned = vec![Change::Configure(&resource, &changes)];
    if growth.is_some_and(|count| usize::try_from(count).is_ok_and(|count| count > current)) {
        planned.push(Change::AddPartitions(&args.topic));
    }
    args.consent.check(cluster, &planned).await?;
    if !changes.is_empty() && (args.dry_run || growth.is_some()) {
        cluster.validate_config_changes(&resource, &changes).await?;
    }
    match growth {
        Some(count) if args.dry_run => cluster.validate_partitions(&args.topic, count).await?,
        // The settings come last, because a lower retention deletes records.
        Some(count) => cluster.create_partitions(&args.topic, count, None).await?,
        None => {}
    }
    if !changes.is_empty() && !args.dry_run {
        cluster.incremental_alter_configs(&resource, &changes).await.inspect_err(|_| {
            if let Some(count) = growth {
                print_error(format_args!(
                    "ottla: {resource} now has {count} partitions; repeat the command to apply the settings"
                ));
            }
        })?;
    }
    let value = json!({
        "topic": args.topic,
        "partitions": partitions,
        "settings": changes.len(),
        "dry_run": args.dry_run,
    });
    out.report(&value, || {
        if args.dry_run {
            let growth = growth.map(|count| format!("  partitions: {current} -> {count}\n"));
            let lines: String = growth.into_iter().chain(changes.iter().map(describe)).collect();
            if lines.is_empty() {
                format!("Topic {} would not change.", args.topic)
            } else {
                format!("Topic {} would be altered:\n{lines}", args.topic)
            }
        } else {
            format!("Topic {} altered.", args.topic)
        }
    })
}

fn describe(change: &AlterConfigOp) -> String {
    match change {
        AlterConfigOp::Set(key, value) => format!("  set {key}={value}\n"),
        AlterConfigOp::Delete(key) => format!("  unset {key}\n"),
    }
}
