//! `kafka-client-metrics`.

use super::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::terminal::shown;
use super::{Exit, exit_command, invalid, join_with, parse, usage, validate, with_cluster};
use crate::client::Cluster;
use crate::client::admin::configs::{AlterConfigOp, ConfigResource, ConfigType};
use crate::failure::Outcome;
use crate::io::output::Out;

pub(super) const SPEC: Spec = Spec {
    about: "Lists, describes, alters and deletes client metrics subscriptions.",
    flags: &[
        ("alter", "Create or alter a subscription"),
        ("delete", "Delete a subscription"),
        ("describe", "Describe subscriptions"),
        ("generate-name", "With --alter: generate a name"),
        ("list", "List subscriptions"),
    ],
    values: &[
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        ("interval", "The push interval in milliseconds; empty for the default"),
        ("match", "The client selectors: client_id=PATTERN,client_software_name=PATTERN"),
        ("metrics", "The metric name prefixes: m1,m2"),
        ("name", "The subscription's name"),
    ],
    optional: &[],
};

/// Option names and the settings that they change.
const SETTINGS: [(&str, &str); 3] =
    [("interval", "interval.ms"), ("match", "match"), ("metrics", "metrics")];

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    let actions = ["alter", "delete", "describe", "list"];
    let action = options.action(&actions).or_else(|error| usage(&SPEC, &error))?;
    validate(&SPEC, options.missing(&["bootstrap-server"]))?;
    exit_command("client metrics", run(&options, action))
}

fn run(options: &Options, action: &str) -> Outcome {
    let name = name(options, action)?;
    with_cluster(options, async |cluster, out| match (action, name) {
        ("list", _) => {
            let names = cluster.list_config_resources(ConfigType::ClientMetrics).await?;
            out.line(&join_with(names.iter().map(|name| shown(name)), "\n"))
        }
        ("alter", Some(name)) => change(options, name, cluster, out).await,
        ("delete", Some(name)) => delete(name, cluster, out).await,
        (_, name) => show(name, cluster, out).await,
    })
}

fn name(options: &Options, action: &str) -> Outcome<Option<String>> {
    match (options.value("name"), options.has("generate-name")) {
        (Some(_), true) => {
            Err(invalid("One of --name or --generate-name must be specified, not both."))
        }
        (Some(name), false) => Ok(Some(name.to_owned())),
        (None, true) if action == "alter" => Ok(Some(ottla_server::random_uuid().to_string())),
        (None, _) if action == "alter" => {
            Err(invalid("One of --name or --generate-name must be specified with --alter."))
        }
        (None, _) if action == "delete" => {
            Err(invalid("A client metrics resource name must be specified with --delete."))
        }
        (None, _) => Ok(None),
    }
}

async fn change(options: &Options, name: String, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let changes = SETTINGS.iter().filter_map(|(option, key)| {
        let key = (*key).to_owned();
        Some(match options.value(option)? {
            "" => AlterConfigOp::Delete(key),
            value => AlterConfigOp::Set(key, value.to_owned()),
        })
    });
    let resource = ConfigResource { kind: ConfigType::ClientMetrics, name };
    cluster.incremental_alter_configs(&resource, &changes.collect::<Vec<_>>()).await?;
    out.line(&format!("Altered client metrics config for {}.", resource.name))
}

async fn delete(name: String, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let resource = ConfigResource { kind: ConfigType::ClientMetrics, name };
    // Delete the subscription by deleting all its settings: it exists as long as any is set.
    let described = cluster.describe_config(&resource, false).await?;
    let set = described.into_iter().filter(|entry| entry.is_set(ConfigType::ClientMetrics));
    let changes: Vec<_> = set.map(|entry| AlterConfigOp::Delete(entry.name)).collect();
    if !changes.is_empty() {
        cluster.incremental_alter_configs(&resource, &changes).await?;
    }
    out.line(&format!("Deleted client metrics config for {}.", resource.name))
}

async fn show(name: Option<String>, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let known = cluster.list_config_resources(ConfigType::ClientMetrics).await?;
    let wanted = match name {
        Some(name) if !known.contains(&name) => {
            return out.line(&format!(
                "The client metric resource {name} doesn't exist and doesn't have dynamic config."
            ));
        }
        Some(name) => vec![name],
        None => known,
    };
    for name in wanted {
        out.line(&format!("Client metrics configs for {} are:", shown(&name)))?;
        let resource = ConfigResource { kind: ConfigType::ClientMetrics, name };
        for entry in cluster.describe_config(&resource, false).await? {
            out.line(&format!("  {}={}", entry.name, shown(&entry.value.unwrap_or_default())))?;
        }
    }
    Ok(())
}
