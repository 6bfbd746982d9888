//! `ottla config`: shows and changes the configuration of topics, brokers and other resources.

use clap::{Subcommand, ValueEnum};
use serde_json::json;

use crate::client::Cluster;
use crate::client::admin::configs::{AlterConfigOp, ConfigResource, ConfigType};
use crate::client::admin::dead_letter_topic::DEAD_LETTER_TOPIC;
use crate::client::admin::plan::Change;
use crate::client::advice::OTTLA;
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::runtime::block_on;
use crate::shared::common::{Common, with_cluster};
use crate::shared::consent::{Consent, LapsingConsent, check_min_isr};
use crate::shared::messages::warn;
use crate::shared::optional;
use crate::shared::settings::{self, Listing, check_known, describe_change, row};

const EXAMPLES: &str = "Examples:
  ottla config list topic orders              # overrides only
  ottla config list topic orders --all        # including defaults
  ottla config list broker 1
  ottla config get topic orders retention.ms
  ottla config set topic orders retention.ms=7d retention.bytes=10GB cleanup.policy=compact,delete
  ottla config set broker default log.cleaner.threads=2
  ottla config unset topic orders retention.ms
  ottla config list client-metrics            # resource names";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ConfigArgs {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the configuration overrides of a resource, or all its settings
    List {
        /// Resource type
        #[arg(value_enum, value_name = "TYPE")]
        kind: TypeArg,
        /// Resource name; omit it to list the resources of this type
        name: Option<String>,
        /// Include default values
        #[arg(short, long)]
        all: bool,
        /// Include the documentation of each setting
        #[arg(short, long)]
        doc: bool,
    },
    /// Show the values of specific settings
    Get {
        /// Resource type
        #[arg(value_enum, value_name = "TYPE")]
        kind: TypeArg,
        /// Resource name
        name: String,
        /// Setting names
        #[arg(required = true, value_name = "KEY")]
        keys: Vec<String>,
    },
    /// Set configuration values
    Set {
        /// Resource type
        #[arg(value_enum, value_name = "TYPE")]
        kind: TypeArg,
        /// Resource name
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        name: String,
        /// Settings to apply
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = crate::shared::units::setting)]
        settings: Vec<(String, String)>,
        /// Raise min.insync.replicas even if partitions have fewer replicas in sync
        #[arg(long)]
        allow_below_min_isr: bool,
        #[command(flatten)]
        lapsing: LapsingConsent,
        /// Validate the change and show its losses, without applying it
        #[arg(long)]
        dry_run: bool,
    },
    /// Reset settings to their defaults
    Unset {
        /// Resource type
        #[arg(value_enum, value_name = "TYPE")]
        kind: TypeArg,
        /// Resource name
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        name: String,
        /// Setting names
        #[arg(required = true, value_name = "KEY")]
        keys: Vec<String>,
        /// Reset min.insync.replicas even if partitions have fewer replicas in sync than the default
        #[arg(long)]
        allow_below_min_isr: bool,
        #[command(flatten)]
        consent: Consent,
        /// Validate the change and show its losses, without applying it
        #[arg(long)]
        dry_run: bool,
    },
}

/// [`ConfigType`] as a command-line value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum TypeArg {
    /// A topic
    Topic,
    /// A broker by ID, or "default" for the cluster-wide defaults
    Broker,
    /// The log levels of a broker, by ID
    BrokerLogger,
    /// A metrics subscription (KIP-714)
    ClientMetrics,
    /// A group
    Group,
}

impl TypeArg {
    const fn config_type(self) -> ConfigType {
        match self {
            Self::Topic => ConfigType::Topic,
            Self::Broker => ConfigType::Broker,
            Self::BrokerLogger => ConfigType::BrokerLogger,
            Self::ClientMetrics => ConfigType::ClientMetrics,
            Self::Group => ConfigType::Group,
        }
    }

    fn resource(self, name: &str) -> ConfigResource {
        let name = if self == Self::Broker && name == "default" { "" } else { name };
        ConfigResource { kind: self.config_type(), name: name.to_owned() }
    }
}

impl ConfigArgs {
    /// Describes the losses that keep provisioning from running this command.
    pub(crate) fn unattended_losses(&self) -> Outcome<Vec<String>> {
        let Command::Set { kind, name, settings, lapsing, .. } = &self.command else {
            return Ok(Vec::new());
        };
        let (resource, changes) = (kind.resource(name), assignments(settings));
        let target = self.common.target()?;
        block_on(async {
            let cluster = Cluster::connect(target).await?;
            Ok(lapsing.uncovered(&cluster, &[Change::Configure(&resource, &changes)]).await)
        })?
    }
}

pub(crate) fn run(args: ConfigArgs) -> Outcome {
    with_cluster(&args.common, async |cluster, out| execute(args.command, cluster, out).await)
}

