//! Cordons a broker so that it receives no new replicas (KIP-1066).

use ottla_metadata::features::{METADATA_VERSION, MetadataVersion};

use super::messages::{say, warn};
use super::requests::{alter_broker, probe, retry, validate_broker_changes};
use crate::client::Cluster;
use crate::client::admin::configs::{AlterConfigOp, ConfigResource};
use crate::client::advice::OTTLA;
use crate::client::text::shell_word;
use crate::failure::Outcome;
use crate::io::output::Out;

pub(crate) const KEY: &str = "cordoned.log.dirs";
/// The config source of a value that is set dynamically on one broker.
pub(crate) const DYNAMIC_BROKER_CONFIG: i8 = 2;

/// Cordons all log directories of a broker and prints how to undo that, or warns that it cannot.
pub(crate) async fn cordon(node: i32, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let features = retry(cluster, async |c| c.finalized_features().await).await?;
    let version = features.get(METADATA_VERSION).map(|level| MetadataVersion(*level));
    if !version.is_some_and(MetadataVersion::has_cordoned_dirs) {
        warn(&format!(
            "cordoning is unavailable before metadata.version 4.3-IV0, so new partitions can still \
             be placed on broker {node}; repeat the drain just before you stop it"
        ));
        return Ok(());
    }
    let resource = ConfigResource::broker(node);
    let entries = probe(cluster, async |c| c.describe_config(&resource, false).await).await?;
    let mut own = entries.into_iter().flatten().filter(|one| one.source == DYNAMIC_BROKER_CONFIG);
    let before = own.find(|entry| entry.name == KEY).and_then(|entry| entry.value);
    let undo = match before.filter(|dirs| !["", "*"].contains(&dirs.as_str())) {
        Some(dirs) => {
            format!("{OTTLA} config set broker {node} {}", shell_word(&format!("{KEY}={dirs}")))
        }
        None => format!("{OTTLA} cluster uncordon {node}"),
    };
    if alter_broker(cluster, node, &[AlterConfigOp::Set(KEY.into(), "*".into())]).await? {
        say(out, &format!("Cordoned broker {node}. To undo that, run `{undo}`."));
    } else {
        warn(&format!(
            "broker {node} is not cordoned, because neither it nor the controller listener accepted \
             the change; if it returns, it can receive new partitions"
        ));
    }
    Ok(())
}

/// Removes a broker's dynamic cordon. Returns whether that was possible.
pub(crate) async fn clear(node: i32, cluster: &mut Cluster) -> Outcome<bool> {
    alter_broker(cluster, node, &[AlterConfigOp::Delete(KEY.into())]).await
}

/// The dry run of [`clear`].
pub(crate) async fn validate_clear(node: i32, cluster: &mut Cluster) -> Outcome<bool> {
    validate_broker_changes(cluster, node, &[AlterConfigOp::Delete(KEY.into())]).await
}
