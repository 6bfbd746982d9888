//! `ottla topic alter`.

use ottla_metadata::SuspendedRetention;
use serde_json::json;

use super::properties::agreed;
use crate::client::Cluster;
use crate::client::admin::configs::{AlterConfigOp, ConfigResource};
use crate::client::admin::plan::Change;
use crate::client_properties::invalid_value;
use crate::failure::{Failure, Outcome, print_error};
use crate::io::input::key_value;
use crate::io::output::Out;
use crate::shared::consent::{self, Consent, LapsingConsent, check_min_isr};
use crate::shared::settings::{check_known, describe_change};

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
    /// Resume the retention that a restore has suspended, which deletes the expired records; fails for other topics
    #[arg(long, conflicts_with_all = ["partitions", "configs", "unset"])]
    resume_retention: bool,
    /// Raise min.insync.replicas even if partitions have fewer replicas in sync
    #[arg(long)]
    allow_below_min_isr: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    lapsing: LapsingConsent,
    /// Validate the changes without applying them
    #[arg(long)]
    dry_run: bool,
}

/// What the arguments ask for.
struct Wanted {
    partitions: Option<i32>,
    changes: Vec<AlterConfigOp>,
    resource: ConfigResource,
}

impl Args {
    fn wanted(&self) -> Outcome<Wanted> {
        let (mut configs, mut partitions) = (super::split_configs(&self.configs)?, self.partitions);
        // Confluent's CLI takes the partition count as a setting.
        for (key, value) in configs.extract_if(.., |(key, _)| key == "num.partitions") {
            let count = value.parse().map_err(|_| invalid_value(&key, &value, "an integer"))?;
            partitions = agreed("--partitions and num.partitions", partitions, Some(count))?;
        }
        let set = configs.into_iter().map(|(key, value)| AlterConfigOp::Set(key, value));
        let unset = self.unset.iter().map(|key| AlterConfigOp::Delete(key.clone()));
        let changes: Vec<AlterConfigOp> = set.chain(unset).collect();
        if partitions.is_none() && changes.is_empty() {
            return Err(Failure::Usage(
                "nothing to change; specify --partitions, --config or --unset".into(),
            ));
        }
        Ok(Wanted { partitions, changes, resource: ConfigResource::topic(&self.topic) })
    }

    /// Describes the losses that keep provisioning from running this command.
    pub(super) async fn unattended_losses(&self, cluster: &mut Cluster) -> Outcome<Vec<String>> {
        if self.resume_retention {
            return Ok(vec![
                "--resume-retention deletes restored records; run it by hand".to_owned(),
            ]);
        }
        let wanted = self.wanted()?;
        let current = match cluster.topic_without_waiting(&self.topic).await {
            // An earlier line may create the topic.
            Err(failure) if failure.is_not_found() => return Ok(Vec::new()),
            topic => topic?.partitions.len(),
        };
        Ok(self.lapsing.uncovered(cluster, &wanted.plan(current)).await)
    }
}

impl Wanted {
    fn plan(&self, current: usize) -> Vec<Change<'_>> {
        let mut plan = vec![Change::Configure(&self.resource, &self.changes)];
        if self.partitions.and_then(|count| usize::try_from(count).ok()) > Some(current) {
            plan.push(Change::AddPartitions(&self.resource.name, &self.changes));
        }
        plan
    }
}

/// The change that ends a suspension. A restored node has the original's cluster id, and often its address, so only
/// the suspension shows that this is the restored topic.
async fn resumption(topic: &str, cluster: &mut Cluster) -> Outcome<Wanted> {
    const KEY: &str = SuspendedRetention::KEY;
    let resource = ConfigResource::topic(topic);
    let settings = cluster.describe_config(&resource, false).await?;
    let value = settings.iter().find(|entry| entry.name == KEY).and_then(|it| it.value.as_deref());
    let change = match value.and_then(SuspendedRetention::parse) {
        Some(SuspendedRetention::Inherited) => AlterConfigOp::Delete(KEY.to_owned()),
        Some(SuspendedRetention::Own(ms)) => AlterConfigOp::Set(KEY.to_owned(), ms.to_string()),
        None => {
            return Err(Failure::Failed(format!(
                "nothing was changed: the retention of {resource} is not suspended in {}; check that \
                 this is the restored cluster",
                consent::name(cluster)
            )));
        }
    };
    Ok(Wanted { partitions: None, changes: vec![change], resource })
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let (wanted, consent) = if args.resume_retention {
        (resumption(&args.topic, cluster).await?, Consent::GIVEN)
    } else {
        (args.wanted()?, args.consent)
    };
    let Wanted { partitions, changes, resource } = &wanted;
    let current = cluster.topic_without_waiting(&args.topic).await?.partitions.len();
    let growth = partitions.filter(|count| usize::try_from(*count) != Ok(current));
    check_known(resource, &args.unset, cluster).await?;
    if !args.allow_below_min_isr {
        check_min_isr(cluster, resource, changes).await?;
    }
    consent.check_with(&args.lapsing, cluster, &wanted.plan(current)).await?;
    if !changes.is_empty() && (args.dry_run || growth.is_some()) {
        cluster.validate_config_changes(resource, changes).await?;
    }
    match growth {
        Some(count) if args.dry_run => cluster.validate_partitions(&args.topic, count).await?,
        // The settings come last, because a lower retention deletes records.
        Some(count) => cluster.create_partitions(&args.topic, count, None).await?,
        None => {}
    }
    if !changes.is_empty() && !args.dry_run {
        cluster.incremental_alter_configs(resource, changes).await.inspect_err(|_| {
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
            let lines: String =
                growth.into_iter().chain(changes.iter().map(describe_change)).collect();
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