async fn execute(command: Command, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    match command {
        Command::List { kind, name: None, .. } => {
            let names = cluster.list_config_resources(kind.config_type()).await?;
            out.rows(&["name"], names.iter().map(|name| json!({"name": name})).collect())
        }
        Command::List { kind, name: Some(name), all, doc } => {
            let listing = Listing { includes_defaults: all, includes_doc: doc };
            settings::list(&kind.resource(&name), listing, cluster, out).await
        }
        Command::Get { kind, name, keys } => get(kind, &name, &keys, cluster, out).await,
        Command::Set { kind, name, settings, allow_below_min_isr, lapsing, dry_run } => {
            let (resource, changes) = (kind.resource(&name), assignments(&settings));
            if kind == TypeArg::Broker {
                let keys: Vec<&str> = settings.iter().map(|(key, _)| key.as_str()).collect();
                cluster.check_dynamic_keys(&resource, &keys).await.map_err(Failure::Failed)?;
            }
            if kind == TypeArg::Group {
                check_dead_letter_topic(&changes, cluster).await?;
            }
            if !allow_below_min_isr {
                check_min_isr(cluster, &resource, &changes).await?;
            }
            let plan = [Change::Configure(&resource, &changes)];
            Consent::default().check_with(&lapsing, cluster, &plan).await?;
            change(&resource, &changes, dry_run, cluster, out).await
        }
        Command::Unset { kind, name, keys, allow_below_min_isr, consent, dry_run } => {
            let resource = kind.resource(&name);
            check_known(&resource, &keys, cluster).await?;
            let changes: Vec<_> = keys.into_iter().map(AlterConfigOp::Delete).collect();
            if !allow_below_min_isr {
                check_min_isr(cluster, &resource, &changes).await?;
            }
            consent.check(cluster, &[Change::Configure(&resource, &changes)]).await?;
            change(&resource, &changes, dry_run, cluster, out).await
        }
    }
}

fn assignments(settings: &[(String, String)]) -> Vec<AlterConfigOp> {
    settings.iter().map(|(key, value)| AlterConfigOp::Set(key.clone(), value.clone())).collect()
}

async fn get(
    kind: TypeArg,
    name: &str,
    keys: &[String],
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome {
    let resource = kind.resource(name);
    let entries = cluster.describe_config(&resource, false).await?;
    let mut rows = Vec::new();
    for key in keys {
        let entry = entries.iter().find(|entry| entry.name == *key);
        let entry = entry.ok_or_else(|| {
            Failure::NotFound(format!(
                "{resource} has no setting {key}; run `{OTTLA} config list TYPE NAME --all` to list \
                 its settings"
            ))
        })?;
        rows.push(row(entry));
    }
    out.rows(&["key", "value", "source", "read_only"], rows)
}

async fn change(
    resource: &ConfigResource,
    changes: &[AlterConfigOp],
    dry_run: bool,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome {
    if resource.kind == ConfigType::Topic {
        // Look up the topic first: this gives a more helpful error than the broker's.
        cluster.topic_without_waiting(&resource.name).await?;
    }
    let name = if resource.name.is_empty() { "default" } else { &resource.name };
    let value = json!({
        "type": resource.kind.label(), "name": name, "settings": changes.len(), "dry_run": dry_run,
    });
    if dry_run {
        cluster.validate_config_changes(resource, changes).await?;
        let lines: String = changes.iter().map(describe_change).collect();
        return out.report(&value, || {
            format!(
                "The settings of {resource} would change:
{lines}"
            )
        });
    }
    cluster.incremental_alter_configs(resource, changes).await?;
    out.report(&value, || format!("Updated {} setting(s) of {resource}.", changes.len()))
}

/// Fails for a dead-letter topic that can never work, and warns of one that does not work yet. The brokers accept both.
async fn check_dead_letter_topic(changes: &[AlterConfigOp], cluster: &mut Cluster) -> Outcome {
    let name = changes.iter().find_map(|change| match change {
        AlterConfigOp::Set(key, name) if key == DEAD_LETTER_TOPIC => Some(name.trim()),
        _ => None,
    });
    let Some(name) = name.filter(|name| !name.is_empty()) else { return Ok(()) };
    let lasting =
        optional::fetch(cluster, async |it| it.dead_letter_name_problem(name).await).await;
    if let Some(Some(problem)) = lasting {
        return Err(Failure::Failed(format!(
            "nothing was changed: {name} cannot be a dead-letter topic: {problem}"
        )));
    }
    match optional::fetch(cluster, async |it| it.dead_letter_topic_problem(name).await).await {
        // The check succeeded and found no problem.
        Some(None) => {}
        Some(Some(problem)) => warn(&format!(
            "warning: the group's failed records will not reach the topic {name} yet: {problem}"
        )),
        None => {
            warn(&format!(
                "warning: failed to check whether the topic {name} accepts dead letters"
            ));
        }
    }
    Ok(())
}
