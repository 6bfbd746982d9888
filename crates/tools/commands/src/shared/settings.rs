//! Lists the settings of a resource, and checks the names of settings.

use ottla_config::keys::find_broker;
use ottla_config::{KeyDef, Kind};
use serde_json::{Value, json};

use crate::client::Cluster;
use crate::client::admin::configs::{AlterConfigOp, ConfigEntry, ConfigResource, ConfigType};
use crate::client::advice::OTTLA;
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;

/// What a list has besides the overrides.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Listing {
    pub(crate) includes_defaults: bool,
    pub(crate) includes_doc: bool,
}

pub(crate) async fn list(
    resource: &ConfigResource,
    listing: Listing,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome {
    let entries = cluster.describe_config(resource, listing.includes_doc).await?;
    let is_listed = |entry: &&ConfigEntry| listing.includes_defaults || entry.is_set(resource.kind);
    let rows: Vec<_> = entries.iter().filter(is_listed).map(row).collect();
    if listing.includes_doc {
        out.rows(&["key", "value", "source", "read_only", "doc"], rows)
    } else {
        out.rows(&["key", "value", "source", "read_only"], rows)
    }
}

/// Fails if a key is neither a known setting nor one that the resource has. Brokers accept the deletion of any
/// key, so a misspelled one would leave the intended setting in place.
pub(crate) async fn check_known(
    resource: &ConfigResource,
    keys: &[String],
    cluster: &mut Cluster,
) -> Outcome {
    let is_known = |key: &str| match resource.kind {
        ConfigType::Topic => Kind::Topic.find(key).is_some(),
        ConfigType::Broker => find_broker(key).is_some(),
        ConfigType::ClientMetrics => Kind::ClientMetrics.find(key).is_some(),
        ConfigType::Group => Kind::Group.find(key).is_some(),
        // The broker rejects an unknown logger.
        ConfigType::BrokerLogger => true,
    };
    for key in keys.iter().filter(|key| !is_known(key)) {
        let entries = cluster.describe_config(resource, false).await?;
        if !entries.iter().any(|entry| entry.name == *key) {
            return Err(Failure::NotFound(format!(
                "{resource} has no setting {key}, so nothing was changed; run `{OTTLA} config list \
                 TYPE NAME --all` to list its settings"
            )));
        }
    }
    Ok(())
}

/// A line of a dry run. It omits a value that may be a secret.
pub(crate) fn describe_change(change: &AlterConfigOp) -> String {
    match change {
        AlterConfigOp::Set(key, _) if find_broker(key).is_some_and(KeyDef::sensitive) => {
            format!("  set {key}=(secret)\n")
        }
        AlterConfigOp::Set(key, value) => format!("  set {key}={value}\n"),
        AlterConfigOp::Delete(key) => format!("  unset {key}\n"),
    }
}

pub(crate) fn row(entry: &ConfigEntry) -> Value {
    let source = match entry.source {
        // DYNAMIC_TOPIC_CONFIG, DYNAMIC_CLIENT_METRICS_CONFIG and DYNAMIC_GROUP_CONFIG.
        1 | 7 | 8 => "set",
        // DYNAMIC_BROKER_CONFIG and DYNAMIC_BROKER_LOGGER_CONFIG.
        2 | 6 => "set on this broker",
        3 => "set for all brokers",
        4 => "server.properties",
        5 => "default",
        _ => "unknown",
    };
    let mut row = json!({
        "key": entry.name,
        "value": if entry.sensitive { Some("(secret)") } else { entry.value.as_deref() },
        "source": source,
        "read_only": entry.read_only,
    });
    if let (Some(doc), Some(members)) = (&entry.documentation, row.as_object_mut()) {
        members.insert("doc".into(), doc.as_str().into());
    }
    row
}
