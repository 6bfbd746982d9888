//! Fetches the offsets of all groups for a backup.

use std::collections::BTreeMap;
use std::time::Instant;

use ottla_protocol::ErrorCode;

use super::manifest::{Group, GroupOffset, Manifest};
use super::topics::{Source, report_hidden};
use crate::client::admin::configs::{ConfigResource, ConfigType};
use crate::client::{Cluster, Coordinator, TopicPartition, retry_until};
use crate::failure::Outcome;
use crate::shared::problems::warn;

/// Adds the groups that have offsets in the topics to the manifest.
pub(super) async fn fetch(
    cluster: &mut Cluster,
    topics: &BTreeMap<String, Source>,
    manifest: &mut Manifest,
) -> Outcome {
    let listed = list(cluster, &mut manifest.skipped).await?;
    // One deadline for all groups, so that a share coordinator that stays down delays the backup only once.
    let deadline = cluster.deadline();
    for (id, is_share) in listed {
        let found = if is_share {
            start_offsets(cluster, &id, topics, deadline).await
        } else {
            committed_offsets(cluster, &id, topics).await
        };
        let offsets = match found {
            Ok(offsets) => offsets,
            // The group was deleted after it was listed.
            Err(failure) if failure.code() == Some(ErrorCode::GroupIdNotFound) => continue,
            Err(failure) => {
                manifest.skipped.push(format!("group {id}: {failure}"));
                continue;
            }
        };
        if offsets.is_empty() {
            continue;
        }
        let mut group = Group { group: id, offsets, settings: BTreeMap::new() };
        if !is_share {
            manifest.groups.push(group);
            continue;
        }
        match settings(cluster, &group.group).await {
            Ok(settings) => group.settings = settings,
            Err(failure) => manifest.skipped.push(format!("the settings of share {failure}")),
        }
        manifest.share_groups.push(group);
    }
    Ok(())
}

/// Lists the group ids, each with whether it names a share group.
async fn list(cluster: &mut Cluster, skipped: &mut Vec<String>) -> Outcome<BTreeMap<String, bool>> {
    if !cluster.may_describe_cluster().await? {
        report_hidden("groups", cluster.has_group_wildcard().await, skipped);
    }
    // List twice: a group can move to a broker that has already responded, and a broker that has just died
    // fails the listing until the metadata drops it.
    let (mut groups, mut failures) = (BTreeMap::new(), Vec::new());
    for _ in 0..2 {
        failures.clear();
        failures.extend(cluster.check_coordinators(Coordinator::Group).await.err());
        match cluster.list_groups().await {
            Ok(listed) => groups.extend(
                listed.iter().map(|one| (one.group_id.to_string(), &*one.group_type == "share")),
            ),
            Err(failure) => failures.push(failure),
        }
    }
    skipped.extend(failures.iter().map(|failure| format!("group offsets: {failure}")));
    Ok(groups)
}

async fn committed_offsets(
    cluster: &mut Cluster,
    id: &str,
    topics: &BTreeMap<String, Source>,
) -> Outcome<Vec<GroupOffset>> {
    let mut found = cluster.list_consumer_group_offsets(id).await?;
    found.retain(|partition, _| topics.contains_key(&partition.topic));
    Ok(found.into_iter().map(|(partition, one)| row(partition, one.offset, one.metadata)).collect())
}

/// Returns a share group's start offsets. Warns if it will receive acknowledged records again after a restore:
/// a start offset is all that a restore can set.
async fn start_offsets(
    cluster: &mut Cluster,
    id: &str,
    topics: &BTreeMap<String, Source>,
    deadline: Instant,
) -> Outcome<Vec<GroupOffset>> {
    let is_wanted = |topic: &str| topics.contains_key(topic);
    let found = retry_until(deadline, async || cluster.share_group_positions(id, is_wanted).await);
    let found = found.await?;
    let repeated: Option<Vec<_>> = found.values().map(|one| one.complete_after_start).collect();
    match repeated.map(|counts| counts.into_iter().fold(0, i64::saturating_add)) {
        Some(0) => {}
        Some(count) => warn(&[format!(
            "after a restore, share group {id} will again receive up to {count} record(s) that it \
             acknowledged out of order"
        )]),
        None => warn(&[format!(
            "after a restore, share group {id} may again receive the records that it acknowledged \
             last: failed to read its state, which needs ClusterAction on the cluster"
        )]),
    }
    Ok(found.into_iter().map(|(partition, one)| row(partition, one.start, String::new())).collect())
}

fn row(partition: TopicPartition, offset: i64, metadata: String) -> GroupOffset {
    GroupOffset { topic: partition.topic, partition: partition.partition, offset, metadata }
}

/// The settings that are set on a group.
pub(crate) async fn settings(cluster: &mut Cluster, id: &str) -> Outcome<BTreeMap<String, String>> {
    let resource = ConfigResource { kind: ConfigType::Group, name: id.to_owned() };
    let entries = cluster.describe_config(&resource, false).await?;
    let set = entries.into_iter().filter(|entry| entry.is_set(ConfigType::Group));
    Ok(set.filter_map(|entry| Some((entry.name, entry.value?))).collect())
}
