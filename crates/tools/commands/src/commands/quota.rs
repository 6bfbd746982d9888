//! `ottla quota`: lists, sets and removes client quotas.

use ottla_security::Operation;
use serde_json::{Map, Value, json};

use crate::client::Cluster;
use crate::client::admin::quotas::Component;
use crate::client::admin::validate;
use crate::client::advice::kafka_tool;
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::shared::common::{Common, with_cluster};

const EXAMPLES: &str =
    "Quotas for users and client IDs: producer_byte_rate and consumer_byte_rate (bytes per second),
request_percentage (of one thread) and controller_mutation_rate. For IP addresses:
connection_creation_rate.

Each broker applies a quota on its own. The name \"default\" applies to every entity that has no quota
of its own.

Examples:
  ottla quota list
  ottla quota list --user alice
  ottla quota set --user alice producer_byte_rate=1MiB
  ottla quota set --user default --client-id batch request_percentage=50
  ottla quota unset --user alice producer_byte_rate";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct QuotaArgs {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List quotas
    List(EntityArgs),
    /// Set quotas for a user, a client ID, a user and client ID pair, or an IP address
    Set {
        #[command(flatten)]
        entity: EntityArgs,
        /// Quotas to set
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = crate::shared::units::setting)]
        quotas: Vec<(String, String)>,
        /// Validate the change without applying it
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove quotas
    Unset {
        #[command(flatten)]
        entity: EntityArgs,
        /// Quota names
        #[arg(required = true, value_name = "KEY")]
        keys: Vec<String>,
        /// Validate the change without applying it
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Debug, clap::Args)]
struct EntityArgs {
    /// User name
    #[arg(short, long, value_name = "NAME")]
    user: Option<String>,
    /// Client ID
    #[arg(short, long, value_name = "ID")]
    client_id: Option<String>,
    /// IP address
    #[arg(short, long, value_name = "ADDRESS", conflicts_with_all = ["user", "client_id"])]
    ip: Option<String>,
}

impl EntityArgs {
    /// The entity types that the options name. A component without a name stands for the default entity.
    fn components(&self) -> Vec<Component> {
        let parts = [("user", &self.user), ("client-id", &self.client_id), ("ip", &self.ip)];
        let part = |(kind, name): (&'static str, &Option<String>)| {
            let name = name.as_ref()?;
            Some((kind, (name != "default").then(|| name.clone())))
        };
        parts.into_iter().filter_map(part).collect()
    }

    fn required(&self) -> Outcome<Vec<Component>> {
        let components = self.components();
        if components.is_empty() {
            return Err(Failure::Usage(
                "specify an entity with --user, --client-id or --ip".to_owned(),
            ));
        }
        Ok(components)
    }
}

pub(crate) fn run(args: QuotaArgs) -> Outcome {
    with_cluster(&args.common, async |cluster, out| match args.command {
        Command::List(entity) => list(&entity.components(), cluster, out).await,
        Command::Set { entity, quotas, dry_run } => {
            let entity = entity.required()?;
            validate::quota_entity(&entity).map_err(Failure::Usage)?;
            let mut changes = Vec::new();
            for (key, value) in quotas {
                let number = value.parse().map_err(|_| {
                    Failure::Usage(format!("{key}={value}: the value must be a number"))
                })?;
                changes.push((key, Some(number)));
            }
            change(&entity, &changes, dry_run, cluster, out).await
        }
        Command::Unset { entity, keys, dry_run } => {
            let entity = entity.required()?;
            check_not_literal(&entity, &keys, cluster).await?;
            let changes: Vec<_> = keys.into_iter().map(|key| (key, None)).collect();
            change(&entity, &changes, dry_run, cluster, out).await
        }
    })
}

/// Fails if `default` also is the name of an entity with one of these quotas, and only that entity has one.
async fn check_not_literal(
    entity: &[Component],
    keys: &[String],
    cluster: &mut Cluster,
) -> Outcome {
    if entity.iter().all(|(_, name)| name.is_some())
        || cluster.is_denied_on_cluster(Operation::DescribeConfigs).await?
    {
        return Ok(());
    }
    let mut has_quota = async |default: Option<&str>| {
        let name = |name: &Option<String>| Some(name.as_deref().or(default).map(str::to_owned));
        let filter = Vec::from_iter(entity.iter().map(|(kind, given)| (*kind, name(given))));
        let found = cluster.describe_client_quotas(&filter, true).await;
        found.is_ok_and(|all| {
            all.iter().flat_map(|it| &it.values).any(|(key, _)| keys.contains(key))
        })
    };
    if !has_quota(Some("default")).await || has_quota(None).await {
        return Ok(());
    }
    Err(Failure::NotFound(format!(
        "the default has no such quota, but an entity with the name \"default\" does; remove that one with `{} \
         --alter --delete-config KEY --entity-type TYPE --entity-name default`",
        kafka_tool("kafka-configs")
    )))
}

async fn change(
    entity: &[Component],
    changes: &[(String, Option<f64>)],
    dry_run: bool,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome {
    let count = changes.len();
    let value = json!({"quotas": count, "dry_run": dry_run});
    if dry_run {
        cluster.validate_quota_changes(entity, changes).await?;
        return out.report(&value, || format!("{count} quota(s) would be updated."));
    }
    cluster.alter_client_quotas(entity, changes).await?;
    out.report(&value, || format!("Updated {count} quota(s)."))
}

async fn list(entity: &[Component], cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let mut rows = Vec::new();
    let filter = entity.iter().map(|(kind, name)| (*kind, Some(name.clone()))).collect::<Vec<_>>();
    // `--user alice` also lists the quotas of that user's client IDs.
    let is_strict = false;
    for quotas in cluster.describe_client_quotas(&filter, is_strict).await? {
        let name = |kind: &str| {
            let found = quotas.entity.iter().find(|(found, _)| found == kind);
            found.map(|(_, name)| match name.as_deref() {
                None => "default",
                Some("default") => "\"default\"",
                Some(name) => name,
            })
        };
        let values: Map<String, Value> =
            quotas.values.iter().map(|(key, value)| (key.clone(), json!(value))).collect();
        rows.push(json!({
            "user": name("user"),
            "client_id": name("client-id"),
            "ip": name("ip"),
            "quotas": values,
        }));
    }
    out.rows(&["user", "client_id", "ip", "quotas"], rows)
}
