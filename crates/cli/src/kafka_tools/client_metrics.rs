//! `kafka-client-metrics`.

use super::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::{exit, parse, usage, with_cluster};
use crate::client::Cluster;
use crate::commands::config::{Change, Entry, Kind, Resource, alter, describe, names};
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;

pub(super) const SPEC: Spec = Spec {
    about: "Describes and changes which metrics clients send.",
    flags: &[
        ("alter", "Make or change a subscription"),
        ("delete", "Delete a subscription"),
        ("describe", "Print subscriptions with their settings"),
        ("generate-name", "With --alter: make up a name"),
        ("list", "Print the names of subscriptions"),
    ],
    values: &[
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        ("interval", "How often metrics are sent, in milliseconds; empty for the default"),
        ("match", "Which clients are meant: client_id=PATTERN,client_software_name=PATTERN"),
        ("metrics", "Beginnings of the names of metrics: m1,m2"),
        ("name", "The subscription's name"),
    ],
    optional: &[],
};

/// Options and the settings that they change.
const SETTINGS: [(&str, &str); 3] =
    [("interval", "interval.ms"), ("match", "match"), ("metrics", "metrics")];

pub(super) fn main(arguments: &[String]) -> u8 {
    let options = match parse(&SPEC, arguments) {
        Ok(options) => options,
        Err(code) => return code,
    };
    let action = match options.action(&["alter", "delete", "describe", "list"]) {
        Ok(action) => action,
        Err(error) => return usage(&SPEC, &error),
    };
    if !options.has("bootstrap-server") {
        return usage(&SPEC, "Missing required argument \"[bootstrap-server]\"");
    }
    let name = match name(&options, action) {
        Ok(name) => name,
        Err(failure) => return exit(Err(failure)),
    };
    exit(with_cluster(&options, async |cluster, out| match (action, name) {
        ("list", _) => out.line(&names(cluster, Kind::ClientMetrics).await?.join("\n")),
        ("alter", Some(name)) => change(&options, name, cluster, out).await,
        ("delete", Some(name)) => delete(name, cluster, out).await,
        (_, name) => show(name, cluster, out).await,
    }))
}

fn name(options: &Options, action: &str) -> Outcome<Option<String>> {
    let wrong = |text: &str| Err(Failure::Usage(text.to_owned()));
    match (options.value("name"), options.has("generate-name")) {
        (Some(_), true) => wrong("One of --name or --generate-name must be specified, not both."),
        (Some(name), false) => Ok(Some(name.to_owned())),
        (None, true) if action == "alter" => Ok(Some(ottla_server::random_uuid().to_string())),
        (None, _) if action == "alter" => {
            wrong("One of --name or --generate-name must be specified with --alter.")
        }
        (None, _) if action == "delete" => {
            wrong("A client metrics resource name must be specified with --delete.")
        }
        (None, _) => Ok(None),
    }
}

async fn change(options: &Options, name: String, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let changes = SETTINGS.iter().filter_map(|(option, key)| {
        let key = (*key).to_owned();
        Some(match options.value(option)? {
            "" => Change::Unset(key),
            value => Change::Set(key, value.to_owned()),
        })
    });
    let resource = Resource { kind: Kind::ClientMetrics, name };
    alter(cluster, &resource, &changes.collect::<Vec<_>>()).await?;
    out.line(&format!("Altered client metrics config for {}.", resource.name))
}

async fn delete(name: String, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let resource = Resource { kind: Kind::ClientMetrics, name };
    let set = set(cluster, &resource).await?;
    let changes: Vec<_> = set.into_iter().map(|entry| Change::Unset(entry.name)).collect();
    if !changes.is_empty() {
        alter(cluster, &resource, &changes).await?;
    }
    out.line(&format!("Deleted client metrics config for {}.", resource.name))
}

/// What is set; a subscription is there as long as something is.
async fn set(cluster: &mut Cluster, resource: &Resource) -> Outcome<Vec<Entry>> {
    let described = describe(cluster, resource, false).await?;
    let set = described.entries.into_iter().filter(|entry| entry.is_set(Kind::ClientMetrics));
    Ok(set.collect())
}

async fn show(name: Option<String>, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let known = names(cluster, Kind::ClientMetrics).await?;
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
        out.line(&format!("Client metrics configs for {name} are:"))?;
        let resource = Resource { kind: Kind::ClientMetrics, name };
        for entry in describe(cluster, &resource, false).await?.entries {
            out.line(&format!("  {}={}", entry.name, entry.value.unwrap_or_default()))?;
        }
    }
    Ok(())
}
