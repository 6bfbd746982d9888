//! Compares the store with the logs from which a restored or recovered cluster continues.

use std::collections::BTreeMap;

use ottla_config::{BrokerConfig, REMOTE_STORAGE_ID, enables_tiering};
use ottla_metadata::{ConfigResource, Image};
use ottla_server::recovery::Plan;
use ottla_tiered::RemoteSegment;
use ottla_tiered::restore::{Examined, StoredSegment, StoredTopic, TopicRecord, TopicStatus};

use super::bucket::Bucket;
use super::scan::Scan;
use crate::client::text::shell_word;
use crate::failure::Outcome;
use crate::io::output::show_bytes;

/// Describes the records in the store that the cluster will not serve, and the bytes that its delay covers.
pub(crate) async fn describe(
    config: &BrokerConfig,
    plan: &Plan,
    image: &Image,
) -> Outcome<Vec<String>> {
    let bucket = &Bucket::open_for(config).await?;
    let ends: BTreeMap<_, _> =
        plan.partitions.iter().map(|it| ((it.topic.as_str(), it.index.0), it.end.0)).collect();
    let topics = bucket.catalog.topics(&bucket.inventory);
    let is_own = |id| image.topic_by_id(id).is_some();
    let owners: Vec<_> = topics.iter().filter(|it| is_own(it.id)).map(|it| it.owner()).collect();
    let mut lines = Vec::new();
    let mut bytes = 0;
    let is_absent = |id| bucket.catalog.topic(id, &bucket.inventory).is_none();
    for topic in image.topics().filter(|it| is_tiered(image, &it.name) && is_absent(it.id)) {
        lines.push(describe_deletion(&topic.name));
    }
    for topic in &topics {
        if is_own(topic.id) {
            lines.extend(later_loss(bucket, image, topic));
        }
        let Some(stored) = topic.stored else { continue };
        let name = shell_word(topic.name);
        if is_own(topic.id) {
            bytes += stored.segments().map(StoredSegment::bytes).sum::<u64>();
            lines.extend(
                later_records(&Scan::new(bucket, topic.id, false), topic, stored, &ends).await?,
            );
        } else if topic.status != TopicStatus::Deleted
            && (topic.describer().is_none() || owners.contains(&topic.owner()))
        {
            lines.push(format!(
                "The store has segments of topic {name}, which the restored metadata lacks. After the start, \
                 attach them with `ottla remote restore {name} --topic-id {} --take-ownership --config FILE`.",
                topic.id
            ));
        }
    }
    lines.extend((bytes > 0 && plan.kept_until_ms().is_some()).then(|| {
        format!("The deletion delay retains up to {} in {}.", show_bytes(bytes), bucket.location())
    }));
    Ok(lines)
}

/// Says that a topic's ownership, or objects that the restored metadata may name, are gone.
fn later_loss(bucket: &Bucket, image: &Image, topic: &TopicRecord<'_>) -> Option<String> {
    let name = topic.name;
    let store_id = image.config_value(&ConfigResource::default_broker(), REMOTE_STORAGE_ID);
    if bucket.is_contested(store_id.and_then(|id| id.parse().ok()), topic.id) {
        return Some(format!(
            "Another cluster has taken over topic {name}. Let no producer write to it here, unless you undo that \
             takeover."
        ));
    }
    let is_trimmed =
        (0..topic.partition_count()).any(|at| topic.offsets(at).is_some_and(|it| it.log_start > 0));
    (is_tiered(image, name) && (is_trimmed || topic.status != TopicStatus::Tiered))
        .then(|| describe_deletion(name))
}

fn is_tiered(image: &Image, topic: &str) -> bool {
    image.config(&ConfigResource::topic(topic)).is_some_and(enables_tiering)
}

fn describe_deletion(topic: &str) -> String {
    format!(
        "The original may have deleted segments of topic {topic} that this cluster expects. After the start, \
         `ottla remote verify` names them; copy them back, or skip them with `ottla topic trim-prefix`."
    )
}

/// Names the stored offsets of a topic from the log `ends` on, and the command that keeps them.
async fn later_records(
    scan: &Scan<'_>,
    record: &TopicRecord<'_>,
    topic: &StoredTopic,
    ends: &BTreeMap<(&str, i32), i64>,
) -> Outcome<Vec<String>> {
    let mut lines = Vec::new();
    let mut histories = Vec::new();
    for (index, segments) in &topic.partitions {
        let end = ends.get(&(topic.name.as_str(), *index)).copied().unwrap_or(0);
        let from = segments.values().map(|it| it.start).filter(|start| *start < end).max();
        let examined = scan.examine(segments.values().filter(|it| Some(it.start) >= from)).await?;
        let later = examined
            .iter()
            .filter_map(Examined::intact)
            .filter(|it| it.end.0 >= end && !record.has_discarded(it));
        if let Some(RemoteSegment { id, end: last, .. }) =
            later.max_by_key(|it| (it.event_time, it.end))
        {
            lines.push(format!(
                "{}-{index}: the store has the offsets {end} to {last}, which the restored log lacks.",
                topic.name
            ));
            histories.push(format!("--history {id}"));
        }
    }
    if !histories.is_empty() {
        lines.push(format!(
            "New records of topic {0} reuse those offsets. To keep the stored ones, run `ottla remote restore \
             {0} --as {1} {2} --config FILE` after the start. To continue from them and from the later group \
             offsets instead, do not start this cluster, and follow docs/REMOTE-RESTORE.md.",
            shell_word(&topic.name),
            shell_word(&format!("{:.240}-later", topic.name)),
            histories.join(" ")
        ));
    }
    Ok(lines)
}
