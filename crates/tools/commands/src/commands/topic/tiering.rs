//! The sizes and the copy lag of tiered topics, for `ottla topic describe` and `ottla topic list`.

use std::collections::BTreeMap;

use ottla_config::REMOTE_LOG_METADATA_TOPIC;
use ottla_protocol::messages::metadata_response::MetadataResponseTopic;
use serde_json::Value;

use crate::client::admin::tiering::Tiers;
use crate::client::{Cluster, TopicPartition, topic_names};
use crate::failure::{Outcome, failed};
use crate::io::output::{show_bytes, table};
use crate::shared::messages::warn;
use crate::shared::requests::probe;

pub(super) const ENABLE: &str = "remote.storage.enable";

/// The fields that a tiered topic adds to its row of `ottla topic list`.
pub(super) const TOPIC_COLUMNS: [&str; 3] = ["local_bytes", "remote_bytes", "copy_lag_bytes"];

/// The fields that a tiered partition adds to its row of `ottla topic describe`.
pub(super) const PARTITION_COLUMNS: [&str; 7] = [
    "local_start_offset",
    "highest_remote_offset",
    "local_bytes",
    "remote_bytes",
    "remote_segments",
    "copy_lag_bytes",
    "copy_lag_segments",
];

/// The reports of the leaders of some tiered topics.
#[derive(Debug, Default)]
pub(super) struct Sizes(BTreeMap<TopicPartition, Tiers>);

impl Sizes {
    /// Queries the leaders. What they do not report stays unknown, and does not fail the command.
    pub(super) async fn fetch(cluster: &mut Cluster, topics: &[&MetadataResponseTopic]) -> Self {
        let mut by_leader: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
        for topic in topics {
            let name = topic.name.as_deref().unwrap_or_default();
            for part in topic.partitions.iter().filter(|part| part.leader_id >= 0) {
                let partition = TopicPartition::new(name, part.partition_index);
                by_leader.entry(part.leader_id).or_default().push(partition);
            }
        }
        let mut sizes = Self::default();
        // Check the permission first, because a denied request raises a health issue.
        if !by_leader.is_empty() && matches!(cluster.may_describe_cluster().await, Ok(false)) {
            warn("the sizes of tiered topics are unknown: the user needs Describe on the cluster");
            return sizes;
        }
        for (leader, partitions) in by_leader {
            let what = "the sizes of tiered topics are incomplete";
            match probe(cluster, async |c| c.describe_tiers(leader, &partitions).await).await {
                Ok(Some(found)) => sizes.0.extend(found),
                Ok(None) => warn(&format!("{what}: broker {leader} does not respond")),
                Err(failure) => warn(&format!("{what}: {failure}")),
            }
        }
        sizes
    }

    /// Adds the [`PARTITION_COLUMNS`] to a row; `null` is unknown.
    pub(super) fn add_partition(&self, partition: &TopicPartition, row: &mut Value) {
        let tiers = self.0.get(partition);
        let remote = tiers.and_then(|tiers| tiers.remote);
        let values = [
            Value::from(remote.map(|remote| remote.local_start_offset)),
            Value::from(remote.map(|remote| remote.highest_remote_offset)),
            Value::from(tiers.map(|tiers| tiers.local_bytes)),
            Value::from(remote.map(|remote| remote.bytes)),
            Value::from(remote.map(|remote| remote.segments)),
            Value::from(remote.map(|remote| remote.copy_lag_bytes)),
            Value::from(remote.map(|remote| remote.copy_lag_segments)),
        ];
        extend(row, PARTITION_COLUMNS, values);
    }

    /// Adds the [`TOPIC_COLUMNS`] to a row. A total is `null` unless every partition's value is known.
    pub(super) fn add_topic(&self, topic: &MetadataResponseTopic, row: &mut Value) {
        let name = topic.name.as_deref().unwrap_or_default();
        let total = |of: fn(&Tiers) -> Option<u64>| {
            Value::from(topic.partitions.iter().try_fold(0_u64, |sum, part| {
                let tiers = self.0.get(&TopicPartition::new(name, part.partition_index))?;
                sum.checked_add(of(tiers)?)
            }))
        };
        let values = [
            total(|tiers| Some(tiers.local_bytes)),
            total(|tiers| Some(tiers.remote?.bytes)),
            total(|tiers| Some(tiers.remote?.copy_lag_bytes)),
        ];
        extend(row, TOPIC_COLUMNS, values);
    }
}

/// Whether a value of [`ENABLE`] makes a topic tiered.
pub(super) fn is_enabled(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("true")
}

/// Formats a table whose byte counts have units, and whose unknown sizes say so.
pub(super) fn table_with_sizes(columns: &[&str], rows: &[Value]) -> String {
    let mut rows = rows.to_vec();
    for (name, value) in rows.iter_mut().filter_map(Value::as_object_mut).flatten() {
        if name.ends_with("_bytes") {
            *value = value.as_u64().map_or_else(|| "unknown".to_owned(), show_bytes).into();
        }
    }
    table(columns, &rows)
}

fn extend<const N: usize>(row: &mut Value, names: [&str; N], values: [Value; N]) {
    if let Some(members) = row.as_object_mut() {
        members.extend(names.into_iter().map(str::to_owned).zip(values));
    }
}

/// Fails if `topic` is `__remote_log_metadata` and a tiered topic exists. `verb` names the rejected change.
pub(super) async fn protect_metadata(cluster: &mut Cluster, topic: &str, verb: &str) -> Outcome {
    if topic != REMOTE_LOG_METADATA_TOPIC {
        return Ok(());
    }
    let names = topic_names(&cluster.all_topics().await?);
    if !names.iter().any(|name| name == topic) {
        return Ok(());
    }
    let mut tiered = cluster.topic_config_values(&names, &[ENABLE]).await?;
    tiered.retain(|_, values| values.get(ENABLE).is_some_and(|on| is_enabled(on)));
    let Some(first) = tiered.into_keys().next() else { return Ok(()) };
    Err(failed(format_args!(
        "cannot {verb} {topic}: it is the only index of the remote records of tiered topics such as \
         {first}; nothing was deleted; delete those topics or disable their tiering first"
    )))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::metadata_response::MetadataResponsePartition;
    use serde_json::json;

    use super::*;
    use ottla_protocol::private_tags::RemoteStatus;

    #[test]
    fn a_total_is_unknown_if_one_leader_does_not_report() {
        let part =
            |partition_index| MetadataResponsePartition { partition_index, ..Default::default() };
        let partitions = vec![part(0), part(1)];
        let topic =
            MetadataResponseTopic { name: Some("t".into()), partitions, ..Default::default() };
        let mut sizes = Sizes::default();
        for (index, remote) in [(0, Some(RemoteStatus::default())), (1, None)] {
            let tiers = sizes.0.entry(TopicPartition::new("t", index)).or_default();
            (tiers.local_bytes, tiers.remote) = (1024, remote);
        }
        let mut row = json!({});
        sizes.add_topic(&topic, &mut row);
        assert_eq!(row, json!({"local_bytes": 2048, "remote_bytes": null, "copy_lag_bytes": null}));
        let text = table_with_sizes(&["local_bytes", "remote_bytes"], &[row, json!({})]);
        assert_eq!(text, "LOCAL-BYTES  REMOTE-BYTES\n2.0 KiB      unknown\n-            -\n");
    }
}
